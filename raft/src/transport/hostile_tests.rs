//! Tests against hostile clients: random bytes, foreign certificates, and peers that break the
//! protocol.

use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::sync::Arc;
use std::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};
use longshore_core::Runtime;
use longshore_core::ids::{FleetId, NodeId};
use quinn::ConnectionError;
use rustls::pki_types::CertificateDer;

use super::conformance::{Probe, within};
use super::frame::{Batch, HEADER_BYTES, Kind};
use super::lanes::StreamIndex;
use super::link::CloseCode;
use super::pki::{Authority, Identity, NodeKey};
use super::quic::QuicTransport;
use super::quic::tests::{Loopback, loopback_socket};
use super::user_pki::{USER_VALIDITY, UserAuthority};
use super::{Lane, Transport, TransportError, name, pem, tls};

const A: NodeId = NodeId(1);
const B: NodeId = NodeId(2);
/// The misbehaving node.
const X: NodeId = NodeId(9);

fn random_bytes(len: usize) -> Vec<u8> {
    let mut bytes = vec![0; len];
    Runtime::entropy(&mut bytes);
    bytes
}

/// A QUIC client with the given configuration.
fn client(config: quinn::ClientConfig) -> quinn::Endpoint {
    let mut endpoint = loopback_socket().endpoint(tls::endpoint_config(&[1; 32]), None).unwrap();
    endpoint.set_default_client_config(config);
    endpoint
}

fn peer_config(identity: &Identity) -> quinn::ClientConfig {
    tls::client_config(identity, &Arc::new(tls::default_crypto()), &[tls::ALPN_RAFT_1]).unwrap()
}

/// Connects to node A as `identity`, with a valid handshake but no greeting yet.
async fn connect(identity: &Identity, to: SocketAddr) -> quinn::Connection {
    let name = name::dns_name(A, identity.fleet());
    let endpoint = client(peer_config(identity));
    within("a connection", endpoint.connect(to, &name).unwrap()).await.unwrap()
}

async fn greet(connection: &quinn::Connection) {
    let (mut send, mut recv) = connection.open_bi().await.unwrap();
    let mut hello = b"LSG\x01".to_vec();
    hello.extend_from_slice(&random_bytes(16));
    send.write_all(&hello).await.unwrap();
    within("the welcome", recv.read_to_end(100)).await.unwrap();
}

async fn close_code(connection: &quinn::Connection) -> Option<CloseCode> {
    let error = within("the connection to be closed", connection.closed()).await;
    CloseCode::of(&error)
}

