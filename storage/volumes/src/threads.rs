//! Shares many small calls to a file system between threads.

use std::thread;

use parking_lot::Mutex;

/// Most files of one task. Threads can share a large folder, but seldom wait for its lock.
pub(crate) const TASK_FILES: usize = 1_024;
/// With fewer tasks, a further thread costs more than it saves.
const TASKS_PER_THREAD: usize = 4;

/// Runs tasks in any order, on the caller's thread and up to `threads_max - 1` others. No task
/// begins after an error.
pub(crate) fn run_all<T: Send, E: Send>(
    mut tasks: Vec<T>,
    threads_max: usize,
    run: impl Fn(T) -> Result<(), E> + Sync,
) -> Result<(), E> {
    let threads = threads_max.min(tasks.len() / TASKS_PER_THREAD);
    tasks.reverse();
    let tasks = Mutex::new(tasks);
    let work = || {
        let outcome = std::iter::from_fn(|| tasks.lock().pop()).try_for_each(&run);
        outcome.inspect_err(|_| tasks.lock().clear())
    };

    thread::scope(|scope| {
        // If a thread cannot be started, the others do its part.
        let start = |_| thread::Builder::new().spawn_scoped(scope, work).ok();
        let helpers = Vec::from_iter((1..threads).filter_map(start));
        work()?;
        helpers
            .into_iter()
            .try_for_each(|helper| helper.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_task_runs_once_and_the_error_of_any_thread_is_returned() {
        let done = Mutex::new(Vec::new());
        let note = |task| {
            done.lock().push(task);
            Ok::<(), ()>(())
        };
        run_all(Vec::from_iter(0..100), 4, note).unwrap();
        done.lock().sort_unstable();
        assert_eq!(*done.lock(), Vec::from_iter(0..100));

        for failing in 0..100 {
            let run = |task| if task == failing { Err(task) } else { Ok(()) };
            assert_eq!(run_all(Vec::from_iter(0..100), 4, run), Err(failing));
        }
    }
}
