//! DNS, service addresses and wildcard listeners, each test in a network namespace of its own.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use hickory_proto::op::{Message, MessageType, OpCode, Query, ResponseCode};
use hickory_proto::rr::{Name, RData, RecordType};
use longshore_core::Runtime;
use longshore_proxy::{Bridge, DNS_ADDRESS, Published, shut_down};
use rustix::net::{AddressFamily, SocketType, sockopt};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpSocket, TcpStream, UdpSocket};

use crate::fixtures::*;

const WEB: Ipv4Addr = Ipv4Addr::new(198, 18, 0, 1);
const CONTAINER: IpAddr = IpAddr::V4(Ipv4Addr::new(172, 20, 0, 2));
const NEIGHBOUR: IpAddr = IpAddr::V4(Ipv4Addr::new(192, 0, 2, 9));
const DNS: SocketAddr = SocketAddr::new(IpAddr::V4(DNS_ADDRESS), 53);

/// A host on which `web` has an address. The routes are not applied.
async fn host() -> Host {
    let mut host = Host::start(&fleet(), 1).await;
    host.set_backends(&[&echo('a').await]).await;
    assert!(!shell("ip address").contains("198.1") && !shell("ip link").contains("longshore0"));
    (host.web().address, host.web().exposed) = (Some(WEB), vec![80]);
    host.web().backends[0].ports = [(80, (host.web().backends[0].ip, TARGET).into())].into();
    let gateway = [172, 20, 0, 1].into();
    host.routes.bridges = vec![Bridge {
        project: "shop".into(),
        network: "shop_default".into(),
        subnet: "172.20.0.0/16".into(),
        gateway,
        uses_names: false,
    }];
    host
}

fn add_clients() {
    shell(&format!("ip address add {CONTAINER} dev lo && ip address add {NEIGHBOUR} dev lo"));
}

async fn reach(from: IpAddr, to: impl Into<SocketAddr>) -> Option<char> {
    exchange(connect_from(from, to.into()).await.ok()?).await.ok()
}

fn query(name: &str) -> Vec<u8> {
    let mut message = Message::new(7, MessageType::Query, OpCode::Query);
    message.add_query(Query::query(Name::from_ascii(name).unwrap(), RecordType::A));
    message.to_vec().unwrap()
}

async fn ask_udp(from: IpAddr, name: &str) -> Message {
    let (socket, mut reply) = (UdpSocket::bind((from, 0)).await.unwrap(), [0; 512]);
    socket.connect(DNS).await.unwrap();
    socket.send(&query(name)).await.unwrap();
    let len = soon(socket.recv(&mut reply)).await.unwrap();
    Message::from_vec(&reply[..len]).unwrap()
}

async fn ask_tcp(from: IpAddr, name: &str) -> Message {
    let (mut stream, query) = (connect_from(from, DNS).await.unwrap(), query(name));
    stream.write_all(&[&[0, query.len() as u8], &query[..]].concat()).await.unwrap();
    Message::from_vec(&read_message(&mut stream).await).unwrap()
}

async fn read_message(stream: &mut TcpStream) -> Vec<u8> {
    let mut message = vec![0; soon(stream.read_u16()).await.unwrap().into()];
    stream.read_exact(&mut message).await.unwrap();
    message
}

/// A DNS server that answers each query with `code`.
async fn upstream(address: SocketAddr, code: ResponseCode) {
    let (udp, tcp) = (UdpSocket::bind(address).await.unwrap(), TcpListener::bind(address).await.unwrap());
    let reply = move |query: &[u8]| [&query[..2], &[0x80, code.low()], &query[4..]].concat();
    Runtime::run_task("upstream", async move {
        let mut query = [0; 512];
        while let Ok((len, from)) = udp.recv_from(&mut query).await {
            udp.send_to(&reply(&query[..len]), from).await.unwrap();
        }
    });
    Runtime::run_task("upstream", async move {
        while let Ok((mut stream, _)) = tcp.accept().await {
            let reply = reply(&read_message(&mut stream).await);
            stream.write_all(&[&[0, reply.len() as u8], &reply[..]].concat()).await.unwrap();
        }
    });
}

