//! Sends a datagram to the DNS server the way a container does: through a port of its bridge.
//! A socket of the host would use the loopback interface, which firewalls let pass.

use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::os::fd::{AsRawFd, OwnedFd};

use nix::ifaddrs::{InterfaceAddress, getifaddrs};
use nix::sys::socket::{LinkAddr, MsgFlags, sendto};
use rustix::io::Errno;
use rustix::net::{AddressFamily, SocketFlags, SocketType};

use crate::netlink::{self, *};
use crate::sockets::link_of;
use crate::subnet::Subnet;
use crate::table::{DNS_ADDRESS, DNS_PORT};

/// The two ends of the veth pair.
const ON_BRIDGE: &str = "longshore-test0";
const SENDER: &str = "longshore-test1";

const IFLA_MTU: u16 = 4;
const IFLA_MASTER: u16 = 10;
const IFLA_INFO_DATA: u16 = 2;
const VETH_INFO_PEER: u16 = 1;
/// A bridge takes the smallest MTU of its ports.
const MTU: u32 = 65_535;
const ETHERTYPE_IPV4: [u8; 2] = [0x08, 0];
const DISCARD_PORT: u16 = 9;

/// A veth pair on a bridge. Dropping it removes the pair, which blocks.
pub(super) struct Probe {
    socket: OwnedFd,
    sender: LinkAddr,
    frame: Vec<u8>,
    _pair: Pair,
}

struct Pair(OwnedFd);

impl Pair {
    fn remove(&self) -> Result<(), Errno> {
        request(&self.0, RTM_DELLINK, 0, &link(SENDER, 0), Errno::NODEV)
    }

    fn create(bridge: u32) -> Result<Self, Errno> {
        let pair = Self(netlink::open()?);
        // A killed process may have left one.
        pair.remove()?;
        let peer = attribute(IFLA_INFO_DATA, &attribute(VETH_INFO_PEER, &link(SENDER, 0)));
        let veth = [
            link(ON_BRIDGE, IFF_UP),
            attribute(IFLA_MTU, &MTU.to_ne_bytes()),
            attribute(IFLA_MASTER, &bridge.to_ne_bytes()),
            attribute(IFLA_LINKINFO, &[attribute(IFLA_INFO_KIND, b"veth"), peer].concat()),
        ];
        request(&pair.0, RTM_NEWLINK, NLM_F_CREATE_EXCL, &veth.concat(), Errno::EXIST)?;
        request(&pair.0, RTM_NEWLINK, 0, &link(SENDER, IFF_UP), Errno::EXIST).map(|()| pair)
    }
}

impl Drop for Pair {
    fn drop(&mut self) {
        let _ = self.remove();
    }
}

/// Only a bridge with one of Docker's names: the gateway of a macvlan can be on any interface.
fn bridge_with(gateway: Ipv4Addr) -> io::Result<String> {
    let ip = |it: &InterfaceAddress| Some(it.address?.as_sockaddr_in()?.ip());
    let mut names = getifaddrs()?.filter(|it| ip(it) == Some(gateway)).map(|it| it.interface_name);
    let found = names.find(|name| name.starts_with("br-") || name == "docker0");
    found.ok_or_else(|| io::Error::other("no bridge of Docker has this address"))
}

/// An empty UDP datagram in an IPv4 packet. It is no query, so nothing answers it.
fn packet(source: Ipv4Addr) -> Vec<u8> {
    let start = [0x45, 0, 0, 28, 0, 0, 0, 0, 64, 17];
    let addresses = [source.octets(), DNS_ADDRESS.octets()].concat();
    let words = start.chunks(2).chain(addresses.chunks(2));
    let sum: u32 = words.map(|word| u32::from(u16::from_be_bytes([word[0], word[1]]))).sum();
    let folded = (0..2).fold(sum, |sum, _| (sum & 0xffff) + (sum >> 16));
    let udp = [DISCARD_PORT, DNS_PORT, 8, 0].map(u16::to_be_bytes);
    [&start[..], &(!(folded as u16)).to_be_bytes(), &addresses, udp.as_flattened()].concat()
}

impl Probe {
    /// Blocks. Needs `CAP_NET_ADMIN` and `CAP_NET_RAW`.
    pub(super) fn attach(gateway: Ipv4Addr, subnet: Subnet) -> io::Result<Self> {
        let IpAddr::V4(base) = subnet.base else { return Err(io::ErrorKind::Unsupported.into()) };
        let [first, second] = [1, 2].map(|host| Ipv4Addr::from_bits(base.to_bits().wrapping_add(host)));
        let socket =
            rustix::net::socket_with(AddressFamily::PACKET, SocketType::RAW, SocketFlags::CLOEXEC, None)?;
        let bridge = bridge_with(gateway)?;
        let _pair = Pair::create(link_of(&bridge)?.0.ifindex() as u32)?;
        // A bridge without a fixed hardware address takes that of a new port.
        let ((_, to), (sender, from)) = (link_of(&bridge)?, link_of(SENDER)?);
        let packet = packet(if first == gateway { second } else { first });
        Ok(Self { socket, sender, frame: [&to[..], &from, &ETHERTYPE_IPV4, &packet].concat(), _pair })
    }

    pub(super) fn send(&self) -> io::Result<()> {
        sendto(self.socket.as_raw_fd(), &self.frame, &self.sender, MsgFlags::MSG_DONTWAIT)?;
        Ok(())
    }
}
