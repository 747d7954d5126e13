//! Small files in the data folder, each written whole or not at all.

use std::io;
use std::sync::Arc;

use bincode::{Decode, Encode};
use longshore_core::Runtime;
use longshore_model::codec;
use longshore_storage::Disk;

/// No project and no group has a name that begins with it.
const PARTIAL: &str = ".partial-";

/// A kind of file. Each has `magic`, the BLAKE3 hash of the rest, and a value.
#[derive(Clone, Copy)]
pub(crate) struct Stored {
    pub(crate) dir: &'static str,
    pub(crate) magic: &'static [u8],
    pub(crate) bytes_max: u64,
}

/// The name of the file for a text that may be long, or have any characters.
pub(crate) fn file_of(text: &str) -> String {
    blake3::hash(text.as_bytes()).to_hex()[..32].to_owned()
}

impl Stored {
    /// Blocks, like all that take no `Arc`.
    pub(crate) fn names(self, disk: &dyn Disk) -> Vec<String> {
        let mut names = disk.list(self.dir).unwrap_or_default();
        names.retain(|name| !name.starts_with(PARTIAL));
        names
    }

    /// `None`: it is missing or damaged.
    pub(crate) fn load<T: Decode<()>>(self, disk: &dyn Disk, name: &str) -> Option<T> {
        let file = disk.open(&format!("{}/{name}", self.dir), false).ok()?;
        let mut bytes = vec![0; file.len().ok()?.min(self.bytes_max) as usize];
        file.read_at(&mut bytes, 0).ok()?;
        let (hash, body) = bytes.strip_prefix(self.magic)?.split_first_chunk::<32>()?;
        (blake3::hash(body) == *hash).then(|| codec::decode(body).ok())?
    }

    /// All intact files, with their names.
    pub(crate) async fn read_all<T: Decode<()> + Send + 'static>(
        self,
        disk: &Arc<dyn Disk>,
    ) -> Vec<(String, T)> {
        let disk = Arc::clone(disk);
        let load = |disk: &dyn Disk, kind: Self, name: String| kind.load(disk, &name).map(|it| (name, it));
        let all =
            move || self.names(&*disk).into_iter().filter_map(|name| load(&*disk, self, name)).collect();
        Runtime::blocking(all).await.unwrap_or_default()
    }

    /// Durably replaces a file by a value, or removes it.
    pub(crate) async fn write<T: Encode + Send + 'static>(
        self,
        disk: &Arc<dyn Disk>,
        name: String,
        value: Option<T>,
    ) -> io::Result<()> {
        let disk = Arc::clone(disk);
        let write = move || match value {
            Some(value) => self.save(&*disk, &name, &value),
            None => match disk.remove(&format!("{}/{name}", self.dir)) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
                removed => removed.and_then(|()| disk.sync_dir(self.dir)),
            },
        };
        Runtime::blocking(write).await.flatten()
    }

    pub(crate) fn save(self, disk: &dyn Disk, name: &str, value: &impl Encode) -> io::Result<()> {
        self.save_as(disk, name, value, true).map(drop)
    }

    /// Returns its size. Unless `is_durable`, a loss of power may damage it.
    pub(crate) fn save_as(
        self,
        disk: &dyn Disk,
        name: &str,
        value: &impl Encode,
        is_durable: bool,
    ) -> io::Result<u64> {
        let (mut body, partial) = (Vec::new(), format!("{}/{PARTIAL}{name}", self.dir));
        codec::encode_into(value, &mut body);
        disk.create_dir(self.dir)?;
        let file = disk.open(&partial, true)?;
        file.set_len(0)?;
        file.write_at(&[self.magic, blake3::hash(&body).as_bytes(), &body].concat(), 0)?;
        if is_durable {
            file.sync_data()?;
        }
        disk.rename(&partial, &format!("{}/{name}", self.dir))?;
        [self.dir, ""].into_iter().filter(|_| is_durable).try_for_each(|dir| disk.sync_dir(dir))?;
        Ok((self.magic.len() + blake3::OUT_LEN + body.len()) as u64)
    }
}
