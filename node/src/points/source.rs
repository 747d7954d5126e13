//! Reads a point from its holders. What one of them lacks or has damaged comes from the next.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::join_all;
use longshore_core::NodeId;
use longshore_core::detector::PeerState;
use longshore_model::sessions::Point;
use longshore_volumes::archive::TarPart;
use longshore_volumes::{Chunk, Opener, PackInfo, PointKeys, Root, Tree, TreeDecoder};

use super::Points;
use super::calls::{ByteRange, PACKS_MAX, PIECE_BYTES, RANGES_MAX};
use super::failure::{Failure, blocking};

/// Chunks of trees that are read at a time: about 4 MiB.
const TREE_CHUNKS: usize = 256;

/// A point whose root has been read.
pub(super) struct Source {
    points: Arc<Points>,
    pub(super) keys: PointKeys,
    /// This node first, then those that respond.
    holders: Vec<NodeId>,
    pub(super) root: Root,
    pub(super) stored_root: Bytes,
}

/// A point's root is stored and copied like one more pack.
pub(super) fn root_of(point: &Point) -> PackInfo {
    let (digest, bytes) = point.root;
    PackInfo { digest, bytes }
}

/// Why no holder has provided `what`. It counts as damage only if all holders have answered.
fn unavailable(unanswered: Option<Failure>, what: &str) -> Failure {
    match unanswered {
        Some(failure) => Failure::transient(format!("cannot read the point: {failure}")),
        None => Failure::lasting(format!("the point is damaged: no holder has {what} intact")),
    }
}

impl Points {
    /// Opens a point for reading: fetches its root (the list of its packs and volumes) from the
    /// first node that has it intact.
    pub(super) async fn source(self: &Arc<Self>, point: &Point) -> Result<Arc<Source>, Failure> {
        let members = point.holders.iter().map(|holder| holder.node).filter(|node| self.is_member(*node));
        let mut holders: Vec<NodeId> = members.collect();
        // This node first, then those that respond.
        holders.sort_by_key(|node| (*node != self.core.me, self.core.peer_state(*node) != PeerState::Alive));

        let root_info = root_of(point);
        let mut unanswered = None;
        for node in holders.clone() {
            let stored_root: Bytes = match self.pieces_at(node, root_info).await {
                Ok(pieces) => pieces.unwrap_or_default().concat().into(),
                Err(failure) => {
                    unanswered = Some(failure);
                    continue;
                }
            };
            if blake3::hash(&stored_root) == root_info.digest {
                let keys = self.keys_of(&stored_root).await?;
                let root = Root::open(&keys, &stored_root)?;
                return Ok(Arc::new(Source { points: Arc::clone(self), keys, holders, root, stored_root }));
            }
        }
        Err(unavailable(unanswered, "its root"))
    }
}

/// Chunks of one pack that fit into one reply.
struct ReadRequest {
    /// The pack's number in the root.
    pack: u32,
    /// The places of the chunks in the caller's list.
    indexes: Vec<usize>,
    stored_bytes: u32,
}

impl ReadRequest {
    fn has_room_for(&self, chunk: &Chunk) -> bool {
        self.stored_bytes + chunk.stored <= PIECE_BYTES && self.indexes.len() < RANGES_MAX
    }
}

/// Divides the `chunks` with the `wanted` indexes into requests.
fn requests(chunks: &[Chunk], wanted: impl Iterator<Item = usize>) -> Vec<ReadRequest> {
    let mut by_pack: BTreeMap<u32, Vec<ReadRequest>> = BTreeMap::new();
    for index in wanted {
        let chunk = &chunks[index];
        let of_pack = by_pack.entry(chunk.pack).or_default();
        match of_pack.last_mut() {
            Some(request) if request.has_room_for(chunk) => {
                request.stored_bytes += chunk.stored;
                request.indexes.push(index);
            }
            _ => of_pack.push(ReadRequest {
                pack: chunk.pack,
                indexes: vec![index],
                stored_bytes: chunk.stored,
            }),
        }
    }
    by_pack.into_values().flatten().collect()
}

/// Where chunks lie in their pack. Those that follow each other become one range.
fn ranges(chunks: impl Iterator<Item = Chunk>) -> Vec<ByteRange> {
    let mut ranges: Vec<ByteRange> = Vec::new();
    for chunk in chunks {
        match ranges.last_mut() {
            Some(last) if last.offset + last.len == chunk.offset => last.len += chunk.stored,
            _ => ranges.push(ByteRange { offset: chunk.offset, len: chunk.stored }),
        }
    }
    ranges
}

