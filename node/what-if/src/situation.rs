//! The hosts and the majorities after an event.

use std::borrow::Cow;
use std::collections::BTreeSet;

use longshore_api::types::WhatIfEvent;
use longshore_api::what_if::words::listed;
use longshore_core::{GroupId, NodeId};
use longshore_model::operations::placement::Ineligible;
use longshore_model::projects::{HostState, Hosts};

use crate::fleet::{Application, Fleet};

/// What happens to which hosts.
#[derive(Debug, Clone)]
pub struct Event {
    pub kind: WhatIfEvent,
    pub nodes: BTreeSet<NodeId>,
    /// They are the hosts of this zone.
    pub zone: Option<String>,
}

impl Event {
    pub(crate) fn is_one_link(&self) -> bool {
        self.kind == WhatIfEvent::Cut && self.nodes.len() == 2 && self.zone.is_none()
    }

    pub(crate) fn title(&self, fleet: &Fleet) -> String {
        let names = self
            .zone
            .as_ref()
            .map_or_else(|| listed(&fleet.names(self.nodes.clone())), |it| format!("zone {it}"));
        let (dies, is) =
            if self.nodes.len() == 1 || self.zone.is_some() { ("dies", "is") } else { ("die", "are") };
        match self.kind {
            WhatIfEvent::Cut if self.is_one_link() => format!("the link between {names} breaks"),
            WhatIfEvent::Cut => format!("{names} {is} cut off"),
            WhatIfEvent::Drain => format!("{names} {is} drained"),
            WhatIfEvent::Dies | WhatIfEvent::Deploy => format!("{names} {dies}"),
        }
    }
}

/// The fleet as the other hosts see it.
#[derive(Clone)]
pub(crate) struct Situation<'a> {
    pub(crate) fleet: &'a Fleet,
    pub(crate) kind: WhatIfEvent,
    /// The hosts that die, are cut off, or are drained.
    pub(crate) taken: BTreeSet<NodeId>,
    /// The hosts that the others do not hear.
    pub(crate) away: BTreeSet<NodeId>,
    pub(crate) hosts: Hosts,
    pub(crate) lost_groups: BTreeSet<GroupId>,
}

impl<'a> Situation<'a> {
    pub(crate) fn after(fleet: &'a Fleet, event: &Event) -> Self {
        if !event.is_one_link() {
            return Self::new(fleet, event.kind, event.nodes.clone());
        }
        let has_a_helper =
            fleet.hosts.states.keys().any(|it| !event.nodes.contains(it) && !fleet.silent.contains(it));
        let voters = &fleet.groups[&GroupId::CONTROL].voters;
        let lesser = event.nodes.iter().copied().min_by_key(|it| voters.contains(it));
        Self::new(fleet, event.kind, lesser.filter(|_| !has_a_helper).into_iter().collect())
    }

    pub(crate) fn of_today(fleet: &'a Fleet) -> Self {
        Self::new(fleet, WhatIfEvent::Deploy, BTreeSet::new())
    }

    pub(crate) fn new(fleet: &'a Fleet, kind: WhatIfEvent, taken: BTreeSet<NodeId>) -> Self {
        let away = if kind == WhatIfEvent::Drain { fleet.silent.clone() } else { &taken | &fleet.silent };
        let mut hosts = fleet.hosts.clone();
        for it in hosts.candidates.iter_mut().filter(|it| away.contains(&it.node) || taken.contains(&it.node))
        {
            let is_away = away.contains(&it.node);
            it.unable = Some(Ineligible::Away(if is_away { "is away" } else { "is drained" }.to_owned()));
            hosts.states.insert(it.node, if is_away { HostState::Lost } else { HostState::Leaving });
        }
        // Every patience that has an end is over.
        hosts.away_ms.extend(away.iter().map(|node| (*node, u64::MAX)));
        let is_left = |node: &&NodeId| !away.contains(node) && hosts.states.contains_key(node);
        let lost = fleet
            .groups
            .iter()
            .filter(|(_, it)| 2 * it.voters.iter().filter(is_left).count() <= it.voters.len());
        let lost_groups = BTreeSet::from_iter(lost.map(|(group, _)| *group));
        hosts.lack_a_quorum = !lost_groups.is_empty();
        Self { fleet, kind, taken, away, hosts, lost_groups }
    }

    pub(crate) fn has_majority(&self, group: GroupId) -> bool {
        !self.lost_groups.contains(&group)
    }

    pub(crate) fn is_left(&self, node: NodeId) -> bool {
        !self.away.contains(&node) && self.hosts.states.contains_key(&node)
    }

    /// Whether a point, an image or a file on this host is of use.
    pub(crate) fn can_serve(&self, node: NodeId) -> bool {
        longshore_core::mutant!("count-a-dead-holder" => return true);
        self.is_left(node)
    }

    pub(crate) fn may_concern(&self, it: &Application) -> bool {
        !self.lost_groups.is_empty() || it.nodes().any(|node| self.taken.contains(&node))
    }

    pub(crate) fn hosts_for(&self, it: &Application) -> Cow<'_, Hosts> {
        match it.neighbours.is_empty() {
            true => Cow::Borrowed(&self.hosts),
            false => Cow::Owned(Hosts { projects: it.neighbours[..].into(), ..self.hosts.clone() }),
        }
    }

    /// These hosts then lose wherever load decides.
    pub(crate) fn burden(&mut self, nodes: &BTreeSet<NodeId>) {
        for it in self.hosts.candidates.iter_mut().filter(|it| nodes.contains(&it.node)) {
            (it.load, it.placed) = (None, u16::MAX.into());
        }
    }
}
