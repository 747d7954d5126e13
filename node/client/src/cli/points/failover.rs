//! `longshore project failover` and `longshore node fence`.

use clap::Args;

use super::jobs::{self, JobArgs};
use super::{render, replacing};
use crate::cli::cli_context::CliContext;
use crate::cli::error::{CliError, Exit};
use longshore_api::types::*;

#[derive(Debug, Args)]
pub(in crate::cli) struct FailoverArgs {
    /// Name of the project
    #[arg(value_name = "PROJECT")]
    session: String,
    /// Node to go to [default: the mirror, or one with the recovery point]
    #[arg(long, value_name = "NODE")]
    to: Option<String>,
    /// Recovery point to restore [default: the mirror, or else the newest]
    #[arg(long)]
    point: Option<String>,
    #[command(flatten)]
    how: HowArgs,
}

#[derive(Debug, Args)]
pub(in crate::cli) struct FenceArgs {
    /// Name of the node
    node: String,
    #[command(flatten)]
    how: HowArgs,
}

#[derive(Debug, Clone, Copy, Args)]
struct HowArgs {
    /// You have made sure that the host is off; otherwise the project could run twice
    #[arg(long)]
    confirmed_off: bool,
    /// Go on without the absolute paths that no recovery point has
    #[arg(long)]
    without_paths: bool,
    /// Check everything and show the loss, without a change
    #[arg(long)]
    dry_run: bool,
    /// Do not ask for confirmation
    #[arg(long, short)]
    yes: bool,
    #[command(flatten)]
    job: JobArgs,
}

/// Shows the loss before anything can be refused or asked.
pub(super) async fn failover(cli: &mut CliContext<'_>, args: FailoverArgs) -> Result<(), CliError> {
    let FailoverArgs { session: name, to, point, how } = args;
    let (kind, confirmed_off) = (JobKind::Failover, how.confirmed_off);
    let asked = JobSubmission {
        kind,
        to,
        point,
        confirmed_off,
        force: how.without_paths,
        dry_run: true,
        ..JobSubmission::default()
    };
    let plan = jobs::begin(cli, &name, &asked).await?;
    replacing::announce(cli, &name).await;
    if how.dry_run {
        return jobs::finish(cli, &plan, how.job).await;
    }
    cli.terminal.report(&render::plan(&plan));
    let home = cli.client.inspect_node(plan.from.as_deref().unwrap_or_default()).await;
    // The end of a lease makes --confirmed-off needless.
    let is_guarded = cli.client.inspect_session(&name).await?.failover.is_some_and(|auto| auto.guarded);
    if confirmed_off || is_guarded || home.is_ok_and(|home| home.state == NodeState::Alive) {
        let question = if render::is_promotion(&plan) {
            "Fail over to the mirror?"
        } else {
            "Fail over, and lose these writes?"
        };
        cli.terminal.confirm(question, how.yes)?;
    }
    let asked = JobSubmission { point: plan.point.map(|point| point.id), dry_run: false, ..asked };
    let plan = jobs::begin(cli, &name, &asked).await?;
    jobs::finish(cli, &plan, how.job).await
}

/// Fails over all sessions of a node, one after another.
pub(in crate::cli) async fn fence(cli: &mut CliContext<'_>, args: FenceArgs) -> Result<(), CliError> {
    let node = cli.client.inspect_node(&args.node).await?;
    if node.state == NodeState::Alive {
        return Err(CliError::new(Exit::Failed, format!("{} is not off: it responds", node.name))
            .hint(format!("`longshore node drain {}` loses nothing", node.name)));
    }
    if !args.how.confirmed_off && !args.how.dry_run {
        return Err(CliError::new(Exit::Usage, format!("{} may still run its containers", node.name))
            .hint("make sure that the host is off, and add --confirmed-off"));
    }
    fail_over_all(cli, &[node.name], args.how).await
}

/// The same for nodes that a recovery has removed. Its confirmation counts for this too.
pub(in crate::cli) async fn take_over(cli: &mut CliContext<'_>, lost: &[String]) -> Result<(), CliError> {
    let how =
        HowArgs { confirmed_off: true, without_paths: false, dry_run: false, yes: true, job: JobArgs::USUAL };
    if lost.is_empty() { Ok(()) } else { fail_over_all(cli, lost, how).await }
}

async fn fail_over_all(cli: &mut CliContext<'_>, nodes: &[String], how: HowArgs) -> Result<(), CliError> {
    let (mut all, names) = (cli.client.list_sessions().await?, nodes.join(", "));
    all.retain(|view| view.home.as_ref().is_some_and(|home| nodes.contains(home)));
    let mut failed = Vec::new();
    for view in &all {
        let one = FailoverArgs { session: view.name.clone(), to: None, point: None, how };
        match failover(cli, one).await {
            Err(error) if error.exit == Exit::Interrupted => return Err(error),
            Err(error) => {
                cli.terminal.report(&crate::cli::error::render_error(&error, cli.terminal.stderr_colour));
                failed.push(view.name.as_str());
            }
            Ok(()) => {}
        }
    }
    let exit = if failed.len() == all.len() { Exit::Failed } else { Exit::Partial };
    match failed.is_empty() {
        true if all.is_empty() => cli.print(&format!("{names} has no session with volumes\n")),
        true => Ok(()),
        false => Err(CliError::new(exit, format!("still on {names}: {}", failed.join(", ")))),
    }
}
