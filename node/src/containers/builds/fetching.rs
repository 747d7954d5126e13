//! Fetches a context from another node in chunks, several of which are transferred at a time.
//!
//! A lost chunk is requested again. A node with a damaged copy is told so, and the next node is
//! tried.
//!
//! Must never: keep bytes with a wrong digest.

use std::sync::Arc;
use std::time::Duration;

use futures_util::{StreamExt, stream};
use longshore_core::{NodeId, Runtime};
use longshore_model::operations::BuildContext;
use longshore_raft::transport::{Lane, TransportError, TransportRef};
use longshore_storage::{BlobDigest, BlobError, BlobInfo, BlobReader};

use super::calls::{BuildCall, BuildReply, CHUNK_BYTES, decode_piece};
use super::contexts::{ContextError, Contexts};
use crate::docker::{EngineError, OnProgress, PullProgress};
use crate::wire;

/// Time limits for asking whether a node has a context, and for a chunk.
const REPLY_TIMEOUT: Duration = Duration::from_secs(3);
const CHUNK_TIMEOUT: Duration = Duration::from_secs(15);
/// Nodes queried at a time.
const CONCURRENT_QUERIES: usize = 16;
/// Chunks requested at a time: enough that the next one has arrived when the last one is written,
/// and few enough to hold in memory.
const CONCURRENT_CHUNKS: usize = 4;
/// Attempts for each chunk, and the pause after the first one. The pause doubles each time, 6 s in
/// total, in addition to the reply times.
const CHUNK_ATTEMPTS: u32 = 6;
const FIRST_RETRY_PAUSE: Duration = Duration::from_millis(200);

/// Nodes that may have a context.
#[derive(Debug, Clone, Default)]
pub(super) struct Sources {
    /// The node that received the context from the client, with its name. `None` if it is this node
    /// or is no longer a member.
    pub(super) holder: Option<(NodeId, String)>,
    /// Other reachable nodes, which may have built it.
    pub(super) others: Vec<NodeId>,
    /// Number of unreachable nodes.
    pub(super) unreachable: usize,
}

/// The download of one build context from another node.
pub(crate) struct ContextFetcher<'a> {
    pub(crate) contexts: &'a Arc<Contexts>,
    pub(crate) transport: &'a TransportRef,
    pub(crate) on_progress: &'a OnProgress,
    /// Makes the message for the same store on other nodes.
    pub(crate) encode: fn(BuildCall) -> bytes::Bytes,
}

/// Whether a node has a context.
pub(crate) enum ContextAvailability {
    Has,
    Missing,
    /// The node did not answer, for this reason.
    Silent(String),
}

impl ContextAvailability {
    fn of(context: BlobInfo, reply: Result<BuildReply, String>) -> Self {
        match reply {
            Ok(BuildReply::Has { bytes }) if bytes == context.bytes => Self::Has,
            Ok(BuildReply::Failed(why)) | Err(why) => Self::Silent(why),
            Ok(_) => Self::Missing,
        }
    }
}

fn decoded(sent: Result<bytes::Bytes, TransportError>) -> Result<BuildReply, String> {
    sent.map_err(|error| error.to_string()).and_then(|body| wire::decode_reply(&body))
}

/// Whether another node says that it has a context.
pub(crate) async fn has_context(transport: &TransportRef, node: NodeId, context: &BuildContext) -> bool {
    let call = wire::encode(&BuildCall::Has { digest: context.digest });
    let sent = wire::send_until_answered(transport, node, Lane::Control, call, REPLY_TIMEOUT).await;
    matches!(decoded(sent), Ok(BuildReply::Has { bytes }) if bytes == context.bytes)
}

/// Why fetching a context from a node failed.
pub(crate) enum FetchError {
    /// The transfer failed.
    Broken(String),
    /// The digest or length is wrong.
    Damaged,
    /// This node cannot store it.
    Here(ContextError),
}

pub(super) fn unavailable(detail: impl Into<String>) -> EngineError {
    EngineError::ContextUnavailable { detail: detail.into() }
}

/// Converts an error of this node's store.
pub(super) fn local_error(error: impl Into<ContextError>) -> EngineError {
    match error.into() {
        ContextError::Blob(BlobError::TooLarge { bytes, limit }) => {
            EngineError::ContextTooLarge { bytes, limit }
        }
        ContextError::Blob(error @ BlobError::Full { .. }) => unavailable(format!(
            "waiting for space on this node: {error}; raise limits.build_contexts on it if builds wait too long"
        )),
        ContextError::Blob(error @ BlobError::NoSpace { .. }) => unavailable(format!(
            "waiting for disk space on this node: {error}; free space on the disk of its state directory, or lower limits.disk_floor"
        )),
        error => unavailable(format!(
            "error on this node: {error}; check its log, and that its user owns the state directory"
        )),
    }
}

