//! Runs on the leader of each group: moves open parts from nodes that cannot do them, and replaces
//! copies that are down.
//!
//! Level-triggered, like the dispatcher. How long a node has been silent is only the view of this
//! node, and no proof. So only this work moves: work that may run twice, work without a lease (the
//! log checks that again), and copies of runs, of which a node removes its own when it no longer
//! counts. A copy with a named volume stays on its node and waits for it: elsewhere it would start
//! with an empty volume.
//! Must never: change an operation except through the group's log, or move work that names its node
//! or has a volume there.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use longshore_core::detector::PeerState;
use longshore_core::machine::LogTime;
use longshore_core::membership::NodeRecord;
use longshore_core::{FormatLevel, GroupId, Instant, NodeId, Runtime};
use longshore_model::authorization::authorize;
use longshore_model::control::ControlState;
use longshore_model::messages::part_reason;
use longshore_model::operations::placement::{Candidate, Ineligible, PlacementConstraints, eligible, lot};
use longshore_model::operations::{
    CopyId, CopyState, Kept, Move, OperationId, OperationKind, Operations, Origin, Part, Replaced, Requester,
    RunSpec, Strategy, SubState, Submission, Upkeep,
};
use longshore_model::projects::HostState;
use longshore_raft::transport::TransportRef;
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use super::candidates::{candidate, images_of, open_parts, unable};
use super::offers::Offers;
use super::pools::Pool;
use super::proposals::{PendingProposals, propose};
use crate::containers::engines::{EXPECTED_INTERVAL, ExpectedContainers};
use crate::core::Core;
use crate::core::policy::ActivePolicy;
use crate::fleet::presence::thresholds::RUNS_MOVE_AFTER;
use crate::fleet::presence::{NodeOutage, Presence};
use crate::fleet::ring::{PartitionReplica, PartitionRouter, Replicas};
use crate::host::load::ImageNameHash;

/// Interval of the passes.
const PASS_INTERVAL: Duration = Duration::from_millis(500);
/// Most moves in one command, and most replacements in one pass. The next pass continues.
const MOVES_MAX: usize = 256;
const REPAIRS_MAX: usize = 32;

/// The loop in which a group's leader moves work away from nodes that cannot do it. One per node.
pub(crate) struct Rescheduler {
    core: Arc<Core>,
    replicas: Arc<Replicas>,
    router: PartitionRouter,
    offers: Arc<Offers>,
    presence: Arc<Presence>,
    expected: Arc<ExpectedContainers>,
    transport: TransportRef,
    /// Groups with a proposal under way.
    proposing: Arc<Mutex<BTreeSet<GroupId>>>,
    next_expected: Instant,
}

/// What the policy says about runs.
struct RunPolicy {
    /// Their containers must not be replaced, because the policy denies their image now.
    blocked: BTreeSet<OperationId>,
    /// `None`: this node cannot read it, and then blocks all runs.
    policy: Option<Arc<ActivePolicy>>,
}

impl Rescheduler {
    pub(crate) fn new(
        core: Arc<Core>,
        replicas: Arc<Replicas>,
        offers: Arc<Offers>,
        presence: Arc<Presence>,
        expected: Arc<ExpectedContainers>,
        transport: TransportRef,
    ) -> Self {
        let router = PartitionRouter::new(Arc::clone(&core), Arc::clone(&replicas));
        let (proposing, next_expected) = (Arc::default(), Instant::now());
        Self { core, replicas, router, offers, presence, expected, transport, proposing, next_expected }
    }

    pub(crate) async fn run(mut self, stop: CancellationToken) {
        loop {
            tokio::select! {
                biased;
                () = stop.cancelled() => return,
                () = Runtime::sleep(PASS_INTERVAL) => {}
            }
            let outages = self.presence.outages(RUNS_MOVE_AFTER);
            let is_expected_due = Instant::now() >= self.next_expected;
            if is_expected_due {
                self.next_expected = Instant::now() + EXPECTED_INTERVAL;
            }
            // The groups decide in the same pass, so the work from one counts for the next.
            let mut open = None;
            for (group, replica) in self.replicas.led() {
                if is_expected_due {
                    self.send_expected(&replica);
                }
                self.handle_group(group, &replica, &outages, &mut open);
            }
        }
    }

