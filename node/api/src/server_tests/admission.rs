//! Tests of the gate: which clients the server admits, and what it passes on about them.

use std::io;
use std::sync::OnceLock;

use longshore_core::access_token::AccessToken;
use longshore_model::access::Permission;
use tracing::subscriber::DefaultGuard;
use zeroize::Zeroizing;

use super::*;
use crate::identity::{Identity, Peer, PeerCertificate};

const REMOTE: IpAddr = IpAddr::V4(Ipv4Addr::new(192, 0, 2, 7));

fn token(number: u8) -> Zeroizing<String> {
    AccessToken::new([7; 32], [number; 5], Zeroizing::new([0x5a; 32])).reveal()
}

fn bearer(token: &str) -> String {
    format!("authorization: Bearer {token}\r\n")
}

fn tls(certificate: Option<PeerCertificate>) -> Peer {
    Peer::Tls { ip: REMOTE, certificate }
}

/// The API behind a gate with this rule.
struct Guarded {
    api: Api,
    gate: Arc<FakeGate>,
}

impl Guarded {
    fn new(rule: fn(&Identity, Permission) -> Result<(), ApiError>) -> Self {
        Self::with_access(Access::Full, rule)
    }

    fn with_access(access: Access, rule: fn(&Identity, Permission) -> Result<(), ApiError>) -> Self {
        let fleet = FakeFleet::new();
        let gate = FakeGate::with_rule(fleet.clone(), rule);
        let (listener, dialer) = memory_listener();
        let shutdown = CancellationToken::new();
        let limits = ApiLimits::default();
        let serving =
            serve(Box::new(listener), gate.clone(), fleet.clone(), access, limits, shutdown.clone());
        let served = Runtime::spawn(serving);
        Self { api: Api { fleet, dialer, shutdown, served }, gate }
    }

    /// The same API for another client.
    fn with_client(mut self, peer: Peer) -> Self {
        self.api.dialer = self.api.dialer.with_peer(peer);
        self
    }

    /// The permissions for which the gate was asked.
    fn needs(&self) -> Vec<Permission> {
        self.gate.asked().into_iter().map(|(_, need)| need).collect()
    }
}

/// Admits only the token with number 1.
fn only_first_token(who: &Identity, _need: Permission) -> Result<(), ApiError> {
    match who.token.as_deref() == Some(&*token(1)) {
        true => Ok(()),
        false => Err(ApiError::new(ErrorCode::Unauthenticated, "this access token is not valid")),
    }
}

/// Lets everybody read, and nothing else.
fn viewers(_who: &Identity, need: Permission) -> Result<(), ApiError> {
    match need {
        Permission::Read => Ok(()),
        need => Err(ApiError::new(ErrorCode::Denied, format!("alice does not have the permission {need}"))),
    }
}

#[tokio::test]
async fn gate_learns_who_the_client_is() {
    let certificate = PeerCertificate { user: "alice".into(), number: 3, serial: [9; 16] };
    for peer in [
        Peer::Owner,
        Peer::Process { uid: 1001 },
        Peer::Container { uid: 0 },
        Peer::Plain(Ipv4Addr::LOCALHOST.into()),
        tls(None),
        tls(Some(certificate)),
    ] {
        let guarded = Guarded::new(|_, _| Ok(())).with_client(peer.clone());
        let headers = format!("{}user-agent: curl/8\r\n", bearer(&token(1)));
        assert_eq!(guarded.api.request("GET", "/v1/status", &headers, "").await.0, 200);
        assert_eq!(guarded.api.request("GET", "/v1/status", "", "").await.0, 200);
        let asked = guarded.gate.asked();
        let [(with, read), (without, _)] = &asked[..] else { panic!("{asked:?}") };
        assert_eq!((&with.peer, *read), (&peer, Permission::Read));
        assert_eq!(with.token.as_deref(), Some(&*token(1)));
        assert_eq!(with.user_agent.as_deref(), Some("curl/8"));
        assert_eq!((&without.peer, &without.token, &without.user_agent), (&peer, &None, &None));
    }
}

#[tokio::test]
async fn no_route_reaches_the_fleet_unless_the_gate_agrees() {
    let guarded = Guarded::new(|_, _| Err(ApiError::new(ErrorCode::Denied, "no")));
    for (method, path) in routes() {
        let (status, _, body) = guarded.api.request(method, path, JSON, "{}").await;
        let is_open = path.starts_with("/ui") || ["/livez", "/readyz", "/v1/openapi.json"].contains(&path);
        assert_eq!(status == 403, !is_open, "{method} {path}: {status} {body}");
        assert_eq!(guarded.gate.asked().is_empty(), is_open, "{method} {path}");
    }
    assert_eq!(guarded.api.fleet.calls(), ["health", "health"]);
    assert_eq!(guarded.api.refused("GET", "/v1/nothing", "", "").await.0, 404);
    assert_eq!(guarded.api.refused("PUT", "/v1/status", "", "").await.0, 405);
}

