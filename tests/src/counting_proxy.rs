//! An HTTP proxy on a unix socket in front of an engine. It counts pulls, logs requests, and can
//! hold pulls, slow them down, or cut all connections.
//!
//! It forwards requests unchanged, each over a new connection to the engine. If the client
//! disconnects, the proxy closes that connection, so the engine sees the same as without a proxy.
//! It forwards upgraded connections (`exec`) byte by byte.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use http_body_util::{BodyExt, StreamBody, combinators::UnsyncBoxBody};
use hyper::body::{Frame, Incoming};
use hyper::service::service_fn;
use hyper::{Method, Request, Response, StatusCode, Uri};
use hyper_util::rt::TokioIo;
use longshore_model::image::ImageReference;
use parking_lot::Mutex;
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::Notify;
use tokio::task::JoinSet;

use crate::acceptor::Acceptor;

/// Maximum number of logged requests. Later pulls are counted but not logged.
const LOG_MAX: usize = 10_000;

type Body = UnsyncBoxBody<Bytes, hyper::Error>;
type BoxError = Box<dyn std::error::Error + Send + Sync>;

/// Counts of pulls of one image. A pull is active from its request until the reply ends or the
/// client disconnects.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct PullCounts {
    pub started: u64,
    pub active: u64,
    pub max_concurrent: u64,
    /// Pulls whose reply was complete, whether it reported success or failure.
    pub completed: u64,
    /// Pulls that ended early: the client disconnected, the proxy cut the connection, or the engine
    /// died.
    pub aborted: u64,
}

/// A logged request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LoggedRequest {
    pub method: Method,
    /// Path and query.
    pub target: String,
    /// The image, if the request was a pull.
    pub image: Option<ImageReference>,
    /// Time until the header of the engine's reply arrived; `None` if it has not.
    pub response_time: Option<Duration>,
}

/// The proxy. Dropping it closes the socket and all connections.
#[derive(Debug)]
pub struct CountingProxy {
    socket: PathBuf,
    shared: Arc<Shared>,
    acceptor: Acceptor,
}

#[derive(Debug)]
struct Shared {
    engine: PathBuf,
    state: Mutex<State>,
    released: Notify,
}

#[derive(Debug, Default)]
struct State {
    pulls: BTreeMap<ImageReference, PullCounts>,
    log: Vec<LoggedRequest>,
    held: bool,
    /// A part of the path of the next request to drop.
    to_drop: Option<&'static str>,
    delay: Duration,
}

impl CountingProxy {
    /// Listens on `socket`, replacing an existing file, and forwards to the engine's socket
    /// `engine`.
    pub fn start(socket: impl Into<PathBuf>, engine: impl Into<PathBuf>) -> std::io::Result<Self> {
        let socket = socket.into();
        match std::fs::remove_file(&socket) {
            Err(error) if error.kind() != std::io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }
        let listener = UnixListener::bind(&socket)?;
        let shared =
            Arc::new(Shared { engine: engine.into(), state: Mutex::default(), released: Notify::new() });
        let of_task = shared.clone();
        let acceptor = Acceptor::start(move |cx| {
            listener.poll_accept(cx).map_ok(|(client, _)| serve(client, of_task.clone()))
        });
        Ok(Self { socket, shared, acceptor })
    }

    /// The socket for clients.
    pub fn socket(&self) -> &Path {
        &self.socket
    }

    pub fn pulls(&self, image: &ImageReference) -> PullCounts {
        self.shared.state.lock().pulls.get(image).copied().unwrap_or_default()
    }

    /// The pulls of all images, by tag or by digest. `max_concurrent` is an upper bound.
    pub fn total_pulls(&self) -> PullCounts {
        self.all_pulls().values().fold(PullCounts::default(), |sum, one| PullCounts {
            started: sum.started + one.started,
            active: sum.active + one.active,
            max_concurrent: sum.max_concurrent + one.max_concurrent,
            completed: sum.completed + one.completed,
            aborted: sum.aborted + one.aborted,
        })
    }

    pub fn all_pulls(&self) -> BTreeMap<ImageReference, PullCounts> {
        self.shared.state.lock().pulls.clone()
    }

    /// All logged requests, oldest first.
    pub fn log(&self) -> Vec<LoggedRequest> {
        self.shared.state.lock().log.clone()
    }

