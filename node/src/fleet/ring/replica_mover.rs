//! Carries out the changes of the groups that this node leads, one at a time in each group.
//!
//! Steps of a change:
//!
//! 1. The added replicas become learners and catch up.
//! 2. One joint change gives them votes and takes those of the removed replicas.
//! 3. The removed replicas are dropped from the group.
//! 4. The control group records that the change is finished, and the group records its new epoch.
//!
//! Each pass takes the first missing step, so the next leader continues from there. A change that
//! has become useless is abandoned: first in the group's own log, so that no later leader gives a
//! vote to a replica that is being destroyed, then in the ring's record.
//!
//! Invariant: voters change only to the members that the record's change leads to, and never
//! according to a record that is older than the group's epoch.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use longshore_core::backoff::next_pause;
use longshore_core::machine::{GroupError, GroupStatus, Member};
use longshore_core::membership::MemberStatus;
use longshore_core::ring::{Change, ChangeId};
use longshore_core::{GroupId, NodeId, ReplicaId, Runtime};
use longshore_model::control::{Command, Reply, RingCommand};
use longshore_model::partition;
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use super::{PartitionReplica, Replicas};
use crate::core::Core;

/// Interval of the checks while any change is under way: leadership may have moved to this node.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// Pause after a failed step.
const RETRY_PAUSE: Duration = Duration::from_millis(500);
/// How long a pass waits for learners before it reads the record again.
const CATCH_UP_WAIT: Duration = Duration::from_secs(1);
/// Pauses between two checks of the learners' progress, which nothing announces. They grow from the
/// first to the second, so that small copies are noticed at once.
const CATCH_UP_POLL_MIN: Duration = Duration::from_millis(10);
const CATCH_UP_POLL_MAX: Duration = Duration::from_millis(250);
/// Log entries that a learner may lag behind and still get a vote.
const CAUGHT_UP_ENTRIES: u64 = 64;

/// The loop that adds and removes replicas of the groups that this node leads. One per node.
pub(crate) struct ReplicaMover {
    core: Arc<Core>,
    replicas: Arc<Replicas>,
    /// Groups on which a task of this node is working.
    busy: Mutex<BTreeSet<GroupId>>,
}

/// What the ring's record says about a group.
#[derive(Debug, Clone)]
struct DesiredMembership {
    epoch: u64,
    change: Option<Change>,
    /// The voters after the change, or the present ones if there is no change.
    members: BTreeMap<ReplicaId, NodeId>,
    /// The change has become useless: the target has changed, an added node is no longer in the
    /// fleet, or it cannot use its replica.
    outdated: bool,
}

/// The first missing step.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Step {
    AddLearner(Member),
    /// Wait until these hold almost all of the log.
    CatchUp(BTreeSet<ReplicaId>),
    ChangeVoters(BTreeSet<ReplicaId>),
    DropLearner(ReplicaId),
    /// Record in the group's log that the change must not continue.
    Forbid(ChangeId),
    Finish(ChangeId, BTreeSet<ReplicaId>),
    Abandon(ChangeId),
    /// Record in the group's log which epoch the ring's record has for it.
    TellEpoch(u64),
}

impl ReplicaMover {
    pub(crate) fn new(core: Arc<Core>, replicas: Arc<Replicas>) -> Arc<Self> {
        Arc::new(Self { core, replicas, busy: Mutex::default() })
    }

    pub(crate) async fn run(self: Arc<Self>, stop: CancellationToken) {
        let mut seen = 0;
        loop {
            let unfinished = self.start_work(&stop);
            // Without any change under way, an idle node wakes only when the control group's state
            // changes.
            let pause = if unfinished { CHECK_INTERVAL } else { Duration::from_secs(3600) };
            tokio::select! {
                biased;
                () = stop.cancelled() => return,
                version = self.core.group.changed(seen) => seen = version,
                () = self.replicas.changed.notified() => {}
                () = Runtime::sleep(pause) => {}
            }
        }
    }

    /// Starts a task for each group that this node leads and that differs from the record. Returns
    /// whether any group of the ring has a change under way.
    fn start_work(self: &Arc<Self>, stop: &CancellationToken) -> bool {
        let unfinished: Vec<(GroupId, u64)> = self.core.group.with_state(|state| {
            let ring = state.ring.iter();
            let placements = ring.flat_map(|ring| ring.placements());
            placements.filter(|(_, p)| p.change.is_some()).map(|(group, p)| (group, p.epoch)).collect()
        });
        let mut todo: BTreeSet<GroupId> = unfinished.iter().map(|(group, _)| *group).collect();
        let any = !todo.is_empty();
        todo.extend(self.outdated_epochs());
        for group in todo {
            let Some(replica) = self.replicas.get(group).filter(|replica| replica.is_leader()) else {
                continue;
            };
            if self.busy.lock().insert(group) {
                let (this, stop) = (Arc::clone(self), stop.clone());
                Runtime::run_task("change of a group", async move {
                    tokio::select! {
                        biased;
                        () = stop.cancelled() => {}
                        () = this.carry_out(group, replica) => {}
                    }
                    this.busy.lock().remove(&group);
                });
            }
        }
        any
    }

