//! Asks other nodes about projects, and answers them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bincode::Decode;
use bytes::Bytes;
use futures_util::{StreamExt, stream};
use longshore_core::{FormatLevel, NodeId, Runtime};
use longshore_model::build::BuildContext;
use longshore_model::container::{ContainerSpec, VolumeSpec};
use longshore_model::operations::SessionId;
use longshore_model::projects::{Project, Renewal, Seen, SeenContainer};
use longshore_raft::transport::Lane;

use super::calls::{Call, Failing, NameTraffic};
use super::registries::LOOKUP_TIMEOUT;
use super::{LOOKS_AT_ONCE, Projects};
use crate::containers::projects::{
    ContainerLog, Found, FrontState, GroupRoutes, LogFilter, LoggedRequest, OldRequest, ProxyState,
    RequestFilter, ServiceNames, Survey,
};
use crate::host::usage::{Span, StepMean};
use crate::ports::{Located, proxy};
use crate::wire::{self, Answer, Responder};

/// A plan waits for the slowest host. A dead one is noticed in about this time anyway.
const CALL_TIMEOUT: Duration = Duration::from_secs(2);
/// A look at many projects gets one [`CALL_TIMEOUT`] for this many of them, up to [`SLOW_TIMEOUT`].
const PROJECTS_PER_TIMEOUT: usize = 16;
/// How long a proxy may take to start, and an engine to read a log while it starts the container
/// again.
const SLOW_TIMEOUT: Duration = Duration::from_secs(8);
/// A survey may fetch and compare the files of folders.
const SURVEY_TIMEOUT: Duration = Duration::from_secs(25);
/// A host fetches and writes as much as a build context can have.
const ADD_FILES_TIMEOUT: Duration = Duration::from_mins(10);

fn timeout_of(call: &Call) -> Duration {
    match call {
        Call::Resolve { .. } | Call::IsSameImage { .. } => CALL_TIMEOUT + LOOKUP_TIMEOUT,
        Call::Proxy
        | Call::Requests(_)
        | Call::Tend { .. }
        | Call::Output(_)
        | Call::Logs(_)
        | Call::AccessLog { .. } => CALL_TIMEOUT + SLOW_TIMEOUT,
        Call::Survey { .. } | Call::FindVolumes(_) | Call::MissingSubfolders { .. } => SURVEY_TIMEOUT,
        Call::AddFiles { .. } => ADD_FILES_TIMEOUT,
        Call::LookAtMany(projects) => {
            SLOW_TIMEOUT.min(CALL_TIMEOUT * projects.len().div_ceil(PROJECTS_PER_TIMEOUT) as u32)
        }
        _ => CALL_TIMEOUT,
    }
}

/// The error of a call whose node has not answered. It continues a sentence about that node.
fn no_answer<T>() -> Result<T, String> {
    Err("it does not answer".to_owned())
}

impl Responder for Projects {
    type Call = Call;
    const TASK: &'static str = "projects for another node";

    fn answer(self: Arc<Self>, call: Call) -> Answer {
        Box::pin(async move { Ok(self.answer_here(call).await) })
    }
}

impl Projects {
    /// Sends a call to any node, including this one. `T` must be the reply that [`Call`] names for
    /// it. `None`: the node does not answer in time.
    pub(super) async fn ask<T: Decode<()>>(&self, node: NodeId, call: Call) -> Option<T> {
        let timeout = timeout_of(&call);
        let transport = &self.parts.transport;
        let reply = if node == self.parts.core.me {
            Runtime::timeout(timeout, self.answer_here(call)).await.ok()?
        } else if call.decides_a_command() {
            wire::send_until_answered(transport, node, Lane::Control, wire::encode(&call), timeout)
                .await
                .ok()?
        } else {
            transport.request(node, Lane::Control, wire::encode(&call), timeout).await.ok()?
        };
        wire::decode_reply(&reply).ok()
    }

    /// Lets a host fetch the images and files of these containers.
    pub(super) async fn prepare(&self, node: NodeId, revision: u64, containers: Vec<ContainerSpec>) {
        self.ask::<()>(node, Call::Prepare { revision, containers }).await;
    }

    /// Lets a host stop the containers that Compose runs for the project, or start them again.
    pub(super) async fn hand_over(&self, node: NodeId, project: &SessionId) {
        self.ask::<()>(node, Call::HandOver(project.to_string())).await;
    }

