//! The health gate: whether a new container has proved itself.

use longshore_core::machine::LogTime;

use super::world::{Health, SeenContainer};
use crate::operations::{CopyState, KeptCopy};
use crate::projects::record::TrialKind;
use crate::projects::service::Service;

/// How long a container that replaces nothing may keep exiting. Many exit until their database is
/// ready, and count on being restarted.
const PATIENCE_MS: u64 = 15_000;
const PATIENCE_WITH_NEEDS_MS: u64 = 60_000;
/// Hosts on which a container of a spread service may fail to start. A port may be taken there.
const STARTS_MAX: u32 = 3;

/// The state of a trial. The texts continue the name of a container.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Gate {
    Passed,
    Pending(String),
    Failed(String),
}

/// A container on trial.
pub(super) struct Entrant<'a> {
    pub(super) service: &'a Service,
    pub(super) is_spread: bool,
    pub(super) kind: TrialKind,
    pub(super) copy: &'a KeptCopy,
    /// `None`: its engine has not shown it.
    pub(super) seen: Option<&'a SeenContainer>,
}

impl Entrant<'_> {
    /// `began`: the deploy.
    pub(super) fn judge(&self, began: LogTime, now: LogTime) -> Gate {
        let is_server = self.kind == TrialKind::Replacing || !self.service.published.is_empty();
        match (&self.copy.state, self.seen) {
            (CopyState::Completed, _) if !is_server => Gate::Passed,
            (CopyState::Completed, _) => Gate::Failed("exited with code 0".to_owned()),
            (CopyState::Exited { code }, _) => Gate::Failed(format!("exited with code {code}")),
            (CopyState::Down { why, .. }, _) if self.copy.failures >= self.starts_max() => {
                Gate::Failed(format!("cannot start: {why}"))
            }
            (CopyState::Up { since, .. }, Some(seen)) => {
                self.judge_running(seen, now.0.saturating_sub(since.0.max(began.0)))
            }
            _ => Gate::Pending("is starting".to_owned()),
        }
    }

    fn starts_max(&self) -> u32 {
        if self.is_spread { STARTS_MAX } else { 1 }
    }

    fn judge_running(&self, seen: &SeenContainer, tried_ms: u64) -> Gate {
        let monitor_ms = self.service.update.monitor_ms;
        let exit =
            seen.exit_code.map_or_else(|| "exited".to_owned(), |code| format!("exited with code {code}"));
        let patience_ms = if self.service.needs.is_empty() { PATIENCE_MS } else { PATIENCE_WITH_NEEDS_MS };
        longshore_core::mutant!("admit-without-a-gate" => return Gate::Passed);
        match (seen.health, seen.running_ms) {
            (Health::Unhealthy, _) => Gate::Failed("fails its health check".to_owned()),
            _ if seen.has_exited && self.kind == TrialKind::Replacing => Gate::Failed(exit),
            (Health::Healthy, Some(_)) => Gate::Passed,
            (Health::Unchecked, Some(ms)) if ms >= monitor_ms => Gate::Passed,
            (_, None) if tried_ms > patience_ms => Gate::Failed(exit),
            (_, None) => Gate::Pending(format!("{exit}, and is started again")),
            _ if tried_ms > patience_ms + seen.health_limit_ms.max(monitor_ms) => match seen.has_exited {
                true => Gate::Failed("keeps exiting".to_owned()),
                false => Gate::Failed(format!("is not healthy after {} s", tried_ms / 1_000)),
            },
            (Health::Starting, _) => Gate::Pending("waits for its health check".to_owned()),
            _ => Gate::Pending(format!("must run for {} s", monitor_ms.div_ceil(1_000))),
        }
    }
}
