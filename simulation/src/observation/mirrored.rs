//! What happens to the project of the profile `mirrored-projects`.

use std::fmt;

use serde::{Deserialize, Serialize};

/// The service that the project has from the beginning.
pub const FIRST_SERVICE: &str = "db1";

/// A volume on the engine of a host.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct Place {
    pub host: u32,
    pub volume: String,
}

impl fmt::Display for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} on h{}", self.volume, self.host)
    }
}

/// What the operator does.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Command {
    /// Deploys the file with `mirror: true`.
    AddLine,
    RemoveLine,
    /// Deploys another service with a volume.
    AddVolume,
    /// Deploys new containers.
    Update,
    Backup,
    /// Restores the last backup.
    Restore,
    Undo,
    Move,
    /// A move just after the home has lost its link to the mirror.
    MoveWithoutLink,
    /// `down`, and `up`.
    Down,
    /// `down --volumes`, and `up`.
    DeleteData,
    /// The home shuts down in order, and boots.
    RebootHome,
    /// All hosts do so at the same time.
    RebootAll,
    /// `project failover` while the home runs.
    Failover,
    /// The same while the mirror's process takes a second for each answer.
    FailoverToASlowMirror,
    /// The same just after the home has lost its link to the mirror.
    FailoverWithoutLink,
    /// The same, but the failover fails after it has sealed the mirror.
    AbandonFailover,
    /// The home loses power, and stays off. With automatic failover, the operator first waits.
    KillHome,
    /// Before that, the home has gone on alone, and its node could not report it.
    KillLonelyHome,
    /// Before that, the mirror has begun to catch up.
    KillHomeDuringCatchUp,
    /// Before that, somebody has mounted the mirror by hand.
    KillHomeOfDoubtedMirror,
    /// The home is cut off, and goes on. The operator believes that it is off.
    CutOffHome,
    /// Somebody deletes the home's image while the mirror's host is drained. A failover follows.
    DeleteHome,
    /// Somebody mounts the home's image by hand. A failover follows.
    MountHome,
    DeleteMirror,
    MountMirror,
    /// Kills the processes of the copies on the home.
    KillKeepers,
    /// One of the hosts that are off returns.
    Return,
    /// The same, but it is cut off at first.
    ReturnCutOff,
    /// `node rm` of a host that is off, or else of the mirror's host.
    RemoveNode,
}

/// An event of the profile.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub enum MirroredEvent {
    /// A database has written an entry of its ledger. `parent`: the last one in its volume.
    Wrote {
        service: String,
        place: Place,
        image: Option<u64>,
        entry: u64,
        parent: Option<u64>,
    },
    /// Its sync has returned. `is_pledged`: the home answers no sync without its mirror.
    Acknowledged {
        service: String,
        entry: u64,
        is_pledged: bool,
    },
    /// A mirror has become the home, although it is incomplete, doubted or harmed.
    PromotedWithFlaw {
        host: u32,
        flaw: String,
    },
    /// A node has deleted a copy whose ledgers end with `entries`. `elsewhere`: the same for the
    /// intact copies of that image that remain.
    Removed {
        host: u32,
        image: u64,
        entries: Vec<u64>,
        elsewhere: Vec<u64>,
    },
    Began(Command),
    /// The command has ended, and the project has come to rest.
    Ended,
    /// The operator has chosen the point for the next restore. It was taken since the last
    /// [`Command::Backup`] began.
    ChosePoint,
    /// The operator has told the fleet that this host is off.
    DeclaredOff(u32),
    /// The data that this host has so far need not stay readable.
    Forfeited(u32),
    /// The fleet deletes the project's data.
    Deleted,
    /// All hosts are back, and the fleet is at rest.
    Settled {
        /// The volumes with writes that the fleet reports as set aside.
        set_aside: Vec<Place>,
        /// The volumes of all generations, each with the last entry that can be read there.
        kept: Vec<(Place, Option<u64>)>,
    },
    /// A command fails or the project does not come to rest, although the faults have ended.
    Stuck(String),
}
