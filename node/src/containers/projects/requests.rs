//! The access log of this host, as other nodes get it.

use bincode::{Decode, Encode};
use longshore_core::NodeId;

use super::Hosting;
use crate::ports::proxy;

/// Selects the last lines of a project. Since release 0.28.0.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub(crate) struct RequestFilter {
    pub(crate) project: String,
    /// An earlier project of the same name may have had another one.
    pub(crate) owner: String,
    pub(crate) count: u16,
}

/// A line of the access log. Since release 0.28.0.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub(crate) struct LoggedRequest {
    pub(crate) at_ms: u64,
    pub(crate) status: u16,
    pub(crate) latency_us: u64,
    pub(crate) client: String,
    pub(crate) method: String,
    pub(crate) host: String,
    pub(crate) path: String,
    pub(crate) service: String,
    pub(crate) reason: String,
    pub(crate) container: String,
    /// That of the container, if it is another one.
    pub(crate) node: Option<NodeId>,
}

/// The first eight fields of a [`LoggedRequest`], as earlier releases send them.
pub(crate) type OldRequest = (u64, u16, u64, [String; 5]);

impl From<OldRequest> for LoggedRequest {
    fn from((at_ms, status, latency_us, [client, method, host, path, service]): OldRequest) -> Self {
        Self { at_ms, status, latency_us, client, method, host, path, service, ..Self::default() }
    }
}

impl From<LoggedRequest> for OldRequest {
    fn from(line: LoggedRequest) -> Self {
        (
            line.at_ms,
            line.status,
            line.latency_us,
            [line.client, line.method, line.host, line.path, line.service],
        )
    }
}

impl Hosting {
    pub(crate) async fn access_log(&self, query: proxy::LogQuery) -> Vec<LoggedRequest> {
        let request = |line: proxy::LogLine<'_>| LoggedRequest {
            at_ms: line.unix_ms,
            status: line.status,
            latency_us: line.micros,
            client: line.client.to_string(),
            method: line.method.into(),
            host: line.host.into(),
            path: line.path.into(),
            service: line.service.into(),
            reason: line.reason.into(),
            container: line.container.into(),
            node: line.node.map(NodeId),
        };
        self.parts.host.access_log(query).await.into_iter().map(request).collect()
    }
}
