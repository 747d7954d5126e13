//! Messages between nodes, except those of consensus. The first byte names the kind; the encoded
//! content follows.
//!
//! Owns the list of kinds, and the limit on the memory that a decoded message may take. Must never:
//! interpret a message.

mod resending;
mod responders;

use bincode::{Decode, Encode};
use bytes::Bytes;
use longshore_model::codec;

pub(crate) use self::resending::send_until_answered;
pub(crate) use self::responders::{Answer, Responder, Responders};

/// Memory limit of a decoded message. An encoded one has 4 MiB at most (`Lane::max_body_bytes`),
/// and its lists take several times as much once decoded.
const READ_BYTES_MAX: usize = 64 << 20;

/// The first byte of a message: its kind and its version. The relay uses 0xB0, and
/// consensus 0xC0 to 0xCF.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[repr(u8)]
pub(crate) enum Kind {
    /// Work that the receiver should do.
    Offers = 0xD1,
    /// Withdraws offered work.
    Recall = 0xD2,
    /// A request to a node's Docker engine.
    Engine = 0xD3,
    /// Containers that the receiver should run.
    ExpectedContainers = 0xD4,
    /// The sender shuts down and will be back. Has no content.
    Farewell = 0xD5,
    /// A query of a node's operation history.
    History = 0xD6,
    /// A request for a build context.
    Build = 0xD7,
    /// The sender's load.
    Load = 0xD8,
    /// The position of the sender's log.
    Position = 0xD9,
    /// A request of a recovery after the loss of a majority.
    Recovery = 0xDA,
    /// A request for the state of a group, for a snapshot.
    Image = 0xDB,
    /// The receiver's data folder holds an older state of the node. Has no content.
    Outdated = 0xDC,
    /// A question about a node's audit logs.
    Audit = 0xDD,
    /// A request for a node's metrics.
    Metrics = 0xDE,
    /// Lets the receiver export spans that it holds.
    Traces = 0xDF,
    /// A request of another node's cache.
    Cache = 0xE0,
    /// A request about recovery points.
    Points = 0xE1,
    /// A request about the load of runs.
    Scaling = 0xE2,
    /// Like `Offers`, with the pool of each.
    PoolOffers = 0xE3,
    /// A request of `doctor` or `validate`.
    Validation = 0xE4,
    /// A request about projects.
    Projects = 0xE5,
    /// A request for the problems that only the receiver sees.
    Problems = 0xE6,
    /// Like `Engine`, with a number, so that it can be sent again. Since release 0.19.0.
    NumberedEngine = 0xE7,
    /// A request about an image or its layers. Since release 0.20.0.
    Layers = 0xE8,
    /// An order for the leader of a whole namespace. Since release 0.22.0.
    Whole = 0xE9,
}

impl Kind {
    const ALL: [Self; 25] = [
        Self::Offers,
        Self::Recall,
        Self::Engine,
        Self::ExpectedContainers,
        Self::Farewell,
        Self::History,
        Self::Build,
        Self::Load,
        Self::Position,
        Self::Recovery,
        Self::Image,
        Self::Outdated,
        Self::Audit,
        Self::Metrics,
        Self::Traces,
        Self::Cache,
        Self::Points,
        Self::Scaling,
        Self::PoolOffers,
        Self::Validation,
        Self::Projects,
        Self::Problems,
        Self::NumberedEngine,
        Self::Layers,
        Self::Whole,
    ];

    /// `None` for any other byte, such as those of consensus.
    pub(crate) fn of(message: &[u8]) -> Option<Self> {
        let tag = *message.first()?;
        Self::ALL.into_iter().find(|kind| *kind as u8 == tag)
    }
}

/// A message that is not a reply.
pub(crate) trait Message: Encode + Decode<()> {
    const KIND: Kind;

    /// Fails if a list is over its limit, or if the content is invalid.
    fn check(&self) -> Result<(), String> {
        Ok(())
    }
}

pub(crate) fn encode<M: Message>(message: &M) -> Bytes {
    let mut bytes = vec![M::KIND as u8];
    codec::encode_into(message, &mut bytes);
    bytes.into()
}

