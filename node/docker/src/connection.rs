//! One connection to an engine: a unix socket, HTTP/1.1, and the API version negotiated on it.
//!
//! Each engine call opens one connection and sends all its requests over it. So the negotiated
//! version always belongs to the engine that answers, the next call notices when another engine
//! took over the socket, and dropping the [`Connection`] closes the socket, which makes Docker
//! cancel a pull.

use std::path::Path;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bollard::models::{ImageInspect, SystemVersion};
use bollard::{API_DEFAULT_VERSION, BollardRequest, ClientVersion, Docker};
use bytes::Bytes;
use futures_util::TryStreamExt;
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, Empty, Full, Limited, StreamBody};
use hyper::body::{Frame, Incoming};
use hyper::client::conn::http1;
use hyper::header::{CONNECTION, CONTENT_TYPE, HOST, HeaderValue, SERVER, UPGRADE};
use hyper::upgrade::Upgraded;
use hyper::{HeaderMap, Method, Request, Response, StatusCode, Uri};
use hyper_util::rt::TokioIo;
use longshore_model::operations::Builder;
use tokio::net::UnixStream;
use tokio::sync::Mutex;
use tokio::task::JoinHandle;

use super::{ContextBytes, EngineError, classify};

/// An API version: `1.41` is (1, 41).
type Api = (usize, usize);

/// The API of Engine 20.10, the oldest supported.
const OLDEST_API: Api = (1, 41);
/// The newest API whose types bollard knows.
const NEWEST_API: Api = (API_DEFAULT_VERSION.major_version, API_DEFAULT_VERSION.minor_version);

/// Headers with registry credentials: for one registry, and for all that a build may need.
const CREDENTIAL_HEADERS: [&str; 2] = ["x-registry-auth", "x-registry-config"];

/// Largest body of a ping reply.
const PING_BYTES_MAX: usize = 4 << 10;

/// Largest body of an error reply.
const ERROR_BYTES_MAX: usize = 64 << 10;

/// Largest description of an image.
const IMAGE_BYTES_MAX: usize = 8 << 20;

type Body = UnsyncBoxBody<Bytes, Box<dyn std::error::Error + Send + Sync>>;
type BollardResult<T> = Result<T, bollard::errors::Error>;

/// Time limits for engine calls.
#[derive(Debug, Clone, Copy)]
pub struct Timeouts {
    /// To connect and negotiate the version. A starting dockerd accepts connections long before it
    /// answers.
    pub connect: Duration,
    /// For a reply that the engine gives from memory.
    pub reply: Duration,
    /// Between two messages of a pull, in whole seconds. It is needed because Docker waits forever
    /// for a registry that accepts a connection and then sends nothing. It must allow for unpacking
    /// a layer of many GiB onto a slow disk.
    pub silence: Duration,
}

impl Default for Timeouts {
    fn default() -> Self {
        Self {
            connect: Duration::from_secs(10),
            reply: Duration::from_secs(30),
            silence: Duration::from_secs(300),
        }
    }
}

/// A negotiated connection.
pub(super) struct Connection {
    pub(super) docker: Docker,
    /// The API version in use, such as `1.41`.
    pub(super) api_version: String,
    pub(super) builders: BuilderSupport,
    pinged: PingReply,
    versions: VersionCache,
    transport: UnixTransport,
    /// The last field: fields drop in order, so everything that uses the socket drops first.
    _driver: Driver,
}

/// Owns the task that moves bytes over the socket. Dropping it aborts the task and so closes the
/// socket at once. That cancels a pull without relying on hyper to notice the dropped response.
pub(super) struct Driver(JoinHandle<()>);

impl Drop for Driver {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// The HTTP transport that bollard uses.
#[derive(Clone)]
struct UnixTransport {
    sender: Arc<Mutex<http1::SendRequest<Body>>>,
    /// `/v1.41` once negotiated. bollard sends paths without a version, which the engine takes as
    /// its newest one.
    prefix: Arc<OnceLock<String>>,
}

impl UnixTransport {
    fn send(
        &self,
        request: BollardRequest,
    ) -> impl Future<Output = BollardResult<Response<Incoming>>> + Send + use<> {
        let sender = self.sender.clone();
        let prefix = self.prefix.clone();
        async move {
            let request = prepare_request(request, prefix.get().map_or("", String::as_str))?;
            exchange(&sender, request).await
        }
    }

