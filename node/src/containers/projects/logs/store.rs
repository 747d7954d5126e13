//! The files with the logs of containers that are gone, and with the copies from other hosts.

use std::collections::BTreeMap;
use std::io;

use longshore_storage::Disk;

use super::lines::{ContainerLog, LogFilter, newest_within};
use crate::core::stored::{Stored, file_of};

/// Each is named `PROJECT-SERVICE-CONTAINER.TIME`, with hashes of the names.
const FILES: Stored = Stored { dir: "logs", magic: b"longshore log 1\n", bytes_max: 2 << 20 };
const KEPT_S: u64 = 7 * 86_400;
const BYTES_MAX: u64 = 256 << 20;
/// What the smallest file takes on a disk.
const BLOCK_BYTES: u64 = 4_096;
/// Otherwise a frequent job would displace all others.
const OF_A_SERVICE_MAX: usize = 64;
/// Most containers in one answer.
const READ_MAX: usize = 1_024;

/// All its methods block.
pub(super) struct LogStore {
    /// By the name without its time: that time in seconds since 1970, and the size.
    files: BTreeMap<String, (u64, u64)>,
}

fn key_of<'a>(names: impl IntoIterator<Item = &'a String>) -> String {
    Vec::from_iter(names.into_iter().map(|name| file_of(name)[..16].to_owned())).join("-")
}

impl LogStore {
    pub(super) fn open(disk: &dyn Disk) -> Self {
        let (mut store, mut names) =
            (Self { files: BTreeMap::new() }, disk.list(FILES.dir).unwrap_or_default());
        names.sort();
        for name in names {
            let path = format!("{}/{name}", FILES.dir);
            match name.split_once('.').and_then(|(key, time)| Some((key, time.parse().ok()?))) {
                Some((key, unix_s)) => store.note(
                    disk,
                    key,
                    unix_s,
                    disk.open(&path, false).and_then(|it| it.len()).unwrap_or(0),
                ),
                None => drop(disk.remove(&path)),
            }
        }
        store
    }

    fn note(&mut self, disk: &dyn Disk, key: &str, unix_s: u64, bytes: u64) {
        if self.files.get(key).is_some_and(|(earlier, _)| *earlier != unix_s) {
            self.remove(disk, key);
        }
        self.files.insert(key.to_owned(), (unix_s, bytes.next_multiple_of(BLOCK_BYTES)));
    }

    fn remove(&mut self, disk: &dyn Disk, key: &str) {
        if let Some((unix_s, _)) = self.files.remove(key)
            && let Err(error) = disk.remove(&format!("{}/{key}.{unix_s}", FILES.dir))
        {
            tracing::debug!(%error, "cannot remove a saved log");
        }
    }

    fn load(&self, disk: &dyn Disk, key: &str) -> Option<ContainerLog> {
        FILES.load(disk, &format!("{key}.{}", self.files.get(key)?.0))
    }

    fn newest_first(&self, prefix: &str) -> Vec<String> {
        let mut found = Vec::from_iter(
            self.files.range(prefix.to_owned()..).take_while(|(key, _)| key.starts_with(prefix)),
        );
        found.sort_by_key(|(_, (unix_s, _))| std::cmp::Reverse(*unix_s));
        found.into_iter().map(|(key, _)| key.clone()).collect()
    }

    /// Adds lines to those of their container, of which the last `bytes_max` stay.
    pub(super) fn add(
        &mut self,
        disk: &dyn Disk,
        mut log: ContainerLog,
        bytes_max: usize,
        unix_s: u64,
    ) -> io::Result<()> {
        let key = key_of([&log.project, &log.service, &log.id]);
        let new =
            std::mem::replace(&mut log.lines, self.load(disk, &key).map(|it| it.lines).unwrap_or_default());
        log.merge(new);
        newest_within(std::slice::from_mut(&mut log), bytes_max);
        // A sync for each container would compete with the log of Raft.
        let bytes = FILES.save_as(disk, &format!("{key}.{unix_s}"), &log, false)?;
        self.note(disk, &key, unix_s, bytes);
        for old in self.newest_first(&key_of([&log.project, &log.service])).iter().skip(OF_A_SERVICE_MAX) {
            self.remove(disk, old);
        }
        Ok(())
    }

    /// Removes what is too old, and then the oldest until the rest fits.
    pub(super) fn expire(&mut self, disk: &dyn Disk, unix_s: u64) {
        let (is_old, mut sum) = (|written: u64| written + KEPT_S < unix_s, 0);
        let is_full = self.files.values().map(|(_, bytes)| bytes).sum::<u64>() > BYTES_MAX;
        if !is_full && !self.files.values().any(|(written, _)| is_old(*written)) {
            return;
        }
        for key in self.newest_first("") {
            let (written, bytes) = self.files[&key];
            sum += bytes;
            if sum > BYTES_MAX || is_old(written) {
                self.remove(disk, &key);
            }
        }
    }

    pub(super) fn read(&self, disk: &dyn Disk, filter: &LogFilter, bytes_max: usize) -> Vec<ContainerLog> {
        let (keys, mut all) =
            (self.newest_first(&key_of([&filter.project].into_iter().chain(&filter.service))), Vec::new());
        for some in keys[..keys.len().min(READ_MAX)].chunks(8) {
            for mut log in
                some.iter().filter_map(|key| self.load(disk, key)).filter(|it| it.project == filter.project)
            {
                log.narrow(filter);
                all.push(log);
            }
            newest_within(&mut all, bytes_max);
        }
        all
    }
}
