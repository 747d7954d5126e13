//! What pulls, builds, runs and services ask of [`super::providing`].

use std::sync::Arc;

use longshore_core::Runtime;
use longshore_model::container::ContainerSpec;
use longshore_model::image::ImageReference;
use longshore_model::layers::{ImageChange, ImageKey, ImageOrigin, Platform};
use longshore_model::operations::{BuildSpec, OperationId, SessionId};
use longshore_model::policy::{ImageAction, decide};
use longshore_model::projects::{Cause, Phase};

use super::archive::sha256;
use super::providing::{Make, Provided, Sharing, Wanted};
use super::{Layers, RECORD_TIMEOUT};
use crate::containers::image_owners;
use crate::core::credentials::allowed;
use crate::docker::{EngineError, LocalImage, OnProgress, ReadCheck};
use crate::fleet::membership::formats::until_raised;

/// An image that is not stored anyway is worth an export if it goes to more hosts than these.
const HOSTS_ALONE_MAX: u32 = 2;

/// An image from a registry, or a pushed one.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Pull<'a> {
    pub(crate) image: &'a ImageReference,
    /// The value of `--platform`.
    pub(crate) platform: Option<&'a str>,
    /// The fleet has chosen its digest, so its tag follows.
    pub(crate) is_pinned: bool,
    pub(crate) sharing: Sharing,
    /// It is for a project or a kept run.
    pub(crate) is_managed: bool,
    /// If the registry fails, a tag stands for what it last did. For a container that has run.
    pub(crate) is_replacement: bool,
    /// The container that needs it.
    pub(crate) container: Option<&'a ContainerSpec>,
}

fn project_of(spec: &ContainerSpec) -> Option<SessionId> {
    spec.service.as_ref()?.project.parse().ok()
}

impl<'a> Pull<'a> {
    /// For a container that the fleet keeps up.
    pub(crate) fn of(image: &'a ImageReference, spec: &'a ContainerSpec, sharing: Sharing) -> Self {
        let (platform, is_pinned) = (spec.more.option("platform"), spec.is_pinned() && *image == spec.image);
        Self {
            image,
            platform,
            is_pinned,
            sharing,
            is_managed: true,
            is_replacement: false,
            container: Some(spec),
        }
    }

    fn wanted(&self, image: ImageReference) -> Wanted {
        let tag = image.without_digest().filter(|_| self.is_pinned || self.image.digest().is_none());
        let plain = Wanted::new(image, ImageOrigin::Pulled, self.platform.map(Platform::new));
        Wanted {
            tags: Vec::from_iter(tag),
            sharing: self.sharing,
            is_managed: self.is_managed,
            project: self.container.and_then(project_of),
            ..plain
        }
    }
}

impl Layers {
    /// A tag with the digest of its newest push. Under a rule with `pin`, only a registry counts.
    pub(crate) fn pushed(&self, tag: &ImageReference) -> Option<ImageReference> {
        let (image, policy) = (self.images(|all| all.pushed(tag))?, self.parts.core.policy().ok()?);
        (!decide(&policy.rules, tag, ImageAction::Run).needs.pin).then_some(image)
    }

    /// The architecture of a pushed image that runs on only some of the hosts. If it runs on none,
    /// the host that tries says which platform to build.
    pub(crate) fn only_arch(&self, spec: &ContainerSpec) -> Option<String> {
        self.parts.core.group.with_state(|state| {
            let record = state.images.get(&ImageKey::of(&spec.image)).filter(|it| it.is_pushed())?;
            let hosts = state.membership.members().filter_map(Platform::of);
            let (able, unable): (Vec<_>, Vec<_>) = hosts.partition(|host| record.variant_for(host).is_some());
            let only = able.first().filter(|_| !unable.is_empty() && spec.platform().is_none());
            only.map(|platform| platform.arch().to_owned())
        })
    }

    /// `None`: the fleet has no record of it.
    pub(crate) fn origin_of(&self, image: &ImageReference) -> Option<ImageOrigin> {
        self.images(|all| Some(all.get(&ImageKey::of(image))?.source.origin.clone()))
    }

    /// Whether this host can get an image from the fleet, now or after an export.
    pub(crate) fn can_load(&self, image: &ImageReference, platform: Option<Platform>) -> bool {
        let Some(platform) = platform.or_else(|| self.platform_of(self.me())) else { return false };
        let variant = self.variant(&(ImageKey::of(image), platform));
        variant.content.is_some() || variant.claim.is_some()
    }

