//! Creates sockets with the proxy's options.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::ops::RangeInclusive;
use std::os::fd::{AsFd, OwnedFd};
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use nix::ifaddrs::{InterfaceAddress, getifaddrs};
use nix::sys::socket::sockopt::{IpBindAddressNoPort, IpTransparent, Mark};
use nix::sys::socket::{LinkAddr, setsockopt};
use rustix::io::Errno;
use rustix::net::{AddressFamily, SocketFlags, SocketType, sockopt};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tokio::net::{TcpListener, TcpSocket, TcpStream};

use crate::table::{Bind, SIDE_PORT};

/// The pause after `accept` has failed, mostly for lack of file descriptors.
pub(crate) const ACCEPT_PAUSE: Duration = Duration::from_millis(50);
/// A dead client or container is noticed after two minutes.
const KEEPALIVE_IDLE: Duration = Duration::from_secs(60);
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(10);
const KEEPALIVE_PROBES: u32 = 6;
/// The kernel lowers it to `net.core.somaxconn`.
pub(crate) const BACKLOG: i32 = 4096;
/// The kernel's default for `fs.nr_open`.
const FILES_WANTED: u64 = 1 << 20;
/// The default buffers of UDP overflow at a few hundred Mbit/s.
const PACKET_BUFFER_BYTES: usize = 4 << 20;
/// The mark of connections with a client's address, and the number of their routing table. It has
/// none of the bits that Kubernetes, Calico, Cilium and Tailscale test.
pub(crate) const MARK: u32 = 0x3093;
/// Above those that Linux gives out, since it gives out no port that a socket is bound to.
const SOURCE_PORTS: RangeInclusive<u16> = SIDE_PORT + 1..=u16::MAX;
const SOURCE_PORT_TRIES: usize = 4;
/// Bytes on their way do not count, so this does not limit the speed.
const UNSENT_BYTES_MAX: u32 = 256 << 10;

/// Raises the limit of open files as far as permitted, and returns it.
pub(crate) fn raise_file_limit() -> u64 {
    let hard = getrlimit(Resource::Nofile).maximum.unwrap_or(FILES_WANTED);
    let set = |files| setrlimit(Resource::Nofile, Rlimit { current: Some(files), maximum: Some(files) });
    let _ = set(hard.max(FILES_WANTED)).or_else(|_| set(hard));
    getrlimit(Resource::Nofile).current.unwrap_or(FILES_WANTED)
}

fn socket(ip: IpAddr, kind: SocketType) -> Result<OwnedFd, Errno> {
    let family = if ip.is_ipv4() { AddressFamily::INET } else { AddressFamily::INET6 };
    rustix::net::socket_with(family, kind, SocketFlags::CLOEXEC | SocketFlags::NONBLOCK, None)
}

/// Lets the kernel end an idle TCP connection whose other end has vanished.
pub fn keep_alive(socket: &impl std::os::fd::AsFd) -> Result<(), Errno> {
    sockopt::set_socket_keepalive(socket, true)?;
    sockopt::set_tcp_keepidle(socket, KEEPALIVE_IDLE)?;
    sockopt::set_tcp_keepintvl(socket, KEEPALIVE_INTERVAL)?;
    sockopt::set_tcp_keepcnt(socket, KEEPALIVE_PROBES)
}

/// Accepted sockets inherit these options from their listener.
fn tcp_socket(ip: IpAddr) -> Result<OwnedFd, Errno> {
    let socket = socket(ip, SocketType::STREAM)?;
    sockopt::set_tcp_nodelay(&socket, true)?;
    keep_alive(&socket)?;
    // Closing resets the connection, so that not even a crash looks like the end of the data.
    sockopt::set_socket_linger(&socket, Some(Duration::ZERO))?;
    Ok(socket)
}

/// Closes `stream` without a reset.
pub(crate) fn close(stream: TcpStream) {
    end_gently(&stream);
}

/// For a protocol that tells by itself whether data is missing.
pub(crate) fn end_gently(stream: &TcpStream) {
    let _ = sockopt::set_socket_linger(stream, None);
}

/// Otherwise Linux buffers megabytes, and a slow client reads for minutes before the socket takes
/// the next byte.
pub(crate) fn limit_unsent(stream: &TcpStream) {
    let _ = socket2::SockRef::from(stream).set_tcp_notsent_lowat(UNSENT_BYTES_MAX);
}

