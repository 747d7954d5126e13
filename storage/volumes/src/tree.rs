//! The list of a volume's files, with their metadata and chunks.

use std::collections::BTreeMap;
use std::ops::Range;

use bincode::{Decode, Encode};

use crate::chunk::Chunk;
use crate::files::{Details, Kind, Stat};

/// Most bytes of the encoded trees of one point. Its trees are held in memory. That is enough for
/// about 300 GiB in large files, or five million small ones.
pub(crate) const TREES_BYTES_MAX: usize = 1 << 30;

/// A chunk of a file, and its position there.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub struct Extent {
    pub at: u64,
    pub chunk: Chunk,
}

impl Extent {
    pub(crate) fn end(&self) -> u64 {
        self.at + u64::from(self.chunk.len)
    }
}

/// A file of any kind.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Entry {
    pub path: Vec<u8>,
    pub stat: Stat,
    pub details: Details,
    /// An earlier path of the same file. Then that entry has the details and the extents.
    pub same_as: Option<Vec<u8>>,
    /// In order. What they do not cover is a hole.
    pub extents: Vec<Extent>,
    /// Any later change of the file will show in its `stat`.
    pub(crate) is_settled: bool,
}

impl Entry {
    /// Without details and content, and not settled.
    pub(crate) fn new(path: Vec<u8>, stat: Stat) -> Self {
        Self {
            path,
            stat,
            details: Details::default(),
            same_as: None,
            extents: Vec::new(),
            is_settled: false,
        }
    }

    /// The parts of the file that are no holes, widened to multiples of `block` bytes.
    pub(crate) fn data(&self, block: u64) -> Vec<Range<u64>> {
        let mut ranges: Vec<Range<u64>> = Vec::new();
        for extent in &self.extents {
            let end = extent.end().next_multiple_of(block).min(self.stat.size.max(extent.end()));
            match (extent.at / block * block, ranges.last_mut()) {
                (start, Some(last)) if start <= last.end => last.end = end,
                (start, _) => ranges.push(start..end),
            }
        }
        ranges
    }
}

/// The files of a volume, sorted by path. So a folder comes before what is in it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub struct Tree {
    pub entries: Vec<Entry>,
}

impl Tree {
    pub fn find(&self, path: &[u8]) -> Option<&Entry> {
        self.position(path).map(|at| &self.entries[at])
    }

    pub(crate) fn position(&self, path: &[u8]) -> Option<usize> {
        self.entries.binary_search_by(|entry| entry.path[..].cmp(path)).ok()
    }

    /// As [`Self::position`], and quicker if the path is at `guess`.
    pub(crate) fn position_near(&self, path: &[u8], guess: usize) -> Option<usize> {
        let is_right = self.entries.get(guess).is_some_and(|entry| entry.path == path);
        if is_right { Some(guess) } else { self.position(path) }
    }

    /// Adds entries that are sorted, and whose paths the tree lacks.
    pub(crate) fn insert(&mut self, entries: Vec<Entry>) {
        if self.entries.is_empty() {
            self.entries = entries;
            return;
        }
        // A sort would need memory for half of all entries. This fills a gap from its end.
        let mut gap = self.entries.len()..self.entries.len() + entries.len();
        self.entries.resize(gap.end, Entry::new(Vec::new(), Stat::private(Kind::File)));
        for entry in entries.into_iter().rev() {
            let position = self.entries[..gap.start].partition_point(|old| old.path < entry.path);
            for later in (position..gap.start).rev() {
                self.entries.swap(later, later + gap.len());
            }
            gap = position..position + gap.len() - 1;
            self.entries[gap.end] = entry;
        }
    }

    /// All that is below a folder. It need not follow the folder directly: `a.b` sorts before `a/b`.
    fn descendants(&self, folder: &[u8]) -> &[Entry] {
        let prefix = joined(folder, b"");
        let rest = &self.entries[self.entries.partition_point(|entry| entry.path <= prefix)..];
        &rest[..rest.partition_point(|entry| entry.path.starts_with(&prefix))]
    }

    /// The entries directly in a folder.
    pub fn children<'a>(&'a self, folder: &[u8]) -> impl Iterator<Item = &'a Entry> + use<'a> {
        let start = joined(folder, b"").len();
        self.descendants(folder).iter().filter(move |entry| !entry.path[start..].contains(&b'/'))
    }

    /// The entry at `path`, which gets the empty path, and all below it. Of the names of a file, the
    /// first one in the subtree has the content.
    pub fn subtree(&self, path: &[u8]) -> Option<Self> {
        let (mut entries, mut first_names) = (Vec::new(), BTreeMap::new());
        for entry in [self.find(path)?].into_iter().chain(self.descendants(path)) {
            let relative = below(path, &entry.path).unwrap_or_default();
            let file = entry.same_as.as_ref().map_or(Some(entry), |first| self.find(first))?;
            let first = *first_names.entry(&file.path).or_insert(relative);
            entries.push(match first == relative {
                true => Entry { path: relative.to_vec(), ..file.clone() },
                false => Entry { same_as: Some(first.to_vec()), ..Entry::new(relative.to_vec(), entry.stat) },
            });
        }
        Some(Self { entries })
    }

    pub(crate) fn chunks(&self) -> impl Iterator<Item = &Chunk> {
        self.entries.iter().flat_map(|entry| &entry.extents).map(|extent| &extent.chunk)
    }

    /// Bytes of all files, without holes.
    pub fn bytes(&self) -> u64 {
        self.chunks().map(|chunk| u64::from(chunk.len)).sum()
    }
}

/// `path` relative to `folder`, if it is below it.
pub(crate) fn below<'a>(folder: &[u8], path: &'a [u8]) -> Option<&'a [u8]> {
    let rest = if folder.is_empty() { path } else { path.strip_prefix(folder)?.strip_prefix(b"/")? };
    Some(rest).filter(|rest| !rest.is_empty())
}

pub(crate) fn joined(folder: &[u8], path: &[u8]) -> Vec<u8> {
    if folder.is_empty() { path.to_vec() } else { [folder, b"/", path].concat() }
}

pub(crate) fn encode(value: &impl Encode) -> Vec<u8> {
    bincode::encode_to_vec(value, bincode::config::standard()).expect("encoding to memory does not fail")
}
