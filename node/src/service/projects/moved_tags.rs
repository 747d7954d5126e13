//! What a deploy does when a tag stands for another digest than at the last one.

use std::collections::BTreeMap;

use longshore_api::types::*;
use longshore_core::{NodeId, Runtime};
use longshore_model::container::VolumeSpec;
use longshore_model::image::ImageReference;
use longshore_model::layers::ImageOrigin;
use longshore_model::projects::{self as model, ProjectInfo};
use longshore_model::sessions::BEFORE_UPDATE;

use super::{conflict, is_ready};
use crate::core::credentials::credentials_for;
use crate::projects::DOCKER_HUB;
use crate::service::NodeApi;

/// Docker Hub's limits for 6 hours, from its page "Pulls": without a login, and with a free
/// account.
const HUB_WINDOW_MS: u64 = 6 * 3_600_000;
const HUB_PULLS_MAX: usize = 100;
const HUB_PULLS_WITH_A_LOGIN_MAX: usize = 200;

/// For each image tag on Docker Hub, how often the update schedules of `services` look it up in the
/// next 6 hours.
fn hub_lookups<'a>(services: impl Iterator<Item = &'a model::Service>) -> BTreeMap<ImageReference, usize> {
    let now_ms = Runtime::unix_time_ms();
    let mut all = BTreeMap::new();
    for service in services.filter(|service| service.container.image.registry() == DOCKER_HUB) {
        let Some(schedule) = service.routine.update.as_ref().and_then(|update| update.schedule.as_ref())
        else {
            continue;
        };
        let count = schedule.after(now_ms).take_while(|ms| *ms < now_ms + HUB_WINDOW_MS).count();
        // Services with the same tag share a lookup.
        let most = all.entry(service.container.unpinned().image).or_insert(0);
        *most = count.max(*most);
    }
    all
}

