//! Tests of the server, with the real client and with raw requests, over memory, unix sockets and
//! TCP.

mod access;
mod admission;
mod contexts;
mod hostile;
mod ring_and_keys;

use std::future::poll_fn;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use longshore_core::Runtime;
use longshore_core::runtime::JoinHandle;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio_util::sync::CancellationToken;

use crate::client::{Client, ClientError, Target};
use crate::config::ApiLimits;
use crate::fake::{FakeFleet, FakeGate, operation};
use crate::limits::HEAD_MAX_BYTES;
use crate::listener::{
    Accepted, BoxFuture, Listener, MemoryDialer, MemoryListener, TcpApiListener, UnixApiListener,
    memory_listener,
};
use crate::server::{Access, serve};
use crate::types::*;

/// Time limit for each step. A test that hangs fails after it.
const PATIENCE: Duration = Duration::from_secs(20);

struct Api {
    fleet: Arc<FakeFleet>,
    dialer: MemoryDialer,
    shutdown: CancellationToken,
    served: JoinHandle<()>,
}

const READ_ONLY: Access = Access::ReadOnly { bound: IpAddr::V4(Ipv4Addr::LOCALHOST) };

fn start(fleet: Arc<FakeFleet>, access: Access, limits: ApiLimits) -> Api {
    let (listener, dialer) = memory_listener();
    let shutdown = CancellationToken::new();
    let served = spawn(Box::new(listener), fleet.clone(), access, limits, &shutdown);
    Api { fleet, dialer, shutdown, served }
}

fn spawn(
    listener: Box<dyn Listener>,
    fleet: Arc<FakeFleet>,
    access: Access,
    limits: ApiLimits,
    shutdown: &CancellationToken,
) -> JoinHandle<()> {
    Runtime::spawn(serve(listener, FakeGate::open(fleet.clone()), fleet, access, limits, shutdown.clone()))
}

impl Api {
    fn full() -> Self {
        start(FakeFleet::new(), Access::Full, ApiLimits::default())
    }

    fn client(&self) -> Client {
        Client::new(Target::Memory(self.dialer.clone()))
    }

    /// Sends raw bytes, and returns everything that the server sends until it closes the
    /// connection.
    async fn raw(&self, request: impl AsRef<[u8]>) -> String {
        let mut stream = self.dialer.dial().unwrap();
        // The server may reply and close before it has read everything.
        let _ = stream.write_all(request.as_ref()).await;
        let mut reply = Vec::new();
        let _ = within(stream.read_to_end(&mut reply)).await;
        String::from_utf8(reply).unwrap()
    }

    async fn request(&self, method: &str, path: &str, headers: &str, body: &str) -> (u16, String, String) {
        let length = body.len();
        let head = format!("{method} {path} HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n{headers}");
        let reply = self.raw(format!("{head}content-length: {length}\r\n\r\n{body}")).await;
        let (head, body) = reply.split_once("\r\n\r\n").unwrap_or_else(|| panic!("no head in {reply:?}"));
        let status = head.split(' ').nth(1).unwrap().parse().unwrap();
        (status, head.to_owned(), body.to_owned())
    }

    /// As `request`, but the reply must be an error.
    async fn refused(&self, method: &str, path: &str, headers: &str, body: &str) -> (u16, ApiError) {
        let (status, head, body) = self.request(method, path, headers, body).await;
        assert!(head.contains("x-request-id: "), "{head}");
        let error = serde_json::from_str(&body).unwrap_or_else(|e| panic!("{status} {body:?}: {e}"));
        (status, error)
    }
}

async fn within<F: Future>(future: F) -> F::Output {
    super::timer::within(PATIENCE, future).await.expect("the step ends in time")
}

/// Waits until `condition` holds, and lets other tasks run meanwhile.
async fn until(mut condition: impl FnMut() -> bool + Send) {
    within(poll_fn(move |cx| {
        if condition() {
            return Poll::Ready(());
        }
        cx.waker().wake_by_ref();
        Poll::Pending
    }))
    .await;
}

const JSON: &str = "content-type: application/json\r\n";

fn api_error(error: ClientError) -> ApiError {
    match error {
        ClientError::Api { error, .. } => error,
        other => panic!("not an error reply of the node: {other}"),
    }
}

#[tokio::test]
async fn every_call_works_over_memory() {
    let api = Api::full();
    check_all_calls(&api.client()).await;
}

