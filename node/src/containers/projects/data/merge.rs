//! Compares a folder with the user's files, and brings their changes into it. All calls block.
//!
//! A file has three states: as it was last sent, as it is sent now, and as it is. Containers can
//! put links anywhere, so files are only reached through [`VolumeFiles`], which follows none.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, ErrorKind, Read};

use bincode::{Decode, Encode};
use longshore_model::codec;
use longshore_volumes::{Details, Kind, SINGLE_FILE, Stat, VolumeFiles};

use crate::docker::Confinement;

const BUFFER_BYTES: usize = 256 << 10;
const NS_PER_MS: i128 = 1_000_000;
/// The last digits of the mtime of a file that the user has sent. A container's write changes them.
/// Unlike a ledger, they go with the file through points and moves.
const SENT_MARK_NS: i128 = 314_159;

fn marked_as_sent(time_ns: i128) -> i128 {
    time_ns - time_ns.rem_euclid(NS_PER_MS) + SENT_MARK_NS
}

/// Whether the file is as the user has sent it.
fn is_as_sent(stat: &Stat) -> bool {
    stat.mtime_ns == marked_as_sent(stat.mtime_ns)
}

/// Whether a container has written to a file after this time.
fn is_written_after(stat: &Stat, unix_ms: u64) -> bool {
    stat.mtime_ns > i128::from(unix_ms) * NS_PER_MS && !is_as_sent(stat)
}

/// What a path is. Owners and modes do not count: entrypoints change them at every start.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub(super) enum Content {
    Folder,
    /// Its size and hash.
    File(u64, [u8; 32]),
    Link(Vec<u8>),
    /// A pipe, a device, or a file whose size shows that it is none of those that matter.
    Other,
}

/// The entries of an archive, each with its mode, by their paths below the one at the top.
pub(super) type Manifest = BTreeMap<Vec<u8>, (Content, u32)>;

/// It changes with every write to a volume.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Encode, Decode)]
pub(super) struct Fingerprint {
    /// Of all but folders; zeros if there is nothing else. The engine adds folders as mount points.
    pub(super) files: [u8; 32],
    pub(super) folders: u64,
}

impl Fingerprint {
    pub(super) fn of(volume: &dyn VolumeFiles) -> io::Result<Self> {
        let (folders, files): (Vec<_>, Vec<_>) =
            volume.list()?.into_iter().skip(1).partition(|(_, stat)| stat.kind == Kind::Folder);
        let mut bytes = Vec::new();
        codec::encode_into(&files, &mut bytes);
        let files = if files.is_empty() { [0; 32] } else { blake3::hash(&bytes).into() };
        Ok(Self { files, folders: folders.len() as u64 })
    }

    pub(super) fn has_files(&self) -> bool {
        self.files != [0; 32]
    }
}

/// Calls `visit` for each entry below the top, or for the one file that the archive has.
fn read_archive<R: Read>(
    archive: R,
    mut visit: impl FnMut(Vec<u8>, Stat, &mut tar::Entry<'_, io::BufReader<R>>) -> io::Result<()>,
) -> io::Result<()> {
    for entry in tar::Archive::new(io::BufReader::with_capacity(BUFFER_BYTES, archive)).entries()? {
        let mut entry = entry?;
        let (header, full) = (entry.header(), entry.path_bytes().into_owned());
        let kind = match header.entry_type() {
            tar::EntryType::Directory => Kind::Folder,
            tar::EntryType::Symlink => Kind::Symlink,
            tar::EntryType::Regular => Kind::File,
            _ => return Err(io::Error::other("the archive has more than files, folders and links")),
        };
        let names: Vec<&[u8]> =
            full.split(|it| *it == b'/').filter(|name| !name.is_empty()).skip(1).collect();
        let path = match (kind, &names[..]) {
            (Kind::Folder, []) => continue,
            (_, []) => SINGLE_FILE.into(),
            _ => names.join(&b'/'),
        };
        let id = |id: u64| u32::try_from(id).map_err(io::Error::other);
        let (mode, uid, gid) = (header.mode()? & 0o7777, id(header.uid()?)?, id(header.gid()?)?);
        let (size, device) = (entry.size(), (0, 0));
        let stat =
            Stat { kind, mode, uid, gid, size, mtime_ns: 0, ctime_ns: 0, inode: 0, is_linked: false, device };
        visit(path, stat, &mut entry)?;
    }
    Ok(())
}

pub(super) fn manifest(archive: impl Read) -> io::Result<Manifest> {
    let mut all = Manifest::new();
    read_archive(archive, |path, stat, entry| {
        let content = match stat.kind {
            Kind::Folder => Content::Folder,
            Kind::Symlink => Content::Link(entry.link_name_bytes().unwrap_or_default().into_owned()),
            _ => Content::File(stat.size, blake3::Hasher::new().update_reader(entry)?.finalize().into()),
        };
        all.insert(path, (content, stat.mode));
        Ok(())
    })?;
    Ok(all)
}

/// A folder as it is.
pub(super) struct Present<'a> {
    volume: &'a dyn VolumeFiles,
    listed: BTreeMap<Vec<u8>, Stat>,
}

