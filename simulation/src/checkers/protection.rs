//! Checks that a project is protected as its user has last said, and by default if nobody has.

use std::collections::BTreeMap;

use super::unsafe_at;
use crate::observation::protection::{ProtectionEvent, Wish};
use crate::observation::{Checker, Observation, Seen, Verified, Violation};

const NAME: &str = "protection";
/// What the manual promises for a default schedule.
const DEFAULT_EVERY_MS: u64 = 600_000;

/// What a project must have.
#[derive(Debug, Clone, Copy)]
struct Promise {
    every_ms: Option<u64>,
    max_loss_ms: Option<u64>,
    /// The last file had `backup: false`.
    file_declines: bool,
}

impl Default for Promise {
    fn default() -> Self {
        Self { every_ms: Some(DEFAULT_EVERY_MS), max_loss_ms: None, file_declines: false }
    }
}

impl Promise {
    fn after(self, wish: Wish) -> Self {
        match wish {
            Wish::PlainFile if self.file_declines && self.every_ms.is_none() => Self::default(),
            Wish::PlainFile => Self { max_loss_ms: None, file_declines: false, ..self },
            Wish::OlderClient => self,
            Wish::FileWithoutBackups => Self { every_ms: None, max_loss_ms: None, file_declines: true },
            Wish::File { every_ms, max_loss_ms } => {
                Self { every_ms: Some(every_ms), max_loss_ms: Some(max_loss_ms), file_declines: false }
            }
            Wish::SetSchedule { every_ms } => Self { every_ms: Some(every_ms), ..self },
            Wish::SetNoBackups => Self { every_ms: None, max_loss_ms: None, ..self },
        }
    }
}

#[derive(Debug, Default)]
pub struct Protection {
    promises: BTreeMap<String, Promise>,
    looks: u64,
}

impl Protection {
    fn check(&mut self, event: &ProtectionEvent) -> Result<(), String> {
        match event {
            ProtectionEvent::Said { project, wish } => {
                let promise = self.promises.entry(project.clone()).or_default();
                *promise = promise.after(*wish);
            }
            ProtectionEvent::Shown { project, every_ms, max_loss_ms, has_point, has_failed } => {
                let promise = self.promises.get(project).copied().unwrap_or_default();
                if (promise.every_ms, promise.max_loss_ms) != (*every_ms, *max_loss_ms) {
                    return Err(format!(
                        "{project} has backups every {every_ms:?} ms, and may lose {max_loss_ms:?} ms, instead of {promise:?}"
                    ));
                }
                if every_ms.is_some() && !has_point && !has_failed {
                    return Err(format!("{project} has a schedule, but neither a backup nor a failed one"));
                }
                self.looks += 1;
            }
        }
        Ok(())
    }
}

impl Checker for Protection {
    fn name(&self) -> &'static str {
        NAME
    }

    fn see(&mut self, observation: &Observation) -> Result<(), Violation> {
        let Seen::Protection(event) = &observation.seen else { return Ok(()) };
        self.check(event).map_err(|what| unsafe_at(NAME, observation.at_ns, what))
    }

    fn finish(&mut self) -> Result<Verified, Violation> {
        let claim = format!("{} projects were protected as their users had said", self.promises.len());
        Ok(Verified { checker: NAME.into(), claim, events: self.looks, undecided: 0 })
    }
}
