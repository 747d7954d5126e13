//! Small files in the data folder, each written whole or not at all. All calls block.

use std::io;

use bincode::{Decode, Encode};
use longshore_model::codec;
use longshore_storage::Disk;

/// No project and no group has a name that begins with it.
const PARTIAL: &str = ".partial-";

/// A kind of file. Each has `magic`, the BLAKE3 hash of the rest, and a value.
#[derive(Clone, Copy)]
pub(super) struct Stored {
    pub(super) dir: &'static str,
    pub(super) magic: &'static [u8],
    pub(super) bytes_max: u64,
}

impl Stored {
    pub(super) fn names(self, disk: &dyn Disk) -> Vec<String> {
        let mut names = disk.list(self.dir).unwrap_or_default();
        names.retain(|name| !name.starts_with(PARTIAL));
        names
    }

    /// `None`: it is missing or damaged.
    pub(super) fn load<T: Decode<()>>(self, disk: &dyn Disk, name: &str) -> Option<T> {
        let file = disk.open(&format!("{}/{name}", self.dir), false).ok()?;
        let mut bytes = vec![0; file.len().ok()?.min(self.bytes_max) as usize];
        file.read_at(&mut bytes, 0).ok()?;
        let (hash, body) = bytes.strip_prefix(self.magic)?.split_first_chunk::<32>()?;
        (blake3::hash(body) == *hash).then(|| codec::decode(body).ok())?
    }

    pub(super) fn save(self, disk: &dyn Disk, name: &str, value: &impl Encode) -> io::Result<()> {
        let (mut body, partial) = (Vec::new(), format!("{}/{PARTIAL}{name}", self.dir));
        codec::encode_into(value, &mut body);
        disk.create_dir(self.dir)?;
        let file = disk.open(&partial, true)?;
        file.set_len(0)?;
        file.write_at(&[self.magic, blake3::hash(&body).as_bytes(), &body].concat(), 0)?;
        file.sync_data()?;
        disk.rename(&partial, &format!("{}/{name}", self.dir))?;
        [self.dir, ""].into_iter().try_for_each(|dir| disk.sync_dir(dir))
    }
}
