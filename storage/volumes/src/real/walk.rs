//! Lists a folder of this host on several cores. Containers may be paused meanwhile.

use std::io::{self, ErrorKind};
use std::os::fd::OwnedFd;

use parking_lot::Mutex;
use rustix::fs::{self, AtFlags, RawDir};
use rustix::io::Errno;

use super::{RealVolume, error_of, stat_of};
use crate::files::{FileFilter, Kind, Listed, VolumeFiles};
use crate::threads::{TASK_FILES, run_all};
use crate::tree::joined;

/// For the names that one call of the kernel returns.
const NAMES_BYTES: usize = 32 << 10;

/// Files of one folder that have to be looked at.
struct Task {
    folder: Vec<u8>,
    /// Sorted. `None`: the folder has not been read.
    paths: Option<Vec<Vec<u8>>>,
}

impl Task {
    fn for_all_in(folder: Vec<u8>) -> Self {
        Self { folder, paths: None }
    }
}

struct Walk<'a> {
    volume: &'a RealVolume,
    is_wanted: FileFilter<'a>,
    /// That of the volume's own folder.
    device: fs::Dev,
    /// The result of each task, sorted.
    batches: Mutex<Vec<Vec<Listed>>>,
    /// For the next pass.
    further_tasks: Mutex<Vec<Task>>,
}

/// As [`VolumeFiles::list_where`].
pub(super) fn list(volume: &RealVolume, is_wanted: FileFilter<'_>) -> io::Result<Vec<Listed>> {
    let top = fs::fstat(&volume.top)?;
    let own_folder =
        Listed { path: Vec::new(), stat: stat_of(&top).ok_or(ErrorKind::NotFound)?, nested: None };
    let batches = Mutex::new(vec![Vec::from_iter(Some(own_folder).filter(is_wanted))]);
    let mut walk = Walk { volume, is_wanted, device: top.st_dev, batches, further_tasks: Mutex::default() };

    let mut tasks = vec![Task::for_all_in(Vec::new())];
    while !tasks.is_empty() {
        run_all(tasks, volume.threads(), |task| walk.run(task))?;
        tasks = std::mem::take(walk.further_tasks.get_mut());
    }
    Ok(merged(walk.batches.into_inner()))
}

fn merged(mut batches: Vec<Vec<Listed>>) -> Vec<Listed> {
    // That leaves little to do for the sort of all files.
    batches.sort_unstable_by(|a, b| a.first().map(|file| &file.path).cmp(&b.first().map(|file| &file.path)));
    let mut all = Vec::with_capacity(batches.iter().map(Vec::len).sum());
    all.extend(batches.into_iter().flatten());

    all.sort_by(|a, b| a.path.cmp(&b.path));
    all
}

impl Walk<'_> {
    fn run(&self, task: Task) -> io::Result<()> {
        let is_own_folder = task.folder.is_empty();
        match self.try_run(task) {
            // A container has removed the folder.
            Err(error) if error.kind() == ErrorKind::NotFound && !is_own_folder => Ok(()),
            outcome => outcome,
        }
    }

    fn try_run(&self, Task { folder, paths }: Task) -> io::Result<()> {
        let opened = self.volume.folder(&folder)?;
        let mut further_tasks = Vec::new();
        let mut paths = paths.map_or_else(|| paths_in(&opened, &folder), Ok)?;
        while paths.len() > TASK_FILES {
            let last = paths.split_off(paths.len() - TASK_FILES);
            further_tasks.push(Task { folder: folder.clone(), paths: Some(last) });
        }

        let name_start = joined(&folder, b"").len();
        let mut batch = Vec::new();
        for path in paths {
            let found = match fs::statat(&opened, &path[name_start..], AtFlags::SYMLINK_NOFOLLOW) {
                Err(Errno::NOENT) => continue,
                found => found?,
            };
            let Some(stat) = stat_of(&found) else { continue };
            if stat.kind == Kind::Folder {
                further_tasks.push(Task::for_all_in(path.clone()));
            }
            let file = Listed { path, stat, nested: Some(found.st_dev).filter(|it| *it != self.device) };
            batch.extend(Some(file).filter(self.is_wanted));
        }

        self.batches.lock().push(batch);
        self.further_tasks.lock().append(&mut further_tasks);
        Ok(())
    }
}

/// The paths of all that is directly in a folder, sorted. Nobody has read from `opened` yet.
fn paths_in(opened: &OwnedFd, folder: &[u8]) -> io::Result<Vec<Vec<u8>>> {
    let mut buffer = Vec::with_capacity(NAMES_BYTES);
    let mut entries = RawDir::new(opened, buffer.spare_capacity_mut());
    let mut paths = Vec::new();
    while let Some(entry) = entries.next() {
        let entry = match entry {
            Err(Errno::INTR) => continue,
            entry => entry.map_err(error_of)?,
        };
        let name = entry.file_name().to_bytes();
        if name != b"." && name != b".." {
            paths.push(joined(folder, name));
        }
    }
    paths.sort_unstable();
    // A folder that changes while it is read can show a name twice.
    paths.dedup();
    Ok(paths)
}