impl NodeApi {
    /// The image of the last deploy, if a registry has moved the service's tag to another digest
    /// since. `None` also if the image was built, or if the new one was pushed to the fleet.
    fn outdated_image<'a>(
        &self,
        info: &'a ProjectInfo,
        service: &model::Service,
    ) -> Option<&'a ImageReference> {
        let before = info.project.service(&service.name).filter(|old| old.setup().build.is_none())?;
        let old = &before.container;
        let new = &service.container;
        // A pinned image is named by its digest, and `unpinned` gives its tag back.
        let is_same_tag = old.is_pinned() && new.is_pinned() && old.unpinned().image == new.unpinned().image;
        let is_pushed =
            matches!(self.work.projects.layers().origin_of(&new.image), Some(ImageOrigin::Pushed(_)));
        (is_same_tag && old.image != new.image && !is_pushed).then_some(&old.image)
    }

    /// Whether the digest `new` changes only the images for platforms on which the service does not
    /// run. The digest of a multi-platform tag changes with the image of any platform.
    pub(super) async fn changes_only_other_platforms(
        &self,
        info: &ProjectInfo,
        service: &model::Service,
        new: &ImageReference,
    ) -> bool {
        let copies = info.runs_of(&service.name).flat_map(|run| &run.copies);
        let nodes = copies.map(|copy| copy.node).filter(|node| self.core.is_alive(*node));
        // One host for each architecture is enough.
        let by_platform: BTreeMap<_, NodeId> = self.core.group.with_state(|state| {
            let with_arch =
                |node: NodeId| Some((state.membership.get(node)?.engine_facts()?.arch.clone(), node));
            nodes.filter_map(with_arch).collect()
        });
        for node in by_platform.values() {
            if !self.work.projects.is_same_image(*node, service.container.image.clone(), new.clone()).await {
                return false;
            }
        }
        // Without a host to ask, nothing shows that the images are the same.
        !by_platform.is_empty()
    }

    /// Keeps the old digest of each service whose hosts would get the same image with the new one.
    pub(super) async fn keep_equal_images(&self, services: &mut [model::Service], info: &ProjectInfo) {
        let keep_if_equal = async |service: &mut model::Service| {
            let old = self.outdated_image(info, service)?;
            let before = info.project.service(&service.name)?;
            let is_equal = self.changes_only_other_platforms(info, before, &service.container.image).await;
            is_equal.then(|| service.container.pin(old.clone()))
        };
        futures_util::future::join_all(Vec::from_iter(services.iter_mut().map(keep_if_equal))).await;
    }

    /// The first service with data that is about to get a newer image of its tag, and that wants a
    /// recovery point before that.
    pub(super) fn service_that_needs_point(
        &self,
        services: &[model::Service],
        info: &ProjectInfo,
    ) -> Option<String> {
        for service in services {
            let has_data = info.runs_of(&service.name).any(|run| !run.volumes().is_empty());
            let wants_point = service.routine.update.as_ref().is_none_or(|update| !update.skips_point);
            if has_data && wants_point && self.outdated_image(info, service).is_some() {
                return Some(service.name.clone());
            }
        }
        None
    }

    /// Whether the project's host can read all its volumes for a recovery point. It must be ready,
    /// its engine must not be rootless, and no volume may have options or another driver than
    /// `local`.
    pub(super) async fn can_take_a_point(&self, info: &ProjectInfo) -> bool {
        let projects = &self.work.projects;
        let Some(home) = info.project.home else { return false };
        // Only this node's own engine is asked. Another host counts as not rootless.
        let is_rootless = home == self.core.me && projects.hosting().is_rootless().await;

        let setups = info.project.services.iter().filter_map(|service| service.container.service.as_ref());
        let is_plain = |volume: &VolumeSpec| {
            volume.options.is_empty() && volume.driver.as_deref().is_none_or(|driver| driver == "local")
        };
        let has_plain_volumes = setups.flat_map(|setup| &setup.volumes).all(is_plain);
        is_ready(&projects.hosts(), home) && has_plain_volumes && !is_rootless
    }

    /// Begins the recovery point that precedes a newer image. Returns the id of the data job that
    /// takes the point.
    pub(super) async fn begin_point_before_update(
        &self,
        info: &ProjectInfo,
    ) -> Result<Option<String>, ApiError> {
        let label = Some(format!("{BEFORE_UPDATE}{}", info.project.revision + 1));
        let submission = JobSubmission { label, ..JobSubmission::default() };
        Ok(Box::pin(self.submit_job(info.project.name.clone(), submission)).await?.job)
    }

    /// A note if the fleet's update schedules would use up its pulls from Docker Hub. `services`
    /// are the new services of the project `name`, and `all` are the fleet's projects.
    pub(super) fn docker_hub_note(
        &self,
        name: &str,
        services: &[model::Service],
        all: &[ProjectInfo],
    ) -> Option<String> {
        // A project without such schedules gets no note. Any of its tags finds the login.
        let (tag, _) = hub_lookups(services.iter()).pop_first()?;
        let others = all.iter().filter(|info| info.project.name.as_str() != name);
        let of_the_fleet = others.flat_map(|info| &info.project.services).chain(services);
        let count: usize = hub_lookups(of_the_fleet).values().sum();

        let has_login = self.core.group.with_state(|state| credentials_for(state, &tag).is_some());
        let limit = if has_login { HUB_PULLS_WITH_A_LOGIN_MAX } else { HUB_PULLS_MAX };
        if count <= limit {
            return None;
        }
        let account = if has_login { "a free account" } else { "no login" };
        Some(format!(
            "the schedules of `update` ask Docker Hub {count} times in 6 hours, and it allows {limit} pulls \
             with {account}; check less often"
        ))
    }
}

/// The hint for an update that cannot get its recovery point.
pub(super) const WITHOUT_POINT: &str =
    "to update without a point, set `x-longshore: {update: {point: false}}`, or pass --no-point";

pub(super) fn point_has_failed(why: &str) -> ApiError {
    conflict(format!("the update was not started because its backup failed: {why}"), WITHOUT_POINT)
}
