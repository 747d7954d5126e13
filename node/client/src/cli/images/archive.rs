//! Reads the files of a tar in any order. `docker save` writes its manifest after the layers, so a
//! stream or a compressed archive is first copied to a temporary file.
//!
//! Must never: unpack an entry to its path, or hold a layer in memory.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, BufWriter, Read, Seek, SeekFrom, Write};
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use longshore_api::config::Variables;
use longshore_core::Runtime;
use tar::EntryType;

const BLOCK_BYTES: u64 = 512;
/// Of all headers with their long names: enough for 16,000 entries.
const HEADERS_BYTES_MAX: u64 = 8 << 20;
/// Docker's links lead straight to a file.
const LINKS_MAX: usize = 4;
/// What the temporary file leaves free on its disk, however far an archive inflates.
const FREE_BYTES_MIN: u64 = 64 << 20;
const GZIP: &[u8] = &[0x1f, 0x8b];
const ZSTD: &[u8] = &[0x28, 0xb5, 0x2f, 0xfd];

/// The unread bytes of one file in the archive.
#[derive(Debug, Clone)]
pub(super) struct Member {
    file: Arc<File>,
    offset: u64,
    pub(super) bytes: u64,
}

impl Member {
    pub(super) fn is_compressed(&self) -> io::Result<bool> {
        first_block(self.clone()).map(|start| start.starts_with(GZIP) || start.starts_with(ZSTD))
    }
}

impl Read for Member {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let most = self.bytes.min(buffer.len() as u64);
        self.file.read_exact_at(&mut buffer[..most as usize], self.offset)?;
        (self.offset, self.bytes) = (self.offset + most, self.bytes - most);
        Ok(most as usize)
    }
}

#[derive(Debug)]
enum Entry {
    File(Member),
    Link(String),
}

/// The files and links of a tar, by their paths.
#[derive(Debug)]
pub(super) struct Archive(BTreeMap<String, Entry>);

/// The crate `tar` keeps a long name in memory, whatever its size. It seeks over contents.
struct HeaderReader<'a>(io::Take<&'a File>);

impl Read for HeaderReader<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        match self.0.limit() {
            0 => Err(io::Error::other("it has too many entries, or too long names")),
            _ => self.0.read(buffer),
        }
    }
}

impl Seek for HeaderReader<'_> {
    fn seek(&mut self, to: SeekFrom) -> io::Result<u64> {
        self.0.get_mut().seek(to)
    }
}

fn first_block(source: impl Read) -> io::Result<Vec<u8>> {
    let mut start = Vec::new();
    source.take(BLOCK_BYTES).read_to_end(&mut start).map(|_| start)
}

fn is_tar(start: &[u8]) -> bool {
    start.get(257..262) == Some(b"ustar")
}

/// `path` as seen from `folder`, without `.` and `..`. `None`: it leaves the archive.
fn resolve(folder: &str, path: &str) -> Option<String> {
    let mut parts = Vec::new();
    for part in folder.split('/').chain(path.split('/')) {
        match part {
            "" | "." => {}
            ".." => _ = parts.pop()?,
            name => parts.push(name),
        }
    }
    (!path.starts_with('/')).then(|| parts.join("/"))
}

fn normalised(path: &str) -> io::Result<String> {
    let inside = resolve("", path).filter(|_| path.split('/').all(|part| part != ".."));
    inside.ok_or_else(|| io::Error::other(format!("the path \"{path:.200}\" is absolute or contains `..`")))
}

/// `/tmp` is in memory on many systems.
pub(super) fn temporary_folder(variables: &Variables) -> PathBuf {
    let is_writable = |folder: &&str| rustix::fs::access(*folder, rustix::fs::Access::WRITE_OK).is_ok();
    let chosen = variables.get("TMPDIR").map(String::as_str).filter(|folder| !folder.is_empty());
    chosen.or(Some("/var/tmp").filter(is_writable)).unwrap_or("/tmp").into()
}

/// A file without a name, which vanishes however the command ends.
pub(super) struct Spool {
    out: BufWriter<File>,
    folder: PathBuf,
    bytes: u64,
    bytes_max: u64,
}

fn cannot_spool(folder: &Path, error: io::Error) -> io::Error {
    let folder = folder.display();
    io::Error::other(format!("cannot keep a copy in {folder}: {error}; set TMPDIR to another folder"))
}