    /// Groups with a replica here whose log has an older epoch than the ring's record.
    fn outdated_epochs(&self) -> Vec<GroupId> {
        let open = self.replicas.all();
        let behind = self.core.group.with_state(|state| {
            let Some(ring) = &state.ring else { return Vec::new() };
            let record = |group: GroupId| ring.placement(group).map_or(0, |p| p.epoch);
            open.into_iter().map(|(group, replica)| (group, record(group), replica)).collect()
        });
        let outdated_epochs =
            behind.into_iter().filter(|(_, epoch, replica)| replica.with_state(|m| m.epoch() < *epoch));
        outdated_epochs.map(|(group, _, _)| group).collect()
    }

    /// Takes steps until none is missing, or this node no longer leads the group.
    async fn carry_out(&self, group: GroupId, replica: PartitionReplica) {
        while replica.is_leader() {
            let Some(step) = self.next_step(group, &replica).await else { return };
            match &step {
                Step::Finish(..) | Step::Abandon(_) => {
                    tracing::info!(%group, ?step, "ended a change of a group")
                }
                step => tracing::debug!(%group, ?step, "taking a step of a change"),
            }
            if let Err(error) = self.take(group, &replica, &step).await {
                tracing::info!(%group, ?step, %error, "a step of a change failed; retrying");
                Runtime::sleep(RETRY_PAUSE).await;
            }
        }
    }

    fn desired(&self, group: GroupId) -> Option<DesiredMembership> {
        self.core.group.with_state(|state| {
            let ring = state.ring.as_ref()?;
            let placement = ring.placement(group)?;
            let gone = |node: &NodeId| {
                !state.membership.get(*node).is_some_and(|record| record.standing == MemberStatus::Active)
            };
            let is_useless = placement.change.as_ref().is_some_and(|change| change.added.values().any(gone));
            Some(DesiredMembership {
                epoch: placement.epoch,
                change: placement.change.clone(),
                members: placement.members_after(),
                outdated: is_useless || ring.is_outdated(group),
            })
        })
    }

    async fn next_step(&self, group: GroupId, replica: &PartitionReplica) -> Option<Step> {
        // Confirms that this node still leads, and applies what earlier leaders have recorded.
        replica.read_barrier().await.ok()?;
        let desired = self.desired(group)?;
        let (forbidden, epoch) = replica.with_state(|machine| (machine.forbidden(), machine.epoch()));
        plan_step(&replica.status(), &desired, forbidden, epoch)
    }

    async fn take(&self, group: GroupId, replica: &PartitionReplica, step: &Step) -> Result<(), GroupError> {
        match step {
            Step::AddLearner(member) => replica.add_learner(*member).await,
            Step::CatchUp(learners) => {
                let _looked = Runtime::timeout(CATCH_UP_WAIT, until_caught_up(replica, learners)).await;
                Ok(())
            }
            Step::ChangeVoters(voters) => replica.change_voters(voters.clone()).await,
            Step::DropLearner(learner) => replica.remove_learner(*learner).await,
            Step::Forbid(change) => {
                replica.propose(partition::Command::Forbid { change: *change }).await.map(drop)
            }
            Step::TellEpoch(epoch) => {
                replica.propose(partition::Command::SetEpoch { epoch: *epoch }).await.map(drop)
            }
            Step::Finish(change, members) => {
                let (change, members) = (*change, members.clone());
                self.propose(RingCommand::Finish { group, change, members }).await
            }
            Step::Abandon(change) => self.propose(RingCommand::Abandon { group, change: *change }).await,
        }
    }

    /// Proposes to the control group. A refusal is no error: another node has proposed the same, or
    /// the record has changed.
    async fn propose(&self, command: RingCommand) -> Result<(), GroupError> {
        if let Reply::Refused(refusal) = self.core.group.propose(Command::Ring(command)).await? {
            tracing::info!(%refusal, "the control group refused an outdated ring command");
        }
        // Wait until the local state shows the command, or the same step would be taken again.
        self.core.group.read_barrier().await.map(drop)
    }
}

