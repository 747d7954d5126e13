//! Reads a command line, including the forms that clap cannot express.

use std::ffi::OsString;

use clap::error::{ContextKind, ErrorKind};
use clap::{Args, ColorChoice, Command, CommandFactory, Error, FromArgMatches, Parser};

use super::command::Cli;
use super::scanner::ArgScanner;
use super::{docker_run, help, project_argument, suggest};

impl CommandFactory for Cli {
    fn command() -> Command {
        help::describe(project_argument::describe_default(Self::augment_args(Command::new("longshore"))))
    }

    fn command_for_update() -> Command {
        help::describe(Self::augment_args_for_update(Command::new("longshore")))
    }
}

impl Parser for Cli {
    fn parse() -> Self {
        Self::parse_from(std::env::args_os())
    }

    fn try_parse() -> Result<Self, Error> {
        Self::try_parse_from(std::env::args_os())
    }

    fn parse_from<I: IntoIterator<Item = T>, T: Into<OsString> + Clone>(args: I) -> Self {
        Self::try_parse_from(args).unwrap_or_else(|error| error.exit())
    }

    fn try_parse_from<I: IntoIterator<Item = T>, T: Into<OsString> + Clone>(args: I) -> Result<Self, Error> {
        parse(args.into_iter().map(Into::into).collect())
    }
}

/// `args` begins with the program's name. Help and version count as errors, as in clap.
pub(super) fn parse(mut args: Vec<OsString>) -> Result<Cli, Error> {
    let mut root = Cli::command().color(colour(&args));
    let mut scanner = ArgScanner { args: &args, at: 1 };
    let name = scanner.subcommand(&[&root]).map(Command::get_name);
    let at = scanner.at - 1;
    let wants_all = args.iter().any(|word| word == "--all" || word == "-a");
    match name {
        Some("run") => return node_or_container(args, at, &mut root),
        Some("help") => {
            args = help_form(&args, at, &root);
            if wants_all {
                root = help::with_all_commands(root);
            }
        }
        None if wants_all => root = help::with_all_commands(root),
        Some("scale") => args = scale_by_hand(&args, at, &root).unwrap_or(args),
        _ => {}
    }
    parse_with_clap(args, &mut root)
}

fn parse_with_clap(args: Vec<OsString>, root: &mut Command) -> Result<Cli, Error> {
    let args = docker_run::separate_command(args, root);
    let mut matches =
        root.try_get_matches_from_mut(args).map_err(|error| suggest::with_suggestions(error, root))?;
    Cli::from_arg_matches_mut(&mut matches).map_err(|error| error.format(root))
}

/// Units and scripts start the node with `run`. That takes no image, so no line can mean both.
fn node_or_container(args: Vec<OsString>, at: usize, root: &mut Command) -> Result<Cli, Error> {
    let mut serve = args.clone();
    serve[at] = "serve".into();
    // A clone, since clap adds `--help` to a command that has parsed, which `ArgScanner` would
    // skip.
    parse_with_clap(serve, &mut root.clone()).or_else(|of_node| {
        parse_with_clap(args, root)
            .map_err(|error| if is_about_a_setting(&error, root) { of_node } else { error })
    })
}

fn is_about_a_setting(error: &Error, root: &Command) -> bool {
    let unknown = error.get(ContextKind::InvalidArg).filter(|_| error.kind() == ErrorKind::UnknownArgument);
    let flags = root.find_subcommand("serve").into_iter().flat_map(Command::get_arguments);
    unknown.is_some_and(|word| {
        flags.filter_map(|it| it.get_long()).any(|it| word.to_string() == format!("--{it}"))
    })
}

/// `help A B` as `A B --help`. Arguments are dropped: `help exec db sh` must not run anything.
fn help_form(args: &[OsString], at: usize, root: &Command) -> Vec<OsString> {
    let (mut words, mut command) = (args[..at].to_vec(), Some(root));
    let is_name = |word: &&OsString| *word != "help" && !word.as_encoded_bytes().starts_with(b"-");
    for word in args[at + 1..].iter().take_while(is_name) {
        let Some(outer) = command.filter(|it| it.has_subcommands()) else { break };
        command = outer.find_subcommand(word);
        words.push(word.clone());
    }
    words.push("--help".into());
    words
}

/// `scale web 5` and `scale web=5` as `op scale web 5`.
fn scale_by_hand(args: &[OsString], at: usize, root: &Command) -> Option<Vec<OsString>> {
    let known = [root.find_subcommand("op")?.find_subcommand("scale")?, root];
    let mut scanner = ArgScanner { args, at: at + 1 };
    scanner.options(&known, |_| true);
    let (mut words, scale) = (args.to_vec(), root.find_subcommand("scale")?);
    let service =
        scanner.word().filter(|word| !word.starts_with('-') && scale.find_subcommand(word).is_none())?;
    if let Some((name, count)) = service.split_once('=') {
        words.splice(scanner.at..=scanner.at, [name.into(), count.into()]);
    } else {
        // Without a number, it is rather a mistyped subcommand.
        scanner.at += 1;
        scanner.options(&known, |_| true);
        scanner.word()?.parse::<f64>().ok()?;
    }
    words.insert(at, "op".into());
    Some(words)
}

/// The value of `--color`, read before clap parses the arguments: for help, and for errors of
/// parsing. clap itself honours `NO_COLOR`.
pub(super) fn colour(args: &[OsString]) -> ColorChoice {
    let args = args.iter().take_while(|arg| *arg != "--").map(|arg| arg.to_str().unwrap_or_default());
    let mut choice = ColorChoice::Auto;
    let mut is_next = false;
    for arg in args {
        let value = if is_next { Some(arg) } else { arg.strip_prefix("--color=") };
        is_next = arg == "--color";
        choice = match value {
            Some("never") => ColorChoice::Never,
            Some("always") => ColorChoice::Always,
            _ => choice,
        };
    }
    choice
}
