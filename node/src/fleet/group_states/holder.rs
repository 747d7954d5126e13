//! Creates images of this node's replicas, and keeps one for another node that fetches it in
//! chunks.
//!
//! Must never: keep more than one, since an image may be as large as the state of a group.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use longshore_core::machine::GroupError;
use longshore_core::{GroupId, Instant, NodeId, Runtime};
use longshore_raft::transport::Replier;
use parking_lot::Mutex;

use super::calls::{CHUNK_BYTES, GroupImageCall, GroupImageInfo, GroupImageReply};
use crate::fleet::ring::{PartitionReplica, Replicas};
use crate::wire;

/// An image is deleted when unused for this time.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);

/// An image that another node is fetching.
struct HeldImage {
    id: u64,
    by: NodeId,
    image: Bytes,
    used: Instant,
}

#[derive(Default)]
struct HolderState {
    last_id: u64,
    kept: Option<HeldImage>,
    /// The node for which an image is being created.
    taking: Option<NodeId>,
}

/// Serves the serialised states of this node's replicas to other nodes. One per node.
#[derive(Default)]
pub(crate) struct GroupStates {
    /// Unset while the node starts.
    replicas: OnceLock<Arc<Replicas>>,
    state: Mutex<HolderState>,
}

/// Creates the image of a replica. Unless `stale` is set, the group first confirms that the replica
/// is up to date.
pub(super) async fn image_of(
    replica: PartitionReplica,
    stale: bool,
) -> Result<(GroupImageInfo, Bytes), GroupError> {
    if !stale {
        replica.read_barrier().await?;
    }
    let (image, keys) = replica.image(|machine| machine.status().keys).await?;
    let index = image.last.map_or(0, |last| last.index);
    Ok((GroupImageInfo { index, keys: keys.keys, key_bytes: keys.bytes }, image.data))
}

impl GroupStates {
    pub(crate) fn new() -> Arc<Self> {
        Arc::default()
    }

    /// Sets the replicas to serve.
    pub(crate) fn take_from(&self, replicas: Arc<Replicas>) {
        let _ = self.replicas.set(replicas);
    }

    /// Handles a call from another node. Returns at once.
    pub(crate) fn receive(self: &Arc<Self>, from: NodeId, body: &Bytes, replier: Replier) {
        let call = match wire::decode::<GroupImageCall>(body) {
            Ok(call) => call,
            Err(error) => return replier.refuse(error),
        };
        let this = Arc::clone(self);
        Runtime::run_task("group image call", async move {
            let reply = match call {
                GroupImageCall::Take { group, stale } => this.take(from, group, stale).await,
                GroupImageCall::Piece { image, offset } => this.chunk(image, offset),
                GroupImageCall::Drop { image } => this.release(image),
            };
            replier.reply(wire::encode_reply(&reply));
        });
    }

    async fn take(self: &Arc<Self>, by: NodeId, group: GroupId, stale: bool) -> GroupImageReply {
        let Some(replica) = self.replicas.get().and_then(|replicas| replicas.get(group)) else {
            return GroupImageReply::Missing;
        };
        {
            let mut state = self.state.lock();
            let is_free = state.kept.as_ref().is_none_or(|kept| kept.by == by) && state.taking.is_none();
            if !is_free {
                return GroupImageReply::Busy;
            }
            (state.taking, state.kept) = (Some(by), None);
        }
        let taken = image_of(replica, stale).await;
        let mut state = self.state.lock();
        state.taking = None;
        match taken {
            Ok((facts, image)) => {
                state.last_id += 1;
                let (id, bytes) = (state.last_id, image.len() as u64);
                state.kept = Some(HeldImage { id, by, image, used: Instant::now() });
                let this = Arc::clone(self);
                Runtime::run_task("group image expiry", async move { this.delete_when_idle(id).await });
                GroupImageReply::Taken { image: id, bytes, facts }
            }
            Err(error @ GroupError::NoQuorum { .. }) => GroupImageReply::NoQuorum(error.to_string()),
            Err(error) => GroupImageReply::Failed(error.to_string()),
        }
    }

    fn chunk(&self, id: u64, offset: u64) -> GroupImageReply {
        let mut state = self.state.lock();
        let Some(kept) = state.kept.as_mut().filter(|kept| kept.id == id) else {
            return GroupImageReply::Missing;
        };
        kept.used = Instant::now();
        let begin = usize::try_from(offset).unwrap_or(usize::MAX).min(kept.image.len());
        let end = begin.saturating_add(CHUNK_BYTES).min(kept.image.len());
        GroupImageReply::Piece(kept.image[begin..end].to_vec())
    }

    fn release(&self, id: u64) -> GroupImageReply {
        let mut state = self.state.lock();
        if state.kept.as_ref().is_some_and(|kept| kept.id == id) {
            state.kept = None;
        }
        GroupImageReply::Dropped
    }

    /// Deletes an image once it is idle.
    async fn delete_when_idle(&self, id: u64) {
        loop {
            let used = self.state.lock().kept.as_ref().filter(|kept| kept.id == id).map(|kept| kept.used);
            let Some(used) = used else { return };
            if used.elapsed() >= IDLE_TIMEOUT {
                self.release(id);
                return;
            }
            Runtime::sleep_until(used + IDLE_TIMEOUT).await;
        }
    }
}
