//! Elects a new leader soon after the old one's node is suspected, and transfers leadership away
//! from this replica.
//!
//! openraft's own timers wait for the leader's lease plus a random time. On suspicion a replica
//! gives up *its own* lease and then asks for pre-votes. To give it up, it calls
//! `handle_transfer_leader` and names the suspected leader itself, never a live one. Pre-votes
//! succeed only if a quorum has given up its leases, so one false suspicion changes nothing.
//!
//! Two candidates at a time are worse than a lost round. Suppose A votes for B, and then campaigns
//! itself before it hears from B again. That deposes B as soon as it is elected. But B has appended
//! its first entry by then, so A cannot win and keeps trying, while B considers the election
//! settled. On a slow disk, a candidate that tries again too soon also disturbs its own candidacy,
//! round after round.
//!
//! Therefore a replica that granted a vote or a pre-vote lets that candidate (which may be itself)
//! go first, and for longer each time a candidacy fails. The election is settled when an entry of
//! the later term is applied, not before.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use longshore_core::backoff::doubled;
use longshore_core::ids::{NodeId, ReplicaId};
use longshore_core::machine::Member;
use longshore_core::{Instant, Runtime};
use openraft::error::Fatal;
use openraft::raft::TransferLeaderRequest;
use tokio::sync::SemaphorePermit;

use super::core::{Core, jitter, voters};
use super::types::{Types, Vote};

/// Pause between attempts until there is a leader. [`STAGGER`] is added.
const RETRY_PAUSE: Duration = Duration::from_millis(25);
/// Attempts before [`SLOW_RETRY_PAUSE`] applies. By then there is no quorum, or no reason to
/// campaign.
const FAST_ATTEMPTS: u32 = 30;
const SLOW_RETRY_PAUSE: Duration = Duration::from_millis(500);
/// Pause between attempts while so many voters are suspected that none can win. For groups that can
/// quiesce: a node that is cut off has hundreds of them. The return of a voter cuts it short.
const NO_MAJORITY_PAUSE: Duration = Duration::from_secs(5);
/// How long the restart of a leader justifies a campaign. By then openraft's own timers have fired.
const RESTART_TIMEOUT: Duration = Duration::from_secs(2);
/// In every round, the living voters campaign in the order of their replica ids, this far apart.
/// The first one then usually wins before the next one tries.
const STAGGER: Duration = Duration::from_millis(25);
/// Random part of every pause. It separates voters that disagree on who is alive, and so on the
/// order.
const JITTER_MAX_MS: u64 = 15;
/// How long a candidate gets to become leader before others try: three durable writes in a row, on
/// a disk that takes 40 ms for each. Doubled for each candidate that needed longer, up to four
/// times this value. A candidate that still waits for votes gets more.
const CANDIDATE_TIME: Duration = Duration::from_millis(125);
const DOUBLINGS_MAX: u32 = 2;
/// How long a vote keeps its voter from granting pre-votes to others. That is as long as a
/// candidate waits for votes, because on a slow disk the winner needs that time to become leader.
/// The failure detector finds a dead candidate sooner, and a candidate that knows it lost asks
/// again.
const PROMISE_TIME: Duration = Duration::from_secs(1);

/// The next step of a campaign.
enum Task {
    /// There is no leader, or a dead one.
    Elect(FailedLeader),
    /// There is a leader, but it has not yet shown that a quorum follows it.
    Watch,
    Nothing,
}

/// The leader to replace, and its term.
#[derive(Clone, Copy)]
struct FailedLeader {
    leader: Member,
    term: u64,
}

/// Candidates this replica has already deferred to.
#[derive(Default)]
struct CandidateBackoff {
    /// Whether it has deferred to a pre-vote since the last attempt. It does so only once per
    /// attempt: a candidate that can send but not receive must not stop the others.
    pre_voted: bool,
    /// The last candidate that this replica voted for.
    voted: Option<Vote>,
    /// How many candidates it has voted for.
    candidates: u32,
}

