//! Keeps the tags that stand for digests out of `docker load`. With such a tag, a user's image
//! would run in place of a pinned one.
//!
//! Engines take names from several JSON files and follow links to them, so this module searches all
//! bytes instead of parsing the tar. The engine gets the archive decompressed, as it was searched.

use std::io;

use bytes::Bytes;
use futures_util::stream;
use http_body_util::{BodyExt, StreamBody};
use hyper::body::Frame;

use super::super::{Codec, Decompressor};
use super::error::Refusal;
use super::link::{BoxError, Pieces, nothing};
use super::piped;

const PREFIX: &[u8] = b"longshore-";
const TAG_BYTES: usize = PREFIX.len() + 64;
/// Engines recognise a compression by this many bytes.
const MAGIC_BYTES: usize = 10;

/// Fails with a [`Refusal`] before the engine has a whole tag.
pub(super) fn checked(body: Pieces) -> Pieces {
    let archive = Archive { body, has_ended: false, decompressor: None, search: None };
    let frames = stream::try_unfold(archive, |mut archive| async move {
        let piece = archive.checked_piece().await?;
        Ok::<_, BoxError>((!piece.is_empty()).then(|| (Frame::data(piece), archive)))
    });
    StreamBody::new(frames).boxed_unsync()
}

/// Its methods return no bytes at the end.
struct Archive {
    body: Pieces,
    has_ended: bool,
    decompressor: Option<Decompressor>,
    /// `None` before the first piece.
    search: Option<TagSearch>,
}

impl Archive {
    async fn checked_piece(&mut self) -> Result<Bytes, BoxError> {
        let piece = if self.search.is_none() { self.first_piece().await? } else { self.piece().await? };
        let search = self.search.get_or_insert_default();
        match piece.iter().any(|byte| search.ends_tag(*byte)) {
            true => Err(Refusal::ReservedTag("in the archive".to_owned()).into()),
            false => Ok(piece),
        }
    }

    async fn first_piece(&mut self) -> Result<Bytes, BoxError> {
        let start = self.start().await?;
        let Some(codec) = Codec::of(&start) else { return Ok(start) };
        if let Some(command) = piped::command_for(codec) {
            let rest = std::mem::replace(&mut self.body, nothing());
            let rest = if std::mem::take(&mut self.has_ended) { nothing() } else { rest };
            self.body = piped::through(command, start, rest)?;
        } else {
            self.decompressor.insert(Decompressor::new(codec).map_err(unreadable)?).feed(start);
        }
        let start = self.start().await?;
        match Codec::of(&start) {
            Some(_) => Err(unreadable(io::Error::other("it is compressed twice")).into()),
            None => Ok(start),
        }
    }

    async fn start(&mut self) -> Result<Bytes, BoxError> {
        let mut start = Vec::new();
        while start.len() < MAGIC_BYTES {
            let piece = self.piece().await?;
            if piece.is_empty() {
                break;
            }
            start.extend_from_slice(&piece);
        }
        Ok(start.into())
    }

    async fn piece(&mut self) -> Result<Bytes, BoxError> {
        let mut piece = Bytes::new();
        while piece.is_empty() {
            match &mut self.decompressor {
                Some(decompressor) if !decompressor.needs_input() => {
                    piece = decompressor.piece().map_err(unreadable)?
                }
                _ if self.has_ended => break,
                decompressor => {
                    let frame = self.body.frame().await.transpose()?;
                    self.has_ended = frame.is_none();
                    let data = frame.and_then(|frame| frame.into_data().ok()).unwrap_or_default();
                    match decompressor {
                        Some(decompressor) => decompressor.feed(data),
                        None => piece = data,
                    }
                }
            }
        }
        Ok(piece)
    }
}

fn unreadable(error: io::Error) -> Refusal {
    Refusal::Value { key: "the archive".to_owned(), reason: format!("cannot decompress it: {error}") }
}

