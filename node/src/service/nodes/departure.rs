//! How nodes depart: their unfinished work, leaving, and removal by an operator.
//!
//! Must never: let a node go if the control group would lose its quorum, not even with `force`.

use std::collections::BTreeSet;
use std::time::Duration;

use longshore_api::service::DepartureService;
use longshore_api::types::*;
use longshore_core::detector::PeerState;
use longshore_core::membership::{Availability, MemberStatus, NodeChange};
use longshore_core::voters::can_spare;
use longshore_core::{Instant, NodeId, Runtime};
use longshore_macros::service;
use longshore_model::access::Permission;
use longshore_model::control::Command;
use longshore_model::operations::{Origin, Verdict};

use crate::containers::engines::{EngineCall, EngineReply};
use crate::containers::projects::PROJECT_LABEL;
use crate::docker::Container;
use crate::fleet::ring::{NodeWork, OpenPart};
use crate::service::containers::volumes::staying_views;
use crate::service::operations::operation_error;
use crate::service::views::{leader_name, leads, list_names, name_of};
use crate::service::{LISTING_TIMEOUT, NodeApi};

/// Interval at which a leaving node checks for open work.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Number of checks in a row that must find nothing: a submission that was placed earlier may still
/// be on its way to the log.
const EMPTY_CHECKS: u32 = 2;
/// How long after its death a node is suspect, and has failed, at the latest.
const SUSPECT_WITHIN: Duration = Duration::from_secs(1);
const FAILED_WITHIN: Duration = Duration::from_secs(20);
const STATE_POLL: Duration = Duration::from_millis(100);

#[service]
impl DepartureService for NodeApi {
    async fn node_work(&self, node: String) -> Result<NodeWorkView, ApiError> {
        self.linearize().await?;
        let id = self.resolve(&node)?;
        let NodeWork { open, staying, .. } = self.remaining_work(id).await?;
        let view = self.view_of(id)?;
        Ok(NodeWorkView {
            node: view.name,
            state: view.state,
            availability: view.availability.state,
            open: open.len() as u32,
            parts: part_views(&open),
            staying: staying_views(staying),
        })
    }

    async fn node_removal(&self, node: String) -> Result<RemovalView, ApiError> {
        self.linearize().await?;
        let id = self.resolve(&node)?;
        let loss = self.loss(id).await;
        let NodeView { id, name, state, .. } = self.view_of(id)?;
        Ok(RemovalView { id, name, state, loss })
    }

    async fn remove_node(&self, node: String, query: RemoveQuery) -> Result<RemovedView, ApiError> {
        let RemoveQuery { force } = query;
        self.linearize().await?;
        let id = self.resolve(&node)?;
        self.permit_nodes(Permission::Nodes, None, [id]).await?;
        let name = self.core.group.with_state(|s| name_of(s, id));
        if !force {
            check_dead(self.core.peer_state(id), &name)?;
        }
        if id == self.core.me {
            let message = format!("{name} cannot remove itself");
            return Err(ApiError::new(ErrorCode::Conflict, message)
                .hint("use another node with --host, or run `longshore leave`"));
        }
        // Before the checks, since it takes a while.
        let loss = self.loss(id).await;
        // A dead node is not needed for a quorum.
        if self.core.peer_state(id) != PeerState::Failed {
            self.check_spare(id)?;
        }
        if force {
            self.check_votes(id)?
        } else {
            self.check_data(id)?;
            self.check_volumes(id).await?;
            self.check_points(id).await?
        }
        self.propose(Command::Remove { node: id, left: false }).await?;
        self.until_shown().await?;
        Ok(RemovedView { node: self.view_of(id)?, loss })
    }

