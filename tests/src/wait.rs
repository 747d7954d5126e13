//! Waits for conditions, and measures time.

use std::time::{Duration, Instant};

/// Shortest and longest pause between two checks of a condition.
const PAUSE_MIN: Duration = Duration::from_millis(20);
const PAUSE_MAX: Duration = Duration::from_millis(250);
/// A check that starts a process must leave the processors to what it waits for.
const PAUSE_PER_CHECK: u32 = 8;

/// Measures the time since [`Stopwatch::start`].
#[derive(Debug, Clone, Copy)]
pub struct Stopwatch(Instant);

impl Stopwatch {
    pub fn start() -> Self {
        Self(Instant::now())
    }
    pub fn elapsed(&self) -> Duration {
        self.0.elapsed()
    }
}

/// Waits until `condition` holds. Panics with `what` if it does not within `timeout`.
#[track_caller]
pub fn eventually(what: &str, timeout: Duration, mut condition: impl FnMut() -> bool) {
    eventually_value(what, timeout, || if condition() { Ok(()) } else { Err("not yet".to_owned()) });
}

/// Waits until `check` returns `Ok`. After `timeout` it panics with `what` and the last error. It
/// always checks once more after the timeout, so that a test does not fail because its own thread
/// was delayed.
#[track_caller]
pub fn eventually_value<T>(what: &str, timeout: Duration, mut check: impl FnMut() -> Result<T, String>) -> T {
    let watch = Stopwatch::start();
    loop {
        let (last_check, checking) = (watch.elapsed() >= timeout, Stopwatch::start());
        match check() {
            Ok(value) => return value,
            Err(reason) if last_check => {
                panic!(
                    "timed out after {:.1} s waiting for {what}; last seen: {reason}",
                    watch.elapsed().as_secs_f64()
                )
            }
            Err(_) if crate::measuring::is_benchmark() => pause(PAUSE_MIN),
            Err(_) => pause((checking.elapsed() * PAUSE_PER_CHECK).clamp(PAUSE_MIN, PAUSE_MAX)),
        }
    }
}

/// Sleeps, to pace a load or a measurement. To wait for a condition, use [`eventually`].
pub fn pause(duration: Duration) {
    std::thread::sleep(duration);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn checks_until_there_is_a_value() {
        let mut checks = 0;
        let value = eventually_value("three checks", Duration::from_secs(5), || {
            checks += 1;
            if checks == 3 { Ok(checks) } else { Err(format!("check {checks}")) }
        });
        assert_eq!(value, 3);
    }

    #[test]
    #[should_panic(expected = "waiting for pigs to fly; last seen: no pig")]
    fn a_timeout_names_the_condition_and_the_last_error() {
        eventually_value("pigs to fly", Duration::from_millis(30), || Err::<(), _>("no pig".to_owned()));
    }
}
