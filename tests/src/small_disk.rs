//! A file system that is soon full.

use std::path::{Path, PathBuf};
use std::process::Command;

/// A small tmpfs. Dropping the value unmounts it.
#[derive(Debug)]
pub struct SmallDisk(pub PathBuf);

impl SmallDisk {
    /// `size`: an option of tmpfs, such as `size=8m`. Needs root.
    pub fn mount(at: &Path, size: &str) -> Self {
        std::fs::create_dir_all(at).expect("a folder");
        let mount = Command::new("mount").args(["-t", "tmpfs", "-o", size, "tmpfs"]).arg(at).status();
        assert!(mount.expect("mount runs").success(), "a small file system at {}", at.display());
        Self(at.to_owned())
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        // Unmounts lazily, because a process left by a failed test may still use it.
        let _ = Command::new("umount").arg("--lazy").arg(&self.0).status();
    }
}
