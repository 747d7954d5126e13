//! Reads a point from a target. Each chunk is authenticated on its own, so damage costs only the
//! chunks that it hits.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use longshore_model::partition::CatalogEntry;
use longshore_model::sessions::{LastPoint, PointId};
use longshore_offsite::{ErrorKind, StoredPoint, Target, TargetError};
use longshore_volumes::{Chunk, Opener, Outline, PackInfo, PointError, PointKeys, Root, TreeDecoder};
use parking_lot::Mutex;
use tokio::sync::{OnceCell, mpsc};

use crate::offsite::utc;
use crate::points::failure::Failure;
use crate::points::payload::{Application, Payload};

/// Chunks that are read at a time: about 32 MiB.
pub(super) const BATCH_CHUNKS: usize = 2_048;
/// Packs that are read at a time, and that stay in memory. Each has up to 16 MiB.
const PACKS_AT_ONCE: usize = 4;

/// The plain bytes of chunks by their ids, or why they are lost.
pub(super) type Contents = BTreeMap<[u8; 32], Result<Vec<u8>, String>>;

/// The results of [`TargetSource::fall_back`], so that a pack is not downloaded for each chunk.
#[derive(Default)]
struct Fallbacks {
    recent: VecDeque<(PackInfo, Bytes)>,
    lost: BTreeMap<PackInfo, TargetError>,
}

/// A point in a target, whose root has been read.
pub(crate) struct TargetSource {
    target: Target,
    pub(crate) stored: StoredPoint,
    pub(crate) keys: PointKeys,
    pub(in crate::points) root: Root,
    pub(in crate::points) stored_root: Bytes,
    outline: OnceCell<Outline>,
    fallbacks: Mutex<Fallbacks>,
}

pub(super) async fn send(output: &mpsc::Sender<Bytes>, bytes: impl Into<Bytes>) -> Result<(), Failure> {
    output.send(bytes.into()).await.map_err(|_| Failure::transient("the output was closed"))
}

pub(super) fn content_of<'a>(contents: &'a Contents, chunk: &Chunk) -> Result<&'a [u8], Failure> {
    contents[&chunk.id].as_deref().map_err(Failure::lasting)
}

impl TargetSource {
    /// Downloads and decrypts the root of a point: the list of its packs and volumes. `keys`: all
    /// keys with which it may be encrypted.
    pub(crate) async fn open(
        target: &Target,
        stored: &StoredPoint,
        keys: &[PointKeys],
    ) -> Result<Self, Failure> {
        let open = |bytes: &[u8]| {
            let (keys, root) = keys.iter().find_map(|keys| Some((keys, Root::open(keys, bytes).ok()?)))?;
            // Check that it is this point's root: somebody with only the target's credentials could
            // put another root of the fleet in its place.
            let payload = Payload::of(&root).ok()?;
            let is_meant =
                payload.session.as_str() == stored.session && payload.unix_ms == stored.name.unix_ms;
            is_meant.then(|| (keys.clone(), root))
        };
        let stored_root = match target.root(stored, &|bytes| open(bytes).is_some()).await {
            Err(error) if error.kind == ErrorKind::Damaged => {
                return Err(Failure::lasting(format!("{error}, or it needs the keys of a later rotation")));
            }
            read => read?,
        };

        let (keys, root) = open(&stored_root).expect("the target returns only a root that opens");
        Ok(Self {
            target: target.clone(),
            stored: stored.clone(),
            keys,
            root,
            stored_root,
            outline: OnceCell::new(),
            fallbacks: Mutex::default(),
        })
    }

    /// The records of its project. Points from before release 0.21.0 have none.
    pub(crate) fn records(&self) -> Option<CatalogEntry> {
        Some(Application::of(&self.root).ok()??.entry)
    }

    /// The earlier points that alone have the data of a volume.
    pub(crate) fn last_points(&self) -> BTreeMap<PointId, LastPoint> {
        self.records().map(|entry| entry.session.backup.last_points.0.clone()).unwrap_or_default()
    }

    /// Warnings about volumes whose earlier data this point lacks. Each warning names the last
    /// point that still has such data.
    pub(crate) fn lacking_data(&self) -> Vec<String> {
        let StoredPoint { session, name, .. } = &self.stored;
        let sentence = |(id, last): (PointId, LastPoint)| {
            format!(
                "{session}: {} lacks earlier data: {} after {id} of {}",
                name.id,
                last.describe(),
                utc(last.unix_ms)
            )
        };
        self.last_points().into_iter().map(sentence).collect()
    }

    pub(in crate::points) fn packs(&self) -> Vec<PackInfo> {
        self.root.packs.values().copied().collect()
    }

    pub(in crate::points) async fn pack(&self, pack: PackInfo) -> Result<Bytes, TargetError> {
        self.target.pack(self.stored.writer, &self.stored.session, pack).await
    }

    pub(super) async fn lost_packs(&self) -> Result<BTreeMap<PackInfo, TargetError>, Failure> {
        Ok(self.target.lost_packs(&self.stored, self.packs()).await?)
    }

    /// Fails if a pack is missing or archived. Downloads none.
    pub(crate) async fn check_presence(&self) -> Result<(), Failure> {
        let lost = self.lost_packs().await?;
        let Some(first) = lost.values().next() else { return Ok(()) };
        let id = &self.stored.name.id;
        Err(Failure::lasting(format!(
            "{id} lacks {} of its {} packs: {first}",
            lost.len(),
            self.root.packs.len()
        )))
    }

