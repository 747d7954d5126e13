//! Waits for the end of a deploy or a removal, shows its progress, and judges the result.

use std::time::Duration;

use longshore_core::{Instant, Runtime};
use longshore_model::messages::container_state;
use longshore_model::messages::deploy_failure::FailureCause;
use longshore_model::messages::host_wait::HostWait;

use super::progress::Progress;
use crate::cli::cli_context::CliContext;
use crate::cli::error::{CliError, Exit};
use crate::cli::output::printable;
use crate::cli::project_lookup::find;
use longshore_api::client::ClientError;
use longshore_api::types::*;

const POLL: Duration = Duration::from_millis(200);
/// How long the node may fail to answer: long enough for its restart.
const SILENCE_MAX: Duration = Duration::from_secs(60);
/// How long a deploy may wait for a host before the command ends.
const BLOCKED_MAX: Duration = Duration::from_secs(10);

/// How often the last table is read again if a busy host has not told the state of its containers.
const LAST_LOOKS_MAX: u32 = 5;
const HEALTH_HINT: &str = "if the service only starts slowly, give its `healthcheck` a longer `start_period`; \
                           to run it without a check, set `healthcheck: {disable: true}`";

/// The project after a moment. `None`: it is gone.
pub(super) async fn look_again(
    cli: &mut CliContext<'_>,
    name: &str,
    what: &str,
) -> Result<Option<ProjectView>, CliError> {
    ask_again(cli, (name, what), async |cli| find(&cli.client, name).await).await
}

/// Its activity after a moment.
pub(super) async fn activity_again(
    cli: &mut CliContext<'_>,
    name: &str,
    what: &str,
) -> Result<ActivityView, CliError> {
    ask_again(cli, (name, what), async |cli| cli.client.project_activity(name).await).await
}

