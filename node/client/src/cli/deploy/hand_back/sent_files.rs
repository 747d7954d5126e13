//! Finds the read-only files and folders that the user's folder lacks.
//!
//! A deploy sends them as a part of their service, so they are no data, and a hand-back does not
//! write them. Compose would mount an empty folder in the place of each one.

use std::path::{Path, PathBuf};

use longshore_api::types::ProjectView;
use longshore_compose::{Content, Input, Project, Source};

use super::folders::{Folder, without_links};
use crate::cli::error::{CliError, Exit};
use crate::cli::output::shell_quoted;

/// A path of this host that a service only reads.
struct SentFile<'a> {
    service: &'a str,
    path: PathBuf,
    /// Where the service's containers have it.
    target: &'a str,
}

fn sent_files(project: &Project) -> Vec<SentFile<'_>> {
    let mut files = Vec::new();
    for (name, service) in &project.services {
        let mut add =
            |path: &Path, target| files.push(SentFile { service: name, path: without_links(path), target });
        for mount in service.mounts.iter().filter(|mount| mount.read_only) {
            if let Source::Local { path, .. } = &mount.source {
                add(path, &mount.target);
            }
        }
        for grant in &service.configs {
            if let Content::File(path) = &project.configs[&grant.source] {
                add(path, &grant.target);
            }
        }
    }
    files
}

/// The command that fetches a file from a container of its service. `None`: the service has none.
fn fetch_command(file: &SentFile<'_>, deployed: &ProjectView) -> Option<String> {
    let service = deployed.services.iter().find(|service| service.name == file.service)?;
    let source = format!("{}:{}", service.containers.first()?.name, file.target);
    Some(format!("longshore cp {} {}", shell_quoted(&source), shell_quoted(&file.path.display().to_string())))
}

/// Fails if Compose would lack a file that the fleet's containers have. With `force`, returns a
/// warning for each such file instead. `folders`: those that the hand-back fills.
pub(super) fn check(
    input: &Input,
    deployed: &ProjectView,
    folders: &[Folder],
    force: bool,
) -> Result<Vec<String>, CliError> {
    // Compose itself says what is wrong with a compose file.
    let Ok(project) = longshore_compose::load(input) else { return Ok(Vec::new()) };
    let is_handed_back = |path: &Path| folders.iter().any(|folder| path.starts_with(&folder.path));
    let mut missing = sent_files(&project);
    missing.retain(|file| !file.path.exists() && !is_handed_back(&file.path));

    let describe =
        |file: &SentFile<'_>| format!("{} is missing, and {} mounts it", file.path.display(), file.service);
    let sentences = Vec::from_iter(missing.iter().map(describe));
    if force || missing.is_empty() {
        return Ok(sentences);
    }

    let commands = Vec::from_iter(missing.iter().filter_map(|file| fetch_command(file, deployed)));
    let remedy = if commands.is_empty() {
        "put the missing files back".to_owned()
    } else {
        format!("fetch the fleet's copies with `{}`", commands.join(" && "))
    };
    Err(CliError::new(Exit::Failed, format!("Compose would lack files: {}", sentences.join("; ")))
        .hint(format!("{remedy}, or add --force to go on without them")))
}
