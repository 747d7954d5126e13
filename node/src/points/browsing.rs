//! Lists and reads single files of a point. Only its lists of files and the chunks in question are
//! read.

use std::sync::Arc;

use longshore_api::types::PointFile;
use longshore_model::container::{volume_folder, written_path};
use longshore_model::sessions::Point;
use longshore_volumes::archive::{self, TarPart};
use longshore_volumes::{Entry, Kind, SINGLE_FILE, Tree};

use super::Points;
use super::failure::Failure;
use super::transfer::{Pieces, pieces_of};

/// Most entries of a listing. A tar of the folder has all.
const ENTRIES_MAX: usize = 50_000;

/// A file of any kind in a point.
pub(super) struct Found<'a> {
    pub(super) volume: String,
    pub(super) tree: &'a Tree,
    pub(super) entry: &'a Entry,
}

/// What `point get` reads.
pub(super) enum Readable<'a> {
    File(&'a Entry),
    Folder {
        /// The folder's name in the tar.
        top: String,
        /// Everything in the folder.
        tree: Tree,
    },
}

/// The name under which users see a volume. One that holds a project's folder shows as the path in
/// the compose file.
pub(super) fn shown_name(volume: &str) -> String {
    volume_folder(volume).map_or_else(|| volume.to_owned(), |(_, path)| written_path(path))
}

/// A file of a point, as the API shows it.
fn view(volume: &str, entry: &Entry) -> PointFile {
    let stat = entry.stat;
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    let kind = match stat.kind {
        Kind::File => "file",
        Kind::Folder => "folder",
        Kind::Symlink => "link",
        Kind::Fifo | Kind::CharDevice | Kind::BlockDevice => "special",
    };
    PointFile {
        path: format!("{volume}:/{}", text(&entry.path)),
        kind: kind.to_owned(),
        mode: stat.mode,
        uid: stat.uid,
        gid: stat.gid,
        bytes: stat.size,
        modified_at_ms: u64::try_from(stat.mtime_ns / 1_000_000).unwrap_or(0),
        target: (stat.kind == Kind::Symlink).then(|| text(&entry.details.target)),
    }
}

/// Whether a listing shows this path as `shown`. It replaces bytes that are not UTF-8, and a table
/// has spaces for control characters.
fn is_listed_as(path: &[u8], shown: &str) -> bool {
    let in_a_table = |c: char| if c.is_control() { ' ' } else { c };
    String::from_utf8_lossy(path).chars().map(in_a_table).eq(shown.chars().map(in_a_table))
}

impl<'a> Found<'a> {
    /// Finds `place`, which is `VOLUME:/PATH`. `VOLUME` may lack the project's prefix, or `./`.
    pub(super) fn at(trees: &'a [(String, Tree)], place: &str, project: &str) -> Result<Self, Failure> {
        let (name, path) = place.split_once(':').unwrap_or((place, ""));
        let mut names = Vec::from_iter(trees.iter().map(|(volume, _)| shown_name(volume)));
        let spellings = [name.to_owned(), format!("{project}_{name}"), format!("./{name}")];
        let index = spellings.iter().find_map(|spelling| names.iter().position(|name| name == spelling));
        let Some(index) = index else {
            return Err(Failure::lasting(format!(
                "the point has no volume {name:?}; it has: {}",
                names.join(", ")
            )));
        };
        let volume = names.swap_remove(index);
        let (_, tree) = &trees[index];

        let path = Vec::from_iter(path.split('/').filter(|part| !["", "."].contains(part))).join("/");
        // A volume that stands for one mounted file has that file under a fixed name.
        let single_file = if path.is_empty() { tree.find(SINGLE_FILE.as_bytes()) } else { None };
        if let Some(entry) = single_file.or(tree.find(path.as_bytes())) {
            return Ok(Self { volume, tree, entry });
        }

        let mut alike = tree.entries.iter().filter(|entry| is_listed_as(&entry.path, &path));
        match (alike.next(), alike.next()) {
            (Some(entry), None) => Ok(Self { volume, tree, entry }),
            (Some(_), Some(_)) => Err(Failure::lasting(format!(
                "several files are listed as {volume}:/{path}; fetch the folder that contains them"
            ))),
            (None, _) => Err(Failure::lasting(format!("the point has no {volume}:/{path}"))),
        }
    }

