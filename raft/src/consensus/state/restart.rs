//! Restarting a group from the state of the old one.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use bytes::Bytes;
use longshore_core::FormatLevel;
use longshore_core::machine::{Member, StateMachine};

use super::image::{FrozenState, Image};
use super::{Machine, State, invalid};
use crate::consensus::restart::GroupImage;
use crate::consensus::types::{Entry, LogId, Membership, SnapshotMeta, StoredMembership};

/// Decodes the machine in an image.
pub(crate) fn machine_in<M: StateMachine>(image: &[u8]) -> Result<M, String> {
    let (_, image) = Image::decode(FormatLevel::LATEST, image).map_err(|error| error.to_string())?;
    M::restore(&image.machine)
}

/// Edits the machine in an image, and encodes the image at `level` or above.
pub(crate) fn edit_image<M: StateMachine, T>(
    image: &[u8],
    level: FormatLevel,
    edit: impl FnOnce(&mut M) -> Result<T, String>,
) -> Result<(Bytes, T), String> {
    let (found, mut image) = Image::decode(FormatLevel::LATEST, image).map_err(|error| error.to_string())?;
    let mut machine = M::restore(&image.machine)?;
    let done = edit(&mut machine)?;
    let level = level.max(found);
    image.machine = machine.snapshot(level).into();
    Ok((image.encode(level), done))
}

impl State {
    /// The whole applied state, and what `read` finds in exactly that state.
    pub(crate) async fn group_image<T: Send + 'static>(
        &self,
        read: impl FnOnce(&dyn Machine) -> T + Send + 'static,
    ) -> Result<(GroupImage, T), io::Error> {
        self.while_frozen(|state| {
            let found = read(&*state.machine);
            let (meta, data) = state.encode();
            (GroupImage { last: meta.last_log_id.map(Into::into), data }, found)
        })
        .await
    }

    /// Replaces the state by a saved one.
    pub(crate) fn read_image(&self, data: &[u8]) -> Result<(), io::Error> {
        let mut applied = self.applied.write();
        let (level, image) = Image::decode(applied.known, data).map_err(invalid)?;
        applied.machine = applied.machine.restore(&image.machine).map_err(invalid)?.into();
        (applied.level, applied.clients) = (level, image.clients);
        applied.advance_time(image.time, 0);
        Ok(())
    }

    /// Applies an entry, committed or not.
    pub(crate) fn apply_one(&self, entry: &Entry) -> Result<(), io::Error> {
        self.applied.write().apply(entry).map(drop).map_err(io::Error::other)
    }

    /// Index of the next entry to apply.
    pub(crate) fn next_index(&self) -> u64 {
        self.applied.read().last.map_or(0, |last| last.index + 1)
    }

    /// Term of the last applied entry.
    pub(crate) fn last_term(&self) -> u64 {
        self.applied.read().last.map_or(0, |last| last.leader_id.term)
    }

    /// This state as the first snapshot of a group with one voter. The group's log continues after
    /// `last`.
    pub(crate) fn image_for_restart(
        &self,
        last: LogId,
        voter: Member,
    ) -> Result<(SnapshotMeta, Bytes), io::Error> {
        let mut applied = self.applied.write();
        if applied.last.is_some_and(|known| known.index >= last.index) {
            return Err(invalid(format!(
                "the new log would continue after entry {}, which the old log has reached already",
                last.index
            )));
        }
        let voters = vec![BTreeSet::from([voter.replica])];
        let members = Membership::new(voters, BTreeMap::from([(voter.replica, voter.node)]));
        let members = members.map_err(|error| invalid(error.to_string()))?;
        applied.machine_mut().restarted(last.index);
        // Release 0.1.0 has no encoding for a restarted group.
        applied.level = applied.level.max(FormatLevel::V0_2);
        applied.last = Some(last);
        applied.membership = StoredMembership::new(Some(last), members);
        Ok(FrozenState::of(&applied).encode())
    }
}
