//! Tells people of the fleet's problems.
//!
//! | Module | Job |
//! |---|---|
//! | [`notifier`] | gathers the problems of all nodes, and puts messages on record |
//! | [`digest`] | decides what the next message says |
//! | [`delivery`] | sends the recorded messages, and heartbeats |
//!
//! Must never: log a receiver's URL.

mod delivery;
mod digest;
mod notifier;

use std::sync::Arc;

use futures_util::future::{BoxFuture, join};
use longshore_api::types::ApiError;
use longshore_model::control::NotifyCommand;
use longshore_raft::transport::TransportRef;

use crate::core::Core;
use crate::fleet::ring::PartitionRouter;
use crate::ports::Webhooks;
use crate::service::health::problems::Problem;

/// The calls of the API that notifications need. So they tell the same problems as `health`.
pub(in crate::service) trait NotificationApi: Send + Sync {
    /// What `longshore health` shows on this node.
    fn fleet_problems(&self) -> BoxFuture<'_, Vec<Problem>>;

    /// The problems of this host, and of the groups that this node leads.
    fn local_problems(&self) -> Vec<Problem>;

    /// Changes the receivers' outbox in the control log.
    fn record(&self, command: NotifyCommand) -> BoxFuture<'_, Result<(), ApiError>>;
}

/// On the control leader, writes and sends notifications. On the other nodes, answers the leader's
/// questions, and says if the majority is lost.
pub(crate) struct Notifier {
    pub(in crate::service) core: Arc<Core>,
    pub(in crate::service) router: PartitionRouter,
    pub(in crate::service) transport: TransportRef,
    pub(in crate::service) webhooks: Arc<dyn Webhooks>,
    pub(in crate::service) api: Arc<dyn NotificationApi>,
}

impl Notifier {
    /// Never returns.
    pub(crate) async fn run(self: Arc<Self>) {
        join(self.watch(), self.deliver()).await;
    }
}
