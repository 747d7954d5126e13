//! Packs and sends the build contexts and the mounted files of a project.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use longshore_compose::{Dockerfile, Placeholders};

use super::folder::{Entry, Folder, IGNORE_FILE, What, find_ignore, open_root, usual_dockerfile};
use super::pack::{HashingWriter, PackError, pack};
use super::stages::{self, Replacements};
use super::{check_size, dockerfile, failed, off_thread, send};
use crate::cli::cli_context::CliContext;
use crate::cli::error::CliError;

/// The name under which a Dockerfile is sent that is not in its context.
const ADDED_DOCKERFILE: &str = ".longshore.Dockerfile";
/// The folder beside it, for a context that is copied as a whole. BuildKit applies no
/// `.dockerignore` to a tar, so nothing else keeps the Dockerfile out of the image.
const MOVED_CONTEXT: &str = "context";

/// A tar that a node has, or would get.
#[derive(Debug, Clone, Default)]
pub(in crate::cli) struct Archive {
    pub(in crate::cli) digest: String,
    /// The digest without the times of the files.
    pub(in crate::cli) content: String,
    /// Of a build context: the path and the text of the Dockerfile, and whether that needs BuildKit.
    pub(in crate::cli) dockerfile: String,
    pub(in crate::cli) text: String,
    pub(in crate::cli) needs_buildkit: bool,
}

/// What is packed.
#[derive(Debug, Clone, PartialEq)]
pub(in crate::cli) enum Packed {
    Context(PathBuf, Dockerfile, Replacements),
    /// A file or folder with its owners, and the mount points that it must contain: each relative,
    /// and whether it is a file.
    Mounted(PathBuf, Vec<(PathBuf, bool)>),
    /// The same with only these relative paths, and the folders above them.
    Selected(PathBuf, Vec<PathBuf>),
}

fn scan(packed: Packed) -> Result<Folder, CliError> {
    let (root, dockerfile, replacements) = match packed {
        Packed::Context(root, dockerfile, replacements) => (root, dockerfile, replacements),
        Packed::Selected(path, selected) => return Ok(Folder::selection(&path, &selected)?),
        Packed::Mounted(path, mount_points) => {
            let mut folder = Folder::with_owners(&path)?;
            mount_points.iter().for_each(|(path, is_file)| add_mount_point(&mut folder, path, *is_file));
            // With them, another checkout of the same files would replace the containers.
            folder.entries.iter_mut().for_each(|entry| entry.modified = 0);
            return Ok(folder);
        }
    };
    let mut folder = match dockerfile {
        Dockerfile::Usual => Folder::scan(&root, None)?,
        Dockerfile::Path(path) if !is_outside(&path, &root) => Folder::scan(&root, Some(&path))?,
        Dockerfile::Path(path) => {
            Folder::for_dockerfile(&root, ADDED_DOCKERFILE, Folder::dockerfile_at(&path)?)?
        }
        Dockerfile::Inline(text) => Folder::for_dockerfile(&root, ADDED_DOCKERFILE, text)?,
    };
    if !replacements.images.is_empty() {
        folder.text = stages::with_images(&folder.text, &replacements);
        folder.dockerfile = ADDED_DOCKERFILE.to_owned();
    }
    if folder.dockerfile == ADDED_DOCKERFILE {
        add_dockerfile(&mut folder);
    }
    Ok(folder)
}

/// False if either does not exist.
fn is_outside(dockerfile: &Path, context: &Path) -> bool {
    match (dockerfile.canonicalize(), context.canonicalize()) {
        (Ok(dockerfile), Ok(context)) => !dockerfile.starts_with(context),
        _ => false,
    }
}