    /// Tells nodes which copies they should have, so that they notice missing ones.
    fn send_expected(&self, replica: &PartitionReplica) {
        let mut by_node: BTreeMap<NodeId, Vec<Origin>> = BTreeMap::new();
        replica.with_state(|machine| {
            for kept in machine.operations().kept().filter(|kept| !kept.stopped) {
                for (copy, state) in kept.copies.iter().enumerate() {
                    if let Some(previous) = state.previous {
                        by_node.entry(previous.node).or_default();
                    }
                    if let CopyState::Up { token, .. } = state.state {
                        let kept = Some(CopyId { run: kept.run, copy: copy as u32 });
                        by_node.entry(state.node).or_default().push(Origin { sub: state.part, token, kept });
                    }
                }
            }
        });
        for (node, copies) in by_node {
            if self.core.is_alive(node) {
                self.expected.tell(&self.transport, self.core.me, node, copies);
            }
        }
    }

    fn handle_group(
        &self,
        group: GroupId,
        replica: &PartitionReplica,
        outages: &BTreeMap<NodeId, NodeOutage>,
        open: &mut Option<BTreeMap<NodeId, u32>>,
    ) {
        if self.proposing.lock().contains(&group) {
            return;
        }
        let now = replica.log_time();
        // Most passes find nothing, and need no further data.
        let has_work = replica.with_state(|machine| has_work(machine.operations(), outages, now));
        if !has_work || !self.core.hears_a_majority(&replica.status()) {
            return;
        }
        let open = open.get_or_insert_with(|| open_parts(&self.core, &self.replicas));
        let policy = self.policy_for(replica);
        let mut todo = replica.with_state(|machine| {
            let operations = machine.operations();
            self.core.group.with_state(|state| self.todo(operations, state, outages, open, &policy, now))
        });
        if self.core.formats.agreed() < FormatLevel::V0_5 {
            todo.given_up.clear();
        }
        if todo.moves.is_empty() && todo.repairs.is_empty() && todo.given_up.is_empty() {
            return;
        }
        self.proposing.lock().insert(group);
        let (proposing, router, offers) =
            (Arc::clone(&self.proposing), self.router.clone(), Arc::clone(&self.offers));
        let transport = Arc::clone(&self.transport);
        Runtime::run_task("reschedule work", async move {
            propose(&router, &offers, &transport, todo).await;
            proposing.lock().remove(&group);
        });
    }

    /// What the policy says about the runs of a group. Read before the states are locked.
    fn policy_for(&self, replica: &PartitionReplica) -> RunPolicy {
        let is_blocked = |kept: &&Kept| self.core.blocks(&kept.spec.container.image).is_some();
        let blocked = replica.with_state(|machine| {
            machine.operations().kept().filter(is_blocked).map(|kept| kept.run).collect()
        });
        RunPolicy { blocked, policy: self.core.policy().ok() }
    }

