//! Fetches the Git repositories that are contexts of builds, with the user's `git` and its logins.
//!
//! Must never: send a file from outside a clone, to which a link in the repository leads.

use std::collections::BTreeMap;
use std::fs::DirBuilder;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use longshore_compose::{Build, Dockerfile, Repository};
use longshore_core::Runtime;
use longshore_model::projects::remote_name;
use tokio::process::Command;

use crate::cli::cli_context::CliContext;
use crate::cli::error::{CliError, Exit};
use crate::cli::output::printable;

/// The protocols that Git may use. With `file`, a submodule could name a repository of this
/// machine.
const PROTOCOLS: &str = "git:http:https:ssh";

/// The clones of one command. Dropping it deletes them.
#[derive(Default)]
pub(super) struct Clones {
    folders: BTreeMap<Repository, TemporaryFolder>,
}

/// A private folder, which is deleted when this is dropped.
struct TemporaryFolder {
    path: PathBuf,
}

impl TemporaryFolder {
    fn create() -> std::io::Result<Self> {
        let name = format!("longshore-clone-{:016x}", Runtime::random_u64());
        let path = std::env::temp_dir().canonicalize()?.join(name);
        DirBuilder::new().mode(0o700).create(&path)?;
        Ok(Self { path })
    }

    /// The checked-out files. Git's own folder is beside them, so that it is not part of the
    /// context.
    fn tree(&self) -> PathBuf {
        self.path.join("tree")
    }
}

impl Drop for TemporaryFolder {
    fn drop(&mut self) {
        let _ = std::fs::remove_dir_all(&self.path);
    }
}

impl Clones {
    /// If the build's context is a repository, clones it, and returns the build with paths in the
    /// clone.
    pub(super) async fn localize(
        &mut self,
        cli: &mut CliContext<'_>,
        build: &Build,
    ) -> Result<Build, CliError> {
        let Some(repository) = &build.repository else { return Ok(build.clone()) };
        let name = printable(&format!("{}#{}", remote_name(&repository.url), repository.reference));
        if !self.folders.contains_key(repository) {
            cli.terminal.report(&format!("fetching {name}\n"));
            let fetched = tokio::select! {
                biased;
                () = &mut cli.interrupt => return Err(CliError::quiet(Exit::Interrupted)),
                fetched = fetch(repository) => fetched,
            };
            let folder = fetched.map_err(|why| {
                let why = printable(&why.replace(&repository.url, &name));
                CliError::new(Exit::Failed, format!("cannot fetch {name}: {why}"))
                    .hint("check `context`, and that `git clone` of its URL works here")
            })?;
            self.folders.insert(repository.clone(), folder);
        }

        let tree = self.folders[repository].tree();
        let find = |path: &Path| {
            inside(&tree, path).ok_or_else(|| {
                CliError::new(Exit::Usage, printable(&format!("{name} has no {}", path.display())))
                    .hint("correct `context` or `dockerfile`; a link must not leave the repository")
            })
        };
        let dockerfile = match &build.dockerfile {
            Dockerfile::Path(path) => Dockerfile::Path(find(path)?),
            Dockerfile::Usual => Dockerfile::Path(find(&build.context.join("Dockerfile"))?),
            inline @ Dockerfile::Inline(_) => inline.clone(),
        };
        Ok(Build { repository: None, context: find(&build.context)?, dockerfile, ..build.clone() })
    }
}

/// Where a path of the repository is. `None` if it is missing, or a link leads out of `tree`.
fn inside(tree: &Path, path: &Path) -> Option<PathBuf> {
    let found = tree.join(path.strip_prefix("/").ok()?).canonicalize().ok()?;
    found.starts_with(tree).then_some(found)
}

/// Checks out the repository's reference with its submodules, without history, in a new temporary
/// folder.
async fn fetch(repository: &Repository) -> Result<TemporaryFolder, String> {
    let folder = TemporaryFolder::create().map_err(|error| format!("no temporary folder: {error}"))?;
    let tree = folder.tree();
    // Creates two subfolders: `git` for Git's own data, and `tree` for the checked-out files.
    git(&folder.path, &["init", "--separate-git-dir", "git", "tree"]).await?;
    git(&tree, &["remote", "add", "origin", &repository.url]).await?;
    git(&tree, &["fetch", "--depth", "1", "origin", &repository.reference]).await?;
    git(&tree, &["checkout", "--detach", "FETCH_HEAD"]).await?;
    git(&tree, &["submodule", "update", "--init", "--recursive", "--depth", "1"]).await?;

    // The file `.git` contains the folder's random name, so with it each deploy would build again.
    std::fs::remove_file(tree.join(".git")).map_err(|error| error.to_string())?;
    Ok(folder)
}

/// Runs Git in `folder`. An error has Git's reason.
async fn git(folder: &Path, arguments: &[&str]) -> Result<(), String> {
    let mut command = Command::new("git");
    command.args(arguments).current_dir(folder).env("GIT_ALLOW_PROTOCOL", PROTOCOLS);
    // In a hook of Git, these name the user's own repository.
    command.env_remove("GIT_DIR").env_remove("GIT_WORK_TREE").env_remove("GIT_INDEX_FILE");

    let ended = command.stdin(Stdio::null()).kill_on_drop(true).output().await;
    let ended = ended.map_err(|error| format!("cannot run `git`: {error}"))?;
    if ended.status.success() {
        return Ok(());
    }

    let said = String::from_utf8_lossy(&ended.stderr);
    let reason = said.lines().find_map(|line| line.strip_prefix("fatal: ")).or(said.lines().last());
    Err(reason.unwrap_or("`git` has failed").to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn links_do_not_lead_out_of_a_clone() {
        let folder = TemporaryFolder::create().unwrap();
        let tree = folder.tree();
        std::fs::create_dir_all(tree.join("app")).unwrap();
        std::os::unix::fs::symlink("app", tree.join("own")).unwrap();
        std::os::unix::fs::symlink("..", tree.join("out")).unwrap();
        assert_eq!(inside(&tree, Path::new("/own")), Some(tree.join("app")));
        assert_eq!(inside(&tree, Path::new("/out")), None);
        drop(folder);
        assert!(!tree.exists());
    }
}
