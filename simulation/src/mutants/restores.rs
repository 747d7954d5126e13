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

pub(super) const UNDO_TO_THE_LAST_GENERATION: Mutant = Mutant {
    name: "undo-to-the-last-generation",
    description: "an undo returns to the generation that was replaced last, whichever it names",
    class: BugClass::DataLeftBehind,
    plant: InjectionPoint::Hook(&["node/model/src/sessions/archive.rs"]),
    exposed_by: "Two restores, and `undo --to 1`.",
    profiles: &[Profile::Restores],
};

pub(super) const EXPIRE_THE_LAST_POINT_OF_A_VOLUME: Mutant = Mutant {
    name: "expire-the-last-point-of-a-volume",
    description: "the points of a volume that began anew expire the last one with its data",
    class: BugClass::WantedRemoved,
    plant: InjectionPoint::Hook(&["node/model/src/sessions/retention.rs"]),
    exposed_by: "A volume that is lost between `down` and `up`.",
    profiles: &[Profile::Restores],
};

pub(super) const IGNORE_MISSING_PATHS: Mutant = Mutant {
    name: "ignore-missing-paths",
    description: "a project moves to a host that lacks a path which it reads",
    class: BugClass::DataLeftBehind,
    plant: InjectionPoint::Hook(&["node/model/src/projects/survey.rs"]),
    exposed_by: "A move of a project whose path only one host has.",
    profiles: &[Profile::Restores],
};

pub(super) const HAND_BACK_STALE_VOLUMES: Mutant = Mutant {
    name: "hand-back-stale-volumes",
    description: "a hand-back leaves a stale volume as it is",
    class: BugClass::DataLeftBehind,
    plant: InjectionPoint::Hook(&["node/src/points/hand_back/plan.rs"]),
    exposed_by: "A restore, and a hand-back on the same host.",
    profiles: &[Profile::Restores],
};

pub(super) const KEEP_THE_GENERATION_AFTER_A_HAND_BACK: Mutant = Mutant {
    name: "keep-the-generation-after-a-hand-back",
    description: "a deploy after a hand-back ignores the volumes of Compose",
    class: BugClass::DataLeftBehind,
    plant: InjectionPoint::Hook(&["node/model/src/sessions/parting.rs"]),
    exposed_by: "A restore or a move, a hand-back, and a deploy.",
    profiles: &[Profile::Restores],
};

pub(super) const DELETE_ONLY_THE_PRESENT_GENERATION: Mutant = Mutant {
    name: "delete-only-the-present-generation",
    description: "`down --volumes` leaves replaced volumes, on which the next deploy starts",
    class: BugClass::DataLeftBehind,
    plant: InjectionPoint::Hook(&["node/src/service/projects/data_deletion.rs"]),
    exposed_by: "A restore, `down --volumes`, and a deploy.",
    profiles: &[Profile::Restores],
};
