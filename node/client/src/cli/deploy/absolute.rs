//! The absolute paths with `x-longshore: {backup: true}`. They count as folders of the project,
//! which its host has in place.

use std::collections::BTreeSet;
use std::path::Path;

use longshore_api::types::DeployFolder;
use longshore_compose::Project;
use longshore_model::container::absolute_folder;

/// Those that are in no other one.
fn tops(project: &Project) -> BTreeSet<&String> {
    let saved = || project.services.values().flat_map(|service| &service.saved);
    saved().filter(|path| !saved().any(|top| top != *path && Path::new(path).starts_with(top))).collect()
}

/// The path among folders of a mount within one of them. A restore must change all such mounts.
pub(super) fn path_of(project: &Project, path: &str) -> Option<String> {
    let top = tops(project).into_iter().find(|top| Path::new(path).starts_with(top))?;
    Some(absolute_folder(top) + &path[top.len()..])
}

pub(super) fn folders(project: &Project) -> impl Iterator<Item = DeployFolder> {
    tops(project).into_iter().map(|path| DeployFolder {
        path: absolute_folder(path),
        local: path.clone(),
        is_file: false,
        is_data: true,
        archive: None,
        is_empty: true,
    })
}
