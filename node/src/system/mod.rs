//! The real implementations of the ports (sockets, threads, signals, the data folder on a real
//! disk), and the code that assembles a node from them.
//!
//! Only this module of the crate accesses the operating system for a node. The client side of the
//! command line does so as well.
//!
//! Must never: be used by anything except the binary.

mod backups;
mod cache;
mod cgroups;
mod collector;
mod disks;
mod edge;
mod enforcer;
mod folders;
mod forwarding;
mod freezer;
mod gateway;
mod git;
pub mod guard;
mod host;
mod host_paths;
mod listening;
mod lock;
mod mail;
mod mirrors;
mod network;
mod notify;
mod process;
mod programs;
mod project_data;
mod project_files;
mod project_secrets;
mod projects;
pub mod proxy;
mod rebuild;
#[cfg(test)]
mod rebuild_tests;
mod restore;
mod secure_api;
mod serve;
mod target_reader;
mod volumes;
mod webhooks;

pub use lock::{DataDirLock, LockError};
pub use projects::LocalHost;
pub use rebuild::{find_snapshot, rebuild};
pub use restore::restore;
pub use serve::{ServeError, serve, stored_name};
pub use target_reader::LocalReader;