    async fn leave(&self, query: LeaveQuery) -> Result<LeaveView, ApiError> {
        let deadline_ms = query.deadline_ms.unwrap_or(LEAVE_DEADLINE_MS);
        if deadline_ms > LEAVE_DEADLINE_MAX_MS {
            let message = format!("the deadline can be at most {LEAVE_DEADLINE_MAX_MS} ms, which is a day");
            return Err(ApiError::new(ErrorCode::Invalid, message));
        }
        self.linearize().await?;
        let me = self.core.me;
        self.permit_nodes(Permission::Nodes, None, [me]).await?;
        let may_go = || {
            self.check_spare(me)?;
            self.check_data(me)?;
            self.check_drain()
        };
        may_go()?;
        self.check_others_reachable(me)?;
        if !query.force {
            self.check_volumes(me).await?;
            self.work.points.check_own_mirrors().await.map_err(|failure| mirror_stays(failure.text))?;
        }
        let name = self.core.group.with_state(|s| name_of(s, me));
        let availability = Some(self.order(Availability::Draining, None));
        let change = Box::new(NodeChange { availability, ..NodeChange::default() });
        self.propose(Command::UpdateNode { node: me, change }).await?;
        let give_up = Instant::now() + Duration::from_millis(deadline_ms);
        let stays_drained = |error: ApiError| ApiError {
            message: format!("{}; {name} stays drained", error.message),
            ..error
        };
        if !query.force {
            self.until_points_are_copied(give_up).await.map_err(stays_drained)?;
        }
        let work = self.until_idle(me, give_up - Instant::now()).await;
        let images = if query.force { Ok(()) } else { self.until_images_are_copied(give_up).await };
        // Other nodes may have failed in the meantime.
        let points = if query.force { Ok(()) } else { self.until_points_are_copied(give_up).await };
        may_go().and(points).and(images).map_err(stays_drained)?;
        // Last of all, so that a node which stays keeps its mirrors.
        let copies = Box::pin(self.until_copies_are_given_up(give_up)).await;
        if !query.force {
            copies.map_err(stays_drained)?;
        }
        let led = leads(&self.core.group.status());
        // The leader may release this node before its replica has applied the command.
        tokio::select! {
            biased;
            () = self.until_gone() => {}
            proposed = self.propose(Command::StartLeaving { node: me }) => drop(proposed?),
        }
        let gone = Runtime::timeout(LEAVE_PATIENCE, self.until_gone()).await.is_ok();
        if !gone {
            let message = format!("{name} is still leaving: the fleet has not released it within 2 minutes");
            return Err(ApiError::new(ErrorCode::OutcomeUnknown, message).hint(
                "it leaves once a majority of the voters is reachable and its data has moved; see \
                 `longshore ring show` on another node",
            ));
        }
        let status = self.core.group.status();
        let new_leader = self.core.group.with_state(|s| leader_name(s, &status)).filter(|_| led);
        self.left.cancel();
        Ok(LeaveView {
            node: name,
            new_leader,
            unfinished: work.as_ref().map(|work| work.open.len() as u32),
            parts: work.as_ref().map(|work| part_views(&work.open)).unwrap_or_default(),
            staying: work.map(|work| staying_views(work.with_volumes())).unwrap_or_default(),
        })
    }
}

impl NodeApi {
    /// Waits while a node is silent but does not count as dead yet, as after it was switched off.
    pub(in crate::service) async fn until_alive_or_failed(&self, node: NodeId) {
        let since = Instant::now();
        while match self.core.peer_state(node) {
            PeerState::Alive => since.elapsed() < SUSPECT_WITHIN,
            PeerState::Suspect => since.elapsed() < FAILED_WITHIN,
            PeerState::Failed => false,
        } {
            Runtime::sleep(STATE_POLL).await;
        }
    }

    /// The work of a node. It includes the replaced containers of projects until they have stopped,
    /// which takes their hooks and their grace time.
    async fn remaining_work(&self, node: NodeId) -> Result<NodeWork, ApiError> {
        let points = &self.work.points;
        let found =
            self.router.work_in_a_drain(node, &|info, project| points.could_leave(info, project)).await;
        let mut work = found.map_err(operation_error)?;
        if !work.open.is_empty() || self.core.peer_state(node) != PeerState::Alive {
            return Ok(work);
        }
        // An engine that does not answer cannot stop containers, so the drain does not wait.
        let listed =
            Runtime::timeout(LISTING_TIMEOUT, self.work.engines.ask(node, EngineCall::Containers)).await;
        let Ok(Ok(EngineReply::Containers(listing))) = listed else { return Ok(work) };
        let (fleet, containers) = (self.core.fleet.to_string(), listing.items.into_iter());
        let is_own = |it: &Container| {
            it.labels.contains_key(PROJECT_LABEL) && Origin::made_by(&it.labels) == Some(node)
        };
        for container in containers.filter(|it| listing.last_seen.is_none() && it.state.is_up() && is_own(it))
        {
            let Some(origin) = Origin::of(&container.labels, &container.name, &fleet) else { continue };
            let verdicts = self.router.verdicts(origin.sub.operation.partition, node, vec![origin]).await;
            if verdicts.map_err(operation_error)?.contains(&Verdict::Remove) {
                work.open.push(OpenPart {
                    sub: origin.sub,
                    kind: "run",
                    subject: container.name,
                    is_running: true,
                });
            }
        }
        Ok(work)
    }

