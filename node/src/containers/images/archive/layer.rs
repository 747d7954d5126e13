//! Writes one layer to the blob store, and computes its `diff_id` on the way.
//!
//! A compressed layer stays byte for byte, and a plain one gets zstd. SHA-256 is the slowest step,
//! so a chunk is hashed while it is compressed and written, and while the next one is read.

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::{join, try_join};
use longshore_core::Runtime;
use longshore_model::layers::{Blob, Compression, Layer, Sha256};
use ring::digest::{Context, SHA256};

use super::input::{Input, Section};
use super::{ArchiveError, CHUNK_BYTES, as_sha256};
use crate::containers::builds::{ContextError, Contexts, Upload};
use crate::docker::{Codec, ContextBytes, Decompressor};

/// About as fast as SHA-256 without the processor's help.
const ZSTD_LEVEL: i32 = 1;

/// Stores an uploaded layer: a tar, plain or with gzip or zstd.
///
/// # Errors
/// [`ArchiveError::Invalid`] unless it has this `diff_id` and unpacks to at most `tar_bytes_max`.
/// After an error, nothing is stored.
pub(crate) async fn store_layer(
    store: &Arc<Contexts>,
    diff_id: Sha256,
    tar_bytes_max: u64,
    body: ContextBytes,
) -> Result<Layer, ArchiveError> {
    let storing = Box::pin(async {
        let mut input = Input::new(body);
        let mut rest = input.section(None);
        let first = rest.chunk().await?;
        let options = LayerOptions { tar_bytes_max, digest: None, may_be_known: false };
        let received = ReceivedLayer::read(store, first, &mut rest, options).await?;
        if received.diff_id != diff_id {
            return Err(false_layer(received.diff_id));
        }
        received.keep().await
    });
    storing.await.map_err(|error| error.in_layer(&diff_id.to_string()))
}

pub(super) fn false_layer(found: Sha256) -> ArchiveError {
    ArchiveError::Invalid(format!("its contents have another digest, {found}"))
}

pub(super) struct LayerOptions {
    pub(super) tar_bytes_max: u64,
    /// Of the bytes as they arrive, if the engine tells it. It saves the second hash of a gzip layer.
    pub(super) digest: Option<Sha256>,
    /// A layer that the fleet has needs no room, so only [`ReceivedLayer::keep`] reports a full
    /// store.
    pub(super) may_be_known: bool,
}

/// A layer in a temporary file. Dropping it deletes the file.
pub(super) struct ReceivedLayer {
    pub(super) diff_id: Sha256,
    tar_bytes: u64,
    compression: Compression,
    upload: Result<Box<Upload>, ContextError>,
}

impl ReceivedLayer {
    pub(super) async fn read(
        store: &Arc<Contexts>,
        first: Bytes,
        rest: &mut Section<'_>,
        options: LayerOptions,
    ) -> Result<Self, ArchiveError> {
        let codec = Codec::of(&first);
        let is_gzip = codec == Some(Codec::Gzip);
        let mut hasher = TarHasher::new(codec, options.tar_bytes_max)?;
        let mut writer = LayerWriter {
            upload: Box::pin(store.begin(None)).await.map(Box::new),
            compresses: codec.is_none(),
            hash: (is_gzip && options.digest.is_none()).then(|| Context::new(&SHA256)),
        };
        let mut chunk = first;
        loop {
            // The write is never cancelled: it would hold the file's space after the error.
            let storing = join(hasher.update(chunk.clone()), writer.write(chunk))
                .map(|(hashed, written)| hashed.and_then(|hashed| written.map(|()| hashed)));
            // The error of a bad chunk comes before that of the next read.
            let (hashed, next) = Box::pin(try_join(storing, rest.chunk().map(Ok))).await?;
            hasher = hashed;
            if !options.may_be_known {
                writer.upload = Ok(writer.upload?);
            }
            chunk = next?;
            if chunk.is_empty() {
                break;
            }
        }
        let (diff_id, tar_bytes) = hasher.finish()?;
        let digest = options.digest.or(writer.hash.map(|hash| as_sha256(hash.finish())));
        let compression = digest.filter(|_| is_gzip).map_or(Compression::Zstd, Compression::Gzip);
        Ok(Self { diff_id, tar_bytes, compression, upload: writer.upload })
    }

