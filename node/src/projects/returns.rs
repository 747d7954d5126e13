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

/// How long a host is asked after its return. A missing container is on record within this time,
/// since leaders tell hosts every 10 s what they should have.
const ASKED_FOR: Duration = Duration::from_secs(15);
/// A node that is younger, or has not looked for longer, may have missed the absence of any host.
const BLIND_FOR: Duration = Duration::from_secs(4);

#[derive(Default)]
pub(super) struct Absences {
    /// When each host with containers was last away.
    last: BTreeMap<NodeId, Instant>,
    /// When this node has last looked for absent hosts.
    looked: Option<Instant>,
}

impl Projects {
    fn is_away(&self, node: NodeId) -> bool {
        let core = &self.parts.core;
        let has_engine = core.group.with_state(|state| {
            let member = state.membership.get(node).filter(|record| record.standing.is_member());
            member.is_some_and(|record| !matches!(record.engine, EngineReport::Unavailable { .. }))
        });
        !has_engine || !core.is_alive(node)
    }

    /// Notes which hosts with containers are away now, so that they are asked about their services
    /// when they return. Call it every 2 s.
    pub(crate) fn note_absences(&self) {
        let now = Instant::now();
        let mut hosts = self.parts.hosting.routed_hosts();

        // Any host may have been away unnoticed if this node has paused between two looks, or has
        // only just started. All hosts then count as away.
        let last_look = self.absences.lock().looked.replace(now);
        let has_paused = last_look.is_none_or(|at| now - at > BLIND_FOR);
        let may_have_missed_absences = has_paused || self.parts.core.started.elapsed() < BLIND_FOR;
        hosts.retain(|node| may_have_missed_absences || self.is_away(*node));

        // A host is forgotten, and so no longer asked, once it has been back for `ASKED_FOR`.
        let last_away = &mut self.absences.lock().last;
        last_away.retain(|_, at| now - *at < ASKED_FOR);
        last_away.extend(hosts.into_iter().map(|node| (node, now)));
    }

    /// Asks the hosts that have just returned from an absence which of their services are down. If
    /// there are many, only the latest are asked. `None`: that host does not tell.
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
