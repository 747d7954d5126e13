//! The absolute paths with `x-longshore: {backup: true}`. They count as folders of the project,
//! which its host has in place.

use std::collections::BTreeSet;
use std::path::Path;

use longshore_api::types::DeployFolder;
use longshore_compose::Project;
use longshore_model::container::absolute_folder;

/// The absolute paths with a backup, but for those that are inside another one.
fn outermost_paths(project: &Project) -> BTreeSet<&String> {
    let saved = || project.services.values().flat_map(|service| &service.saved);
    let is_nested = |path: &String| saved().any(|outer| outer != path && Path::new(path).starts_with(outer));
    saved().filter(|path| !is_nested(path)).collect()
}

/// If a mount of the host's `path` is within a path with a backup, returns it in the form of
/// [`DeployFolder::path`]. A restore must change all such mounts.
pub(super) fn path_of(project: &Project, path: &str) -> Option<String> {
    let top = outermost_paths(project).into_iter().find(|top| Path::new(path).starts_with(top))?;
    Some(absolute_folder(top) + &path[top.len()..])
}

/// The absolute paths with `x-longshore: {backup: true}`, as folders of a deploy. The host has them
/// already, so none of their files are sent.
pub(super) fn folders(project: &Project) -> impl Iterator<Item = DeployFolder> {
    outermost_paths(project).into_iter().map(|path| DeployFolder {
        path: absolute_folder(path),
        local: path.clone(),
        is_file: false,
        is_data: true,
        archive: None,
        is_empty: true,
    })
}
