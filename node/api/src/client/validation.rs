//! Calls of `doctor` and `validate`.

use hyper::Method;

use super::{Client, ClientError, body};
use crate::types::*;
use crate::uri::encode;

impl Client {
    pub async fn checkup(&self) -> Result<Checkup, ClientError> {
        self.get("/v1/doctor").await
    }

    /// `nodes`: empty for the first [`VALIDATED_NODES_MAX`] living ones.
    pub async fn vitals(&self, nodes: &[String]) -> Result<Vitals, ClientError> {
        self.get(&format!("/v1/validation/vitals?nodes={}", encode(nodes.join(",")))).await
    }

    /// Returns when all requests of the load have ended.
    pub async fn apply_load(&self, request: &LoadRequest) -> Result<LoadResult, ClientError> {
        self.call(Method::POST, "/v1/validation/load", Some(body(request)), None).await
    }

    /// Returns the node as it was.
    pub async fn kill_node(&self, node: &str) -> Result<NodeView, ClientError> {
        self.call(Method::POST, &format!("/v1/nodes/{}/kill", encode(node)), None, None).await
    }
}
