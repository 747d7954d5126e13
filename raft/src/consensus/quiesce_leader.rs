//! What a leader does while it is awake: it quiesces its group when the group is idle, and keeps
//! silent when it has lost its quorum.
//!
//! Must never: quiesce while a living member lacks anything, while a request is in progress, or
//! without a majority.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use longshore_core::ids::NodeId;
use longshore_core::machine::{GroupStatus, Member, Role};
use longshore_core::{Instant, Runtime};

use super::core::Core;
use super::quiesce::QuiesceProposal;
use super::wire::{GroupBody, Reply};
use crate::transport::Lane;

/// How long members may take to agree. The leader sends no heartbeats meanwhile, so this must be
/// well below its lease.
const AGREE_TIMEOUT: Duration = Duration::from_secs(1);
/// How soon a silent leader notices that it has a quorum again.
const SILENCE_CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// The members to ask whether the group can quiesce, and those whose nodes are suspected.
#[derive(Debug, PartialEq, Eq)]
struct Plan {
    present: Vec<Member>,
    absent: Vec<Member>,
}

/// Whom a leader with this `status` asks before it quiesces its group. `None`: it must not quiesce.
fn plan(status: &GroupStatus, is_suspect: impl Fn(NodeId) -> bool) -> Option<Plan> {
    let settled = status.applied.is_some()
        && status.applied == status.last_log
        && status.applied == status.committed
        && status.role == Role::Leader;
    if !settled {
        return None;
    }
    let members = status.voters.iter().chain(&status.learners);
    let others = members.filter(|member| member.replica != status.replica).copied();
    let (absent, present): (Vec<Member>, Vec<Member>) = others.partition(|member| is_suspect(member.node));
    longshore_mutant::mutant!("quiesce-with-a-lagging-follower" => return Some(Plan { present, absent }));
    let holds = |m: &Member| status.matched.iter().any(|(r, at)| *r == m.replica && *at == status.applied);
    let votes = |m: &Member| m.replica == status.replica || present.contains(m);
    let agreeing = status.voters.iter().filter(|voter| votes(voter)).count();
    (present.iter().all(holds) && agreeing > status.voters.len() / 2).then_some(Plan { present, absent })
}

impl Core {
    /// Runs while the replica is awake and leads in `term`.
    pub(crate) async fn run_leader(self: &Arc<Self>, epoch: u64, term: u64) {
        let idle = self.idle_time();
        self.set_ticks(epoch, true);
        // Regains the lease before a request needs it.
        self.has_quorum().await;
        loop {
            let activity = self.quiescence.activity();
            if !self.still_leads_after(epoch, term, idle).await {
                return;
            }
            if self.has_lost_quorum() {
                self.keep_silent(epoch, term).await;
            } else if self.quiescence.activity() == activity
                && self.quiesce_group(epoch, term, activity).await
            {
                return;
            }
        }
    }

    /// How long the group must be without requests.
    fn idle_time(&self) -> Duration {
        longshore_mutant::mutant!("quiesce-with-a-lagging-follower" => return Duration::from_millis(10));
        self.quiescence.config.map_or(Duration::MAX, |config| config.idle)
    }

    /// Waits for `time`. Returns whether this replica still leads.
    async fn still_leads_after(&self, epoch: u64, term: u64, time: Duration) -> bool {
        let over = self.until(|| {
            self.is_stopped() || !self.quiescence.is_awake(epoch) || self.leading_term() != Some(term)
        });
        Runtime::timeout(time, over).await.is_err()
    }

    fn has_lost_quorum(&self) -> bool {
        let status = self.status();
        let lease_ms = self.timings.election_max_ms;
        status.voters.len() > 1 && status.quorum_ack_ms.is_none_or(|ms| ms >= lease_ms)
    }

    /// Gives followers that hear only this leader the chance to elect one that has a quorum, as
    /// openraft's `quorum_loss_probe_interval` would.
    ///
    /// A silent leader still sends entries. A follower that accepts them delays its election by
    /// seconds, so the leader resumes as soon as a quorum replies.
    async fn keep_silent(&self, epoch: u64, term: u64) {
        self.quiescence.set_silent(true);
        self.set_ticks(epoch, false);
        let end = Instant::now() + Duration::from_millis(2 * self.timings.election_max_ms);
        while Instant::now() < end && self.has_lost_quorum() {
            if !self.still_leads_after(epoch, term, SILENCE_CHECK_INTERVAL).await {
                break;
            }
        }
        self.quiescence.set_silent(false);
        self.set_ticks(epoch, true);
    }

