//! Calls for build contexts. A context is streamed, so that it need not fit into memory.

use std::io;

use bytes::Bytes;
use futures_util::Stream;

use super::{Client, ClientError};
use crate::types::*;
use crate::uri::encode;

impl Client {
    pub async fn list_contexts(&self) -> Result<ContextList, ClientError> {
        self.get("/v1/contexts").await
    }

    /// `None` if the node does not have the context.
    pub async fn find_context(&self, digest: &str) -> Result<Option<ContextView>, ClientError> {
        match self.get(&format!("/v1/contexts/{}", encode(digest))).await {
            Ok(view) => Ok(Some(view)),
            Err(ClientError::Api { error, .. }) if error.code == ErrorCode::NotFound => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Sends a build context of `bytes` bytes.
    pub async fn send_context(
        &self,
        bytes: u64,
        pieces: impl Stream<Item = io::Result<Bytes>> + Send + 'static,
    ) -> Result<ContextView, ClientError> {
        self.upload("/v1/contexts", "application/x-tar", Some(bytes), pieces).await
    }
}
