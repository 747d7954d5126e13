//! `longshore snapshot save | inspect | restore`.

mod passphrase;
mod save;

use std::io;
use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use longshore_core::ring::GroupCount;
use longshore_core::{Instant, Runtime};
use serde::Serialize;

use super::args::{FormatArgs, GlobalArgs};
use super::cli_context::CliContext;
use super::error::CliError;
use super::output;
use super::server::{ServerCommands, SettingArgs};
use super::terminal::Terminal;
use longshore_api::command::{RestoreSource, RestoredFleet, open_file, unusable};
use longshore_api::config::SystemHost;
use longshore_api::config::units::parse_groups;
use longshore_api::snapshot::{Manifest, Part, Passphrase, Snapshot, SnapshotError, SnapshotReader, open};
use passphrase::PassphraseArgs;

/// Minimum time between two progress lines.
const PROGRESS_EVERY_MS: u128 = 1_000;

#[derive(Debug, Subcommand)]
pub(crate) enum SnapshotCommand {
    /// Save the fleet's state and keys to a file, encrypted with a passphrase
    ///
    /// The file contains nodes, tokens, registry logins, operations, runs and keys. Volumes and
    /// images are not in it. It is a tar archive encrypted with age: `age -d FILE | tar t` lists
    /// it.
    #[command(after_help = "\
Examples:
  longshore snapshot save fleet.age
  longshore snapshot save fleet.age --force --passphrase-file /root/passphrase
  longshore snapshot save for-support.age --without-keys")]
    Save(SaveArgs),
    /// Verify a snapshot and show its contents
    #[command(after_help = "\
Examples:
  longshore snapshot inspect fleet.age
  longshore snapshot inspect fleet.age --passphrase-file - --format json < passphrase")]
    Inspect(InspectArgs),
    /// Restore a snapshot as a new fleet of one node, in an empty state directory
    ///
    /// Start the node with `longshore serve`, then let other hosts join. The new fleet refuses
    /// nodes of the old one: rename their state directories and let them join, too.
    #[command(after_help = "\
Examples:
  longshore snapshot restore fleet.age
  longshore snapshot restore fleet.age --name web-1 --advertise eth0
  longshore snapshot restore fleet.age --groups 32
  longshore snapshot restore fleet.age --data-dir /srv/longshore --passphrase-file /root/passphrase")]
    Restore(RestoreArgs),
}

#[derive(Debug, Args)]
pub(crate) struct SaveArgs {
    /// File to write
    #[arg(value_name = "FILE")]
    file: PathBuf,
    #[command(flatten)]
    passphrase: PassphraseArgs,
    /// Replace the file if it exists
    #[arg(long)]
    force: bool,
    /// Omit the fleet's CA key and the registry passwords, for sharing with support; the file
    /// cannot be restored
    #[arg(long)]
    without_keys: bool,
    /// Save without a quorum, from the nodes that answer; the latest changes may be missing
    #[arg(long)]
    stale: bool,
    #[command(flatten)]
    format: FormatArgs,
}

#[derive(Debug, Args)]
pub(crate) struct InspectArgs {
    /// Snapshot file
    #[arg(value_name = "FILE")]
    file: PathBuf,
    #[command(flatten)]
    passphrase: PassphraseArgs,
    #[command(flatten)]
    format: FormatArgs,
}

#[derive(Debug, Args)]
pub(crate) struct RestoreArgs {
    /// Snapshot file
    #[arg(value_name = "FILE")]
    file: PathBuf,
    /// Number of Raft groups, if the fleet has outgrown its own: 32, 64, 128 or 256
    #[arg(long, value_name = "N", value_parser = parse_groups)]
    groups: Option<GroupCount>,
    #[command(flatten)]
    passphrase: PassphraseArgs,
    #[command(flatten)]
    settings: SettingArgs,
}

pub(super) fn snapshot(
    global: &GlobalArgs,
    command: SnapshotCommand,
    terminal: &mut Terminal,
    server: &dyn ServerCommands,
) -> Result<(), CliError> {
    match command {
        SnapshotCommand::Save(args) => {
            CliContext::with(global, terminal, async |cli| save::save(cli, args).await)
        }
        SnapshotCommand::Inspect(args) => inspect(args, terminal),
        SnapshotCommand::Restore(args) => restore(global, args, terminal, server),
    }
}

fn inspect(args: InspectArgs, terminal: &mut Terminal) -> Result<(), CliError> {
    let passphrase = args.passphrase.get(terminal, false)?;
    let view = read(&args.file, &passphrase, terminal).map_err(|error| unusable(&args.file, &error))?;
    show(terminal, args.format, &view)
}

