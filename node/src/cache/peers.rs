//! Requests between the caches of two nodes. Since release 0.9.0.
//!
//! Must never: change replicated state.

use std::sync::Arc;
use std::time::Duration;

use bincode::{Decode, Encode};
use bytes::Bytes;
use longshore_core::{Blob, GroupId, NodeId, Runtime};
use longshore_model::keys::StoredValue;
use longshore_raft::transport::Lane;

use super::reads::Need;
use super::runner::{REPLY_BYTES_MAX, Runner};
use super::usage::Activity;
use crate::wire::{self, Answer, Kind, Message, Responder};

/// Most keys in one request.
pub(super) const KEYS_MAX: usize = 1_024;
/// How long a node tries to answer. The sender has asked another one by then.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(1);

/// A request. The names of the replies follow.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub(crate) enum Call {
    /// [`Found`]. Without keys, it confirms that the replica is recent enough.
    Read { group: GroupId, namespace: String, keys: Vec<Blob>, need: Need },
    /// `u64`: the last applied entry. Refused while the node has writes of its own to merge.
    Confirm { group: GroupId },
    /// `()`. Clients have read these keys elsewhere, so the leader should not evict them.
    Hits { namespace: String, keys: Vec<Blob> },
    /// [`Activity`].
    Usage,
}

/// What a replica has.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub(super) struct Found {
    /// The last applied entry.
    pub(super) index: u64,
    /// How old the state is at most. `None`: not known.
    pub(super) age_ms: Option<u64>,
    /// Those of the first keys, as many as fit into a reply.
    pub(super) values: Vec<Option<StoredValue>>,
}

/// A call whose reply is [`Found`].
pub(super) struct Read(Call);

impl Read {
    pub(super) fn new(group: GroupId, namespace: &str, keys: &[&Bytes], need: Need) -> Self {
        let keys = keys.iter().map(|key| Blob(Bytes::clone(key))).collect();
        Self(Call::Read { group, namespace: namespace.to_owned(), keys, need })
    }

    pub(super) fn encode(&self) -> Bytes {
        wire::encode(&self.0)
    }
}

impl Message for Call {
    const KIND: Kind = Kind::Cache;

    fn check(&self) -> Result<(), String> {
        match self {
            Self::Read { keys, .. } | Self::Hits { keys, .. } => wire::at_most(keys.len(), KEYS_MAX, "keys"),
            Self::Confirm { .. } | Self::Usage => Ok(()),
        }
    }
}

impl Responder for Runner {
    type Call = Call;
    const TASK: &'static str = "cache for another node";

    fn answer(self: Arc<Self>, call: Call) -> Answer {
        Box::pin(async move {
            let reply = Runtime::timeout(ANSWER_TIMEOUT, self.answer_here(call)).await.ok().flatten();
            reply.ok_or_else(|| "this node has no replica that can answer".to_owned())
        })
    }
}

impl Runner {
    /// Asks any node, also this one. `None`: it refused, or did not answer in time.
    async fn ask<T: Decode<()>>(&self, node: NodeId, call: &Call, timeout: Duration) -> Option<T> {
        let reply = match node == self.core.me {
            true => Runtime::timeout(timeout, Box::pin(self.answer_here(call.clone()))).await.ok()??,
            false => self.transport.request(node, Lane::Control, wire::encode(call), timeout).await.ok()?,
        };
        wire::decode_reply(&reply).ok()
    }

    pub(super) async fn read_at(&self, node: NodeId, read: &Read, timeout: Duration) -> Option<Found> {
        self.ask(node, &read.0, timeout).await
    }

    pub(super) async fn confirm_at(&self, node: NodeId, group: GroupId, timeout: Duration) -> Option<u64> {
        self.ask(node, &Call::Confirm { group }, timeout).await
    }

    pub(super) async fn tell_hits(
        &self,
        node: NodeId,
        namespace: String,
        keys: Vec<Blob>,
        timeout: Duration,
    ) {
        self.ask::<()>(node, &Call::Hits { namespace, keys }, timeout).await;
    }

    pub(super) async fn activity_at(&self, node: NodeId, timeout: Duration) -> Option<Activity> {
        self.ask(node, &Call::Usage, timeout).await
    }

    async fn answer_here(&self, call: Call) -> Option<Bytes> {
        Some(match call {
            Call::Read { group, namespace, keys, need } => {
                wire::encode_reply(&self.read_for_peer(group, &namespace, &keys, need).await?)
            }
            Call::Confirm { group } => wire::encode_reply(&self.local_writes.confirm(group)?),
            Call::Hits { namespace, keys } => {
                for key in keys {
                    let replica = self.router.replica(self.router.group_of(&key).ok()?)?;
                    // Reading a key is what keeps it.
                    let now = replica.log_time();
                    replica.with_state(|state| state.get(now, &namespace, &key)).ok()?;
                }
                Bytes::new()
            }
            Call::Usage => wire::encode_reply(&self.usage.activity()),
        })
    }

    async fn read_for_peer(
        &self,
        group: GroupId,
        namespace: &str,
        keys: &[Blob],
        need: Need,
    ) -> Option<Found> {
        let replica = self.router.serving_replica(group)?;
        self.meet(need, group, &replica).await.ok()?;
        let (now, mut values, mut bytes) = (replica.log_time(), Vec::new(), 0);
        for key in keys {
            let found = replica.with_state(|state| self.local_writes.get(now, state, namespace, key)).ok()?;
            bytes += found.as_ref().map_or(0, |found| found.value.len());
            values.push(found);
            if bytes >= REPLY_BYTES_MAX {
                break;
            }
        }
        let age_ms = replica.age().map(|age| age.as_millis() as u64);
        Some(Found { index: replica.applied_index(), age_ms, values })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn calls_survive_encoding_within_their_limit() {
        let key = Bytes::from("k");
        wire::tests::survives(&Read::new(GroupId(3), "a", &[&key], Need::AgeMs(Some(7))).0);
        let many = Read::new(GroupId(3), "a", &[&key; KEYS_MAX + 1], Need::Barrier).encode();
        assert!(wire::decode::<Call>(&many).is_err());
    }
}
