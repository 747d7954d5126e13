//! The options of `docker run` that have no field of their own in a request, as arguments of
//! `longshore run`. Also finds where the container's command begins.

use std::ffi::OsString;

use clap::error::ErrorKind;
use clap::{Arg, ArgAction, ArgMatches, Args, Command, Error, FromArgMatches};

use super::error::{CliError, Exit};
use super::scanner::ArgScanner;
use longshore_api::run_options::{OPTIONS, REFUSED, RunOption, RunOptions};

/// Heading of these options in the help.
const HEADING: &str = "Options of docker run";
/// Options that `op run` has only since a release after 0.1.0, and that are not in [`OPTIONS`].
const NEW_FORMS: [&str; 5] = ["-l", "--net", "--label-file", "--attach", "-a"];

/// The values given for [`OPTIONS`].
#[derive(Debug, Default)]
pub(super) struct DockerRunArgs(pub(super) RunOptions);

fn argument(option: &RunOption) -> Arg {
    let arg = Arg::new(option.name)
        .long(option.name)
        .short(option.short)
        .aliases(option.aliases.iter().copied())
        .help(option.help)
        .help_heading(HEADING)
        .hide_short_help(true);
    match option.value {
        Some(value) if option.many => {
            arg.value_name(value).action(ArgAction::Append).allow_hyphen_values(true)
        }
        Some(value) => arg.value_name(value).allow_hyphen_values(true).overrides_with(option.name),
        None => arg
            .value_name("BOOL")
            .num_args(0..=1)
            .require_equals(true)
            .default_missing_value("true")
            .overrides_with(option.name),
    }
}