#[tokio::test]
async fn each_method_of_a_route_needs_its_own_permission() {
    let guarded = Guarded::new(viewers);
    let alpha = "/v1/nodes/alpha";
    assert_eq!(guarded.api.request("HEAD", alpha, "", "").await.0, 200);
    let (status, error) = guarded.api.refused("PATCH", alpha, JSON, "{}").await;
    assert_eq!((status, error.message.as_str()), (403, "alice does not have the permission nodes"));
    assert_eq!(guarded.needs(), [Permission::Read, Permission::Nodes]);
    assert_eq!(guarded.api.fleet.calls(), ["inspect_node alpha"]);
}

#[tokio::test]
async fn operation_needs_any_permission_to_operate() {
    let body = serde_json::to_string(&pull()).unwrap();
    let guarded = Guarded::new(viewers);
    let (status, error) = guarded.api.refused("POST", "/v1/operations", JSON, &body).await;
    assert_eq!((status, error.code), (403, ErrorCode::Denied));
    assert!(error.message.contains("one of the permissions pull push tag run stop build"), "{error:?}");
    let builder = Guarded::new(|_, need| match need {
        Permission::Build => Ok(()),
        need => viewers(&Identity { peer: Peer::Owner, token: None, user_agent: None, trace: None }, need),
    });
    assert_eq!(builder.api.request("POST", "/v1/operations", JSON, &body).await.0, 202);
}

#[tokio::test]
async fn clients_may_ask_about_themselves_only() {
    // The fake fleet calls its client "root on n1".
    let guarded = Guarded::new(viewers);
    assert_eq!(guarded.api.request("GET", "/v1/access/me", "", "").await.0, 200);
    let own = "/v1/access/can?action=run&user=root+on%20n1";
    assert_eq!(guarded.api.request("GET", own, "", "").await.0, 200);
    guarded.gate.asked();
    for other in ["/v1/access/can?action=run&user=bob", &format!("{own}&user=bob"), "/v1/access/can"] {
        let (status, error) = guarded.api.refused("GET", other, "", "").await;
        assert_eq!((status, error.code), (403, ErrorCode::Denied), "{other}");
        assert_eq!(guarded.needs().last(), Some(&Permission::Access), "{other}");
    }
}

#[tokio::test]
async fn invalid_credentials_get_401_and_a_challenge() {
    let guarded = Guarded::new(only_first_token).with_client(tls(None));
    for (headers, expected) in [
        (String::new(), "this access token is not valid"),
        (bearer(&token(2)), "this access token is not valid"),
        (bearer("LSA1-short"), "the access token has 2 parts instead of 5"),
        ("authorization: Basic YWxpY2U6cw==\r\n".into(), "has no bearer token"),
        (bearer(&token(1)).repeat(2), "several Authorization headers"),
    ] {
        let (status, head, body) = guarded.api.request("GET", "/v1/status", &headers, "").await;
        assert_eq!(status, 401, "{headers}");
        assert!(head.contains("www-authenticate: Bearer\r\n"), "{head}");
        assert!(body.contains(expected), "{headers}: {body}");
    }
    let authorized = bearer(&token(1)).replace("Bearer", "bEARER");
    assert_eq!(guarded.api.request("GET", "/v1/status", &authorized, "").await.0, 200);
}

#[tokio::test(start_paused = true)]
async fn address_with_ten_failures_in_a_minute_has_to_wait() {
    let guarded = Guarded::new(only_first_token).with_client(tls(None));
    for _ in 0..10 {
        assert_eq!(guarded.api.refused("GET", "/v1/status", &bearer(&token(2)), "").await.0, 401);
    }
    guarded.gate.asked();
    // Not even a valid token is looked at.
    let (status, head, body) = guarded.api.request("GET", "/v1/status", &bearer(&token(1)), "").await;
    assert_eq!(status, 429, "{body}");
    assert!(head.contains("retry-after: 60\r\n"), "{head}");
    assert!(body.contains("10 authentications from 192.0.2.7 have failed within a minute"), "{body}");
    assert!(guarded.gate.asked().is_empty());
    assert_eq!(guarded.api.request("GET", "/livez", "", "").await.0, 200);
    let guarded =
        guarded.with_client(Peer::Tls { ip: Ipv4Addr::new(192, 0, 2, 8).into(), certificate: None });
    assert_eq!(guarded.api.request("GET", "/v1/status", &bearer(&token(1)), "").await.0, 200);
    Runtime::sleep(Duration::from_secs(61)).await;
    let guarded = guarded.with_client(tls(None));
    assert_eq!(guarded.api.request("GET", "/v1/status", &bearer(&token(1)), "").await.0, 200);
}