    /// Fails if the fleet would lose its quorum without `leaver`.
    fn check_spare(&self, leaver: NodeId) -> Result<(), ApiError> {
        let status = self.core.group.status();
        let candidates = self.core.candidates(&status);
        let Err(dead) = can_spare(&candidates, leaver) else { return Ok(()) };
        let name = self.core.group.with_state(|s| name_of(s, leaver));
        if dead.is_empty() {
            let message = format!("{name} is the last node of the fleet, and cannot be removed");
            return Err(ApiError::new(ErrorCode::Conflict, message).hint(
                "to end the fleet, run `longshore hand-back` in the folder of each project, and then stop \
                       the node; keep its state directory, which has the backups",
            ));
        }
        let dead: Vec<String> =
            self.core.group.with_state(|s| dead.iter().map(|id| name_of(s, *id)).collect());
        let dead = dead.join(", ");
        let message = format!("without {name} the fleet would lose its quorum: {dead} cannot be reached");
        Err(ApiError::new(ErrorCode::Conflict, message).hint(format!(
            "bring {dead} back, or remove nodes that will not return with `longshore node rm`"
        )))
    }

    /// Fails if data could be lost with `leaver`. Without a quorum, a group cannot copy its data to
    /// other nodes.
    fn check_data(&self, leaver: NodeId) -> Result<(), ApiError> {
        if self.core.group.with_state(|state| state.ring.is_none()) {
            return Ok(());
        }
        self.with_ring(|observed| {
            let stuck = observed.stuck_with(leaver);
            if stuck.is_empty() {
                return Ok(());
            }
            let name = name_of(observed.state, leaver);
            let missing: BTreeSet<&String> = stuck.iter().flat_map(|group| &group.stuck_without).collect();
            let missing: Vec<&str> = missing.into_iter().map(String::as_str).collect();
            let groups: Vec<&str> = stuck.iter().map(|group| group.group.as_str()).collect();
            let message = format!(
                "{name} has a replica of {}, which have no quorum: {} cannot be reached, and without \
                 {name} the data of these groups could be lost",
                list_names(&groups),
                list_names(&missing)
            );
            Err(ApiError::new(ErrorCode::Conflict, message).hint(format!(
                "bring {} back first; if that is not possible, see `longshore recover plan`",
                missing.join(" or ")
            )))
        })
    }

    /// Fails if the data of this node cannot start to move.
    fn check_drain(&self) -> Result<(), ApiError> {
        let (me, name) = (self.core.me, self.core.group.with_state(|s| name_of(s, self.core.me)));
        let held = self
            .core
            .group
            .with_state(|state| state.ring.as_ref().is_some_and(|ring| ring.is_paused() && ring.needs(me)));
        if !held {
            return Ok(());
        }
        let message = format!("the ring is paused, so the data of {name} cannot move to other nodes");
        Err(ApiError::new(ErrorCode::Conflict, message).hint("run `longshore ring resume` first"))
    }

    /// Fails if the other voters have no majority without `leaver`, which may be alive and stops at
    /// once.
    fn check_votes(&self, leaver: NodeId) -> Result<(), ApiError> {
        let voters: Vec<NodeId> = self.core.group.status().voters.iter().map(|voter| voter.node).collect();
        let is_there = |node: &NodeId| *node != leaver && self.core.peer_state(*node) == PeerState::Alive;
        if voters.iter().filter(|node| is_there(node)).count() * 2 > voters.len() {
            return Ok(());
        }
        let (name, missing) = self.core.group.with_state(|s| {
            let missing = voters.iter().filter(|node| **node != leaver && !is_there(node));
            (name_of(s, leaver), missing.map(|node| name_of(s, *node)).collect::<Vec<_>>().join(", "))
        });
        if voters == [leaver] {
            let message =
                format!("{name} has the only vote of the fleet; without it the fleet would lose its quorum");
            return Err(ApiError::new(ErrorCode::Conflict, message).hint(format!(
                "run `longshore node drain {name}` first: it gives the vote to another node"
            )));
        }
        let message = format!("without {name} the fleet would lose its quorum: {missing} cannot be reached");
        Err(ApiError::new(ErrorCode::Conflict, message).hint(format!("bring {missing} back first")))
    }

    /// What the fleet loses with a node. The number of open parts is unknown if a group does not
    /// answer in time.
    async fn loss(&self, id: NodeId) -> LossView {
        let work = Runtime::timeout(LISTING_TIMEOUT, self.router.work_of(id)).await.ok().and_then(Result::ok);
        let parts = work.as_ref().map(|work| work.open.len() as u32);
        let staying = work.map(|work| staying_views(work.with_volumes())).unwrap_or_default();
        let (groups, groups_waiting) =
            self.with_ring(|observed| Ok(observed.lost_with(id))).unwrap_or_default();
        LossView { groups, groups_waiting, parts, staying }
    }

