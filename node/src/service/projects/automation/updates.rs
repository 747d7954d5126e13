//! Compares a project's images with their registries, and deploys newer ones after a recovery point.

use std::time::Duration;

use futures_util::{StreamExt, stream};
use longshore_api::service::SessionService;
use longshore_api::types::*;
use longshore_core::{NodeId, Runtime};
use longshore_model::access::Permission;
use longshore_model::projects::{self as model, *};

use crate::service::NodeApi;
use crate::service::projects::images::LOOKUPS_AT_ONCE;
use crate::service::projects::moved_tags::{WITHOUT_POINT, point_has_failed};
use crate::service::projects::redeploying::services_for_redeploy;
use crate::service::projects::{conflict, invalid};

const POINT_POLL: Duration = Duration::from_millis(250);

/// Who wants to know about newer images. A schedule accepts a registry's recent answer.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::service) enum Asker {
    User,
    Schedule,
}

impl NodeApi {
    /// Compares the digest of a service's image with the newest one of its tag, which the engine of
    /// `node` looks up. The view has `newer` only if an update would change something.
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
        // Only a digest that the fleet has added to a tag can be updated. Its lack is an error only
        // if the service has an update policy, and its image is not built.
        if !service.container.is_pinned() {
            let expects_updates = service.routine.update.is_some() && service.setup().build.is_none();
            let why = "its last deploy has not reached the registry, so it has no digest to compare; deploy it again";
            view.error = (expects_updates && view.digest.is_none()).then(|| why.to_owned());
            return view;
        }

        let asks_registry = true;
        let found = match asker {
            Asker::User => self.work.projects.resolve(node, tag.clone(), asks_registry).await,
            // May reuse an answer of Docker Hub that is some minutes old.
            Asker::Schedule => self.work.projects.resolve_sparingly(node, tag.clone()).await,
        };
        match found.digest {
            Ok(newest) => view.newer = Some(newest).filter(|it| Some(it) != view.digest.as_ref()),
            Err(why) => view.error = Some(why),
        }
        // A registry's multi-platform tag also gets a new digest if only another platform's image
        // changes. That is no update. A tag that was pushed to the fleet itself skips this check.
        if let Some(new) = view.newer.as_ref().and_then(|digest| tag.with_digest(digest).ok())
            && self.work.projects.layers().pushed(&tag).is_none()
            && self.changes_only_other_platforms(info, service, &new).await
        {
            view.newer = None;
        }
        view
    }

    /// Looks up whether the services have newer images. Returns one view for each, in their order.
    pub(in crate::service) async fn compare_images(
        &self,
        info: &ProjectInfo,
        services: Vec<&model::Service>,
        asker: Asker,
    ) -> Vec<ImageStatusView> {
        let hosts = self.work.projects.hosts();
        // The first ready host asks the registries: the project's, then this one, then any other.
        let mut nodes =
            info.project.home.into_iter().chain([self.core.me]).chain(hosts.states.keys().copied());
        let node = nodes.find(|node| hosts.state(*node) == HostState::Ready).unwrap_or(self.core.me);
        let comparisons = services.into_iter().map(|service| self.compare_image(info, service, node, asker));
        stream::iter(Vec::from_iter(comparisons)).buffered(LOOKUPS_AT_ONCE).collect().await
    }

    /// Takes a recovery point, unless that is waived, and then deploys the newer images of `order`
    /// with the rights of the user who gave it. Does nothing while a backup, restore, move or
    /// another deploy is under way, so the order stays for a later try.
    pub(in crate::service) async fn update_after_point(
        &self,
        project: &Project,
        order: &UpdateOrder,
    ) -> Result<(), ApiError> {
        let name = &project.name;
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

        let mut services = services_for_redeploy(&info, &order.digests.keys().collect());
        let mut wants_point = false;
        for service in &mut services {
            let Some(digest) = order.digests.get(&service.name) else { continue };
            let image = service.container.unpinned().image.with_digest(digest).map_err(invalid)?;
            service.container.pin(image);
            // The new digest supersedes an earlier lookup that the registry has denied.
            if let Some(setup) = &mut service.container.service {
                *setup.compose.is_login_refused = false;
            }
            wants_point |= service.routine.update.as_ref().is_none_or(|policy| !policy.skips_point);
        }

        let mut point = None;
        if wants_point && !order.skips_point {
            point = Box::pin(user.point_before_update(&info)).await?;
        }
        // The count of orders is also the number of the present one.
        let cause = Cause::Update { order: project.daily.automation.orders, point };
        Box::pin(user.redeploy(&info, services, cause)).await.map(drop)
    }

    /// Takes a recovery point, waits for it, and returns its id. `None`: the project has no data.
    /// Fails if a folder with data cannot be backed up, unless it has `backup: false`.
    async fn point_before_update(&self, info: &ProjectInfo) -> Result<Option<String>, ApiError> {
        let (project, name) = (&info.project, info.project.name.to_string());
        let has_backup_off = |path: &str| {
            project.services.iter().any(|it| it.setup().data.unsaved.iter().any(|it| it == path))
        };
        // The *data paths* are the writable host paths that a container binds directly.
        let unprotected =
            project.services.iter().flat_map(model::Service::data_paths).find(|path| !has_backup_off(path));
        if let Some(path) = unprotected {
            return Err(conflict(format!("no recovery point can hold the folder {path}"), WITHOUT_POINT));
        }
        if info.runs.iter().all(|run| run.volumes().is_empty()) {
            return Ok(None);
        }

        let begun = self.begin_point_before_update(info).await;
        let data_job =
            begun.map_err(|error| ApiError { code: error.code, ..point_has_failed(&error.message) })?;
        loop {
            Runtime::sleep(POINT_POLL).await;
            let view = self.inspect_session(name.clone()).await?;
            match view.jobs.iter().find(|it| Some(&it.id) == data_job.as_ref()) {
                Some(JobView { running: true, .. }) => {}
                Some(JobView { error: Some(why), .. }) => return Err(point_has_failed(why)),
                Some(_) => return Ok(view.newest.map(|point| point.id)),
                None => return Err(point_has_failed("its job is gone")),
            }
        }
    }
}
