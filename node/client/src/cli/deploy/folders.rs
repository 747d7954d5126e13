//! The relative paths that containers can write to: which they are, and what is sent of them.
//!
//! If the project runs on this machine, its containers use such a folder *in place*. On another
//! host they use a copy. A folder counts as *data* once a container has written to it.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use longshore_compose::{Mount, Project, Service, Source};
use longshore_model::container::written_path;

use super::data_notes::DataNotes;
use super::detached::{UserFolder, is_about_the_files};
use crate::cli::build::{Packed, archive};
use crate::cli::cli_context::CliContext;
use crate::cli::error::{CliError, Exit};
use longshore_api::types::*;

/// A folder in place is sent too, so that another host can stand in until a container writes to it.
/// A larger one is hardly configuration, and counts as data at once.
const IN_PLACE_BYTES_MAX: u64 = 32 << 20;

/// What a deploy does with folders that the containers used in place before a move or a restore.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Detached {
    Ignore,
    /// Sends the user's changes.
    Update,
    /// Sends them too, before the data returns to the user's folder.
    Return,
}

/// A folder or file that containers can write to, and that the compose file names by a relative
/// path.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Writable {
    /// Where it is on this machine.
    local: PathBuf,
    /// As [`DeployFolder::path`].
    path: String,
    /// A mount of it has `x-longshore: {data: true}`.
    is_data: bool,
    /// The project's host has data in it already.
    has_data_on_host: bool,
    /// `FILE:LINE` of a service that mounts it.
    place: String,
}

/// The path of a relative folder in the project's folder on its host.
pub(super) fn path_on_host(written: &str) -> String {
    let part = |part| match part {
        "." => "_project",
        ".." => "_parent",
        "~" => "_home",
        other => other,
    };
    let written = written.strip_prefix("./").unwrap_or(written);
    written.split('/').filter(|part| !part.is_empty()).map(part).collect::<Vec<_>>().join("/")
}

/// People create such folders for data, and keep them in Git with a placeholder.
fn is_missing_or_empty(path: &Path) -> bool {
    let is_placeholder = |entry: std::fs::DirEntry| {
        [".gitkeep", ".keep", ".gitignore"].iter().any(|name| entry.file_name() == *name)
    };
    matches!(path.try_exists(), Ok(false))
        || std::fs::read_dir(path).is_ok_and(|entries| entries.flatten().all(is_placeholder))
}

/// A socket, a device or a pipe cannot be sent. Like an absolute path, it is one of the host.
pub(super) fn is_special(path: &Path) -> bool {
    path.metadata().is_ok_and(|found| !found.is_dir() && !found.is_file())
}

/// If a mount is within `known`, a folder of the deployed project, returns where that folder is on
/// this machine. `written`: the mount's source as the compose file has it. `local`: the same as a
/// path of this machine.
fn known_around(known: &StoreView, written: &str, local: &Path) -> Option<PathBuf> {
    let top = known.mount.strip_prefix("./").unwrap_or(&known.mount);
    let leaves_project_folder = written.starts_with("..") || written.starts_with('~');
    // If `known` is the whole project folder, all of `written` is the part below it.
    let below = if top == "." && written != "." && !leaves_project_folder {
        Path::new(written)
    } else {
        Path::new(written).strip_prefix(top).ok()?
    };
    // Go up as many levels as the mount is below the known folder.
    local.ancestors().nth(below.components().count()).map(Path::to_owned)
}

/// The writable folder that a mount belongs to: the innermost of `stores` (the deployed project's
/// folders) that contains it and must stay, or else the mount's own source. A folder must stay if
/// the mount may write to data in it, or if a service outside this deploy writes to it. `None`:
/// nothing writes to the source, or it is a socket or a device, or no relative path.
fn writable_of(
    project: &Project,
    service: &Service,
    mount: &Mount,
    stores: &[&StoreView],
) -> Option<Writable> {
    let Source::Local { path: local, written, is_data } = &mount.source else { return None };
    // A missing source has no files to send, so the host keeps a folder for it.
    let is_writable = *is_data || !mount.read_only || matches!(local.try_exists(), Ok(false));
    let own = Writable {
        local: local.clone(),
        path: path_on_host(written),
        is_data: *is_data,
        has_data_on_host: false,
        place: service.place.clone(),
    };

    let mut around = Vec::new();
    for store in stores {
        // A deployed service that is not part of this deploy may write to what this one only reads.
        let has_other_writer = store.writers.iter().any(|writer| !project.services.contains_key(writer));
        let must_stay = is_writable && store.is_data || has_other_writer;
        if must_stay && let Some(local) = known_around(store, written, local) {
            let path = path_on_host(&store.mount);
            around.push(Writable { local, path, has_data_on_host: store.is_data, ..own.clone() });
        }
    }

    let innermost = around.into_iter().max_by_key(|folder| folder.local.components().count());
    if innermost.is_none() && is_writable && !is_special(local) { Some(own) } else { innermost }
}

