//! Tells the node which placeholders of its checkout a deploy uses; see [`PlaceholderList`].
//!
//! When the fleet deploys a commit, submodules and Git LFS files are at first only placeholders.
//! The node fetches those that the deploy turns out to need.

use std::collections::BTreeSet;
use std::io;
use std::path::PathBuf;

use longshore_api::command::PlaceholderList;
use longshore_compose::{Build, Content, Dockerfile, Input, NamedContext, Placeholders, Project, Source};

use crate::cli::build::placeholders_of_context;
use crate::cli::error::{CliError, Exit};

/// When the fleet deploys a commit, its submodules and Git LFS files are at first only
/// placeholders. If the deploy would use some, lists them in a file so that the node can fetch
/// them, and fails.
pub(super) fn check(input: &Input) -> Result<(), CliError> {
    // Only the deploy of a commit has a root.
    let Some(root) = &input.root else { return Ok(()) };
    let failed = |error: io::Error| {
        CliError::new(Exit::Failed, format!("cannot use the lists of submodules and LFS files: {error}"))
    };
    let placeholders = Placeholders(PlaceholderList::All.read(root).map_err(failed)?);
    let refused = PlaceholderList::Refused.read(root).map_err(failed)?;
    let input = Input { placeholders, ..input.clone() };

    let used = match longshore_compose::load(&input) {
        Ok(project) => used_by_project(&project, &input.placeholders, &refused),
        // The caller loads the project too, and reports any other error.
        Err(error) => error.placeholder().cloned().into_iter().collect(),
    };
    let Some(first) = used.first() else { return Ok(()) };
    PlaceholderList::Used.write(root, &used).map_err(failed)?;
    Err(CliError::new(Exit::Failed, format!("{} was not fetched", first.display())))
}

/// The placeholders (submodules and Git LFS files that are not fetched) that the project's secrets,
/// configs, mounts and builds use. `refused`: those that the node cannot fetch.
fn used_by_project(
    project: &Project,
    placeholders: &Placeholders,
    refused: &BTreeSet<PathBuf>,
) -> BTreeSet<PathBuf> {
    let mut used = BTreeSet::new();
    for content in project.secrets.values().chain(project.configs.values()) {
        if let Content::File(path) = content {
            used.extend(placeholders.overlapping(path));
        }
    }
    // `builders` are services outside this deploy that build an image which it may need.
    for service in project.services.values().chain(project.builders.values()) {
        for mount in &service.mounts {
            if let Source::Local { path, .. } = &mount.source {
                used.extend(placeholders.overlapping(path));
            }
        }

        let Some(build) = &service.build else { continue };
        // The build context is missing, and lies in a placeholder that the node cannot fetch.
        let lacks_source = !build.context.exists()
            && placeholders.around(&build.context).is_some_and(|placeholder| refused.contains(placeholder));
        let is_pulled_instead = lacks_source && service.image.is_some();
        if !is_pulled_instead {
            used.extend(used_by_build(build, placeholders));
        }
    }
    used
}

/// The placeholders (submodules and Git LFS files that are not fetched) in the local contexts of a
/// build.
fn used_by_build(build: &Build, placeholders: &Placeholders) -> Vec<PathBuf> {
    let mut used = Vec::new();
    if build.repository.is_none() {
        used = placeholders_of_context(&build.context, &build.dockerfile, placeholders);
    }
    for context in build.contexts.values() {
        if let NamedContext::Folder(folder) = context {
            // An additional context has no Dockerfile.
            used.extend(placeholders_of_context(folder, &Dockerfile::Inline(String::new()), placeholders));
        }
    }
    used
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::symlink;

    use super::*;

    /// The placeholders that a service with these keys uses. `app/lib` and `private` are
    /// submodules, and the node cannot fetch the second. `app/logo.png` is an LFS pointer.
    fn used(keys: &str, dockerignore: &str) -> Vec<String> {
        let folder = tempfile::tempdir().unwrap();
        let root = folder.path().canonicalize().unwrap().join("shop");
        for name in ["app/lib", "private", "pages"] {
            fs::create_dir_all(root.join(name)).unwrap();
        }
        let compose =
            format!("services:\n  web: {{image: a, {keys}}}\nsecrets: {{key: {{file: private/key}}}}");
        fs::write(root.join("compose.yaml"), compose).unwrap();
        fs::write(root.join("app/logo.png"), "").unwrap();
        fs::write(root.join("app/.dockerignore"), dockerignore).unwrap();
        symlink("app/lib/public", root.join("public")).unwrap();
        let all = ["app/lib", "app/logo.png", "private"].map(|name| root.join(name));
        PlaceholderList::All.write(&root, &all).unwrap();
        PlaceholderList::Refused.write(&root, &[root.join("private")]).unwrap();

        let checked = check(&Input { folder: root.clone(), root: Some(root.clone()), ..Input::default() });
        let used = PlaceholderList::Used.read(&root).unwrap();
        assert_eq!(checked.is_ok(), used.is_empty());
        used.iter().map(|path| path.strip_prefix(&root).unwrap().display().to_string()).collect()
    }

    #[test]
    fn deploy_uses_the_placeholders_in_and_above_its_paths() {
        for (keys, expected) in [
            ("volumes: ['./pages:/w']", ""),
            ("volumes: ['./app:/w:ro']", "app/lib app/logo.png"),
            ("volumes: ['./private/data:/w']", "private"),
            ("volumes: ['./public:/w']", "app/lib"),
            ("secrets: [key]", "private"),
            ("env_file: private/a.env", "private"),
            ("build: app/lib/server", "app/lib"),
            ("build: {context: pages, dockerfile: ../private/Dockerfile}", "private"),
            ("build: {context: pages, additional_contexts: {lib: app/lib}}", "app/lib"),
            ("build: private", "private"),
            // The image is pulled, as for any context that does not exist.
            ("build: private/server", ""),
        ] {
            assert_eq!(used(keys, "").join(" "), expected, "{keys}");
        }
    }

    #[test]
    fn build_does_not_use_the_placeholders_that_dockerignore_excludes() {
        for (dockerignore, expected) in [
            ("", "app/lib app/logo.png"),
            ("lib", "app/logo.png"),
            ("lib/*\n*.png", ""),
            ("*\n!lib/src", "app/lib"),
            ("*\n!**/*.go", "app/lib"),
            ("*\n!*.png", "app/logo.png"),
            ("*\n!**/l*\nlib", "app/logo.png"),
        ] {
            assert_eq!(used("build: app", dockerignore).join(" "), expected, "{dockerignore}");
        }
    }
}