    /// For the parts of an operation. The image of a kept run is stored anyway.
    pub(crate) async fn sharing_in(&self, operation: OperationId, is_kept: bool) -> Sharing {
        // The work may arrive before the news of the raise.
        until_raised(&self.parts.core).await;
        let alone_max = if is_kept { 1 } else { HOSTS_ALONE_MAX };
        let members = self.parts.core.group.with_state(|state| state.membership.members().count() as u32);
        if members <= alone_max || !self.is_shared() {
            return Sharing::Alone;
        }
        match Runtime::timeout(RECORD_TIMEOUT, Box::pin(self.parts.router.spread(operation))).await {
            Ok(Ok(hosts)) if hosts > alone_max => Sharing::Once,
            _ => Sharing::Alone,
        }
    }

    /// For a service: outside a deploy, an application may be waiting for it.
    pub(crate) async fn sharing_for(&self, spec: &ContainerSpec) -> Sharing {
        until_raised(&self.parts.core).await;
        let Some(name) = project_of(spec).filter(|_| self.is_shared()) else { return Sharing::Alone };
        let info = Runtime::timeout(RECORD_TIMEOUT, Box::pin(self.parts.router.project(&name))).await;
        let Ok(Ok(Some(info))) = info else { return Sharing::Alone };
        let (project, is_unpinned) = (&info.project, spec.stored_image().1.is_none());
        let deploy = project.deploy_entry(project.revision);
        let is_rollback = deploy.is_some_and(|it| matches!(it.cause, Cause::Rollback { .. }));
        // A tag that its deploy could not pin has run before, so its rollback needs no registry.
        let is_new = project.phase == Phase::Deploying && !(is_rollback && is_unpinned);
        if is_new { Sharing::Once } else { Sharing::Alone }
    }

