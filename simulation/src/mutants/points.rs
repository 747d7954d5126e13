//! The mutants of recovery points and failovers.

use super::{BugClass, InjectionPoint, Mutant};
use crate::plan::profile::Profile;

pub(super) const SKIP_SECOND_PASS: Mutant = Mutant {
    name: "skip-second-pass",
    description: "a point lacks what was written between its first pass and the pause",
    class: BugClass::SilentCorruption,
    plant: InjectionPoint::Hook(&["node/src/points/capture/mod.rs"]),
    exposed_by: "A write during a point.",
    profiles: &[Profile::Points],
};

pub(super) const COLLECT_WITHOUT_ASKING: Mutant = Mutant {
    name: "collect-without-asking",
    description: "a holder deletes packs without asking the groups for their points",
    class: BugClass::SilentCorruption,
    plant: InjectionPoint::Hook(&["node/src/points/collector.rs"]),
    exposed_by: "A point that is older than the grace period.",
    profiles: &[Profile::Points],
};

pub(super) const COMMIT_BEFORE_HOLDERS_HAVE_IT: Mutant = Mutant {
    name: "commit-before-holders-have-it",
    description: "a point is listed although a holder lacks the packs that it shares",
    class: BugClass::AcknowledgedTooEarly,
    plant: InjectionPoint::Hook(&["node/src/points/holders.rs"]),
    exposed_by: "A new holder.",
    profiles: &[Profile::Points],
};

pub(super) const MOVE_WITHOUT_THE_LAST_CHANGES: Mutant = Mutant {
    name: "move-without-the-last-changes",
    description: "a move starts the application on the copy from before its stop",
    class: BugClass::AcknowledgedTooEarly,
    plant: InjectionPoint::Hook(&["node/src/points/restore.rs"]),
    exposed_by: "Any move.",
    profiles: &[Profile::Points],
};

pub(super) const COUNT_LEASE_FROM_GRANT: Mutant = Mutant {
    name: "count-lease-from-grant",
    description: "a node counts its lease from the fleet's answer, not from its own question",
    class: BugClass::LeaseOutlived,
    plant: InjectionPoint::Hook(&["node/src/containers/leases/renewal.rs"]),
    exposed_by: "A slow renewal, just before the node is cut off.",
    profiles: &[Profile::Points],
};

pub(super) const CLOSE_BEFORE_THE_LEASE_ENDS: Mutant = Mutant {
    name: "close-before-the-lease-ends",
    description: "the fleet fails a session over while the lease of its host still holds",
    class: BugClass::LeaseOutlived,
    plant: InjectionPoint::Hook(&["node/src/containers/leases/watch.rs"]),
    exposed_by: "A node that is killed, paused or cut off, while its containers run.",
    profiles: &[Profile::Points],
};

pub(super) const TRUST_AN_INCOMPLETE_GUARD: Mutant = Mutant {
    name: "trust-an-incomplete-guard",
    description: "a node closes its lease although its guard does not know all containers",
    class: BugClass::LeaseOutlived,
    plant: InjectionPoint::Hook(&["node/src/containers/leases/renewal.rs"]),
    exposed_by: "A guard that loses its note while the engine is away.",
    profiles: &[Profile::Points],
};