    async fn exchange(&self, request: Request<Body>) -> BollardResult<Response<Incoming>> {
        exchange(&self.sender, request).await
    }
}

/// Sends a request after the previous reply has been read to its end.
async fn exchange(
    sender: &Mutex<http1::SendRequest<Body>>,
    request: Request<Body>,
) -> BollardResult<Response<Incoming>> {
    let response = {
        let mut sender = sender.lock().await;
        sender.ready().await?;
        sender.send_request(request)
    };
    Ok(response.await?)
}

/// Adds the API version to the path and sets the `Host` header, which HTTP/1.1 requires.
fn prepare_request(request: BollardRequest, prefix: &str) -> BollardResult<Request<Body>> {
    let (mut parts, body) = request.into_parts();
    let path = parts.uri.path_and_query().map_or("/", |path| path.as_str());
    parts.uri = format!("{prefix}{path}").parse::<Uri>()?;
    parts.headers.insert(HOST, HeaderValue::from_static("docker"));
    for name in CREDENTIAL_HEADERS {
        if let Some(value) = parts.headers.get_mut(name) {
            *value = url_safe(value);
        }
    }
    Ok(Request::from_parts(parts, body.boxed_unsync()))
}

/// Converts standard base64, which bollard writes, to the URL-safe alphabet. Engines expect the
/// latter, and silently ignore credentials with a character of the former.
fn url_safe(value: &HeaderValue) -> HeaderValue {
    let character = |byte: &u8| match byte {
        b'+' => b'-',
        b'/' => b'_',
        other => *other,
    };
    let bytes: Vec<u8> = value.as_bytes().iter().map(character).collect();
    HeaderValue::from_bytes(&bytes).expect("the replaced characters are valid in headers")
}

impl Connection {
    /// Connects and negotiates the API version. After an error, the engine has not received the
    /// actual call.
    #[expect(clippy::disallowed_methods, reason = "the real implementation of `ContainerEngine`")]
    pub(super) async fn open(
        socket: &Path,
        limits: Timeouts,
        versions: &VersionCache,
    ) -> Result<Self, EngineError> {
        let endpoint = socket.display().to_string();
        let opening = Self::negotiate(socket, &endpoint, limits, versions);
        match tokio::time::timeout(limits.connect, opening).await {
            Ok(opened) => opened,
            Err(_) => {
                let detail = format!("no answer within {} s", limits.connect.as_secs_f32());
                Err(EngineError::Unavailable { endpoint, detail })
            }
        }
    }

    #[expect(clippy::disallowed_methods, reason = "the real implementation of `ContainerEngine`")]
    async fn negotiate(
        socket: &Path,
        endpoint: &str,
        limits: Timeouts,
        versions: &VersionCache,
    ) -> Result<Self, EngineError> {
        let unavailable = |error: &dyn std::error::Error| EngineError::Unavailable {
            endpoint: endpoint.to_owned(),
            detail: classify::describe(error),
        };
        let stream =
            UnixStream::connect(socket).await.map_err(|error| classify::connect_error(endpoint, &error))?;
        let (mut sender, connection) =
            http1::handshake(TokioIo::new(stream)).await.map_err(|error| unavailable(&error))?;
        // The task ignores the error, since pending requests fail with it as well.
        let driver = Driver(tokio::spawn(async move {
            let _ = connection.with_upgrades().await;
        }));

        let (pinged, builders) = ping(&mut sender).await.map_err(|error| unavailable(&error))?;
        let prefix = Arc::new(OnceLock::new());
        let transport = UnixTransport { sender: Arc::new(Mutex::new(sender)), prefix: prefix.clone() };
        let bollard_transport = transport.clone();
        let docker = Docker::connect_with_custom_transport(
            move |request| bollard_transport.send(request),
            Some("http://docker"),
            limits.silence.as_secs(),
            API_DEFAULT_VERSION,
        )
        .map_err(|error| unavailable(&error))?;

        let known = pinged.api.filter(|api| (OLDEST_API..=NEWEST_API).contains(api));
        let (major_version, minor_version) = match known {
            Some(known) => known,
            None => {
                let version = versions.get(&pinged, &docker).await;
                negotiate_api(endpoint, &version.map_err(|error| unavailable(&error))?)?
            }
        };
        let api_version = ClientVersion { major_version, minor_version }.to_string();
        prefix.set(format!("/v{api_version}")).unwrap_or_else(|_| unreachable!("only this line sets it"));
        let versions = versions.clone();
        Ok(Self { docker, api_version, builders, pinged, versions, transport, _driver: driver })
    }

