//! Resolves the paths in compose files, without looking at the file system.

use std::path::{Component, Path, PathBuf};

use crate::error::Result;
use crate::tree::Node;

/// Removes `.`, `..` and repeated slashes from an absolute path.
pub(crate) fn clean(path: &Path) -> PathBuf {
    let mut cleaned = PathBuf::new();
    for component in path.components() {
        match component {
            Component::ParentDir => drop(cleaned.pop()),
            Component::CurDir => {}
            other => cleaned.push(other),
        }
    }
    cleaned
}

/// Cleans a path of a container or a host. A relative one begins at the root.
pub(crate) fn clean_text(path: &str) -> String {
    clean(&Path::new("/").join(path)).to_string_lossy().into_owned()
}

pub(crate) fn parent(file: &Path) -> PathBuf {
    file.parent().unwrap_or(file).to_owned()
}

/// The absolute form of a path on the user's machine. `path` is the text of `node`, or part of it.
pub(crate) fn resolve(node: &Node, path: &str) -> Result<PathBuf> {
    let origin = &node.place.origin;
    let Some(rest) = path.strip_prefix('~') else { return Ok(clean(&origin.base.join(path))) };
    let home = origin.variables.get("HOME").filter(|home| home.starts_with('/'));
    match home {
        Some(home) if rest.is_empty() || rest.starts_with('/') => {
            Ok(clean(Path::new(&format!("{home}{rest}"))))
        }
        Some(_) => Err(node.invalid("names another user's home; write the whole path")),
        None => Err(node.invalid("begins with `~`, but HOME is not set; set it, or write the whole path")),
    }
}

/// The way from `folder` to `path`, such as `data/db`, `.` or `../shared`. Both are clean.
pub(crate) fn relative(path: &Path, folder: &Path) -> String {
    let common = path.components().zip(folder.components()).take_while(|(a, b)| a == b).count();
    let up = folder.components().skip(common).map(|_| Component::ParentDir);
    let way: PathBuf = up.chain(path.components().skip(common)).collect();
    if way.as_os_str().is_empty() { ".".to_owned() } else { way.to_string_lossy().into_owned() }
}

/// Whether the text names a Git repository or something else on a network.
pub(crate) fn is_remote(path: &str) -> bool {
    path.contains("://") || path.starts_with("git@") || path.starts_with("github.com/")
}
