//! Sends calls to the engine of any node, including this one.

use std::sync::Arc;
use std::time::Duration;

use longshore_core::{Instant, NodeId, Runtime};
use longshore_raft::transport::{Lane, TransportRef};
use parking_lot::Mutex;
use tokio_util::sync::{CancellationToken, DropGuard};

use super::calls::{CallError, CallErrorKind, EngineCall, EngineReply, OutputPiece, StreamEnd};
use super::rpc_server::EngineRpcServer;
use crate::docker::Input;
use crate::wire;

/// Time limit for another node's reply. Calls to this node's engine have their own limits.
const REPLY_TIMEOUT: Duration = Duration::from_secs(15);
/// How often to keep a stream alive whose reader is slow.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(10);

/// See the module's docs. A handle: cheap to clone.
#[derive(Clone)]
pub(crate) struct Engines {
    me: NodeId,
    server: Arc<EngineRpcServer>,
    transport: TransportRef,
}

impl Engines {
    pub(crate) fn new(me: NodeId, server: Arc<EngineRpcServer>, transport: TransportRef) -> Self {
        Self { me, server, transport }
    }

    /// Sends a call and returns the reply, which is never [`EngineReply::Failed`].
    pub(crate) async fn ask(&self, node: NodeId, call: EngineCall) -> Result<EngineReply, CallError> {
        let reply = if node == self.me {
            self.server.answer(call).await
        } else {
            let unavailable = |message: String| CallError { kind: CallErrorKind::Unavailable, message };
            let sent = self.transport.request(node, Lane::Control, wire::encode(&call), REPLY_TIMEOUT);
            let body = sent.await.map_err(|error| unavailable(error.to_string()))?;
            wire::decode_reply(&body).map_err(unavailable)?
        };
        match reply {
            EngineReply::Failed(error) => Err(error),
            reply => Ok(reply),
        }
    }

    /// Opens a stream with [`EngineCall::Logs`] or [`EngineCall::Exec`].
    pub(crate) async fn open(&self, node: NodeId, call: EngineCall) -> Result<EngineStream, CallError> {
        match self.ask(node, call).await? {
            EngineReply::Opened { stream } => {
                let read = Arc::new(Mutex::new(Instant::now()));
                let closed = CancellationToken::new();
                let keep_alive = self.clone().keep_alive(node, stream, Arc::clone(&read), closed.clone());
                Runtime::run_task("keep a stream alive", keep_alive);
                let _closed = closed.drop_guard();
                Ok(EngineStream { engines: self.clone(), node, stream, is_open: true, read, _closed })
            }
            other => Err(unexpected_reply(&other)),
        }
    }

    /// Keeps a stream open while its reader is slow. Output that a user pages through must wait for
    /// the user, as in a pipe.
    async fn keep_alive(
        self,
        node: NodeId,
        stream: u64,
        read: Arc<Mutex<Instant>>,
        closed: CancellationToken,
    ) {
        loop {
            tokio::select! {
                biased;
                () = closed.cancelled() => return,
                () = Runtime::sleep(KEEP_ALIVE_INTERVAL) => {}
            }
            let is_idle = read.lock().elapsed() >= KEEP_ALIVE_INTERVAL;
            if is_idle && let Err(error) = self.ask(node, EngineCall::Keep { stream }).await {
                tracing::debug!(%node, %error, "cannot keep a stream alive; its node may close it");
            }
        }
    }
}

pub(crate) fn unexpected_reply(reply: &EngineReply) -> CallError {
    CallError {
        kind: CallErrorKind::Other,
        message: format!("unexpected reply from the node: {reply:?}; version mismatch or a bug"),
    }
}

/// An open stream of output. Dropping it makes its node close it.
pub(crate) struct EngineStream {
    engines: Engines,
    node: NodeId,
    stream: u64,
    is_open: bool,
    /// Time of the last read.
    read: Arc<Mutex<Instant>>,
    _closed: DropGuard,
}