#[tokio::test]
async fn names_lead_containers_but_not_neighbours_to_a_service() {
    if !is_isolated("") {
        return;
    }
    add_clients();
    let mut host = host().await;
    assert_eq!(host.apply().await.name_problems, [""; 0]);
    for _ in 0..2 {
        for reply in [ask_udp(CONTAINER, "web").await, ask_tcp(CONTAINER, "WEB.shop.internal.").await] {
            assert_eq!(reply.answers[0].data, RData::A(WEB.into()));
        }
        assert_eq!((reach(CONTAINER, (WEB, 80)).await, reach(NEIGHBOUR, (WEB, 80)).await), (Some('a'), None));
        assert_eq!(exchange(TcpStream::connect((WEB, 80)).await.unwrap()).await.unwrap(), 'a');
        stays_pending(ask_udp(NEIGHBOUR, "web.shop")).await;
        host.serve_again().ended().await;
    }
    host.web().address = Some(Ipv4Addr::new(198, 18, 0, 2));
    host.apply().await;
    let addresses = shell("ip address");
    assert!(addresses.contains("198.18.0.2/32 scope host") && !addresses.contains("198.18.0.1/"));
    shut_down(host.folder.path()).await.unwrap();
    assert!(!shell("ip address").contains("198.1") && !shell("ip link").contains("longshore0"));
}

#[tokio::test]
async fn other_queries_go_to_the_first_upstream_that_answers() {
    if !is_isolated("") {
        return;
    }
    add_clients();
    let mut host = host().await;
    let code = async || ask_udp(CONTAINER, "example.org").await.metadata.response_code;
    host.apply().await;
    assert_eq!(code().await, ResponseCode::ServFail);

    let [silent, first, second] = [(); 3].map(|()| SocketAddr::new(own_ip(), 53));
    let _silent = UdpSocket::bind(silent).await.unwrap();
    upstream(first, ResponseCode::NXDomain).await;
    upstream(second, ResponseCode::NotZone).await;
    let failing =
        [ResponseCode::ServFail, ResponseCode::Refused].map(|it| (SocketAddr::new(own_ip(), 53), it));
    for (address, failure) in failing {
        upstream(address, failure).await;
    }
    host.setup.upstreams = vec![failing[0].0, failing[1].0, first];
    host.apply().await;
    assert_eq!(code().await, ResponseCode::NXDomain);
    host.setup.upstreams = vec![silent, first];
    host.apply().await;
    assert_eq!(code().await, ResponseCode::NXDomain);
    assert_eq!(ask_tcp(CONTAINER, "example.org").await.metadata.response_code, ResponseCode::NXDomain);

    let file = host.folder.path().join("resolv.conf");
    let write = |server: SocketAddr| {
        std::fs::write(&file, format!("# mock\nnameserver {DNS_ADDRESS}\nnameserver {}\n", server.ip()))
            .unwrap();
    };
    write(second);
    shell(&format!("mount --bind {} /etc/resolv.conf", file.display()));
    host.setup.upstreams.clear();
    host.apply().await;
    assert_eq!(code().await, ResponseCode::NotZone);
    write(first);
    until(async || code().await == ResponseCode::NXDomain).await;
    write(DNS);
    assert!(host.apply().await.name_problems.concat().contains("`proxy.upstreams`"));
}

#[tokio::test]
async fn services_leave_their_ports_to_the_host() {
    if !is_isolated("") {
        return;
    }
    add_clients();
    let mut host = host().await;
    let serves = async || {
        for reply in [ask_udp(CONTAINER, "web").await, ask_tcp(CONTAINER, "web").await] {
            assert_eq!(reply.answers[0].data, RData::A(WEB.into()));
        }
        assert_eq!((reach(CONTAINER, (WEB, 80)).await, reach(NEIGHBOUR, (WEB, 80)).await), (Some('a'), None));
    };
    host.apply().await;
    let mut open = established(connect_from(CONTAINER, (WEB, 80).into()).await.unwrap()).await;
    host.routes.frees_ports = true;
    assert_eq!(host.apply().await.name_problems, [""; 0]);
    assert_echoes(&mut open).await;
    drop(open);
    let others = (
        [TcpListener::bind("0.0.0.0:80").await.unwrap(), TcpListener::bind("0.0.0.0:53").await.unwrap()],
        UdpSocket::bind("0.0.0.0:53").await.unwrap(),
    );
    serves().await;
    host.serve_again().ended().await;
    serves().await;
    drop(others);
    host.routes.frees_ports = false;
    host.apply().await;
    serves().await;
}

