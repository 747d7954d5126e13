//! What arrives at the other end, on one host and through a tunnel.

use std::net::SocketAddr;

use futures_util::future::join_all;
use tokio::io::{AsyncReadExt, AsyncWriteExt, Interest};
use tokio::net::TcpStream;

use crate::fixtures::*;

/// Runs `check` with the client's and the container's end of a local and of a tunnelled connection.
async fn on_both_paths(check: impl AsyncFn(TcpStream, TcpStream)) {
    let (backend, listener) = container('a').await;
    let (near, far) = Host::pair(&backend).await;
    for host in [&far, &near] {
        let client = host.connect().await;
        soon(check(client, soon(listener.accept()).await.unwrap().0)).await;
        until(async || far.apply().await.connections.is_empty()).await;
    }
}

async fn send_and_end(mut from: impl AsyncWriteExt + Unpin, mut to: impl AsyncReadExt + Unpin, data: &[u8]) {
    let mut received = Vec::new();
    let send = async {
        from.write_all(data).await?;
        from.shutdown().await
    };
    futures_util::try_join!(send, to.read_to_end(&mut received)).unwrap();
    assert!(received == data, "{} of {} bytes", received.len(), data.len());
}

fn reset(stream: TcpStream) {
    stream.set_zero_linger().unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn large_transfers_arrive_intact_in_both_directions() {
    let data: Vec<u8> = (0..800_000u32).flat_map(u32::to_le_bytes).collect();
    on_both_paths(async |mut client, mut server| {
        let ((from_client, to_client), (from_server, to_server)) = (client.split(), server.split());
        tokio::join!(
            send_and_end(to_client, from_server, &data),
            send_and_end(to_server, from_client, &data)
        );
    })
    .await;
}

#[tokio::test]
async fn a_half_closed_connection_carries_the_other_direction() {
    on_both_paths(async |mut client, mut server| {
        send_and_end(&mut client, &mut server, b"request").await;
        send_and_end(&mut server, &mut client, b"reply").await;
    })
    .await;
    on_both_paths(async |mut client, mut server| {
        send_and_end(&mut server, &mut client, b"").await;
        send_and_end(&mut client, &mut server, b"late").await;
    })
    .await;
}

#[tokio::test]
async fn a_reset_arrives_as_a_reset_after_the_data_before_it() {
    on_both_paths(async |mut client, mut server| {
        client.write_u8(1).await.unwrap();
        server.peek(&mut [0]).await.unwrap();
        server.write_u32(413).await.unwrap();
        reset(server);
        assert_eq!(client.read_u32().await.unwrap(), 413);
        assert_reset(&mut client).await;
    })
    .await;
    on_both_paths(async |client, mut server| {
        reset(client);
        assert_reset(&mut server).await;
    })
    .await;
}

#[tokio::test]
async fn a_reset_after_a_half_close_is_passed_on() {
    on_both_paths(async |mut client, mut server| {
        send_and_end(&mut client, &mut server, b"request").await;
        reset(client);
        server.ready(Interest::ERROR).await.unwrap();
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_tunnel_carries_many_connections_beside_one_that_is_not_read() {
    let (near, _far) = Host::pair(&echo('a').await).await;
    let mut stuck = established(near.connect().await).await;
    stays_pending(stuck.write_all(&vec![0; 64 << 20])).await;
    let mut streams = Vec::new();
    for _ in 0..6 {
        streams.extend(join_all((0..50).map(|_| async { established(near.connect().await).await })).await);
    }
    join_all(streams.iter_mut().map(assert_echoes)).await;
}

fn v2_header(client: SocketAddr, destination: SocketAddr) -> Vec<u8> {
    let (SocketAddr::V4(from), SocketAddr::V4(to)) = (client, destination) else { panic!("IPv4 only") };
    let (ips, ports) = ([from, to].map(|it| it.ip().octets()), [from, to].map(|it| it.port().to_be_bytes()));
    [&b"\r\n\r\n\0\r\nQUIT\n\x21\x11\0\x0c"[..], ips.as_flattened(), ports.as_flattened()].concat()
}

#[tokio::test]
async fn proxy_headers_are_believed_from_balancers_only_and_sent_on_request() {
    let (backend, listener) = container('a').await;
    let (near, far) = Host::pair(&backend).await;
    let (balancer, stranger) = (own_ip(), own_ip());
    let v1 = b"PROXY TCP4 192.0.2.1 192.0.2.2 1000 443\r\n".as_slice();
    let v2 = v2_header(([192, 0, 2, 1], 1000).into(), ([192, 0, 2, 2], 443).into());
    for host in &mut [near, far] {
        host.routes.balancers = vec![format!("{balancer}/32")];
        for proxy_protocol in [false, true] {
            host.web().published[0].proxy_protocol = proxy_protocol;
            host.apply().await;
            for (source, header) in [(balancer, v1), (balancer, &v2), (balancer, b""), (stranger, v1)] {
                let mut client = connect_from(source, (host.ip, PORT).into()).await.unwrap();
                let real = v2_header(client.local_addr().unwrap(), client.peer_addr().unwrap());
                client.write_all(&[header, b"POST"].concat()).await.unwrap();
                client.shutdown().await.unwrap();
                let is_believed = source == balancer && !header.is_empty();
                let (new, kept) = if is_believed { (&v2, &[][..]) } else { (&real, header) };
                let (mut server, mut received) = (soon(listener.accept()).await.unwrap().0, Vec::new());
                soon(server.read_to_end(&mut received)).await.unwrap();
                assert_eq!(received, [if proxy_protocol { &new[..] } else { &[] }, kept, b"POST"].concat());
            }
        }
        let mut client = connect_from(balancer, (host.ip, PORT).into()).await.unwrap();
        client.write_all(b"PROXY nonsense\r\n").await.unwrap();
        assert_reset(&mut client).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn clients_that_do_not_read_hold_few_pipes_and_delay_no_other() {
    if !is_isolated("") {
        return;
    }
    let mut host = Host::start(&fleet(), 1).await;
    host.set_backends(&[&echo('a').await]).await;
    let mut stuck = join_all((0..24).map(|_| async { established(host.connect().await).await })).await;
    let data = vec![0; 1 << 20];
    // Each writes until all buffers on the way are full.
    join_all(stuck.iter_mut().map(async |it| {
        while longshore_core::Runtime::timeout(std::time::Duration::from_millis(300), it.write_all(&data))
            .await
            .is_ok()
        {}
    }))
    .await;
    let files =
        std::fs::read_dir("/proc/self/fd").unwrap().filter_map(|it| std::fs::read_link(it.ok()?.path()).ok());
    let pipes: std::collections::BTreeSet<_> =
        files.filter(|it| it.to_string_lossy().starts_with("pipe:")).collect();
    // The process has up to three of its own.
    assert!((1..=16 + 3).contains(&pipes.len()), "{pipes:?}");
    assert_echoes(&mut established(host.connect().await).await).await;
}
