//! How large a session can be, so that each step of a job fits into a command, and the session
//! into the answer to a read.

use longshore_core::FormatLevel;
use longshore_core::machine::COMMAND_BYTES_MAX;

use super::command::{SessionError, invalid};
use super::record::Session;
use crate::codec;
use crate::container::ContainerSpec;
use crate::sizes::{PINS_MAX, SERVICES_MAX};

/// Most stateful runs. During an update, each service has two.
pub const RUNS_MAX: usize = 2 * SERVICES_MAX;
/// Most encoded bytes of their containers. The rest of a command is for names and constraints.
pub const RUNS_BYTES_MAX: usize = COMMAND_BYTES_MAX - (124 << 10);
/// Most bytes of the names of all volumes. Each can have the longest name that an engine takes.
const NAMES_BYTES_MAX: usize = PINS_MAX * 256;
/// Most bytes of the list of retained volumes: about 10,000 with usual names.
const RETAINED_BYTES_MAX: usize = 768 << 10;
/// Most bytes by which a volume's name grows when it gets the suffix of a generation.
pub const RENAMING_BYTES: usize = 64;

/// A limit that keeps a session from being restored. The texts are replies, and must never change.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Excess {
    #[error("it has more than 200 containers with volumes")]
    Runs,
    #[error("its settings have more than 900 KiB, with the names of its volumes and folders")]
    Bytes,
    #[error("it has more than 512 volumes and folders, or their names have more than 128 KiB")]
    Volumes,
    #[error("its list of retained volumes is full until some expire")]
    Retained,
}

impl From<Excess> for SessionError {
    fn from(excess: Excess) -> Self {
        Self::Invalid(format!("the session is too large: {excess}"))
    }
}

impl Excess {
    /// The limit that the containers of these stateful runs exceed.
    pub fn of_runs(containers: &[&ContainerSpec]) -> Option<Self> {
        if containers.len() > RUNS_MAX {
            return Some(Self::Runs);
        }
        (codec::encoded_len(&containers) > RUNS_BYTES_MAX).then_some(Self::Bytes)
    }

    /// The limit that a new generation of these volumes would exceed.
    pub fn of_volumes(session: Option<&Session>, names: &[impl AsRef<str>]) -> Option<Self> {
        let names_bytes: usize = names.iter().map(|name| name.as_ref().len()).sum();
        if names.len() > PINS_MAX || names_bytes > NAMES_BYTES_MAX {
            return Some(Self::Volumes);
        }

        let retained_bytes = session.map_or(0, |session| codec::encoded_len(&session.retained));
        let added_bytes = names_bytes + names.len() * RENAMING_BYTES;
        (retained_bytes + added_bytes > RETAINED_BYTES_MAX).then_some(Self::Retained)
    }
}

// Below `V0_26`, each check must refuse what the replicas of earlier releases refuse.
const OLD_RUNS_MAX: usize = 32;
const OLD_RUNS_BYTES_MAX: usize = 256 << 10;
const OLD_RUNS_REFUSAL: &str = "a session can have 32 runs with volumes, with 256 KiB of options";
const OLD_VOLUMES_MAX: usize = 32;
const OLD_NAME_BYTES_MAX: usize = 200;
const OLD_RETAINED_MAX: usize = 512;

/// Fails if the containers with which a job begins are too many or too large.
pub(super) fn check_runs(containers: &[&ContainerSpec], level: FormatLevel) -> Result<(), SessionError> {
    if level >= FormatLevel::V0_26 {
        return Excess::of_runs(containers).map_or(Ok(()), |excess| Err(excess.into()));
    }

    // Replicas of earlier releases apply the same log, so this must refuse what they refuse.
    let options_bytes: usize = containers.iter().map(|container| container.text_bytes()).sum();
    if options_bytes > OLD_RUNS_BYTES_MAX {
        return Err(invalid(OLD_RUNS_REFUSAL));
    }
    check_run_count(containers.len(), level)
}

/// Checks the runs of a switch. Its command limits their bytes.
pub(super) fn check_run_count(count: usize, level: FormatLevel) -> Result<(), SessionError> {
    if level < FormatLevel::V0_26 && count > OLD_RUNS_MAX {
        return Err(invalid(OLD_RUNS_REFUSAL));
    }
    if count > RUNS_MAX { Err(Excess::Runs.into()) } else { Ok(()) }
}

/// Fails if a new generation of these volumes would exceed a limit of the session.
pub(super) fn check_volumes(
    session: &Session,
    names: &[String],
    level: FormatLevel,
) -> Result<(), SessionError> {
    if level >= FormatLevel::V0_26 {
        return Excess::of_volumes(Some(session), names).map_or(Ok(()), |excess| Err(excess.into()));
    }

    // Replicas of earlier releases apply the same log, so this must refuse what they refuse.
    if names.len() > OLD_VOLUMES_MAX || names.iter().any(|name| name.len() > OLD_NAME_BYTES_MAX) {
        return Err(invalid("a session can have 32 volumes, with names of 200 bytes"));
    }
    if session.retained.len() + names.len() > OLD_RETAINED_MAX {
        return Err(invalid("the session has 512 retained volumes, its limit: wait until some expire"));
    }
    Ok(())
}