#[tokio::test]
async fn removed_addresses_return_and_routes_to_them_are_reported() {
    if !is_isolated("") {
        return;
    }
    shell(
        "ip link add vpn up type bridge && ip route add 198.18.0.0/16 dev vpn && ip route add 128.0.0.0/1 dev vpn",
    );
    let host = host().await;
    let problems = host.apply().await.problems;
    assert!(problems.len() == 1 && problems[0].contains("route to 198.18.0.0/16"), "{problems:?}");
    shell(&format!("ip address del {WEB}/32 dev lo || ip address del {WEB}/32 dev longshore0"));
    until(async || shell("ip address").contains("198.18.0.1/32")).await;
}

#[tokio::test]
async fn new_service_leaves_the_other_rules_alone_and_what_is_removed_later_returns() {
    if !has_nft() {
        return;
    }
    if !is_isolated("") {
        return;
    }
    add_clients();
    let mut host = host().await;
    host.routes.frees_ports = true;
    host.apply().await;
    let (before, mut other) = (shell("nft --handle list ruleset"), host.web().clone());
    let address = Ipv4Addr::new(198, 18, 0, 2);
    (other.name, other.address, other.published) = ("other".into(), Some(address), Vec::new());
    host.routes.services.push(other.into());
    host.apply().await;
    let after = shell("nft --handle list ruleset");
    assert!(before.contains("198.18.0.1") && before.lines().all(|it| after.contains(it)), "{before}{after}");
    let serves = async || reach(CONTAINER, (address, 80)).await == Some('a');
    assert!(serves().await);
    // The proxy has seen its own changes once its socket for address events is empty.
    let unread_bytes = || shell("awk '$4 == \"00000010\" { print $5 }' /proc/net/netlink");
    for removal in ["ip address flush to 198.18.0.2", "nft flush ruleset"] {
        until(async || unread_bytes().trim() == "0").await;
        shell(removal);
        until(serves).await;
    }
}

#[tokio::test]
async fn a_published_wildcard_and_a_service_address_share_a_port() {
    if !is_isolated("") {
        return;
    }
    add_clients();
    let mut host = host().await;
    let mut other = host.web().clone();
    (other.name, other.address, other.backends) = ("other".into(), None, vec![echo('b').await]);
    other.published = vec![Published { ip: None, port: 80, target: TARGET, proxy_protocol: false }];
    let web = host.web().clone();
    for services in [vec![&web], vec![&web, &other], vec![&other], vec![&web, &other], vec![&web]] {
        host.routes.services = services.iter().map(|it| (*it).clone().into()).collect();
        let status = host.apply().await;
        assert!(status.conflicts.is_empty() && status.name_problems.is_empty(), "{status:?}");
        assert_eq!(reach(CONTAINER, (WEB, 80)).await, services.contains(&&web).then_some('a'));
        assert_eq!(reach(NEIGHBOUR, (NEIGHBOUR, 80)).await, services.contains(&&other).then_some('b'));
    }
    let foreign = TcpSocket::new_v4().unwrap();
    foreign.set_reuseport(true).unwrap();
    foreign.set_reuseaddr(true).unwrap();
    foreign.bind(([0; 4], 80).into()).unwrap();
    let _foreign = foreign.listen(1).unwrap();
    host.routes.services.push(other.into());
    assert_eq!(host.apply().await.conflicts.len(), 1);
}

