//! The mutants of rotations.

use super::{BugClass, InjectionPoint, Mutant};
use crate::plan::profile::Profile;

pub(super) const TRUST_THE_AUTHORITY_ALONE: Mutant = Mutant {
    name: "trust-the-authority-alone",
    description: "a peer needs only a certificate of the authority",
    class: BugClass::RevokedAccess,
    plant: InjectionPoint::Hook(&["raft/src/transport/pki.rs"]),
    exposed_by: "Any rotation.",
    profiles: &[Profile::Rotation],
};

pub(super) const KEEP_THE_FIRST_DATA_KEY: Mutant = Mutant {
    name: "keep-the-first-data-key",
    description: "new values are encrypted with the key from before all rotations",
    class: BugClass::RevokedAccess,
    plant: InjectionPoint::Hook(&["node/model/src/control/data_keys.rs"]),
    exposed_by: "Any rotation.",
    profiles: &[Profile::Rotation],
};

pub(super) const LEAVE_THE_DOOR_OPEN: Mutant = Mutant {
    name: "leave-the-door-open",
    description: "nodes trust the old authority while the new keys are on their way",
    class: BugClass::RevokedAccess,
    plant: InjectionPoint::Hook(&["node/src/fleet/membership/trust.rs"]),
    exposed_by: "Any rotation.",
    profiles: &[Profile::Rotation],
};

pub(super) const RESTART_FOR_A_NEW_KEY: Mutant = Mutant {
    name: "restart-for-a-new-key",
    description: "a new data key gives each service with a secret a new version",
    class: BugClass::WronglyDeployed,
    plant: InjectionPoint::Hook(&["node/src/core/credentials.rs"]),
    exposed_by: "The first deploy after a rotation.",
    profiles: &[Profile::Rotation],
};
