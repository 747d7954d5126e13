//! The one way in which a host gets an image: from its engine, from the fleet, or else by a pull or
//! a build.
//!
//! Must never: fail because sharing fails, if a pull or a build works.

use std::sync::Arc;
use std::time::Duration;

use longshore_core::detector::PeerState;
use longshore_core::{Instant, NodeId, Runtime};
use longshore_model::image::ImageReference;
use longshore_model::layers::{Content, ImageChange, ImageKey, ImageOrigin, ImageSource, Platform, Variant};
use longshore_model::operations::SessionId;

use super::claims::{Activity, Claim};
use super::transfer::Readers;
use super::{Layers, RECORD_TIMEOUT, VariantId};
use crate::docker::{BoxFuture, EngineError, LocalImage, OnProgress};

/// After so many hosts have failed, the others no longer wait for each other.
const FAILURES_AWAITED: usize = 2;
/// How long a host lets a better source claim first.
const HEAD_START: Duration = Duration::from_millis(750);

/// What a host does about an image that the fleet lacks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Sharing {
    /// It becomes the source, or waits for the host that is.
    Once,
    /// It pulls or builds at once, for itself. A failover must not wait for an export.
    Alone,
}

/// An image that this host needs.
#[derive(Debug, Clone)]
pub(super) struct Wanted {
    pub(super) key: ImageKey,
    /// Its name in the engine.
    pub(super) image: ImageReference,
    pub(super) origin: ImageOrigin,
    /// `None`: the host's.
    pub(super) platform: Option<Platform>,
    pub(super) sharing: Sharing,
    /// Further names. They move to an image that arrives; otherwise only missing ones are set.
    pub(super) tags: Vec<ImageReference>,
    /// They also move to an image that the engine has.
    pub(super) moves_tags: bool,
    /// What the engine has under that name does not count.
    pub(super) replaces: bool,
    /// It is for a project or a kept run. Other images are the user's, and are never removed.
    pub(super) is_managed: bool,
    /// The project that is about to start a container from it.
    pub(super) project: Option<SessionId>,
}

impl Wanted {
    pub(super) fn new(image: ImageReference, origin: ImageOrigin, platform: Option<Platform>) -> Self {
        let (key, sharing, tags) = (ImageKey::of(&image), Sharing::Alone, Vec::new());
        Self {
            key,
            image,
            origin,
            platform,
            sharing,
            tags,
            moves_tags: false,
            replaces: false,
            is_managed: true,
            project: None,
        }
    }

    fn source(&self, node: NodeId) -> ImageSource {
        let (origin, tag) = (self.origin.clone(), self.image.without_digest());
        ImageSource { origin, tag, node, unix_ms: Runtime::unix_time_ms() }
    }
}

pub(super) type Provided<'a> = BoxFuture<'a, Result<LocalImage, EngineError>>;
/// Pulls or builds.
pub(super) type Make<'a> = Box<dyn FnOnce(OnProgress) -> Provided<'a> + Send + 'a>;

impl Layers {
    pub(super) fn check_policy(&self, image: &ImageReference) -> Result<(), EngineError> {
        let blocked = |reason| Err(EngineError::Blocked { image: image.to_string(), reason });
        self.parts.core.blocks(image).map_or(Ok(()), blocked)
    }

    pub(super) async fn id_of(&self, wanted: &Wanted) -> Result<VariantId, EngineError> {
        let platform = match wanted.platform.clone().or_else(|| self.platform_of(self.me())) {
            Some(platform) => platform,
            None => Platform::new(&self.engine()?.info().await?.arch),
        };
        Ok((wanted.key.clone(), platform))
    }

    /// The image in the engine, with a name that it has there.
    pub(super) async fn present(
        &self,
        wanted: &Wanted,
    ) -> Result<Option<(ImageReference, LocalImage)>, EngineError> {
        let id = wanted.image.digest().filter(|_| wanted.origin == ImageOrigin::Found);
        for name in id.and_then(|id| id.parse().ok()).into_iter().chain([wanted.image.clone()]) {
            if let Some(local) = self.engine()?.inspect_image(&name).await? {
                return Ok(Some((name, local)));
            }
        }
        Ok(None)
    }

