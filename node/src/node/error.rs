//! Why a node could not start, or had to stop.

use std::net::SocketAddr;

use longshore_core::machine::GroupError;
use longshore_storage::StorageError;

use crate::core::lineage::Refused;
use crate::core::node_store::{NodeStore, NodeStoreError};
use crate::fleet::recovery::RestartError;

#[derive(Debug, thiserror::Error)]
pub enum NodeError {
    #[error("this state directory already belongs to node {name:?} of fleet {fleet}")]
    AlreadyMember { name: String, fleet: String },
    #[error("this state directory belongs to no fleet")]
    NoFleet,
    #[error("this node {why}, and the fleet refuses its certificate permanently")]
    Gone { why: String },
    /// The fleet refused the join token, or sent a certificate that this node refuses.
    #[error("{0}")]
    Denied(String),
    /// This host's clock is earlier than the start of the fleet's certificates.
    #[error("{0}")]
    Clock(String),
    /// A member has the name.
    #[error("{message}")]
    Name { name: String, message: String },
    #[error("{0}")]
    Refused(String),
    #[error("cannot reach the fleet:\n{}", list(.0))]
    Unreachable(Vec<(String, String)>),
    #[error("no node of the fleet admitted this one in time; the last reply was: {0}")]
    NotAdmitted(String),
    #[error("cannot listen on {address} (UDP, for peers): {detail}")]
    Listen { address: SocketAddr, detail: String },
    #[error(transparent)]
    Store(#[from] NodeStoreError),
    #[error("cannot use the log or a snapshot: {0}")]
    Storage(#[from] StorageError),
    /// Acknowledged data is damaged, so this replica must not vote again.
    #[error("this node's replica of the control group is damaged: {0}")]
    Damaged(String),
    /// The data folder is a copy or an older state of a node that the fleet knows.
    #[error("{0}")]
    Copy(String),
    #[error("the control group failed: {0}")]
    Group(#[from] GroupError),
    #[error("the node had to stop: {0}")]
    Fatal(String),
    /// A background task that must run has ended.
    #[error("the node had to stop: {0}")]
    Task(String),
}

impl From<RestartError> for NodeError {
    fn from(error: RestartError) -> Self {
        match error {
            RestartError::Store(error) => Self::Store(error),
            RestartError::Group(error) => Self::Group(error),
            RestartError::Refused(message) => Self::Refused(message),
        }
    }
}

fn list(attempts: &[(String, String)]) -> String {
    attempts.iter().map(|(address, why)| format!("  {address}: {why}")).collect::<Vec<_>>().join("\n")
}

impl NodeError {
    /// The error for a start that a peer has refused. Records a removal in the data folder.
    ///
    /// # Errors
    /// If the data folder cannot be written.
    pub(crate) fn refused(refused: &Refused, name: &str, store: &NodeStore) -> Result<Self, NodeStoreError> {
        if !refused.is_removal() {
            return Ok(Self::Copy(refused.describe(name)));
        }
        let why = "was removed from the fleet";
        store.mark_gone(why)?;
        Ok(Self::Gone { why: why.into() })
    }

    /// What the user can do about it.
    pub fn hint(&self) -> Option<String> {
        let hint = match self {
            Self::AlreadyMember { .. } => {
                "start it again with `longshore serve`, or give another folder with --data-dir"
            }
            Self::NoFleet => "found a fleet with `longshore init`, or join one with `longshore join`",
            Self::Gone { .. } => {
                "to add this host as a new node, rename the state directory, which may have data of projects, and run `longshore join`"
            }
            Self::Denied(_) => "create a new token with `longshore token create` on a node of the fleet",
            Self::Clock(_) => "set this host's clock, on most hosts with `timedatectl set-ntp true`",
            Self::Name { name, .. } => {
                return Some(format!(
                    "if this host replaces that node, run `longshore node rm {name}` on another node, and join \
                     again; otherwise choose another name with --name. The state directory can be used again"
                ));
            }
            Self::Unreachable(_) => {
                "check the addresses, that longshore runs there, and that no firewall blocks UDP to its port"
            }
            Self::NotAdmitted(_) => "check `longshore status` on a node of the fleet, then try again",
            Self::Listen { .. } => {
                "choose another port with --listen IP:PORT, or stop the program that uses it"
            }
            Self::Damaged(_) => {
                "run `longshore node rm` on another node, rename this state directory, which may have data of projects, and run `longshore join`"
            }
            Self::Refused(_)
            | Self::Store(_)
            | Self::Storage(_)
            | Self::Copy(_)
            | Self::Group(_)
            | Self::Fatal(_)
            | Self::Task(_) => return None,
        };
        Some(hint.to_owned())
    }

    /// Exit code of the process: 2 for a usage error, 3 for denied, 4 for no quorum, 1 for anything
    /// else.
    pub fn exit_code(&self) -> u8 {
        match self {
            Self::AlreadyMember { .. } | Self::NoFleet => 2,
            Self::Denied(_) => 3,
            Self::Group(GroupError::NoQuorum { .. }) => 4,
            _ => 1,
        }
    }
}
