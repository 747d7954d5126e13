//! What applications write to their volumes, and what operators find in recovery points.

use serde::Serialize;

use super::HostId;

/// Files of an application.
pub const FILES: usize = 4;
/// The container and session that only moves, the one that is also restored, and the one that fails
/// over by itself.
pub const MOVED: &str = "moved";
pub const RESTORED: &str = "restored";
pub const LEASED: &str = "leased";
pub const APPLICATIONS: [&str; 3] = [MOVED, RESTORED, LEASED];
/// Bytes of a file. The last one, which never changes, takes most of a pack: so later points keep
/// it.
const FILE_BYTES: [usize; FILES] = [600, 600, 600, 5_000];

/// For each file, the serial of its last write. 0: it is missing or damaged.
pub type AppState = [u64; FILES];

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub enum PointEvent {
    /// `found`: what was in the volume, if this is the first write of a process.
    Wrote {
        host: HostId,
        container: String,
        volume: String,
        found: Option<AppState>,
        file: usize,
        serial: u64,
    },
    Paused {
        host: HostId,
        container: String,
    },
    /// The operator has said that this session's host is off, and it was.
    DeclaredOff {
        session: String,
        host: HostId,
    },
    /// The operator has said that this session's host is off, but it was turned on too early.
    Unfenced {
        host: HostId,
        session: String,
    },
    /// The operator fails this session over, because its node has left the fleet.
    Abandoned {
        session: String,
    },
    /// Whether a node that is listed as a holder of all of a point has its packs on its disk.
    Held {
        point: String,
        node: String,
        has_all: bool,
    },
    /// What the export of a listed point contains, after a holder was lost or has rotted.
    Exported {
        session: String,
        point: String,
        state: Result<AppState, String>,
    },
    /// All hosts are replaced by empty ones. Only the checker of points follows the new fleet.
    FleetLost,
    /// After the faults: why a session does not run, or is not protected, if so.
    Ended {
        session: String,
        trouble: Option<String>,
    },
}

/// What a write puts into a file.
pub fn content_of(file: usize, serial: u64) -> Vec<u8> {
    let mut bytes = format!("<file {file}={serial:012}>").into_bytes();
    let (head, mut noise) = (bytes.len(), blake3::Hasher::new().update(&bytes).finalize_xof());
    bytes.resize(FILE_BYTES[file], 0);
    noise.fill(&mut bytes[head..]);
    bytes
}

/// Finds the contents of the files in any bytes, such as a tar.
pub fn state_of(bytes: &[u8]) -> AppState {
    std::array::from_fn(|file| {
        let head = format!("<file {file}=");
        let rest =
            bytes.windows(head.len()).position(|window| window == head.as_bytes()).map(|at| &bytes[at..]);
        let serial =
            rest.and_then(|rest| str::from_utf8(rest.get(head.len()..head.len() + 12)?).ok()?.parse().ok());
        serial
            .filter(|serial| rest.is_some_and(|rest| rest.starts_with(&content_of(file, *serial))))
            .unwrap_or(0)
    })
}
