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
use crate::cli::project_lookup::{find, is_rolling};
use longshore_api::client::ClientError;
use longshore_api::types::*;

const POLL: Duration = Duration::from_millis(200);
/// An update of one service ends within about a second, of which [`POLL`] would be a large part.
const EARLY_POLL: Duration = Duration::from_millis(50);
const EARLY_FOR: Duration = Duration::from_secs(2);
/// How long the node may fail to answer: long enough for its restart.
const SILENCE_MAX: Duration = Duration::from_secs(60);
/// How long a deploy may wait for a host before the command ends.
const BLOCKED_MAX: Duration = Duration::from_secs(10);

/// How often the last table is read again if a busy host has not told the state of its containers.
const EXTRA_LOOKS_MAX: u32 = 5;
const HEALTH_HINT: &str = "if the service only starts slowly, give its `healthcheck` a longer `start_period`; \
                           to run it without a check, set `healthcheck: {disable: true}`";

/// The project after a short pause, or `None` if it is gone. `what`: the work that the command
/// waits for, such as `deploy`, for the hint of an error.
pub(super) async fn look_again(
    cli: &mut CliContext<'_>,
    name: &str,
    what: &str,
) -> Result<Option<ProjectView>, CliError> {
    ask_again(cli, name, what, POLL, async |cli| find(&cli.client, name).await).await
}

/// Like [`look_again`], for the project's deploys, jobs and runs.
pub(super) async fn activity_again(
    cli: &mut CliContext<'_>,
    name: &str,
    what: &str,
) -> Result<ActivityView, CliError> {
    ask_again(cli, name, what, POLL, async |cli| cli.client.project_activity(name).await).await
}

