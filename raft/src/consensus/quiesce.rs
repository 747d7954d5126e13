//! Quiescence: an idle group has no ticks, heartbeats or timers, and no tasks but those that wait
//! for a message.
//!
//! A leader without requests for a while tells every living member: "all of you have applied entry
//! X, and there is nothing after it". Each member that finds this true stops its ticks and agrees.
//! If all agree, the leader's ticks stay off too. If one does not, the leader continues, and its
//! next heartbeat wakes the others (`quiesce_leader.rs`). Members on suspected nodes are left out
//! and remembered: the leader wakes when such a node returns (`wake.rs`).
//!
//! Without ticks, openraft sends only entries, commit announcements, and one round of heartbeats
//! for each ReadIndex. So a quiescent group sends nothing, and a ReadIndex still works. A leader
//! that wakes regains its lease by one; without the lease it may not write.
//!
//! Invariants: a replica quiesces only if it has applied the entry that its leader named. A leader
//! quiesces only with a majority that does, with no request in progress, and with none received
//! since it began to ask. Safety does not depend on any of this: ticks only cause elections and
//! heartbeats.
//! Must never: quiesce on the word of any replica but the leader of the current term.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use longshore_core::ids::NodeId;
use longshore_core::machine::Member;
use longshore_core::{Instant, Runtime};
use parking_lot::Mutex;

use super::config::Quiescence;
use super::core::Core;
use super::reads::ReadIndex;
use super::types::{LogId, Vote};
use super::wire::{Append, GroupBody};
use crate::transport::Lane;

/// Whether a replica is quiescent, and what decides whether it may be.
pub(crate) struct QuiescenceTracker {
    /// `None`: it never quiesces.
    pub(crate) config: Option<Quiescence>,
    state: Mutex<State>,
    /// Counts the requests to this replica.
    activity: AtomicU64,
    /// Proposals and reads that are in progress.
    outstanding: Arc<AtomicUsize>,
    /// Whether leases are valid: since the replica woke, a quorum has confirmed this leader, or
    /// this follower has heard from its leader.
    confirmed: AtomicBool,
    silent: AtomicBool,
}

struct State {
    mode: Mode,
    /// Numbers the periods in which the replica is awake, so that tasks of one period do nothing in
    /// the next.
    epoch: u64,
}

enum Mode {
    /// Opened, and has heard from nobody yet.
    Dormant,
    Awake,
    Resting(QuiescedState),
}

/// What a replica agreed to when it became quiescent.
struct QuiescedState {
    vote: Vote,
    at: LogId,
    since: Instant,
    /// On a leader: the members that were not asked, since their nodes were suspected.
    absent: Vec<Member>,
}

/// What a leader saw when it began to ask the others whether the group can quiesce.
pub(crate) struct QuiesceProposal {
    pub(crate) epoch: u64,
    pub(crate) term: u64,
    /// [`QuiescenceTracker::activity`] at that time.
    pub(crate) activity: u64,
    pub(crate) vote: Vote,
    /// The last entry.
    pub(crate) at: LogId,
}

/// Counts a request as in progress until it is dropped.
pub(crate) struct RequestGuard(Arc<AtomicUsize>);

impl Drop for RequestGuard {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Release);
    }
}

impl QuiescenceTracker {
    pub(crate) fn new(config: Option<Quiescence>) -> Self {
        let mode = if config.is_some() { Mode::Dormant } else { Mode::Awake };
        Self {
            config,
            state: Mutex::new(State { mode, epoch: 0 }),
            activity: AtomicU64::new(0),
            outstanding: Arc::default(),
            confirmed: AtomicBool::new(config.is_none()),
            silent: AtomicBool::new(false),
        }
    }

    pub(crate) fn begin_request(&self) -> RequestGuard {
        self.activity.fetch_add(1, Ordering::Relaxed);
        self.outstanding.fetch_add(1, Ordering::Acquire);
        RequestGuard(self.outstanding.clone())
    }

    pub(crate) fn activity(&self) -> u64 {
        self.activity.load(Ordering::Relaxed)
    }

