//! `longshore deploy run`: a job now, or a command in a new container of a service.

use clap::Args;
use longshore_api::types::*;

use super::follow::{activity_again, look_again};
use crate::cli::attach::{self, AttachOptions};
use crate::cli::cli_context::CliContext;
use crate::cli::error::{CliError, Exit};
use crate::cli::output::printable;
use crate::cli::project_source::take_project;
use crate::cli::streams::{self, Printer, StreamEnd};

#[derive(Debug, Args)]
pub(super) struct RunArgs {
    /// Set an environment variable; without a value, copy it from this environment; may be repeated
    #[arg(long, short, value_name = "NAME[=VALUE]")]
    env: Vec<String>,
    /// User, or user:group, that the command runs as
    #[arg(long, short)]
    user: Option<String>,
    /// Working directory in the container
    #[arg(long, short, value_name = "PATH")]
    workdir: Option<String>,
    /// Program that runs in place of the entrypoint
    #[arg(long, value_name = "PROGRAM")]
    entrypoint: Option<String>,
    /// Pass standard input to the command
    #[arg(long, short)]
    interactive: bool,
    /// Allocate a terminal
    #[arg(long, short)]
    tty: bool,
    /// Return at once; `longshore jobs` has the result
    #[arg(long, short, conflicts_with_all = ["interactive", "tty"])]
    detach: bool,
    /// Has no effect: the container is always removed
    #[arg(long)]
    rm: bool,
    /// The project, unless it is that of this folder; a service or job; and the command
    #[arg(required = true, value_name = "WORD", trailing_var_arg = true)]
    words: Vec<String>,
}

/// `longshore deploy run`: runs a job, or a command in a new container of a service.
pub(super) async fn run(cli: &mut CliContext<'_>, mut args: RunArgs) -> Result<(), CliError> {
    let project = take_project(cli, &mut args.words).await?;
    let Some((service, command)) = args.words.split_first() else {
        return Err(CliError::new(Exit::Usage, "the service is missing")
            .hint("longshore deploy run PROJECT SERVICE [COMMAND]"));
    };

    let request = OneOffRequest {
        service: service.clone(),
        command: streams::without_dashes(command.to_vec()),
        entrypoint: args.entrypoint.map(|program| vec![program]),
        env: streams::with_values(cli, args.env)
            .into_iter()
            .filter(|variable| variable.contains('='))
            .collect(),
        user: args.user,
        working_dir: args.workdir,
        attach: !args.detach,
        input: args.interactive,
        terminal: args.tty,
    };
    start(cli, &project, request).await
}

/// Starts a one-off container. Unless the request is detached, returns at its end, with its exit
/// code. Ctrl-C cancels the run.
pub(super) async fn start(
    cli: &mut CliContext<'_>,
    project: &str,
    request: OneOffRequest,
) -> Result<(), CliError> {
    let attached = AttachOptions { input: request.input, terminal: request.terminal };
    attached.check(cli)?;

    let run = cli.client.run_one_off(project, &request).await?;
    let number = run.number;
    if !request.attach {
        return cli.print(&format!("run {number} is on record; see `longshore jobs {project}`\n"));
    }

    match until_ended(cli, project, run, attached).await {
        Ok(StreamEnd::Interrupted) | Err(CliError { exit: Exit::Interrupted, .. }) => {
            cli.client.cancel_one_off(project, &OneOffChoice { number }).await?;
            Err(CliError::new(Exit::Interrupted, format!("run {number} is cancelled")))
        }
        end => streams::ended(cli, end?),
    }
}

/// The run of a one-off container with this number. Fails if it has ended without an exit code, as
/// at its time limit.
fn find_run(view: ActivityView, number: u64) -> Result<OneOffView, CliError> {
    let Some(run) = view.runs.into_iter().find(|run| run.number == number) else {
        return Err(CliError::new(Exit::Failed, format!("run {number} is not on record any more")));
    };
    if let Some(result) = &run.result
        && run.exit_code.is_none()
    {
        return Err(CliError::new(Exit::Failed, printable(&format!("{} {result}", run.container))));
    }
    Ok(run)
}

/// What a service or a job waits for, such as its image or a dependency.
fn waits_for(project: ProjectView, name: &str) -> Option<String> {
    project.services.into_iter().chain(project.jobs).find(|service| service.name == name)?.waiting
}

/// Waits until a one-off container has started, or its run has ended. Reports each new reason for
/// the wait.
async fn until_started(
    cli: &mut CliContext<'_>,
    project: &str,
    mut run: OneOffView,
) -> Result<OneOffView, CliError> {
    let mut reported = None;
    while matches!(run.state.as_str(), "waiting" | "starting") {
        run = find_run(activity_again(cli, project, "run").await?, run.number)?;
        if run.state != "waiting" {
            continue;
        }

        let view = look_again(cli, project, "run").await?;
        if let Some(why) = view.and_then(|view| waits_for(view, &run.service))
            && reported.as_ref() != Some(&why)
        {
            cli.terminal.report(&format!("{} {}\n", run.service, printable(&why)));
            reported = Some(why);
        }
    }
    Ok(run)
}

/// Connects the terminal to the run's container, from its start to its end.
async fn until_ended(
    cli: &mut CliContext<'_>,
    project: &str,
    run: OneOffView,
    attached: AttachOptions,
) -> Result<StreamEnd, CliError> {
    let run = until_started(cli, project, run).await?;
    let exec = ExecRequest { on: run.node, ..ExecRequest::default() };
    // `None`: neither stdout nor stderr is dropped.
    let end = attach::run_interactive(cli, &run.container, exec, attached, &mut Printer::only(None)).await?;

    // A container that was stopped at its time limit may still exit with 0. `find_run` fails for
    // such a run.
    if let Ok(view) = cli.client.project_activity(project).await {
        find_run(view, run.number)?;
    }
    Ok(end)
}
