//! Explains a name that stands for no project with backups.

use longshore_api::client::ClientError;
use longshore_api::types::ErrorCode;
use longshore_model::sessions::PointId;

use crate::cli::cli_context::CliContext;
use crate::cli::error::CliError;
use crate::cli::project_source::{folder_has_service, own_project};

fn is_missing<T>(reply: Result<T, ClientError>) -> bool {
    matches!(reply, Err(ClientError::Api { error, .. }) if error.code == ErrorCode::NotFound)
}

/// Replaces the `error` of a command about `name`, if the fleet has no session of that name.
/// `verb`: the command, as it is typed in a project's folder.
pub(super) async fn explain(cli: &mut CliContext<'_>, verb: &str, name: &str, error: CliError) -> CliError {
    if name.parse::<PointId>().is_ok() || !is_missing(cli.client.inspect_session(name).await) {
        return error;
    }
    let refusal = |message: String, hint: String| CliError::new(error.exit, message).hint(hint);
    if !is_missing(cli.client.inspect_project(name).await) {
        // The node says why it has nothing to back up.
        if verb == "backup" {
            return error;
        }
        return refusal(format!("{name} has no backups"), format!("`longshore backup {name}` makes one"));
    }

    let own = own_project(cli.terminal).map(|(own, _)| own);
    if own.as_deref() == Some(name) {
        let message = format!("{name} is not deployed, and has no backups in this fleet");
        return refusal(message, "deploy it with `longshore up -d`".to_owned());
    }
    if let Some(own) = &own
        && folder_has_service(name, cli.terminal)
    {
        let message = format!("{name} is a service, and a backup has the whole project");
        return refusal(message, format!("run `longshore {verb} {own}`"));
    }
    let hint = match name {
        "ls" | "list" => "`longshore point ls` lists the backups".to_owned(),
        "latest" | "last" | "newest" if verb != "backup" => {
            let project = own.as_deref().unwrap_or("PROJECT");
            format!("`longshore {verb} {project}` takes the newest")
        }
        _ => "`longshore ls` lists the projects, and `longshore point ls` their backups".to_owned(),
    };
    refusal(format!("there is no project {name:?}"), hint)
}
