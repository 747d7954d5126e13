//! Decides which paths of this host a hand-back may replace.
//!
//! The project's record names them. Any deployer can write that record, and this process is root.

use std::path::{Path, PathBuf};

use longshore_compose::{Input, Source};

use super::folders::without_links;
use crate::cli::error::{CliError, Exit};
use crate::cli::output::shell_quoted;

/// The paths that a hand-back may replace. Links in them are resolved.
#[derive(Debug, Clone)]
pub(super) struct Destinations {
    /// The folder of the compose file.
    folder: PathBuf,
    /// What the compose file mounts, or why it cannot be read.
    mounted: Result<Vec<PathBuf>, String>,
    /// What the user has named with `--allow`.
    allowed: Vec<PathBuf>,
    is_under_sudo: bool,
}

/// The paths of this host that the services of a compose file mount.
fn mounted_paths(input: &Input) -> Result<Vec<PathBuf>, String> {
    let project = longshore_compose::load(input).map_err(|error| error.to_string())?;
    let mut paths = Vec::new();
    for mount in project.services.values().flat_map(|service| &service.mounts) {
        match &mount.source {
            Source::Local { path, .. } => paths.push(without_links(path)),
            Source::Host(path) => paths.push(without_links(Path::new(path))),
            _ => {}
        }
    }
    Ok(paths)
}

impl Destinations {
    pub(super) fn new(input: Input, folder: &Path, allowed: &[PathBuf]) -> Self {
        // The services of all profiles may have data.
        let input = Input { profiles: vec!["*".to_owned()], ..input };
        Self {
            folder: without_links(folder),
            mounted: mounted_paths(&input),
            allowed: allowed.iter().map(|path| without_links(&input.folder.join(path))).collect(),
            is_under_sudo: input.variables.contains_key("SUDO_USER"),
        }
    }

    /// Fails unless the user has allowed `path`, or it is in the project's folder and the compose
    /// file mounts it. `written`: the path as the project's record has it.
    pub(super) fn check(&self, written: &str, path: &Path) -> Result<(), CliError> {
        let why = match &self.mounted {
            _ if self.allowed.iter().any(|allowed| allowed == path) => return Ok(()),
            _ if !path.starts_with(&self.folder) => "that is outside the project's folder".to_owned(),
            Ok(mounted) if mounted.iter().any(|mounted| mounted == path) => return Ok(()),
            Ok(_) => "the compose file here does not mount that".to_owned(),
            Err(error) => format!("the compose file cannot be read: {error}"),
        };

        let path = path.display().to_string();
        let mut hint = format!("if that is the right place, add `--allow {}`", shell_quoted(&path));
        if written.starts_with('~') && self.is_under_sudo {
            hint += "; if `~` means your own home, begin the command with `sudo HOME=\"$HOME\"`";
        }
        Err(CliError::new(Exit::Failed, format!("{written} would replace {path}, but {why}")).hint(hint))
    }
}