    fn todo(
        &self,
        operations: &Operations,
        state: &ControlState,
        outages: &BTreeMap<NodeId, NodeOutage>,
        open: &mut BTreeMap<NodeId, u32>,
        policy: &RunPolicy,
        now: LogTime,
    ) -> PendingProposals {
        let mut todo = PendingProposals::default();
        let mut moves = 0;
        for (key, sub) in operations.open_subs() {
            let operation = operations.get(key.operation).expect("its part is open");
            let may_go = sub.why.is_some() && operation.kind.may_move() && !operation.stays(sub);
            let goes = match (outages.get(&sub.node), &sub.state) {
                (None, _) => false,
                (Some(_), SubState::Assigned { .. }) => true,
                // A node that is being drained finishes what it runs.
                (Some(NodeOutage::Leaves | NodeOutage::EngineLost | NodeOutage::Engineless), _) => false,
                (Some(_), _) => sub.is_free(operation.kind.may_run_twice(), now),
            };
            // Every node was to do it, and nobody asked for this one.
            let is_for_all =
                sub.why.is_none() && operation.places.on.is_empty() && operation.kind.may_run_twice();
            if is_for_all && self.presence.is_given_up(sub.node) && sub.is_free(false, now) {
                todo.given_up.entry(key.operation.partition).or_default().push(key);
                continue;
            }
            if !may_go || !goes || moves >= MOVES_MAX {
                continue;
            }
            let same = operation.subs.iter().filter(|other| other.work == sub.work).map(|other| other.node);
            let taken: BTreeSet<NodeId> = same.collect();
            let images = images_of(&operation.kind);
            // Only the image of the part that moves counts.
            let images = images.get(sub.work as usize).or(images.first()).map(std::slice::from_ref);
            let fits = |node: &NodeRecord| !taken.contains(&node.id);
            let images = images.unwrap_or_default();
            let candidates = self.candidates(state, &operation.places, outages, open, images, fits);
            let Ok(able) = eligible(&candidates, &operation.places.requirements) else { continue };
            let of = lot(&[key.operation.to_string().as_bytes(), &key.index.to_le_bytes()]);
            let Ok(chosen) = able.drawn_by(of).choose(1) else { continue };
            let (to, why) = chosen.into_iter().next().expect("one was asked for");
            let why = part_reason::moved(name(state, sub.node), &why);
            *open.entry(to).or_default() += 1;
            moves += 1;
            let of = todo.moves.entry(key.operation.partition).or_default();
            of.push((Move { sub: key, from: sub.node, to, why }, Pool::of(&operation.kind)));
        }
        for kept in operations.kept().filter(|kept| !policy.blocked.contains(&kept.run)) {
            // Later copies must know where this pass puts the earlier ones.
            let mut kept = Cow::Borrowed(kept);
            for copy in 0..kept.copies.len() {
                if todo.repairs.len() >= REPAIRS_MAX
                    || !needs_replacement(operations, &kept, copy, outages, now)
                {
                    continue;
                }
                let target = if operations.copy_stays(&kept, copy) {
                    Some(self.stay_target(&kept, copy))
                } else {
                    self.move_target(operations, (&kept, copy), state, outages, open)
                };
                let node = match &target {
                    Some(target) => target.node,
                    None if kept.copies[copy].is_placed() => continue,
                    // Hundreds may follow, for which there is no node either.
                    None => break,
                };
                *open.entry(node).or_default() += 1;
                todo.repairs.extend(target.map(|it| self.repair(&kept, copy as u32, it, state, policy)));
                let planned = &mut kept.to_mut().copies[copy];
                (planned.node, planned.state) = (node, CopyState::Starting);
            }
        }
        todo
    }

    /// Nodes that could take some work, including those that cannot take it at present, with the
    /// reason.
    fn candidates(
        &self,
        state: &ControlState,
        places: &PlacementConstraints,
        outages: &BTreeMap<NodeId, NodeOutage>,
        open: &BTreeMap<NodeId, u32>,
        images: &[ImageNameHash],
        fits: impl Fn(&NodeRecord) -> bool,
    ) -> Vec<Candidate> {
        let members = state.membership.members();
        let fitting =
            members.filter(|node| (places.on.is_empty() || places.on.contains(&node.id)) && fits(node));
        let candidate = |node: &NodeRecord| {
            let peer = self.core.peer_state(node.id);
            let unable = match outages.get(&node.id) {
                Some(_) => Some(Ineligible::Away("is unavailable".to_owned())),
                None if peer == PeerState::Suspect => Some(Ineligible::Away("does not respond".to_owned())),
                None => unable(peer, node, false),
            };
            Candidate { unable, ..candidate(&self.core, node, open, images) }
        };
        fitting.map(candidate).collect()
    }

    /// The target of a copy that stays where its volumes are. The new operation records this for
    /// the next leader.
    fn stay_target(&self, kept: &Kept, copy: usize) -> ReplacementTarget {
        let node = kept.copies[copy].node;
        let places = PlacementConstraints { on: vec![node], ..kept.places.clone() };
        ReplacementTarget { node, why: format!("it has volume {}", kept.volumes().join(", ")), places }
    }

