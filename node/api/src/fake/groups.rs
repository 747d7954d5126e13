//! The fake fleet's groups, which match its ring.

use async_trait::async_trait;

use super::FakeFleet;
use super::ring::placement;
use crate::service::GroupService;
use crate::types::*;

fn group(number: u32, keys: bool) -> GroupView {
    let placement = placement(number);
    let replica = ReplicaView {
        id: format!("r{}", 100 + number),
        role: if number == 1 { ReplicaRole::Leader } else { ReplicaRole::Follower },
        term: 4,
        last_index: Some(812),
        committed_index: Some(812),
        applied_index: Some(812),
        snapshot_index: None,
        purged_index: None,
        digest: None,
        formats: "0.1.0".into(),
        voters: placement.members.clone(),
        learners: vec![],
        at_rest: number != 1,
        fatal: None,
    };
    let keys = (keys && placement.stuck_without.is_empty()).then_some(GroupKeysView {
        keys: 1200,
        bytes: 614_400,
        writes: 5000,
        expiring: 3,
    });
    GroupView { replica: placement.failure.is_none().then_some(replica), placement, keys }
}

#[async_trait]
impl GroupService for FakeFleet {
    async fn list_groups(&self, query: GroupQuery) -> Result<GroupList, ApiError> {
        self.enter("list_groups", &query.keys.to_string()).await?;
        Ok(GroupList { groups: (1..=4).map(|number| group(number, query.keys)).collect(), stale: false })
    }

    async fn inspect_group(&self, id: String) -> Result<GroupView, ApiError> {
        self.enter("inspect_group", &id).await?;
        let number = id.trim_start_matches('g').parse().ok().filter(|number| (1..=32).contains(number));
        let unknown = || ApiError::new(ErrorCode::NotFound, format!("there is no group {id:?}"));
        Ok(group(number.ok_or_else(unknown)?, true))
    }

    async fn transfer_group(&self, id: String, request: TransferRequest) -> Result<TransferView, ApiError> {
        self.enter("transfer_group", &format!("{id} {}", request.to)).await?;
        Self::find(&mut self.state.lock(), &request.to)?;
        Ok(TransferView { group: id, from: Some("alpha".into()), to: request.to })
    }
}
