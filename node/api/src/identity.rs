//! Who sends a request: what the listener has established about the other end of a connection, and
//! the token in the request.

use std::net::IpAddr;

use longshore_model::operations::TraceParent;
use zeroize::Zeroizing;

/// The header of W3C Trace Context.
pub(crate) const TRACE_PARENT: &str = "traceparent";

/// The other end of a connection.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Peer {
    /// A process that can open the node's own socket (mode 0600): root, or the user that the node
    /// runs as.
    Owner,
    /// A process of this host, on a socket that all users can open.
    Process { uid: u32 },
    /// A process in a container, on such a socket. It has no rights, whatever its uid.
    Container { uid: u32 },
    /// TCP without TLS. Only loopback addresses listen for it.
    Plain(IpAddr),
    /// TLS. The certificate is one of this fleet's users, and has not expired.
    Tls { ip: IpAddr, certificate: Option<PeerCertificate> },
}

/// The certificate of a user.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PeerCertificate {
    pub user: String,
    /// The number that the user had when the certificate was signed.
    pub number: u64,
    pub serial: [u8; 16],
}

/// Who sends a request.
#[derive(Debug, Clone)]
pub struct Identity {
    pub peer: Peer,
    /// The token in the header `Authorization`, without `Bearer`.
    pub token: Option<Zeroizing<String>>,
    pub user_agent: Option<String>,
    /// The header `traceparent`, if it is valid.
    pub trace: Option<TraceParent>,
}
