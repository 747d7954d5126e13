//! The mutants of whole namespaces.

use super::{BugClass, InjectionPoint, Mutant};
use crate::plan::profile::Profile;

pub(super) const APPLY_EFFECTS_OF_AN_OLD_STATE: Mutant = Mutant {
    name: "apply-effects-of-an-old-state",
    description: "effects are applied although another write has come first",
    class: BugClass::SilentCorruption,
    plant: InjectionPoint::Hook(&["node/model/src/whole/table.rs"]),
    exposed_by: "A leader that is replaced between a script and its commit.",
    profiles: &[Profile::Transactions],
};

pub(super) const RUN_A_REPEATED_CALL_AGAIN: Mutant = Mutant {
    name: "run-a-repeated-call-again",
    description: "a leader ignores the receipt of a call",
    class: BugClass::SilentCorruption,
    plant: InjectionPoint::Hook(&["node/redis/src/calls.rs"]),
    exposed_by: "A reply that is lost after its commit.",
    profiles: &[Profile::Transactions],
};

pub(super) const IGNORE_WATCHED_KEYS: Mutant = Mutant {
    name: "ignore-watched-keys",
    description: "EXEC runs although a watched key has changed",
    class: BugClass::SilentCorruption,
    plant: InjectionPoint::Hook(&["node/redis/src/calls.rs"]),
    exposed_by: "A write between WATCH and EXEC.",
    profiles: &[Profile::Transactions],
};

pub(super) const READ_A_WHOLE_NAMESPACE_UNCONFIRMED: Mutant = Mutant {
    name: "read-a-whole-namespace-unconfirmed",
    description: "a leader answers reads without asking a majority",
    class: BugClass::StaleRead,
    plant: InjectionPoint::Hook(&["node/src/cache/whole/executor.rs"]),
    exposed_by: "A client of a leader that is cut off.",
    profiles: &[Profile::Transactions],
};
