//! The protocol that keeps two copies of a disk image equal. `docs/design/mirror.md` explains it.
//!
//! A [`Replica`] is one copy. It has no clock, thread or socket, and reaches its files through
//! [`Disk`]. Its driver, which is the mirror's server or the simulator, calls it from one thread:
//! with the file system's requests, with bytes from the other copy, with the [`Record`], and every
//! [`TICK_MS`].
//!
//! | Word | Meaning |
//! |---|---|
//! | home | the copy that is mounted |
//! | mirror | the copy that follows the home |
//! | record | the replicated entry that says which copy is which |
//! | pledge | the home's note on its disk that it answers no flush without the mirror |
//! | checkpoint | a flush that both copies number and note, about once a second |
//! | dirty map | the chunks that the mirror may lack since its last checkpoint |
//!
//! Must never: answer a flush that a copy lacks which can be promoted automatically.

mod bitmap;
mod buffer;
mod dirty_map;
mod disk;
mod doubt;
mod follower;
mod header;
mod home;
mod image;
mod local;
#[cfg(any(test, feature = "testing"))]
mod memory_disk;
mod record;
mod replica;
mod status;
#[cfg(test)]
mod tests;
mod wire;

pub use buffer::AlignedBuffer;
pub use dirty_map::{Memory, memory_words};
pub use disk::{BLOCK_BYTES, Disk, DiskFile};
pub use doubt::Doubt;
pub use header::{Contents, HEADER_FILE_BYTES};
pub use home::FlushTicket;
pub use image::{MOUNT_COUNT_OFFSET, OpenError};
pub use local::{IMAGE_BYTES_MAX, STALL_MS_MAX, TICK_MS, Tuning};
#[cfg(any(test, feature = "testing"))]
pub use memory_disk::{MemoryDisk, SavedFiles};
pub use record::{Change, CopyId, Member, Mode, Proposal, Record, Rejection, Role};
pub use replica::{DeviceError, Replica, SealError};
pub use status::{Progress, Refusal, Status, Trouble};
pub use wire::{Channel, LinkId, WRITE_BYTES_MAX};
