//! What the node asks of this host without a process of this crate.

use std::io;
use std::path::{Path, PathBuf};

use longshore_mirror::CopyId;

use crate::error::{Context, Error, Result};
use crate::ext4::PROGRAM_FOLDERS;
use crate::files::HOST_FREE_BYTES_MIN;
use crate::folder::{HEADER, IMAGE, link_socket};
use crate::fuse::NEEDS_FUSE;

/// The bytes that images in this folder may take.
///
/// # Errors
/// If this host cannot serve a copy. The text names the remedy.
pub fn room_in(folder: &Path) -> Result<u64> {
    if !rustix::process::geteuid().is_root() {
        return Err(Error::new("the node does not run as root").hint("mirrored volumes need root"));
    }
    // The node's unit may look at devices, but not open them.
    if !Path::new("/dev/fuse").exists() {
        return Err(Error::new("/dev/fuse is missing").hint(NEEDS_FUSE));
    }
    if !Path::new("/dev/loop-control").exists() {
        let remedy =
            "mirrored volumes need loop devices: run `modprobe loop`, or give this container the devices";
        return Err(Error::new("/dev/loop-control is missing").hint(remedy));
    }
    if !std::env::split_paths(PROGRAM_FOLDERS).any(|programs| programs.join("mkfs.ext4").exists()) {
        return Err(Error::new("mkfs.ext4 is missing").hint("install the package e2fsprogs"));
    }
    let disk =
        rustix::fs::statvfs(folder).cannot(format_args!("read the free space of {}", folder.display()))?;
    Ok(disk.f_bavail.saturating_mul(disk.f_frsize).saturating_sub(HOST_FREE_BYTES_MIN))
}

/// A file that the copy in this folder has lost.
pub fn missing_file(folder: &Path) -> Option<PathBuf> {
    [IMAGE, HEADER]
        .into_iter()
        .map(|name| folder.join(name))
        .find(|path| matches!(path.try_exists(), Ok(false)))
}

/// Deletes a copy that no process serves, and its socket in `links`.
///
/// # Errors
/// If a file stays.
pub fn remove(folder: &Path, links: &Path, copy: CopyId) -> io::Result<()> {
    let _ = std::fs::remove_file(links.join(link_socket(copy)));
    // The space returns even if a keeper that was killed has left its mount in the folder.
    let _ = std::fs::remove_file(folder.join(IMAGE));
    for folder in [&folder.with_added_extension("new"), folder] {
        match std::fs::remove_dir_all(folder) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }
    }
    Ok(())
}
