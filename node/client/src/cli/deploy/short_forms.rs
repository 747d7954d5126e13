//! Lets `restart`, `stop`, `start`, `exec` and `ps` mean a project, as they do in Compose.
//!
//! A name is first a service of this folder's project, then a container, and then a project.

use longshore_api::types::*;

use super::daily::Change;
use crate::cli::args::Format;
use crate::cli::attach::AttachOptions;
use crate::cli::cli_context::CliContext;
use crate::cli::containers::{self, ContainersArgs, StopArgs};
use crate::cli::engines::{self, PsArgs};
use crate::cli::error::{CliError, Exit};
use crate::cli::exec::{self, ExecArgs};
use crate::cli::output::printable;
use crate::cli::project_lookup::{has_service, last_known};
use crate::cli::project_origin::check_origin;
use crate::cli::project_source::{of_folder, refuse_a_cache, take_project};
use crate::cli::project_view;

/// Whether a command is about a project, judged by its `first` name. It is if there is no name, or
/// if the name is a service of this folder, or a project and no container.
pub(super) async fn means_a_project(
    cli: &mut CliContext<'_>,
    first: Option<&String>,
) -> Result<bool, CliError> {
    let Some(name) = first else { return Ok(true) };
    if of_folder(cli).await.is_some_and(|own| has_service(&own.view, name)) {
        return Ok(true);
    }

    // A project's group may have no quorum, and containers must be reachable then.
    let listed = cli.client.list_containers(None).await.unwrap_or_default().containers;
    // The name `web` also means the containers `web.1` and `web.2`.
    let is_container = listed
        .iter()
        .any(|container| container.name.split('.').next() == Some(name) || container.name == *name);
    Ok(!is_container && last_known(&cli.client, name).await.is_ok())
}

/// Some services of a project, or all if there are none.
struct ChosenServices {
    project: String,
    services: Vec<String>,
}

/// The service that a container's name stands for: `PROJECT-SERVICE`, or that of its only
/// container.
fn service_of_container(project: &ProjectView, name: &str) -> Option<String> {
    let is_named = |service: &&ServiceView| {
        name == format!("{}-{}", project.name, service.name)
            || matches!(&service.containers[..], [only] if only.name == name)
    };
    Some(project.services.iter().find(is_named)?.name.clone())
}

/// The services whose containers have these names, such as `shop-web`, if all are of one project.
async fn of_containers(cli: &CliContext<'_>, names: &[String]) -> Option<ChosenServices> {
    for project in cli.client.list_projects().await.ok()? {
        let services: Option<Vec<String>> =
            names.iter().map(|name| service_of_container(&project, name)).collect();
        if let Some(services) = services {
            return Some(ChosenServices { project: project.name, services });
        }
    }
    None
}

/// The services that the names on the line mean. `None`: they mean plain containers.
async fn chosen_services(
    cli: &mut CliContext<'_>,
    change: Change,
    args: &ContainersArgs,
) -> Result<Option<ChosenServices>, CliError> {
    let mut names = args.names.clone();
    if means_a_project(cli, names.first()).await? {
        let project = take_project(cli, &mut names).await?;
        return Ok(Some(ChosenServices { project, services: names }));
    }
    // `restart shop-web` names a container, and restarts its service.
    if change == Change::Restart && args.on.is_none() {
        return Ok(of_containers(cli, &names).await);
    }
    Ok(None)
}

fn options_of_containers() -> CliError {
    CliError::new(Exit::Usage, "--grace and --on are for containers, and not for the services of a project")
        .hint("leave them out; `stop_grace_period` in the compose file sets the time")
}

/// Restarts, stops or starts the chosen services, within the time of `--timeout`.
async fn change_services(
    cli: &mut CliContext<'_>,
    change: Change,
    chosen: ChosenServices,
    args: &ContainersArgs,
) -> Result<(), CliError> {
    if args.on.is_some() {
        return Err(options_of_containers());
    }

    let ChosenServices { project, services } = chosen;
    let changing =
        Box::pin(change.run_with(cli, &project, services, args.how.format(), args.how.is_detached()));
    let Some(ended) = longshore_api::timer::within(args.how.timeout(), changing).await else {
        return Err(CliError::new(Exit::Failed, "it has not ended within --timeout")
            .hint("it goes on; see `longshore ls`"));
    };
    ended
}

