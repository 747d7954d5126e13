//! Finds the work of a node over all groups: its open parts of operations, and its copies of runs
//! that the fleet keeps up. Copies with named volumes on the node cannot move, so they are listed
//! separately.
//!
//! Must never: report that nothing is left if a group did not answer.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::StreamExt;
use longshore_core::{FormatLevel, NodeId, Runtime};
use longshore_model::operations::table::ACTIVE_MAX;
use longshore_model::operations::{
    CopyState, Kept, Operation, OperationFilter, OperationKind, SubOperation, SubOperationId, SubState,
    Upkeep,
};
use longshore_model::projects::{Departure, Pin, ProjectInfo};

use super::PartitionRouter;
use super::partition_router::{PartitionRouterError, first_of_each};
use super::sessions::CouldLeave;

/// Number of groups that are asked at the same time.
const GROUPS_AT_ONCE: usize = 4;

/// A part of an operation that has not ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct OpenPart {
    pub(crate) sub: SubOperationId,
    /// Name of the operation's kind.
    pub(crate) kind: &'static str,
    /// The image or the container that the part is about.
    pub(crate) subject: String,
    pub(crate) is_running: bool,
}

/// The work of a node.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct NodeWork {
    /// Work that ends there or moves to other nodes.
    pub(crate) open: Vec<OpenPart>,
    /// Copies that neither end nor move.
    pub(crate) staying: Vec<StayingCopy>,
    /// Copies that move with their volumes if the node is alive and drained. They are open too.
    pub(crate) moving: Vec<StayingCopy>,
}

impl NodeWork {
    /// The copies that cannot run again if the node is lost now.
    pub(crate) fn with_volumes(self) -> Vec<StayingCopy> {
        self.staying.into_iter().chain(self.moving).collect()
    }
}

/// A copy of a run that stays on its node because its named volumes are there.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct StayingCopy {
    /// Name of its container.
    pub(crate) container: String,
    pub(crate) volumes: Vec<String>,
}

/// Digests of the build contexts that unfinished operations need.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct OpenContexts {
    /// Contexts that were sent to the given node. Other nodes get them from it.
    pub(crate) held: BTreeSet<[u8; 32]>,
    /// Contexts that were sent to other nodes.
    pub(crate) elsewhere: BTreeSet<[u8; 32]>,
}

fn active(kind: Option<&str>) -> OperationFilter {
    OperationFilter {
        active: true,
        kind: kind.map(str::to_owned),
        limit: ACTIVE_MAX as u32,
        ..OperationFilter::default()
    }
}

impl PartitionRouter {
    /// The build contexts that unfinished builds and projects need. As with [`Self::work_of`],
    /// each group answers linearizably.
    ///
    /// # Errors
    /// If a group does not answer.
    pub(crate) async fn open_contexts(&self, holder: NodeId) -> Result<OpenContexts, PartitionRouterError> {
        let groups = first_of_each(self.groups()?).into_iter();
        let asked = groups.map(|partition| self.operations_at(partition, active(Some("build"))));
        let mut asked = futures_util::stream::iter(asked).buffered(GROUPS_AT_ONCE);
        let mut open = OpenContexts::default();
        while let Some(operations) = asked.next().await {
            for operation in operations?.operations {
                let OperationKind::Build(build) = operation.kind else { continue };
                let context = build.context;
                let named = if context.holder == holder { &mut open.held } else { &mut open.elsewhere };
                named.insert(context.digest);
            }
        }
        // Only the nodes that have received them, the hosts and the standby have them at all.
        for info in self.projects().await? {
            open.held.extend(info.project.kept_archives());
            let wanted = info.project.all_services().map(|service| service.setup());
            let setups = wanted.chain(info.runs.iter().filter_map(Kept::service));
            open.held.extend(setups.flat_map(|setup| setup.archives()).map(|archive| archive.digest));
        }
        Ok(open)
    }

    /// The work of a node, in the order of the operations. Each group answers linearizably, but not
    /// all at the same moment.
    ///
    /// # Errors
    /// If a group does not answer.
    pub(crate) async fn work_of(&self, node: NodeId) -> Result<NodeWork, PartitionRouterError> {
        self.work_in_a_drain(node, &|_, _| true).await
    }