/// What a merge does.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Changes {
    /// They get the state that is sent now.
    pub(super) paths: BTreeSet<Vec<u8>>,
    /// Both the user and a container have changed them.
    pub(super) conflicts: Vec<String>,
}

fn parents(path: &[u8]) -> impl Iterator<Item = &[u8]> {
    (0..path.len()).filter(|at| path[*at] == b'/').map(|at| &path[..at])
}

impl<'a> Present<'a> {
    pub(super) fn of(volume: &'a dyn VolumeFiles) -> io::Result<Self> {
        Ok(Self { volume, listed: volume.list()?.into_iter().skip(1).collect() })
    }

    /// Reads a file only if it has the size of one of `others`.
    fn content(&self, path: &[u8], others: [Option<&Content>; 2]) -> io::Result<Option<Content>> {
        let Some(stat) = self.listed.get(path) else { return Ok(None) };
        let has_size = |other: &&Content| matches!(other, Content::File(size, _) if *size == stat.size);
        Ok(Some(match stat.kind {
            Kind::Folder => Content::Folder,
            Kind::Symlink => Content::Link(self.volume.details(path, stat.kind)?.target),
            Kind::File if others.iter().flatten().any(has_size) => {
                let (file, mut hasher) = (self.volume.read(path, false)?, blake3::Hasher::new());
                let mut buffer = vec![0; BUFFER_BYTES.min(stat.size as usize + 1)];
                while let count @ 1.. = file.read_at(&mut buffer, hasher.count())? {
                    hasher.update(&buffer[..count]);
                }
                Content::File(hasher.count(), hasher.finalize().into())
            }
            _ => Content::Other,
        }))
    }

