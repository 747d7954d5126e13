//! **Once.** A job or a hook runs once for each version. Only the loss of its host, or a return to
//! data from before it, excuses another start.

use std::collections::BTreeMap;

use super::Promise;
use super::picture::{Picture, Span, Start, is_sound};
use crate::observation::Property;
use crate::observation::applications::{AppEvent, HOOK, JOB, ServiceId};

/// The time in which a host records that a job has ended.
const REPORT_MS: u64 = 5_000;

#[derive(Debug, Default)]
pub(super) struct Once {
    /// The last entry of each database's ledger, the list of its acknowledged writes.
    heads: BTreeMap<ServiceId, u64>,
    /// When a project has last begun on older data.
    set_back: BTreeMap<String, u64>,
}

impl Once {
    /// Whether the fleet must still know of the job or hook `old`, which ran until `ended`.
    fn must_remember(&self, picture: &Picture, old: &Start, ended: u64) -> bool {
        let is_undone = self.set_back.get(old.project()).is_some_and(|at| *at >= old.at);
        let is_lost = picture.condition(old.host).is_lost || picture.has_lost_volumes(old.host, old.at);
        let could_report = picture.held(old.host, Span { from: old.at, to: ended + REPORT_MS }, is_sound);
        !is_undone && !is_lost && could_report && !picture.was_removed(old)
    }
}

impl Promise for Once {
    const NAME: &'static str = "once";
    const PROPERTY: Property = Property::Safety;
    const CHECKED: &'static str = "jobs and hooks have started once for each version";

    /// Fails if a Compose job or a hook starts again for a deploy, although the fleet must know of
    /// its earlier start.
    fn started(&mut self, picture: &Picture, new: &Start) -> Result<bool, String> {
        if ![JOB, HOOK].contains(&new.service_name()) {
            return Ok(false);
        }
        let running = picture.running.values().map(|start| (start, picture.now));
        let ended = picture.ended.iter().map(|ended| (&ended.start, ended.at));
        for (old, ran_until) in running.chain(ended) {
            let is_same = old.service == new.service && old.version == new.version;
            if is_same && self.must_remember(picture, old, ran_until) {
                return Err(format!("{new} has started, although {old} had"));
            }
        }
        Ok(true)
    }

    /// Notes when a project returns to older data, after which its jobs and hooks may run again.
    fn event(&mut self, picture: &Picture, event: &AppEvent) -> Result<bool, String> {
        match event {
            AppEvent::Wrote { service, entry, parent, .. } => {
                // A write that does not follow the last one shows a return to older data.
                let head = self.heads.insert(service.clone(), *entry);
                if head != *parent {
                    let (project, _) = service;
                    self.set_back.insert(project.clone(), picture.now);
                }
            }
            // A command has been allowed to discard data, which counts as such a return.
            AppEvent::Allowed { project, .. } => {
                self.set_back.insert(project.clone(), picture.now);
            }
            _ => {}
        }
        Ok(false)
    }
}
