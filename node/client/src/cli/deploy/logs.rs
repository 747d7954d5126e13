//! `longshore logs`: of a container, a service or a project.

use clap::Args;

use super::compose::show_logs;
use crate::cli::cli_context::CliContext;
use crate::cli::error::{CliError, Exit};
use crate::cli::project_lookup::{has_service, last_known};
use crate::cli::project_source::{SourceArgs, of_folder, refuse_a_cache};
use crate::cli::streams::{self, LogOptions};
use longshore_api::client::ClientError;
use longshore_api::types::{ErrorCode, LogsQuery, SavedLogsQuery};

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

pub(in crate::cli) async fn logs(cli: &mut CliContext<'_>, args: LogsArgs) -> Result<(), CliError> {
    let LogsArgs { name, service, options } = args;
    if let (Some(word), None) = (&name, &service)
        && let Some((own, _)) = of_folder(cli).await
        && has_service(&own, word)
    {
        return of_project(cli, own.name, name, options).await;
    }
    if let (Some(first), Some(second)) = (&name, &service)
        && let Some((own, _)) = of_folder(cli).await
        && has_service(&own, first)
        && last_known(&cli.client, first).await.is_err()
    {
        if !has_service(&own, second) {
            return Err(no_service(&own.name, second));
        }
        if options.previous {
            return Err(CliError::new(Exit::Failed, "--previous takes one service, or the whole project")
                .hint(format!("longshore logs {} --previous", own.name)));
        }
        let services = [first.clone(), second.clone()];
        let LogOptions { no_prefix, .. } = options.shown;
        return Box::pin(show_logs(cli, own, &services, options.shown.query(), no_prefix)).await;
    }
    let project = match name {
        None => {
            // The loader's error would advise `-f`, which means "follow" here.
            let unnamed = CliError::new(Exit::Usage, "this folder has no compose file that can be read")
                .hint("name a container or a project; `longshore ps` and `longshore ls` list them");
            SourceArgs::default().locate(cli.terminal).map_err(|_| unnamed)?.0
        }
        Some(name) if service.is_some() || options.previous => name,
        Some(name) => match cli.client.logs(&name, &options.shown.query()).await {
            Ok(watch) => return streams::print_logs(cli, name, &options.shown, watch).await,
            Err(error) if is_missing(&error) && last_known(&cli.client, &name).await.is_ok() => name,
            Err(error) => return Err(streams::with_list_hint(error)),
        },
    };
    of_project(cli, project, service, options).await
}

fn no_service(project: &str, name: &str) -> CliError {
    CliError::new(Exit::Failed, format!("{project} has no service {name:?}"))
        .hint(format!("longshore ls {project}"))
}

fn is_missing(error: &ClientError) -> bool {
    matches!(error, ClientError::Api { error, .. } if error.code == ErrorCode::NotFound)
}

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
    if view.jobs.iter().any(|job| Some(&job.name) == service.as_ref()) && !options.shown.query().follow {
        return saved(cli, &project, service, &options.shown).await;
    }
    if let Some(name) = service.as_ref().filter(|name| !has_service(&view, name)) {
        return Err(no_service(&project, name));
    }
    service.iter().try_for_each(|name| refuse_a_cache(&view, name))?;
    let hint =
        format!("`longshore logs {project} --previous` also has containers that are gone, or whose host is");
    let name = ["project".to_owned(), project].into_iter().chain(service).collect::<Vec<_>>().join(":");
    streams::logs_of(cli, name, options.shown)
        .await
        .map_err(|error| if error.exit == Exit::Failed { error.hint(hint) } else { error })
}

async fn saved(
    cli: &mut CliContext<'_>,
    project: &str,
    service: Option<String>,
    options: &LogOptions,
) -> Result<(), CliError> {
    let LogsQuery { tail, last_s, timestamps, on, .. } = options.query();
    let watch =
        cli.client.saved_logs(project, &SavedLogsQuery { service, tail, last_s, timestamps, on }).await?;
    streams::print_logs(cli, String::new(), options, watch).await
}