    /// As `VOLUME:/PATH`.
    pub(super) fn place(&self) -> String {
        view(&self.volume, self.entry).path
    }

    /// The file, or the tree of the folder. Fails for the kinds of files that have no content.
    pub(super) fn readable(&self) -> Result<Readable<'a>, Failure> {
        // Of several hard links, only the first has the content.
        let entry = self.entry.same_as.as_ref().and_then(|first| self.tree.find(first)).unwrap_or(self.entry);
        let place = self.place();
        // Only a symbolic link has a `target`.
        match (entry.stat.kind, view(&self.volume, entry).target) {
            (Kind::File, _) => Ok(Readable::File(entry)),
            (Kind::Folder, _) => {
                // The tar's top folder gets the last real name in the path, or in the volume's
                // name. A project's folder has its path as that name, such as `../data` or `~`.
                let whole = format!("{}/{}", self.volume, String::from_utf8_lossy(&entry.path));
                let top = whole.rsplit('/').find(|part| !["", ".", "..", "~"].contains(part));
                let tree = self.tree.subtree(&entry.path).unwrap_or_default();
                Ok(Readable::Folder { top: top.unwrap_or("data").to_owned(), tree })
            }
            (_, Some(target)) => Err(Failure::lasting(format!("{place} is a symbolic link to {target:?}"))),
            (_, None) => Err(Failure::lasting(format!("{place} is a device or a pipe, and has no content"))),
        }
    }
}

/// The entries of the folder at `place`, or the one file there. If `place` is empty, one entry for
/// each volume.
pub(super) fn list(trees: &[(String, Tree)], place: &str, project: &str) -> Result<Vec<PointFile>, Failure> {
    if place.is_empty() {
        let volume_view = |(name, tree): &(String, Tree)| {
            let top_folder = tree.find(b"")?;
            Some(PointFile { bytes: tree.bytes(), ..view(&shown_name(name), top_folder) })
        };
        return Ok(trees.iter().filter_map(volume_view).collect());
    }

    let Found { volume, tree, entry } = Found::at(trees, place, project)?;
    let entries = match entry.stat.kind {
        Kind::Folder => tree.children(&entry.path).take(ENTRIES_MAX + 1).collect(),
        _ => vec![entry],
    };
    if entries.len() > ENTRIES_MAX {
        return Err(Failure::lasting(format!(
            "the folder has more than {ENTRIES_MAX} entries; `point get` gives a tar of it"
        )));
    }
    Ok(entries.into_iter().map(|entry| view(&volume, entry)).collect())
}

impl Points {
    /// Lists `place`, which is `VOLUME:/PATH`, in a point that the fleet holds.
    pub(crate) async fn list_files(
        self: &Arc<Self>,
        point: &Point,
        place: &str,
        project: &str,
    ) -> Result<Vec<PointFile>, Failure> {
        list(&self.source(point).await?.data_trees().await?, place, project)
    }

    /// The bytes of a file, or a tar of a folder.
    pub(crate) async fn read_file(
        self: &Arc<Self>,
        point: &Point,
        place: &str,
        project: &str,
    ) -> Result<Pieces, Failure> {
        let source = self.source(point).await?;
        let trees = source.data_trees().await?;
        match Found::at(&trees, place, project)?.readable()? {
            Readable::File(entry) => Ok(pieces_of(source, Box::new(archive::contents(entry)))),
            Readable::Folder { top, tree } => {
                let parts = tree.entries.into_iter().flat_map(move |entry| archive::parts(&top, &entry));
                Ok(pieces_of(source, Box::new(parts.chain([TarPart::Bytes(archive::END.to_vec())]))))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_is_known_by_the_name_that_a_listing_shows() {
        assert!(is_listed_as(b"two\nlines", "two lines"));
        assert!(is_listed_as(b"caf\xe9/a\nb", "caf\u{fffd}/a\nb"));
        assert!(!is_listed_as(b"caf\xe9", "caf\u{e9}"));
        assert!(!is_listed_as(b"two\nlines", "two"));
    }
}
