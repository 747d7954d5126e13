//! `longshore rotate`: applications notice nothing, and a thief is locked out.

use std::fs;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use longshore_client::api::types::{NodeState, RotationPhase, RotationView};
use longshore_core::NodeId;
use longshore_raft::transport::default_crypto;
use longshore_raft::transport::pki::Authority;
use longshore_tests::cli::{Cli, CommandOutput};
use longshore_tests::hosts::{Hosts, under_requests};
use longshore_tests::peer::{Peer, Start};
use longshore_tests::protected::start_guard;
use longshore_tests::tools::{Tool, have};
use longshore_tests::users::{tls_cli, tls_host};
use longshore_tests::{Fleet, eventually, machine};
use quinn::crypto::rustls::QuicClientConfig;
use quinn::rustls::pki_types::pem::PemObject;
use quinn::rustls::pki_types::{CertificateDer, PrivateKeyDer};
use quinn::rustls::{ClientConfig, RootCertStore};

use crate::guarantees::Shop;
use crate::snapshot::{passphrase_file, restore, save};

const WAIT: Duration = Duration::from_secs(60);
/// Ports and protocols of nodes and of proxies.
const DOORS: [(u16, &str); 2] = [(7400, "longshore-raft/1"), (7403, "longshore-tunnel/1")];
const STRANGER: NodeId = NodeId(99);

fn run(peer: &Peer, words: &str) -> CommandOutput {
    peer.cli(words.split(' ')).timeout(WAIT).run()
}

fn await_rotation(peer: &Peer, is_reached: impl Fn(RotationView) -> bool) {
    eventually("the rotation to go on", WAIT, || peer.http().get("/v1/rotation").is_ok_and(&is_reached));
}

fn authority_file(peer: &Peer) -> Vec<u8> {
    fs::read(peer.spec.data_dir.join("ca.crt")).unwrap()
}

/// Keeps a node from storing its certificates, and so from confirming a step. Returns what ends
/// that.
fn hold(peer: &Peer) -> impl FnOnce() + use<> {
    let folder = peer.spec.data_dir.join("trust");
    fs::remove_dir_all(&folder).and_then(|()| fs::write(&folder, "")).unwrap();
    || fs::remove_file(folder).unwrap()
}

/// Searches the files of a folder for the key of an authority.
fn steal(path: &Path, certificate: &[u8]) -> Option<Authority> {
    if let Ok(entries) = fs::read_dir(path) {
        return entries.flatten().find_map(|entry| steal(&entry.path(), certificate));
    }
    let text = String::from_utf8_lossy(&fs::read(path).ok()?).into_owned();
    text.match_indices("-----BEGIN PRIVATE KEY").find_map(|(at, _)| {
        let key = text[at..].split_inclusive("END PRIVATE KEY-----\n").next()?;
        Authority::from_pem(certificate, key.as_bytes()).ok()
    })
}

/// Whether the first node, and its proxy, complete a handshake with a forged certificate.
fn lets_in(first: &Peer, stolen: &Authority, poses_as: NodeId) -> [bool; 2] {
    let (forged, mut roots) = (stolen.issue(poses_as).unwrap(), RootCertStore::empty());
    roots.add(CertificateDer::from_pem_slice(&authority_file(first)).unwrap()).unwrap();
    let key = PrivateKeyDer::from_pem_slice(forged.key().to_pem().as_bytes()).unwrap();
    let tls =
        ClientConfig::builder_with_provider(default_crypto().into()).with_safe_default_protocol_versions();
    let tls = tls
        .unwrap()
        .with_root_certificates(roots)
        .with_client_auth_cert(vec![forged.certificate().into()], key);
    let (mut tls, runtime) =
        (tls.unwrap(), tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap());
    DOORS.map(|(port, protocol)| {
        tls.alpn_protocols = vec![protocol.into()];
        let config = quinn::ClientConfig::new(Arc::new(QuicClientConfig::try_from(tls.clone()).unwrap()));
        let (address, name) =
            (SocketAddr::from((*first.spec.listen.ip(), port)), format!("n1.{}.longshore", stolen.fleet()));
        runtime.block_on(async {
            let endpoint = quinn::Endpoint::client(([0; 4], 0).into()).unwrap();
            let connection =
                endpoint.connect_with(config, address, &name).unwrap().await.expect("the server's part");
            // In TLS 1.3, the server checks the client's certificate after the client is done.
            while connection.close_reason().is_none() && connection.stats().frame_rx.handshake_done == 0 {
                longshore_core::Runtime::sleep(Duration::from_millis(10)).await;
            }
            !matches!(connection.close_reason(), Some(quinn::ConnectionError::ConnectionClosed(_)))
        })
    })
}