/// Asks the node after `pause`, and again while it restarts or elects a leader. Ends at
/// Ctrl-C.
async fn ask_again<T>(
    cli: &mut CliContext<'_>,
    name: &str,
    what: &str,
    pause: Duration,
    ask: impl AsyncFn(&CliContext<'_>) -> Result<T, ClientError>,
) -> Result<T, CliError> {
    let begun = Instant::now();
    let goes_on = format!("the {what} goes on; see `longshore ls {name}`");

    // `ask` borrows all of `cli`, so the interrupt is taken out of it for that time.
    let mut interrupt = std::mem::replace(&mut cli.interrupt, Box::pin(std::future::pending()));
    let look = async {
        Runtime::sleep(pause).await;
        loop {
            match ask(cli).await {
                Err(error) if error.is_transient() && begun.elapsed() < SILENCE_MAX => {
                    Runtime::sleep(POLL).await
                }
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

/// Shows the progress of a deploy. Returns when it has ended, or has waited for a host for too
/// long.
pub(super) async fn until_ended(
    cli: &mut CliContext<'_>,
    begun: &DeployView,
) -> Result<ProjectView, CliError> {
    let mut progress = Progress::default();
    let mut last_unblocked = Instant::now();
    let mut extra_looks = 0;
    let early_until = Instant::now() + EARLY_FOR;
    loop {
        let name = &begun.project;
        let is_early = Instant::now() < early_until && extra_looks == 0;
        let pause = if is_early { EARLY_POLL } else { POLL };
        let view = ask_again(cli, name, "deploy", pause, async |cli| find(&cli.client, name).await).await?;
        let Some(view) = view.filter(|view| view.revision == begun.revision) else {
            let message = format!("a later command has replaced deploy {}", begun.revision);
            return Err(CliError::new(Exit::Failed, message).hint(format!("longshore ls {}", begun.project)));
        };
        progress.note_rollback(&view, cli.terminal);
        if !view.blocked {
            last_unblocked = Instant::now();
        }

        let has_ended = !is_rolling(&view);
        // A busy host may report late. A few more looks keep `unknown` out of the last table.
        let has_unknown_containers = containers_of(&view).any(|container| container.state == "unknown");
        if has_ended && has_unknown_containers && extra_looks < EXTRA_LOOKS_MAX {
            extra_looks += 1;
            continue;
        }
        if has_ended || last_unblocked.elapsed() > BLOCKED_MAX {
            progress.finish(cli.terminal);
            return Ok(view);
        }
        progress.show(&view, cli.terminal);
    }
}

fn containers_of(view: &ProjectView) -> impl Iterator<Item = &ServiceContainerView> {
    view.services.iter().flat_map(|service| &service.containers)
}

/// Waits for the end of a removal, without a time limit. Explains a long wait once. `before`: the
/// project when its removal began.
pub(super) async fn until_removed(cli: &mut CliContext<'_>, before: &ProjectView) -> Result<(), CliError> {
    let began = Instant::now();
    let mut has_explained = false;
    while let Some(view) = look_again(cli, &before.name, "removal").await?
        && view.state == ProjectState::Removing
    {
        if !has_explained && began.elapsed() > BLOCKED_MAX {
            has_explained = true;
            cli.terminal.report(
                "waiting until its containers have stopped; if a host is away, see `longshore status`\n",
            );
        }
    }
    Ok(())
}

/// Reports what went wrong in the project's last deploy, and returns how the command ends.
pub(super) fn verdict(view: &ProjectView, report: &mut dyn FnMut(&str)) -> Result<(), CliError> {
    if let Some(failure) = view.failure.as_ref().filter(|failure| !failure.output.is_empty()) {
        let lines: String = failure.output.lines().map(|line| format!("  | {}\n", printable(line))).collect();
        report(&format!("last output of {}:\n{lines}", failure.service));
    }
    let why = view.failure.as_ref().map(|failure| printable(&failure.why)).unwrap_or_default();
    // A deploy succeeds despite a failure only if the failed service is optional.
    if view.state == ProjectState::Deployed && view.failure.is_some() {
        report(&format!("warning: {why}; the others run without it, as `required: false` allows\n"));
    }

    match view.state {
        ProjectState::RolledBack => Err(rolled_back(view, &why)),
        ProjectState::Incomplete => Err(incomplete(view, &why)),
        // The caller has stopped waiting before the deploy's end.
        ProjectState::Deploying | ProjectState::RollingBack => Err(blocked(view)),
        ProjectState::Deployed | ProjectState::Removing | ProjectState::Removed => check_ports(view),
    }
}

fn rolled_back(view: &ProjectView, why: &str) -> CliError {
    let ProjectView { name, revision, .. } = view;
    let error = CliError::new(Exit::Failed, format!("deploy {revision} of {name} was rolled back: {why}"));
    if FailureCause::of(why) == FailureCause::Unhealthy { error.hint(HEALTH_HINT) } else { error }
}

/// The error for a deploy that has failed and was not rolled back. It is partial if another service
/// runs.
fn incomplete(view: &ProjectView, why: &str) -> CliError {
    let ProjectView { name, revision, .. } = view;
    let failed = view.failure.as_ref().map(|failure| &failure.service);
    let others_run = view.services.iter().any(|service| service.ready > 0 && Some(&service.name) != failed);
    let exit = if others_run { Exit::Partial } else { Exit::Failed };

    let see_logs = format!("see `longshore deploy logs {name}`, and deploy again");
    let hint = match FailureCause::of(why) {
        // It has left no container, and so no log.
        FailureCause::CannotStart => "remove the cause, and deploy again".to_owned(),
        FailureCause::Hook => format!("see `longshore logs {name} --previous`, and deploy again"),
        FailureCause::Unhealthy => format!("{see_logs}; {HEALTH_HINT}"),
        FailureCause::Other => see_logs,
    };
    CliError::new(exit, format!("deploy {revision} of {name} is incomplete: {why}")).hint(hint)
}

/// The error for a deploy that still waits for a host when the command gives up.
fn blocked(view: &ProjectView) -> CliError {
    let ProjectView { name, revision, .. } = view;
    let service = most_blocked_service(view);
    let waits = match service {
        Some(service) => format!("{} {}", service.name, service.waiting.as_deref().unwrap_or_default()),
        None => String::new(),
    };

    let hint = match service.and_then(host_wait) {
        Some(HostWait::ForData) => format!(
            "it goes on when that host is back; if the host is gone for good, `longshore status` has the \
             command that starts {name} elsewhere"
        ),
        Some(HostWait::ForRemoval) => "it goes on when that host is back, or removed".to_owned(),
        None => "it goes on when a host fits; see `longshore node ls`".to_owned(),
    };
    CliError::new(Exit::Partial, format!("deploy {revision} of {name} cannot end: {waits}")).hint(hint)
}

fn check_ports(view: &ProjectView) -> Result<(), CliError> {
    let Some(port) = view.unserved_ports.first() else { return Ok(()) };
    let message = format!("{} runs, but no host serves its port {port}", view.name);
    Err(CliError::new(Exit::Partial, message).hint("free the port, or publish another one"))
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

/// Whether a container is on its way to another state. One that starts after an exit may be in a
/// loop of crashes, and so does not count.
fn is_changing(container: &ServiceContainerView) -> bool {
    container.state == "stopping" || container.state == "starting" && container.exit_code.is_none()
}

/// Shows the progress of a stop or a start, and returns the last view of the project. `lags` tells
/// whether a service has yet to reach its new state. Returns when no service lags, when no
/// container has been changing for too long, or when the project is gone. `what`: `stop` or
/// `start`, for the hint of an error.
pub(super) async fn until_none_lags(
    cli: &mut CliContext<'_>,
    mut view: ProjectView,
    what: &str,
    lags: impl Fn(&ServiceView) -> bool,
) -> Result<ProjectView, CliError> {
    let mut progress = Progress::default();
    let mut last_change = Instant::now();
    while view.services.iter().any(&lags) {
        // `blocked`: a service waits for a host, which may never come.
        let patience = if view.blocked { BLOCKED_MAX } else { SILENCE_MAX };
        if last_change.elapsed() >= patience {
            break;
        }

        let Some(next) = look_again(cli, &view.name, what).await? else { break };
        view = next;
        progress.show(&view, cli.terminal);
        if containers_of(&view).any(is_changing) {
            last_change = Instant::now();
        }
    }
    progress.finish(cli.terminal);
    Ok(view)
}
