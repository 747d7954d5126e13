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
use super::files::{Files, PullPolicy, Selection};
use super::members::{exit_of_service, members};
use super::up::{deploy_quietly, remove_containers};
use crate::cli::args::args_of;
use crate::cli::cli_context::CliContext;
use crate::cli::error::{CliError, Exit};
use crate::cli::project_lookup::is_rolling;
use crate::cli::project_source::{SourceArgs, is_in_file};

const KILL: &str = "SIGKILL";
const POLL: Duration = Duration::from_millis(200);
/// How long `kill` keeps containers frozen while it puts their stop on record. Without a majority,
/// a stop gets no answer.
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

/// Waits for the end of a deploy, during which the fleet refuses to stop, start or restart
/// services. Returns the project's last view, also if the deploy is stuck waiting for a host.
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

/// Stops services, and waits for that. With `timeout_s`, kills the containers that take longer.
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
    let stop = Box::pin(Change::Stop.run(cli, project, services.clone()));
    let Some(seconds) = timeout_s else { return stop.await };
    let kill = Box::pin(kill_laggards(&client, project, &services, Duration::from_secs(seconds.into())));
    tokio::select! {
        biased;
        stopped = stop => stopped,
        never = kill => match never {},
    }
}

/// Kills the containers that have been stopping for longer than `grace`. Each service has its own
/// time, since it is only stopped after those that depend on it. Runs until it is dropped.
async fn kill_laggards(client: &Client, project: &str, services: &[String], grace: Duration) -> Infallible {
    let mut stopping_since = BTreeMap::new();
    loop {
        Runtime::sleep(POLL).await;
        let Ok(view) = client.inspect_project(project).await else { continue };

        let mut late = Vec::new();
        for service in view.services.iter().filter(|service| services.contains(&service.name)) {
            if service.containers.iter().any(|container| container.state == "stopping") {
                let since = stopping_since.entry(service.name.clone()).or_insert_with(Instant::now);
                if since.elapsed() >= grace {
                    late.push(service.name.clone());
                }
            }
        }
        // If that fails, the stop ends them at the end of their `stop_grace_period`.
        let _ = send_signal(client, &view, &late, KILL).await;
    }
}

/// Sends a signal to the running containers of these services. Returns the services that had one.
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
    Ok(running.into_iter().map(|member| member.service.name.clone()).collect())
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
    Change::Start.run(cli, &view.name, services).await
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

    // A restart has no time limit of its own, so a shorter one needs a stop first.
    if options.timeout.is_some_and(|seconds| seconds < USUAL_GRACE_S) {
        stop_services(cli, &project, &services, options.timeout).await?;
    }
    Change::Restart.run(cli, &project, services).await
}

/// `compose kill`: sends a signal to the containers. After SIGKILL the services stay stopped, as
/// under Docker.
pub(super) async fn kill(
    cli: &mut CliContext<'_>,
    files: &Files,
    options: KillOptions,
) -> Result<(), CliError> {
    let Some(selection) = files.select(cli, &options.services).await? else { return Ok(()) };
    let signal = options.signal.to_uppercase();
    let is_sigkill = [KILL, "KILL", "9"].contains(&signal.as_str());
    if is_sigkill {
        // Keeps the fleet from restarting the containers. They must be killed even if this fails;
        // the stop below reports its own failures.
        let _ = freeze_and_stop(&cli.client, &selection).await;
    }

    let signalled = send_signal(&cli.client, &selection.view, &selection.services, &signal).await?;
    if signalled.is_empty() {
        cli.terminal.report("no container runs\n");
    } else if is_sigkill {
        stop_services(cli, &selection.view.name, &signalled, Some(0)).await?;
    }
    Ok(())
}

/// Prepares a SIGKILL. Docker does not restart a container that a user has killed, and so the fleet
/// must not: the stop is put on record first. The containers are frozen before that, so that they
/// cannot act on their stop signal.
async fn freeze_and_stop(client: &Client, selection: &Selection) -> Result<(), ClientError> {
    let services = send_signal(client, &selection.view, &selection.services, "SIGSTOP").await?;
    if !services.is_empty() {
        let client = client.clone().with_reply_timeout(FROZEN_MAX);
        client.stop_project(&selection.view.name, &ServiceChoice { services }).await?;
    }
    Ok(())
}

/// `compose down`: removes the whole project if no service would stay, and otherwise only the
/// containers of the selected services and of their dependants.
pub(super) async fn down(
    cli: &mut CliContext<'_>,
    files: &Files,
    options: DownOptions,
) -> Result<(), CliError> {
    let Some(mut selection) = files.select(cli, &options.services).await? else { return Ok(()) };
    add_dependants(&mut selection);
    let name = &selection.view.name;
    let removes_orphans =
        options.remove_orphans || selection.file.as_ref().is_some_and(|file| file.removes_orphans);
    let staying = staying_services(&selection, removes_orphans);
    // Compose leaves orphans and other profiles alone. A plain `longshore down`, typed without
    // `compose` (`is_short`) and without services, removes them too.
    let removes_all = staying.is_empty() || files.is_short && options.services.is_empty();
    let staying = staying.join(", ");

    if options.volumes {
        if !removes_all {
            let message = format!("--volumes deletes those of the whole project, but {staying} would stay");
            return Err(
                CliError::new(Exit::Usage, message).hint(format!("longshore down --volumes -p {name}"))
            );
        }
        // Refuses to delete the data of a project that came from another folder of the same name.
        files.check_owner_of_data(&selection.view)?;
    }

    if options.timeout.is_some() {
        stop_services(cli, name, &selection.services, options.timeout).await?;
    }
    if removes_all {
        return remove::down(cli, whole_project_args(files, name, &options)?).await;
    }
    remove_services(cli, files, &selection.with_containers(), removes_orphans).await?;
    cli.terminal.report(&format!("note: {name} keeps {staying}; `longshore down {name}` removes all\n"));
    Ok(())
}

