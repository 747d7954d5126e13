//! `longshore project`, `longshore session` and `longshore volume`.

use std::time::Duration;

use clap::{Args, Subcommand};

use super::defaults::{self, DefaultsArgs};
use super::failover::{FailoverArgs, failover};
use super::generations::{self, UndoArgs};
use super::jobs::{self, JobArgs};
use super::last_points::confirm_expiry;
use super::mirror::{MirrorArgs, known_mirror, mirror};
use super::schedule::{BackupArgs, ScheduleArgs, shortfall};
use super::waits;
use super::{render, replacing};
use crate::cli::args::{FormatArgs, ListArgs};
use crate::cli::cli_context::CliContext;
use crate::cli::engines::{self, EngineListArgs};
use crate::cli::error::{CliError, Exit};
use crate::cli::output::{self, Text};
use crate::cli::suggest::options_for_setting;
use longshore_api::client::ClientError;
use longshore_api::config::units::{parse_duration, parse_size};
use longshore_api::types::*;

#[derive(Debug, Subcommand)]
pub(in crate::cli) enum SessionCommand {
    /// Create a session; `run --points` does that too
    #[command(after_help = "\
Examples:
  longshore session create shop --points every=15m,keep=24h --label team=web")]
    Create(Box<EditArgs>),
    /// List the sessions with volumes or a record, and whether they are protected
    #[command(
        alias = "list",
        after_help = "\
Examples:
  longshore session ls"
    )]
    Ls(ListArgs),
    /// Print the state of a session, or one of its values
    #[command(after_help = "\
Examples:
  longshore session get shop
  longshore session get shop schema")]
    Get {
        #[command(flatten)]
        name: NameArgs,
        /// Key of the state [default: all]
        key: Option<String>,
    },
    /// Remove the record of a session; its services and volumes stay
    #[command(
        alias = "remove",
        after_help = "\
Examples:
  longshore session rm shop-test --force"
    )]
    Rm {
        /// Name of the session
        session: String,
        /// Remove its recovery points too
        #[arg(long)]
        force: bool,
        /// Do not ask for confirmation
        #[arg(long, short)]
        yes: bool,
    },
    #[command(flatten)]
    Project(ProjectCommand),
}

/// A project is the session with its name, so `longshore session` has these commands too.
#[derive(Debug, Subcommand)]
pub(in crate::cli) enum ProjectCommand {
    /// Show a project's volumes, recovery points, and last backups, restores and moves
    #[command(after_help = "\
Examples:
  longshore project inspect shop")]
    Inspect(NameArgs),
    /// Change a project's backup schedule, failover, state or labels
    #[command(after_help = "\
The top-level `x-longshore` of a compose file can say the same, and wins at each deploy.

Examples:
  longshore project set shop --points every=15m,keep=24h
  longshore project set shop --failover auto --max-loss 20m --standby warm
  longshore project set shop --wait 10s
  longshore project set shop --offsite vault,every=1h,daily=30 --drill 7d
  longshore project set shop schema=42 --unset draft --if-version 7")]
    Set(Box<EditArgs>),
    /// Show or change what the fleet does for projects that say nothing
    #[command(after_help = "\
A new fleet backs up each project with data. In an upgraded one, this turns that on.

Examples:
  longshore project defaults
  longshore project defaults --backups on")]
    Defaults(DefaultsArgs),
    /// Move a project and its volumes to another node; nothing is lost
    #[command(after_help = "\
The volumes are copied while the containers run. These stop only for the last changes.

Examples:
  longshore project move shop --to birch")]
    Move {
        /// Name of the project
        #[arg(value_name = "PROJECT")]
        session: String,
        /// Node to go to [default: one with the newest recovery point]
        #[arg(long, value_name = "NODE")]
        to: Option<String>,
        /// Go on without the absolute paths that no recovery point has
        #[arg(long)]
        without_paths: bool,
        #[command(flatten)]
        job: JobArgs,
    },
    /// Show whether a second host has every write of a project; experimental
    #[command(after_help = "\
`x-longshore: {mirror: true}` at the top level of the compose file turns the mirror on.

Examples:
  longshore project mirror shop
  longshore project mirror shop --check
  longshore project mirror shop --renew")]
    Mirror(MirrorArgs),
    /// Bring up a project of a dead host from its mirror or a recovery point; later writes are lost
    #[command(after_help = "\
A mirrored project goes to its mirror, unless --point names a recovery point, or the newest one
has later writes.

Examples:
  longshore project failover shop --dry-run
  longshore project failover shop --confirmed-off --to birch")]
    Failover(FailoverArgs),
    /// List the volumes that restores, moves and failovers have replaced, with their times
    #[command(after_help = "\
`longshore project undo --to N` returns to a generation. To read or copy one, make a
recovery point of it with `longshore point create --generation N`.

Examples:
  longshore project generations shop")]
    Generations(NameArgs),
    /// Return to the volumes that a restore, move or failover has replaced
    #[command(after_help = "\
Writes since then stay in the present volumes for 24 hours, and another undo returns to them.

Examples:
  longshore project undo shop
  longshore project undo shop --to 1 --dry-run")]
    Undo(UndoArgs),
    /// Accept the loss of the writes that a failover has set aside; deletes nothing
    #[command(after_help = "\
Until then, `status` names these writes, and the command that reads them.

Examples:
  longshore project accept shop")]
    Accept(NameArgs),
    /// Cancel the backup, restore or move in progress
    #[command(after_help = "\
Examples:
  longshore project cancel shop")]
    Cancel(NameArgs),
}

