//! The start of a whole project after a restore, move or failover. Since release 0.26.0.
//!
//! Such a data job only brings volumes. Once it has switched to them, the planner of deploys starts
//! the services: in their order, and through the health gate. The data job waits for the result.

use std::collections::BTreeMap;

use bincode::{Decode, Encode};

use super::record::{Failure, Project, Trial, TrialKind};
use super::steps::clip;
use crate::operations::CopyId;

/// Most bytes of the reason why one service has failed, and of a line of output in it.
const REASON_BYTES_MAX: usize = 500;
const LINE_BYTES_MAX: usize = 160;
/// The output of a failure ends with the container's last line, and that of its health check.
const QUOTED_LINES: usize = 2;

/// How far the start after the last switch is.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub struct Startup {
    /// The project is a copy that is removed when its job ends.
    pub is_test: bool,
    /// Each service has passed the health gate, or has failed.
    pub has_ended: bool,
    /// Why services have failed, by their names.
    pub failures: BTreeMap<String, String>,
}

impl Project {
    /// Whether the planner is starting its services after a switch.
    pub fn is_starting(&self) -> bool {
        self.startup.as_ref().is_some_and(|startup| !startup.has_ended)
    }

    /// Whether it only exists to prove a recovery point.
    pub fn is_test(&self) -> bool {
        self.startup.as_ref().is_some_and(|startup| startup.is_test)
    }

    /// Whether a deploy or a startup is under way, in which new containers are on trial.
    pub(super) fn is_rolling_out(&self) -> bool {
        self.phase.is_rolling() || self.is_starting()
    }

    /// Whether the present deploy, or the startup after a restore, move or failover, has stopped
    /// waiting for this service.
    pub(super) fn has_given_up(&self, service: &str) -> bool {
        // `unready` has the services that have failed. A deploy or its rollback does not wait for
        // them.
        let is_unready = self.unready.contains(service);
        if is_unready && self.phase.is_rolling() {
            return true;
        }

        // A service that the last deploy has given up may have recovered, so a startup tries it
        // again. The exception is a job, which others wait for to complete: only a deploy repeats
        // it.
        let is_failed_job = is_unready && self.is_job(service);
        self.is_starting() && (is_failed_job || self.startup_failure(service).is_some())
    }

    /// Why a service did not come up after the last switch.
    pub fn startup_failure(&self, service: &str) -> Option<&str> {
        self.startup.as_ref()?.failures.get(service).map(String::as_str)
    }

    fn open_startup(&mut self) -> Option<&mut Startup> {
        self.startup.as_mut().filter(|startup| !startup.has_ended)
    }

    /// During a startup, puts a container that is created again on trial. Its version has run
    /// before, so its failure rolls nothing back.
    pub(super) fn put_restarted_on_trial(&mut self, copy: CopyId) {
        if self.is_starting() {
            self.trials.entry(copy).or_insert(Trial::visible(TrialKind::Unchanged));
        }
    }

    /// Keeps the reason of a failure, with the last lines of output, for the restore, move or
    /// failover that waits for the services to start. Does nothing if none waits.
    pub(super) fn note_startup_failure(&mut self, failure: &Failure) {
        let Some(startup) = self.open_startup() else { return };

        let lines = Vec::from_iter(
            failure.output.lines().map(|line| &line[..line.floor_char_boundary(LINE_BYTES_MAX)]),
        );
        let mut reason = match &lines[lines.len().saturating_sub(QUOTED_LINES)..] {
            [] => failure.why.clone(),
            last => format!("{} (last output: {})", failure.why, last.join(" | ")),
        };
        clip(&mut reason, REASON_BYTES_MAX);
        startup.failures.insert(failure.service.clone(), reason);
    }

    /// Call it when the project gets other services: an open startup then waits for those.
    pub(super) fn forget_startup_failures(&mut self) {
        if let Some(startup) = self.open_startup() {
            startup.failures.clear();
        }
    }

    /// Ends the start of the services after a restore, move or failover, and the trials (the waits
    /// for the health gate) that it has begun.
    pub(super) fn end_startup(&mut self) {
        let Some(startup) = self.open_startup() else { return };
        startup.has_ended = true;
        if !self.phase.is_rolling() {
            // Without its trial, a hidden container would get connections at once.
            self.trials.retain(|_, trial| trial.is_hidden);
        }
    }
}
