//! What a command line means in the folder of a compose file.
//!
//! A line that is valid as it is keeps its meaning everywhere. One that would be a usage error gets
//! the project's name, or else is read as a line of `longshore compose`.

use std::ffi::OsString;

use clap::CommandFactory;
use clap::error::ErrorKind;

use super::args::Format;
use super::command::{self, Cli};
use super::deploy::{refusal, typed_line};
use super::docker_verbs::DockerVerb;
use super::error::{CliError, Exit};
use super::parser;
use super::project_argument::takes_a_project;
use super::project_source::{folder_has_service, own_project};
use super::scanner::ArgScanner;
use super::terminal::Terminal;

/// Why a line runs no command.
#[derive(Debug)]
pub(super) enum Rejection {
    /// Help, the version, or a usage error, with clap's exit code.
    Usual(clap::Error),
    /// A usage error after `compose`, which has Compose's exit code.
    OfCompose(clap::Error),
    Refused(CliError),
}

impl Rejection {
    pub(super) fn into_error(self) -> CliError {
        match self {
            Self::Usual(error) => error.exit(),
            Self::OfCompose(error) => {
                let _ = error.print();
                CliError::quiet(Exit::Failed)
            }
            Self::Refused(error) => error,
        }
    }
}

/// `args` begins with the program's name.
pub(super) fn parse(args: &[OsString], terminal: &mut Terminal) -> Result<Cli, Rejection> {
    let error = match parser::parse(args.to_vec()) {
        Ok(cli) => {
            note_the_other_line(&cli, args, terminal);
            let may_lack_it =
                matches!(cli.command, command::Command::Project(_) | command::Command::Point(_));
            let completed = may_lack_it.then(|| with_project(args, false, terminal)).flatten();
            return Ok(completed.unwrap_or(cli));
        }
        Err(error) if !error.use_stderr() => return Err(Rejection::Usual(error)),
        Err(error) => error,
    };
    if error.kind() == ErrorKind::MissingRequiredArgument
        && let Some(cli) = with_project(args, true, terminal)
    {
        return Ok(cli);
    }

    let at = after_global_options(args);
    let first = args.get(at).and_then(|word| word.to_str()).unwrap_or_default();
    if first == "compose" {
        return Err(refusal(&args[1..], &error).map_or(Rejection::OfCompose(error), Rejection::Refused));
    }
    // Such as `-f FILE up`.
    let names_files = first.starts_with('-');
    if !names_files && own_project(terminal).is_none() {
        return Err(Rejection::Usual(error));
    }
    let words = with_compose(args);
    match parser::parse(words.clone()) {
        Ok(mut cli) => {
            if let command::Command::Compose(compose) = &mut cli.command {
                compose.is_short = true;
            }
            Ok(cli)
        }
        // `top` and `events` are commands of their own.
        Err(second) if second.kind() == ErrorKind::InvalidSubcommand && is_command(first) => {
            Err(Rejection::Usual(error))
        }
        Err(second) => Err(match refusal(&words[1..], &second) {
            Some(refused) => Rejection::Refused(CliError { exit: Exit::Usage, ..refused }),
            None => Rejection::Usual(error),
        }),
    }
}

fn is_command(word: &str) -> bool {
    <command::Command as clap::Subcommand>::has_subcommand(word)
}

fn after_global_options(args: &[OsString]) -> usize {
    let mut scanner = ArgScanner { args, at: 1 };
    scanner.options(&[&Cli::command()], |_| true);
    scanner.at.min(args.len())
}

fn with_compose(args: &[OsString]) -> Vec<OsString> {
    let mut words = args.to_vec();
    words.insert(after_global_options(args), "compose".into());
    words
}

/// Some short forms have Docker's meaning, where Compose's users expect another.
fn note_the_other_line(cli: &Cli, args: &[OsString], terminal: &mut Terminal) {
    let command::Command::Docker(verb) = &cli.command else { return };
    let images = match verb {
        DockerVerb::Run(run) => std::slice::from_ref(&run.image),
        DockerVerb::Pull(pull) => &pull.images[..],
        DockerVerb::Push(push) => &push.images[..],
        DockerVerb::Ps(ps) => {
            let list = ps.engines.list;
            let is_like_compose =
                (ps.all || list.quiet) && ps.engines.on.is_none() && list.format == Format::Table;
            if is_like_compose && let Some((name, _)) = own_project(terminal) {
                let line = other_line(args);
                terminal.report(&format!("note: this lists the whole fleet; for {name}, run `{line}`\n"));
            }
            return;
        }
        _ => return,
    };
    let may_be_a_service = |image: &&String| !image.contains([':', '/']);
    if let Some(name) = images.iter().filter(may_be_a_service).find(|name| folder_has_service(name, terminal))
    {
        let line = other_line(args);
        terminal.report(&format!("note: {name} is an image here; for the service {name}, run `{line}`\n"));
    }
}

/// The same line after `compose`, if it can be typed. Otherwise its verb, and the help of that.
fn other_line(args: &[OsString]) -> String {
    let words = with_compose(args);
    let whole = typed_line(&words[1..]).filter(|_| parser::parse(words.clone()).is_ok());
    whole
        .unwrap_or_else(|| format!("longshore compose {} --help", args[after_global_options(args)].display()))
}

/// The line with the name of this folder's project. `is_incomplete`: an argument is missing.
/// Otherwise the name is only added before what cannot be one, such as `KEY=VALUE` or `VOLUME:/PATH`.
fn with_project(args: &[OsString], is_incomplete: bool, terminal: &mut Terminal) -> Option<Cli> {
    let root = Cli::command();
    let mut scanner = ArgScanner { args, at: 1 };
    let mut command = &root;
    while command.has_subcommands() {
        command = scanner.subcommand(&[command, &root])?;
    }
    let at = scanner.at;
    command.get_positionals().next().filter(|arg| takes_a_project(arg))?;
    scanner.options(&[command, &root], |_| true);
    let first = scanner.word().unwrap_or_default();
    if !is_incomplete && !first.contains(['=', ':']) {
        return None;
    }

    let (name, folder) = own_project(terminal)?;
    // Then another argument is missing.
    if first == name || first.starts_with("pt-") {
        return None;
    }
    let mut words = args.to_vec();
    words.insert(at, name.as_str().into());
    let mut cli = parser::parse(words).ok()?;
    cli.global.implied_project = Some((name, folder));
    Some(cli)
}
