//! Reads the requests of Redis clients from a stream of bytes.
//!
//! A request is an array of strings (RESP), or a line of words (an inline command, as typed by
//! people). The parser keeps its place when a request arrives in pieces, so that each byte is read
//! once. A request over the limit is counted but not kept, so that its client gets an error and may
//! go on.
//!
//! Must never: allocate memory for what a client only announces.

use std::ops::Range;

use bytes::{Buf, Bytes, BytesMut};

/// Most bytes of a request. The largest value has 1 MiB; the rest is for commands with many keys.
pub(super) const REQUEST_BYTES_MAX: usize = 8 << 20;
/// Most strings of a request. Each takes some hundred bytes while its key is read or written.
const PARTS_MAX: i64 = 1 << 17;
/// Longest string that a client may announce, as in Redis.
const STRING_BYTES_MAX: i64 = 512 << 20;
/// Longest line: an inline command, or a length.
const LINE_BYTES_MAX: usize = 64 << 10;
/// A connection keeps room for the strings of a request of this length.
const PARTS_KEPT: usize = 16;
/// The limits of clients that have to log in first, as in Redis.
const STRANGER_PARTS_MAX: i64 = 10;
const STRANGER_STRING_BYTES_MAX: i64 = 16 << 10;

/// What a client has sent.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Request {
    /// The name of the command and its arguments. Never empty.
    Command(Vec<Bytes>),
    /// It was over [`REQUEST_BYTES_MAX`] and is not kept.
    TooLarge,
}

/// The stream is not in Redis's protocol, so the connection must end. Most texts are Redis's own.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(super) enum ProtocolError {
    #[error("Protocol error: too big inline request")]
    LongLine,
    #[error("Protocol error: too big mbulk count string")]
    LongCount,
    #[error("Protocol error: too big bulk count string")]
    LongLength,
    #[error("Protocol error: invalid multibulk length")]
    Count,
    #[error("Protocol error: unauthenticated multibulk length")]
    StrangerCount,
    #[error("Protocol error: expected '$', got '{}'", .0.escape_ascii())]
    Prefix(u8),
    #[error("Protocol error: invalid bulk length")]
    Length,
    #[error("Protocol error: unauthenticated bulk length")]
    StrangerLength,
    #[error("Protocol error: unbalanced quotes in request")]
    Quotes,
    /// A web page can make a browser send this to a port on loopback, with commands as its body.
    #[error("Protocol error: this port is for Redis clients, not for HTTP")]
    Http,
}

/// Turns the bytes of one connection into Redis requests.
#[derive(Debug, Default)]
pub(super) struct RequestParser {
    buffer: BytesMut,
    /// The part of `buffer` that was parsed already.
    parsed: usize,
    /// Strings that the present request still lacks. `None`: it has not begun.
    missing: Option<i64>,
    /// Its strings so far, in `buffer`.
    parts: Vec<Range<usize>>,
    /// Bytes of a string that are thrown away, with its end of line.
    to_skip: usize,
    is_too_large: bool,
    /// The client has to log in first.
    pub(super) is_stranger: bool,
    /// Its namespace takes larger values.
    pub(super) is_whole: bool,
}

impl RequestParser {
    /// Where to put received bytes.
    pub(super) fn buffer(&mut self) -> &mut BytesMut {
        &mut self.buffer
    }

    pub(super) fn bytes_max(&self) -> usize {
        if self.is_whole { longshore_redis::EFFECTS_BYTES_MAX } else { REQUEST_BYTES_MAX }
    }

    /// The next complete request. `None`: more bytes are needed.
    pub(super) fn next(&mut self) -> Result<Option<Request>, ProtocolError> {
        loop {
            if self.missing.is_none() {
                match self.buffer.first() {
                    None => return Ok(None),
                    Some(b'*') => {
                        let Some(line) = self.line(ProtocolError::LongCount)? else { return Ok(None) };
                        let count = number(&self.buffer[line.start + 1..line.end]);
                        let count = count.filter(|n| *n <= PARTS_MAX).ok_or(ProtocolError::Count)?;
                        if self.is_stranger && count > STRANGER_PARTS_MAX {
                            return Err(ProtocolError::StrangerCount);
                        }
                        if count <= 0 {
                            self.forget();
                            continue;
                        }
                        self.missing = Some(count);
                    }
                    Some(_) => {
                        let Some(line) = self.line(ProtocolError::LongLine)? else { return Ok(None) };
                        let words = words(&self.buffer[line])?;
                        self.forget();
                        let Some(first) = words.first() else { continue };
                        if first.eq_ignore_ascii_case(b"post") || first.eq_ignore_ascii_case(b"host:") {
                            return Err(ProtocolError::Http);
                        }
                        return Ok(Some(Request::Command(words)));
                    }
                }
            }
            if !self.strings()? {
                return Ok(None);
            }
            return Ok(Some(self.take()));
        }
    }

