//! Broken ways between proxies, each test in a network namespace of its own.

use tokio::io::AsyncReadExt;

use crate::fixtures::*;

/// Drops the packets from one host to another, with a rule of the routing.
fn link(change: &str, from: &Host, to: &Host) {
    shell(&format!("ip rule {change} pref 1 from {} to {} ipproto udp blackhole", from.ip, to.ip));
}

/// The first forwards to the second. It has a connection to the third, which knows no peer.
async fn triangle() -> [Host; 3] {
    shell("ip rule add pref 9 table local && ip rule del pref 0");
    let [mut near, mut far, third] = Host::three().await;
    far.set_backends(&[&echo('a').await]).await;
    near.forward_to(&[&far]).await;
    near.routes.peers.insert(third.node, third.setup.listen);
    near.apply().await;
    [near, far, third]
}

async fn survives(break_link: impl Fn(&str, &Host, &Host)) {
    let [near, far, mut third] = triangle().await;
    let mut open = established(near.connect().await).await;
    break_link("add", &near, &far);
    assert_echoes(&mut open).await;
    assert_eq!(near.served_by().await, 'a');
    until(async || near.apply().await.broken_ways == [(far.node, true)].into()).await;
    break_link("del", &near, &far);
    until(async || near.apply().await.broken_ways.is_empty()).await;
    third.stop().await;
    assert_echoes(&mut open).await;
}

#[tokio::test]
async fn connections_survive_a_broken_way_there() {
    if is_isolated("") {
        survives(link).await;
    }
}

#[tokio::test]
async fn connections_survive_a_broken_way_back() {
    if is_isolated("") {
        survives(|change, near, far| link(change, far, near)).await;
    }
}

#[tokio::test]
async fn proxies_that_have_never_met_take_a_detour_also_after_an_update() {
    if !is_isolated("") {
        return;
    }
    let [mut near, mut far, mut third] = triangle().await;
    far.stop().await;
    link("add", &near, &far);
    link("add", &far, &near);
    far.serve_again();
    assert_eq!(near.served_by().await, 'a');
    for host in [&mut far, &mut third] {
        host.serve_again().ended().await;
        assert_eq!(near.served_by().await, 'a');
    }
    near.serve_again().ended().await;
    assert_eq!(near.served_by().await, 'a');
}

#[tokio::test]
async fn a_closed_port_is_reported() {
    if !is_isolated("") {
        return;
    }
    let [near, far, third] = triangle().await;
    link("add", &near, &far);
    link("add", &third, &far);
    until(async || near.apply().await.broken_ways == [(far.node, false)].into()).await;
    stays_pending(near.connect().await.read_u8()).await;
}

#[tokio::test]
async fn a_proxy_behind_nat_binds_its_own_address() {
    if !is_isolated("") {
        return;
    }
    let (mut near, mut far) = Host::pair(&echo('a').await).await;
    let inner = (own_ip(), 7403).into();
    (far.setup.listen, far.setup.behind_nat) = (([192, 0, 2, 1], 7403).into(), Some(inner));
    assert_eq!(far.apply().await.problems, [""; 0]);
    near.routes.peers.insert(far.node, inner);
    near.apply().await;
    assert_eq!(near.served_by().await, 'a');
}

#[tokio::test]
async fn proxy_that_is_no_peer_answers_a_probe_until_its_way_breaks() {
    if !is_isolated("") {
        return;
    }
    let [_near, far, third] = triangle().await;
    let answers = async || longshore_proxy::probe(third.folder.path(), far.setup.listen).await.unwrap();
    until(answers).await;
    link("add", &far, &third);
    assert!(!answers().await);
}

#[tokio::test]
async fn unused_ways_to_many_peers_rest_and_get_a_detour_when_they_are_needed() {
    if !has_nft() || !is_isolated("") {
        return;
    }
    shell("ip rule add pref 9 table local && ip rule del pref 0");
    let (fleet, mut others) = (fleet(), Vec::new());
    let mut near = Host::start(&fleet, 1).await;
    for (node, name) in (2..).zip('a'..='h') {
        let mut other = Host::start(&fleet, node).await;
        other.set_backends(&[&echo(name).await]).await;
        near.routes.peers.insert(node, other.setup.listen);
        others.push(other);
    }
    let set = "set called { type ipv4_addr; flags dynamic; timeout 2s; }";
    let rule = format!("ip saddr {} udp dport 17403 update @called {{ ip daddr }}", near.ip);
    shell(&format!(
        "nft 'table ip test {{ {set}; chain out {{ type filter hook output priority 0; {rule}; }}; }}'"
    ));
    let called = || {
        let listed = shell("nft list set ip test called");
        Vec::from_iter(others.iter().filter(|it| listed.contains(&format!("{} ", it.ip))).map(|it| it.node))
    };
    near.web().nodes = vec![7];
    near.apply().await;
    let mut open = established(near.connect().await).await;
    until(async || called().len() == others.len()).await;
    until(async || called() == [2, 3, 4, 7]).await;
    link("add", &near, &others[7]);
    for (node, name) in [(8, 'g'), (9, 'h')] {
        near.web().nodes = vec![node];
        assert!(near.apply().await.broken_ways.is_empty());
        assert_eq!(near.served_by().await, name);
    }
    until(async || near.apply().await.broken_ways == [(9, true)].into()).await;
    link("add", &near, &others[5]);
    assert_echoes(&mut open).await;
}
