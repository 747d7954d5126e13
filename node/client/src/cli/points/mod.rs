//! `longshore point`: recovery points of named volumes. Also `session`, `volume` and `node fence`.

mod at_url;
mod defaults;
mod failover;
mod files;
mod generations;
mod jobs;
mod last_points;
mod mirror;
mod render;
mod replacing;
mod schedule;
mod sessions;
mod unknown;
pub(super) mod waits;

use std::time::Duration;

use clap::{Args, Subcommand};

pub(super) use at_url::point_at_url;
pub(super) use failover::{FenceArgs, fence, take_over};
pub(super) use last_points::confirm_expiry;
pub(super) use render::unprotected;
pub(super) use schedule::ScheduleArgs;
pub(super) use sessions::{ProjectCommand, SessionCommand, VolumeCommand, project, sessions, volumes};

use super::args::{FormatArgs, ListArgs};
use super::cli_context::CliContext;
use super::error::{CliError, Exit};
use super::offsite::{self, TargetArgs};
use jobs::JobArgs;
use longshore_api::types::*;

const VERIFY_POLL: Duration = Duration::from_millis(200);

#[derive(Debug, Subcommand)]
pub(super) enum PointCommand {
    /// Back up a project's volumes to two other nodes, now
    #[command(after_help = "\
Examples:
  longshore point create shop
  longshore point create shop --label before-migration --consistency stop
  longshore point create shop --generation 1")]
    Create(CreateArgs),
    /// List recovery points: age, size, holders, and when they were last verified
    #[command(
        alias = "list",
        after_help = "\
Examples:
  longshore point ls shop
  longshore point ls shop --target vault
  longshore point ls --target /mnt/backups --key-file key
  longshore point ls"
    )]
    Ls {
        /// Name of the project [default: all]
        #[arg(value_name = "PROJECT")]
        session: Option<String>,
        #[command(flatten)]
        from: TargetArgs,
        #[command(flatten)]
        list: ListArgs,
    },
    /// Return a project to a recovery point, or make a copy of it from one
    #[command(after_help = "\
New volumes are filled and checked beside the present ones, which stay for 24 hours:
`longshore project undo` returns to them.

Examples:
  longshore point restore shop
  longshore point restore pt-171-4211 --dry-run
  longshore point restore pt-171-4211 --as shop-test
  longshore point restore shop --target vault
  longshore point restore shop --target /mnt/other-fleet --key-file key")]
    Restore(RestoreArgs),
    /// List the files in a recovery point
    #[command(after_help = "\
Examples:
  longshore point files shop
  longshore point files shop pgdata:/conf")]
    Files(files::ListArgs),
    /// Read one file from a recovery point, or a folder as a tar
    #[command(after_help = "\
Examples:
  longshore point get shop pgdata:/conf/a.conf -o a.conf
  longshore point get pt-171-4211 ./uploads:/2026 | tar -x
  longshore point get shop pgdata:/conf/a.conf -o a.conf --target /mnt/backups --key-file key

Exit code 5: the tar lacks damaged files")]
    Get(files::GetArgs),
    /// Restore an isolated copy, wait until it is healthy, and remove it
    #[command(after_help = "\
Examples:
  longshore point test shop
  longshore point test pt-171-4211 --on birch")]
    Test(SourceArgs),
    /// Read all of a recovery point on the nodes that hold it, and repair it
    #[command(after_help = "\
Examples:
  longshore point verify shop
  longshore point verify pt-171-4211

Exit code 1: a holder lacks a part, or does not respond")]
    Verify(PointArgs),
    /// Write a recovery point to a file
    #[command(after_help = "\
Examples:
  longshore point export shop shop.point
  longshore point export pt-171-4211 --tar - | tar -tv
  longshore point export shop --tar - | restic backup --stdin
  longshore point export shop shop.tar --tar --target /mnt/backups --key-file key

Exit code 5: the tar lacks damaged files")]
    Export(files::ExportArgs),
    /// Read an export of this fleet, and list it as a pinned recovery point of its project
    #[command(after_help = "\
Examples:
  longshore point import shop.point")]
    Import(files::ImportArgs),
    /// Keep a recovery point until it is unpinned
    #[command(after_help = "\
Examples:
  longshore point pin pt-171-4211
  longshore point pin --off pt-171-4211")]
    Pin {
        #[command(flatten)]
        point: PointArgs,
        /// Unpin it
        #[arg(long)]
        off: bool,
    },
    /// Remove recovery points
    #[command(
        alias = "remove",
        after_help = "\
Examples:
  longshore point rm pt-171-4211"
    )]
    Rm {
        /// Ids of the recovery points
        #[arg(value_name = "POINT", required = true)]
        points: Vec<String>,
    },
}

