//! One replica without its machine's type: openraft and everything around it.
//!
//! Invariant: `server_changes` is bumped whenever role, term, leader or membership changes, and
//! when the replica stops. `changes` is bumped at the same time, and whenever entries are applied.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use longshore_core::ids::{GroupId, NodeId, ReplicaId};
use longshore_core::machine::{GroupError, GroupStatus, Member, Role};
use longshore_core::neighbours::SMALL_FLEET;
use longshore_core::{Instant, Runtime};
use longshore_storage::{LogStore, StreamId};
use openraft::Raft;
use openraft::ServerState;
use openraft::alias::WatchReceiverOf;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::metrics::RaftServerMetrics;
use parking_lot::Mutex;

use super::ballots::VoteTracker;
use super::changes::ChangeNotifier;
use super::client::ProposalTarget;
use super::config::Timings;
use super::inbox::Inbox;
use super::introductions::Introductions;
use super::laggards::LaggingFollowers;
use super::log::GroupLog;
use super::network::{Network, NetworkContext};
use super::news::News;
use super::promises::Promises;
use super::proposer::Proposer;
use super::queue::ProposalQueue;
use super::quiesce::QuiescenceTracker;
use super::route::{LeaderRoute, Target};
use super::router::Router;
use super::session::Session;
use super::snapshots::Snapshots;
use super::state::{Machine, State};
use super::types::{Membership, Types};
use crate::transport::{BoxFuture, TransportRef};

/// What a replica is built from.
pub(crate) struct CoreOptions {
    pub(crate) group: GroupId,
    pub(crate) replica: ReplicaId,
    pub(crate) node: NodeId,
    pub(crate) machine: Box<dyn Machine>,
    pub(crate) log: Arc<dyn LogStore>,
    pub(crate) snapshots: Arc<dyn Snapshots>,
    pub(crate) transport: TransportRef,
    pub(crate) router: Arc<Router>,
    pub(crate) timings: Timings,
    pub(crate) hints: Vec<NodeId>,
}

pub(crate) struct Core {
    pub(crate) group: GroupId,
    pub(crate) replica: ReplicaId,
    pub(crate) node: NodeId,
    pub(crate) timings: Timings,
    pub(crate) raft: Raft<Types, State>,
    pub(crate) state: State,
    pub(crate) router: Arc<Router>,
    pub(crate) route: Arc<LeaderRoute>,
    /// Bumped when role, term, leader or membership changes, and when the replica stops.
    pub(crate) server_changes: ChangeNotifier,
    /// Bumped with `server_changes`, and when entries are applied.
    pub(crate) changes: Arc<ChangeNotifier>,
    pub(crate) queue: ProposalQueue,
    pub(crate) session: Arc<Session>,
    pub(crate) inbox: Inbox,
    /// Whether this replica is campaigning to replace a lost leader.
    pub(crate) campaigning: AtomicBool,
    /// A leader whose process restarted, and until when that justifies a campaign.
    pub(crate) restarted_leader: Mutex<Option<(ReplicaId, Instant)>>,
    pub(crate) vote_tracker: Arc<VoteTracker>,
    pub(crate) promises: Arc<Promises>,
    pub(crate) news: Arc<News>,
    pub(crate) laggards: Arc<LaggingFollowers>,
    pub(crate) introductions: Arc<Introductions>,
    pub(crate) quiescence: QuiescenceTracker,
    /// Whether this replica is asking its peers who leads.
    pub(crate) finding_leader: AtomicBool,
    /// The latest moment whose commits this replica is known to have applied.
    pub(crate) current_at: Mutex<Option<Instant>>,
    server_metrics: WatchReceiverOf<Types, RaftServerMetrics<Types>>,
    stopped: AtomicBool,
}

impl Core {
    pub(crate) fn open(options: CoreOptions) -> BoxFuture<Result<Arc<Self>, GroupError>> {
        Box::pin(Self::start(options))
    }