/// Checks that the node still serves other peers.
async fn still_serves(network: &Loopback, node: &Arc<QuicTransport>) {
    let b = network.quic(B, Probe::echo());
    b.set_peers(vec![(A, node.local_addr())], vec![]);
    let reply = within("a reply", b.request(A, Lane::Control, "x".into(), Duration::from_secs(20))).await;
    assert_eq!(reply.unwrap(), "x");
    b.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn random_datagrams_are_ignored() {
    let network = Loopback::new();
    let node = network.quic(A, Probe::echo());
    let socket = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
    for len in (0..1400).step_by(7) {
        let mut datagram = random_bytes(len);
        // Half of them begin like a QUIC version 1 packet with a long header.
        if len > 5 && len % 2 == 0 {
            datagram[..5].copy_from_slice(&[0xc3, 0, 0, 0, 1]);
        }
        // Datagrams may be lost if the socket's buffer is full.
        let _ = socket.send_to(&datagram, node.local_addr());
    }
    still_serves(&network, &node).await;
    node.close().await;
}

/// Bytes that a peer with a valid certificate sends on its streams, and that break the protocol.
fn violations() -> Vec<(&'static str, Vec<Vec<u8>>)> {
    let header = |lane| StreamIndex::of(lane).header().to_vec();
    let frame = |kind, key, id, body: &'static [u8]| {
        let mut batch = Batch::default();
        batch.push(kind, key, id, Bytes::from_static(body));
        batch.chunks().concat()
    };
    let on = |lane, frames: &[Vec<u8>]| [vec![header(lane)], frames.to_vec()].concat().concat();
    let huge = {
        let mut bytes = BytesMut::new();
        bytes.put_u32(u32::MAX);
        bytes.put_bytes(0, HEADER_BYTES - 4);
        bytes.to_vec()
    };
    let request = |id| frame(Kind::Request, 0, id, b"x");
    vec![
        ("random bytes", vec![random_bytes(500)]),
        ("an unknown lane", vec![vec![b'L', 1, 7, 0]]),
        ("an incomplete lane header", vec![vec![b'L', 1]]),
        ("a huge length", vec![on(Lane::Bulk, &[huge])]),
        (
            "an unknown frame kind",
            vec![on(
                Lane::Control,
                &[frame(Kind::Request, 0, 1, b"")
                    .iter()
                    .enumerate()
                    .map(|(i, b)| if i == HEADER_BYTES - 1 { 200 } else { *b })
                    .collect()],
            )],
        ),
        ("a reply without a request", vec![on(Lane::Control, &[frame(Kind::Reply, 0, 1, b"x")])]),
        ("a repeated id", vec![on(Lane::Control, &[request(1), request(1)])]),
        ("a decreasing id", vec![on(Lane::Control, &[request(5), request(4)])]),
        ("a key on a lane without keys", vec![on(Lane::Heartbeat, &[frame(Kind::Request, 7, 1, b"x")])]),
        ("a key of another stream", vec![on(Lane::Append { key: 0 }, &[frame(Kind::Request, 1, 1, b"x")])]),
        ("a lane opened twice", vec![on(Lane::Control, &[request(1)]), on(Lane::Control, &[request(1)])]),
        ("a closed lane", vec![on(Lane::Control, &[request(1)])]),
        ("an incomplete frame", vec![on(Lane::Control, &[request(1)[..HEADER_BYTES].to_vec()])]),
    ]
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn peer_that_breaks_the_protocol_is_disconnected() {
    let network = Loopback::new();
    let node = network.quic(A, Probe::echo());
    let identity = network.identity(X);
    for (what, streams) in violations() {
        let connection = connect(&identity, node.local_addr()).await;
        greet(&connection).await;
        let mut open = Vec::new();
        for bytes in streams {
            let (mut send, recv) = connection.open_bi().await.unwrap();
            // Writing fails if the node has already closed the connection.
            let _ = send.write_all(&bytes).await;
            let _ = send.finish();
            open.push(recv);
        }
        assert_eq!(close_code(&connection).await, Some(CloseCode::Violation), "{what}");
    }
    still_serves(&network, &node).await;
    node.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn malformed_greeting_is_refused() {
    let network = Loopback::new();
    let node = network.quic(A, Probe::echo());
    let identity = network.identity(X);
    let connection = connect(&identity, node.local_addr()).await;
    let (mut send, _recv) = connection.open_bi().await.unwrap();
    send.write_all(&random_bytes(20)).await.unwrap();
    assert_eq!(close_code(&connection).await, Some(CloseCode::Violation));
    still_serves(&network, &node).await;
    node.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn clients_without_a_valid_certificate_are_refused() {
    let network = Loopback::new();
    let probe = Probe::echo();
    let node = network.quic(A, probe.clone());
    let crypto = Arc::new(tls::default_crypto());
    let address = node.local_addr();
    let name = name::dns_name(A, network.authority.fleet());

    // A client without a certificate.
    let bare = |alpn: &[u8]| {
        let mut roots = rustls::RootCertStore::empty();
        roots.add(CertificateDer::from(network.authority.certificate().to_vec())).unwrap();
        let mut config = rustls::ClientConfig::builder_with_provider(crypto.clone())
            .with_protocol_versions(&[&rustls::version::TLS13])
            .unwrap()
            .with_root_certificates(roots)
            .with_no_client_auth();
        config.alpn_protocols = vec![alpn.to_vec()];
        let config = quinn::crypto::rustls::QuicClientConfig::try_from(config).unwrap();
        client(quinn::ClientConfig::new(Arc::new(config))).connect(address, &name).unwrap()
    };
    let connection = within("a handshake", bare(tls::ALPN_RAFT)).await.unwrap();
    assert_eq!(close_code(&connection).await, Some(CloseCode::Unauthorised));

    // A client with an unknown protocol.
    for alpn in ["h3", "longshore-raft/3", "longshore-ops/1"] {
        let refused = within("a handshake", bare(alpn.as_bytes())).await;
        assert!(refused.is_err(), "{alpn} was accepted");
    }

    // Certificates of the same fleet id that another CA has signed: for a node, and for a user.
    let foreign = Authority::create(network.authority.fleet()).unwrap().issue(X).unwrap();
    let users = UserAuthority::create(network.authority.fleet()).unwrap();
    let key = NodeKey::generate();
    let (user, _) = users.sign(&key.signing_request().unwrap(), "n9", 9, USER_VALIDITY).unwrap();
    let user = CertificateDer::from(pem::decode(user.as_bytes(), pem::CERTIFICATE).unwrap());
    for (chain, key) in [(foreign.chain().to_vec(), foreign.key()), (vec![user], &key)] {
        // The client trusts the node's CA, so that only the client's own certificate can fail.
        let mut roots = rustls::RootCertStore::empty();
        roots.add(CertificateDer::from(network.authority.certificate().to_vec())).unwrap();
        let mut config = rustls::ClientConfig::builder_with_provider(crypto.clone())
            .with_protocol_versions(&[&rustls::version::TLS13])
            .unwrap()
            .with_root_certificates(roots)
            .with_client_auth_cert(chain, key.to_rustls())
            .unwrap();
        config.alpn_protocols = vec![tls::ALPN_RAFT.to_vec()];
        let config = quinn::crypto::rustls::QuicClientConfig::try_from(config).unwrap();
        let client = client(quinn::ClientConfig::new(Arc::new(config)));
        let refused = match within("a handshake", client.connect(address, &name).unwrap()).await {
            Ok(connection) => within("the connection to be closed", connection.closed()).await,
            Err(error) => error,
        };
        let is_local = matches!(refused, ConnectionError::LocallyClosed | ConnectionError::TimedOut);
        assert!(!is_local, "{refused}");
    }

    // A client with the same node id.
    let connection = connect(&network.identity(A), address).await;
    assert_eq!(close_code(&connection).await, Some(CloseCode::Unauthorised));

    assert_eq!(probe.seen(), 0);
    assert!(probe.connections().is_empty());
    still_serves(&network, &node).await;
    node.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn dial_fails_if_another_node_answers() {
    let network = Loopback::new();
    let foreign_fleet = Loopback { authority: Authority::create(FleetId([0x22; 16])).unwrap() };
    let same_names = Loopback::new();
    let answers = [
        ("another node of the fleet", network.quic(X, Probe::echo())),
        ("a node of another fleet", foreign_fleet.quic(B, Probe::echo())),
        ("a node of another CA with the same name", same_names.quic(B, Probe::echo())),
    ];
    for (what, other) in answers {
        let a = network.quic(A, Probe::echo());
        a.set_peers(vec![(B, other.local_addr())], vec![]);
        let refused =
            within("a refusal", a.request(B, Lane::Control, "x".into(), Duration::from_secs(20))).await;
        let Err(TransportError::Unreachable { to: B, reason }) = refused else {
            panic!("{what}: {refused:?}")
        };
        assert!(reason.contains("certificate") || reason.contains("handshake"), "{what}: {reason}");
        a.close().await;
        other.close().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stalled_handshakes_block_peers_only_temporarily() {
    let network = Loopback::new();
    let node = network.quic(A, Probe::echo());
    let identity = network.identity(X);
    // Each client completes the TLS handshake and then sends nothing. It uses up one of the allowed
    // handshakes until the timeout.
    let mut clients = Vec::new();
    for _ in 0..100 {
        let endpoint = client(peer_config(&identity));
        let name = name::dns_name(A, identity.fleet());
        clients.push((endpoint.connect(node.local_addr(), &name).unwrap(), endpoint));
    }
    let b = network.quic(B, Probe::echo());
    b.set_peers(vec![(A, node.local_addr())], vec![]);
    within("a connection of a peer", async {
        while b.request(A, Lane::Control, "x".into(), Duration::from_secs(5)).await.is_err() {
            tokio::task::yield_now().await;
        }
    })
    .await;
    node.close().await;
    b.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn removed_node_cannot_answer_a_claim() {
    let network = Loopback::new();
    let (node, sold) = (network.quic(A, Probe::echo()), network.quic(X, Probe::echo()));
    node.set_peers(Vec::new(), vec![X]);
    let answer = node.claim(None, sold.local_addr(), "x".into(), Duration::from_secs(20)).await;
    assert!(format!("{answer:?}").contains("a removed node has this address"), "{answer:?}");
    node.close().await;
    sold.close().await;
}
