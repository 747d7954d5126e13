//! Tests of joining over real sockets.

use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::sync::Arc;

use bytes::Bytes;
use longshore_core::ids::NodeId;
use parking_lot::Mutex;
use tokio::sync::Semaphore;

use super::super::conformance::{Network, Probe, within};
use super::super::quic::tests::{Loopback, loopback_socket, start};
use super::super::{BoxFuture, JoinHandler, Transport};
use super::*;

/// Records all requests. The first byte of a request selects the answer: `w` waits for a permit,
/// `n` is refused, `h` gets a reply over the limit, and everything else gets itself back.
struct TestJoinHandler {
    seen: Mutex<Vec<Bytes>>,
    wait: Arc<Semaphore>,
}

impl TestJoinHandler {
    fn new() -> Arc<Self> {
        Arc::new(Self { seen: Mutex::default(), wait: Arc::new(Semaphore::new(0)) })
    }
}

impl JoinHandler for TestJoinHandler {
    fn on_join(&self, from: SocketAddr, body: Bytes) -> BoxFuture<Result<Bytes, String>> {
        assert!(from.ip().is_loopback());
        self.seen.lock().push(body.clone());
        let wait = self.wait.clone();
        Box::pin(async move {
            match body.first() {
                Some(b'w') => {
                    let _permit = wait.acquire().await;
                    Ok(body)
                }
                Some(b'n') => Err("the token has expired".into()),
                Some(b'h') => Ok(vec![0; JOIN_MAX_BYTES + 1].into()),
                _ => Ok(body),
            }
        })
    }
}