    /// Holds new pulls back from the engine. They count as active.
    pub fn hold_pulls(&self) {
        self.shared.state.lock().held = true;
    }

    pub fn release_pulls(&self) {
        self.shared.state.lock().held = false;
        self.shared.released.notify_waiters();
    }

    /// Delays each frame of a pull's reply by `delay`.
    pub fn slow_down(&self, delay: Duration) {
        self.shared.state.lock().delay = delay;
    }

    /// Closes the connection of the next request whose path contains `text`, without forwarding it.
    pub fn drop_next(&self, text: &'static str) {
        self.shared.state.lock().to_drop = Some(text);
    }

    /// Closes all open connections, as if the engine had crashed and restarted at once.
    pub async fn cut(&self) {
        self.acceptor.cut().await;
    }
}

impl Drop for CountingProxy {
    fn drop(&mut self) {
        let _ = std::fs::remove_file(&self.socket);
    }
}

async fn serve(client: UnixStream, shared: Arc<Shared>) {
    let service = service_fn(move |request| forward(request, shared.clone()));
    // An error means that the client or the engine has closed the connection. The other side sees
    // that itself.
    let _ = hyper::server::conn::http1::Builder::new()
        .serve_connection(TokioIo::new(client), service)
        .with_upgrades()
        .await;
}

async fn forward(mut request: Request<Incoming>, shared: Arc<Shared>) -> Result<Response<Body>, BoxError> {
    let image = pulled_image(&request);
    let (received, index) = (Instant::now(), shared.log(&request, image.clone()));
    let dropped = shared.state.lock().to_drop.take_if(|text| request.uri().path().contains(*text));
    if dropped.is_some() {
        return Err("the test drops this request".into());
    }
    let pull = image.map(|image| ActivePull::start(shared.clone(), image));
    if pull.is_some() {
        shared.admit_pull().await;
    }

    let engine = UnixStream::connect(&shared.engine).await?;
    let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(engine)).await?;
    let mut driver = JoinSet::new();
    driver.spawn(async move {
        let _ = connection.with_upgrades().await;
    });
    let client_upgrade = hyper::upgrade::on(&mut request);
    let mut response = sender.send_request(request).await?;
    if let Some(index) = index {
        shared.state.lock().log[index].response_time = Some(received.elapsed());
    }
    if response.status() == StatusCode::SWITCHING_PROTOCOLS {
        let engine_upgrade = hyper::upgrade::on(&mut response);
        // Ends when either side closes its connection.
        tokio::spawn(async move {
            let _driver = driver;
            let (Ok(client), Ok(engine)) = tokio::join!(biased; client_upgrade, engine_upgrade) else {
                return;
            };
            let _ = tokio::io::copy_bidirectional(&mut TokioIo::new(client), &mut TokioIo::new(engine)).await;
        });
        return Ok(response.map(|body| body.boxed_unsync()));
    }

    // The body owns the driver, so if the client disconnects, the connection to the engine closes
    // too.
    let (parts, body) = response.into_parts();
    let delay = if pull.is_some() { shared.state.lock().delay } else { Duration::ZERO };
    let exchange = Exchange { body, pull, delay, _driver: driver, _sender: sender };
    let frames = futures_util::stream::unfold(exchange, Exchange::next);
    Ok(Response::from_parts(parts, StreamBody::new(frames).boxed_unsync()))
}

/// A reply that is being forwarded to the client.
struct Exchange {
    body: Incoming,
    pull: Option<ActivePull>,
    delay: Duration,
    _driver: JoinSet<()>,
    _sender: hyper::client::conn::http1::SendRequest<Incoming>,
}

impl Exchange {
    async fn next(mut self) -> Option<(Result<Frame<Bytes>, hyper::Error>, Self)> {
        let frame = self.body.frame().await;
        match (frame, &mut self.pull) {
            (None, pull) => {
                if let Some(pull) = pull {
                    pull.completed = true;
                }
                None
            }
            (Some(frame), _) => {
                if !self.delay.is_zero() {
                    tokio::time::sleep(self.delay).await;
                }
                Some((frame, self))
            }
        }
    }
}

/// Counts one active pull.
struct ActivePull {
    shared: Arc<Shared>,
    image: ImageReference,
    completed: bool,
}

