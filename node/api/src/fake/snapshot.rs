//! The fake fleet's snapshots: one group with a few bytes.

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::stream;

use super::FakeFleet;
use crate::service::{ApiStream, SnapshotService};
use crate::snapshot::{FORMAT, Manifest, PartMetadata, SnapshotWriter};
use crate::types::*;

#[async_trait]
impl SnapshotService for FakeFleet {
    async fn save_snapshot(&self, query: SnapshotQuery) -> Result<ApiStream<Bytes>, ApiError> {
        self.enter("save_snapshot", &format!("{} {}", query.stale, query.without_keys)).await?;
        let manifest = Manifest {
            format: FORMAT,
            release: "0.2.0".to_owned(),
            fleet: "fake".to_owned(),
            saved_at_ms: 1_000,
            generation: 0,
            nodes: vec!["alpha".to_owned(), "beta".to_owned()],
            groups: vec!["g1".to_owned()],
            with_keys: !query.without_keys,
            stale: query.stale,
            notes: Vec::new(),
            points: Vec::new(),
        };
        let mut writer = SnapshotWriter::default();
        let mut pieces = writer.manifest(&manifest);
        pieces.extend(writer.control(PartMetadata::default(), Bytes::from_static(b"control")));
        // Tests can make the snapshot fail after its beginning. `Internal` cuts it off silently.
        match self.enter("save_group", "").await {
            Ok(()) => {
                let facts = PartMetadata { index: 9, keys: 3, key_bytes: 300, saved_at_ms: 1_000 };
                pieces.extend(writer.group("g1", facts, Bytes::from_static(b"group")));
                pieces.extend(writer.finish(1_000));
            }
            Err(error) if error.code == ErrorCode::Internal => {}
            Err(error) => pieces.extend(writer.fail(1_000, &error)),
        }
        Ok(Box::pin(stream::iter(pieces.into_iter().map(Ok))))
    }
}