impl ContextFetcher<'_> {
    /// Fetches the context. Returns `None` if no node has an undamaged copy.
    pub(super) async fn get(
        &self,
        context: &BuildContext,
        sources: Sources,
    ) -> Result<Option<BlobReader>, EngineError> {
        let Sources { holder, others, unreachable } = sources;
        let limit = self.contexts.limits().one_bytes;
        if context.bytes > limit {
            return Err(EngineError::ContextTooLarge { bytes: context.bytes, limit });
        }
        let context = BlobInfo { digest: BlobDigest(context.digest), bytes: context.bytes };
        let (mut holder_error, mut transfer_error, mut unanswered) = (None, None, unreachable);
        if let Some((node, name)) = holder {
            match self.query(context, node).await {
                ContextAvailability::Has => match self.fetch(context, node).await {
                    Ok(reader) => return Ok(Some(reader)),
                    Err(FetchError::Here(error)) => return Err(local_error(error)),
                    Err(FetchError::Broken(why)) => transfer_error = Some(format!("{name}: {why}")),
                    Err(FetchError::Damaged) => {}
                },
                ContextAvailability::Missing => {}
                ContextAvailability::Silent(why) => {
                    holder_error = Some(format!(
                        "node {name} has it but does not answer ({why}); restart that node, or repeat `longshore build`"
                    ));
                }
            }
        }
        let queries = others.into_iter().map(|node| async move { (node, self.query(context, node).await) });
        let mut replies = stream::iter(queries).buffered(CONCURRENT_QUERIES);
        while let Some((node, reply)) = replies.next().await {
            match reply {
                ContextAvailability::Has => match self.fetch(context, node).await {
                    Ok(reader) => return Ok(Some(reader)),
                    Err(FetchError::Here(error)) => return Err(local_error(error)),
                    Err(FetchError::Broken(why)) => transfer_error = Some(format!("{node}: {why}")),
                    Err(FetchError::Damaged) => {}
                },
                ContextAvailability::Missing => {}
                ContextAvailability::Silent(_) => unanswered += 1,
            }
        }
        match holder_error.or(transfer_error) {
            Some(why) => Err(unavailable(why)),
            None if unanswered > 0 => Err(unavailable(format!(
                "{unanswered} nodes that may have it do not answer; restart them, or repeat `longshore build`"
            ))),
            None => Ok(None),
        }
    }

    pub(crate) async fn query(&self, context: BlobInfo, node: NodeId) -> ContextAvailability {
        let call = BuildCall::Has { digest: context.digest.0 };
        ContextAvailability::of(context, self.call(node, call, REPLY_TIMEOUT).await)
    }

    /// Sends a lost query again, for a node that may have the only copy.
    pub(crate) async fn query_holder(&self, context: BlobInfo, node: NodeId) -> ContextAvailability {
        let call = (self.encode)(BuildCall::Has { digest: context.digest.0 });
        let sent = wire::send_until_answered(self.transport, node, Lane::Control, call, REPLY_TIMEOUT).await;
        ContextAvailability::of(context, decoded(sent))
    }

    pub(crate) async fn fetch(&self, context: BlobInfo, from: NodeId) -> Result<BlobReader, FetchError> {
        let digest = context.digest;
        tracing::debug!(%digest, %from, bytes = context.bytes, "fetching a blob from another node");
        let mut upload = self.contexts.begin(Some(context.bytes)).await.map_err(FetchError::Here)?;
        let offsets = (0..context.bytes).step_by(CHUNK_BYTES as usize);
        let chunks = offsets.map(|offset| self.chunk(context, from, offset));
        let mut chunks = stream::iter(chunks).buffered(CONCURRENT_CHUNKS);
        let mut current_bytes = 0;
        let mut is_complete = true;
        while let Some(chunk) = chunks.next().await {
            let Some(chunk) = chunk? else {
                is_complete = false;
                break;
            };
            current_bytes += chunk.len() as u64;
            upload.write(chunk).await.map_err(FetchError::Here)?;
            let total_bytes = context.bytes;
            (self.on_progress)(PullProgress { current_bytes, total_bytes, ..PullProgress::default() });
        }
        drop(chunks);
        if is_complete && upload.finish(Some(digest)).await.map_err(FetchError::Here)?.is_some() {
            let read = self.contexts.read(digest).await.map_err(|error| FetchError::Here(error.into()))?;
            let source = std::io::Error::other("it is missing; check the disk");
            let lost = BlobError::Io { context: "reading a blob that was just received".to_owned(), source };
            return read.ok_or(FetchError::Here(lost.into()));
        }
        let call = BuildCall::Doubt { digest: context.digest.0 };
        let checked = self.call(from, call, CHUNK_TIMEOUT).await;
        tracing::warn!(%digest, %from, ?checked, "received a damaged blob");
        Err(FetchError::Damaged)
    }

    /// Fetches a chunk. Returns `None` if its length is wrong.
    async fn chunk(
        &self,
        context: BlobInfo,
        from: NodeId,
        offset: u64,
    ) -> Result<Option<bytes::Bytes>, FetchError> {
        let expected = (context.bytes - offset).min(u64::from(CHUNK_BYTES));
        let (mut attempts, mut pause) = (1, FIRST_RETRY_PAUSE);
        loop {
            let call = BuildCall::Piece { digest: context.digest.0, offset };
            let sent = self.transport.request(from, Lane::Bulk, (self.encode)(call), CHUNK_TIMEOUT).await;
            if let Some(chunk) = sent.as_ref().ok().and_then(decode_piece) {
                return Ok((chunk.len() as u64 == expected).then_some(chunk));
            }
            let why = match decoded(sent) {
                Ok(BuildReply::Failed(why)) | Err(why) => why,
                Ok(_) => {
                    return Err(FetchError::Broken("the node deleted it during the transfer".to_owned()));
                }
            };
            if attempts == CHUNK_ATTEMPTS {
                return Err(FetchError::Broken(format!("{why}; gave up after {attempts} attempts")));
            }
            tracing::debug!(%from, offset, %why, "cannot fetch a chunk of a blob; retrying");
            Runtime::sleep(pause).await;
            (attempts, pause) = (attempts + 1, pause * 2);
        }
    }

    async fn call(&self, node: NodeId, call: BuildCall, timeout: Duration) -> Result<BuildReply, String> {
        decoded(self.transport.request(node, Lane::Control, (self.encode)(call), timeout).await)
    }
}

#[cfg(test)]
#[path = "fetching_tests.rs"]
mod tests;
