//! `deploy NAME` runs the subcommand of that name, even if the project has such a service.

use std::ffi::OsString;

use clap::Command;

use crate::cli::project_source::folder_has_service;
use crate::cli::scanner::ArgScanner;
use crate::cli::terminal::Terminal;

/// Says how to deploy a service that a subcommand hides. Call it before clap parses `args`: clap
/// exits if the subcommand lacks an argument, and does not tell which alias was typed.
pub(in crate::cli) fn hint_at_hidden_service(args: &[OsString], root: &Command, terminal: &mut Terminal) {
    let Some(name) = subcommand_of_deploy(args, root) else { return };
    if folder_has_service(name, terminal) {
        terminal.report(&format!(
            "hint: `deploy {name}` is a command; to deploy the service {name}, run `longshore up {name}`\n"
        ));
    }
}

/// The word after `deploy`, if it names a subcommand.
fn subcommand_of_deploy<'a>(args: &'a [OsString], root: &Command) -> Option<&'a str> {
    let mut scanner = ArgScanner { args, at: 1 };
    let deploy = scanner.subcommand(&[root]).filter(|command| command.get_name() == "deploy")?;
    // After an option, clap reads the word as a service.
    let word = args.get(scanner.at)?.to_str()?;
    deploy.find_subcommand(word).and(Some(word))
}