/// Finds `longshore-HEX`, also if JSON spells some of its characters as `\u00XX`.
#[derive(Default)]
struct TagSearch {
    matched: usize,
    /// Within an escape: its bytes after the backslash so far, and their value.
    escape: Option<(u8, u32)>,
}

impl TagSearch {
    fn ends_tag(&mut self, byte: u8) -> bool {
        let Some(byte) = self.unescaped(byte) else { return false };
        let continues = PREFIX.get(self.matched).map_or(byte.is_ascii_hexdigit(), |next| *next == byte);
        self.matched = if continues { self.matched + 1 } else { usize::from(byte == PREFIX[0]) };
        self.matched == TAG_BYTES
    }

    fn unescaped(&mut self, byte: u8) -> Option<u8> {
        self.escape = Some(match (self.escape.take(), char::from(byte).to_digit(16)) {
            _ if byte == b'\\' => (0, 0),
            (Some((0, _)), _) if byte == b'u' => (1, 0),
            (Some((count @ 1..=3, value)), Some(digit)) => (count + 1, value * 16 + digit),
            (Some((4, value)), Some(digit)) => return Some(u8::try_from(value * 16 + digit).unwrap_or(0)),
            _ => return Some(byte),
        });
        None
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use proptest::prelude::*;

    use super::*;

    fn forwarded(archive: &[u8], step: usize) -> Result<Bytes, String> {
        let frame = |chunk| Ok::<_, BoxError>(Frame::data(Bytes::copy_from_slice(chunk)));
        let frames: Vec<_> = archive.chunks(step).map(frame).collect();
        let body = checked(StreamBody::new(stream::iter(frames)).boxed_unsync());
        body.collect().now_or_never().unwrap().map(|all| all.to_bytes()).map_err(|error| error.to_string())
    }

    fn packed(bytes: &[u8]) -> Vec<u8> {
        zstd::bulk::compress(bytes, 1).unwrap()
    }

    #[test]
    fn archive_that_cannot_be_searched_is_refused() {
        assert!(forwarded(&packed(&packed(b"a tar")), 1).unwrap_err().contains("compressed twice"));
    }

    #[tokio::test]
    async fn xz_is_searched_too() {
        let xz =
            |plain: &str| piped::through(["xz", "-0"], Bytes::from(plain.to_owned()), nothing()).unwrap();
        // More than fits into the pipes.
        let plain = String::from_iter((0..8_000_u32).map(|at| blake3::hash(&at.to_le_bytes()).to_string()));
        assert!(checked(xz(&plain)).collect().await.unwrap().to_bytes() == plain);
        let refused = checked(xz(&format!("longshore-{plain}"))).collect().await.unwrap_err();
        assert!(refused.to_string().contains("the fleet's own"), "{refused}");
        let torn = piped::through(["cat", "-"], Bytes::from_static(b"\xfd7zXZ\0"), nothing()).unwrap();
        assert!(checked(torn).collect().await.unwrap_err().to_string().contains("`xz` failed"));
    }

    proptest! {
        #![proptest_config(ProptestConfig { cases: 64, rng_seed: proptest::test_runner::RngSeed::Fixed(48), ..Default::default() })]

        #[test]
        fn tag_is_found_in_any_spelling(before in r"[lo\\u0]{0,9}", escaped: u128, is_packed: bool, step in 1..99_usize) {
            let spelled = |(at, byte): (usize, u8)| match (escaped >> at) & 1 {
                0 => char::from(byte).to_string(),
                _ => format!("\\u{byte:04X}"),
            };
            for digits in [63, 64] {
                let tag: String = format!("longshore-{}", "a".repeat(digits)).bytes().enumerate().map(spelled).collect();
                let plain = format!("{before}{tag}\"").into_bytes();
                let sent = forwarded(&if is_packed { packed(&plain) } else { plain.clone() }, step);
                prop_assert_eq!(sent.ok(), (digits == 63).then(|| Bytes::from(plain)));
            }
        }
    }
}