    /// The engine's version and host.
    pub(super) async fn version(&self) -> BollardResult<SystemVersion> {
        self.versions.get(&self.pinged, &self.docker).await
    }

    /// Upgrades the connection to a raw stream in both directions. bollard can do that too, but it
    /// mistakes terminal output that begins with a control character for a frame. `protocol` is the
    /// value of the `Upgrade` header, `more` are further headers.
    pub(super) async fn upgrade(
        self,
        path: &str,
        protocol: &'static str,
        more: &[(&'static str, &str)],
        body: &serde_json::Value,
    ) -> BollardResult<UpgradedConnection> {
        let body = Full::new(Bytes::from(body.to_string())).map_err(|never| match never {}).boxed_unsync();
        let mut request = self.post(path, "application/json", body)?;
        let headers = request.headers_mut();
        headers.insert(CONNECTION, HeaderValue::from_static("Upgrade"));
        headers.insert(UPGRADE, HeaderValue::from_static(protocol));
        for (name, value) in more {
            headers.append(*name, HeaderValue::from_str(value).map_err(hyper::http::Error::from)?);
        }
        let response = self.transport.exchange(request).await?;
        if response.status() != StatusCode::SWITCHING_PROTOCOLS {
            return Err(response_error(response).await);
        }
        let stream = TokioIo::new(hyper::upgrade::on(response).await?);
        Ok(UpgradedConnection { stream, driver: self._driver })
    }
}

impl Connection {
    fn post(&self, path: &str, kind: &'static str, body: Body) -> BollardResult<Request<Body>> {
        let mut request = Request::new(body);
        *request.method_mut() = Method::POST;
        let prefix = self.transport.prefix.get().map_or("", String::as_str);
        *request.uri_mut() = format!("{prefix}{path}").parse()?;
        request.headers_mut().insert(HOST, HeaderValue::from_static("docker"));
        request.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(kind));
        Ok(request)
    }

    /// Sends a GET request and returns the body as a stream.
    pub(super) async fn get(&self, path: &str) -> BollardResult<Incoming> {
        let empty = Empty::new().map_err(|never| match never {}).boxed_unsync();
        let mut request = self.post(path, "application/json", empty)?;
        *request.method_mut() = Method::GET;
        self.stream(request).await
    }

    /// Replaces bollard's call of this name: see [`InspectedImage`].
    pub(super) async fn inspect_image(&self, name: &str) -> BollardResult<ImageInspect> {
        let body = self.get(&format!("/images/{name}/json")).await?;
        let body = Limited::new(body, IMAGE_BYTES_MAX).collect().await.map_err(std::io::Error::other)?;
        Ok(serde_json::from_slice::<InspectedImage>(&body.to_bytes())?.0)
    }

    /// Posts a tar and returns the reply as a stream. bollard does not parse all messages of such
    /// replies.
    pub(super) async fn post_tar(&self, path: &str, tar: ContextBytes) -> BollardResult<Incoming> {
        let frames = tar.map_ok(Frame::data).map_err(|error| Box::new(error) as Box<_>);
        let request = self.post(path, "application/x-tar", StreamBody::new(frames).boxed_unsync())?;
        self.stream(request).await
    }

    async fn stream(&self, request: Request<Body>) -> BollardResult<Incoming> {
        let response = self.transport.exchange(request).await?;
        match response.status().is_success() {
            true => Ok(response.into_body()),
            false => Err(response_error(response).await),
        }
    }
}

/// The description of an image. For one that lacks blobs, the containerd store sends
/// `"RootFS":{}`, which bollard's type rejects.
pub(super) struct InspectedImage(pub(super) ImageInspect);

impl<'de> serde::Deserialize<'de> for InspectedImage {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let mut fields = serde_json::Map::deserialize(deserializer)?;
        fields.retain(|key, value| key != "RootFS" || value.get("Type").is_some());
        serde_json::from_value(fields.into()).map(Self).map_err(serde::de::Error::custom)
    }
}

/// A connection that carries raw bytes after an HTTP upgrade.
pub(super) struct UpgradedConnection {
    pub(super) stream: TokioIo<Upgraded>,
    pub(super) driver: Driver,
}

/// Reads an error reply and returns it as bollard's error type.
async fn response_error(response: Response<Incoming>) -> bollard::errors::Error {
    let status_code = response.status().as_u16();
    let body = Limited::new(response.into_body(), ERROR_BYTES_MAX).collect().await;
    let body = body.map(|body| body.to_bytes()).unwrap_or_default();
    let json = serde_json::from_slice::<serde_json::Value>(&body).unwrap_or_default();
    let message =
        json["message"].as_str().map_or_else(|| String::from_utf8_lossy(&body).into_owned(), str::to_owned);
    bollard::errors::Error::DockerResponseServerError { status_code, message }
}

/// The image builders that an engine offers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct BuilderSupport {
    /// The default of `docker build`.
    pub(super) default_builder: Builder,
    pub(super) has_buildkit: bool,
}

