//! Records the tests that cannot run on this machine, so that none passes in silence.
//!
//! The unit tests of lower crates include this file by its path, so it uses only `std`.

use std::fs::OpenOptions;
use std::io::Write;

/// The tools that may be missing, comma-separated. `scripts/test all` always sets this variable.
pub(crate) const WITHOUT: &str = "LONGSHORE_TEST_WITHOUT";
/// A file that gets a line `TOOL<tab>TEST` for each skip.
const SKIPS: &str = "LONGSHORE_TEST_SKIPS";

/// Records that the calling test leaves out what needs `tool`.
///
/// # Panics
/// If `LONGSHORE_TEST_WITHOUT` is set and does not list the tool.
#[track_caller]
pub(crate) fn skip(tool: &str, reason: &str) {
    if std::env::var(WITHOUT).is_ok_and(|without| !without.split(',').any(|name| name.trim() == tool)) {
        fail(tool, reason);
    }
    eprintln!("skipped: {reason}");
    let Some(path) = std::env::var_os(SKIPS) else { return };
    // The test runner names the thread after the test.
    let line = format!("{tool}\t{}\n", std::thread::current().name().unwrap_or("unknown"));
    let mut file = OpenOptions::new().create(true).append(true).open(path).expect("the list of skips opens");
    // One write, because other tests append at the same time.
    file.write_all(line.as_bytes()).expect("the list of skips can be written");
}

/// Fails the calling test for lack of `tool`.
#[track_caller]
pub(crate) fn fail(tool: &str, reason: &str) -> ! {
    panic!("{reason}; run `scripts/test all` to install it, or set {WITHOUT}={tool} to skip such tests");
}