impl EngineStream {
    /// The input side of the stream, for a process opened with [`EngineCall::Talk`].
    pub(crate) fn typist(&self) -> StreamInput {
        StreamInput { engines: self.engines.clone(), node: self.node, stream: self.stream, messages: 0 }
    }

    /// Returns new output, or nothing after about one second. With `Some` end, the output is
    /// complete.
    pub(crate) async fn more(&mut self) -> Result<(Vec<OutputPiece>, Option<StreamEnd>), CallError> {
        let reply = self.engines.ask(self.node, EngineCall::More { stream: self.stream }).await;
        *self.read.lock() = Instant::now();
        match reply? {
            EngineReply::Output { pieces, end } => {
                self.is_open &= end.is_none();
                Ok((pieces, end))
            }
            other => Err(unexpected_reply(&other)),
        }
    }
}

/// The input side of a stream that was opened with [`EngineCall::Talk`].
pub(crate) struct StreamInput {
    engines: Engines,
    node: NodeId,
    stream: u64,
    messages: u64,
}

impl StreamInput {
    /// Sends input. Waits until the process can take more, however long that takes.
    pub(crate) async fn send(&mut self, input: Vec<Input>, is_all: bool) -> Result<(), CallError> {
        let number = self.messages;
        self.messages += 1;
        let call = EngineCall::Type { stream: self.stream, number, input, is_all };
        loop {
            match self.engines.ask(self.node, call.clone()).await {
                Ok(EngineReply::Typed) => return Ok(()),
                Ok(other) => return Err(unexpected_reply(&other)),
                Err(error) if error.kind == CallErrorKind::Busy => {}
                Err(error) => return Err(error),
            }
        }
    }
}

impl Drop for EngineStream {
    fn drop(&mut self) {
        if self.is_open {
            let (engines, node, stream) = (self.engines.clone(), self.node, self.stream);
            Runtime::run_task("close a stream", async move {
                drop(engines.ask(node, EngineCall::Close { stream }).await)
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use longshore_model::container::ContainerSpec;
    use longshore_raft::transport::memory::MemoryNetwork;
    use longshore_storage::tables::TablesError;

    use super::*;
    use crate::docker::{ContainerEngine as _, FakeEngine, LogQuery, NewContainer, Output, Stream};
    use crate::host::inventory::Inventory;
    use crate::ports::OpenTables;

    const IMAGE: &str = "localhost:5000/app:1";

    async fn running(name: &str) -> FakeEngine {
        let fake = FakeEngine::new("fake");
        let image = IMAGE.parse().unwrap();
        fake.publish(&image, vec![1]);
        fake.pull(&image, Arc::new(|_| {})).await.unwrap();
        let spec = ContainerSpec::of(image);
        fake.create(&NewContainer { name: name.to_owned(), spec, labels: Default::default() }).await.unwrap();
        fake.start(name).await.unwrap();
        fake
    }

    #[tokio::test(start_paused = true)]
    async fn stream_stays_open_for_a_slow_reader() {
        let fake = running("web").await;
        let open: OpenTables = Arc::new(|| {
            let source = std::io::Error::other("a full disk");
            Err(TablesError::Io { context: "cannot make tables".into(), source })
        });
        let server = EngineRpcServer::new(Some(Inventory::new(Arc::new(fake.clone()), open, Arc::default())));
        let engines = Engines::new(NodeId(1), server, MemoryNetwork::new(1).transport(NodeId(1)));
        let query = LogQuery { follow: true, tail: Some(0), since_unix_s: 0, timestamps: false };
        let logs = EngineCall::Logs { container: "web".into(), query };
        let mut stream = engines.open(NodeId(1), logs).await.unwrap();
        Runtime::sleep(Duration::from_secs(3_600)).await;
        let output = Output { stream: Stream::Stdout, bytes: Bytes::from_static(b"after an hour") };
        fake.write("web", output).unwrap();
        let (pieces, end) = stream.more().await.unwrap();
        assert_eq!((pieces[0].bytes.as_slice(), end), (&b"after an hour"[..], None));
    }
}
