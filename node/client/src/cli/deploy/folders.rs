//! The relative paths that containers can write to: which they are, and what is sent of them.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use longshore_compose::{Project, Source};
use longshore_model::container::written_path;

use super::data_notes::DataNotes;
use super::detached::UserFolder;
use crate::cli::build::{Packed, archive};
use crate::cli::cli_context::CliContext;
use crate::cli::error::{CliError, Exit};
use longshore_api::types::*;

/// A folder in place is sent too, so that another host can stand in until a container writes to it.
/// A larger one is hardly configuration, and counts as data at once.
const IN_PLACE_BYTES_MAX: u64 = 32 << 20;
const AS_DATA: &str = "give its mount `x-longshore: {data: true}`";

/// What a deploy does with folders that the containers used in place before a move or a restore.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Detached {
    Ignore,
    /// Sends the user's changes.
    Update,
    /// Sends them too, before the data returns to the user's folder.
    Return,
}

/// A writable relative path that is in no other one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Writable {
    local: PathBuf,
    /// As [`DeployFolder::path`].
    path: String,
    is_data: bool,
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
        [".gitkeep", ".keep", ".gitignore"].iter().any(|it| entry.file_name() == *it)
    };
    matches!(path.try_exists(), Ok(false))
        || std::fs::read_dir(path).is_ok_and(|entries| entries.flatten().all(is_placeholder))
}

/// A socket, a device or a pipe cannot be sent. Like an absolute path, it is one of the host.
pub(super) fn is_special(path: &Path) -> bool {
    path.metadata().is_ok_and(|found| !found.is_dir() && !found.is_file())
}

/// The folder of `known` that contains a mount, with its path here.
fn known_around(known: &StoreView, written: &str, local: &Path) -> Option<PathBuf> {
    let top = known.mount.strip_prefix("./").unwrap_or(&known.mount);
    let is_inside =
        !written.starts_with(['.', '~']) || written.starts_with('.') && !written.starts_with("..");
    let below = match top {
        "." if written != "." && is_inside => Path::new(written),
        _ => Path::new(written).strip_prefix(top).ok()?,
    };
    local.ancestors().nth(below.components().count()).map(Path::to_owned)
}

/// All of a project. Those that have data on its host keep their extent, since the data is there.
pub(super) fn writable(project: &Project, known: Option<&ProjectView>) -> Vec<Writable> {
    let mut all: BTreeMap<PathBuf, (Writable, bool)> = BTreeMap::new();
    let stores = || known.into_iter().flat_map(|it| &it.stores).filter(|store| !store.is_volume);
    for (service, mount) in
        project.services.values().flat_map(|it| it.mounts.iter().map(move |mount| (it, mount)))
    {
        let Source::Local { path: local, written, is_data } = &mount.source else { continue };
        let is_writable = *is_data || !mount.read_only || matches!(local.try_exists(), Ok(false));
        // A service that this deploy leaves alone may write to what this one only reads.
        let is_used = |store: &&StoreView| {
            is_writable && store.is_data || store.writers.iter().any(|it| !project.services.contains_key(it))
        };
        let around = stores().filter(is_used).filter_map(|it| Some((known_around(it, written, local)?, it)));
        let (local, path, is_known) = match around.max_by_key(|(top, _)| top.components().count()) {
            Some((top, store)) => (top, path_on_host(&store.mount), store.is_data),
            None if is_writable && !is_special(local) => (local.clone(), path_on_host(written), false),
            None => continue,
        };
        let new = Writable { local: local.clone(), path, is_data: false, place: service.place.clone() };
        all.entry(local).or_insert((new, is_known)).0.is_data |= is_data;
    }
    let mut tops: Vec<Writable> = Vec::new();
    for (folder, is_known) in all.into_values() {
        match tops.iter_mut().find(|top| !is_known && folder.local.starts_with(&top.local)) {
            Some(top) => top.is_data |= folder.is_data,
            None => tops.push(folder),
        }
    }
    tops
}

/// The path on the host of a mount that is writable, or within a writable one.
pub(super) fn path_of(all: &[Writable], local: &Path) -> Option<String> {
    let (top, below) = all.iter().rev().find_map(|top| Some((top, local.strip_prefix(&top.local).ok()?)))?;
    Some(
        [top.path.as_str()]
            .into_iter()
            .chain(below.iter().filter_map(|it| it.to_str()))
            .collect::<Vec<_>>()
            .join("/"),
    )
}

