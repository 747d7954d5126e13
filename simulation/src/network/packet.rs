//! Packets of the fabric: messages of the memory transport, or datagrams of QUIC.

use std::fmt::{self, Write as _};
use std::net::SocketAddr;

use bytes::Bytes;
use longshore_core::{DataVersion, NodeId};
use longshore_raft::consensus::inspect_wire::MessageKind;
use longshore_raft::transport::Lane;

use crate::plan::HostId;
use crate::trace::Checksum;

/// Enough for most labels.
const LABEL_BYTES: usize = 64;

/// Numbers all processes of the run that have had a network port.
pub(super) type ProcessId = u64;

/// The messages of a process to one node on one lane stay in order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct LaneKey {
    pub(super) process: ProcessId,
    pub(super) to: NodeId,
    pub(super) lane: Lane,
}

/// The kind of a packet, as events show it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Datagram,
    Request(MessageKind),
    Reply(MessageKind),
    JoinHello,
    JoinWelcome,
    JoinRequest,
    JoinReply,
    Claim,
    ClaimReply,
    Goodbye(CloseReason),
    /// Tells a waiting process that its message was lost at random. Created by the fabric.
    LossNotice,
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Datagram => f.write_str("udp"),
            Self::Request(kind) => kind.fmt(f),
            Self::Reply(kind) => write!(f, "reply to {kind}"),
            Self::JoinHello => f.write_str("join-hello"),
            Self::JoinWelcome => f.write_str("join-welcome"),
            Self::JoinRequest => f.write_str("join-request"),
            Self::JoinReply => f.write_str("join-reply"),
            Self::Claim => f.write_str("claim"),
            Self::ClaimReply => f.write_str("claim-reply"),
            Self::Goodbye(CloseReason::Closing) => f.write_str("goodbye closing"),
            Self::Goodbye(CloseReason::Removed) => f.write_str("goodbye removed"),
            Self::Goodbye(CloseReason::Unclaimed) => f.write_str("goodbye unclaimed"),
            Self::LossNotice => f.write_str("loss noticed"),
        }
    }
}

/// Why a node closes the connection to another one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum CloseReason {
    Closing,
    Removed,
    /// The peer has restarted and must claim its new start first.
    Unclaimed,
}

/// Why a request was not answered.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Failure {
    Refused(String),
    /// The other side says that the sender was removed from the fleet.
    Removed,
    /// The other side has not accepted this start of the sender.
    Unclaimed,
    /// The sender only knows that there will be no answer. The request may have been processed.
    NoReply(&'static str),
    /// The other side was busy and did not process the request.
    Busy(&'static str),
}

pub(super) type Answer = Result<Bytes, Failure>;

/// The process that waits for an answer, and the number of its request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct ReturnAddress {
    pub(super) host: HostId,
    pub(super) process: ProcessId,
    pub(super) request: u64,
}

/// A node's process, with what it shows when it connects.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Caller {
    pub(super) node: NodeId,
    pub(super) process: ProcessId,
    pub(super) shown: DataVersion,
}

#[derive(Debug, Clone)]
pub(super) enum Payload {
    Datagram {
        from: SocketAddr,
        to: SocketAddr,
        bytes: Bytes,
    },
    Request {
        from: Caller,
        to: NodeId,
        lane: Lane,
        body: Bytes,
        sender: ReturnAddress,
    },
    Claim {
        from: NodeId,
        /// `None`: the node at this address, whichever it is.
        to: Option<NodeId>,
        body: Bytes,
        sender: ReturnAddress,
    },
    JoinHello {
        sender: ReturnAddress,
    },
    JoinRequest {
        body: Bytes,
        from: SocketAddr,
        sender: ReturnAddress,
    },
    /// `from` is the node that answers. `None` in answers to joins and claims.
    Reply {
        to: ReturnAddress,
        from: Option<Caller>,
        answer: Answer,
    },
    Goodbye {
        from: NodeId,
        to: NodeId,
        why: CloseReason,
    },
}

impl Payload {
    /// The process that must be told if this packet is lost at random, like after a broken stream.
    pub(super) fn waiting(&self) -> Option<ReturnAddress> {
        match self {
            Self::Request { sender, .. }
            | Self::Claim { sender, .. }
            | Self::JoinHello { sender }
            | Self::JoinRequest { sender, .. } => Some(*sender),
            Self::Reply { to, .. } => Some(*to),
            Self::Datagram { .. } | Self::Goodbye { .. } => None,
        }
    }
}

/// A packet on its way.
#[derive(Debug, Clone)]
pub(super) struct Packet {
    /// Description for events. Created once by [`Packet::labelled`], since each packet appears in
    /// at least two events.
    pub(super) label: String,
    /// Unique number of the packet. Duplicates have the number of the original.
    pub(super) number: u64,
    pub(super) from: HostId,
    pub(super) to: HostId,
    pub(super) kind: Kind,
    pub(super) len: usize,
    pub(super) digest: Checksum,
    pub(super) lane: Option<LaneKey>,
    pub(super) payload: Payload,
}

impl Packet {
    /// Sets the label from the other fields.
    pub(super) fn labelled(self) -> Self {
        let Self { number, from, to, kind, len, digest, .. } = &self;
        let mut label = String::with_capacity(LABEL_BYTES);
        write!(label, "#{number} {from}->{to} {kind} {len}B {digest}")
            .expect("writing to a string does not fail");
        Self { label, ..self }
    }
}

impl fmt::Display for Packet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.label)
    }
}