    pub(super) fn puller<'a>(&'a self, image: &ImageReference, platform: Option<&str>) -> Make<'a> {
        let (image, platform) = (image.clone(), platform.map(str::to_owned));
        Box::new(move |on_progress| {
            Box::pin(async move {
                if image.loaded_digest().is_some() {
                    let reason = "reserved for images that the fleet loads; use another tag".to_owned();
                    return Err(EngineError::Blocked { image: image.familiar(), reason });
                }
                let engine = allowed(&self.parts.core, self.engine()?, &image);
                let engine = platform.map_or_else(|| Arc::clone(&engine), |it| engine.for_platform(it));
                engine.pull(&image, on_progress).await
            })
        })
    }

    /// As `docker pull`, but with the bytes from the fleet where that is possible.
    pub(crate) fn pull<'a>(self: &'a Arc<Self>, pull: Pull<'a>, on_progress: &'a OnProgress) -> Provided<'a> {
        Box::pin(async move {
            self.check_policy(pull.image)?;
            let Some(image) = self.resolve(&pull).await else {
                return self.pull_tag(pull, on_progress).await;
            };
            let make = self.puller(&image, pull.platform);
            // The engine may have it for another platform.
            let wanted = Wanted { moves_tags: true, replaces: pull.platform.is_some(), ..pull.wanted(image) };
            self.provide(wanted, Some(make), on_progress).await
        })
    }

    /// The image with its digest. `None`: this host pulls the tag.
    async fn resolve(&self, pull: &Pull<'_>) -> Option<ImageReference> {
        let tag = pull.image;
        if let Some(known) = tag.digest().map(|_| tag.clone()).or_else(|| self.pushed(tag)) {
            return Some(known);
        }
        let last = self.images(|all| all.last_of(tag)?.image().digest().map(str::to_owned));
        if pull.sharing == Sharing::Alone && last.is_none() {
            return None;
        }
        let engine = allowed(&self.parts.core, self.engine().ok()?, tag);
        let digest = match last.filter(|_| pull.is_replacement) {
            Some(last) => Runtime::timeout(RECORD_TIMEOUT, engine.digest_of(tag))
                .await
                .ok()
                .and_then(Result::ok)
                .unwrap_or(last),
            None => engine.digest_of(tag).await.ok()?,
        };
        tag.with_digest(&digest).ok()
    }

    async fn pull_tag(&self, pull: Pull<'_>, on_progress: &OnProgress) -> Result<LocalImage, EngineError> {
        let is_new = pull.is_managed && self.engine()?.inspect_image(pull.image).await?.is_none();
        let local = self.puller(pull.image, pull.platform)(Arc::clone(on_progress)).await?;
        if let Some(image) = local.digest.as_ref().and_then(|it| pull.image.with_digest(it).ok()) {
            if is_new {
                self.list_as_brought(&ImageKey::of(&image), vec![pull.image.clone()]).await;
            } else if !pull.is_managed {
                self.unlist(&ImageKey::of(&image)).await;
            }
        }
        Ok(local)
    }

    /// Lets the fleet store the image of a kept run that has just begun. Returns at once.
    pub(crate) fn keep_for_a_run(self: &Arc<Self>, spec: &ContainerSpec) {
        let (this, image, platform) = (Arc::clone(self), spec.image.clone(), spec.platform());
        let work = async move {
            if let Err(error) = this.offer_as_named(&image, platform).await {
                tracing::debug!(%image, %error, "cannot offer the image of a run to the fleet");
            }
        };
        Runtime::run_task("offer an image", self.until_stopped(Box::pin(work)));
    }

    /// Offers whatever the engine has under a name, and records that the tag leads to it.
    pub(super) async fn offer_as_named(
        self: &Arc<Self>,
        name: &ImageReference,
        platform: Option<Platform>,
    ) -> Result<(), EngineError> {
        if name.is_id() || !self.is_shared() {
            return Ok(());
        }
        let Some(local) = self.engine()?.inspect_image(name).await? else { return Ok(()) };
        let digest = name.digest().map(str::to_owned).or(local.digest);
        let origin = if digest.is_some() { ImageOrigin::Pulled } else { ImageOrigin::Found };
        let Ok(image) = name.with_digest(&digest.unwrap_or(local.id)) else { return Ok(()) };
        let wanted = Wanted::new(image, origin, platform);
        let is_behind = self.images(|all| {
            let is_stored = all.get(&wanted.key).is_some_and(|it| it.contents().next().is_some());
            is_stored && all.last_of(name) != Some(&wanted.key)
        });
        if is_behind && name.digest().is_none() {
            let _ = self.change(&wanted.key, ImageChange::Tagged(name.clone())).await;
        }
        if let Some((stable, _)) = self.present(&wanted).await? {
            self.offer(&wanted, &self.id_of(&wanted).await?, stable, local.size_bytes).await;
        }
        Ok(())
    }

    /// A part of a build operation.
    pub(crate) async fn build(
        self: &Arc<Self>,
        operation: OperationId,
        spec: BuildSpec,
        on_progress: &OnProgress,
    ) -> Result<LocalImage, EngineError> {
        let check =
            Box::pin(image_owners::of_operation(&self.parts.core, &self.parts.router, operation)).await?;
        let make = self.builder(&spec, check);
        let digest = sha256(format!("longshore-build {operation}").as_bytes()).to_string();
        let key = spec.tags.first().and_then(|tag| tag.with_digest(&digest).ok());
        match (self.sharing_in(operation, false).await, key.zip(wanted_build(&spec))) {
            (sharing @ Sharing::Once, Some((key, built))) => {
                let wanted =
                    Wanted { key: ImageKey::of(&key), sharing, replaces: true, is_managed: false, ..built };
                self.provide(wanted, Some(make), on_progress).await
            }
            _ => make(Arc::clone(on_progress)).await,
        }
    }

    fn builder<'a>(&'a self, spec: &'a BuildSpec, check: Option<ReadCheck>) -> Make<'a> {
        Box::new(move |on_progress| {
            let check = check.clone();
            Box::pin(async move {
                self.parts.builds.build(self.engine()?, spec.clone(), check, on_progress).await
            })
        })
    }

    /// Gets the image of a service, and those that it mounts.
    pub(crate) async fn provide_service(
        self: &Arc<Self>,
        spec: &ContainerSpec,
        sharing: Sharing,
        on_progress: &OnProgress,
    ) -> Result<(), EngineError> {
        let Some(setup) = spec.service.as_deref() else { return Ok(()) };
        self.check_policy(&spec.image)?;
        let mounted = &setup.compose.mounted_images;
        // A service without a build can use the image of another one's.
        let uses_another_build = setup.build.is_none() && !setup.compose.earlier_builds.is_empty();
        if !mounted.is_empty() || uses_another_build && self.lacks(&spec.image).await? {
            self.provide_inputs(spec, sharing, on_progress).await?;
        }
        if let Some((build, wanted)) = setup.build.as_ref().and_then(|it| Some((it, wanted_build(it)?))) {
            let make: Make<'_> = Box::new(move |on_progress| {
                Box::pin(async move {
                    self.provide_inputs(spec, Sharing::Alone, &on_progress).await?;
                    self.builder(build, image_owners::of_service(&self.parts.core, spec))(on_progress).await
                })
            });
            let wanted = Wanted {
                sharing,
                platform: spec.platform(),
                moves_tags: !mounted.is_empty(),
                project: project_of(spec),
                ..wanted
            };
            self.provide(wanted, Some(make), on_progress).await?;
        } else if let (image, Some(ImageOrigin::Found)) = spec.stored_image() {
            let found = Wanted::new(image, ImageOrigin::Found, spec.platform());
            let wanted =
                Wanted { sharing, tags: vec![spec.image.clone()], project: project_of(spec), ..found };
            match self.provide(wanted, None, on_progress).await {
                Ok(_) => {}
                Err(EngineError::NoSuchImage { .. }) => {
                    self.provide_named(&spec.image, spec, sharing, on_progress).await?
                }
                Err(error) => {
                    self.provide_named(&spec.image, spec, sharing, on_progress).await.or(Err(error))?
                }
            }
        } else {
            self.provide_named(&spec.image, spec, sharing, on_progress).await?;
        }
        for image in Vec::from_iter(mounted.keys().filter_map(|name| name.parse().ok())) {
            self.provide_named(&image, spec, sharing, on_progress).await?;
        }
        Ok(())
    }

    async fn lacks(&self, image: &ImageReference) -> Result<bool, EngineError> {
        self.check_policy(image)?;
        Ok(self.engine()?.inspect_image(image).await?.is_none())
    }

    /// The pushed and the built images that a service's build or mounts name by their tags. Another
    /// version may have had these tags since.
    async fn provide_inputs(
        self: &Arc<Self>,
        spec: &ContainerSpec,
        sharing: Sharing,
        on_progress: &OnProgress,
    ) -> Result<(), EngineError> {
        let Some(compose) = spec.service.as_ref().map(|setup| &setup.compose) else { return Ok(()) };
        for name in compose.bases.seen.keys().chain(compose.mounted_images.keys()) {
            if let Some(tag) = name.parse().ok().filter(|tag| self.pushed(tag).is_some()) {
                self.pull(Pull::of(&tag, spec, sharing), on_progress).await?;
            }
        }
        for build in &compose.earlier_builds {
            let Some(wanted) = wanted_build(build) else { continue };
            self.provide(
                Wanted { sharing, moves_tags: true, ..wanted },
                Some(self.builder(build, image_owners::of_service(&self.parts.core, spec))),
                on_progress,
            )
            .await?;
        }
        Ok(())
    }

    /// An image of a service that is not built.
    async fn provide_named(
        self: &Arc<Self>,
        image: &ImageReference,
        spec: &ContainerSpec,
        sharing: Sharing,
        on_progress: &OnProgress,
    ) -> Result<(), EngineError> {
        let may_pull = *image != spec.image || spec.more.option("pull") != Some("never");
        let mut pull = Pull { is_replacement: sharing == Sharing::Alone, ..Pull::of(image, spec, sharing) };
        // A confined user must not move a tag to a digest of their choice.
        pull.is_pinned |= !spec.is_confined();
        if image.digest().is_some() {
            let make = may_pull.then(|| self.puller(image, pull.platform));
            return self.provide(pull.wanted(image.clone()), make, on_progress).await.map(drop);
        }
        match self.lacks(image).await? {
            false => Ok(()),
            true if may_pull || self.pushed(image).is_some() => self.pull(pull, on_progress).await.map(drop),
            true => Err(EngineError::NoSuchImage { image: image.familiar() }),
        }
    }
}

/// In a deploy, the first tag is a hash of all that makes the image.
fn wanted_build(build: &BuildSpec) -> Option<Wanted> {
    let ((image, tags), platform) =
        (build.tags.split_first()?, build.more.platform.as_deref().map(Platform::new));
    Some(Wanted { tags: tags.to_vec(), ..Wanted::new(image.clone(), ImageOrigin::Built, platform) })
}
