//! Reads the headers of a tar from a stream. The crate `tar` does that only from a blocking reader.

use longshore_model::layers::LAYERS_MAX;
use tar::{EntryType, Header, PaxExtensions};

use super::input::{Input, Section};
use super::{ArchiveError, BLOCK_BYTES, LAYER_BYTES_MAX, padding, quoted};

/// Engine 20.10 writes four entries for each layer, and each may have an extended header.
pub(super) const HEADERS_MAX: usize = 16 * LAYERS_MAX;
const EXTENSION_BYTES_MAX: u64 = 16 << 10;
/// The paths of engines have fewer than 100 bytes.
const PATH_BYTES_MAX: usize = 255;

/// Paths are relative to the archive's root, without `.` and `..`.
pub(super) enum Entry {
    File { path: String, bytes: u64 },
    Link { path: String, target: String },
}

/// What extended headers say about the next entry. Engines need them for a size of 8 GiB or more.
#[derive(Default)]
struct Overrides {
    path: Option<String>,
    target: Option<String>,
    bytes: Option<u64>,
}

impl Overrides {
    fn read(&mut self, kind: EntryType, data: &[u8]) -> Option<()> {
        let long_name = || Some(text(data).trim_end_matches('\0').to_owned());
        match kind {
            EntryType::GNULongName => self.path = long_name(),
            EntryType::GNULongLink => self.target = long_name(),
            _ => {
                for record in PaxExtensions::new(data) {
                    let record = record.ok()?;
                    match record.key_bytes() {
                        b"path" => self.path = Some(text(record.value_bytes())),
                        b"linkpath" => self.target = Some(text(record.value_bytes())),
                        b"size" => self.bytes = Some(record.value().ok()?.parse().ok()?),
                        _ => {}
                    }
                }
            }
        }
        Some(())
    }
}

pub(super) struct Entries {
    input: Input,
    headers: usize,
    /// Before the next header.
    padding: usize,
}

impl Entries {
    pub(super) fn new(input: Input) -> Self {
        Self { input, headers: 0, padding: 0 }
    }

    /// The contents of the last file. The caller reads or skips them before the next entry.
    pub(super) fn contents(&mut self, bytes: u64) -> Section<'_> {
        self.padding = padding(bytes);
        self.input.section(Some(bytes))
    }

    /// Leaves out folders. `None` at the end of the archive.
    pub(super) async fn next(&mut self) -> Result<Option<Entry>, ArchiveError> {
        let mut overrides = Overrides::default();
        while let Some(header) = self.header().await? {
            let (kind, bytes) = (header.entry_type(), header.entry_size().map_err(|_| damaged())?);
            if matches!(kind, EntryType::XHeader | EntryType::GNULongName | EntryType::GNULongLink) {
                if bytes > EXTENSION_BYTES_MAX {
                    return Err(invalid(format!("a header of more than {EXTENSION_BYTES_MAX} bytes")));
                }
                let data = self.contents(bytes).chunk().await?;
                overrides.read(kind, &data).ok_or_else(damaged)?;
            } else if let Some(entry) = entry(&header, bytes, std::mem::take(&mut overrides))? {
                return Ok(Some(entry));
            }
        }
        Ok(None)
    }

    async fn header(&mut self) -> Result<Option<Box<Header>>, ArchiveError> {
        self.input.exactly(std::mem::take(&mut self.padding)).await?;
        let block = self.input.exactly(BLOCK_BYTES).await?;
        if block.iter().all(|byte| *byte == 0) {
            return Ok(None);
        }
        self.headers += 1;
        if self.headers > HEADERS_MAX {
            return Err(invalid(format!("more than {HEADERS_MAX} entries")));
        }
        let mut header = Box::new(Header::from_byte_slice(&block).clone());
        let stated = header.cksum().ok();
        header.set_cksum();
        if stated == header.cksum().ok() { Ok(Some(header)) } else { Err(damaged()) }
    }
}

/// `None` for a folder.
fn entry(header: &Header, bytes: u64, overrides: Overrides) -> Result<Option<Entry>, ArchiveError> {
    let path = checked_path(&overrides.path.unwrap_or_else(|| text(&header.path_bytes())))?;
    let bytes = overrides.bytes.unwrap_or(bytes);
    let folder = match header.entry_type() {
        EntryType::Directory => return Ok(None),
        EntryType::Regular if bytes <= LAYER_BYTES_MAX => return Ok(Some(Entry::File { path, bytes })),
        EntryType::Regular => {
            return Err(invalid(format!("the file {} of more than {LAYER_BYTES_MAX} bytes", quoted(&path))));
        }
        EntryType::Symlink => path.rsplit_once('/').map_or("", |(folder, _)| folder),
        EntryType::Link => "",
        _ => return Err(invalid(format!("the special file {}", quoted(&path)))),
    };
    let target = overrides.target.unwrap_or_else(|| text(&header.link_name_bytes().unwrap_or_default()));
    let target = resolve(folder, &target).ok_or_else(|| bad_link(&path, &target))?;
    Ok(Some(Entry::Link { path, target }))
}

/// The path of an entry in its shortest spelling.
pub(super) fn checked_path(path: &str) -> Result<String, ArchiveError> {
    let goes_up = path.split('/').any(|part| part == "..");
    let refused =
        || invalid(format!("the path {}, which is absolute, too long or contains `..`", quoted(path)));
    resolve("", path).filter(|_| !goes_up).ok_or_else(refused)
}

/// `None` if the path leaves the archive or is too long.
fn resolve(folder: &str, path: &str) -> Option<String> {
    if path.starts_with('/') || path.len() > PATH_BYTES_MAX {
        return None;
    }
    let mut parts = Vec::new();
    for part in folder.split('/').chain(path.split('/')) {
        match part {
            "" | "." => {}
            ".." => _ = parts.pop()?,
            name => parts.push(name),
        }
    }
    Some(parts.join("/"))
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

pub(super) fn bad_link(path: &str, target: &str) -> ArchiveError {
    invalid(format!("a link from {} to {}, which is none of its layers", quoted(path), quoted(target)))
}

pub(super) fn invalid(what: String) -> ArchiveError {
    ArchiveError::Invalid(format!("the archive has {what}"))
}

fn damaged() -> ArchiveError {
    invalid("a damaged header, or is not a tar".to_owned())
}
