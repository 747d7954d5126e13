//! Copies a volume on one host, and tells whether two volumes have the same files.

use std::collections::BTreeMap;
use std::io;

use bincode::{Decode, Encode};

use crate::PointError;
use crate::files::{Kind, Listed, Stat, VolumeFiles};
use crate::single::SINGLE_FILE;

/// What the names begin with under which a mount point has its former files, and arriving ones.
pub const ASIDE_PREFIX: &str = ".longshore-aside.";

const BUFFER_BYTES: usize = 1 << 20;
/// What an entry takes on a disk besides its content.
const ENTRY_BYTES: u64 = 4 << 10;
/// Smaller files are not searched for holes.
const SPARSE_BYTES_MIN: u64 = 16 << 20;
const NS_PER_MS: i128 = 1_000_000;

/// What a listing says about a volume.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Encode, Decode)]
pub struct Summary {
    /// The room that a copy needs.
    pub bytes: u64,
    /// Of names, owners, modes, sizes and times. A copy has the same.
    pub digest: [u8; 32],
    pub is_empty: bool,
    pub is_single_file: bool,
}

/// Whether an entry at the top of a volume belongs to its disk, and not to its data.
pub fn is_of_the_disk(name: &[u8]) -> bool {
    name == b"lost+found" || name.starts_with(ASIDE_PREFIX.as_bytes())
}

fn data_of(files: &dyn VolumeFiles) -> io::Result<Vec<Listed>> {
    let mut listed = files.list_where(&|_| true)?;
    listed.retain(|file| !is_of_the_disk(file.path.split(|byte| *byte == b'/').next().unwrap_or_default()));
    Ok(listed)
}

fn bytes_without_holes(files: &dyn VolumeFiles, path: &[u8]) -> io::Result<u64> {
    let reader = files.read(path, false)?;
    let (mut bytes, mut offset) = (0, 0);
    while let Some(data) = reader.data_from(offset)? {
        bytes += data.end - data.start;
        offset = data.end;
    }
    Ok(bytes)
}

impl Summary {
    /// # Errors
    /// If the volume cannot be listed.
    pub fn of(files: &dyn VolumeFiles) -> io::Result<Self> {
        let listed = data_of(files)?;
        let mut hasher = blake3::Hasher::new();
        let mut bytes = 0;
        for Listed { path, stat, .. } in &listed {
            let Stat { kind, mode, uid, gid, size, mtime_ns, .. } = *stat;
            let mtime_ns = if kind == Kind::Folder { 0 } else { mtime_ns };
            hasher.update(path);
            hasher.update(format!("\0{} {mode} {uid} {gid} {size} {mtime_ns}\0", kind as u8).as_bytes());
            // A running container may have removed the file since.
            let sparse = (size >= SPARSE_BYTES_MIN).then(|| bytes_without_holes(files, path).ok());
            bytes += ENTRY_BYTES + sparse.flatten().unwrap_or(size);
        }
        Ok(Self {
            bytes,
            digest: hasher.finalize().into(),
            is_empty: listed.len() <= 1,
            is_single_file: matches!(&listed[..], [_, only] if only.path == SINGLE_FILE.as_bytes()),
        })
    }
}

/// The paths of the files that were written after this time.
///
/// # Errors
/// If the volume cannot be listed.
pub fn written_after(files: &dyn VolumeFiles, unix_ms: u64) -> io::Result<Vec<String>> {
    let is_newer = |file: &Listed| {
        file.stat.kind != Kind::Folder && file.stat.mtime_ns / NS_PER_MS > i128::from(unix_ms)
    };
    let newer = data_of(files)?.into_iter().filter(is_newer);
    Ok(newer.map(|file| String::from_utf8_lossy(&file.path).into_owned()).collect())
}

fn copy_content(
    from: &dyn VolumeFiles,
    to: &dyn VolumeFiles,
    file: &Listed,
    buffer: &mut [u8],
    on_copied: &dyn Fn(u64) -> io::Result<()>,
) -> io::Result<()> {
    let reader = from.read(&file.path, false)?;
    let writer = to.write(&file.path)?;
    writer.set_len(file.stat.size)?;
    let mut offset = 0;
    while let Some(data) = reader.data_from(offset)? {
        offset = data.start;
        while offset < data.end {
            let len = (data.end - offset).min(buffer.len() as u64) as usize;
            let read = reader.read_at(&mut buffer[..len], offset)?;
            if read == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
            writer.write_at(&buffer[..read], offset)?;
            offset += read as u64;
            on_copied(read as u64)?;
        }
    }
    Ok(())
}

