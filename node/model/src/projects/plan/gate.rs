//! The health gate: whether a new container has proved itself.

use longshore_core::machine::LogTime;

use super::world::{Health, SeenContainer};
use crate::container::Restart;
use crate::messages::deploy_failure::{FAILS_HEALTH_CHECK, cannot_start, exited_with, not_healthy_after};
use crate::operations::{CopyState, KeptCopy};
use crate::projects::record::{Project, TrialKind};
use crate::projects::service::{Service, Update};

/// How long a container that replaces nothing may keep exiting. Many exit until their database is
/// ready, and count on being restarted.
pub(super) const PATIENCE_MS: u64 = 15_000;
const PATIENCE_WITH_NEEDS_MS: u64 = 60_000;
/// A container may be unhealthy until it has run for this many times its `monitor`. Many start for
/// longer than their retries last, since Compose only displays the result.
const SLOW_START_FACTOR: u64 = 6;
/// Hosts on which a container of a spread service may fail to start. A port may be taken there.
const STARTS_MAX: u32 = 3;

/// The state of a trial. The texts continue the name of a container.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Gate {
    Passed,
    Pending(String),
    Failed(String),
}

impl Gate {
    /// Asks `next` only about a container that has passed so far.
    pub(super) fn and_then(self, next: impl FnOnce() -> Self) -> Self {
        if self == Self::Passed { next() } else { self }
    }
}

/// A container on trial.
pub(super) struct Entrant<'a> {
    pub(super) project: &'a Project,
    pub(super) service: &'a Service,
    pub(super) is_spread: bool,
    /// The deploy may stop it and start it again, right after its last step.
    pub(super) may_restart: bool,
    pub(super) kind: TrialKind,
    pub(super) copy: &'a KeptCopy,
    /// `None`: its engine has not shown it.
    pub(super) seen: Option<&'a SeenContainer>,
}

pub(super) fn slow_start_ms(service: &Service) -> u64 {
    service.update.monitor_ms.saturating_mul(SLOW_START_FACTOR)
}

fn exit_of(seen: &SeenContainer) -> String {
    seen.exit_code.map_or_else(|| "exited".to_owned(), exited_with)
}

/// Whether a container without a health check may get connections before its trial ends: it listens
/// on all ports that the file names, or else on those of its image.
pub(super) fn can_serve(service: &Service, seen: &SeenContainer) -> bool {
    let routed = service.routed_ports(&seen.exposed);
    let published = service.published.iter().map(|it| it.target);
    let named = Vec::from_iter(published.chain(routed).chain(service.exposed.iter().copied()));
    let ports = if named.is_empty() { &seen.exposed } else { &named };
    longshore_core::mutant!("open-before-it-listens" => return true);
    // A longer time than the usual one is how a file says that its server starts slowly.
    let is_held = service.web.canary.is_some() || service.update.monitor_ms > Update::default().monitor_ms;
    let listens = !ports.is_empty() && ports.iter().all(|port| seen.listening.contains(port));
    listens && seen.health == Health::Unchecked && !is_held && !seen.has_exited
}

