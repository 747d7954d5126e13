//! The record of a point that the fleet has pinned, because later points lack a volume's data.
//! Since release 0.26.0.

use std::collections::BTreeMap;

use bincode::{Decode, Encode};
use longshore_core::machine::LogTime;

use crate::container::{volume_folder, written_path};

/// What has become of a volume's data. A later variant overrides an earlier one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
pub enum VolumeFate {
    /// No container uses the volume any more.
    Left,
    /// It has left, and another volume has come at the same time, as with a rename.
    Replaced,
    /// The volume has shrunk to less than a tenth.
    Shrunk,
    /// The volume has begun empty, although earlier points have data under its name.
    BeganAnew,
}

/// Why a point is pinned.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct LastPoint {
    /// When the point was taken. Later roots contain this record, but no list of points.
    pub unix_ms: u64,
    /// The volumes whose data later points lack, by the names that users gave them.
    pub volumes: BTreeMap<String, VolumeFate>,
    /// When a volume was last added.
    pub noted: LogTime,
    /// The pin also has a reason that `volumes` does not list, such as a user's wish.
    pub stays_pinned: bool,
}

/// Such as `the volume pgdata` or `the folder ./uploads`.
pub fn volume_in_words(volume: &str) -> String {
    match volume_folder(volume) {
        Some((_, path)) => format!("the folder {}", written_path(path)),
        None => format!("the volume {volume}"),
    }
}

impl VolumeFate {
    /// Whether the host still has the data, so that it can return to the points.
    pub(super) fn can_return(self) -> bool {
        matches!(self, Self::Left | Self::Replaced)
    }
}

impl LastPoint {
    /// Whether later points have a volume that began empty in the place of one with data.
    pub fn has_new_beginning(&self) -> bool {
        self.volumes.values().any(|fate| matches!(fate, VolumeFate::Replaced | VolumeFate::BeganAnew))
    }

    /// Such as `the volume pgdata began anew`.
    pub fn describe(&self) -> String {
        let clauses = self.volumes.iter().map(|(volume, fate)| {
            let verb = match fate {
                VolumeFate::Left => "left the backups",
                VolumeFate::Replaced => "was replaced by another one",
                VolumeFate::Shrunk => "shrank to less than a tenth",
                VolumeFate::BeganAnew => "began anew",
            };
            format!("{} {verb}", volume_in_words(volume))
        });
        Vec::from_iter(clauses).join(" and ")
    }
}