    /// The target of a copy that may go to another node.
    fn move_target(
        &self,
        operations: &Operations,
        (kept, copy): (&Kept, usize),
        state: &ControlState,
        outages: &BTreeMap<NodeId, NodeOutage>,
        open: &BTreeMap<NodeId, u32>,
    ) -> Option<ReplacementTarget> {
        let image = [ImageNameHash::of(&kept.spec.container.image)];
        let members = self.candidates(state, &kept.places, outages, open, &image, |_| true);
        let chosen = operations
            .replacement((kept, copy), members, |node| outages.get(&node) == Some(&NodeOutage::Gone));
        let log = |error: &_| tracing::debug!(run = %kept.run, copy, %error, "no node can replace a copy");
        let chosen = chosen.inspect_err(log).ok()?;
        Some(ReplacementTarget {
            node: chosen.node,
            why: chosen.why.unwrap_or_default(),
            places: kept.places.clone(),
        })
    }

    /// The operation that replaces a copy.
    fn repair(
        &self,
        kept: &Kept,
        copy: u32,
        target: ReplacementTarget,
        state: &ControlState,
        policy: &RunPolicy,
    ) -> (Submission, Replaced) {
        let old = &kept.copies[copy as usize];
        let cause = match &old.state {
            CopyState::Down { why, .. } => why.clone(),
            _ if kept.ails_again(copy as usize) => "its health check failed again".to_owned(),
            _ => format!("{} is unavailable", name(state, old.node)),
        };
        let why = match old.is_placed() {
            true => part_reason::replaces_copy(copy + 1, &cause, &target.why),
            false => part_reason::adds_copy(copy + 1, &target.why),
        };
        let of = CopyId { run: kept.run, copy };
        let spec = RunSpec {
            container: kept.spec.container.clone(),
            name: Some(kept.spec.container_name(kept.run, copy)),
            copies: 1,
            upkeep: Upkeep::Replaces(of),
        };
        let kind = OperationKind::Run(Box::new(spec));
        // If no copy has got as far as the registry, the image still has no digest.
        let pins =
            policy.policy.as_ref().map_or_else(Vec::new, |policy| authorize(&policy.rules, &kind).pins);
        let submission = Submission {
            session: kept.session.clone(),
            kind,
            strategy: Strategy::Distributed,
            places: target.places,
            parts: vec![Part { node: target.node, work: 0, why: Some(why) }],
            left_out: Vec::new(),
            timeout_ms: kept.timeout_ms,
            submitted_by: match self.core.formats.agreed() >= FormatLevel::V0_5 {
                true => Requester::fleet_with(self.core.me, pins),
                false => self.core.me.into(),
            },
            unix_ms: Runtime::unix_time_ms(),
            retry_of: old.is_placed().then_some(old.part.operation),
            asked: *blake3::hash(format!("replace {} copy {copy}", kept.run).as_bytes()).as_bytes(),
            key: None,
        };
        (submission, Replaced { copy: of, part: old.part })
    }
}

/// Where a copy is replaced.
struct ReplacementTarget {
    node: NodeId,
    why: String,
    /// Where the operation may place the copy, until the copy is created.
    places: PlacementConstraints,
}

fn needs_replacement(
    operations: &Operations,
    kept: &Kept,
    copy: usize,
    outages: &BTreeMap<NodeId, NodeOutage>,
    now: LogTime,
) -> bool {
    let host = outages.get(&kept.copies[copy].node).map_or(HostState::Ready, |outage| outage.host_state());
    operations.needs_replacement(kept, copy, host, now)
}

/// Whether a group has anything to move or replace. Most passes find nothing.
fn has_work(operations: &Operations, outages: &BTreeMap<NodeId, NodeOutage>, now: LogTime) -> bool {
    (!outages.is_empty() && operations.open_subs().any(|(_, sub)| outages.contains_key(&sub.node)))
        || operations.kept().any(|kept| {
            (0..kept.copies.len()).any(|copy| needs_replacement(operations, kept, copy, outages, now))
        })
}

fn name(state: &ControlState, node: NodeId) -> String {
    state.membership.get(node).map_or_else(|| node.to_string(), |n| n.profile.name.clone())
}

#[cfg(test)]
#[path = "rescheduler_tests.rs"]
mod tests;