impl BuilderSupport {
    /// Docker has both builders on Linux, and names its default one since 18.09. Podman accepts the
    /// same requests but has neither builder.
    fn from_headers(headers: &HeaderMap) -> Self {
        let has = |name: &str, value: &str| headers.get(name).is_some_and(|found| found == value);
        let has_buildkit = !headers.contains_key("Libpod-API-Version") && !has("Ostype", "windows");
        let is_default = has_buildkit && has("Builder-Version", "2");
        Self { default_builder: if is_default { Builder::BuildKit } else { Builder::Classic }, has_buildkit }
    }
}

/// An engine's reply to a ping.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct PingReply {
    /// The newest API version that the engine supports; `None` if the reply does not tell.
    api: Option<Api>,
    /// Name and version of the engine.
    server: Option<HeaderValue>,
}

/// The last version reply, with the ping reply of the engine that sent it. A changed ping reply
/// means that another engine took over the socket, and invalidates the cache. The cache pays off
/// because a version reply takes ten times as long as a ping: the engine runs its helper programs
/// to get their versions.
#[derive(Debug, Clone, Default)]
pub(super) struct VersionCache(Arc<parking_lot::Mutex<Option<(PingReply, SystemVersion)>>>);

impl VersionCache {
    async fn get(&self, pinged: &PingReply, docker: &Docker) -> BollardResult<SystemVersion> {
        let is_same = |of: &PingReply| of == pinged && pinged.server.is_some();
        let cached = self.0.lock().as_ref().filter(|(of, _)| is_same(of)).map(|(_, version)| version.clone());
        if let Some(cached) = cached {
            return Ok(cached);
        }
        let version = docker.version().await?;
        *self.0.lock() = Some((pinged.clone(), version.clone()));
        Ok(version)
    }
}

/// Pings the engine. Returns a default reply if the answer is not that of an engine.
async fn ping(sender: &mut http1::SendRequest<Body>) -> hyper::Result<(PingReply, BuilderSupport)> {
    let mut request = Request::new(Empty::new().map_err(|never| match never {}).boxed_unsync());
    *request.uri_mut() = Uri::from_static("/_ping");
    request.headers_mut().insert(HOST, HeaderValue::from_static("docker"));
    let response = sender.send_request(request).await?;
    let is_success = response.status().is_success();
    let api = response.headers().get("Api-Version").and_then(|api| api.to_str().ok()).and_then(parse_api);
    let builders = BuilderSupport::from_headers(response.headers());
    let pinged = PingReply { api, server: response.headers().get(SERVER).cloned() };
    // The body must be read to its end before the next request. An engine answers with one word, so
    // a longer body is not from an engine.
    let read = Limited::new(response.into_body(), PING_BYTES_MAX).collect().await;
    Ok((if read.is_ok() && is_success { pinged } else { PingReply::default() }, builders))
}

