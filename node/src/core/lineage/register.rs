//! Records in this node's log of its own starts and those of its peers.
//!
//! Each peer has a stream in the log without entries. Its record is stored like a vote. The
//! position of the peer's log is stored like a committed index, which never causes a sync of its
//! own.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bincode::{Decode, Encode};
use bytes::Bytes;
use longshore_core::lineage::{Claim, PeerRecord, Refusal, STARTS_MAX, Start, StartRecord};
use longshore_core::{DataVersion, GroupId, Instant, NodeId};
use longshore_model::codec;
use longshore_storage::log::MAX_RECORD_META_BYTES;
use longshore_storage::{LogOp, LogStore, StorageError, StorageResult, StreamId};
use parking_lot::Mutex;
use tokio::sync::oneshot;

/// First byte of every record.
const RECORD_VERSION: u8 = 1;
/// Memory limit of a decoded record.
const RECORD_BYTES_MAX: usize = 64 << 10;
/// How long an accepted start that has not connected yet keeps other starts out.
const RIVAL_TIME: Duration = Duration::from_secs(1);

/// The starts of this node and of its peers, as this node has recorded them.
pub(super) struct Register {
    log: Arc<dyn LogStore>,
    me: NodeId,
    peers: Mutex<BTreeMap<NodeId, Peer>>,
}

#[derive(Debug, Clone, Copy, Default)]
struct Peer {
    record: Record,
    /// When a start of the peer was accepted that has not connected yet.
    agreed: Option<Instant>,
    /// When a new start of the peer last connected.
    restarted: Option<Instant>,
    /// Whether the peer itself has told this process its address.
    is_confirmed: bool,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Encode, Decode)]
struct Record {
    known: PeerRecord,
    /// Last known address.
    address: Option<SocketAddr>,
    /// Address in the fleet's record. Only a change there replaces `address`.
    published: Option<SocketAddr>,
}

fn stream(node: NodeId) -> StreamId {
    StreamId { group: GroupId::LINEAGE.0, replica: node.0 }
}

fn encode<T: Encode>(record: &T) -> Bytes {
    let mut bytes = vec![RECORD_VERSION];
    codec::encode_into(record, &mut bytes);
    bytes.into()
}

fn decode<T: Decode<()>>(bytes: &[u8]) -> StorageResult<T> {
    match bytes.split_first() {
        Some((&RECORD_VERSION, record)) => {
            codec::decode_first(record, RECORD_BYTES_MAX).map(|(record, _)| record).map_err(|error| {
                StorageError::Invalid(format!("cannot decode the record of a node's starts: {error}"))
            })
        }
        Some((&found, _)) => Err(StorageError::Newer {
            file: "the record of a node's starts".into(),
            found: found.into(),
            supported: RECORD_VERSION.into(),
        }),
        None => Err(StorageError::Invalid("the record of a node's starts is empty".into())),
    }
}

impl Register {
    pub(super) fn open(log: Arc<dyn LogStore>, me: NodeId) -> StorageResult<Self> {
        let mut peers = BTreeMap::new();
        let streams = log.streams().into_iter().filter(|stream| stream.group == GroupId::LINEAGE.0);
        for stream in streams.filter(|stream| stream.replica != me.0) {
            let state = log.state(stream)?;
            let mut record: Record = state.vote.as_deref().map(decode).transpose()?.unwrap_or_default();
            if let Some(position) = state.committed {
                record.known.reached_before(decode(&position)?);
            }
            peers.insert(NodeId(stream.replica), Peer { record, ..Peer::default() });
        }
        Ok(Self { log, me, peers: Mutex::new(peers) })
    }

    /// Records a start of this node durably. Returns all starts on record, oldest first.
    pub(super) async fn begin(&self, start: Start) -> StorageResult<Vec<StartRecord>> {
        // The position before this start writes anything.
        let from = self.log.position();
        let state = self.log.state(stream(self.me))?;
        let mut starts: Vec<StartRecord> = state.vote.as_deref().map(decode).transpose()?.unwrap_or_default();
        starts.drain(..(starts.len() + 1).saturating_sub(STARTS_MAX));
        starts.push(StartRecord { start, from });
        while encode(&starts).len() > MAX_RECORD_META_BYTES {
            starts.remove(0);
        }
        self.write(self.me, encode(&starts)).await?;
        Ok(starts)
    }

    /// Removes the last of these starts, which was refused. If refused starts stayed, they would
    /// push out the one by which peers recognize the folder.
    pub(super) async fn withdraw(&self, starts: &[StartRecord]) -> StorageResult<()> {
        self.write(self.me, encode(&starts[..starts.len() - 1].to_vec())).await
    }

    async fn write(&self, node: NodeId, record: Bytes) -> StorageResult<()> {
        loop {
            let (durable, written) = oneshot::channel();
            let save = LogOp::SaveVote { stream: stream(node), vote: record.clone() };
            match self.log.submit(vec![save], Box::new(move |result| drop(durable.send(result)))) {
                Ok(()) => return written.await.unwrap_or(Err(StorageError::Closed)),
                Err(StorageError::Busy { .. }) => self.log.ready(record.len()).await?,
                Err(error) => return Err(error),
            }
        }
    }

    /// Saves a record without waiting for it. If a crash loses it, the peer has to claim once more.
    fn save(&self, node: NodeId, record: &Record) {
        let save = LogOp::SaveVote { stream: stream(node), vote: encode(record) };
        if let Err(error) = self.log.submit(vec![save], Box::new(drop)) {
            tracing::debug!(%node, %error, "cannot save the record of a peer");
        }
    }

