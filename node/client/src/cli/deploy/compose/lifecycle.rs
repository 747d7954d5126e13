//! `compose down`, `stop`, `start`, `restart`, `kill`, `rm` and `wait`.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::time::Duration;

use clap::Args;
use longshore_api::client::{Client, ClientError};
use longshore_api::types::*;
use longshore_core::{Instant, Runtime};

use super::super::daily::Change;
use super::super::{UpArgs, follow, remove};
use super::files::{Files, PullPolicy, Selection, is_in_file, load};
use super::members::{exit_of_service, is_rolling, members};
use super::up::{deploy_quietly, remove_containers};
use crate::cli::args::{Format, args_of};
use crate::cli::cli_context::CliContext;
use crate::cli::error::{CliError, Exit};
use crate::cli::project_source::SourceArgs;

const KILL: &str = "SIGKILL";
const POLL: Duration = Duration::from_millis(200);
/// Without a majority, a stop gets no answer.
const FROZEN_MAX: Duration = Duration::from_secs(3);
/// Docker's time between the stop signal and SIGKILL.
const USUAL_GRACE_S: u32 = 10;

#[derive(Debug, Args)]
pub(super) struct DownOptions {
    /// Only these services, and those that depend on them
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
    /// Also delete the project's volumes
    #[arg(long, short)]
    volumes: bool,
    /// Also remove the services that are no longer in the file
    #[arg(long)]
    remove_orphans: bool,
    /// Kill the containers that have not stopped after this time
    #[arg(long, short, value_name = "SECONDS")]
    timeout: Option<u32>,
    #[command(flatten)]
    pub(super) source: SourceArgs,
}

#[derive(Debug, Args)]
pub(super) struct StopOptions {
    /// Only these services
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
    /// Kill the containers that have not stopped after this time
    #[arg(long, short, value_name = "SECONDS")]
    timeout: Option<u32>,
}

#[derive(Debug, Args)]
pub(super) struct StartOptions {
    /// Only these services, and those that they depend on
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
    /// Has no effect: the command always waits until the services are ready
    #[arg(long)]
    wait: bool,
}

#[derive(Debug, Args)]
pub(super) struct KillOptions {
    /// Only these services
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
    /// Name or number of the signal
    #[arg(long, short, default_value = KILL)]
    signal: String,
}

#[derive(Debug, Args)]
pub(super) struct RemoveOptions {
    /// Only these services
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
    /// Do not ask for confirmation
    #[arg(long, short)]
    force: bool,
    /// Stop the containers first
    #[arg(long, short)]
    stop: bool,
    /// Anonymous volumes go with their containers, unless they have data
    #[arg(long, short)]
    volumes: bool,
}

#[derive(Debug, Args)]
pub(super) struct WaitOptions {
    /// Wait for these services
    #[arg(required = true, value_name = "SERVICE")]
    services: Vec<String>,
    /// Then remove the project
    #[arg(long)]
    down_project: bool,
}

/// Ends the command with the exit code of a container.
pub(super) fn exit_with(code: i64) -> Result<(), CliError> {
    if code == 0 {
        return Ok(());
    }
    Err(CliError::quiet(Exit::Command(u8::try_from(code).unwrap_or(u8::MAX))))
}

/// The fleet refuses to stop, start or restart services during a deploy.
async fn until_settled(cli: &mut CliContext<'_>, project: &str) -> Result<ProjectView, CliError> {
    let mut view = cli.client.inspect_project(project).await?;
    if is_rolling(&view) {
        cli.terminal.report(&format!("waiting for the end of deploy {}\n", view.revision));
    }
    while is_rolling(&view) && !view.blocked {
        let Some(next) = follow::look_again(cli, project, "deploy").await? else { break };
        view = next;
    }
    Ok(view)
}

pub(super) async fn stop_services(
    cli: &mut CliContext<'_>,
    project: &str,
    services: &[String],
    timeout_s: Option<u32>,
) -> Result<(), CliError> {
    let view = until_settled(cli, project).await?;
    let deployed = view.services.into_iter().chain(view.jobs).map(|service| service.name);
    let services = Vec::from_iter(deployed.filter(|name| services.contains(name)));
    if services.is_empty() {
        return Ok(());
    }
    if timeout_s.is_some_and(|seconds| seconds > USUAL_GRACE_S) {
        cli.terminal
            .report("note: --timeout cannot exceed a service's `stop_grace_period`, by default 10s\n");
    }

    let client = cli.client.clone();
    let stop = Box::pin(Change::Stop.run(cli, (project.to_owned(), services.clone()), Format::Table, false));
    let Some(seconds) = timeout_s else { return stop.await };
    let kill = Box::pin(kill_laggards(&client, project, &services, Duration::from_secs(seconds.into())));
    tokio::select! {
        biased;
        stopped = stop => stopped,
        never = kill => match never {},
    }
}

