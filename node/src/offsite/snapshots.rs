//! Gets a fleet's keys from a snapshot in a target. Rebuilds, drills and reads without a node all
//! begin with that.

use bytes::Bytes;
use futures_util::TryStreamExt;
use futures_util::stream::BoxStream;
use longshore_api::snapshot::{Passphrase, SnapshotError, SnapshotReader, open};
use longshore_core::Runtime;
use longshore_model::control::ControlState;
use longshore_offsite::{ErrorKind, TargetError};
use longshore_raft::consensus::restart::GroupImage;
use longshore_volumes::PointKeys;

use super::key::RecoveryKey;

/// Why a snapshot is of no use.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Unread {
    #[error("it needs another recovery key")]
    OtherKey,
    #[error("{0}")]
    Damaged(String),
    /// An older snapshot would not help.
    #[error("{0}")]
    Fatal(TargetError),
}

impl From<TargetError> for Unread {
    fn from(error: TargetError) -> Self {
        if error.may_pass { Self::Fatal(error) } else { Self::Damaged(error.text) }
    }
}

impl From<SnapshotError> for Unread {
    fn from(error: SnapshotError) -> Self {
        match error {
            SnapshotError::Passphrase => Self::OtherKey,
            SnapshotError::Newer { .. } => Self::Fatal(ErrorKind::Newer.because(error.to_string())),
            _ => Self::Damaged(error.to_string()),
        }
    }
}

fn control_in(beginning: &[u8], passphrase: &Passphrase) -> Result<Box<ControlState>, SnapshotError> {
    let mut image = Vec::new();
    SnapshotReader::begin(open(passphrase, beginning)?)?.next(&mut image)?;
    GroupImage::machine::<ControlState>(&image)
        .map(Box::new)
        .map_err(|error| SnapshotError::Damaged(error.to_string()))
}

/// Reads as many parts of a snapshot as the control state needs, which comes first in it.
pub(crate) async fn read_control(
    parts: &mut BoxStream<'static, Result<Bytes, TargetError>>,
    key: &RecoveryKey,
) -> Result<Box<ControlState>, Unread> {
    let mut beginning = Vec::new();
    let mut fault = SnapshotError::Foreign;
    while let Some(part) = parts.try_next().await? {
        beginning.push(part);
        let so_far = beginning.clone();
        let passphrase = key.passphrase();
        let read = Runtime::blocking(move || control_in(&so_far.concat(), &passphrase)).await;
        match read.map_err(|error| ErrorKind::Unavailable.because(error.to_string()))? {
            // The state may go on in the next part.
            Err(error @ (SnapshotError::Damaged(_) | SnapshotError::Io(_))) => fault = error,
            read => return Ok(read?),
        }
    }
    Err(fault.into())
}

/// All keys with which this fleet has encrypted points.
pub(crate) fn point_keys(state: &ControlState) -> Vec<PointKeys> {
    let Some(fleet) = &state.fleet else { return Vec::new() };
    let numbered = (0..).zip(state.data_keys());
    numbered.map(|(number, key)| PointKeys::new(fleet.id.0, &key.key_pem).numbered(number)).collect()
}