impl Source {
    /// Fetches and decrypts chunks, some megabytes at most. Each holder is asked only for those
    /// that the holders before it have not provided intact.
    pub(super) async fn read(&self, chunks: Vec<Chunk>) -> Result<Vec<Vec<u8>>, Failure> {
        let chunks = Arc::new(chunks);
        let mut plain: Vec<Option<Vec<u8>>> = vec![None; chunks.len()];
        let mut unanswered = None;
        for node in &self.holders {
            let wanted = requests(&chunks, (0..chunks.len()).filter(|index| plain[*index].is_none()));
            if wanted.is_empty() {
                break;
            }

            let reads = wanted.iter().map(|request| {
                // No holder has the digest of zeros, so a pack that the root lacks counts as
                // damage.
                let digest = self.root.packs.get(&request.pack).map_or([0; 32], |pack| pack.digest);
                self.points.read_at(*node, digest, ranges(request.indexes.iter().map(|index| chunks[*index])))
            });
            let replies = join_all(reads).await;
            if let Some(failure) = replies.iter().find_map(|reply| reply.as_ref().err()) {
                unanswered = Some(failure.clone());
            }

            let chunks = Arc::clone(&chunks);
            let mut opener = Opener::new(&self.keys);
            plain = blocking(move || {
                for (request, reply) in wanted.into_iter().zip(replies) {
                    // A chunk that is missing, cut or damaged does not open, and so stays wanted.
                    let mut rest = reply.ok().flatten().unwrap_or_default();
                    for index in request.indexes {
                        let stored = rest.split_to(rest.len().min(chunks[index].stored as usize));
                        plain[index] = opener.open(&chunks[index], &stored).ok();
                    }
                }
                Ok::<_, Failure>(plain)
            })
            .await?;
        }
        plain.into_iter().collect::<Option<_>>().ok_or_else(|| unavailable(unanswered, "one of its chunks"))
    }

    /// The list of files of each of the root's volumes.
    pub(super) async fn trees(&self) -> Result<Vec<Tree>, Failure> {
        let mut decoder = TreeDecoder::of(&self.root);
        let mut batches = self.root.trees.chunks(TREE_CHUNKS);
        let last_batch = batches.next_back().unwrap_or_default();
        for batch in batches {
            let contents = self.read(batch.to_vec()).await?;
            decoder = blocking(move || decoder.feed(contents).map(|()| decoder)).await?;
        }

        let contents = self.read(last_batch.to_vec()).await?;
        blocking(move || decoder.finish(contents)).await
    }

    /// The list of files of the hidden volume, which has images, mounted files and caches.
    pub(super) async fn hidden_tree(&self) -> Result<Tree, Failure> {
        let (_, hidden) = self.root.split_trees(self.trees().await?);
        Ok(hidden)
    }

    /// The name and the list of files of each volume with data.
    pub(super) async fn data_trees(&self) -> Result<Vec<(String, Tree)>, Failure> {
        let (trees, _) = self.root.split_trees(self.trees().await?);
        Ok(self.root.data_volumes().iter().map(|volume| volume.name.clone()).zip(trees).collect())
    }

    /// Joins parts of a file or of a tar into one buffer, some megabytes at most. A part is either
    /// literal bytes or a chunk of the point, which is fetched.
    pub(super) async fn read_parts(&self, parts: Vec<TarPart>) -> Result<Bytes, Failure> {
        let chunks = parts.iter().filter_map(|part| match part {
            TarPart::Chunk(chunk) => Some(*chunk),
            TarPart::Bytes(_) => None,
        });
        let mut contents = self.read(chunks.collect()).await?.into_iter();

        let bytes = parts.into_iter().map(|part| match part {
            TarPart::Bytes(bytes) => bytes,
            TarPart::Chunk(_) => contents.next().unwrap_or_default(),
        });
        Ok(bytes.collect::<Vec<_>>().concat().into())
    }

    /// A whole pack that matches its digest: from this node's disk, or else from another holder.
    pub(super) async fn whole_pack(&self, pack: PackInfo) -> Result<Bytes, Failure> {
        let store = Arc::clone(&self.points.store);
        let read = move || {
            let bytes = store.read(pack.digest, &[ByteRange::all_of(pack)]).ok().flatten();
            Ok::<_, Failure>(bytes.filter(|bytes| blake3::hash(bytes) == pack.digest))
        };
        match blocking(read).await? {
            Some(bytes) => Ok(bytes),
            None => Ok(self.pack(pack).await?.concat().into()),
        }
    }

    /// The pieces of a whole pack, from the first holder whose copy matches the digest.
    pub(super) async fn pack(&self, pack: PackInfo) -> Result<Vec<Bytes>, Failure> {
        let mut unanswered = None;
        for node in &self.holders {
            let pieces = match self.points.pieces_at(*node, pack).await {
                Ok(Some(pieces)) => pieces,
                Ok(None) => continue,
                Err(failure) => {
                    unanswered = Some(failure);
                    continue;
                }
            };

            let if_intact = blocking(move || {
                let mut hasher = blake3::Hasher::new();
                for piece in &pieces {
                    hasher.update(piece);
                }
                Ok::<_, Failure>((hasher.finalize() == pack.digest).then_some(pieces))
            });
            if let Some(pieces) = if_intact.await? {
                return Ok(pieces);
            }
        }
        Err(unavailable(unanswered, "one of its packs"))
    }

    /// Fails unless each pack is on some holder. Reads none of them.
    pub(super) async fn check_presence(&self) -> Result<(), Failure> {
        let all: Vec<PackInfo> = self.root.packs.values().copied().collect();
        for batch in all.chunks(PACKS_MAX) {
            let mut not_found = batch.to_vec();
            let mut unanswered = None;
            for node in &self.holders {
                if not_found.is_empty() {
                    break;
                }
                // `None`: the holder need not keep the packs for any job.
                match self.points.missing_at(*node, None, &not_found).await {
                    Ok(missing) => not_found = missing,
                    Err(failure) => unanswered = Some(failure),
                }
            }
            if !not_found.is_empty() {
                return Err(unavailable(unanswered, "one of its packs"));
            }
        }
        Ok(())
    }
}
