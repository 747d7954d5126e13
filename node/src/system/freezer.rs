//! Freezes the control group of a container, with cgroup v1 or v2.
//!
//! `docker pause` does the same, but needs a dockerd that answers to undo it. It also marks a
//! container with a health check as unhealthy, for which the fleet would restart it.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::{fs, io};

use serde::{Deserialize, Serialize};

const MOUNT: &str = "/sys/fs/cgroup";

/// The control group of one container.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Freezer {
    folder: PathBuf,
    is_v1: bool,
}

impl Freezer {
    /// `pid`: a process of the container.
    pub(super) fn of(container: &str, pid: u32) -> io::Result<Self> {
        let groups = fs::read_to_string(format!("/proc/{pid}/cgroup"))?;
        let not_found = || io::Error::other(format!("process {pid} is in no control group of its container"));
        Self::parse(container, &groups).ok_or_else(not_found)
    }

    /// Only a group with the container's id in its name: the process id may have been reused, and
    /// the process may be in a group below that of its container.
    fn parse(container: &str, groups: &str) -> Option<Self> {
        let path_of = |wanted: &str| {
            let mut lines = groups.lines().filter_map(|line| line.split_once(':')?.1.split_once(':'));
            lines
                .find(|(controllers, _)| controllers.split(',').any(|one| one == wanted))
                .map(|(_, path)| path)
        };
        let (is_v1, path) = path_of("freezer").map_or((false, path_of("")), |path| (true, Some(path)));
        let has_id =
            |group: &&Path| group.file_name().is_some_and(|name| name.to_string_lossy().contains(container));
        let group = Path::new(path?).ancestors().filter(has_id).last().filter(|_| container.len() == 64)?;
        let mount = Path::new(MOUNT).join(if is_v1 { "freezer" } else { "" });
        Some(Self { folder: mount.join(group.strip_prefix("/").ok()?), is_v1 })
    }

    fn read(&self, file: &str) -> io::Result<String> {
        fs::read_to_string(self.folder.join(file))
    }

    /// Whether it was told to freeze.
    pub(super) fn is_set(&self) -> io::Result<bool> {
        Ok(self.read(if self.is_v1 { "freezer.self_freezing" } else { "cgroup.freeze" })?.trim() == "1")
    }

    /// Whether all its processes have stopped.
    pub(super) fn is_frozen(&self) -> io::Result<bool> {
        let (file, line) =
            if self.is_v1 { ("freezer.state", "FROZEN") } else { ("cgroup.events", "frozen 1") };
        Ok(self.read(file)?.lines().any(|found| found == line))
    }

    pub(super) fn set(&self, freezes: bool) -> io::Result<()> {
        match self.is_v1 {
            true => fs::write(self.folder.join("freezer.state"), if freezes { "FROZEN" } else { "THAWED" }),
            false => fs::write(self.folder.join("cgroup.freeze"), if freezes { "1" } else { "0" }),
        }
    }

    /// Inodes of the files that its processes have mapped shared and writable.
    pub(super) fn mapped(&self) -> io::Result<BTreeSet<u64>> {
        let (mut inodes, mut folders) = (BTreeSet::new(), vec![self.folder.clone()]);
        while let Some(folder) = folders.pop() {
            folders.extend(
                fs::read_dir(&folder)?.flatten().map(|entry| entry.path()).filter(|path| path.is_dir()),
            );
            for pid in fs::read_to_string(folder.join("cgroup.procs"))?.lines() {
                match fs::read(format!("/proc/{pid}/maps")) {
                    Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                    maps => inodes.extend(String::from_utf8_lossy(&maps?).lines().filter_map(mapped_inode)),
                }
            }
        }
        Ok(inodes)
    }
}

/// A line of `/proc/PID/maps`: addresses, access, offset, device, inode, path.
fn mapped_inode(line: &str) -> Option<u64> {
    let mut fields = line.split_ascii_whitespace();
    fields.nth(1).filter(|access| access.contains('w') && access.contains('s'))?;
    fields.nth(2)?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_group_of_the_container_is_frozen() {
        let id = "ab".repeat(32);
        let folder = |groups: String| Freezer::parse(&id, &groups).map(|group| (group.folder, group.is_v1));
        let v1 = folder(format!("7:cpu,cpuacct:/x\n6:freezer:/docker/{id}\n0::/\n"));
        assert_eq!(v1, Some((format!("/sys/fs/cgroup/freezer/docker/{id}").into(), true)));
        let v2 = folder(format!("0::/system.slice/docker-{id}.scope/init.scope/{id}\n"));
        assert_eq!(v2, Some((format!("/sys/fs/cgroup/system.slice/docker-{id}.scope").into(), false)));
        assert_eq!(folder("0::/system.slice/ssh.service\n".to_owned()), None);
        assert_eq!(Freezer::parse("", "0::/system.slice/ssh.service\n"), None);
    }

    #[test]
    fn only_shared_writable_mappings_count() {
        let line =
            |access: &str| mapped_inode(&format!("7f00-7f10 {access} 00000000 fe:00 4711    /d/data.mdb"));
        assert_eq!(["rw-s", "rw-p", "r--s"].map(line), [Some(4711), None, None]);
    }
}
