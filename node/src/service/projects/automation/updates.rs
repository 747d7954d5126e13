//! Finds newer images of a project's tags, and deploys them after a recovery point.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::{StreamExt, stream};
use longshore_api::service::SessionService;
use longshore_api::types::*;
use longshore_core::{FormatLevel, NodeId, Runtime};
use longshore_model::access::Permission;
use longshore_model::projects::{self as model, *};

use super::{clipped, sentence};
use crate::service::NodeApi;
use crate::service::projects::images::LOOKUPS_AT_ONCE;
use crate::service::projects::moved_tags::{WITHOUT_POINT, point_has_failed};
use crate::service::projects::redeploying::including;
use crate::service::projects::{conflict, invalid};

const POINT_POLL: Duration = Duration::from_millis(250);

/// The services whose tags are watched.
fn watched(project: &Project) -> impl Iterator<Item = (&model::Service, &Schedule, &TagWatch)> {
    let tags = &project.daily.automation.tags;
    project
        .services
        .iter()
        .filter_map(|it| Some((it, it.routine.update.as_ref()?.schedule.as_ref()?, tags.get(&it.name)?)))
}

pub(super) fn next_check_ms(project: &Project) -> Option<u64> {
    watched(project).filter_map(|(_, schedule, tag)| schedule.after(tag.checked_ms).next()).min()
}

/// Notes what the registry has said at the last due time. Returns the digest to deploy.
fn ripe(tag: &mut TagWatch, newer: Option<String>, min_age_ms: u64) -> Option<String> {
    let known = tag.newer.take().filter(|(digest, _)| Some(digest) == newer.as_ref());
    tag.newer = known.or(newer.map(|digest| (digest, tag.checked_ms)));
    let (digest, seen_ms) = tag.newer.clone()?;
    (tag.checked_ms >= seen_ms.saturating_add(min_age_ms) && tag.tried.as_ref() != Some(&digest))
        .then_some(digest)
}

/// Who wants to know about newer images.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Asker {
    User,
    Schedule,
}

impl NodeApi {
    async fn compare_image(
        &self,
        info: &ProjectInfo,
        service: &model::Service,
        node: NodeId,
        asker: Asker,
    ) -> ImageStatusView {
        let tag = service.container.unpinned().image;
        let mut view = ImageStatusView {
            service: service.name.clone(),
            image: tag.familiar(),
            digest: service.container.image.digest().map(str::to_owned),
            ..ImageStatusView::default()
        };
        if !service.container.is_pinned() {
            let is_expected = service.routine.update.is_some() && service.setup().build.is_none();
            let why = "its last deploy has not reached the registry, so it has no digest to compare; deploy it again";
            view.error = (is_expected && view.digest.is_none()).then(|| why.to_owned());
            return view;
        }

        let found = match asker {
            Asker::User => self.work.projects.resolve(node, tag.clone(), true).await,
            Asker::Schedule => self.work.projects.resolve_sparingly(node, tag.clone()).await,
        };
        match found.digest {
            Ok(newest) => view.newer = Some(newest).filter(|it| Some(it) != view.digest.as_ref()),
            Err(why) => view.error = Some(why),
        }
        if let Some(new) = view.newer.as_ref().and_then(|digest| tag.with_digest(digest).ok())
            && self.work.projects.layers().pushed(&tag).is_none()
            && self.changes_only_other_platforms(info, service, &new).await
        {
            view.newer = None;
        }
        view
    }

    pub(super) async fn compare_images(
        &self,
        info: &ProjectInfo,
        services: Vec<&model::Service>,
        asker: Asker,
    ) -> Vec<ImageStatusView> {
        let hosts = self.work.projects.hosts();
        let mut nodes =
            info.project.home.into_iter().chain([self.core.me]).chain(hosts.states.keys().copied());
        let node = nodes.find(|node| hosts.state(*node) == HostState::Ready).unwrap_or(self.core.me);
        let comparisons = services.into_iter().map(|service| self.compare_image(info, service, node, asker));
        stream::iter(Vec::from_iter(comparisons)).buffered(LOOKUPS_AT_ONCE).collect().await
    }

