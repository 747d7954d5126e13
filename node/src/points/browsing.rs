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
use super::source::Source;
use super::transfer::{Pieces, pieces_of};

/// Most entries of a listing. A tar of the folder has all.
const ENTRIES_MAX: usize = 50_000;

/// A file of any kind in a point.
struct Found {
    source: Arc<Source>,
    volume: String,
    tree: Tree,
    path: Vec<u8>,
}

/// A project's folder is named as its compose file has it.
fn shown_name(volume: &str) -> String {
    volume_folder(volume).map_or_else(|| volume.to_owned(), |(_, path)| written_path(path))
}

fn view(volume: &str, entry: &Entry) -> PointFile {
    let (stat, text) = (entry.stat, |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned());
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

impl Found {
    fn entry(&self) -> Result<&Entry, Failure> {
        let missing = || format!("the point has no {}:/{}", self.volume, String::from_utf8_lossy(&self.path));
        self.tree.find(&self.path).ok_or_else(|| Failure::lasting(missing()))
    }
}

impl Points {
    /// `place`: `VOLUME:/PATH`. The volumes of a project need not have its name in front.
    async fn find_file(
        self: &Arc<Self>,
        point: &Point,
        place: &str,
        project: &str,
    ) -> Result<Found, Failure> {
        let (source, (name, path)) =
            (self.source(point).await?, place.split_once(':').unwrap_or((place, "")));
        let mut trees =
            Vec::from_iter(source.data_trees().await?.into_iter().map(|(it, tree)| (shown_name(&it), tree)));
        let forms = [name.to_owned(), format!("{project}_{name}"), format!("./{name}")];
        let Some(at) = forms.iter().find_map(|form| trees.iter().position(|(it, _)| it == form)) else {
            let all = Vec::from_iter(trees.iter().map(|(it, _)| it.as_str())).join(", ");
            return Err(Failure::lasting(format!("the point has no volume {name:?}; it has: {all}")));
        };
        let (volume, tree) = trees.swap_remove(at);
        let path = Vec::from_iter(path.split('/').filter(|part| !["", "."].contains(part))).join("/");
        let is_single = path.is_empty() && tree.find(SINGLE_FILE.as_bytes()).is_some();
        Ok(Found { source, volume, tree, path: if is_single { SINGLE_FILE.into() } else { path.into() } })
    }

    /// The entries of a folder, or one file. Without a `place`, the volumes.
    pub(crate) async fn list_files(
        self: &Arc<Self>,
        point: &Point,
        place: &str,
        project: &str,
    ) -> Result<Vec<PointFile>, Failure> {
        if place.is_empty() {
            let top = |(name, tree): &(String, Tree)| {
                Some(PointFile { bytes: tree.bytes(), ..view(&shown_name(name), tree.find(b"")?) })
            };
            return Ok(self.source(point).await?.data_trees().await?.iter().filter_map(top).collect());
        }
        let found = self.find_file(point, place, project).await?;
        let all = match found.entry()? {
            entry if entry.stat.kind != Kind::Folder => vec![entry],
            _ => found.tree.children(&found.path).take(ENTRIES_MAX + 1).collect(),
        };
        match all.len() > ENTRIES_MAX {
            true => Err(Failure::lasting(format!(
                "the folder has more than {ENTRIES_MAX} entries; `point get` gives a tar of it"
            ))),
            false => Ok(all.into_iter().map(|entry| view(&found.volume, entry)).collect()),
        }
    }

    /// The bytes of a file, or a tar of a folder.
    pub(crate) async fn read_file(
        self: &Arc<Self>,
        point: &Point,
        place: &str,
        project: &str,
    ) -> Result<Pieces, Failure> {
        let found = self.find_file(point, place, project).await?;
        let entry = found.entry()?;
        // Only the first name of a file has its content.
        let entry = entry.same_as.as_ref().and_then(|first| found.tree.find(first)).unwrap_or(entry);
        let source = Arc::clone(&found.source);
        match (entry.stat.kind, view(&found.volume, entry).target) {
            (Kind::File, _) => Ok(pieces_of(source, Box::new(archive::contents(entry)))),
            (Kind::Folder, _) => {
                let whole = format!("{}/{}", found.volume, String::from_utf8_lossy(&found.path));
                let top = whole
                    .rsplit('/')
                    .find(|part| !["", ".", "..", "~"].contains(part))
                    .unwrap_or("data")
                    .to_owned();
                let entries = found.tree.subtree(&found.path).unwrap_or_default().entries.into_iter();
                let parts = entries.flat_map(move |entry| archive::parts(&top, &entry));
                Ok(pieces_of(source, Box::new(parts.chain([TarPart::Bytes(archive::END.to_vec())]))))
            }
            (_, Some(target)) => Err(Failure::lasting(format!("{place} is a symbolic link to {target:?}"))),
            (_, None) => Err(Failure::lasting(format!("{place} is a device or a pipe, and has no content"))),
        }
    }
}
