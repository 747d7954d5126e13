//! `longshore recover plan | apply`: recovers a fleet that has permanently lost a majority.

use std::time::Duration;

use clap::{Args, Subcommand};
use longshore_core::{Instant, Runtime};

use super::args::{Format, FormatArgs};
use super::cli_context::CliContext;
use super::error::{CliError, Exit};
use super::output::{self, NONE};
use longshore_api::types::*;

/// Number of digits of the fleet's id that confirm a recovery.
const DIGITS: usize = 8;
/// Interval between two polls of the progress.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// How long the node may not answer during a recovery. It may be the one that restarts.
const SILENCE_MAX: Duration = Duration::from_secs(60);

#[derive(Debug, Subcommand)]
pub(super) enum RecoverCommand {
    /// Show which groups have lost their majority, and from which copies they would restart
    ///
    /// Asks every node. Changes nothing.
    #[command(after_help = "\
Examples:
  longshore recover plan
  longshore recover plan --format json")]
    Plan(FormatArgs),
    /// Remove the nodes that do not answer, and restart the groups that have lost their majority
    ///
    /// Only for nodes that are gone for good: they are removed from the fleet, and cannot return
    /// with their data. Each group restarts from the remaining copy with the most entries; what
    /// only lost nodes had is lost. If the command is interrupted, run it again.
    #[command(after_help = "\
Examples:
  longshore recover apply
  longshore recover apply --failover --yes")]
    Apply(ApplyArgs),
}

#[derive(Debug, Args)]
pub(super) struct ApplyArgs {
    /// Do not ask for confirmation
    #[arg(long, short)]
    yes: bool,
    /// Then restore here, or on other nodes, what the lost nodes ran, each from its newest recovery point
    #[arg(long)]
    failover: bool,
}

pub(super) async fn recover(cli: &mut CliContext<'_>, command: RecoverCommand) -> Result<(), CliError> {
    match command {
        RecoverCommand::Plan(args) => {
            let plan = cli.client.plan_recovery().await?;
            cli.show(args.format, &plan, render)?;
            if args.format == Format::Table {
                cli.print("\nTo apply this plan: longshore recover apply\n")?;
            }
            Ok(())
        }
        RecoverCommand::Apply(args) => apply(cli, args).await,
    }
}

async fn apply(cli: &mut CliContext<'_>, args: ApplyArgs) -> Result<(), CliError> {
    let plan = cli.client.plan_recovery().await?;
    let colour = cli.terminal.stderr_colour;
    cli.terminal.report(&render(&plan, colour));
    if !args.yes {
        confirm(cli).await?;
    }
    let lost = plan.missing.iter().map(|node| node.id.clone()).collect();
    let started = cli.client.recover(&RecoverRequest { lost }).await?;
    if let Some(node) = &started.restarting {
        cli.terminal.report(&format!("{node} restarts now, and the control group with it\n"));
    }
    let done = until_done(cli, started.generation).await?;
    let event = done.events.iter().find(|event| event.generation == started.generation);
    cli.print(&event.map_or("the fleet is recovered\n".to_owned(), summary))?;
    let lost: Vec<String> = plan.missing.into_iter().map(|node| node.name).collect();
    match args.failover {
        true => super::points::take_over(cli, &lost).await,
        false => cli.print(&super::points::unprotected(&cli.client.status().await?.unprotected)),
    }
}

/// Asks for digits of the fleet's id: to find them, the operator has to look at `longshore status`,
/// and so at the right fleet.
async fn confirm(cli: &mut CliContext<'_>) -> Result<(), CliError> {
    if !cli.terminal.stdin_is_terminal {
        let message = "a recovery has to be confirmed, and standard input is not a terminal";
        return Err(CliError::new(Exit::Usage, message).hint("confirm with --yes"));
    }
    let fleet = cli.client.status().await?.fleet;
    let question =
        format!("To confirm, enter the first {DIGITS} digits of the fleet's id (see `longshore status`): ");
    let answer = cli.terminal.ask(&question)?;
    match answer.trim().eq_ignore_ascii_case(&fleet[..DIGITS.min(fleet.len())]) {
        true => Ok(()),
        false => {
            Err(CliError::new(Exit::Failed, "these digits are not those of the fleet's id; nothing was done"))
        }
    }
}