#[tokio::test]
async fn every_call_works_over_a_unix_socket() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("longshore.sock");
    let listener = UnixApiListener::bind(&path).unwrap();
    let shutdown = CancellationToken::new();
    let served = spawn(Box::new(listener), FakeFleet::new(), Access::Full, ApiLimits::default(), &shutdown);
    check_all_calls(&Client::new(Target::Unix(path.clone()))).await;
    shutdown.cancel();
    within(served).await.unwrap();
    assert!(!path.exists());
    let error = Client::new(Target::Unix(path)).status().await.unwrap_err();
    assert!(matches!(error, ClientError::NotRunning { .. }), "{error}");
}

async fn check_all_calls(client: &Client) {
    assert_eq!(client.status().await.unwrap().term, 3);
    let health = client.ready().await.unwrap();
    assert_eq!((health.ready, health.reasons.len()), (false, 1));
    assert_eq!(client.list_nodes().await.unwrap().nodes.len(), 3);
    assert_eq!(client.inspect_node("beta").await.unwrap().id, "n2");
    let error = api_error(client.inspect_node("a/../b?").await.unwrap_err());
    assert_eq!((error.code, error.message.as_str()), (ErrorCode::NotFound, "there is no node a/../b?"));
    let update = NodeUpdate { label_add: [("disk".into(), "ssd".into())].into(), ..NodeUpdate::default() };
    assert_eq!(client.update_node("beta", &update).await.unwrap().labels["disk"], "ssd");
    let update = NodeUpdate {
        availability: Some(NodeAvailability::Draining),
        message: Some("new disk".into()),
        weight: Some(7),
        reset: vec![NodeSetting::Zone],
        ..NodeUpdate::default()
    };
    let beta = client.update_node("beta", &update).await.unwrap();
    assert_eq!((beta.weight, beta.announced.weight, beta.zone.as_deref()), (7, 1024, Some("east")));
    assert_eq!(beta.availability.state, NodeAvailability::Draining);
    assert_eq!(beta.availability.message.as_deref(), Some("new disk"));
    let work = client.node_work("beta").await.unwrap();
    assert_eq!((work.open, work.availability), (0, NodeAvailability::Draining));
    assert_eq!(client.node_removal("beta").await.unwrap().loss.groups, ["g1", "g5"]);
    let removed = client.remove_node("gamma", RemoveQuery { force: true }).await.unwrap();
    assert_eq!((removed.node.state, removed.loss.parts), (NodeState::Left, Some(0)));
    let created = client.create_token(&TokenCreate { ttl_ms: Some(5), uses: None }).await.unwrap();
    assert_eq!((created.token.as_str(), created.info.expires_in_ms), ("LSJ1-secret", 5));
    assert_eq!(client.list_tokens().await.unwrap().len(), 1);
    assert_eq!(client.revoke_token("t1").await.unwrap().state, TokenState::Revoked);
    let first = client.submit_operation(&pull(), Some("key")).await.unwrap();
    let again = client.submit_operation(&pull(), Some("key")).await.unwrap();
    let other = client.submit_operation(&pull(), None).await.unwrap();
    assert_eq!((first.id.as_str(), again.id.as_str(), other.id.as_str()), ("op1", "op1", "op2"));
    let query = OperationQuery { limit: Some(1), active: true, ..OperationQuery::default() };
    assert_eq!(client.list_operations(&query).await.unwrap()[0].id, "op2");
    assert_eq!(client.list_operations(&OperationQuery::default()).await.unwrap().len(), 2);
    assert_eq!(client.inspect_operation("op1").await.unwrap().id, "op1");
    assert_eq!(client.leave(LeaveQuery::default()).await.unwrap().new_leader.as_deref(), Some("beta"));
}

fn pull() -> OperationRequest {
    OperationRequest {
        on: vec!["alpha".into()],
        ..OperationRequest::new(Action::Pull { images: vec!["nginx:1.27".into()] }, Strategy::Replicated)
    }
}

