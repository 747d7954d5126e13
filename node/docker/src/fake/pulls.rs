//! Images of the fake: its registry, pulls and pushes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use longshore_core::Runtime;
use longshore_model::image::ImageReference;
use parking_lot::Mutex;

use super::super::classify::{self, Context};
use super::super::progress::{LayerMessage, PullTracker};
use super::super::{Changed, EngineError, ListedImage, LocalImage, OnProgress, PullProgress};
use super::content::{Content, FakeLayer, sha256};
use super::{ARCH, FakeEngine, State, interrupted};

/// Number of `Downloading` messages for each layer: enough for a progress bar to move.
const STEPS_PER_LAYER: u64 = 4;

/// An image of the fake registry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FakeImage {
    pub id: String,
    /// Empty for a built image that was never pushed.
    pub digest: String,
    /// Size in bytes of each layer. Images share layers with the same position and size.
    pub layers: Vec<u64>,
    /// CPU architecture of its programs, such as `amd64`.
    pub arch: String,
    pub(super) content: Arc<Content>,
}

impl FakeImage {
    /// As a classic store has it. It depends only on the arguments.
    pub fn new(name: &ImageReference, layers: Vec<u64>, arch: &str) -> Self {
        let tars =
            layers.iter().enumerate().map(|(at, size)| FakeLayer::named(&format!("layer-{at}-{size}")));
        let content = Arc::new(Content::new(&name.to_string(), arch, &layers, tars.collect()));
        let digest =
            format!("sha256:{}", blake3::hash(format!("digest {name} {layers:?} {arch}").as_bytes()));
        Self { id: sha256(&content.config).to_string(), digest, layers, arch: arch.to_owned(), content }
    }
}

/// The course of a pull. A step is one message of the engine: `STEPS_PER_LAYER` and one more for
/// each layer.
#[derive(Debug, Clone)]
pub enum PullScript {
    /// Succeeds, and waits this long before each step.
    Works {
        step: Duration,
    },
    /// Hangs after this many steps, until the call is dropped or the engine goes down.
    Hangs {
        after_steps: u32,
    },
    Fails {
        after_steps: u32,
        error: EngineError,
    },
    /// Crashes the engine after this many steps, which interrupts all calls.
    Crashes {
        after_steps: u32,
    },
}

impl Default for PullScript {
    fn default() -> Self {
        Self::Works { step: Duration::ZERO }
    }
}

/// Counts the pulls of one image.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct PullCounts {
    pub started: u64,
    pub completed: u64,
    /// Cancelled by the caller, failed, or interrupted by a crash.
    pub ended_early: u64,
    pub under_way: u64,
    pub most_at_once: u64,
}

impl FakeEngine {
    /// Adds an image to the registry, under its tag and its digest.
    pub fn publish(&self, image: &ImageReference, layers: Vec<u64>) -> FakeImage {
        self.publish_for_arch(image, layers, ARCH)
    }

    /// Like [`Self::publish`], for a CPU architecture that may differ from the host's. As with
    /// Docker, a pull succeeds anyway.
    pub fn publish_for_arch(&self, image: &ImageReference, layers: Vec<u64>, arch: &str) -> FakeImage {
        self.publish_image(image, FakeImage::new(image, layers, arch))
    }

    /// Like [`Self::publish`]. Engines that get clones of one image share its bytes.
    pub fn publish_image(&self, image: &ImageReference, mut published: FakeImage) -> FakeImage {
        let mut state = self.state.lock();
        // containerd uses the registry digest as the image's id.
        if state.has_containerd {
            published.id = published.digest.clone();
        }
        state.registry.insert(by_digest(image, &published.digest), published.clone());
        state.registry.insert(image.clone(), published.clone());
        published
    }

    /// Removes an image from the registry. Local copies stay.
    pub fn unpublish(&self, image: &ImageReference) {
        self.state.lock().registry.remove(image);
    }

    /// Removes the local copy, as `docker rmi` does. Returns whether there was one.
    pub fn forget(&self, image: &ImageReference) -> bool {
        self.change(|state, _| {
            let lost = state.local.remove(image);
            if let Some(lost) = &lost {
                state.containers.changed(Changed::Image(lost.id.clone()));
            }
            lost.is_some()
        })
    }

    /// Removes all local copies, like `docker system prune --all`.
    pub fn forget_all(&self) {
        self.change(|state, _| {
            let lost: BTreeSet<String> =
                std::mem::take(&mut state.local).into_values().map(|image| image.id).collect();
            lost.into_iter().for_each(|id| state.containers.changed(Changed::Image(id)));
        });
    }

    /// Queues scripts for the next pulls, one for each. Later pulls follow the default script.
    pub fn script(&self, scripts: impl IntoIterator<Item = PullScript>) {
        self.state.lock().scripts.extend(scripts);
    }

    /// Sets the default script, for pulls without a queued one.
    pub fn standing_script(&self, script: PullScript) {
        self.state.lock().default_script = script;
    }

    pub fn counts(&self, image: &ImageReference) -> PullCounts {
        self.state.lock().counts.get(image).copied().unwrap_or_default()
    }

