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
/// The same for a service with `depends_on`.
const PATIENCE_WITH_NEEDS_MS: u64 = 60_000;
/// A container may be unhealthy until it has run for this many times its `monitor`. Many start for
/// longer than their retries last, since Compose only displays the result.
const SLOW_START_FACTOR: u64 = 6;
/// A container of a spread service fails its trial when it could not start on so many hosts. One
/// is not enough: its port may be taken there.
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

/// How long a container of this service may be unhealthy after its start.
pub(super) fn slow_start_ms(service: &Service) -> u64 {
    service.update.monitor_ms.saturating_mul(SLOW_START_FACTOR)
}

fn exit_of(seen: &SeenContainer) -> String {
    seen.exit_code.map_or_else(|| "exited".to_owned(), exited_with)
}

/// Whether a container without a health check may get connections before its trial ends: it listens
/// on all ports that the file names, or else on those of its image.
pub(super) fn can_serve(service: &Service, seen: &SeenContainer) -> bool {
    // Planted bug: a new container gets connections before it listens.
    longshore_core::mutant!("open-before-it-listens" => return true);
    // A longer `monitor` than the usual one is how a file says that its server starts slowly.
    let starts_slowly = service.update.monitor_ms > Update::default().monitor_ms;
    let must_finish_trial = seen.health != Health::Unchecked || starts_slowly || service.web.canary.is_some();
    if must_finish_trial || seen.has_exited {
        return false;
    }

    let mut ports = service.routed_ports(&seen.exposed);
    ports.extend(service.published.iter().map(|port| port.target));
    ports.extend(&service.exposed);
    if ports.is_empty() {
        ports.extend(&seen.exposed);
    }
    !ports.is_empty() && ports.iter().all(|port| seen.listening.contains(port))
}

