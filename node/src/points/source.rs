//! Reads a point from its holders. What one of them lacks or has damaged comes from the next.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::join_all;
use longshore_core::NodeId;
use longshore_core::detector::PeerState;
use longshore_model::sessions::Point;
use longshore_volumes::archive::TarPart;
use longshore_volumes::{Chunk, Opener, PackInfo, PointKeys, Root, Tree};

use super::Points;
use super::calls::{PACKS_MAX, PIECE_BYTES, RANGES_MAX};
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

pub(super) fn root_of(point: &Point) -> PackInfo {
    PackInfo { digest: point.root.0, bytes: point.root.1 }
}

/// The failure of a node that did not answer, or else damage.
fn unavailable(silent: Option<Failure>, what: &str) -> Failure {
    match silent {
        Some(failure) => Failure::passing(format!("cannot read the point: {failure}")),
        None => Failure::lasting(format!("the point is damaged: no holder has {what} intact")),
    }
}

impl Points {
    pub(super) async fn source(self: &Arc<Self>, point: &Point) -> Result<Arc<Source>, Failure> {
        let members = point.holders.iter().map(|holder| holder.node).filter(|node| self.is_member(*node));
        let mut holders: Vec<NodeId> = members.collect();
        holders.sort_by_key(|node| (*node != self.core.me, self.core.peer_state(*node) != PeerState::Alive));
        let mut silent = None;
        for node in holders.clone() {
            let stored: Bytes = match self.pieces_at(node, root_of(point)).await {
                Ok(pieces) => pieces.unwrap_or_default().concat().into(),
                Err(failure) => {
                    silent = Some(failure);
                    continue;
                }
            };
            if blake3::hash(&stored) == point.root.0 {
                let keys = self.keys_of(&stored).await?;
                let root = Root::open(&keys, &stored)?;
                return Ok(Arc::new(Source {
                    points: Arc::clone(self),
                    keys,
                    holders,
                    root,
                    stored_root: stored,
                }));
            }
        }
        Err(unavailable(silent, "its root"))
    }
}

/// Chunks of one pack that fit into one reply, by their place in a list.
fn requests(chunks: &[Chunk], wanted: impl Iterator<Item = usize>) -> Vec<(u32, Vec<usize>)> {
    let mut by_pack: BTreeMap<u32, Vec<(u32, Vec<usize>)>> = BTreeMap::new();
    for at in wanted {
        let (of_pack, stored) = (by_pack.entry(chunks[at].pack).or_default(), chunks[at].stored);
        match of_pack.last_mut() {
            Some((bytes, places)) if *bytes + stored <= PIECE_BYTES && places.len() < RANGES_MAX => {
                *bytes += stored;
                places.push(at);
            }
            _ => of_pack.push((stored, vec![at])),
        }
    }
    by_pack
        .into_iter()
        .flat_map(|(pack, all)| all.into_iter().map(move |(_, places)| (pack, places)))
        .collect()
}

/// Offset and length of chunks; those that follow each other become one range.
fn ranges(chunks: impl Iterator<Item = Chunk>) -> Vec<(u32, u32)> {
    let mut ranges: Vec<(u32, u32)> = Vec::new();
    for chunk in chunks {
        match ranges.last_mut() {
            Some((offset, len)) if *offset + *len == chunk.offset => *len += chunk.stored,
            _ => ranges.push((chunk.offset, chunk.stored)),
        }
    }
    ranges
}

impl Source {
    /// The plain bytes of some megabytes of chunks.
    pub(super) async fn read(&self, chunks: Vec<Chunk>) -> Result<Vec<Vec<u8>>, Failure> {
        let (chunks, mut silent) = (Arc::new(chunks), None);
        let mut plain: Vec<Option<Vec<u8>>> = vec![None; chunks.len()];
        for node in &self.holders {
            let wanted = requests(&chunks, (0..chunks.len()).filter(|at| plain[*at].is_none()));
            if wanted.is_empty() {
                break;
            }
            let reads = wanted.iter().map(|(pack, places)| {
                let digest = self.root.packs.get(pack).map_or([0; 32], |pack| pack.digest);
                self.points.read_at(*node, digest, ranges(places.iter().map(|at| chunks[*at])))
            });
            let replies = join_all(reads).await;
            silent = replies.iter().find_map(|reply| reply.as_ref().err().cloned()).or(silent);
            let (chunks, mut opener) = (Arc::clone(&chunks), Opener::new(&self.keys));
            plain = blocking(move || {
                for ((_, places), reply) in wanted.into_iter().zip(replies) {
                    let mut rest = reply.ok().flatten().unwrap_or_default();
                    for at in places {
                        let stored = rest.split_to(rest.len().min(chunks[at].stored as usize));
                        plain[at] = opener.open(&chunks[at], &stored).ok();
                    }
                }
                Ok::<_, Failure>(plain)
            })
            .await?;
        }
        plain.into_iter().collect::<Option<_>>().ok_or_else(|| unavailable(silent, "one of its chunks"))
    }