#[derive(Debug, Subcommand)]
pub(in crate::cli) enum VolumeCommand {
    /// List the volumes of all nodes
    #[command(
        alias = "list",
        after_help = "\
Examples:
  longshore volume ls
  longshore volume ls --retained"
    )]
    Ls {
        /// Only those that a restore, a move or a failover has replaced, with their expiry
        #[arg(long)]
        retained: bool,
        #[command(flatten)]
        list: EngineListArgs,
    },
}

#[derive(Debug, Args)]
pub(in crate::cli) struct NameArgs {
    /// Name of the project
    #[arg(value_name = "PROJECT")]
    session: String,
    #[command(flatten)]
    format: FormatArgs,
}

#[derive(Debug, Args)]
pub(in crate::cli) struct EditArgs {
    #[command(flatten)]
    name: NameArgs,
    /// Keys of the state, which every recovery point contains
    #[arg(value_name = "KEY=VALUE", value_parser = pair)]
    state: Vec<(String, String)>,
    /// Remove a key of the state; may be repeated
    #[arg(long, value_name = "KEY")]
    unset: Vec<String>,
    /// Set a label; may be repeated
    #[arg(long, value_name = "KEY=VALUE", value_parser = pair)]
    label: Vec<(String, String)>,
    /// Remove a label; may be repeated
    #[arg(long, value_name = "KEY")]
    label_rm: Vec<String>,
    #[command(flatten)]
    schedule: ScheduleArgs,
    #[command(flatten)]
    backup: BackupArgs,
    /// Take no more recovery points, not even the fleet's default ones; those that exist stay
    #[arg(long, conflicts_with = "points")]
    no_points: bool,
    /// Most data in the volumes of a recovery point; 0 for no limit
    #[arg(long, value_name = "SIZE", value_parser = parse_size)]
    quota: Option<usize>,
    /// Remove the record after this long without services, backups and changes; 0s: never
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    ttl: Option<Duration>,
    /// Only if the state has this version
    #[arg(long, value_name = "N")]
    if_version: Option<u64>,
    /// Do not ask before a change that deletes recovery points
    #[arg(long, short)]
    yes: bool,
}

fn pair(text: &str) -> Result<(String, String), String> {
    text.split_once('=')
        .map(|(key, value)| (key.to_owned(), value.to_owned()))
        .ok_or("write KEY=VALUE".into())
}

impl EditArgs {
    /// A note for each key of the state that looks like a setting.
    fn notes(&self) -> String {
        let note = |(key, _): &(String, String)| {
            let options = options_for_setting(key)?;
            Some(format!(
                "note: `{key}` is only stored as a text, and changes no setting; for that, use {options}\n"
            ))
        };
        self.state.iter().filter_map(note).collect()
    }

