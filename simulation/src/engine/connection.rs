//! A process's connection to its host's engine. The engine executes the calls in its own context.
//!
//! So a call continues while the calling process is paused or after it died. A paused process gets
//! the reply when it resumes.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::{TryStreamExt, stream};
use longshore_model::image::ImageReference;
use longshore_model::layers::{Platform, Sha256};
use longshore_node::docker::{
    BoxFuture, BuildOrder, Changed, Container, ContainerCall, ContainerEngine, ContextBytes, ContextSource,
    Credentials, EngineError, EngineInfo, ExecSpec, InputSource, ListedImage, ListedVolume, LocalImage,
    LogQuery, NewContainer, OnChanged, OnProgress, OutputSink, Talk, Usage,
};
use tokio::sync::{mpsc, oneshot};

use super::{Fake, HostEngine};
use crate::event;
use crate::observation::Seen;
use crate::observation::images::ImageEvent;
use crate::plan::Latency;
use crate::random::draw;
use crate::runtime::{current, sleep_global, spawn_in};

/// Capacity for progress steps that a paused process has not read. Larger than the number of steps
/// of a pull.
const PROGRESS_MAX: usize = 64;
/// Latency of a call until it reaches the engine, and of its reply.
const CALL: Latency = Latency::even(200, 10_000);

type Answer<T> = Result<T, EngineError>;

/// A process's connection to the engine.
pub(super) struct Connection {
    pub(super) engine: HostEngine,
    pub(super) incarnation: u64,
}

impl Connection {
    /// Executes `work` in the engine, even if the caller dies meanwhile.
    fn call<T, W>(&self, work: impl FnOnce(Fake) -> W + Send + 'static) -> BoxFuture<'static, Answer<T>>
    where
        T: Send + 'static,
        W: Future<Output = Answer<T>> + Send,
    {
        let engine = self.engine.clone();
        Box::pin(async move {
            let (reply, replied) = oneshot::channel();
            let context = Arc::clone(&engine.shared.context);
            drop(spawn_in(&context, async move {
                sleep_global(engine.latency()).await;
                let done = work(engine.shared.fake.clone()).await;
                sleep_global(engine.latency()).await;
                let _ = reply.send(done);
            }));
            replied.await.unwrap_or_else(|_| Err(interrupted()))
        })
    }

    /// The same for calls that only end when the caller stops listening, which the engine notices.
    fn listen<T, W>(&self, work: impl FnOnce(Fake) -> W + Send + 'static) -> BoxFuture<'static, Answer<T>>
    where
        T: Send + 'static,
        W: Future<Output = Answer<T>> + Send,
    {
        let engine = self.engine.clone();
        Box::pin(async move {
            let (mut reply, replied) = oneshot::channel();
            let context = Arc::clone(&engine.shared.context);
            drop(spawn_in(&context, async move {
                sleep_global(engine.latency()).await;
                let done = tokio::select! {
                    biased;
                    done = work(engine.shared.fake.clone()) => done,
                    () = reply.closed() => return,
                };
                let _ = reply.send(done);
            }));
            replied.await.unwrap_or_else(|_| Err(interrupted()))
        })
    }

    /// Pulls or builds an image in the engine. Reports the progress as long as this process waits.
    async fn fetch_image<W>(
        &self,
        image: ImageReference,
        on_progress: OnProgress,
        work: impl FnOnce(Fake, OnProgress) -> W + Send + 'static,
    ) -> Answer<LocalImage>
    where
        W: Future<Output = Answer<LocalImage>> + Send + 'static,
    {
        let engine = self.engine.clone();
        let context = Arc::clone(&engine.shared.context);
        let (progress, mut steps) = mpsc::channel(PROGRESS_MAX);
        let (reply, mut replied) = oneshot::channel();
        let process = (current(), self.incarnation);
        drop(spawn_in(&context, engine.fetch_image(image, process, progress, reply, work)));
        loop {
            tokio::select! {
                biased;
                Some(step) = steps.recv() => on_progress(step),
                result = &mut replied => break result.unwrap_or_else(|_| Err(interrupted())),
            }
        }
    }
}

impl HostEngine {
    fn latency(&self) -> Duration {
        draw(&mut self.shared.chance.lock().random, &CALL)
    }

    /// A save or a load takes as long as one step of a pull.
    fn archive_time(&self) -> Duration {
        let chance = &mut *self.shared.chance.lock();
        draw(&mut chance.random, &chance.usual)
    }
}

/// The body of a request is sent by the process, so a paused or dead process sends nothing.
async fn send(body: ContextBytes) -> Answer<Vec<Bytes>> {
    body.try_collect().await.map_err(|_| interrupted())
}

impl ContainerEngine for Connection {
    fn info(&self) -> BoxFuture<'_, Result<EngineInfo, EngineError>> {
        self.engine.shared.fake.info()
    }

    fn authorized(&self, _: Credentials) -> Arc<dyn ContainerEngine> {
        // Simulated registries need no credentials.
        Arc::new(Self { engine: self.engine.clone(), incarnation: self.incarnation })
    }

    fn for_platform(&self, _: String) -> Arc<dyn ContainerEngine> {
        Arc::new(Self { engine: self.engine.clone(), incarnation: self.incarnation })
    }

    fn pull(
        &self,
        image: &ImageReference,
        on_progress: OnProgress,
    ) -> BoxFuture<'_, Result<LocalImage, EngineError>> {
        let image = image.clone();
        Box::pin(async move {
            let (of, registry) = (image.clone(), Arc::clone(&self.engine.shared.registry));
            let work = move |engine: Fake, tell| async move {
                registry.reach(&of)?;
                engine.pull(&of, tell).await
            };
            self.fetch_image(image, on_progress, work).await
        })
    }

