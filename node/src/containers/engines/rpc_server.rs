//! Serves calls to this node's engine. Listings come from the inventory while it is current.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use longshore_core::Runtime;
use longshore_model::container::{ACTOR_LABEL, SESSION_LABEL};
use longshore_raft::transport::Replier;
use tokio::sync::Semaphore;

use super::calls::{
    CallError, CallErrorKind, ContainerUsage, EngineCall, EngineReply, LISTED_BYTES_MAX, Listing,
    NumberedCall, Staleness, StreamEnd,
};
use super::conversations::Conversations;
use super::forwarding::{self, Forwards};
use super::streams::Streams;
use crate::containers::confinement::{self, ContainerAccess};
use crate::core::Core;
use crate::docker::{Container, ContainerEngine, EngineError};
use crate::host::inventory::{Inventory, Item};
use crate::ports::ProjectHost;
use crate::wire;

/// Most calls served at a time.
const CALLS_MAX: usize = 512;
/// Time limit for a listing by the engine. After that, the last known state is returned. Shorter
/// than the time that other nodes wait for a reply.
const LIST_TIMEOUT: Duration = Duration::from_secs(10);
/// The same limit while the engine is suspected to hang. It is short, since commands wait for the
/// listings of all nodes.
const SUSPECT_TIMEOUT: Duration = Duration::from_millis(300);

/// Containers whose usage is requested at a time.
const CONCURRENT_USAGE_CALLS: usize = 16;

/// Answers the calls that nodes send to this node's engine. One per node.
pub(crate) struct EngineRpcServer {
    local: Option<LocalEngine>,
    /// Unset while the node starts.
    core: OnceLock<Arc<Core>>,
    host: OnceLock<Arc<dyn ProjectHost>>,
    streams: Streams,
    forwards: Arc<Forwards>,
    conversations: Conversations,
    permits: Semaphore,
}

/// The engine and its inventory.
struct LocalEngine {
    engine: Arc<dyn ContainerEngine>,
    inventory: Arc<Inventory>,
}

impl LocalEngine {
    async fn list<T: Item + Clone>(&self) -> Result<Listing<T>, CallError> {
        if let Some(rows) = self.inventory.current(LISTED_BYTES_MAX).await {
            return Ok(Listing { items: rows.items, cut: rows.cut, last_seen: None });
        }
        let suspected = async {
            self.inventory.suspected().await;
            Runtime::sleep(SUSPECT_TIMEOUT).await;
        };
        let mut query = std::pin::pin!(self.inventory.ask::<T>(LIST_TIMEOUT));
        let reply = tokio::select! {
            biased;
            reply = query.as_mut() => reply,
            () = suspected => {
                if let Some(listing) = self.last_seen(Staleness::SLOW.to_owned()).await {
                    return Ok(listing);
                }
                // No earlier state is known, so wait for the engine.
                query.await
            }
        };
        let error = match reply {
            Ok(items) => return Ok(Listing::of(&items)),
            Err(error) => CallError::from(error),
        };
        if error.kind != CallErrorKind::Unavailable {
            return Err(error);
        }
        self.last_seen(error.message.clone()).await.ok_or(error)
    }

    /// Usage of the running containers. Omits a container that is removed in the meantime.
    async fn usage(&self) -> Result<Listing<ContainerUsage>, CallError> {
        let listing = self.list::<Container>().await?;
        let running = listing.items.into_iter().filter(|container| container.state.is_up());
        let calls = running.map(|Container { id, name, .. }| async move {
            match self.engine.usage(&id).await {
                Ok(usage) => Ok(Some(ContainerUsage { id, name, usage })),
                Err(EngineError::NoSuchContainer { .. }) => Ok(None),
                Err(error) => Err(CallError::from(error)),
            }
        });
        let used = stream::iter(calls).buffered(CONCURRENT_USAGE_CALLS).try_collect::<Vec<_>>().await?;
        let used: Vec<ContainerUsage> = used.into_iter().flatten().collect();
        Ok(Listing { last_seen: listing.last_seen, ..Listing::of(&used) })
    }

