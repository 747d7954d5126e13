//! The processes that serve one copy of a mirrored image. `docs/design/mirror.md` explains them.
//!
//! ```text
//! ext4 > loop device > one FUSE file > server > image file
//!                                        > Unix socket > the mirror's server > image file
//! ```
//!
//! | Process | Job | Must never |
//! |---|---|---|
//! | keeper | holds `/dev/fuse` and the shared memory, and starts the others | touch the file system |
//! | server | answers the kernel's requests, and runs the protocol of `longshore-mirror` | touch the file system, or write a log |
//! | mounter | formats, mounts, syncs, grows and unmounts ext4, also in views | hold `/dev/fuse` |
//!
//! So a process that waits for the file system is never one that the file system waits for. When
//! keeper and server are gone, the kernel fails all requests, and nothing hangs.

#![expect(clippy::disallowed_methods, reason = "these processes run outside the simulated world only")]

mod command;
mod control;
mod error;
mod ext4;
mod files;
mod folder;
mod fuse;
mod host;
mod keeper;
mod kernel;
mod log;
mod mounter;
mod notes;
mod server;
mod settings;
mod shared;
mod space;
mod view;
mod viewer;

pub use command::main;
pub use control::{Answer, Mount, Order, Report, VIEW_KEPT_FOR, ViewState, ask};
pub use error::Error;
pub use files::create;
pub use folder::{MOUNT_POINT, VIEW_MOUNT_POINT};
pub use host::{missing_file, remove, room_in};
pub use settings::COMMAND;
pub use space::GROUP_BYTES;
