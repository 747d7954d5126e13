//! The connection of one client of a load test to one node, over HTTP or in Redis's protocol.

use std::io::{self, Write as _};
use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use longshore_core::Runtime;
use longshore_model::keys::limits::VALUE_BYTES_MAX;
use longshore_model::messages::uncertain::is_outcome_unknown;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;

use longshore_api::client::{Client, ClientError, KeyConnection};
use longshore_api::types::{ApiError, ErrorCode, KeyCondition, KeyLifetime};

/// Longer than a node tries to reach a group.
const REPLY_TIMEOUT: Duration = Duration::from_secs(30);
/// Longest first line of a reply. Errors are the longest.
const LINE_BYTES_MAX: u64 = 4 << 10;

/// Reads and writes keys of one namespace. All reads are linearizable.
pub(super) struct Connection {
    namespace: String,
    protocol: Protocol,
}

enum Protocol {
    Http(KeyConnection),
    Redis(RedisConnection),
}

impl Connection {
    /// Connects with the first request. `redis`: the node's port for Redis clients, if the
    /// requests go there.
    pub(super) fn new(node: Client, redis: Option<SocketAddr>, namespace: &str) -> Self {
        let protocol = match redis {
            Some(address) => Protocol::Redis(RedisConnection { node, address, stream: None }),
            None => Protocol::Http(KeyConnection::new(node)),
        };
        Self { namespace: namespace.to_owned(), protocol }
    }

    /// Returns whether the key exists.
    pub(super) async fn get(&mut self, key: &[u8]) -> Result<bool, ClientError> {
        match &mut self.protocol {
            Protocol::Http(http) => Ok(http.get(&self.namespace, key).await?.is_some()),
            Protocol::Redis(redis) => redis.call(&self.namespace, &[b"GET", key]).await,
        }
    }

    pub(super) async fn set(&mut self, key: &[u8], value: &Bytes) -> Result<(), ClientError> {
        let (lifetime, condition) = (KeyLifetime::Forever, KeyCondition::Always);
        match &mut self.protocol {
            Protocol::Http(http) => {
                http.set(&self.namespace, key, value.clone(), lifetime, condition).await.map(drop)
            }
            Protocol::Redis(redis) => redis.call(&self.namespace, &[b"SET", key, value]).await.map(drop),
        }
    }
}

struct RedisConnection {
    node: Client,
    address: SocketAddr,
    stream: Option<BufReader<TcpStream>>,
}

impl RedisConnection {
    /// Returns false if the reply is nil. After an error, the next call connects again.
    async fn call(&mut self, namespace: &str, words: &[&[u8]]) -> Result<bool, ClientError> {
        let mut stream = match self.stream.take() {
            Some(stream) => stream,
            None => self.connect(namespace).await?,
        };
        let found = self.exchange(&mut stream, words).await?;
        self.stream = Some(stream);
        Ok(found)
    }

    async fn connect(&self, namespace: &str) -> Result<BufReader<TcpStream>, ClientError> {
        let unreachable = |error: io::Error| ClientError::Unreachable {
            target: self.address.to_string(),
            detail: error.to_string(),
        };
        let stream = TcpStream::connect(self.address).await.map_err(unreachable)?;
        stream.set_nodelay(true).map_err(unreachable)?;
        let mut stream = BufReader::new(stream);
        let password = self.node.token().unwrap_or(b"none");
        self.exchange(&mut stream, &[b"AUTH", namespace.as_bytes(), password]).await?;
        self.exchange(&mut stream, &[b"LONGSHORE", b"READ", b"strong"]).await?;
        Ok(stream)
    }

    async fn exchange(
        &self,
        stream: &mut BufReader<TcpStream>,
        words: &[&[u8]],
    ) -> Result<bool, ClientError> {
        let exchange = async {
            stream.write_all(&encode(words)).await?;
            read_reply(stream).await
        };
        let reply = Runtime::timeout(REPLY_TIMEOUT, exchange).await;
        match reply.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into())) {
            Ok(Ok(found)) => Ok(found),
            Ok(Err(error)) => Err(ClientError::Api { error, request_id: None }),
            Err(error) => {
                let (target, detail) = (self.address.to_string(), error.to_string());
                Err(match error.kind() {
                    io::ErrorKind::InvalidData => ClientError::NotUnderstood { target, detail },
                    _ => ClientError::Interrupted { target, detail },
                })
            }
        }
    }
}

fn encode(words: &[&[u8]]) -> Vec<u8> {
    let mut request = Vec::with_capacity(words.iter().map(|word| word.len() + 16).sum());
    // Writing to memory cannot fail.
    let _ = write!(request, "*{}\r\n", words.len());
    for word in words {
        let _ = write!(request, "${}\r\n", word.len());
        request.extend_from_slice(word);
        request.extend_from_slice(b"\r\n");
    }
    request
}

/// Reads a status, a value, nil (false) or an error.
async fn read_reply(stream: &mut (impl AsyncBufReadExt + Unpin)) -> io::Result<Result<bool, ApiError>> {
    let mut line = String::new();
    if (&mut *stream).take(LINE_BYTES_MAX).read_line(&mut line).await? == 0 {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    let invalid = || io::Error::new(io::ErrorKind::InvalidData, "this is not a port for Redis clients");
    match line.strip_suffix("\r\n").and_then(|line| line.split_at_checked(1)).ok_or_else(invalid)? {
        ("+", _) => Ok(Ok(true)),
        ("-", text) => Ok(Err(ApiError::new(code_of(text), text))),
        ("$", "-1") => Ok(Ok(false)),
        ("$", len) => {
            let len = len.parse::<usize>().ok().filter(|len| *len <= VALUE_BYTES_MAX).ok_or_else(invalid)?;
            stream.read_exact(&mut vec![0; len + 2]).await?;
            Ok(Ok(true))
        }
        _ => Err(invalid()),
    }
}

fn code_of(error: &str) -> ErrorCode {
    match error.split(' ').next() {
        Some("CLUSTERDOWN") => ErrorCode::NoQuorum,
        Some("OOM") => ErrorCode::Busy,
        Some("NOAUTH" | "WRONGPASS" | "NOPERM") => ErrorCode::Denied,
        Some("ERR") if is_outcome_unknown(error) => ErrorCode::OutcomeUnknown,
        Some("ERR") => ErrorCode::Internal,
        _ => ErrorCode::Invalid,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn replies_are_read_one_at_a_time() {
        assert_eq!(encode(&[b"GET", b"a\r\n"]), b"*2\r\n$3\r\nGET\r\n$3\r\na\r\n\r\n");
        let mut replies = &b"+OK\r\n$2\r\n\r\n\r\n$-1\r\n-CLUSTERDOWN no\r\n"[..];
        for expected in [Ok(true), Ok(true), Ok(false), Err(ErrorCode::NoQuorum)] {
            assert_eq!(read_reply(&mut replies).await.unwrap().map_err(|error| error.code), expected);
        }
        for wrong in ["", "HTTP/1.1 400\r\n", "$99999999999\r\n", "$5\r\nab", "+OK", "é\r\n"] {
            assert!(read_reply(&mut wrong.as_bytes()).await.is_err(), "{wrong}");
        }
    }
}
