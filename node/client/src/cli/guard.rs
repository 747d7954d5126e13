//! `longshore guard`: the process that pauses containers and enforces the lease, and its unit.

use std::path::Path;

use clap::{Args, Subcommand};

use super::args::GlobalArgs;
use super::error::{CliError, Exit};
use super::server::ServerCommands;
use super::service::{SYSTEMD, systemctl};
use super::terminal::Terminal;
use longshore_api::config::{SYSTEM_DATA_DIR, Settings, SystemHost};

const UNIT: &str = "longshore-guard.service";
const UNIT_TEXT: &str = include_str!("../../../../packaging/longshore-guard.service");
const PACKAGED_PROGRAM: &str = "/usr/bin/longshore";

#[derive(Debug, Args)]
pub(super) struct GuardArgs {
    #[command(subcommand)]
    command: Option<GuardCommand>,
}

#[derive(Debug, Subcommand)]
enum GuardCommand {
    /// Let systemd run the guard; the Debian package does that already
    #[command(after_help = "\
Examples:
  longshore guard install")]
    Install,
}

fn failed(message: String) -> CliError {
    CliError::new(Exit::Failed, message)
}

pub(super) fn guard(
    global: &GlobalArgs,
    args: &GuardArgs,
    terminal: &mut Terminal,
    server: &dyn ServerCommands,
) -> Result<(), CliError> {
    let config = global.config_path(&terminal.variables);
    let data_dir =
        Settings::data_dir(global.data_dir.as_deref(), &terminal.variables, config.as_deref(), &SystemHost)?;
    if args.command.is_some() {
        return install(&data_dir, terminal);
    }
    let error = server.guard(&data_dir, &mut || drop(terminal.print("the guard is ready\n")));
    Err(failed(format!("cannot guard {}: {error}", data_dir.display())))
}

fn install(data_dir: &Path, terminal: &mut Terminal) -> Result<(), CliError> {
    if !Path::new(SYSTEMD).is_dir() {
        return Err(CliError::new(Exit::Usage, "systemd does not run on this host")
            .hint("have your service manager run `longshore guard` as root, apart from the node"));
    }
    let paths = std::env::current_exe().and_then(|program| Ok((program, std::path::absolute(data_dir)?)));
    let (program, data_dir) = paths.map_err(|error| failed(format!("cannot find this program: {error}")))?;
    let (text, file) = (unit(&program, &data_dir)?, Path::new("/etc/systemd/system").join(UNIT));
    if text != UNIT_TEXT || systemctl(&["cat", UNIT]).is_err() {
        std::fs::write(&file, text)
            .map_err(|error| failed(format!("cannot write {}: {error}", file.display())))?;
    }
    for arguments in [&["daemon-reload"][..], &["enable", UNIT], &["restart", UNIT]] {
        systemctl(arguments).map_err(|why| failed(why).hint(format!("journalctl -u {UNIT}")))?;
    }
    terminal.print(&format!("{UNIT} guards {}\n", data_dir.display()))
}

/// Refuses paths that would mean something else in a unit.
fn unit(program: &Path, data_dir: &Path) -> Result<String, CliError> {
    let plain = |path: &Path| {
        let is_plain = |text: &&str| text.chars().all(|c| c.is_alphanumeric() || "/._-+".contains(c));
        let refusal =
            || CliError::new(Exit::Usage, format!("{path:?} has characters that a unit cannot hold"));
        path.to_str().filter(is_plain).map(str::to_owned).ok_or_else(refusal)
    };
    Ok(UNIT_TEXT.replace(SYSTEM_DATA_DIR, &plain(data_dir)?).replace(PACKAGED_PROGRAM, &plain(program)?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unit_names_program_and_folder_and_nothing_else() {
        let text = unit(Path::new("/opt/ls"), Path::new("/srv/node")).unwrap();
        assert!(text.contains("\nExecStart=/opt/ls guard --data-dir /srv/node\n"), "{text}");
        assert!(unit(Path::new("/opt/ls"), Path::new("/srv\nExecStartPre=/bin/sh")).is_err());
    }
}
