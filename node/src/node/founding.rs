//! The first command of a fleet.

use longshore_core::{FormatLevel, Runtime};
use longshore_model::control::{AuthorityRecord, Command, Reply};
use longshore_raft::transport::pki::{Authority, NodeKey};

use super::error::NodeError;
use crate::core::Core;
use crate::core::node_store::NodeStore;
use crate::fleet::membership::formats::known_by_all;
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
    if options.default_backups {
        turn_on_default_backups(core, store).await?;
    }
    Ok(store.forget_founding()?)
}

/// It cannot wait until the fleet raises its format level by itself: `init --service` stops the node
/// as soon as it is ready, and nothing else tells a new fleet from an upgraded one.
async fn turn_on_default_backups(core: &Core, store: &NodeStore) -> Result<(), NodeError> {
    let level = core.group.with_state(known_by_all);
    if level < FormatLevel::V0_29 {
        return Ok(());
    }
    if core.group.level() < level {
        core.group.raise(level).await?;
    }
    store.raise_level(level)?;
    core.formats.agree(level);
    core.group.propose(Command::SetDefaultBackups(true)).await?;
    Ok(())
}