async fn join(
    addresses: &[SocketAddr],
    authority: [u8; 32],
    body: &'static [u8],
) -> Result<Bytes, JoinError> {
    let request = request(loopback_socket(), addresses.to_vec(), authority, Bytes::from_static(body), None);
    within("joining", request).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn join_request_gets_a_reply_or_an_error() {
    let network = Loopback::new();
    let handler = TestJoinHandler::new();
    let node = start(network.identity(NodeId(1)), loopback_socket(), Probe::echo(), Some(handler.clone()));
    let at = [node.local_addr()];
    let authority = network.authority.fingerprint();
    assert_eq!(join(&at, authority, b"yes").await.unwrap(), "yes");
    assert_eq!(join(&at, authority, b"").await.unwrap(), "");
    let largest: &'static [u8] = vec![b'y'; JOIN_MAX_BYTES].leak();
    assert_eq!(join(&at, authority, largest).await.unwrap(), largest);
    let refused = join(&at, authority, b"no").await;
    assert!(
        matches!(&refused, Err(JoinError::Refused(reason)) if reason == "the token has expired"),
        "{refused:?}"
    );
    // The handler accepted the request, so this must not look like a refusal.
    let huge = join(&at, authority, b"huge reply").await;
    assert!(matches!(huge, Err(JoinError::NoReply { .. })), "{huge:?}");
    let too_large = join(&at, authority, vec![b'y'; JOIN_MAX_BYTES + 1].leak()).await;
    assert!(matches!(too_large, Err(JoinError::Protocol(_))), "{too_large:?}");
    assert_eq!(handler.seen.lock().len(), 5);
    node.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn joining_node_sends_nothing_to_another_fleet() {
    let (ours, theirs) = (Loopback::new(), Loopback::new());
    let handler = TestJoinHandler::new();
    let node = start(theirs.identity(NodeId(1)), loopback_socket(), Probe::echo(), Some(handler.clone()));
    let refused = join(&[node.local_addr()], ours.authority.fingerprint(), b"secret").await;
    let Err(JoinError::CaMismatch { expected, found, .. }) = refused else { panic!("{refused:?}") };
    assert_eq!((expected, found), (ours.authority.fingerprint(), theirs.authority.fingerprint()));
    assert!(handler.seen.lock().is_empty());

    // An impostor shows the right CA certificate, but its own certificate was not signed by that
    // CA.
    let foreign = theirs.identity(NodeId(1));
    let mut chain = foreign.chain().to_vec();
    chain[1] = ours.authority.certificate().to_vec().into();
    let mut tls = rustls::ServerConfig::builder_with_provider(Arc::new(tls::default_crypto()))
        .with_protocol_versions(&[&rustls::version::TLS13])
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(chain, foreign.key().to_rustls())
        .unwrap();
    tls.alpn_protocols = vec![tls::ALPN_JOIN.to_vec()];
    let tls = quinn::crypto::rustls::QuicServerConfig::try_from(tls).unwrap();
    let server = quinn::ServerConfig::with_crypto(Arc::new(tls));
    let impostor = loopback_socket().endpoint(tls::endpoint_config(&[1; 32]), Some(server)).unwrap();
    let accepting = impostor.clone();
    let accepted = async move {
        while let Some(incoming) = accepting.accept().await {
            if let Ok(connection) = incoming.await {
                assert!(connection.accept_bi().await.is_err(), "the joining node sent something");
            }
        }
    };
    let at = [impostor.local_addr().unwrap()];
    let joining = join(&at, ours.authority.fingerprint(), b"secret");
    tokio::select! {
        biased;
        refused = joining => {
            let Err(JoinError::Unreachable(why)) = refused else { panic!("{refused:?}") };
            assert!(why[0].1.contains("certificate"), "{why:?}");
        }
        () = accepted => panic!("the impostor stopped"),
    }
    node.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn addresses_are_tried_in_turn() {
    let network = Loopback::new();
    let dead = network.dead_address();
    let authority = network.authority.fingerprint();
    let without_joins = start(network.identity(NodeId(1)), loopback_socket(), Probe::echo(), None);
    let foreign = Loopback::new().quic(NodeId(1), Probe::echo());
    let node =
        start(network.identity(NodeId(2)), loopback_socket(), Probe::echo(), Some(TestJoinHandler::new()));
    let good = [foreign.local_addr(), without_joins.local_addr(), node.local_addr()];
    assert_eq!(join(&good, authority, b"yes").await.unwrap(), "yes");
    let bad = join(&[dead, without_joins.local_addr()], authority, b"yes").await;
    let Err(JoinError::Unreachable(why)) = bad else { panic!("{bad:?}") };
    assert_eq!(why.iter().map(|(a, _)| *a).collect::<Vec<_>>(), [dead, without_joins.local_addr()]);
    // An address of another fleet is reported before a dead address.
    let mixed = join(&[foreign.local_addr(), without_joins.local_addr()], authority, b"yes").await;
    assert!(matches!(mixed, Err(JoinError::CaMismatch { .. })), "{mixed:?}");
    assert!(matches!(join(&[], authority, b"yes").await, Err(JoinError::Unreachable(why)) if why.is_empty()));
    // An IPv4 socket cannot reach an IPv6 address.
    let v4 = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
    let v6 = "[::1]:9".parse().unwrap();
    let socket = QuicSocket::from_std(v4).unwrap();
    let refused = within("joining", request(socket, vec![v6], authority, Bytes::new(), None)).await;
    assert!(matches!(refused, Err(JoinError::Unreachable(_))), "{refused:?}");
    for node in [without_joins, foreign, node] {
        node.close().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn joins_over_the_limit_are_told_to_retry() {
    let network = Loopback::new();
    let handler = TestJoinHandler::new();
    let node = start(network.identity(NodeId(1)), loopback_socket(), Probe::echo(), Some(handler.clone()));
    let (at, authority) = ([node.local_addr()], network.authority.fingerprint());
    let joins = futures_util::future::join_all((0..12).map(|_| join(&at, authority, b"wait")));
    let release = async {
        // Eight requests wait in the handler, and the others are refused at once.
        while handler.seen.lock().len() < 8 {
            tokio::task::yield_now().await;
        }
        handler.wait.add_permits(100);
    };
    let (results, ()) = within("all replies", futures_util::future::join(joins, release)).await;
    let busy = |r: &&Result<Bytes, JoinError>| matches!(r, Err(JoinError::Unreachable(_)));
    let granted = results.iter().filter(|r| r.is_ok()).count();
    assert_eq!(granted + results.iter().filter(busy).count(), 12, "{results:?}");
    assert!(granted >= 8, "{results:?}");
    assert_eq!(join(&at, authority, b"yes").await.unwrap(), "yes");
    node.close().await;
}