impl CandidateBackoff {
    /// Whether to let another candidate go first. `voted` and `pre_voted` say how long ago this
    /// replica granted a vote and a pre-vote.
    fn should_defer(&mut self, voted: Option<(Vote, Duration)>, pre_voted: Option<Duration>) -> bool {
        if let Some((vote, _)) = voted.filter(|(vote, _)| self.voted != Some(*vote)) {
            self.voted = Some(vote);
            self.candidates += 1;
        }
        let doublings = self.candidates.saturating_sub(1).min(DOUBLINGS_MAX);
        let time = doubled(CANDIDATE_TIME, doublings);
        if voted.is_some_and(|(_, ago)| ago < time) {
            return true;
        }
        let first = !self.pre_voted && pre_voted.is_some_and(|ago| ago < time);
        self.pre_voted |= first;
        first
    }
}

impl Core {
    /// If `node` leads, campaigns until there is a leader of a later term, or until `node` is
    /// trusted again. If `node` has `restarted`, campaigns for a limited time even though it is
    /// trusted: a leader that restarts no longer leads. Returns at once.
    pub(crate) fn replace_leader(self: Arc<Self>, node: NodeId, restarted: bool) {
        let leader = self.leader().filter(|leader| leader.node == node && node != self.node);
        let Some(leader) = leader else { return };
        tracing::info!(group = %self.group, leader = %leader.replica, %node, restarted, "the leader is lost");
        self.start_campaign(leader, restarted);
    }

    /// As [`Self::replace_leader`], for a replica that was opened and found that nobody leads.
    pub(crate) fn campaign_without_leader(self: Arc<Self>) {
        let voted_for = self.with_metrics(|m| m.vote.leader_id.voted_for);
        let leader = self.with_metrics(|m| m.membership_config.get_node(&voted_for).copied());
        let leader = Member { replica: voted_for, node: leader.unwrap_or(self.node) };
        tracing::info!(group = %self.group, replica = %self.replica, "the group has no leader: campaigning");
        self.start_campaign(leader, true);
    }

    fn start_campaign(self: Arc<Self>, leader: Member, restarted: bool) {
        if restarted {
            // Also needed if a campaign is running: it ends when the old leader's node is trusted
            // again, but a restarted leader no longer leads.
            *self.restarted_leader.lock() = Some((leader.replica, Instant::now() + RESTART_TIMEOUT));
        }
        if self.campaigning.swap(true, Ordering::AcqRel) {
            return;
        }
        self.wake("the leader is lost");
        Runtime::run_worker("election", async move {
            let mut failed = FailedLeader { leader, term: self.with_metrics(|m| m.vote.leader_id.term) };
            while let Ok(last) = self.campaign(failed).await {
                self.campaigning.store(false, Ordering::Release);
                // Another leader may have died or restarted since the last check.
                let Task::Elect(next) = self.next_task(last) else { return };
                if self.campaigning.swap(true, Ordering::AcqRel) {
                    return;
                }
                failed = next;
            }
            self.campaigning.store(false, Ordering::Release);
        });
    }

    /// Campaigns until there is nothing left to do about the failed leader. Returns the last leader
    /// that it tried to replace. An error means that this replica has stopped.
    async fn campaign(&self, mut failed: FailedLeader) -> Result<FailedLeader, Fatal<Types>> {
        let mut backoff = CandidateBackoff::default();
        let mut attempts = 0;
        let mut wait = Some(self.stagger());
        let mut lacked_majority = false;
        loop {
            let (server, changes) = (self.server_changes.version(), self.changes.version());
            match self.next_task(failed) {
                Task::Nothing => return Ok(failed),
                Task::Watch => {
                    tokio::select! {
                        biased;
                        _ = self.server_changes.after(server) => {}
                        _ = self.changes.after(changes) => {}
                    }
                }
                Task::Elect(other) => {
                    failed = other;
                    // Before the pause, since a faster candidate needs this replica's vote.
                    self.give_up_lease(failed.leader.replica).await;
                    if let Some(time) = wait.take() {
                        self.wait_while_needed(failed, time).await;
                        continue;
                    }
                    if !lacked_majority && self.lacks_majority() {
                        lacked_majority = true;
                        if self.wait_for_majority(failed).await {
                            (attempts, wait) = (0, Some(self.stagger()));
                        }
                        continue;
                    }
                    lacked_majority = false;
                    if self.defers_to_candidate(failed, &mut backoff).await? {
                        wait = Some(RETRY_PAUSE + self.stagger());
                        continue;
                    }
                    let permit = self.election_permit().await;
                    if !matches!(self.next_task(failed), Task::Elect(_)) {
                        continue;
                    }
                    self.raft.trigger().elect(true).await?;
                    backoff.pre_voted = false;
                    attempts += 1;
                    if attempts < FAST_ATTEMPTS {
                        self.wait_while_needed(failed, RETRY_PAUSE + self.stagger()).await;
                    } else {
                        drop(permit);
                        wait = Some(SLOW_RETRY_PAUSE + self.stagger());
                    }
                }
            }
        }
    }

