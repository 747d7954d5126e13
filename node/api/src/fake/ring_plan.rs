//! Plans of the fake fleet's ring.

use async_trait::async_trait;

use super::FakeFleet;
use super::ring::NAMES;
use crate::service::RingPlanService;
use crate::types::*;

#[async_trait]
impl RingPlanService for FakeFleet {
    async fn plan_ring(&self, query: RingPlanQuery) -> Result<RingPlanView, ApiError> {
        let added: Vec<String> =
            query.add.iter().map(|node| format!("{}/{:?}/{:?}", node.name, node.weight, node.zone)).collect();
        self.enter("plan_ring", &format!("+{} -{}", added.join(","), query.remove.join(","))).await?;
        let to = query.add.first().map(|node| node.name.clone());
        let moves = (1..=24).map(|number| MoveView {
            group: format!("g{number}"),
            from: Some(NAMES[number % 3].into()),
            to: to.clone(),
        });
        let node = |name: &str, after| PlanNodeView { name: name.into(), before: 32, after };
        let mut nodes: Vec<PlanNodeView> = NAMES.iter().map(|name| node(name, 24)).collect();
        nodes.extend(to.iter().map(|name| PlanNodeView { before: 0, ..node(name, 24) }));
        let even = |each: u32| SpreadView { min: each, max: each, mean: f64::from(each), max_over_mean: 1.0 };
        Ok(RingPlanView {
            moves: moves.collect(),
            copies: 24,
            copies_anyway: 0,
            replicas_before: 3,
            replicas_after: 3,
            nodes,
            balance_before: even(32),
            balance_after: even(24),
            pairs_in_one_zone_before: 32,
            pairs_in_one_zone_after: 24,
        })
    }

    async fn pause_ring(&self, paused: bool) -> Result<RingPauseView, ApiError> {
        self.enter("pause_ring", &paused.to_string()).await?;
        self.state.lock().ring_paused = paused;
        Ok(RingPauseView { paused, changes_under_way: 1 })
    }

    async fn rebalance_ring(&self) -> Result<RebalanceView, ApiError> {
        self.enter("rebalance_ring", "").await?;
        let paused = self.state.lock().ring_paused;
        Ok(RebalanceView { changed: false, target_epoch: 2, copies: 0, moves: vec![], paused })
    }
}
