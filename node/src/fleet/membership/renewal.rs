//! Renews the node's certificate.
//!
//! Every node has the authority's key, so it needs no peer for that. A node whose certificate has
//! ended while its host was off comes back by itself.

use std::sync::Arc;
use std::time::Duration;

use longshore_core::Runtime;
use longshore_raft::transport::pki::Identity;

use super::admission::authority;
use crate::core::Core;
use crate::core::node_store::NodeStore;

/// Years are left when a renewal is due, unless the host's clock jumps.
const CHECK_INTERVAL: Duration = Duration::from_secs(600);
/// How often a node that has just started looks whether it has read the fleet's record.
const RECORD_POLL: Duration = Duration::from_millis(200);

/// Never returns.
pub(crate) async fn renew_certificate(core: Arc<Core>, identity: Identity, store: NodeStore) {
    loop {
        if identity.needs_renewal() {
            match renew(&core, identity.clone(), store.clone()).await {
                Ok(()) => tracing::info!("renewed the node's certificate"),
                Err(error) => tracing::warn!(error, "cannot renew the node's certificate"),
            }
        }
        Runtime::sleep(CHECK_INTERVAL).await;
    }
}

/// If the disk refuses, this process has the new certificate, and the next one renews again.
async fn renew(core: &Core, identity: Identity, store: NodeStore) -> Result<(), String> {
    let authority = loop {
        match core.group.with_state(|state| state.fleet.as_ref().map(|fleet| authority(&fleet.authority))) {
            Some(authority) => break authority?,
            None => Runtime::sleep(RECORD_POLL).await,
        }
    };
    identity.renew(&authority).map_err(|error| error.to_string())?;
    let saved = Runtime::blocking(move || store.save_certificate(&identity)).await;
    saved.map_err(|error| error.to_string())?.map_err(|error| error.to_string())
}
