//! Fetches the image and the archives of a service before a container needs them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use longshore_core::{Instant, Runtime};
use longshore_model::container::ContainerSpec;
use longshore_model::image::ImageReference;
use longshore_model::operations::BuildSpec;
use longshore_model::projects::Preparation;

use super::Hosting;
use crate::core::credentials::allowed;
use crate::docker::{EngineError, OnProgress, PullProgress};

/// Pauses between attempts after an error that may pass.
const RETRY_PAUSES_S: [u64; 3] = [1, 3, 8];
/// How long a result is kept for a leader that has not asked.
const KEPT_FOR: Duration = Duration::from_secs(3_600);

/// By project, its revision, and the version of the service. With the time of the last news.
pub(super) type Preparations = BTreeMap<(String, u64, u64), (Preparation, Instant)>;

fn describe(spec: &ContainerSpec, progress: PullProgress) -> String {
    let PullProgress { layers_total, layers_done, current_bytes, total_bytes } = progress;
    let is_built = spec.service.as_ref().is_some_and(|setup| setup.builds().next().is_some());
    match (is_built, total_bytes >> 20) {
        (true, _) if layers_total > 0 => {
            format!("is being built (step {} of {layers_total})", layers_total.min(layers_done + 1))
        }
        (true, _) => "is being built".to_owned(),
        (false, 0) => "is being pulled".to_owned(),
        (false, total) => format!("is being pulled ({} of {total} MiB)", current_bytes >> 20),
    }
}

impl Hosting {
    pub(crate) fn prepared(&self, project: &str, revision: u64) -> BTreeMap<u64, Preparation> {
        let key = |version| (project.to_owned(), revision, version);
        let all = self.preparations.lock();
        all.range(key(0)..=key(u64::MAX))
            .map(|((.., version), (state, _))| (*version, state.clone()))
            .collect()
    }

    /// Begins, unless it has for this revision of the project. Returns at once.
    pub(crate) fn prepare(self: &Arc<Self>, revision: u64, spec: ContainerSpec) {
        let Some(setup) = &spec.service else { return };
        let (key, mut all) = ((setup.project.clone(), revision, setup.version), self.preparations.lock());
        all.retain(|(project, of, _), (_, at)| {
            at.elapsed() < KEPT_FOR && (*project != key.0 || *of == revision)
        });
        if all.contains_key(&key) {
            return;
        }
        all.insert(key.clone(), (Preparation::Working("is being prepared".to_owned()), Instant::now()));
        drop(all);
        let (this, spec) = (Arc::clone(self), Arc::new(spec));
        let note = {
            let this = Arc::clone(self);
            move |state| {
                this.preparations.lock().get_mut(&key).map(|entry| *entry = (state, Instant::now())).is_some()
            }
        };
        Runtime::run_task("prepare a service", async move {
            let _turn = this.preparing.acquire().await;
            let (noted, described) = (note.clone(), Arc::clone(&spec));
            let on_progress: OnProgress = Arc::new(move |progress| {
                noted(Preparation::Working(describe(&described, progress)));
            });
            let mut pauses = RETRY_PAUSES_S.into_iter();
            // A later deploy makes it needless.
            while note(Preparation::Working("is being prepared".to_owned())) {
                let result = this.fetch(&spec, &on_progress).await;
                let Some(pause) =
                    pauses.next().filter(|_| result.as_ref().is_err_and(EngineError::is_transient))
                else {
                    note(result.map_or_else(
                        |error| Preparation::Failed(error.to_string()),
                        |()| Preparation::Ready,
                    ));
                    return;
                };
                Runtime::sleep(Duration::from_secs(pause)).await;
            }
        });
    }

    async fn fetch(&self, spec: &ContainerSpec, on_progress: &OnProgress) -> Result<(), EngineError> {
        let (Some(setup), host) = (&spec.service, &self.parts.host) else { return Ok(()) };
        for archive in setup.archives() {
            self.archive(archive).await?;
        }
        self.get_image(spec, on_progress).await?;
        for attachment in setup.networks.iter().filter(|it| it.network.is_external) {
            host.ensure_network(&setup.project, &attachment.network).await?;
        }
        Ok(())
    }

