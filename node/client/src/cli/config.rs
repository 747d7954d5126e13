//! `longshore config show | check | default`.

use std::path::{Path, PathBuf};

use clap::Subcommand;
use serde::Serialize;

use super::args::{Format, FormatArgs, GlobalArgs};
use super::error::CliError;
use super::output;
use super::server::SettingArgs;
use super::terminal::Terminal;
use longshore_api::config::{self, Settings, Source};

#[derive(Debug, clap::Args)]
pub(super) struct ConfigLine {
    #[command(subcommand)]
    command: Option<ConfigCommand>,
    #[command(flatten)]
    compose: super::deploy::ConfigArgs,
}

#[derive(Debug, Subcommand)]
pub(super) enum ConfigCommand {
    /// Show every setting with its value and source
    #[command(after_help = "\
Examples:
  longshore config show
  longshore config show --zone east --format json
  LONGSHORE_ZONE=east longshore config show --config longshore.toml")]
    Show {
        #[command(flatten)]
        settings: SettingArgs,
        #[command(flatten)]
        format: FormatArgs,
    },
    /// Check a configuration file
    Check {
        /// Configuration file
        file: PathBuf,
    },
    /// Print a configuration file that explains every setting and sets none
    #[command(after_help = "\
Examples:
  longshore config default > longshore.toml")]
    Default,
}

#[derive(Serialize)]
struct Row {
    key: &'static str,
    value: String,
    from: String,
}

pub(super) fn config(global: &GlobalArgs, line: ConfigLine, terminal: &mut Terminal) -> Result<(), CliError> {
    let Some(command) = line.command else { return super::deploy::config(&line.compose, terminal) };
    match command {
        ConfigCommand::Show { settings, format } => {
            let settings = super::settings(global, settings.0, terminal)?;
            for warning in &settings.warnings {
                terminal.report(&format!("warning: {warning}\n"));
            }
            let text = match format.format {
                Format::Json => output::json(&rows(&settings)),
                Format::Table => render(&settings, terminal.stdout_colour),
            };
            terminal.print(&text)
        }
        ConfigCommand::Check { file } => {
            Settings::check_file(&file)?;
            terminal.print(&format!("{}: good\n", file.display()))
        }
        ConfigCommand::Default => terminal.print(&config::template()),
    }
}

fn rows(settings: &Settings) -> Vec<Row> {
    let all = settings.rows();
    let own = all.iter().find(|(key, ..)| *key == "data_dir").and_then(|(_, folder, _)| own_name(folder));
    let row = |(key, value, source): (&'static str, String, Source)| match &own {
        Some(name) if key == "name" => Row { key, value: name.clone(), from: "data folder".to_owned() },
        _ => Row { key, value, from: source.to_string() },
    };
    all.into_iter().map(row).collect()
}

/// The name of the node that the data folder belongs to. A node keeps the name with which it
/// joined.
fn own_name(data_dir: &str) -> Option<String> {
    let identity = std::fs::read(Path::new(data_dir).join("identity.json")).ok()?;
    let identity: serde_json::Value = serde_json::from_slice(&identity).ok()?;
    identity["name"].as_str().map(str::to_owned)
}

pub(super) fn render(settings: &Settings, colour: bool) -> String {
    let rows = rows(settings).into_iter().map(|row| {
        let value = if row.value.is_empty() { output::NONE.to_owned() } else { row.value };
        vec![row.key.into(), value.into(), row.from.into()]
    });
    output::table(&["KEY", "VALUE", "FROM"], rows.collect(), colour)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_keeps_the_name_that_it_joined_with() {
        let folder = tempfile::tempdir().unwrap();
        let name = || own_name(folder.path().to_str().unwrap());
        assert_eq!(name(), None);
        std::fs::write(folder.path().join("identity.json"), "{\"layout\": 1, \"name\": \"birch\"}").unwrap();
        assert_eq!(name().as_deref(), Some("birch"));
    }
}
