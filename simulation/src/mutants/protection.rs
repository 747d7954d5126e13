//! The mutants of default backups, and of the settings in a compose file.

use super::{BugClass, InjectionPoint, Mutant};
use crate::plan::profile::Profile;

pub(super) const DEFAULT_OVERRIDES_THE_USER: Mutant = Mutant {
    name: "default-overrides-the-user",
    description: "a project gets the default schedule although a user has set another one, or none",
    class: BugClass::OutdatedPolicy,
    plant: InjectionPoint::Hook(&["node/model/src/sessions/protection.rs"]),
    exposed_by: "A file or `project set` chooses a schedule, or turns backups off.",
    profiles: &[Profile::Protection],
};

pub(super) const DROP_THE_FAILOVER_OF_A_FILE: Mutant = Mutant {
    name: "drop-the-failover-of-a-file",
    description: "a deploy applies the backups of its file, but not the failover",
    class: BugClass::WronglyDeployed,
    plant: InjectionPoint::Hook(&["node/model/src/sessions/protection.rs"]),
    exposed_by: "A file has `failover.max_loss`.",
    profiles: &[Profile::Protection],
};