/// Copies all files into an empty volume, with their owners, modes, links, holes and attributes.
///
/// # Errors
/// Also if `from` changes meanwhile, and if `on_copied` fails.
pub fn copy_volume(
    from: &dyn VolumeFiles,
    to: &dyn VolumeFiles,
    on_copied: &dyn Fn(u64) -> io::Result<()>,
) -> Result<(), PointError> {
    let listed = data_of(from).map_err(PointError::io("list", b""))?;
    let mut buffer = vec![0; BUFFER_BYTES];
    let mut first_names: BTreeMap<(Option<u64>, u64), &[u8]> = BTreeMap::new();
    let mut created = Vec::new();
    for file in &listed {
        let Listed { path, stat, nested } = file;
        if stat.is_linked {
            let first = *first_names.entry((*nested, stat.inode)).or_insert(path);
            if first != path {
                to.link(first, path).map_err(PointError::io("link", path))?;
                continue;
            }
        }
        let details = from.details(path, stat.kind).map_err(PointError::io("read", path))?;
        if !path.is_empty() {
            to.create(path, stat, &details.target).map_err(PointError::io("create", path))?;
        }
        if stat.kind == Kind::File {
            copy_content(from, to, file, &mut buffer, on_copied).map_err(PointError::io("copy", path))?;
        }
        on_copied(ENTRY_BYTES).map_err(PointError::io("copy", path))?;
        created.push((file, details));
    }

    // A folder comes after its files, which would change its time and inherit its ACL.
    for (Listed { path, stat, .. }, details) in created.iter().rev() {
        to.set_metadata(path, stat, details).map_err(PointError::io("set the owner and mode of", path))?;
    }
    to.sync().map_err(PointError::io("sync", b""))?;

    let after = data_of(from).map_err(PointError::io("list", b""))?;
    let mut both = listed.iter().chain(&after);
    let has = |all: &[Listed], file: &Listed| {
        all.binary_search_by(|other| other.path.cmp(&file.path)).is_ok_and(|at| all[at] == *file)
    };
    match both.find(|file| !has(&listed, file) || !has(&after, file)) {
        Some(file) => Err(PointError::Changed { path: crate::shown(&file.path) }),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::{FileExt, MetadataExt, PermissionsExt, symlink};

    use super::*;
    use crate::RealVolume;

    #[test]
    fn copy_has_the_links_holes_modes_and_summary_of_its_original() {
        let [original, copy] = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let at = |path: &str| original.path().join(path);
        fs::create_dir(at("db")).unwrap();
        fs::write(at("db/rows"), "1 2 3").unwrap();
        fs::set_permissions(at("db/rows"), fs::Permissions::from_mode(0o640)).unwrap();
        fs::hard_link(at("db/rows"), at("same")).unwrap();
        symlink("/etc/passwd", at("link")).unwrap();
        fs::File::create(at("sparse")).unwrap().write_all_at(b"end", 64 << 20).unwrap();
        let [from, to] = [&original, &copy].map(|folder| RealVolume::open(folder.path()).unwrap());

        copy_volume(&from, &to, &|_| Ok(())).unwrap();

        let summary = Summary::of(&from).unwrap();
        assert_eq!(Summary::of(&to).unwrap().digest, summary.digest);
        let found = |path: &str| copy.path().join(path).symlink_metadata().unwrap();
        assert_eq!(fs::read_to_string(copy.path().join("same")).unwrap(), "1 2 3");
        assert_eq!(found("same").ino(), found("db/rows").ino());
        assert_eq!(fs::read_link(copy.path().join("link")).unwrap().to_str(), Some("/etc/passwd"));
        assert!(found("sparse").blocks() < 1 << 14);

        fs::write(copy.path().join("db/rows"), "1 2 3 4").unwrap();
        assert_ne!(Summary::of(&to).unwrap().digest, summary.digest);
    }

    #[test]
    fn write_during_a_copy_fails_it() {
        let [original, copy] = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let [from, to] = [&original, &copy].map(|folder| RealVolume::open(folder.path()).unwrap());
        let copied = copy_volume(&from, &to, &|_| fs::write(original.path().join("late"), ""));
        assert!(matches!(copied, Err(PointError::Changed { .. })), "{copied:?}");
    }
}
