//! Requests between nodes about the load of runs. Since release 0.12.0.

use bincode::{Decode, Encode};
use longshore_model::operations::{KEPT_COPIES_MAX, KEPT_MAX, OperationId};
use longshore_model::scaling::{Assessment, Goal, LOAD_MAX, MEANS_MAX, Mean, Outlook, SAMPLES_MAX, Sample};

use crate::wire::{self, Kind, Message};

/// Most containers in one request.
pub(super) const CONTAINERS_MAX: usize = KEPT_COPIES_MAX;
/// Anomalies that a run remembers.
pub(super) const ANOMALIES_MAX: usize = 8;

/// A request. The names of the replies follow.
#[derive(Debug, Clone, PartialEq, Encode, Decode)]
pub(crate) enum Call {
    /// [`Usages`] of the containers with these ids.
    Usage(Vec<String>),
    /// `bool`: the receiver knows that the run's policy needs this load of a user.
    Report { run: OperationId, load: f64 },
    /// `Vec<OperationId>`: the runs of which the receiver remembers more or less than the leader.
    Share(Vec<(OperationId, Status, Extent)>),
    /// `Option<Memory>`: the receiver's. Both keep what they lacked.
    Exchange(OperationId, Memory),
    /// `Vec<Option<Seen>>`, in the same order. `since_s`: for one run, also its load since then.
    Look { runs: Vec<OperationId>, since_s: Option<u32> },
    /// `Vec<u32>`: the requests of these containers in the last minute. Since release 0.19.0.
    Requests(Vec<String>),
}

/// What containers on one node have used.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub(super) struct Usages {
    pub(super) incarnation: u64,
    /// On the monotonic clock of that incarnation.
    pub(super) at_ms: u64,
    /// Processor time in ns since the start, and bytes of memory. `None`: it does not run.
    pub(super) used: Vec<Option<(u64, u64)>>,
}

/// The result of a round.
#[derive(Debug, Clone, PartialEq, Encode, Decode)]
pub(crate) struct Status {
    /// The leader's wall clock.
    pub(crate) unix_ms: u64,
    pub(crate) goal: Goal,
    pub(crate) assessment: Assessment,
    pub(crate) outlook: Option<Outlook>,
    pub(crate) wanted_since_ms: u64,
    /// Seconds since the Unix epoch, and the score. Oldest first.
    pub(crate) anomalies: Vec<(u32, f64)>,
}

/// How many means and samples a node has of a run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub(crate) struct Extent {
    pub(super) means: u32,
    pub(super) samples: u32,
}

/// All that a node remembers of a run's load.
#[derive(Debug, Clone, PartialEq, Encode, Decode)]
pub(crate) struct Memory {
    pub(super) goal: Goal,
    pub(super) means: Vec<Mean>,
    /// With their ages in ms, oldest first.
    pub(super) samples: Vec<(u64, Sample)>,
}

/// The last round that a node knows of.
#[derive(Debug, Clone, PartialEq, Encode, Decode)]
pub(crate) struct Seen {
    pub(crate) age_ms: u64,
    pub(crate) status: Status,
    pub(crate) means: Vec<Mean>,
}

impl Message for Call {
    const KIND: Kind = Kind::Scaling;

    fn check(&self) -> Result<(), String> {
        match self {
            Self::Usage(ids) | Self::Requests(ids) => wire::at_most(ids.len(), CONTAINERS_MAX, "containers"),
            Self::Report { load, .. } if (0.0..=LOAD_MAX).contains(load) => Ok(()),
            Self::Report { load, .. } => Err(format!("{load} is not a load")),
            Self::Share(runs) => {
                wire::at_most(runs.len(), KEPT_MAX, "runs")?;
                runs.iter()
                    .try_for_each(|(_, it, _)| wire::at_most(it.anomalies.len(), ANOMALIES_MAX, "anomalies"))
            }
            Self::Exchange(_, memory) => {
                wire::at_most(memory.means.len(), MEANS_MAX, "means")?;
                wire::at_most(memory.samples.len(), SAMPLES_MAX, "samples")
            }
            Self::Look { runs, since_s } => {
                wire::at_most(runs.len(), if since_s.is_some() { 1 } else { KEPT_MAX }, "runs")
            }
        }
    }
}
