//! Fetches the image of a group from a node with a replica.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use longshore_core::machine::GroupError;
use longshore_core::{FormatLevel, GroupId, NodeId, Runtime};
use longshore_raft::transport::{Lane, TransportRef};

use super::calls::{CHUNK_BYTES, GroupImageCall, GroupImageInfo, GroupImageReply};
use super::holder::image_of;
use crate::core::Core;
use crate::fleet::ring::Replicas;
use crate::wire;

/// Time limit for creating an image: the time limit of a group's reply, plus some for 256 MiB of
/// keys.
const TAKE_TIMEOUT: Duration = Duration::from_secs(30);
const CHUNK_TIMEOUT: Duration = Duration::from_secs(15);
/// Chunks requested at a time.
const CONCURRENT_CHUNKS: usize = 4;
/// Attempts for each chunk.
const CHUNK_ATTEMPTS: u32 = 3;
/// Attempts over all nodes with a replica. Groups move, and a node may be busy with an image for
/// another node, which it deletes when unused for 30 s.
const ATTEMPTS: u32 = 20;
const RETRY_PAUSE: Duration = Duration::from_secs(2);

/// The state of a group at one moment.
pub(crate) struct SavedGroup {
    pub(crate) facts: GroupImageInfo,
    pub(crate) image: Bytes,
}

/// Why there is no image of a group.
#[derive(Debug)]
pub(crate) enum GroupImageError {
    NoQuorum(String),
    /// No node could provide one; the text lists the reason of each node.
    Unavailable(String),
}

/// Why a node did not provide an image.
enum Failed {
    NoQuorum(String),
    /// A retry may succeed.
    Passing(String),
    Lasting(String),
}

/// Gets the serialised state of a group, from this node or another one.
pub(crate) struct GroupImageFetcher {
    pub(crate) core: Arc<Core>,
    pub(crate) replicas: Arc<Replicas>,
    pub(crate) transport: TransportRef,
}

impl GroupImageFetcher {
    /// Fetches the image of a group. `stale`: accept the state of any replica without confirming it
    /// with the group.
    pub(crate) async fn get(&self, group: GroupId, stale: bool) -> Result<SavedGroup, GroupImageError> {
        for attempt in 1.. {
            let (mut reasons, mut may_retry) = (Vec::new(), false);
            for (node, name, version) in self.holders(group) {
                match self.request(group, stale, node, &version).await {
                    Ok(saved) => return Ok(saved),
                    Err(Failed::NoQuorum(why)) => return Err(GroupImageError::NoQuorum(why)),
                    Err(Failed::Passing(why)) => {
                        may_retry = true;
                        reasons.push(format!("{name}: {why}"));
                    }
                    Err(Failed::Lasting(why)) => reasons.push(format!("{name}: {why}")),
                }
            }
            if !may_retry || attempt == ATTEMPTS {
                return Err(GroupImageError::Unavailable(reasons.join("; ")));
            }
            Runtime::sleep(RETRY_PAUSE).await;
        }
        unreachable!("the last attempt returns")
    }

    /// Nodes with a replica, with their names and versions: this node first, unreachable ones last.
    fn holders(&self, group: GroupId) -> Vec<(NodeId, String, String)> {
        let mut holders = self.core.group.with_state(|state| {
            let placement = state.ring.as_ref().and_then(|ring| ring.placement(group));
            let nodes = placement.map(|placement| placement.nodes()).unwrap_or_default();
            let records = nodes.into_iter().filter_map(|node| state.membership.get(node));
            let holder = |record: &longshore_core::membership::NodeRecord| {
                (record.id, record.profile.name.clone(), record.profile.version.clone())
            };
            records.map(holder).collect::<Vec<_>>()
        });
        holders.sort_by_key(|(node, ..)| (*node != self.core.me, !self.core.is_alive(*node)));
        holders
    }

    async fn request(
        &self,
        group: GroupId,
        stale: bool,
        node: NodeId,
        version: &str,
    ) -> Result<SavedGroup, Failed> {
        if node == self.core.me {
            let replica = self.replicas.get(group);
            let replica = replica.ok_or_else(|| Failed::Passing("its replica is not open".to_owned()))?;
            return match image_of(replica, stale).await {
                Ok((facts, image)) => Ok(SavedGroup { facts, image }),
                Err(error @ GroupError::NoQuorum { .. }) => Err(Failed::NoQuorum(error.to_string())),
                Err(error) => Err(Failed::Lasting(error.to_string())),
            };
        }
        if FormatLevel::known_by(version) < FormatLevel::V0_2 {
            let why = format!("it runs longshore {version}; upgrade it to 0.2.0 or later");
            return Err(Failed::Lasting(why));
        }
        if !self.core.is_alive(node) {
            return Err(Failed::Lasting("it cannot be reached".to_owned()));
        }
        self.fetch(group, stale, node).await
    }

    async fn fetch(&self, group: GroupId, stale: bool, node: NodeId) -> Result<SavedGroup, Failed> {
        let taken = self.call(node, GroupImageCall::Take { group, stale }, TAKE_TIMEOUT).await;
        let (id, bytes, facts) = match taken.map_err(Failed::Passing)? {
            GroupImageReply::Taken { image, bytes, facts } => (image, bytes, facts),
            GroupImageReply::NoQuorum(why) => return Err(Failed::NoQuorum(why)),
            GroupImageReply::Busy => {
                return Err(Failed::Passing("it is sending an image to another node".to_owned()));
            }
            GroupImageReply::Failed(why) => return Err(Failed::Lasting(why)),
            _ => return Err(Failed::Passing("its replica is not open".to_owned())),
        };
        let offsets = (0..bytes).step_by(CHUNK_BYTES);
        let chunks = offsets.map(|offset| self.chunk(node, id, offset, bytes));
        let chunks = stream::iter(chunks).buffered(CONCURRENT_CHUNKS);
        let image = chunks
            .try_fold(Vec::new(), |mut image, chunk| async move {
                image.extend_from_slice(&chunk);
                Ok(image)
            })
            .await;
        // The node would delete it after a while, but until then it cannot create another image.
        let _dropped = self.call(node, GroupImageCall::Drop { image: id }, CHUNK_TIMEOUT).await;
        image.map(|image| SavedGroup { facts, image: image.into() }).map_err(Failed::Passing)
    }

    async fn chunk(&self, node: NodeId, image: u64, offset: u64, bytes: u64) -> Result<Vec<u8>, String> {
        let expected = (bytes - offset).min(CHUNK_BYTES as u64);
        let mut attempts = 1;
        loop {
            let why = match self.call(node, GroupImageCall::Piece { image, offset }, CHUNK_TIMEOUT).await {
                Ok(GroupImageReply::Piece(chunk)) if chunk.len() as u64 == expected => return Ok(chunk),
                Ok(_) => return Err("it deleted the image during the transfer".to_owned()),
                Err(why) => why,
            };
            if attempts == CHUNK_ATTEMPTS {
                return Err(why);
            }
            attempts += 1;
        }
    }

    async fn call(
        &self,
        node: NodeId,
        call: GroupImageCall,
        timeout: Duration,
    ) -> Result<GroupImageReply, String> {
        let sent = self.transport.request(node, Lane::Bulk, wire::encode(&call), timeout).await;
        sent.map_err(|error| error.to_string()).and_then(|body| wire::decode_reply(&body))
    }
}
