//! Writes the secrets of projects to files in memory, and packs their configs.

use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;

use longshore_core::Runtime;
use longshore_model::container::SecretMount;

use super::project_files::label;
use crate::docker::Confinement;

/// Compose's default.
const SECRET_MODE: u32 = 0o444;

/// Replaces the file at `path` in one step. Its folder must be closed to other users. Blocks.
pub(super) fn write(
    path: PathBuf,
    mount: &SecretMount,
    value: &[u8],
    confinement: Confinement,
) -> io::Result<PathBuf> {
    let partial = path.with_extension(format!("{:016x}", Runtime::random_u64()));
    fs::write(&partial, value)?;
    let mode = mount.mode.unwrap_or(SECRET_MODE);
    let mode = match std::os::unix::fs::chown(&partial, mount.uid, mount.gid) {
        // Only root can give a file away, and the container's user must still read it.
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied => mode | SECRET_MODE,
        changed => changed.map(|()| mode)?,
    };
    fs::set_permissions(&partial, Permissions::from_mode(mode))?;
    label(&partial, confinement)?;
    fs::rename(&partial, &path).map(|()| path)
}

/// A tar with the file, for the root of a container. The engine creates missing folders.
pub(super) fn tar_of(mount: &SecretMount, value: &[u8]) -> io::Result<Vec<u8>> {
    let (mut tar, mut header) = (tar::Builder::new(Vec::new()), tar::Header::new_gnu());
    header.set_size(value.len() as u64);
    header.set_mode(mount.mode.unwrap_or(SECRET_MODE));
    header.set_uid(mount.uid.unwrap_or(0).into());
    header.set_gid(mount.gid.unwrap_or(0).into());
    header.set_mtime(Runtime::unix_time_ms() / 1_000);
    tar.append_data(&mut header, mount.target.trim_start_matches('/'), value)?;
    tar.into_inner()
}