    pub(crate) fn set_silent(&self, silent: bool) {
        self.confirmed.fetch_and(!silent, Ordering::AcqRel);
        self.silent.store(silent, Ordering::Release);
    }

    pub(crate) fn confirm(&self) {
        self.confirmed.store(true, Ordering::Release);
    }

    pub(crate) fn is_confirmed(&self) -> bool {
        self.confirmed.load(Ordering::Acquire)
    }

    /// Whether this leader keeps silent because it has no quorum.
    pub(crate) fn is_silent(&self) -> bool {
        self.silent.load(Ordering::Acquire)
    }

    pub(crate) fn is_dormant(&self) -> bool {
        matches!(self.state.lock().mode, Mode::Dormant)
    }

    /// If the replica is quiescent: the vote of the leader that asked for it.
    pub(crate) fn quiesced_vote(&self) -> Option<Vote> {
        match &self.state.lock().mode {
            Mode::Resting(quiesced) => Some(quiesced.vote),
            Mode::Dormant | Mode::Awake => None,
        }
    }

    /// On a quiescent leader: the members that were not asked.
    pub(crate) fn absent(&self) -> Option<Vec<Member>> {
        match &self.state.lock().mode {
            Mode::Resting(quiesced) => Some(quiesced.absent.clone()),
            Mode::Dormant | Mode::Awake => None,
        }
    }

    pub(crate) fn is_awake(&self, epoch: u64) -> bool {
        let state = self.state.lock();
        state.epoch == epoch && matches!(state.mode, Mode::Awake)
    }

    /// Wakes the replica. Returns the number of the awake period that begins, or `None` if the
    /// replica was awake.
    fn wake(&self) -> Option<u64> {
        self.activity.fetch_add(1, Ordering::Relaxed);
        let mut state = self.state.lock();
        if matches!(state.mode, Mode::Awake) {
            return None;
        }
        state.mode = Mode::Awake;
        state.epoch += 1;
        self.confirmed.store(false, Ordering::Release);
        Some(state.epoch)
    }

    /// Whether this is a heartbeat that the leader sent just before it quiesced the group. It
    /// brings no news. A later heartbeat means that the leader is awake.
    fn is_late_heartbeat(&self, lane: Lane, append: &Append, within: Duration) -> bool {
        match &self.state.lock().mode {
            Mode::Resting(quiesced) => {
                lane == Lane::Heartbeat
                    && append.vote() == quiesced.vote
                    && append.commit() == Some(quiesced.at)
                    && quiesced.since.elapsed() < within
            }
            Mode::Dormant | Mode::Awake => false,
        }
    }
}

impl Core {
    /// Wakes the replica if it is quiescent. In any case, it does not quiesce for a while.
    pub(crate) fn wake(self: &Arc<Self>, why: &'static str) {
        if self.quiescence.config.is_none() {
            return;
        }
        if let Some(epoch) = self.quiescence.wake() {
            tracing::debug!(group = %self.group, replica = %self.replica, why, "woke");
            Runtime::run_worker("awake replica", self.clone().run_awake(epoch));
        }
    }

    /// Whether a quorum follows this leader, as far as it can tell. A quiescent leader asks.
    pub(crate) async fn has_quorum(self: &Arc<Self>) -> bool {
        if self.quiescence.config.is_none() {
            return true;
        }
        self.wake("a command");
        self.quiescence.is_confirmed() || matches!(self.prove_leadership().await, ReadIndex::At { .. })
    }

    /// Turns openraft's ticks on or off, unless the awake period is over.
    pub(crate) fn set_ticks(&self, epoch: u64, on: bool) {
        let state = self.quiescence.state.lock();
        if state.epoch == epoch && matches!(state.mode, Mode::Awake) {
            self.switch_timers(on);
        }
    }

    /// "Ticks" are openraft's two timers: one for a leader's heartbeats, and one for elections.
    fn switch_timers(&self, on: bool) {
        let switches = self.raft.runtime_config();
        switches.tick(on);
        switches.elect(on);
    }

    /// Time for a waking leader to send its heartbeats. With ticks, a follower that has not heard
    /// from it for hours would campaign at once. Also how long a heartbeat may be in flight.
    fn grace(&self) -> Duration {
        Duration::from_millis(2 * self.timings.heartbeat_ms)
    }