fn rotate_while_leaders_die(fleet: &mut Fleet) {
    let mut held = fleet.follower();
    let mut release = hold(&fleet.peers[held]);
    run(&fleet.peers[0], "rotate --detach").ok();
    run(&fleet.peers[1], "rotate").fails(1, &["rotation 1 is under way"], &["longshore rotate --status"]);
    for phase in [RotationPhase::Closing, RotationPhase::Distributing, RotationPhase::Encrypting] {
        let holder = &fleet.peers[held];
        await_rotation(holder, |view| view.phase == Some(phase) && view.awaited == [holder.name()]);
        run(holder, &format!("cache set carts {phase:?} kept")).ok();
        let leader = fleet.leader();
        fleet.peers[leader].kill9();
        fleet.peers[leader].restart();
        fleet.wait_settled();
        // That node has confirmed this step, and holds up the next one.
        held = (0..3).find(|it| ![held, leader].contains(it)).unwrap();
        std::mem::replace(&mut release, hold(&fleet.peers[held]))();
    }
    release();
    await_rotation(&fleet.peers[0], |view| view.phase.is_none());
}

fn assert_cached(peer: &Peer, keys: &[&str]) {
    keys.iter().for_each(|key| assert_eq!(run(peer, &format!("cache get carts {key}")).ok().trim(), "kept"));
}

#[test]
fn rotation_disturbs_no_application_and_locks_out_a_stolen_folder() {
    if !have(Tool::Docker) {
        return;
    }
    let (_machine, mut hosts) = (machine::lock_shared(), Hosts::start("rotate"));
    let _guards: Vec<_> = hosts.fleet.peers.iter().map(start_guard).collect();
    let shop = Shop::deploy(&hosts, 0, 0);
    for words in ["cache ns create carts --encrypt", "cache set carts old kept", "point create shop0"] {
        hosts.run(0, words).ok();
    }
    let old_point = hosts.run(0, "point ls shop0 -q").ok().trim().to_owned();
    let (snapshot, _) = save(&hosts.fleet, 0, "old.age", &[]);
    shop.write(&hosts, 0, "later");
    let (before, addresses) = (hosts.processes(), [0, 1, 2].map(|host| hosts.engines.address(host)));
    let answers = under_requests(&addresses, 8080, || {
        rotate_while_leaders_die(&mut hosts.fleet);
        shop.update(&hosts, 1, "1").run().ok();
    });
    let failed = Vec::from_iter(answers.iter().filter(|it| it.as_deref() != Ok("1 s3cr3t")));
    println!("{} of {} requests failed during the rotation", failed.len(), answers.len());
    assert!(failed.is_empty() && answers.len() > 100, "{failed:?}");
    assert_eq!(hosts.processes(), before);
    hosts
        .fleet
        .peers
        .iter()
        .for_each(|it| assert_cached(it, &["old", "Closing", "Distributing", "Encrypting"]));

    hosts.fleet.peers[2].kill9();
    let (first, sold) = (&hosts.fleet.peers[0], &hosts.fleet.peers[2]);
    let stolen = steal(&sold.spec.data_dir, &authority_file(first)).expect("each member has the key");
    assert_eq!([STRANGER, NodeId(2)].map(|node| lets_in(first, &stolen, node)), [[true; 2], [false; 2]]);
    hosts.fleet.wait_node_state(0, "p3", NodeState::Failed, WAIT);
    let removed = hosts.run(0, "node rm p3 --yes");
    assert!(removed.code == 0 && removed.stderr.contains("longshore rotate"), "{removed}");
    let rotated = hosts.run(0, "rotate");
    assert!(rotated.code == 0 && rotated.stdout.contains("shop0/pw"), "{rotated}");
    hosts.run(0, "point create shop0").ok();
    assert_eq!([STRANGER, NodeId(2)].map(|node| lets_in(first, &stolen, node)), [[false; 2]; 2]);
    let mut thief = sold.spec.spawn(&Start::Run);
    assert!(thief.wait_exit(WAIT) != 0 && thief.stderr().contains("removed"), "{}", thief.stderr());
    assert!(steal(&sold.spec.data_dir, &authority_file(first)).is_none());

    let [old, new] = [(&*old_point, "old.point"), ("shop0", "new.point")].map(|(point, file)| {
        let file = hosts.fleet.sandbox.path(file).display().to_string();
        hosts.run(1, &format!("point export {point} {file}")).ok();
        file
    });
    hosts.run(1, "session move shop0 --to p2").ok();
    shop.await_answer(&hosts, 0, "1", "later");
    hosts.run(1, &format!("point restore {old_point} --force")).ok();
    shop.await_answer(&hosts, 0, "1", "kept");

    hosts.fleet.peers[..2].iter_mut().for_each(Peer::kill9);
    let spec = hosts.fleet.sandbox.spec(4);
    restore(&snapshot, &passphrase_file(&hosts.fleet.sandbox), &spec).ok();
    let restored = spec.start(&Start::Run);
    assert_cached(&restored, &["old"]);
    run(&restored, &format!("point import {new}")).fails(2, &["needs the keys of rotation 2"], &[]);
    run(&restored, &format!("point import {old}")).ok();
}

