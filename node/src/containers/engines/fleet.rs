//! Sends calls to the engine of any node, including this one.

use std::sync::Arc;
use std::time::Duration;

use longshore_core::{FormatLevel, Instant, NodeId, Runtime};
use longshore_raft::transport::{Lane, TransportRef};
use parking_lot::Mutex;
use tokio_util::sync::{CancellationToken, DropGuard};

use super::calls::{
    CallError, CallErrorKind, EngineCall, EngineReply, NumberedCall, OutputPiece, StreamEnd, Turn,
};
use super::rpc_server::EngineRpcServer;
use crate::docker::Input;
use crate::wire;

/// Time limit for another node's reply. Calls to this node's engine have their own limits.
const REPLY_TIMEOUT: Duration = Duration::from_secs(15);
/// How often to keep a stream alive whose reader is slow.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(10);

/// How often a call takes effect if the transport loses it.
#[derive(Clone, Copy)]
enum Delivery {
    AtLeastOnce,
    Once(Turn),
    /// For this node, and for one before 0.19.0.
    AtMostOnce,
}

impl Delivery {
    /// Returns that of the next call of a stream.
    fn advance(&mut self) -> Self {
        if let Self::Once(turn) = self {
            turn.number += 1;
        }
        *self
    }
}

/// The client for the engines of all nodes. A handle: cheap to clone.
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

    /// Sends a call that may arrive twice. The reply is never [`EngineReply::Failed`].
    pub(crate) async fn ask(&self, node: NodeId, call: EngineCall) -> Result<EngineReply, CallError> {
        self.send(node, call, Delivery::AtLeastOnce).await
    }

    /// Sends a call that must not take effect twice.
    pub(crate) async fn ask_once(&self, node: NodeId, call: EngineCall) -> Result<EngineReply, CallError> {
        self.send(node, call, Delivery::AtMostOnce).await
    }

    async fn send(
        &self,
        node: NodeId,
        call: EngineCall,
        delivery: Delivery,
    ) -> Result<EngineReply, CallError> {
        let reply = if node == self.me {
            self.server.answer(call).await
        } else {
            let repeated =
                |call| wire::send_until_answered(&self.transport, node, Lane::Control, call, REPLY_TIMEOUT);
            let sent = match delivery {
                Delivery::AtLeastOnce => repeated(wire::encode(&call)).await,
                Delivery::Once(turn) => repeated(wire::encode(&NumberedCall { turn, call })).await,
                Delivery::AtMostOnce => {
                    self.transport.request(node, Lane::Control, wire::encode(&call), REPLY_TIMEOUT).await
                }
            };
            let unavailable = |message: String| CallError { kind: CallErrorKind::Unavailable, message };
            wire::decode_reply(&sent.map_err(|error| unavailable(error.to_string()))?).map_err(unavailable)?
        };
        match reply {
            EngineReply::Failed(error) => Err(error),
            reply => Ok(reply),
        }
    }

    /// Opens a stream with a call such as [`EngineCall::Logs`] or [`EngineCall::Talk`].
    /// `level`: the one that the fleet has agreed on.
    pub(crate) async fn open(
        &self,
        node: NodeId,
        call: EngineCall,
        level: FormatLevel,
    ) -> Result<EngineStream, CallError> {
        let mut delivery = match node != self.me && level >= FormatLevel::V0_19 {
            true => Delivery::Once(Turn { conversation: Runtime::random_u64(), number: 0 }),
            false => Delivery::AtMostOnce,
        };
        match self.send(node, call, delivery.advance()).await? {
            EngineReply::Opened { stream } => {
                let read = Arc::new(Mutex::new(Instant::now()));
                let closed = CancellationToken::new();
                let keep_alive = self.clone().keep_alive(node, stream, Arc::clone(&read), closed.clone());
                Runtime::run_task("keep a stream alive", keep_alive);
                let (engines, _closed) = (self.clone(), closed.drop_guard());
                Ok(EngineStream { engines, node, stream, delivery, is_open: true, read, _closed })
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
    delivery: Delivery,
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
        let call = EngineCall::More { stream: self.stream };
        let reply = self.engines.send(self.node, call, self.delivery.advance()).await;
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
        let delivery = self.delivery.advance();
        // After a numbered call, the node holds the last output until it gets another.
        if self.is_open || matches!(delivery, Delivery::Once(_)) {
            let (engines, node, stream) = (self.engines.clone(), self.node, self.stream);
            Runtime::run_task("close a stream", async move {
                drop(engines.send(node, EngineCall::Close { stream }, delivery).await)
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use longshore_model::container::ContainerSpec;
    use longshore_raft::transport::memory::MemoryNetwork;
    use longshore_raft::transport::{Handler, Replier};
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

    fn server_of(fake: &FakeEngine) -> Arc<EngineRpcServer> {
        let open: OpenTables = Arc::new(|| {
            let source = std::io::Error::other("a full disk");
            Err(TablesError::Io { context: "cannot make tables".into(), source })
        });
        EngineRpcServer::new(Some(Inventory::new(Arc::new(fake.clone()), open, Arc::default())))
    }

    fn follow_web() -> EngineCall {
        let query = LogQuery { follow: true, tail: Some(0), since_unix_s: 0, timestamps: false };
        EngineCall::Logs { container: "web".into(), query }
    }

    /// Serves each call, and lets the caller suspect this node before every second reply.
    struct Flaky {
        server: Arc<EngineRpcServer>,
        caller: TransportRef,
        calls: Mutex<u32>,
    }

    impl Handler for Flaky {
        fn on_request(&self, _: NodeId, _: Lane, body: Bytes, replier: Replier) {
            match wire::Kind::of(&body) {
                Some(wire::Kind::NumberedEngine) => self.server.receive_numbered(&body, replier),
                _ => self.server.receive(&body, replier),
            }
            let mut calls = self.calls.lock();
            *calls += 1;
            if *calls % 2 == 1 {
                self.caller.cancel_pending(NodeId(2));
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn suspicion_fails_no_call_and_loses_no_output() {
        let (fake, network) = (running("web").await, MemoryNetwork::new(1));
        let (caller, _callee) = (network.transport(NodeId(1)), network.transport(NodeId(2)));
        let flaky =
            Arc::new(Flaky { server: server_of(&fake), caller: caller.clone(), calls: Mutex::new(0) });
        network.attach(NodeId(1), flaky.clone());
        network.attach(NodeId(2), flaky);
        let engines = Engines::new(NodeId(1), EngineRpcServer::new(None), caller);
        assert!(matches!(
            engines.ask(NodeId(2), EngineCall::Containers).await,
            Ok(EngineReply::Containers(_))
        ));
        let mut stream = engines.open(NodeId(2), follow_web(), FormatLevel::LATEST).await.unwrap();
        assert_eq!(stream.stream, 1, "the second attempt has opened another stream");
        for line in ["one", "two"] {
            Runtime::sleep(Duration::from_secs(1)).await;
            fake.write("web", Output { stream: Stream::Stdout, bytes: line.into() }).unwrap();
            assert_eq!(stream.more().await.unwrap().0[0].bytes, line.as_bytes());
        }
        let unnumbered = engines.open(NodeId(2), follow_web(), FormatLevel::V0_18).await;
        assert!(unnumbered.is_err(), "an older node would start the process twice");
    }

    #[tokio::test(start_paused = true)]
    async fn stream_stays_open_for_a_slow_reader() {
        let fake = running("web").await;
        let engines = Engines::new(NodeId(1), server_of(&fake), MemoryNetwork::new(1).transport(NodeId(1)));
        let mut stream = engines.open(NodeId(1), follow_web(), FormatLevel::LATEST).await.unwrap();
        Runtime::sleep(Duration::from_secs(3_600)).await;
        let output = Output { stream: Stream::Stdout, bytes: Bytes::from_static(b"after an hour") };
        fake.write("web", output).unwrap();
        let (pieces, end) = stream.more().await.unwrap();
        assert_eq!((pieces[0].bytes.as_slice(), end), (&b"after an hour"[..], None));
    }
}
