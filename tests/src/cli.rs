//! Runs `longshore` commands and checks what they print, as a script would.

use std::ffi::OsString;
use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use crate::binary;
use crate::wait::{Stopwatch, pause};

/// Time limit of a command. A command that takes longer is killed, and the test fails.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(60);

/// Exit code and output of a finished command.
#[derive(Debug, Clone)]
pub struct CommandOutput {
    pub command: String,
    /// The exit code, or 128 + n if signal n ended the command.
    pub code: i32,
    pub stdout: String,
    pub stderr: String,
    pub took: Duration,
}

impl CommandOutput {
    /// Asserts success and returns the standard output.
    #[track_caller]
    pub fn ok(&self) -> &str {
        assert_eq!(self.code, 0, "{self}");
        &self.stdout
    }

    /// Asserts a failure: the exit code, an `error:` line with each part of `error`, and a `hint:`
    /// line with each part of `hint`. Ignores case. If `hint` is empty, the hint is not checked.
    #[track_caller]
    pub fn fails(&self, code: i32, error: &[&str], hint: &[&str]) -> &Self {
        assert_eq!(self.code, code, "exit code\n{self}");
        let (printed_error, printed_hint) = split_error(&self.stderr);
        let printed_error = printed_error.unwrap_or_else(|| panic!("no line starts with `error:`\n{self}"));
        for part in error {
            assert!(contains(&printed_error, part), "{part:?} is not in the error\n{self}");
        }
        if !hint.is_empty() {
            let printed_hint = printed_hint.unwrap_or_else(|| panic!("no line starts with `hint:`\n{self}"));
            for part in hint {
                assert!(contains(&printed_hint, part), "{part:?} is not in the hint\n{self}");
            }
        }
        assert!(!self.stderr.contains("panicked at"), "the command panicked\n{self}");
        self
    }
}

impl std::fmt::Display for CommandOutput {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        writeln!(f, "$ {}\nexit code {} after {:.2} s", self.command, self.code, self.took.as_secs_f64())?;
        writeln!(f, "--- stdout\n{}--- stderr\n{}---", self.stdout, self.stderr)
    }
}

/// The text after `error:` and the text after `hint:`, each with its continuation lines. Skips log
/// lines before them.
fn split_error(stderr: &str) -> (Option<String>, Option<String>) {
    let (mut error, mut hint): (Option<String>, Option<String>) = (None, None);
    for line in stderr.lines() {
        if let Some(rest) = line.strip_prefix("error:") {
            (error, hint) = (Some(rest.to_owned()), None);
        } else if let Some(rest) = line.strip_prefix("hint:") {
            hint = Some(rest.to_owned());
        } else if let Some(text) = hint.as_mut().or(error.as_mut()) {
            text.push('\n');
            text.push_str(line);
        }
    }
    (error, hint)
}

fn contains(text: &str, part: &str) -> bool {
    text.to_lowercase().contains(&part.to_lowercase())
}

/// Builds a `longshore` command.
#[derive(Debug)]
pub struct Cli {
    args: Vec<OsString>,
    env: Vec<(String, OsString)>,
    wrapper: Vec<OsString>,
    timeout: Duration,
}

impl Cli {
    pub fn new<I, S>(args: I) -> Self
    where
        I: IntoIterator<Item = S>,
        S: Into<OsString>,
    {
        Self {
            args: args.into_iter().map(Into::into).collect(),
            env: Vec::new(),
            wrapper: Vec::new(),
            timeout: DEFAULT_TIMEOUT,
        }
    }

    pub fn arg(mut self, arg: impl Into<OsString>) -> Self {
        self.args.push(arg.into());
        self
    }

    pub fn env(mut self, name: &str, value: impl Into<OsString>) -> Self {
        self.env.push((name.to_owned(), value.into()));
        self
    }

    /// As [`crate::PeerSpec::wrapper`].
    pub fn wrapped(self, wrapper: Vec<OsString>) -> Self {
        Self { wrapper, ..self }
    }

    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = timeout;
        self
    }

    /// The command, without the caller's `LONGSHORE_*` and `DOCKER_*` variables.
    pub fn command(&self) -> Command {
        let words = [&self.wrapper[..], &[binary::longshore().into()], &self.args].concat();
        let mut command = Command::new(&words[0]);
        command.args(&words[1..]).stdin(Stdio::null());
        clean_environment(&mut command);
        command.envs(self.env.iter().map(|(name, value)| (name, value)));
        command
    }

    /// Runs the command and waits until it has ended.
    ///
    /// # Panics
    /// If the command does not end in time. It is killed.
    #[track_caller]
    pub fn run(&self) -> CommandOutput {
        self.start().wait(self.timeout)
    }

    /// Starts the command and returns at once.
    pub fn start(&self) -> Running {
        Running::start(self.command())
    }
}