async fn ask_again<T>(
    cli: &mut CliContext<'_>,
    (name, what): (&str, &str),
    ask: impl AsyncFn(&CliContext<'_>) -> Result<T, ClientError>,
) -> Result<T, CliError> {
    let (begun, goes_on) = (Instant::now(), format!("the {what} goes on; see `longshore ls {name}`"));
    let mut interrupt = std::mem::replace(&mut cli.interrupt, Box::pin(std::future::pending()));
    let look = async {
        loop {
            Runtime::sleep(POLL).await;
            match ask(cli).await {
                Err(error) if error.is_transient() && begun.elapsed() < SILENCE_MAX => {}
                found => return found.map_err(|error| CliError::from(error).hint(&goes_on)),
            }
        }
    };
    let found = tokio::select! {
        biased;
        () = &mut interrupt => Err(CliError::new(Exit::Interrupted, "interrupted").hint(&goes_on)),
        found = look => found,
    };
    cli.interrupt = interrupt;
    found
}

/// Returns when the deploy has ended, or has waited for a host for too long.
pub(super) async fn until_ended(
    cli: &mut CliContext<'_>,
    begun: &DeployView,
) -> Result<ProjectView, CliError> {
    let mut progress = Progress::default();
    let mut moving = Instant::now();
    let mut last_looks = 0;
    loop {
        let view = look_again(cli, &begun.project, "deploy").await?;
        let Some(view) = view.filter(|view| view.revision == begun.revision) else {
            let error = CliError::new(
                Exit::Failed,
                format!("a later command has replaced deploy {}", begun.revision),
            );
            return Err(error.hint(format!("longshore ls {}", begun.project)));
        };
        progress.note_rollback(&view, cli.terminal);
        if !view.blocked {
            moving = Instant::now();
        }
        let has_ended = !matches!(view.state, ProjectState::Deploying | ProjectState::RollingBack);
        let is_unknown = view.services.iter().flat_map(|it| &it.containers).any(|it| it.state == "unknown");
        if has_ended && is_unknown && last_looks < LAST_LOOKS_MAX {
            last_looks += 1;
            continue;
        }
        if has_ended || moving.elapsed() > BLOCKED_MAX {
            progress.finish(cli.terminal);
            return Ok(view);
        }
        progress.show(&view, cli.terminal);
    }
}

pub(super) async fn until_removed(cli: &mut CliContext<'_>, before: &ProjectView) -> Result<(), CliError> {
    let mut began = Some(Instant::now());
    while look_again(cli, &before.name, "removal").await?.is_some_and(|it| it.state == ProjectState::Removing)
    {
        if began.take_if(|at| at.elapsed() > BLOCKED_MAX).is_some() {
            cli.terminal.report(
                "waiting until its containers have stopped; if a host is away, see `longshore status`\n",
            );
        }
    }
    Ok(())
}

/// Reports what went wrong, and returns how the command ends.
pub(super) fn verdict(view: &ProjectView, report: &mut dyn FnMut(&str)) -> Result<(), CliError> {
    let ProjectView { name, revision, .. } = view;
    if let Some(failure) = view.failure.as_ref().filter(|failure| !failure.output.is_empty()) {
        let lines: String = failure.output.lines().map(|line| format!("  | {}\n", printable(line))).collect();
        report(&format!("last output of {}:\n{lines}", failure.service));
    }
    let why = view.failure.as_ref().map(|failure| printable(&failure.why)).unwrap_or_default();
    let some_run = view
        .services
        .iter()
        .any(|it| it.ready > 0 && view.failure.as_ref().is_none_or(|failed| failed.service != it.name));
    let cause = FailureCause::of(&why);
    let is_unhealthy = cause == FailureCause::Unhealthy;
    if view.state == ProjectState::Deployed && view.failure.is_some() {
        report(&format!("warning: {why}; the others run without it, as `required: false` allows\n"));
    }
    match (view.state, view.unserved_ports.first()) {
        (ProjectState::RolledBack, _) => {
            let error =
                CliError::new(Exit::Failed, format!("deploy {revision} of {name} was rolled back: {why}"));
            Err(if is_unhealthy { error.hint(HEALTH_HINT) } else { error })
        }
        (ProjectState::Incomplete, _) => {
            let exit = if some_run { Exit::Partial } else { Exit::Failed };
            let error = CliError::new(exit, format!("deploy {revision} of {name} is incomplete: {why}"));
            let logs = match cause {
                // It has left no container, and so no log.
                FailureCause::CannotStart => "remove the cause, and deploy again".to_owned(),
                FailureCause::Hook => {
                    format!("see `longshore logs {name} --previous`, and deploy again")
                }
                FailureCause::Unhealthy | FailureCause::Other => {
                    format!("see `longshore deploy logs {name}`, and deploy again")
                }
            };
            Err(error.hint(if is_unhealthy { format!("{logs}; {HEALTH_HINT}") } else { logs }))
        }
        (ProjectState::Deploying | ProjectState::RollingBack, _) => {
            let waiting = most_blocked_service(view);
            let waits = waiting.map(|service| {
                format!("{} {}", service.name, service.waiting.as_deref().unwrap_or_default())
            });
            let waits = waits.unwrap_or_default();
            let hint = match waiting.and_then(host_wait) {
                Some(HostWait::ForData) => format!(
                    "it goes on when that host is back; if the host is gone for good, `longshore status` has the \
                     command that starts {name} elsewhere"
                ),
                Some(HostWait::ForRemoval) => "it goes on when that host is back, or removed".to_owned(),
                None => "it goes on when a host fits; see `longshore node ls`".to_owned(),
            };
            Err(CliError::new(Exit::Partial, format!("deploy {revision} of {name} cannot end: {waits}"))
                .hint(hint))
        }
        (_, Some(port)) => {
            let error =
                CliError::new(Exit::Partial, format!("{name} runs, but no host serves its port {port}"));
            Err(error.hint("free the port, or publish another one"))
        }
        (_, None) => Ok(()),
    }
}

fn host_wait(service: &ServiceView) -> Option<HostWait> {
    HostWait::of(service.waiting.as_deref()?)
}

/// The first service whose data is on a host that is away, or else the first one that waits.
fn most_blocked_service(view: &ProjectView) -> Option<&ServiceView> {
    let with_data = view.services.iter().find(|service| host_wait(service) == Some(HostWait::ForData));
    with_data.or_else(|| view.services.iter().find(|service| service.waiting.is_some()))
}

/// Whether no container of a service runs.
pub(super) fn has_stopped(service: &ServiceView) -> bool {
    service.containers.iter().all(|container| container_state::has_ended(&container.state))
}

/// Returns when no service lags, or the project has been stuck for too long.
pub(super) async fn until_none_lags(
    cli: &mut CliContext<'_>,
    mut view: ProjectView,
    what: &str,
    lags: impl Fn(&ServiceView) -> bool,
) -> Result<ProjectView, CliError> {
    let (mut progress, mut moving) = (Progress::default(), Instant::now());
    while view.services.iter().any(&lags)
        && moving.elapsed() < if view.blocked { BLOCKED_MAX } else { SILENCE_MAX }
    {
        let Some(next) = look_again(cli, &view.name, what).await? else { break };
        view = next;
        progress.show(&view, cli.terminal);
        let is_moving = |it: &ServiceContainerView| {
            it.state == "stopping" || it.state == "starting" && it.exit_code.is_none()
        };
        if view.services.iter().flat_map(|it| &it.containers).any(is_moving) {
            moving = Instant::now();
        }
    }
    progress.finish(cli.terminal);
    Ok(view)
}