    async fn start(options: CoreOptions) -> Result<Arc<Self>, GroupError> {
        let CoreOptions { group, replica, node, machine, log, snapshots, transport, router, timings, hints } =
            options;
        let failed = |detail: String| GroupError::Stopped { group, detail };
        let stream = StreamId { group: group.0, replica: replica.0 };
        let config = timings.raft_config(group.to_string()).map_err(|e| failed(e.to_string()))?;
        let changes = Arc::new(ChangeNotifier::default());
        let state = State::new(machine, changes.clone(), snapshots, stream, &router.formats);
        let vote_tracker = Arc::<VoteTracker>::default();
        let quiescence = timings.quiescence;
        let suspects = quiescence.map(|_| router.clone());
        let news = Arc::new(News::new(timings.commit_news_hold));
        let laggards = Arc::<LaggingFollowers>::default();
        let (promises, introductions) = (Arc::<Promises>::default(), Arc::<Introductions>::default());
        let role_changes = Arc::<ChangeNotifier>::default();
        let context = NetworkContext {
            role_changes: Arc::clone(&role_changes),
            vote_tracker: vote_tracker.clone(),
            suspects,
            router: router.clone(),
            news: news.clone(),
            laggards: laggards.clone(),
            introductions: introductions.clone(),
            promises: promises.clone(),
            state: state.clone(),
            snapshot_bytes_per_s: timings.snapshot_bytes_per_s,
        };
        let network = Network::new(transport.clone(), group, replica, context);
        let storage = GroupLog::new(log, stream, promises.clone()).measured_by(&router.measures);
        let raft = Raft::new(replica, config, network, storage, state.clone()).await;
        let raft = raft.map_err(|e| failed(reason(&state, &e)))?;
        let (queue, items) = ProposalQueue::new();
        let core = Arc::new(Self {
            group,
            replica,
            node,
            timings,
            inbox: Inbox::new(raft.clone(), state.clone()),
            server_metrics: raft.server_metrics(),
            raft,
            state,
            route: LeaderRoute::new(node, group, transport, router.clone(), hints),
            router,
            server_changes: ChangeNotifier::default(),
            changes,
            queue,
            session: Arc::default(),
            campaigning: AtomicBool::new(false),
            restarted_leader: Mutex::new(None),
            current_at: Mutex::new(None),
            vote_tracker,
            promises,
            news,
            laggards,
            introductions,
            quiescence: QuiescenceTracker::new(quiescence),
            finding_leader: AtomicBool::new(false),
            stopped: AtomicBool::new(false),
        });
        Runtime::run_worker("group", core.clone().follow_metrics(role_changes));
        Runtime::run_worker("proposer", Proposer::new(core.clone(), items).run());
        core.router.add(core.clone());
        core.clone().find_leader();
        Ok(core)
    }

    /// Announces changes of openraft's metrics, which only one task follows, to any number of
    /// waiting tasks.
    async fn follow_metrics(self: Arc<Self>, role_changes: Arc<ChangeNotifier>) {
        let mut metrics = self.server_metrics.clone();
        let mut announced = None;
        let mut won = None;
        while metrics.changed().await.is_ok() {
            // On a follower, `last_leader_contact` changes with each message. Nobody waits for that.
            let current = self.with_metrics(|m| RaftServerMetrics { last_leader_contact: None, ..m.clone() });
            if announced.as_ref() == Some(&current) {
                continue;
            }
            announced = Some(current);
            role_changes.bump();

            if let Some(term) = self.leading_term().filter(|term| won != Some(*term)) {
                won = Some(term);
                self.router.measures.elections.add(1);
            }
            self.server_changes.bump();
            self.changes.bump();
            let (has_leader, quiesced_vote) = (self.leader().is_some(), self.quiescence.quiesced_vote());
            let is_outdated =
                quiesced_vote.is_some_and(|vote| vote != self.with_metrics(|m| m.vote) || !has_leader);
            if is_outdated || (self.leading_term().is_some() && self.quiescence.is_dormant()) {
                self.wake("the leader changed");
            }
            // The node was suspected before this replica knew that it leads.
            if let Some(leader) = self.leader().filter(|leader| self.router.is_suspect(leader.node)) {
                self.clone().replace_leader(leader.node, false);
            }
        }
        self.stopped.store(true, Ordering::Release);
        role_changes.bump();
        self.server_changes.bump();
        self.changes.bump();
    }

    pub(crate) fn shutdown(self: Arc<Self>) -> BoxFuture<()> {
        Box::pin(async move {
            self.router.remove(self.group, self.replica);
            if let Err(e) = self.raft.shutdown().await {
                tracing::warn!(
                    group = %self.group,
                    replica = %self.replica,
                    error = ?e,
                    "the replica did not stop cleanly"
                );
            }
            self.until_stopped().await;
        })
    }

    /// The error for callers after openraft has stopped.
    pub(crate) fn failed(&self, error: &impl ToString) -> GroupError {
        GroupError::Stopped { group: self.group, detail: error.to_string() }
    }

    pub(crate) fn is_stopped(&self) -> bool {
        self.stopped.load(Ordering::Acquire)
    }

    pub(crate) async fn until_stopped(&self) {
        self.until(|| self.is_stopped()).await;
    }

    /// Resolves when this replica no longer leads in `term`.
    pub(crate) async fn until_not_leading(&self, term: u64) {
        self.until(|| self.is_stopped() || self.leading_term() != Some(term)).await;
    }

    /// Waits for a condition that can change only when `server_changes` is bumped.
    pub(crate) async fn until(&self, condition: impl Fn() -> bool) {
        loop {
            let seen = self.server_changes.version();
            if condition() {
                return;
            }
            self.server_changes.after(seen).await;
        }
    }

    /// Reads openraft's view of the group. `read` must be quick: openraft waits for the same lock.
    pub(crate) fn with_metrics<T>(&self, read: impl FnOnce(&RaftServerMetrics<Types>) -> T) -> T {
        read(&self.server_metrics.borrow_watched())
    }

