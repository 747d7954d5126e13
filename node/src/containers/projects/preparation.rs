//! Fetches the image and the archives of a service before a container needs them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use longshore_core::{Instant, NodeId, Runtime};
use longshore_model::container::ContainerSpec;
use longshore_model::projects::Preparation;
use tokio::sync::mpsc;

use super::Hosting;
use crate::containers::images::Sharing;
use crate::docker::{EngineError, ImageStep, OnProgress, PullProgress};

/// Pauses between attempts after an error that may pass.
const RETRY_PAUSES_S: [u64; 3] = [1, 3, 8];
/// How long a leader waits for a preparation, before it looks from time to time.
const QUICK_MAX: Duration = Duration::from_millis(100);
/// How long a result is kept for a leader that has not asked.
const KEPT_FOR: Duration = Duration::from_secs(3_600);

/// By project, its revision, and the version of the service. With the time of the last news.
pub(super) type Preparations = BTreeMap<(String, u64, u64), (Preparation, Instant)>;

/// The plan adds "on HOST".
fn describe(spec: &ContainerSpec, progress: PullProgress, name: impl Fn(NodeId) -> String) -> String {
    let PullProgress { layers_total, layers_done, current_bytes, total_bytes, step } = progress;
    let is_built = spec.service.as_ref().is_some_and(|setup| setup.builds().next().is_some());
    let bytes = match total_bytes >> 20 {
        0 => String::new(),
        total => format!(" ({} of {total} MiB)", current_bytes >> 20),
    };
    let (made, how_far) = match (is_built, layers_total) {
        (false, _) => ("pulled", bytes.clone()),
        (true, 0) => ("built", String::new()),
        (true, steps) => ("built", format!(" (step {} of {steps})", steps.min(layers_done + 1))),
    };
    match step {
        ImageStep::Engine => format!("is being {made}{how_far}"),
        ImageStep::Awaiting(node) => format!("is being {made} by {}{how_far} for use", name(node)),
        ImageStep::Exporting(node) => format!("is being exported by {}{bytes} for use", name(node)),
        ImageStep::Fetching(node) => format!("is being fetched from {}{bytes}", name(node)),
        ImageStep::Loading => format!("is being loaded{bytes}"),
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

    /// Waits only a moment, which is enough if the host has the images. The work then goes on.
    pub(crate) async fn prepare(self: &Arc<Self>, revision: u64, specs: Vec<ContainerSpec>) {
        let (working, mut all_done) = mpsc::channel(1);
        specs.into_iter().for_each(move |spec| self.begin_preparing(revision, spec, working.clone()));
        let _ = Runtime::timeout(QUICK_MAX, all_done.recv()).await;
    }

    /// Begins, unless it has for this revision of the project. Drops `working` at the end.
    fn begin_preparing(self: &Arc<Self>, revision: u64, spec: ContainerSpec, working: mpsc::Sender<()>) {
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
            let (_working, _turn) = (working, this.preparing.acquire().await);
            let (noted, described, core) = (note.clone(), Arc::clone(&spec), Arc::clone(&this.parts.core));
            let on_progress: OnProgress = Arc::new(move |progress| {
                noted(Preparation::Working(describe(&described, progress, |node| core.name_of(node))));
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
        let Some(setup) = &spec.service else { return Ok(()) };
        for archive in setup.archives() {
            self.archive(archive).await?;
        }
        self.layers().provide_service(spec, self.layers().sharing_for(spec).await, on_progress).await?;
        for attachment in setup.networks.iter().filter(|it| it.network.is_external) {
            self.ensure_network(&setup.project, &attachment.network).await?;
        }
        Ok(())
    }

    /// Fetches the files that a container of a recovery point mounts. Its folders are in the point.
    /// With `images`, also its images.
    pub(crate) async fn provide_for_a_restore(
        &self,
        spec: &ContainerSpec,
        images: Option<Sharing>,
    ) -> Result<(), EngineError> {
        for file in spec.service.iter().flat_map(|setup| &setup.files) {
            self.archive(&file.archive).await?;
        }
        if let Some(sharing) = images {
            self.layers().provide_service(spec, sharing, &(Arc::new(|_| {}) as _)).await?;
        }
        Ok(())
    }

    /// Lets a container use the image that its deploy has found, if the tag stands for another here.
    pub(crate) async fn use_recorded_image(&self, spec: &mut ContainerSpec) -> Result<(), EngineError> {
        let Some(id) = spec.service.as_ref().and_then(|setup| setup.image_id.as_ref()) else { return Ok(()) };
        let has_moved =
            self.engine()?.inspect_image(&spec.image).await?.is_none_or(|tagged| tagged.id != *id);
        // Another host has it under the name that the fleet stores it by.
        let names = if has_moved { [id.parse().ok(), Some(spec.stored_image().0)] } else { [None, None] };
        for name in names.into_iter().flatten() {
            if self.engine()?.inspect_image(&name).await?.is_some() {
                spec.image = name;
                break;
            }
        }
        Ok(())
    }
}
