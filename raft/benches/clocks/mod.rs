//! Real time and processor time, for the benchmarks.

use std::time::{Duration, Instant};

#[expect(clippy::disallowed_methods, reason = "this measures real time")]
pub(crate) fn now() -> Instant {
    Instant::now()
}

/// CPU time of all threads of this process.
pub(crate) fn cpu_time() -> Duration {
    let of_thread = |task: std::fs::DirEntry| -> Option<u64> {
        let text = std::fs::read_to_string(task.path().join("schedstat")).ok()?;
        text.split(' ').next()?.parse().ok()
    };
    let tasks = std::fs::read_dir("/proc/self/task").expect("/proc is readable");
    Duration::from_nanos(tasks.flatten().filter_map(of_thread).sum())
}
