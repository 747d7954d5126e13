//! The mutants that the profile `validation` finds.

use super::{BugClass, InjectionPoint, Mutant};
use crate::plan::profile::Profile;

pub(super) const VALIDATE_WITHOUT_A_LOCK: Mutant = Mutant {
    name: "validate-without-a-lock",
    description: "a validation begins while another one runs",
    class: BugClass::WronglyValidated,
    plant: InjectionPoint::Hook(&["node/api/src/validation/lock.rs"]),
    exposed_by: "Two clients.",
    profiles: &[Profile::Validation],
};

pub(super) const LOSE_AN_OPERATION_IN_A_CROWD: Mutant = Mutant {
    name: "lose-an-operation-in-a-crowd",
    description: "a busy group acknowledges an operation, and does not record it",
    class: BugClass::WronglyValidated,
    plant: InjectionPoint::Hook(&["node/model/src/operations/table.rs"]),
    exposed_by: "The stress phase.",
    profiles: &[Profile::Validation],
};

pub(super) const WORK_TWICE: Mutant = Mutant {
    name: "work-twice",
    description: "a node does some work twice within one attempt",
    class: BugClass::WronglyValidated,
    plant: InjectionPoint::Hook(&["node/src/containers/operations/attempt.rs"]),
    exposed_by: "The stress phase.",
    profiles: &[Profile::Validation],
};
