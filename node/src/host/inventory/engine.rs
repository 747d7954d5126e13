//! The engine as the other parts of this node use it. It marks what a call may have changed before
//! the call returns.
//!
//! This includes failed and cancelled calls, since the engine may have made the change anyway. It
//! also records for all calls whether the engine answers.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use longshore_core::Instant;
use longshore_model::container::MountSource;
use longshore_model::image::ImageReference;
use longshore_model::layers::{Platform, Sha256};

use super::Inventory;
use super::engine_health::{CHANGE_SUSPECT_AFTER, FIND_SUSPECT_AFTER, LIST_SUSPECT_AFTER};
use crate::docker::*;
use crate::telemetry::counters::{EngineCall, LoggedCall};

/// Wraps the engine, so that the inventory learns of every change made through it.
pub(super) struct TrackedEngine {
    engine: Arc<dyn ContainerEngine>,
    inventory: Arc<Inventory>,
}

/// Marks the subjects of a call as changed when dropped.
struct MarkOnDrop {
    inventory: Arc<Inventory>,
    subjects: Vec<Changed>,
}

impl Drop for MarkOnDrop {
    fn drop(&mut self) {
        for changed in std::mem::take(&mut self.subjects) {
            self.inventory.mark_changed(changed);
        }
    }
}

impl TrackedEngine {
    pub(super) fn new(engine: Arc<dyn ContainerEngine>, inventory: Arc<Inventory>) -> Self {
        Self { engine, inventory }
    }

    fn mark_on_drop(&self, subjects: Vec<Changed>) -> MarkOnDrop {
        MarkOnDrop { inventory: Arc::clone(&self.inventory), subjects }
    }

    fn mark_container(&self, container: &str) -> MarkOnDrop {
        self.mark_on_drop(vec![Changed::Container(container.to_owned())])
    }

    /// Records from the outcome of a call whether the engine answers. After `within`, it is
    /// suspected. `kind`: `None` for streams, whose length says nothing.
    fn observed<'a, T: Send + 'a>(
        &'a self,
        kind: impl Into<Option<EngineCall>>,
        within: impl Into<Option<Duration>>,
        call: BoxFuture<'a, Result<T, EngineError>>,
    ) -> BoxFuture<'a, Result<T, EngineError>> {
        let within = within.into();
        let inventory = &*self.inventory;
        let observed = inventory.engine_health.observe(within, || inventory.suspect(), call);
        let kind = kind.into();
        Box::pin(async move {
            let begun = Instant::now();
            let result = observed.await;
            if let Some(call) = kind {
                let (took, has_failed) = (Instant::now() - begun, result.is_err());
                inventory.counters.engine_called(LoggedCall { call, begun, took, has_failed });
            }
            result
        })
    }

    /// Like [`Self::observed`], for a call that changes something.
    fn tracked<'a, T: Send + 'a>(
        &'a self,
        kind: impl Into<Option<EngineCall>>,
        mark: MarkOnDrop,
        within: impl Into<Option<Duration>>,
        call: BoxFuture<'a, Result<T, EngineError>>,
    ) -> BoxFuture<'a, Result<T, EngineError>> {
        let call = self.observed(kind, within, call);
        Box::pin(async move {
            let _mark = mark;
            call.await
        })
    }
}

