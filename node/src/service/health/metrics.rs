//! The metrics of any node.

use std::time::Duration;

use longshore_api::service::MetricsService;
use longshore_api::types::*;
use longshore_macros::service;

use crate::service::NodeApi;

#[service]
impl MetricsService for NodeApi {
    async fn metrics(
        &self,
        node: Option<String>,
        query: MetricsQuery,
        timeout: Duration,
    ) -> Result<String, ApiError> {
        let (of, name) = match node {
            None => (self.core.me, "this node".to_owned()),
            Some(name) => (self.resolve(&name)?, name),
        };
        self.work.metrics.metrics_of(of, query, timeout).await.map_err(|why| {
            ApiError::new(ErrorCode::Busy, format!("{name} has not sent its metrics in time: {why}"))
                .hint("`longshore node ls` shows whether it is alive, and its version")
        })
    }
}
