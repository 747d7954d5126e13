//! What a container sees of its clients, and which clients reach it. Each test has a network
//! namespace of its own, and its container and clients have further ones.

use std::net::{IpAddr, SocketAddr};

use longshore_proxy::{Backend, Caveat, WayBack, shut_down};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpSocket, TcpStream};

use crate::fixtures::*;

/// A host that forwards to a second one, whose container has the listener.
async fn hosts() -> (Host, Host, TcpListener) {
    // A link finds no IPv6 neighbour for a foreign source until it has checked its own address.
    shell(
        "echo 0 > /proc/sys/net/ipv6/conf/default/accept_dad && mount -t tmpfs none /run && add() {
           ip netns add $1 && ip link add $1 type veth peer name eth0 netns $1 && ip link set $1 up &&
           ip address add $2.1/24 dev $1 && ip address add $3::1/64 dev $1 nodad && ip -n $1 link set eth0 up &&
           ip -n $1 address add $2.2/24 dev eth0 && ip -n $1 address add $3::2/64 dev eth0 nodad &&
           ip -n $1 route add default via $2.1 && ip -n $1 route add default via $3::1
         } && add inside 172.18.0 fd00 && add outside 203.0.113 2001:db8 &&
         for name in rp_filter src_valid_mark; do echo 1 > /proc/sys/net/ipv4/conf/all/$name; done",
    );
    let listener = within("inside", || std::net::TcpListener::bind(("::", TARGET)).unwrap());
    listener.set_nonblocking(true).unwrap();
    let way_back = Some(WayBack { subnets: vec!["172.18.0.2/24".into()], ipv6: None });
    let backend =
        Backend { id: "a".into(), ip: [172, 18, 0, 2].into(), ports: [].into(), way_back, only_port: None };
    let (mut near, mut far) = Host::pair(&backend).await;
    for (host, port) in [(&mut near, PORT + 1), (&mut far, PORT)] {
        (host.web().published[0].ip, host.web().published[0].port) = (None, port);
        host.routes.is_transparent = true;
        assert_eq!(host.apply().await.caveats, []);
    }
    (near, far, TcpListener::from_std(listener).unwrap())
}

async fn from_outside(host: &str, port: u16) -> std::io::Result<TcpStream> {
    let to = SocketAddr::new(host.parse().unwrap(), port);
    within("outside", || if to.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() })?
        .connect(to)
        .await
}

/// Ends the connection, the client first, and returns the address that the container has seen.
async fn seen(container: &TcpListener, mut client: TcpStream) -> String {
    let (mut stream, address) = soon(container.accept()).await.unwrap();
    client.shutdown().await.unwrap();
    soon(stream.read_to_end(&mut Vec::new())).await.unwrap();
    drop(stream);
    soon(client.read_to_end(&mut Vec::new())).await.unwrap();
    address.ip().to_canonical().to_string()
}

#[tokio::test]
async fn a_container_sees_its_client_through_either_host() {
    if !is_isolated("") {
        return;
    }
    let (near, mut far, container) = hosts().await;
    let through = async |host, port| seen(&container, from_outside(host, port).await.unwrap()).await;
    for port in [PORT, PORT + 1] {
        assert_eq!(through("203.0.113.1", port).await, "203.0.113.2");
        assert!(through("2001:db8::1", port).await.starts_with("24"));
        assert_eq!(
            seen(&container, TcpStream::connect(("127.0.0.1", port)).await.unwrap()).await,
            "172.18.0.1"
        );
    }
    far.web().backends[0].way_back.as_mut().unwrap().ipv6 = "fd00::2".parse().ok();
    far.routes.balancers = vec!["127.0.0.1".into()];
    far.apply().await;
    assert_eq!(through("2001:db8::1", PORT + 1).await, "2001:db8::2");
    let mut balancer = TcpStream::connect(("127.0.0.1", PORT)).await.unwrap();
    balancer.write_all(b"PROXY TCP4 198.51.100.7 192.0.2.1 4000 80\r\n").await.unwrap();
    assert_eq!(seen(&container, balancer).await, "198.51.100.7");

    far.serve_again().ended().await;
    shell("ip rule del pref 91");
    assert_eq!(through("203.0.113.1", PORT).await, "203.0.113.2");
    for mut host in [near, far] {
        shut_down(host.folder.path()).await.unwrap();
        host.process.ended().await;
    }
    assert!(!shell("ip rule; ip -6 rule").contains("fwmark"));
}

#[tokio::test]
async fn each_port_that_hides_its_clients_is_reported() {
    if !is_isolated("setpriv --bounding-set=-net_admin") {
        return;
    }
    let mut host = Host::start(&fleet(), 1).await;
    let plain = echo('a').await;
    let rootless = Backend { ports: [(TARGET, (plain.ip, TARGET).into())].into(), ..plain.clone() };
    let routed = Backend { way_back: Some(WayBack::default()), ..plain.clone() };
    assert_eq!(host.set_backends(&[&rootless]).await.caveats, []);
    (host.web().published[0].ip, host.routes.is_transparent) = (None, true);
    for (backend, reason) in [(rootless, "rootless"), (plain, "default route"), (routed, "CAP_NET_ADMIN")] {
        let caveats = host.set_backends(&[&backend]).await.caveats;
        assert!(
            matches!(&caveats[0].caveat, Caveat::HidesClients(why) if why.contains(reason)),
            "{caveats:?}"
        );
        assert_eq!((caveats[0].port, host.served_by().await), (PORT, 'a'));
    }
}

#[tokio::test]
async fn closed_connections_do_not_use_up_the_ports() {
    if !is_isolated("") {
        return;
    }
    let (_near, far, container) = hosts().await;
    shell("echo 40000 40009 > /proc/sys/net/ipv4/ip_local_port_range");
    // More than the proxy has ports of its own.
    for _ in 0..4_600 {
        assert_eq!(seen(&container, from_outside("203.0.113.1", PORT).await.unwrap()).await, "203.0.113.2");
    }
    assert_eq!(far.apply().await.problems, [""; 0]);
}

#[tokio::test]
async fn a_port_that_the_engine_keeps_private_is_private_on_all_hosts() {
    if !is_isolated("") {
        return;
    }
    let (_near, mut far, container) = hosts().await;
    let private = IpAddr::from([127, 0, 0, 1]);
    far.routes.default_ip = Some(private);
    assert_eq!(far.apply().await.caveats[0].caveat, Caveat::Private(private));
    // The node has restarted, and its engine does not answer.
    (far.routes.default_ip, far.routes.keeps_forwarding) = (None, true);
    far.apply().await;
    assert!(from_outside("203.0.113.1", PORT).await.is_err());
    for port in [PORT, PORT + 1] {
        seen(&container, TcpStream::connect((private, port)).await.unwrap()).await;
    }
    let waiting = from_outside("203.0.113.1", PORT + 1).await.unwrap();
    stays_pending(container.accept()).await;
    far.web().published[0].ip = Some([0; 4].into());
    far.apply().await;
    assert_eq!(seen(&container, waiting).await, "203.0.113.2");
}
