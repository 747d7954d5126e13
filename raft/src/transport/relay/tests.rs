//! Three nodes in memory, between two of which the link breaks.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use longshore_core::lineage::DataVersion;
use longshore_core::{NodeId, Runtime};
use proptest::prelude::*;

use super::message::{Cargo, Head};
use super::{Outlook, Relay};
use crate::recorded::{Records, each};
use crate::transport::memory::{Link, MemoryNetwork};
use crate::transport::*;

const A: NodeId = NodeId(1);
const B: NodeId = NodeId(2);
const C: NodeId = NodeId(3);
const TIMEOUT: Duration = Duration::from_millis(500);
/// Longer than a detour outlasts its cause.
const SLOW: Duration = Duration::from_secs(10);

/// Replies with the sender's id and the request, and refuses `no`.
#[derive(Default)]
struct Echo {
    is_shut: AtomicBool,
}

impl Handler for Echo {
    fn on_request(&self, from: NodeId, _: Lane, body: Bytes, replier: Replier) {
        match &*body {
            b"no" => replier.refuse("unwanted"),
            b"slow" => Runtime::run_task("reply late", async move {
                Runtime::sleep(SLOW).await;
                replier.reply(body);
            }),
            _ => replier.reply([&[from.0 as u8], &*body].concat().into()),
        }
    }
}

impl Gatekeeper for Echo {
    fn shown(&self) -> Option<DataVersion> {
        Some(DataVersion::default())
    }

    fn lets_in(&self, _: NodeId, _: Option<DataVersion>) -> bool {
        !self.is_shut.load(Ordering::Relaxed)
    }

    fn on_turned_away(&self, _: NodeId) {}

    fn on_claim(&self, _: NodeId, claim: Bytes) -> BoxFuture<Result<Bytes, String>> {
        Box::pin(std::future::ready(Ok(claim)))
    }
}

struct Node {
    echo: Arc<Echo>,
    relay: Arc<Relay>,
    transport: TransportRef,
}

async fn fleet() -> (MemoryNetwork, [Node; 3]) {
    fleet_with(Duration::ZERO).await
}

/// `grace`: as [`Outlook::grace`].
async fn fleet_with(grace: Duration) -> (MemoryNetwork, [Node; 3]) {
    let fleet = new_fleet(grace);
    Runtime::sleep(super::CONNECTED_WITHIN).await;
    fleet
}

fn new_fleet(grace: Duration) -> (MemoryNetwork, [Node; 3]) {
    let network = MemoryNetwork::new(1);
    let nodes = [A, B, C].map(|id| {
        let echo = Arc::new(Echo::default());
        let relay = Relay::new(echo.clone(), echo.clone());
        network.attach(id, relay.clone());
        let helpers = Vec::from_iter([A, B, C].into_iter().filter(|other| *other != id));
        relay.set_outlook(move || Outlook { helpers: helpers.clone(), grace });
        Node { echo, transport: relay.over(network.transport(id)), relay }
    });
    (network, nodes)
}

impl Node {
    async fn ask(&self, to: NodeId, body: &'static str) -> Result<Bytes, TransportError> {
        self.transport.request(to, Lane::Control, body.into(), TIMEOUT).await
    }

    /// Lets a request fail, and waits for the search that this begins.
    async fn notice(&self, peer: NodeId) -> Vec<(NodeId, NodeId)> {
        self.ask(peer, "lost").await.unwrap_err();
        Runtime::sleep(TIMEOUT).await;
        self.relay.detours().iter().map(|it| (it.peer, it.helper)).collect()
    }
}

#[tokio::test(start_paused = true)]
async fn link_that_is_cut_in_any_direction_is_bypassed_until_it_works_again() {
    for cuts in [&[(A, B)][..], &[(B, A)], &[(A, B), (B, A)]] {
        let (network, [a, b, _c]) = fleet().await;
        cuts.iter().for_each(|(from, to)| network.cut(*from, *to));
        assert_eq!(a.notice(B).await, [(B, C)]);
        assert_eq!(a.ask(B, "hello").await.unwrap(), "\x01hello");
        assert_eq!(b.ask(A, "back").await.unwrap(), "\x02back", "the greeting serves both ends");
        let refused = a.ask(B, "no").await;
        assert!(matches!(refused, Err(TransportError::Refused { to: B, reason }) if reason == "unwanted"));

        network.heal();
        Runtime::sleep(Duration::from_secs(6)).await;
        assert_eq!((a.relay.detours(), b.relay.detours()), (vec![], vec![]));
    }
}

#[tokio::test(start_paused = true)]
async fn peer_that_is_slow_for_all_gets_no_detour_and_takes_none() {
    let (network, [a, b, _c]) = fleet().await;
    for from in [A, C] {
        network.set_link(from, B, Link { delay_ms: 600..601, ..Link::default() });
    }
    a.notice(B).await;
    Runtime::sleep(TIMEOUT).await;
    assert_eq!((a.relay.detours(), b.relay.detours()), (vec![], vec![]));
}