    /// All volumes, with the hidden one.
    pub(super) async fn outline(&self) -> Result<&Outline, Failure> {
        self.outline.get_or_try_init(|| self.read_outline()).await
    }

    /// Downloads the list of files of each volume.
    async fn read_outline(&self) -> Result<Outline, Failure> {
        let mut decoder = TreeDecoder::of(&self.root);
        for chunks in self.root.trees.chunks(BATCH_CHUNKS) {
            let read = self.read_all(chunks).await;
            decoder.feed(vec![read.map_err(|failure| failure.at("the list of files"))?])?;
        }
        let names = self.root.volumes.iter().map(|volume| volume.name.clone());
        Ok(Outline(names.zip(decoder.finish(Vec::new())?).collect()))
    }

    /// The plain bytes of these chunks, one after the other.
    pub(super) async fn read_all(&self, chunks: &[Chunk]) -> Result<Vec<u8>, Failure> {
        let contents = self.read(chunks).await?;
        let all: Result<Vec<_>, _> = chunks.iter().map(|chunk| content_of(&contents, chunk)).collect();
        Ok(all?.concat())
    }

    /// Reads and decrypts chunks. A lost or damaged chunk is an `Err` within the result. The call
    /// itself fails if the target does, or if the root lacks a chunk's pack.
    pub(super) async fn read(&self, chunks: &[Chunk]) -> Result<Contents, Failure> {
        let mut by_pack = BTreeMap::<u32, Vec<Chunk>>::new();
        for chunk in chunks {
            by_pack.entry(chunk.pack).or_default().push(*chunk);
        }
        let reads =
            Vec::from_iter(by_pack.into_iter().map(|(number, chunks)| self.read_pack(number, chunks)));
        let mut reads = stream::iter(reads).buffered(PACKS_AT_ONCE);

        let mut contents = Contents::new();
        while let Some(of_pack) = reads.try_next().await? {
            for (id, content) in of_pack {
                // Equal files can have the same chunk in different packs. An intact one wins.
                if !matches!(contents.get(&id), Some(Ok(_))) {
                    contents.insert(id, content);
                }
            }
        }
        Ok(contents)
    }

    /// Reads and decrypts chunks of the pack with this number in the root.
    async fn read_pack(&self, number: u32, chunks: Vec<Chunk>) -> Result<Contents, Failure> {
        let pack = *self.root.packs.get(&number).ok_or(PointError::Damaged("its root lacks a pack"))?;

        // One request covers all the chunks. If the pack is lost, the span is empty.
        let start = chunks.iter().map(|chunk| chunk.offset).min().unwrap_or(0);
        let end = chunks.iter().map(|chunk| chunk.offset + chunk.stored).max().unwrap_or(0);
        let read =
            self.target.range(self.stored.writer, &self.stored.session, pack, start, end - start).await;
        let span = match read {
            Err(error) if error.may_pass => return Err(error.into()),
            span => span.unwrap_or_default(),
        };

        let mut opener = Opener::new(&self.keys);
        let mut open = |chunk: &Chunk, bytes: &[u8], offset: u32| {
            let range = offset as usize..(offset + chunk.stored) as usize;
            opener.open(chunk, bytes.get(range).unwrap_or_default()).map_err(|error| error.to_string())
        };
        let mut contents = Contents::new();
        for chunk in &chunks {
            let mut content = open(chunk, &span, chunk.offset - start);
            if content.is_err() {
                // Download the whole pack, for which the target also tries its other copies. If the
                // pack is missing, damaged or archived, only this chunk fails, and not the call.
                content = match self.fall_back(pack).await {
                    Ok(whole) => open(chunk, &whole, chunk.offset),
                    Err(error) if is_about_the_pack(&error) => Err(error.text),
                    Err(error) => return Err(error.into()),
                };
            }
            contents.insert(chunk.id, content);
        }
        Ok(contents)
    }

    /// Downloads a whole pack, after a chunk of it could not be read. If the pack is damaged, the
    /// target tries its older versions and its spare copy. The result is cached.
    async fn fall_back(&self, pack: PackInfo) -> Result<Bytes, TargetError> {
        if let Some(known) = self.fallbacks.lock().get(pack) {
            return known;
        }
        let read = self.pack(pack).await;
        self.fallbacks.lock().note(pack, read.clone());
        read
    }
}

/// Whether the pack itself is at fault. Other errors, such as credentials that expire in the middle
/// of an export, must not pass for damage.
fn is_about_the_pack(error: &TargetError) -> bool {
    matches!(error.kind, ErrorKind::Missing | ErrorKind::Damaged | ErrorKind::Archived)
}

impl Fallbacks {
    fn get(&self, pack: PackInfo) -> Option<Result<Bytes, TargetError>> {
        let recent = self.recent.iter().find(|(known, _)| *known == pack).map(|(_, bytes)| Ok(bytes.clone()));
        recent.or_else(|| self.lost.get(&pack).cloned().map(Err))
    }

    fn note(&mut self, pack: PackInfo, read: Result<Bytes, TargetError>) {
        match read {
            Ok(bytes) => self.recent.push_front((pack, bytes)),
            Err(error) => {
                self.lost.insert(pack, error);
            }
        }
        self.recent.truncate(PACKS_AT_ONCE);
    }
}