impl Spool {
    pub(super) fn create(folder: &Path) -> io::Result<Self> {
        let path = folder.join(format!("longshore-image-{:016x}", Runtime::random_u64()));
        let opened = File::options().read(true).write(true).create_new(true).mode(0o600).open(&path);
        let file = opened.map_err(|error| cannot_spool(folder, error))?;
        std::fs::remove_file(&path)?;
        let disk = rustix::fs::fstatvfs(&file)?;
        let bytes_max = disk.f_bavail.saturating_mul(disk.f_frsize).saturating_sub(FREE_BYTES_MIN);
        Ok(Self {
            out: BufWriter::with_capacity(1 << 20, file),
            folder: folder.to_owned(),
            bytes: 0,
            bytes_max,
        })
    }

    fn into_file(mut self) -> io::Result<File> {
        self.out.flush()?;
        Ok(self.out.into_parts().0)
    }

    pub(super) fn into_member(self) -> io::Result<Member> {
        let bytes = self.bytes;
        Ok(Member { file: Arc::new(self.into_file()?), offset: 0, bytes })
    }
}

impl Write for Spool {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.bytes + bytes.len() as u64 >= self.bytes_max {
            return Err(cannot_spool(&self.folder, io::ErrorKind::StorageFull.into()));
        }
        let written = self.out.write(bytes)?;
        self.bytes += written as u64;
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.out.flush()
    }
}

impl FromIterator<(String, Member)> for Archive {
    fn from_iter<I: IntoIterator<Item = (String, Member)>>(files: I) -> Self {
        Self(files.into_iter().map(|(path, member)| (path, Entry::File(member))).collect())
    }
}

impl Archive {
    pub(super) fn open(path: &Path, temporary: &Path) -> io::Result<Self> {
        let file = File::open(path)?;
        let start = first_block(&file)?;
        match is_tar(&start) && file.metadata()?.is_file() {
            true => Self::index(file),
            false => Self::from_stream(&mut start.as_slice().chain(file), temporary),
        }
    }

    pub(super) fn from_stream(source: &mut dyn Read, temporary: &Path) -> io::Result<Self> {
        let start = first_block(&mut *source)?;
        let whole = start.as_slice().chain(source);
        let mut plain: Box<dyn Read> = match &start {
            start if start.starts_with(GZIP) => Box::new(flate2::read::MultiGzDecoder::new(whole)),
            start if start.starts_with(ZSTD) => Box::new(zstd::Decoder::new(whole)?),
            _ => Box::new(whole),
        };
        match first_block(&mut plain)? {
            start if start.is_empty() => Err(io::Error::other("it is empty")),
            start if is_tar(&start) => {
                let mut spool = Spool::create(temporary)?;
                let mut tar = io::BufReader::with_capacity(1 << 20, start.as_slice().chain(plain));
                io::copy(&mut tar, &mut spool)?;
                Self::index(spool.into_file()?)
            }
            _ => Err(io::Error::other("it is not a tar, plain or compressed with gzip or zstd")),
        }
    }

    fn index(mut file: File) -> io::Result<Self> {
        file.rewind()?;
        let (length, file, mut all) = (file.metadata()?.len(), Arc::new(file), BTreeMap::new());
        let mut tar = tar::Archive::new(HeaderReader(file.as_ref().take(HEADERS_BYTES_MAX)));
        for entry in tar.entries_with_seek()? {
            let entry = entry?;
            let path = normalised(&String::from_utf8_lossy(&entry.path_bytes()))?;
            let link_from = |folder| {
                let target =
                    String::from_utf8_lossy(&entry.link_name_bytes().unwrap_or_default()).into_owned();
                let outside =
                    || io::Error::other(format!("the link \"{path:.200}\" leads out of the archive"));
                resolve(folder, &target).map(Entry::Link).ok_or_else(outside)
            };
            let (offset, bytes) = (entry.raw_file_position(), entry.size());
            let found = match entry.header().entry_type() {
                EntryType::Regular if offset.saturating_add(bytes) > length => {
                    return Err(io::Error::other(format!("it is cut off in \"{path:.200}\"")));
                }
                EntryType::Regular => Entry::File(Member { file: Arc::clone(&file), offset, bytes }),
                // Engines before 25 write a layer that appears twice as a link to the first.
                EntryType::Symlink => link_from(path.rsplit_once('/').unwrap_or_default().0)?,
                EntryType::Link => link_from("")?,
                _ => continue,
            };
            all.insert(path, found);
        }
        Ok(Self(all))
    }

    pub(super) fn member(&self, path: &str) -> io::Result<Option<Member>> {
        let mut entry = self.0.get(&normalised(path)?);
        for _ in 0..=LINKS_MAX {
            match entry {
                None => return Ok(None),
                Some(Entry::File(member)) => return Ok(Some(member.clone())),
                Some(Entry::Link(target)) => entry = self.0.get(target),
            }
        }
        Err(io::Error::other(format!("the link \"{path:.200}\" leads to no file")))
    }
}
