//! Image builds with the real engine. Chooses the builder, and implements the classic one.

use std::time::Duration;

use bollard::auth::DockerCredentials;
use bollard::body_try_stream;
use bollard::errors::Error as BollardError;
use bollard::query_parameters::{BuildImageOptions, TagImageOptions};
use futures_util::StreamExt;
use longshore_model::image::ImageReference;
use longshore_model::operations::Builder;

use super::super::build_reads::{Reads, checked};
use super::super::builds::{BuildOrder, BuildTracker, ContextSource};
use super::super::classic_reads::ClassicReads;
use super::super::classify;
use super::super::connection::Connection;
use super::super::{ContextBytes, Credentials, EngineError, LocalImage, OnProgress};
use super::BollardEngine;
use super::images::pulled_image;

/// The key for Docker Hub in the credentials of a build.
const HUB: &str = "https://index.docker.io/v1/";
/// Longer than any operation may take.
const NO_TIMEOUT: Duration = Duration::from_secs(30 * 24 * 3_600);

impl BollardEngine {
    /// Builds and tags an image. There is no silence timeout, since a compiler may print nothing
    /// for long. Dropping the future closes the connection, which cancels the build.
    pub(super) async fn build_image(
        &self,
        order: &BuildOrder,
        context: ContextSource,
        on_progress: OnProgress,
    ) -> Result<LocalImage, EngineError> {
        let refused = |detail: &str| Err(EngineError::BuildFailed { detail: detail.to_owned() });
        let Some(first) = order.tags.first() else { return refused("the image has no name") };
        let connection = self.connect().await?;
        // bollard passes only one extra host to the classic builder.
        let needs_buildkit = !order.secrets.is_empty() || order.hosts.len() > 1;
        let wanted = order.builder.or(needs_buildkit.then_some(Builder::BuildKit));
        let id = match wanted.unwrap_or(connection.builders.default_builder) {
            Builder::BuildKit if !connection.builders.has_buildkit => {
                return refused("the build needs BuildKit, which this engine does not have");
            }
            Builder::BuildKit => {
                let build = |reads| self.build_with_buildkit(order, &context, &on_progress, reads);
                checked(order.read_check.as_ref(), build).await?
            }
            Builder::Classic if order.hosts.len() > 1 => {
                return refused("the classic builder accepts only one --add-host; build with BuildKit");
            }
            Builder::Classic => {
                let build = |reads| {
                    self.build_with_classic_builder(&connection, order, context(), &on_progress, reads)
                };
                checked(order.read_check.as_ref(), build).await?
            }
        };
        // The end of the stream does not prove success, so check that the image exists. Look it up
        // by id: an image with the same name may come from another build.
        let missing = || self.interrupted("the build ended, but its image is missing".to_owned());
        let built = self.query(connection.inspect_image(&id)).await?.ok_or_else(missing)?;
        let built = pulled_image(first, built);
        for tag in &order.tags {
            if self.inspect(&connection, tag).await?.is_none_or(|found| found.id != built.id) {
                let options = TagImageOptions { repo: Some(tag.name()), tag: tag.tag().map(str::to_owned) };
                self.query(connection.docker.tag_image(&built.id, Some(options)))
                    .await?
                    .ok_or_else(missing)?;
            }
        }
        Ok(built)
    }

    /// Returns the id of the image.
    async fn build_with_classic_builder(
        &self,
        connection: &Connection,
        order: &BuildOrder,
        context: ContextBytes,
        on_progress: &OnProgress,
        reads: Reads,
    ) -> Result<String, EngineError> {
        let endpoint = self.endpoint();
        let credentials = order.credentials.iter().map(builder_credentials).collect();
        // Upload and steps may take any time. The caller cancels by dropping the future.
        let docker = connection.docker.clone().with_timeout(NO_TIMEOUT);
        let mut messages =
            docker.build_image(options(order), Some(credentials), Some(body_try_stream(context)));
        let mut tracker = BuildTracker::default();
        let mut reads = ClassicReads::new(reads);
        while let Some(message) = messages.next().await {
            let message = match message {
                Ok(message) => message,
                Err(
                    BollardError::DockerResponseServerError { message, .. }
                    | BollardError::DockerStreamError { error: message },
                ) => {
                    let (step, tail) = (tracker.step.as_ref(), tracker.tail());
                    return Err(classify::build_error(&endpoint, step, &tail, &message));
                }
                Err(error) => return Err(self.interrupted(classify::describe(&error))),
            };
            if let Some(id) = message.aux.and_then(|aux| aux.id) {
                tracker.observe_image(id);
            }
            let Some(text) = message.stream else { continue };
            reads.observe(&text);
            if let Some(progress) = tracker.observe(&text) {
                on_progress(progress);
            }
        }
        let missing = || self.interrupted("the build ended, but its image is missing".to_owned());
        tracker.image.ok_or_else(missing)
    }
}

/// The full name with its tag, as the engine expects it.
pub(super) fn full_name(tag: &ImageReference) -> String {
    tag.tag().map_or_else(|| tag.name(), |name| format!("{}:{name}", tag.name()))
}

fn options(order: &BuildOrder) -> BuildImageOptions {
    let args = order.args.iter().map(|arg| (arg.name.clone(), arg.value.clone()));
    BuildImageOptions {
        dockerfile: order.dockerfile.clone(),
        t: order.early_name().map(full_name),
        platform: order.platform.clone().unwrap_or_default(),
        networkmode: order.network.clone(),
        extrahosts: order.hosts.first().cloned(),
        labels: Some(order.labels.clone().into_iter().collect()),
        nocache: order.no_cache,
        pull: order.pull.then(|| "true".to_owned()),
        // Remove the containers of all steps, including failed ones.
        rm: true,
        forcerm: true,
        buildargs: Some(args.collect()),
        target: order.target.clone().unwrap_or_default(),
        ..BuildImageOptions::default()
    }
}

fn builder_credentials(credentials: &Credentials) -> (String, DockerCredentials) {
    let registry = match credentials.registry.as_str() {
        "docker.io" => HUB.to_owned(),
        other => other.to_owned(),
    };
    let credentials = DockerCredentials {
        username: Some(credentials.username.clone()),
        password: Some(credentials.password.to_string()),
        serveraddress: Some(registry.clone()),
        ..DockerCredentials::default()
    };
    (registry, credentials)
}

#[cfg(test)]
#[path = "builds_tests.rs"]
mod tests;