    /// Runs while the replica is awake.
    async fn run_awake(self: Arc<Self>, epoch: u64) {
        let ticks_at = Instant::now() + self.grace();
        let mut ticking = false;
        loop {
            let seen = self.server_changes.version();
            if self.is_stopped() || !self.quiescence.is_awake(epoch) {
                return;
            }
            if let Some(term) = self.leading_term() {
                ticking = true;
                self.run_leader(epoch, term).await;
            } else if ticking {
                self.server_changes.after(seen).await;
            } else if Instant::now() >= ticks_at {
                ticking = true;
                self.set_ticks(epoch, true);
            } else {
                // The next round checks whether something changed or the time is up.
                let _ = Runtime::timeout_at(ticks_at, self.server_changes.after(seen)).await;
            }
        }
    }

    /// The leader's last step: quiesces if nothing has disturbed the group while the others agreed.
    pub(crate) fn try_quiesce(
        &self,
        proposal: &QuiesceProposal,
        present: &[Member],
        absent: Vec<Member>,
    ) -> bool {
        let QuiesceProposal { vote, at, .. } = *proposal;
        let mut state = self.quiescence.state.lock();
        // A request is counted first and checks the mode after that. So either this sees the
        // request, or the request wakes the group.
        let undisturbed = state.epoch == proposal.epoch
            && matches!(state.mode, Mode::Awake)
            && self.quiescence.activity() == proposal.activity
            && self.quiescence.outstanding.load(Ordering::Acquire) == 0
            && self.leading_term() == Some(proposal.term)
            && present.iter().all(|m| !self.router.is_suspect(m.node))
            && absent.iter().all(|m| self.router.is_suspect(m.node))
            && self.state.applied.read().last == Some(at);
        if undisturbed {
            state.mode = Mode::Resting(QuiescedState { vote, at, since: Instant::now(), absent });
        }
        undisturbed
    }

    /// The leader with `vote` says that there is nothing after `at`. If that is true here, this
    /// replica quiesces and returns true.
    pub(crate) fn on_quiesce(&self, from: NodeId, vote: Vote, at: LogId) -> bool {
        let leads = |leader: Member| leader.node == from && leader.replica == vote.leader_id.voted_for;
        let applied = || {
            longshore_mutant::mutant!("quiesce-with-a-lagging-follower" => return true);
            self.state.applied.read().last == Some(at)
        };
        let agrees = self.quiescence.config.is_some()
            && vote.committed
            && vote == self.with_metrics(|m| m.vote)
            && self.leader().is_some_and(leads)
            && self.leading_term().is_none()
            && !self.router.is_suspect(from)
            && !self.campaigning.load(Ordering::Acquire)
            && applied();
        if agrees {
            let mut state = self.quiescence.state.lock();
            self.switch_timers(false);
            state.mode = Mode::Resting(QuiescedState { vote, at, since: Instant::now(), absent: Vec::new() });
            drop(state);
            // Ends the awake period.
            self.server_changes.bump();
        }
        agrees
    }

    /// Wakes this replica if a message of another node requires it, before the message is handled.
    pub(crate) fn wake_for_message(self: &Arc<Self>, lane: Lane, body: &GroupBody) {
        if self.quiescence.config.is_none() {
            return;
        }
        match body {
            GroupBody::Append(append) if self.quiescence.is_late_heartbeat(lane, append, self.grace()) => {}
            GroupBody::Append(append) => {
                self.wake("a message of the leader");
                if append.vote() >= self.with_metrics(|m| m.vote) {
                    self.quiescence.confirm();
                }
            }
            GroupBody::Vote { .. } => self.wake("a candidate asks for a vote"),
            GroupBody::TransferLeader { .. } | GroupBody::Snapshot(_) => self.wake("a message of the leader"),
            // Their handlers wake a leader. Other replicas only say who leads.
            GroupBody::Propose(_)
            | GroupBody::ReadIndex(_)
            | GroupBody::Query(_)
            | GroupBody::HandOver(_)
            | GroupBody::Quiesce { .. } => {}
        }
    }
}
