//! The engine of a node without Docker. All calls fail with a permanent error, so nobody retries.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use longshore_model::image::ImageReference;
use longshore_model::layers::{Platform, Sha256};

use super::*;

/// Implements `--docker none`.
#[derive(Debug, Clone, Copy, Default)]
pub struct NoEngine;

fn disabled<T: Send + 'static>() -> BoxFuture<'static, Result<T, EngineError>> {
    Box::pin(std::future::ready(Err(EngineError::Disabled)))
}

impl ContainerEngine for NoEngine {
    fn info(&self) -> BoxFuture<'_, Result<EngineInfo, EngineError>> {
        disabled()
    }

    fn authorized(&self, _: Credentials) -> Arc<dyn ContainerEngine> {
        Arc::new(*self)
    }

    fn for_platform(&self, _: String) -> Arc<dyn ContainerEngine> {
        Arc::new(*self)
    }

    fn pull(&self, _: &ImageReference, _: OnProgress) -> BoxFuture<'_, Result<LocalImage, EngineError>> {
        disabled()
    }

    fn push(&self, _: &ImageReference, _: OnProgress) -> BoxFuture<'_, Result<LocalImage, EngineError>> {
        disabled()
    }

    fn build(
        &self,
        _: &BuildOrder,
        _: ContextSource,
        _: OnProgress,
    ) -> BoxFuture<'_, Result<LocalImage, EngineError>> {
        disabled()
    }

    fn tag(&self, _: &ImageReference, _: &ImageReference) -> BoxFuture<'_, Result<LocalImage, EngineError>> {
        disabled()
    }

    fn digest_of(&self, _: &ImageReference) -> BoxFuture<'_, Result<String, EngineError>> {
        disabled()
    }

    fn inspect_image(&self, _: &ImageReference) -> BoxFuture<'_, Result<Option<LocalImage>, EngineError>> {
        disabled()
    }

    fn save(
        &self,
        _: &ImageReference,
        _: &Platform,
        _: BTreeSet<Sha256>,
    ) -> BoxFuture<'_, Result<ContextBytes, EngineError>> {
        disabled()
    }

    fn load(
        &self,
        _: &ImageReference,
        _: &[Sha256],
        _: ContextBytes,
    ) -> BoxFuture<'_, Result<LocalImage, EngineError>> {
        disabled()
    }

    fn shared_layers(&self, _: &[Sha256]) -> BoxFuture<'_, Result<usize, EngineError>> {
        disabled()
    }

    fn remove_image(&self, _: &ImageReference) -> BoxFuture<'_, Result<(), EngineError>> {
        disabled()
    }

    fn prune_build_cache(&self) -> BoxFuture<'_, Result<(), EngineError>> {
        disabled()
    }

    fn create(&self, _: &NewContainer) -> BoxFuture<'_, Result<String, EngineError>> {
        disabled()
    }

    fn start(&self, _: &str) -> BoxFuture<'_, Result<(), EngineError>> {
        disabled()
    }

    fn stop(&self, _: &str, _: Option<Duration>) -> BoxFuture<'_, Result<(), EngineError>> {
        disabled()
    }

    fn signal(&self, _: &str, _: &str) -> BoxFuture<'_, Result<(), EngineError>> {
        disabled()
    }

    fn remove(&self, _: &str, _: bool) -> BoxFuture<'_, Result<(), EngineError>> {
        disabled()
    }

    fn inspect_container(&self, _: &str) -> BoxFuture<'_, Result<Option<Container>, EngineError>> {
        disabled()
    }

    fn list_containers(&self) -> BoxFuture<'_, Result<Vec<Container>, EngineError>> {
        disabled()
    }

    fn usage(&self, _: &str) -> BoxFuture<'_, Result<Usage, EngineError>> {
        disabled()
    }

    fn list_images(&self) -> BoxFuture<'_, Result<Vec<ListedImage>, EngineError>> {
        disabled()
    }

    fn find_image(&self, _: &str) -> BoxFuture<'_, Result<Option<ListedImage>, EngineError>> {
        disabled()
    }

    fn list_volumes(&self) -> BoxFuture<'_, Result<Vec<ListedVolume>, EngineError>> {
        disabled()
    }

    fn find_volume(&self, _: &str) -> BoxFuture<'_, Result<Option<ListedVolume>, EngineError>> {
        disabled()
    }

    fn watch(&self, _: OnChanged) -> BoxFuture<'_, Result<(), EngineError>> {
        disabled()
    }

    fn logs(&self, _: &str, _: &LogQuery, _: OutputSink) -> BoxFuture<'_, Result<(), EngineError>> {
        disabled()
    }

    fn exec(&self, _: &str, _: &ExecSpec, _: OutputSink) -> BoxFuture<'_, Result<i64, EngineError>> {
        disabled()
    }

    fn talk(
        &self,
        _: &str,
        _: &Talk,
        _: InputSource,
        _: OutputSink,
    ) -> BoxFuture<'_, Result<i64, EngineError>> {
        disabled()
    }
}
