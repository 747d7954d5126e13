//! Draws the fleet and its load from the seed, with one random stream per aspect.

use super::dice::Dice;
use super::profile::Profile;
use super::{
    Calm, DiskShape, EngineShape, FleetShape, HostShape, Latency, Load, NetworkShape, RingLoad, RingPlan,
    UserLoad,
};

/// Largest deviation of a clock's rate: 20 %.
const DRIFT_MAX_PPM: u64 = 200_000;

/// Largest error of a wall clock: 5 hours.
const WALL_OFF_MAX_MS: u64 = 5 * 60 * 60 * 1000;

/// Calls per virtual second of all clients together. They dominate the cost of a run.
const CALLS_PER_S: std::ops::RangeInclusive<u64> = 2..=40;

/// Draws the rate error of a clock that runs fast or slow.
pub(super) fn drift_ppm(dice: &mut Dice) -> i32 {
    let ppm = dice.magnitude(1_000..=DRIFT_MAX_PPM) as i32;
    if dice.percent(50) { ppm } else { -ppm }
}

/// Draws the error of a wall clock, ahead or behind.
pub(super) fn wall_off_ms(dice: &mut Dice) -> i64 {
    let ms = dice.magnitude(1_000..=WALL_OFF_MAX_MS) as i64;
    if dice.percent(50) { ms } else { -ms }
}

pub(super) fn fleet(seed: u64, profile: Profile, nodes: Option<u32>) -> FleetShape {
    let mut dice = Dice::new(seed, "shape");
    let recipe = profile.recipe();
    let total = nodes.map_or((recipe.hosts)(&mut dice), u64::from);
    let late = (recipe.late)(&mut dice, total);
    let zones = if profile != Profile::Calm && dice.percent(40) { dice.within(2..=3) } else { 0 };
    let mut hosts: Vec<HostShape> = (0..total)
        .map(|index| HostShape {
            zone: (zones > 0).then(|| format!("zone-{}", dice.within(1..=zones))),
            late: index >= total - late,
            drift_ppm: 0,
            wall_ahead_ms: 0,
            disk: DiskShape::default(),
            engine: EngineShape::default(),
            weight: None,
        })
        .collect();
    let (segment_bytes, snapshot_entries) = match profile {
        Profile::Calm => (4 << 20, 5_000),
        _ => (dice.pick(&[64 << 10, 128 << 10, 256 << 10, 1 << 20]), dice.magnitude(30..=3_000)),
    };
    disks(seed, profile, &mut hosts);
    clocks(seed, profile, &mut hosts);
    engines(seed, profile, &mut hosts);
    let ring = recipe.uses_ring.then(|| ring(seed));
    let version = recipe.version.map(str::to_owned);
    let gossips = profile != Profile::Calm && version.is_none() && Dice::new(seed, "gossip").percent(40);
    let network = network(seed, profile);
    FleetShape { hosts, network, segment_bytes, snapshot_entries, version, gossips, ring }
}

/// Usually few groups, since they dominate the cost of a run. Sometimes as many as a real fleet
/// has.
fn ring(seed: u64) -> RingPlan {
    let dice = &mut Dice::new(seed, "ring");
    let groups = if dice.percent(4) { 32 } else { dice.pick(&[2, 4, 4, 8]) };
    RingPlan { groups, replication: 3 }
}

/// Draws the calls for ring keys, and the pauses of all clients.
fn ring_load(seed: u64) -> (RingLoad, Vec<Calm>) {
    let dice = &mut Dice::new(seed, "ring workload");
    let ring = RingLoad {
        steady: dice.within(2..=10) as u32,
        volatile: dice.within(1..=3) as u32,
        hot_percent: dice.pick(&[0, 20, 50]),
        gets: dice.within(20..=80) as u32,
        sets: dice.within(20..=80) as u32,
        swaps: dice.within(5..=30) as u32,
        deletes: dice.within(0..=8) as u32,
    };
    let (mut calms, mut at_ms) = (Vec::new(), 0);
    for _ in 0..dice.within(0..=3) {
        let from_ms = at_ms + dice.within(1_000..=50_000);
        at_ms = from_ms + dice.within(7_000..=20_000);
        calms.push(Calm { from_ms, to_ms: at_ms });
    }
    (ring, calms)
}

