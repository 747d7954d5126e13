//! Restarts the containers of a service in place, after an update of one that it restarts with.
//!
//! The log has no record of that: a container is due for as long as it is older than the update.

use longshore_core::NodeId;
use longshore_core::machine::LogTime;

use super::{Lineup, Placed, Planner, SeenContainer};
use crate::operations::CopyState;
use crate::projects::record::TrialKind;
use crate::projects::service::Service;

/// A container that its host should restart.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Renewal {
    pub node: NodeId,
    pub container: String,
    /// The host restarts it only if it has run for longer than this.
    pub older_than_ms: u64,
}

impl<'a> Planner<'a> {
    /// Whether the deploy keeps this container, and may have to restart it.
    pub(super) fn may_renew(&self, service: &Service, placed: &Placed<'_>) -> bool {
        let is_kept = placed.is_up() && placed.trial.is_some_and(|it| it.kind == TrialKind::Unchanged);
        is_kept && !service.ties.restarts_with.is_empty() && !self.project.is_job(&service.name)
    }

    /// Asks for the restart of a container if it is due, one replica at a time. Returns what the
    /// container waits for before its health gate.
    pub(super) fn renew(
        &mut self,
        lineup: &Lineup<'a>,
        at: usize,
        seen: Option<&SeenContainer>,
    ) -> Option<String> {
        let (service, placed) = (lineup.service, &lineup.new[at]);
        if !self.may_renew(service, placed) {
            return None;
        }
        let needed = &service.ties.restarts_with;
        if let Some(name) = needed.iter().find(|name| !self.settled.contains(name.as_str())) {
            return Some(format!("waits for {name}"));
        }
        let updated = needed.iter().filter_map(|name| self.updated(self.project.service(name)?)).max()?;
        let older_than_ms = self.info.now.0.saturating_sub(updated.0);
        let seen = seen.filter(|seen| seen.running_ms > Some(older_than_ms))?;
        if lineup.new[..at].iter().all(|earlier| !self.may_renew(service, earlier)) {
            self.plan.restarts.push(Renewal {
                node: placed.copy.node,
                container: seen.id.clone(),
                older_than_ms,
            });
        }
        Some("is restarting".to_owned())
    }

    /// When the present deploy has last started a container of a service, if it has.
    fn updated(&self, service: &'a Service) -> Option<LogTime> {
        let began = self.project.began;
        let starts = self.lineup(service).new.into_iter().filter_map(|placed| match placed.copy.state {
            CopyState::Up { since, .. } if since > began => Some(since),
            _ => None,
        });
        // A job has ended by now, and the log has forgotten its start.
        let mut previous = self.project.previous.iter().flatten();
        let is_changed = previous.any(|old| old.name == service.name && old.version() != service.version());
        starts.max().or(is_changed.then_some(began))
    }
}
