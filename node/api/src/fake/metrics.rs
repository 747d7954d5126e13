//! The fake fleet's metrics and dashboard.

use std::time::Duration;

use async_trait::async_trait;

use super::FakeFleet;
use crate::service::{MetricsService, OverviewService};
use crate::types::*;

#[async_trait]
impl MetricsService for FakeFleet {
    async fn metrics(
        &self,
        node: Option<String>,
        query: MetricsQuery,
        timeout: Duration,
    ) -> Result<String, ApiError> {
        let node = node.unwrap_or_else(|| "alpha".to_owned());
        self.enter("metrics", &format!("{node} {query:?} {timeout:?}")).await?;
        Self::find(&mut self.state.lock(), &node)?;
        Ok(format!("longshore_node_info{{node=\"{node}\"}} 1\n"))
    }
}

#[async_trait]
impl OverviewService for FakeFleet {
    async fn overview(&self) -> Result<OverviewDocument, ApiError> {
        self.enter("overview", "").await?;
        Ok(OverviewDocument { tag: "\"1\"".to_owned(), json: "{}".into() })
    }
}