/// The writable folders of a project. A folder inside another one becomes part of that, unless the
/// host has data in it: such a folder keeps its extent, since the data is there.
pub(super) fn writable(project: &Project, known: Option<&ProjectView>) -> Vec<Writable> {
    let stores =
        Vec::from_iter(known.into_iter().flat_map(|view| &view.stores).filter(|store| !store.is_volume));
    // Sorted by path, so that each folder comes before those inside it.
    let mut by_path: BTreeMap<PathBuf, Writable> = BTreeMap::new();
    for service in project.services.values() {
        for mount in &service.mounts {
            let Some(folder) = writable_of(project, service, mount, &stores) else { continue };
            let is_data = folder.is_data;
            by_path.entry(folder.local.clone()).or_insert(folder).is_data |= is_data;
        }
    }

    let mut merged: Vec<Writable> = Vec::new();
    for folder in by_path.into_values() {
        match merged.iter_mut().find(|outer| folder.local.starts_with(&outer.local)) {
            Some(outer) if !folder.has_data_on_host => outer.is_data |= folder.is_data,
            _ => merged.push(folder),
        }
    }
    merged
}

/// The path on the host of a mount that is writable, or within a writable one.
pub(super) fn path_of(all: &[Writable], local: &Path) -> Option<String> {
    // From the end, to find the innermost folder.
    let folder = all.iter().rfind(|folder| local.starts_with(&folder.local))?;
    let below = local.strip_prefix(&folder.local).ok()?;

    let mut parts = vec![folder.path.as_str()];
    parts.extend(below.iter().filter_map(|part| part.to_str()));
    Some(parts.join("/"))
}

impl Writable {
    fn refuse(&self, why: &str) -> CliError {
        CliError::new(Exit::Usage, format!("{}: {} {why}", self.place, written_path(&self.path)))
    }

    /// Whether it is outside the folder of the compose file.
    fn is_outside(&self) -> bool {
        ["_parent", "_home"].iter().any(|top| Path::new(&self.path).starts_with(top))
    }

    /// Its entry in a request, still without files.
    fn describe(&self) -> DeployFolder {
        DeployFolder {
            path: self.path.clone(),
            local: self.local.canonicalize().as_ref().unwrap_or(&self.local).display().to_string(),
            is_file: self.local.is_file(),
            is_data: self.is_data,
            archive: None,
            is_empty: is_missing_or_empty(&self.local),
        }
    }

    /// Sends this folder's files if the node's `plan` asks for them, and enters the archive in
    /// `folder`. May return a note for the user. `limit`: the most bytes of an archive. Without
    /// `sends`, the files are only read.
    async fn pack(
        &self,
        cli: &mut CliContext<'_>,
        folder: &mut DeployFolder,
        plan: &FolderPlan,
        limit: u64,
        sends: bool,
    ) -> Result<Option<String>, CliError> {
        let written = written_path(&self.path);
        // `in_place`: the containers use the user's folder itself. `exists`: the host has a copy.
        let is_new_copy_from_outside = !plan.in_place && !plan.exists && self.is_outside();
        // An empty folder or a data folder out there is probably meant to be shared with others.
        if is_new_copy_from_outside && !folder.is_file && (folder.is_empty || self.is_data) {
            let error = self
                .refuse("is outside the project's folder, so a copy on its host would be shared with no one");
            return Err(error.hint("write an absolute path of the host, or run the command on that host"));
        }
        if !plan.takes_files && !plan.in_place && !folder.is_empty {
            return Ok(Some(format!("{written} here is not used: the project's host has its own")));
        }
        if !plan.takes_files || matches!(self.local.try_exists(), Ok(false)) {
            return Ok(None);
        }

        let limit = if plan.in_place && !folder.is_file { limit.min(IN_PLACE_BYTES_MAX) } else { limit };
        match archive(cli, Packed::Mounted(self.local.clone(), Vec::new()), limit, sends).await {
            Ok(sent) => {
                folder.archive = Some(sent.digest);
                let note = format!("{written} is copied; other projects do not see the copy");
                Ok(is_new_copy_from_outside.then_some(note))
            }
            Err(error) if !is_about_the_files(&error) => Err(error),
            // The containers need no copy of a folder that they use in place.
            Err(error) if plan.in_place => {
                folder.is_data = true;
                Ok(Some(format!("{written} counts as data, since it cannot be sent: {}", error.message)))
            }
            Err(error) => Err(self.unsendable(plan, &error.message)),
        }
    }

