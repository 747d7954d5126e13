//! Receives a context: buffers its bytes and frees space for them if needed.

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use longshore_storage::{BlobDigest, BlobError, BlobInfo, BlobReservation, BlobWriter};
use tokio::sync::OwnedSemaphorePermit;

use super::contexts::{ContextError, Contexts, blocking};

/// Bytes buffered before each write to disk.
pub(super) const WRITE_BYTES: usize = 256 << 10;

/// A build context that is being received. Dropping it before [`Upload::finish`] deletes the
/// received bytes.
pub(crate) struct Upload {
    contexts: Arc<Contexts>,
    /// `None` during a write and after an error.
    writer: Option<Box<BlobWriter>>,
    buffered: Vec<u8>,
    _permit: Option<OwnedSemaphorePermit>,
}

impl Upload {
    pub(super) async fn begin(
        contexts: &Arc<Contexts>,
        reservation: BlobReservation,
        permit: Option<OwnedSemaphorePermit>,
    ) -> Result<Self, ContextError> {
        let begun = match contexts.with_store(move |store, _| store.begin(reservation)).await {
            Err(error) if error.is_want_of_room() => {
                contexts.update_refs().await.map_err(|why| ContextError::Unsure { why })?;
                contexts.with_store(move |store, _| store.begin(reservation)).await
            }
            begun => begun,
        };
        let contexts = Arc::clone(contexts);
        Ok(Self { contexts, writer: Some(Box::new(begun?)), buffered: Vec::new(), _permit: permit })
    }

    pub(crate) async fn push(&mut self, chunk: &[u8]) -> Result<(), ContextError> {
        self.buffered.extend_from_slice(chunk);
        if self.buffered.len() >= WRITE_BYTES { self.write(Bytes::new()).await } else { Ok(()) }
    }

    /// Writes the buffered bytes, and then `chunk`, which it does not copy.
    pub(crate) async fn write(&mut self, chunk: Bytes) -> Result<(), ContextError> {
        let buffered = Bytes::from(std::mem::take(&mut self.buffered));
        for bytes in [buffered, chunk].into_iter().filter(|it| !it.is_empty()) {
            let (mut writer, mut written) = append(self.take()?, bytes.clone()).await?;
            if written.as_ref().is_err_and(BlobError::is_want_of_room) {
                self.contexts.update_refs().await.map_err(|why| ContextError::Unsure { why })?;
                (writer, written) = append(writer, bytes).await?;
            }
            written?;
            self.writer = Some(writer);
        }
        Ok(())
    }

    fn take(&mut self) -> Result<Box<BlobWriter>, BlobError> {
        let source = io::Error::other("an earlier write failed");
        self.writer.take().ok_or(BlobError::Io { context: "writing a blob".to_owned(), source })
    }

    /// Writes the rest and makes the context durable. Returns `None` if the digest is not the
    /// expected one.
    pub(crate) async fn finish(
        mut self,
        expected: Option<BlobDigest>,
    ) -> Result<Option<BlobInfo>, ContextError> {
        self.write(Bytes::new()).await?;
        let (writer, now) = (self.take()?, self.contexts.now());
        Ok(blocking(move || writer.finish(expected, now)).await?)
    }
}

/// Returns the writer, so that a write can be repeated when there is space.
async fn append(
    mut writer: Box<BlobWriter>,
    bytes: Bytes,
) -> Result<(Box<BlobWriter>, Result<(), BlobError>), BlobError> {
    blocking(move || {
        let written = writer.append(&bytes);
        Ok((writer, written))
    })
    .await
}
