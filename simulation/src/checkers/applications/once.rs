//! **Once.** A job or a hook runs once for each version. Only the loss of its host, or a return to
//! data from before it, excuses another start.

use std::collections::BTreeMap;

use super::Promise;
use super::picture::{Picture, Start, is_sound};
use crate::observation::Property;
use crate::observation::applications::{AppEvent, HOOK, JOB, ServiceId};

/// The time in which a host records that a job has ended.
const REPORT_MS: u64 = 5_000;

#[derive(Debug, Default)]
pub(super) struct Once {
    /// The last entry of each ledger.
    heads: BTreeMap<ServiceId, u64>,
    /// When a project has last begun on older data.
    set_back: BTreeMap<String, u64>,
}

impl Promise for Once {
    const NAME: &'static str = "once";
    const PROPERTY: Property = Property::Safety;
    const CHECKED: &'static str = "jobs and hooks have started once for each version";

    fn started(&mut self, picture: &Picture, new: &Start) -> Result<bool, String> {
        let (project, service) = &new.service;
        if service != JOB && service != HOOK {
            return Ok(false);
        }
        let running = picture.running.values().map(|it| (it, picture.now));
        let mut earlier = running.chain(picture.ended.iter().map(|(it, at)| (it, *at)));
        let counts = |(old, ended): &(&Start, u64)| {
            let is_same = (&old.service, old.version) == (&new.service, new.version);
            let is_undone = self.set_back.get(project).is_some_and(|at| *at >= old.at);
            let is_lost = picture.condition(old.host).is_lost || picture.has_lost_volumes(old.host, old.at);
            let is_reported = picture.held(old.host, (old.at, ended + REPORT_MS), is_sound);
            is_same && !is_undone && !is_lost && is_reported && !picture.was_removed(old)
        };
        earlier
            .find(counts)
            .map_or(Ok(true), |(old, _)| Err(format!("{new} has started, although {old} had")))
    }

    fn event(&mut self, picture: &Picture, event: &AppEvent) -> Result<bool, String> {
        let project = match event {
            AppEvent::Wrote { service, entry, parent, .. } => {
                (self.heads.insert(service.clone(), *entry) != *parent).then_some(&service.0)
            }
            AppEvent::Allowed { project, .. } => Some(project),
            _ => None,
        };
        self.set_back.extend(project.map(|project| (project.clone(), picture.now)));
        Ok(false)
    }
}