#[tokio::test]
async fn tcp_serves_only_reads() {
    let listener = TcpApiListener::bind((Ipv4Addr::LOCALHOST, 0).into()).await.unwrap();
    let address = listener.local_addr();
    let taken = TcpApiListener::bind(address).await.unwrap_err();
    assert!(taken.to_string().contains(&format!("port {}", address.port())), "{taken}");
    assert!(taken.to_string().contains("--api"), "{taken}");
    let access = Access::ReadOnly { bound: address.ip() };
    let shutdown = CancellationToken::new();
    let fleet = FakeFleet::new();
    let served = spawn(Box::new(listener), fleet.clone(), access, ApiLimits::default(), &shutdown);
    let client = Client::new(Target::Tcp(address.to_string()));
    assert_eq!(client.status().await.unwrap().node_id, "n1");
    let error = api_error(client.leave(LeaveQuery::default()).await.unwrap_err());
    assert_eq!(error.code, ErrorCode::Denied);
    assert!(error.hint.unwrap().contains("unix socket"));
    assert!(!fleet.calls().contains(&"leave".to_owned()));
    shutdown.cancel();
    within(served).await.unwrap();
}

fn routes() -> impl Iterator<Item = (&'static str, &'static str)> {
    crate::endpoints::all().map(|it| (it.method.as_str(), it.path))
}

#[tokio::test]
async fn read_only_listener_refuses_changes_and_foreign_host_names() {
    let api = start(FakeFleet::new(), READ_ONLY, ApiLimits::default());
    for (method, path) in routes().filter(|(method, _)| *method != "GET") {
        let (status, error) = api.refused(method, path, JSON, "{}").await;
        assert_eq!((status, error.code), (403, ErrorCode::Denied), "{method} {path}");
    }
    assert_eq!(api.fleet.calls(), Vec::<String>::new());
    for host in ["host: evil.example\r\n", "host: 127.0.0.1.evil.example\r\n", ""] {
        let reply = api.raw(format!("GET /v1/status HTTP/1.1\r\n{host}connection: close\r\n\r\n")).await;
        assert!(reply.starts_with("HTTP/1.1 403"), "{reply}");
    }
    let reply = api.raw("GET /v1/status HTTP/1.1\r\nhost: 127.0.0.1:7400\r\nconnection: close\r\n\r\n").await;
    assert!(reply.starts_with("HTTP/1.1 200"), "{reply}");
}

#[tokio::test]
async fn errors_name_the_mistake_in_a_request() {
    let api = Api::full();
    let cases: &[(&str, &str, &str, &str, u16, ErrorCode, &str)] = &[
        ("GET", "/v1/nothing", "", "", 404, ErrorCode::NotFound, "there is no /v1/nothing"),
        ("PUT", "/v1/status", "", "", 405, ErrorCode::Invalid, "PUT is not allowed on /v1/status"),
        ("POST", "/v1/tokens", "", "{}", 415, ErrorCode::Invalid, "must be JSON"),
        ("POST", "/v1/tokens", "content-type: text/plain\r\n", "{}", 415, ErrorCode::Invalid, "must be JSON"),
        ("POST", "/v1/tokens", JSON, "{", 400, ErrorCode::Invalid, "not valid JSON: EOF"),
        ("POST", "/v1/tokens", JSON, "{\"usez\": 1}", 400, ErrorCode::Invalid, "unknown field `usez`"),
        (
            "POST",
            "/v1/tokens",
            JSON,
            "{\"uses\": -1}",
            400,
            ErrorCode::Invalid,
            "invalid value: integer `-1`",
        ),
        (
            "PATCH",
            "/v1/nodes/alpha",
            JSON,
            "{\"label\": {}}",
            400,
            ErrorCode::Invalid,
            "unknown field `label`",
        ),
        (
            "POST",
            "/v1/operations",
            JSON,
            "{\"action\": {\"kind\": \"fly\"}}",
            400,
            ErrorCode::Invalid,
            "unknown variant `fly`",
        ),
        (
            "POST",
            "/v1/operations",
            JSON,
            "{\"action\": {\"kind\": \"pull\", \"images\": []}, \"strategy\": \"local\", \"node\": 1}",
            400,
            ErrorCode::Invalid,
            "unknown field `node`",
        ),
        (
            "PATCH",
            "/v1/nodes/alpha",
            JSON,
            "{\"label_add\": {\"\": \"x\"}}",
            400,
            ErrorCode::Invalid,
            "is not a valid label key",
        ),
        ("PATCH", "/v1/nodes/alpha", JSON, "{\"zone\": \"\"}", 400, ErrorCode::Invalid, "is not a zone"),
        (
            "PATCH",
            "/v1/nodes/alpha",
            JSON,
            "{\"region\": \"a b\"}",
            400,
            ErrorCode::Invalid,
            "is not a region",
        ),
        (
            "PATCH",
            "/v1/nodes/alpha",
            JSON,
            "{\"weight\": 1, \"reset\": [\"weight\"]}",
            400,
            ErrorCode::Invalid,
            "the weight cannot be both set and reset",
        ),
        (
            "PATCH",
            "/v1/nodes/alpha",
            JSON,
            "{\"message\": \"why\"}",
            400,
            ErrorCode::Invalid,
            "a message requires an availability",
        ),
        (
            "PATCH",
            "/v1/nodes/alpha",
            JSON,
            "{\"availability\": \"gone\"}",
            400,
            ErrorCode::Invalid,
            "unknown variant `gone`",
        ),
        ("GET", "/v1/operations?limt=1", "", "", 400, ErrorCode::Invalid, "unknown field `limt`"),
        ("GET", "/v1/operations?limit=x", "", "", 400, ErrorCode::Invalid, "limit"),
        ("GET", "/v1/nodes/%ff", "", "", 400, ErrorCode::Invalid, "the path is invalid"),
        ("GET", "/v1/nodes/nobody", "", "", 404, ErrorCode::NotFound, "there is no node nobody"),
    ];
    for (method, path, headers, body, status, code, message) in cases {
        let (got, error) = api.refused(method, path, headers, body).await;
        assert_eq!((got, error.code), (*status, *code), "{method} {path} {body}: {error:?}");
        assert!(error.message.contains(message), "{method} {path} {body}: {error:?}");
    }
    let (_, head, _) = api.request("PUT", "/v1/status", "", "").await;
    assert!(head.to_lowercase().contains("allow: get,head"), "{head}");
    let long = format!("idempotency-key: {}\r\n{JSON}", "k".repeat(129));
    let body = serde_json::to_string(&pull()).unwrap();
    let (status, error) = api.refused("POST", "/v1/operations", &long, &body).await;
    assert_eq!(status, 400);
    assert!(error.message.contains("Idempotency-Key"), "{error:?}");
}