pub(in crate::cli) async fn restart(cli: &mut CliContext<'_>, args: StopArgs) -> Result<(), CliError> {
    match chosen_services(cli, Change::Restart, &args.containers).await? {
        Some(_) if args.grace.is_some() => Err(options_of_containers()),
        Some(chosen) => change_services(cli, Change::Restart, chosen, &args.containers).await,
        None => containers::restart::restart(cli, args).await,
    }
}

pub(in crate::cli) async fn stop(cli: &mut CliContext<'_>, args: StopArgs) -> Result<(), CliError> {
    match chosen_services(cli, Change::Stop, &args.containers).await? {
        Some(_) if args.grace.is_some() => Err(options_of_containers()),
        Some(chosen) => change_services(cli, Change::Stop, chosen, &args.containers).await,
        None => containers::stop(cli, args).await,
    }
}

pub(in crate::cli) async fn start(cli: &mut CliContext<'_>, args: ContainersArgs) -> Result<(), CliError> {
    match chosen_services(cli, Change::Start, &args).await? {
        Some(chosen) => change_services(cli, Change::Start, chosen, &args).await,
        None => containers::start(cli, args).await,
    }
}

/// `longshore exec`: runs a command in a container of a service, or in a plain container.
pub(in crate::cli) async fn exec(cli: &mut CliContext<'_>, mut args: ExecArgs) -> Result<(), CliError> {
    if args.index.is_some() || means_a_project(cli, Some(&args.name)).await? {
        // As in Compose, a service needs no `-it`.
        if !args.interactive && !args.tty {
            let usual = AttachOptions::implied(cli.terminal);
            args.interactive = usual.input;
            args.tty = usual.terminal;
        }
        exec_in_service(cli, args).await
    } else {
        exec::exec(cli, args).await
    }
}

/// Runs `[PROJECT] SERVICE COMMAND...` in a container of that service.
pub(super) async fn exec_in_service(cli: &mut CliContext<'_>, mut args: ExecArgs) -> Result<(), CliError> {
    // After a project's name, clap has taken the service for the first word of the command.
    args.command.insert(0, args.name.clone());
    let project = take_project(cli, &mut args.command).await?;
    let view = last_known(&cli.client, &project).await?;
    let service = args.command.remove(0);

    let container = running_container(&view, &service, args.index, args.on.as_deref())?;
    args.name = container.name.clone();
    args.on = Some(container.node.clone());
    args.index = None;
    exec::exec(cli, args).await
}

/// The states of a container that runs, the best one first.
const RUNNING_STATES: [&str; 4] = ["healthy", "running", "starting", "unhealthy"];

/// The healthiest container of a service. `index` counts from 1, and `on` names a node.
pub(super) fn running_container<'a>(
    view: &'a ProjectView,
    name: &str,
    index: Option<u32>,
    on: Option<&str>,
) -> Result<&'a ServiceContainerView, CliError> {
    let project = &view.name;
    let failed = |why: String| CliError::new(Exit::Failed, why).hint(format!("longshore ls {project}"));
    let Some(service) = view.services.iter().find(|service| service.name == name) else {
        return Err(failed(format!("{project} has no service {name:?}")));
    };
    refuse_a_cache(view, name)?;

    for state in RUNNING_STATES {
        for (number, container) in (1..).zip(&service.containers) {
            let is_meant =
                index.is_none_or(|index| index == number) && on.is_none_or(|node| node == container.node);
            if is_meant && container.state == state {
                return Ok(container);
            }
        }
    }

    let which = index.map(|index| format!(" {index}")).unwrap_or_default();
    let why = service.waiting.as_ref().map(|why| format!(": it {}", printable(why))).unwrap_or_default();
    Err(failed(format!("{name} has no running container{which}{why}")))
}

/// In a project's folder, a plain `ps` lists only that project. With options it lists the whole
/// fleet, so that what a script reads does not depend on its folder.
pub(in crate::cli) async fn ps(cli: &mut CliContext<'_>, args: PsArgs) -> Result<(), CliError> {
    let list = args.engines.list;
    let is_plain = !args.all && args.engines.on.is_none() && !list.quiet && list.format == Format::Table;
    if is_plain
        && let Some(own) = of_folder(cli).await
        && !own.view.services.is_empty()
        // A project of the same name may have been deployed from another folder.
        && check_origin(&own.view, &own.folder).is_ok()
    {
        cli.show(Format::Table, &own.view, project_view::container_table)?;
        let name = &own.view.name;
        cli.terminal.report(&format!("only those of {name}; `longshore ps --all` lists all containers\n"));
        return Ok(());
    }
    engines::ps(cli, args).await
}
