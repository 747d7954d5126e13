//! `longshore up --in-place`: returns a project's data to the user's own folders.
//!
//! The node's unit forbids it to write there, so this process copies the data. The node compares
//! the copy with its own before it switches.
//!
//! Must never: remove what the user's folder had.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::{fs, io};

use longshore_api::client::ClientError;
use longshore_api::command::suffix_of_former_data;
use longshore_api::types::*;
use longshore_core::Runtime;
use longshore_model::container::written_path;

use super::detached::{FOLDER_TIMEOUT, UserFolder};
use super::follow;
use super::mount_points::is_mount_point;
use crate::cli::cli_context::CliContext;
use crate::cli::error::{CliError, Exit};

/// A folder whose data can return from the node's copy to the user's own path.
struct Return {
    /// As [`DeployFolder::path`].
    path: String,
    /// Where the node has the data.
    data: PathBuf,
    /// The user's folder.
    local: PathBuf,
    /// Where the present content of `local` stays.
    former: PathBuf,
}

impl Return {
    fn failed(&self, why: impl std::fmt::Display) -> CliError {
        CliError::new(
            Exit::Failed,
            format!("{} cannot return to {}: {why}", written_path(&self.path), self.local.display()),
        )
    }

    /// Fails if the data cannot be read, or the user's folder cannot be renamed. Call it before the
    /// project is stopped. `checkout`: the folder of the compose file.
    fn check(&self, checkout: Option<&Checkout>) -> Result<(), CliError> {
        if let Err(error) = fs::read_dir(&self.data) {
            return Err(self
                .failed(format!("{}: {error}", self.data.display()))
                .hint("run the command as root"));
        }

        let has_compose_file =
            checkout.is_some_and(|checkout| Path::new(&checkout.path).starts_with(&self.local));
        if is_mount_point(&self.local) || has_compose_file {
            let error =
                self.failed("it is a mount point or contains the compose file, so it cannot be set aside");
            return Err(error.hint("leave out --in-place: the project's copy gets your changes"));
        }
        Ok(())
    }

    /// Where the copy is made, so that the user's path never has half of one.
    fn staged(&self) -> PathBuf {
        self.former.with_added_extension("incomplete")
    }

    /// Puts a copy of the data at the user's path, and renames what was there to `former`.
    fn copy(&self) -> io::Result<()> {
        let staged = self.staged();
        let copied = Command::new("cp").arg("-a").arg(&self.data).arg(&staged).output()?;
        if !copied.status.success() {
            // The disk may be full. The error of `cp` says more than one of this removal.
            let _ = fs::remove_dir_all(&staged);
            let complaint = String::from_utf8_lossy(&copied.stderr);
            return Err(io::Error::other(complaint.lines().next().unwrap_or("cp has failed").to_owned()));
        }

        // The folder may be missing, and `put_back` needs a former one.
        fs::create_dir_all(&self.local)?;
        fs::rename(&self.local, &self.former)?;
        fs::rename(&staged, &self.local)
    }

    /// Undoes [`Self::copy`]. Otherwise the next deploy would take the copy for the user's changes.
    fn put_back(&self) -> io::Result<()> {
        fs::rename(&self.local, self.staged())?;
        fs::rename(&self.former, &self.local)
    }

    /// Copies the data, and has the node switch to the copy. If the node refuses, puts the user's
    /// former folder back.
    async fn run(self, cli: &CliContext<'_>, project: &str) -> Result<(), CliError> {
        // The blocking task must own `self`, and hands it back as `this`.
        let copied = Runtime::blocking(move || (self.copy(), self)).await;
        let (copied, this) = copied.map_err(|error| CliError::new(Exit::Failed, error.to_string()))?;
        copied.map_err(|error| this.failed(error))?;

        let request = FolderReturn::new(
            this.path.clone(),
            this.local.display().to_string(),
            this.former.display().to_string(),
        );
        let client = cli.client.clone().with_reply_timeout(FOLDER_TIMEOUT);
        let Err(error) = client.return_folder(project, &request).await else { return Ok(()) };

        // Without an answer, the node may still switch. If it has switched despite its error, it
        // has replaced its folder by a link. In both cases the copy must stay.
        if matches!(error, ClientError::Api { .. }) && !this.data.is_symlink() {
            this.put_back().map_err(|error| this.failed(error))?;
        }
        Err(error.into())
    }
}