impl Writable {
    fn refuse(&self, why: &str) -> CliError {
        CliError::new(Exit::Usage, format!("{}: {} {why}", self.place, written_path(&self.path)))
    }

    fn is_outside(&self) -> bool {
        ["_parent", "_home"].iter().any(|top| Path::new(&self.path).starts_with(top))
    }

    /// Sends what the host needs of it. Returns a note.
    async fn pack(
        &self,
        cli: &mut CliContext<'_>,
        (folder, plan): (&mut DeployFolder, &FolderPlan),
        (limit, sends): (u64, bool),
    ) -> Result<Option<String>, CliError> {
        let (written, is_new) = (written_path(&self.path), !plan.in_place && !plan.exists);
        if is_new && self.is_outside() && !folder.is_file && (folder.is_empty || self.is_data) {
            let error = self
                .refuse("is outside the project's folder, so a copy on its host would be shared with no one");
            return Err(error.hint("write an absolute path of the host, or run the command on that host"));
        }
        if !plan.takes_files || matches!(self.local.try_exists(), Ok(false)) {
            let is_unused = !plan.takes_files && !plan.in_place && !folder.is_empty;
            return Ok(
                is_unused.then(|| format!("{written} here is not used: the project's host has its own"))
            );
        }
        let is_enough_here = plan.in_place && !folder.is_file;
        let limit = if is_enough_here { limit.min(IN_PLACE_BYTES_MAX) } else { limit };
        match archive(cli, Packed::Mounted(self.local.clone(), Vec::new()), limit, sends).await {
            Ok(sent) => folder.archive = Some(sent.digest),
            Err(error) if plan.in_place && error.exit != Exit::Interrupted && error.request_id.is_none() => {
                folder.is_data = true;
                return Ok(Some(format!(
                    "{written} counts as data, since it cannot be sent: {}",
                    error.message
                )));
            }
            Err(error) if error.exit == Exit::Interrupted || error.request_id.is_some() => return Err(error),
            Err(error) => {
                let hint = match plan.exists {
                    true => format!("{AS_DATA}: then the host keeps what it has"),
                    false => "run the command on the host that should have it, with --on self; or copy it there, and \
                              write its absolute path"
                        .to_owned(),
                };
                return Err(self.refuse(&format!("cannot be sent: {}", error.message)).hint(hint));
            }
        }
        Ok((is_new && self.is_outside())
            .then(|| format!("{written} is copied; other projects do not see the copy")))
    }
}

/// Adds the writable folders to a request. Asks the node first what it needs: a folder on the
/// project's own host may be far too large to read. Returns notes for the user.
pub(super) async fn add(
    cli: &mut CliContext<'_>,
    (project, known): (&Project, Option<&ProjectView>),
    request: &mut DeployRequest,
    detached: Detached,
    data_notes: &mut DataNotes,
) -> Result<Vec<String>, CliError> {
    let all = writable(project, known);
    request.folders = super::absolute::folders(project).collect();
    if all.is_empty() {
        return Ok(Vec::new());
    }
    let described = |it: &Writable| DeployFolder {
        path: it.path.clone(),
        local: it.local.canonicalize().as_ref().unwrap_or(&it.local).display().to_string(),
        is_file: it.local.is_file(),
        is_data: it.is_data,
        archive: None,
        is_empty: is_missing_or_empty(&it.local),
    };
    request.folders.splice(..0, all.iter().map(described));
    request.checkout = Checkout::of(&project.folder);
    let tried = data_notes.rehearse(cli, &project.name, request).await?;
    let (limit, mut notes) = (cli.client.list_contexts().await?.context_max_bytes, Vec::new());
    for (writable, folder) in all.iter().zip(&mut request.folders) {
        let Some(plan) = tried.folders.iter().find(|plan| plan.path == folder.path) else { continue };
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
                notes.extend((detached == Detached::Update).then_some(note));
                continue;
            }
        }
        notes.extend(writable.pack(cli, (folder, plan), (limit, !request.dry_run)).await?);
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
