//! The mutants that the profile `restores` finds.

use super::{BugClass, InjectionPoint, Mutant};
use crate::plan::profile::Profile;

pub(super) const ADMIT_WITHOUT_A_LISTENER: Mutant = Mutant {
    name: "admit-without-a-listener",
    description: "a container that does not listen replaces one that did",
    class: BugClass::WronglyDeployed,
    plant: InjectionPoint::Hook(&["node/model/src/projects/plan/listeners.rs"]),
    exposed_by: "A version that never listens.",
    profiles: &[Profile::Restores],
};

pub(super) const DRAIN_WITHOUT_A_GATE: Mutant = Mutant {
    name: "drain-without-a-gate",
    description: "a drain removes a container as soon as its successor has started",
    class: BugClass::WronglyDeployed,
    plant: InjectionPoint::Hook(&["node/model/src/projects/plan/relocation.rs"]),
    exposed_by: "The drain of a server that takes a second to start.",
    profiles: &[Profile::Restores],
};
