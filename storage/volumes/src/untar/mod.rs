//! Reads a tar that arrives in pieces, and stores its files as chunks.
//!
//! A container prints the tar, so nothing in it is trusted: each part of it has a limit, and no
//! name may lead out of the folder. Errors are texts for [`PointError::Tar`](crate::PointError).

mod header;
mod names;

use std::collections::BTreeSet;
use std::mem;

use self::header::{BLOCK, Header, Overrides, until_zero};
pub(crate) use self::header::{plain_path, quoted};
use self::names::Names;
use crate::cutter::{FormerContent, StreamedFile};
use crate::files::Stat;
use crate::pack::Packer;
use crate::tree::{Entry, Extent, TREES_BYTES_MAX, Tree, below, joined};

/// Most bytes of the extended headers before one entry.
const EXTENDED_BYTES_MAX: usize = 1 << 20;
/// Most zeros at the end. Programs fill up their last record, which has 10 KiB by default.
const END_BYTES_MAX: usize = 16 << 20;
/// No point can have more: an encoded extent takes over 40 bytes.
const EXTENTS_MAX: usize = TREES_BYTES_MAX / 40;

/// What the next bytes are.
enum Part {
    Header,
    Extended { flag: u8, len: usize },
    Content { file: StreamedFile, left: u64 },
    End { zeros: usize },
}

pub(crate) struct TarReader {
    folder: Vec<u8>,
    names: Names,
    part: Part,
    /// Bytes that were taken. Headers begin at multiples of [`BLOCK`].
    offset: u64,
    /// The start of a header or an extended header.
    buffer: Vec<u8>,
    next: Overrides,
    global: Overrides,
    extended_bytes: usize,
    /// The name of the last entry.
    last: Option<Vec<u8>>,
    extents: usize,
}

impl TarReader {
    pub(crate) fn new(folder: Vec<u8>, stat: &Stat, entries_max: usize) -> Self {
        Self {
            folder,
            names: Names::new(stat, entries_max),
            part: Part::Header,
            offset: 0,
            buffer: Vec::new(),
            next: Overrides::default(),
            global: Overrides::default(),
            extended_bytes: 0,
            last: None,
            extents: 0,
        }
    }

    /// `former`: the previous tree of the volume. It loses the extents of the tar's files.
    pub(crate) fn feed(
        &mut self,
        mut bytes: &[u8],
        packer: &mut Packer,
        former: &mut Tree,
        sparse_packs: &BTreeSet<u32>,
    ) -> Result<(), String> {
        while !bytes.is_empty() {
            let padding = (self.offset.next_multiple_of(BLOCK as u64) - self.offset) as usize;
            let is_padding = matches!(self.part, Part::Header) && self.buffer.is_empty() && padding > 0;
            let wanted = match &self.part {
                Part::Header if is_padding => padding,
                Part::Header => BLOCK - self.buffer.len(),
                Part::Extended { len, .. } => len - self.buffer.len(),
                Part::Content { left, .. } => usize::try_from(*left).unwrap_or(usize::MAX),
                Part::End { .. } => usize::MAX,
            };
            let (piece, rest) = bytes.split_at(wanted.min(bytes.len()));
            (bytes, self.offset) = (rest, self.offset + piece.len() as u64);
            match &mut self.part {
                Part::Header if is_padding => {}
                Part::Header | Part::Extended { .. } => self.buffer.extend_from_slice(piece),
                Part::Content { file, left } => {
                    *left -= piece.len() as u64;
                    file.feed(piece, packer);
                    if self.extents + file.extents.len() > EXTENTS_MAX {
                        return Err("it has too many bytes for one point".into());
                    }
                }
                Part::End { zeros } => {
                    *zeros += piece.len();
                    if let Some(at) = piece.iter().position(|byte| *byte != 0) {
                        return Err(format!("the command printed {} after its end", quoted(&piece[at..])));
                    }
                    if *zeros > END_BYTES_MAX {
                        return Err(format!("more than {} MiB of zeros follow its end", END_BYTES_MAX >> 20));
                    }
                }
            }
            if piece.len() == wanted && !is_padding {
                match mem::replace(&mut self.part, Part::Header) {
                    Part::Extended { flag, .. } => self.end_extended(flag)?,
                    Part::Content { file, .. } => {
                        let extents = file.end(packer);
                        self.extents += extents.len();
                        self.names.set_content(extents);
                    }
                    _ => self.part = self.after_header(former, sparse_packs)?,
                }
                self.buffer.clear();
            }
        }
        Ok(())
    }