    fn edit(&self, present: &SessionView) -> Result<SessionEdit, CliError> {
        self.schedule.check_wait(present)?;
        let edits = |set: &[(String, String)], unset: &[String]| {
            let set = set.iter().map(|(key, value)| (key.clone(), Some(value.clone())));
            unset.iter().map(|key| (key.clone(), None)).chain(set).collect()
        };
        Ok(SessionEdit {
            if_version: self.if_version,
            state: edits(&self.state, &self.unset),
            labels: edits(&self.label, &self.label_rm),
            points: self.schedule.schedule(present)?,
            failover: self.schedule.failover_of(present)?,
            keep_schedule: false,
            no_points: self.no_points,
            quota_bytes: self.quota.map(|bytes| bytes as u64),
            ttl_ms: self.ttl.map(|ttl| ttl.as_millis() as u64),
            backup: self.backup.edit(self.schedule, present),
        })
    }
}

pub(in crate::cli) async fn sessions(
    cli: &mut CliContext<'_>,
    command: SessionCommand,
) -> Result<(), CliError> {
    match command {
        SessionCommand::Ls(list) => ls(cli, list).await,
        SessionCommand::Get { name, key } => get(cli, name, key).await,
        SessionCommand::Rm { session: name, force, yes } => remove(cli, &name, force, yes).await,
        SessionCommand::Create(args) => {
            let view = create(cli, &args).await?;
            let wait = waits::describe_wait(cli, &view).await;
            cli.show(args.name.format.format, &view, |view, _| {
                render::session("session", view, &wait, &MirrorView::default())
            })
        }
        SessionCommand::Project(command) => project(cli, "session", command).await,
    }
}

/// `noun`: the word that the user has typed.
pub(in crate::cli) async fn project(
    cli: &mut CliContext<'_>,
    noun: &str,
    command: ProjectCommand,
) -> Result<(), CliError> {
    let (view, format) = match command {
        ProjectCommand::Move { session: name, to, without_paths, job } => {
            replacing::announce(cli, &name).await;
            let asked =
                JobSubmission { kind: JobKind::Move, to, force: without_paths, ..JobSubmission::default() };
            return jobs::run(cli, &name, &asked, job).await;
        }
        ProjectCommand::Generations(name) => {
            return generations::list(cli, &name.session, name.format.format).await;
        }
        ProjectCommand::Accept(name) => {
            return waits::accept(cli, &name.session, name.format.format).await;
        }
        ProjectCommand::Defaults(args) => return defaults::defaults(cli, args).await,
        ProjectCommand::Undo(args) => return generations::undo(cli, args).await,
        ProjectCommand::Mirror(args) => return mirror(cli, args).await,
        ProjectCommand::Failover(args) => return failover(cli, args).await,
        ProjectCommand::Set(args) => (set(cli, &args).await?, args.name.format),
        ProjectCommand::Inspect(name) => (cli.client.inspect_session(&name.session).await?, name.format),
        ProjectCommand::Cancel(name) => (jobs::cancel(cli, &name.session).await?, name.format),
    };
    let wait = waits::describe_wait(cli, &view).await;
    let mirror = known_mirror(cli, &view.name).await;
    cli.show(format.format, &view, |view, _| render::session(noun, view, &wait, &mirror))?;
    defaults::note_origins(cli, &view.name).await;
    Ok(())
}

async fn set(cli: &mut CliContext<'_>, args: &EditArgs) -> Result<SessionView, CliError> {
    let name = &args.name.session;
    let present = match cli.client.inspect_session(name).await {
        Ok(present) => present,
        // A project without data has no session at first. But a mistyped name must not look as if
        // it were protected now.
        Err(unknown) if matches!(&unknown, ClientError::Api { error, .. } if error.code == ErrorCode::NotFound) =>
        {
            cli.client.inspect_project(name).await.map_err(|_| unknown)?;
            SessionView::default()
        }
        Err(error) => return Err(error.into()),
    };
    let edit = args.edit(&present)?;
    waits::check_fleet(cli, args.schedule.wait).await?;
    confirm_expiry(cli, &present, &edit, args.yes).await?;
    let view = cli.client.edit_session(name, &edit).await?;
    waits::set_wait(cli, name, args.schedule.wait).await?;
    cli.terminal.report(&args.notes());
    if let Some(warning) = shortfall(&view) {
        cli.terminal.report(&warning);
    }
    Ok(view)
}