#[test]
fn absent_hosts_and_old_credentials_are_told_what_to_do() {
    let (_machine, mut fleet) = (machine::lock_shared(), Fleet::of(3, "absent"));
    let token = fleet.add_user_with_token("lead", "admin");
    let certify = |fleet: &Fleet, name: &str| {
        let folder = fleet.sandbox.path(name);
        fleet.admin(&["access", "cert", "create", "lead", "--out", folder.to_str().unwrap()]);
        Cli::new(["status", "--host", &tls_host(&fleet.peers[0])]).env("DOCKER_CERT_PATH", folder)
    };
    let with_certificate = certify(&fleet, "old");
    with_certificate.run().ok();
    tls_cli(&fleet.peers[0], &token, "rotate --yes").run().fails(
        1,
        &["connected"],
        &["sudo longshore rotate"],
    );

    fleet.peers[2].kill9();
    fleet.wait_node_state(0, "p3", NodeState::Failed, WAIT);
    let first = &fleet.peers[0];
    run(first, "rotate").fails(1, &["p3 does not respond"], &["node rm p3", "--without-absent"]);
    run(first, "rotate --without-absent").fails(1, &["tokens and certificates"], &["--yes"]);
    for _ in 0..2 {
        assert!(run(first, "rotate --without-absent --yes").ok().contains("Nodes that are away: p3"));
    }
    run(first, "cache ns create carts --encrypt").ok();
    run(first, "cache set carts new kept").ok();
    let join = Start::Join { token: fleet.token.clone(), seeds: vec![first.spec.seed()] };
    for (refused, remedy) in [
        (tls_cli(first, &token, "status").run(), "longshore access token create"),
        (with_certificate.run(), "longshore access cert create"),
        (fleet.sandbox.spec(4).run_to_exit(&join), "longshore token create"),
    ] {
        assert!(refused.code != 0 && refused.stderr.contains(remedy), "{refused}");
    }
    certify(&fleet, "new").run().ok();
    let token = fleet.create_access_token("lead", &[]).token;
    fleet.token = run(first, "token create -q").ok().trim().to_owned();
    fleet.join(fleet.sandbox.spec(4));

    fleet.peers[2].restart();
    fleet.wait_settled();
    let returned = &fleet.peers[2];
    eventually("p3 to serve the new token", WAIT, || tls_cli(returned, &token, "status").run().code == 0);
    assert_cached(returned, &["new"]);
    run(returned, "rotate --yes").ok();
    assert!(fleet.peers.iter().all(|peer| authority_file(peer) == authority_file(returned)));
}
