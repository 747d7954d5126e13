//! How tests share the machine. A lock lets a test that measures time run alone.
//!
//! Other tests share the lock. It is a file lock, so it works between test processes, and it
//! belongs to the open file, so it also works between threads.

use std::fs::{File, OpenOptions};

use rustix::process::getuid;

/// The lock. A test holds it until it ends.
#[derive(Debug)]
#[must_use = "dropping this releases the machine"]
pub struct Machine(#[expect(dead_code, reason = "held for its lock")] File);

/// Waits until no test has the machine to itself, and lets other tests share it.
pub fn lock_shared() -> Machine {
    let file = open();
    file.lock_shared().expect("the lock file can be locked");
    Machine(file)
}

/// Waits until no other test runs, and keeps others from starting.
pub fn lock_exclusive() -> Machine {
    let file = open();
    file.lock().expect("the lock file can be locked");
    Machine(file)
}

fn open() -> File {
    // All test processes of a user share it, whatever their `TMPDIR`.
    let path = format!("/tmp/longshore-tests-{}.lock", getuid().as_raw());
    OpenOptions::new()
        .create(true)
        .truncate(false)
        .write(true)
        .open(&path)
        .unwrap_or_else(|error| panic!("cannot open {path}: {error}"))
}
