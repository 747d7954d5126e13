//! A fake `longshore-sim` for tests of code that starts it: a shell script that behaves as
//! configured for each seed.

use std::path::{Path, PathBuf};

use super::child::Report;
use crate::plan::expand::{Options, expand};
use crate::result::RunResult;

/// Runs the script of the seed (`--seed`), or else the script `default`, with the same arguments.
const SCRIPT: &str = r#"#!/bin/sh
here="$(dirname "$0")"
echo "$@" >>"$here/calls"
seed=default
previous=
for argument in "$@"; do
    [ "$previous" = --seed ] && seed="$argument"
    previous="$argument"
done
[ -f "$here/$seed.sh" ] || seed=default
. "$here/$seed.sh"
"#;

pub(crate) struct FakeProgram(tempfile::TempDir);

impl FakeProgram {
    pub(crate) fn new() -> Self {
        let fake = Self(tempfile::tempdir().unwrap());
        write_program(&fake.path(), SCRIPT);
        fake
    }

    pub(crate) fn path(&self) -> PathBuf {
        self.0.path().join("longshore-sim")
    }

    pub(crate) fn dir(&self) -> &Path {
        self.0.path()
    }

    /// Sets the script of a seed, or of all others (`default`).
    pub(crate) fn script(&self, seed: &str, script: &str) {
        std::fs::write(self.dir().join(format!("{seed}.sh")), script).unwrap();
    }

    /// Lets a seed always report this result.
    pub(crate) fn reports(&self, seed: &str, change: impl FnOnce(&mut RunResult)) {
        let file = self.result(seed, change);
        self.script(seed, &format!("cat '{}'", file.display()));
    }

    /// The same only with a mutant. Without one, the seed does what all others do.
    pub(crate) fn reports_with_a_mutant(&self, seed: &str, change: impl FnOnce(&mut RunResult)) {
        let file = self.result(seed, change).display().to_string();
        self.script(
            seed,
            &format!(r#"case "$*" in *--mutant*) cat '{file}';; *) . "$here/default.sh";; esac"#),
        );
    }

    /// Writes a report to a file for use in scripts.
    pub(crate) fn result(&self, name: &str, change: impl FnOnce(&mut RunResult)) -> PathBuf {
        let mut result = RunResult::empty(expand(name.parse().unwrap_or(0), &Options::default()));
        result.trace.hash = format!("hash-{name}");
        (result.virtual_ms, result.cpu_ms) = (100_000, 500);
        change(&mut result);
        let verdict = result.verdict();
        let report = Report { verdict, capsule: None, reproduce: String::new(), result };
        let file = self.dir().join(format!("{name}.json"));
        std::fs::write(&file, serde_json::to_vec(&report).unwrap()).unwrap();
        file
    }

    /// The arguments of all starts so far.
    pub(crate) fn calls(&self) -> Vec<String> {
        let calls = std::fs::read_to_string(self.dir().join("calls")).unwrap_or_default();
        calls.lines().map(str::to_owned).collect()
    }
}

/// Writes an executable file through another process. If this process opened it for writing, a
/// thread that forks at that moment would keep it open, and it could not be executed.
fn write_program(path: &Path, text: &str) {
    let mut child = std::process::Command::new("sh")
        .args(["-c", "cat >\"$1\" && chmod +x \"$1\"", "sh"])
        .arg(path)
        .stdin(std::process::Stdio::piped())
        .spawn()
        .unwrap();
    std::io::Write::write_all(&mut child.stdin.take().unwrap(), text.as_bytes()).unwrap();
    assert!(child.wait().unwrap().success());
}

pub(crate) fn block_on<F: Future>(future: F) -> F::Output {
    tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(future)
}
