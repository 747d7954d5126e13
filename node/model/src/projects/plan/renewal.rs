//! `restart: true` in `depends_on`: restarts the containers of a service in place, after a deploy
//! has updated a service that it depends on.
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
        let is_kept = placed.is_up() && placed.trial_kind() == Some(TrialKind::Unchanged);
        is_kept && !service.ties.restarts_with.is_empty() && !self.project.is_job(&service.name)
    }

    /// Carries out `restart: true` of `depends_on`: asks for a restart of the copy at `index` of
    /// [`Lineup::new`] if the deploy has updated such a dependency since the copy's start. Returns
    /// what the copy waits for before its health gate. `None`: nothing.
    pub(super) fn renew(
        &mut self,
        lineup: &Lineup<'a>,
        index: usize,
        seen: Option<&SeenContainer>,
    ) -> Option<String> {
        let service = lineup.service;
        let placed = &lineup.new[index];
        if !self.may_renew(service, placed) {
            return None;
        }
        let needed = &service.ties.restarts_with;
        // The rollouts of those dependencies must end first.
        if let Some(name) = needed.iter().find(|name| !self.settled.contains(name.as_str())) {
            return Some(format!("waits for {name}"));
        }

        // A container that has started since the last update needs no restart.
        let updated =
            needed.iter().filter_map(|name| self.last_update_of(self.project.service(name)?)).max()?;
        let older_than_ms = self.info.now.0.saturating_sub(updated.0);
        let seen = seen.filter(|seen| seen.running_ms > Some(older_than_ms))?;

        // Replicas restart one at a time: each waits until those before it have passed the gate.
        let is_its_turn = lineup.new[..index].iter().all(|earlier| !self.may_renew(service, earlier));
        if is_its_turn {
            let container = seen.id.clone();
            self.plan.restarts.push(Renewal { node: placed.copy.node, container, older_than_ms });
        }
        Some("is restarting".to_owned())
    }

    /// When the present deploy has last started a container of a service. `None`: it has not
    /// updated the service.
    fn last_update_of(&self, service: &'a Service) -> Option<LogTime> {
        let began = self.project.began;
        // `new` has the copies of the wanted version.
        let starts = self.lineup(service).new.into_iter().filter_map(|placed| match placed.copy.state {
            CopyState::Up { since, .. } if since > began => Some(since),
            _ => None,
        });

        // A job (a service that runs to completion) has ended by now, and the log has forgotten its
        // start. If its version is new, the beginning of the deploy stands for that start.
        let mut previous = self.project.previous.iter().flatten();
        let is_changed = previous.any(|old| old.name == service.name && old.version() != service.version());
        starts.max().or(is_changed.then_some(began))
    }
}
