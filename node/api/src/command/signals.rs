//! The signals that stop a process.

use tokio::signal::unix::{Signal, SignalKind, signal};

/// Resolves to the name of the signal when the process is asked to stop: SIGTERM, SIGINT (Ctrl-C)
/// or SIGHUP (the terminal was closed). From the first poll on, none of them ends the process by
/// itself. SIGHUP is not handled if the process was started with it ignored, as by `nohup`.
///
/// # Errors
/// If a signal handler cannot be installed.
pub async fn stop_requested() -> std::io::Result<&'static str> {
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut hang_up = if is_hang_up_ignored() { None } else { Some(signal(SignalKind::hangup())?) };
    Ok(tokio::select! {
        biased;
        () = wait(&mut terminate) => "SIGTERM",
        () = wait(&mut interrupt) => "SIGINT",
        () = wait_if(&mut hang_up) => "SIGHUP",
    })
}

async fn wait_if(signal: &mut Option<Signal>) {
    match signal {
        Some(signal) => wait(signal).await,
        None => std::future::pending().await,
    }
}

/// Whether the kernel ignores SIGHUP for this process; `false` if that cannot be read. Must be
/// called before a handler is installed.
fn is_hang_up_ignored() -> bool {
    std::fs::read_to_string("/proc/self/status").is_ok_and(|status| ignores_hang_up(&status))
}

/// From the mask of ignored signals (proc(5)): SIGHUP is the first.
fn ignores_hang_up(status: &str) -> bool {
    let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    mask.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok()).is_some_and(|mask| mask & 1 == 1)
}

/// Waits for the next delivery of a signal.
pub async fn wait(signal: &mut Signal) {
    if signal.recv().await.is_none() {
        // The stream of signals does not end while the runtime lives.
        std::future::pending().await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ignored_sighup_is_read_from_the_signal_mask() {
        let status =
            |mask: &str| format!("Name:\tx\nSigBlk:\t0000000000000001\nSigIgn:\t{mask}\nSigCgt:\t1\n");
        assert!(ignores_hang_up(&status("0000000000001001")));
        assert!(!ignores_hang_up(&status("0000000000001000")));
        assert!(!ignores_hang_up("SigIgn:\tnothing\n") && !ignores_hang_up(""));
    }
}
