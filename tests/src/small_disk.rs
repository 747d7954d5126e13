//! A file system that is soon full.

use std::path::{Path, PathBuf};
use std::process::Command;

/// A small tmpfs, and the process in whose mount namespace it is. Dropping the value unmounts it.
#[derive(Debug)]
pub struct SmallDisk(pub PathBuf, u32);

impl SmallDisk {
    /// `size`: an option of tmpfs, such as `size=8m`. Needs root.
    pub fn mount(at: &Path, size: &str) -> Self {
        Self::mount_for(std::process::id(), at, size)
    }

    /// The same for a process that has mounts of its own.
    pub fn mount_for(process: u32, at: &Path, size: &str) -> Self {
        std::fs::create_dir_all(at).expect("a folder");
        let disk = Self(at.to_owned(), process);
        let mount = disk.command("mount").args(["-t", "tmpfs", "-o", size, "tmpfs"]).arg(at).status();
        assert!(mount.expect("mount runs").success(), "a small file system at {}", at.display());
        disk
    }

    fn command(&self, program: &str) -> Command {
        let mut command = Command::new("nsenter");
        command.arg(format!("--mount=/proc/{}/ns/mnt", self.1)).arg(program);
        command
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        // Unmounts lazily, because a process left by a failed test may still use it.
        let _ = self.command("umount").arg("--lazy").arg(&self.0).status();
    }
}