impl Entrant<'_> {
    pub(super) fn judge(&self, now: LogTime) -> Gate {
        let is_job = self.project.is_job(&self.service.name);
        let is_server = self.kind == TrialKind::Replacing || self.service.is_served();
        match (&self.copy.state, self.seen) {
            (CopyState::Completed, _) if is_job || !is_server => Gate::Passed,
            (CopyState::Completed, _) => Gate::Failed(exited_with(0)),
            (CopyState::Exited { code }, _) => Gate::Failed(exited_with(*code)),
            (CopyState::Down { why, .. }, _) if self.copy.failures >= self.starts_max() => {
                Gate::Failed(cannot_start(why))
            }
            (_, Some(seen)) if self.lacks_its_port(seen) => Gate::Failed(format!(
                "has {} ports in the EXPOSE of its image; set `x-longshore: {{port: NUMBER}}`",
                seen.exposed.len()
            )),
            (CopyState::Up { since, .. }, Some(seen)) => {
                let tried_ms = seen.watched_part_of(now.0.saturating_sub(since.0.max(self.trial_start_ms())));
                let may_wait = seen.exit_code == Some(0) || tried_ms <= self.patience_ms();
                match is_job {
                    // Its host is about to report that.
                    _ if may_wait && self.stays_down(seen, is_job) => Gate::Pending(exit_of(seen)),
                    true => self.judge_job(seen, tried_ms),
                    false => self.judge_running(seen, tried_ms),
                }
            }
            _ => Gate::Pending("is starting".to_owned()),
        }
    }

    /// Whether a route means the only port of its image, and there is none or several.
    fn lacks_its_port(&self, seen: &SeenContainer) -> bool {
        seen.exposed.len() != 1
            && self.service.web.routes.iter().any(|it| it.port.is_none() && it.redirect.is_none())
    }

    fn trial_start_ms(&self) -> u64 {
        let stop_ms = u64::from(self.service.container.stop_grace_s.unwrap_or_default()) * 1_000;
        if self.may_restart { self.project.changed.0.saturating_add(stop_ms) } else { self.project.began.0 }
    }

    fn starts_max(&self) -> u32 {
        let usual = if self.is_spread { STARTS_MAX } else { 1 };
        // After a reboot, a container with secrets counts as failed and is created again.
        usual + u32::from(self.kind == TrialKind::Unchanged && !self.project.is_starting())
    }

    fn patience_ms(&self) -> u64 {
        if self.service.needs.is_empty() { PATIENCE_MS } else { PATIENCE_WITH_NEEDS_MS }
    }

    fn stays_down(&self, seen: &SeenContainer, is_job: bool) -> bool {
        let code = seen.exit_code.filter(|_| seen.running_ms.is_none());
        code.is_some_and(|code| self.service.setup().restart.leaves_down(code) || is_job && code == 0)
    }

    /// Whether it is a loop, such as a backup that sleeps, exits, and counts on being restarted. A
    /// server that detaches by mistake exits with 0 too.
    fn is_periodic(&self, seen: &SeenContainer) -> bool {
        let is_needed = self.project.services.iter().any(|other| other.depends_on(&self.service.name));
        let is_server = self.service.has_ports()
            || seen.health != Health::Unchecked
            || is_needed && self.kind == TrialKind::Replacing;
        self.service.setup().restart == Restart::Always && seen.exit_code == Some(0) && !is_server
    }

    /// A job may take any time. Only its restart policy can start it again, and one with a limit
    /// has all its attempts.
    fn judge_job(&self, seen: &SeenContainer, tried_ms: u64) -> Gate {
        let last_start_ms = tried_ms.saturating_sub(seen.running_ms.unwrap_or_default());
        let is_endless = seen.has_exited && self.service.setup().compose.restarts_max.is_none();
        match seen.running_ms {
            _ if is_endless && last_start_ms > self.patience_ms() => Gate::Failed(exit_of(seen)),
            None => Gate::Pending(format!("{}, and is started again", exit_of(seen))),
            Some(_) => Gate::Pending("must complete".to_owned()),
        }
    }

    fn judge_running(&self, seen: &SeenContainer, tried_ms: u64) -> Gate {
        let (monitor_ms, patience_ms, exit) =
            (self.service.update.monitor_ms, self.patience_ms(), exit_of(seen));
        // Others wait for it, although they can do without it.
        let is_dispensable =
            self.kind != TrialKind::Replacing && self.project.is_optional(&self.service.name);
        let start_ms = if is_dispensable { 0 } else { slow_start_ms(self.service) };
        let limit_ms = patience_ms + seen.health_limit_ms.max(monitor_ms);
        longshore_core::mutant!("admit-without-a-gate" => return Gate::Passed);
        match (seen.health, seen.running_ms) {
            _ if self.is_periodic(seen) => Gate::Passed,
            _ if seen.has_exited && self.kind == TrialKind::Replacing => Gate::Failed(exit),
            (Health::Unhealthy, Some(ms)) if ms.max(tried_ms) < start_ms => {
                Gate::Pending(format!("is unhealthy, and has {} s to start", start_ms.div_ceil(1_000)))
            }
            (Health::Unhealthy, _) => Gate::Failed(FAILS_HEALTH_CHECK.to_owned()),
            (Health::Healthy, Some(_)) => Gate::Passed,
            (Health::Unchecked, Some(ms)) if ms >= monitor_ms => Gate::Passed,
            (_, None) if tried_ms > patience_ms => Gate::Failed(exit),
            (_, None) => Gate::Pending(format!("{exit}, and is started again")),
            _ if tried_ms > limit_ms && seen.has_exited => Gate::Failed("keeps exiting".to_owned()),
            _ if tried_ms > limit_ms => Gate::Failed(not_healthy_after(tried_ms / 1_000)),
            (Health::Starting, _) => Gate::Pending("waits for its health check".to_owned()),
            _ => Gate::Pending(format!("must run for {} s", monitor_ms.div_ceil(1_000))),
        }
    }
}