    /// Gets an image onto this host: from its engine, from the fleet, or by a pull or a build.
    pub(super) fn provide<'a>(
        self: &'a Arc<Self>,
        wanted: Wanted,
        make: Option<Make<'a>>,
        on_progress: &'a OnProgress,
    ) -> Provided<'a> {
        Box::pin(async move {
            self.check_policy(&wanted.image)?;
            let (id, waits) = (self.id_of(&wanted).await?, wanted.sharing == Sharing::Once);
            let is_expiring = self.images(|all| all.get(&id.0).is_some_and(|it| it.unneeded_since.is_some()));
            if is_expiring && waits && wanted.is_managed {
                // The leader may have asked the groups just before this deploy.
                let _ = Runtime::timeout(RECORD_TIMEOUT, self.change(&id.0, ImageChange::Needed(true))).await;
            }
            let (given_up, unusable, failure, has_deferred) = Default::default();
            let mut search = Search {
                layers: self,
                wanted,
                id,
                on_progress,
                waits,
                given_up,
                unusable,
                failure,
                has_deferred,
                fetched: Readers::new(),
            };
            search.run(make).await
        })
    }

    /// Lets the fleet store an image that the engine has as `name`. Returns when the claim is on
    /// record, so that other hosts wait for the export.
    pub(super) async fn offer(
        self: &Arc<Self>,
        wanted: &Wanted,
        id: &VariantId,
        name: ImageReference,
        image_bytes: u64,
    ) {
        let variant = self.variant(id);
        let is_claimed = variant.claim.is_some_and(|node| node != self.me() && self.responds(node));
        let has_failed = self.export_after.lock().get(id).is_some_and(|at| Instant::now() < *at);
        if is_claimed || has_failed || self.live_copies(&variant) > 0 {
            return;
        }
        if let Claim::Granted(activity) = self.claim(id, wanted.source(self.me()), &variant).await {
            self.export_later(activity, wanted, name, image_bytes);
        }
    }

    /// Why the fleet has nothing for a host that can neither pull nor build.
    fn why_missing(&self, (key, platform): &VariantId) -> EngineError {
        let (image, record) = (key.to_string(), self.images(|all| all.get(key).cloned()));
        let Some(record) = record.filter(|it| it.is_pushed()) else {
            return EngineError::NoSuchImage { image };
        };
        let pushed = Vec::from_iter(record.variants.keys().map(Platform::as_str)).join(", ");
        let detail = format!(
            "it was pushed for {pushed}, and {} needs {platform}; build it with `--platform {platform}` and push it again",
            self.name(self.me())
        );
        EngineError::WrongPlatform { image, detail }
    }
}

/// One call of [`Layers::provide`].
struct Search<'a> {
    layers: &'a Arc<Layers>,
    wanted: Wanted,
    id: VariantId,
    on_progress: &'a OnProgress,
    waits: bool,
    /// A node whose claim no longer counts.
    given_up: Option<NodeId>,
    /// Why the fleet's copy could not be loaded, and why the pull or build has failed.
    unusable: Option<EngineError>,
    failure: Option<EngineError>,
    has_deferred: bool,
    /// During an export.
    fetched: Readers,
}

