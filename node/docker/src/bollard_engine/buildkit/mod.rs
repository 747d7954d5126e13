//! Builds with BuildKit, which Engine 20.10 and later have, but Podman does not.
//!
//! The context is the body of the request. The engine asks for credentials and secrets over a
//! [session], which is a second connection. This module implements that itself, since bollard's
//! sessions do not support secrets. The containerd store needs another request: see [solve].

mod session;
mod solve;
mod trace;
mod tunnel;

use std::collections::BTreeSet;

use bollard::errors::Error as BollardError;
use bytes::BytesMut;
use data_encoding::HEXLOWER;
use futures_util::future;
use http_body_util::BodyExt;
use hyper::body::Incoming;
use longshore_core::Runtime;
use longshore_model::image::ImageReference;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::{Value, json};
use solve::Solve;
use trace::BuildKitTracker;

use super::super::build_reads::Reads;
use super::super::builds::{BuildOrder, ContextSource};
use super::super::connection::{Connection, UpgradedConnection};
use super::super::{ContainerEngine, EngineError, OnProgress, classify};
use super::BollardEngine;

/// Largest message: a chunk of a step's output, or the whole graph.
const MESSAGE_BYTES_MAX: usize = 16 << 20;
/// Engines before 25 report this for a registry that is listed as insecure by an address range.
/// Their BuildKit ignores ranges, but a pull respects them.
const HTTP_REGISTRY: &str = "server gave HTTP response to HTTPS client";

impl BollardEngine {
    /// Builds an image and returns its id. Pulls base images itself where BuildKit cannot.
    pub(super) async fn build_with_buildkit(
        &self,
        order: &BuildOrder,
        context: &ContextSource,
        on_progress: &OnProgress,
        reads: Reads,
    ) -> Result<String, EngineError> {
        let (mut order, mut pulled) = (order.clone(), BTreeSet::new());
        loop {
            let mut trace = BuildKitTracker::new(reads.clone());
            let message = match self.build_once(&order, context, on_progress, &mut trace).await? {
                Ok(id) => {
                    trace.finish().into_iter().for_each(|progress| on_progress(progress));
                    return Ok(id);
                }
                Err(message) => message,
            };
            let (step, tail) = trace.failed_step();
            let base = step.and_then(|step| step.base()).map(str::to_owned);
            let Some(base) =
                base.filter(|base| message.contains(HTTP_REGISTRY) && pulled.insert(base.clone()))
            else {
                return Err(classify::build_error(&self.endpoint(), step, &tail, &message));
            };
            self.pull_base(&order, &base).await?;
            // The base image is now local; do not pull it again.
            order.pull = false;
        }
    }

    async fn pull_base(&self, order: &BuildOrder, base: &str) -> Result<(), EngineError> {
        let image: ImageReference =
            base.parse().map_err(|error: longshore_model::image::ReferenceError| {
                EngineError::BuildFailed { detail: error.to_string() }
            })?;
        let known = order.credentials.iter().find(|known| known.registry == image.registry());
        let engine = Self { credentials: known.cloned(), platform: order.platform.clone(), ..self.clone() };
        engine.pull(&image, std::sync::Arc::new(|_| {})).await.map(drop)
    }

