//! What sets each profile apart: its fleet, its load and its faults.

use super::dice::Dice;
use super::episodes::Kind;
use super::essentials::RequiredFaults;
use super::expand::{FAULT_MS, add_fair, break_permanently};
use super::profile::Profile;
use super::{
    EngineShape, Latency, Plan, applications, cache, hosts, images, mirrored, noisy, points, recovery,
    restores, rotation, scaling, storm, upgrade, validation, what_if,
};

/// Each function gets the dice of its aspect.
pub(super) struct Recipe {
    pub(super) name: &'static str,
    pub(super) hosts: fn(&mut Dice) -> u64,
    /// How many of so many hosts start late.
    pub(super) late: fn(&mut Dice, u64) -> u64,
    pub(super) late_hosts_join: bool,
    /// The release that the hosts begin with, if not this one.
    pub(super) version: Option<&'static str>,
    /// Lost, duplicated and reordered messages: the percentage of seeds with some, and the most
    /// ppm.
    pub(super) message_faults: &'static [(u64, u64)],
    pub(super) has_slow_syncs: bool,
    pub(super) has_wild_clocks: fn(&mut Dice) -> bool,
    pub(super) engine: fn(&mut Dice, &mut EngineShape),
    /// Whether clients use ring keys.
    pub(super) uses_ring: bool,
    /// How often clients pull images. It also gets the seed.
    pub(super) pulls: fn(u64, &mut Dice) -> u64,
    /// How often they run containers. A kept run costs time until the end.
    pub(super) runs: fn(&mut Dice) -> u64,
    pub(super) has_users: fn(&mut Dice) -> bool,
    pub(super) fault_ms: u64,
    /// Kinds of faults with their average number in two minutes, in thousandths. A swarm draws its
    /// own.
    pub(super) kinds: &'static [(Kind, u64)],
    /// Adds the profile's own load, and the faults that it draws as a whole.
    pub(super) finish: fn(&mut Plan, Option<RequiredFaults>),
}

const USUAL: Recipe = Recipe {
    name: "",
    hosts: |dice| dice.within(3..=5),
    late: |_, _| 0,
    late_hosts_join: true,
    version: None,
    message_faults: &[(20, 1_000)],
    has_slow_syncs: false,
    has_wild_clocks: |_| false,
    engine: |dice, engine| engine.present = dice.percent(90),
    uses_ring: false,
    pulls: |_, dice| dice.within(0..=3),
    runs: |dice| u64::from(dice.percent(30)),
    has_users: |_| false,
    fault_ms: FAULT_MS,
    kinds: &[],
    finish: break_permanently,
};

/// For the test of one feature. Operations would wake the groups.
const FEATURE: Recipe = Recipe {
    // With more than three, some have no replica of a group.
    hosts: |dice| dice.pick(&[3, 3, 4, 5]),
    uses_ring: true,
    pulls: |_, _| 0,
    runs: |_| 0,
    ..USUAL
};