#[tokio::test(start_paused = true)]
async fn detour_between_overloaded_hosts_outlasts_late_answers() {
    let (network, [a, _b, _c]) = fleet_with(Duration::from_millis(1_600)).await;
    network.cut(A, B);
    a.notice(B).await;
    Runtime::sleep(TIMEOUT).await;
    let detours = a.relay.detours();
    assert_eq!(detours.len(), 1);

    network.set_link(A, C, Link { delay_ms: 1_200..1_201, ..Link::default() });
    assert_eq!(a.transport.request(B, Lane::Control, "slow".into(), SLOW * 2).await.unwrap(), "slow");
    assert_eq!(a.relay.detours(), detours);
}

#[tokio::test(start_paused = true)]
async fn link_that_has_lost_only_the_first_probe_gets_no_detour() {
    let (network, [a, b, _c]) = fleet().await;
    network.set_link(A, C, Link { delay_ms: 10..11, ..Link::default() });
    network.cut(A, B);
    a.ask(B, "lost").await.unwrap_err();
    Runtime::sleep(Duration::from_millis(50)).await;
    network.set_link(A, B, Link::default());
    Runtime::sleep(TIMEOUT).await;
    assert_eq!((a.relay.detours(), b.relay.detours()), (vec![], vec![]));
}

#[tokio::test(start_paused = true)]
async fn peer_that_is_dead_or_refused_gets_no_detour() {
    let (network, [a, b, _c]) = fleet().await;
    network.cut(A, B);
    b.echo.is_shut.store(true, Ordering::Relaxed);
    assert_eq!(a.notice(B).await, []);

    let (network, [a, _b, _c]) = fleet().await;
    network.detach(B);
    assert_eq!(a.notice(B).await, []);

    let (network, [a, b, _c]) = fleet().await;
    network.cut(A, B);
    b.transport.set_peers(Vec::new(), vec![A]);
    assert_eq!(a.notice(B).await, [], "a removed node stays out");
}

#[tokio::test(start_paused = true)]
async fn call_on_a_detour_gets_its_reply_after_the_link_has_healed() {
    let (network, [a, _b, _c]) = fleet().await;
    network.cut(A, B);
    assert_eq!(a.notice(B).await, [(B, C)]);
    let call = a.transport.request(B, Lane::Control, "slow".into(), SLOW * 2);
    network.heal();
    assert_eq!(call.await.unwrap(), "slow");
    assert_eq!(a.relay.detours(), []);
}

#[tokio::test(start_paused = true)]
async fn node_that_has_just_started_gets_time_to_connect() {
    let (network, [a, _b, _c]) = new_fleet(Duration::ZERO);
    network.cut(A, B);
    assert_eq!(a.notice(B).await, []);
    Runtime::sleep(super::CONNECTED_WITHIN).await;
    assert_eq!(a.notice(B).await, [(B, C)]);
}

#[tokio::test(start_paused = true)]
async fn detour_ends_with_its_helper() {
    let (network, [a, _b, _c]) = fleet().await;
    network.cut(A, B);
    assert_eq!(a.notice(B).await, [(B, C)]);
    network.detach(C);
    Runtime::sleep(Duration::from_secs(3)).await;
    assert_eq!(a.relay.detours(), []);
}

#[test]
fn heads_are_encoded_as_recorded() {
    let mut records = Records::beside(file!());
    let cargos = each![
        ("hello", Cargo::Hello(DataVersion::default())),
        ("turned-away", Cargo::TurnedAway),
        ("claim", Cargo::Claim),
        ("request", Cargo::Request { from_start: 1_601, to_start: 1_602 }),
    ];
    let heads = each![
        ("probe", Head::Probe),
        ("forward", Head::Forward { to: B, timeout_ms: 1_603, cargo: Cargo::Claim }),
        ("deliver", Head::Deliver { from: A, cargo: Cargo::Claim }),
    ];
    let carried = cargos.into_iter().map(|(name, cargo)| (name, Head::Deliver { from: A, cargo }));
    let split = |bytes: &[u8]| Head::split(&bytes.to_vec().into()).map(|(head, _)| head).ok_or("no head");
    records.check(heads.into_iter().chain(carried).collect(), |head| head.with(b"body").to_vec(), split);
    records.finish();
}

proptest! {
    #[test]
    fn any_bytes_are_a_head_and_a_rest_or_nothing(mut bytes in prop::collection::vec(0..6_u8, 0..40)) {
        bytes.insert(0, super::message::RELAY_TAG);
        if let Some((head, body)) = Head::split(&bytes.clone().into()) {
            prop_assert_eq!(head.with(&body), bytes);
        }
    }
}
