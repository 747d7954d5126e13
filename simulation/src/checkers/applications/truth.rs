//! **Truth.** What `deploy ls`, `status` and `health` say was true within the last 10 s.

use std::collections::BTreeMap;

use super::Promise;
use super::picture::{Picture, is_sound};
use crate::observation::Property;
use crate::observation::applications::{AppEvent, Claim, ServiceId};
use crate::plan::HostId;

const AGE_MAX_MS: u64 = 10_000;
/// `health` names a problem within this time.
const PROBLEM_WITHIN_MS: u64 = 15_000;

#[derive(Debug, Default)]
pub(super) struct Truth {
    /// When each database has begun on an empty volume.
    begun: BTreeMap<ServiceId, u64>,
    /// Since when a project's port has failed through a host.
    unserved: BTreeMap<(String, HostId), u64>,
}

impl Truth {
    fn judge(&self, picture: &Picture, asked: u64, claim: &Claim) -> Result<(), String> {
        let from = asked.saturating_sub(AGE_MAX_MS);
        match claim {
            Claim::Running { project, services, version } => services.iter().try_for_each(|name| {
                let service = (project.clone(), name.clone());
                let mut ran = picture.ran_since(from).filter(|it| it.service == service);
                let is_true = ran.any(|it| version.is_none_or(|version| version == it.version));
                is_true
                    .then_some(())
                    .ok_or(format!("{project} runs deploy {version:?}, but its {name} does not"))
            }),
            Claim::ContainerRuns { service, host } => {
                let is_true = picture.ran_since(from).any(|it| (&it.service, it.host) == (service, *host));
                is_true
                    .then_some(())
                    .ok_or(format!("{}/{} runs on h{host}, but it does not", service.0, service.1))
            }
            Claim::NoProblem => self.judge_health(picture, asked.saturating_sub(PROBLEM_WITHIN_MS)),
            Claim::Protected { project, is_elsewhere: false, .. } => {
                Err(format!("{project} is protected, but only its own host has its point"))
            }
            Claim::Protected { project, taken_ms, .. } => {
                let is_left_out = |(service, begun): &(&ServiceId, &u64)| {
                    let runs = picture.copies(service).any(|it| it.at < from);
                    service.0 == *project && runs && (taken_ms + 1_000..from).contains(*begun)
                };
                let left_out = self.begun.iter().find(is_left_out);
                left_out.map_or(Ok(()), |((_, name), _)| {
                    Err(format!("{project} is protected, but no point has {name}"))
                })
            }
            Claim::Drained { host } => {
                let is_left = |it: &&super::Start| it.host == *host && !it.is_foreign;
                let left = picture
                    .running
                    .values()
                    .find(is_left)
                    .filter(|_| picture.held(*host, (asked, picture.now), is_sound));
                left.map_or(Ok(()), |left| Err(format!("h{host} is drained, but {left} runs")))
            }
        }
    }

    fn judge_health(&self, picture: &Picture, from: u64) -> Result<(), String> {
        for (project, handling) in picture.projects.iter().filter(|(name, _)| !picture.was_busy(name, from)) {
            let has_run = |name: &&String| {
                picture.ran_since(from).any(|it| it.service == (project.clone(), (*name).clone()))
            };
            if let Some(name) = handling.wanted.iter().find(|name| !has_run(name)) {
                return Err(format!("there is no problem, but {project}/{name} is down"));
            }
            let fails = |((name, host), since): &(&(String, HostId), &u64)| {
                let is_wanted = name == project && handling.wanted.iter().any(|it| it == "web");
                is_wanted && **since < from && picture.held(*host, (from, picture.now), is_sound)
            };
            if let Some(((_, host), _)) = self.unserved.iter().find(fails) {
                return Err(format!("there is no problem, but requests to {project} fail through h{host}"));
            }
        }
        Ok(())
    }
}

impl Promise for Truth {
    const NAME: &'static str = "truth";
    const PROPERTY: Property = Property::Safety;
    const CHECKED: &'static str = "claims of nodes were true";

    fn event(&mut self, picture: &Picture, event: &AppEvent) -> Result<bool, String> {
        match event {
            AppEvent::Claimed { by, asked_ms, claim } => {
                return self
                    .judge(picture, *asked_ms, claim)
                    .map(|()| true)
                    .map_err(|what| format!("h{by} says that {what}"));
            }
            AppEvent::Wrote { service, parent: None, .. } => {
                _ = self.begun.insert(service.clone(), picture.now)
            }
            AppEvent::Tick { unserved } => {
                let since = |key: &(String, HostId)| self.unserved.get(key).copied().unwrap_or(picture.now);
                self.unserved = unserved.iter().map(|key| (key.clone(), since(key))).collect();
            }
            _ => {}
        }
        Ok(false)
    }
}