/// Removes the variables that configure `longshore` from the environment.
pub fn clean_environment(command: &mut Command) {
    for (name, _) in std::env::vars_os() {
        let name_text = name.to_string_lossy();
        if name_text.starts_with("LONGSHORE_") || name_text.starts_with("DOCKER_") {
            command.env_remove(&name);
        }
    }
    command.env("RUST_BACKTRACE", "1");
    // Tests take their own backups, and count them.
    command.env("LONGSHORE_DEFAULT_BACKUPS", "off");
}

fn create(path: &Path) -> File {
    File::create(path).unwrap_or_else(|error| panic!("cannot create {}: {error}", path.display()))
}

/// A running command. Killed when dropped.
#[derive(Debug)]
pub struct Running {
    child: Option<Child>,
    text: String,
    stdout: PathBuf,
    stderr: PathBuf,
    watch: Stopwatch,
    _dir: tempfile::TempDir,
}

impl Running {
    /// Starts a command, whose output is kept in files.
    ///
    /// # Panics
    /// If the program cannot be started.
    pub fn start(mut command: Command) -> Self {
        let dir = tempfile::tempdir().expect("a temporary folder");
        let (stdout, stderr) = (dir.path().join("stdout"), dir.path().join("stderr"));
        command.stdout(create(&stdout)).stderr(create(&stderr));
        let text = format!("{command:?}");
        let child = command.spawn().unwrap_or_else(|error| panic!("cannot start {text}: {error}"));
        Self { child: Some(child), text, stdout, stderr, watch: Stopwatch::start(), _dir: dir }
    }

    pub fn pid(&self) -> u32 {
        self.child.as_ref().expect("a running command has a process").id()
    }

    pub fn stdout(&self) -> String {
        read(&self.stdout)
    }

    pub fn stderr(&self) -> String {
        read(&self.stderr)
    }

    /// Sends the command a signal.
    pub fn signal(&self, signal: rustix::process::Signal) {
        let pid = rustix::process::Pid::from_raw(self.pid() as i32).expect("a process id is not 0");
        rustix::process::kill_process(pid, signal).expect("the process is running");
    }

    /// Waits until the command has ended.
    ///
    /// # Panics
    /// If the command does not end in time. It is killed.
    #[track_caller]
    pub fn wait(mut self, timeout: Duration) -> CommandOutput {
        let mut child = self.child.take().expect("a running command has a process");
        let status = loop {
            match child.try_wait().expect("a child can be waited for") {
                Some(status) => break status,
                None if self.watch.elapsed() > timeout => {
                    let _ = child.kill();
                    let _ = child.wait();
                    panic!(
                        "$ {}\nis still running after {timeout:?}\n--- stdout\n{}--- stderr\n{}---",
                        self.text,
                        self.stdout(),
                        self.stderr()
                    );
                }
                None => pause(Duration::from_millis(10)),
            }
        };
        CommandOutput {
            command: self.text.clone(),
            code: exit_code(status),
            stdout: self.stdout(),
            stderr: self.stderr(),
            took: self.watch.elapsed(),
        }
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        if let Some(mut child) = self.child.take() {
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}

/// The exit code as a shell reports it: 128 + n if signal n ended the process.
pub fn exit_code(status: std::process::ExitStatus) -> i32 {
    use std::os::unix::process::ExitStatusExt;
    status.code().unwrap_or_else(|| 128 + status.signal().unwrap_or(0))
}

fn read(path: &Path) -> String {
    let mut bytes = Vec::new();
    if let Ok(mut file) = File::open(path) {
        file.read_to_end(&mut bytes)
            .unwrap_or_else(|error| panic!("cannot read {}: {error}", path.display()));
    }
    String::from_utf8_lossy(&bytes).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ended(code: i32, stderr: &str) -> CommandOutput {
        let stderr = stderr.to_owned();
        CommandOutput { command: "x".to_owned(), code, stdout: String::new(), stderr, took: Duration::ZERO }
    }

    #[test]
    fn error_and_hint_are_found_after_log_lines() {
        ended(3, "INFO starting\nerror: the token\n  has expired\nhint: make a New one\n").fails(
            3,
            &["TOKEN", "expired"],
            &["new one"],
        );
    }

    #[test]
    #[should_panic(expected = "no line starts with `hint:`")]
    fn a_missing_hint_fails_the_assertion() {
        ended(1, "error: no\n").fails(1, &["no"], &["do this"]);
    }

    #[test]
    #[should_panic(expected = "exit code")]
    fn another_exit_code_fails_the_assertion() {
        ended(1, "error: no\n").fails(2, &["no"], &[]);
    }
}