    /// Returns the id of the image, or `Ok(Err(_))` with the engine's error message.
    async fn build_once(
        &self,
        order: &BuildOrder,
        context: &ContextSource,
        on_progress: &OnProgress,
        trace: &mut BuildKitTracker,
    ) -> Result<Result<String, String>, EngineError> {
        let mut id = [0; 16];
        Runtime::entropy(&mut id);
        let id = HEXLOWER.encode(&id);
        let mut headers = vec![("X-Docker-Expose-Session-Uuid", id.as_str())];
        headers.extend(session::METHODS.map(|method| ("X-Docker-Expose-Session-Grpc-Method", method)));
        let session = self.connect().await?.upgrade("/session", "h2c", &headers, &json!({})).await;
        let session = match session {
            Err(BollardError::DockerResponseServerError { status_code: super::HTTP_NOT_FOUND, .. }) => None,
            session => Some(session.map_err(|error| self.interrupted(classify::describe(&error)))?),
        };

        let connection = self.connect().await?;
        let info = self.query(connection.docker.info()).await?;
        let needs_solve = info.is_some_and(|info| super::has_containerd_store(&info));
        let building = async {
            if needs_solve {
                return Box::pin(self.solve(connection, Solve { order, session: &id, on_progress, trace }))
                    .await;
            }
            let reply =
                connection.post_tar(&format!("/build?{}", build_parameters(order, &id)), context()).await?;
            self.follow(&connection, reply, on_progress, trace).await
        };
        // The session may end before the build; the build decides when this function returns.
        let answering = async {
            match session {
                Some(UpgradedConnection { stream, driver: _open }) => {
                    session::serve(stream, order, context).await
                }
                None => self.serve_over_grpc(&headers, order, context).await,
            }
            future::pending::<()>().await;
        };
        let built = tokio::select! {
            biased;
            built = building => built,
            () = answering => unreachable!("this future never completes"),
        };
        match built {
            Ok(id) => Ok(Ok(id)),
            Err(
                BollardError::DockerResponseServerError { message, .. }
                | BollardError::DockerStreamError { error: message },
            ) => Ok(Err(message)),
            Err(error) => Err(self.interrupted(classify::describe(&error))),
        }
    }

    async fn serve_over_grpc(
        &self,
        headers: &[(&'static str, &str)],
        order: &BuildOrder,
        context: &ContextSource,
    ) {
        let (ours, theirs) = tokio::io::duplex(tunnel::BUFFER_BYTES);
        let carried = tunnel::carry(&self.socket, headers, theirs);
        if let ((), Err(error)) = future::join(session::serve(ours, order, context), carried).await {
            tracing::warn!(%error, "the engine takes no session of a build");
        }
    }

    /// Reads the messages of the build to the end. Returns the id of the image.
    async fn follow(
        &self,
        _open: &Connection,
        mut reply: Incoming,
        on_progress: &OnProgress,
        trace: &mut BuildKitTracker,
    ) -> Result<String, BollardError> {
        let mut read = BytesMut::new();
        while let Some(frame) = reply.frame().await {
            let Ok(chunk) = frame?.into_data() else { continue };
            let mut scanned = read.len();
            read.extend_from_slice(&chunk);
            while let Some(end) = read[scanned..].iter().position(|byte| *byte == b'\n') {
                let line = read.split_to(scanned + end + 1);
                scanned = 0;
                let progress =
                    trace.read(&line).map_err(|error| BollardError::DockerStreamError { error })?;
                progress.into_iter().for_each(|progress| on_progress(progress));
            }
            if read.len() > MESSAGE_BYTES_MAX {
                let error = format!("the engine wrote a message of over {} MiB", MESSAGE_BYTES_MAX >> 20);
                return Err(BollardError::DockerStreamError { error });
            }
        }
        let missing =
            || BollardError::DockerStreamError { error: "the engine did not report an image".to_owned() };
        trace.image.take().ok_or_else(missing)
    }
}

/// Encodes the options of a build as URL parameters.
fn build_parameters(order: &BuildOrder, session: &str) -> String {
    let args: serde_json::Map<String, Value> =
        order.args.iter().map(|arg| (arg.name.clone(), Value::from(arg.value.clone()))).collect();
    let mut pairs = vec![
        ("version", "2".to_owned()),
        ("session", session.to_owned()),
        ("dockerfile", order.dockerfile.clone()),
        ("buildargs", Value::from(args).to_string()),
        ("labels", json!(order.labels).to_string()),
    ];
    pairs.extend(order.early_name().map(|tag| ("t", super::builds::full_name(tag))));
    pairs.extend(order.target.clone().map(|target| ("target", target)));
    pairs.extend(order.platform.clone().map(|platform| ("platform", platform)));
    pairs.extend(order.network.clone().map(|network| ("networkmode", network)));
    pairs.extend(order.hosts.iter().map(|host| ("extrahosts", host.clone())));
    pairs.extend(order.no_cache.then(|| ("nocache", "1".to_owned())));
    pairs.extend(order.pull.then(|| ("pull", "1".to_owned())));
    let encoded =
        |(name, value): &(&str, String)| format!("{name}={}", utf8_percent_encode(value, NON_ALPHANUMERIC));
    pairs.iter().map(encoded).collect::<Vec<_>>().join("&")
}