impl ActivePull {
    fn start(shared: Arc<Shared>, image: ImageReference) -> Self {
        {
            let mut state = shared.state.lock();
            let counts = state.pulls.entry(image.clone()).or_default();
            counts.started += 1;
            counts.active += 1;
            counts.max_concurrent = counts.max_concurrent.max(counts.active);
        }
        Self { shared, image, completed: false }
    }
}

impl Drop for ActivePull {
    fn drop(&mut self) {
        let mut state = self.shared.state.lock();
        let counts = state.pulls.entry(self.image.clone()).or_default();
        counts.active -= 1;
        if self.completed {
            counts.completed += 1;
        } else {
            counts.aborted += 1;
        }
    }
}

impl Shared {
    /// Logs a request and returns its index in the log, or `None` if the log is full.
    fn log(&self, request: &Request<Incoming>, image: Option<ImageReference>) -> Option<usize> {
        let mut state = self.state.lock();
        let index = state.log.len();
        if index >= LOG_MAX {
            return None;
        }
        let target = request.uri().path_and_query().map_or("", |target| target.as_str()).to_owned();
        state.log.push(LoggedRequest {
            method: request.method().clone(),
            target,
            image,
            response_time: None,
        });
        Some(index)
    }

    async fn admit_pull(&self) {
        loop {
            let mut released = std::pin::pin!(self.released.notified());
            // Registers before checking `held`, or it could miss a release between the two.
            released.as_mut().enable();
            if !self.state.lock().held {
                return;
            }
            released.await;
        }
    }
}

/// The image that a request pulls. A pull is `POST [/vX.Y]/images/create?fromImage=...&tag=...`.
fn pulled_image<B>(request: &Request<B>) -> Option<ImageReference> {
    if request.method() != Method::POST || !request.uri().path().ends_with("/images/create") {
        return None;
    }
    let name = parameter(request.uri(), "fromImage")?;
    let text = match parameter(request.uri(), "tag") {
        Some(digest) if digest.contains(':') => format!("{name}@{digest}"),
        Some(tag) => format!("{name}:{tag}"),
        None => name,
    };
    text.parse().ok()
}

fn parameter(uri: &Uri, wanted: &str) -> Option<String> {
    let pairs = uri.query()?.split('&');
    let (_, value) = pairs.filter_map(|pair| pair.split_once('=')).find(|(name, _)| *name == wanted)?;
    percent_decoded(value)
}

fn percent_decoded(text: &str) -> Option<String> {
    let mut bytes = Vec::with_capacity(text.len());
    let mut rest = text.bytes();
    while let Some(byte) = rest.next() {
        if byte == b'%' {
            let digits = [rest.next()?, rest.next()?];
            bytes.push(u8::from_str_radix(std::str::from_utf8(&digits).ok()?, 16).ok()?);
        } else {
            bytes.push(byte);
        }
    }
    String::from_utf8(bytes).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pulled(method: Method, target: &str) -> Option<String> {
        let request = Request::builder().method(method).uri(target).body(()).unwrap();
        pulled_image(&request).map(|image| image.to_string())
    }

    #[test]
    fn only_pulls_are_recognised_as_pulls() {
        let target = "/v1.41/images/create?fromImage=127.0.0.1%3A5000%2Fa%2Fb&tag=1.0";
        assert_eq!(pulled(Method::POST, target).as_deref(), Some("127.0.0.1:5000/a/b:1.0"));
        let target = "/images/create?tag=latest&fromImage=nginx&platform=";
        assert_eq!(pulled(Method::POST, target).as_deref(), Some("docker.io/library/nginx:latest"));
        let digest = format!("sha256:{}", "0".repeat(64));
        let target = format!("/images/create?fromImage=nginx&tag=sha256%3a{}", "0".repeat(64));
        assert_eq!(pulled(Method::POST, &target), Some(format!("docker.io/library/nginx@{digest}")));
        for (method, target) in [
            (Method::GET, "/images/create?fromImage=nginx"),
            (Method::POST, "/images/create?fromSrc=-"),
            (Method::POST, "/images/create"),
            (Method::POST, "/images/create?fromImage=%zz"),
            (Method::POST, "/containers/create?fromImage=nginx"),
        ] {
            assert_eq!(pulled(method.clone(), target), None, "{method} {target}");
        }
    }
}
