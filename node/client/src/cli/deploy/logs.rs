//! `longshore logs`: of a container, a service or a project.

use clap::Args;

use super::compose::show_logs;
use crate::cli::cli_context::CliContext;
use crate::cli::error::{CliError, Exit};
use crate::cli::project_lookup::{has_service, is_not_found, last_known};
use crate::cli::project_source::{SourceArgs, of_folder, refuse_a_cache};
use crate::cli::streams::{self, LogOptions};
use longshore_api::types::{LogsQuery, ProjectView, SavedLogsQuery};

#[derive(Debug, Args)]
pub(in crate::cli) struct LogsArgs {
    /// A container or service; if there is none, a project [default: the project of this folder]
    name: Option<String>,
    /// Only this service of the project
    service: Option<String>,
    #[command(flatten)]
    options: ProjectLogOptions,
}

#[derive(Debug, Args)]
pub(super) struct ProjectLogOptions {
    /// Also the containers of a project that are gone, or whose host is; merged by time
    #[arg(long, conflicts_with = "follow")]
    previous: bool,
    #[command(flatten)]
    shown: LogOptions,
}

/// `longshore logs`: finds out whether the names mean a container, services or a project, and shows
/// their output. In a project's folder, its services come first.
pub(in crate::cli) async fn logs(cli: &mut CliContext<'_>, args: LogsArgs) -> Result<(), CliError> {
    let LogsArgs { name, service, options } = args;
    let Some(name) = name else {
        let project = project_of_folder(cli)?;
        return of_project(cli, project, service, options).await;
    };

    if let Some(own) = of_folder(cli).await
        && has_service(&own.view, &name)
    {
        let Some(second) = &service else { return of_project(cli, own.view.name, Some(name), options).await };
        // Two names are `PROJECT SERVICE` if such a project exists, and else two services.
        let is_also_a_project = last_known(&cli.client, &name).await.is_ok();
        if !is_also_a_project {
            return of_two_services(cli, own.view, name, second.clone(), options).await;
        }
    }

    // Only a project has services, or saved logs.
    if service.is_some() || options.previous {
        return of_project(cli, name, service, options).await;
    }
    match cli.client.logs(&name, &options.shown.query()).await {
        Ok(watch) => streams::print_logs(cli, name, &options.shown, watch).await,
        Err(error) if is_not_found(&error) && last_known(&cli.client, &name).await.is_ok() => {
            of_project(cli, name, None, options).await
        }
        Err(error) => Err(streams::with_list_hint(error)),
    }
}

fn project_of_folder(cli: &mut CliContext<'_>) -> Result<String, CliError> {
    // The loader's error would advise `-f`, which means "follow" here.
    let unnamed = CliError::new(Exit::Usage, "this folder has no compose file that can be read")
        .hint("name a container or a project; `longshore ps` and `longshore ls` list them");
    let (name, _folder) = SourceArgs::default().locate(cli.terminal).map_err(|_| unnamed)?;
    Ok(name)
}

/// `longshore logs web db`, in the folder of a project that has the `first` service.
async fn of_two_services(
    cli: &mut CliContext<'_>,
    project: ProjectView,
    first: String,
    second: String,
    options: ProjectLogOptions,
) -> Result<(), CliError> {
    if !has_service(&project, &second) {
        return Err(no_service(&project.name, &second));
    }
    if options.previous {
        return Err(CliError::new(Exit::Failed, "--previous takes one service, or the whole project")
            .hint(format!("longshore logs {} --previous", project.name)));
    }
    Box::pin(show_logs(cli, project, &[first, second], options.shown.query(), options.shown.no_prefix)).await
}

fn no_service(project: &str, name: &str) -> CliError {
    CliError::new(Exit::Failed, format!("{project} has no service {name:?}"))
        .hint(format!("longshore ls {project}"))
}

/// Shows the output of a project's containers, or of those of one service.
pub(super) async fn of_project(
    cli: &mut CliContext<'_>,
    project: String,
    service: Option<String>,
    options: ProjectLogOptions,
) -> Result<(), CliError> {
    if options.previous {
        return saved(cli, &project, service, &options.shown).await;
    }

    let view = last_known(&cli.client, &project).await?;
    // The node reads this name as all containers of the project, or of its service.
    let mut selector = format!("project:{project}");
    if let Some(name) = &service {
        // The container of a job is gone after its run.
        let is_job = view.jobs.iter().any(|job| job.name == *name);
        if is_job && !options.shown.query().follow {
            return saved(cli, &project, service, &options.shown).await;
        }
        if !has_service(&view, name) {
            return Err(no_service(&project, name));
        }
        // A service for which the fleet's cache stands in has no container, and so no logs.
        refuse_a_cache(&view, name)?;
        selector += &format!(":{name}");
    }

    let hint =
        format!("`longshore logs {project} --previous` also has containers that are gone, or whose host is");
    let shown = streams::logs_of(cli, selector, options.shown).await;
    shown.map_err(|error| if error.exit == Exit::Failed { error.hint(hint) } else { error })
}

/// Shows the output that the fleet has saved, which outlasts the containers.
async fn saved(
    cli: &mut CliContext<'_>,
    project: &str,
    service: Option<String>,
    options: &LogOptions,
) -> Result<(), CliError> {
    let LogsQuery { tail, last_s, timestamps, on, .. } = options.query();
    let watch =
        cli.client.saved_logs(project, &SavedLogsQuery { service, tail, last_s, timestamps, on }).await?;
    // The user has named no container, so none is exempt from the prefix before its lines.
    let unprefixed_container = String::new();
    streams::print_logs(cli, unprefixed_container, options, watch).await
}