    /// Waits until a drained node has no open work, or `patience` has passed. Returns its remaining
    /// work, or `None` if a group did not answer.
    async fn until_idle(&self, node: NodeId, patience: Duration) -> Option<NodeWork> {
        let give_up = Instant::now() + patience;
        let (mut empty, mut work) = (0, None);
        loop {
            let left = give_up - Instant::now();
            work = match Runtime::timeout(left.max(LISTING_TIMEOUT), self.remaining_work(node)).await {
                Ok(Ok(work)) => Some(work),
                Ok(Err(error)) => {
                    tracing::info!(error = error.message, "cannot list the open work of this node; retrying");
                    None
                }
                Err(_) => work,
            };
            let is_idle = work.as_ref().is_some_and(|work: &NodeWork| work.open.is_empty());
            empty = if is_idle { empty + 1 } else { 0 };
            if empty >= EMPTY_CHECKS || Instant::now() + CHECK_INTERVAL > give_up {
                return work;
            }
            Runtime::sleep(CHECK_INTERVAL).await;
        }
    }

    /// Hands over the recovery points that only this node has. Fails if some are left at `give_up`.
    async fn until_points_are_copied(&self, give_up: Instant) -> Result<(), ApiError> {
        while let Err(error) = self.check_points(self.core.me).await {
            if Instant::now() >= give_up {
                return Err(error.hint(
                    "give the copies more time with `longshore leave --deadline 1h`, or use --force and \
                     lose them",
                ));
            }
            if let Err(failure) = self.work.points.hand_over(self.core.me).await {
                tracing::info!(%failure, "cannot hand over recovery points; retrying");
            }
            Runtime::sleep(CHECK_INTERVAL).await;
        }
        Ok(())
    }

    /// Deletes this node's mirrors. Fails if one must stay, or is left at `give_up`.
    async fn until_copies_are_given_up(&self, give_up: Instant) -> Result<(), ApiError> {
        while let Err(failure) = self.work.points.give_up_copies().await {
            if !failure.may_pass || Instant::now() >= give_up {
                return Err(mirror_stays(failure.text));
            }
            Runtime::sleep(CHECK_INTERVAL).await;
        }
        Ok(())
    }

    /// Fails if this node still has the only copy of a needed image at `give_up`.
    async fn until_images_are_copied(&self, give_up: Instant) -> Result<(), ApiError> {
        while let Some(image) = self.work.projects.layers().only_here().pop() {
            if Instant::now() >= give_up {
                let message = format!("no other node has a copy of the image {image}");
                let hint =
                    "leave again when `longshore image ls` shows another holder, or give it up with --force";
                return Err(ApiError::new(ErrorCode::Conflict, message).hint(hint));
            }
            Runtime::sleep(CHECK_INTERVAL).await;
        }
        Ok(())
    }

    /// Resolves when this node has left, according to its own state or to a peer.
    async fn until_gone(&self) {
        let mut seen = 0;
        loop {
            let standing = self.core.group.with_state(|s| s.membership.get(self.core.me).map(|n| n.standing));
            if matches!(standing, Some(MemberStatus::Left | MemberStatus::Removed)) {
                return;
            }
            tokio::select! {
                biased;
                () = self.core.removed.cancelled() => return,
                version = self.core.group.changed(seen) => seen = version,
            }
        }
    }
}

fn mirror_stays(why: String) -> ApiError {
    ApiError::new(ErrorCode::Conflict, why).hint(
        "`longshore status` says what the project needs; with --force, the fleet loses the copy, and its files stay \
         on this host",
    )
}

fn check_dead(state: PeerState, name: &str) -> Result<(), ApiError> {
    let (message, hint) = match state {
        PeerState::Failed => return Ok(()),
        PeerState::Suspect => (
            format!("node {name} does not respond, but does not count as dead yet"),
            "try again in a few seconds".to_owned(),
        ),
        PeerState::Alive => (
            format!("node {name} is alive"),
            format!("run `longshore leave` on {name}, or remove it anyway with --force"),
        ),
    };
    Err(ApiError::new(ErrorCode::Conflict, message).hint(hint))
}

/// Most parts that a reply lists.
const PARTS_NAMED_MAX: usize = 100;

fn part_views(open: &[OpenPart]) -> Vec<OpenPartView> {
    let view = |part: &OpenPart| OpenPartView {
        operation: part.sub.operation.to_string(),
        index: part.sub.index,
        kind: part.kind.to_owned(),
        subject: part.subject.clone(),
        state: if part.is_running { SubOperationState::Running } else { SubOperationState::Assigned },
    };
    open.iter().take(PARTS_NAMED_MAX).map(view).collect()
}
