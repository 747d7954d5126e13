//! `longshore restart`: a stop, and then a start.

use std::time::Duration;

use longshore_core::Runtime;

use super::{StopArgs, checked_grace, runs_named};
use crate::cli::cli_context::CliContext;
use crate::cli::engines::render_runs;
use crate::cli::error::{CliError, Exit};
use crate::cli::scale::{check_started, until_up};
use crate::cli::submit::{self, PlacementArgs, StrategyArg, SubmitArgs};
use longshore_api::client::{Client, ClientError};
use longshore_api::timer::within;
use longshore_api::types::*;

const POLL: Duration = Duration::from_millis(250);

pub(in crate::cli) async fn restart(cli: &mut CliContext<'_>, args: StopArgs) -> Result<(), CliError> {
    let grace_s = checked_grace(cli, &args).await?;
    let mut args = args.containers;
    let mut restarted = Vec::new();
    for (name, run) in runs_named(cli, &args).await? {
        restarted.push(restart_service(cli, &name, &run, &args.how).await?);
        args.names.retain(|other| *other != name);
    }
    if args.how.is_quiet() {
        cli.print(&restarted.iter().map(|run| format!("{}\n", run.id)).collect::<String>())?;
    } else if !restarted.is_empty() {
        cli.show(args.how.format(), &restarted, |runs, colour| render_runs(runs, colour))?;
    }
    if args.names.is_empty() {
        return Ok(());
    }
    let place = || PlacementArgs::on_node(args.on.clone());
    let stop = Action::Stop { containers: args.names.clone(), grace_s };
    submit::submit_and_wait(cli, stop, StrategyArg::Local, place(), args.how.for_step("stop")).await?;
    let start = Action::Start { containers: args.names };
    submit::submit_and_follow(cli, start, StrategyArg::Local, place(), args.how).await
}

async fn restart_service(
    cli: &mut CliContext<'_>,
    name: &str,
    run: &RunView,
    how: &SubmitArgs,
) -> Result<RunView, CliError> {
    if !run.stopped && run.copies.iter().any(|copy| copy.state == CopyStateView::Up) {
        // If a role or the policy forbids the start, that must show before the service is down.
        cli.client.change_run(name, RunChange::Start).await?;
    }
    cli.client.change_run(name, RunChange::Stop).await?;
    cli.terminal.report(&format!("stopping {name}\n"));
    let stopped = tokio::select! {
        biased;
        () = &mut cli.interrupt => Err(CliError::new(Exit::Interrupted, "interrupted")),
        ended = within(how.timeout(), until_stopped(&cli.client, run)) => match ended {
            Some(ended) => ended.map_err(CliError::from),
            None => Err(CliError::new(Exit::Failed, format!("{name} has not stopped within --timeout"))),
        },
    };
    // However the wait has ended, the service must not stay down.
    let started = cli.client.change_run(name, RunChange::Start).await.map_err(|error| {
        CliError::from(error).hint(format!("{name} is stopped; start it with `longshore start {name}`"))
    })?;
    stopped.map_err(|error| error.hint(format!("the fleet goes on restarting {name}")))?;
    if how.is_detached() {
        return Ok(started);
    }
    let run = until_up(cli, started).await?;
    check_started(&run).map(|()| run)
}

/// Does not wait for hosts that are away.
async fn until_stopped(client: &Client, run: &RunView) -> Result<(), ClientError> {
    let is_old =
        |it: &&ContainerView| run.copies.iter().any(|copy| copy.container_id.as_ref() == Some(&it.id));
    loop {
        let listed = client.list_containers(None).await?;
        let is_current = |it: &&ContainerView| listed.stale.iter().all(|stale| stale.node != it.node);
        if listed
            .containers
            .iter()
            .filter(is_old)
            .filter(is_current)
            .all(|it| it.state != ContainerStateView::Running)
        {
            return Ok(());
        }
        Runtime::sleep(POLL).await;
    }
}