    /// The last known state of the engine, if there is any. `why` explains why it is not current.
    async fn last_seen<T: Item + Clone>(&self, why: String) -> Option<Listing<T>> {
        let seen = self.inventory.last_seen(LISTED_BYTES_MAX).await?;
        let last_seen = Some(Staleness { age_ms: seen.age_ms, why });
        Some(Listing { items: seen.rows.items, cut: seen.rows.cut, last_seen })
    }
}

fn starting() -> CallError {
    CallError { kind: CallErrorKind::Unavailable, message: "the node is starting".to_owned() }
}

impl EngineRpcServer {
    /// `None` if the node has no engine.
    pub(crate) fn new(inventory: Option<Arc<Inventory>>) -> Arc<Self> {
        let local = inventory.map(|inventory| LocalEngine { engine: inventory.engine(), inventory });
        Arc::new(Self {
            local,
            core: OnceLock::new(),
            host: OnceLock::new(),
            streams: Streams::new(),
            forwards: Arc::default(),
            conversations: Conversations::default(),
            permits: Semaphore::new(CALLS_MAX),
        })
    }

    /// Sets the policy, and the host whose folders containers can reach.
    pub(crate) fn open(&self, core: &Arc<Core>) {
        let _ = self.core.set(Arc::clone(core));
    }

    /// Sets the host that connects to the ports of containers.
    pub(crate) fn open_ports(&self, host: Arc<dyn ProjectHost>) {
        let _ = self.host.set(host);
    }

    /// Opens a stream with a connection to a container's port.
    async fn forward(&self, container: &str, port: u16, user: Option<String>) -> Result<u64, CallError> {
        let host = self.host.get().ok_or_else(starting)?;
        let permit = self.forwards.admit(user)?;
        let connection = host.connect_to_port(container, port).await.map_err(|error| match error {
            EngineError::Host { reason } => CallError { kind: CallErrorKind::Conflict, message: reason },
            other => other.into(),
        })?;
        self.streams.talk(|input, sink| async move {
            let _permit = permit;
            forwarding::relay(connection, input, sink).await
        })
    }

    /// Whose a container is, and what it can reach.
    async fn access(
        &self,
        engine: &dyn ContainerEngine,
        container: &str,
    ) -> Result<ContainerAccess, CallError> {
        let core = self.core.get().ok_or_else(starting)?;
        let Some(host) = &core.engine_host else {
            // An engine without a host, as in tests: only the labels say something.
            let found = engine.inspect_container(container).await?;
            let found = found.ok_or(EngineError::NoSuchContainer { container: container.to_owned() })?;
            let label = |name: &str| found.labels.get(name).cloned().unwrap_or_default();
            let (owner, session) = (label(ACTOR_LABEL), label(SESSION_LABEL));
            let reaches_host = owner.is_empty().then(|| "nobody has checked its options".to_owned());
            return Ok(ContainerAccess { owner, session, reaches_host });
        };
        let failed = |message: String| CallError { kind: CallErrorKind::Unavailable, message };
        let policy = core.policy().map_err(|error| failed(error.to_string()))?;
        confinement::access_to(container, &policy, host).await.map_err(|refusal| failed(refusal.to_string()))
    }

    /// Handles a call from another node. Returns at once.
    pub(crate) fn receive(self: &Arc<Self>, body: &Bytes, replier: Replier) {
        let call = match wire::decode::<EngineCall>(body) {
            Ok(call) => call,
            Err(error) => return replier.refuse(error),
        };
        let this = Arc::clone(self);
        Runtime::run_task("engine call", async move {
            replier.reply(wire::encode_reply(&this.answer(call).await))
        });
    }

    /// The same for a call that may arrive again.
    pub(crate) fn receive_numbered(self: &Arc<Self>, body: &Bytes, replier: Replier) {
        let NumberedCall { turn, call } = match wire::decode(body) {
            Ok(numbered) => numbered,
            Err(error) => return replier.refuse(error),
        };
        let this = Arc::clone(self);
        let answer = Box::pin(async move { wire::encode_reply(&this.answer(call).await) });
        match self.conversations.reply(turn, answer) {
            Some(reply) => Runtime::run_task("engine call", async move { replier.reply(reply.await) }),
            None => replier.refuse("a later call has overtaken it"),
        }
    }

