//! Turns a client's connection into a raw stream to a process in a container.
//!
//! hyper only upgrades a connection after the status 101. Some of Docker's clients do not ask for
//! an upgrade, and get 200. So the gateway takes the connection from hyper and writes the head of
//! the reply itself, in both cases.

use std::io;
use std::time::Duration;

use bytes::Bytes;
use longshore_api::listener::ByteStream;
use longshore_core::Runtime;
use tokio::io::{AsyncReadExt, AsyncWriteExt, copy, sink, split};

use crate::docker::gateway::RawLink;

/// How often to check whether a client has gone that sends nothing more. The kernel reports only
/// the end of its input.
const GONE_INTERVAL: Duration = Duration::from_secs(1);
/// How long a client has to see the end of the output. Closing a socket with unread input resets
/// it, and `docker` would fail.
const LINGER: Duration = Duration::from_secs(2);

/// A client's connection that becomes a raw stream.
pub(super) struct Takeover {
    /// The head of the reply.
    pub(super) head: Vec<u8>,
    pub(super) engine: RawLink,
}

impl Takeover {
    /// Moves bytes in both directions until the engine closes its side or the client has gone.
    /// `received`: what the client sent after its request, and hyper has read. The end of the
    /// client's input is passed on, and the output continues.
    pub(super) async fn run(
        self,
        mut client: Box<dyn ByteStream>,
        received: Bytes,
        is_gone: &(dyn Fn() -> bool + Send + Sync),
    ) -> io::Result<()> {
        let Self { head, engine } = self;
        let RawLink { stream, .. } = engine;
        client.write_all(&head).await?;
        client.flush().await?;
        relay(client, stream, received, is_gone).await
    }
}

async fn relay(
    client: impl ByteStream,
    engine: impl ByteStream,
    received: Bytes,
    is_gone: &(dyn Fn() -> bool + Send + Sync),
) -> io::Result<()> {
    let (mut from_client, mut to_client) = split(client);
    let (mut from_engine, mut to_engine) = split(engine);
    let input = async {
        // An error means that the process reads no more. Its output can still go on.
        let _ = copy(&mut (&received[..]).chain(&mut from_client), &mut to_engine).await;
        let _ = to_engine.shutdown().await;
        while !is_gone() {
            Runtime::sleep(GONE_INTERVAL).await;
        }
    };
    let ended = tokio::select! {
        biased;
        ended = copy(&mut from_engine, &mut to_client) => ended,
        () = input => return Ok(()),
    };
    let closed = to_client.shutdown().await;
    let _ = Runtime::timeout(LINGER, copy(&mut from_client, &mut sink())).await;
    ended.and(closed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn unread_input_does_not_reset_the_client() {
        let (mut client, ours) = tokio::net::UnixStream::pair().unwrap();
        let (mut engine, theirs) = tokio::io::duplex(16);
        client.write_all(&vec![0; 64 << 10]).await.unwrap();
        engine.write_all(b"1").await.unwrap();
        engine.shutdown().await.unwrap();
        let read = async move {
            let mut output = Vec::new();
            client.read_to_end(&mut output).await.map(|_| output)
        };
        let (relayed, output) = tokio::join!(biased; relay(ours, theirs, Bytes::new(), &|| false), read);
        assert_eq!((relayed.unwrap(), output.unwrap()), ((), b"1".to_vec()));
    }
}