async fn until_caught_up(replica: &PartitionReplica, learners: &BTreeSet<ReplicaId>) {
    let mut pause = CATCH_UP_POLL_MIN;
    while !learners.iter().all(|learner| is_caught_up(&replica.status(), *learner)) {
        Runtime::sleep(pause).await;
        pause = next_pause(pause, CATCH_UP_POLL_MAX);
    }
}

fn is_caught_up(status: &GroupStatus, replica: ReplicaId) -> bool {
    let matched = status.matched.iter().find(|(known, _)| *known == replica).and_then(|(_, index)| *index);
    matched.is_some_and(|index| index + CAUGHT_UP_ENTRIES >= status.last_log.unwrap_or(0))
}

/// The first missing step. Pure. `None` if the group's log has a later epoch than this node's
/// record: its change may have been undone long ago. `forbidden`: the last change that must not
/// continue, according to the group's log. `epoch`: the epoch in the group's log.
fn plan_step(
    status: &GroupStatus,
    desired: &DesiredMembership,
    forbidden: ChangeId,
    epoch: u64,
) -> Option<Step> {
    if epoch > desired.epoch {
        return None;
    }
    let voters: BTreeSet<ReplicaId> = status.voters.iter().map(|m| m.replica).collect();
    let members: BTreeSet<ReplicaId> = desired.members.keys().copied().collect();
    let in_group =
        |replica: ReplicaId| status.voters.iter().chain(&status.learners).any(|m| m.replica == replica);
    let Some(change) = &desired.change else {
        let stray = status.learners.iter().find(|m| !members.contains(&m.replica));
        return match stray {
            Some(stray) => Some(Step::DropLearner(stray.replica)),
            None => (epoch < desired.epoch).then_some(Step::TellEpoch(desired.epoch)),
        };
    };
    let has_vote = change.added.keys().any(|added| voters.contains(added));
    if change.id <= forbidden {
        if has_vote {
            // The voters were already changing when the group's log forbade the change. Change them
            // back.
            let added = |replica: &ReplicaId| change.added.contains_key(replica);
            let before = members.into_iter().filter(|replica| !added(replica));
            return Some(Step::ChangeVoters(before.chain(change.removed.keys().copied()).collect()));
        }
        let added = status.learners.iter().find(|m| change.added.contains_key(&m.replica));
        return Some(added.map_or(Step::Abandon(change.id), |learner| Step::DropLearner(learner.replica)));
    }
    if desired.outdated && !has_vote && !change.added.is_empty() {
        return Some(Step::Forbid(change.id));
    }
    if let Some((replica, node)) = change.added.iter().find(|(replica, _)| !in_group(**replica)) {
        return Some(Step::AddLearner(Member { replica: *replica, node: *node }));
    }
    if voters == members && !status.joint {
        let stray = status.learners.iter().find(|m| !members.contains(&m.replica));
        return Some(match stray {
            Some(stray) => Step::DropLearner(stray.replica),
            None => Step::Finish(change.id, members),
        });
    }
    let behind =
        change.added.keys().filter(|added| !voters.contains(added) && !is_caught_up(status, **added));
    let behind: BTreeSet<ReplicaId> = behind.copied().collect();
    Some(if behind.is_empty() { Step::ChangeVoters(members) } else { Step::CatchUp(behind) })
}

#[cfg(test)]
mod tests {
    use longshore_core::machine::Role;

    use super::*;

    fn member(id: u64) -> Member {
        Member { replica: ReplicaId(id), node: NodeId(id) }
    }

    fn ids(ids: &[u64]) -> BTreeSet<ReplicaId> {
        ids.iter().map(|id| ReplicaId(*id)).collect()
    }

    fn map(ids: &[u64]) -> BTreeMap<ReplicaId, NodeId> {
        ids.iter().map(|id| (ReplicaId(*id), NodeId(*id))).collect()
    }

    fn status(voters: &[u64], learners: &[u64], matched: &[u64]) -> GroupStatus {
        GroupStatus {
            group: GroupId(1),
            replica: ReplicaId(1),
            role: Role::Leader,
            term: 1,
            leader: Some(member(1)),
            last_log: Some(1000),
            committed: Some(1000),
            applied: Some(1000),
            snapshot: None,
            purged: None,
            voters: voters.iter().map(|id| member(*id)).collect(),
            learners: learners.iter().map(|id| member(*id)).collect(),
            joint: false,
            matched: matched.iter().map(|id| (ReplicaId(*id), Some(1000))).collect(),
            quorum_ack_ms: None,
            fatal: None,
        }
    }