    fn after_header(&mut self, former: &mut Tree, sparse_packs: &BTreeSet<u32>) -> Result<Part, String> {
        if self.buffer.iter().all(|byte| *byte == 0) {
            return Ok(Part::End { zeros: BLOCK });
        }
        let header = Header::new(&self.buffer).ok_or_else(|| self.not_a_tar())?;
        if let flag @ (b'x' | b'g' | b'L' | b'K') = header.flag() {
            let left = EXTENDED_BYTES_MAX.saturating_sub(self.extended_bytes + BLOCK);
            let len = header.size().and_then(|len| usize::try_from(len).ok()).filter(|len| *len < left);
            let len =
                len.ok_or_else(|| format!("the extended header {} is too large", quoted(&header.name())))?;
            self.extended_bytes += BLOCK + len;
            return Ok(if len == 0 { Part::Header } else { Part::Extended { flag, len } });
        }
        let member = header.member(mem::take(&mut self.next), &self.global)?;
        let (path, left) = (member.path.clone(), member.stat.size);
        self.names.add(member)?;
        self.extended_bytes = 0;
        let path = self.last.insert(path);
        if left == 0 {
            return Ok(Part::Header);
        }
        let extents = take_extents(former, &self.folder, path).unwrap_or_default();
        Ok(Part::Content { file: StreamedFile::new(FormerContent::new(extents, sparse_packs)), left })
    }

    fn end_extended(&mut self, flag: u8) -> Result<(), String> {
        let invalid = || format!("an extended header has invalid records: {}", quoted(&self.buffer));
        match flag {
            b'L' => self.next.path = Some(until_zero(&self.buffer).to_vec()),
            b'K' => self.next.link = Some(until_zero(&self.buffer).to_vec()),
            b'x' => self.next.add_records(&self.buffer).ok_or_else(invalid)?,
            _ => {
                self.global.add_records(&self.buffer).ok_or_else(invalid)?;
                self.global.keep_defaults();
            }
        }
        Ok(())
    }

    fn not_a_tar(&self) -> String {
        let start = self.offset - self.buffer.len() as u64;
        let compressed =
            |name| format!("the command printed {name} data instead of a tar; turn its compression off");
        let place = if start == 0 { String::new() } else { format!(", after {start} bytes") };
        match (start, &self.buffer[..]) {
            (0, [0x1f, 0x8b, ..]) => compressed("gzip"),
            (0, [0x28, 0xb5, 0x2f, 0xfd, ..]) => compressed("zstd"),
            (_, bytes) => {
                format!("the command printed something that is not a tar{place}: {}", quoted(bytes))
            }
        }
    }

    /// Returns the folder, and the entries below it.
    pub(crate) fn end(self) -> Result<(Vec<u8>, Vec<Entry>), String> {
        match (&self.part, &self.last) {
            _ if self.offset == 0 => Err("the command printed nothing".into()),
            (Part::Header, None) if self.offset < BLOCK as u64 => Err(self.not_a_tar()),
            (Part::End { .. }, None) => Err("it has no entry".into()),
            (Part::End { zeros }, _) if *zeros >= 2 * BLOCK && self.extended_bytes == 0 => {
                let entries = self.names.into_entries(&self.folder);
                Ok((self.folder, entries))
            }
            (_, last) => {
                let last = last.as_ref().map(|name| format!(", in or after {}", quoted(name)));
                Err(format!("it is cut off after {} bytes{}", self.offset, last.unwrap_or_default()))
            }
        }
    }
}

/// Takes instead of copying, so that a tar cannot cause work by repeating the name of a large file.
fn take_extents(former: &mut Tree, folder: &[u8], path: &[u8]) -> Option<Vec<Extent>> {
    let entry = former.find(&joined(folder, path))?;
    let first = entry.same_as.as_ref().unwrap_or(&entry.path);
    let at = former.position(first).filter(|_| below(folder, first).is_some())?;
    // The file may have moved out of the folder, where a round would find it by its inode.
    former.entries[at].is_settled = false;
    Some(mem::take(&mut former.entries[at].extents))
}
