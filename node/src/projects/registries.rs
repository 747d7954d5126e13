//! Lets engines ask registries what the tags of projects stand for.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use longshore_core::{FormatLevel, Instant, NodeId, Runtime};
use longshore_model::image::ImageReference;
use longshore_model::layers::ImageOrigin;
use parking_lot::Mutex;
use tokio::sync::OnceCell;
use tokio_util::sync::CancellationToken;

use super::Projects;
use super::calls::{Call, Resolved};
use crate::core::credentials::allowed;
use crate::docker::{EngineError, PullProgress};

/// How long a registry may take to tell a digest.
pub(super) const LOOKUP_TIMEOUT: Duration = Duration::from_secs(8);
/// Docker Hub counts each lookup as a pull, so scheduled checks ask it sparingly.
pub(crate) const DOCKER_HUB: &str = "docker.io";
/// How long scheduled checks share an answer of Docker Hub.
const SHARED_FOR: Duration = Duration::from_mins(5);
/// Most comparisons of two digests that a node remembers.
const COMPARISONS_MAX: usize = 1_000;

/// One request to Docker Hub, whose answer all scheduled checks of that tag share.
struct SharedLookup {
    began: Instant,
    answer: Arc<OnceCell<Resolved>>,
}

/// Answers that this node remembers, to save requests to registries.
#[derive(Default)]
pub(super) struct RecentAnswers {
    lookups: Mutex<BTreeMap<ImageReference, SharedLookup>>,
    /// Whether two digests are one image on this host. That never changes.
    comparisons: Mutex<BTreeMap<[ImageReference; 2], bool>>,
}

impl Projects {
    /// What a tag stands for: the image that was last pushed to the fleet under it, or else what
    /// [`Self::resolve_on`] finds.
    pub(crate) async fn resolve(&self, node: NodeId, image: ImageReference, asks_registry: bool) -> Resolved {
        let layers = self.layers();
        // A pushed image is the fleet's own, so no engine or registry is asked about it.
        let pinned = layers.pushed(&image).unwrap_or_else(|| image.clone());
        match (layers.origin_of(&pinned), pinned.digest()) {
            (Some(ImageOrigin::Pushed(_)), Some(digest)) => Resolved::of(Ok(digest.to_owned())),
            _ => self.resolve_on(node, image, asks_registry).await,
        }
    }

    /// Like [`Self::resolve`], but an answer of Docker Hub may be some minutes old. Only for
    /// scheduled checks: a user who asks has just pushed, and needs a new answer.
    pub(crate) async fn resolve_sparingly(&self, node: NodeId, image: ImageReference) -> Resolved {
        let asks_registry = true;
        if image.registry() != DOCKER_HUB || self.layers().pushed(&image).is_some() {
            return self.resolve(node, image, asks_registry).await;
        }

        // Checks of one tag share one cell, so only the first of them asks Docker Hub.
        let answer = {
            let mut lookups = self.recent_answers.lookups.lock();
            lookups.retain(|_, lookup| lookup.began.elapsed() < SHARED_FOR);
            let new = || SharedLookup { began: Instant::now(), answer: Arc::default() };
            lookups.entry(image.clone()).or_insert_with(new).answer.clone()
        };
        answer.get_or_init(|| self.resolve(node, image, asks_registry)).await.clone()
    }

    /// Lets the engine of `node` find out what a tag stands for. Without `asks_registry`, the
    /// digest is that of the engine's own image.
    pub(crate) async fn resolve_on(
        &self,
        node: NodeId,
        image: ImageReference,
        asks_registry: bool,
    ) -> Resolved {
        let silent = || Resolved::of(Err("the project's host does not answer".to_owned()));
        self.ask(node, Call::Resolve { image, asks_registry }).await.unwrap_or_else(silent)
    }

    /// Whether two digests differ only for other platforms than that of `node`. No, if in doubt.
    pub(crate) async fn is_same_image(&self, node: NodeId, old: ImageReference, new: ImageReference) -> bool {
        self.parts.core.formats.agreed() >= FormatLevel::V0_28
            && self.ask(node, Call::IsSameImage { old, new }).await.unwrap_or(false)
    }

