//! Asks the hosts that have just returned whether their containers run.
//!
//! A host needs some seconds to put its problems on record. Its absence has ended by then, so
//! `health` would name nothing in the middle of an outage.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use longshore_core::membership::EngineReport;
use longshore_core::{FormatLevel, Instant, NodeId};

use super::{LOOKS_AT_ONCE, Projects};
use crate::containers::projects::ServiceNames;

/// A missing container is on record within this time: leaders tell hosts every 10 s what to have.
const ASKED_FOR: Duration = Duration::from_secs(15);
/// A node that is younger, or has not looked for longer, may have missed the absence of any host.
const BLIND_FOR: Duration = Duration::from_secs(4);

#[derive(Default)]
pub(super) struct Absences {
    /// When each host with containers was last away.
    last: BTreeMap<NodeId, Instant>,
    looked: Option<Instant>,
}

impl Projects {
    fn is_away(&self, node: NodeId) -> bool {
        let core = &self.parts.core;
        let has_engine = core.group.with_state(|state| {
            let member = state.membership.get(node).filter(|it| it.standing.is_member());
            member.is_some_and(|it| !matches!(it.engine, EngineReport::Unavailable { .. }))
        });
        !has_engine || !core.is_alive(node)
    }

    /// Call it every 2 s.
    pub(crate) fn note_absences(&self) {
        let (now, mut hosts) = (Instant::now(), self.parts.hosting.routed_hosts());
        let has_paused = self.absences.lock().looked.replace(now).is_none_or(|at| now - at > BLIND_FOR);
        let was_blind = has_paused || self.parts.core.started.elapsed() < BLIND_FOR;
        hosts.retain(|node| was_blind || self.is_away(*node));
        let last = &mut self.absences.lock().last;
        last.retain(|_, at| now - *at < ASKED_FOR);
        last.extend(hosts.into_iter().map(|node| (node, now)));
    }

    /// What is down on the hosts that have returned last. `None`: a host does not tell.
    pub(crate) async fn down_after_returns(&self) -> Vec<(NodeId, Option<ServiceNames>)> {
        if self.parts.core.formats.agreed() < FormatLevel::V0_16 {
            return Vec::new();
        }
        self.note_absences();
        let mut returned = Vec::from_iter(self.absences.lock().last.clone());
        returned.retain(|(node, _)| !self.is_away(*node));
        returned.sort_by_key(|(_, at)| std::cmp::Reverse(*at));
        let ask = |(node, _)| async move { (node, self.services_down(node).await) };
        join_all(returned.into_iter().take(LOOKS_AT_ONCE).map(ask)).await
    }
}
