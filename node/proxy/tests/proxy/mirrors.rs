//! The links between the servers of a mirrored volume.

use std::path::PathBuf;

use longshore_proxy::MIRROR_LINKS;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{UnixListener, UnixStream};

use crate::fixtures::*;

const COPY: u64 = 0xab;

fn socket_on(host: &Host) -> PathBuf {
    host.folder.path().join(MIRROR_LINKS).join("00000000000000ab.sock")
}

async fn lead_to(home: &mut Host, mirror: &Host) {
    home.routes.mirrors.mirrors = [(COPY, mirror.node)].into();
    home.forward_to(&[mirror]).await;
}

/// Returns the socket of the mirror's server.
async fn connect_hosts(home: &mut Host, mirror: &mut Host) -> UnixListener {
    std::fs::create_dir(mirror.folder.path().join(MIRROR_LINKS)).unwrap();
    mirror.routes.mirrors.homes = [(COPY, home.node)].into();
    mirror.apply().await;
    lead_to(home, mirror).await;
    UnixListener::bind(socket_on(mirror)).unwrap()
}

/// Both ends of a link that has carried bytes in both directions.
async fn link(home: &Host, server: &UnixListener) -> (UnixStream, UnixStream) {
    let mut near = UnixStream::connect(socket_on(home)).await.unwrap();
    let (mut far, _) = soon(server.accept()).await.unwrap();
    let written = Vec::from_iter((0..3 << 20).map(|index: u32| (index % 251) as u8));
    let mut read = vec![0; written.len()];
    let (sent, received) =
        soon(async { tokio::join!(near.write_all(&written), far.read_exact(&mut read)) }).await;
    assert!(sent.is_ok() && received.is_ok() && read == written);
    far.write_u8(7).await.unwrap();
    assert_eq!(soon(near.read_u8()).await.unwrap(), 7);
    (near, far)
}

async fn assert_ends(stream: &mut UnixStream) {
    assert!(soon(stream.read_u8()).await.is_err());
}

#[tokio::test]
async fn only_the_home_reaches_a_mirror() {
    let [mut home, mut mirror, mut other] = Host::three().await;
    let server = connect_hosts(&mut home, &mut mirror).await;
    let (mut near, mut far) = link(&home, &server).await;

    lead_to(&mut other, &mirror).await;
    assert_ends(&mut UnixStream::connect(socket_on(&other)).await.unwrap()).await;
    stays_pending(server.accept()).await;

    mirror.routes.mirrors.homes = [(COPY, other.node)].into();
    mirror.apply().await;
    assert_ends(&mut near).await;
    assert_ends(&mut far).await;
    link(&other, &server).await;
}

#[tokio::test]
async fn new_link_of_a_home_ends_its_old_one() {
    let [mut home, mut mirror, _] = Host::three().await;
    let server = connect_hosts(&mut home, &mut mirror).await;
    let (_near, mut far) = link(&home, &server).await;
    let (mut near, _far) = link(&home, &server).await;
    assert_ends(&mut far).await;

    home.routes.mirrors.mirrors.clear();
    home.apply().await;
    assert_ends(&mut near).await;
    assert!(!socket_on(&home).exists());
}

#[tokio::test]
async fn link_keeps_no_replaced_proxy_alive() {
    let [mut home, mut mirror, _] = Host::three().await;
    let server = connect_hosts(&mut home, &mut mirror).await;
    for is_home in [true, false] {
        let (mut near, _far) = link(&home, &server).await;
        let host = if is_home { &mut home } else { &mut mirror };
        host.serve_again().ended().await;
        host.apply().await;
        assert_ends(&mut near).await;
    }

    // The first stream may still go to the connection with the old proxy.
    let redial = async {
        loop {
            assert_ends(&mut UnixStream::connect(socket_on(&home)).await.unwrap()).await;
        }
    };
    tokio::select! {
        biased;
        accepted = soon(server.accept()) => drop(accepted.unwrap()),
        () = redial => {}
    }
}
