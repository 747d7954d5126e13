//! Saves the fleet's state as a snapshot, one group at a time.
//!
//! Must never: hold the images of several groups in memory, or end like a complete snapshot when
//! something is missing.

use std::sync::Arc;

use bytes::Bytes;
use longshore_api::service::{ApiStream, SnapshotService};
use longshore_api::snapshot::{FORMAT, Manifest, PartMetadata, SnapshotWriter};
use longshore_api::types::*;
use longshore_core::{FormatLevel, GroupId, Runtime};
use longshore_macros::service;
use longshore_model::control::ControlState;
use longshore_raft::consensus::restart::GroupImage;
use tokio::sync::{OwnedSemaphorePermit, mpsc};

use crate::fleet::group_states::{GroupImageError, GroupImageFetcher, SavedGroup};
use crate::ports::VERSION;
use crate::service::NodeApi;

const NOTE_MOMENTS: &str = "The control state and each group are of a moment of their own.";
const NOTE_WITHOUT_KEYS: &str = "Saved without keys, for support: it cannot be restored.";
const NOTE_STALE: &str = "Read from local copies, which may have been behind.";

type Pieces = mpsc::Sender<Result<Bytes, ApiError>>;

#[service]
impl SnapshotService for NodeApi {
    async fn save_snapshot(&self, query: SnapshotQuery) -> Result<ApiStream<Bytes>, ApiError> {
        let busy = || ApiError::new(ErrorCode::Busy, "this node is already saving another snapshot");
        let turn = Arc::clone(&self.snapshots).try_acquire_owned().map_err(|_| busy())?;
        self.snapshot(query, Some(turn)).await
    }
}

impl NodeApi {
    /// `turn`: that of a client. Without one, a snapshot that cannot be finished ends with an error.
    pub(in crate::service) async fn snapshot(
        &self,
        query: SnapshotQuery,
        turn: Option<OwnedSemaphorePermit>,
    ) -> Result<ApiStream<Bytes>, ApiError> {
        if !query.stale {
            self.linearize().await.map_err(or_stale)?;
        }
        let taken = self.core.group.image(move |state| manifest(state, query)).await;
        let (image, described) =
            taken.map_err(|error| ApiError::new(ErrorCode::Internal, error.to_string()))?;
        let (manifest, groups) = described?;
        let points = if query.stale { Vec::new() } else { self.points_in_words().await };
        let manifest = Manifest { points, ..manifest };
        let index = image.last.map_or(0, |last| last.index);
        let control = match query.without_keys {
            true => without_keys(&image.data)?,
            false => image.data,
        };
        // The next piece is prepared while one waits for the client.
        let (pieces, received) = mpsc::channel(1);
        let fetcher = GroupImageFetcher {
            core: Arc::clone(&self.core),
            replicas: Arc::clone(&self.replicas),
            transport: Arc::clone(&self.work.transport),
        };
        let saver = Saver { fetcher, stale: query.stale, pieces, turn };
        Runtime::run_task("snapshot", async move {
            // An error means that the client has disconnected.
            let _sent = saver.run(manifest, (index, control), groups).await;
        });
        Ok(Box::pin(futures_util::stream::unfold(received, |mut received| async {
            received.recv().await.map(|piece| (piece, received))
        })) as ApiStream<_>)
    }
}

fn manifest(state: &ControlState, query: SnapshotQuery) -> Result<(Manifest, Vec<GroupId>), ApiError> {
    let none = || ApiError::new(ErrorCode::Conflict, "there is no fleet yet");
    let (fleet, ring) = state.fleet.as_ref().zip(state.ring.as_ref()).ok_or_else(none)?;
    let groups: Vec<GroupId> = ring.placements().map(|(group, _)| group).collect();
    let notes = [(true, NOTE_MOMENTS), (query.without_keys, NOTE_WITHOUT_KEYS), (query.stale, NOTE_STALE)];
    let manifest = Manifest {
        format: FORMAT,
        release: VERSION.to_owned(),
        fleet: fleet.id.to_string(),
        saved_at_ms: Runtime::unix_time_ms(),
        generation: state.recovery.generation,
        nodes: state.membership.members().map(|node| node.profile.name.clone()).collect(),
        groups: groups.iter().map(ToString::to_string).collect(),
        with_keys: !query.without_keys,
        stale: query.stale,
        notes: notes.iter().filter(|(applies, _)| *applies).map(|(_, note)| (*note).to_owned()).collect(),
        points: Vec::new(),
    };
    Ok((manifest, groups))
}

fn without_keys(image: &[u8]) -> Result<Bytes, ApiError> {
    let edited = GroupImage::edit(image, FormatLevel::V0_1, |state: &mut ControlState| {
        state.forget_secrets();
        Ok(())
    });
    edited.map(|(image, ())| image).map_err(|error| ApiError::new(ErrorCode::Internal, error))
}

fn or_stale(error: ApiError) -> ApiError {
    match error.code {
        ErrorCode::NoQuorum => {
            error.hint("use --stale to save what this node and the nodes that it reaches have")
        }
        _ => error,
    }
}

/// Writes one snapshot.
struct Saver {
    fetcher: GroupImageFetcher,
    stale: bool,
    pieces: Pieces,
    turn: Option<OwnedSemaphorePermit>,
}

/// The client has disconnected.
struct Disconnected;

impl Saver {
    async fn run(
        self,
        manifest: Manifest,
        (index, control): (u64, Bytes),
        groups: Vec<GroupId>,
    ) -> Result<(), Disconnected> {
        let mut packer = SnapshotWriter::default();
        let facts = PartMetadata { saved_at_ms: manifest.saved_at_ms, index, ..PartMetadata::default() };
        self.send(packer.manifest(&manifest)).await?;
        self.send(packer.control(facts, control)).await?;
        for group in groups {
            let saved = match self.fetcher.get(group, self.stale).await {
                Ok(saved) => saved,
                Err(error) => {
                    let error = unavailable(group, error);
                    tracing::warn!(%group, %error, "cannot finish a snapshot");
                    if self.turn.is_none() {
                        return self.pieces.send(Err(error)).await.map_err(|_| Disconnected);
                    }
                    return self.send(packer.fail(Runtime::unix_time_ms(), &error)).await;
                }
            };
            let SavedGroup { facts, image } = saved;
            let facts = PartMetadata {
                saved_at_ms: Runtime::unix_time_ms(),
                index: facts.index,
                keys: facts.keys,
                key_bytes: facts.key_bytes,
            };
            self.send(packer.group(&group.to_string(), facts, image)).await?;
        }
        self.send(packer.finish(Runtime::unix_time_ms())).await
    }

    async fn send(&self, pieces: Vec<Bytes>) -> Result<(), Disconnected> {
        for piece in pieces.into_iter().filter(|piece| !piece.is_empty()) {
            self.pieces.send(Ok(piece)).await.map_err(|_| Disconnected)?;
        }
        Ok(())
    }
}

fn unavailable(group: GroupId, error: GroupImageError) -> ApiError {
    match error {
        GroupImageError::NoQuorum(why) => or_stale(ApiError::new(ErrorCode::NoQuorum, why)),
        GroupImageError::Unavailable(said) => {
            let message = format!("no node can provide the state of group {group}: {said}");
            ApiError::new(ErrorCode::Conflict, message)
                .hint("bring one of these nodes back or upgrade it, and save again")
        }
    }
}