#[tokio::test]
async fn request_id_is_kept_if_valid_else_replaced() {
    let api = Api::full();
    let id = |head: &str| {
        let line = head.lines().find_map(|line| line.strip_prefix("x-request-id: "));
        line.unwrap_or_else(|| panic!("no request id in {head}")).to_owned()
    };
    let (_, head, _) = api.request("GET", "/livez", "x-request-id: from-me_1.2\r\n", "").await;
    assert_eq!(id(&head), "from-me_1.2");
    for given in ["", "x-request-id: a b\r\n", "x-request-id: \r\n"] {
        let (_, head, _) = api.request("GET", "/livez", given, "").await;
        assert_eq!(id(&head).len(), 16, "{head}");
    }
    let (_, head, _) =
        api.request("GET", "/livez", &format!("x-request-id: {}\r\n", "x".repeat(65)), "").await;
    assert_eq!(id(&head).len(), 16, "{head}");
}

#[tokio::test]
async fn health_checks_reply_with_their_status() {
    let api = Api::full();
    let (status, _, body) = api.request("GET", "/livez", "", "").await;
    assert_eq!(status, 200, "{body}");
    let (status, _, body) = api.request("GET", "/readyz", "", "").await;
    assert_eq!(status, 503, "{body}");
    assert!(body.contains("there is no leader"), "{body}");
    let (status, _, body) = api.request("GET", "/v1/openapi.json", "", "").await;
    assert_eq!(status, 200);
    assert!(body.contains("\"openapi\""));
}

#[tokio::test]
async fn oversized_bodies_are_refused() {
    let limits = ApiLimits { body_max_bytes: 100, ..ApiLimits::default() };
    let api = start(FakeFleet::new(), Access::Full, limits);
    let (status, error) = api.refused("POST", "/v1/tokens", JSON, &" ".repeat(101)).await;
    assert_eq!((status, error.code), (413, ErrorCode::TooLarge));
    let chunk = format!("64\r\n{}\r\n", " ".repeat(100));
    let head = "POST /v1/tokens HTTP/1.1\r\nhost: x\r\nconnection: close\r\ntransfer-encoding: chunked\r\n";
    let reply = api.raw(format!("{head}{JSON}\r\n{chunk}{chunk}0\r\n\r\n")).await;
    assert!(reply.starts_with("HTTP/1.1 413"), "{reply}");
    let (status, _, _) = api.request("POST", "/v1/tokens", JSON, &format!("{:100}", "{}")).await;
    assert_eq!(status, 201);
}