    /// Fetches the files that a container of a recovery point mounts. Its folders are in the point.
    /// `builds`: also its images.
    pub(crate) async fn provide_for_a_restore(
        &self,
        spec: &ContainerSpec,
        builds: bool,
    ) -> Result<(), EngineError> {
        for file in spec.service.iter().flat_map(|setup| &setup.files) {
            self.archive(&file.archive).await?;
        }
        if builds {
            self.get_image(spec, &(Arc::new(|_| {}) as _)).await?;
        }
        Ok(())
    }

    /// Pulls or builds the images of a service, unless the engine has them.
    pub(crate) async fn get_image(
        &self,
        spec: &ContainerSpec,
        on_progress: &OnProgress,
    ) -> Result<(), EngineError> {
        let Some(setup) = spec.service.as_deref() else { return Ok(()) };
        let has_image = self.has_image(&spec.image).await?;
        let mounted = &setup.compose.mounted_images;
        for build in setup.builds().filter(|_| !has_image || !mounted.is_empty()) {
            self.build(build, on_progress).await?;
        }
        if !has_image && setup.build.is_none() {
            if spec.more.option("pull") == Some("never") {
                return Err(EngineError::NoSuchImage { image: spec.image.familiar() });
            }
            self.pull(&spec.image, spec, on_progress).await?;
        }
        for name in mounted.keys() {
            if let Ok(image) = name.parse()
                && !self.has_image(&image).await?
            {
                self.pull(&image, spec, on_progress).await?;
            }
        }
        Ok(())
    }

    /// Fails if the policy blocks it.
    async fn has_image(&self, image: &ImageReference) -> Result<bool, EngineError> {
        if let Some(reason) = self.parts.core.blocks(image) {
            return Err(EngineError::Blocked { image: image.to_string(), reason });
        }
        Ok(self.engine()?.inspect_image(image).await?.is_some())
    }

    /// Builds the image unless the engine has its first name, which is a hash. Other builds and
    /// mounts use its further names, which another version may have had since.
    async fn build(&self, build: &BuildSpec, on_progress: &OnProgress) -> Result<(), EngineError> {
        let (engine, Some((image, names))) = (self.engine()?, build.tags.split_first()) else {
            return Ok(());
        };
        let _alone = self.building.take(image.to_string()).await;
        if engine.inspect_image(image).await?.is_none() {
            return self.parts.builds.build(engine, build.clone(), Arc::clone(on_progress)).await.map(drop);
        }
        for name in names {
            engine.tag(image, name).await?;
        }
        Ok(())
    }

    async fn pull(
        &self,
        image: &ImageReference,
        spec: &ContainerSpec,
        on_progress: &OnProgress,
    ) -> Result<(), EngineError> {
        let mut engine = allowed(&self.parts.core, self.engine()?, image);
        if let Some(platform) = spec.more.option("platform") {
            engine = engine.for_platform(platform.to_owned());
        }
        engine.pull(image, Arc::clone(on_progress)).await?;
        // A confined user must not move a tag to a digest of their choice.
        let may_tag = spec.is_pinned() && *image == spec.image || !spec.is_confined();
        // `docker image prune` would remove an image without a tag from the standby.
        match image.without_digest().filter(|_| may_tag && image.digest().is_some()) {
            Some(tag) => engine.tag(image, &tag).await.map(drop),
            None => Ok(()),
        }
    }

    /// Lets a container use the image that its deploy has found on this host, if the tag has moved since.
    pub(crate) async fn use_recorded_image(&self, spec: &mut ContainerSpec) -> Result<(), EngineError> {
        let Some(id) = spec.service.as_ref().and_then(|setup| setup.image_id.as_ref()) else { return Ok(()) };
        let has_moved =
            self.engine()?.inspect_image(&spec.image).await?.is_none_or(|tagged| tagged.id != *id);
        if has_moved
            && let Ok(recorded) = id.parse()
            && self.engine()?.inspect_image(&recorded).await?.is_some()
        {
            spec.image = recorded;
        }
        Ok(())
    }
}
