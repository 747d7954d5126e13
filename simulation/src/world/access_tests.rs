//! Users at the nodes of a fleet: who gets in where, and what happens when a node is cut off.

use std::net::{IpAddr, Ipv4Addr};

use longshore_api::client::{Client, ClientError};
use longshore_api::identity::{Peer, PeerCertificate};
use longshore_api::types::{
    Action, ApiError, ErrorCode, OperationRequest, OperationView, Strategy, UserCreate,
};

use super::*;
use crate::checkers::CheckerSet;
use crate::plan::expand::{Options, expand};
use crate::plan::profile::Profile;
use crate::plan::{Hosts, PARTITION, Rule, Verdict};

const ALICE: Peer = Peer::Process { uid: 1001 };
const ADDRESS: IpAddr = IpAddr::V4(Ipv4Addr::new(192, 0, 2, 7));

/// Runs `work` with a fleet of three.
fn in_fleet(work: impl AsyncFnOnce(Arc<World>)) {
    let options = Options { profile: Profile::Calm, nodes: Some(3), ..Options::default() };
    let plan = expand(7, &options);
    let context = Context::new("world", Arc::new(HostClock::new(0, 0, 0)), random::stream(7, "world"));
    runtime::run(&context, async {
        let world = World::new(&plan, Recorder::new(CheckerSet::of(Vec::new())));
        world.form_fleet().await.expect("there are no faults");
        work(world).await;
    });
}

/// A client of the host's node that `peer` is.
fn client_as(world: &World, host: HostId, peer: Peer) -> Client {
    world.client_as(host, Some(peer)).expect("the host is up")
}

async fn add_alice(world: &World, role: &str) {
    let alice = UserCreate {
        name: "alice".into(),
        uids: vec![1001],
        roles: vec![role.into()],
        limits: Default::default(),
    };
    world.client(1).expect("the host is up").add_user(&alice).await.expect("there is no alice yet");
}

async fn submit(client: &Client) -> Result<OperationView, ClientError> {
    let action = Action::Pull { images: vec!["nginx:1".into()] };
    client.submit_operation(&OperationRequest::new(action, Strategy::Local), None).await
}

#[track_caller]
fn refusal<T: std::fmt::Debug>(result: Result<T, ClientError>) -> ApiError {
    match result {
        Err(ClientError::Api { error, .. }) => error,
        other => panic!("not refused: {other:?}"),
    }
}

#[test]
fn each_way_in_gives_the_rights_of_its_user() {
    in_fleet(async |world| {
        let plain = client_as(&world, 2, Peer::Plain(Ipv4Addr::LOCALHOST.into()));
        plain.list_tokens().await.expect("the fleet has no user");
        add_alice(&world, "developer").await;
        let certificate = |number| {
            let certificate = PeerCertificate { user: "alice".into(), number, serial: [3; 16] };
            Peer::Tls { ip: ADDRESS, certificate: Some(certificate) }
        };
        for (peer, name) in [(ALICE, "alice"), (certificate(1), "alice")] {
            assert_eq!(client_as(&world, 2, peer).caller().await.expect("she is a user").name, name);
        }
        let root = client_as(&world, 2, Peer::Process { uid: 0 }).caller().await.expect("root may do all");
        assert!(root.name.starts_with("root on "), "{root:?}");
        for (peer, code, part) in [
            (Peer::Process { uid: 1002 }, ErrorCode::Denied, "no user of this fleet has the uid 1002"),
            (Peer::Container { uid: 0 }, ErrorCode::Denied, "containers have no access"),
            (certificate(2), ErrorCode::Unauthenticated, "was removed"),
            (
                Peer::Tls { ip: ADDRESS, certificate: None },
                ErrorCode::Unauthenticated,
                "needs an access token",
            ),
        ] {
            let error = refusal(client_as(&world, 2, peer).status().await);
            assert!(error.code == code && error.message.contains(part) && error.hint.is_some(), "{error:?}");
        }
        plain.status().await.expect("a viewer may read it");
        assert_eq!(refusal(plain.list_tokens().await).code, ErrorCode::Denied);
    });
}

#[test]
fn developers_change_only_what_is_theirs() {
    in_fleet(async |world| {
        add_alice(&world, "developer").await;
        let (alice, root) = (client_as(&world, 3, ALICE), world.client(3).expect("the host is up"));
        let own = submit(&alice).await.expect("developers may pull");
        assert_eq!((own.session.as_str(), own.client.as_deref()), ("~alice", Some("alice")));
        let roots = submit(&root).await.expect("root may do all");
        let error = refusal(alice.cancel_operation(&roots.id).await);
        assert!(error.message.contains("only for own operations"), "{error:?}");
        assert_eq!(refusal(alice.pause_ring(true).await).code, ErrorCode::Denied);
    });
}

#[test]
fn removed_user_is_refused_at_every_node_at_once() {
    in_fleet(async |world| {
        for _ in 0..10 {
            add_alice(&world, "developer").await;
            for host in 1..=3 {
                submit(&client_as(&world, host, ALICE)).await.expect("alice is a user everywhere");
            }
            world.client(2).expect("the host is up").remove_user("alice").await.expect("she exists");
            for host in 1..=3 {
                let error = refusal(submit(&client_as(&world, host, ALICE)).await);
                assert_eq!(error.code, ErrorCode::Denied, "{error:?}");
            }
        }
    });
}

#[test]
fn node_that_is_cut_off_soon_serves_only_root() {
    in_fleet(async |world| {
        add_alice(&world, "developer").await;
        let alice = client_as(&world, 3, ALICE);
        alice.status().await.expect("she may read");
        for (from, to) in [(Hosts::Only(vec![3]), Hosts::All), (Hosts::All, Hosts::Only(vec![3]))] {
            let (name, chance_ppm) = (PARTITION.to_owned(), 1_000_000);
            world.fabric.add_rule(Rule { name, from, to, chance_ppm, verdict: Verdict::Drop });
        }
        alice.status().await.expect("the node's copy is a moment old");
        assert_eq!(refusal(submit(&alice).await).code, ErrorCode::NoQuorum);
        runtime::sleep_global(Duration::from_secs(12)).await;
        let error = refusal(alice.status().await);
        assert!(error.code == ErrorCode::NoQuorum && error.message.contains("only root"), "{error:?}");
        world.client(3).expect("the host is up").status().await.expect("root needs no quorum");
        world.fabric.heal();
        runtime::sleep_global(Duration::from_secs(10)).await;
        alice.status().await.expect("the node has contact again");
    });
}