    /// Whether it has other files than those that were sent. Folders alone are no data.
    pub(super) fn differs_from(&self, sent: &Manifest) -> io::Result<bool> {
        let files = || sent.iter().filter(|(_, (content, _))| *content != Content::Folder);
        if self.listed.values().filter(|stat| stat.kind != Kind::Folder).count() != files().count() {
            return Ok(true);
        }
        for (path, (content, _)) in files() {
            if self.content(path, [Some(content), None])?.as_ref() != Some(content) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Whether a folder has something that the user has never sent.
    fn has_more_in(&self, folder: &[u8], old: &Manifest) -> bool {
        let prefix = [folder, b"/"].concat();
        let within = self.listed.range(prefix.clone()..).take_while(|(path, _)| path.starts_with(&prefix));
        within.into_iter().any(|(path, _)| !old.contains_key(path))
    }

    /// `begun`: the paths that an interrupted merge may have written in part.
    pub(super) fn changes(&self, old: &Manifest, new: &Manifest, begun: &[Vec<u8>]) -> io::Result<Changes> {
        let (mut changes, begun) = (Changes::default(), BTreeSet::from_iter(begun));
        let paths: BTreeSet<&Vec<u8>> = old.keys().chain(new.keys()).chain(begun.iter().copied()).collect();
        for path in paths.into_iter().filter(|path| old.get(*path) != new.get(*path) || begun.contains(path))
        {
            let [before, wanted] = [old, new].map(|manifest| manifest.get(path).map(|(content, _)| content));
            let found = self.content(path, [before, wanted])?;
            let is_folder = |path: &[u8]| self.listed.get(path).is_none_or(|stat| stat.kind == Kind::Folder);
            let is_blocked =
                parents(path).any(|parent| !is_folder(parent) && !changes.paths.contains(parent));
            let holds_data = found == Some(Content::Folder) && self.has_more_in(path, old);
            let is_free = match wanted {
                // A folder that the user has removed stays while it has files of a container.
                None if holds_data => continue,
                None if found.is_none() => continue,
                _ if found.as_ref() == wanted => true,
                _ if before == wanted && !begun.contains(path) => continue,
                _ => (found.as_ref() == before || begun.contains(path)) && !holds_data && !is_blocked,
            };
            if is_free {
                changes.paths.insert(path.clone());
            } else {
                changes.conflicts.push(String::from_utf8_lossy(path).into_owned());
            }
        }
        Ok(changes)
    }

    /// Like [`Self::changes`], for a folder that also gets files which `old` does not list: those
    /// that were there before, and [`Self::additions`]. It removes no file.
    pub(super) fn changes_without_removals(
        &self,
        old: &Manifest,
        new: &Manifest,
        begun: &[Vec<u8>],
    ) -> io::Result<Changes> {
        let begun = BTreeSet::from_iter(begun);
        let mut old = old.clone();
        old.retain(|path, _| new.contains_key(path));

        let is_replaceable = |path: &&Vec<u8>| {
            let is_changed = old.get(*path) != new.get(*path);
            begun.contains(path) || is_changed && self.listed.get(*path).is_some_and(is_as_sent)
        };
        let replaceable = Vec::from_iter(new.keys().filter(is_replaceable).cloned());
        let mut changes = self.changes(&old, new, &replaceable)?;

        // Git has no modes of folders, and a database may insist on its own.
        let stays_a_folder = |path: &Vec<u8>| {
            let is_folder = self.listed.get(path).is_some_and(|stat| stat.kind == Kind::Folder);
            is_folder && matches!(new.get(path), Some((Content::Folder, _)))
        };
        changes.paths.retain(|path| !stays_a_folder(path));
        Ok(changes)
    }

    /// Like [`Self::changes`], if `new` has only what the user has changed after `detached_ms`.
    pub(super) fn additions(
        &self,
        new: &Manifest,
        detached_ms: u64,
        begun: Vec<Vec<u8>>,
    ) -> io::Result<Changes> {
        let mut differing = Manifest::new();
        let mut replaceable = begun;
        for (path, entry @ (wanted, _)) in new {
            if self.content(path, [Some(wanted), None])?.as_ref() == Some(wanted) {
                continue;
            }
            differing.insert(path.clone(), entry.clone());
            if self.listed.get(path).is_some_and(|stat| !is_written_after(stat, detached_ms)) {
                replaceable.push(path.clone());
            }
        }
        replaceable.retain(|path| differing.contains_key(path));
        self.changes(&Manifest::new(), &differing, &replaceable)
    }

    /// Notes that the user has the containers' version of these files, and so may replace them.
    pub(super) fn adopt<'p>(
        &self,
        paths: impl Iterator<Item = &'p Vec<u8>>,
        detached_ms: u64,
    ) -> io::Result<()> {
        for (path, stat) in paths.filter_map(|path| self.listed.get_key_value(path)) {
            if stat.kind != Kind::Folder && is_written_after(stat, detached_ms) {
                let marked = Stat { mtime_ns: marked_as_sent(stat.mtime_ns), ..*stat };
                self.volume.set_metadata(path, &marked, &self.volume.details(path, stat.kind)?)?;
            }
        }
        Ok(())
    }

    /// Gives `paths` the state that they have in the archive, whose manifest is `new`.
    pub(super) fn apply(
        &self,
        paths: &BTreeSet<Vec<u8>>,
        new: &Manifest,
        archive: impl Read,
        confinement: Confinement,
    ) -> io::Result<()> {
        let mut kept = BTreeMap::new();
        for (path, stat) in paths.iter().rev().filter_map(|path| self.listed.get_key_value(path)) {
            let stays = match new.get(path) {
                Some((Content::Folder, _)) => stat.kind == Kind::Folder,
                // A container that has only this file mounted would not see a new one.
                Some(_) => path == SINGLE_FILE.as_bytes(),
                None => false,
            };
            match if stays { Ok(()) } else { self.volume.remove(path, stat.kind) } {
                Err(error) if error.kind() == ErrorKind::DirectoryNotEmpty => {}
                removed => removed?,
            }
            kept.insert(path, (stat, stays));
        }
        let now_ns = self.volume.sync()?;
        read_archive(archive, |path, mut stat, entry| {
            if !paths.contains(&path) {
                return Ok(());
            }
            stat.mtime_ns = marked_as_sent(now_ns);
            (stat.uid, stat.gid) = confinement.on_host(stat.uid, stat.gid);
            // An entrypoint may have given it to the user of its container.
            kept.get(&path).into_iter().for_each(|(old, _)| (stat.uid, stat.gid) = (old.uid, old.gid));
            let target = entry.link_name_bytes().unwrap_or_default().into_owned();
            if !kept.get(&path).is_some_and(|(_, stays)| *stays) {
                self.create_parents(&path, &stat)?;
                self.volume.create(&path, &stat, &target)?;
            }
            if stat.kind == Kind::File {
                self.write(&path, entry)?;
            }
            self.set_metadata(&path, &stat)
        })?;
        self.volume.sync().map(drop)
    }

    /// A container may have removed them.
    fn create_parents(&self, path: &[u8], of: &Stat) -> io::Result<()> {
        let stat = Stat { kind: Kind::Folder, mode: 0o755, ..*of };
        for parent in parents(path).filter(|parent| !self.listed.contains_key(*parent)) {
            match self.volume.create(parent, &stat, &[]) {
                Err(error) if error.kind() == ErrorKind::AlreadyExists => {}
                created => created.and_then(|()| self.set_metadata(parent, &stat))?,
            }
        }
        Ok(())
    }

    fn write(&self, path: &[u8], content: &mut impl Read) -> io::Result<()> {
        let (file, mut buffer, mut offset) = (self.volume.write(path)?, vec![0; BUFFER_BYTES], 0);
        while let count @ 1.. = content.read(&mut buffer)? {
            file.write_at(&buffer[..count], offset)?;
            offset += count as u64;
        }
        file.set_len(offset)
    }

    /// A node that is not root can give its files to no other user.
    fn set_metadata(&self, path: &[u8], stat: &Stat) -> io::Result<()> {
        let own = self.listed.values().next().map(|other| Stat { uid: other.uid, gid: other.gid, ..*stat });
        match (self.volume.set_metadata(path, stat, &Details::default()), own) {
            (Err(error), Some(own)) if error.kind() == ErrorKind::PermissionDenied => {
                self.volume.set_metadata(path, &own, &Details::default())
            }
            (set, _) => set,
        }
    }
}

#[cfg(test)]
#[path = "merge_tests.rs"]
mod tests;