    fn build(
        &self,
        order: &BuildOrder,
        context: ContextSource,
        on_progress: OnProgress,
    ) -> BoxFuture<'_, Result<LocalImage, EngineError>> {
        let order = order.clone();
        Box::pin(async move {
            let pieces = send(context()).await?;
            let image = order.tags.first().cloned().ok_or_else(interrupted)?;
            let work = move |engine: Fake, tell| async move {
                let context: ContextSource =
                    Arc::new(move || Box::pin(stream::iter(pieces.clone().into_iter().map(Ok))));
                engine.build(&order, context, tell).await
            };
            self.fetch_image(image, on_progress, work).await
        })
    }

    fn push(
        &self,
        image: &ImageReference,
        on_progress: OnProgress,
    ) -> BoxFuture<'_, Result<LocalImage, EngineError>> {
        self.engine.shared.fake.push(image, on_progress)
    }

    fn tag(
        &self,
        source: &ImageReference,
        target: &ImageReference,
    ) -> BoxFuture<'_, Result<LocalImage, EngineError>> {
        self.engine.shared.fake.tag(source, target)
    }

    fn digest_of(&self, image: &ImageReference) -> BoxFuture<'_, Result<String, EngineError>> {
        let (image, registry) = (image.clone(), Arc::clone(&self.engine.shared.registry));
        self.call(move |engine| async move {
            registry.reach(&image)?;
            registry.asked_for_digest(&image);
            engine.digest_of(&image).await
        })
    }

    fn inspect_image(
        &self,
        image: &ImageReference,
    ) -> BoxFuture<'_, Result<Option<LocalImage>, EngineError>> {
        self.engine.shared.fake.inspect_image(image)
    }

    fn save(
        &self,
        image: &ImageReference,
        platform: &Platform,
        known: BTreeSet<Sha256>,
    ) -> BoxFuture<'_, Answer<ContextBytes>> {
        let (image, platform, host) = (image.clone(), platform.clone(), self.engine.clone());
        self.call(|engine| async move {
            sleep_global(host.archive_time()).await;
            let saved = engine.save(&image, &platform, known).await;
            event!("engine h{} save {image}: {:?}", host.host(), saved.as_ref().map(drop));
            saved
        })
    }

    fn load(
        &self,
        image: &ImageReference,
        diff_ids: &[Sha256],
        archive: ContextBytes,
    ) -> BoxFuture<'_, Answer<LocalImage>> {
        let (image, diff_ids, host) = (image.clone(), diff_ids.to_vec(), self.engine.clone());
        Box::pin(async move {
            let archive: ContextBytes = Box::pin(stream::iter(send(archive).await?.into_iter().map(Ok)));
            let work = |engine: Fake| async move {
                sleep_global(host.archive_time()).await;
                let loaded = engine.load(&image, &diff_ids, archive).await;
                let (image, error) = (image.to_string(), loaded.as_ref().err().map(EngineError::to_string));
                (host.shared.on_seen)(Seen::Image(ImageEvent::Loaded { host: host.host(), image, error }));
                loaded
            };
            self.call(work).await
        })
    }

    fn shared_layers(&self, diff_ids: &[Sha256]) -> BoxFuture<'_, Answer<usize>> {
        let diff_ids = diff_ids.to_vec();
        self.call(|engine| async move { engine.shared_layers(&diff_ids).await })
    }

    fn remove_image(&self, image: &ImageReference) -> BoxFuture<'_, Answer<()>> {
        let (image, host) = (image.clone(), self.engine.clone());
        self.call(|engine| async move {
            let before = host.images();
            engine.remove_image(&image).await?;
            for image in &before - &host.images() {
                (host.shared.on_seen)(Seen::Image(ImageEvent::Removed { host: host.host(), image }));
            }
            Ok(())
        })
    }

    fn prune_build_cache(&self) -> BoxFuture<'_, Answer<()>> {
        self.call(|engine| async move { engine.prune_build_cache().await })
    }

    fn create(&self, container: &NewContainer) -> BoxFuture<'_, Answer<String>> {
        let container = container.clone();
        let host = self.engine.clone();
        self.call(move |engine| async move {
            container.spec.named_volumes().into_iter().for_each(|volume| host.create_if_missing(volume));
            host.change(ContainerCall::Create, engine.create(&container)).await
        })
    }

    fn start(&self, container: &str) -> BoxFuture<'_, Answer<()>> {
        let container = container.to_owned();
        let host = self.engine.clone();
        self.call(move |engine| async move {
            host.check_binds(&container)?;
            host.change(ContainerCall::Start, engine.start(&container)).await
        })
    }

    fn stop(&self, container: &str, grace: Option<Duration>) -> BoxFuture<'_, Answer<()>> {
        let container = container.to_owned();
        let host = self.engine.clone();
        self.call(move |engine| async move {
            host.change(ContainerCall::Stop, engine.stop(&container, grace)).await
        })
    }

    fn signal(&self, container: &str, signal: &str) -> BoxFuture<'_, Answer<()>> {
        let container = container.to_owned();
        let signal = signal.to_owned();
        let host = self.engine.clone();
        self.call(move |engine| async move {
            host.change(ContainerCall::Stop, engine.signal(&container, &signal)).await
        })
    }

    fn remove(&self, container: &str, force: bool) -> BoxFuture<'_, Answer<()>> {
        let container = container.to_owned();
        let host = self.engine.clone();
        self.call(move |engine| async move {
            host.change(ContainerCall::Remove, engine.remove(&container, force)).await
        })
    }

    fn inspect_container(&self, container: &str) -> BoxFuture<'_, Answer<Option<Container>>> {
        let container = container.to_owned();
        self.call(|engine| async move { engine.inspect_container(&container).await })
    }

    fn list_containers(&self) -> BoxFuture<'_, Answer<Vec<Container>>> {
        self.call(|engine| async move { engine.list_containers().await })
    }

    fn usage(&self, container: &str) -> BoxFuture<'_, Answer<Usage>> {
        let container = container.to_owned();
        self.call(|engine| async move { engine.usage(&container).await })
    }

    fn list_images(&self) -> BoxFuture<'_, Answer<Vec<ListedImage>>> {
        self.call(|engine| async move { engine.list_images().await })
    }

    fn find_image(&self, image: &str) -> BoxFuture<'_, Answer<Option<ListedImage>>> {
        let image = image.to_owned();
        self.call(|engine| async move { engine.find_image(&image).await })
    }

    fn list_volumes(&self) -> BoxFuture<'_, Answer<Vec<ListedVolume>>> {
        self.call(|engine| async move { engine.list_volumes().await })
    }

    fn find_volume(&self, volume: &str) -> BoxFuture<'_, Answer<Option<ListedVolume>>> {
        let volume = volume.to_owned();
        self.call(|engine| async move { engine.find_volume(&volume).await })
    }

    fn watch(&self, on_changed: OnChanged) -> BoxFuture<'_, Answer<()>> {
        // Unbounded, so that a paused process misses no event.
        let (changes, mut changed) = mpsc::unbounded_channel::<Changed>();
        let mut ended = self.listen(|engine| async move {
            let tell = Arc::new(move |change| {
                let _ = changes.send(change);
            });
            engine.watch(tell).await
        });
        Box::pin(async move {
            loop {
                tokio::select! {
                    biased;
                    Some(change) = changed.recv() => on_changed(change),
                    ended = &mut ended => break ended,
                }
            }
        })
    }

    fn logs(&self, container: &str, query: &LogQuery, output: OutputSink) -> BoxFuture<'_, Answer<()>> {
        let (container, query) = (container.to_owned(), query.clone());
        self.listen(|engine| async move { engine.logs(&container, &query, output).await })
    }

    fn exec(&self, container: &str, command: &ExecSpec, output: OutputSink) -> BoxFuture<'_, Answer<i64>> {
        let (container, command) = (container.to_owned(), command.clone());
        // The only command in a server is its health check.
        let fails = self.engine.server(&container).is_some_and(|server| !server.passes_check());
        self.call(move |engine| async move {
            let code = engine.exec(&container, &command, output).await?;
            Ok(if fails { 1 } else { code })
        })
    }

    fn talk(
        &self,
        container: &str,
        talk: &Talk,
        input: InputSource,
        output: OutputSink,
    ) -> BoxFuture<'_, Answer<i64>> {
        let (container, talk) = (container.to_owned(), talk.clone());
        self.call(|engine| async move { engine.talk(&container, &talk, input, output).await })
    }
}

pub(super) fn interrupted() -> EngineError {
    EngineError::Interrupted {
        endpoint: "simulated".to_owned(),
        detail: "the connection was closed before the reply was complete".to_owned(),
    }
}
