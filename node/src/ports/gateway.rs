//! The port through which the gateway to Docker's API uses its host: the sockets for clients, the
//! engine's socket, and what containers could reach.

use std::fmt;
use std::io;
use std::net::IpAddr;
use std::path::{Path, PathBuf};

use longshore_api::config::GatewaySocket;
use longshore_api::identity::Peer;
use longshore_api::listener::{BindError, ByteStream};
use longshore_raft::transport::BoxFuture;

/// A connection of a client.
pub struct GatewayClient {
    pub stream: Box<dyn ByteStream>,
    pub peer: Peer,
    /// Whether the client has closed the connection, not only its sending half.
    pub is_gone: Box<dyn Fn() -> bool + Send + Sync>,
}

impl fmt::Debug for GatewayClient {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "GatewayClient({:?})", self.peer)
    }
}

/// Accepts the connections of one socket. Dropping it removes the socket.
#[async_trait::async_trait]
pub trait GatewayListener: Send {
    /// The next connection. Dropping the future loses no connection. An error concerns one
    /// connection or is temporary.
    async fn accept(&mut self) -> io::Result<GatewayClient>;
}

/// The addresses that begin with the first `bits` bits of `address`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Subnet {
    pub address: IpAddr,
    pub bits: u8,
}

impl Subnet {
    /// Parses `10.1.0.0/16`.
    pub fn parse(text: &str) -> Option<Self> {
        let (address, bits) = text.split_once('/')?;
        Some(Self { address: address.parse().ok()?, bits: bits.parse().ok()? })
    }

    /// Whether some address is in both.
    pub fn overlaps(&self, other: &Self) -> bool {
        let common = self.bits.min(other.bits);
        let prefix = |address: IpAddr| match address {
            IpAddr::V4(ip) => u128::from(ip.to_bits()) << 96,
            IpAddr::V6(ip) => ip.to_bits(),
        };
        let differing = prefix(self.address) ^ prefix(other.address);
        self.address.is_ipv4() == other.address.is_ipv4() && differing.leading_zeros() >= u32::from(common)
    }
}

/// What the gateway needs from its host: sockets, and what containers could reach.
pub trait GatewayHost: Send + Sync {
    /// The sockets that the operator wants. Blocks.
    fn wanted(&self) -> io::Result<Vec<GatewaySocket>>;
    fn open(&self, socket: &GatewaySocket) -> Result<Box<dyn GatewayListener>, BindError>;
    /// Connects to the engine's own socket.
    fn dial_engine(&self) -> BoxFuture<io::Result<Box<dyn ByteStream>>>;
    /// The first symbolic link in a path, if it has one. An error if the path does not exist, or if
    /// this process cannot see it. Blocks.
    fn link_in(&self, path: &Path) -> io::Result<Option<PathBuf>>;
    /// The rest of a path in one of the folders in which this node keeps the files, the data and
    /// the secrets of a project.
    fn within_project<'a>(&self, path: &'a Path, project: &str) -> Option<&'a Path>;

    /// The subnets to which the host has a route, without the default route. Blocks.
    fn routes(&self) -> io::Result<Vec<Subnet>>;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn subnets_overlap_if_one_contains_the_other() {
        let overlap = |a: &str, b: &str| Subnet::parse(a).unwrap().overlaps(&Subnet::parse(b).unwrap());
        assert!(overlap("10.0.0.0/8", "10.20.0.0/16") && overlap("10.20.3.0/24", "10.20.0.0/16"));
        assert!(!overlap("10.20.0.0/16", "10.21.0.0/16") && !overlap("192.168.1.0/24", "192.168.2.0/23"));
        assert!(overlap("fd00::/8", "fd12::/64") && !overlap("fd00::/64", "fd00:1::/64"));
        assert!(!overlap("0.0.0.0/0", "::/0") && overlap("0.0.0.0/0", "1.2.3.4/32"));
        assert_eq!(Subnet::parse("10.0.0.0"), None);
    }
}
