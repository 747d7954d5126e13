//! Looks at absolute paths of the host, also before a recovery point reads one. All calls block.
//!
//! A disk that is not mounted leaves an empty folder, whose points would replace the good ones.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::{fs, io};

use longshore_model::projects::PathContent;

/// `PrivateTmp` of longshore.service gives the node others.
const HIDDEN: [&str; 2] = ["/tmp", "/var/tmp"];

/// Whether it is the top of another file system than that of its parent.
fn is_mount_point(path: &Path) -> io::Result<bool> {
    Ok(fs::metadata(path)?.dev() != fs::metadata(path.parent().unwrap_or(path))?.dev())
}

/// The file beside the link to a path that says that it has been a mount point.
fn mark_of(link: &Path) -> PathBuf {
    link.with_added_extension("mount-point")
}

/// The first mount point strictly below `path`, in the text of `/proc/self/mountinfo`.
fn mount_below(mounts: &str, path: &Path) -> Option<PathBuf> {
    let escapes = [("\\040", " "), ("\\011", "\t"), ("\\012", "\n"), ("\\134", "\\")];
    let plain = |text: &str| escapes.iter().fold(text.to_owned(), |text, (code, c)| text.replace(code, c));
    let mut all = mounts.lines().filter_map(|line| Some(PathBuf::from(plain(line.split(' ').nth(4)?))));
    all.find(|mount| mount != path && mount.starts_with(path))
}

/// Remembers that `path` is a mount point, if it is one. `link`: the node's link to it.
pub(super) fn note(link: &Path, path: &Path) -> io::Result<()> {
    let is_new = path.canonicalize().is_ok_and(|real| is_mount_point(&real).unwrap_or(false));
    if is_new && !mark_of(link).exists() { fs::write(mark_of(link), "") } else { Ok(()) }
}

/// Whether the engine sees something else at this path than the node does.
fn is_hidden(path: &Path) -> bool {
    let has_private_tmp = |mounts: Vec<u8>| String::from_utf8_lossy(&mounts).contains("/systemd-private-");
    HIDDEN.iter().any(|hidden| path.starts_with(hidden))
        && fs::read("/proc/self/mountinfo").is_ok_and(has_private_tmp)
}

/// Follows links, as the engine does.
pub(super) fn content(path: &Path) -> PathContent {
    if is_hidden(path) {
        return PathContent::Unknown;
    }
    let look = || -> io::Result<PathContent> {
        if !fs::metadata(path)?.is_dir() {
            return Ok(PathContent::File);
        }
        // An empty ext4 has this folder.
        let is_filled = fs::read_dir(path)?.flatten().any(|entry| entry.file_name() != "lost+found");
        Ok(if is_filled { PathContent::FilledFolder } else { PathContent::EmptyFolder })
    };
    match look() {
        Ok(content) => content,
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied => PathContent::Unknown,
        Err(_) => PathContent::Missing,
    }
}

pub(super) fn check(link: &Path, path: &Path) -> io::Result<()> {
    let (refusal, shown) = (|text: String| Err(io::Error::other(text)), path.display());
    let real = match path.canonicalize() {
        Err(_) if HIDDEN.iter().any(|hidden| path.starts_with(hidden)) => {
            return refusal(format!(
                "the node does not see {shown}; run `systemctl edit longshore`, add BindReadOnlyPaths={shown} to \
                 [Service], and restart it"
            ));
        }
        real => real.map_err(|error| io::Error::new(error.kind(), format!("{shown}: {error}")))?,
    };
    if mark_of(link).exists() && !is_mount_point(&real)? {
        let mark = mark_of(link);
        return refusal(format!(
            "{shown} was a mount point and is none; mount it, or delete {}",
            mark.display()
        ));
    }
    match mount_below(&String::from_utf8_lossy(&fs::read("/proc/self/mountinfo")?), &real) {
        Some(inner) => refusal(format!(
            "{shown} has the mount {} inside; back up its folders one by one",
            inner.display()
        )),
        None => note(link, path),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_mounts_inside_a_path_count() {
        let mounts =
            "1 0 8:1 / / rw - ext4 a rw\n2 1 8:2 / /srv/a\\040b rw - xfs b rw\n3 2 8:3 / /srv/a\\040b/c rw";
        let found = ["/srv/a b", "/srv/a b/c", "/srv/a"].map(|path| mount_below(mounts, Path::new(path)));
        assert_eq!(found, [Some("/srv/a b/c".into()), None, None]);
    }

    #[test]
    fn hidden_path_gets_the_setting_that_shows_it() {
        let error = check(Path::new("/nonexistent"), Path::new("/var/tmp/hidden-from-the-node")).unwrap_err();
        assert!(error.to_string().contains("BindReadOnlyPaths=/var/tmp/hidden-from-the-node"), "{error}");
    }
}