/// Picks the newest API version that both the engine and bollard support.
fn negotiate_api(endpoint: &str, version: &SystemVersion) -> Result<Api, EngineError> {
    let engine = version.version.clone().unwrap_or_else(|| "of unknown version".to_owned());
    let newest = version.api_version.as_deref().and_then(parse_api);
    let Some(newest) = newest.filter(|newest| *newest >= OLDEST_API) else {
        return Err(EngineError::TooOld { endpoint: endpoint.to_owned(), version: engine });
    };
    let oldest = version.min_api_version.as_deref().and_then(parse_api).unwrap_or(OLDEST_API);
    if oldest > NEWEST_API {
        let detail = format!(
            "engine {engine} supports API {}.{} and later, but this longshore only up to {}.{}; upgrade longshore",
            oldest.0, oldest.1, NEWEST_API.0, NEWEST_API.1
        );
        return Err(EngineError::Refused { detail });
    }
    Ok(newest.min(NEWEST_API))
}

fn parse_api(text: &str) -> Option<Api> {
    let (major, minor) = text.split_once('.')?;
    Some((major.parse().ok()?, minor.parse().ok()?))
}

#[cfg(test)]
mod tests {
    use hyper::header::HeaderName;

    use super::*;

    fn version_reply(api: Option<&str>, min: Option<&str>) -> SystemVersion {
        SystemVersion {
            version: Some("x".to_owned()),
            api_version: api.map(str::to_owned),
            min_api_version: min.map(str::to_owned),
            ..SystemVersion::default()
        }
    }

    #[test]
    fn newest_common_api_is_negotiated() {
        let newest = format!("{}.{}", NEWEST_API.0, NEWEST_API.1);
        for (api, min, expected) in [
            ("1.41", Some("1.12"), "1.41"),
            ("1.44", Some("1.24"), "1.44"),
            ("1.44", None, "1.44"),
            // Engine 29 supports nothing older than 1.44.
            ("1.52", Some("1.44"), "1.52"),
            ("1.999", Some("1.44"), newest.as_str()),
            ("2.0", Some("1.44"), newest.as_str()),
        ] {
            let (major, minor) = negotiate_api("/x", &version_reply(Some(api), min)).unwrap();
            assert_eq!(format!("{major}.{minor}"), expected, "{api} {min:?}");
        }
    }

    /// Headers of pings, from moby's `daemon/server/router/system/system_routes.go` and Podman's
    /// `pkg/api/handlers/compat/ping.go`.
    #[test]
    fn default_builder_is_read_from_ping_headers() {
        let builders = |headers: &[(&'static str, &'static str)]| {
            let headers = headers
                .iter()
                .map(|(name, value)| (name.parse::<HeaderName>().unwrap(), HeaderValue::from_static(value)));
            let BuilderSupport { default_builder, has_buildkit } =
                BuilderSupport::from_headers(&headers.collect());
            (default_builder, has_buildkit)
        };
        assert_eq!(builders(&[("Ostype", "linux")]), (Builder::Classic, true), "Engine 20.10");
        assert_eq!(builders(&[("Builder-Version", "2"), ("Ostype", "linux")]), (Builder::BuildKit, true));
        let podman = [("Libpod-API-Version", "4.3.1"), ("Builder-Version", ""), ("Ostype", "linux")];
        assert_eq!(builders(&podman), (Builder::Classic, false));
    }

    #[test]
    fn engines_without_common_api_are_refused() {
        for api in [Some("1.40"), Some("1.12"), Some("0.99"), Some("junk"), Some("1"), None] {
            let refused = negotiate_api("/x", &version_reply(api, Some("1.12")));
            assert!(matches!(refused, Err(EngineError::TooOld { .. })), "{api:?}");
        }
        let refused = negotiate_api("/x", &version_reply(Some("3.1"), Some("3.0"))).unwrap_err();
        assert!(refused.to_string().contains("upgrade longshore"), "{refused}");
    }
}
