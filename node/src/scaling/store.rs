//! The means of each run in a file, for a restart of all members of its group.
//!
//! Nothing is synced: a file that is damaged or missing only delays forecasts.

use std::collections::BTreeSet;
use std::io;

use longshore_model::codec;
use longshore_model::operations::OperationId;
use longshore_storage::Disk;

use super::calls::Memory;

const DIR: &str = "loads";
/// Followed by the BLAKE3 hash of the rest, and a [`Memory`] without samples.
const MAGIC: &[u8] = b"LSL1";
/// Several times what four weeks need.
const FILE_BYTES_MAX: u64 = 1 << 20;

/// Blocks.
pub(super) fn load(disk: &dyn Disk, run: OperationId) -> Option<Memory> {
    let file = disk.open(&format!("{DIR}/{run}"), false).ok()?;
    let mut bytes = vec![0; file.len().ok()?.min(FILE_BYTES_MAX) as usize];
    file.read_at(&mut bytes, 0).ok()?;
    let (hash, body) = bytes.strip_prefix(MAGIC)?.split_first_chunk::<32>()?;
    (blake3::hash(body) == *hash).then(|| codec::decode(body).ok())?
}

/// Blocks.
pub(super) fn save(disk: &dyn Disk, run: OperationId, memory: Memory) -> io::Result<()> {
    let mut body = Vec::new();
    codec::encode_into(&Memory { samples: Vec::new(), ..memory }, &mut body);
    disk.create_dir(DIR)?;
    let partial = format!("{DIR}/partial");
    let file = disk.open(&partial, true)?;
    file.set_len(0)?;
    file.write_at(&[MAGIC, blake3::hash(&body).as_bytes(), &body].concat(), 0)?;
    disk.rename(&partial, &format!("{DIR}/{run}"))
}

/// Removes the files of all other runs. Blocks.
pub(super) fn retain(disk: &dyn Disk, runs: &BTreeSet<OperationId>) -> io::Result<()> {
    let mut names = disk.list(DIR).unwrap_or_default();
    names.retain(|name| name.parse().is_ok_and(|run| !runs.contains(&run)));
    names.iter().try_for_each(|name| disk.remove(&format!("{DIR}/{name}")))
}

#[cfg(test)]
mod tests {
    use longshore_model::scaling::{Goal, Mean};
    use longshore_storage::MemDisk;

    use super::*;

    #[test]
    fn saved_means_are_read_unless_damaged_or_removed() {
        let (disk, runs) = (MemDisk::new(), ["op-1-2-0", "op-1-3-0"].map(|id| id.parse().unwrap()));
        let means = vec![Mean { at_s: 300, load: 1.5, copies: 2 }];
        let memory = Memory { goal: Goal::Cpu(700), means, samples: Vec::new() };
        runs.iter().for_each(|run| save(&disk, *run, memory.clone()).unwrap());
        retain(&disk, &BTreeSet::from([runs[0]])).unwrap();
        assert_eq!(runs.map(|run| load(&disk, run)), [Some(memory), None]);
        disk.open("loads/op-1-2-0", false).unwrap().write_at(&[0xff], 55).unwrap();
        assert_eq!(load(&disk, runs[0]), None);
    }
}
