//! The files of a proxy: its lock, its socket and the last list.

use std::fs::{self, DirBuilder, File, OpenOptions, Permissions, TryLockError};
use std::io::{self, Write};
use std::os::fd::OwnedFd;
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt, PermissionsExt};
use std::os::unix::net::UnixListener;
use std::path::Path;

use serde::{Deserialize, Serialize};

use crate::control::{List, SOCKET};

const LOCK: &str = "proxy.lock";
const LIST: &str = "proxy.json";
const NEW_LIST: &str = "proxy.json.new";

/// When the list must be saved.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Saving {
    Done,
    /// Within a second. The file has all services, and a failover changes it many times a second.
    Soon,
    /// Before the node gets its answer, since it may then remove a container.
    AtOnce,
}

#[derive(Serialize, Deserialize)]
struct Saved<L> {
    boot_id: String,
    list: L,
}

pub(crate) fn private_file(path: &Path) -> io::Result<File> {
    OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(path)
}

fn boot_id() -> String {
    fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap_or_default().trim().to_owned()
}

/// Creates and locks the folder. `None` if another proxy has the lock. The lock lasts until all
/// duplicates of the descriptor are closed, so it can be handed over.
pub(crate) fn lock(folder: &Path) -> io::Result<Option<OwnedFd>> {
    DirBuilder::new().recursive(true).mode(0o700).create(folder)?;
    let file = private_file(&folder.join(LOCK))?;
    match file.try_lock() {
        Ok(()) => Ok(Some(file.into())),
        Err(TryLockError::WouldBlock) => Ok(None),
        Err(TryLockError::Error(error)) => Err(error),
    }
}

/// Binds the socket. Needs the lock.
pub(crate) fn listen(folder: &Path) -> io::Result<OwnedFd> {
    let path = folder.join(SOCKET);
    let _ = fs::remove_file(&path);
    let listener = UnixListener::bind(&path)?;
    fs::set_permissions(&path, Permissions::from_mode(0o600))?;
    listener.set_nonblocking(true)?;
    Ok(listener.into())
}

/// Does not wait for the disk: after a power failure, most of the list is void anyway.
pub(crate) fn save(folder: &Path, list: &List) -> io::Result<()> {
    let bytes = serde_json::to_vec(&Saved { boot_id: boot_id(), list })?;
    private_file(&folder.join(NEW_LIST))?.write_all(&bytes)?;
    fs::rename(folder.join(NEW_LIST), folder.join(LIST))
}

/// The last list. After a reboot, only its ways to other hosts remain: Docker gives the addresses
/// of containers and networks out anew.
pub(crate) fn load(folder: &Path) -> Option<List> {
    let saved = serde_json::from_slice::<Saved<List>>(&fs::read(folder.join(LIST)).ok()?);
    let Saved { boot_id: saved_in, mut list } = saved
        .inspect_err(|error| tracing::warn!(%error, "the saved routes are damaged; ignoring them"))
        .ok()?;
    if saved_in.is_empty() || saved_in != boot_id() {
        list.routes.bridges.clear();
        list.routes.clients.clear();
        list.routes.forwarding = Default::default();
        for service in &mut list.routes.services {
            service.backends.clear();
            service.address = None;
            service.canary = None;
        }
    }
    Some(list)
}

pub(crate) fn forget_list(folder: &Path) {
    for name in [LIST, NEW_LIST] {
        let _ = fs::remove_file(folder.join(name));
    }
}
