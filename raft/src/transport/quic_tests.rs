//! Tests of the QUIC transport: the conformance suite over loopback sockets, and how two nodes
//! agree on one connection.

use std::net::{Ipv4Addr, UdpSocket};

use futures_util::future::join_all;
use longshore_core::Runtime;
use longshore_core::ids::FleetId;
use parking_lot::Mutex;

use super::super::conformance::{self, Network, Probe, ask_until_answered, introduce, within};
use super::super::gatekeeper::AllowAllPeers;
use super::super::test_net::TestNet;
use super::super::{TransportRef, pki::Authority};
use super::*;

const A: NodeId = NodeId(1);
const B: NodeId = NodeId(2);

/// A fleet whose nodes use loopback sockets.
pub(crate) struct Loopback {
    pub(crate) authority: Authority,
}

pub(crate) fn loopback_socket() -> QuicSocket {
    QuicSocket::from_std(UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).unwrap()).unwrap()
}

pub(crate) fn start(
    identity: Identity,
    socket: QuicSocket,
    handler: Arc<dyn Handler>,
    join: Option<Arc<dyn JoinHandler>>,
) -> Arc<QuicTransport> {
    QuicTransport::start(QuicOptions {
        identity,
        socket,
        gatekeeper: Arc::new(AllowAllPeers),
        handler,
        join,
        crypto: None,
    })
    .unwrap()
}

impl Loopback {
    pub(crate) fn new() -> Self {
        Self { authority: Authority::create(FleetId([0x11; 16])).unwrap() }
    }

    pub(crate) fn identity(&self, node: NodeId) -> Identity {
        self.authority.issue(node).unwrap()
    }

    pub(crate) fn quic(&self, node: NodeId, handler: Arc<dyn Handler>) -> Arc<QuicTransport> {
        start(self.identity(node), loopback_socket(), handler, None)
    }
}

impl Network for Loopback {
    fn start(&self, node: NodeId, handler: Arc<dyn Handler>) -> TransportRef {
        self.quic(node, handler)
    }

    fn dead_address(&self) -> SocketAddr {
        // The socket is closed at once, so that nothing listens on its port.
        UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).unwrap().local_addr().unwrap()
    }
}

macro_rules! case {
    ($($rule:ident)*) => { $(
        #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
        async fn $rule() {
            conformance::$rule(&Loopback::new()).await;
        }
    )* };
}

crate::transport_rules!(all, case);

/// Waits until each node has exactly one connection. quinn keeps closed ones for a few round trips.
async fn one_connection_each(nodes: &[&Arc<QuicTransport>]) {
    within("exactly one connection", async {
        while nodes.iter().any(|node| node.open_connections() != 1) {
            Runtime::sleep(Duration::from_millis(1)).await;
        }
    })
    .await;
}

