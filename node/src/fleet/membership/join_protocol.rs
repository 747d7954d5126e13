//! Messages between a joining node and the node that admits it, over the ALPN for joining.
//! Versioned; at most 64 KiB.

use std::net::SocketAddr;

use bincode::{Decode, Encode};
use longshore_core::membership::NodeProfile;
use longshore_core::token::TokenId;
use longshore_core::{FleetId, NodeId, ReplicaId};
use longshore_model::codec;

/// Version of both messages. The error for another version names both.
pub(crate) const JOIN_VERSION: u16 = 2;

/// Sent only after the joining node has verified the fleet's authority. It has the token's secret,
/// which `Debug` hides.
#[derive(Clone, PartialEq, Eq, Encode, Decode)]
pub(crate) struct JoinRequest {
    pub(crate) token: TokenId,
    pub(crate) secret: [u8; 20],
    /// A certificate signing request for the joining node's key.
    pub(crate) csr_der: Vec<u8>,
    pub(crate) profile: NodeProfile,
}

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub(crate) struct JoinGrant {
    pub(crate) fleet: FleetId,
    pub(crate) node: NodeId,
    pub(crate) replica: ReplicaId,
    pub(crate) certificate_der: Vec<u8>,
    pub(crate) authority_der: Vec<u8>,
    /// Addresses of the other members.
    pub(crate) peers: Vec<(NodeId, SocketAddr)>,
}

impl std::fmt::Debug for JoinRequest {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("JoinRequest")
            .field("token", &self.token)
            .field("profile", &self.profile)
            .finish_non_exhaustive()
    }
}

/// Why a join was refused. Decides the exit code of the joining process.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub(crate) enum JoinRejection {
    /// The token is not valid, or the key belongs to a former node.
    Denied,
    /// The name is taken or invalid.
    Name,
    /// Something in the request is invalid, such as a label or the signing request.
    Invalid,
    /// No node can decide at the moment. A retry may succeed.
    Unavailable,
}

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub(crate) enum JoinReply {
    Granted(JoinGrant),
    TurnedAway { why: JoinRejection, message: String },
}

/// Encodes a message with its version.
pub(crate) fn encode<T: Encode>(message: &T) -> Vec<u8> {
    let mut bytes = JOIN_VERSION.to_le_bytes().to_vec();
    bytes.extend(codec::encode(message).expect("a join message is small"));
    bytes
}

/// Decodes a message of this version. Errors are for users.
pub(crate) fn decode<T: Decode<()>>(bytes: &[u8]) -> Result<T, String> {
    let Some((version, body)) = bytes.split_first_chunk::<2>() else {
        return Err("the join message is incomplete".into());
    };
    match u16::from_le_bytes(*version) {
        JOIN_VERSION => codec::decode(body).map_err(|e| format!("the join message is damaged: {e}")),
        other => Err(format!(
            "the other node uses version {other} of the join protocol, this one version {JOIN_VERSION}: \
             install the same version of longshore on all hosts"
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn other_versions_and_garbage_are_refused() {
        let reply = JoinReply::TurnedAway { why: JoinRejection::Denied, message: "no".into() };
        let mut bytes = encode(&reply);
        assert_eq!(decode::<JoinReply>(&bytes), Ok(reply));
        bytes[0] = 9;
        assert!(decode::<JoinReply>(&bytes).unwrap_err().contains("version 9"));
        assert!(decode::<JoinReply>(&[]).is_err());
        assert!(decode::<JoinReply>(&[2, 0, 255, 255, 255]).unwrap_err().contains("damaged"));
    }
}