    /// A change from the members `from`.
    fn desired(from: &[u64], added: &[u64], removed: &[u64]) -> DesiredMembership {
        let change = Change { id: ChangeId(7), added: map(added), removed: map(removed), spoiled: false };
        let mut members = map(from);
        members.retain(|replica, _| !change.removed.contains_key(replica));
        members.extend(&change.added);
        DesiredMembership { epoch: 3, change: Some(change), members, outdated: false }
    }

    fn step(status: &GroupStatus, desired: &DesiredMembership) -> Option<Step> {
        plan_step(status, desired, ChangeId(6), 3)
    }

    #[test]
    fn a_group_grows_in_one_joint_change() {
        let desired = desired(&[1], &[2, 3], &[]);
        assert_eq!(step(&status(&[1], &[], &[]), &desired), Some(Step::AddLearner(member(2))));
        assert_eq!(step(&status(&[1], &[2], &[2]), &desired), Some(Step::AddLearner(member(3))));
        assert_eq!(step(&status(&[1], &[2, 3], &[2]), &desired), Some(Step::CatchUp(ids(&[3]))));
        assert_eq!(
            step(&status(&[1], &[2, 3], &[2, 3]), &desired),
            Some(Step::ChangeVoters(ids(&[1, 2, 3])))
        );
        // A leader died in the middle. The union of both sets is not the result.
        let joint = GroupStatus { joint: true, ..status(&[1, 2, 3], &[], &[2, 3]) };
        assert_eq!(step(&joint, &desired), Some(Step::ChangeVoters(ids(&[1, 2, 3]))));
        assert_eq!(
            step(&status(&[1, 2, 3], &[], &[2, 3]), &desired),
            Some(Step::Finish(ChangeId(7), ids(&[1, 2, 3])))
        );
    }

    #[test]
    fn a_replica_is_replaced_and_the_old_one_dropped() {
        let desired = desired(&[1, 2, 3], &[4], &[3]);
        assert_eq!(step(&status(&[1, 2, 3], &[], &[]), &desired), Some(Step::AddLearner(member(4))));
        assert_eq!(
            step(&status(&[1, 2, 3], &[4], &[4]), &desired),
            Some(Step::ChangeVoters(ids(&[1, 2, 4])))
        );
        assert_eq!(step(&status(&[1, 2, 4], &[3], &[4]), &desired), Some(Step::DropLearner(ReplicaId(3))));
        assert_eq!(
            step(&status(&[1, 2, 4], &[], &[4]), &desired),
            Some(Step::Finish(ChangeId(7), ids(&[1, 2, 4])))
        );
    }

    #[test]
    fn useless_change_is_first_forbidden_in_the_groups_log() {
        let outdated = DesiredMembership { outdated: true, ..desired(&[1, 2, 3], &[4], &[3]) };
        let learning = status(&[1, 2, 3], &[4], &[]);
        assert_eq!(step(&learning, &outdated), Some(Step::Forbid(ChangeId(7))));
        let forbidden = |status: &GroupStatus| plan_step(status, &outdated, ChangeId(7), 3);
        assert_eq!(forbidden(&learning), Some(Step::DropLearner(ReplicaId(4))));
        assert_eq!(forbidden(&status(&[1, 2, 3], &[], &[])), Some(Step::Abandon(ChangeId(7))));
        // Once the added replica has a vote, the change continues, unless the group's log forbids
        // it.
        let joint = GroupStatus { joint: true, ..status(&[1, 2, 3, 4], &[], &[4]) };
        assert_eq!(step(&joint, &outdated), Some(Step::ChangeVoters(ids(&[1, 2, 4]))));
        assert_eq!(forbidden(&joint), Some(Step::ChangeVoters(ids(&[1, 2, 3]))));
    }

    /// The leader's node was cut off, and its record still has an old change. Others have finished
    /// that change and made another one, and the replica that it would bring back is destroyed.
    #[test]
    fn outdated_record_changes_nothing() {
        let desired = desired(&[1, 2, 3], &[4], &[3]);
        for status in [status(&[1, 2, 5], &[], &[5]), status(&[1, 2, 5], &[4], &[4, 5])] {
            assert_eq!(plan_step(&status, &desired, ChangeId(6), 4), None);
            assert_eq!(
                plan_step(&status, &DesiredMembership { change: None, ..desired.clone() }, ChangeId(6), 4),
                None
            );
        }
    }

    #[test]
    fn new_epoch_is_recorded_once() {
        let still = DesiredMembership { change: None, ..desired(&[1, 2, 3], &[], &[]) };
        let status = status(&[1, 2, 3], &[], &[]);
        assert_eq!(plan_step(&status, &still, ChangeId(0), 2), Some(Step::TellEpoch(3)));
        assert_eq!(plan_step(&status, &still, ChangeId(0), 3), None);
    }
}
