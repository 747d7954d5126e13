//! How tests share the machine. A lock lets a test that measures time run alone.
//!
//! Other tests share the lock. It is a file lock, so it works between test processes, and it
//! belongs to the open file, so it also works between threads.

use std::fs::{File, OpenOptions};

use rustix::process::{getpgid, getppid, getuid, setpgid, setsid};

/// The lock. A test holds it until it ends.
#[derive(Debug)]
#[must_use = "dropping this releases the machine"]
pub struct Machine(#[expect(dead_code, reason = "held for its lock")] File);

/// Waits until no test has the machine to itself, and lets other tests share it.
pub fn lock_shared() -> Machine {
    start_session();
    let file = open();
    file.lock_shared().expect("the lock file can be locked");
    Machine(file)
}

/// Waits until no other test runs, and keeps others from starting.
pub fn lock_exclusive() -> Machine {
    start_session();
    let file = open();
    file.lock().expect("the lock file can be locked");
    Machine(file)
}

/// Gives a test of cargo-nextest a session of its own. Linux shares the processors between sessions
/// first, so otherwise the commands of all tests together would get as much as one engine.
fn start_session() {
    if std::env::var_os("NEXTEST").is_none() {
        return;
    }
    // The leader of a process group cannot start a session, so the test first leaves its group. The
    // new group has the same id, and gets the runner's signals.
    let has_left = getpgid(getppid()).and_then(|group| setpgid(None, Some(group))).is_ok();
    if has_left && setsid().is_err() {
        setpgid(None, None).expect("the test can return to its process group");
    }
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
