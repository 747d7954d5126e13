//! The shell scripts of the test containers, and their behaviour for a fake engine.

use bytes::Bytes;

use super::super::{Container, EngineError, ExecResult, ExecSpec, NewContainer, Output, Program, Stream};

/// Runs until SIGTERM.
pub const STOPS_ON_TERM: &str = "trap 'echo bye; exit 0' TERM; echo up; while true; do sleep 0.1; done";
/// Runs until SIGKILL.
pub(super) const IGNORES_TERM: &str = "trap '' TERM; echo up; while true; do sleep 0.1; done";
/// Exits by itself.
pub(super) const EXIT_7: &str = "echo one; echo two; echo three; exit 7";
pub(super) const WRITES_BOTH: &str = "echo out; echo err >&2";
/// Run by [`command`] in a container.
pub(super) const COMMAND: &str = "echo $WHO in $PWD; echo err >&2; exit 3";
/// Copies its input to its output.
pub(super) const COPY_INPUT: &str = "cat";
pub(super) const MISSING_PROGRAM: &str = "/bin/there-is-no-such-program";
/// The behaviour of the test containers, for a fake engine.
pub fn programs(container: &NewContainer) -> Program {
    let output_of = |words: &str| vec![chunk(Stream::Stdout, words)];
    let runs = Program { output: output_of("up\n"), ..Program::default() };
    match container.spec.command.last().map_or("", String::as_str) {
        STOPS_ON_TERM => Program { on_term: Some(0), last_words: output_of("bye\n"), ..runs },
        IGNORES_TERM => Program { on_term: None, ..runs },
        EXIT_7 => Program { output: output_of("one\ntwo\nthree\n"), ends: Some(7), ..runs },
        WRITES_BOTH => {
            let output = vec![chunk(Stream::Stdout, "out\n"), chunk(Stream::Stderr, "err\n")];
            Program { output, ends: Some(0), ..runs }
        }
        other => panic!("{other:?} is not a script of the conformance tests"),
    }
}

/// The behaviour of the test commands, for a fake engine.
pub fn commands(_: &Container, command: &ExecSpec) -> Result<ExecResult, EngineError> {
    match command.command.last().map_or("", String::as_str) {
        COMMAND => {
            let who = command.env.iter().find_map(|var| var.strip_prefix("WHO=")).unwrap_or_default();
            let words = format!("{who} in {}\n", command.working_dir.as_deref().unwrap_or("/"));
            let output = vec![chunk(Stream::Stdout, &words), chunk(Stream::Stderr, "err\n")];
            Ok(ExecResult { output, code: 3, ..ExecResult::default() })
        }
        COPY_INPUT => Ok(ExecResult { copies: true, ..ExecResult::default() }),
        MISSING_PROGRAM => {
            Err(EngineError::Refused { detail: format!("{MISSING_PROGRAM}: no such file or directory") })
        }
        other => panic!("{other:?} is not a command of the conformance tests"),
    }
}

pub(super) fn chunk(stream: Stream, words: &str) -> Output {
    Output { stream, bytes: Bytes::from(words.to_owned()) }
}

/// A command with environment, user and working directory that writes to both streams and fails.
pub(super) fn command() -> ExecSpec {
    ExecSpec {
        command: ["/bin/sh", "-c", COMMAND].map(str::to_owned).to_vec(),
        env: vec!["WHO=out".to_owned()],
        user: Some("0".to_owned()),
        working_dir: Some("/bin".to_owned()),
        ..ExecSpec::default()
    }
}