    /// Returns whether the group is quiescent now.
    async fn quiesce_group(&self, epoch: u64, term: u64, activity: u64) -> bool {
        let Some(at) = self.state.applied.read().last else { return false };
        let status = self.status();
        let (vote, joint) =
            self.with_metrics(|m| (m.vote, m.membership_config.membership().get_joint_config().len() > 1));
        let plan = plan(&status, |node| self.router.is_suspect(node));
        let Some(plan) = plan.filter(|_| !joint && Some(at.index) == status.applied && status.term == term)
        else {
            return false;
        };
        // No heartbeats from here on: one that arrives after the following request would wake its
        // receiver.
        self.set_ticks(epoch, false);
        let body = GroupBody::Quiesce { vote: (&vote).into(), at: (&at).into() };
        let ask = |m: &Member| {
            self.route.ask((m.node, Some(m.replica)), Lane::Heartbeat, body.clone(), AGREE_TIMEOUT)
        };
        let answers = join_all(plan.present.iter().map(ask)).await;
        let agreed = answers.iter().all(|answer| matches!(answer, Ok(Reply::Quiesced(true))));
        let proposal = QuiesceProposal { epoch, term, activity, vote, at };
        let quiesced = agreed && self.try_quiesce(&proposal, &plan.present, plan.absent.clone());
        if quiesced {
            tracing::debug!(group = %self.group, term, at = at.index, absent = plan.absent.len(), "quiesced");
        } else {
            self.set_ticks(epoch, true);
        }
        quiesced
    }
}

#[cfg(test)]
mod tests {
    use longshore_core::ids::{GroupId, ReplicaId};

    use super::*;

    fn on(node: u64) -> Member {
        Member { replica: ReplicaId(node), node: NodeId(node) }
    }

    /// The leader is replica 1 of voters 1 to 3 with learner 4; all hold entry 9.
    fn status() -> GroupStatus {
        GroupStatus {
            group: GroupId(1),
            replica: ReplicaId(1),
            role: Role::Leader,
            term: 2,
            leader: Some(on(1)),
            last_log: Some(9),
            committed: Some(9),
            applied: Some(9),
            snapshot: None,
            purged: None,
            voters: vec![on(1), on(2), on(3)],
            learners: vec![on(4)],
            joint: false,
            matched: (1..=4).map(|r| (ReplicaId(r), Some(9))).collect(),
            quorum_ack_ms: Some(1),
            fatal: None,
        }
    }

    #[test]
    fn group_quiesces_only_when_living_members_hold_everything() {
        let all = Plan { present: vec![on(2), on(3), on(4)], absent: vec![] };
        assert_eq!(plan(&status(), |_| false), Some(all));
        let one_away = Plan { present: vec![on(2), on(4)], absent: vec![on(3)] };
        assert_eq!(plan(&status(), |node| node == NodeId(3)), Some(one_away));
        assert_eq!(plan(&status(), |node| node.0 == 2 || node.0 == 3), None, "no majority");

        type Change = fn(&mut GroupStatus);
        let refused: [(&str, Change); 6] = [
            ("not the leader", |s| s.role = Role::Follower),
            ("an entry that is not committed", |s| s.last_log = Some(10)),
            ("a commit that is not applied", |s| s.applied = Some(8)),
            ("nothing at all", |s| (s.last_log, s.committed, s.applied) = (None, None, None)),
            ("a follower that lags behind", |s| s.matched[2].1 = Some(8)),
            ("a learner with an unknown position", |s| s.matched.truncate(3)),
        ];
        for (what, change) in refused {
            let mut status = status();
            change(&mut status);
            assert_eq!(plan(&status, |_| false), None, "{what}");
        }
        let mut lagging = status();
        lagging.matched[2].1 = Some(8);
        assert!(plan(&lagging, |node| node == NodeId(3)).is_some(), "the lagging member is dead");
    }

    #[test]
    fn group_of_one_quiesces() {
        let mut alone = status();
        (alone.voters, alone.learners) = (vec![on(1)], vec![]);
        assert_eq!(plan(&alone, |_| false), Some(Plan { present: vec![], absent: vec![] }));
    }
}
