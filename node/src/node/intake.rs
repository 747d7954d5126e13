//! Passes each message from another node to the part that handles its kind. Messages without a
//! known kind go to consensus.

use std::sync::Arc;

use bytes::Bytes;
use longshore_core::NodeId;
use longshore_raft::consensus::router::Router;
use longshore_raft::transport::{Handler, Lane, Replier};

use crate::containers::builds::Contexts;
use crate::containers::engines::{EngineRpcServer, ExpectedContainers};
use crate::containers::operations::Offers;
use crate::core::lineage::Lineage;
use crate::fleet::audit::AuditServer;
use crate::fleet::group_states::GroupStates;
use crate::fleet::history::History;
use crate::fleet::presence::ShutdownNotices;
use crate::fleet::recovery::Surveyor;
use crate::host::load::Loads;
use crate::metrics::MetricsServer;
use crate::telemetry::traces::Tracer;
use crate::wire::{Kind, Responders};

/// Routes each message from another node to the part that handles it. One per node.
pub(crate) struct MessageHandler {
    pub(crate) router: Arc<Router>,
    pub(crate) offers: Arc<Offers>,
    pub(crate) shutdown_notices: Arc<ShutdownNotices>,
    pub(crate) expected: Arc<ExpectedContainers>,
    pub(crate) rpc_server: Arc<EngineRpcServer>,
    pub(crate) history: Arc<History>,
    pub(crate) group_states: Arc<GroupStates>,
    pub(crate) contexts: Arc<Contexts>,
    pub(crate) loads: Arc<Loads>,
    pub(crate) lineage: Arc<Lineage>,
    pub(crate) surveyor: Arc<Surveyor>,
    pub(crate) audit: Arc<AuditServer>,
    pub(crate) metrics: Arc<MetricsServer>,
    pub(crate) tracer: Arc<Tracer>,
    /// For all other kinds.
    pub(crate) responders: Responders,
}

impl Handler for MessageHandler {
    fn on_request(&self, from: NodeId, lane: Lane, body: Bytes, replier: Replier) {
        let taken = match Kind::of(&body) {
            Some(Kind::Offers | Kind::PoolOffers) => self.offers.receive(&body),
            Some(Kind::Recall) => self.offers.receive_recall(&body),
            Some(Kind::Farewell) => {
                self.shutdown_notices.receive(from);
                Ok(())
            }
            Some(Kind::ExpectedContainers) => self.expected.receive(&body),
            Some(Kind::Load) => match self.loads.receive(from, &body) {
                Ok(reply) => return replier.reply(reply),
                Err(error) => Err(error),
            },
            Some(Kind::Position) => self.lineage.record_position(from, &body),
            Some(Kind::Outdated) => {
                self.lineage.end_as_outdated(from);
                Ok(())
            }
            Some(Kind::Traces) => self.tracer.receive(&body),
            Some(Kind::Engine) => return self.rpc_server.receive(&body, replier),
            Some(Kind::NumberedEngine) => return self.rpc_server.receive_numbered(&body, replier),
            Some(Kind::Build) => return self.contexts.receive(&body, replier),
            Some(Kind::Recovery) => return self.surveyor.receive(&body, replier),
            Some(Kind::History) => return self.history.receive(&body, replier),
            Some(Kind::Audit) => return self.audit.receive(&body, replier),
            Some(Kind::Metrics) => return self.metrics.receive(&body, replier),
            Some(Kind::Image) => return self.group_states.receive(from, &body, replier),
            Some(kind) => return self.responders.receive(kind, &body, replier),
            None => return self.router.on_request(from, lane, body, replier),
        };
        match taken {
            Ok(()) => replier.reply(Bytes::new()),
            Err(error) => {
                tracing::warn!(%from, %error, "refused an invalid message");
                replier.refuse(error);
            }
        }
    }

    fn on_connection(&self, peer: NodeId, up: bool) {
        self.router.on_connection(peer, up);
    }

    fn on_removed(&self, by: NodeId) {
        self.router.on_removed(by);
    }
}