/// Starts two nodes that dial each other at the same time, and checks that one connection remains.
async fn dial_each_other(network: &Loopback, socket_a: QuicSocket, socket_b: QuicSocket) {
    let (probe_a, probe_b) = (Probe::echo(), Probe::echo());
    let quic_a = start(network.identity(A), socket_a, probe_a.clone(), None);
    let quic_b = start(network.identity(B), socket_b, probe_b.clone(), None);
    let (a, b): (TransportRef, TransportRef) = (quic_a.clone(), quic_b.clone());
    introduce(&[(A, &a), (B, &b)]);
    let lanes = [Lane::Heartbeat, Lane::Control, Lane::Append { key: 1 }];
    let requests = lanes.iter().flat_map(|lane| {
        let ask = |from: &TransportRef, to| from.request(to, *lane, "x".into(), Duration::from_secs(10));
        [ask(&a, B), ask(&b, A)]
    });
    // No request may be lost.
    for reply in within("the replies", join_all(requests)).await {
        assert_eq!(reply.unwrap(), "x");
    }
    one_connection_each(&[&quic_a, &quic_b]).await;
    // Each handler must see exactly one connection.
    probe_a.until("the connection announced at A", |p| !p.connections().is_empty()).await;
    probe_b.until("the connection announced at B", |p| !p.connections().is_empty()).await;
    assert_eq!((probe_a.connections(), probe_b.connections()), (vec![(B, true)], vec![(A, true)]));
    join_all([a.close(), b.close()]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn concurrent_dials_leave_one_connection() {
    let network = Loopback::new();
    for _ in 0..5 {
        dial_each_other(&network, loopback_socket(), loopback_socket()).await;
    }
    // With this delay, each node sends its greeting before it receives the other one.
    for _ in 0..3 {
        let net = TestNet::new();
        net.delay(Duration::from_millis(10));
        dial_each_other(&network, net.bind(1), net.bind(2)).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restart_of_a_peer_is_noticed_before_the_idle_timeout() {
    let (network, net) = (Loopback::new(), TestNet::new());
    let identity = network.identity(B);
    let probe_a = Probe::echo();
    let a = start(network.identity(A), net.bind(1), probe_a.clone(), None);
    let b = start(identity.clone(), net.bind(2), Probe::echo(), None);
    a.set_peers(vec![(B, b.local_addr())], vec![]);
    let a: TransportRef = a;
    assert_eq!(ask_until_answered(&a, B, "one").await, "one");
    // B dies without closing its connections, and restarts at the same address before A notices. It
    // does not dial A.
    net.crash(2);
    let again = start(identity, net.bind(2), Probe::echo(), None);
    let before = std::time::Duration::from_millis(Runtime::unix_time_ms());
    assert_eq!(ask_until_answered(&a, B, "two").await, "two");
    let took = std::time::Duration::from_millis(Runtime::unix_time_ms()) - before;
    // Without the stateless reset it would take the idle timeout of three seconds.
    assert!(took < Duration::from_millis(2500), "took {took:?}");
    join_all([a.close(), again.close()]).await;
    drop(b);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn connection_of_a_restarted_node_replaces_the_old_one() {
    let (network, net) = (Loopback::new(), TestNet::new());
    for (survivor, dies) in [(A, B), (B, A)] {
        let identity = network.identity(dies);
        let probe = Probe::echo();
        let s = start(network.identity(survivor), net.bind(survivor.0 as u16), probe.clone(), None);
        let held = Arc::new(Mutex::new(Vec::new()));
        let silent = Probe::silent(&held);
        let d = start(identity.clone(), net.bind(dies.0 as u16), silent.clone(), None);
        s.set_peers(vec![(dies, d.local_addr())], vec![]);
        let s: TransportRef = s;
        let pending = s.request(dies, Lane::Control, "never answered".into(), Duration::from_secs(20));
        silent.until("the request", |p| p.seen() == 1).await;
        net.crash(dies.0 as u16);
        let again: TransportRef = start(identity, net.bind(dies.0 as u16), Probe::echo(), None);
        again.set_peers(vec![(survivor, s.local_addr())], vec![]);
        assert_eq!(ask_until_answered(&again, survivor, "back").await, "back");
        let lost = within("the failure of the old request", pending).await;
        assert!(matches!(lost, Err(TransportError::NoReply { .. })), "{lost:?}");
        probe
            .until("the new connection", |p| p.connections() == [(dies, true), (dies, false), (dies, true)])
            .await;
        join_all([s.close(), again.close()]).await;
        drop(d);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn dial_succeeds_if_the_first_packets_are_lost() {
    let (network, net) = (Loopback::new(), TestNet::new());
    let a = start(network.identity(A), net.bind(1), Probe::echo(), None);
    let b = start(network.identity(B), net.bind(2), Probe::echo(), None);
    a.set_peers(vec![(B, b.local_addr())], vec![]);
    net.lose_next(2);
    // The first dial must succeed. With the default initial timeouts it would time out.
    let reply = within("the reply", a.request(B, Lane::Control, "x".into(), Duration::from_secs(20))).await;
    assert_eq!(reply.unwrap(), "x");
    join_all([a.close(), b.close()]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn requests_stay_in_order_with_packet_loss() {
    let (network, net) = (Loopback::new(), TestNet::new());
    net.lose_one_in(10);
    let probe = Probe::echo();
    let a: TransportRef = start(network.identity(A), net.bind(1), Probe::echo(), None);
    let b: TransportRef = start(network.identity(B), net.bind(2), probe.clone(), None);
    introduce(&[(A, &a), (B, &b)]);
    assert_eq!(ask_until_answered(&a, B, "connect").await, "connect");
    let before = probe.seen();
    let requests = (0..300u32).map(|i| {
        let body = Bytes::copy_from_slice(&i.to_be_bytes());
        a.request(B, Lane::Append { key: 0 }, body, Duration::from_secs(20))
    });
    for (i, reply) in within("the replies", join_all(requests)).await.into_iter().enumerate() {
        assert_eq!(reply.unwrap(), Bytes::copy_from_slice(&(i as u32).to_be_bytes()));
    }
    let seen: Vec<u32> =
        probe.bodies()[before..].iter().map(|b| u32::from_be_bytes(b[..].try_into().unwrap())).collect();
    assert_eq!(seen, (0..300).collect::<Vec<_>>());
    join_all([a.close(), b.close()]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn dropped_transport_is_closed() {
    let network = Loopback::new();
    let probe = Probe::echo();
    let a: TransportRef = network.quic(A, probe.clone());
    let b: TransportRef = network.quic(B, Probe::echo());
    introduce(&[(A, &a), (B, &b)]);
    assert_eq!(ask_until_answered(&a, B, "x").await, "x");
    // A connection that ends before it was announced is never announced.
    probe.until("the connection announced at A", |p| p.connections() == [(B, true)]).await;
    drop(b);
    probe.until("the loss announced at A", |p| p.connections() == [(B, true), (B, false)]).await;
    within("closing", a.close()).await;
}
