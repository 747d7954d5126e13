//! Runs one build attempt: gets the context from this or another node, then runs the engine.

use std::io;
use std::sync::Arc;

use futures_util::stream;
use longshore_core::{NodeId, Runtime};
use longshore_model::operations::{BuildContext, BuildSpec};
use longshore_raft::transport::TransportRef;
use longshore_storage::{BlobDigest, BlobReader};
use parking_lot::Mutex;

use super::contexts::Contexts;
use super::fetching::{ContextFetcher, Sources, local_error, unavailable};
use crate::core::Core;
use crate::core::credentials::{all_credentials, open_secrets};
use crate::docker::{
    BuildOrder, ContainerEngine, ContextBytes, ContextSource, EngineError, LocalImage, OnProgress, ReadCheck,
};

/// Size of the chunks sent to the engine.
const SEND_BYTES: usize = 256 << 10;

/// Runs the attempts of image builds on this node's engine. One per node.
pub(crate) struct BuildRunner {
    core: Arc<Core>,
    pub(crate) contexts: Arc<Contexts>,
    transport: TransportRef,
}

impl BuildRunner {
    pub(crate) fn new(core: Arc<Core>, contexts: Arc<Contexts>, transport: TransportRef) -> Arc<Self> {
        Arc::new(Self { core, contexts, transport })
    }

    /// Progress counts the bytes of the context during its transfer, and then the steps of the
    /// Dockerfile.
    pub(crate) async fn build(
        &self,
        engine: &Arc<dyn ContainerEngine>,
        spec: BuildSpec,
        read_check: Option<ReadCheck>,
        on_progress: OnProgress,
    ) -> Result<LocalImage, EngineError> {
        let reader = self.context(&spec.context, &on_progress).await?.ok_or(EngineError::ContextGone)?;
        let read_error = Arc::new(Mutex::new(None));
        // Keep the context until the build has ended. The engine reads it long before the last
        // step, but a retry may need it again.
        let kept = reader.clone();
        let context: ContextSource = {
            let read_error = Arc::clone(&read_error);
            Arc::new(move || stream_context(reader.clone(), Arc::clone(&read_error)))
        };
        let more = spec.more;
        let secrets = self.core.group.with_state(|state| open_secrets(state, &more.secrets));
        let order = BuildOrder {
            tags: spec.tags,
            dockerfile: spec.dockerfile,
            args: spec.args,
            target: spec.target,
            no_cache: spec.no_cache,
            pull: spec.pull,
            credentials: self.core.group.with_state(all_credentials),
            platform: more.platform,
            builder: more.builder,
            secrets,
            network: more.network,
            hosts: more.hosts,
            labels: more.labels,
            read_check,
        };
        let built = engine.build(&order, context, on_progress).await;
        drop(kept);
        // Renew the time of the last use, since the build may have taken long.
        let _ = self.contexts.find(BlobDigest(spec.context.digest)).await;
        match (built, read_error.lock().take()) {
            // Report the read error: the engine only noticed a broken connection.
            (Err(_), Some(why)) => Err(unavailable(why)),
            (built, _) => built,
        }
    }

    /// Returns the context, or `None` if no node has an undamaged copy.
    pub(crate) async fn context(
        &self,
        context: &BuildContext,
        on_progress: &OnProgress,
    ) -> Result<Option<BlobReader>, EngineError> {
        match self.contexts.read_checked(BlobDigest(context.digest)).await.map_err(local_error)? {
            Some(reader) if reader.bytes() == context.bytes => return Ok(Some(reader)),
            _ => {}
        }
        let fetcher = ContextFetcher {
            contexts: &self.contexts,
            transport: &self.transport,
            on_progress,
            encode: |call| crate::wire::encode(&call),
        };
        fetcher.get(context, self.sources(context)).await
    }

    /// The node that received the context from the client, and all other members, since each node
    /// that built it has a copy.
    fn sources(&self, context: &BuildContext) -> Sources {
        let (holder, others) = self.core.group.with_state(|state| {
            let holder = state.membership.get(context.holder).filter(|node| node.standing.is_member());
            let holder = holder.filter(|_| context.holder != self.core.me);
            let others = state.membership.members().map(|node| node.id);
            let others = others.filter(|id| *id != context.holder && *id != self.core.me);
            let named = holder.map(|node| (node.id, node.profile.name.clone()));
            (named, others.collect::<Vec<_>>())
        });
        let (others, unreachable): (Vec<NodeId>, Vec<NodeId>) =
            others.into_iter().partition(|id| self.core.is_alive(*id));
        Sources { holder, others, unreachable: unreachable.len() }
    }
}

/// Streams the context to the engine. Stores the reason in `read_error` if it ends early.
fn stream_context(reader: BlobReader, read_error: Arc<Mutex<Option<String>>>) -> ContextBytes {
    Box::pin(stream::try_unfold(0, move |offset| {
        let (reader, read_error) = (reader.clone(), Arc::clone(&read_error));
        async move {
            if offset >= reader.bytes() {
                return Ok(None);
            }
            let read = Runtime::blocking(move || reader.piece(offset, SEND_BYTES)).await;
            let why = match read {
                Ok(Ok(chunk)) if !chunk.is_empty() => {
                    let next = offset + chunk.len() as u64;
                    return Ok(Some((chunk, next)));
                }
                Ok(Ok(_)) => "the context file became shorter".to_owned(),
                Ok(Err(error)) => error.to_string(),
                Err(error) => error.to_string(),
            };
            *read_error.lock() = Some(why.clone());
            Err(io::Error::other(why))
        }
    }))
}