/// Each service has its own time, since it is only stopped after those that depend on it.
async fn kill_laggards(client: &Client, project: &str, services: &[String], grace: Duration) -> Infallible {
    let mut stopping_since = BTreeMap::new();
    loop {
        Runtime::sleep(POLL).await;
        let Ok(view) = client.inspect_project(project).await else { continue };
        let mut late = Vec::new();
        for service in view.services.iter().filter(|service| services.contains(&service.name)) {
            let is_stopping = service.containers.iter().any(|container| container.state == "stopping");
            if is_stopping
                && stopping_since.entry(service.name.clone()).or_insert_with(Instant::now).elapsed() >= grace
            {
                late.push(service.name.clone());
            }
        }
        // If that fails, the stop ends them at the end of their `stop_grace_period`.
        let _ = send_signal(client, &view, &late, KILL).await;
    }
}

/// Returns the services that had a running container.
async fn send_signal(
    client: &Client,
    view: &ProjectView,
    services: &[String],
    signal: &str,
) -> Result<Vec<String>, ClientError> {
    let mut running = members(client, view, services).await?;
    running.retain(|member| member.is_up());
    for member in &running {
        let request = SignalRequest::new(signal.to_owned(), Some(member.container.node.clone()));
        client.signal(&member.container.id, &request).await?;
    }
    Ok(running.into_iter().map(|member| member.service).collect())
}

pub(super) async fn stop(
    cli: &mut CliContext<'_>,
    files: &Files,
    options: StopOptions,
) -> Result<(), CliError> {
    let Some(selection) = files.select(cli, &options.services).await? else { return Ok(()) };
    stop_services(cli, &selection.view.name, &selection.services, options.timeout).await
}

pub(super) async fn start(
    cli: &mut CliContext<'_>,
    files: &Files,
    options: StartOptions,
) -> Result<(), CliError> {
    let Selection { view, services, .. } = files.select_deployed(cli, &options.services).await?;
    until_settled(cli, &view.name).await?;
    Change::Start.run(cli, (view.name, services), Format::Table, false).await
}

pub(super) async fn restart(
    cli: &mut CliContext<'_>,
    files: &Files,
    options: StopOptions,
) -> Result<(), CliError> {
    let Some(selection) = files.select(cli, &options.services).await? else { return Ok(()) };
    let services = selection.with_containers();
    let project = selection.view.name;
    if services.is_empty() {
        return Ok(());
    }
    until_settled(cli, &project).await?;
    if options.timeout.is_some_and(|seconds| seconds < USUAL_GRACE_S) {
        stop_services(cli, &project, &services, options.timeout).await?;
    }
    Change::Restart.run(cli, (project, services), Format::Table, false).await
}

pub(super) async fn kill(
    cli: &mut CliContext<'_>,
    files: &Files,
    options: KillOptions,
) -> Result<(), CliError> {
    let Some(selection) = files.select(cli, &options.services).await? else { return Ok(()) };
    let signal = options.signal.to_uppercase();
    let is_final = [KILL, "KILL", "9"].contains(&signal.as_str());
    if is_final {
        // Whatever this says, the containers must be killed; the stop below reports its failures.
        let _ = freeze_and_stop(&cli.client, &selection).await;
    }
    let signalled = send_signal(&cli.client, &selection.view, &selection.services, &signal).await?;
    if signalled.is_empty() {
        cli.terminal.report("no container runs\n");
    } else if is_final {
        stop_services(cli, &selection.view.name, &signalled, Some(0)).await?;
    }
    Ok(())
}

/// Docker does not restart a container that a user has killed, so the stop is put on record first. A
/// frozen process cannot act on its stop signal.
async fn freeze_and_stop(client: &Client, selection: &Selection) -> Result<(), ClientError> {
    let services = send_signal(client, &selection.view, &selection.services, "SIGSTOP").await?;
    if !services.is_empty() {
        let client = client.clone().with_reply_timeout(FROZEN_MAX);
        client.stop_project(&selection.view.name, &ServiceChoice { services }).await?;
    }
    Ok(())
}

