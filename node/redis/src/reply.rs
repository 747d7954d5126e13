//! Replies in Redis's protocol, version 2 or 3 (RESP2, RESP3).

use bytes::{BufMut, Bytes, BytesMut};
use longshore_model::whole::Text;

/// Most bytes of one reply of a whole namespace.
pub(crate) const REPLY_BYTES_MAX: usize = 64 << 20;
/// A shorter text is copied, which is cheaper than sharing it.
const SHARED_BYTES_MIN: usize = 64;

pub(crate) fn shared(text: &Text) -> Bytes {
    if text.len() < SHARED_BYTES_MIN { Bytes::copy_from_slice(text) } else { Bytes::from_owner(text.clone()) }
}

/// Appends a line with a number.
pub(crate) fn numbered(out: &mut BytesMut, kind: u8, number: i64) {
    out.put_u8(kind);
    out.put_slice(itoa::Buffer::new().format(number).as_bytes());
    out.put_slice(b"\r\n");
}

/// A reply to a command.
#[derive(Debug, Clone, PartialEq)]
pub enum Reply {
    /// A short text without line ends: `OK`.
    Status(&'static str),
    /// Begins with a word in capitals, such as `ERR`.
    Error(String),
    Int(i64),
    Text(Bytes),
    Nothing,
    List(Vec<Reply>),
    /// In RESP2 a list.
    Set(Vec<Reply>),
    /// The reply of a transaction whose watched keys have changed.
    NoList,
    /// In the client's version of the protocol.
    Encoded(Bytes),
    /// In RESP2 a list in which keys and values alternate.
    Map(Vec<(Reply, Reply)>),
    /// A message that is not the reply to a command, such as the confirmation of a subscription. In
    /// RESP2 a list.
    Push(Vec<Reply>),
    /// Several replies to one request, as some commands have them.
    Several(Vec<Reply>),
}

pub const OK: Reply = Reply::Status("OK");

impl Reply {
    pub fn text(text: impl Into<Vec<u8>>) -> Self {
        Self::Text(Bytes::from(text.into()))
    }

    /// An error without a code of its own.
    pub fn error(message: impl std::fmt::Display) -> Self {
        Self::Error(format!("ERR {message}"))
    }

    pub fn bool(value: bool) -> Self {
        Self::Int(value.into())
    }

    pub fn count(count: usize) -> Self {
        Self::Int(count as i64)
    }

    pub(crate) fn stored(text: &Text) -> Self {
        Self::Text(shared(text))
    }

    /// The reply to a scan.
    pub fn page(cursor: u64, found: Vec<Self>) -> Self {
        Self::List(vec![Self::text(cursor.to_string()), Self::List(found)])
    }

    /// About its encoded size.
    pub(crate) fn bytes(&self) -> usize {
        const FRAMING_BYTES: usize = 8;
        let inner = match self {
            Self::Text(text) | Self::Encoded(text) => text.len(),
            Self::List(all) | Self::Set(all) | Self::Push(all) | Self::Several(all) => {
                all.iter().map(Self::bytes).sum()
            }
            Self::Map(pairs) => pairs.iter().map(|(key, value)| key.bytes() + value.bytes()).sum(),
            Self::Error(text) => text.len(),
            Self::Status(_) | Self::Int(_) | Self::Nothing | Self::NoList => 0,
        };
        FRAMING_BYTES + inner
    }

    pub fn encode(&self, is_resp3: bool) -> Bytes {
        let mut out = BytesMut::with_capacity(self.bytes());
        self.write(is_resp3, &mut out);
        out.freeze()
    }

    /// Appends the beginning of a list, whose items follow.
    pub fn write_length(items: usize, out: &mut BytesMut) {
        numbered(out, b'*', items as i64);
    }

    /// Appends the encoded reply.
    pub fn write(&self, is_resp3: bool, out: &mut BytesMut) {
        match self {
            Self::Status(text) => {
                out.put_u8(b'+');
                out.put_slice(text.as_bytes());
                out.put_slice(b"\r\n");
            }
            Self::Error(text) => {
                out.put_u8(b'-');
                // A line end would begin another reply.
                out.extend(text.bytes().map(|byte| if matches!(byte, b'\r' | b'\n') { b' ' } else { byte }));
                out.put_slice(b"\r\n");
            }
            Self::Int(number) => numbered(out, b':', *number),
            Self::Text(text) => {
                numbered(out, b'$', text.len() as i64);
                out.put_slice(text);
                out.put_slice(b"\r\n");
            }
            Self::Nothing => out.put_slice(if is_resp3 { b"_\r\n" } else { b"$-1\r\n" }),
            Self::List(items) => {
                numbered(out, b'*', items.len() as i64);
                items.iter().for_each(|item| item.write(is_resp3, out));
            }
            Self::Set(items) => {
                numbered(out, if is_resp3 { b'~' } else { b'*' }, items.len() as i64);
                items.iter().for_each(|item| item.write(is_resp3, out));
            }
            Self::NoList => out.put_slice(if is_resp3 { b"_\r\n" } else { b"*-1\r\n" }),
            Self::Encoded(bytes) => out.put_slice(bytes),
            Self::Map(pairs) => {
                match is_resp3 {
                    true => numbered(out, b'%', pairs.len() as i64),
                    false => numbered(out, b'*', 2 * pairs.len() as i64),
                }
                for (key, value) in pairs {
                    key.write(is_resp3, out);
                    value.write(is_resp3, out);
                }
            }
            Self::Several(replies) => replies.iter().for_each(|reply| reply.write(is_resp3, out)),
            Self::Push(items) => {
                numbered(out, if is_resp3 { b'>' } else { b'*' }, items.len() as i64);
                items.iter().for_each(|item| item.write(is_resp3, out));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn written(reply: &Reply, is_resp3: bool) -> String {
        let mut out = BytesMut::new();
        reply.write(is_resp3, &mut out);
        String::from_utf8(out.to_vec()).unwrap()
    }

    #[test]
    fn replies_are_written_in_both_versions() {
        let map = Reply::Map(vec![(Reply::text("a"), Reply::Nothing)]);
        let table = [
            (OK, "+OK\r\n", "+OK\r\n"),
            (Reply::error("a\r\nb"), "-ERR a  b\r\n", "-ERR a  b\r\n"),
            (Reply::Int(i64::MIN), ":-9223372036854775808\r\n", ":-9223372036854775808\r\n"),
            (Reply::Int(0), ":0\r\n", ":0\r\n"),
            (Reply::text("a\r\nb"), "$4\r\na\r\nb\r\n", "$4\r\na\r\nb\r\n"),
            (Reply::Nothing, "$-1\r\n", "_\r\n"),
            (Reply::List(vec![Reply::Int(1), OK]), "*2\r\n:1\r\n+OK\r\n", "*2\r\n:1\r\n+OK\r\n"),
            (map, "*2\r\n$1\r\na\r\n$-1\r\n", "%1\r\n$1\r\na\r\n_\r\n"),
            (Reply::Push(vec![Reply::Int(1)]), "*1\r\n:1\r\n", ">1\r\n:1\r\n"),
        ];
        for (reply, resp2, resp3) in table {
            assert_eq!((written(&reply, false).as_str(), written(&reply, true).as_str()), (resp2, resp3));
        }
    }
}
