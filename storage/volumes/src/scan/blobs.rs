//! The hidden volume of blobs. They are named by digest and never change, so points share them.

use std::collections::BTreeMap;

use super::Scanner;
use crate::cutter::{FormerContent, StreamedFile};
use crate::files::{Kind, Stat};
use crate::tree::{Entry, Extent, Tree};

impl Scanner {
    /// Takes a blob over from the previous point. False: the caller has to store it, since that
    /// point lacks it or has it in packs that should go.
    pub fn keep_blob(&mut self, name: &str) -> bool {
        let former = self.former_blobs.find(name.as_bytes());
        if let Some(blob) =
            former.filter(|it| it.stat.kind == Kind::File && !self.rereads().has_sparse_pack(it))
        {
            self.blobs.entry(name.to_owned()).or_insert_with(|| blob.extents.clone());
        }
        self.blobs.contains_key(name)
    }

    /// Begins a blob, and drops one that has not ended. `name`: `FILE` or `FOLDER/FILE`.
    pub fn begin_blob(&mut self, name: &str) {
        let is_plain = name.split('/').all(|part| !matches!(part, "" | "." | ".."));
        assert!(is_plain && name.matches('/').count() <= 1, "{name:?} is not the name of a blob");
        let former = self.former_blobs.find(name.as_bytes()).map(|blob| blob.extents.clone());
        let former = FormerContent::new(former.unwrap_or_default(), &self.sparse_packs);
        self.blob = Some((name.to_owned(), StreamedFile::new(former)));
    }

    /// The next bytes of the blob that has begun.
    pub fn feed_blob(&mut self, bytes: &[u8]) {
        self.blob.as_mut().expect("a blob has begun").1.feed(bytes, &mut self.packer);
    }

    /// Adds the blob that has begun to the point.
    pub fn end_blob(&mut self) {
        let (name, file) = self.blob.take().expect("a blob has begun");
        self.blobs.insert(name, file.end(&mut self.packer));
    }

    /// `None`: the point has no blob.
    pub(super) fn take_blobs(&mut self) -> Option<Tree> {
        let mut entries = BTreeMap::new();
        for (name, extents) in std::mem::take(&mut self.blobs) {
            for folder in ["", name.split_once('/').map_or("", |(folder, _)| folder)] {
                entries.insert(folder.to_owned(), Entry::new(folder.into(), Stat::private(Kind::Folder)));
            }
            let stat = Stat { size: extents.last().map_or(0, Extent::end), ..Stat::private(Kind::File) };
            entries.insert(name.clone(), Entry { extents, ..Entry::new(name.into(), stat) });
        }
        (!entries.is_empty()).then(|| Tree { entries: entries.into_values().collect() })
    }
}
