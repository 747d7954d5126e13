//! Calls for snapshots.

use super::{Client, ClientError, Download};
use crate::types::*;

impl Client {
    /// The fleet's state with its secret keys, unencrypted. An interrupted stream can look like a
    /// complete one, so the caller must check that the tar is complete.
    pub async fn save_snapshot(&self, query: SnapshotQuery) -> Result<Download, ClientError> {
        let SnapshotQuery { stale, without_keys } = query;
        self.download(&format!("/v1/snapshot?stale={stale}&without_keys={without_keys}"), "the snapshot")
            .await
    }
}