fn read(
    file: &Path,
    passphrase: &Passphrase,
    terminal: &mut Terminal,
) -> Result<SnapshotView, SnapshotError> {
    let mut reader = SnapshotReader::begin(open(passphrase, open_file(file)?)?)?;
    let (mut progress, mut parts, of) = (Progress::default(), 0, reader.manifest().groups.len() + 1);
    while reader.next(&mut io::sink())?.is_some() {
        parts += 1;
        progress.report_groups("checked", parts, of, terminal);
    }
    progress.end(terminal);
    let (snapshot, _) = reader.finish().expect("it was read to its end");
    Ok(snapshot.into())
}

fn restore(
    global: &GlobalArgs,
    args: RestoreArgs,
    terminal: &mut Terminal,
    server: &dyn ServerCommands,
) -> Result<(), CliError> {
    let settings = super::settings(global, args.settings.0, terminal)?;
    let config = settings.node_config(&SystemHost)?;
    let passphrase = args.passphrase.get(terminal, false)?;
    let (name, data_dir) = (config.profile.name.clone(), config.host.data_dir.clone());
    let mut progress = Progress::default();
    let source = RestoreSource { file: args.file, passphrase, groups: args.groups };
    let restored = server
        .restore(config, source, &mut |done, parts, of| progress.report_groups(done, parts, of, terminal));
    progress.end(terminal);
    let RestoredFleet { fleet, saved_at_ms, node } = restored?;
    terminal.print(&format!(
        "fleet {fleet} is restored as of {}, on node {node} ({name})\n\
         Start it on this host:\n    longshore serve --data-dir {}\n\
         Then create a token there, and join other hosts with it:\n    longshore token create\n",
        output::time(saved_at_ms),
        data_dir.display(),
    ))
}

/// The contents of a snapshot.
#[derive(Debug, Clone, Serialize)]
struct SnapshotView {
    #[serde(flatten)]
    manifest: Manifest,
    restorable: bool,
    keys: u64,
    key_bytes: u64,
    bytes: u64,
    parts: Vec<Part>,
}

impl From<Snapshot> for SnapshotView {
    fn from(snapshot: Snapshot) -> Self {
        let Snapshot { manifest, parts } = snapshot;
        let sum = |of: fn(&Part) -> u64| parts.iter().map(of).sum();
        Self {
            restorable: manifest.with_keys,
            keys: sum(|part| part.facts.keys),
            key_bytes: sum(|part| part.facts.key_bytes),
            bytes: sum(|part| part.bytes),
            manifest,
            parts,
        }
    }
}

fn show(terminal: &mut Terminal, format: FormatArgs, view: &SnapshotView) -> Result<(), CliError> {
    let text = match output::is_json(format.format) {
        true => output::json(view),
        false => render(view),
    };
    terminal.print(&text)
}

fn render(view: &SnapshotView) -> String {
    let SnapshotView { manifest, restorable, keys, key_bytes, bytes, parts } = view;
    let now_ms = Runtime::unix_time_ms();
    let age = output::ago(now_ms.saturating_sub(manifest.saved_at_ms));
    let index = parts.iter().map(|part| part.facts.index).max().unwrap_or_default();
    output::fields(&[
        ("fleet", manifest.fleet.clone()),
        (
            "saved",
            format!("{} ({age}), by longshore {}", output::time(manifest.saved_at_ms), manifest.release),
        ),
        ("nodes", manifest.nodes.join(", ")),
        ("groups", format!("{}, and the control group", manifest.groups.len())),
        ("log index", format!("up to {index}")),
        ("keys", format!("{keys}, {}", output::bytes(*key_bytes))),
        ("size", output::bytes(*bytes)),
        ("restorable", if *restorable { "yes" } else { "no: it was saved without keys" }.to_owned()),
        ("points", if manifest.points.is_empty() { "-".to_owned() } else { manifest.points.join("\n") }),
        ("notes", manifest.notes.join("\n")),
    ])
}

/// Reports progress on standard error: one line that changes on a terminal, else one line per
/// second.
#[derive(Default)]
struct Progress {
    last_report: Option<Instant>,
}

impl Progress {
    fn report_groups(&mut self, done: &str, parts: usize, of: usize, terminal: &mut Terminal) {
        self.report(&format!("{done} {parts} of {of} groups"), parts == of, terminal);
    }

    fn report(&mut self, text: &str, is_last: bool, terminal: &mut Terminal) {
        if terminal.stderr_is_terminal {
            self.last_report = Some(Instant::now());
            terminal.report(&format!("\r{text}\x1b[K"));
        } else if is_last
            || self
                .last_report
                .is_none_or(|last_report| last_report.elapsed().as_millis() >= PROGRESS_EVERY_MS)
        {
            self.last_report = Some(Instant::now());
            terminal.report(&format!("{text}\n"));
        }
    }

    fn end(&mut self, terminal: &mut Terminal) {
        if self.last_report.take().is_some() && terminal.stderr_is_terminal {
            terminal.report("\n");
        }
    }
}
