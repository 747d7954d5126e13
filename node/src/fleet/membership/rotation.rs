//! Runs on the leader of the control group: ends each step of a rotation that all have confirmed.
//!
//! Level-triggered. The log ignores a command for another step, so a deposed leader does no harm.

use std::sync::Arc;
use std::time::Duration;

use longshore_core::{FleetId, Runtime};
use longshore_model::control::{
    AuthorityRecord, Command, ControlState, RotationCommand, RotationStep, Stage,
};
use longshore_raft::transport::pki::PkiError;
use longshore_raft::transport::user_pki::UserAuthority;

use super::admission::authority;
use crate::core::Core;
use crate::core::credentials::reseal;

const RETRY_PAUSE: Duration = Duration::from_millis(500);

fn record(certificate_pem: String, key_pem: &str) -> AuthorityRecord {
    AuthorityRecord { certificate_pem: certificate_pem.into_bytes(), key_pem: key_pem.into() }
}

/// Creates an authority for the users of a fleet.
pub(crate) fn new_user_authority(fleet: FleetId) -> Result<AuthorityRecord, PkiError> {
    UserAuthority::create(fleet).map(|new| record(new.certificate_pem(), &new.key_pem()))
}

/// Never returns.
pub(crate) async fn lead_rotations(core: Arc<Core>) {
    let mut seen = 0;
    loop {
        let confirmed = core.group.with_state(|state| {
            state.rotation.stage().filter(|_| state.rotation.awaited(&state.membership).next().is_none())
        });
        if let Some(stage) = confirmed.filter(|_| core.is_leader())
            && let Err(error) = end_step(&core, stage).await
        {
            tracing::warn!(error, "cannot take the next step of the rotation; retrying");
            Runtime::sleep(RETRY_PAUSE).await;
        } else {
            seen = core.group.changed(seen).await;
        }
    }
}

async fn end_step(core: &Core, (number, step): Stage) -> Result<(), String> {
    if step == RotationStep::Encrypt {
        for item in core.group.with_state(|state| Vec::from_iter(state.sealed_items())) {
            if let Some(command) = core.group.with_state(|state| reseal(state, item)) {
                propose(core, command).await?;
            }
        }
    }
    let end = match step {
        RotationStep::Close => core.group.with_state(|state| new_keys(state, number))?,
        RotationStep::Distribute | RotationStep::Encrypt => RotationCommand::Advance((number, step)),
    };
    propose(core, end).await?;
    tracing::info!(number, ?step, "a step of the rotation has ended");
    Ok(())
}

async fn propose(core: &Core, command: RotationCommand) -> Result<(), String> {
    core.group
        .propose(Command::Rotation(Box::new(command)))
        .await
        .map(drop)
        .map_err(|error| error.to_string())
}

fn new_keys(state: &ControlState, number: u32) -> Result<RotationCommand, String> {
    let fleet = state.fleet.as_ref().ok_or("there is no fleet")?;
    let nodes = authority(&fleet.authority)?.successor().map_err(|error| error.to_string())?;
    let users = state.access.authority().map(|_| new_user_authority(fleet.id)).transpose();
    let users = users.map_err(|error| error.to_string())?;
    Ok(RotationCommand::Install { number, nodes: record(nodes.certificate_pem(), &nodes.key_pem()), users })
}