    /// Answers [`Call::Resolve`] with this host's engine.
    pub(super) async fn resolve_here(&self, image: &ImageReference, asks_registry: bool) -> Resolved {
        let core = &self.parts.core;
        let Some(engine) = &core.engine else {
            return Resolved::of(Err("the node has no engine".to_owned()));
        };
        let local = engine.inspect_image(image).await.ok().flatten();

        // Docker's two image stores give one image different ids, and a new id would replace the
        // image's containers. So if a deploy has found the image on a host and recorded it under
        // its digest, that stays its id.
        let is_recorded_id = |digest: &str| {
            let pinned = image.with_digest(digest);
            pinned.is_ok_and(|pinned| self.layers().origin_of(&pinned) == Some(ImageOrigin::Found))
        };
        let local_id = local.as_ref().map(|local| match &local.digest {
            Some(digest) if is_recorded_id(digest) => digest.clone(),
            _ => local.id.clone(),
        });
        if !asks_registry {
            // The error is empty if the engine lacks the image, or knows no digest for it.
            let digest = local.and_then(|local| local.digest).ok_or_else(String::new);
            return Resolved { local_id, ..Resolved::of(digest) };
        }

        // `allowed` gives the engine the fleet's credentials for the registry.
        let answer = Runtime::timeout(LOOKUP_TIMEOUT, allowed(core, engine, image).digest_of(image)).await;
        // Only releases since 0.28 know this flag.
        let is_denied = matches!(answer, Ok(Err(EngineError::Denied { .. })))
            && core.formats.agreed() >= FormatLevel::V0_28;
        let digest = match answer {
            Ok(digest) => digest.map_err(|error| error.to_string()),
            Err(_) => Err(format!("the registry of {} does not answer", image.familiar())),
        };
        Resolved { digest, is_denied: is_denied.into(), local_id }
    }

    /// Answers [`Call::IsSameImage`] with this host's engine; false if it cannot tell in time. Only
    /// a definite answer is remembered.
    pub(super) async fn is_same_image_here(&self, old: ImageReference, new: ImageReference) -> bool {
        let pair = [old, new];
        if let Some(known) = self.recent_answers.comparisons.lock().get(&pair) {
            return *known;
        }
        let compared = Runtime::timeout(LOOKUP_TIMEOUT, self.compare_images(&pair)).await;
        let Ok(Some(is_same)) = compared else { return false };

        let mut comparisons = self.recent_answers.comparisons.lock();
        if comparisons.len() >= COMPARISONS_MAX {
            comparisons.pop_first();
        }
        comparisons.insert(pair, is_same);
        is_same
    }

    /// Whether two digests are the same image on this host's platform. `None`: the engine cannot
    /// tell.
    ///
    /// An engine reveals the image of its platform only by a pull. A pull of the same image
    /// downloads no layer, so the pull is given up at the first byte of one.
    async fn compare_images(&self, [old, new]: &[ImageReference; 2]) -> Option<bool> {
        let core = &self.parts.core;
        let engine = core.engine.as_ref()?;
        // The fleet's policy forbids the pull.
        if core.blocks(new).is_some() {
            return None;
        }
        // From here on the engine uses the fleet's credentials for the registry.
        let engine = allowed(core, engine, new);
        let before = engine.inspect_image(old).await.ok()??;
        // With a single platform, another digest is another image.
        if !engine.has_several_platforms(new).await.ok()? {
            return Some(false);
        }

        let needs_a_layer = CancellationToken::new();
        let alarm = needs_a_layer.clone();
        let on_progress = move |progress: PullProgress| {
            if progress.current_bytes > 0 {
                alarm.cancel();
            }
        };
        let Some(pulled) = needs_a_layer.run_until_cancelled(engine.pull(new, Arc::new(on_progress))).await
        else {
            return Some(false);
        };
        let pulled = pulled.ok()?;

        // In Docker's classic image store, the id stands for the layers and settings of the
        // platform's image. In the containerd store it is only the digest again, so those are
        // compared.
        let is_classic_store = Some(before.id.as_str()) != old.digest();
        if is_classic_store {
            return Some(pulled.id == before.id);
        }
        Some(pulled.content? == before.content? && pulled.settings == before.settings)
    }
}
