//! The scaling of the fake fleet's only run.

use async_trait::async_trait;
use longshore_model::scaling::{Goal, ScalePolicy};

use super::FakeFleet;
use crate::service::{RunService, ScaleService};
use crate::types::*;

const NOON_MS: u64 = 1_800_014_400_000;

fn view() -> ScaleView {
    let (from, to, cause) = (4, 6, ScaleCause::Now);
    let forecast =
        ForecastView { copies: None, load: None, accuracy: None, proven: false, data_ms: 43_200_000 };
    let round = RoundView {
        age_ms: 2_000,
        wanted: 8,
        wanted_since_ms: NOON_MS + 70_000,
        load: Some(5.4),
        capacity: 1.0,
        measured: 6,
        unknown: 0,
        blind: false,
        now: 8,
        last_hour: 6,
        percentile: 5.1,
        forecast: Some(forecast),
        held: Some(HoldView { reason: HoldReason::UpCooldown, left_ms: Some(220_000), detail: None }),
    };
    let mean = |step: u64| MeanLoadView {
        at_ms: NOON_MS - (12 - step) * 300_000,
        load: step as f64 / 3.0,
        copies: 4,
    };
    ScaleView {
        run: "op-1-2-3".into(),
        name: "shop".into(),
        copies: 6,
        up: 6,
        policy: Some(ScalePolicy { min: 2, ..ScalePolicy::new(20, Goal::Cpu(700)) }.into()),
        paused: false,
        round: Some(round),
        decisions: vec![DecisionView {
            at_ms: NOON_MS,
            log_time_ms: 9,
            from,
            to,
            cause,
            load: 3.52,
            capacity: 4.0,
        }],
        anomalies: Vec::new(),
        loads: (0..=12).map(mean).collect(),
    }
}

impl FakeFleet {
    pub fn set_goal(&self, goal: ScaleGoal) {
        self.state.lock().goal = Some(goal);
    }

    fn scaling(&self) -> ScaleView {
        let mut view = view();
        if let Some(policy) = &mut view.policy {
            policy.goal = self.state.lock().goal.unwrap_or(policy.goal);
        }
        view
    }
}

#[async_trait]
impl ScaleService for FakeFleet {
    async fn list_scaling(&self) -> Result<Vec<ScaleView>, ApiError> {
        self.enter("list_scaling", "").await.map(|()| vec![self.scaling()])
    }

    async fn inspect_scaling(&self, run: String, _: ScaleQuery) -> Result<ScaleView, ApiError> {
        self.enter("inspect_scaling", &run).await.map(|()| self.scaling())
    }

    async fn edit_scaling(&self, run: String, edit: ScaleEdit) -> Result<ScaleView, ApiError> {
        self.enter("edit_scaling", &format!("{run} {:?} {:?}", edit.goal, edit.paused))
            .await
            .map(|()| self.scaling())
    }

    async fn remove_scaling(&self, run: String) -> Result<ScaleView, ApiError> {
        self.enter("remove_scaling", &run).await.map(|()| ScaleView { policy: None, round: None, ..view() })
    }

    async fn resize_run(&self, run: String, copies: u16) -> Result<RunView, ApiError> {
        self.enter("resize_run", &format!("{run} {copies}")).await?;
        self.inspect_run(run).await
    }

    async fn report_load(&self, run: String, load: f64) -> Result<(), ApiError> {
        self.enter("report_load", &format!("{run} {load}")).await
    }
}
