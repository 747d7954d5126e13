//! Points as files: exports and imports.
//!
//! The fleet's own format is the stored root, followed by its packs in the order of their numbers.
//! The root is authenticated and names the digest of each pack, so every byte is checked.

use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use futures_util::stream::BoxStream;
use futures_util::{StreamExt, TryStreamExt, stream};
use longshore_core::machine::LogTime;
use longshore_model::operations::SessionId;
use longshore_model::sessions::{Holder, HolderState, JobId, Point, PointId, PointReason};
use longshore_volumes::archive::{self, TarPart};
use longshore_volumes::{Pack, PackInfo, PointError, ROOT_HEADER_BYTES, Root};

use super::Points;
use super::failure::{Failure, blocking};
use super::payload::{Application, Payload};
use super::source::Source;

/// Parts of a tar that are read at a time: about 4 MiB.
const TAR_PARTS: usize = 256;
/// Such batches, or packs, that an export reads at the same time.
const AHEAD: usize = 2;

pub(super) type Pieces = BoxStream<'static, Result<Bytes, Failure>>;

/// A point whose packs are on this node.
pub(crate) struct Imported {
    /// The session that it was taken of.
    pub(crate) session: SessionId,
    /// It has no id and no time in the log yet.
    pub(crate) point: Point,
    /// Keeps the collector from deleting the packs.
    _kept: Arc<Vec<[u8; 32]>>,
}

/// A stream that is read by the byte.
pub(super) struct Input {
    pieces: Pieces,
    buffer: BytesMut,
}

impl Input {
    pub(super) fn new(pieces: Pieces) -> Self {
        Self { pieces: pieces.fuse().boxed(), buffer: BytesMut::new() }
    }

    /// Fails if any bytes are left.
    pub(super) async fn check_end(&mut self) -> Result<(), Failure> {
        if !self.peek(1).await?.is_empty() {
            return Err(PointError::Damaged("bytes follow its end").into());
        }
        Ok(())
    }

    /// The next bytes, without taking them. Fewer only at the end.
    async fn peek(&mut self, len: usize) -> Result<&[u8], Failure> {
        while self.buffer.len() < len
            && let Some(piece) = self.pieces.try_next().await?
        {
            self.buffer.extend_from_slice(&piece);
        }
        Ok(&self.buffer[..len.min(self.buffer.len())])
    }

    /// Exactly the next `len` bytes.
    pub(super) async fn take(&mut self, len: usize) -> Result<Bytes, Failure> {
        if self.peek(len).await?.len() < len {
            return Err(PointError::Damaged("it is cut off").into());
        }
        Ok(self.buffer.split_to(len).freeze())
    }
}

/// The bytes of a file or of a tar.
pub(super) fn pieces_of(source: Arc<Source>, parts: Box<dyn Iterator<Item = TarPart> + Send>) -> Pieces {
    let read = move |parts| {
        let source = Arc::clone(&source);
        async move { source.read_parts(parts).await }
    };
    stream::iter(parts).chunks(TAR_PARTS).map(read).buffered(AHEAD).boxed()
}

/// A point in the fleet's own format.
fn root_and_packs(source: Arc<Source>) -> Pieces {
    let root = source.stored_root.clone();
    let packs = source.root.packs.clone().into_values();
    let reads = stream::iter(packs).map(move |pack| {
        let source = Arc::clone(&source);
        async move { source.pack(pack).await.map(|pieces| stream::iter(pieces.into_iter().map(Ok))) }
    });
    stream::iter([Ok(root)]).chain(reads.buffered(AHEAD).try_flatten()).boxed()
}

impl Points {
    /// A point in the fleet's own format, or as a plain tar with a folder for each volume.
    pub(crate) async fn export(self: &Arc<Self>, point: &Point, as_tar: bool) -> Result<Pieces, Failure> {
        let source = self.source(point).await?;
        source.check_presence().await?;
        if !as_tar {
            return Ok(root_and_packs(source));
        }

        let parts = source.data_trees().await?.into_iter().flat_map(|(name, tree)| {
            tree.entries.into_iter().flat_map(move |entry| archive::parts(&name, &entry))
        });
        Ok(pieces_of(source, Box::new(parts.chain([TarPart::Bytes(archive::END.to_vec())]))))
    }

    /// Reads a point in the fleet's own export format, checks it, and stores its packs on this
    /// node. If it is refused, the packs stored so far are deleted after the grace period.
    pub(crate) async fn import(&self, pieces: Pieces) -> Result<Imported, Failure> {
        let mut input = Input::new(pieces);
        let keys = self.keys()?;
        let root_len = Root::stored_len(&keys, input.peek(ROOT_HEADER_BYTES).await?)?;
        let stored_root = Pack::of(input.take(root_len).await?.to_vec());
        let root = Root::open(&self.keys_of(&stored_root.bytes).await?, &stored_root.bytes)?;

        let imported = self.expect_import(&root, stored_root.info)?;
        for pack in root.packs.values() {
            self.store_imported(*pack, input.take(pack.bytes as usize).await?).await?;
        }
        input.check_end().await?;

        self.store_imported(stored_root.info, stored_root.bytes.into()).await?;
        Ok(imported)
    }

    /// Describes the point with this root, whose packs are about to arrive. This node keeps them
    /// for as long as the result exists. `stored`: the pack that holds the root itself.
    pub(super) fn expect_import(&self, root: &Root, stored: PackInfo) -> Result<Imported, Failure> {
        let Payload { session, unix_ms, runs, .. } = Payload::of(root)?;
        let project = Application::of(root)?.and_then(|application| application.entry.project);
        let kept = self.store.expect(root.packs.values().chain([&stored]).map(|pack| pack.digest).collect());

        // A point without data was taken after a deploy, and stays that kind of point.
        let project_without_data = project.filter(|project| runs.is_empty() && !project.has_cache());
        let reason = match &project_without_data {
            Some(project) => PointReason::Deploy(project.revision),
            None => PointReason::Import,
        };

        let point = Point {
            // The id and the log times are placeholders until the point enters the log.
            id: PointId(JobId { index: 0, position: 0, partition: session.partition() }),
            taken: LogTime(0),
            unix_ms,
            state_version: 0,
            root: (stored.digest, stored.bytes),
            bytes: root.bytes(),
            new_bytes: root.packs.values().map(|pack| u64::from(pack.bytes)).sum(),
            paused_ms: 0,
            holders: vec![Holder {
                node: self.core.me,
                state: HolderState::Complete,
                checked: LogTime(0),
                repaired: 0,
            }],
            has_images: project_without_data.is_some().into(),
            is_pinned: true,
            is_damaged: false,
            reason,
            label: None,
        };
        Ok(Imported { session, point, _kept: kept })
    }

    pub(super) async fn store_imported(&self, pack: PackInfo, bytes: Bytes) -> Result<(), Failure> {
        let store = Arc::clone(&self.store);
        let is_intact = blocking(move || store.put(pack, &[bytes])).await?;
        if !is_intact {
            return Err(PointError::Damaged("a pack was changed").into());
        }
        Ok(())
    }
}
