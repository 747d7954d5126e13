//! The fake fleet's build contexts. It stores only their digests and sizes.

use async_trait::async_trait;
use futures_util::StreamExt;

use super::FakeFleet;
use crate::service::{ApiStream, BuildContextService};
use crate::types::*;

/// Maximum size of a build context.
pub const CONTEXT_MAX_BYTES: u64 = 1 << 20;

#[async_trait]
impl BuildContextService for FakeFleet {
    async fn list_contexts(&self) -> Result<ContextList, ApiError> {
        self.enter("list_contexts", "").await?;
        let contexts = self.state.lock().contexts.clone();
        Ok(ContextList {
            contexts,
            context_max_bytes: CONTEXT_MAX_BYTES,
            kept_max_bytes: 4 * CONTEXT_MAX_BYTES,
        })
    }

    async fn find_context(&self, digest: String) -> Result<ContextView, ApiError> {
        self.enter("find_context", &digest).await?;
        let state = self.state.lock();
        let found = state.contexts.iter().find(|context| context.digest == digest).cloned();
        found.ok_or_else(|| ApiError::new(ErrorCode::NotFound, "there is no such context"))
    }

    async fn take_context(
        &self,
        announced: Option<u64>,
        mut pieces: ApiStream<bytes::Bytes>,
    ) -> Result<ContextView, ApiError> {
        self.enter("take_context", &format!("{announced:?}")).await?;
        let mut bytes = Vec::new();
        while let Some(piece) = pieces.next().await {
            bytes.extend_from_slice(&piece?);
        }
        let digest = blake3::hash(&bytes).to_hex().to_string();
        let view = ContextView { digest, bytes: bytes.len() as u64 };
        self.state.lock().contexts.push(view.clone());
        Ok(view)
    }
}