    /// As [`Self::work_of`]. A session that could not leave counts as staying, so no drain waits for it.
    ///
    /// # Errors
    /// If a group does not answer.
    pub(crate) async fn work_in_a_drain(
        &self,
        node: NodeId,
        could_leave: CouldLeave<'_>,
    ) -> Result<NodeWork, PartitionRouterError> {
        // Ask only a few groups at a time, and keep only what is needed: a group can hold many
        // operations, and large ones.
        let groups = first_of_each(self.groups()?).into_iter();
        let asked = groups.map(|partition| async move {
            let operations = self.operations_at(partition, active(None)).await?.operations;
            let kept = self.kept_at(partition).await?;
            let has_volumes =
                |kept: &Kept| !kept.volumes().is_empty() && kept.copies.iter().any(|copy| copy.node == node);
            // Between an old container and its successor, a project may have no run.
            let may_have_projects =
                self.knows(FormatLevel::V0_26) || kept.iter().any(|kept| kept.service().is_some());
            let projects = if may_have_projects { self.projects_at(partition).await? } else { Vec::new() };
            let movable = if kept.iter().any(has_volumes) {
                self.movable_at(partition, node, &projects, could_leave).await?
            } else {
                Vec::new()
            };
            let (moving, kept): (Vec<_>, Vec<_>) =
                kept.into_iter().partition(|kept| has_volumes(kept) && movable.contains(&kept.session));
            let pins =
                |kept: &Kept| pins_of(kept, &projects, node).filter(|_| !movable.contains(&kept.session));
            let free = kept.iter().filter(|kept| pins(kept).is_none()).flat_map(|kept| up_on(kept, node));
            let unproven = projects.iter().flat_map(|info| unproven_successors(info, node));
            let copies = free.chain(moving.iter().map(with_its_session)).chain(unproven);
            let pinned = kept
                .iter()
                .filter_map(|kept| Some(StayingCopy { container: kept.name(), volumes: pins(kept)? }));
            let open = operations.iter().flat_map(|o| open_on(o, node)).chain(copies);
            let staying = kept.iter().flat_map(|kept| staying_on(kept, &operations, node));
            let moving = moving.iter().flat_map(|kept| staying_on(kept, &[], node)).collect();
            Ok::<_, PartitionRouterError>(NodeWork {
                open: open.collect(),
                staying: staying.chain(pinned).collect(),
                moving,
            })
        });
        let mut asked = futures_util::stream::iter(asked).buffered(GROUPS_AT_ONCE);
        let mut all = NodeWork::default();
        while let Some(work) = asked.next().await {
            let NodeWork { open, staying, moving } = work?;
            all.moving.extend(moving);
            all.open.extend(open);
            all.staying.extend(staying);
        }
        all.open.sort_by_key(|part| part.sub);
        all.staying.sort_by(|a, b| a.container.cmp(&b.container));
        Ok(all)
    }

    /// Runs with named volumes that the fleet keeps up, for display. They come from this node's
    /// replicas. With `asks_others`, groups without a replica here are asked too, and left out if
    /// they do not answer within `patience`.
    pub(crate) async fn kept_with_volumes(&self, asks_others: bool, patience: Duration) -> Vec<Kept> {
        let Ok(groups) = self.groups() else { return Vec::new() };
        let (mut all, mut others) = (Vec::new(), Vec::new());
        for partition in first_of_each(groups) {
            match self.local_replica(partition) {
                Some(replica) => replica.with_state(|machine| {
                    let kept = machine.operations().kept().filter(|kept| !kept.volumes().is_empty());
                    all.extend(kept.cloned());
                }),
                None => others.push(partition),
            }
        }
        if asks_others {
            let asked =
                others.into_iter().map(|partition| Runtime::timeout(patience, self.kept_at(partition)));
            for kept in futures_util::future::join_all(asked).await.into_iter().flatten().flatten() {
                all.extend(kept.into_iter().filter(|kept| !kept.volumes().is_empty()));
            }
        }
        all
    }
}

