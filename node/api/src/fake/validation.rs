//! The fake fleet's checkup. It takes no load.

use async_trait::async_trait;

use super::{FakeFleet, health};
use crate::service::{NodeService, ValidationService};
use crate::types::*;

#[async_trait]
impl ValidationService for FakeFleet {
    async fn checkup(&self) -> Result<Checkup, ApiError> {
        self.enter("checkup", "").await?;
        let finding = |problem: ProblemView| {
            let ProblemView { code, severity, nodes, what, remedy, muted, .. } = problem;
            Finding { code, severity, security: false, nodes, what, remedy, muted }
        };
        Ok(Checkup {
            fleet: "f1".to_owned(),
            version: "0.13.0".to_owned(),
            nodes: 3,
            findings: health().problems.into_iter().map(finding).collect(),
            unknown: vec![MissingNode { node: "gamma".to_owned(), why: "it does not respond".to_owned() }],
            security_checked: true,
        })
    }

    async fn try_mirrors(&self) -> Result<Checkup, ApiError> {
        self.enter("try_mirrors", "").await?;
        Ok(Checkup {
            fleet: "f1".to_owned(),
            version: "0.30.0".to_owned(),
            nodes: 3,
            findings: Vec::new(),
            unknown: Vec::new(),
            security_checked: false,
        })
    }

    async fn vitals(&self, nodes: Vec<String>) -> Result<Vitals, ApiError> {
        self.enter("vitals", &nodes.join(",")).await.map(|_| Vitals::default())
    }

    async fn apply_load(&self, request: LoadRequest) -> Result<LoadResult, ApiError> {
        self.enter("apply_load", &request.count.to_string()).await?;
        Ok(LoadResult { failed: request.count, ..LoadResult::default() })
    }

    async fn kill_node(&self, node: String) -> Result<NodeView, ApiError> {
        self.enter("kill_node", &node).await?;
        self.inspect_node(node).await
    }
}
