//! The mutants of targets and warm standbys.

use super::{BugClass, InjectionPoint, Mutant};
use crate::plan::profile::Profile;

pub(super) const PRUNE_A_PACK_IN_USE: Mutant = Mutant {
    name: "prune-a-pack-in-use",
    description: "a target keeps only the packs that points in the fleet name",
    class: BugClass::WantedRemoved,
    plant: InjectionPoint::Hook(&["storage/offsite/src/target/prune.rs"]),
    exposed_by: "A point that the target keeps for longer than the fleet does.",
    profiles: &[Profile::Offsite],
};

pub(super) const SKIP_THE_WARM_DIFFERENCE: Mutant = Mutant {
    name: "skip-the-warm-difference",
    description: "a job takes warm volumes as they are, without what its point has changed",
    class: BugClass::WantedRemoved,
    plant: InjectionPoint::Hook(&["node/src/points/restore.rs"]),
    exposed_by: "A move to the warm standby.",
    profiles: &[Profile::Offsite],
};
