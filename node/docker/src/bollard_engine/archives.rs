//! Saves, loads and removes images with the real engine.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bollard::errors::Error as BollardError;
use bollard::models::ImageInspect;
use bollard::query_parameters::{PruneBuildOptions, RemoveImageOptions};
use futures_util::{StreamExt, TryStreamExt, stream};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use longshore_core::Runtime;
use longshore_model::image::ImageReference;
use longshore_model::layers::{Platform, Sha256};
use parking_lot::Mutex;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::{Value, json};
use tokio_util::codec::{FramedRead, LinesCodec};
use tokio_util::io::StreamReader;

use super::super::classify::{self, Context};
use super::super::connection::Connection;
use super::super::{ContextBytes, EngineError, LocalImage};
use super::containerd::Containerd;
use super::images::{pinned_name, pulled_image};
use super::{BollardEngine, HTTP_NOT_FOUND};

/// An engine is silent while it copies or unpacks a whole image. At this rate, 10 GiB may take 85
/// minutes.
const SLOWEST_BYTES_PER_SECOND: u64 = 2 << 20;
/// Longest line in the reply to a load.
const LINE_BYTES_MAX: usize = 64 << 10;

/// The layers of the engine's images, by id. A list of images has no layers, and to inspect
/// hundreds of images takes seconds.
#[derive(Debug, Clone, Default)]
pub(super) struct LayerCache(Arc<Mutex<BTreeMap<String, Vec<Sha256>>>>);

/// What an engine says about a load. It has status 200 even if the load fails.
#[derive(Debug, Default)]
struct LoadReply {
    /// The name belongs to the new image, also after an error.
    has_named: bool,
    /// The short `diff_id` of the layer that a classic store unpacks. Its errors do not name it.
    layer: Option<String>,
    error: Option<String>,
}

impl LoadReply {
    async fn read(body: Incoming) -> io::Result<Self> {
        let bytes = StreamReader::new(body.into_data_stream().map_err(io::Error::other));
        let mut lines = FramedRead::new(bytes, LinesCodec::new_with_max_length(LINE_BYTES_MAX));
        let mut reply = Self::default();
        while reply.error.is_none()
            && let Some(line) = lines.next().await
        {
            reply.observe(&line.map_err(io::Error::other)?);
        }
        Ok(reply)
    }

    fn observe(&mut self, line: &str) {
        let message: Value = serde_json::from_str(line).unwrap_or_default();
        let text = message["stream"].as_str().unwrap_or(line);
        self.has_named |= text.starts_with("Loaded image");
        let error = message["errorDetail"]["message"].as_str().or(message["error"].as_str());
        self.error = match (error, &self.layer) {
            // A layer whose file is missing has no progress, so the last one is not to blame.
            (Some(error), Some(layer)) if !error.starts_with("open ") => {
                Some(format!("layer {layer}: {error}"))
            }
            _ => error.or(text.starts_with("Error unpacking").then_some(text)).map(str::to_owned),
        };
        if message["status"] == "Loading layer" {
            self.layer = message["id"].as_str().map(str::to_owned);
        }
    }
}

impl BollardEngine {
    /// How long the engine may be silent while it works on an image of this size.
    fn silence_for(&self, bytes: u64) -> Duration {
        self.limits.silence.saturating_add(Duration::from_secs(bytes / SLOWEST_BYTES_PER_SECOND))
    }

    fn timed_out(&self, limit: Duration) -> EngineError {
        self.interrupted(format!("no reply within {} s", limit.as_secs()))
    }

    /// Like [`Self::query`], for a request that keeps the engine's disk busy.
    async fn slow_query<T>(
        &self,
        limit: Duration,
        request: impl Future<Output = Result<T, BollardError>>,
    ) -> Result<Option<T>, EngineError> {
        match Runtime::timeout(limit, request).await.map_err(|_| self.timed_out(limit))? {
            Ok(reply) => Ok(Some(reply)),
            Err(BollardError::DockerResponseServerError { status_code: HTTP_NOT_FOUND, .. }) => Ok(None),
            Err(BollardError::DockerResponseServerError { message, .. }) => {
                Err(classify::store_error(&self.endpoint(), &message))
            }
            Err(error) => Err(self.interrupted(classify::describe(&error))),
        }
    }