/// Copies that cannot leave a node. A completed one has nothing left to do.
fn staying_on(kept: &Kept, operations: &[Operation], node: NodeId) -> impl Iterator<Item = StayingCopy> {
    let may_go = |part: SubOperationId| {
        let operation = operations.iter().find(|operation| operation.id == part.operation);
        let sub = operation.and_then(|operation| operation.subs.get(part.index as usize));
        operation.zip(sub).is_some_and(|(operation, sub)| !operation.stays(sub))
    };
    let volumes: Vec<String> = kept.volumes().into_iter().map(str::to_owned).collect();
    let copies =
        kept.tied_to(node).filter(|(_, copy)| copy.state != CopyState::Starting || !may_go(copy.part));
    let name = |(index, _)| kept.spec.container_name(kept.run, index as u32);
    let staying = copies.map(name).map(|container| StayingCopy { container, volumes: volumes.clone() });
    staying.collect::<Vec<_>>().into_iter()
}

/// The volumes and folders that keep a service on `node`, although it has no volume of its own.
fn pins_of(kept: &Kept, projects: &[ProjectInfo], node: NodeId) -> Option<Vec<String>> {
    let project = &projects.iter().find(|info| info.project.name == kept.session)?.project;
    let service = project.service(&kept.service().filter(|_| kept.volumes().is_empty())?.service)?;
    let here = project.pins().into_iter().filter(|(_, place)| *place == node);
    let names: Vec<String> = here.map(|(Pin::Volume(name) | Pin::Folder(name), _)| name).collect();
    (!names.is_empty() && !service.is_spread(&project.services)).then_some(names)
}

/// The one copy of a run that moves with its session.
fn with_its_session(kept: &Kept) -> OpenPart {
    let subject = kept.spec.container_name(kept.run, 0);
    OpenPart { sub: kept.copies[0].part, kind: "run", subject, is_running: true }
}

/// Copies of a run that are up on a node and will be replaced elsewhere. That of a service also
/// counts while its replacement starts, since it serves until then.
fn up_on(kept: &Kept, node: NodeId) -> impl Iterator<Item = OpenPart> + '_ {
    let copies = kept.copies.iter().enumerate().filter(|_| !kept.stopped && kept.volumes().is_empty());
    copies.filter_map(move |(index, copy)| {
        let previous = copy.previous.filter(|it| it.node == node && kept.service().is_some());
        let sub =
            (copy.node == node && kept.is_up(index)).then_some(copy.part).or(previous.map(|it| it.part))?;
        Some(OpenPart {
            sub,
            kind: "run",
            subject: kept.spec.container_name(kept.run, index as u32),
            is_running: true,
        })
    })
}

/// Services that have left a drained node count until they have passed the health gate elsewhere.
fn unproven_successors(info: &ProjectInfo, node: NodeId) -> Vec<OpenPart> {
    let open_part = |departure: &Departure| {
        let mut names = info.runs_of(&departure.service).filter_map(|run| {
            let (index, _) = run.wanted().next()?;
            Some(run.spec.container_name(run.run, index as u32))
        });
        let subject = names.next_back().unwrap_or_else(|| departure.service.clone());
        OpenPart { sub: departure.part, kind: "run", subject, is_running: true }
    };
    info.unproven_departures(node).map(open_part).collect()
}

fn open_on(operation: &Operation, node: NodeId) -> impl Iterator<Item = OpenPart> + '_ {
    let subs = operation.subs.iter().enumerate();
    let is_open = move |sub: &SubOperation| sub.node == node && !sub.state.is_terminal();
    let open = subs.filter(move |(_, sub)| is_open(sub) && !(is_kept_up(operation) && operation.stays(sub)));
    open.map(|(index, sub)| OpenPart {
        sub: SubOperationId { operation: operation.id, index: index as u32 },
        kind: operation.kind.name(),
        subject: operation.kind.subject(operation.id, sub.work),
        is_running: matches!(sub.state, SubState::Running(_)),
    })
}

/// Whether the operation's containers are copies of a run that the fleet keeps up.
fn is_kept_up(operation: &Operation) -> bool {
    matches!(&operation.kind, OperationKind::Run(run) if run.upkeep != Upkeep::None)
}