impl Entrant<'_> {
    /// The health gate for a container on trial: judges it by its exits and its health check. A
    /// job, here, is a service whose completion others wait for.
    pub(super) fn judge(&self, now: LogTime) -> Gate {
        // A server must keep running, so even exit code 0 is a failure. A container counts as one
        // if it replaces a running container, or if the proxies lead clients to it.
        let is_server = self.kind == TrialKind::Replacing || self.service.is_served();
        match (&self.copy.state, self.seen) {
            (CopyState::Completed, _) if self.is_job() || !is_server => Gate::Passed,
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
                // The trial counts from the container's start at the earliest, and begins anew
                // after an outage of its host.
                let trial_start_ms = since.0.max(self.earliest_trial_start_ms());
                self.judge_started(seen, seen.watched_part_of(now.0.saturating_sub(trial_start_ms)))
            }
            _ => Gate::Pending("is starting".to_owned()),
        }
    }

    /// Judges a container that is up as far as the log knows. `tried_ms`: how long it has been on
    /// trial.
    fn judge_started(&self, seen: &SeenContainer, tried_ms: u64) -> Gate {
        // The engine shows a final exit before the log has it. The verdict waits for the host's
        // report: without a limit after exit code 0, and otherwise while the patience lasts.
        let may_await_report = seen.exit_code == Some(0) || tried_ms <= self.patience_ms();
        if may_await_report && self.stays_down(seen) {
            return Gate::Pending(exit_of(seen));
        }
        if self.is_job() { self.judge_job(seen, tried_ms) } else { self.judge_running(seen, tried_ms) }
    }

    /// Whether other services wait for it to complete.
    fn is_job(&self) -> bool {
        self.project.is_job(&self.service.name)
    }

    /// Whether a route means the only port of its image, and the image has none or several.
    fn lacks_its_port(&self, seen: &SeenContainer) -> bool {
        seen.exposed.len() != 1 && self.service.route_ports().contains(&None)
    }

    /// The log time from which the trial of a container counts if the container has started
    /// earlier. Usually that is the beginning of the deploy.
    fn earliest_trial_start_ms(&self) -> u64 {
        if !self.may_restart {
            return self.project.began.0;
        }
        // Its restart follows the deploy's last step, and it may take its whole grace period to
        // stop.
        let stop_ms = u64::from(self.service.container.stop_grace_s.unwrap_or_default()) * 1_000;
        self.project.changed.0.saturating_add(stop_ms)
    }

    /// The number of failed starts at which the trial fails.
    fn starts_max(&self) -> u32 {
        let usual = if self.is_spread { STARTS_MAX } else { 1 };
        // After a reboot, a container with secrets counts as failed and is created again.
        let is_from_before = self.kind == TrialKind::Unchanged && !self.project.is_starting();
        if is_from_before { usual + 1 } else { usual }
    }

    /// How long the container may keep exiting.
    fn patience_ms(&self) -> u64 {
        if self.service.needs.is_empty() { PATIENCE_MS } else { PATIENCE_WITH_NEEDS_MS }
    }

    /// Whether the container has exited, and will not be started again.
    fn stays_down(&self, seen: &SeenContainer) -> bool {
        let Some(code) = seen.exit_code else { return false };
        let is_final = self.service.setup().restart.leaves_down(code) || (code == 0 && self.is_job());
        seen.running_ms.is_none() && is_final
    }

    /// Whether it is a loop, such as a backup that sleeps, exits, and counts on being restarted.
    fn is_periodic(&self, seen: &SeenContainer) -> bool {
        let is_needed = self.project.services.iter().any(|other| other.depends_on(&self.service.name));
        // A server that detaches by mistake exits with 0 too.
        let is_server = self.service.has_ports()
            || seen.health != Health::Unchecked
            || (is_needed && self.kind == TrialKind::Replacing);
        self.service.setup().restart == Restart::Always && seen.exit_code == Some(0) && !is_server
    }

    /// Judges a job (a service whose completion others wait for) that has not completed yet. It may
    /// run for any time, and a restart policy with a limit may use all its attempts. Without a
    /// limit, the job fails if it is still being restarted after [`Self::patience_ms`].
    fn judge_job(&self, seen: &SeenContainer, tried_ms: u64) -> Gate {
        let restarts_endlessly = seen.has_exited && self.service.setup().compose.restarts_max.is_none();
        let until_last_start_ms = tried_ms.saturating_sub(seen.running_ms.unwrap_or_default());
        if restarts_endlessly && until_last_start_ms > self.patience_ms() {
            return Gate::Failed(exit_of(seen));
        }

        match seen.running_ms {
            None => Gate::Pending(format!("{}, and is started again", exit_of(seen))),
            Some(_) => Gate::Pending("must complete".to_owned()),
        }
    }

    /// Judges a container that should keep running. It passes when it is healthy. Without a health
    /// check, it passes when it has run for its `monitor` time. `tried_ms`: how long it has been on
    /// trial.
    fn judge_running(&self, seen: &SeenContainer, tried_ms: u64) -> Gate {
        // Planted bug: every container passes, also one that is unhealthy or keeps exiting.
        longshore_core::mutant!("admit-without-a-gate" => return Gate::Passed);
        // A container that exits with 0 and counts on being restarted need not keep running.
        if self.is_periodic(seen) {
            return Gate::Passed;
        }
        // Its predecessor has run in the same surroundings, so a single exit is too many.
        if seen.has_exited && self.kind == TrialKind::Replacing {
            return Gate::Failed(exit_of(seen));
        }
        if seen.health == Health::Unhealthy {
            return self.judge_unhealthy(seen, tried_ms);
        }

        let Some(running_ms) = seen.running_ms else {
            if tried_ms > self.patience_ms() {
                return Gate::Failed(exit_of(seen));
            }
            return Gate::Pending(format!("{}, and is started again", exit_of(seen)));
        };

        let monitor_ms = self.service.update.monitor_ms;
        let is_overdue = tried_ms > self.patience_ms() + seen.health_limit_ms.max(monitor_ms);
        match seen.health {
            Health::Healthy => Gate::Passed,
            Health::Unchecked if running_ms >= monitor_ms => Gate::Passed,
            _ if is_overdue && seen.has_exited => Gate::Failed("keeps exiting".to_owned()),
            _ if is_overdue => Gate::Failed(not_healthy_after(tried_ms / 1_000)),
            Health::Starting => Gate::Pending("waits for its health check".to_owned()),
            _ => Gate::Pending(format!("must run for {} s", monitor_ms.div_ceil(1_000))),
        }
    }

    /// An unhealthy container fails once its time for a slow start is over, or if it does not run.
    fn judge_unhealthy(&self, seen: &SeenContainer, tried_ms: u64) -> Gate {
        // An optional service gets no time for a slow start, unless it replaces a running
        // container: other services wait for it, although they can do without it.
        let is_dispensable =
            self.kind != TrialKind::Replacing && self.project.is_optional(&self.service.name);
        let start_ms = if is_dispensable { 0 } else { slow_start_ms(self.service) };

        if seen.running_ms.is_some_and(|running_ms| running_ms.max(tried_ms) < start_ms) {
            return Gate::Pending(format!("is unhealthy, and has {} s to start", start_ms.div_ceil(1_000)));
        }
        Gate::Failed(FAILS_HEALTH_CHECK.to_owned())
    }
}
