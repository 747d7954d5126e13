//! Lets the hosts of a project report their containers' writes, before a step could part a
//! container from its data.
//!
//! The planner knows only the data that is on record. A container may have begun to write to an
//! anonymous volume or a folder since its host last reported.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures_util::future::{join_all, try_join_all};
use longshore_core::{NodeId, Runtime};
use longshore_model::projects::{HostState, Hosts, OneOffStep, ProjectInfo, Step};

use super::{Projects, node_of_copy};
use crate::docker::EngineError;

/// Whether the steps take a project away from its host because it has no data on record.
fn leaves_its_host(info: &ProjectInfo, steps: &[Step]) -> bool {
    info.project.pins().is_empty() && matches!(steps.first(), Some(Step::Move(_)))
}

/// The hosts that must report their containers' writes before these steps are taken, since data
/// that is not on record yet could make the steps wrong.
fn concerned_hosts(info: &ProjectInfo, steps: &[Step]) -> BTreeSet<NodeId> {
    let project = &info.project;
    let leaves = leaves_its_host(info, steps);
    // A project that is being removed has no services.
    let changes_services = project.phase.is_rolling() || project.services.is_empty();
    let host_of = |step: &Step| match step {
        Step::Move(_) if leaves => project.home,
        Step::OneOff(OneOffStep::End { number, .. }) => {
            Some(project.daily.one_offs.get(*number)?.launch?.node)
        }
        // The other steps matter only during a deploy or a removal.
        _ if !changes_services => None,
        Step::Add { node, .. } => Some(*node),
        // These remove a container, end its trial, or give it connections.
        Step::Release(copy)
        | Step::OneOff(OneOffStep::Shelve(copy))
        | Step::Admit(copy)
        | Step::Open(copy) => node_of_copy(info, copy),
        Step::Finish => project.home,
        _ => None,
    };
    let has_containers =
        |node: &NodeId| info.all_runs().flat_map(|run| run.wanted()).any(|(_, copy)| copy.node == *node);
    steps.iter().filter_map(host_of).filter(has_containers).collect()
}

impl Projects {
    /// Lets the hosts that the steps concern report their writes, and returns whether all have. A
    /// new write changes the project's record, so the log then refuses the steps.
    pub(super) async fn have_reported_writes(
        &self,
        info: &ProjectInfo,
        hosts: &Hosts,
        steps: &[Step],
    ) -> bool {
        let mut nodes = concerned_hosts(info, steps);
        // Release 0.14 lacks the request, and an unreachable host must not hold up the steps.
        nodes.retain(|node| {
            hosts.know_0_15 && !matches!(hosts.state(*node), HostState::Lost | HostState::Silent)
        });

        // Before the project leaves its host, the host also stops the containers that first write
        // when they end, such as Redis. `tend` asks a host for its report.
        let stops = leaves_its_host(info, steps);
        let reports = nodes.into_iter().map(|node| self.tend(node, &info.project.name, stops));
        join_all(reports).await.into_iter().all(|has_reported| has_reported)
    }

    /// Puts the writes of a project's containers on this host on the project's record. Some
    /// containers, such as Redis, may first write when they end. With `stops`, it also stops those,
    /// and records their writes.
    pub(super) async fn tend_here(&self, project: &str, stops: bool) -> Result<(), EngineError> {
        let hosting = &self.parts.hosting;
        hosting.tend(project).await?;
        if !stops {
            return Ok(());
        }
        let Some(engine) = &self.parts.core.engine else { return Ok(()) };

        let stop_and_report = |container: String| {
            let engine = Arc::clone(engine);
            let expected = Arc::clone(&self.parts.expected);
            let hosting = Arc::clone(hosting);
            let project = project.to_owned();
            let (sender, receiver) = tokio::sync::oneshot::channel();

            // A task of its own, since the stop may outlast the request. If the project then stays
            // on this host, the reconciler starts the container again.
            Runtime::run_task("let a container write its data", async move {
                // The reservation keeps the reconciler from starting the container meanwhile.
                let Some(_reserved) = expected.reserve(&container) else { return };
                let stopped = engine.stop(&container, None).await;
                expected.was_stopped(&container);
                let reported = hosting.tend(&project).await;
                let _ = sender.send(stopped.and(reported));
                // Wakes the reconciler.
                expected.look();
            });
            async {
                // The task sends nothing if other work has reserved the container.
                receiver
                    .await
                    .map_err(|_| EngineError::Undecided { detail: "about a busy container".into() })?
            }
        };
        let containers = hosting.awaiting_data(project).await?;
        try_join_all(containers.into_iter().map(stop_and_report)).await.map(drop)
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
