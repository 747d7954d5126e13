//! Finds newer images for a project's tags on their schedules, and deploys them.

use std::collections::BTreeMap;

use longshore_api::types::{ApiError, ErrorCode};
use longshore_core::FormatLevel;
use longshore_model::projects::{
    AutomationChange, Project, ProjectInfo, Schedule, Service, TagWatch, UpdateOrder, due_times,
};

use super::{AutoDeployer, clipped, sentence};

/// A service whose image is updated on a schedule.
struct WatchedService<'a> {
    service: &'a Service,
    schedule: &'a Schedule,
    tag: &'a TagWatch,
}

fn watched_services(project: &Project) -> impl Iterator<Item = WatchedService<'_>> {
    project.services.iter().filter_map(|service| {
        let schedule = service.routine.update.as_ref()?.schedule.as_ref()?;
        let tag = project.daily.automation.tags.get(&service.name)?;
        Some(WatchedService { service, schedule, tag })
    })
}

/// When the first of the project's schedules is due, since 1970.
pub(super) fn next_check_ms(project: &Project) -> Option<u64> {
    watched_services(project)
        .filter_map(|watched| watched.schedule.after(watched.tag.checked_ms).next())
        .min()
}

/// A service whose schedule is due.
struct DueCheck<'a> {
    service: &'a Service,
    /// With the time of this check.
    tag: TagWatch,
}

/// The services whose update schedule has become due since their last check.
fn due_checks(project: &Project, now_ms: u64) -> Vec<DueCheck<'_>> {
    let mut checks = Vec::new();
    for WatchedService { service, schedule, tag } in watched_services(project) {
        let Some(times) = due_times(std::slice::from_ref(schedule), tag.checked_ms, now_ms) else { continue };
        // One check makes up for all that were missed.
        let checked_ms = if times.count == 1 { times.last_ms } else { now_ms };
        checks.push(DueCheck { service, tag: TagWatch { checked_ms, ..tag.clone() } });
    }
    checks
}

/// Notes the `newer` digest that the registry has for a tag; `None` means that it has no newer one.
/// Returns that digest once the tag has had it for `min_age_ms`, unless an update has already tried
/// it.
fn digest_to_deploy(tag: &mut TagWatch, newer: Option<String>, min_age_ms: u64) -> Option<String> {
    let known = tag.newer.take();
    let digest = newer?;
    let first_seen_ms = match known {
        Some((known_digest, seen_ms)) if known_digest == digest => seen_ms,
        _ => tag.checked_ms,
    };
    tag.newer = Some((digest.clone(), first_seen_ms));

    let is_old_enough = tag.checked_ms >= first_seen_ms.saturating_add(min_age_ms);
    let was_tried = tag.tried.as_ref() == Some(&digest);
    (is_old_enough && !was_tried).then_some(digest)
}

impl AutoDeployer {
    /// Asks the registries about the tags that are due, and records the answers. If an image is to
    /// be deployed, the same change orders the update.
    pub(super) async fn check_tags(&self, info: &ProjectInfo) -> Result<(), ApiError> {
        let project = &*info.project;
        let automation = &project.daily.automation;
        let Some(now_ms) = self.projects.fleet_unix_ms() else { return Ok(()) };
        let checks = due_checks(project, now_ms);
        let services = Vec::from_iter(checks.iter().map(|check| check.service));
        let images = self.api.look_up_tags(info, services).await;

        let mut tags = BTreeMap::new();
        let mut digests = BTreeMap::new();
        let mut failure = None;
        for (image, DueCheck { service, mut tag }) in images.into_iter().zip(checks) {
            if self.core.formats.agreed() >= FormatLevel::V0_28 {
                *tag.failure = image.error.clone().map(clipped);
            }
            let min_age_ms = service.routine.update.as_ref().map_or(0, |policy| policy.min_age_ms);
            if let Some(why) = image.error {
                failure = Some(clipped(why));
            } else if let Some(digest) = digest_to_deploy(&mut tag, image.newer, min_age_ms) {
                digests.insert(image.service.clone(), digest);
            }
            tags.insert(image.service, tag);
        }

        // The success of one schedule must not hide the failure of another.
        if failure.is_none() {
            let mut not_due = automation.tags.iter().filter(|(service, _)| !tags.contains_key(*service));
            failure = not_due.find_map(|(_, tag)| (*tag.failure).clone());
        }
        // The update gets the rights of the user who has last deployed a file.
        let order = match automation.deployer.clone() {
            Some(by) if !digests.is_empty() => {
                Some(UpdateOrder { revision: project.revision, digests, by, skips_point: false })
            }
            _ => None,
        };
        self.record(&project.name, AutomationChange::Checked { tags, order, failure }).await
    }

    /// Deploys the project's ordered update, or gives the order up if that is refused.
    pub(super) async fn carry_out_update(&self, project: &Project) -> Result<(), ApiError> {
        let automation = &project.daily.automation;
        let Some(order) = &automation.order else { return Ok(()) };
        let Err(error) = self.api.deploy_update(project, order).await else { return Ok(()) };

        // These say nothing against the update, so the order stays for the next pass.
        if matches!(error.code, ErrorCode::NoQuorum | ErrorCode::OutcomeUnknown) {
            return Err(error);
        }
        // `orders` counts the orders, so it is the number of this one.
        let give_up = AutomationChange::GiveUp { order: automation.orders, why: sentence(error) };
        self.record(&project.name, give_up).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn digest_is_deployed_once_it_is_old_enough_and_never_again() {
        let mut tag = TagWatch { tried: Some("bad".to_owned()), ..TagWatch::default() };
        for (hour, newest, deployed) in [
            (0, "a", None),
            (12, "b", None),
            (24, "b", None),
            (36, "b", Some("b")),
            (48, "bad", None),
            (96, "bad", None),
        ] {
            tag.checked_ms = hour;
            let digest = digest_to_deploy(&mut tag, Some(newest.to_owned()), 24);
            assert_eq!(digest.as_deref(), deployed, "at {hour}");
        }
    }
}
