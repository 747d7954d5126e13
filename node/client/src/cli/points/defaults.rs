//! `longshore project defaults`, and where the settings of a project come from.

use clap::{Args, ValueEnum};
use longshore_api::types::{DefaultsEdit, FleetDefaults};
use longshore_api::what_if::words::listed;
use longshore_model::sessions::{DEFAULT_PAUSE_MS, DEFAULT_POLICY};

use crate::cli::args::FormatArgs;
use crate::cli::cli_context::CliContext;
use crate::cli::error::CliError;
use crate::cli::output::{self, one_line, span};

#[derive(Debug, Args)]
pub(in crate::cli) struct DefaultsArgs {
    /// Back up each project with data that has no schedule, unless its backups were turned off
    #[arg(long, value_enum, ignore_case = true)]
    backups: Option<Switch>,
    #[command(flatten)]
    format: FormatArgs,
}

#[derive(Debug, Clone, Copy, PartialEq, ValueEnum)]
enum Switch {
    On,
    Off,
}

pub(super) async fn defaults(cli: &mut CliContext<'_>, args: DefaultsArgs) -> Result<(), CliError> {
    let mut edit = DefaultsEdit::default();
    edit.backups = args.backups.map(|switch| switch == Switch::On);
    let defaults = match edit.backups {
        Some(_) => cli.client.edit_defaults(&edit).await?,
        None => cli.client.fleet_defaults().await?,
    };
    cli.show(args.format.format, &defaults, |defaults, _| render(defaults))
}

fn render(defaults: &FleetDefaults) -> String {
    let backups = if defaults.backups {
        let [every, keep, pause] =
            [DEFAULT_POLICY.every_ms, DEFAULT_POLICY.keep_ms, DEFAULT_PAUSE_MS].map(span);
        format!("on: every {every}, kept for {keep}, with a pause of at most {pause}")
    } else {
        "off; `longshore project defaults --backups on` turns them on".to_owned()
    };
    output::fields(&[("backups", backups)])
}

/// Says which settings are the fleet's, and which the next deploy sets again.
pub(super) async fn note_origins(cli: &mut CliContext<'_>, name: &str) {
    // A node before release 0.29.0 has neither.
    let Ok(protection) = cli.client.inspect_protection(name).await else { return };
    if protection.default_schedule {
        cli.terminal.report("note: the schedule is the fleet's default; see `longshore project defaults`\n");
    }
    if !protection.file_keys.is_empty() {
        let keys =
            listed(&Vec::from_iter(protection.file_keys.iter().map(|key| format!("`{}`", one_line(key)))));
        cli.terminal.report(&format!("note: the compose file has {keys}, and wins at each deploy\n"));
    }
}
