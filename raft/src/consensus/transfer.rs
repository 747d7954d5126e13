//! Transfers leadership on request of any node: the leader checks whether the successor is fit, and
//! hands over.
//!
//! Must never: transfer to a replica that has no vote, lags behind, or is on a suspected node.

use std::sync::Arc;
use std::time::Duration;

use longshore_core::Runtime;
use longshore_core::ids::ReplicaId;
use longshore_core::machine::{GroupError, GroupStatus, StateMachine};
use openraft::ServerState;

use super::core::Core;
use super::group::Group;
use super::remote::RemoteGroup;
use super::route::{LeaderRoute, NO_TARGET, Target};
use super::router::Router;
use super::wire::{GroupBody, Reply};
use crate::transport::{BoxFuture, Lane};

/// How many entries the successor may be behind. It gets them before it campaigns.
const CAUGHT_UP_ENTRIES: u64 = 64;
/// Time limit for the leader's reply. It includes an election.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);
/// How many nodes to ask before giving up. Each one names another, or is skipped.
const ATTEMPTS_MAX: u32 = 5;
/// Pause before the next node is asked, since an election may be in progress.
const RETRY_PAUSE: Duration = Duration::from_millis(200);

impl<M: StateMachine> Group<M> {
    /// As [`Group::transfer_leader`], on any replica: this asks the leader. Succeeds at once if
    /// `to` already leads.
    ///
    /// # Errors
    /// [`GroupError::Membership`] with the reason if the leader refuses `to`.
    /// [`GroupError::NoQuorum`] if there is no leader, or if `to` did not become leader in time.
    pub async fn transfer_leader_from_afar(&self, to: ReplicaId) -> Result<(), GroupError> {
        self.core().clone().transfer_leader_from_afar(to).await
    }
}

impl<M: StateMachine> RemoteGroup<M> {
    /// As [`Group::transfer_leader_from_afar`].
    pub async fn transfer_leader_from_afar(&self, to: ReplicaId) -> Result<(), GroupError> {
        ask_leader_by_route(self.route().clone(), to).await
    }
}

impl Core {
    /// See [`Group::transfer_leader`].
    pub(crate) fn transfer_leader(self: Arc<Self>, to: ReplicaId) -> BoxFuture<Result<(), GroupError>> {
        Box::pin(async move { self.transfer_to(to).await })
    }

    /// See [`Group::transfer_leader_from_afar`].
    fn transfer_leader_from_afar(self: Arc<Self>, to: ReplicaId) -> BoxFuture<Result<(), GroupError>> {
        Box::pin(async move {
            if self.leading_term().is_none() {
                return ask_leader(&self.route, || self.target(), to).await;
            }
            if to == self.replica {
                return Ok(());
            }
            check_successor(&self.status(), &self.router, to).map_err(GroupError::Membership)?;
            self.transfer_to(to).await
        })
    }

    async fn transfer_to(self: &Arc<Self>, to: ReplicaId) -> Result<(), GroupError> {
        let group = self.group;
        let Some(term) = self.leading_term() else {
            return Err(GroupError::NotLeader { group, leader: self.leader() });
        };
        let has_vote =
            self.with_metrics(|m| m.membership_config.membership().voter_ids().any(|voter| voter == to));
        if !has_vote {
            return Err(GroupError::Membership(format!("{to} has no vote in {group}")));
        }
        let _guard = self.quiescence.begin_request();
        self.wake("a transfer");
        let asked = self.raft.trigger().transfer_leader(to).await;
        asked.map_err(|e| GroupError::Stopped { group, detail: e.to_string() })?;
        if !self.wait_for_successor(term).await {
            return Err(GroupError::NoQuorum {
                group,
                detail: format!("{to} did not become leader in time"),
            });
        }
        Ok(())
    }

    /// Waits for the end of a transfer, and returns whether another replica has taken over.
    ///
    /// Meanwhile the leader takes no writes and sends no heartbeats. If the successor does not take
    /// over within an election timeout, openraft lets the leader campaign again.
    pub(crate) async fn wait_for_successor(self: &Arc<Self>, term: u64) -> bool {
        let wait = Duration::from_millis(self.timings.election_max_ms * 2);
        if Runtime::timeout(wait, self.until_not_leading(term)).await.is_err() {
            // A quiescent leader has no election timer.
            self.wake("the leadership transfer failed");
        }

        // The metrics show a new role at once, but a new vote only when it is on the disk.
        let has_successor = self
            .with_metrics(|m| m.state == ServerState::Follower || m.vote.leader_id.voted_for != self.replica);
        if !has_successor {
            tracing::info!(group = %self.group, term, "the leadership transfer failed: campaigning again");
        }
        has_successor
    }