async fn create(cli: &mut CliContext<'_>, args: &EditArgs) -> Result<SessionView, CliError> {
    let name = &args.name.session;
    if cli.client.inspect_session(name).await.is_ok_and(|view| view.version > 0) {
        return Err(CliError::new(Exit::Failed, format!("the session {name} exists"))
            .hint(format!("change it with `longshore project set {name}`")));
    }
    let edit = SessionEdit { if_version: Some(0), ..args.edit(&SessionView::default())? };
    waits::check_fleet(cli, args.schedule.wait).await?;
    let view = cli.client.edit_session(name, &edit).await?;
    waits::set_wait(cli, name, args.schedule.wait).await?;
    cli.terminal.report(&args.notes());
    Ok(view)
}

async fn ls(cli: &mut CliContext<'_>, list: ListArgs) -> Result<(), CliError> {
    let all = cli.client.list_sessions().await?;
    match list.quiet {
        true => cli.print(&all.iter().map(|view| format!("{}\n", view.name)).collect::<String>()),
        false => cli.show(list.format, &all, |all, colour| render::sessions(all, colour)),
    }
}

async fn get(cli: &mut CliContext<'_>, name: NameArgs, key: Option<String>) -> Result<(), CliError> {
    let state = cli.client.session_state(&name.session).await?;
    let Some(key) = key else {
        let line = |(key, value): (&String, &String)| format!("{key}={}\n", output::one_line(value));
        return cli.show(name.format.format, &state, |all, _| all.state.iter().map(line).collect());
    };
    let missing = || CliError::new(Exit::Failed, format!("{} has no key {key:?}", name.session));
    let value = state.state.get(&key).ok_or_else(missing)?;
    match output::is_json(name.format.format) {
        true => cli.print(&output::json(value)),
        false => cli.terminal.print_value(format!("{value}\n").as_bytes()),
    }
}

async fn remove(cli: &mut CliContext<'_>, name: &str, force: bool, yes: bool) -> Result<(), CliError> {
    let points = cli.client.inspect_session(name).await?.points;
    if force && points > 0 {
        let points = output::count(points as usize, "recovery point");
        cli.terminal.confirm(&format!("Remove {name} and its {points} for good?"), yes)?;
    }
    let present = replacing::known_generations(cli, name).await.pop().unwrap_or_default();
    let view = cli.client.remove_session(name, force).await?;
    let stays = |old: &RetainedVolume| format!("  the volume {} stays on {}\n", old.name, old.node);
    let runs = view.runs.iter().map(|run| format!("  {run} goes on running, without points\n"));
    let renamed = present.volumes.iter().filter(|volume| volume.name != volume.on_engine);
    let renamed = renamed.map(|it| format!("  the data of {} is in the volume {}\n", it.name, it.on_engine));
    let left: String = runs.chain(renamed).chain(view.retained.iter().map(stays)).collect();
    cli.print(&format!("{name} was removed\n{left}"))
}

pub(in crate::cli) async fn volumes(
    cli: &mut CliContext<'_>,
    command: VolumeCommand,
) -> Result<(), CliError> {
    let VolumeCommand::Ls { retained, list } = command;
    if !retained {
        return engines::volumes(cli, list).await;
    }
    let node = match &list.on {
        Some(node) => Some(cli.client.inspect_node(node).await?.name),
        None => None,
    };
    let mut all = cli.client.list_sessions().await?;
    all.iter_mut()
        .for_each(|view| view.retained.retain(|old| node.as_ref().is_none_or(|node| *node == old.node)));
    let pairs = || all.iter().flat_map(|view| view.retained.iter().map(move |old| (&view.name, old)));
    if list.list.quiet {
        return cli.print(&pairs().map(|(_, old)| format!("{}\n", old.name)).collect::<String>());
    }
    let row = |(name, old): (&String, &RetainedVolume)| {
        [old.name.clone(), old.node.clone(), name.clone(), output::span(old.expires_in_ms)]
            .map(Text::from)
            .into()
    };
    cli.show(list.list.format, &pairs().map(|(_, old)| old).collect::<Vec<_>>(), |_, colour| {
        output::table(&["VOLUME", "NODE", "SESSION", "EXPIRES IN"], pairs().map(row).collect(), colour)
    })
}