#[tokio::test]
async fn wildcards_of_other_programs_are_reported_and_survive_their_restart() {
    if !is_isolated("") {
        return;
    }
    add_clients();
    // As dnsmasq binds them.
    let udp = rustix::net::socket(AddressFamily::INET, SocketType::DGRAM, None).unwrap();
    sockopt::set_socket_reuseaddr(&udp, true).unwrap();
    rustix::net::bind(&udp, &SocketAddr::from(([0; 4], 53))).unwrap();
    let listen = async || {
        [TcpListener::bind("0.0.0.0:53").await.unwrap(), TcpListener::bind("0.0.0.0:80").await.unwrap()]
    };
    let (others, host) = (listen().await, host().await);
    let problems = host.apply().await.name_problems;
    assert!(
        problems.len() == 1 && problems[0].contains("port 80 of its service: it is in use by proxy-"),
        "{problems:?}"
    );
    assert_eq!(ask_udp(CONTAINER, "web").await.answers.len(), 1);
    drop(others);
    host.apply().await;
    listen().await;
}

#[tokio::test]
async fn without_the_capability_published_ports_still_work() {
    if !is_isolated("setpriv --bounding-set=-net_admin") {
        return;
    }
    let mut host = host().await;
    let problems = host.apply().await.name_problems;
    assert!(problems.len() == 1 && problems[0].contains("CAP_NET_ADMIN"), "{problems:?}");
    assert_eq!(host.served_by().await, 'a');
    host.web().address = None;
    assert_eq!(host.apply().await.name_problems, [""; 0]);
}

#[tokio::test]
async fn an_existing_interface_is_used_and_goes_with_the_last_address() {
    if !is_isolated("") {
        return;
    }
    let mut host = host().await;
    // Not every kernel has dummy interfaces.
    shell("ip link add longshore0 up type dummy || ip link add longshore0 up type bridge");
    assert_eq!(host.apply().await.name_problems, [""; 0]);
    assert!(shell("ip address show longshore0").contains("198.19.255.254/32"));
    assert_eq!(exchange(TcpStream::connect((WEB, 80)).await.unwrap()).await.unwrap(), 'a');
    host.web().address = None;
    assert_eq!(host.apply().await.name_problems, [""; 0]);
    assert!(!shell("ip link").contains("longshore0"));
}

#[tokio::test]
async fn query_from_a_new_network_is_answered_once_the_routes_have_it() {
    if !is_isolated("") {
        return;
    }
    add_clients();
    let mut host = host().await;
    let bridges = std::mem::take(&mut host.routes.bridges);
    host.apply().await;
    let mut asked = std::pin::pin!(ask_udp(CONTAINER, "web"));
    stays_pending(&mut asked).await;
    host.routes.bridges = bridges;
    host.apply().await;
    assert_eq!(asked.await.answers[0].data, RData::A(WEB.into()));
}

#[tokio::test]
async fn firewall_is_reported_for_as_long_as_nothing_passes_it() {
    if !is_isolated("") {
        return;
    }
    add_clients();
    let mut host = host().await;
    host.routes.bridges[0].uses_names = true;
    let open = Bridge {
        subnet: "172.21.0.0/16".into(),
        gateway: [172, 21, 0, 1].into(),
        ..host.routes.bridges[0].clone()
    };
    host.routes.bridges.push(open);
    // A rule of the routing drops packets as a firewall does, and needs no further program.
    shell(
        "for n in 20 21; do ip link add br-$n up type bridge && ip address add 172.$n.0.1/16 dev br-$n; done &&
         ip rule add pref 9 table local && ip rule del pref 0 && ip rule add pref 1 iif br-20 blackhole",
    );
    until(async || host.apply().await.name_problems.concat().contains("ufw allow to 198.18.0.0/15")).await;
    // A bridge has no carrier once it has had a port, and also while that port is not up yet.
    let has_ended = |links: String| links.contains("br-21: <NO-CARRIER") && !links.contains("longshore-test");
    until(async || has_ended(shell("ip link"))).await;
    ask_udp(CONTAINER, "web").await;
    assert_eq!(host.apply().await.name_problems, [""; 0]);
    assert!(!shell("ip link").contains("longshore-test"));
}