impl Search<'_> {
    async fn run(&mut self, mut make: Option<Make<'_>>) -> Result<LocalImage, EngineError> {
        let (layers, mut is_current) = (self.layers, false);
        loop {
            let turn = layers.turns.take(self.id.0.to_string()).await;
            let variant = layers.variant(&self.id);
            // No registry knows the digest of a push.
            make = make.filter(|_| layers.images(|all| all.get(&self.id.0).is_none_or(|it| !it.is_pushed())));
            if let Some(local) = self.find(&variant, make.is_some()).await? {
                return Ok(local);
            }
            if let Some(node) = self.awaited(&variant, make.is_some()) {
                drop(turn);
                match layers.await_claim(&self.id, node, self.on_progress).await {
                    Some(fetched) => (self.fetched, self.unusable) = (fetched, None),
                    None => self.given_up = Some(node),
                }
                continue;
            }
            let Some(maker) = make.take() else {
                // The record may be newer than this node's copy of it.
                if std::mem::replace(&mut is_current, true) || !layers.is_shared() || !layers.catch_up().await
                {
                    return Err(self.error());
                }
                continue;
            };
            let activity = match self.claim(&variant).await {
                Claim::Granted(activity) => Some(activity),
                Claim::Impossible => None,
                Claim::Outdated => {
                    make = Some(maker);
                    continue;
                }
            };
            match self.make(maker, activity).await {
                Ok(local) => return Ok(local),
                Err(error) => self.failure = Some(error),
            }
            if self.waits {
                return Err(self.error());
            }
        }
    }

    /// In the engine, or in the fleet.
    async fn find(&mut self, variant: &Variant, can_make: bool) -> Result<Option<LocalImage>, EngineError> {
        let fetched = std::mem::take(&mut self.fetched);
        let Self { layers, wanted, id, .. } = &*self;
        if let Some((name, local)) = layers.present(wanted).await?.filter(|_| !wanted.replaces) {
            layers.set_tags(wanted, &name, false).await?;
            if self.waits && wanted.is_managed {
                layers.offer(wanted, id, name, local.size_bytes).await;
            }
            return Ok(Some(local));
        }
        let Some(content) = variant.content.as_ref().filter(|_| self.unusable.is_none()) else {
            return Ok(None);
        };
        if can_make && self.pulls_first(content) {
            return Ok(None);
        }
        layers.note_brought(wanted).await?;
        match Box::pin(layers.load(&wanted.image, content, fetched, self.on_progress)).await {
            Ok(local) => layers.set_tags(wanted, &wanted.image, true).await.map(|()| Some(local)),
            // A build instead would give this host another image, for no good reason.
            Err(error @ (EngineError::Blocked { .. } | EngineError::Unavailable { .. })) => Err(error),
            Err(error) => {
                tracing::warn!(image = %id.0, %error, "cannot load an image from the fleet");
                self.unusable = Some(error);
                Ok(None)
            }
        }
    }

    /// A failover does not wait for holders that have probably died with its host. If the pull
    /// fails, they are asked after all.
    fn pulls_first(&self, content: &Content) -> bool {
        let core = &self.layers.parts.core;
        let is_heard = |node| node == core.me || core.peer_state(node) == PeerState::Alive;
        !self.waits && self.wanted.origin == ImageOrigin::Pulled && !content.copies().any(is_heard)
    }

    /// The node whose claim this one waits for.
    fn awaited(&self, variant: &Variant, can_make: bool) -> Option<NodeId> {
        let is_worth_it = !can_make || self.waits && variant.failures.len() < FAILURES_AWAITED;
        self.other_claim(variant).filter(|_| is_worth_it)
    }

    fn other_claim(&self, variant: &Variant) -> Option<NodeId> {
        variant.claim.filter(|node| *node != self.layers.me() && Some(*node) != self.given_up)
    }

    async fn claim(&mut self, variant: &Variant) -> Claim {
        let layers = self.layers;
        if !self.waits || self.other_claim(variant).is_some() || layers.live_copies(variant) > 0 {
            return Claim::Impossible;
        }
        if !self.has_deferred && self.knows_a_better_source(variant) {
            self.has_deferred = true;
            Runtime::sleep(HEAD_START).await;
            return Claim::Outdated;
        }
        layers.claim(&self.id, self.wanted.source(layers.me()), variant).await
    }

    /// After a failure, a host with the classic store. Otherwise the last source, since a classic
    /// store pulls loaded layers again (moby/moby#46664). The host of a project has no rivals.
    fn knows_a_better_source(&self, variant: &Variant) -> bool {
        let (layers, me) = (self.layers, self.layers.me());
        if variant.failures.iter().any(|(node, _)| *node != me) {
            return layers.has_containerd_store(me);
        }
        let last = layers.images(|all| {
            all.of_repository(&self.wanted.image).map(|(_, it)| (it.number, it.source.node)).max()
        });
        !self.wanted.is_managed && last.is_some_and(|(_, node)| node != me && layers.responds(node))
    }

    async fn make(&self, make: Make<'_>, activity: Option<Activity>) -> Result<LocalImage, EngineError> {
        let Self { layers, wanted, .. } = self;
        let shown = Arc::clone(self.on_progress);
        let shown = activity.as_ref().map_or(Arc::clone(&shown), |it| it.observe(shown));
        layers.note_brought(wanted).await?;
        let made = make(shown).await;
        match (activity, &made) {
            (Some(activity), Ok(local)) => {
                // The tag of a user's build can move before the export begins.
                let id = local.id.parse().ok().filter(|_| wanted.key != ImageKey::of(&wanted.image));
                layers.export_later(
                    activity,
                    wanted,
                    id.unwrap_or_else(|| wanted.image.clone()),
                    local.size_bytes,
                );
            }
            (Some(activity), Err(error)) => activity.fail(error.to_string()).await,
            (None, _) => {}
        }
        let local = made?;
        layers.set_tags(wanted, &wanted.image, true).await.map(|()| local)
    }

    fn error(&mut self) -> EngineError {
        match (self.unusable.take(), self.failure.take()) {
            (Some(EngineError::ImageUnavailable { image, detail }), Some(failure)) => {
                EngineError::ImageUnavailable { image, detail: format!("{detail}; and {failure}") }
            }
            (unusable, failure) => unusable.or(failure).unwrap_or_else(|| self.layers.why_missing(&self.id)),
        }
    }
}