    /// Handles [`GroupBody::HandOver`].
    pub(crate) async fn on_hand_over(self: &Arc<Self>, to: ReplicaId) -> Reply {
        if self.leading_term().is_none() {
            return Reply::NotLeader { leader: self.leader() };
        }
        if to == self.replica {
            return Reply::TransferLeader(None);
        }
        if let Err(why) = check_successor(&self.status(), &self.router, to) {
            return Reply::TransferLeader(Some(why));
        }
        match self.transfer_to(to).await {
            Ok(()) => Reply::TransferLeader(None),
            Err(GroupError::NotLeader { leader, .. }) => Reply::NotLeader { leader },
            Err(error) => Reply::TransferLeader(Some(error.to_string())),
        }
    }
}

fn check_successor(status: &GroupStatus, router: &Router, to: ReplicaId) -> Result<(), String> {
    let Some(successor) = status.voters.iter().find(|voter| voter.replica == to) else {
        return Err(format!("{to} has no vote in {}", status.group));
    };
    if router.is_suspect(successor.node) {
        return Err(format!("{} cannot be reached from the leader", successor.node));
    }
    let matched = status.matched.iter().find(|(replica, _)| *replica == to).and_then(|(_, index)| *index);
    let behind = status.last_log.unwrap_or(0).saturating_sub(matched.unwrap_or(0));
    if behind > CAUGHT_UP_ENTRIES {
        return Err(format!("{to} is {behind} entries behind; try again when it has caught up"));
    }
    Ok(())
}

fn ask_leader_by_route(route: Arc<LeaderRoute>, to: ReplicaId) -> BoxFuture<Result<(), GroupError>> {
    Box::pin(async move { ask_leader(&route, || route.target(None, []), to).await })
}

async fn ask_leader(
    route: &LeaderRoute,
    target: impl Fn() -> Option<Target>,
    to: ReplicaId,
) -> Result<(), GroupError> {
    let mut detail = NO_TARGET.to_owned();
    for attempt in 0..ATTEMPTS_MAX {
        if attempt > 0 {
            Runtime::sleep(RETRY_PAUSE).await;
        }
        let Some(target) = target() else { continue };
        match route.ask(target, Lane::Control, GroupBody::HandOver(to), ANSWER_TIMEOUT).await {
            Ok(Reply::TransferLeader(None)) => return Ok(()),
            Ok(Reply::TransferLeader(Some(why))) => return Err(GroupError::Membership(why)),
            Ok(Reply::NotLeader { leader }) => {
                route.declined(target, leader);
                detail = format!("{} does not lead the group", target.0);
            }
            Ok(_) => detail = format!("{} sent an unexpected reply", target.0),
            Err(error) => {
                route.declined(target, None);
                detail = error.to_string();
            }
        }
    }
    Err(GroupError::NoQuorum { group: route.group, detail })
}

#[cfg(test)]
mod tests {
    use longshore_core::ids::{GroupId, NodeId};
    use longshore_core::machine::{Member, Role};

    use super::*;

    #[test]
    fn unfit_successor_is_refused() {
        let on = |node: u64| Member { replica: ReplicaId(node * 10), node: NodeId(node) };
        let status = GroupStatus {
            group: GroupId(7),
            replica: ReplicaId(10),
            role: Role::Leader,
            term: 1,
            leader: Some(on(1)),
            last_log: Some(100),
            committed: Some(100),
            applied: Some(100),
            snapshot: None,
            purged: None,
            voters: vec![on(1), on(2), on(3), on(4)],
            learners: vec![on(5)],
            joint: false,
            matched: vec![
                (ReplicaId(20), Some(100 - CAUGHT_UP_ENTRIES)),
                (ReplicaId(30), Some(35)),
                (ReplicaId(40), Some(100)),
            ],
            quorum_ack_ms: Some(0),
            fatal: None,
        };
        let router = Router::new(NodeId(1));
        router.set_suspect(NodeId(4), true);
        let check = |replica| check_successor(&status, &router, ReplicaId(replica));
        assert_eq!(check(20), Ok(()));
        for (replica, why) in
            [(30, "65 entries behind"), (40, "n4 cannot be reached"), (50, "no vote"), (60, "no vote")]
        {
            let refused = check(replica).unwrap_err();
            assert!(refused.contains(why), "{replica}: {refused}");
        }
    }
}
