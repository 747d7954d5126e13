//! Turns the files of volumes into the encrypted packs of a recovery point, and back.
//!
//! A [`Scanner`] cuts files into chunks and stores those that the previous point lacks in packs. A
//! [`Tree`] lists the files of a volume with their chunks, and is stored as chunks too. The
//! [`Root`] names the packs and the chunks of the trees. A [`Filler`] writes a tree into a new
//! volume. `docs/design/points.md` has the reasons, and `storage/FORMAT.md` the bytes.
//!
//! All calls block. Must never: use the network or random numbers, or return bytes of a chunk that
//! do not match its id.

pub mod archive;
mod chunk;
mod copy;
mod cutter;
mod files;
mod fill;
#[cfg(any(test, feature = "testing"))]
mod memory;
mod pack;
mod range;
mod real;
mod repack;
mod root;
mod scan;
mod seal;
mod single;
#[cfg(test)]
mod tests;
mod threads;
mod tree;
mod tree_decoder;
mod untar;

use std::io;

pub use chunk::Chunk;
pub use copy::{ASIDE_PREFIX, Summary, copy_volume, is_of_the_disk, written_after};
pub use files::{Details, FileFilter, FileReader, FileWriter, Kind, Listed, Stat, VolumeFiles};
pub use fill::{Filler, Piece};
#[cfg(any(test, feature = "testing"))]
pub use memory::MemoryVolume;
pub use pack::{PACK_BYTES_MAX, Pack, PackInfo};
pub use range::{RangeJob, RangeResult};
pub use real::{RealVolume, ZFS};
pub use repack::{Outline, Repacker};
pub use root::{BLOBS_VOLUME, ROOT_HEADER_BYTES, Root, VolumeSummary};
pub use scan::{Pending, Round, SETTLED_AFTER, Scanner};
pub use seal::{Opener, PointKeys};
pub use single::{SINGLE_FILE, SingleFile};
pub use tree::{Entry, Extent, Tree};
pub use tree_decoder::TreeDecoder;

/// Why a point cannot be written or read.
#[derive(Debug, thiserror::Error)]
pub enum PointError {
    #[error("cannot {action} {path}: {source}")]
    Io { action: &'static str, path: String, source: io::Error },
    /// The volume should have been at rest. Another attempt may succeed.
    #[error("{path} changed while its containers were paused or stopped: something else writes to it")]
    Changed { path: String },
    #[error("it is not a recovery point of Longshore")]
    Foreign,
    #[error("the point belongs to another fleet")]
    OtherFleet,
    #[error("the point has format {0}, from a newer version of longshore")]
    Newer(u16),
    #[error("the point is damaged: {0}")]
    Damaged(&'static str),
    #[error("the volumes have too many files or bytes for one point: its {0} is over the limit")]
    TooLarge(&'static str),
    /// A filled volume does not match its tree.
    #[error("{path} differs from the point after it was written: its {what}")]
    Differs { path: String, what: &'static str },
    /// The tar that should replace a folder is not whole, or not safe to restore.
    #[error("the tar cannot be used: {0}")]
    Tar(String),
    #[error("volume {volume:?} cannot clone files, which needs XFS or btrfs; use `--consistency pause`")]
    NoClones { volume: String },
}

impl PointError {
    fn io<'a>(action: &'static str, path: &'a [u8]) -> impl FnOnce(io::Error) -> Self + 'a {
        move |source| Self::Io { action, path: shown(path), source }
    }
}

/// A path in a volume, quoted for people.
fn shown(path: &[u8]) -> String {
    format!("{:?}", format!("/{}", String::from_utf8_lossy(path)))
}
