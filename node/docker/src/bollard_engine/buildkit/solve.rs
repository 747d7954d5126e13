//! Builds through BuildKit's own API, for engines with the containerd store.
//!
//! There, `POST /build` takes a base image from its registry even if the engine has that name, and
//! no parameter changes this. A pushed image, or another service's build, would be passed over.

use std::collections::BTreeMap;
use std::error::Error as _;
use std::io;

use bollard::errors::Error as BollardError;
use bollard_buildkit_proto::moby::buildkit::v1::{
    CacheOptions, CacheOptionsEntry, Exporter, ListWorkersRequest, SolveRequest, StatusRequest,
};
use futures_util::future;
use serde_json::json;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::UnixStream;
use tonic::{Code, Status};

use super::super::super::connection::{Connection, UpgradedConnection};
use super::super::super::{BuildOrder, OnProgress};
use super::super::builds::full_name;
use super::super::{BollardEngine, HTTP_NOT_FOUND};
use super::MESSAGE_BYTES_MAX;
use super::trace::BuildKitTracker;
use super::tunnel::{Control, control};

/// BuildKit asks the session for a context with such a URL.
const SESSION_URL: &str = "http://buildkit-session";
const HOST_GATEWAY: &str = "host-gateway";
const HOST_GATEWAY_LABEL: &str = "org.mobyproject.buildkit.worker.moby.host-gateway-ip";
const INLINE_CACHE: &str = "BUILDKIT_INLINE_CACHE";

/// One build.
pub(super) struct Solve<'a> {
    pub(super) order: &'a BuildOrder,
    pub(super) session: &'a str,
    pub(super) on_progress: &'a OnProgress,
    pub(super) trace: &'a mut BuildKitTracker,
}

impl BollardEngine {
    /// Returns the id of the image.
    pub(super) async fn solve(
        &self,
        connection: Connection,
        build: Solve<'_>,
    ) -> Result<String, BollardError> {
        match connection.upgrade("/grpc", "h2c", &[], &json!({})).await {
            Ok(UpgradedConnection { stream, driver: _open }) => build.over(stream).await,
            // API 1.53 deprecates this route too: see `tunnel`.
            Err(BollardError::DockerResponseServerError { status_code: HTTP_NOT_FOUND, .. }) => {
                build.over(UnixStream::connect(&self.socket).await?).await
            }
            Err(error) => Err(error),
        }
    }
}

impl Solve<'_> {
    async fn over(
        self,
        stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
    ) -> Result<String, BollardError> {
        let (client, connection) = control(stream).await?;
        let built = Box::pin(self.run(client.max_decoding_message_size(MESSAGE_BYTES_MAX)));
        tokio::select! {
            biased;
            built = built => built.map_err(engine_error),
            Err(error) = connection => Err(error.into()),
        }
    }

    async fn run(self, mut client: Control) -> Result<String, Status> {
        let Self { order, session, on_progress, trace } = self;
        let (hosts, mut watcher) = (extra_hosts(&mut client, order).await?, client.clone());
        let follow = async {
            let mut messages =
                watcher.status(StatusRequest { r#ref: session.to_owned() }).await?.into_inner();
            while let Some(message) = messages.message().await? {
                trace.observe(message).into_iter().for_each(|progress| on_progress(progress));
            }
            Ok::<(), Status>(())
        };
        // The build's own result says more than an error of its progress.
        let (solved, _) = future::join(client.solve(request(order, session, hosts)), follow).await;
        let id = solved?.into_inner().exporter_response.remove("containerimage.digest");
        id.ok_or_else(|| Status::unknown("the engine did not report an image"))
    }
}

/// A status has a source only if the connection has failed.
fn engine_error(status: Status) -> BollardError {
    match status.source().is_some() || status.code() == Code::Unavailable {
        true => io::Error::other(status.message().to_owned()).into(),
        false => BollardError::DockerStreamError { error: status.message().to_owned() },
    }
}

/// As `NAME=ADDRESS,...`. Unlike `POST /build`, BuildKit does not know the word `host-gateway`.
async fn extra_hosts(client: &mut Control, order: &BuildOrder) -> Result<String, Status> {
    let mut entries = Vec::new();
    for host in &order.hosts {
        let (name, address) = host.split_once(':').unwrap_or((host, ""));
        let addresses = if address == HOST_GATEWAY { gateways(client).await? } else { address.to_owned() };
        entries.extend(addresses.split(',').map(|address| format!("{name}={address}")));
    }
    Ok(entries.join(","))
}

async fn gateways(client: &mut Control) -> Result<String, Status> {
    let workers = client.list_workers(ListWorkersRequest::default()).await?.into_inner().record;
    let found = workers.into_iter().find_map(|mut worker| worker.labels.remove(HOST_GATEWAY_LABEL));
    found.ok_or_else(|| Status::unknown(format!("the engine has no address for {HOST_GATEWAY}")))
}

fn request(order: &BuildOrder, session: &str, hosts: String) -> SolveRequest {
    let network = order.network.clone().filter(|it| it != "default");
    let uses_host_network = network.as_deref() == Some("host");
    let options = [
        ("context", Some(format!("{SESSION_URL}/{session}"))),
        ("filename", Some(order.dockerfile.clone()).filter(|it| !it.is_empty())),
        ("image-resolve-mode", Some(if order.pull { "pull" } else { "local" }.to_owned())),
        ("target", order.target.clone()),
        ("platform", order.platform.clone()),
        ("force-network-mode", network),
        ("add-hosts", Some(hosts)),
        ("no-cache", order.no_cache.then(String::new)),
    ];
    let mut options =
        BTreeMap::from_iter(options.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value?))));
    options.extend(order.args.iter().map(|arg| (format!("build-arg:{}", arg.name), arg.value.clone())));
    options.extend(order.labels.iter().map(|(name, value)| (format!("label:{name}"), value.clone())));
    let is_true = |value: &str| ["1", "t", "true"].contains(&value.to_lowercase().as_str());
    let has_inline_cache = order.args.iter().any(|arg| arg.name == INLINE_CACHE && is_true(&arg.value));
    let inline =
        has_inline_cache.then(|| CacheOptionsEntry { r#type: "inline".to_owned(), ..Default::default() });
    let name = order.early_name().map(|tag| ("name".to_owned(), full_name(tag)));
    SolveRequest {
        r#ref: session.to_owned(),
        session: session.to_owned(),
        frontend: "dockerfile.v0".to_owned(),
        frontend_attrs: options.into_iter().collect(),
        exporters: vec![Exporter { r#type: "moby".to_owned(), attrs: name.into_iter().collect() }],
        cache: Some(CacheOptions { exports: Vec::from_iter(inline), ..Default::default() }),
        entitlements: Vec::from_iter(uses_host_network.then(|| "network.host".to_owned())),
        ..Default::default()
    }
}
