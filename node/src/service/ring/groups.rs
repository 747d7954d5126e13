//! Groups: the list, the details of one, and the transfer of leadership.

use data_encoding::HEXLOWER;
use longshore_api::service::GroupService;
use longshore_api::types::*;
use longshore_core::machine::{GroupStatus, Role};
use longshore_core::{GroupId, Runtime};
use longshore_macros::service;

use super::no_ring;
use crate::fleet::ring::PartitionReplica;
use crate::service::keys::router_error;
use crate::service::views::{leader_name, name_of};
use crate::service::{LISTING_TIMEOUT, NodeApi, group_error};

#[service]
impl GroupService for NodeApi {
    async fn list_groups(&self, query: GroupQuery) -> Result<GroupList, ApiError> {
        let stale = !self.linearize_briefly().await;
        let placements = self.with_ring(|observed| {
            let all = observed.ring.placements();
            Ok(all
                .map(|(group, placement)| (group, observed.placement(group, placement)))
                .collect::<Vec<_>>())
        })?;
        let views = placements.into_iter().map(|(group, placement)| self.group(group, placement, query.keys));
        Ok(GroupList { groups: futures_util::future::join_all(views).await, stale })
    }

    async fn inspect_group(&self, group: String) -> Result<GroupView, ApiError> {
        self.linearize_briefly().await;
        let (group, placement) = self.placement(&group)?;
        let mut view = self.group(group, placement, true).await;
        if let (Some(view), Some(replica)) = (&mut view.replica, self.replicas.get(group)) {
            let (applied, digest) = replica.digest();
            (view.applied_index, view.digest) = (applied, Some(HEXLOWER.encode(&digest)));
        }
        Ok(view)
    }

    async fn transfer_group(
        &self,
        group: String,
        request: TransferRequest,
    ) -> Result<TransferView, ApiError> {
        self.linearize().await?;
        if group == GroupId::CONTROL.to_string() {
            return self.transfer_control(&request.to).await;
        }
        let (group, placement) = self.placement(&group)?;
        let node = self.resolve(&request.to)?;
        let (name, replica) = self.core.group.with_state(|state| {
            let ring = state.ring.as_ref().ok_or_else(no_ring)?;
            // If the node's replica is being replaced, this is the new one, which cannot lead yet.
            let replica = ring.placement(group).ok_or_else(no_ring)?.replica_on(node);
            Ok::<_, ApiError>((name_of(state, node), replica))
        })?;
        let conflict = |message: String| ApiError::new(ErrorCode::Conflict, message);
        let Some(replica) = replica else {
            let members = placement.members.join(", ");
            let hint = format!("its replicas are on {members}");
            return Err(conflict(format!("{name} has no replica of {group} that can lead it")).hint(hint));
        };
        if !self.core.is_alive(node) {
            return Err(conflict(format!("{name} cannot be reached")));
        }
        self.router.transfer(group, replica).await.map_err(router_error)?;
        Ok(TransferView { group: group.to_string(), from: placement.leader, to: name })
    }
}

impl NodeApi {
    async fn transfer_control(&self, to: &str) -> Result<TransferView, ApiError> {
        let (node, status) = (self.resolve(to)?, self.core.group.status());
        let (from, to) =
            self.core.group.with_state(|state| (leader_name(state, &status), name_of(state, node)));
        let voter = status.voters.iter().find(|voter| voter.node == node && self.core.is_alive(node));
        let voter = voter.ok_or_else(|| {
            ApiError::new(
                ErrorCode::Conflict,
                format!("{to} is no voter of the control group, or cannot be reached"),
            )
            .hint("`longshore node ls` shows the roles")
        })?;
        self.core.group.transfer_leader_from_afar(voter.replica).await.map_err(group_error)?;
        Ok(TransferView { group: GroupId::CONTROL.to_string(), from, to })
    }

    async fn group(&self, group: GroupId, placement: PlacementView, keys: bool) -> GroupView {
        // A group without a quorum does not answer, so do not wait for it.
        let keys = match keys && placement.stuck_without.is_empty() {
            true => {
                let status = Runtime::timeout(LISTING_TIMEOUT, self.router.status(group)).await;
                status.ok().and_then(Result::ok)
            }
            false => None,
        };
        let keys = keys.map(|status| GroupKeysView {
            keys: status.keys.keys,
            bytes: status.keys.bytes,
            writes: status.keys.writes,
            expiring: status.keys.expiring,
        });
        // After the status request, which may have woken the group.
        let replica = self.replicas.get(group).map(|replica| self.replica_view(&replica));
        GroupView { placement, replica, keys }
    }

    fn replica_view(&self, replica: &PartitionReplica) -> ReplicaView {
        let GroupStatus { role, term, last_log, committed, applied, snapshot, purged, .. } = replica.status();
        let status = replica.status();
        let names = |members: &[longshore_core::machine::Member]| {
            self.core
                .group
                .with_state(|state| members.iter().map(|member| name_of(state, member.node)).collect())
        };
        ReplicaView {
            id: replica.replica().to_string(),
            role: match role {
                Role::Leader => ReplicaRole::Leader,
                Role::Follower => ReplicaRole::Follower,
                Role::Candidate => ReplicaRole::Candidate,
                Role::Learner => ReplicaRole::Learner,
                Role::Stopped => ReplicaRole::Stopped,
            },
            term,
            last_index: last_log,
            committed_index: committed,
            applied_index: applied,
            snapshot_index: snapshot,
            purged_index: purged,
            digest: None,
            formats: replica.level().release().unwrap_or_default().to_owned(),
            voters: names(&status.voters),
            learners: names(&status.learners),
            at_rest: replica.is_quiescent(),
            fatal: status.fatal,
        }
    }

    fn placement(&self, text: &str) -> Result<(GroupId, PlacementView), ApiError> {
        self.with_ring(|observed| {
            let groups = observed.ring.groups();
            let number = text.strip_prefix('g').unwrap_or(text).parse().ok().map(GroupId);
            let unknown = || {
                let message = format!("there is no group {text:?}; the ring has g1 to g{}", groups.get());
                ApiError::new(ErrorCode::NotFound, message).hint("`longshore group ls` lists the groups")
            };
            let group = number.filter(|group| groups.contains(*group)).ok_or_else(unknown)?;
            let placement = observed.ring.placement(group).ok_or_else(no_ring)?;
            Ok((group, observed.placement(group, placement)))
        })
    }
}
