//! `longshore logs`: of a container, a service or a project.

use clap::Args;

use super::source::SourceArgs;
use crate::cli::error::{CliError, Exit};
use crate::cli::session::Session;
use crate::cli::streams::{self, LogOptions};
use longshore_api::client::ClientError;
use longshore_api::types::ErrorCode;

#[derive(Debug, Args)]
pub(in crate::cli) struct LogsArgs {
    /// A container or service; if there is none, a project [default: the project of this folder]
    name: Option<String>,
    /// Only this service of the project
    service: Option<String>,
    #[command(flatten)]
    options: LogOptions,
}

pub(in crate::cli) async fn logs(session: &mut Session<'_>, args: LogsArgs) -> Result<(), CliError> {
    let LogsArgs { name, service, options } = args;
    let project = match name {
        None => {
            // The loader's error would advise `-f`, which means "follow" here.
            let unnamed = CliError::new(Exit::Usage, "this folder has no compose file that can be read")
                .hint("name a container or a project; `longshore ps` and `longshore ls` list them");
            SourceArgs::default().locate(session.terminal).map_err(|_| unnamed)?.0
        }
        Some(name) if service.is_some() => name,
        Some(name) => match session.client.logs(&name, &options.query()).await {
            Ok(watch) => return streams::print_logs(session, name, &options, watch).await,
            Err(error) if is_missing(&error) && session.client.inspect_project(&name).await.is_ok() => name,
            Err(error) => return Err(streams::with_list_hint(error)),
        },
    };
    of_project(session, project, service, options).await
}

fn is_missing(error: &ClientError) -> bool {
    matches!(error, ClientError::Api { error, .. } if error.code == ErrorCode::NotFound)
}

pub(super) async fn of_project(
    session: &mut Session<'_>,
    project: String,
    service: Option<String>,
    options: LogOptions,
) -> Result<(), CliError> {
    let view = session.client.inspect_project(&project).await?;
    if let Some(name) = service.as_ref().filter(|name| view.services.iter().all(|it| it.name != **name)) {
        let error = CliError::new(Exit::Failed, format!("{project} has no service {name:?}"));
        return Err(error.hint(format!("longshore ls {project}")));
    }
    let name = ["project".to_owned(), project].into_iter().chain(service).collect::<Vec<_>>().join(":");
    streams::logs_of(session, name, options).await
}
