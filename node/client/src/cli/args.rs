//! Arguments that several commands share.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, ValueEnum};

use super::error::{CliError, Exit};
use longshore_api::config::Variables;
use longshore_api::config::units::parse_duration;

/// Parses a duration that limits a loss. As 15 months, `15M` would silently lift that limit.
pub(super) fn parse_interval(text: &str) -> Result<Duration, String> {
    longshore_compose::refuse_capital_m(text).map_err(|why| format!("{text:?} {why}"))?;
    parse_duration(text)
}

/// The arguments of a command as if the user had typed `words`, for a command that builds on it.
pub(super) fn args_of<T: Args>(words: &[&str]) -> Result<T, CliError> {
    let command = T::augment_args(clap::Command::new("longshore").no_binary_name(true));
    let args = command.try_get_matches_from(words).and_then(|matches| T::from_arg_matches(&matches));
    args.map_err(|error| CliError::new(Exit::Usage, error.to_string()))
}

#[derive(Debug, Clone, Args)]
#[command(next_help_heading = "Global options")]
pub(super) struct GlobalArgs {
    /// Node to connect to: the path of its socket, ssh://USER@HOST, https://HOST:PORT, or
    /// http://IP:PORT (read-only) [env: LONGSHORE_HOST] [default: the socket in the state
    /// directory]
    #[arg(long, global = true, value_name = "URL|PATH")]
    pub(super) host: Vec<String>,
    /// Fleet to use [env: LONGSHORE_CONTEXT] [default: that of `context use`]
    #[arg(long = "context", global = true, value_name = "NAME")]
    pub(super) fleet_context: Option<String>,
    #[arg(skip)]
    pub(super) is_for_this_host: bool,
    /// The project that the working folder has added to the line, with its folder.
    #[arg(skip)]
    pub(super) implied_project: Option<(String, PathBuf)>,
    /// State directory of the node [env: LONGSHORE_DATA_DIR] [default: /var/lib/longshore as root,
    /// else ~/.local/share/longshore]
    #[arg(long, global = true, value_name = "DIR")]
    pub(super) data_dir: Option<String>,
    /// Configuration file [env: LONGSHORE_CONFIG] [default: longshore.toml in the state directory,
    /// if it exists]
    #[arg(long, global = true, value_name = "FILE")]
    pub(super) config: Option<PathBuf>,
    /// When to colour the output
    #[arg(long, global = true, value_enum, value_name = "WHEN", default_value_t = ColourChoice::Auto)]
    pub(super) color: ColourChoice,
    /// Show request ids with errors
    #[arg(long, global = true)]
    pub(super) verbose: bool,
}

impl GlobalArgs {
    /// The configuration file from `--config` or `LONGSHORE_CONFIG`.
    pub(super) fn config_path(&self, variables: &Variables) -> Option<PathBuf> {
        let variable = variables.get("LONGSHORE_CONFIG").filter(|path| !path.is_empty());
        self.config.clone().or_else(|| variable.map(PathBuf::from))
    }

    /// The nodes from `--host` or `LONGSHORE_HOST`.
    pub(super) fn hosts(&self, variables: &Variables) -> Vec<String> {
        let variable = variables.get("LONGSHORE_HOST").filter(|host| !host.is_empty());
        if self.host.is_empty() { variable.into_iter().cloned().collect() } else { self.host.clone() }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(super) enum ColourChoice {
    Auto,
    Always,
    Never,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(super) enum Format {
    Table,
    Json,
}

/// Options of commands that show one object.
#[derive(Debug, Clone, Copy, Args)]
pub(super) struct FormatArgs {
    /// Output format
    #[arg(long, value_enum, default_value_t = Format::Table)]
    pub(super) format: Format,
}

/// Options of commands that list objects.
#[derive(Debug, Clone, Copy, Args)]
pub(super) struct ListArgs {
    /// Output format
    #[arg(long, value_enum, default_value_t = Format::Table)]
    pub(super) format: Format,
    /// Print only ids
    #[arg(long, short, conflicts_with = "format")]
    pub(super) quiet: bool,
}
