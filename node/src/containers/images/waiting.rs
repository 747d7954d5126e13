//! What a host does while another one has the claim: it shows that host's progress, and fetches
//! each layer as soon as the export has stored it.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::try_join;
use longshore_core::{Instant, NodeId, Runtime};
use longshore_model::layers::ImageOrigin;
use tokio::sync::Notify;

use super::calls::{Call, Exported};
use super::transfer::{Readers, Supply};
use super::{Layers, RECORD_TIMEOUT, VariantId};
use crate::docker::{ImageStep, OnProgress};

/// After this time without an answer, or without a byte of a download, another host takes over.
const SILENCE_MAX: Duration = Duration::from_secs(30);
/// How often a waiting host asks for progress.
const ASK_EVERY: Duration = Duration::from_millis(500);

/// The claim is still on record, but its node does not work on it.
struct Abandoned;

struct Wait<'a> {
    layers: &'a Arc<Layers>,
    id: &'a VariantId,
    claimant: NodeId,
    on_progress: &'a OnProgress,
    /// The claimant has reported that it exports.
    exports: Notify,
}

impl Layers {
    /// Returns the blobs that it has fetched when the node's claim has ended, and `None` if the
    /// node does not work on it.
    pub(super) async fn await_claim(
        self: &Arc<Self>,
        id: &VariantId,
        claimant: NodeId,
        on_progress: &OnProgress,
    ) -> Option<Readers> {
        let _counted = self.claim_waits.token();
        let wait = Wait { layers: self, id, claimant, on_progress, exports: Notify::new() };
        Some(Box::pin(try_join(wait.follow(), wait.fetch().map(Ok))).await.ok()?.1)
    }
}

impl Wait<'_> {
    fn is_claimed(&self) -> bool {
        self.layers.variant(self.id).claim == Some(self.claimant)
    }

    async fn end_of_claim(&self) {
        let group = &self.layers.parts.core.group;
        let mut seen = group.version();
        while self.is_claimed() {
            seen = group.changed(seen).await;
        }
    }

    async fn follow(&self) -> Result<(), Abandoned> {
        let Self { layers, id, claimant: node, .. } = *self;
        let (is_pulled, mut last) = (layers.origin_of(id.0.image()) == Some(ImageOrigin::Pulled), None);
        let (mut heard, mut idle_since) = (Instant::now(), None);
        while layers.responds(node) && heard.elapsed() < SILENCE_MAX {
            match layers.ask_progress(node, &id.0).await {
                Some(Some(progress)) => {
                    // The steps of a build, and unpacking, can be silent for long.
                    let is_unpacking =
                        progress.total_bytes > 0 && progress.current_bytes == progress.total_bytes;
                    let downloads = is_pulled && progress.step == ImageStep::Awaiting(node) && !is_unpacking;
                    if last.replace(progress) != Some(progress) || !downloads {
                        heard = Instant::now();
                    }
                    if progress.step == ImageStep::Exporting(node) {
                        self.exports.notify_one();
                    }
                    idle_since = None;
                    (self.on_progress)(progress);
                }
                // It ends its claim or begins again. The record does not show a new beginning, so
                // a takeover at this moment could make two hosts pull.
                Some(None) if idle_since.get_or_insert_with(Instant::now).elapsed() < RECORD_TIMEOUT => {}
                Some(None) => break,
                None => {}
            }
            if Runtime::timeout(ASK_EVERY, self.end_of_claim()).await.is_ok() {
                return Ok(());
            }
        }
        layers.catch_up().await;
        if self.is_claimed() { Err(Abandoned) } else { Ok(()) }
    }

    /// Ends with the claim, or at the first error: the load tries again, and reports it.
    async fn fetch(&self) -> Readers {
        let supply = Supply { holders: [self.claimant].into(), verifies: true, fresh: Readers::new() };
        let (mut fetched, mut lacking) = (Readers::new(), None);
        loop {
            tokio::select! {
                biased;
                () = self.end_of_claim() => return fetched,
                () = self.exports.notified() => {}
            }
            let call = Call::Exported(self.id.0.clone(), self.id.1.clone());
            let mut exported: Exported = self.layers.ask(self.claimant, call).await.unwrap_or_default();
            if lacking.is_none() && !exported.layers.is_empty() {
                let Ok(engine) = self.layers.engine() else { return fetched };
                let Ok(shared) = engine.shared_layers(&exported.diff_ids).await else { return fetched };
                lacking = Some(BTreeSet::from_iter(exported.diff_ids.into_iter().skip(shared)));
            }
            exported.layers.retain(|layer| {
                lacking.as_ref().is_some_and(|all| all.contains(&layer.diff_id))
                    && !fetched.contains_key(&layer.blob.digest)
            });
            match self.layers.blobs(&exported.layers, &supply, &self.shown_after_the_claim()).await {
                Ok(blobs) => fetched.extend(blobs),
                Err(_) => return fetched,
            }
        }
    }

    /// Before that, users see the export.
    fn shown_after_the_claim(&self) -> OnProgress {
        let (layers, id, shown) = (Arc::clone(self.layers), self.id.clone(), Arc::clone(self.on_progress));
        Arc::new(move |progress| {
            if layers.variant(&id).claim.is_none() {
                shown(progress);
            }
        })
    }
}
