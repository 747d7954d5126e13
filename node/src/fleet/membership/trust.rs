//! Keeps the node's certificate, its authority and the keys of its peers as the fleet's state has
//! them, and confirms each step of a rotation once that is on disk.
//!
//! Every node has the authority's key, so it needs no peer to renew its certificate.

use std::sync::Arc;
use std::time::Duration;

use longshore_core::{Instant, NodeId, Runtime};
use longshore_model::control::{Command, ControlState, RotationCommand, RotationStep, Stage};
use longshore_raft::transport::pki::Identity;
use longshore_raft::transport::{BoxFuture, TransportRef};

use super::admission::authority;
use crate::core::Core;
use crate::core::node_store::NodeStore;

/// Years are left when a renewal is due, unless the host's clock jumps.
const CHECK_INTERVAL: Duration = Duration::from_secs(600);
const RETRY_PAUSE: Duration = Duration::from_millis(500);

/// Changes with all that a pass depends on: the numbers of nodes and of keys, and the rotation.
type Basis = (usize, usize, Option<Stage>);

fn basis(state: &ControlState) -> Basis {
    (state.membership.all().count(), state.data_keys().count(), state.rotation.stage())
}

/// The loop that keeps this node's certificate and trusted keys as the fleet has them. One per
/// node.
pub(crate) struct TrustKeeper {
    pub(crate) core: Arc<Core>,
    pub(crate) identity: Identity,
    pub(crate) store: NodeStore,
    pub(crate) transport: TransportRef,
    /// Passes the identity on.
    pub(crate) tell_proxy: Box<dyn Fn() -> BoxFuture<()> + Send + Sync>,
}

impl TrustKeeper {
    /// Never returns.
    pub(crate) async fn run(self) {
        let (group, mut seen, mut last_error) = (&self.core.group, 0, None);
        loop {
            let before = group.with_state(basis);
            if let Err(error) = self.pass().await {
                if last_error.replace(error.clone()).is_none_or(|last| last != error) {
                    tracing::warn!(error, "cannot update the node's certificates; retrying");
                }
                Runtime::sleep(RETRY_PAUSE).await;
                continue;
            }
            let changed = async {
                while group.with_state(basis) == before {
                    seen = group.changed(seen).await;
                }
            };
            let _ = Runtime::timeout_at(Instant::now() + CHECK_INTERVAL, changed).await;
        }
    }

    /// If the disk refuses, this process still uses the new certificates.
    async fn pass(&self) -> Result<(), String> {
        let Self { core, identity, store, transport, tell_proxy } = self;
        let (stage, removed) = core.group.with_state(|state| {
            let removed: Vec<NodeId> =
                state.membership.all().filter(|it| !it.standing.is_member()).map(|it| it.id).collect();
            let stage = state.rotation.stage().filter(|_| !state.rotation.has_confirmed(core.me));
            self.adopt(state).map(|()| (stage, removed))
        })?;
        // This ends the connections of all that must not get the new keys.
        transport.set_peers(Vec::new(), removed);
        let (identity, store) = (identity.clone(), store.clone());
        let saved = Runtime::blocking(move || store.save_trust(&identity)).await;
        saved.map_err(|error| error.to_string())?.map_err(|error| error.to_string())?;
        if let Some(stage) = stage {
            tell_proxy().await;
            let confirm = Command::Rotation(Box::new(RotationCommand::Confirm { stage, node: core.me }));
            core.group.propose(confirm).await.map_err(|error| error.to_string())?;
        }
        Ok(())
    }

    /// The state may be older than what the node has stored, while it applies its log.
    fn adopt(&self, state: &ControlState) -> Result<(), String> {
        let (mut next, mut roster) = (self.identity.clone(), self.identity.roster());
        roster.keys.extend(state.membership.all().map(|node| (node.id, node.key_hash)));
        let own = self.identity.authority_pem().into_bytes();
        let age = state.data_keys().rev().position(|it| it.certificate_pem == own);
        if let Some((age, fleet)) = age.zip(state.fleet.as_ref()) {
            roster.is_closed = state.rotation.is_at(RotationStep::Close) || roster.is_closed && age == 0;
            if age > 0 || next.needs_renewal() {
                next = next.signed_by(&authority(&fleet.authority)?).map_err(|error| error.to_string())?;
                tracing::info!("renewed the node's certificate");
            }
        }
        longshore_core::mutant!("leave-the-door-open" => roster.is_closed = false);
        self.identity.update(&next, roster);
        Ok(())
    }
}
