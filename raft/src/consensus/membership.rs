//! Membership changes of a group, including its bootstrap.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use longshore_core::ids::ReplicaId;
use longshore_core::machine::{GroupError, GroupStatus, Member};
use longshore_core::{Instant, Runtime};
use openraft::ChangeMembers;
use openraft::error::{ClientWriteError, RaftError};
use openraft::raft::ClientWriteResponse;

use super::core::Core;
use super::types::Types;
use crate::transport::BoxFuture;

type Changed = Result<ClientWriteResponse<Types>, RaftError<Types, ClientWriteError<Types>>>;

impl Core {
    /// See [`Group::bootstrap`](super::group::Group::bootstrap).
    pub(crate) fn bootstrap(self: Arc<Self>) -> BoxFuture<Result<(), GroupError>> {
        Box::pin(async move {
            let members = BTreeMap::from([(self.replica, self.node)]);
            match self.raft.initialize(members).await {
                Ok(()) => {
                    // There is no other voter, so there is no need to wait for a tick.
                    let elected = self.raft.trigger().elect(false).await;
                    elected.map_err(|e| self.failed(&e))?;
                }
                Err(RaftError::APIError(_)) if self.has_vote(self.replica) => {}
                Err(RaftError::APIError(e)) => return Err(GroupError::Membership(e.to_string())),
                Err(RaftError::Fatal(e)) => return Err(self.failed(&e)),
            }
            self.wait_for(|status| status.leader.is_some() && status.applied.is_some()).await
        })
    }

    /// See [`Group::wait_for`](super::group::Group::wait_for).
    pub(crate) async fn wait_for(&self, condition: impl Fn(&GroupStatus) -> bool) -> Result<(), GroupError> {
        let deadline = Instant::now() + self.timings.propose_deadline;
        loop {
            let seen = self.changes.version();
            let status = self.status();
            if condition(&status) {
                return Ok(());
            }
            if let Some(fatal) = status.fatal {
                return Err(self.failed(&fatal));
            }
            if Runtime::timeout_at(deadline, self.changes.after(seen)).await.is_err() {
                let detail = format!("timed out; this replica is {:?} in term {}", status.role, status.term);
                return Err(GroupError::NoQuorum { group: self.group, detail });
            }
        }
    }

    /// See [`Group::add_learner`](super::group::Group::add_learner).
    pub(crate) fn add_learner(self: Arc<Self>, member: Member) -> BoxFuture<Result<(), GroupError>> {
        Box::pin(async move {
            let add = self.raft.add_learner(member.replica, member.node, false);
            self.membership_change(add).await
        })
    }

    /// See [`Group::change_voters`](super::group::Group::change_voters).
    pub(crate) fn change_voters(
        self: Arc<Self>,
        voters: BTreeSet<ReplicaId>,
    ) -> BoxFuture<Result<(), GroupError>> {
        Box::pin(async move {
            let stays = voters.contains(&self.replica);
            let change = self.raft.change_membership(ChangeMembers::ReplaceAllVoters(voters), true);
            self.membership_change(change).await?;
            if !stays {
                // Without a vote, openraft would let it keep leading.
                let router = self.router.clone();
                self.transfer_away(&|node| router.is_suspect(node));
            }
            Ok(())
        })
    }

    /// See [`Group::remove_learner`](super::group::Group::remove_learner).
    pub(crate) fn remove_learner(self: Arc<Self>, replica: ReplicaId) -> BoxFuture<Result<(), GroupError>> {
        Box::pin(async move {
            if self.has_vote(replica) {
                let detail = format!("{replica} has a vote: remove it from the voters first");
                return Err(GroupError::Membership(detail));
            }
            let change = ChangeMembers::RemoveNodes(BTreeSet::from([replica]));
            self.membership_change(self.raft.change_membership(change, true)).await
        })
    }

    async fn membership_change(
        self: &Arc<Self>,
        change: impl Future<Output = Changed> + Send,
    ) -> Result<(), GroupError> {
        let group = self.group;
        let _guard = self.quiescence.begin_request();
        if self.leading_term().is_some() && !self.has_quorum().await {
            let detail = "this leader has no quorum".into();
            return Err(GroupError::NoQuorum { group, detail });
        }
        let unknown = |detail: String| GroupError::OutcomeUnknown { detail };
        let change = async {
            self.until_own_entry_is_applied().await;
            change.await
        };
        match Runtime::timeout(self.timings.propose_deadline, change).await {
            Err(_) => Err(unknown("the membership change was not committed in time".into())),
            Ok(Ok(_)) => Ok(()),
            Ok(Err(RaftError::Fatal(e))) => Err(self.failed(&e)),
            Ok(Err(RaftError::APIError(ClientWriteError::ForwardToLeader(forward)))) => {
                let leader = forward.leader_id.zip(forward.leader_node);
                let leader = leader.map(|(replica, node)| Member { replica, node });
                Err(GroupError::NotLeader { group, leader })
            }
            Ok(Err(RaftError::APIError(e @ ClientWriteError::LogEntryDiscarded(_)))) => {
                Err(unknown(e.to_string()))
            }
            Ok(Err(RaftError::APIError(e))) => Err(GroupError::Membership(e.to_string())),
        }
    }

    /// openraft refuses a change of members until the leader has committed an entry of its own term.
    /// Resolves at once on other replicas.
    async fn until_own_entry_is_applied(&self) {
        loop {
            let seen = self.changes.version();
            let Some(term) = self.leading_term() else { return };
            if self.state.applied.read().last.is_some_and(|last| last.leader_id.term >= term) {
                return;
            }
            self.changes.after(seen).await;
        }
    }

    fn has_vote(&self, replica: ReplicaId) -> bool {
        self.status().voters.iter().any(|voter| voter.replica == replica)
    }
}
