//! The mutants of stored images.

use super::{BugClass, InjectionPoint, Mutant};
use crate::plan::profile::Profile;

pub(super) const FORGET_IMAGES_OF_ROLLBACKS: Mutant = Mutant {
    name: "forget-images-of-rollbacks",
    description: "only the present version of a project needs its images",
    class: BugClass::WantedRemoved,
    plant: InjectionPoint::Hook(&["node/model/src/partition/images.rs"]),
    exposed_by: "Two deploys with different images.",
    profiles: &[Profile::Images],
};

pub(super) const RELEASE_HOLDERS_EARLY: Mutant = Mutant {
    name: "release-holders-early",
    description: "a holder of an image is released before its successor has a copy",
    class: BugClass::MovedTooMuch,
    plant: InjectionPoint::Hook(&["node/model/src/layers/holders.rs"]),
    exposed_by: "A holder that is drained or down, in a fleet of more than three.",
    profiles: &[Profile::Images],
};

pub(super) const EVICT_HELD_LAYERS: Mutant = Mutant {
    name: "evict-held-layers",
    description: "a holder deletes the layers that nobody has read for a while",
    class: BugClass::WantedRemoved,
    plant: InjectionPoint::Hook(&["node/src/containers/images/holding.rs"]),
    exposed_by: "Any stored image.",
    profiles: &[Profile::Images],
};