impl Profile {
    pub(super) fn recipe(self) -> Recipe {
        match self {
            Self::Calm => Recipe { name: "calm", hosts: |_| 3, finish: |_, _| {}, ..USUAL },
            Self::Network => Recipe {
                name: "network",
                message_faults: &[(70, 30_000); 3],
                kinds: &[
                    (Kind::Split, 2_000),
                    (Kind::Isolate, 2_500),
                    (Kind::OneWay, 2_000),
                    (Kind::Bridge, 1_000),
                    (Kind::Flap, 1_000),
                    (Kind::Loss, 1_500),
                    (Kind::Delay, 1_500),
                    (Kind::Jitter, 1_000),
                    (Kind::Duplicate, 1_000),
                    (Kind::HoldBack, 2_000),
                    (Kind::Kill, 1_000),
                ],
                ..USUAL
            },
            Self::Disk => Recipe {
                name: "disk",
                has_slow_syncs: true,
                kinds: &[
                    (Kind::PowerLoss, 2_500),
                    (Kind::PowerLossSeveral, 1_500),
                    (Kind::PowerLossAll, 1_000),
                    (Kind::SlowDisk, 2_000),
                    (Kind::FullDisk, 1_500),
                    (Kind::FailSync, 1_000),
                    (Kind::FailRead, 1_500),
                    (Kind::Rot, 600),
                    (Kind::Kill, 1_500),
                    (Kind::CrashLoop, 500),
                ],
                ..USUAL
            },
            Self::Membership => Recipe {
                name: "membership",
                // Sometimes so large that hosts do not watch all others.
                hosts: |dice| if dice.percent(10) { dice.within(9..=12) } else { dice.within(1..=7) },
                late: |dice, hosts| dice.within(0..=hosts - 1),
                kinds: &[
                    (Kind::Leave, 1_500),
                    (Kind::Remove, 1_000),
                    (Kind::Wipe, 1_500),
                    (Kind::Drain, 1_000),
                    (Kind::Restart, 1_500),
                    (Kind::Kill, 1_500),
                    (Kind::Isolate, 1_000),
                    (Kind::Split, 500),
                ],
                ..USUAL
            },
            Self::Clock => Recipe {
                name: "clock",
                has_wild_clocks: |_| true,
                kinds: &[
                    (Kind::StepWall, 4_000),
                    (Kind::Drift, 4_000),
                    (Kind::Pause, 3_000),
                    (Kind::Kill, 1_000),
                    (Kind::Isolate, 500),
                ],
                ..USUAL
            },
            Self::Containers => Recipe {
                name: "containers",
                hosts: |dice| dice.within(3..=4),
                engine: |_, engine| engine.present = true,
                pulls: |_, dice| dice.within(4..=20),
                runs: |dice| dice.within(4..=12),
                kinds: &[
                    (Kind::EngineDown, 2_500),
                    (Kind::EngineTrouble, 5_000),
                    (Kind::EngineForgets, 2_000),
                    (Kind::EngineCalls, 3_000),
                    (Kind::Kill, 2_000),
                    (Kind::Pause, 1_000),
                    (Kind::Isolate, 1_000),
                ],
                ..USUAL
            },
            Self::Runs => Recipe {
                name: "runs",
                engine: slow_engine,
                pulls: |_, dice| dice.within(0..=1),
                runs: |dice| dice.within(20..=60),
                kinds: &[
                    (Kind::Isolate, 4_000),
                    (Kind::Split, 1_000),
                    (Kind::OneWay, 1_000),
                    (Kind::Pause, 1_500),
                    (Kind::Kill, 1_500),
                    (Kind::Restart, 700),
                    (Kind::Drain, 1_500),
                    (Kind::ContainersAil, 2_000),
                ],
                finish: |_, _| {},
                ..USUAL
            },
            Self::Swarm => Recipe {
                name: "swarm",
                hosts: |dice| if dice.percent(10) { dice.within(6..=7) } else { dice.within(3..=5) },
                late: |dice, hosts| few_late(dice, hosts, 40),
                message_faults: &[(40, 20_000); 3],
                has_slow_syncs: true,
                has_wild_clocks: |dice| dice.percent(40),
                engine: any_engine,
                runs: |dice| dice.within(0..=4),
                has_users: |dice| dice.percent(25),
                ..USUAL
            },
            Self::Ring => Recipe {
                name: "ring",
                hosts: |dice| dice.within(3..=6),
                late: |dice, hosts| few_late(dice, hosts, 50),
                uses_ring: true,
                pulls: |seed, _| Dice::new(seed, "ring pulls").within(0..=2),
                kinds: &[
                    (Kind::Weigh, 1_500),
                    (Kind::RingHands, 1_000),
                    (Kind::LongDeath, 1_000),
                    (Kind::Kill, 1_500),
                    (Kind::Restart, 1_500),
                    (Kind::PowerLoss, 1_000),
                    (Kind::Leave, 700),
                    (Kind::Remove, 500),
                    (Kind::Wipe, 700),
                    (Kind::Isolate, 1_000),
                    (Kind::Split, 700),
                    (Kind::OneWay, 500),
                    (Kind::Delay, 500),
                    (Kind::Loss, 300),
                    (Kind::Pause, 500),
                ],
                finish: |_, _| {},
                ..USUAL
            },
            Self::Storm => {
                Recipe { name: "storm", hosts: |_| 5, finish: |plan, _| storm::draw(plan), ..FEATURE }
            }
            Self::Hosts => Recipe {
                name: "hosts",
                hosts: |dice| dice.within(4..=6),
                // It waits for a cloned disk.
                late: |_, hosts| u64::from(hosts > 3),
                late_hosts_join: false,
                finish: |plan, _| hosts::draw(plan),
                ..FEATURE
            },
            Self::Upgrade => Recipe {
                name: "upgrade",
                hosts: USUAL.hosts,
                version: Some(upgrade::EARLIER),
                finish: |plan, _| upgrade::draw(plan),
                ..FEATURE
            },
            Self::Recovery => Recipe {
                name: "recovery",
                hosts: |dice| dice.pick(&[3, 5]),
                message_faults: &[(50, 30_000)],
                finish: |plan, _| recovery::draw(plan),
                ..FEATURE
            },
            Self::Access => Recipe {
                name: "access",
                runs: |_| 0,
                has_users: |_| true,
                kinds: &[
                    (Kind::Isolate, 4_000),
                    (Kind::Split, 2_000),
                    (Kind::OneWay, 1_000),
                    (Kind::Loss, 500),
                    (Kind::Pause, 1_500),
                    (Kind::Kill, 1_000),
                    (Kind::Restart, 700),
                ],
                ..USUAL
            },
            Self::Cache => Recipe {
                name: "cache",
                fault_ms: cache::FAULT_MS,
                kinds: &[
                    (Kind::Isolate, 8_000),
                    (Kind::Split, 4_000),
                    (Kind::OneWay, 2_000),
                    (Kind::Delay, 1_500),
                    (Kind::Loss, 1_000),
                    (Kind::Pause, 2_000),
                    (Kind::Kill, 3_000),
                    (Kind::PowerLoss, 4_000),
                    (Kind::Restart, 1_500),
                    (Kind::Weigh, 1_500),
                ],
                finish: |plan, _| cache::draw(plan),
                ..FEATURE
            },
            Self::Transactions => Recipe {
                name: "transactions",
                finish: |plan, _| cache::draw_transactions(plan),
                ..Self::Cache.recipe()
            },
            Self::Points => Recipe {
                name: "points",
                fault_ms: points::FAULT_MS,
                kinds: &[
                    (Kind::Isolate, 3_000),
                    (Kind::Split, 1_000),
                    (Kind::OneWay, 1_000),
                    (Kind::Pause, 2_000),
                    (Kind::Kill, 6_000),
                    (Kind::PowerLoss, 6_000),
                    (Kind::Restart, 1_500),
                    (Kind::LongDeath, 1_000),
                    (Kind::Drain, 1_000),
                    (Kind::FullDisk, 1_000),
                    (Kind::EngineDown, 1_000),
                ],
                finish: |plan, _| {
                    add_fair(points::episodes(plan), plan);
                    points::draw(plan);
                },
                ..FEATURE
            },
            Self::Scaling => Recipe {
                name: "scaling",
                fault_ms: scaling::FAULT_MS,
                // With three to five hosts, a leader is killed about every two minutes.
                kinds: &[
                    (Kind::Kill, 3_000),
                    (Kind::PowerLoss, 1_000),
                    (Kind::Isolate, 1_000),
                    (Kind::Pause, 700),
                    (Kind::Restart, 500),
                    (Kind::Drain, 500),
                    (Kind::EngineDown, 500),
                ],
                finish: |plan, _| scaling::draw(plan),
                ..FEATURE
            },
            Self::Validation => Recipe {
                name: "validation",
                kinds: &[
                    (Kind::Kill, 1_500),
                    (Kind::Isolate, 1_500),
                    (Kind::Split, 700),
                    (Kind::Pause, 700),
                    (Kind::SlowDisk, 700),
                    (Kind::EngineDown, 1_000),
                ],
                finish: |plan, _| {
                    validation::draw(plan);
                    plan.load.validates = true;
                },
                ..FEATURE
            },
            Self::Projects => Recipe {
                name: "projects",
                kinds: &[
                    (Kind::Kill, 3_000),
                    (Kind::PowerLoss, 3_000),
                    (Kind::Isolate, 2_000),
                    (Kind::Split, 700),
                    (Kind::Pause, 1_500),
                    (Kind::Restart, 1_000),
                    (Kind::Drain, 700),
                    (Kind::EngineDown, 1_000),
                ],
                finish: |plan, _| {
                    validation::draw(plan);
                    plan.load.deploys = true;
                },
                ..FEATURE
            },
            Self::Applications => Recipe {
                name: "applications",
                hosts: applications::hosts,
                late: applications::late,
                uses_ring: false,
                fault_ms: applications::FAULT_MS,
                finish: |plan, _| add_fair(applications::draw(plan), plan),
                ..FEATURE
            },
            Self::WhatIf => Recipe {
                name: "what-if",
                late: |_, _| 0,
                message_faults: &[],
                finish: |plan, _| what_if::draw(plan),
                ..Self::Applications.recipe()
            },
            Self::Noisy => Recipe {
                name: "noisy",
                hosts: |dice| dice.pick(&[3, 3, 3, 4]),
                finish: |plan, _| noisy::draw(plan),
                ..Self::WhatIf.recipe()
            },
            Self::Restores => Recipe {
                name: "restores",
                hosts: |dice| dice.pick(&[2, 2, 3]),
                message_faults: &[],
                engine: |_, engine| {
                    engine.present = true;
                    engine.step = Latency::even(1_000, 20_000);
                },
                fault_ms: restores::FAULT_MS,
                kinds: &[
                    (Kind::Kill, 8_000),
                    (Kind::PowerLoss, 8_000),
                    (Kind::Isolate, 4_000),
                    (Kind::Pause, 2_000),
                    (Kind::EngineDown, 2_000),
                ],
                finish: |plan, _| restores::draw(plan),
                ..FEATURE
            },
            Self::Rotation => Recipe {
                name: "rotation",
                fault_ms: rotation::FAULT_MS,
                has_slow_syncs: true,
                kinds: &[
                    (Kind::Kill, 15_000),
                    (Kind::PowerLoss, 15_000),
                    (Kind::Isolate, 10_000),
                    (Kind::Split, 3_000),
                    (Kind::OneWay, 2_000),
                    (Kind::Pause, 3_000),
                    (Kind::Restart, 2_000),
                ],
                finish: |plan, _| rotation::draw(plan),
                ..FEATURE
            },
            Self::Owners => Recipe {
                name: "owners",
                fault_ms: 30_000,
                kinds: &[
                    (Kind::Kill, 6_000),
                    (Kind::PowerLoss, 3_000),
                    (Kind::Isolate, 8_000),
                    (Kind::Split, 2_000),
                    (Kind::OneWay, 2_000),
                    (Kind::Pause, 3_000),
                ],
                finish: |plan, _| {
                    validation::draw(plan);
                    plan.load.has_owners = true;
                },
                ..FEATURE
            },
            Self::Protection => Recipe {
                name: "protection",
                hosts: |dice| dice.pick(&[2, 3, 3, 4]),
                finish: |plan, _| {
                    validation::draw(plan);
                    plan.load.protects = true;
                },
                ..Self::Owners.recipe()
            },
            Self::Mirror => Recipe {
                name: "mirror",
                hosts: |dice| dice.pick(&[2, 3, 3]),
                fault_ms: 40_000,
                finish: |plan, _| plan.load.mirror = true,
                ..USUAL
            },
            Self::MirroredProjects => Recipe {
                name: "mirrored-projects",
                hosts: |dice| dice.pick(&[2, 3, 3, 3, 5]),
                fault_ms: mirrored::FAULT_MS,
                kinds: &[
                    (Kind::Kill, 6_000),
                    (Kind::PowerLoss, 5_000),
                    (Kind::PowerLossAll, 500),
                    (Kind::Isolate, 3_000),
                    (Kind::OneWay, 1_000),
                    (Kind::Pause, 2_000),
                    (Kind::Restart, 1_000),
                    (Kind::EngineDown, 1_500),
                ],
                finish: |plan, _| mirrored::draw(plan),
                ..Self::Restores.recipe()
            },
            Self::Offsite => Recipe {
                name: "offsite",
                fault_ms: 2 * points::FAULT_MS,
                finish: |plan, _| {
                    add_fair(points::episodes(plan), plan);
                    points::draw_with_target(plan);
                },
                ..Self::Points.recipe()
            },
            Self::Images => Recipe {
                name: "images",
                // Only with more than three can another node take a holder's place.
                hosts: |dice| if dice.percent(5) { 5 } else { dice.pick(&[2, 3, 3, 4, 4]) },
                engine: images::engine,
                fault_ms: images::FAULT_MS,
                kinds: &[
                    (Kind::Kill, 3_000),
                    (Kind::PowerLoss, 3_000),
                    (Kind::PowerLossAll, 500),
                    (Kind::Isolate, 3_000),
                    (Kind::Split, 1_000),
                    (Kind::OneWay, 1_000),
                    (Kind::Pause, 1_500),
                    (Kind::Wipe, 1_000),
                    (Kind::Remove, 400),
                    (Kind::Leave, 400),
                    (Kind::Drain, 700),
                    (Kind::FullDisk, 1_500),
                    (Kind::EngineDown, 1_000),
                    (Kind::EngineTrouble, 1_500),
                    (Kind::EngineForgets, 4_000),
                ],
                finish: |plan, _| images::draw(plan),
                ..FEATURE
            },
        }
    }
}

/// At least three hosts exist from the beginning: a partition of two cannot change the leader.
fn few_late(dice: &mut Dice, hosts: u64, percent: u64) -> u64 {
    if hosts > 3 && dice.percent(percent) { dice.within(1..=(hosts - 3).min(2)) } else { 0 }
}

fn slow_engine(dice: &mut Dice, engine: &mut EngineShape) {
    engine.present = true;
    engine.step = Latency::even(100_000, dice.within(200_000..=1_500_000));
    engine.reply = Latency::even(1_000, dice.magnitude(10_000..=2_000_000));
}

fn any_engine(dice: &mut Dice, engine: &mut EngineShape) {
    (USUAL.engine)(dice, engine);
    if dice.percent(30) {
        engine.reply = Latency::even(1_000, dice.magnitude(2_000..=500_000));
    }
}
