//! Expands a seed to a plan.
//!
//! Each aspect (shape, network, disk, clocks, engines, workload, and every kind of fault) has its
//! own random stream. So a change in one aspect leaves the others as they were.

use super::dice::Dice;
use super::episodes::{Episode, EpisodeContext, Kind};
use super::essentials::{self, RequiredFaults};
use super::fair::{check_fairness, tolerated_failures};
use super::hold::Hold;
use super::profile::Profile;
use super::{HostId, Plan, ScheduledFault, TransportKind, shape};

/// Default duration of the fault phase.
pub const FAULT_MS: u64 = 120_000;

/// Shortest fault phase. A shorter one has no room for the crash and the partition of a swarm.
pub const FAULT_MIN_MS: u64 = 10_000;

/// Time in which the fleet must work again after the faults.
pub const SETTLE_MS: u64 = 60_000;

/// The same for fleets whose ring groups must first move to their targets, a few at a time.
pub const RING_SETTLE_MS: u64 = 180_000;

/// Options that the seed does not determine.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Options {
    pub profile: Profile,
    /// Number of hosts. `None`: drawn from the seed.
    pub nodes: Option<u32>,
    /// Duration of the fault phase, at least [`FAULT_MIN_MS`]. `None`: the profile's default.
    pub fault_ms: Option<u64>,
    pub transport: TransportKind,
}

/// Returns the plan of a seed. It is always the same, and always fair.
pub fn expand(seed: u64, options: &Options) -> Plan {
    let (profile, recipe) = (options.profile, options.profile.recipe());
    let fault_ms = options.fault_ms.unwrap_or(recipe.fault_ms).max(FAULT_MIN_MS);
    let nodes = options.nodes.map(|nodes| nodes.clamp(1, super::check::HOSTS_MAX as u32));
    let mut plan = Plan {
        description: None,
        seed,
        profile: profile.name().to_owned(),
        transport: options.transport,
        fleet: shape::fleet(seed, profile, nodes),
        load: shape::load(seed, profile),
        faults: Vec::new(),
        fault_ms,
        settle_ms: if recipe.uses_ring { RING_SETTLE_MS } else { SETTLE_MS },
        unhealed: Vec::new(),
        mutant: None,
        finds: None,
        flip_payload: None,
        until_ms: None,
        hold: Hold::default(),
    };
    let mut essentials = None;
    if profile == Profile::Swarm {
        let founders: Vec<HostId> = host_ids(&plan, |late| !late);
        let (episodes, needs) = essentials::draw(seed, &founders, fault_ms);
        essentials = Some(needs);
        episodes.into_iter().for_each(|episode| add_episode(&mut plan, episode));
    }
    for host in host_ids(&plan, |late| late && recipe.late_hosts_join) {
        let at_ms = Dice::new(seed, &format!("late/{host}")).within(fault_ms / 20..=fault_ms * 3 / 5);
        let fault = super::Fault::Start { host };
        add_episode(
            &mut plan,
            Episode { faults: vec![ScheduledFault { at_ms, fault }], is_permanent: false, disrupts: false },
        );
    }
    for (kind, often) in fault_kinds(seed, profile) {
        add_episodes(&mut plan, kind, often, essentials);
    }
    (recipe.finish)(&mut plan, essentials);
    debug_assert_eq!(check_fairness(&plan), Ok(()));
    plan
}

/// Adds fair faults of any kind.
pub(super) fn add_swarm(plan: &mut Plan) {
    fault_kinds(plan.seed, Profile::Swarm)
        .into_iter()
        .for_each(|(kind, often)| add_episodes(plan, kind, often, None));
}

fn host_ids(plan: &Plan, is: impl Fn(bool) -> bool) -> Vec<HostId> {
    plan.fleet.hosts.iter().zip(1..).filter(|(host, _)| is(host.late)).map(|(_, id)| id).collect()
}

/// Swarm testing (Groce et al., 2012): leaving out whole kinds of faults makes runs more diverse
/// than a little of each.
fn fault_kinds(seed: u64, profile: Profile) -> Vec<(Kind, u64)> {
    if profile != Profile::Swarm {
        return profile.recipe().kinds.to_vec();
    }
    let dice = &mut Dice::new(seed, "swarm");
    let drawn: Vec<_> =
        Kind::ALL.into_iter().map(|kind| (kind, dice.percent(50), dice.magnitude(300..=3_000))).collect();
    drawn.into_iter().filter(|(_, is_in, _)| *is_in).map(|(kind, _, often)| (kind, often)).collect()
}

/// Adds the episodes of one kind. Skips those that make the plan unfair or disturb the required
/// faults.
fn add_episodes(plan: &mut Plan, kind: Kind, often: u64, essentials: Option<RequiredFaults>) {
    let dice = &mut Dice::new(plan.seed, &format!("faults/{kind:?}"));
    let thousandths = often * plan.fault_ms / FAULT_MS * dice.within(50..=150) / 100;
    let count = thousandths / 1000 + u64::from(dice.within(0..=999) < thousandths % 1000);
    for number in 1..=count {
        let context = EpisodeContext { fleet: &plan.fleet, fault_ms: plan.fault_ms, number };
        let episode = kind.draw(dice, &context);
        try_to_add(plan, episode, essentials);
    }
}

/// Adds those episodes that leave the plan fair.
pub(super) fn add_fair(episodes: Vec<Episode>, plan: &mut Plan) {
    for episode in episodes {
        try_to_add(plan, episode, None);
    }
}

fn try_to_add(plan: &mut Plan, episode: Episode, essentials: Option<RequiredFaults>) -> bool {
    if essentials.is_some_and(|essentials| !essentials.admits(&episode)) {
        return false;
    }
    let before = plan.faults.clone();
    add_episode(plan, episode);
    let fair = check_fairness(plan).is_ok();
    if !fair {
        plan.faults = before;
    }
    fair
}

/// Drops faults after the fault phase, since all hosts are repaired then.
fn add_episode(plan: &mut Plan, episode: Episode) {
    let fault_ms = plan.fault_ms;
    plan.faults.extend(episode.faults.into_iter().filter(|scheduled| scheduled.at_ms <= fault_ms));
    plan.faults.sort_by_key(|scheduled| scheduled.at_ms);
}

/// In some plans, breaks a minority of the hosts permanently.
pub(super) fn break_permanently(plan: &mut Plan, essentials: Option<RequiredFaults>) {
    let dice = &mut Dice::new(plan.seed, "unhealed");
    let founders = host_ids(plan, |late| !late);
    let most = tolerated_failures(founders.len()) as u64;
    if most == 0 || !dice.percent(50) {
        return;
    }
    for (number, host) in (1..).zip(dice.some_of(&founders, most as usize)) {
        let at_ms = dice.within(plan.fault_ms / 2..=plan.fault_ms * 19 / 20);
        let episode = Episode::permanent_fault(dice, host, at_ms, number);
        if number > 1 && dice.percent(50) {
            break;
        }
        let before = (plan.faults.clone(), plan.unhealed.clone());
        plan.unhealed.push(host);
        if !try_to_add(plan, episode, essentials) {
            (plan.faults, plan.unhealed) = before;
        }
    }
}

#[cfg(test)]
mod tests;