/// Connects to a container, from any address if the proxy has `CAP_NET_ADMIN`.
///
/// A closed connection holds its port for 60 s. Linux reuses it sooner only on loopback, or for a
/// socket that asks for this very port (`tcp_twsk_unique`). So the proxy chooses its ports itself.
pub(crate) async fn connect(source: Option<IpAddr>, address: SocketAddr) -> io::Result<TcpStream> {
    static TURN: AtomicUsize = AtomicUsize::new(0);
    let tries = if address.ip().is_loopback() { 0 } else { SOURCE_PORT_TRIES };
    for _ in 0..tries {
        let port = SOURCE_PORTS.start() + (TURN.fetch_add(1, Relaxed) % SOURCE_PORTS.len()) as u16;
        match connect_from(source, port, address).await {
            Err(error) if lacks_port(&error) => {}
            result => return result,
        }
    }
    connect_from(source, 0, address).await
}

pub(crate) fn lacks_port(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::AddrInUse | io::ErrorKind::AddrNotAvailable)
}

async fn connect_from(source: Option<IpAddr>, port: u16, address: SocketAddr) -> io::Result<TcpStream> {
    let socket = tcp_socket(address.ip())?;
    if source.is_some() {
        setsockopt(&socket, IpTransparent, &true)?;
        setsockopt(&socket, Mark, &MARK)?;
    }
    sockopt::set_socket_reuseaddr(&socket, true)?;
    setsockopt(&socket, IpBindAddressNoPort, &true)?;
    rustix::net::bind(&socket, &SocketAddr::new(source.unwrap_or(any_like(address)), port))?;
    TcpSocket::from_std_stream(socket.into()).connect(address).await
}

/// The unspecified address of the same family.
pub(crate) fn any_like(address: SocketAddr) -> IpAddr {
    if address.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() }
}

/// Binds a TCP socket. If `is_shared`, it may overlap other shared listeners of this user.
pub(crate) fn bind(bind: Bind, is_shared: bool) -> io::Result<OwnedFd> {
    let mut ip = bind.ip.unwrap_or(Ipv6Addr::UNSPECIFIED.into());
    let socket = match tcp_socket(ip) {
        Err(Errno::AFNOSUPPORT) if bind.ip.is_none() => {
            ip = Ipv4Addr::UNSPECIFIED.into();
            tcp_socket(ip)?
        }
        socket => socket?,
    };
    if ip.is_ipv6() {
        sockopt::set_ipv6_v6only(&socket, bind.ip.is_some())?;
    }
    sockopt::set_socket_reuseaddr(&socket, true)?;
    sockopt::set_socket_reuseport(&socket, is_shared)?;
    rustix::net::bind(&socket, &SocketAddr::new(ip, bind.port))?;
    Ok(socket)
}

pub(crate) fn listen(socket: OwnedFd) -> io::Result<TcpListener> {
    rustix::net::listen(&socket, BACKLOG)?;
    TcpListener::from_std(socket.into())
}

/// Binds a UDP socket beside a wildcard socket that permits it, such as that of dnsmasq.
pub(crate) fn bind_beside_wildcard(address: SocketAddr) -> io::Result<UdpSocket> {
    let socket = socket(address.ip(), SocketType::DGRAM)?;
    sockopt::set_socket_reuseaddr(&socket, true)?;
    rustix::net::bind(&socket, &address)?;
    Ok(socket.into())
}

/// Beyond `net.core.rmem_max` and `wmem_max`, this needs `CAP_NET_ADMIN`.
pub(crate) fn enlarge_buffers(socket: &impl AsFd) {
    let _ = sockopt::set_socket_recv_buffer_size_force(socket, PACKET_BUFFER_BYTES)
        .or_else(|_| sockopt::set_socket_recv_buffer_size(socket, PACKET_BUFFER_BYTES));
    let _ = sockopt::set_socket_send_buffer_size_force(socket, PACKET_BUFFER_BYTES)
        .or_else(|_| sockopt::set_socket_send_buffer_size(socket, PACKET_BUFFER_BYTES));
}

/// The link of an interface, and its hardware address.
pub(crate) fn link_of(name: &str) -> io::Result<(LinkAddr, [u8; 6])> {
    let link = |it: InterfaceAddress| it.address?.as_link_addr().and_then(|link| Some((*link, link.addr()?)));
    getifaddrs()?.filter(|it| it.interface_name == name).find_map(link).ok_or(io::ErrorKind::NotFound.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn both_ends_have_nodelay_and_keepalive() {
        let listener =
            listen(bind(Bind { port: 0, ip: Some(Ipv4Addr::LOCALHOST.into()) }, false).unwrap()).unwrap();
        let outgoing = connect(None, listener.local_addr().unwrap()).await.unwrap();
        for stream in [listener.accept().await.unwrap().0, outgoing] {
            assert!(stream.nodelay().unwrap() && sockopt::socket_keepalive(&stream).unwrap());
            assert_eq!(sockopt::tcp_keepidle(&stream).unwrap(), KEEPALIVE_IDLE);
        }
    }
}
