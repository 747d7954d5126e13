//! The first command of a fleet.

use longshore_core::Runtime;
use longshore_model::control::{AuthorityRecord, Command, Reply};
use longshore_raft::transport::pki::{Authority, NodeKey};

use super::error::NodeError;
use crate::core::Core;
use crate::core::node_store::NodeStore;
use crate::ports::NodeOptions;

/// Commits the fleet's first command, unless this was done before a crash.
pub(super) async fn found(
    core: &Core,
    store: &NodeStore,
    options: &NodeOptions,
    authority: &Authority,
    key: &NodeKey,
) -> Result<(), NodeError> {
    if core.group.is_new().await {
        core.group.bootstrap().await?;
    }
    core.group.read_barrier().await?;
    if core.group.with_state(|s| s.fleet.is_none()) {
        let public_key = key.public_key().map_err(|e| NodeError::Fatal(e.to_string()))?;
        let command = Command::Init {
            fleet: core.fleet,
            authority: AuthorityRecord {
                certificate_pem: authority.certificate_pem().into_bytes(),
                key_pem: authority.key_pem().as_bytes().to_vec(),
            },
            key_hash: *blake3::hash(&public_key).as_bytes(),
            profile: options.node_profile(),
            ring: options.ring.shape(),
            unix_ms: Runtime::unix_time_ms(),
        };
        match core.group.propose(command).await? {
            Reply::Admitted { node, .. } if node == core.me => {}
            Reply::Refused(refusal) => return Err(NodeError::Refused(refusal.message)),
            other => {
                return Err(NodeError::Fatal(format!(
                    "unexpected reply to the fleet's first command: {other:?}"
                )));
            }
        }
    }
    Ok(store.forget_founding()?)
}