fn network(seed: u64, profile: Profile) -> NetworkShape {
    let dice = &mut Dice::new(seed, "network");
    if profile == Profile::Calm {
        return NetworkShape::default();
    }
    let mut latency = |most_us: u64| {
        let min_us = dice.magnitude(20..=most_us / 4);
        let max_us = dice.magnitude(min_us..=most_us);
        let tail_ppm = if dice.percent(30) { dice.magnitude(100..=20_000) as u32 } else { 0 };
        Latency { min_us, max_us, tail_ppm, tail_us: dice.magnitude(1_000..=100_000) }
    };
    let (near, far) = (latency(2_000), latency(30_000));
    let [loss_ppm, duplicate_ppm, reorder_ppm] =
        [0, 1, 2].map(|at| match profile.recipe().message_faults.get(at) {
            Some(&(percent, most)) if dice.percent(percent) => dice.magnitude(10..=most) as u32,
            _ => 0,
        });
    NetworkShape { near, far, loss_ppm, duplicate_ppm, reorder_ppm }
}

fn disks(seed: u64, profile: Profile, hosts: &mut [HostShape]) {
    let dice = &mut Dice::new(seed, "disk");
    if profile == Profile::Calm {
        return;
    }
    let hangs = profile.recipe().has_slow_syncs;
    for host in hosts {
        let min_us = dice.magnitude(50..=1_000);
        let max_us = dice.magnitude(min_us..=5_000);
        let (tail_ppm, tail_us) = (dice.magnitude(100..=5_000) as u32, dice.magnitude(5_000..=300_000));
        let tail_ppm = if hangs && dice.percent(50) { tail_ppm } else { 0 };
        host.disk.sync = Latency { min_us, max_us, tail_ppm, tail_us };
    }
}

fn clocks(seed: u64, profile: Profile, hosts: &mut [HostShape]) {
    let dice = &mut Dice::new(seed, "clocks");
    if profile == Profile::Calm {
        return;
    }
    let wild = (profile.recipe().has_wild_clocks)(dice);
    for host in hosts {
        (host.drift_ppm, host.wall_ahead_ms) = if wild {
            (drift_ppm(dice), wall_off_ms(dice))
        } else {
            // As accurate as the clocks of real hosts.
            (dice.within(0..=200) as i32 - 100, dice.within(0..=100) as i64 - 50)
        };
    }
}

fn engines(seed: u64, profile: Profile, hosts: &mut [HostShape]) {
    let dice = &mut Dice::new(seed, "engines");
    if profile == Profile::Calm {
        return;
    }
    for host in hosts {
        let min_us = dice.magnitude(500..=10_000);
        host.engine.step = Latency::even(min_us, dice.magnitude(min_us..=500_000));
        (profile.recipe().engine)(dice, &mut host.engine);
    }
}

/// Draws the calls of users, for profiles that have some.
fn users(seed: u64, profile: Profile) -> Option<UserLoad> {
    let dice = &mut Dice::new(seed, "users");
    let has_users = (profile.recipe().has_users)(dice);
    let (think_us, changes_us) = (dice.magnitude(100_000..=1_000_000), dice.magnitude(1_000_000..=8_000_000));
    has_users.then(|| UserLoad {
        clients: dice.within(2..=4) as u32,
        think: Latency::even(think_us, 3 * think_us),
        changes: Latency::even(changes_us / 2, changes_us),
    })
}

pub(super) fn load(seed: u64, profile: Profile) -> Load {
    let dice = &mut Dice::new(seed, "workload");
    if profile == Profile::Calm {
        let think = Latency::even(100_000, 300_000);
        return Load {
            clients: 3,
            think,
            keys: 4,
            writes: 50,
            reads: 50,
            pulls: 1,
            runs: 0,
            others: 1,
            timeout_ms: 5_000,
            ..Load::default()
        };
    }
    let clients = dice.within(2..=8);
    let mean_us = (clients * 1_000_000 / dice.magnitude(CALLS_PER_S)).clamp(20_000, 4_000_000);
    let min_us = dice.within(mean_us / 4..=mean_us);
    let recipe = profile.recipe();
    let pulls = (recipe.pulls)(seed, dice);
    let (ring, calms) = if recipe.uses_ring {
        let (ring, calms) = ring_load(seed);
        (Some(ring), calms)
    } else {
        (None, Vec::new())
    };
    Load {
        clients: clients as u32,
        think: Latency::even(min_us, 2 * mean_us - min_us),
        keys: dice.within(1..=8) as u32,
        writes: dice.within(if recipe.uses_ring { 5..=20 } else { 20..=80 }) as u32,
        reads: dice.within(if recipe.uses_ring { 5..=20 } else { 10..=80 }) as u32,
        pulls: pulls as u32,
        runs: (recipe.runs)(&mut Dice::new(seed, "runs")) as u32,
        others: dice.within(0..=5) as u32,
        timeout_ms: dice.magnitude(1_000..=10_000),
        ring,
        users: users(seed, profile),
        calms,
        ..Load::default()
    }
}
