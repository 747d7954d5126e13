//! Messages between nodes about images. Since release 0.20.0.

use std::sync::Arc;
use std::time::Duration;

use bincode::{Decode, Encode};
use longshore_core::NodeId;
use longshore_model::image::ImageReference;
use longshore_model::layers::{IMAGES_MAX, ImageKey, ImageOrigin, Layer, Platform, Sha256};
use longshore_raft::transport::Lane;

use super::Layers;
use crate::containers::builds::BuildCall;
use crate::docker::{ImageStep, PullProgress};
use crate::wire::{self, Answer, Kind, Message, Responder};

const REPLY_TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub(crate) enum Call {
    /// For the folder `layers`.
    Blob(BuildCall),
    /// The reply is an `Option<Report>`.
    Progress(ImageKey),
    /// From the control leader. They replace the earlier ones.
    Duties(Vec<Duty>),
    /// The reply is an [`Exported`].
    Exported(ImageKey, Platform),
}

/// What can be fetched of an export that is under way. Empty before it begins.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub(super) struct Exported {
    /// Of the whole image.
    pub(super) diff_ids: Vec<Sha256>,
    pub(super) layers: Vec<Layer>,
}

impl Exported {
    /// An archive can have further files that look like layers.
    pub(super) fn add(&mut self, layer: Layer) {
        if self.diff_ids.contains(&layer.diff_id) {
            self.layers.push(layer);
        }
    }
}

/// What a host must do about an image.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub(crate) struct Duty {
    pub(crate) kind: DutyKind,
    pub(crate) image: ImageReference,
    /// `None`: `image` is a tag that can move.
    pub(crate) origin: Option<ImageOrigin>,
    /// `None`: the host's.
    pub(crate) platform: Option<Platform>,
}

/// Each includes those before it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub(crate) enum DutyKind {
    /// If the engine has it, and the fleet does not.
    Export,
    /// If the fleet has it, and the engine does not.
    Load,
    /// If neither has it.
    Pull,
}

/// How far a node is with an image. Each pair is what is done, and the total.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub(super) struct Report {
    pub(super) layers: (u32, u32),
    pub(super) bytes: (u64, u64),
    pub(super) is_exporting: bool,
    pub(super) fetches_from: Option<NodeId>,
}

impl Report {
    fn of(progress: PullProgress) -> Self {
        Self {
            layers: (progress.layers_done, progress.layers_total),
            bytes: (progress.current_bytes, progress.total_bytes),
            is_exporting: matches!(progress.step, ImageStep::Exporting(_)),
            fetches_from: if let ImageStep::Fetching(node) = progress.step { Some(node) } else { None },
        }
    }

    fn seen_on(self, node: NodeId) -> PullProgress {
        let step = match self.fetches_from {
            Some(source) => ImageStep::Fetching(source),
            None if self.is_exporting => ImageStep::Exporting(node),
            None => ImageStep::Awaiting(node),
        };
        let ((layers_done, layers_total), (current_bytes, total_bytes)) = (self.layers, self.bytes);
        PullProgress { layers_done, layers_total, current_bytes, total_bytes, step }
    }
}

impl Message for Call {
    const KIND: Kind = Kind::Layers;

    fn check(&self) -> Result<(), String> {
        let Self::Duties(all) = self else { return Ok(()) };
        wire::at_most(all.len(), IMAGES_MAX, "images")
    }
}

impl Responder for Layers {
    type Call = Call;
    const TASK: &'static str = "call about an image";

    fn answer(self: Arc<Self>, call: Call) -> Answer {
        Box::pin(async move { Ok(self.answer_here(call).await) })
    }
}

impl Layers {
    async fn answer_here(&self, call: Call) -> bytes::Bytes {
        match call {
            Call::Blob(call) => self.store.answer(call, || self.doubt.notify_one()).await,
            Call::Progress(key) => {
                let all = self.activities.lock();
                let report = all.iter().find(|(id, _)| id.0 == key).map(|(_, it)| Report::of(it.0));
                if report.is_none() {
                    // The caller waits until this node ends its claim.
                    self.doubt.notify_one();
                }
                wire::encode_reply(&report)
            }
            Call::Exported(key, platform) => {
                let exported = self.activities.lock().get(&(key, platform)).map(|it| it.1.clone());
                wire::encode_reply(&exported.unwrap_or_default())
            }
            Call::Duties(all) => {
                self.take_duties(all);
                wire::encode_reply(&())
            }
        }
    }

    /// `None`: it does not answer.
    pub(super) async fn ask<T: Decode<()>>(&self, node: NodeId, call: Call) -> Option<T> {
        let lane = if matches!(call, Call::Progress(_)) { Lane::Control } else { Lane::Bulk };
        let reply = match node == self.me() {
            true => self.answer_here(call).await,
            false => {
                self.parts.transport.request(node, lane, wire::encode(&call), REPLY_TIMEOUT).await.ok()?
            }
        };
        wire::decode_reply(&reply).ok()
    }

    /// `Some(None)`: the node does not work on the image.
    pub(super) async fn ask_progress(&self, node: NodeId, key: &ImageKey) -> Option<Option<PullProgress>> {
        let report: Option<Report> = self.ask(node, Call::Progress(key.clone())).await?;
        Some(report.map(|it| it.seen_on(node)))
    }

    /// What a node that has claimed an image, or copies it, does at this moment.
    pub(crate) async fn progress_of(&self, node: NodeId, key: &ImageKey) -> Option<PullProgress> {
        self.ask_progress(node, key).await?
    }
}
