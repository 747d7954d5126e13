//! When a group wakes on its own: the node of a member has returned, or a replica was just opened.
//!
//! A reopened replica asks who leads before it campaigns. In a quiescent group nobody holds a
//! lease, so anybody who asks for votes gets them, and every restart would depose a healthy leader.
//! For the same reason, a replica that has not heard from its leader for long asks that leader
//! before it answers a pre-vote.
//!
//! Must never: wake more than `Router::wake_permits` groups of a node at a time. A group that wakes
//! for a client's request needs no permit, since the client is waiting.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::join_all;
use longshore_core::Runtime;
use longshore_core::ids::{NodeId, ReplicaId};
use longshore_core::machine::Member;

use super::core::{Core, jitter};
use super::estimate::TimeReport;
use super::reads::ReadIndex;
use super::wire::{GroupBody, Reply};
use crate::transport::Lane;

/// Groups that wake for the same reason do so within this many milliseconds, at random.
const SPREAD_MS: u64 = 100;
/// How long a waking group keeps others waiting.
const WAKE_TIME: Duration = Duration::from_millis(100);
/// How long a leader may take to prove its leadership. That need only be longer than a round trip
/// to a quorum: a dead node is suspected sooner, which cancels requests to it.
const PROOF_TIMEOUT: Duration = Duration::from_millis(500);
/// How often a reopened replica asks while others name a leader that does not answer. That leader
/// may be starting, too.
const ROUNDS_MAX: u32 = 6;
const ROUND_PAUSE: Duration = Duration::from_millis(200);

/// What the other members said about the leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Finding {
    /// A leader with a quorum answered.
    Led,
    /// Some name a leader that did not answer itself.
    Perhaps,
    Nobody,
}

impl Core {
    /// For the leader of a quiescent group: the node of a member has returned. The member may lack
    /// entries, and may campaign.
    pub(crate) fn wake_for_member(self: Arc<Self>, node: NodeId) {
        longshore_mutant::mutant!("restart-with-ticks-on" => return);
        let leads = |core: &Self| core.quiescence.quiesced_vote().is_some() && core.leading_term().is_some();
        let is_member = self.with_metrics(|m| m.membership_config.nodes().any(|(_, &n)| n == node));
        if !leads(&self) || !is_member {
            return;
        }
        Runtime::run_worker("wake a group", async move {
            Runtime::sleep(jitter(SPREAD_MS)).await;
            let _permit = self.router.wake_permits.acquire().await;
            if leads(&self) {
                // The group only needs to be awake. Whether there is a quorum shows soon enough.
                let _ = Runtime::timeout(WAKE_TIME, self.has_quorum()).await;
            }
        });
    }

    /// An attempt found no leader that answers. Perhaps there is none, and nobody has noticed.
    pub(crate) fn check_leader(self: Arc<Self>) {
        if self.quiescence.is_dormant() {
            self.find_leader();
        } else if self.quiescence.quiesced_vote().is_some() {
            self.wake("no answer from the leader");
        }
    }

    /// For a replica that has heard from nobody since it was opened: asks who leads, and campaigns
    /// if nobody does. Returns at once.
    pub(crate) fn find_leader(self: Arc<Self>) {
        if self.quiescence.config.is_none() || self.finding_leader.swap(true, Ordering::AcqRel) {
            return;
        }
        longshore_mutant::mutant!("restart-with-ticks-on" => return self.wake("the replica was opened"));
        Runtime::run_worker("wake a member", async move {
            let led = self.ask_who_leads().await;
            self.finding_leader.store(false, Ordering::Release);
            if led == Finding::Led || !self.quiescence.is_dormant() || self.is_stopped() {
                return;
            }
            self.wake("nobody leads");
            self.campaign_without_leader();
        });
    }

    async fn ask_who_leads(&self) -> Finding {
        // When this returns, openraft's metrics show what the log holds.
        if self.raft.with_raft_state(|_| ()).await.is_err() {
            return Finding::Led;
        }
        // A replica that is not a member yet waits for a leader. It may not campaign anyway.
        if !self.with_metrics(|m| m.membership_config.nodes().any(|(r, _)| *r == self.replica)) {
            return Finding::Led;
        }
        Runtime::sleep(jitter(SPREAD_MS)).await;
        for round in 0..ROUNDS_MAX {
            let permit = self.router.wake_permits.acquire().await;
            if !self.quiescence.is_dormant() {
                return Finding::Led;
            }
            let found = self.ask_round().await;
            if found != Finding::Perhaps || round + 1 == ROUNDS_MAX {
                return found;
            }
            drop(permit);
            Runtime::sleep(ROUND_PAUSE + jitter(SPREAD_MS)).await;
        }
        Finding::Nobody
    }

