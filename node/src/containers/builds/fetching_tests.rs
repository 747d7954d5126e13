//! Tests of fetching contexts over an in-memory network, with lost chunks and damaged copies.

use std::collections::BTreeMap;

use bytes::Bytes;
use longshore_core::Instant;
use longshore_raft::transport::memory::{Link, MemoryNetwork};
use longshore_raft::transport::{Handler, Replier};
use longshore_storage::{Disk as _, MemDisk, MinFreeSpace};
use parking_lot::Mutex;

use super::super::upload::Upload;
use super::*;

fn now() -> Instant {
    Instant::now()
}

type Store = Arc<Contexts>;

/// A node with contexts. `failing` tells how often the request for each chunk fails.
struct Node {
    disk: MemDisk,
    contexts: Store,
    failing: Mutex<BTreeMap<u64, u32>>,
    /// Number of requests for each chunk.
    requests: Mutex<BTreeMap<u64, u32>>,
}

impl Handler for Node {
    fn on_request(&self, _from: NodeId, _lane: Lane, body: Bytes, replier: Replier) {
        if let Ok(BuildCall::Piece { offset, .. }) = wire::decode(&body) {
            *self.requests.lock().entry(offset).or_default() += 1;
            if let Some(remaining) = self.failing.lock().get_mut(&offset).filter(|remaining| **remaining > 0)
            {
                *remaining -= 1;
                return replier.refuse("a temporary failure");
            }
        }
        self.contexts.receive(&body, replier);
    }
}

struct Setup {
    network: MemoryNetwork,
    here: Store,
    nodes: Vec<Arc<Node>>,
    transport: TransportRef,
    context: BuildContext,
    bytes: Vec<u8>,
}

fn contexts_on(disk: &MemDisk) -> Store {
    Contexts::open(Arc::new(disk.clone()), 4 << 20, 16 << 20, MinFreeSpace::Bytes(0))
}

/// Nodes 2, 3 and so on have a context of slightly more than five chunks, which node 1 fetches.
async fn setup(nodes: u64) -> Setup {
    let network = MemoryNetwork::new(1);
    let bytes: Vec<u8> = (0..5 * CHUNK_BYTES + 7).map(|n| (n % 251) as u8).collect();
    let node_on = |disk: MemDisk| {
        let contexts = contexts_on(&disk);
        Arc::new(Node { disk, contexts, failing: Mutex::default(), requests: Mutex::default() })
    };
    let here = node_on(MemDisk::new());
    network.attach(NodeId(1), Arc::clone(&here) as _);
    let mut all = Vec::new();
    for node in 2..2 + nodes {
        let holder = node_on(MemDisk::new());
        let mut upload: Upload = holder.contexts.upload(None).await.unwrap().unwrap();
        upload.push(&bytes).await.unwrap();
        upload.finish(None).await.unwrap().unwrap();
        network.attach(NodeId(node), Arc::clone(&holder) as _);
        all.push(holder);
    }
    let context = BuildContext {
        digest: *blake3::hash(&bytes).as_bytes(),
        bytes: bytes.len() as u64,
        holder: NodeId(2),
    };
    let transport = network.transport(NodeId(1));
    Setup { network, here: Arc::clone(&here.contexts), nodes: all, transport, context, bytes }
}

impl Setup {
    async fn get(&self) -> Result<Option<BlobReader>, EngineError> {
        let on_progress: OnProgress = Arc::new(|_| {});
        let fetcher = ContextFetcher {
            contexts: &self.here,
            transport: &self.transport,
            on_progress: &on_progress,
            encode: |call| wire::encode(&call),
        };
        let others = (3..2 + self.nodes.len() as u64).map(NodeId).collect();
        let holder = Some((NodeId(2), "holder".to_owned()));
        fetcher.get(&self.context, Sources { holder, others, unreachable: 0 }).await
    }

    async fn assert_fetched(&self) {
        let reader = self.get().await.unwrap().expect("the context is fetched");
        let mut read = Vec::new();
        while (read.len() as u64) < reader.bytes() {
            read.extend(reader.piece(read.len() as u64, 1 << 20).unwrap());
        }
        assert_eq!(read, self.bytes);
    }

    fn file(&self) -> String {
        format!("contexts/{}.blob", BlobDigest(self.context.digest))
    }
}

#[tokio::test(start_paused = true)]
async fn only_lost_chunks_are_requested_again() {
    let setup = setup(1).await;
    let holder = &setup.nodes[0];
    let chunk = |n: u64| n * u64::from(CHUNK_BYTES);
    *holder.failing.lock() = BTreeMap::from([(chunk(2), 3), (chunk(5), 1)]);
    setup.assert_fetched().await;
    let requests: Vec<u32> = holder.requests.lock().values().copied().collect();
    assert_eq!(requests, [1, 1, 4, 1, 1, 2]);
}

#[tokio::test(start_paused = true)]
async fn several_chunks_are_transferred_at_a_time() {
    let setup = setup(1).await;
    let round_trip = Duration::from_millis(200);
    let slow = Link { delay_ms: 100..101, ..Link::default() };
    setup.network.set_link(NodeId(1), NodeId(2), slow.clone());
    setup.network.set_link(NodeId(2), NodeId(1), slow);
    let begun = now();
    setup.assert_fetched().await;
    let taken = now() - begun;
    // One query, and six chunks of which four are requested at a time.
    assert!(taken < round_trip * 4, "{taken:?}");
}

#[tokio::test(start_paused = true)]
async fn fetching_fails_after_repeated_errors() {
    let setup = setup(1).await;
    *setup.nodes[0].failing.lock() = BTreeMap::from([(0, u32::MAX)]);
    let error = setup.get().await.expect_err("a chunk is missing");
    assert!(matches!(error, EngineError::ContextUnavailable { .. }), "{error}");
    assert!(
        error.to_string().contains("holder") && error.to_string().contains("a temporary failure"),
        "{error}"
    );
    assert_eq!(setup.nodes[0].requests.lock()[&0], CHUNK_ATTEMPTS);
    assert!(setup.here.list().is_empty());
}

#[tokio::test(start_paused = true)]
async fn damaged_copy_is_deleted_and_the_next_node_tried() {
    let setup = setup(3).await;
    setup.nodes[0].disk.flip_bit(&setup.file(), 700_000, 1).unwrap();
    setup.nodes[1].disk.open(&setup.file(), false).unwrap().set_len(700_000).unwrap();
    setup.assert_fetched().await;
    let remaining: Vec<usize> = setup.nodes.iter().map(|node| node.contexts.list().len()).collect();
    assert_eq!(remaining, [0, 0, 1], "damaged copies are deleted");
}

#[tokio::test(start_paused = true)]
async fn context_is_gone_if_all_copies_are_damaged() {
    let setup = setup(2).await;
    for node in &setup.nodes {
        node.disk.flip_bit(&setup.file(), 700_000, 1).unwrap();
    }
    assert!(setup.get().await.unwrap().is_none());
    let text = EngineError::ContextGone.to_string();
    assert!(text.contains("to send it again"), "{text}");
}

#[tokio::test(start_paused = true)]
async fn too_large_context_is_reported_with_size_and_limit() {
    let mut setup = setup(1).await;
    setup.context.bytes = (4 << 20) + 1;
    let error = setup.get().await.expect_err("the context is too large");
    assert!(matches!(error, EngineError::ContextTooLarge { .. }) && !error.is_transient(), "{error}");
    for part in ["4194305 bytes", "at most 4194304", "limits.build_context", "--on"] {
        assert!(error.to_string().contains(part), "{part}: {error}");
    }
}
