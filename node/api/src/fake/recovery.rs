//! Recovery of the fake fleet: the node gamma is lost, and two groups have lost their majority.

use async_trait::async_trait;

use super::FakeFleet;
use crate::service::RecoveryService;
use crate::types::*;

fn lost_group(group: &str, first: u32, copy: Option<BestCopyView>) -> LostGroupView {
    let partitions = PartitionsView { first, last: first + 7 };
    let members = ["alpha", "gamma", "delta"].map(str::to_owned).to_vec();
    LostGroupView { group: group.into(), partitions, members, copy }
}

#[async_trait]
impl RecoveryService for FakeFleet {
    async fn recovery(&self) -> Result<RecoveryView, ApiError> {
        self.enter("recovery", "").await?;
        let is_done = self.state.lock().is_recovered;
        let event = RecoveryEventView {
            generation: 1,
            at_ms: 1_700_000_000_000,
            lost: vec!["gamma".into()],
            groups_restarted: 1,
            groups_emptied: 1,
            restored: false,
        };
        Ok(RecoveryView {
            reviving: false,
            generation: is_done.into(),
            has_quorum: true,
            groups_starting: Vec::new(),
            events: if is_done { vec![event] } else { Vec::new() },
        })
    }

    async fn plan_recovery(&self) -> Result<RecoveryPlanView, ApiError> {
        self.enter("plan_recovery", "").await?;
        let copy = BestCopyView { node: "alpha".into(), term: 4, index: 120 };
        let missing = MissingMember { id: "n3".into(), name: "gamma".into(), last_seen_ms: Some(720_000) };
        Ok(RecoveryPlanView {
            missing: vec![missing],
            nodes_total: 3,
            control: None,
            groups_total: 32,
            groups: vec![lost_group("g1", 0, Some(copy)), lost_group("g2", 8, None)],
        })
    }

    async fn recover(&self, request: RecoverRequest) -> Result<RecoveryStartedView, ApiError> {
        self.enter("recover", &request.lost.join(",")).await?;
        self.state.lock().is_recovered = true;
        Ok(RecoveryStartedView { generation: 1, restarting: None })
    }
}