    /// Waits while too many voters are suspected for anybody to win, but at most
    /// [`NO_MAJORITY_PAUSE`]. Returns whether that has changed.
    async fn wait_for_majority(&self, failed: FailedLeader) -> bool {
        let over = || !self.lacks_majority() || !matches!(self.next_task(failed), Task::Elect(_));
        Runtime::timeout(NO_MAJORITY_PAUSE, self.until(over)).await.is_ok()
    }

    /// Whether another candidate should get more time.
    async fn defers_to_candidate(
        &self,
        failed: FailedLeader,
        backoff: &mut CandidateBackoff,
    ) -> Result<bool, Fatal<Types>> {
        // Asks openraft's core, since the metrics show a vote only after it is saved. While the
        // core saves a vote, it does not answer.
        let vote = self.raft.with_raft_state(|raft| (*raft.vote_ref(), raft.vote_last_modified()));
        let (vote, since) = vote.await?;
        let candidate = vote.leader_id.term > failed.term && !self.is_lost_candidacy(vote);
        if candidate && self.is_undecided_candidacy(vote) {
            return Ok(true);
        }
        let voted = since.filter(|_| candidate).map(|since| (vote, since.0.elapsed()));
        Ok(backoff.should_defer(voted, self.vote_tracker.pre_voted_ago()))
    }

    /// Whether this is a candidacy of this replica that too many voters have refused.
    fn is_lost_candidacy(&self, vote: Vote) -> bool {
        let voters = self.with_metrics(|m| voters(m.membership_config.membership()));
        let living = voters.iter().filter(|v| !self.router.is_suspect(v.node)).count();
        let refused = self.vote_tracker.tally(vote).map_or(0, |tally| tally.refused);
        living.saturating_sub(refused) <= voters.len() / 2
    }

    /// Whether this is a candidacy of this replica that pending votes can still decide. This does
    /// not depend on how long a voter's disk takes: a new candidacy would only give it one more
    /// vote to sync.
    fn is_undecided_candidacy(&self, vote: Vote) -> bool {
        let voters = self.with_metrics(|m| m.membership_config.voter_ids().count());
        self.vote_tracker.tally(vote).is_some_and(|tally| tally.can_win(voters))
    }

    /// The vote that this replica has promised to another living candidate, while that candidate
    /// still has time. Until then this replica grants nobody else a pre-vote, since that would
    /// depose the candidate as soon as it is elected. The time is limited, because a candidate
    /// that was removed from the fleet is never suspected.
    pub(crate) async fn promised_vote(&self, other_than: ReplicaId) -> Result<Option<Vote>, Fatal<Types>> {
        let vote = self.raft.with_raft_state(|raft| (*raft.vote_ref(), raft.vote_last_modified()));
        let (vote, since) = vote.await?;
        let candidate = vote.leader_id.voted_for;
        if vote.committed || candidate == other_than || self.is_lost_candidacy(vote) {
            return Ok(None);
        }
        let ago = since.map(|since| since.0.elapsed());
        let node = self.with_metrics(|m| m.membership_config.get_node(&candidate).copied());
        let lives = node.is_some_and(|node| node == self.node || !self.router.is_suspect(node));
        let promised =
            (lives && ago.is_some_and(|ago| ago < PROMISE_TIME)) || self.is_undecided_candidacy(vote);
        Ok(promised.then_some(vote))
    }