    fn unsendable(&self, plan: &FolderPlan, why: &str) -> CliError {
        let error = self.refuse(&format!("cannot be sent: {why}"));
        if plan.exists {
            return error.hint("give its mount `x-longshore: {data: true}`: then the host keeps what it has");
        }
        error.hint(
            "run the command on the host that should have it, with --on self; or copy it there, and \
             write its absolute path",
        )
    }
}

/// Adds the writable folders to a request, and sends their files. Returns notes for the user.
/// `known`: the project as it is deployed, if it is. `detached`: what to do with the user's folders
/// that the containers used directly, until a move or a restore gave them a copy.
pub(super) async fn add(
    cli: &mut CliContext<'_>,
    project: &Project,
    known: Option<&ProjectView>,
    request: &mut DeployRequest,
    detached: Detached,
    data_notes: &mut DataNotes,
) -> Result<Vec<String>, CliError> {
    let all = writable(project, known);
    request.folders = all.iter().map(Writable::describe).chain(super::absolute::folders(project)).collect();
    if all.is_empty() {
        return Ok(Vec::new());
    }
    request.checkout = Checkout::of(&project.folder);

    // Ask the node first what it needs: a folder on the project's own host may be far too large to
    // read.
    let rehearsal = data_notes.rehearse(cli, &project.name, request).await?;
    let limit = cli.client.list_contexts().await?.context_max_bytes;

    let mut notes = Vec::new();
    // The absolute paths come last in `request.folders`, so the `zip` leaves them out.
    for (writable, folder) in all.iter().zip(&mut request.folders) {
        let Some(plan) = rehearsal.folders.iter().find(|plan| plan.path == folder.path) else { continue };

        // A copy with data takes no more files. But if the containers have used the user's folder
        // in place before (it is *detached*), the user's changes are sent, and only those.
        let may_be_detached = !plan.takes_files && !plan.in_place && !writable.is_data;
        if may_be_detached && detached != Detached::Ignore {
            let query =
                FolderQuery::new(folder.path.clone(), request.origin.clone(), request.checkout.clone());
            let own = UserFolder { project: &project.name, local: PathBuf::from(&folder.local), query };
            if let Some(view) = own.view(cli).await? {
                let mut note = Box::pin(own.send_changes(cli, &view, limit, request.dry_run)).await?;
                if view.can_return && !folder.is_file {
                    note += "; with --in-place, the data returns to your folder";
                }
                // With `--in-place` the containers are about to leave the copy, so the note would
                // mislead.
                if detached == Detached::Update {
                    notes.push(note);
                }
                continue;
            }
        }

        notes.extend(writable.pack(cli, folder, plan, limit, !request.dry_run).await?);
    }
    Ok(notes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn folders_stay_within_that_of_their_project() {
        let paths = ["data/db", "./data", ".", "../../etc", "~/.ssh"].map(path_on_host);
        assert_eq!(paths, ["data/db", "data", "_project", "_parent/_parent/etc", "_home/.ssh"]);
    }

    #[test]
    fn folder_with_only_a_placeholder_is_empty() {
        let folder = tempfile::tempdir().unwrap();
        for (name, is_empty) in [(".gitkeep", true), ("site.conf", false)] {
            std::fs::write(folder.path().join(name), "").unwrap();
            assert_eq!(is_missing_or_empty(folder.path()), is_empty);
            assert!(!is_missing_or_empty(&folder.path().join(name)), "an empty file is sent");
        }
        assert!(is_missing_or_empty(&folder.path().join("data")));
    }

    #[test]
    fn mount_within_a_folder_with_data_stays_there() {
        let around = |mount: &str, written: &str| {
            let (writers, node, location) = Default::default();
            let (mount, is_volume, is_data, in_place) = (mount.to_owned(), false, true, false);
            let known = StoreView { mount, is_volume, writers, is_data, node, location, in_place };
            known_around(&known, written, &Path::new("/p").join(written)).map(|it| it.display().to_string())
        };
        assert_eq!(around("./data", "data/db").as_deref(), Some("/p/data"));
        assert_eq!(around(".", ".cache/a").as_deref(), Some("/p"));
        assert_eq!([around("./data", "database"), around(".", "../media")], [None, None]);
    }
}
