//! The origin of a project: the host and the folder, or the Git repository, that it was deployed from.

use std::path::Path;
use std::process::Command;

use longshore_api::client::Client;
use longshore_api::types::{GitCheckout, ProjectView};
use longshore_model::projects::remote_name;

use super::error::{CliError, Exit};
use super::output::printable;
use super::project_lookup::last_known;

/// `HOST:PATH` of a local folder. It tells projects of the same name apart.
pub(super) fn origin(folder: &Path) -> String {
    let host = rustix::system::uname().nodename().to_string_lossy().into_owned();
    format!("{host}:{}", folder.canonicalize().as_deref().unwrap_or(folder).display())
}

/// The repository and the commit that a folder has checked out. `None`: the folder is in no Git
/// checkout, or `git` is missing.
pub(super) fn checkout(folder: &Path) -> Option<GitCheckout> {
    if !folder.ancestors().any(|above| above.join(".git").exists()) {
        return None;
    }

    let mut commit = git(folder, &["rev-parse", "HEAD"])?;
    let subfolder = git(folder, &["rev-parse", "--show-prefix"])?;
    let changes = git(folder, &["status", "--porcelain", "--untracked-files=no", "."])?;
    if !changes.is_empty() {
        commit.push('+');
    }

    let url = git(folder, &["remote", "get-url", "origin"]);
    let repository = url.map(|url| format!("{}#{}", remote_name(&url), subfolder.trim_end_matches('/')));
    Some(GitCheckout { repository, commit })
}

/// The output of a Git command in `folder`, or `None` if it fails.
fn git(folder: &Path, arguments: &[&str]) -> Option<String> {
    let mut command = Command::new("git");
    command.args(["--no-optional-locks", "-C"]).arg(folder).args(arguments);
    let ended = command.output().ok()?;
    ended.status.success().then(|| String::from_utf8_lossy(&ended.stdout).trim().to_owned())
}

/// Fails if the project was deployed from another folder. On a shared fleet, two folders named
/// `app` are rarely the same application.
pub(super) fn check_origin(known: &ProjectView, folder: &Path) -> Result<(), CliError> {
    // Without a majority, a node may know only the containers.
    let is_unknown = known.services.is_empty() || known.stale && known.origin.is_empty();
    if is_unknown { Ok(()) } else { check_origin_of_data(known, folder) }
}

/// Like [`check_origin`], for a command that concerns the data, which a removed project still has.
/// Another clone of the same repository counts as the same origin.
pub(super) fn check_origin_of_data(known: &ProjectView, folder: &Path) -> Result<(), CliError> {
    let origin = origin(folder);
    let is_clone = || checkout(folder).is_some_and(|local| local.repository == known.repository);
    if known.origin == origin || known.repository.is_some() && is_clone() {
        return Ok(());
    }
    let message = format!("{} was deployed from {}, not from {origin}", known.name, known.origin);
    Err(CliError::new(Exit::Failed, printable(&message))
        .hint(format!("if you mean it, name it in the command: {}", known.name)))
}

/// Checks a project that the user has not named, but that the working folder implies. Fails if the
/// two only share their name. The command itself reports any other error.
pub(super) async fn check_implied(client: &Client, name: &str, folder: &Path) -> Result<(), CliError> {
    match last_known(client, name).await {
        Ok(known) => check_origin(&known, folder),
        Err(_) => Ok(()),
    }
}