    /// Waits for `time`, or until there is nobody to replace.
    async fn wait_while_needed(&self, failed: FailedLeader, time: Duration) {
        let end = Instant::now() + time;
        loop {
            let seen = self.server_changes.version();
            if !matches!(self.next_task(failed), Task::Elect(_)) {
                return;
            }
            tokio::select! {
                biased;
                _ = self.server_changes.after(seen) => {}
                () = Runtime::sleep_until(end) => return,
            }
        }
    }

    /// What to do about the `failed` leader.
    fn next_task(&self, failed: FailedLeader) -> Task {
        let (vote, votes) =
            self.with_metrics(|m| (m.vote, m.membership_config.voter_ids().any(|v| v == self.replica)));
        if self.is_stopped() || !votes {
            return Task::Nothing;
        }
        let later = vote.leader_id.term > failed.term;
        if later && vote.committed {
            return match self.leader() {
                Some(leader) if self.router.is_suspect(leader.node) => {
                    Task::Elect(FailedLeader { leader, term: vote.leader_id.term })
                }
                _ if self.has_applied_after(failed.term) => Task::Nothing,
                _ => Task::Watch,
            };
        }
        // After a later vote this replica no longer follows the old leader, even if that one is
        // back.
        let reason = later
            || self.router.is_suspect(failed.leader.node)
            || self
                .restarted_leader
                .lock()
                .is_some_and(|(leader, until)| leader == failed.leader.replica && Instant::now() < until);
        if reason { Task::Elect(failed) } else { Task::Nothing }
    }

    fn has_applied_after(&self, term: u64) -> bool {
        self.state.applied.read().last.is_some_and(|last| last.leader_id.term > term)
    }

    /// How long this replica waits for other voters to try first.
    fn stagger(&self) -> Duration {
        STAGGER * self.rank() + jitter(JITTER_MAX_MS)
    }

    /// Gives up the lease that this replica grants to `leader`, if it still does.
    async fn give_up_lease(&self, leader: ReplicaId) {
        let vote = self.with_metrics(|m| m.vote);
        // Never names itself: that would start an election without pre-votes.
        if vote.leader_id.voted_for == leader && leader != self.replica {
            let request = TransferLeaderRequest::new(vote, leader, None);
            // If the core has stopped, it grants no lease.
            let _ = self.raft.handle_transfer_leader(request).await;
        }
    }

    /// Gives up the lease that openraft grants at a restart, unless the leader was heard since.
    ///
    /// That lease protects reads by lease, which no group serves. After a restart of all hosts, it
    /// would delay each election by seconds.
    pub(crate) async fn give_up_inherited_lease(&self) {
        let (vote, last_contact) = self.with_metrics(|m| (m.vote, m.last_leader_contact));
        if vote.committed && last_contact.is_none() {
            self.give_up_lease(vote.leader_id.voted_for).await;
        }
    }

    /// Whether this replica trusts its leader, has just heard from it, and so wants no `candidate`.
    ///
    /// The lease usually says the same. But a lease that was given up stays off for the whole term,
    /// so without this check, false alarms of different nodes would add up over time.
    pub(crate) fn hears_another_leader(&self, candidate: ReplicaId) -> bool {
        let Some(leader) = self.leader().filter(|leader| leader.replica != candidate) else { return false };
        let is_trusted = !self.router.is_suspect(leader.node) && !self.campaigning.load(Ordering::Acquire);

        let last_contact = self.with_metrics(|m| m.last_leader_contact);
        let recently = Duration::from_millis(self.timings.election_min_ms);
        is_trusted && last_contact.is_some_and(|contact| contact.0.elapsed() < recently)
    }

    /// Whether so many voters are suspected that an attempt is hardly worth its messages. A group
    /// that never quiesces (the control group) always tries.
    fn lacks_majority(&self) -> bool {
        let voters = self.with_metrics(|m| voters(m.membership_config.membership()));
        let living = voters.iter().filter(|v| !self.router.is_suspect(v.node)).count();
        self.quiescence.config.is_some() && living <= voters.len() / 2
    }

