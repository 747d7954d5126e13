//! The `what-if` profile: the projects of `applications`, and one event that is asked about first.

use longshore_api::types::WhatIfEvent;
use serde::{Deserialize, Serialize};

use super::applications::{self, POINT_INTERVAL_MS};
use super::dice::Dice;
use super::episodes::drop_rule;
use super::{Fault, HostId, Hosts, Plan};

/// An event.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Question {
    pub event: WhatIfEvent,
    pub hosts: Vec<HostId>,
    pub after_ms: u64,
    /// The operator first types the fixes that the answer prints.
    pub fixes: bool,
    /// If a project has points, its host and their holders take the place of `hosts`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub hits_holders: bool,
}

impl Question {
    pub(crate) fn faults(&self) -> Vec<Fault> {
        let cut = |one: HostId, others: Hosts| {
            vec![
                drop_rule("cut", Hosts::Only(vec![one]), others.clone()),
                drop_rule("cut", others, Hosts::Only(vec![one])),
            ]
        };
        match (self.event, &self.hosts[..]) {
            (WhatIfEvent::Cut, &[one, other]) => cut(one, Hosts::Only(vec![other])),
            (WhatIfEvent::Cut, &[one]) => cut(one, Hosts::Except(vec![one])),
            (WhatIfEvent::Drain, all) => all.iter().map(|&host| Fault::Drain { host }).collect(),
            (_, all) => all.iter().map(|&host| Fault::Die { host }).collect(),
        }
    }
}

pub(super) fn draw(plan: &mut Plan) {
    applications::draw(plan);
    plan.faults.clear();
    let (dice, count) = (&mut Dice::new(plan.seed, "what-if"), plan.fleet.hosts.len());
    let load = plan.load.applications.as_mut().expect("it was just drawn");
    // Times leave out the applications' own start.
    for it in &mut load.projects {
        (it.job_ms, it.routine.hook_ms, it.routine.follows) =
            (it.job_ms.and(Some(200)), it.routine.hook_ms.and(Some(200)), false);
    }
    let first = dice.pick(&load.projects).on;
    let others = dice.shuffled(&Vec::from_iter((1..=count as HostId).filter(|it| *it != first)));
    let (event, hosts) = match dice.within(0..=19) {
        0..2 => (WhatIfEvent::Deploy, 0),
        2..5 if count > 1 => (WhatIfEvent::Drain, 1),
        5..8 if count > 1 => (WhatIfEvent::Cut, 1),
        8 if count > 1 => (WhatIfEvent::Cut, 2),
        9..14 if count > 2 => (WhatIfEvent::Dies, dice.within(2..=3) as usize),
        _ => (WhatIfEvent::Dies, 1),
    };
    let hosts = [first].into_iter().chain(others).take(hosts).collect();
    load.question = Some(Question {
        event,
        hosts,
        after_ms: 3_000 + dice.within(0..=POINT_INTERVAL_MS),
        fixes: dice.percent(30),
        // Fewer hosts would lose their majority too.
        hits_holders: event == WhatIfEvent::Dies && count > 5 && dice.percent(60),
    });
}
