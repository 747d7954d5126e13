//! The mutants of HTTPS by host name.

use super::{BugClass, InjectionPoint, Mutant};
use crate::plan::profile::Profile;

pub(super) const ORDER_ANEW_WITH_EACH_LEADER: Mutant = Mutant {
    name: "order-anew-with-each-leader",
    description: "a leader ignores the order that is on record",
    class: BugClass::AppliedTwice,
    plant: InjectionPoint::Hook(&["node/src/service/background/ingress/orders.rs"]),
    exposed_by: "A leader that dies during an order.",
    profiles: &[Profile::Applications],
};

pub(super) const ORDER_AGAIN_AT_ONCE: Mutant = Mutant {
    name: "order-again-at-once",
    description: "no pause follows a failed order",
    class: BugClass::WrongLimit,
    plant: InjectionPoint::Hook(&["node/model/src/ingress/issuance.rs"]),
    exposed_by: "A name that the authority refuses.",
    profiles: &[Profile::Applications],
};

pub(super) const SIT_OUT_THE_PAUSE_AFTER_A_MOVE_OF_DNS: Mutant = Mutant {
    name: "sit-out-the-pause-after-a-move-of-dns",
    description: "a name that now leads to the fleet waits for the end of its pause",
    class: BugClass::WrongLimit,
    plant: InjectionPoint::Hook(&["node/model/src/ingress/issuance.rs"]),
    exposed_by: "A name that moves to the fleet after a failed order, and then two calm minutes.",
    profiles: &[Profile::Applications],
};

pub(super) const END_EVERY_PAUSE_EARLY: Mutant = Mutant {
    name: "end-every-pause-early",
    description: "a name that has always led to the fleet counts as moved",
    class: BugClass::WrongLimit,
    plant: InjectionPoint::Hook(&["node/src/service/background/ingress/orders.rs"]),
    exposed_by: "A name that the authority refuses.",
    profiles: &[Profile::Applications],
};

pub(super) const NEVER_RENEW: Mutant = Mutant {
    name: "never-renew",
    description: "a name with a certificate is never due",
    class: BugClass::LeaseOutlived,
    plant: InjectionPoint::Hook(&["node/model/src/ingress/issuance.rs"]),
    exposed_by: "A run that is longer than a certificate lasts.",
    profiles: &[Profile::Applications],
};

pub(super) const WAIT_FOR_A_DEAD_HOLDER: Mutant = Mutant {
    name: "wait-for-a-dead-holder",
    description: "the floating address stays with a silent host",
    class: BugClass::DeathUnnoticed,
    plant: InjectionPoint::Hook(&["node/model/src/ingress/float.rs"]),
    exposed_by: "A holder that dies, or is cut off.",
    profiles: &[Profile::Applications],
};

pub(super) const MOVE_THE_ADDRESS_WITHIN_ITS_TERM: Mutant = Mutant {
    name: "move-the-address-within-its-term",
    description: "the next holder of the floating address gets the same term",
    class: BugClass::IdentityReused,
    plant: InjectionPoint::Hook(&["node/model/src/ingress/state.rs"]),
    exposed_by: "Any move.",
    profiles: &[Profile::Applications],
};

pub(super) const IGNORE_THE_ERRORS_OF_A_CANARY: Mutant = Mutant {
    name: "ignore-the-errors-of-a-canary",
    description: "a canary passes whatever it answers",
    class: BugClass::WronglyDeployed,
    plant: InjectionPoint::Hook(&["node/model/src/projects/plan/canary.rs"]),
    exposed_by: "A version that fails requests.",
    profiles: &[Profile::Applications],
};

pub(super) const DEPLOY_THE_DECLARED_REPLICAS: Mutant = Mutant {
    name: "deploy-the-declared-replicas",
    description: "a deploy undoes what scaling has done",
    class: BugClass::WronglyDeployed,
    plant: InjectionPoint::Hook(&["node/model/src/projects/scaling.rs"]),
    exposed_by: "A policy, and then a deploy.",
    profiles: &[Profile::Applications],
};