    /// Held during an attempt, so that not all groups of a node hold elections at once. A group
    /// that never quiesces (the control group) need not wait.
    async fn election_permit(&self) -> Option<SemaphorePermit<'_>> {
        self.quiescence.config?;
        self.router.wake_permits.acquire().await.ok()
    }

    /// How many living voters try before this one. The first one differs from group to group, so
    /// that the groups of a dead node are spread over the remaining nodes.
    fn rank(&self) -> u32 {
        let voters = self.with_metrics(|m| voters(m.membership_config.membership()));
        let mut living: Vec<ReplicaId> =
            voters.iter().filter(|v| !self.router.is_suspect(v.node)).map(|v| v.replica).collect();
        living.sort_unstable();
        rank_of(self.replica, &living, if self.quiescence.config.is_some() { self.group.0 } else { 0 })
    }

    /// Transfers leadership, if held, to the most up-to-date voter on a node that `avoid` does not
    /// reject.
    pub(crate) fn transfer_away(self: Arc<Self>, avoid: &dyn Fn(NodeId) -> bool) {
        let Some(term) = self.leading_term() else { return };
        let status = self.status();
        if status.joint {
            // The change of voters would be left half done. Until it is complete, every decision
            // needs a majority of the old voters, and there may be only one of them.
            return;
        }
        let matched =
            |m: &Member| status.matched.iter().find(|(r, _)| *r == m.replica).and_then(|(_, at)| *at);
        let others = status.voters.iter().filter(|v| v.replica != self.replica && !avoid(v.node));
        let Some(successor) = others.max_by_key(|v| matched(v)).copied() else { return };
        tracing::info!(
            group = %self.group,
            to = %successor.replica,
            node = %successor.node,
            "transferring leadership"
        );
        Runtime::run_worker("leadership transfer", async move {
            // If the core has stopped, there is nothing to transfer.
            let permit = self.election_permit().await;
            let _ = self.raft.trigger().transfer_leader(successor.replica).await;
            if permit.is_some() {
                let _ = Runtime::timeout(CANDIDATE_TIME, self.until(|| self.leading_term().is_none())).await;
            }
            drop(permit);
            self.wait_for_successor(term).await;
        });
    }
}

/// How many of the `living` replicas go before `replica`, if the one at position `first` begins and
/// the order wraps around.
fn rank_of(replica: ReplicaId, living: &[ReplicaId], first: u32) -> u32 {
    let count = living.len().max(1) as u32;
    let place = living.iter().filter(|&&other| other < replica).count() as u32;
    (place + count - first % count) % count
}

#[cfg(test)]
mod tests {
    use openraft::vote::RaftVote as _;

    use super::super::types::LeaderId;
    use super::*;

    fn vote(term: u64, replica: u64) -> Vote {
        Vote::from_leader_id(LeaderId { term, voted_for: ReplicaId(replica) }, false)
    }

    const fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    #[test]
    fn candidate_with_vote_goes_first_and_later_candidates_for_longer() {
        let mut backoff = CandidateBackoff::default();
        let mut defers = |vote, ago| backoff.should_defer(Some((vote, ms(ago))), None);
        assert!(defers(vote(2, 1), 0) && defers(vote(2, 1), 124));
        assert!(!defers(vote(2, 1), 125), "had its time");
        assert!(defers(vote(3, 2), 249) && !defers(vote(3, 2), 250));
        assert!(defers(vote(4, 1), 499) && !defers(vote(4, 1), 500));
        assert!(defers(vote(5, 1), 499) && !defers(vote(5, 1), 500), "no longer than that");
    }

    #[test]
    fn replica_defers_to_pre_vote_once_per_attempt() {
        let mut backoff = CandidateBackoff::default();
        assert!(!backoff.should_defer(None, None));
        assert!(backoff.should_defer(None, Some(ms(10))));
        assert!(!backoff.should_defer(None, Some(ms(10))));
        backoff.pre_voted = false;
        assert!(backoff.should_defer(None, Some(ms(124))));
        backoff.pre_voted = false;
        assert!(!backoff.should_defer(None, Some(ms(125))));
    }

    #[test]
    fn each_voter_is_first_in_some_group() {
        let living = [3, 5, 9].map(ReplicaId);
        let ranks = |group| living.map(|replica| rank_of(replica, &living, group));
        assert_eq!(ranks(0), [0, 1, 2]);
        assert_eq!(ranks(1), [2, 0, 1]);
        assert_eq!(ranks(5), [1, 2, 0]);
        assert_eq!(rank_of(ReplicaId(1), &[], 4), 0);
    }
}