    /// Fails if the image's registry requires other credentials.
    fn check_credentials(&self, state: &State, image: &ImageReference) -> Result<(), EngineError> {
        let Some((username, password)) = state.protected.get(image.registry()) else { return Ok(()) };
        let given = self.credentials.as_ref().filter(|given| given.registry == image.registry());
        match given.is_some_and(|given| given.username == *username && *given.password == *password) {
            true => Ok(()),
            false => Err(EngineError::Denied {
                image: image.familiar(),
                detail: "unauthorized: authentication required".to_owned(),
            }),
        }
    }

    /// The image that the registry has under this name.
    pub(super) fn published(&self, image: &ImageReference) -> Result<FakeImage, EngineError> {
        let state = self.up()?;
        self.check_credentials(&state, image)?;
        let published = state.registry.get(&stored_name(image)).cloned();
        published.ok_or_else(|| missing(image, state.has_containerd))
    }

    /// Makes a registry require these credentials.
    pub fn protect(&self, registry: &str, username: &str, password: &str) {
        let known = (username.to_owned(), password.to_owned());
        self.state.lock().protected.insert(registry.to_owned(), known);
    }

    pub(super) async fn pull_image(
        &self,
        image: ImageReference,
        on_progress: OnProgress,
    ) -> Result<LocalImage, EngineError> {
        let (script, published, present, epoch, has_containerd) = {
            let mut state = self.up()?;
            self.check_credentials(&state, &image)?;
            let script = state.scripts.pop_front().unwrap_or_else(|| state.default_script.clone());
            let published = state.registry.get(&stored_name(&image)).cloned();
            let present: Vec<FakeImage> = state.local.values().cloned().collect();
            (script, published, present, state.epoch, state.has_containerd)
        };
        let mut running = PullGuard::start(self.state.clone(), image.clone());
        let published = published.ok_or_else(|| missing(&image, has_containerd))?;

        let mut tracker = PullTracker::default();
        let messages = messages(&published, &present, has_containerd);
        for (step, message) in messages.iter().enumerate() {
            self.step(&script, u32::try_from(step).unwrap_or(u32::MAX), epoch).await?;
            if let Some(progress) = tracker.observe(message.borrowed()) {
                on_progress(progress);
            }
        }
        self.step(&script, u32::try_from(messages.len()).unwrap_or(u32::MAX), epoch).await?;

        let pulled = local_image(&published);
        self.change_if_up(|state, _| {
            state.check_disk()?;
            state.containers.changed(Changed::Image(image.familiar()));
            let stored = state.as_pulled(published);
            state.local.insert(stored_name(&image), stored);
            Ok(())
        })?;
        running.completed = true;
        Ok(pulled)
    }

    pub(super) async fn push_image(
        &self,
        image: ImageReference,
        on_progress: OnProgress,
    ) -> Result<LocalImage, EngineError> {
        let (local, epoch, has_containerd) = {
            let state = self.up()?;
            self.check_credentials(&state, &image)?;
            let local = state.local.get(&image).cloned();
            let local = local.ok_or_else(|| EngineError::NoSuchImage { image: image.familiar() })?;
            (local, state.epoch, state.has_containerd)
        };
        let layers_total = u32::try_from(local.layers.len()).unwrap_or(u32::MAX);
        for layers_done in 1..=layers_total {
            self.unless_down(epoch, std::future::ready(())).await?;
            // containerd does not announce the number of layers.
            if !has_containerd {
                on_progress(PullProgress { layers_done, layers_total, ..PullProgress::default() });
            }
        }
        let mut state = self.up()?;
        // A built image gets its digest with its first push.
        let digest = match local.digest.as_str() {
            "" => local.id.clone(),
            known => known.to_owned(),
        };
        let local = FakeImage { digest, ..local };
        state.registry.insert(by_digest(&image, &local.digest), local.clone());
        state.registry.insert(image, local.clone());
        Ok(local_image(&local))
    }

    pub(super) fn tag_image(
        &self,
        source: &ImageReference,
        target: ImageReference,
    ) -> Result<LocalImage, EngineError> {
        self.change_if_up(|state, _| {
            let found = state.image(source).cloned();
            let found = found.ok_or_else(|| EngineError::NoSuchImage { image: source.familiar() })?;
            let tagged = local_image(&found);
            state.containers.changed(Changed::Image(found.id.clone()));
            state.local.insert(target, found);
            Ok(tagged)
        })
    }

    /// Executes the script's action before step number `step`.
    pub(super) async fn step(&self, script: &PullScript, step: u32, epoch: u64) -> Result<(), EngineError> {
        match script {
            PullScript::Works { step } => self.unless_down(epoch, Runtime::sleep(*step)).await,
            PullScript::Hangs { after_steps } if step >= *after_steps => {
                self.unless_down(epoch, std::future::pending()).await
            }
            PullScript::Fails { after_steps, error } if step >= *after_steps => Err(error.clone()),
            PullScript::Crashes { after_steps } if step >= *after_steps => {
                self.crash();
                Err(interrupted())
            }
            _ => self.unless_down(epoch, std::future::ready(())).await,
        }
    }
}

