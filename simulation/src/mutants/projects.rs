//! The mutants of projects.

use super::{BugClass, InjectionPoint, Mutant};
use crate::plan::profile::Profile;

pub(super) const ADMIT_WITHOUT_A_GATE: Mutant = Mutant {
    name: "admit-without-a-gate",
    description: "a new container replaces the old one as soon as it has started",
    class: BugClass::WronglyDeployed,
    plant: InjectionPoint::Hook(&["node/model/src/projects/plan/gate.rs"]),
    exposed_by: "A version that crashes.",
    profiles: &[Profile::Projects],
};

pub(super) const OPEN_BEFORE_IT_LISTENS: Mutant = Mutant {
    name: "open-before-it-listens",
    description: "a container on trial gets connections before it listens",
    exposed_by: "An update.",
    ..ADMIT_WITHOUT_A_GATE
};

pub(super) const ROLL_BACK_IN_NAME_ONLY: Mutant = Mutant {
    name: "roll-back-in-name-only",
    description: "a failed deploy counts as rolled back, and its containers stay",
    class: BugClass::WronglyDeployed,
    plant: InjectionPoint::Hook(&["node/model/src/projects/steps.rs"]),
    exposed_by: "A version that crashes.",
    profiles: &[Profile::Projects],
};

pub(super) const ROUTE_TO_ANY_CONTAINER: Mutant = Mutant {
    name: "route-to-any-container",
    description: "a container gets connections before it has passed the health gate",
    class: BugClass::WronglyDeployed,
    plant: InjectionPoint::Hook(&["node/src/containers/projects/routes.rs"]),
    exposed_by: "A version that crashes.",
    profiles: &[Profile::Projects],
};

pub(super) const MOVE_A_PROJECT_WITHOUT_ITS_DATA: Mutant = Mutant {
    name: "move-a-project-without-its-data",
    description: "a project with a volume fails over like any other",
    class: BugClass::WronglyDeployed,
    plant: InjectionPoint::Hook(&[
        "node/model/src/projects/command.rs",
        "node/model/src/projects/service.rs",
    ]),
    exposed_by: "The death of its host.",
    profiles: &[Profile::Projects],
};

pub(super) const FORGET_COMPLETED_JOBS: Mutant = Mutant {
    name: "forget-completed-jobs",
    description: "a rollback runs the job of the last good deploy again",
    class: BugClass::WronglyDeployed,
    plant: InjectionPoint::Hook(&["node/model/src/projects/jobs.rs"]),
    exposed_by: "A version that crashes, with a new job.",
    profiles: &[Profile::Projects],
};

pub(super) const FORGET_ANONYMOUS_VOLUMES: Mutant = Mutant {
    name: "forget-anonymous-volumes",
    description: "each container gets new anonymous volumes",
    class: BugClass::WronglyDeployed,
    plant: InjectionPoint::Hook(&["node/src/containers/projects/data/anonymous.rs"]),
    exposed_by: "An update of a database whose volume has no name.",
    profiles: &[Profile::Projects],
};