    pub(super) async fn check_tags(&self, info: &ProjectInfo) -> Result<(), ApiError> {
        let project = &*info.project;
        let Some(now_ms) = self.work.projects.fleet_unix_ms() else { return Ok(()) };
        let (mut services, mut due) = (Vec::new(), Vec::new());
        for (service, schedule, tag) in watched(project) {
            if let Some(times) = due_times(std::slice::from_ref(schedule), tag.checked_ms, now_ms) {
                let min_age_ms = service.routine.update.as_ref().map_or(0, |it| it.min_age_ms);
                due.push((
                    TagWatch {
                        checked_ms: if times.count == 1 { times.last_ms } else { now_ms },
                        ..tag.clone()
                    },
                    min_age_ms,
                ));
                services.push(service);
            }
        }
        let (mut tags, mut digests, mut failure) = (BTreeMap::new(), BTreeMap::new(), None);
        for (image, (mut tag, min_age_ms)) in
            self.compare_images(info, services, Asker::Schedule).await.into_iter().zip(due)
        {
            if self.core.formats.agreed() >= FormatLevel::V0_28 {
                *tag.failure = image.error.clone().map(clipped);
            }
            match image.error {
                Some(why) => failure = Some(clipped(why)),
                None => digests.extend(
                    ripe(&mut tag, image.newer, min_age_ms).map(|digest| (image.service.clone(), digest)),
                ),
            }
            tags.insert(image.service, tag);
        }
        // The success of one schedule must not hide the failure of another.
        let mut not_due = project.daily.automation.tags.iter().filter(|(name, _)| !tags.contains_key(*name));
        let failure = failure.or_else(|| not_due.find_map(|(_, tag)| tag.failure.0.clone()));
        let by = project.daily.automation.deployer.clone().filter(|_| !digests.is_empty());
        let order = by.map(|by| UpdateOrder { revision: project.revision, digests, by, skips_point: false });
        self.note_automation(&project.name, AutomationChange::Checked { tags, order, failure }).await
    }

    pub(super) async fn carry_out_update(&self, project: &Project) -> Result<(), ApiError> {
        let (name, number) = (&project.name, project.daily.automation.orders);
        let Some(order) = &project.daily.automation.order else { return Ok(()) };
        let updated = async {
            let (user, info) =
                self.acting_for(&order.by).await?.to_change(name.as_str(), &[Permission::Run]).await?;
            if info.project.revision != order.revision {
                return Err(conflict(
                    format!("{name} has changed since the update was due"),
                    format!("longshore update {name}"),
                ));
            }
            if info.has_job || info.project.phase.is_rolling() {
                return Ok(());
            }
            let mut services = including(&info, &order.digests.keys().collect());
            let mut wants_point = false;
            for service in &mut services {
                let Some(digest) = order.digests.get(&service.name) else { continue };
                service
                    .container
                    .pin(service.container.unpinned().image.with_digest(digest).map_err(invalid)?);
                service
                    .container
                    .service
                    .iter_mut()
                    .for_each(|setup| *setup.compose.is_login_refused = false);
                wants_point |= service.routine.update.as_ref().is_none_or(|it| !it.skips_point);
            }
            let point = if wants_point && !order.skips_point {
                Box::pin(user.point_before_update(&info)).await?
            } else {
                None
            };
            Box::pin(user.redeploy(&info, services, Cause::Update { order: number, point })).await.map(drop)
        };
        match updated.await {
            Err(error) if !matches!(error.code, ErrorCode::NoQuorum | ErrorCode::OutcomeUnknown) => {
                self.note_automation(name, AutomationChange::GiveUp { order: number, why: sentence(error) })
                    .await
            }
            other => other,
        }
    }

    /// Returns its id. `None`: the project has no data.
    async fn point_before_update(&self, info: &ProjectInfo) -> Result<Option<String>, ApiError> {
        let (project, name) = (&info.project, info.project.name.to_string());
        let is_waived = |path: &str| {
            project.services.iter().any(|it| it.setup().data.unsaved.iter().any(|it| it == path))
        };
        let unsaved =
            project.services.iter().flat_map(model::Service::data_paths).find(|path| !is_waived(path));
        if let Some(path) = unsaved {
            return Err(conflict(format!("no recovery point can hold the folder {path}"), WITHOUT_POINT));
        }
        if info.runs.iter().all(|run| run.volumes().is_empty()) {
            return Ok(None);
        }
        let begun = self.begin_point_before_update(info).await;
        let job = begun.map_err(|error| ApiError { code: error.code, ..point_has_failed(&error.message) })?;
        loop {
            Runtime::sleep(POINT_POLL).await;
            let view = self.inspect_session(name.clone()).await?;
            match view.jobs.iter().find(|it| Some(&it.id) == job.as_ref()) {
                Some(JobView { running: true, .. }) => {}
                Some(JobView { error: Some(why), .. }) => return Err(point_has_failed(why)),
                Some(_) => return Ok(view.newest.map(|point| point.id)),
                None => return Err(point_has_failed("its job is gone")),
            }
        }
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
            assert_eq!(ripe(&mut tag, Some(newest.to_owned()), 24).as_deref(), deployed, "at {hour}");
        }
    }
}
