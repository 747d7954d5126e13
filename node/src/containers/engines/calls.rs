//! Messages for calls to another node's engine.

use bincode::{Decode, Encode};
use longshore_model::codec;

use crate::containers::confinement::ContainerAccess;
use crate::docker::{
    Container, EngineError, ExecSpec, Input, ListedImage, ListedVolume, LogQuery, Stream, Talk, Usage,
};
use crate::host::inventory::EngineQueryError;
use crate::wire::{Kind, Message};

/// Size limit for a listing of one node, so that it fits into a message of 4 MiB. That is enough
/// for several thousand containers.
pub(crate) const LISTED_BYTES_MAX: usize = 3 << 20;

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub(crate) enum EngineCall {
    Containers,
    Images,
    Volumes,
    /// Opens a stream with the log of a container.
    Logs {
        container: String,
        query: LogQuery,
    },
    /// Runs a command in a container and opens a stream with its output.
    Exec {
        container: String,
        command: ExecSpec,
    },
    /// Reads new output from a stream. Waits briefly if there is none.
    More {
        stream: u64,
    },
    /// Closes a stream.
    Close {
        stream: u64,
    },
    /// Attaches to a process and opens a stream with its output.
    Talk {
        container: String,
        talk: Talk,
    },
    /// Sends input to a stream opened with `Talk`. Messages are numbered from 0, since one can
    /// arrive twice.
    Type {
        stream: u64,
        number: u64,
        input: Vec<Input>,
        /// This is the last input.
        is_all: bool,
    },
    /// Reads the resource usage of all running containers.
    Usage,
    /// Keeps a stream open whose reader is slow.
    Keep {
        stream: u64,
    },
    /// Whose a container is, and what it can reach. `container`: its id.
    Access {
        container: String,
    },
    /// Connects to a TCP port of a container, and opens a stream that takes input like one of
    /// `Talk`. Since release 0.29.0.
    Forward {
        container: String,
        port: u16,
        /// Whose share of connections it uses. `None`: root's.
        user: Option<String>,
    },
    /// Sends a signal to a container's main process. Since release 0.29.0.
    Signal {
        container: String,
        signal: String,
    },
}

/// The place of a call among those that open, read and close one stream.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub(super) struct Turn {
    /// Random.
    pub(super) conversation: u64,
    pub(super) number: u64,
}

/// A call that takes effect once, however often it arrives.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub(super) struct NumberedCall {
    pub(super) turn: Turn,
    pub(super) call: EngineCall,
}

impl Message for NumberedCall {
    const KIND: Kind = Kind::NumberedEngine;
}

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub(crate) struct ContainerUsage {
    pub(crate) id: String,
    pub(crate) name: String,
    pub(crate) usage: Usage,
}

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub(crate) enum EngineReply {
    Containers(Listing<Container>),
    Images(Listing<ListedImage>),
    Volumes(Listing<ListedVolume>),
    Opened {
        stream: u64,
    },
    Output {
        pieces: Vec<OutputPiece>,
        end: Option<StreamEnd>,
    },
    Closed,
    Failed(CallError),
    /// The input was accepted, and the process can take more.
    Typed,
    Usage(Listing<ContainerUsage>),
    Access(ContainerAccess),
}

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub(crate) struct Listing<T> {
    pub(crate) items: Vec<T>,
    /// Items are missing, since the listing reached its size limit.
    pub(crate) cut: bool,
    /// `None` if the listing is current.
    pub(crate) last_seen: Option<Staleness>,
}

/// Marks a listing that shows an earlier state of the engine.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub(crate) struct Staleness {
    /// Age on the clock of the node that sends the listing.
    pub(crate) age_ms: u64,
    /// Why the listing is not current.
    pub(crate) why: String,
}

impl Staleness {
    /// The reason if a call to the engine is still under way. Other nodes compare it.
    pub(super) const SLOW: &str = "the Docker engine does not answer";

    /// The engine has not failed: it hangs, or is only busy.
    pub(crate) fn is_slow(&self) -> bool {
        self.why == Self::SLOW
    }
}

impl<T: Encode + Clone> Listing<T> {
    pub(crate) fn of(items: &[T]) -> Self {
        let (mut bytes, mut fit) = (Vec::new(), 0);
        for item in items {
            codec::encode_into(item, &mut bytes);
            if bytes.len() > LISTED_BYTES_MAX {
                break;
            }
            fit += 1;
        }
        Self { items: items[..fit].to_vec(), cut: fit < items.len(), last_seen: None }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub(crate) struct OutputPiece {
    pub(crate) stream: Stream,
    pub(crate) bytes: Vec<u8>,
}

/// How a stream ended.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub(crate) enum StreamEnd {
    /// The log is complete.
    Done,
    /// The process exited with this code.
    Exit(i64),
    Failed(CallError),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub(crate) enum CallErrorKind {
    NotFound,
    /// The container is not in the required state.
    Conflict,
    /// The limit of concurrent calls or streams is reached.
    Busy,
    /// The node or its engine does not answer.
    Unavailable,
    Other,
}

/// An error of a call. The text is shown to users.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error, Encode, Decode)]
#[error("{message}")]
pub(crate) struct CallError {
    pub(crate) kind: CallErrorKind,
    pub(crate) message: String,
}

impl From<EngineError> for CallError {
    fn from(error: EngineError) -> Self {
        let kind = match &error {
            EngineError::NoSuchContainer { .. } | EngineError::NoSuchImage { .. } => CallErrorKind::NotFound,
            EngineError::NotRunning { .. } | EngineError::StillRunning { .. } => CallErrorKind::Conflict,
            EngineError::Unavailable { .. } | EngineError::Interrupted { .. } | EngineError::Disabled => {
                CallErrorKind::Unavailable
            }
            _ => CallErrorKind::Other,
        };
        Self { kind, message: error.to_string() }
    }
}

impl From<EngineQueryError> for CallError {
    fn from(error: EngineQueryError) -> Self {
        match error {
            EngineQueryError::Engine(error) => error.into(),
            late @ EngineQueryError::Late(_) => {
                Self { kind: CallErrorKind::Unavailable, message: late.to_string() }
            }
        }
    }
}

impl Message for EngineCall {
    const KIND: Kind = Kind::Engine;
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire;

    #[test]
    fn calls_and_replies_round_trip() {
        let query = LogQuery { follow: true, tail: Some(5), ..LogQuery::default() };
        let call = EngineCall::Logs { container: "web".into(), query };
        wire::tests::survives(&call);
        let chunk = OutputPiece { stream: Stream::Stderr, bytes: vec![0, 255] };
        let reply = EngineReply::Output { pieces: vec![chunk], end: Some(StreamEnd::Exit(3)) };
        wire::tests::reply_survives(&reply);
    }

    #[test]
    fn listing_is_cut_at_the_message_limit() {
        let long = Listing::of(&vec![0_u8; LISTED_BYTES_MAX + 1]);
        assert_eq!((long.items.len(), long.cut), (LISTED_BYTES_MAX, true));
        assert!(!Listing::of(&vec![0_u8; LISTED_BYTES_MAX]).cut);
    }

    #[test]
    fn released_reason_of_a_slow_engine_is_recognised() {
        assert!(Staleness { age_ms: 0, why: "the Docker engine does not answer".to_owned() }.is_slow());
    }
}