#[tokio::test]
async fn invalid_and_oversized_headers_end_the_connection() {
    let api = Api::full();
    let reply = api.raw(b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03 not http\r\n\r\n".as_slice()).await;
    assert!(reply.starts_with("HTTP/1.1 400"), "{reply}");
    let head = format!("GET /livez HTTP/1.1\r\nhost: x\r\nx: {}\r\n\r\n", "y".repeat(2 * HEAD_MAX_BYTES));
    let reply = api.raw(head).await;
    assert!(reply.starts_with("HTTP/1.1 431"), "{reply}");
    let many: String = (0..200).map(|i| format!("h{i}: x\r\n")).collect();
    let reply = api.raw(format!("GET /livez HTTP/1.1\r\nhost: x\r\n{many}\r\n")).await;
    assert!(reply.starts_with("HTTP/1.1 431"), "{reply}");
    assert_eq!(api.client().status().await.unwrap().node_id, "n1");
}

#[tokio::test(start_paused = true)]
async fn slow_headers_and_bodies_time_out() {
    let api = Api::full();
    let mut stream = api.dialer.dial().unwrap();
    stream.write_all(b"GET /livez HTTP/1.1\r\nhost:").await.unwrap();
    let mut reply = Vec::new();
    within(stream.read_to_end(&mut reply)).await.unwrap();
    assert!(!String::from_utf8_lossy(&reply).contains("200"), "{reply:?}");
    let mut stream = api.dialer.dial().unwrap();
    let head = format!("POST /v1/tokens HTTP/1.1\r\nhost: x\r\n{JSON}content-length: 2\r\n\r\n{{");
    stream.write_all(head.as_bytes()).await.unwrap();
    let mut reply = Vec::new();
    within(stream.read_to_end(&mut reply)).await.unwrap();
    let reply = String::from_utf8(reply).unwrap();
    assert!(reply.contains("the body did not arrive within 10 s"), "{reply}");
}

#[tokio::test]
async fn requests_above_the_limit_are_refused_but_health_checks_are_answered() {
    let limits = ApiLimits { requests_max: 2, ..ApiLimits::default() };
    let api = start(FakeFleet::gated(), Access::Full, limits);
    let waiting: Vec<_> = (0..2)
        .map(|_| {
            let client = api.client();
            Runtime::spawn(async move { client.status().await })
        })
        .collect();
    until(|| api.fleet.calls().len() == 2).await;
    let error = api_error(api.client().status().await.unwrap_err());
    assert_eq!(error.code, ErrorCode::Busy);
    let client = api.client();
    let health = Runtime::spawn(async move { client.ready().await });
    until(|| api.fleet.calls().contains(&"health".to_owned())).await;
    api.fleet.gate.close();
    within(health).await.unwrap().unwrap();
    for call in waiting {
        within(call).await.unwrap().unwrap();
    }
    api.client().status().await.unwrap();
}

#[tokio::test]
async fn connections_above_the_limit_are_refused() {
    let limits = ApiLimits { connections_max: 2, ..ApiLimits::default() };
    let api = start(FakeFleet::new(), Access::Full, limits);
    let mut held = Vec::new();
    for _ in 0..2 {
        let mut stream = api.dialer.dial().unwrap();
        stream.write_all(b"GET /livez HTTP/1.1\r\nhost: x\r\n\r\n").await.unwrap();
        let mut byte = [0];
        within(stream.read_exact(&mut byte)).await.unwrap();
        held.push(stream);
    }
    let error = api_error(api.client().status().await.unwrap_err());
    assert_eq!(error.code, ErrorCode::Busy);
    held.clear();
    // The server notices the closed connections a moment later.
    let mut status = api.client().status().await;
    while status.is_err() {
        status = api.client().status().await;
    }
}

#[tokio::test]
async fn panic_in_a_handler_is_an_internal_error() {
    let api = Api::full();
    api.fleet.panic_in("status");
    api.fleet.panic_in("create_token");
    let (status, error) = api.refused("GET", "/v1/status", "", "").await;
    assert_eq!((status, error.code), (500, ErrorCode::Internal));
    let (status, error) = api.refused("POST", "/v1/tokens", JSON, "{}").await;
    assert_eq!((status, error.code), (500, ErrorCode::Internal));
}

#[tokio::test]
async fn change_completes_after_its_client_disconnects() {
    let api = start(FakeFleet::gated(), Access::Full, ApiLimits::default());
    let client = api.client();
    let request = TokenCreate { ttl_ms: None, uses: None };
    tokio::select! {
        biased;
        created = client.create_token(&request) => panic!("the gate has no permits: {created:?}"),
        () = until(|| api.fleet.calls().len() == 1) => {}
    }
    api.fleet.gate.close();
    let mut tokens = api.client().list_tokens().await.unwrap();
    while tokens.is_empty() {
        tokens = api.client().list_tokens().await.unwrap();
    }
}

#[tokio::test]
async fn watch_follows_an_operation_to_its_end() {
    let api = Api::full();
    api.fleet.publish(&operation("op1", OperationState::Planned));
    let mut watch = api.client().watch_operation("op1").await.unwrap();
    assert_eq!(within(watch.next()).await.unwrap().unwrap().state, OperationState::Planned);
    api.fleet.publish(&operation("op1", OperationState::Running));
    assert_eq!(within(watch.next()).await.unwrap().unwrap().state, OperationState::Running);
    api.fleet.publish(&operation("op1", OperationState::Succeeded));
    assert_eq!(within(watch.next()).await.unwrap().unwrap().state, OperationState::Succeeded);
    assert!(within(watch.next()).await.unwrap().is_none());
    let error = api_error(api.client().watch_operation("nothing").await.unwrap_err());
    assert_eq!(error.code, ErrorCode::NotFound);
}

#[tokio::test]
async fn watch_ends_with_an_error_at_shutdown_or_when_the_client_disconnects() {
    let api = Api::full();
    api.fleet.publish(&operation("op1", OperationState::Running));
    let mut watch = api.client().watch_operation("op1").await.unwrap();
    within(watch.next()).await.unwrap().unwrap();
    api.fleet.end_watches("op1", Some(ApiError::new(ErrorCode::NoQuorum, "lost it")));
    assert_eq!(api_error(within(watch.next()).await.unwrap_err()).message, "lost it");
    assert!(within(watch.next()).await.unwrap().is_none());

    let watch = api.client().watch_operation("op1").await.unwrap();
    until(|| api.fleet.watchers("op1") == 1).await;
    drop(watch);
    until(|| api.fleet.watchers("op1") == 0).await;

    let mut watch = api.client().watch_operation("op1").await.unwrap();
    within(watch.next()).await.unwrap().unwrap();
    api.shutdown.cancel();
    assert!(within(watch.next()).await.unwrap().is_none());
    within(api.served).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn shutdown_waits_for_requests_but_not_forever() {
    let api = start(FakeFleet::gated(), Access::Full, ApiLimits::default());
    let client = api.client();
    let finishing = Runtime::spawn(async move { client.status().await });
    until(|| api.fleet.calls().len() == 1).await;
    api.shutdown.cancel();
    until(|| api.dialer.dial().is_err()).await;
    api.fleet.gate.add_permits(1);
    within(finishing).await.unwrap().unwrap();
    within(api.served).await.unwrap();

    let api = start(FakeFleet::gated(), Access::Full, ApiLimits::default());
    let client = api.client();
    let hanging = Runtime::spawn(async move { client.status().await });
    until(|| api.fleet.calls().len() == 1).await;
    api.shutdown.cancel();
    within(api.served).await.unwrap();
    let error = within(hanging).await.unwrap().unwrap_err();
    assert!(matches!(error, ClientError::Interrupted { .. }), "{error}");
}

#[tokio::test]
async fn replies_of_other_servers_are_errors() {
    let (mut listener, dialer) = memory_listener();
    let other = Runtime::spawn(async move {
        for reply in ["SSH-2.0-OpenSSH_9.2\r\n", "HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\nhi"] {
            let (mut stream, _) = listener.accept().await.unwrap().await.unwrap();
            let mut head = [0; 1024];
            let _ = stream.read(&mut head).await.unwrap();
            stream.write_all(reply.as_bytes()).await.unwrap();
        }
    });
    let client = Client::new(Target::Memory(dialer));
    let error = within(client.status()).await.unwrap_err();
    assert!(matches!(error, ClientError::Interrupted { .. }), "{error}");
    let error = within(client.status()).await.unwrap_err();
    assert!(matches!(error, ClientError::NotUnderstood { .. }), "{error}");
    within(other).await.unwrap();
}