impl Args for DockerRunArgs {
    fn augment_args(command: Command) -> Command {
        let refused = REFUSED.iter().map(|(name, _)| Arg::new(*name).long(*name).num_args(0..=1).hide(true));
        command.args(OPTIONS.iter().map(argument)).args(refused)
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

impl FromArgMatches for DockerRunArgs {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, Error> {
        let mut new = Self::default();
        new.update_from_arg_matches(matches)?;
        Ok(new)
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), Error> {
        let is_there = |name: &&(&str, &str)| {
            matches
                .value_source(name.0)
                .is_some_and(|source| source == clap::parser::ValueSource::CommandLine)
        };
        if let Some((name, why)) = REFUSED.iter().find(is_there) {
            return Err(Error::raw(
                ErrorKind::UnknownArgument,
                format!("--{name} is not supported: {why}\n"),
            ));
        }
        for option in OPTIONS {
            let values = matches.get_many::<String>(option.name).into_iter().flatten().cloned();
            let values: Vec<String> = values.collect();
            if !values.is_empty() {
                self.0.insert(option.name.to_owned(), values);
            }
        }
        Ok(())
    }
}

impl DockerRunArgs {
    /// Replaces file names in options by the contents of the files. The files are on this host, not
    /// on the one that creates the container.
    ///
    /// # Errors
    /// If a file cannot be read.
    pub(super) fn with_files(mut self) -> Result<RunOptions, CliError> {
        for value in self.0.get_mut("security-opt").into_iter().flatten() {
            let profile = value.strip_prefix("seccomp").and_then(|rest| rest.strip_prefix(['=', ':']));
            let Some(file) = profile.filter(|file| !["builtin", "unconfined"].contains(file)) else {
                continue;
            };
            let text = std::fs::read_to_string(file).map_err(|error| {
                CliError::new(Exit::Usage, format!("the seccomp profile {file} cannot be read: {error}"))
            })?;
            *value = format!("seccomp={text}");
        }
        Ok(self.0)
    }
}

/// Inserts `--` before the command of a container in `run` and `op run`.
///
/// After the image, only the options that release 0.1.0 had belong to Longshore. Everything else
/// belongs to the container, as with Docker.
pub(super) fn separate_command(mut args: Vec<OsString>, cli: &Command) -> Vec<OsString> {
    if let Some(at) = command_begins(&args, cli) {
        args.insert(at, "--".into());
    }
    args
}

/// The index of the first word that belongs to the container. `None` if there is none, or if `--`
/// stands before it already.
fn command_begins(args: &[OsString], cli: &Command) -> Option<usize> {
    let mut walk = ArgScanner { args, at: 1 };
    let first = walk.subcommand(&[cli])?;
    let run = if first.get_name() == "op" { walk.subcommand(&[first, cli])? } else { first };
    (run.get_name() == "run").then_some(())?;
    let known = [run, cli];
    walk.options(&known, |_| true);
    // The image.
    (walk.word()? != "--").then_some(())?;
    walk.at += 1;
    walk.options(&known, |arg| !is_new(arg));
    (walk.word()? != "--").then_some(walk.at)
}

fn is_new(arg: &str) -> bool {
    let name = arg.split('=').next().unwrap_or(arg);
    let short = arg.strip_prefix('-').and_then(|rest| rest.chars().next());
    let of_docker = OPTIONS.iter().any(|option| match name.strip_prefix("--") {
        Some(long) => option.name == long || option.aliases.contains(&long),
        None => option.short.is_some() && option.short == short,
    });
    of_docker
        || NEW_FORMS.iter().any(|form| name == *form || (form.len() == 2 && arg.starts_with(form)))
        || REFUSED.iter().any(|(refused, _)| name.strip_prefix("--") == Some(refused))
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;
    use crate::cli::Cli;

    fn separated(line: &str) -> String {
        let args = line.split(' ').map(OsString::from).collect();
        let words = separate_command(args, &Cli::command());
        words.iter().filter_map(|word| word.to_str()).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn words_after_the_image_belong_to_the_container() {
        for (typed, understood) in [
            ("longshore op run nginx --name web -p 8080:80", "longshore op run nginx --name web -p 8080:80"),
            (
                "longshore op run --hostname a web --hostname b",
                "longshore op run --hostname a web -- --hostname b",
            ),
            ("longshore op run web -d --privileged", "longshore op run web -d -- --privileged"),
            ("longshore op run web -l a", "longshore op run web -- -l a"),
            ("longshore op run -it web sh", "longshore op run -it web -- sh"),
            ("longshore op run web -d sh -t", "longshore op run web -d -- sh -t"),
            ("longshore op run web -- -x", "longshore op run web -- -x"),
            ("longshore --host a op run --init web --foo", "longshore --host a op run --init web -- --foo"),
            ("longshore op pull web --foo", "longshore op pull web --foo"),
            ("longshore run -it web sh -c a", "longshore run -it web -- sh -c a"),
            ("longshore run web --privileged", "longshore run web -- --privileged"),
            ("longshore op", "longshore op"),
        ] {
            assert_eq!(separated(typed), understood, "{typed}");
        }
    }

    /// `docker_run.txt` lists the options of `docker run`.
    #[test]
    fn each_option_of_docker_run_is_taken_or_refused_with_a_reason() {
        let cli = Cli::command();
        let run = cli.find_subcommand("op").and_then(|op| op.find_subcommand("run")).expect("it is there");
        let all = || run.get_arguments().chain(cli.get_arguments());
        let list = include_str!("docker_run.txt").lines().filter(|line| !line.starts_with('#'));
        for line in list {
            let (name, short) = line.split_once(' ').unwrap_or((line, ""));
            let aliases = |arg: &Arg| arg.get_all_aliases().unwrap_or_default().contains(&name);
            let arg = all().find(|arg| arg.get_long() == Some(name) || aliases(arg));
            assert!(arg.is_some() || name == "help", "--{name}");
            // `-h` is help.
            let short = short.chars().next().filter(|short| *short != 'h');
            let has = |short| all().any(|arg| arg.get_short() == Some(short));
            assert!(short.is_none_or(has), "-{short:?} of --{name}");
        }
    }
}
