//! Decompresses gzip and zstd in pieces of limited size, however far the input inflates. Pure.

use std::io;

use bytes::{Buf, Bytes};
use flate2::{Decompress, FlushDecompress, Status};
use zstd::stream::raw::{DParameter, Decoder, InBuffer, Operation, OutBuffer};

/// Most bytes of one piece of output.
const PIECE_BYTES: usize = 1 << 20;
/// The largest window of the format.
const GZIP_WINDOW_LOG: u8 = 15;
/// A decoder keeps its window in memory. 32 MiB is enough for the levels up to 20.
const ZSTD_WINDOW_LOG_MAX: u32 = 25;

/// A compression that engines recognise by the first bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Codec {
    Gzip,
    Zstd,
    Bzip2,
    Xz,
}

impl Codec {
    /// `None`: the data is not compressed.
    pub fn of(start: &[u8]) -> Option<Self> {
        match start {
            [0x1f, 0x8b, 0x08, ..] => Some(Self::Gzip),
            // The second is a skippable frame.
            [0x28, 0xb5, 0x2f, 0xfd, ..] | [0x50..=0x5f, 0x2a, 0x4d, 0x18, ..] => Some(Self::Zstd),
            [b'B', b'Z', b'h', ..] => Some(Self::Bzip2),
            [0xfd, b'7', b'z', b'X', b'Z', 0, ..] => Some(Self::Xz),
            _ => None,
        }
    }
}

enum State {
    Gzip(Box<Decompress>),
    Zstd(Decoder<'static>),
}

/// Reads any number of gzip members or zstd frames in a row.
#[expect(missing_debug_implementations, reason = "the decoders have none")]
pub struct Decompressor {
    state: State,
    input: Bytes,
    is_between_frames: bool,
    /// The last piece was full, so the decoder may hold more.
    has_output: bool,
}

impl Decompressor {
    pub fn new(codec: Codec) -> io::Result<Self> {
        let state = match codec {
            Codec::Gzip => State::Gzip(Box::new(Decompress::new_gzip(GZIP_WINDOW_LOG))),
            Codec::Zstd => {
                let mut decoder = Decoder::new()?;
                decoder.set_parameter(DParameter::WindowLogMax(ZSTD_WINDOW_LOG_MAX))?;
                State::Zstd(decoder)
            }
            Codec::Bzip2 | Codec::Xz => return Err(io::Error::other("bzip2 and xz are not supported")),
        };
        Ok(Self { state, input: Bytes::new(), is_between_frames: false, has_output: false })
    }

    /// Whether [`Self::piece`] has returned everything that the input so far contains.
    pub fn needs_input(&self) -> bool {
        self.input.is_empty() && !self.has_output
    }

    /// Whether the input may end here.
    pub fn is_complete(&self) -> bool {
        self.needs_input() && self.is_between_frames
    }

    pub fn feed(&mut self, input: Bytes) {
        debug_assert!(self.needs_input());
        self.input = input;
    }

    /// The next piece of output. It may be empty.
    pub fn piece(&mut self) -> io::Result<Bytes> {
        let mut piece = Vec::with_capacity(PIECE_BYTES);
        while !self.needs_input() && piece.len() < piece.capacity() {
            let (read, has_ended) = self.decode(&mut piece)?;
            self.input.advance(read);
            self.is_between_frames = has_ended;
            self.has_output = !has_ended && piece.len() == piece.capacity();
        }
        Ok(piece.into())
    }

    /// Returns how much input it has read, and whether a frame ends there.
    fn decode(&mut self, piece: &mut Vec<u8>) -> io::Result<(usize, bool)> {
        match &mut self.state {
            State::Gzip(decoder) => {
                if self.is_between_frames {
                    **decoder = Decompress::new_gzip(GZIP_WINDOW_LOG);
                }
                let before = decoder.total_in();
                let status = decoder.decompress_vec(&self.input, piece, FlushDecompress::None)?;
                Ok(((decoder.total_in() - before) as usize, status == Status::StreamEnd))
            }
            State::Zstd(decoder) => {
                let (mut input, filled) = (InBuffer::around(&self.input), piece.len());
                let wanted = decoder.run(&mut input, &mut OutBuffer::around_pos(piece, filled))?;
                Ok((input.pos(), wanted == 0))
            }
        }
    }
}