/// Waits until every group has restarted. The node itself may restart meanwhile.
async fn until_done(cli: &mut CliContext<'_>, generation: u64) -> Result<RecoveryView, CliError> {
    let mut heard = Instant::now();
    let mut reported = usize::MAX;
    loop {
        match cli.client.recovery().await {
            Ok(view) => {
                heard = Instant::now();
                let left = view.groups_starting.len();
                if view.generation >= generation && view.has_quorum && left == 0 && !view.reviving {
                    return Ok(view);
                }
                if view.generation >= generation && left != reported {
                    cli.terminal.report(&format!("{} to start\n", output::count(left, "group")));
                    reported = left;
                }
            }
            Err(error) if heard.elapsed() > SILENCE_MAX => return Err(error.into()),
            Err(_) => {}
        }
        tokio::select! {
            biased;
            () = &mut cli.interrupt => {
                cli.terminal.report("The recovery goes on; `longshore recover plan` shows what is left.\n");
                return Err(CliError::quiet(Exit::Interrupted));
            }
            () = Runtime::sleep(POLL_INTERVAL) => {}
        }
    }
}

fn summary(event: &RecoveryEventView) -> String {
    let mut text = match event.groups_restarted {
        0 => "recovered".to_owned(),
        groups => format!("recovered: {} started anew", output::count(groups as usize, "group")),
    };
    if !event.lost.is_empty() {
        text.push_str(&format!("; removed for good: {}", event.lost.join(", ")));
    }
    text.push('\n');
    if event.groups_emptied > 0 {
        let groups = output::count(event.groups_emptied as usize, "group");
        text.push_str(&format!(
            "no copy was left of {groups}: their keys and operations are lost, and the runs \
             that belong to no project or recovery point\n"
        ));
    }
    text
}

fn render(plan: &RecoveryPlanView, colour: bool) -> String {
    let mut text = String::new();
    let seen = |node: &MissingMember| match node.last_seen_ms {
        Some(ms) => format!("{} (last seen {})", node.name, output::ago(ms)),
        None => format!("{} (not seen since this node was started)", node.name),
    };
    let missing: Vec<String> = plan.missing.iter().map(seen).collect();
    if !missing.is_empty() {
        text.push_str(&format!(
            "{} of {} do not answer: {}\nThey will be removed from the fleet for good. If one of them can come back, wait for it.\n\n",
            missing.len(),
            output::count(plan.nodes_total as usize, "node"),
            missing.join(", ")
        ));
    }
    if let Some(copy) = &plan.control {
        text.push_str(&format!(
            "The control group has lost its majority. It starts anew from the copy on {} (term {}, index {}).\n",
            copy.node, copy.term, copy.index
        ));
    }
    text.push_str(&format!(
        "{} of {} have lost their majority.\n",
        plan.groups.len(),
        output::count(plan.groups_total as usize, "group")
    ));
    if plan.groups.is_empty() {
        return text;
    }
    let rows = plan.groups.iter().map(|group| {
        let copy = group.copy.as_ref();
        vec![
            group.group.as_str().into(),
            format!("{}-{}", group.partitions.first, group.partitions.last).into(),
            group.members.join(", ").into(),
            copy.map_or("no copy is left: it starts empty", |copy| &copy.node).into(),
            copy.map_or(NONE.to_owned(), |copy| format!("{}/{}", copy.term, copy.index)).into(),
        ]
    });
    text + "\n"
        + &output::table(
            &["GROUP", "PARTITIONS", "WAS ON", "STARTS FROM", "TERM/INDEX"],
            rows.collect(),
            colour,
        )
}