    /// Parses the strings of the present request. Returns whether it is complete.
    fn strings(&mut self) -> Result<bool, ProtocolError> {
        while let Some(missing) = self.missing.filter(|missing| *missing > 0) {
            if self.to_skip > 0 {
                let skipped = self.to_skip.min(self.buffer.len());
                self.buffer.advance(skipped);
                self.to_skip -= skipped;
                if self.to_skip > 0 {
                    return Ok(false);
                }
                self.missing = Some(missing - 1);
                continue;
            }
            let before = self.parsed;
            let Some(line) = self.line(ProtocolError::LongLength)? else { return Ok(false) };
            let text = &self.buffer[line];
            match text.first() {
                Some(b'$') => {}
                other => return Err(ProtocolError::Prefix(*other.unwrap_or(&b'\r'))),
            }
            let len = number(&text[1..]).filter(|len| (0..=STRING_BYTES_MAX).contains(len));
            let len = len.ok_or(ProtocolError::Length)?;
            if self.is_stranger && len > STRANGER_STRING_BYTES_MAX {
                return Err(ProtocolError::StrangerLength);
            }
            let (start, len) = (self.parsed, len as usize);
            if self.is_too_large || start + len > self.bytes_max() {
                self.is_too_large = true;
                self.parts.clear();
                self.buffer.advance(start);
                self.parsed = 0;
                self.to_skip = len + 2;
                continue;
            }
            if self.buffer.len() < start + len + 2 {
                // Parses the length again, which is short.
                self.parsed = before;
                return Ok(false);
            }
            self.parts.push(start..start + len);
            self.parsed = start + len + 2;
            self.missing = Some(missing - 1);
        }
        Ok(true)
    }

    /// The next line without its end. `None`: it is incomplete.
    fn line(&mut self, too_long: ProtocolError) -> Result<Option<Range<usize>>, ProtocolError> {
        let rest = &self.buffer[self.parsed..];
        let searched = &rest[..rest.len().min(LINE_BYTES_MAX)];
        let Some(end) = searched.iter().position(|byte| *byte == b'\n') else {
            return if rest.len() >= LINE_BYTES_MAX { Err(too_long) } else { Ok(None) };
        };
        let line = &searched[..end];
        let len = line.strip_suffix(b"\r").unwrap_or(line).len();
        let start = self.parsed;
        self.parsed += end + 1;
        Ok(Some(start..start + len))
    }

    fn take(&mut self) -> Request {
        let mut bytes = self.buffer.split_to(self.parsed).freeze();
        (self.parsed, self.missing) = (0, None);
        let Some(last) = self.parts.pop().filter(|_| !self.is_too_large) else {
            self.is_too_large = false;
            return Request::TooLarge;
        };
        let mut words = Vec::with_capacity(self.parts.len() + 1);
        words.extend(self.parts.drain(..).map(|part| bytes.slice(part)));
        self.parts.shrink_to(PARTS_KEPT);
        bytes.truncate(last.end);
        bytes.advance(last.start);
        words.push(bytes);
        Request::Command(words)
    }

    /// Drops what was parsed.
    fn forget(&mut self) {
        self.buffer.advance(self.parsed);
        self.parsed = 0;
    }
}

fn number(text: &[u8]) -> Option<i64> {
    match *text {
        [ones @ b'0'..=b'9'] => Some((ones - b'0').into()),
        [tens @ b'0'..=b'9', ones @ b'0'..=b'9'] => Some((10 * (tens - b'0') + (ones - b'0')).into()),
        _ => std::str::from_utf8(text).ok()?.parse().ok(),
    }
}

/// The words of a line. Quotes work as in Redis: `"a\n\x41"` and `'it\'s'`.
fn words(line: &[u8]) -> Result<Vec<Bytes>, ProtocolError> {
    let mut words = Vec::new();
    let mut rest = line.iter().copied().peekable();
    loop {
        while rest.next_if(u8::is_ascii_whitespace).is_some() {}
        if rest.peek().is_none() {
            return Ok(words);
        }
        let mut word = Vec::new();
        while let Some(byte) = rest.next_if(|byte| !byte.is_ascii_whitespace()) {
            match byte {
                b'"' | b'\'' => {
                    quoted(byte, &mut rest, &mut word)?;
                    if rest.peek().is_some_and(|next| !next.is_ascii_whitespace()) {
                        return Err(ProtocolError::Quotes);
                    }
                }
                _ => word.push(byte),
            }
        }
        words.push(word.into());
    }
}

/// Reads up to the closing quote.
fn quoted(
    quote: u8,
    rest: &mut std::iter::Peekable<impl Iterator<Item = u8> + Clone>,
    word: &mut Vec<u8>,
) -> Result<(), ProtocolError> {
    loop {
        let byte = rest.next().ok_or(ProtocolError::Quotes)?;
        if byte == quote {
            return Ok(());
        }
        if byte != b'\\' {
            word.push(byte);
            continue;
        }
        let escaped = rest.next().ok_or(ProtocolError::Quotes)?;
        let byte = match (quote, escaped) {
            (b'\'', b'\'') => b'\'',
            (b'\'', other) => {
                word.push(b'\\');
                other
            }
            (_, b'x') => {
                let mut ahead = rest.clone();
                let digit = |byte: Option<u8>| byte.and_then(|byte| (byte as char).to_digit(16));
                match (digit(ahead.next()), digit(ahead.next())) {
                    (Some(high), Some(low)) => {
                        *rest = ahead;
                        (high * 16 + low) as u8
                    }
                    _ => b'x',
                }
            }
            (_, b'n') => b'\n',
            (_, b'r') => b'\r',
            (_, b't') => b'\t',
            (_, b'b') => 8,
            (_, b'a') => 7,
            (_, other) => other,
        };
        word.push(byte);
    }
}

#[cfg(test)]
#[path = "request_tests.rs"]
mod tests;
