//! Finds the links of a checkout that leave it.

use std::io;
use std::path::{Component, Path, PathBuf};

/// Whether the text of a link climbs above the root. `depth`: that of the link's folder.
fn climbs_out(target: &Path, depth: usize) -> bool {
    let step = |depth: usize, part| match part {
        Component::Normal(_) => Some(depth + 1),
        Component::CurDir => Some(depth),
        Component::ParentDir => depth.checked_sub(1),
        Component::RootDir | Component::Prefix(_) => None,
    };
    target.components().try_fold(depth, step).is_none()
}

/// The first one, relative to the root. Blocks.
pub(super) fn first_leaving(root: &Path) -> io::Result<Option<PathBuf>> {
    let (root, mut folders) = (root.canonicalize()?, vec![PathBuf::new()]);
    while let Some(folder) = folders.pop() {
        for entry in root.join(&folder).read_dir()? {
            let entry = entry?;
            let (kind, path) = (entry.file_type()?, folder.join(entry.file_name()));
            // Other links can lead out one whose text stays within.
            let leads_out = || entry.path().canonicalize().is_ok_and(|real| !real.starts_with(&root));
            if kind.is_symlink()
                && (climbs_out(&entry.path().read_link()?, folder.components().count()) || leads_out())
            {
                return Ok(Some(path));
            }
            folders.extend(kind.is_dir().then_some(path));
        }
    }
    Ok(None)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn links_may_only_lead_within_the_checkout() {
        for (target, leaves) in [
            ("../b", false),
            ("gone", false),
            ("link", false),
            ("top/b", false),
            ("/etc", true),
            ("../../gone", true),
            ("top/..", true),
        ] {
            let root = tempfile::tempdir().unwrap();
            ["a", "b"].iter().for_each(|name| std::fs::create_dir(root.path().join(name)).unwrap());
            std::os::unix::fs::symlink("..", root.path().join("a/top")).unwrap();
            std::os::unix::fs::symlink(target, root.path().join("a/link")).unwrap();
            assert_eq!(first_leaving(root.path()).unwrap(), leaves.then(|| "a/link".into()), "{target}");
        }
    }
}