    /// Accepts a start of `node`, or says why not. Returns once this is durable.
    pub(super) async fn claim(
        &self,
        node: NodeId,
        claim: &Claim,
        start: Start,
        address: SocketAddr,
    ) -> Result<(), ClaimFailure> {
        let record = {
            let mut peers = self.peers.lock();
            let peer = peers.entry(node).or_default();
            let rivals = peer.agreed.is_some_and(|at| at.elapsed() < RIVAL_TIME);
            peer.record.known.judge(claim, rivals).map_err(ClaimFailure::Refused)?;
            if peer.record.known.is_current(start) && peer.record.address == Some(address) {
                peer.is_confirmed = true;
                return Ok(());
            }
            peer.record.known.agree(start);
            peer.record.address = Some(address);
            (peer.agreed, peer.is_confirmed) = (Some(Instant::now()), true);
            peer.record
        };
        self.write(node, encode(&record)).await.map_err(ClaimFailure::Storage)
    }

    /// Checks a start of `node` against the record, and ignores other starts that are under way.
    pub(super) fn judge(&self, node: NodeId, claim: &Claim) -> Result<(), Refusal> {
        let peers = self.peers.lock();
        peers.get(&node).map_or(Ok(()), |peer| peer.record.known.judge(claim, false))
    }

    pub(super) fn is_current(&self, node: NodeId, start: Start) -> bool {
        self.peers.lock().get(&node).is_some_and(|peer| peer.record.known.is_current(start))
    }

    pub(super) fn last_restart(&self, node: NodeId) -> Option<Instant> {
        self.peers.lock().get(&node)?.restarted
    }

    /// Whether a process of `node` with this data version may connect.
    pub(super) fn connect(&self, node: NodeId, shown: DataVersion) -> bool {
        let mut peers = self.peers.lock();
        let peer = peers.entry(node).or_default();
        let before = peer.record.known;
        let lets_in = peer.record.known.connect(shown);
        if lets_in && !before.is_current(shown.start) {
            (peer.agreed, peer.restarted) = (None, Some(Instant::now()));
            let record = peer.record;
            drop(peers);
            self.save(node, &record);
        }
        lets_in
    }

    /// Records the position of a peer's log. It becomes durable with the next write.
    pub(super) fn record_position(&self, node: NodeId, start: u64, position: u64) {
        let mut peers = self.peers.lock();
        let is_new = peers.get_mut(&node).is_some_and(|peer| peer.record.known.reach(start, position));
        drop(peers);
        if is_new {
            let save = LogOp::SaveCommitted { stream: stream(node), committed: encode(&position) };
            if let Err(error) = self.log.submit(vec![save], Box::new(drop)) {
                tracing::debug!(%node, %error, "cannot save the position of a peer");
            }
        }
    }

    /// Last known addresses of the other members.
    pub(super) fn addresses(&self) -> Vec<(NodeId, SocketAddr)> {
        let peers = self.peers.lock();
        peers.iter().filter_map(|(node, peer)| Some((*node, peer.record.address?))).collect()
    }

    pub(super) fn address_of(&self, node: NodeId) -> Option<SocketAddr> {
        self.peers.lock().get(&node)?.record.address
    }

    /// Addresses that the peers themselves have told this process.
    pub(super) fn confirmed_addresses(&self) -> Vec<(NodeId, SocketAddr)> {
        let peers = self.peers.lock();
        let confirmed = peers.iter().filter(|(_, peer)| peer.is_confirmed);
        confirmed.filter_map(|(node, peer)| Some((*node, peer.record.address?))).collect()
    }

    /// Records the address of `node`. Returns whether it is new.
    pub(super) fn update_address(&self, node: NodeId, address: SocketAddr) -> bool {
        let mut peers = self.peers.lock();
        let Some(peer) = peers.get_mut(&node).filter(|peer| peer.record.address != Some(address)) else {
            return false;
        };
        peer.record.address = Some(address);
        let record = peer.record;
        drop(peers);
        self.save(node, &record);
        true
    }

    /// Updates the members from the fleet's record, and returns their last known addresses.
    pub(super) fn update_members(
        &self,
        members: &[(NodeId, SocketAddr)],
        gone: &[NodeId],
    ) -> Vec<(NodeId, SocketAddr)> {
        let mut peers = self.peers.lock();
        let mut changed = Vec::new();
        for (node, address) in members {
            let record = &mut peers.entry(*node).or_default().record;
            if record.published.replace(*address) != Some(*address) {
                record.address = Some(*address);
                changed.push((*node, *record));
            }
        }
        let known = |node: &NodeId, published| peers[node].record.address.unwrap_or(published);
        let addresses = members.iter().map(|(node, published)| (*node, known(node, *published))).collect();
        let forgotten: Vec<NodeId> =
            gone.iter().copied().filter(|node| peers.remove(node).is_some()).collect();
        drop(peers);
        changed.iter().for_each(|(node, record)| self.save(*node, record));
        for node in forgotten {
            // If this fails, the rest is small, and a removed node is refused anyway.
            let _ = self.log.submit(vec![LogOp::Tombstone { stream: stream(node) }], Box::new(drop));
        }
        addresses
    }
}

/// Why a claim was not accepted.
pub(super) enum ClaimFailure {
    Refused(Refusal),
    Storage(StorageError),
}

#[cfg(test)]
mod tests {
    use longshore_storage::log::MemLog;

    use super::*;

    #[tokio::test]
    async fn node_can_be_started_any_number_of_times() {
        let register = Register::open(Arc::new(MemLog::new()), NodeId(1)).unwrap();
        for number in 1..=100 {
            let starts = register.begin(Start { number, id: u64::MAX - number }).await.unwrap();
            assert_eq!(starts.last().unwrap().start.number, number);
            assert_eq!(starts.len() as u64, number.min(42));
        }
    }
}