#[derive(Debug, Args)]
pub(super) struct CreateArgs {
    /// Name of the project
    #[arg(value_name = "PROJECT")]
    session: String,
    /// A note on the recovery point, of at most 64 bytes
    #[arg(long)]
    label: Option<String>,
    /// How the containers are kept from writing [default: as in the project's schedule, or pause]
    #[arg(long, value_enum)]
    consistency: Option<PointConsistency>,
    /// Back up this retained generation instead; see `longshore project generations`
    #[arg(long, value_name = "N", conflicts_with_all = ["label", "consistency"])]
    generation: Option<u32>,
    #[command(flatten)]
    job: JobArgs,
}

#[derive(Debug, Args)]
pub(super) struct PointArgs {
    /// Id of a recovery point, or the name of a project for its newest one
    #[arg(value_name = "POINT|PROJECT")]
    point: String,
    #[command(flatten)]
    format: FormatArgs,
}

#[derive(Debug, Args)]
pub(super) struct SourceArgs {
    /// Id of a recovery point, or the name of a project for its newest one
    #[arg(value_name = "POINT|PROJECT")]
    point: String,
    /// Node for a copy, or for a project without services [default: one with the recovery point]
    #[arg(long, value_name = "NODE")]
    on: Option<String>,
    #[command(flatten)]
    job: JobArgs,
}

#[derive(Debug, Args)]
pub(super) struct RestoreArgs {
    #[command(flatten)]
    source: SourceArgs,
    /// Make a project with this name and other ports; with --force, give a deployed one the data
    #[arg(long = "as", value_name = "NAME")]
    copy: Option<String>,
    /// Check everything and show what would happen, without a change
    #[arg(long, conflicts_with = "target")]
    dry_run: bool,
    /// Also discard changes of the project's state, and of its services with data
    #[arg(long)]
    force: bool,
    /// Do not ask for confirmation
    #[arg(long, short)]
    yes: bool,
    #[command(flatten)]
    from: TargetArgs,
}

impl PointCommand {
    /// The words of a command about the fleet's points of one project, and the name that follows.
    fn subject(&self) -> Option<(&'static str, String)> {
        let is_in_fleet = |from: &TargetArgs| matches!(from.name(), Ok(None));
        match self {
            Self::Create(args) => Some(("backup", args.session.clone())),
            Self::Restore(args) if is_in_fleet(&args.from) => Some(("restore", args.source.point.clone())),
            Self::Ls { session, from, .. } if is_in_fleet(from) => Some(("point ls", session.clone()?)),
            Self::Test(args) => Some(("point test", args.point.clone())),
            Self::Verify(args) => Some(("point verify", args.point.clone())),
            _ => None,
        }
    }
}

pub(super) async fn point(cli: &mut CliContext<'_>, command: PointCommand) -> Result<(), CliError> {
    let subject = command.subject();
    match (Box::pin(run(cli, command)).await, subject) {
        (Err(error), Some((verb, name))) if error.exit == Exit::Failed => {
            Err(Box::pin(unknown::explain(cli, verb, &name, error)).await)
        }
        (ended, _) => ended,
    }
}

async fn run(cli: &mut CliContext<'_>, command: PointCommand) -> Result<(), CliError> {
    match command {
        PointCommand::Create(CreateArgs { session: name, generation: Some(number), job, .. }) => {
            generations::save(cli, &name, number, job).await
        }
        PointCommand::Create(CreateArgs { session: name, label, consistency, job, .. }) => {
            let submission = JobSubmission { label, consistency, ..JobSubmission::default() };
            jobs::run(cli, &name, &submission, job).await?;
            last_points::warn_of_omissions(cli, &name).await;
            Ok(())
        }
        PointCommand::Ls { session: name, from, list } => match from.name()? {
            Some(target) => offsite::list_points(cli, target, name, list).await,
            None => ls(cli, name, list).await,
        },
        PointCommand::Files(args) => files::list(cli, args).await,
        PointCommand::Get(args) => files::get(cli, args).await,
        PointCommand::Restore(RestoreArgs { mut source, copy, dry_run, force, yes, from }) => {
            last_points::check_choice(cli, &source.point, from.name()?, copy.as_deref()).await?;
            if let Some(target) = from.name()? {
                source.point = offsite::fetch_named(cli, target, &source.point, yes).await?;
            }
            let asked = JobSubmission { kind: JobKind::Restore, force, dry_run, ..JobSubmission::default() };
            restore(cli, source, copy, asked, yes).await
        }
        PointCommand::Test(source) => {
            restore(
                cli,
                source,
                None,
                JobSubmission { kind: JobKind::Test, ..JobSubmission::default() },
                true,
            )
            .await
        }
        PointCommand::Verify(args) => verify(cli, args).await,
        PointCommand::Export(args) => files::export(cli, args).await,
        PointCommand::Import(args) => files::import(cli, args).await,
        PointCommand::Pin { point, off } => {
            let id = find(cli, &point.point).await?.id;
            let view = cli.client.pin_point(&id, !off).await?;
            let not = if off { "no longer " } else { "" };
            cli.show(point.format.format, &view, |view, _| format!("{} is {not}pinned\n", view.id))
        }
        PointCommand::Rm { points } => {
            for id in points {
                let view = cli.client.remove_point(&id).await?;
                cli.print(&format!("{} was removed\n", view.id))?;
            }
            Ok(())
        }
    }
}