    pub(super) async fn restart(&self, Renewal { node, container, older_than_ms }: Renewal) {
        self.ask::<()>(node, Call::Restart { container, older_than_ms }).await;
    }

    pub(super) async fn last_output(&self, node: NodeId, container: String) -> String {
        self.ask(node, Call::Output(container)).await.unwrap_or_default()
    }

    pub(super) async fn failing(&self, node: NodeId, project: String) -> Option<Failing> {
        self.ask(node, Call::Failing(project)).await
    }

    pub(super) async fn services_down(&self, node: NodeId) -> Option<ServiceNames> {
        self.ask(node, Call::ServicesDown).await?
    }

    pub(crate) async fn logs(&self, node: NodeId, filter: LogFilter) -> Option<Vec<ContainerLog>> {
        self.ask(node, Call::Logs(filter)).await
    }

    pub(crate) async fn front(&self, node: NodeId, name: &str, thumbprint: &str) -> Option<FrontState> {
        self.ask(node, Call::Front { name: name.to_owned(), thumbprint: thumbprint.to_owned() }).await?
    }

    pub(crate) async fn traffic(&self, node: NodeId) -> Option<Vec<NameTraffic>> {
        self.ask(node, Call::Traffic).await
    }

    pub(crate) async fn usage(&self, node: NodeId, project: &str, span: Span) -> Option<Vec<StepMean>> {
        self.ask(node, Call::Usage { project: project.to_owned(), span }).await
    }

    /// The last HTTP requests that a node's proxy has answered.
    pub(crate) async fn requests(&self, node: NodeId, filter: RequestFilter) -> Option<Vec<LoggedRequest>> {
        if self.parts.core.formats.agreed() >= FormatLevel::V0_28 {
            return self.ask(node, Call::Requests(filter)).await;
        }
        // Older nodes know only the call without the filter's owner.
        let RequestFilter { project, count, .. } = filter;
        let lines: Vec<OldRequest> = self.ask(node, Call::AccessLog { project, count }).await?;
        Some(lines.into_iter().map(LoggedRequest::from).collect())
    }

    /// Returns whether the node has stored the logs.
    pub(super) async fn send_logs(&self, node: NodeId, logs: Vec<ContainerLog>) -> bool {
        self.ask(node, Call::LogCopies(logs)).await == Some(true)
    }

    /// Returns whether the node has stored the routes.
    pub(super) async fn send_routes(&self, node: NodeId, routes: GroupRoutes) -> bool {
        self.ask(node, Call::Routes(routes)).await == Some(true)
    }

    /// Lets a host report all writes of the project's containers so far, and returns whether it
    /// has. With `stops`, it first stops the containers that may write when they end.
    pub(crate) async fn tend(&self, node: NodeId, project: &SessionId, stops: bool) -> bool {
        self.ask(node, Call::Tend { project: project.to_string(), stops }).await == Some(true)
    }

    /// Asks a host about the data that these containers would find there. With `compares`, it
    /// compares the user's files with its own. The error is a part of a sentence.
    pub(crate) async fn survey(
        &self,
        node: NodeId,
        project: &SessionId,
        containers: Vec<ContainerSpec>,
        compares: bool,
    ) -> Result<Survey, String> {
        let call = Call::Survey { project: project.to_string(), containers, compares };
        self.ask(node, call).await.unwrap_or_else(no_answer)
    }

    pub(crate) async fn locate(&self, node: NodeId, folder: String) -> Option<Located> {
        self.ask(node, Call::Locate(folder)).await?
    }

    /// What a host has in each of these volumes. `None`: it cannot tell.
    pub(crate) async fn find_volumes(&self, node: NodeId, volumes: Vec<String>) -> Option<Vec<Found>> {
        self.ask(node, Call::FindVolumes(volumes)).await?
    }

    /// Those of the `paths` that a host's folder lacks.
    pub(crate) async fn missing_subfolders(
        &self,
        node: NodeId,
        volume: String,
        paths: Vec<String>,
    ) -> Result<Vec<String>, String> {
        let call = Call::MissingSubfolders { volume, paths };
        self.ask(node, call).await.unwrap_or_else(no_answer)
    }

    /// Lets a host add the user's files to its copy of a folder. Returns the conflicts: the files
    /// that a container has changed too.
    pub(crate) async fn add_files(
        &self,
        node: NodeId,
        volume: String,
        archive: BuildContext,
        detached_ms: u64,
    ) -> Result<Vec<String>, String> {
        let call = Call::AddFiles { volume, archive, detached_ms };
        self.ask(node, call).await.unwrap_or_else(no_answer)
    }

