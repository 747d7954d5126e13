//! Carries a connection to a container's port over a stream, as the input and output of a process.
//!
//! Each direction ends on its own, as in TCP. The end of the input closes the way to the container.
//! An empty piece of output says that the container has closed the way back.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

use super::calls::{CallError, CallErrorKind, StreamEnd};
use crate::docker::{Input, InputSource, Output, OutputSink, Stream};
use crate::ports::PortConnection;

/// Most forwarded connections to the containers of one node. Half of its streams stay free for
/// `logs` and `exec`.
const FORWARDS_MAX: usize = 128;
const PIECE_BYTES: usize = 32 << 10;

/// How many connections each user has to this node's containers. `None` stands for root.
#[derive(Default)]
pub(super) struct Forwards(Mutex<BTreeMap<Option<String>, usize>>);

/// Counts as a connection until it is dropped.
pub(super) struct Permit {
    forwards: Arc<Forwards>,
    user: Option<String>,
}

impl Forwards {
    /// A user gets at most half of what the others have left, so nobody shuts the next one out.
    pub(super) fn admit(self: &Arc<Self>, user: Option<String>) -> Result<Permit, CallError> {
        let mut counts = self.0.lock();
        let free = FORWARDS_MAX - counts.values().sum::<usize>();
        let own = counts.get(&user).copied().unwrap_or(0);
        if own >= free {
            let message =
                format!("the node already forwards {own} connections for you, your share; close some");
            return Err(CallError { kind: CallErrorKind::Busy, message });
        }
        counts.insert(user.clone(), own + 1);
        Ok(Permit { forwards: Arc::clone(self), user })
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        let mut counts = self.forwards.0.lock();
        if let Some(count @ 2..) = counts.remove(&self.user) {
            counts.insert(self.user.take(), count - 1);
        }
    }
}

pub(super) async fn relay(
    connection: Box<dyn PortConnection>,
    input: InputSource,
    sink: OutputSink,
) -> StreamEnd {
    let (reader, writer) = tokio::io::split(connection);
    let send = async {
        // A server may answer and close before it has read all. Its answer must still arrive.
        let _ = to_container(input, writer).await;
        Ok(())
    };
    match futures_util::future::try_join(send, from_container(reader, &sink)).await {
        Ok(_) => StreamEnd::Done,
        Err(error) => StreamEnd::Failed(CallError {
            kind: CallErrorKind::Unavailable,
            message: format!("the connection broke: {error}"),
        }),
    }
}

async fn to_container(mut input: InputSource, mut writer: impl AsyncWrite + Unpin) -> io::Result<()> {
    while let Some(next) = input.recv().await {
        if let Input::Bytes(bytes) = next {
            writer.write_all(&bytes).await?;
        }
    }
    writer.shutdown().await
}

async fn from_container(mut reader: impl AsyncRead + Unpin, sink: &OutputSink) -> io::Result<()> {
    let mut buffer = vec![0; PIECE_BYTES];
    loop {
        let length = reader.read(&mut buffer).await?;
        let piece = Output { stream: Stream::Stdout, bytes: Bytes::copy_from_slice(&buffer[..length]) };
        sink.send(piece).await.map_err(|_| io::ErrorKind::BrokenPipe)?;
        if length == 0 {
            return Ok(());
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::DuplexStream;

    use super::super::streams::Streams;
    use super::*;

    /// The streams of a node, the id of the connection, and the container's end of it.
    fn connected() -> (Streams, u64, DuplexStream) {
        let streams = Streams::new();
        let (ours, theirs) = tokio::io::duplex(64);
        let id = streams.talk(|input, sink| relay(Box::new(ours), input, sink)).unwrap();
        (streams, id, theirs)
    }

    /// Reads up to the empty piece.
    async fn output(streams: &Streams, id: u64) -> (Vec<u8>, Option<StreamEnd>) {
        let mut all = Vec::new();
        loop {
            let (pieces, end) = streams.more(id).await.unwrap();
            all.extend(pieces.iter().flat_map(|piece| &piece.bytes));
            if pieces.last().is_some_and(|piece| piece.bytes.is_empty()) {
                return (all, end);
            }
        }
    }

    #[test]
    fn no_user_takes_all_connections() {
        let forwards = Arc::new(Forwards::default());
        let fill =
            |user: &str| Vec::from_iter(std::iter::from_fn(|| forwards.admit(Some(user.to_owned())).ok()));
        let held = ["ada", "bob", "eve"].map(fill);
        assert_eq!(held.each_ref().map(Vec::len), [64, 32, 16]);
        assert!(forwards.admit(None).is_ok());
        drop(held);
        assert!(forwards.0.lock().is_empty());
    }

    #[tokio::test(start_paused = true)]
    async fn container_answers_after_the_client_has_closed_its_side() {
        let (streams, id, mut container) = connected();
        streams.write_input(id, 0, vec![Input::Bytes(vec![7; 1_000])], true).await.unwrap();
        let mut request = Vec::new();
        container.read_to_end(&mut request).await.unwrap();
        assert_eq!(request, [7; 1_000]);

        container.write_all(b"all read").await.unwrap();
        drop(container);
        assert_eq!(output(&streams, id).await, (b"all read".to_vec(), Some(StreamEnd::Done)));
    }

    #[tokio::test(start_paused = true)]
    async fn client_sends_after_the_container_has_closed_its_side() {
        let (streams, id, mut container) = connected();
        container.write_all(b"go").await.unwrap();
        container.shutdown().await.unwrap();
        assert_eq!(output(&streams, id).await, (b"go".to_vec(), None));

        streams.write_input(id, 0, vec![Input::Bytes(b"late".to_vec())], true).await.unwrap();
        let mut request = Vec::new();
        container.read_to_end(&mut request).await.unwrap();
        assert_eq!(request, b"late");
        assert_eq!(streams.more(id).await.unwrap().1, Some(StreamEnd::Done));
    }

    #[tokio::test(start_paused = true)]
    async fn closing_the_stream_closes_the_connection() {
        let (streams, id, mut container) = connected();
        streams.close(id);
        assert_eq!(container.read(&mut [0]).await.unwrap(), 0);
        assert!(container.write_all(b"anybody?").await.is_err());
    }
}