    /// `None`: only the engine itself can export the image.
    async fn save_from_containerd(
        &self,
        connection: &Connection,
        image: &ImageInspect,
        platform: &Platform,
        known: &BTreeSet<Sha256>,
    ) -> Option<ContextBytes> {
        let info = self.query(connection.docker.info()).await.ok()??;
        let containerd = Containerd::of(&info)?;

        let saving = containerd.save(image, platform, known, self.limits.silence);
        let saved = Runtime::timeout(self.limits.reply, saving).await;
        let saved = saved.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()));
        if let Err(error) = &saved {
            tracing::info!(%error, "cannot read an image from containerd; the engine exports all of it");
        }
        saved.ok()
    }

    pub(super) async fn save_image(
        &self,
        image: &ImageReference,
        platform: &Platform,
        known: &BTreeSet<Sha256>,
    ) -> Result<ContextBytes, EngineError> {
        let connection = self.connect().await?;
        let missing = || EngineError::NoSuchImage { image: image.familiar() };
        let (name, found) = self.resolve(&connection, image).await?.ok_or_else(missing)?;
        if let Some(archive) = self.save_from_containerd(&connection, &found, platform, known).await {
            return Ok(archive);
        }

        let limit = self.silence_for(pulled_image(image, found).size_bytes);
        let any = format!("/images/get?names={}", utf8_percent_encode(&name, NON_ALPHANUMERIC));
        let exact = format!("{any}&platform={}", platform_parameter(platform));
        let body = match self.slow_query(limit, connection.get(&exact)).await {
            // The image is for another platform, or lacks blobs. The archive tells which.
            Ok(None) | Err(EngineError::Refused { .. }) => self.slow_query(limit, connection.get(&any)).await,
            answered => answered,
        };
        let chunks = body?.ok_or_else(missing)?.into_data_stream();
        // The stream owns the connection, which closes when it is dropped.
        Ok(Box::pin(stream::try_unfold((chunks, connection), move |(mut chunks, connection)| async move {
            let silent = |_| io::Error::other(format!("the engine sent nothing for {} s", limit.as_secs()));
            let chunk = Runtime::timeout(limit, chunks.try_next()).await.map_err(silent)?;
            let chunk = chunk.map_err(|error| io::Error::other(classify::describe(&error)))?;
            io::Result::Ok(chunk.map(|chunk| (chunk, (chunks, connection))))
        })))
    }

    pub(super) async fn load_image(
        &self,
        image: &ImageReference,
        diff_ids: &[Sha256],
        archive: ContextBytes,
    ) -> Result<LocalImage, EngineError> {
        let name = pinned_name(image.loaded_name().as_ref().unwrap_or(image));
        let reply = self.send_archive(archive).await?;
        let connection = self.connect().await?;
        let message = match reply.error {
            Some(message) => message,
            None => match self.query(connection.inspect_image(&name)).await? {
                None => "the engine does not have it after the load".to_owned(),
                Some(found) => match difference(diff_ids, &layers_of(&found)) {
                    None => return Ok(pulled_image(image, found)),
                    Some(difference) => difference,
                },
            },
        };
        if reply.has_named
            && let Err(error) = self.remove_name(&connection, &name).await
        {
            tracing::warn!(%image, %error, "cannot remove an image whose load failed");
        }
        Err(classify::load_error(Context { endpoint: &self.endpoint(), image: &image.familiar() }, &message))
    }

    /// The time limit counts from the last chunk that the engine took, and grows with their sum.
    async fn send_archive(&self, archive: ContextBytes) -> Result<LoadReply, EngineError> {
        let connection = self.connect().await?;
        let sent = Arc::new(Mutex::new((Runtime::now(), 0)));
        let counter = Arc::clone(&sent);
        let archive = archive.inspect_ok(move |chunk| {
            let mut sent = counter.lock();
            *sent = (Runtime::now(), sent.1 + chunk.len() as u64);
        });
        let mut loading = pin!(async {
            match connection.post_tar("/images/load?quiet=0", Box::pin(archive)).await {
                Ok(body) => LoadReply::read(body).await.map_err(|error| classify::describe(&error)),
                Err(BollardError::DockerResponseServerError { message, .. }) => {
                    Ok(LoadReply { error: Some(message), ..LoadReply::default() })
                }
                Err(error) => Err(classify::describe(&error)),
            }
        });
        loop {
            let (at, bytes) = *sent.lock();
            let limit = self.silence_for(bytes);
            let left = limit.checked_sub(at.elapsed()).ok_or_else(|| self.timed_out(limit))?;
            if let Ok(reply) = Runtime::timeout(left, &mut loading).await {
                return reply.map_err(|detail| self.interrupted(detail));
            }
        }
    }

    pub(super) async fn count_shared_layers(&self, diff_ids: &[Sha256]) -> Result<usize, EngineError> {
        let images = self.images().await?;
        let connection = self.connect().await?;
        let (mut cached, mut present) = (self.layers.0.lock().clone(), BTreeMap::new());
        for image in images {
            let layers = match cached.remove(&image.id) {
                Some(layers) => layers,
                None => match self.query(connection.inspect_image(&image.id)).await {
                    Ok(Some(found)) => layers_of(&found),
                    // It was just removed, or is damaged.
                    Ok(None) | Err(EngineError::Refused { .. }) => continue,
                    Err(error) => return Err(error),
                },
            };
            // An image that lacks blobs reports no layers, and may get them later.
            if !layers.is_empty() {
                present.insert(image.id, layers);
            }
        }
        let longest = present.values().map(|layers| common_start(diff_ids, layers)).max();
        *self.layers.0.lock() = present;
        Ok(longest.unwrap_or(0))
    }

    pub(super) async fn remove_reference(&self, image: &ImageReference) -> Result<(), EngineError> {
        let connection = self.connect().await?;
        let name = pinned_name(image);
        let Some(pinned) = image.without_tag() else { return self.remove_name(&connection, &name).await };
        if let Some(loaded) = image.loaded_name() {
            self.remove_name(&connection, &pinned_name(&loaded)).await?;
        }
        let Some(found) = self.query(connection.inspect_image(&name)).await? else { return Ok(()) };
        // In the containerd store, the id is the digest. That store removes a digest together with
        // all tags that the image has in the same repository.
        let takes_tags = found.id.as_deref() == image.digest();
        let names: Vec<ImageReference> =
            found.repo_tags.iter().flatten().filter_map(|name| name.parse().ok()).collect();
        let endangered =
            names.iter().find(|it| takes_tags && it.digest().is_none() && it.name() == image.name());
        match endangered {
            None => self.remove_name(&connection, &name).await,
            Some(tag) if names.contains(&pinned) => Err(EngineError::Refused {
                detail: format!(
                    "removing {} would also remove the tag {}",
                    pinned.familiar(),
                    tag.familiar()
                ),
            }),
            // The digest is no name of its own: it goes with the tag.
            Some(_) => Ok(()),
        }
    }

    async fn remove_name(&self, connection: &Connection, name: &str) -> Result<(), EngineError> {
        let removal = connection.docker.remove_image(name, None::<RemoveImageOptions>, None);
        self.slow_query(self.limits.silence, removal).await.map(drop)
    }

    pub(super) async fn prune_builds(&self) -> Result<(), EngineError> {
        let connection = self.connect().await?;
        let pruning = connection.docker.prune_build(None::<PruneBuildOptions>);
        self.slow_query(self.limits.silence, pruning).await.map(drop)
    }
}

/// Engines before API 1.48 ignore this parameter.
fn platform_parameter(platform: &Platform) -> String {
    let mut parts = platform.as_str().split('/');
    let (os, architecture, variant) = (parts.next(), parts.next(), parts.next().unwrap_or_default());
    let platform = json!({ "os": os, "architecture": architecture, "variant": variant }).to_string();
    utf8_percent_encode(&platform, NON_ALPHANUMERIC).to_string()
}

pub(super) fn layers_of(image: &ImageInspect) -> Vec<Sha256> {
    let layers = image.root_fs.iter().filter_map(|root| root.layers.as_ref()).flatten();
    layers.map_while(|layer| layer.parse().ok()).collect()
}

fn common_start(a: &[Sha256], b: &[Sha256]) -> usize {
    a.iter().zip(b).take_while(|(a, b)| a == b).count()
}

/// Names the first layer that is not as expected.
fn difference(expected: &[Sha256], found: &[Sha256]) -> Option<String> {
    let same = common_start(expected, found);
    match (expected.get(same), found.get(same)) {
        (Some(layer), _) => Some(format!("the engine lacks its layer {layer} after the load")),
        (None, Some(layer)) => Some(format!("it has the unexpected layer {layer} after the load")),
        (None, None) => None,
    }
}
