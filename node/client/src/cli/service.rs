//! `--service` of `longshore init` and `join`: creates the node, then lets systemd run it.
//!
//! The first start is a child process in the foreground, because it can fail for reasons that a
//! person has to read: an expired token, a name that is taken. The service continues with the same
//! data folder.

use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Child, Command, Stdio};

use rustix::process::{Pid, Signal, kill_process};

use super::error::{CliError, Exit};
use super::terminal::Terminal;
use longshore_api::client::Target;
use longshore_api::command::READY_LINE;
use longshore_api::config::{SYSTEM_DATA_DIR, Settings};

/// The unit of the Debian package.
pub(super) const UNIT: &str = "longshore.service";
/// Exists while systemd runs (sd_booted(3)).
pub(super) const SYSTEMD: &str = "/run/systemd/system";
const FLAG: &str = "--service";

/// Repeats this process's command line without `--service` until the node is ready, then starts
/// the service.
pub(super) fn start(settings: &Settings, terminal: &mut Terminal) -> Result<(), CliError> {
    check(&settings.data_dir_value()?)?;
    let program = std::env::current_exe()
        .map_err(|error| failed(format!("cannot find the path of this program: {error}")))?;
    let arguments = std::env::args_os().skip(1).filter(|argument| argument != FLAG);
    let child = Command::new(program).args(arguments).stdout(Stdio::piped()).spawn();
    let mut child = child.map_err(|error| failed(format!("cannot start the node: {error}")))?;
    let is_ready = forward_until_ready(&mut child, terminal)?;
    if is_ready {
        stop(&child);
    }
    let status = child.wait().map_err(|error| failed(format!("cannot wait for the node: {error}")))?;
    if !is_ready || !status.success() {
        // The node has printed why.
        return Err(CliError::quiet(Exit::Command(status.code().map_or(1, |code| code as u8))));
    }
    systemctl(&["enable", "--now", UNIT]).map_err(|why| {
        failed(format!("{UNIT} does not start: {why}")).hint(format!("journalctl -u {UNIT}"))
    })?;
    terminal.print(&format!("{UNIT} runs the node\n"))
}

/// Checks that systemd can run the node with this data folder.
pub(super) fn check(data_dir: &Path) -> Result<(), CliError> {
    let usage = |message: String| CliError::new(Exit::Usage, message);
    if !Path::new(SYSTEMD).is_dir() {
        return Err(usage("systemd does not run on this host".to_owned())
            .hint("this needs the service; without it, have your service manager run `longshore serve`"));
    }
    if let Err(why) = systemctl(&["cat", UNIT]) {
        return Err(usage(format!("this host has no {UNIT}: {why}"))
            .hint("install the Debian package, or run install.sh of the release archive"));
    }
    match data_dir == Path::new(SYSTEM_DATA_DIR) {
        true => Ok(()),
        false => Err(usage(format!("{UNIT} uses {SYSTEM_DATA_DIR}, not {}", data_dir.display()))
            .hint("leave --data-dir out")),
    }
}

/// Whether `target` is the socket of a node that systemd runs on this host.
pub(super) fn runs(target: &Target) -> bool {
    let data_dir = Path::new(SYSTEM_DATA_DIR);
    matches!(target, Target::Unix(socket) if socket.starts_with(data_dir)) && check(data_dir).is_ok()
}

/// Adds `--service` to the `longshore join` command in `text`, if there is one.
pub(super) fn with_flag(text: &str) -> String {
    text.replace("longshore join --token ", &format!("longshore join {FLAG} --token "))
}

fn failed(message: String) -> CliError {
    CliError::new(Exit::Failed, message)
}

/// Prints what the node prints, and returns whether it became ready.
fn forward_until_ready(child: &mut Child, terminal: &mut Terminal) -> Result<bool, CliError> {
    let output = child.stdout.take().expect("standard output is piped");
    for line in BufReader::new(output).lines() {
        let line = line.map_err(|error| failed(format!("cannot read the node's output: {error}")))?;
        if line == READY_LINE {
            return Ok(true);
        }
        // The next host is likely to have the package, too.
        terminal.print(&format!("{}\n", with_flag(&line)))?;
    }
    Ok(false)
}

fn stop(child: &Child) {
    if let Some(pid) = Pid::from_raw(child.id() as i32) {
        // It fails only if the node has ended, which `wait` tells.
        let _ = kill_process(pid, Signal::TERM);
    }
}

/// Runs `systemctl`, and returns what it printed; the error is what it printed to standard error.
pub(super) fn systemctl(arguments: &[&str]) -> Result<String, String> {
    let output = Command::new("systemctl").args(arguments).output().map_err(|error| error.to_string())?;
    match output.status.success() {
        true => Ok(String::from_utf8_lossy(&output.stdout).into_owned()),
        false => Err(String::from_utf8_lossy(&output.stderr).trim().to_owned()),
    }
}
