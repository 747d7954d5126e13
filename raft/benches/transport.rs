//! Measures the QUIC transport on loopback: CPU time of idle nodes, round trips, throughput, and
//! heartbeats during a bulk transfer.
//!
//! All nodes run in this process, and CPU time is that of all its threads.

mod clocks;

use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use clocks::{cpu_time, now};
use futures_util::stream::{FuturesUnordered, StreamExt};
use longshore_core::{FleetId, NodeId};
use longshore_raft::transport::gatekeeper::AllowAllPeers;
use longshore_raft::transport::pki::Authority;
use longshore_raft::transport::quic::{QuicOptions, QuicSocket, QuicTransport};
use longshore_raft::transport::{Handler, Lane, Replier, Transport};

const TIMEOUT: Duration = Duration::from_secs(30);
const IDLE_FOR: Duration = Duration::from_secs(10);
const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(100);
const ROUND_TRIPS: usize = 5_000;
const BURST: usize = 100_000;

type Node = Arc<QuicTransport>;

struct AckHandler;

impl Handler for AckHandler {
    fn on_request(&self, _: NodeId, _: Lane, _: Bytes, replier: Replier) {
        replier.reply(Bytes::from_static(b"ok"));
    }
}

fn start_nodes(size: u64) -> Vec<Node> {
    let authority = Authority::create(FleetId([7; 16])).expect("the authority is created");
    let start = |node| {
        let identity = authority.issue(NodeId(node)).expect("the identity is issued");
        let socket = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).expect("the socket opens");
        let socket = QuicSocket::from_std(socket).expect("the socket opens");
        QuicTransport::start(QuicOptions {
            identity,
            socket,
            gatekeeper: Arc::new(AllowAllPeers),
            handler: Arc::new(AckHandler),
            join: None,
            crypto: None,
        })
        .expect("the transport starts")
    };
    let nodes: Vec<Node> = (1..=size).map(start).collect();
    let peers: Vec<(NodeId, SocketAddr)> =
        (1..).map(NodeId).zip(nodes.iter().map(|n| n.local_addr())).collect();
    nodes.iter().for_each(|n| n.set_peers(peers.clone(), vec![]));
    nodes
}

fn quantile(sorted: &[Duration], q: f64) -> Duration {
    sorted[((sorted.len() - 1) as f64 * q) as usize]
}

async fn send_request(from: &Node, to: NodeId, lane: Lane, body: Bytes) {
    from.request(to, lane, body, TIMEOUT).await.expect("the peer replies");
}

#[expect(clippy::disallowed_methods, reason = "this measures real time")]
async fn send_heartbeats(from: Node, to: NodeId) {
    loop {
        send_request(&from, to, Lane::Heartbeat, Bytes::from_static(&[0; 32])).await;
        tokio::time::sleep(HEARTBEAT_INTERVAL).await;
    }
}

/// Measures nodes that exchange only heartbeats, ten per second in each direction.
#[expect(clippy::disallowed_methods, reason = "this measures real time")]
async fn measure_idle(size: u64) {
    let nodes = start_nodes(size);
    let mut heartbeats = Vec::new();
    for (i, node) in nodes.iter().enumerate() {
        let others = (1..=size).filter(|n| *n != i as u64 + 1);
        heartbeats.extend(others.map(|to| tokio::spawn(send_heartbeats(node.clone(), NodeId(to)))));
    }
    tokio::time::sleep(Duration::from_secs(1)).await;
    let before = cpu_time();
    tokio::time::sleep(IDLE_FOR).await;
    let used = cpu_time() - before;
    heartbeats.iter().for_each(tokio::task::JoinHandle::abort);
    let share = used.as_secs_f64() / IDLE_FOR.as_secs_f64() / size as f64 * 100.0;
    println!("idle, {size} nodes, 10 heartbeats/s each way: {share:.2} % of a core per node");
}

async fn measure_round_trips() {
    let nodes = start_nodes(2);
    send_request(&nodes[0], NodeId(2), Lane::Control, Bytes::new()).await;
    let body = Bytes::from(vec![1; 256]);
    let mut times = Vec::with_capacity(ROUND_TRIPS);
    for _ in 0..ROUND_TRIPS {
        let start = now();
        send_request(&nodes[0], NodeId(2), Lane::Control, body.clone()).await;
        times.push(start.elapsed());
    }
    times.sort();
    println!("round trip of 256 B: p50 {:?}, p99 {:?}", quantile(&times, 0.5), quantile(&times, 0.99));
}

async fn measure_throughput(in_flight: usize) {
    let nodes = start_nodes(2);
    let body = Bytes::from(vec![1; 256]);
    send_request(&nodes[0], NodeId(2), Lane::Control, Bytes::new()).await;
    let mut waiting = FuturesUnordered::new();
    let (start, before) = (now(), cpu_time());
    for i in 0..BURST {
        if waiting.len() >= in_flight {
            waiting.next().await;
        }
        waiting.push(send_request(&nodes[0], NodeId(2), Lane::Append { key: i as u32 }, body.clone()));
    }
    while waiting.next().await.is_some() {}
    let (rate, used) =
        (BURST as f64 / start.elapsed().as_secs_f64(), (cpu_time() - before).as_micros() as usize);
    println!("256 B, {in_flight:4} in flight: {rate:.0} requests/s, {} us of CPU each", used / BURST);
}

#[expect(clippy::disallowed_methods, reason = "this measures real time")]
async fn measure_heartbeats_during_bulk() {
    let nodes = start_nodes(2);
    send_request(&nodes[0], NodeId(2), Lane::Heartbeat, Bytes::new()).await;
    let chunk = Bytes::from(vec![9; Lane::Bulk.max_body_bytes()]);
    const CHUNKS: usize = 256;
    let sender = nodes[0].clone();
    let start = now();
    let bulk = tokio::spawn(async move {
        futures_util::stream::iter(0..CHUNKS)
            .for_each_concurrent(16, |_| send_request(&sender, NodeId(2), Lane::Bulk, chunk.clone()))
            .await;
    });
    let mut times = Vec::new();
    while !bulk.is_finished() {
        let start = now();
        send_request(&nodes[0], NodeId(2), Lane::Heartbeat, Bytes::new()).await;
        times.push(start.elapsed());
        tokio::time::sleep(Duration::from_millis(2)).await;
    }
    let rate = CHUNKS as f64 / start.elapsed().as_secs_f64();
    times.sort();
    println!(
        "bulk {rate:.0} MiB/s; heartbeats meanwhile: p50 {:?}, p99 {:?}, worst {:?}",
        quantile(&times, 0.5),
        quantile(&times, 0.99),
        quantile(&times, 1.0)
    );
}

#[tokio::main]
async fn main() {
    measure_idle(2).await;
    measure_idle(3).await;
    measure_round_trips().await;
    for in_flight in [1, 32, 1000] {
        measure_throughput(in_flight).await;
    }
    measure_heartbeats_during_bulk().await;
}