    /// Returns the conflicts that [`Self::add_files`] would find.
    pub(crate) async fn compare_files(
        &self,
        node: NodeId,
        volume: String,
        archive: BuildContext,
        detached_ms: u64,
    ) -> Result<Vec<String>, String> {
        let call = Call::CompareFiles { volume, archive, detached_ms };
        self.ask(node, call).await.unwrap_or_else(no_answer)
    }

    /// Answers a call with this host's data. Each arm must encode the type that [`Call`] names for
    /// it.
    async fn answer_here(&self, call: Call) -> Bytes {
        let hosting = &self.parts.hosting;
        match call {
            // Containers.
            Call::Look { project, revision } => {
                let containers = hosting.containers_of(&project).await.ok();
                wire::encode_reply(
                    &containers.map(|containers| self.seen_here(&project, revision, containers)),
                )
            }
            Call::LookAtMany(revisions) => wire::encode_reply(&self.look_at_many_here(&revisions).await),
            Call::Prepare { revision, containers } => {
                hosting.prepare(revision, containers).await;
                wire::encode_reply(&())
            }
            Call::HandOver(project) => {
                hosting.hand_over(project);
                wire::encode_reply(&())
            }
            Call::Restart { container, older_than_ms } => {
                self.parts.expected.ask_for_restart(container, Duration::from_millis(older_than_ms));
                wire::encode_reply(&())
            }
            Call::Failing(project) => wire::encode_reply(&hosting.failing(&project).await),
            Call::ServicesDown => wire::encode_reply(&hosting.services_down().await.ok()),
            Call::Usage { project, span } => {
                let means = self.parts.usage.lock().history.of(&project, span, Runtime::unix_time_ms());
                wire::encode_reply(&means)
            }

            // Their output.
            Call::Output(id) => wire::encode_reply(&hosting.last_output(&id).await),
            Call::LogCopies(logs) => wire::encode_reply(&hosting.take_log_copies(logs).await),
            Call::Logs(filter) => wire::encode_reply(&Box::pin(hosting.logs_of(filter)).await),

            // Images.
            Call::Resolve { image, asks_registry } => {
                wire::encode_reply(&self.resolve_here(&image, asks_registry).await)
            }
            Call::IsSameImage { old, new } => {
                wire::encode_reply(&Box::pin(self.is_same_image_here(old, new)).await)
            }

            // The proxy.
            Call::Routes(routes) => wire::encode_reply(&hosting.take_routes(routes).await),
            Call::Proxy => wire::encode_reply(&hosting.proxy_state().await),
            Call::Front { name, thumbprint } => wire::encode_reply(&hosting.front_state(&name, &thumbprint)),
            Call::Traffic => wire::encode_reply(&self.traffic_here()),
            Call::AccessLog { project, count } => {
                let query = proxy::LogQuery { project, owner: None, count: count.into() };
                let lines = hosting.access_log(query).await;
                wire::encode_reply(&Vec::from_iter(lines.into_iter().map(OldRequest::from)))
            }
            Call::Requests(RequestFilter { project, owner, count }) => {
                let query = proxy::LogQuery { project, owner: Some(owner), count: count.into() };
                wire::encode_reply(&hosting.access_log(query).await)
            }

            // Volumes and paths.
            Call::Volumes(names) => wire::encode_reply(&hosting.volumes(&names).await),
            Call::FindVolumes(volumes) => wire::encode_reply(&hosting.find_all(&volumes).await.ok()),
            Call::ForeignVolumes { project, networks } => {
                wire::encode_reply(&hosting.foreign_volumes(&project, &networks).await.ok())
            }
            Call::Paths(paths) => wire::encode_reply(&hosting.path_contents(paths).await.ok()),
            // Reports the containers' writes to the project's record. `stops`: containers that may
            // write when they end are stopped first.
            Call::Tend { project, stops } => {
                let tended = self.tend_here(&project, stops).await;
                if let Err(error) = &tended {
                    tracing::debug!(project, %error, "cannot look at the data of a project");
                }
                wire::encode_reply(&tended.is_ok())
            }
            Call::Survey { project, containers, compares } => {
                let surveyed = hosting.survey(&project, &containers, compares).await;
                wire::encode_reply(&surveyed.map_err(|error| error.to_string()))
            }

            // The host's copies of the user's folders.
            Call::Locate(folder) => wire::encode_reply(&hosting.locate(&folder).await.ok()),
            Call::MissingSubfolders { volume, paths } => {
                let missing = hosting.missing_subfolders(&volume, paths).await;
                wire::encode_reply(&missing.map_err(|error| error.to_string()))
            }
            Call::AddFiles { volume, archive, detached_ms } => {
                let conflicts = Box::pin(hosting.add_files(&volume, &archive, detached_ms)).await;
                wire::encode_reply(&conflicts.map_err(|error| error.to_string()))
            }
            Call::CompareFiles { volume, archive, detached_ms } => {
                let conflicts = Box::pin(hosting.compare_files(&volume, &archive, detached_ms)).await;
                wire::encode_reply(&conflicts.map_err(|error| error.to_string()))
            }
        }
    }