/// The services that still have containers after `down` has removed the selected ones. An orphan is
/// a deployed service that the file does not have.
fn staying_services(selection: &Selection, removes_orphans: bool) -> Vec<String> {
    let mut staying = Vec::new();
    for service in &selection.view.services {
        let is_orphan = selection.file.as_ref().is_some_and(|file| !is_in_file(file, &service.name));
        let goes = selection.services.contains(&service.name) || removes_orphans && is_orphan;
        if service.wanted > 0 && !goes {
            staying.push(service.name.clone());
        }
    }
    staying
}

/// Translates `options` into the arguments of the command that removes a whole project.
fn whole_project_args(
    files: &Files,
    project: &str,
    options: &DownOptions,
) -> Result<remove::DownArgs, CliError> {
    let mut words = vec!["-p", project];
    if options.volumes {
        words.push("--volumes");
    }
    // `is_short`: the user has typed `longshore down`. `longshore compose down` acts as Compose
    // does, which deletes no folders and does not ask.
    if !files.is_short {
        if options.volumes {
            words.push("--keep-folders");
        }
        words.push("--yes");
    }
    args_of(&words)
}

/// Also selects the services that depend on the selected ones, directly or not.
fn add_dependants(selection: &mut Selection) {
    let Selection { services: selected, file: Some(file), .. } = selection else { return };
    loop {
        let dependant = file.services.iter().find(|(name, service)| {
            !selected.contains(name) && service.depends_on.keys().any(|needed| selected.contains(needed))
        });
        let Some((name, _)) = dependant else { return };
        selected.push(name.clone());
    }
}

/// Removes the containers of these services, with a deploy. The services stay in the project, since
/// others may depend on them. `prune`: orphans are removed too.
async fn remove_services(
    cli: &mut CliContext<'_>,
    files: &Files,
    services: &[String],
    prune: bool,
) -> Result<(), CliError> {
    if services.is_empty() {
        return Ok(());
    }

    let with_dependencies = false;
    let mut project = files.load_services(services, with_dependencies)?;
    files.set_pull_policy(&mut project, PullPolicy::Missing);
    for (_, service) in project.services.iter_mut().filter(|(name, _)| services.contains(name)) {
        remove_containers(service);
    }
    deploy_quietly(cli, project, UpArgs { prune, ..args_of(&[])? }).await
}

/// `compose rm`: removes the containers of the stopped services, and with `--stop` also those of
/// running ones.
pub(super) async fn remove(
    cli: &mut CliContext<'_>,
    files: &Files,
    options: RemoveOptions,
) -> Result<(), CliError> {
    let Some(selection) = files.select(cli, &options.services).await? else { return Ok(()) };
    let mut services = selection.with_containers();
    if !options.stop {
        for running in selection.view.services.iter().filter(|service| !follow::has_stopped(service)) {
            services.retain(|name| *name != running.name);
        }
    }
    if services.is_empty() {
        cli.terminal.report("no container is stopped; --stop also removes running ones\n");
        return Ok(());
    }

    cli.terminal.confirm(&format!("Remove the containers of {}?", services.join(", ")), options.force)?;
    let prune = false;
    remove_services(cli, files, &services, prune).await
}

/// `compose wait`: waits until each service has exited, and exits with the code of the last one.
pub(super) async fn wait(
    cli: &mut CliContext<'_>,
    files: &Files,
    options: WaitOptions,
) -> Result<(), CliError> {
    let Selection { mut view, services, .. } = files.select_deployed(cli, &options.services).await?;
    let mut code = 0;
    for name in &services {
        code = until_exited(cli, &mut view, name).await?;
        cli.print(&format!("{name} exited with code {code}\n"))?;
    }

    if options.down_project {
        remove::down(cli, args_of(&[&view.name])?).await?;
    }
    exit_with(code)
}

/// Returns the exit code of a service, once it has exited or was stopped. Keeps `view` up to date.
async fn until_exited(cli: &mut CliContext<'_>, view: &mut ProjectView, name: &str) -> Result<i64, CliError> {
    loop {
        let service = view.services.iter().find(|service| service.name == name);
        let containers = service.map(|service| service.containers.as_slice()).unwrap_or_default();
        let stopped = containers.iter().find(|container| container.state == "stopped");
        if let Some(code) = exit_of_service(view, name).or(stopped.and_then(|container| container.exit_code))
        {
            return Ok(code);
        }
        if containers.is_empty() && !is_rolling(view) {
            return Err(CliError::new(Exit::Failed, format!("{name} has no container")));
        }

        let next = follow::look_again(cli, &view.name, "service").await?;
        *view = next.ok_or_else(|| CliError::new(Exit::Failed, "the project was removed"))?;
    }
}