    pub(crate) async fn answer(&self, call: EngineCall) -> EngineReply {
        // Closing frees resources, so it is not subject to the limit.
        if let EngineCall::Close { stream } = call {
            self.streams.close(stream);
            return EngineReply::Closed;
        }
        let Ok(_permit) = self.permits.try_acquire() else {
            let message = format!("the node already serves {CALLS_MAX} engine calls, its limit; try again");
            return EngineReply::Failed(CallError { kind: CallErrorKind::Busy, message });
        };
        self.execute(call).await.unwrap_or_else(EngineReply::Failed)
    }

    async fn execute(&self, call: EngineCall) -> Result<EngineReply, CallError> {
        let local = self.local.as_ref().ok_or(EngineError::Disabled)?;
        let engine = &local.engine;
        Ok(match call {
            EngineCall::Containers => EngineReply::Containers(local.list().await?),
            EngineCall::Images => EngineReply::Images(local.list().await?),
            EngineCall::Volumes => EngineReply::Volumes(local.list().await?),
            EngineCall::Logs { container, query } => {
                self.require_container(engine, &container).await?;
                let engine = Arc::clone(engine);
                let stream = self.streams.open(|sink| async move {
                    match engine.logs(&container, &query, sink).await {
                        Ok(()) => StreamEnd::Done,
                        Err(error) => StreamEnd::Failed(error.into()),
                    }
                })?;
                EngineReply::Opened { stream }
            }
            EngineCall::Exec { container, command } => {
                self.require_container(engine, &container).await?;
                let engine = Arc::clone(engine);
                let stream = self.streams.open(|sink| async move {
                    match engine.exec(&container, &command, sink).await {
                        Ok(code) => StreamEnd::Exit(code),
                        Err(error) => StreamEnd::Failed(error.into()),
                    }
                })?;
                EngineReply::Opened { stream }
            }
            EngineCall::Talk { container, talk } => {
                self.require_container(engine, &container).await?;
                let engine = Arc::clone(engine);
                let stream = self.streams.talk(|input, sink| async move {
                    match engine.talk(&container, &talk, input, sink).await {
                        Ok(code) => StreamEnd::Exit(code),
                        Err(error) => StreamEnd::Failed(error.into()),
                    }
                })?;
                EngineReply::Opened { stream }
            }
            EngineCall::Forward { container, port, user } => {
                EngineReply::Opened { stream: self.forward(&container, port, user).await? }
            }
            EngineCall::Type { stream, number, input, is_all } => {
                self.streams.write_input(stream, number, input, is_all).await?;
                EngineReply::Typed
            }
            EngineCall::Access { container } => {
                EngineReply::Access(self.access(engine.as_ref(), &container).await?)
            }
            EngineCall::Signal { container, signal } => {
                engine.signal(&container, &signal).await?;
                EngineReply::Closed
            }
            EngineCall::Usage => EngineReply::Usage(local.usage().await?),
            EngineCall::More { stream } => {
                let (pieces, end) = self.streams.more(stream).await?;
                EngineReply::Output { pieces, end }
            }
            EngineCall::Keep { stream } => {
                self.streams.keep_alive(stream)?;
                EngineReply::Closed
            }
            EngineCall::Close { stream } => {
                self.streams.close(stream);
                EngineReply::Closed
            }
        })
    }

    /// Fails if the container does not exist. The caller gets that error before a stream is opened.
    async fn require_container(
        &self,
        engine: &Arc<dyn ContainerEngine>,
        container: &str,
    ) -> Result<(), CallError> {
        match engine.inspect_container(container).await? {
            Some(_) => Ok(()),
            None => Err(EngineError::NoSuchContainer { container: container.to_owned() }.into()),
        }
    }
}