    /// Asks all other members at once. A leader answers after a round of heartbeats, which also
    /// brings this replica up to date.
    async fn ask_round(&self) -> Finding {
        let members: Vec<Member> = self.with_metrics(|m| {
            let all = m.membership_config.nodes();
            all.map(|(&replica, &node)| Member { replica, node }).collect()
        });
        let others = members.iter().filter(|m| m.node != self.node && !self.router.is_suspect(m.node));
        let asks = others.map(|m| {
            let reply = self.route.ask(
                (m.node, Some(m.replica)),
                Lane::Control,
                GroupBody::ReadIndex(None),
                PROOF_TIMEOUT,
            );
            async { (m.replica, reply.await) }
        });
        let replies: Vec<(ReplicaId, Option<Reply>)> =
            join_all(asks).await.into_iter().map(|(replica, reply)| (replica, reply.ok())).collect();
        // Learns how much log time has passed while this replica was away. A quiescent group has no
        // entries that tell it.
        for (_, reply) in &replies {
            if let Some(Reply::ReadIndex { now, index }) = reply {
                self.state.observe_time(TimeReport::OfLeader { now: *now, index: *index });
            }
        }
        let is_suspect = |node| self.router.is_suspect(node);
        evaluate(&replies, self.replica, &is_suspect)
    }

    /// Whether the leader that this replica knows can prove that it still leads, although this
    /// replica has not heard from it. Also `false` if leases are valid, which then decide, and if
    /// this replica is campaigning.
    pub(crate) async fn leader_is_healthy(self: &Arc<Self>) -> bool {
        longshore_mutant::mutant!("restart-with-ticks-on" => return false);
        let leases_hold = self.quiescence.config.is_none() || self.quiescence.is_confirmed();
        if leases_hold || self.campaigning.load(Ordering::Acquire) {
            return false;
        }
        let proof = async {
            if self.leading_term().is_some() {
                return matches!(self.prove_leadership().await, ReadIndex::At { .. });
            }
            let usable = |m: &Member| m.node != self.node && !self.router.is_suspect(m.node);
            let Some(leader) = self.leader().filter(usable) else { return false };
            let target = (leader.node, Some(leader.replica));
            let reply = self.route.ask(target, Lane::Control, GroupBody::ReadIndex(None), PROOF_TIMEOUT);
            matches!(reply.await, Ok(Reply::ReadIndex { .. }))
        };
        Runtime::timeout(PROOF_TIMEOUT, proof).await.unwrap_or(false)
    }
}

fn evaluate(
    replies: &[(ReplicaId, Option<Reply>)],
    me: ReplicaId,
    is_suspect: &dyn Fn(NodeId) -> bool,
) -> Finding {
    if replies.iter().any(|(_, reply)| matches!(reply, Some(Reply::ReadIndex { .. }))) {
        return Finding::Led;
    }
    // A replica that gave another answer does not lead, whatever others have heard.
    let answered: BTreeSet<ReplicaId> =
        replies.iter().filter(|(_, reply)| reply.is_some()).map(|(replica, _)| *replica).collect();
    let is_named = replies.iter().any(|(_, reply)| match reply {
        Some(Reply::NotLeader { leader: Some(leader) }) => {
            leader.replica != me && !answered.contains(&leader.replica) && !is_suspect(leader.node)
        }
        _ => false,
    });
    if is_named { Finding::Perhaps } else { Finding::Nobody }
}

#[cfg(test)]
mod tests {
    use longshore_core::machine::LogTime;

    use super::*;

    #[test]
    fn replies_tell_whether_group_has_leader() {
        let me = ReplicaId(1);
        let names = |r: u64| {
            let leader = Member { replica: ReplicaId(r), node: NodeId(r) };
            Some(Reply::NotLeader { leader: Some(leader) })
        };
        let none = || Some(Reply::NotLeader { leader: None });
        let leads = || Some(Reply::ReadIndex { index: 7, now: LogTime(70) });
        let cases = [
            ("nobody answers", vec![(2, None), (3, None)], Finding::Nobody),
            ("one leads", vec![(2, none()), (3, leads())], Finding::Led),
            ("one is named and silent", vec![(2, names(3)), (3, None)], Finding::Perhaps),
            ("one is named and denies it", vec![(2, names(3)), (3, none())], Finding::Nobody),
            ("one has no quorum", vec![(2, names(3)), (3, Some(Reply::NoQuorum))], Finding::Nobody),
            ("I am named", vec![(2, names(1)), (3, names(1))], Finding::Nobody),
            ("a suspect is named", vec![(2, names(9)), (3, none())], Finding::Nobody),
        ];
        for (what, replies, expected) in cases {
            let replies: Vec<_> = replies.into_iter().map(|(r, reply)| (ReplicaId(r), reply)).collect();
            assert_eq!(evaluate(&replies, me, &|node| node == NodeId(9)), expected, "{what}");
        }
    }
}
