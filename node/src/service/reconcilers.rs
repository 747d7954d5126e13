//! Builds the reconcilers of `background/`, and gives each the calls of the API that it asks for.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use longshore_api::listener::Listener;
use longshore_api::server::{Access, serve};
use longshore_api::service::ApiStream;
use longshore_api::types::{ApiError, ImageStatusView, SnapshotQuery};
use longshore_core::Runtime;
use longshore_model::control::NotifyCommand;
use longshore_model::ingress::IngressCommand;
use longshore_model::operations::SessionId;
use longshore_model::projects::{self as model, Principal, Project, ProjectInfo, UpdateOrder};
use tokio_util::sync::CancellationToken;

use super::NodeApi;
use super::background::deploys::{AutoDeployer, CommitApi, DeployApi};
use super::background::ingress::{IngressLog, IngressReconciler};
use super::background::notifications::{NotificationApi, Notifier};
use super::background::snapshots::{SnapshotSource, SnapshotUploader};
use super::health::problems::Problem;
use super::projects::automation::{Asker, FollowedCommit};
use crate::ports::GitRemotes;

/// The reconcilers of one node. None runs yet.
pub(crate) struct Reconcilers {
    pub(crate) deploys: AutoDeployer,
    pub(crate) ingress: IngressReconciler,
    pub(crate) notifier: Arc<Notifier>,
    pub(crate) snapshots: SnapshotUploader,
}

impl Reconcilers {
    pub(crate) fn new(api: &Arc<NodeApi>, git: Arc<dyn GitRemotes>) -> Self {
        let deploys = AutoDeployer {
            core: api.core.clone(),
            replicas: api.replicas.clone(),
            router: api.router.clone(),
            projects: api.work.projects.clone(),
            git,
            api: api.clone(),
        };
        let ingress = IngressReconciler {
            core: api.core.clone(),
            projects: api.work.projects.clone(),
            certifier: api.work.outside.certifier.clone(),
            edge: api.work.outside.edge.clone(),
            probes: api.ingress_probes(),
            failing_duties: api.failing_duties.clone(),
            log: api.clone(),
        };
        let notifier = Arc::new(Notifier {
            core: api.core.clone(),
            router: api.router.clone(),
            transport: api.work.transport.clone(),
            webhooks: api.work.outside.webhooks.clone(),
            api: api.clone(),
        });
        let snapshots = SnapshotUploader {
            core: api.core.clone(),
            router: api.router.clone(),
            points: api.work.points.clone(),
            source: api.clone(),
        };
        Self { deploys, ingress, notifier, snapshots }
    }
}

impl DeployApi for NodeApi {
    fn read_project<'a>(&'a self, name: &'a SessionId) -> BoxFuture<'a, Result<ProjectInfo, ApiError>> {
        Box::pin(self.project_named(name.as_str()))
    }

    fn authorize_commits<'a>(
        &'a self,
        project: &'a SessionId,
        user: &'a Principal,
    ) -> BoxFuture<'a, Result<Box<dyn CommitApi>, ApiError>> {
        Box::pin(async move {
            let api = self.acting_for(user).await?;
            api.permit_following(project).await?;
            Ok(Box::new(api) as Box<dyn CommitApi>)
        })
    }

    fn look_up_tags<'a>(
        &'a self,
        info: &'a ProjectInfo,
        services: Vec<&'a model::Service>,
    ) -> BoxFuture<'a, Vec<ImageStatusView>> {
        Box::pin(self.compare_images(info, services, Asker::Schedule))
    }

    fn deploy_update<'a>(
        &'a self,
        project: &'a Project,
        order: &'a UpdateOrder,
    ) -> BoxFuture<'a, Result<(), ApiError>> {
        Box::pin(self.update_after_point(project, order))
    }
}

impl CommitApi for NodeApi {
    fn serve_commit(
        self: Box<Self>,
        commit: FollowedCommit,
        listener: Box<dyn Listener>,
        done: CancellationToken,
    ) {
        let api = Arc::new(Self { commit: Some(Arc::new(commit)), ..*self });
        let serving = serve(listener, api.clone(), api, Access::Full, Default::default(), done);
        Runtime::run_task("API for a commit", serving);
    }
}

impl IngressLog for NodeApi {
    fn catch_up(&self) -> BoxFuture<'_, Result<(), ApiError>> {
        Box::pin(self.linearize())
    }

    fn append(&self, command: IngressCommand) -> BoxFuture<'_, Result<(), ApiError>> {
        Box::pin(self.change_ingress(command))
    }
}

impl NotificationApi for NodeApi {
    fn fleet_problems(&self) -> BoxFuture<'_, Vec<Problem>> {
        Box::pin(self.problems())
    }

    fn local_problems(&self) -> Vec<Problem> {
        let mut problems = self.problems_here();
        problems.retain(|problem| problem.nodes == [self.core.me]);
        problems.extend(self.project_failures(self.replicas.led()));
        problems.extend(self.short_services(self.replicas.led()));
        problems.extend(self.failover_news(&self.replicas.led()));
        self.with_mutes(problems)
    }

    fn record(&self, command: NotifyCommand) -> BoxFuture<'_, Result<(), ApiError>> {
        Box::pin(self.change_notifications(command))
    }
}

impl SnapshotSource for NodeApi {
    fn whole_snapshot(&self) -> BoxFuture<'_, Result<ApiStream<Bytes>, ApiError>> {
        Box::pin(self.snapshot(SnapshotQuery::default(), None))
    }
}