/// Decodes a message with its first byte. Errors are for logs.
pub(crate) fn decode<M: Message>(message: &[u8]) -> Result<M, String> {
    if Kind::of(message) != Some(M::KIND) {
        return Err(format!("not a message of kind {:?}", M::KIND));
    }
    let read: M = read(&message[1..])?;
    read.check()?;
    Ok(read)
}

/// Encodes a reply. It has no kind: the node that asked knows it.
pub(crate) fn encode_reply<T: Encode>(reply: &T) -> Bytes {
    let mut bytes = Vec::new();
    codec::encode_into(reply, &mut bytes);
    bytes.into()
}

/// Errors are for logs.
pub(crate) fn decode_reply<T: Decode<()>>(reply: &[u8]) -> Result<T, String> {
    read(reply)
}

/// Checks the length of a list, for [`Message::check`].
pub(crate) fn at_most(listed: usize, max: usize, what: &str) -> Result<(), String> {
    match listed <= max {
        true => Ok(()),
        false => Err(format!("{listed} {what} in one message; the limit is {max}")),
    }
}

fn read<T: Decode<()>>(bytes: &[u8]) -> Result<T, String> {
    let (value, used) = codec::decode_first(bytes, READ_BYTES_MAX).map_err(|error| error.to_string())?;
    match bytes.len() - used {
        0 => Ok(value),
        left => Err(format!("{left} extra bytes after the message")),
    }
}

#[cfg(test)]
mod recorded_tests;
#[cfg(test)]
pub(crate) mod tests {
    use std::fmt::Debug;

    use super::*;

    /// Asserts that a message survives encoding, and that invalid bytes are refused.
    pub(crate) fn survives<M: Message + Debug + PartialEq>(message: &M) {
        let mut bytes = encode(message).to_vec();
        assert_eq!(decode::<M>(&bytes).as_ref(), Ok(message));
        let other = Kind::ALL.into_iter().find(|kind| *kind != M::KIND).unwrap() as u8;
        let tag = std::mem::replace(&mut bytes[0], other);
        assert!(decode::<M>(&bytes).unwrap_err().contains("not a message of kind"));
        bytes[0] = tag;
        bytes.push(0);
        assert!(decode::<M>(&bytes).unwrap_err().contains("1 extra bytes"));
        for short in [&[][..], &[tag]] {
            assert!(decode::<M>(short).is_err());
        }
    }

    pub(crate) fn reply_survives<T: Encode + Decode<()> + Debug + PartialEq>(reply: &T) {
        assert_eq!(decode_reply::<T>(&encode_reply(reply)).as_ref(), Ok(reply));
    }

    #[derive(Debug, PartialEq, Encode, Decode)]
    struct Words(Vec<[u8; 16]>);

    impl Message for Words {
        const KIND: Kind = Kind::ExpectedContainers;

        fn check(&self) -> Result<(), String> {
            at_most(self.0.len(), 2, "words")
        }
    }

    #[test]
    fn messages_survive_encoding_within_limits() {
        survives(&Words(vec![[7; 16]; 2]));
        let three = encode(&Words(vec![[7; 16]; 3]));
        assert_eq!(decode::<Words>(&three), Err("3 words in one message; the limit is 2".to_owned()));
        reply_survives(&Some(7_u64));
    }

    #[test]
    fn forged_length_allocates_nothing() {
        let mut bytes = vec![Kind::ExpectedContainers as u8];
        let claimed = READ_BYTES_MAX / 16 + 1;
        codec::encode_into(&(claimed as u64), &mut bytes);
        assert!(
            decode::<Words>(&bytes).unwrap_err().contains("LimitExceeded"),
            "it must fail before it allocates"
        );
    }

    #[test]
    fn kinds_are_recognized_by_first_byte() {
        for kind in Kind::ALL {
            assert_eq!(Kind::of(&[kind as u8, 1]), Some(kind));
        }
        for other in [&[][..], &[0xC0], &[0xCF], &[0xD0], &[0xEA]] {
            assert_eq!(Kind::of(other), None);
        }
    }
}