/// The point with this id, or the newest one of the session with this name. An import counts if no
/// other point is intact.
async fn find(cli: &CliContext<'_>, name: &str) -> Result<PointView, CliError> {
    let numbers =
        name.strip_prefix("pt-").filter(|rest| rest.chars().all(|c| c.is_ascii_digit() || c == '-'));
    if numbers.is_some() {
        return Ok(cli.client.inspect_point(name).await?);
    }
    if let Some(newest) = cli.client.inspect_session(name).await?.newest {
        return Ok(newest);
    }
    let imports = cli.client.list_points(name).await?.into_iter().filter(|point| !point.damaged);
    imports.max_by_key(|point| point.taken_at_ms).ok_or_else(|| {
        CliError::new(Exit::Failed, format!("{name} has no intact recovery point"))
            .hint(format!("see `longshore point ls {name}`"))
    })
}

async fn ls(cli: &mut CliContext<'_>, name: Option<String>, list: ListArgs) -> Result<(), CliError> {
    let names = match name {
        Some(name) => vec![name],
        None => {
            let all = cli.client.list_sessions().await?.into_iter();
            all.filter(|view| view.points > 0).map(|view| view.name).collect()
        }
    };
    let mut points = Vec::new();
    for name in names {
        points.extend(cli.client.list_points(&name).await?);
    }
    match list.quiet {
        true => cli.print(&points.iter().map(|point| format!("{}\n", point.id)).collect::<String>()),
        false => cli.show(list.format, &points, |points, colour| render::points(points, colour)),
    }
}

async fn restore(
    cli: &mut CliContext<'_>,
    source: SourceArgs,
    copy: Option<String>,
    asked: JobSubmission,
    yes: bool,
) -> Result<(), CliError> {
    let point = find(cli, &source.point).await?;
    if copy.as_ref() == Some(&point.session) {
        return Err(CliError::new(Exit::Usage, "a copy needs another name than its original"));
    }
    if let Some(name) = &copy {
        warn_of_an_unusable_name(cli, name);
    }
    let submission = JobSubmission { point: Some(point.id), to: source.on, ..asked };
    replacing::restore(cli, &copy.unwrap_or(point.session), &submission, yes, source.job).await
}

/// Sessions take more names than compose files do, and released versions took them here.
fn warn_of_an_unusable_name(cli: &mut CliContext<'_>, name: &str) {
    if longshore_compose::project_name(name).as_deref() != Some(name) {
        cli.terminal.report(&format!(
            "warning: `up` cannot update a project named {}; a compose project has only a-z, 0-9, `_` and `-`\n",
            crate::cli::output::one_line(name)
        ));
    }
}

async fn verify(cli: &mut CliContext<'_>, args: PointArgs) -> Result<(), CliError> {
    let id = find(cli, &args.point).await?.id;
    let mut point = cli.client.verify_point(&id).await?;
    cli.terminal.report(&format!("the holders are reading {id}\n"));
    while point.holders.iter().any(|holder| holder.responds && holder.state == Holding::Verifying) {
        longshore_core::Runtime::sleep(VERIFY_POLL).await;
        point = cli.client.inspect_point(&id).await?;
    }
    cli.show(args.format.format, &point, |point, _| render::verified(point))?;
    match point.holders.iter().all(|holder| holder.responds && holder.state == Holding::Complete) {
        true => Ok(()),
        false if point.damaged => Err(CliError::new(Exit::Failed, format!("{id} is damaged"))
            .hint(format!("`longshore point create {}` stores everything again", point.session))),
        false => Err(CliError::new(Exit::Failed, format!("not all holders have confirmed {id}"))),
    }
}
