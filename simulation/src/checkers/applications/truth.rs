//! **Truth.** What `deploy ls`, `status` and `health` say was true within the last 10 s.

use std::collections::BTreeMap;

use super::Promise;
use super::picture::{Picture, is_sound};
use crate::observation::Property;
use crate::observation::applications::{AppEvent, Claim, ServiceId, WEB};
use crate::plan::HostId;

/// A claim may describe a state that is this old.
const AGE_MAX_MS: u64 = 10_000;
/// `health` names a problem within this time.
const PROBLEM_WITHIN_MS: u64 = 15_000;
/// A database that begins within this time after a point's time may still be in that point.
const POINT_SLACK_MS: u64 = 1_000;

#[derive(Debug, Default)]
pub(super) struct Truth {
    /// When each database has begun on an empty volume.
    begun: BTreeMap<ServiceId, u64>,
    /// Since when a project's port has failed through a host.
    unserved: BTreeMap<(String, HostId), u64>,
}

impl Truth {
    /// Judges a node's answer to a question that was `asked` at this time. The error continues the
    /// sentence "h1 says that".
    fn judge(&self, picture: &Picture, asked: u64, claim: &Claim) -> Result<(), String> {
        // An answer may be a little stale: a claim counts as true if it held at any time since
        // `from`.
        let from = asked.saturating_sub(AGE_MAX_MS);
        match claim {
            Claim::Running { project, services, version } => {
                for name in services {
                    let has_run = picture.ran_since(from).any(|start| {
                        let has_version = version.is_none_or(|version| version == start.version);
                        start.project() == project && start.service_name() == name && has_version
                    });
                    if !has_run {
                        return Err(format!("{project} runs deploy {version:?}, but its {name} does not"));
                    }
                }
                Ok(())
            }
            Claim::ContainerRuns { service, host } => {
                if picture.ran_since(from).any(|start| start.service == *service && start.host == *host) {
                    return Ok(());
                }
                let (project, name) = service;
                Err(format!("{project}/{name} runs on h{host}, but it does not"))
            }
            Claim::NoProblem => self.judge_health(picture, asked.saturating_sub(PROBLEM_WITHIN_MS)),
            // `is_elsewhere`: a host other than the project's own has its newest recovery point.
            Claim::Protected { project, is_elsewhere: false, .. } => {
                Err(format!("{project} is protected, but only its own host has its point"))
            }
            Claim::Protected { project, taken_ms, .. } => self.judge_point(picture, project, *taken_ms, from),
            Claim::Drained { host } => {
                // A host in trouble cannot learn that it must remove its containers.
                let left = picture.running.values().find(|start| start.host == *host && !start.is_foreign);
                if let Some(left) = left
                    && picture.held(*host, picture.until_now(asked), is_sound)
                {
                    return Err(format!("h{host} is drained, but {left} runs"));
                }
                Ok(())
            }
        }
    }

    /// Judges the claim that a project is protected by its newest recovery point, taken at
    /// `taken_ms`. That is false if one of its running databases began on an empty volume after
    /// that point. The node need not know of a database or a container that began after `from`.
    fn judge_point(&self, picture: &Picture, project: &str, taken_ms: u64, from: u64) -> Result<(), String> {
        for (service, begun) in &self.begun {
            let (its_project, name) = service;
            let runs = picture.copies(service).any(|start| start.at < from);
            let began_after_point = (taken_ms + POINT_SLACK_MS..from).contains(begun);
            if its_project == project && runs && began_after_point {
                return Err(format!("{project} is protected, but no point has {name}"));
            }
        }
        Ok(())
    }

    /// Judges the claim of `health` that there is no problem. That is false if a service has been
    /// down, or a port has failed, ever since `from`. A project with a command under way in that
    /// time is not judged.
    fn judge_health(&self, picture: &Picture, from: u64) -> Result<(), String> {
        for (project, handling) in &picture.projects {
            if picture.was_busy(project, from) {
                continue;
            }
            for name in &handling.wanted {
                let has_run = picture
                    .ran_since(from)
                    .any(|start| start.project() == project && start.service_name() == name);
                if !has_run {
                    return Err(format!("there is no problem, but {project}/{name} is down"));
                }
            }

            let wants_web = handling.wanted.iter().any(|name| name == WEB);
            for ((unserved_project, host), since) in &self.unserved {
                let has_failed_throughout = wants_web && unserved_project == project && *since < from;
                if has_failed_throughout && picture.held(*host, picture.until_now(from), is_sound) {
                    return Err(format!(
                        "there is no problem, but requests to {project} fail through h{host}"
                    ));
                }
            }
        }
        Ok(())
    }
}

impl Promise for Truth {
    const NAME: &'static str = "truth";
    const PROPERTY: Property = Property::Safety;
    const CHECKED: &'static str = "claims of nodes were true";

    /// Judges claims, and notes the facts that they are judged by. Returns whether it has judged
    /// one.
    fn event(&mut self, picture: &Picture, event: &AppEvent) -> Result<bool, String> {
        match event {
            AppEvent::Claimed { by, asked_ms, claim } => {
                self.judge(picture, *asked_ms, claim).map_err(|what| format!("h{by} says that {what}"))?;
                return Ok(true);
            }
            // A write without a parent is the first one on an empty volume.
            AppEvent::Wrote { service, parent: None, .. } => {
                self.begun.insert(service.clone(), picture.now);
            }
            AppEvent::Tick { unserved } => {
                // A port that still fails keeps the time of its first failure.
                let since = |key: &(String, HostId)| self.unserved.get(key).copied().unwrap_or(picture.now);
                self.unserved = unserved.iter().map(|key| (key.clone(), since(key))).collect();
            }
            _ => {}
        }
        Ok(false)
    }
}
