//! The messages between a home and its mirror, and the buffers of their link.
//!
//! A link is an ordered stream of bytes. A frame has a checksum, the length of its message, the
//! length of its data, the message with its number, and the data. Each side numbers its messages
//! from 1. Any irregularity ends the link, and the dirty map then repairs what was lost.

use std::collections::VecDeque;
use std::fmt;
use std::ops::Range;

use bincode::{Decode, Encode};

use crate::header::Checkpoint;
use crate::record::{CopyId, Record};
use crate::status::Refusal;

/// Most bytes of one write.
pub const WRITE_BYTES_MAX: usize = 1 << 20;
pub(crate) const PROTOCOL_VERSION: u32 = 1;

const PREFIX_BYTES: usize = 12;
const MESSAGE_BYTES_MAX: usize = 512;

/// The first half of a BLAKE3 hash, or zeros for a chunk of zeros.
pub(crate) type ChunkHash = [u8; 16];

/// Names a link of a replica, for its driver.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct LinkId(pub(crate) u64);

/// The first message of a home.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub(crate) struct Hello {
    pub(crate) protocol: u32,
    pub(crate) chunk_bytes: u32,
    /// The latest one that the home has seen.
    pub(crate) record: Record,
    pub(crate) size: u64,
    pub(crate) checkpoint: Checkpoint,
}

/// A mirror's answer to [`Hello`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub(crate) struct Welcome {
    pub(crate) copy: CopyId,
    pub(crate) size: u64,
    pub(crate) checkpoint: Checkpoint,
    /// No dirty map is true for it.
    pub(crate) is_doubted: bool,
}

/// From the home. The mirror carries them out one by one.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub(crate) enum Request {
    Hello(Hello),
    /// The hashes of consecutive chunks. `is_check`: they should all be equal.
    Compare {
        offset: u64,
        hashes: Vec<ChunkHash>,
        is_check: bool,
    },
    /// The following writes do not continue the mirror's state.
    CatchUp,
    /// The frame has the data.
    Write {
        offset: u64,
    },
    Grow {
        size: u64,
    },
    /// `whole_ms`: with this flush, the mirror has all that the home has answered until that time.
    Flush {
        checkpoint: Option<Checkpoint>,
        whole_ms: Option<u64>,
    },
    Ping {
        whole_ms: Option<u64>,
    },
}

/// From the mirror.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub(crate) enum Reply {
    Welcome(Welcome),
    /// The last message of a link. `record` is the latest one that the mirror has seen.
    Refused {
        refusal: Refusal,
        record: Record,
    },
    /// All requests up to this one are carried out.
    Done {
        number: u64,
    },
    /// Bit `n` of `differing` is set if chunk `n` of the comparison differs.
    Compared {
        offset: u64,
        differing: u16,
    },
}

/// A frame that is too large, damaged, or out of order.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Garbled;

/// A message that has arrived.
#[derive(Debug)]
pub(crate) struct Frame<T> {
    pub(crate) number: u64,
    pub(crate) message: T,
    /// For [`Channel::data`].
    pub(crate) data: Range<usize>,
}

/// The bytes that a link has received, and those that it has yet to send.
pub struct Channel {
    outbox: VecDeque<u8>,
    inbox: Vec<u8>,
    /// The part of `inbox` that has arrived and is not taken yet.
    unread: Range<usize>,
    data_bytes_max: usize,
    last_sent: u64,
    last_received: u64,
}

impl fmt::Debug for Channel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Channel({} bytes to send, {} to read)", self.outbox.len(), self.unread.len())
    }
}

impl Channel {
    pub(crate) fn of_home(queue_bytes: usize) -> Self {
        // Beside the writes, the queue holds a few other messages.
        Self::new(queue_bytes + 16 * MESSAGE_BYTES_MAX, 0)
    }

    pub(crate) fn of_mirror() -> Self {
        Self::new(0, WRITE_BYTES_MAX)
    }

    fn new(outbox_bytes: usize, data_bytes_max: usize) -> Self {
        Self {
            outbox: VecDeque::with_capacity(outbox_bytes),
            inbox: vec![0; PREFIX_BYTES + MESSAGE_BYTES_MAX + data_bytes_max],
            unread: 0..0,
            data_bytes_max,
            last_sent: 0,
            last_received: 0,
        }
    }

