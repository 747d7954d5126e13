//! The messages of the relay. Since release 0.16.0. Pure.
//!
//! A message is [`RELAY_TAG`], a [`Head`], and the body that it carries.

use bincode::{Decode, Encode};
use bytes::Bytes;
use longshore_core::NodeId;
use longshore_core::lineage::DataVersion;

use crate::transport::TransportError;

/// First byte of every message of the relay. No other protocol may use it.
pub const RELAY_TAG: u8 = 0xB0;
/// Most bytes that decoding a head may take.
const HEAD_BYTES_MAX: usize = 256;

/// A helper's refusal begins with one of these if it knows what has become of a request. Any other
/// is its own, and leaves the outcome unknown.
const REFUSED: &str = "refused: ";
pub(super) const NOT_DELIVERED: &str = "not delivered: ";

#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub(super) enum Head {
    /// Tests the direct link. The reply is empty.
    Probe,
    /// To the helper.
    Forward { to: NodeId, timeout_ms: u32, cargo: Cargo },
    /// From the helper, whose connection has proven who `from` is.
    Deliver { from: NodeId, cargo: Cargo },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub(super) enum Cargo {
    /// Stands for the greeting of a connection. The reply is the receiver's `Option<DataVersion>`:
    /// none if its gatekeeper refuses the sender.
    Hello(DataVersion),
    /// The sender's gatekeeper has refused the receiver.
    TurnedAway,
    /// The body is a claim.
    Claim,
    /// The body is a request, between the starts with these ids. An empty one only tests the way.
    Request { from_start: u64, to_start: u64 },
}

pub(super) fn encode(value: impl Encode) -> Vec<u8> {
    bincode::encode_to_vec(value, bincode::config::standard()).expect("a vector takes any value")
}

/// A value, and the number of its bytes.
pub(super) fn decode<T: Decode<()>>(bytes: &[u8]) -> Option<(T, usize)> {
    bincode::decode_from_slice(bytes, bincode::config::standard().with_limit::<HEAD_BYTES_MAX>()).ok()
}

impl Head {
    pub(super) fn with(self, body: &[u8]) -> Bytes {
        [&encode((RELAY_TAG, self))[..], body].concat().into()
    }

    pub(super) fn split(message: &Bytes) -> Option<(Self, Bytes)> {
        let ((tag, head), used): ((u8, Self), _) = decode(message)?;
        (tag == RELAY_TAG).then(|| (head, message.slice(used..)))
    }
}

/// What a helper tells the sender about a request that has failed.
pub(super) fn refusal_of(error: TransportError) -> String {
    match error {
        TransportError::Refused { reason, .. } if reason.starts_with(NOT_DELIVERED) => reason,
        TransportError::Refused { reason, .. } => format!("{REFUSED}{reason}"),
        TransportError::NoReply { reason, .. } => reason,
        other => format!("{NOT_DELIVERED}{other}"),
    }
}

/// What the failure of a request to the helper means for the request to `to`.
pub(super) fn error_of(error: TransportError, to: NodeId) -> TransportError {
    match error {
        TransportError::Refused { reason, .. } => match reason.strip_prefix(REFUSED) {
            Some(reason) => TransportError::Refused { to, reason: reason.to_owned() },
            None if reason.starts_with(NOT_DELIVERED) => TransportError::Unreachable { to, reason },
            None => TransportError::NoReply { to, reason },
        },
        TransportError::NoReply { reason, .. } => TransportError::NoReply { to, reason },
        TransportError::Unreachable { reason, .. } => TransportError::Unreachable { to, reason },
        other @ (TransportError::TooLarge { .. } | TransportError::Removed { .. }) => other,
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const TO: NodeId = NodeId(7);

    #[test]
    fn heads_keep_their_bytes() {
        let cargo = Cargo::Request { from_start: 3, to_start: 4 };
        let forward = Head::Forward { to: TO, timeout_ms: 200, cargo };
        assert_eq!(forward.with(b"x"), [0xB0, 1, 7, 200, 3, 3, 4, b'x'][..]);
        assert_eq!(Head::Deliver { from: TO, cargo: Cargo::Claim }.with(b""), [0xB0, 2, 7, 2][..]);
        assert_eq!(Head::split(&forward.with(b"x")), Some((forward, Bytes::from_static(b"x"))));
    }

    #[test]
    fn only_a_request_that_has_not_arrived_is_safe_to_repeat() {
        let (to, reason) = (NodeId(1), || "why".to_owned());
        let passed = |error| error_of(TransportError::Refused { to, reason: refusal_of(error) }, TO);
        let unreachable = passed(TransportError::Unreachable { to, reason: reason() });
        assert!(matches!(unreachable, TransportError::Unreachable { to: TO, .. }));
        let silent = passed(TransportError::NoReply { to, reason: reason() });
        assert!(matches!(silent, TransportError::NoReply { to: TO, .. }));
        let refused = passed(TransportError::Refused { to, reason: reason() });
        assert!(matches!(refused, TransportError::Refused { to: TO, reason } if reason == "why"));
        // The helper has ended while it waited for the reply.
        let dropped = error_of(TransportError::Refused { to, reason: reason() }, TO);
        assert!(matches!(dropped, TransportError::NoReply { to: TO, .. }));
    }

    proptest! {
        #[test]
        fn any_bytes_are_read_or_refused(rest: Vec<u8>) {
            let message = Bytes::from([&[RELAY_TAG][..], &rest].concat());
            prop_assert!(Head::split(&message).is_none_or(|(_, body)| message.ends_with(&body)));
        }
    }

    #[test]
    fn prefixes_that_other_nodes_recognise_stay_as_released() {
        assert_eq!([REFUSED, NOT_DELIVERED], ["refused: ", "not delivered: "]);
    }
}