/// Finds the detached folders: the user's folders that the containers used directly, until a move
/// or a restore gave them a copy. Plans the return of each copy to the user's path, and fails if
/// one cannot return.
async fn plan(
    cli: &CliContext<'_>,
    project: &ProjectView,
    request: &DeployRequest,
) -> Result<Vec<Return>, CliError> {
    let name = &project.name;
    let suffix = suffix_of_former_data();
    let all_projects = cli.client.list_projects().await?;

    let mut returns = Vec::new();
    for folder in request.folders.iter().filter(|folder| !folder.is_file) {
        let written = written_path(&folder.path);
        let is_copy = |store: &&StoreView| store.mount == written && !store.is_volume && !store.in_place;
        let Some(store) = project.stores.iter().find(is_copy) else { continue };
        let query = FolderQuery::new(folder.path.clone(), request.origin.clone(), request.checkout.clone());
        let local = PathBuf::from(&folder.local);
        // Without a view, the containers have never used the user's folder.
        let Some(view) = UserFolder { project: name, local: local.clone(), query }.view(cli).await? else {
            continue;
        };

        let former = local.with_added_extension(&suffix);
        let planned =
            Return { path: folder.path.clone(), data: PathBuf::from(&store.location), local, former };
        // Data can only return on the project's own host.
        if !view.can_return {
            let hint = format!(
                "run the command there as an admin, or first `longshore project move {name} --to self`; \
                 if the project has `mirror`, first deploy it without that line"
            );
            return Err(planned.failed(format!("its data is on {}", store.node)).hint(hint));
        }
        if project.services.is_empty() || store.location.is_empty() {
            return Err(planned
                .failed("the project is not deployed")
                .hint("first deploy it without --in-place"));
        }

        let uses_local_folder = |other: &StoreView| {
            other.node == store.node && Path::new(&other.location).starts_with(&planned.local)
        };
        if let Some(other) = all_projects.iter().find(|other| other.stores.iter().any(uses_local_folder)) {
            let error = planned.failed(format!("the project {} uses that folder", other.name));
            return Err(error.hint("leave out --in-place: the project's copy gets your changes"));
        }
        planned.check(request.checkout.as_ref())?;
        returns.push(planned);
    }
    Ok(returns)
}

/// Whether an earlier run may have returned the folders, and then ended before its deploy.
fn is_interrupted(project: &ProjectView) -> bool {
    project.services.iter().all(follow::has_stopped) && project.stores.iter().any(|store| store.in_place)
}

/// `--in-place`: stops the project, and copies its data from the node's folders back to the user's
/// own. Changes `request` to replace all containers, so that they mount those. Without such data,
/// only warns.
pub(super) async fn return_folders(
    cli: &mut CliContext<'_>,
    name: &str,
    request: &mut DeployRequest,
) -> Result<(), CliError> {
    let project = cli.client.inspect_project(name).await?;
    let returns = plan(cli, &project, request).await?;
    // An earlier `--in-place` may have returned the folders, and then ended before its deploy.
    if !returns.is_empty() || is_interrupted(&project) {
        request.services.iter_mut().for_each(|service| service.recreate = true);
    }
    if returns.is_empty() {
        let warning = "warning: --in-place returns nothing: no data of this project has left a folder here\n";
        cli.terminal.report(warning);
        return Ok(());
    }

    let is_deployed = |service: &ServiceView| request.services.iter().any(|asked| asked.name == service.name);
    if let Some(other) = project.services.iter().find(|service| !is_deployed(service)) {
        let message =
            format!("--in-place replaces all containers, but this deploy leaves out {}", other.name);
        return Err(
            CliError::new(Exit::Usage, message).hint("add its --profile, or first deploy with --prune")
        );
    }
    for Return { local, former, .. } in &returns {
        let note = format!(
            "note: the data returns to {}; the present folder is renamed to {}\n",
            local.display(),
            former.display()
        );
        cli.terminal.report(&note);
    }
    if request.dry_run {
        return Ok(());
    }

    // No container may write to the data while it is copied.
    let all_services = ServiceChoice { services: Vec::new() };
    let stopping = cli.client.stop_project(name, &all_services).await?;
    follow::until_none_lags(cli, stopping, "stop", |service| !follow::has_stopped(service)).await?;
    for planned in returns {
        let hint = format!(
            "{name} is stopped, and has all its data; repeat the command, or deploy with --force-recreate"
        );
        planned.run(cli, name).await.map_err(|error| error.hint(hint))?;
    }
    Ok(())
}
