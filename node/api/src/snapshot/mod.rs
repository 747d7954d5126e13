//! The file format of `longshore snapshot`: a tar, encrypted with a passphrase by `age`.
//!
//! The tar begins with `snapshot.json`. Then come `control`, `groups/g1` and so on, each the image
//! of a Raft group. `digests.json` is last. Other entries are ignored, so that later releases can
//! add some.
//! Must never: accept a file as complete that ends before `digests.json`.

mod error;
mod pack;
mod read;
mod seal;
#[cfg(test)]
mod tests;

use serde::{Deserialize, Serialize};

pub use error::SnapshotError;
pub use pack::{PartMetadata, SnapshotWriter};
pub use read::{Snapshot, SnapshotReader};
pub use seal::{DecryptedReader, Passphrase, WORK_FACTOR, open, seal};

/// Version of the format. Increase it when older releases would misread a new file.
pub const FORMAT: u32 = 1;
/// Name of the entry with the state of the control group.
pub const CONTROL: &str = "control";
/// Maximum size of an image, which is that of a replica's own snapshot.
pub const PART_BYTES_MAX: u64 = 1 << 30;

/// Reports progress: what is being done ("checked"), the number of groups done, and of all groups.
pub type OnStep<'a> = dyn FnMut(&str, usize, usize) + Send + 'a;

const MANIFEST: &str = "snapshot.json";
const DIGESTS: &str = "digests.json";
/// Last entry instead of [`DIGESTS`], if the node could not finish the snapshot.
const FAILURE: &str = "error.json";
/// Maximum size of a JSON entry. The manifest of 10,000 nodes has 1 MB.
const JSON_BYTES_MAX: u64 = 8 << 20;

/// The first entry: describes the snapshot.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Manifest {
    pub format: u32,
    /// The version of `longshore` that wrote the snapshot.
    pub release: String,
    pub fleet: String,
    pub saved_at_ms: u64,
    /// Increases whenever the fleet is recovered or restored.
    pub generation: u64,
    /// Names of the nodes.
    pub nodes: Vec<String>,
    /// The groups of the ring, in the order of their entries.
    pub groups: Vec<String>,
    /// Whether the snapshot contains the private key of the fleet's CA and the passwords of
    /// registries. Without them it cannot be restored.
    pub with_keys: bool,
    /// Whether the state was read from local copies, which may have been outdated.
    pub stale: bool,
    /// Notes for a reader who opens the file without `longshore`.
    pub notes: Vec<String>,
    /// For each session with recovery points: their number, and the holders of the newest. The
    /// points themselves stay on these nodes. Empty with `stale`, and before release 0.11.0.
    #[serde(default)]
    pub points: Vec<String>,
}

impl Manifest {
    /// Names of the entries with images, in order.
    fn parts(&self) -> impl Iterator<Item = String> {
        std::iter::once(CONTROL.to_owned()).chain(self.groups.iter().map(|group| group_part(group)))
    }
}

/// Name of the entry with the state of a group of the ring, such as `g7`.
pub fn group_part(group: &str) -> String {
    format!("groups/{group}")
}

/// An entry, as `digests.json` lists it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Part {
    pub name: String,
    pub bytes: u64,
    pub blake3: String,
    #[serde(flatten)]
    pub facts: PartMetadata,
}

/// The content of `digests.json`, the last entry.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Digests {
    parts: Vec<Part>,
    /// Digest over one line for each entry, in the format of `b3sum`: digest, two spaces, name.
    blake3: String,
}

fn digest_of_all(parts: &[Part]) -> String {
    let lines: String = parts.iter().map(|part| format!("{}  {}\n", part.blake3, part.name)).collect();
    blake3::hash(lines.as_bytes()).to_hex().to_string()
}
