//! Returns the metrics of any node: a Prometheus on one host reads them all through its own node.
//!
//! Must never: return metrics that are older than the question, or those of another node.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bincode::{Decode, Encode};
use bytes::Bytes;
use longshore_api::types::{MetricsFormat, MetricsQuery};
use longshore_core::{NodeId, Runtime};
use longshore_raft::transport::{Lane, Replier, TransportRef};
use tokio::sync::Semaphore;

use super::encode::encode;
use super::gather::Sources;
use crate::wire::{self, Kind, Message};

/// Scrapes of other nodes that are answered at the same time. Each holds a text of some 200 KB.
const CALLS_MAX: usize = 8;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
struct MetricsCall {
    open_metrics: bool,
    only_core: bool,
}

impl Message for MetricsCall {
    const KIND: Kind = Kind::Metrics;
}

/// Answers for this node. One per node.
pub(crate) struct MetricsServer {
    /// Unset while the node starts.
    sources: OnceLock<Sources>,
    calls: Semaphore,
}

impl MetricsServer {
    pub(crate) fn new() -> Arc<Self> {
        Arc::new(Self { sources: OnceLock::new(), calls: Semaphore::new(CALLS_MAX) })
    }

    /// Sets what the metrics are read from.
    pub(crate) fn serve(&self, sources: Sources) {
        let _ = self.sources.set(sources);
    }

    /// The text of this node. `None` while the node starts.
    async fn text(&self, query: MetricsQuery) -> Option<String> {
        let mut series = self.sources.get()?.gather().await;
        series.retain(|series| !query.only_core || series.family.is_core);
        Some(encode(series, query.format))
    }

    /// Handles a call of another node. Returns at once.
    pub(crate) fn receive(self: &Arc<Self>, body: &Bytes, replier: Replier) {
        let call = match wire::decode::<MetricsCall>(body) {
            Ok(call) => call,
            Err(error) => return replier.refuse(error),
        };
        let this = Arc::clone(self);
        Runtime::run_task("metrics for another node", async move {
            let Ok(_permit) = this.calls.try_acquire() else {
                return replier.refuse(format!("{CALLS_MAX} scrapes are under way, the limit"));
            };
            let format = if call.open_metrics { MetricsFormat::OpenMetrics } else { MetricsFormat::Text };
            match this.text(MetricsQuery { format, only_core: call.only_core }).await {
                Some(text) => replier.reply(wire::encode_reply(&text)),
                None => replier.refuse("the node is starting"),
            }
        });
    }
}

/// Asks any node for its metrics.
pub(crate) struct MetricsClient {
    me: NodeId,
    server: Arc<MetricsServer>,
    transport: TransportRef,
}

impl MetricsClient {
    pub(crate) fn new(me: NodeId, server: Arc<MetricsServer>, transport: TransportRef) -> Self {
        Self { me, server, transport }
    }

    /// # Errors
    /// Why the node did not answer in time.
    pub(crate) async fn metrics_of(
        &self,
        node: NodeId,
        query: MetricsQuery,
        timeout: Duration,
    ) -> Result<String, String> {
        if node == self.me {
            let text = Runtime::timeout(timeout, self.server.text(query)).await;
            return text.ok().flatten().ok_or_else(|| "this node is starting, or its disk hangs".to_owned());
        }
        let open_metrics = query.format == MetricsFormat::OpenMetrics;
        let call = wire::encode(&MetricsCall { open_metrics, only_core: query.only_core });
        let sent = self.transport.request(node, Lane::Control, call, timeout).await;
        let reply = sent.map_err(|error| error.to_string())?;
        wire::decode_reply(&reply)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn calls_survive_encoding() {
        wire::tests::survives(&MetricsCall { open_metrics: true, only_core: false });
    }
}
