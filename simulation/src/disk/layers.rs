//! The blobs of the stored images, as they lie on a disk.

use std::collections::BTreeMap;

use longshore_storage::{Disk, MemDisk};
use rand::RngExt;
use rand::rngs::SmallRng;

use super::HostDisk;

const LAYER_DIR: &str = "layers";
const SUFFIX: &str = ".blob";

fn paths(disk: &MemDisk) -> Vec<String> {
    let names = disk.list(LAYER_DIR).unwrap_or_default().into_iter();
    names.filter(|name| name.ends_with(SUFFIX)).map(|name| format!("{LAYER_DIR}/{name}")).collect()
}

fn read(disk: &MemDisk, path: &str) -> Vec<u8> {
    let file = disk.open(path, false).expect("it is listed");
    let mut bytes = vec![0; file.len().expect("it is open") as usize];
    file.read_at(&mut bytes, 0).expect("only reads of the log and of snapshots fail");
    bytes
}

impl HostDisk {
    /// Grows whenever a process names or deletes a blob.
    pub(crate) fn renames_and_removals(&self) -> u64 {
        let state = self.shared.state.lock();
        ["rename", "remove"].iter().filter_map(|call| state.counts.get(call)).sum()
    }

    /// The blobs that have the digest in their name.
    pub(crate) fn intact_layers(&self) -> BTreeMap<[u8; 32], Vec<u8>> {
        let disk = &self.shared.state.lock().disk;
        let intact = |path: String| {
            let bytes = read(disk, &path);
            let digest = blake3::hash(&bytes);
            path.contains(digest.to_hex().as_str()).then(|| (digest.into(), bytes))
        };
        paths(disk).into_iter().filter_map(intact).collect()
    }

    /// See [`crate::plan::Fault::DamageLayers`]. Returns whether there was a blob.
    pub(crate) fn damage_layers(&self, all: bool, vanish: bool, random: &mut SmallRng) -> bool {
        let disk = &self.fault("damage of layers").disk;
        let mut paths = paths(disk);
        if !all && !paths.is_empty() {
            paths = vec![paths.swap_remove(random.random_range(0..paths.len()))];
        }
        for path in &paths {
            let damaged = match vanish {
                true => disk.remove(path).and_then(|()| disk.sync_dir(LAYER_DIR)),
                false => disk.flip_bit(path, random.random_range(0..read(disk, path).len() as u64), 0),
            };
            damaged.expect("a blob with a name is durable");
        }
        !paths.is_empty()
    }
}