    /// The term in which this replica leads. `None`: it does not lead.
    pub(crate) fn leading_term(&self) -> Option<u64> {
        if self.is_stopped() {
            return None;
        }
        self.with_metrics(|m| {
            let mine = m.vote.committed && m.vote.leader_id.voted_for == self.replica;
            (m.state == ServerState::Leader && mine).then_some(m.vote.leader_id.term)
        })
    }

    /// The leader, if both it and its node are known.
    pub(crate) fn leader(&self) -> Option<Member> {
        self.with_metrics(|m| {
            let replica = m.current_leader?;
            let node = *m.membership_config.get_node(&replica)?;
            Some(Member { replica, node })
        })
    }

    /// Where to send requests that only the leader can serve.
    pub(crate) fn target(&self) -> Option<Target> {
        let (leader, membership) = (self.leader(), self.with_metrics(|m| Arc::clone(&m.membership_config)));
        let members = || membership.nodes().map(|(_, node)| *node);
        // The learners of a large group are the last to hear of a new leader.
        let voters = || membership.voter_ids().filter_map(|voter| membership.get_node(&voter).copied());
        let among_voters = members().nth(SMALL_FLEET).and_then(|_| self.route.target_among(leader, voters()));
        among_voters.or_else(|| self.route.target(leader, members()))
    }

    /// See [`GroupStatus::fatal`].
    pub(crate) fn fatal(&self) -> Option<String> {
        self.reason_to_stop(&self.raft.metrics().borrow_watched().running_state)
    }

    fn reason_to_stop(&self, running: &Result<(), impl ToString>) -> Option<String> {
        match running {
            Ok(()) => self.is_stopped().then(|| "shut down".to_owned()),
            Err(error) => Some(reason(&self.state, error)),
        }
    }

    pub(crate) fn status(&self) -> GroupStatus {
        // Role, term, leader and membership come from the metrics that `follow_metrics` announces.
        // openraft publishes the rest a moment later: a waiting task would see old values and then
        // wait for the next change.
        let (vote, state, leader, membership_config) =
            self.with_metrics(|m| (m.vote, m.state, m.current_leader, Arc::clone(&m.membership_config)));
        let metrics = self.raft.metrics();
        let m = metrics.borrow_watched();
        let fatal = self.reason_to_stop(&m.running_state);
        let membership = membership_config.membership();
        let role = match state {
            _ if fatal.is_some() => Role::Stopped,
            ServerState::Leader => Role::Leader,
            ServerState::Follower => Role::Follower,
            ServerState::Candidate => Role::Candidate,
            ServerState::Learner => Role::Learner,
            ServerState::Shutdown => Role::Stopped,
        };
        let member = |replica: ReplicaId| membership.get_node(&replica).map(|&node| Member { replica, node });
        let index = |id: &Option<super::types::LogId>| id.as_ref().map(|id| id.index);
        GroupStatus {
            group: self.group,
            replica: self.replica,
            role,
            term: vote.leader_id.term,
            leader: leader.and_then(member),
            last_log: m.last_log_index,
            committed: index(&m.local_committed),
            // From the state itself: `changes` announces it before openraft's metrics show it.
            applied: index(&self.state.applied.read().last),
            snapshot: index(&m.snapshot),
            purged: index(&m.purged),
            voters: voters(membership),
            learners: membership.non_write_voter_ids().filter_map(member).collect(),
            joint: membership.get_joint_config().len() > 1,
            matched: m
                .replication
                .iter()
                .flatten()
                .map(|(&replica, matched)| (replica, index(matched)))
                .collect(),
            quorum_ack_ms: m
                .last_quorum_acked
                .filter(|_| state == ServerState::Leader)
                .map(|at| openraft::Instant::elapsed(&at.into_inner()).as_millis() as u64),
            fatal,
        }
    }
}

impl ProposalTarget for Core {
    fn group(&self) -> GroupId {
        self.group
    }
    fn retry_timeout(&self) -> Duration {
        self.timings.propose_deadline
    }
    fn queue(&self) -> &ProposalQueue {
        &self.queue
    }
    fn session(&self) -> &Arc<Session> {
        &self.session
    }
    fn retry_signal(&self) -> &ChangeNotifier {
        &self.server_changes
    }
    fn stopped(&self) -> Option<String> {
        self.is_stopped().then(|| self.fatal().unwrap_or_else(|| "shut down".into()))
    }
    fn on_no_leader(self: Arc<Self>) {
        self.check_leader();
    }
}

/// Why openraft stopped. Its own text about unreadable entries is meant for its developers.
fn reason(state: &State, error: &impl ToString) -> String {
    state.unreadable().map_or_else(|| error.to_string(), |why| why.to_string())
}

/// A random duration of at most `max_ms`.
pub(crate) fn jitter(max_ms: u64) -> Duration {
    let mut random = [0; 8];
    Runtime::entropy(&mut random);
    Duration::from_millis(u64::from_le_bytes(random) % (max_ms + 1))
}

/// All voters. During a joint change, those of both configurations.
pub(crate) fn voters(membership: &Membership) -> Vec<Member> {
    let member = |replica: ReplicaId| membership.get_node(&replica).map(|&node| Member { replica, node });
    membership.voter_ids().filter_map(member).collect()
}
