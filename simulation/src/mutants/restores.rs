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

pub(super) const SWITCH_BACK_AFTER_WRITES: Mutant = Mutant {
    name: "switch-back-after-writes",
    description: "a move that fails returns to the old volumes, although clients have written",
    class: BugClass::DataLeftBehind,
    plant: InjectionPoint::Hook(&["node/src/points/verify.rs"]),
    exposed_by: "A move to a host on which the health check fails.",
    profiles: &[Profile::Restores],
};

pub(super) const FORGET_THE_NAMES_OF_VOLUMES: Mutant = Mutant {
    name: "forget-the-names-of-volumes",
    description: "a removed session forgets which volumes a restore has made",
    class: BugClass::DataLeftBehind,
    plant: InjectionPoint::Hook(&["node/model/src/sessions/archive.rs"]),
    exposed_by: "A restore, `session rm --force`, and a restart.",
    profiles: &[Profile::Restores],
};

pub(super) const EXPIRE_REPLACED_VOLUMES_AT_ONCE: Mutant = Mutant {
    name: "expire-replaced-volumes-at-once",
    description: "a restore or a move deletes the volumes that it has replaced",
    class: BugClass::WantedRemoved,
    plant: InjectionPoint::Hook(&["node/model/src/sessions/generations.rs"]),
    exposed_by: "An undo.",
    profiles: &[Profile::Restores],
};