    pub(super) async fn keep(self) -> Result<Layer, ArchiveError> {
        let Self { diff_id, tar_bytes, compression, upload } = self;
        let stored = Box::pin(upload?.finish(None)).await?.ok_or_else(evicted)?;
        Ok(Layer {
            diff_id,
            tar_bytes,
            compression,
            blob: Blob { digest: stored.digest.0, bytes: stored.bytes },
        })
    }
}

pub(super) fn evicted() -> ArchiveError {
    ArchiveError::Broken("its new blob was deleted".to_owned())
}

struct LayerWriter {
    upload: Result<Box<Upload>, ContextError>,
    compresses: bool,
    /// Of the compressed bytes.
    hash: Option<Context>,
}

impl LayerWriter {
    async fn write(&mut self, mut chunk: Bytes) -> Result<(), ArchiveError> {
        let Ok(upload) = &mut self.upload else { return Ok(()) };
        if self.compresses {
            let frame = Runtime::blocking(move || zstd::bulk::compress(&chunk, ZSTD_LEVEL)).await;
            chunk = frame.map_err(broken)?.map_err(broken)?.into();
        } else if let Some(mut hash) = self.hash.take() {
            let chunk = chunk.clone();
            let hashing = Runtime::blocking(move || {
                hash.update(&chunk);
                hash
            });
            self.hash = Some(hashing.await.map_err(broken)?);
        }
        if let Err(error) = Box::pin(upload.write(chunk)).await {
            self.upload = Err(error);
        }
        Ok(())
    }
}

/// Hashes and counts the unpacked bytes.
struct TarHasher {
    decompressor: Option<Decompressor>,
    hash: Box<Context>,
    received_bytes: u64,
    tar_bytes: u64,
    tar_bytes_max: u64,
}

impl TarHasher {
    fn new(codec: Option<Codec>, tar_bytes_max: u64) -> Result<Self, ArchiveError> {
        let decompressor = codec.map(Decompressor::new).transpose().map_err(undecodable)?;
        let hash = Box::new(Context::new(&SHA256));
        Ok(Self { decompressor, hash, received_bytes: 0, tar_bytes: 0, tar_bytes_max })
    }

    /// Each blocking call hashes one piece, so that a chunk that inflates to GiB can be cancelled.
    async fn update(mut self, chunk: Bytes) -> Result<Self, ArchiveError> {
        self.received_bytes += chunk.len() as u64;
        if let Some(decompressor) = &mut self.decompressor {
            decompressor.feed(chunk.clone());
        }
        loop {
            let chunk = chunk.clone();
            self = Runtime::blocking(move || self.hash_piece(chunk)).await.map_err(broken)??;
            if self.decompressor.as_ref().is_none_or(Decompressor::needs_input) {
                return Ok(self);
            }
        }
    }

    fn hash_piece(mut self, chunk: Bytes) -> Result<Self, ArchiveError> {
        let piece = self.decompressor.as_mut().map_or(Ok(chunk), Decompressor::piece).map_err(undecodable)?;
        self.tar_bytes += piece.len() as u64;
        let limit = self.tar_bytes_max;
        if self.tar_bytes > limit {
            return Err(ArchiveError::Invalid(format!("it unpacks to more than {limit} bytes")));
        }
        // Empty frames unpack to nothing, and could go on forever.
        if self.received_bytes / 2 > limit.max(CHUNK_BYTES as u64) {
            return Err(ArchiveError::Invalid(format!("it has more than {limit} bytes")));
        }
        self.hash.update(&piece);
        Ok(self)
    }

    fn finish(self) -> Result<(Sha256, u64), ArchiveError> {
        match self.decompressor.as_ref().is_none_or(Decompressor::is_complete) {
            true => Ok((as_sha256(self.hash.finish()), self.tar_bytes)),
            false => Err(ArchiveError::Invalid("its compressed data is truncated".to_owned())),
        }
    }
}

fn undecodable(error: io::Error) -> ArchiveError {
    ArchiveError::Invalid(format!("cannot decompress it: {error}"))
}

fn broken(error: io::Error) -> ArchiveError {
    ArchiveError::Broken(error.to_string())
}