    /// The next bytes to send. Empty: there are none.
    pub fn outgoing(&self) -> &[u8] {
        self.outbox.as_slices().0
    }

    /// Drops the first bytes of [`Self::outgoing`].
    pub fn note_sent(&mut self, bytes: usize) {
        self.outbox.drain(..bytes);
        if self.outbox.is_empty() {
            // Rewinds the ring, so that a link that keeps up touches only its first pages.
            self.outbox.clear();
        }
    }

    /// Room for bytes that arrive. Empty: the replica must work first.
    pub fn incoming(&mut self) -> &mut [u8] {
        if self.unread.is_empty() || self.unread.end == self.inbox.len() {
            self.inbox.copy_within(self.unread.clone(), 0);
            self.unread = 0..self.unread.len();
        }
        &mut self.inbox[self.unread.end..]
    }

    /// Takes over the first bytes of [`Self::incoming`].
    pub fn note_received(&mut self, bytes: usize) {
        self.unread.end += bytes;
        assert!(self.unread.end <= self.inbox.len());
    }

    pub(crate) fn queued_bytes(&self) -> usize {
        self.outbox.len()
    }

    pub(crate) fn last_sent(&self) -> u64 {
        self.last_sent
    }

    /// Queues a message, and returns its number.
    pub(crate) fn send(&mut self, message: &impl Encode, data: &[u8]) -> u64 {
        assert!(data.len() <= WRITE_BYTES_MAX);
        self.last_sent += 1;
        let mut head = [0; PREFIX_BYTES + MESSAGE_BYTES_MAX];
        let numbered = (self.last_sent, message);
        let length =
            bincode::encode_into_slice(numbered, &mut head[PREFIX_BYTES..], bincode::config::standard())
                .expect("the largest message is a comparison of one region");

        head[4..8].copy_from_slice(&(length as u32).to_le_bytes());
        head[8..12].copy_from_slice(&(data.len() as u32).to_le_bytes());
        let checksum = crc32c::crc32c_append(crc32c::crc32c(&head[4..PREFIX_BYTES + length]), data);
        head[..4].copy_from_slice(&checksum.to_le_bytes());
        self.outbox.extend(&head[..PREFIX_BYTES + length]);
        self.outbox.extend(data);
        self.last_sent
    }

    /// Takes the next frame, if all of it has arrived.
    pub(crate) fn receive<T: Decode<()>>(&mut self) -> Result<Option<Frame<T>>, Garbled> {
        let unread = &self.inbox[self.unread.clone()];
        let Some(prefix) = unread.first_chunk::<PREFIX_BYTES>() else { return Ok(None) };
        let field =
            |at: usize| u32::from_le_bytes([prefix[at], prefix[at + 1], prefix[at + 2], prefix[at + 3]]);
        let message_bytes = field(4) as usize;
        let data_bytes = field(8) as usize;
        if message_bytes > MESSAGE_BYTES_MAX || data_bytes > self.data_bytes_max {
            return Err(Garbled);
        }
        let data_start = PREFIX_BYTES + message_bytes;
        let Some(frame) = unread.get(..data_start + data_bytes) else { return Ok(None) };
        if crc32c::crc32c(&frame[4..]) != field(0) {
            return Err(Garbled);
        }

        let config = bincode::config::standard().with_limit::<MESSAGE_BYTES_MAX>();
        let decoded = bincode::decode_from_slice::<(u64, T), _>(&frame[PREFIX_BYTES..data_start], config);
        let ((number, message), _) = decoded.map_err(|_| Garbled)?;
        if number != self.last_received + 1 {
            return Err(Garbled);
        }

        let data = self.unread.start + data_start..self.unread.start + frame.len();
        self.last_received = number;
        self.unread.start = data.end;
        Ok(Some(Frame { number, message, data }))
    }

    /// The data of the frame that was taken last.
    pub(crate) fn data(&self, range: Range<usize>) -> &[u8] {
        &self.inbox[range]
    }
}
