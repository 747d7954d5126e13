//! Calls for nodes.

use std::time::Duration;

use hyper::Method;

use super::{Client, ClientError, body};
use crate::types::*;
use crate::uri::encode;

impl Client {
    pub async fn list_nodes(&self) -> Result<NodeList, ClientError> {
        self.get("/v1/nodes").await
    }

    pub async fn inspect_node(&self, node: &str) -> Result<NodeView, ClientError> {
        self.get(&format!("/v1/nodes/{}", encode(node))).await
    }

    pub async fn update_node(&self, node: &str, update: &NodeUpdate) -> Result<NodeView, ClientError> {
        self.call(Method::PATCH, &format!("/v1/nodes/{}", encode(node)), Some(body(update)), None).await
    }

    pub async fn node_work(&self, node: &str) -> Result<NodeWorkView, ClientError> {
        self.get(&format!("/v1/nodes/{}/work", encode(node))).await
    }

    pub async fn node_removal(&self, node: &str) -> Result<RemovalView, ClientError> {
        self.get(&format!("/v1/nodes/{}/removal", encode(node))).await
    }

    pub async fn remove_node(&self, node: &str, query: RemoveQuery) -> Result<RemovedView, ClientError> {
        let path = format!("/v1/nodes/{}?force={}", encode(node), query.force);
        self.call(Method::DELETE, &path, None, None).await
    }

    /// Makes the node leave the fleet. Waits for the node's unfinished work, and until the fleet
    /// has released the node.
    pub async fn leave(&self, query: LeaveQuery) -> Result<LeaveView, ClientError> {
        let deadline_ms = query.deadline_ms.unwrap_or(LEAVE_DEADLINE_MS);
        let timeout = Duration::from_millis(deadline_ms) + self.reply_timeout + LEAVE_PATIENCE;
        let client = self.clone().with_reply_timeout(timeout);
        // Older nodes refuse the parameter `force`, so it is sent only if it is set.
        let force = if query.force { "&force=true" } else { "" };
        let path = format!("/v1/leave?deadline_ms={deadline_ms}{force}");
        client.call(Method::POST, &path, None, None).await
    }
}