impl ContainerEngine for TrackedEngine {
    fn info(&self) -> BoxFuture<'_, Result<EngineInfo, EngineError>> {
        self.observed(EngineCall::Info, FIND_SUSPECT_AFTER, self.engine.info())
    }

    fn ping(&self) -> BoxFuture<'_, Result<(), EngineError>> {
        self.observed(EngineCall::Info, FIND_SUSPECT_AFTER, self.engine.ping())
    }

    fn authorized(&self, credentials: Credentials) -> Arc<dyn ContainerEngine> {
        Arc::new(Self::new(self.engine.authorized(credentials), Arc::clone(&self.inventory)))
    }

    fn for_platform(&self, platform: String) -> Arc<dyn ContainerEngine> {
        Arc::new(Self::new(self.engine.for_platform(platform), Arc::clone(&self.inventory)))
    }

    fn pull(
        &self,
        image: &ImageReference,
        on_progress: OnProgress,
    ) -> BoxFuture<'_, Result<LocalImage, EngineError>> {
        let mark = self.mark_on_drop(vec![Changed::Image(image.familiar())]);
        self.tracked(EngineCall::Pull, mark, None, self.engine.pull(image, on_progress))
    }

    fn push(
        &self,
        image: &ImageReference,
        on_progress: OnProgress,
    ) -> BoxFuture<'_, Result<LocalImage, EngineError>> {
        self.observed(EngineCall::Push, None, self.engine.push(image, on_progress))
    }

    fn tag(
        &self,
        source: &ImageReference,
        target: &ImageReference,
    ) -> BoxFuture<'_, Result<LocalImage, EngineError>> {
        let mark = self.mark_on_drop(vec![Changed::Image(target.familiar())]);
        self.tracked(EngineCall::Tag, mark, CHANGE_SUSPECT_AFTER, self.engine.tag(source, target))
    }

    /// Marks only the built image. The engine sends events for pulled base images.
    fn build(
        &self,
        order: &BuildOrder,
        context: ContextSource,
        on_progress: OnProgress,
    ) -> BoxFuture<'_, Result<LocalImage, EngineError>> {
        let tags = order.tags.iter().map(|tag| Changed::Image(tag.familiar()));
        self.tracked(
            EngineCall::Build,
            self.mark_on_drop(tags.collect()),
            None,
            self.engine.build(order, context, on_progress),
        )
    }

    fn digest_of(&self, image: &ImageReference) -> BoxFuture<'_, Result<String, EngineError>> {
        self.observed(EngineCall::Inspect, None, self.engine.digest_of(image))
    }

    fn has_several_platforms(&self, image: &ImageReference) -> BoxFuture<'_, Result<bool, EngineError>> {
        self.observed(EngineCall::Inspect, None, self.engine.has_several_platforms(image))
    }

    fn inspect_image(
        &self,
        image: &ImageReference,
    ) -> BoxFuture<'_, Result<Option<LocalImage>, EngineError>> {
        self.observed(EngineCall::Inspect, FIND_SUSPECT_AFTER, self.engine.inspect_image(image))
    }

    fn save(
        &self,
        image: &ImageReference,
        platform: &Platform,
        known: BTreeSet<Sha256>,
    ) -> BoxFuture<'_, Result<ContextBytes, EngineError>> {
        self.observed(None, None, self.engine.save(image, platform, known))
    }

    fn load(
        &self,
        image: &ImageReference,
        diff_ids: &[Sha256],
        archive: ContextBytes,
    ) -> BoxFuture<'_, Result<LocalImage, EngineError>> {
        let mark = self.mark_on_drop(vec![Changed::Image(image.familiar())]);
        self.tracked(None, mark, None, self.engine.load(image, diff_ids, archive))
    }

    fn shared_layers(&self, diff_ids: &[Sha256]) -> BoxFuture<'_, Result<usize, EngineError>> {
        self.observed(None, None, self.engine.shared_layers(diff_ids))
    }

    fn remove_image(&self, image: &ImageReference) -> BoxFuture<'_, Result<(), EngineError>> {
        // The name no longer leads to the image, which may have lost others with it.
        let mark = self.mark_on_drop(vec![Changed::Everything]);
        self.tracked(None, mark, None, self.engine.remove_image(image))
    }

    fn prune_build_cache(&self) -> BoxFuture<'_, Result<(), EngineError>> {
        self.observed(None, None, self.engine.prune_build_cache())
    }

    /// Marks the container and its named volumes. The engine sends events for anonymous volumes.
    fn create(&self, container: &NewContainer) -> BoxFuture<'_, Result<String, EngineError>> {
        let mut subjects = vec![Changed::Container(container.name.clone())];
        for mount in &container.spec.mounts {
            if let MountSource::Volume(name) = &mount.source {
                subjects.push(Changed::Volume(name.clone()));
            }
        }
        let mut mark = self.mark_on_drop(subjects);
        let call = self.observed(EngineCall::Create, CHANGE_SUSPECT_AFTER, self.engine.create(container));
        Box::pin(async move {
            let created = call.await;
            if let Ok(id) = &created {
                // Mark the id instead of the name, as the event does.
                mark.subjects[0] = Changed::Container(id.clone());
            }
            created
        })
    }

    fn start(&self, container: &str) -> BoxFuture<'_, Result<(), EngineError>> {
        self.tracked(
            EngineCall::Start,
            self.mark_container(container),
            CHANGE_SUSPECT_AFTER,
            self.engine.start(container),
        )
    }

    fn stop(&self, container: &str, grace: Option<Duration>) -> BoxFuture<'_, Result<(), EngineError>> {
        let within = CHANGE_SUSPECT_AFTER + grace.unwrap_or_default();
        self.tracked(
            EngineCall::Stop,
            self.mark_container(container),
            within,
            self.engine.stop(container, grace),
        )
    }

    fn signal(&self, container: &str, signal: &str) -> BoxFuture<'_, Result<(), EngineError>> {
        self.tracked(
            EngineCall::Stop,
            self.mark_container(container),
            CHANGE_SUSPECT_AFTER,
            self.engine.signal(container, signal),
        )
    }

    fn remove(&self, container: &str, force: bool) -> BoxFuture<'_, Result<(), EngineError>> {
        self.tracked(
            EngineCall::Remove,
            self.mark_container(container),
            CHANGE_SUSPECT_AFTER,
            self.engine.remove(container, force),
        )
    }

    fn inspect_container(&self, container: &str) -> BoxFuture<'_, Result<Option<Container>, EngineError>> {
        self.observed(EngineCall::Inspect, FIND_SUSPECT_AFTER, self.engine.inspect_container(container))
    }

    fn list_containers(&self) -> BoxFuture<'_, Result<Vec<Container>, EngineError>> {
        let listing = self.observed(EngineCall::List, LIST_SUSPECT_AFTER, self.engine.list_containers());
        Box::pin(self.inventory.recent.list_all(listing))
    }

    fn list_changed_containers(
        &self,
        keys: BTreeSet<String>,
    ) -> BoxFuture<'_, Result<Vec<Container>, EngineError>> {
        self.observed(EngineCall::List, LIST_SUSPECT_AFTER, self.engine.list_changed_containers(keys))
    }

    fn list_recent_containers(&self) -> BoxFuture<'_, Result<Vec<Container>, EngineError>> {
        Box::pin(self.inventory.recent.list(self))
    }

    fn usage(&self, container: &str) -> BoxFuture<'_, Result<Usage, EngineError>> {
        self.observed(EngineCall::Inspect, FIND_SUSPECT_AFTER, self.engine.usage(container))
    }

    fn list_images(&self) -> BoxFuture<'_, Result<Vec<ListedImage>, EngineError>> {
        self.observed(EngineCall::List, LIST_SUSPECT_AFTER, self.engine.list_images())
    }

    fn find_image(&self, image: &str) -> BoxFuture<'_, Result<Option<ListedImage>, EngineError>> {
        self.observed(EngineCall::Inspect, FIND_SUSPECT_AFTER, self.engine.find_image(image))
    }

    fn list_volumes(&self) -> BoxFuture<'_, Result<Vec<ListedVolume>, EngineError>> {
        self.observed(EngineCall::List, LIST_SUSPECT_AFTER, self.engine.list_volumes())
    }

    fn find_volume(&self, volume: &str) -> BoxFuture<'_, Result<Option<ListedVolume>, EngineError>> {
        self.observed(EngineCall::Inspect, FIND_SUSPECT_AFTER, self.engine.find_volume(volume))
    }

    fn watch(&self, on_changed: OnChanged) -> BoxFuture<'_, Result<(), EngineError>> {
        self.engine.watch(on_changed)
    }

    fn logs(
        &self,
        container: &str,
        query: &LogQuery,
        output: OutputSink,
    ) -> BoxFuture<'_, Result<(), EngineError>> {
        self.observed(None, None, self.engine.logs(container, query, output))
    }

    fn exec(
        &self,
        container: &str,
        command: &ExecSpec,
        output: OutputSink,
    ) -> BoxFuture<'_, Result<i64, EngineError>> {
        self.observed(EngineCall::Exec, None, self.engine.exec(container, command, output))
    }

    fn talk(
        &self,
        container: &str,
        talk: &Talk,
        input: InputSource,
        output: OutputSink,
    ) -> BoxFuture<'_, Result<i64, EngineError>> {
        let mark = self.mark_on_drop(vec![Changed::Container(container.to_owned())]);
        self.tracked(EngineCall::Exec, mark, None, self.engine.talk(container, talk, input, output))
    }
}