pub(super) async fn down(
    cli: &mut CliContext<'_>,
    files: &Files,
    options: DownOptions,
) -> Result<(), CliError> {
    let Some(mut selection) = files.select(cli, &options.services).await? else { return Ok(()) };
    let name = selection.view.name.clone();
    add_dependants(&mut selection);
    let file = selection.file.as_ref();
    let removes_orphans = options.remove_orphans || file.is_some_and(|file| file.removes_orphans);
    let is_orphan = |name: &str| file.is_some_and(|file| !is_in_file(file, name));
    let stays = |service: &&ServiceView| {
        let goes = selection.services.contains(&service.name) || removes_orphans && is_orphan(&service.name);
        service.wanted > 0 && !goes
    };
    let staying = Vec::from_iter(selection.view.services.iter().filter(stays).map(|it| it.name.clone()));
    let removes_all = staying.is_empty() || files.is_short && options.services.is_empty();
    if options.volumes && !removes_all {
        let message =
            format!("--volumes deletes those of the whole project, but {} would stay", staying.join(", "));
        return Err(CliError::new(Exit::Usage, message).hint(format!("longshore down --volumes -p {name}")));
    }
    if options.volumes {
        files.check_owner_of_data(&selection.view)?;
    }

    if options.timeout.is_some() {
        stop_services(cli, &name, &selection.services, options.timeout).await?;
    }
    if !removes_all {
        remove_services(cli, files, &selection.with_containers(), removes_orphans).await?;
        cli.terminal.report(&format!(
            "note: {name} keeps {}; `longshore down {name}` removes all\n",
            staying.join(", ")
        ));
        return Ok(());
    }
    let mut words = vec!["-p", name.as_str()];
    words.extend(options.volumes.then_some("--volumes"));
    words.extend((options.volumes && !files.is_short).then_some("--keep-folders"));
    // Compose does not ask.
    words.extend((!files.is_short).then_some("--yes"));
    remove::down(cli, args_of(&words)?).await
}

fn add_dependants(selection: &mut Selection) {
    let Selection { services, file: Some(file), .. } = selection else { return };
    while let Some((name, _)) = file.services.iter().find(|(name, service)| {
        !services.contains(name) && service.depends_on.keys().any(|needed| services.contains(needed))
    }) {
        services.push(name.clone());
    }
}

/// The services stay in the project without containers, since others may depend on them.
async fn remove_services(
    cli: &mut CliContext<'_>,
    files: &Files,
    services: &[String],
    prune: bool,
) -> Result<(), CliError> {
    if services.is_empty() {
        return Ok(());
    }
    let mut project = load(&files.input_for(services, true))?;
    files.set_pull_policy(&mut project, PullPolicy::Missing);
    for (_, service) in project.services.iter_mut().filter(|(name, _)| services.contains(name)) {
        remove_containers(service);
    }
    deploy_quietly(cli, project, UpArgs { prune, ..args_of(&[])? }).await
}

pub(super) async fn remove(
    cli: &mut CliContext<'_>,
    files: &Files,
    options: RemoveOptions,
) -> Result<(), CliError> {
    let Some(selection) = files.select(cli, &options.services).await? else { return Ok(()) };
    let mut services = selection.with_containers();
    for service in selection.view.services.iter().filter(|service| !follow::has_stopped(service)) {
        services.retain(|name| options.stop || *name != service.name);
    }
    if services.is_empty() {
        cli.terminal.report("no container is stopped; --stop also removes running ones\n");
        return Ok(());
    }
    cli.terminal.confirm(&format!("Remove the containers of {}?", services.join(", ")), options.force)?;
    remove_services(cli, files, &services, false).await
}

pub(super) async fn wait(
    cli: &mut CliContext<'_>,
    files: &Files,
    options: WaitOptions,
) -> Result<(), CliError> {
    let Selection { mut view, services, .. } = files.select_deployed(cli, &options.services).await?;
    let mut code = 0;
    for name in &services {
        code = loop {
            let service = view.services.iter().find(|service| service.name == *name);
            let containers = service.map_or(&[][..], |service| &service.containers[..]);
            let of_stopped = containers.iter().find(|it| it.state == "stopped").and_then(|it| it.exit_code);
            if let Some(code) = exit_of_service(&view, name).or(of_stopped) {
                break code;
            }
            if containers.is_empty() && !is_rolling(&view) {
                return Err(CliError::new(Exit::Failed, format!("{name} has no container")));
            }
            let gone = || CliError::new(Exit::Failed, "the project was removed");
            view = follow::look_again(cli, &view.name, "service").await?.ok_or_else(gone)?;
        };
        cli.print(&format!("{name} exited with code {code}\n"))?;
    }
    if options.down_project {
        remove::down(cli, args_of(&[&view.name])?).await?;
    }
    exit_with(code)
}