#[tokio::test]
async fn failures_of_others_do_not_stop_programs_that_read_without_a_token() {
    let rule = |who: &Identity, need| match who.token {
        None => viewers(who, need),
        Some(_) => only_first_token(who, need),
    };
    let guarded = Guarded::with_access(READ_ONLY, rule).with_client(Peer::Plain(Ipv4Addr::LOCALHOST.into()));
    for _ in 0..10 {
        assert_eq!(guarded.api.refused("GET", "/v1/status", &bearer(&token(2)), "").await.0, 401);
    }
    assert_eq!(guarded.api.refused("GET", "/v1/status", &bearer(&token(1)), "").await.0, 429);
    assert_eq!(guarded.api.request("GET", "/v1/status", "", "").await.0, 200);
}

#[tokio::test]
async fn refused_body_is_not_read() {
    let guarded = Guarded::new(viewers);
    let head = "POST /v1/tokens HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n";
    let reply = guarded.api.raw(format!("{head}{JSON}content-length: 1000000\r\n\r\n")).await;
    assert!(reply.starts_with("HTTP/1.1 403"), "{reply}");
}

#[tokio::test]
async fn changes_from_pages_of_other_sites_are_refused() {
    let guarded = Guarded::new(|_, _| Ok(())).with_client(tls(None));
    let page = "origin: https://evil.example\r\n";
    let (status, error) = guarded.api.refused("POST", "/v1/ring/pause", page, "").await;
    assert_eq!((status, error.code), (403, ErrorCode::Denied));
    assert_eq!(guarded.api.fleet.calls(), Vec::<String>::new());
    let own = "origin: https://localhost\r\n";
    assert_eq!(guarded.api.request("POST", "/v1/ring/pause", own, "").await.0, 200);
}

/// Collects what the process logs, at every level.
#[derive(Clone, Default)]
struct Log(Arc<parking_lot::Mutex<Vec<u8>>>);

impl io::Write for Log {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.lock().extend_from_slice(bytes);
        Ok(bytes.len())
    }
    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Log {
    /// Logs of this thread go here until the guard is dropped.
    fn start(&self) -> DefaultGuard {
        let log = self.clone();
        let subscriber = tracing_subscriber::fmt().with_max_level(tracing::Level::TRACE);
        tracing::subscriber::set_default(subscriber.with_writer(move || log.clone()).finish())
    }
}

#[tokio::test]
async fn token_appears_in_no_log_and_no_reply() {
    static SEEN: OnceLock<String> = OnceLock::new();
    let log = Log::default();
    let _guard = log.start();
    let guarded = Guarded::new(|who, need| {
        // A gate may log the client.
        tracing::info!("asked about {who:?}");
        SEEN.get_or_init(|| format!("{who:?}"));
        only_first_token(who, need)
    });
    guarded.api.fleet.panic_in("list_nodes");
    let (canary, invalid) = (token(1), token(2));
    let secret = canary[67..119].to_owned();
    assert!(invalid.contains(&secret), "all these tokens have the same secret");
    let mut replies = String::new();
    for headers in [
        bearer(&canary),
        bearer(&invalid),
        bearer(&format!("{}x", *canary)),
        bearer(&canary).repeat(2),
        format!("authorization: {}\r\n", *canary),
    ] {
        for path in ["/v1/status", "/v1/nodes", "/v1/nothing", "/livez"] {
            let (_, head, body) = guarded.api.request("GET", path, &headers, "").await;
            replies.push_str(&(head + &body));
        }
    }
    let log = String::from_utf8(log.0.lock().clone()).unwrap();
    assert!(log.contains("the handler panicked") && log.contains("asked about"), "{log}");
    assert!(SEEN.get().is_some_and(|who| who.contains("token: Some")));
    for text in [&log, &replies] {
        assert!(!text.to_lowercase().contains(&secret), "{text}");
    }
}

/// A listener whose clients must send a byte first, as in a handshake.
struct HandshakeListener(MemoryListener);

impl Listener for HandshakeListener {
    fn accept(&mut self) -> BoxFuture<'_, io::Result<Accepted>> {
        Box::pin(async {
            let accepted = self.0.accept().await?;
            let handshake = async {
                let (mut stream, peer) = accepted.await?;
                match stream.read_u8().await? {
                    b'!' => Ok((stream, peer)),
                    _ => Err(io::Error::other("this is no handshake")),
                }
            };
            Ok(Box::pin(handshake) as Accepted)
        })
    }
    fn describe(&self) -> String {
        "handshakes".into()
    }
}

#[tokio::test]
async fn slow_handshake_delays_no_other_client() {
    let (listener, dialer) = memory_listener();
    let (fleet, shutdown) = (FakeFleet::new(), CancellationToken::new());
    let served = spawn(
        Box::new(HandshakeListener(listener)),
        fleet.clone(),
        Access::Full,
        ApiLimits::default(),
        &shutdown,
    );
    let api = Api { fleet, dialer, shutdown, served };
    let _silent = api.dialer.dial().unwrap();
    assert_eq!(api.raw("?GET /livez HTTP/1.1\r\n\r\n").await, "");
    let reply = api.raw("!GET /livez HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\r\n").await;
    assert!(reply.starts_with("HTTP/1.1 200"), "{reply}");
    // The silent client does not delay the shutdown, either.
    api.shutdown.cancel();
    within(api.served).await.unwrap();
}
