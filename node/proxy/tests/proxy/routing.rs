//! Which container gets a connection.

use std::time::Duration;

use longshore_core::Runtime;
use longshore_proxy::Backend;
use tokio::io::AsyncReadExt;

use crate::fixtures::*;

#[tokio::test]
async fn containers_take_turns_and_one_that_refuses_is_skipped() {
    let mut host = Host::start(&fleet(), 1).await;
    let (a, b, (dead, _)) = (echo('a').await, echo('b').await, container('c').await);
    let b = Backend { ip: dead.ip, ports: [(TARGET, (b.ip, TARGET).into())].into(), ..b };
    host.set_backends(&[&a, &b]).await;
    assert_eq!([host.served_by().await, host.served_by().await], ['a', 'b']);
    host.set_backends(&[&dead, &a]).await;
    assert_eq!([host.served_by().await, host.served_by().await], ['a', 'a']);
}

#[tokio::test]
async fn a_removed_container_keeps_its_connections_and_gets_no_new_ones() {
    let (near, mut far) = Host::pair(&echo('a').await).await;
    let mut old = [established(near.connect().await).await, established(far.connect().await).await];
    assert_eq!(far.set_backends(&[&echo('b').await]).await.connections, [("a".into(), 2)].into());
    assert_eq!([near.served_by().await, far.served_by().await], ['b', 'b']);
    for stream in &mut old {
        assert_echoes(stream).await;
    }
    drop(old);
    until(async || far.apply().await.connections.is_empty()).await;
}

#[tokio::test]
async fn local_containers_come_first() {
    let (mut near, _far) = Host::pair(&echo('a').await).await;
    near.set_backends(&[&echo('b').await]).await;
    assert_eq!([near.served_by().await, near.served_by().await], ['b', 'b']);
    let (dead, _) = container('c').await;
    near.set_backends(&[&dead]).await;
    assert_eq!(near.served_by().await, 'a');
}

#[tokio::test]
async fn a_connection_waits_for_a_container_here_or_there() {
    let a = echo('a').await;
    let (near, mut far) = Host::pair(&a).await;
    far.set_backends(&[]).await;
    let clients = [near.connect().await, far.connect().await];
    let mut both = Box::pin(futures_util::future::try_join_all(clients.map(exchange)));
    stays_pending(&mut both).await;
    far.set_backends(&[&a]).await;
    assert_eq!(both.await.unwrap(), ['a', 'a']);
}

#[tokio::test]
async fn a_forwarded_connection_is_not_forwarded_again() {
    let [mut first, mut second, mut third] = Host::three().await;
    third.set_backends(&[&echo('c').await]).await;
    second.forward_to(&[&third]).await;
    first.forward_to(&[&second]).await;
    assert_eq!(second.served_by().await, 'c');
    let mut waiting = Box::pin(exchange(first.connect().await));
    stays_pending(&mut waiting).await;
    first.forward_to(&[&second, &third]).await;
    assert_eq!(waiting.await.unwrap(), 'c');
    assert_eq!([first.served_by().await, first.served_by().await], ['c', 'c']);
}

#[tokio::test]
async fn a_peer_reaches_only_ports_that_the_far_routes_have() {
    let (near, mut far) = Host::pair(&echo('a').await).await;
    assert_eq!(near.served_by().await, 'a');
    far.web().published.clear();
    far.apply().await;
    stays_pending(near.connect().await.read_u8()).await;
}

#[tokio::test]
async fn a_dead_peer_is_passed_over_and_its_streams_are_reset_when_it_has_left() {
    let [mut near, mut dying, mut living] = Host::three().await;
    dying.set_backends(&[&echo('a').await]).await;
    living.set_backends(&[&echo('b').await]).await;
    let (address, cut) = cable(dying.setup.listen).await;
    dying.setup.listen = address;
    near.forward_to(&[&dying]).await;
    let mut stream = established(near.connect().await).await;
    cut.cancel();
    let mut waiting = Box::pin(exchange(near.connect().await));
    stays_pending(&mut waiting).await;
    near.forward_to(&[&dying, &living]).await;
    assert_eq!([waiting.await.unwrap(), near.served_by().await, near.served_by().await], ['b'; 3]);
    near.forward_to(&[&living]).await;
    assert_reset(&mut stream).await;
}

#[tokio::test]
async fn streams_to_a_former_peer_go_on_while_it_answers() {
    let (mut near, _far) = Host::pair(&echo('a').await).await;
    let mut stream = established(near.connect().await).await;
    near.forward_to(&[]).await;
    Runtime::sleep(Duration::from_millis(2500)).await;
    assert_echoes(&mut stream).await;
}

#[tokio::test]
async fn removed_nodes_and_other_authorities_are_refused() {
    let (near, mut far) = Host::pair(&echo('a').await).await;
    let mut stream = established(near.connect().await).await;
    let mut stranger = Host::start(&fleet(), 3).await;
    stranger.forward_to(&[&far]).await;
    far.setup.removed = vec![near.node];
    far.apply().await;
    assert_reset(&mut stream).await;
    for host in [near, stranger] {
        assert!(Runtime::timeout(Duration::from_secs(1), host.connect().await.read_u8()).await.is_err());
    }
}

#[tokio::test]
async fn a_restarted_peer_is_dialled_again() {
    let (near, mut far) = Host::pair(&echo('a').await).await;
    let mut stream = established(near.connect().await).await;
    far.stop().await;
    assert_reset(&mut stream).await;
    far.serve_again();
    assert_eq!(near.served_by().await, 'a');
}

#[tokio::test]
async fn a_peer_that_has_crashed_serves_again_before_its_connection_times_out() {
    let (near, mut far) = Host::pair(&echo('a').await).await;
    far.stop().await;
    let process = tokio::runtime::Runtime::new().unwrap();
    let options = longshore_proxy::Options { folder: far.folder.path().into() };
    process.spawn(longshore_proxy::serve(options, Default::default()));
    let mut stream = established(near.connect().await).await;
    // Its tasks end where they are, so it sends no farewell.
    Runtime::blocking(move || drop(process)).await.unwrap();
    far.serve_again();
    assert_eq!(near.served_by().await, 'a');
    assert_reset(&mut stream).await;
}
