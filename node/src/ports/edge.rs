//! The port to what lies between a client and the fleet: DNS, the network, and the operator's
//! programs.

use std::net::{IpAddr, SocketAddr};

pub use longshore_certificates::port as certificates;

/// A setting of the section `ingress`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EdgeProgram {
    Dns,
    Addresses,
}

/// Errors are parts of sentences.
#[async_trait::async_trait]
pub trait Edge: Send + Sync {
    /// `None`: the name servers do not answer.
    async fn resolve(&self, name: &str) -> Option<Vec<IpAddr>>;

    /// The fleet that answers for a name at an address. It has no time limit.
    async fn ask_up(&self, address: SocketAddr, name: &str) -> Result<String, String>;

    /// Whether this node has the setting.
    fn has(&self, program: EdgeProgram) -> bool;

    async fn run(&self, program: EdgeProgram, arguments: Vec<String>) -> Result<(), String>;
}
