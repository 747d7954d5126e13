//! `longshore target`.

use std::time::Duration;

use clap::{Args, Subcommand};
use longshore_api::config::units::{parse_duration, parse_size};
use longshore_api::types::*;
use longshore_core::Instant;

use super::place::PlaceArgs;
use super::{patient, pause, render};
use crate::cli::args::{FormatArgs, ListArgs};
use crate::cli::cli_context::CliContext;
use crate::cli::error::{CliError, Exit};
use crate::cli::output;
use crate::cli::point_notes::warn_if_inconclusive;

const LINE_INTERVAL: Duration = Duration::from_secs(3);
/// How long a copy or drill may wait for a node before the command gives up.
const IDLE_MAX: Duration = Duration::from_secs(120);

#[derive(Debug, Subcommand)]
pub(in crate::cli) enum TargetCommand {
    /// Test a bucket or a folder and add it, or give a target new credentials
    #[command(after_help = "\
All projects, and all sessions with a schedule, copy their newest backup to the first target each hour.

Examples:
  longshore target add vault s3://backups/prod --region eu-west-1 --credentials-file s3.env --lock 30d
  longshore target add home s3://backups --endpoint https://nas:9000 --ca nas.pem --credentials-file s3.env
  longshore target add share /mnt/backups")]
    Add(Box<AddArgs>),
    /// List the targets, and each project's newest copy and last drill
    #[command(
        alias = "list",
        after_help = "\
Examples:
  longshore target ls"
    )]
    Ls(ListArgs),
    /// Print the recovery key, which `longshore rebuild` needs
    #[command(after_help = "\
Examples:
  longshore target key vault > recovery.key")]
    Key {
        /// Name of the target [default: the first]
        name: Option<String>,
    },
    /// Copy a project's newest backup to its target, now
    #[command(after_help = "\
Examples:
  longshore target copy shop")]
    Copy(TaskArgs),
    /// Download a project's newest copy, and prove that it starts
    #[command(after_help = "\
Examples:
  longshore target drill shop")]
    Drill(TaskArgs),
    /// Delete what a fleet has written before its rebuild; without WRITER, list the writers
    #[command(after_help = "\
Examples:
  longshore target prune
  longshore target prune 5f1c09a2b47e6d38 --target vault")]
    Prune {
        /// Id of the writer
        writer: Option<String>,
        /// Name of the target [default: the first]
        #[arg(long)]
        target: Option<String>,
        /// Also if it has the only copies of a project, or has written in the last two hours
        #[arg(long)]
        force: bool,
        /// Do not ask for confirmation
        #[arg(long, short)]
        yes: bool,
    },
    /// Stop copying to a target; what it has stays
    #[command(
        alias = "remove",
        after_help = "\
Examples:
  longshore target rm vault"
    )]
    Rm {
        /// Name of the target
        name: String,
        /// Do not ask for confirmation
        #[arg(long, short)]
        yes: bool,
    },
}

#[derive(Debug, Args)]
pub(in crate::cli) struct AddArgs {
    /// Name of the target
    name: String,
    #[command(flatten)]
    place: PlaceArgs,
    /// Let nobody delete a copy for this long; the bucket must have Object Lock
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    lock: Option<Duration>,
    /// Most bytes that a host uploads in a second, such as 10MiB
    #[arg(long, value_name = "SIZE", value_parser = parse_size)]
    limit: Option<usize>,
    #[command(flatten)]
    format: FormatArgs,
}

#[derive(Debug, Args)]
pub(in crate::cli) struct TaskArgs {
    /// Name of the project
    #[arg(value_name = "PROJECT")]
    session: String,
    #[command(flatten)]
    format: FormatArgs,
}

