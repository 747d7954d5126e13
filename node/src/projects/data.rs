//! Asks the hosts of a project about its data, before a step could part a container from it.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures_util::future::{join_all, try_join_all};
use longshore_core::{NodeId, Runtime};
use longshore_model::operations::CopyId;
use longshore_model::projects::{HostState, Hosts, OneOffStep, ProjectInfo, Step};

use super::Projects;
use crate::docker::EngineError;

/// The hosts whose latest writes could make these steps wrong, and whether the project leaves them.
fn concerned(info: &ProjectInfo, steps: &[Step]) -> (BTreeSet<NodeId>, bool) {
    let project = &info.project;
    let node_of = |id: &CopyId| {
        Some(info.runs.iter().find(|run| run.run == id.run)?.copies.get(id.copy as usize)?.node)
    };
    let leaves = project.pins().is_empty() && matches!(steps.first(), Some(Step::Move(_)));
    let of_step = |step: &Step| match step {
        Step::Move(_) => project.home.filter(|_| leaves),
        Step::OneOff(OneOffStep::End { number, .. }) => {
            Some(project.daily.one_offs.get(*number)?.launch?.node)
        }
        _ if !project.phase.is_rolling() && !project.services.is_empty() => None,
        Step::Add { node, .. } => Some(*node),
        Step::Release(copy)
        | Step::OneOff(OneOffStep::Shelve(copy))
        | Step::Admit(copy)
        | Step::Open(copy) => node_of(copy),
        Step::Finish => project.home,
        _ => None,
    };
    let has_containers =
        |node: &NodeId| info.all_runs().flat_map(|run| run.wanted()).any(|(_, it)| it.node == *node);
    (steps.iter().filter_map(of_step).filter(has_containers).collect(), leaves)
}

impl Projects {
    /// Whether steps may be proposed. A write that a host reports here changes the record, so the
    /// log then refuses them.
    pub(super) async fn are_tended(&self, info: &ProjectInfo, hosts: &Hosts, steps: &[Step]) -> bool {
        let (mut nodes, leaves) = concerned(info, steps);
        nodes.retain(|node| {
            hosts.know_0_15 && !matches!(hosts.state(*node), HostState::Lost | HostState::Silent)
        });
        let tended = nodes.into_iter().map(|node| self.tend(node, &info.project.name, leaves));
        join_all(tended).await.into_iter().all(|is_done| is_done)
    }

    pub(super) async fn tend_here(&self, project: &str, stops: bool) -> Result<(), EngineError> {
        let (hosting, expected) = (&self.parts.hosting, &self.parts.expected);
        hosting.tend(project).await?;
        let (Some(engine), true) = (&self.parts.core.engine, stops) else { return Ok(()) };
        let stop = |id: String| {
            let (engine, expected, hosting) = (Arc::clone(engine), Arc::clone(expected), Arc::clone(hosting));
            let (project, (done, result)) = (project.to_owned(), tokio::sync::oneshot::channel());
            // It may outlast the request. If the project stays, the reconciler starts the container.
            Runtime::run_task("let a container write its data", async move {
                let Some(_reserved) = expected.reserve(&id) else { return };
                let stopped = engine.stop(&id, None).await;
                expected.was_stopped(&id);
                let _ = done.send(stopped.and(hosting.tend(&project).await));
                expected.look();
            });
            async {
                result
                    .await
                    .map_err(|_| EngineError::Undecided { detail: "about a busy container".into() })?
            }
        };
        try_join_all(hosting.awaiting_data(project).await?.into_iter().map(stop)).await.map(drop)
    }

    /// Whether a client's folder is on this node's host.
    pub(crate) async fn sees(&self, path: &str, identity: &str) -> bool {
        self.parts.hosting.sees(path, identity).await
    }

    /// Other containers on this host that can write to the data of projects, as sentences.
    pub(crate) fn foreign_writers(&self) -> Vec<String> {
        self.parts.hosting.foreign_writers()
    }
}
