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

pub(super) async fn means_a_project(
    cli: &mut CliContext<'_>,
    first: Option<&String>,
) -> Result<bool, CliError> {
    let Some(name) = first else { return Ok(true) };
    if of_folder(cli).await.is_some_and(|(own, _)| has_service(&own, name)) {
        return Ok(true);
    }
    // A project's group may have no quorum, and containers must be reachable then.
    let listed = cli.client.list_containers(None).await.unwrap_or_default().containers;
    let is_container = listed.iter().any(|it| it.name.split('.').next() == Some(name) || it.name == *name);
    Ok(!is_container && last_known(&cli.client, name).await.is_ok())
}

/// The project and the services that have containers with these names, such as `shop-web`.
async fn of_containers(cli: &CliContext<'_>, names: &[String]) -> Option<(String, Vec<String>)> {
    cli.client.list_projects().await.ok()?.into_iter().find_map(|project| {
        let service = |name: &String| {
            let is_named = |it: &&ServiceView| {
                *name == format!("{}-{}", project.name, it.name)
                    || matches!(&it.containers[..], [only] if only.name == *name)
            };
            Some(project.services.iter().find(is_named)?.name.clone())
        };
        Some((project.name.clone(), names.iter().map(service).collect::<Option<_>>()?))
    })
}

/// Returns whether the names have meant a project.
async fn change(
    cli: &mut CliContext<'_>,
    change: Change,
    args: &ContainersArgs,
    has_grace: bool,
) -> Result<bool, CliError> {
    let mut names = args.names.clone();
    let meant = match means_a_project(cli, names.first()).await? {
        true => Some((take_project(cli, &mut names).await?, names)),
        false if change == Change::Restart && args.on.is_none() => of_containers(cli, &names).await,
        false => None,
    };
    let Some(meant) = meant else { return Ok(false) };
    if has_grace || args.on.is_some() {
        return Err(CliError::new(
            Exit::Usage,
            "--grace and --on are for containers, and not for the services of a project",
        )
        .hint("leave them out; `stop_grace_period` in the compose file sets the time"));
    }
    let changed = longshore_api::timer::within(
        args.how.timeout(),
        Box::pin(change.run(cli, meant, args.how.format(), args.how.is_detached())),
    )
    .await;
    changed
        .ok_or_else(|| {
            CliError::new(Exit::Failed, "it has not ended within --timeout")
                .hint("it goes on; see `longshore ls`")
        })?
        .map(|()| true)
}

pub(in crate::cli) async fn restart(cli: &mut CliContext<'_>, args: StopArgs) -> Result<(), CliError> {
    if change(cli, Change::Restart, &args.containers, args.grace.is_some()).await? {
        Ok(())
    } else {
        containers::restart::restart(cli, args).await
    }
}

pub(in crate::cli) async fn stop(cli: &mut CliContext<'_>, args: StopArgs) -> Result<(), CliError> {
    if change(cli, Change::Stop, &args.containers, args.grace.is_some()).await? {
        Ok(())
    } else {
        containers::stop(cli, args).await
    }
}

pub(in crate::cli) async fn start(cli: &mut CliContext<'_>, args: ContainersArgs) -> Result<(), CliError> {
    if change(cli, Change::Start, &args, false).await? { Ok(()) } else { containers::start(cli, args).await }
}

pub(in crate::cli) async fn exec(cli: &mut CliContext<'_>, mut args: ExecArgs) -> Result<(), CliError> {
    if args.index.is_some() || means_a_project(cli, Some(&args.name)).await? {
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

pub(super) async fn exec_in_service(cli: &mut CliContext<'_>, mut args: ExecArgs) -> Result<(), CliError> {
    args.command.insert(0, args.name.clone());
    let project = take_project(cli, &mut args.command).await?;
    let view = last_known(&cli.client, &project).await?;
    let name = args.command.remove(0);
    let container = running_container(&view, &name, args.index, args.on.as_deref())?;
    (args.name, args.on, args.index) = (container.name.clone(), Some(container.node.clone()), None);
    exec::exec(cli, args).await
}

/// The healthiest container of a service. `index` counts from 1.
pub(super) fn running_container<'a>(
    view: &'a ProjectView,
    name: &str,
    index: Option<u32>,
    on: Option<&str>,
) -> Result<&'a ServiceContainerView, CliError> {
    let project = &view.name;
    let failed = |why: String| CliError::new(Exit::Failed, why).hint(format!("longshore ls {project}"));
    let service = view
        .services
        .iter()
        .find(|it| it.name == name)
        .ok_or_else(|| failed(format!("{project} has no service {name:?}")))?;
    refuse_a_cache(view, name)?;
    let is_meant = |(number, it): &(u32, &ServiceContainerView)| {
        index.is_none_or(|index| index == *number) && on.is_none_or(|on| on == it.node)
    };
    let meant = (1..).zip(&service.containers).filter(is_meant).map(|(_, it)| it);
    let running = meant.filter_map(|it| {
        Some((["healthy", "running", "starting", "unhealthy"].iter().position(|word| *word == it.state)?, it))
    });
    let Some((_, container)) = running.min_by_key(|(rank, _)| *rank) else {
        let which = index.map(|index| format!(" {index}")).unwrap_or_default();
        let why = service.waiting.as_ref().map(|why| format!(": it {}", printable(why))).unwrap_or_default();
        return Err(failed(format!("{name} has no running container{which}{why}")));
    };
    Ok(container)
}

/// What a script reads does not depend on its folder.
pub(in crate::cli) async fn ps(cli: &mut CliContext<'_>, args: PsArgs) -> Result<(), CliError> {
    let is_plain = !args.all && args.engines.on.is_none() && !args.engines.list.quiet;
    let own = if is_plain && args.engines.list.format == Format::Table { of_folder(cli).await } else { None };
    let Some((view, _)) =
        own.filter(|(view, folder)| !view.services.is_empty() && check_origin(view, folder).is_ok())
    else {
        return engines::ps(cli, args).await;
    };
    cli.show(Format::Table, &view, project_view::container_table)?;
    cli.terminal.report(&format!("only those of {}; `longshore ps --all` lists all containers\n", view.name));
    Ok(())
}
