//! What nodes ask of the leader of a whole namespace.

use bincode::de::Decoder;
use bincode::enc::Encoder;
use bincode::error::{DecodeError, EncodeError};
use bincode::{Decode, Encode};
use bytes::Bytes;
use longshore_core::Blob;
use longshore_model::keys::{KeyCommand, KeyReply, Page, Scan, StoredValue};

/// The name of a command and its arguments.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Words(pub Vec<Bytes>);

impl Words {
    /// Encoded.
    pub fn bytes(&self) -> usize {
        self.0.iter().map(|word| word.len() + size_of::<u64>()).sum()
    }
}

/// They may be secret.
impl std::fmt::Debug for Words {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Words({})", self.0.len())
    }
}

impl Encode for Words {
    fn encode<E: Encoder>(&self, encoder: &mut E) -> Result<(), EncodeError> {
        (self.0.len() as u64).encode(encoder)?;
        self.0.iter().try_for_each(|word| word[..].encode(encoder))
    }
}

impl<C> Decode<C> for Words {
    fn decode<D: Decoder<Context = C>>(decoder: &mut D) -> Result<Self, DecodeError> {
        Ok(Self(Vec::<Blob>::decode(decoder)?.into_iter().map(|it| it.0).collect()))
    }
}

bincode::impl_borrow_decode!(Words);

/// A key as WATCH has found it.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Watch {
    pub database: u8,
    pub key: Blob,
    pub exists: bool,
    /// Its own, or else that of the keyspace.
    pub version: u64,
}

/// A command in a transaction.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum Step {
    Command(Words),
    /// The reply of one that the client's node has answered, such as INFO.
    Answered(Blob),
}

/// A request of the HTTP API, for the strings of database 0.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum KeyWork {
    Get(Vec<u8>),
    Change(KeyCommand),
    Scan(Scan),
}

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum KeyAnswer {
    Found(Option<StoredValue>),
    Changed(KeyReply),
    Page(Page),
    /// The key has a value of this type.
    NoString(String),
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub struct Sizes {
    pub bytes: u64,
    /// For each database: its keys, and those that will expire.
    pub keys: Vec<(u64, u64)>,
}

/// What takes effect as a whole, or not at all.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum Work {
    /// These two are answered in Redis's protocol.
    Command(Words),
    Transaction {
        watched: Vec<Watch>,
        steps: Vec<Step>,
    },
    /// `Vec<Watch>`.
    Watch(Words),
    /// `Result<KeyAnswer, KeyError>`.
    Key(Box<KeyWork>),
    /// [`Sizes`].
    Sizes,
}

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Unit {
    pub work: Work,
    pub database: u8,
    pub is_resp3: bool,
    /// It may write, or a later unit of its connection may. Others can simply run again.
    pub keeps_reply: bool,
}

/// Identifies a call. A sender has one under way at a time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub struct Ticket {
    pub sender: u64,
    pub number: u64,
    /// An earlier attempt may have taken effect, or may still arrive.
    pub is_repeated: bool,
}

/// The units of a node's connections, in order.
#[derive(Debug, Clone, Copy)]
pub struct Call<'a> {
    pub ticket: Ticket,
    pub units: &'a [Unit],
}

impl Step {
    /// About its encoded size.
    pub fn bytes(&self) -> usize {
        match self {
            Self::Command(words) => words.bytes(),
            Self::Answered(reply) => reply.len(),
        }
    }
}

impl Work {
    /// About its encoded size.
    pub fn bytes(&self) -> usize {
        match self {
            Self::Command(words) | Self::Watch(words) => words.bytes(),
            Self::Transaction { watched, steps } => {
                watched.iter().map(|it| it.key.len()).chain(steps.iter().map(Step::bytes)).sum()
            }
            Self::Key(work) if let KeyWork::Change(KeyCommand::Set { value, .. }) = &**work => value.len(),
            Self::Key(_) | Self::Sizes => size_of::<Self>(),
        }
    }
}
