//! Reads a stream in chunks whose sizes do not depend on how its bytes arrive.

use bytes::{Bytes, BytesMut};
use futures_util::TryStreamExt;

use super::{ArchiveError, CHUNK_BYTES};
use crate::docker::ContextBytes;

pub(super) struct Input {
    /// `None` after its end.
    stream: Option<ContextBytes>,
    unread: Bytes,
}

impl Input {
    pub(super) fn new(stream: ContextBytes) -> Self {
        Self { stream: Some(stream), unread: Bytes::new() }
    }

    /// Up to `most` bytes, without a copy. Empty at the end.
    async fn some(&mut self, most: usize) -> Result<Bytes, ArchiveError> {
        while self.unread.is_empty()
            && let Some(stream) = &mut self.stream
        {
            match stream.try_next().await {
                Ok(Some(bytes)) => self.unread = bytes,
                Ok(None) => self.stream = None,
                Err(error) => return Err(ArchiveError::Broken(format!("the transfer failed: {error}"))),
            }
        }
        Ok(self.unread.split_to(most.min(self.unread.len())))
    }

    /// Fewer than `count` bytes only at the end.
    async fn up_to(&mut self, count: usize) -> Result<Bytes, ArchiveError> {
        if self.unread.len() >= count {
            return Ok(self.unread.split_to(count));
        }
        let mut all = BytesMut::with_capacity(count);
        while all.len() < count && self.stream.is_some() {
            let more = self.some(count - all.len()).await?;
            all.extend_from_slice(&more);
        }
        Ok(all.freeze())
    }

    pub(super) async fn exactly(&mut self, count: usize) -> Result<Bytes, ArchiveError> {
        Some(self.up_to(count).await?).filter(|bytes| bytes.len() == count).ok_or_else(truncated)
    }

    /// The next `bytes` bytes, or all the rest.
    pub(super) fn section(&mut self, bytes: Option<u64>) -> Section<'_> {
        Section { input: self, left: bytes }
    }
}

/// One file in the input.
pub(super) struct Section<'a> {
    input: &'a mut Input,
    left: Option<u64>,
}

impl Section<'_> {
    /// All chunks but the last have [`CHUNK_BYTES`]. Empty at the end.
    pub(super) async fn chunk(&mut self) -> Result<Bytes, ArchiveError> {
        let Some(left) = &mut self.left else { return self.input.up_to(CHUNK_BYTES).await };
        let count = (*left).min(CHUNK_BYTES as u64);
        *left -= count;
        self.input.exactly(count as usize).await
    }

    /// Discards the rest of a section of known size.
    pub(super) async fn skip(self) -> Result<(), ArchiveError> {
        let mut left = self.left.unwrap_or(0);
        while left > 0 {
            match self.input.some(usize::try_from(left).unwrap_or(usize::MAX)).await?.len() {
                0 => return Err(truncated()),
                count => left -= count as u64,
            }
        }
        Ok(())
    }
}

fn truncated() -> ArchiveError {
    ArchiveError::Broken("the archive is truncated".to_owned())
}
