//! Keeps the ingress working. See `docs/design/ingress.md`.
//!
//! | Module | Job of the control leader |
//! |---|---|
//! | [`issuer`] | decides which names need a certificate |
//! | [`orders`] | gets one certificate |
//! | [`addresses`] | leads clients to living hosts |
//!
//! Must never: log a key, or contact an authority that no user has set.

mod addresses;
mod issuer;
mod orders;

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{BoxFuture, join4};
use longshore_api::types::ApiError;
use longshore_core::Runtime;
use longshore_model::ingress::{Ingress, IngressCommand};

use crate::core::Core;
use crate::ports::Edge;
use crate::ports::certificates::Certifier;
use crate::projects::Projects;
use crate::service::ingress::{FailingDuties, IngressProbes};

/// How often the loops look at the state.
const INTERVAL: Duration = Duration::from_millis(250);
/// The same while there is nothing to keep up, or after a failure.
const SLOW_INTERVAL: Duration = Duration::from_secs(1);

/// The control log, as requests use it.
pub(in crate::service) trait IngressLog: Send + Sync {
    /// Returns when this node's state has everything that was committed before the call.
    fn catch_up(&self) -> BoxFuture<'_, Result<(), ApiError>>;

    /// Returns when this node's state has the change.
    fn append(&self, command: IngressCommand) -> BoxFuture<'_, Result<(), ApiError>>;
}

/// Tells this host's proxy of changes. On the control leader, also gets certificates and moves
/// addresses.
pub(crate) struct IngressReconciler {
    pub(in crate::service) core: Arc<Core>,
    pub(in crate::service) projects: Arc<Projects>,
    pub(in crate::service) certifier: Arc<dyn Certifier>,
    pub(in crate::service) edge: Arc<dyn Edge>,
    pub(in crate::service) probes: IngressProbes,
    /// `health` shows these.
    pub(in crate::service) failing_duties: Arc<FailingDuties>,
    pub(in crate::service) log: Arc<dyn IngressLog>,
}

impl IngressReconciler {
    /// Waits until the fleet uses the ingress and this node has caught up with the log. Then runs
    /// all loops of the ingress, and never returns.
    pub(crate) async fn run(self) {
        while self.is_unused() {
            Runtime::sleep(SLOW_INTERVAL).await;
        }
        while self.log.catch_up().await.is_err() {
            Runtime::sleep(SLOW_INTERVAL).await;
        }
        Box::pin(join4(
            self.keep_proxy_informed(),
            self.keep_certificates(),
            self.keep_floating_address(),
            self.keep_address_command(),
        ))
        .await;
    }

    /// Whether the fleet has never had a name or a setting of the ingress.
    fn is_unused(&self) -> bool {
        self.read(|ingress| ingress.edits == 0) && self.projects.hosting().routed_names().is_empty()
    }

    /// Tells this host's proxy of each change of the ingress's state. `edits` counts these changes.
    /// Never returns.
    async fn keep_proxy_informed(&self) {
        let mut passed_on_edits = None;
        loop {
            // The version is read first, so that no change is missed during the pause.
            let version = self.core.group.version();
            let edits = self.read(|ingress| ingress.edits);
            if passed_on_edits != Some(edits) {
                passed_on_edits = Some(edits);
                self.projects.hosting().follow_ingress();
                Runtime::sleep(INTERVAL).await;
            }
            self.core.group.changed(version).await;
        }
    }

    /// Reads this node's copy of the ingress's state.
    fn read<T>(&self, read: impl FnOnce(&Ingress) -> T) -> T {
        self.core.group.with_state(|state| read(&state.ingress))
    }
}
