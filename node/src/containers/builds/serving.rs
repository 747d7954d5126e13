//! Answers the calls of nodes that fetch blobs from this one.
//!
//! Must never: let its memory grow with the number of nodes that fetch.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use longshore_core::Runtime;
use longshore_raft::transport::Replier;
use longshore_storage::{BlobDigest, BlobError, BlobReader};
use tokio::sync::{Semaphore, oneshot};

use super::calls::{BuildCall, BuildReply, CHUNK_BYTES, PIECE_HEADER_BYTES, encode_piece};
use super::contexts::Contexts;
use crate::wire;

/// Most calls that are served or wait for their turn.
const WAITING_MAX: usize = 1_024;
/// Most calls that look for a blob or verify it at a time.
const LOOKUPS_MAX: usize = 16;
/// Most chunks that are being read or sent: more than one node requests at a time.
pub(super) const CHUNKS_MAX: usize = 16;
/// After this time a chunk no longer counts, so that a dead or slow node does not hold up others.
pub(super) const SENDING_MAX: Duration = Duration::from_secs(2);

pub(super) struct ServingLimits {
    waiting: Semaphore,
    lookups: Semaphore,
    chunks: Arc<Semaphore>,
}

impl Default for ServingLimits {
    fn default() -> Self {
        Self {
            waiting: Semaphore::new(WAITING_MAX),
            lookups: Semaphore::new(LOOKUPS_MAX),
            chunks: Arc::new(Semaphore::new(CHUNKS_MAX)),
        }
    }
}

/// A reply with a chunk. The transport drops it when the other node has acknowledged its bytes.
struct UnsentChunk {
    reply: Bytes,
    _until_sent: oneshot::Sender<()>,
}

impl AsRef<[u8]> for UnsentChunk {
    fn as_ref(&self) -> &[u8] {
        &self.reply
    }
}

fn has(blob: BlobReader) -> Bytes {
    wire::encode_reply(&BuildReply::Has { bytes: blob.bytes() })
}

impl Contexts {
    /// Handles a call from another node. Returns at once.
    pub(crate) fn receive(self: &Arc<Self>, body: &Bytes, replier: Replier) {
        let call = match wire::decode::<BuildCall>(body) {
            Ok(call) => call,
            Err(error) => return replier.refuse(error),
        };
        let this = Arc::clone(self);
        Runtime::run_task("build context call", async move { replier.reply(this.answer(call, || ()).await) });
    }

    /// Returns an encoded [`BuildReply`]. The caller has its own time limit.
    pub(crate) async fn answer(self: &Arc<Self>, call: BuildCall, on_missing: impl FnOnce()) -> Bytes {
        let Ok(_slot) = self.serving.waiting.try_acquire() else {
            let why = format!("the node already has {WAITING_MAX} waiting calls for blobs, its limit");
            return wire::encode_reply(&BuildReply::Failed(why));
        };
        let found = match call {
            BuildCall::Piece { digest, offset } => self.chunk(BlobDigest(digest), offset).await,
            BuildCall::Has { digest } => {
                let _turn = self.serving.lookups.acquire().await;
                self.read(BlobDigest(digest)).await.map(|it| it.map(has))
            }
            BuildCall::Doubt { digest } => {
                let _turn = self.serving.lookups.acquire().await;
                self.read_checked(BlobDigest(digest)).await.map(|it| it.map(has))
            }
        };
        match found {
            Ok(Some(reply)) => reply,
            Ok(None) => {
                on_missing();
                wire::encode_reply(&BuildReply::Missing)
            }
            Err(error) => wire::encode_reply(&BuildReply::Failed(error.to_string())),
        }
    }

    async fn chunk(self: &Arc<Self>, digest: BlobDigest, offset: u64) -> Result<Option<Bytes>, BlobError> {
        let turn = Arc::clone(&self.serving.chunks).acquire_owned().await;
        let read = self.with_store(move |store, now| {
            let Some(reader) = store.read(digest, now)? else { return Ok(None) };
            Ok(Some(encode_piece(reader.piece_after(PIECE_HEADER_BYTES, offset, CHUNK_BYTES as usize)?)))
        });
        let Some(reply) = read.await? else { return Ok(None) };
        let (_until_sent, sent) = oneshot::channel();
        Runtime::run_task("send a chunk", async move {
            let _ = Runtime::timeout(SENDING_MAX, sent).await;
            drop(turn);
        });
        Ok(Some(Bytes::from_owner(UnsentChunk { reply, _until_sent })))
    }
}
