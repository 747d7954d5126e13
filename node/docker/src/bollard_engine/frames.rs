//! Decodes container output. Engines send it in frames, each for one stream, except for the output
//! of a terminal, which has no frames. Pure.

use bytes::{Buf, BytesMut};

use super::super::{Output, Stream};

/// The header of a frame: the stream, three zero bytes, and the length.
const HEADER_BYTES: usize = 8;
/// The stream for the engine's own errors.
const SYSTEM_ERROR: u8 = 3;

/// Splits a byte stream into frames.
#[derive(Debug, Default)]
pub(super) struct FrameDecoder {
    stream: u8,
    /// Bytes of the current frame that have not arrived yet.
    remaining: usize,
}

impl FrameDecoder {
    /// Returns the available part of the next frame. `Err` is an error message of the engine.
    /// Output of a terminal is returned as it is.
    pub(super) fn next(
        &mut self,
        buffer: &mut BytesMut,
        has_terminal: bool,
    ) -> Option<Result<Output, String>> {
        if has_terminal {
            let bytes = buffer.split().freeze();
            return (!bytes.is_empty()).then_some(Ok(Output { stream: Stream::Stdout, bytes }));
        }
        while self.remaining == 0 {
            if buffer.len() < HEADER_BYTES {
                return None;
            }
            self.stream = buffer.get_u8();
            buffer.advance(3);
            self.remaining = buffer.get_u32() as usize;
        }
        let is_complete = buffer.len() >= self.remaining;
        if buffer.is_empty() || self.stream == SYSTEM_ERROR && !is_complete {
            return None;
        }
        let bytes = buffer.split_to(self.remaining.min(buffer.len())).freeze();
        self.remaining -= bytes.len();
        Some(match self.stream {
            SYSTEM_ERROR => Err(String::from_utf8_lossy(&bytes).into_owned()),
            2 => Ok(Output { stream: Stream::Stderr, bytes }),
            _ => Ok(Output { stream: Stream::Stdout, bytes }),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Frames as moby's `api/pkg/stdcopy` writes them, split at every possible position.
    #[test]
    fn split_frames_are_decoded() {
        let all = [
            &[1, 0, 0, 0, 0, 0, 0, 3][..],
            b"out",
            &[1, 0, 0, 0, 0, 0, 0, 0],
            &[2, 0, 0, 0, 0, 0, 0, 2],
            b"er",
            &[3, 0, 0, 0, 0, 0, 0, 4],
            b"oops",
        ]
        .concat();
        for size in 1..=all.len() {
            let (mut frames, mut buffer, mut output) =
                (FrameDecoder::default(), BytesMut::new(), [String::new(), String::new()]);
            let mut failed = None;
            for chunk in all.chunks(size) {
                buffer.extend_from_slice(chunk);
                while let Some(next) = frames.next(&mut buffer, false) {
                    match next {
                        Ok(Output { stream, bytes }) => {
                            output[usize::from(stream == Stream::Stderr)] +=
                                std::str::from_utf8(&bytes).unwrap();
                        }
                        Err(message) => failed = Some(message),
                    }
                }
            }
            assert_eq!(
                (output, failed.as_deref()),
                (["out".into(), "er".into()], Some("oops")),
                "in pieces of {size}"
            );
        }
    }

    #[test]
    fn terminal_output_is_not_decoded() {
        let mut buffer = BytesMut::from(&[1, 0, 0][..]);
        let shown = FrameDecoder::default().next(&mut buffer, true).unwrap().unwrap();
        assert_eq!(&shown.bytes[..], [1, 0, 0]);
    }
}
