//! Writes trees as a tar in the POSIX (pax) format, which keeps all that a tree has. Extended
//! attributes and holes are written as GNU tar writes them, which bsdtar reads too.

use tar::{EntryType, Header};

use crate::chunk::Chunk;
use crate::files::Kind;

use crate::tree::Entry;

const BLOCK: u64 = 512;
/// Bytes of a name that fit into a header.
const NAME_BYTES: usize = 100;
/// Most bytes of a part that stands for a hole.
const ZEROS_BYTES_MAX: u64 = 64 << 10;
/// The two blocks that end a tar.
pub const END: [u8; 1_024] = [0; 1_024];

/// A part of a tar.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TarPart {
    Bytes(Vec<u8>),
    /// The plain bytes of this chunk.
    Chunk(Chunk),
}

/// The parts of one file, in the folder with the name of its volume.
pub fn parts(volume: &str, entry: &Entry) -> Vec<TarPart> {
    let full = |path: &[u8]| [volume.as_bytes(), b"/", path].concat();
    let (stat, path) = (&entry.stat, full(&entry.path));
    let (kind, link) = match (&entry.same_as, stat.kind) {
        (Some(first), _) => (EntryType::Link, full(first)),
        (_, Kind::Symlink) => (EntryType::Symlink, entry.details.target.clone()),
        (_, Kind::Folder) => (EntryType::Directory, Vec::new()),
        (_, Kind::File) => (EntryType::Regular, Vec::new()),
        (_, Kind::Fifo) => (EntryType::Fifo, Vec::new()),
        (_, Kind::CharDevice) => (EntryType::Char, Vec::new()),
        (_, Kind::BlockDevice) => (EntryType::Block, Vec::new()),
    };
    let data = entry.data(BLOCK);
    let data_bytes: u64 = data.iter().map(|range| range.end - range.start).sum();
    let (mut records, mut map) = (records(entry, &link), Vec::new());
    if kind == EntryType::Regular && data_bytes < stat.size {
        records.extend(record(b"GNU.sparse.major", b"1"));
        records.extend(record(b"GNU.sparse.minor", b"0"));
        records.extend(record(b"GNU.sparse.name", &path));
        records.extend(record(b"GNU.sparse.realsize", stat.size.to_string().as_bytes()));
        let listed = data.iter().map(|range| format!("{}\n{}\n", range.start, range.end - range.start));
        map = padded(format!("{}\n{}{}\n0\n", data.len() + 1, listed.collect::<String>(), stat.size).into());
    } else {
        records.extend(record(b"path", &path));
    }
    let size = map.len() as u64 + data_bytes;
    let extended = header(EntryType::XHeader, (b"PaxHeader", b""), records.len() as u64, entry);
    let first = [extended, padded(records), header(kind, (&path, &link), size, entry), map].concat();
    let (mut parts, mut extents) = (vec![TarPart::Bytes(first)], entry.extents.iter().peekable());
    let zeros = |count: u64| (count > 0).then(|| TarPart::Bytes(vec![0; count as usize]));
    for range in data {
        let mut at = range.start;
        while let Some(extent) = extents.next_if(|extent| extent.at < range.end) {
            parts.extend(zeros(extent.at - at).into_iter().chain([TarPart::Chunk(extent.chunk)]));
            at = extent.end();
        }
        parts.extend(zeros(range.end - at));
    }
    parts.extend(zeros(size.next_multiple_of(BLOCK) - size));
    parts
}

/// The plain bytes of a file, with zeros for its holes. A later name of a hard link has no content
/// of its own: take the entry from [`Tree::subtree`](crate::Tree::subtree).
pub fn contents(entry: &Entry) -> impl Iterator<Item = TarPart> + Send + use<> {
    let (mut extents, size, mut at) = (entry.extents.clone().into_iter().peekable(), entry.stat.size, 0);
    std::iter::from_fn(move || {
        if let Some(extent) = extents.next_if(|extent| extent.at <= at) {
            at = extent.end();
            return Some(TarPart::Chunk(extent.chunk));
        }
        let zeros = extents.peek().map_or(size, |next| next.at).saturating_sub(at).min(ZEROS_BYTES_MAX);
        at += zeros;
        (zeros > 0).then(|| TarPart::Bytes(vec![0; zeros as usize]))
    })
}

/// The pax records that every file has.
fn records(entry: &Entry, link: &[u8]) -> Vec<u8> {
    let (ns, sign) = (entry.stat.mtime_ns.unsigned_abs(), if entry.stat.mtime_ns < 0 { "-" } else { "" });
    let mtime = format!("{sign}{}.{:09}", ns / 1_000_000_000, ns % 1_000_000_000);
    let mut records = record(b"mtime", mtime.as_bytes());
    if !link.is_empty() {
        records.extend(record(b"linkpath", link));
    }
    for (name, value) in &entry.details.xattrs {
        let escaped = name.iter().flat_map(|byte| match byte {
            b'%' => b"%25".to_vec(),
            b'=' => b"%3D".to_vec(),
            other => vec![*other],
        });
        records.extend(record(&[b"SCHILY.xattr.".to_vec(), escaped.collect()].concat(), value));
    }
    records
}

/// `LENGTH KEY=VALUE`, where the length includes its own digits.
fn record(key: &[u8], value: &[u8]) -> Vec<u8> {
    let rest = key.len() + value.len() + " =\n".len();
    let len = rest + (rest + rest.to_string().len()).to_string().len();
    [format!("{len} ").as_bytes(), key, b"=", value, b"\n"].concat()
}

fn padded(mut bytes: Vec<u8>) -> Vec<u8> {
    bytes.resize(bytes.len().next_multiple_of(BLOCK as usize), 0);
    bytes
}

/// The pax records have the full name and link.
fn header(kind: EntryType, (name, link): (&[u8], &[u8]), size: u64, entry: &Entry) -> Vec<u8> {
    let (mut header, stat) = (Header::new_ustar(), &entry.stat);
    let fields = header.as_old_mut();
    fields.name.iter_mut().zip(name).take(NAME_BYTES).for_each(|(to, from)| *to = *from);
    fields.linkname.iter_mut().zip(link).take(NAME_BYTES).for_each(|(to, from)| *to = *from);
    header.set_entry_type(kind);
    header.set_size(size);
    header.set_mode(stat.mode);
    header.set_uid(stat.uid.into());
    header.set_gid(stat.gid.into());
    header.set_mtime(u64::try_from(stat.mtime_ns / 1_000_000_000).unwrap_or(0));
    let device = header.set_device_major(stat.device.0).and(header.set_device_minor(stat.device.1));
    device.expect("a ustar header has these fields");
    header.set_cksum();
    header.as_bytes().to_vec()
}