/// The placeholders that packing a build context would read or send. Packing reports any errors.
pub(in crate::cli) fn placeholders_of_context(
    context: &Path,
    dockerfile: &Dockerfile,
    placeholders: &Placeholders,
) -> Vec<PathBuf> {
    if let Some(placeholder) = placeholders.around(context) {
        return vec![placeholder.clone()];
    }
    let Ok((root, folder)) = open_root(context) else { return Vec::new() };
    let added = folder.join(ADDED_DOCKERFILE);
    let written = match dockerfile {
        Dockerfile::Usual => usual_dockerfile(&folder),
        Dockerfile::Path(path) => path.clone(),
        Dockerfile::Inline(_) => added.clone(),
    };
    let sent = if is_outside(&written, &folder) { added } else { written.clone() };

    // These come first, since they decide what else is sent.
    let mut own_ignore_file = sent.clone();
    own_ignore_file.as_mut_os_string().push(IGNORE_FILE);
    for path in [written, own_ignore_file, folder.join(IGNORE_FILE)] {
        if let Some(placeholder) = placeholders.around(&path) {
            return vec![placeholder.clone()];
        }
    }

    let Ok((ignore, _)) = find_ignore(&root, &folder, &sent) else { return Vec::new() };
    let mut used = placeholders.overlapping(&folder);
    used.retain(|placeholder| {
        let inside = placeholder.strip_prefix(&folder).unwrap_or(placeholder).to_string_lossy();
        if placeholder.is_dir() { ignore.may_send_from(&inside) } else { ignore.sends(&inside) }
    });
    used
}

fn add_dockerfile(folder: &mut Folder) {
    let entry = |path: &str, what, mode| Entry { path: path.into(), what, mode, modified: 0, owner: (0, 0) };
    if let Some(text) = stages::with_context_in(&folder.text, MOVED_CONTEXT) {
        (folder.text, folder.prefix) = (text, MOVED_CONTEXT.into());
        folder.entries.insert(0, entry("", What::Folder, 0o755));
    }
    folder.entries.push(entry(ADDED_DOCKERFILE, What::Text(folder.text.clone()), 0o644));
}

/// The engine cannot create a mount point in a read-only mount.
fn add_mount_point(folder: &mut Folder, inside: &Path, is_file: bool) {
    let Some(top) = folder.entries.first().filter(|top| top.what == What::Folder) else { return };
    let (mut path, mut parts) = (top.path.clone(), inside.components().peekable());
    while let Some(part) = parts.next() {
        path.push(part);
        let what = if is_file && parts.peek().is_none() { What::Text(String::new()) } else { What::Folder };
        match folder.entries.iter().find(|entry| entry.path == path) {
            Some(Entry { what: What::Folder, .. }) => {}
            Some(_) => return,
            None => folder.entries.push(Entry {
                path: path.clone(),
                what,
                mode: 0o755,
                modified: 0,
                owner: (0, 0),
            }),
        }
    }
}

fn measure(folder: &Folder) -> Result<HashingWriter, CliError> {
    let mut measured = HashingWriter::default();
    pack(folder, &mut measured).map(|()| measured).map_err(failed)
}

/// Writes the tar to a program. If that stops reading, its own exit tells why.
pub(in crate::cli) fn write_archive(packed: Packed, input: std::process::ChildStdin) -> Result<(), CliError> {
    match pack(&scan(packed)?, std::io::BufWriter::new(input)) {
        Ok(()) | Err(PackError::Out(_)) => Ok(()),
        Err(error) => Err(failed(error)),
    }
}

/// `sends`: otherwise it is only read. `limit`: the most bytes that the node takes.
pub(in crate::cli) async fn archive(
    cli: &mut CliContext<'_>,
    packed: Packed,
    limit: u64,
    sends: bool,
) -> Result<Archive, CliError> {
    let (folder, content, measured) = off_thread(move || {
        let mut folder = scan(packed)?;
        check_size(&folder, folder.file_bytes(), limit)?;
        let times: Vec<u64> =
            folder.entries.iter_mut().map(|entry| std::mem::take(&mut entry.modified)).collect();
        let timeless = measure(&folder)?;
        folder.entries.iter_mut().zip(&times).for_each(|(entry, time)| entry.modified = *time);
        let content = timeless.digest();
        let measured = if times.iter().all(|time| *time == 0) { timeless } else { measure(&folder)? };
        check_size(&folder, measured.bytes, limit)?;
        Ok((Arc::new(folder), content, measured))
    })
    .await?;
    let mut digest = measured.digest();
    if sends && cli.client.find_context(&digest).await?.is_none() {
        digest = send(cli, &folder, measured.bytes, measured.bytes < 1 << 20).await?.digest;
    }
    let needs_buildkit = dockerfile::needs(&folder.text).is_some();
    Ok(Archive {
        digest,
        content,
        dockerfile: folder.dockerfile.clone(),
        text: folder.text.clone(),
        needs_buildkit,
    })
}