    /// One for each of the root's volumes.
    pub(super) async fn trees(&self) -> Result<Vec<Tree>, Failure> {
        let mut bytes = Vec::new();
        for chunks in self.root.trees.chunks(TREE_CHUNKS) {
            self.read(chunks.to_vec()).await?.into_iter().for_each(|chunk| bytes.extend(chunk));
        }
        blocking(move || Tree::decode_all(&bytes)).await
    }

    /// Those of the volumes with data, by name.
    pub(super) async fn data_trees(&self) -> Result<Vec<(String, Tree)>, Failure> {
        let (trees, _) = self.root.split_trees(self.trees().await?);
        Ok(self.root.data_volumes().iter().map(|volume| volume.name.clone()).zip(trees).collect())
    }

    /// Some megabytes of a file or of a tar.
    pub(super) async fn read_parts(&self, parts: Vec<TarPart>) -> Result<Bytes, Failure> {
        let chunks = parts
            .iter()
            .filter_map(|part| if let TarPart::Chunk(chunk) = part { Some(*chunk) } else { None });
        let mut contents = self.read(chunks.collect()).await?.into_iter();
        let bytes = parts.into_iter().map(|part| match part {
            TarPart::Bytes(bytes) => bytes,
            TarPart::Chunk(_) => contents.next().unwrap_or_default(),
        });
        Ok(bytes.collect::<Vec<_>>().concat().into())
    }

    /// As [`Self::pack`], in one piece.
    pub(super) async fn whole_pack(&self, pack: PackInfo) -> Result<Bytes, Failure> {
        let store = Arc::clone(&self.points.store);
        let read = move || {
            let bytes = store.read(pack.digest, &[(0, pack.bytes)]).ok().flatten();
            Ok::<_, Failure>(bytes.filter(|bytes| blake3::hash(bytes) == pack.digest))
        };
        match blocking(read).await? {
            Some(bytes) => Ok(bytes),
            None => Ok(self.pack(pack).await?.concat().into()),
        }
    }

    /// A whole pack that matches its digest.
    pub(super) async fn pack(&self, pack: PackInfo) -> Result<Vec<Bytes>, Failure> {
        let mut silent = None;
        for node in &self.holders {
            let pieces = self.points.pieces_at(*node, pack).await.map_err(|failure| silent = Some(failure));
            let Ok(Some(pieces)) = pieces else { continue };
            let checked = blocking(move || {
                let mut hasher = blake3::Hasher::new();
                pieces.iter().for_each(|piece| _ = hasher.update(piece));
                Ok::<_, Failure>((hasher.finalize() == pack.digest).then_some(pieces))
            });
            if let Some(pieces) = checked.await? {
                return Ok(pieces);
            }
        }
        Err(unavailable(silent, "one of its packs"))
    }

    /// Fails unless each pack is on some holder. Reads none of them.
    pub(super) async fn check_presence(&self) -> Result<(), Failure> {
        let all: Vec<PackInfo> = self.root.packs.values().copied().collect();
        for some in all.chunks(PACKS_MAX) {
            let (mut packs, mut silent) = (some.to_vec(), None);
            for node in &self.holders {
                if !packs.is_empty() {
                    match self.points.missing_at(*node, None, &packs).await {
                        Ok(missing) => packs = missing,
                        Err(failure) => silent = Some(failure),
                    }
                }
            }
            if !packs.is_empty() {
                return Err(unavailable(silent, "one of its packs"));
            }
        }
        Ok(())
    }
}
