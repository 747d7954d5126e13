//! The only run of the fake fleet.

use async_trait::async_trait;

use super::FakeFleet;
use crate::service::RunService;
use crate::types::*;

fn run(name: &str) -> RunView {
    let copy = |copy: u32, node: &str, state| CopyView {
        copy,
        node: node.to_owned(),
        state,
        container: format!("{name}.{copy}"),
        container_id: None,
        operation: "op-1-2-3".into(),
        why: (state == CopyStateView::Down).then(|| "alpha is away".to_owned()),
        waits_for: None,
    };
    RunView {
        id: "op-1-2-3".into(),
        name: Some(name.to_owned()),
        image: "nginx:1.27".into(),
        stopped: false,
        copies: vec![copy(1, "alpha", CopyStateView::Down), copy(2, "beta", CopyStateView::Up)],
    }
}

#[async_trait]
impl RunService for FakeFleet {
    async fn list_runs(&self) -> Result<Vec<RunView>, ApiError> {
        self.enter("list_runs", "").await?;
        Ok(vec![run("shop")])
    }

    async fn inspect_run(&self, name: String) -> Result<RunView, ApiError> {
        self.enter("inspect_run", &name).await?;
        match name.as_str() {
            "shop" | "op-1-2-3" => Ok(run("shop")),
            _ => Err(ApiError::new(ErrorCode::NotFound, format!("there is no run {name:?}"))),
        }
    }

    async fn change_run(&self, name: String, change: RunChange) -> Result<RunView, ApiError> {
        self.enter("change_run", &format!("{name} {change:?}")).await?;
        Ok(RunView { stopped: change == RunChange::Stop, ..run("shop") })
    }
}