    /// Adds what this host has prepared for a revision of a project.
    fn seen_here(&self, project: &str, revision: u64, containers: Vec<SeenContainer>) -> Seen {
        let hosting = &self.parts.hosting;
        let mut prepared = hosting.prepared(project, revision);
        // The progress of a take-over from Compose is reported as one more preparation.
        prepared.extend(hosting.handed_over(project, revision));
        Seen { containers, prepared }
    }

    async fn look_at_many_here(&self, revisions: &BTreeMap<String, u64>) -> Option<BTreeMap<String, Seen>> {
        let names = BTreeSet::from_iter(revisions.keys().map(String::as_str));
        let mut by_project = self.parts.hosting.containers_of_many(&names).await.ok()?;
        let mut all = BTreeMap::new();
        for (project, revision) in revisions {
            let containers = by_project.remove(project).unwrap_or_default();
            all.insert(project.clone(), self.seen_here(project, *revision, containers));
        }
        Some(all)
    }

    /// The last minute of each host name for which this host's proxy has had requests.
    fn traffic_here(&self) -> Vec<NameTraffic> {
        self.parts.hosting.with_front(|front| {
            let busy_sites = front.traffic.iter().filter(|site| site.last_minute.requests > 0);
            Vec::from_iter(busy_sites.map(|site| NameTraffic {
                name: site.domain.clone(),
                requests: site.last_minute.requests,
                errors: site.last_minute.errors,
                micros: site.last_minute.micros,
            }))
        })
    }

    /// What a host has of a project. `None`: the node or its engine does not answer.
    pub(super) async fn look(&self, node: NodeId, project: &Project) -> Option<Seen> {
        self.ask(node, Call::Look { project: project.name.to_string(), revision: project.revision }).await?
    }

    /// What hosts have of many projects, by project and host. `wanted` has the names and revisions
    /// for each host. Needs release 0.31.0 on all nodes.
    pub(crate) async fn look_at_many(
        &self,
        wanted: BTreeMap<NodeId, BTreeMap<String, u64>>,
    ) -> BTreeMap<String, BTreeMap<NodeId, Seen>> {
        let look = |(node, revisions)| async move {
            let answer: Option<BTreeMap<String, Seen>> = self.ask(node, Call::LookAtMany(revisions)).await?;
            Some((node, answer?))
        };
        let answers: Vec<_> = stream::iter(wanted).map(look).buffer_unordered(LOOKS_AT_ONCE).collect().await;

        let mut all = BTreeMap::<String, BTreeMap<NodeId, Seen>>::new();
        for (node, by_project) in answers.into_iter().flatten() {
            for (project, seen) in by_project {
                all.entry(project).or_default().insert(node, seen);
            }
        }
        all
    }

    /// Those of the volumes that a node has, if it answers.
    pub(crate) async fn volumes(&self, node: NodeId, names: Vec<String>) -> Vec<VolumeSpec> {
        if names.is_empty() {
            return Vec::new();
        }
        self.ask(node, Call::Volumes(names)).await.unwrap_or_default()
    }

    /// The proxies of those nodes that answer.
    pub(crate) async fn proxies(&self, nodes: Vec<NodeId>) -> BTreeMap<NodeId, ProxyState> {
        let ask = |node| async move { Some((node, self.ask(node, Call::Proxy).await?)) };
        let answers = stream::iter(nodes).map(ask).buffer_unordered(LOOKS_AT_ONCE);
        answers.collect::<Vec<_>>().await.into_iter().flatten().collect()
    }
}