pub(in crate::cli) async fn target(cli: &mut CliContext<'_>, command: TargetCommand) -> Result<(), CliError> {
    match command {
        TargetCommand::Add(args) => {
            let new = NewTarget {
                lock_ms: args.lock.map(|it| u64::try_from(it.as_millis()).unwrap_or(u64::MAX)),
                bytes_per_s: args.limit.map(|bytes| bytes as u64),
                ..args.place.read(cli.terminal)?
            };
            let added = patient(cli).set_target(&args.name, &new).await?;
            cli.show(args.format.format, &added, |added, _| render::added(added))
        }
        TargetCommand::Ls(list) => match cli.client.list_targets().await? {
            all if list.quiet => {
                cli.print(&all.iter().map(|it| format!("{}\n", it.name)).collect::<String>())
            }
            all => cli.show(list.format, &all, |all, colour| render::targets(all, colour)),
        },
        TargetCommand::Key { name } => {
            let key = cli.client.target_key(&named(cli, name).await?).await?.key;
            cli.print(&format!("{key}\n"))
        }
        TargetCommand::Copy(args) => run_task(cli, args, false).await,
        TargetCommand::Drill(args) => run_task(cli, args, true).await,
        TargetCommand::Prune { writer, target, force, yes } => {
            let name = named(cli, target).await?;
            if let Some(writer) = &writer {
                let question =
                    format!("Delete all backups that the writer {writer} has in {name}, for good?");
                cli.terminal.confirm(&question, yes)?;
            }
            let left = patient(cli).prune_target(&name, &TargetPruning { writer, force }).await?;
            cli.print(&render::writers(&left, cli.terminal.stdout_colour))
        }
        TargetCommand::Rm { name, yes } => {
            let question =
                format!("The fleet forgets the recovery key of {name}, and copies nothing there. Remove it?");
            cli.terminal.confirm(&question, yes)?;
            let view = cli.client.remove_target(&name).await?;
            cli.print(&format!("{name} is removed; its copies stay in {}\n", output::one_line(&view.url)))
        }
    }
}

async fn named(cli: &CliContext<'_>, name: Option<String>) -> Result<String, CliError> {
    let Some(name) = name else {
        let first = cli.client.list_targets().await?.into_iter().find(|it| it.default);
        let none = || CliError::new(Exit::Failed, "the fleet has no target").hint(render::ADD_HINT);
        return first.map(|it| it.name).ok_or_else(none);
    };
    Ok(name)
}

/// Fails if a restore from the newest copy alone would lack something.
fn check_whole(copy: &OffsiteView) -> Result<(), CliError> {
    let Some(lacks) = &copy.lacks else { return Ok(()) };
    let name = &copy.session;
    let message = format!("the copy of {name} lacks {}", output::one_line(lacks));
    let hint = format!("run `longshore point create {name}`, and copy it again");
    Err(CliError::new(Exit::Partial, message).hint(hint))
}

async fn run_task(cli: &mut CliContext<'_>, args: TaskArgs, drill: bool) -> Result<(), CliError> {
    let (name, what) = (&args.session, if drill { "drill" } else { "copy" });
    let failed = |why: &str| {
        CliError::new(Exit::Failed, format!("the {what} of {name} has failed: {}", output::one_line(why)))
            .hint("see `longshore target ls`")
    };
    let mut view = cli.client.hasten_offsite(name, &OffsiteChore { drill }).await?;
    let (mut shown, mut active) = (Instant::now(), Instant::now());
    loop {
        let offsite = view.backup.offsite.ok_or_else(|| failed("it has no target"))?;
        let (is_due, error) = match drill {
            true => (
                offsite.drill_due && offsite.error.is_none(),
                offsite.drill_error.as_ref().or(offsite.error.as_ref()),
            ),
            false => (offsite.copy_due, offsite.error.as_ref()),
        };
        match (&offsite.work, error) {
            (_, Some(error)) if !is_due => return Err(failed(error)),
            _ if !is_due => {
                if drill {
                    warn_if_inconclusive(cli, name, name).await?;
                } else if let Some(gap) = view.unprotected.as_ref().filter(|gap| gap.is_failure) {
                    // Such as a refused deletion of old copies, which does not undo this one.
                    cli.terminal.report(&format!("warning: {}\n", output::one_line(&gap.what)));
                }
                cli.show(args.format.format, &offsite, |it, _| render::details(it) + "\n")?;
                return if drill { Ok(()) } else { check_whole(&offsite) };
            }
            (Some(work), _) if shown.elapsed() >= LINE_INTERVAL => {
                cli.terminal.report(&format!("{}\n", render::work(work)));
                (shown, active) = (Instant::now(), Instant::now());
            }
            (None, _) if active.elapsed() > IDLE_MAX && !view.jobs.iter().any(|job| job.running) => {
                return Err(failed("it waits for a new recovery point, or for a snapshot of the fleet"));
            }
            _ => {}
        }
        pause(cli).await?;
        view = cli.client.inspect_session(name).await?;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn copy_that_lacks_something_is_a_partial_success() {
        assert!(check_whole(&OffsiteView::default()).is_ok());
        let incomplete = OffsiteView { lacks: Some("the image web:1".to_owned()), ..OffsiteView::default() };
        assert!(check_whole(&incomplete).is_err_and(|error| error.exit == Exit::Partial));
    }
}
