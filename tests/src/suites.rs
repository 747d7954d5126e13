//! Runs the suites of checks that are written in Python.

use std::process::Command;
use std::time::Duration;

use crate::cli::{CommandOutput, Running, clean_environment};
use crate::{binary, machine, tools};

/// It only ends a suite that hangs. Each wait within a suite has its own limit.
const SUITE_TIMEOUT: Duration = Duration::from_mins(25);
/// The folder in which `scripts/docker-hosts` keeps its images, so that they are made once.
const IMAGES: &str = "LONGSHORE_TEST_IMAGES";

/// Runs `tests/FOLDER/main.py` with the binary under test. All its checks must pass.
pub fn run_suite(folder: &str, arguments: &[&str]) {
    let (_machine, mut python) = (machine::lock_shared(), Command::new("/usr/bin/python3"));
    clean_environment(&mut python);
    for name in [tools::COMPOSE, tools::WEED, tools::VALKEY, tools::FRAMEWORKS, IMAGES] {
        python.envs(std::env::var_os(name).map(|path| (name, path)));
    }
    python.arg("-B").arg(binary::workspace().join("tests").join(folder).join("main.py"));
    python.arg(binary::longshore()).args(arguments);
    let ended = Running::start(python).wait(SUITE_TIMEOUT);

    // The cause comes first, since a CI service may keep only the start of a long message.
    let CommandOutput { command, code, stdout, stderr, .. } = ended;
    assert!(code == 0, "exit code {code}\n--- stderr\n{stderr}--- stdout\n{stdout}---\n$ {command}");
}
