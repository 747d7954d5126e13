//! The origin of a project: the host and the folder, or the Git repository, that it was deployed from.

use std::path::Path;
use std::process::Command;

use longshore_api::client::Client;
use longshore_api::types::{GitCheckout, ProjectView};
use longshore_model::projects::remote_name;

use super::error::{CliError, Exit};
use super::output::printable;
use super::project_lookup::last_known;

/// Tells projects of the same name apart.
pub(super) fn origin(folder: &Path) -> String {
    let host = rustix::system::uname().nodename().to_string_lossy().into_owned();
    format!("{host}:{}", folder.canonicalize().as_deref().unwrap_or(folder).display())
}

/// `None`: the folder is in no Git checkout, or `git` is missing.
pub(super) fn checkout(folder: &Path) -> Option<GitCheckout> {
    folder.ancestors().find(|above| above.join(".git").exists())?;
    let git = |arguments: &[&str]| {
        let ended = Command::new("git")
            .args(["--no-optional-locks", "-C"])
            .arg(folder)
            .args(arguments)
            .output()
            .ok()?;
        ended.status.success().then(|| String::from_utf8_lossy(&ended.stdout).trim().to_owned())
    };
    let (commit, path) = (git(&["rev-parse", "HEAD"])?, git(&["rev-parse", "--show-prefix"])?);
    let is_changed = !git(&["status", "--porcelain", "--untracked-files=no", "."])?.is_empty();
    let repository = git(&["remote", "get-url", "origin"])
        .map(|url| format!("{}#{}", remote_name(&url), path.trim_end_matches('/')));
    Some(GitCheckout { repository, commit: commit + if is_changed { "+" } else { "" } })
}

/// On a shared fleet, two folders named `app` are rarely the same application.
pub(super) fn check_origin(known: &ProjectView, folder: &Path) -> Result<(), CliError> {
    // Without a majority, a node may know only the containers.
    let is_unknown = known.services.is_empty() || known.stale && known.origin.is_empty();
    if is_unknown { Ok(()) } else { check_origin_of_data(known, folder) }
}

/// The same for a command that concerns its data, which a removed project still has.
pub(super) fn check_origin_of_data(known: &ProjectView, folder: &Path) -> Result<(), CliError> {
    let origin = origin(folder);
    let is_clone = || checkout(folder).is_some_and(|it| it.repository == known.repository);
    if known.origin == origin || known.repository.is_some() && is_clone() {
        return Ok(());
    }
    let message = format!("{} was deployed from {}, not from {origin}", known.name, known.origin);
    Err(CliError::new(Exit::Failed, printable(&message))
        .hint(format!("if you mean it, name it in the command: {}", known.name)))
}

/// Refuses a project that only shares its name with a folder. Other errors are the command's to report.
pub(super) async fn check_implied(client: &Client, name: &str, folder: &Path) -> Result<(), CliError> {
    match last_known(client, name).await {
        Ok(known) => check_origin(&known, folder),
        Err(_) => Ok(()),
    }
}