/// Counts a pull as in progress until dropped.
struct PullGuard {
    state: Arc<Mutex<State>>,
    image: ImageReference,
    completed: bool,
}

impl PullGuard {
    fn start(state: Arc<Mutex<State>>, image: ImageReference) -> Self {
        {
            let mut state = state.lock();
            let counts = state.counts.entry(image.clone()).or_default();
            counts.started += 1;
            counts.under_way += 1;
            counts.most_at_once = counts.most_at_once.max(counts.under_way);
        }
        Self { state, image, completed: false }
    }
}

impl Drop for PullGuard {
    fn drop(&mut self) {
        let mut state = self.state.lock();
        let counts = state.counts.entry(self.image.clone()).or_default();
        counts.under_way -= 1;
        if self.completed {
            counts.completed += 1;
        } else {
            counts.ended_early += 1;
        }
    }
}

struct Message {
    layer: String,
    status: &'static str,
    bytes: Option<(u64, u64)>,
}

impl Message {
    fn borrowed(&self) -> LayerMessage<'_> {
        let signed = |bytes: u64| i64::try_from(bytes).unwrap_or(i64::MAX);
        LayerMessage {
            id: Some(&self.layer),
            status: self.status,
            current_bytes: self.bytes.map(|(current, _)| signed(current)),
            total_bytes: self.bytes.map(|(_, total)| signed(total)),
        }
    }
}

fn messages(image: &FakeImage, present: &[FakeImage], has_containerd: bool) -> Vec<Message> {
    let mut messages = Vec::new();
    for (position, size) in image.layers.iter().enumerate() {
        let mut push = |status, bytes| {
            messages.push(Message { layer: format!("layer-{position}-{size}"), status, bytes });
        };
        if present.iter().any(|local| local.layers.get(position) == Some(size)) {
            push("Already exists", None);
            continue;
        }
        // With containerd, progress is polled. A layer that finishes between two polls has no
        // `Downloading` messages.
        let steps = if has_containerd && position == 0 { 0 } else { STEPS_PER_LAYER };
        for step in 1..=steps {
            // Divide first, so that no size overflows.
            let current = if step == STEPS_PER_LAYER { *size } else { size / STEPS_PER_LAYER * step };
            push("Downloading", Some((current, *size)));
        }
        push("Pull complete", None);
    }
    messages
}

/// Lists local images by id.
pub(super) fn list_local(state: &State) -> Vec<ListedImage> {
    let mut images: BTreeMap<&str, ListedImage> = BTreeMap::new();
    for (name, image) in &state.local {
        let listed = images.entry(&image.id).or_insert_with(|| ListedImage {
            id: image.id.clone(),
            tags: Vec::new(),
            size_bytes: local_image(image).size_bytes,
            created_unix_s: 0,
        });
        listed.tags.push(name.loaded_digest().as_ref().unwrap_or(name).familiar());
        // An engine also lists the digest of an image that it has pulled by its tag.
        let is_tag = name.digest().is_none() && name.loaded_digest().is_none();
        let exact = (is_tag && !image.digest.is_empty()).then(|| by_digest(name, &image.digest));
        listed.tags.extend(exact.filter(|it| state.registry.contains_key(it)).map(|it| it.familiar()));
    }
    let mut images: Vec<ListedImage> = images.into_values().collect();
    for image in &mut images {
        image.tags.sort_unstable();
        image.tags.dedup();
    }
    images
}

/// Finds a local image by id or name.
pub(super) fn find_local(state: &State, key: &str) -> Option<ListedImage> {
    let by_name = key.parse::<ImageReference>().ok().and_then(|name| state.image(&name));
    let id = by_name.map_or(key, |image| &image.id);
    list_local(state).into_iter().find(|image| image.id == id)
}

pub(super) fn local_image(image: &FakeImage) -> LocalImage {
    LocalImage {
        id: image.id.clone(),
        digest: Some(image.digest.clone()).filter(|digest| !digest.is_empty()),
        size_bytes: image.layers.iter().fold(0, |sum: u64, layer| sum.saturating_add(*layer)),
        content: Some(blake3::hash(&image.content.config).into()),
        settings: blake3::hash(&image.content.config).into(),
        diff_ids: image.content.diff_ids(),
    }
}

/// The name under which an engine stores an image: a digest wins over the tag.
pub(super) fn stored_name(image: &ImageReference) -> ImageReference {
    image.digest().map_or_else(|| image.clone(), |digest| by_digest(image, digest))
}

fn missing(image: &ImageReference, has_containerd: bool) -> EngineError {
    let message = match has_containerd {
        true => format!("failed to resolve reference \"{image}\": {image}: not found"),
        false => format!("manifest for {image} not found: manifest unknown: manifest unknown"),
    };
    classify::pull_error(Context { endpoint: "fake", image: &image.familiar() }, &message)
}

fn by_digest(image: &ImageReference, digest: &str) -> ImageReference {
    let text = format!("{}@{digest}", image.name());
    text.parse()
        .unwrap_or_else(|error| unreachable!("a name with a well-formed digest is a reference: {error}"))
}
