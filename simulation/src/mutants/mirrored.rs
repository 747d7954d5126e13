//! The mutants that the profile `mirrored-projects` finds.

use super::{BugClass, InjectionPoint, Mutant};
use crate::plan::profile::Profile;

pub(super) const PROMOTE_IN_SILENCE: Mutant = Mutant {
    name: "promote-in-silence",
    description: "nothing reports the writes that a promotion has left on the old home",
    class: BugClass::DataLeftBehind,
    plant: InjectionPoint::Hook(&["node/model/src/sessions/mirror_changes.rs"]),
    exposed_by: "A failover after the home has gone on alone.",
    profiles: &[Profile::MirroredProjects],
};

pub(super) const START_WITHOUT_THE_IMAGE: Mutant = Mutant {
    name: "start-without-the-image",
    description: "a container starts before its image is mounted",
    class: BugClass::DataLeftBehind,
    plant: InjectionPoint::Hook(&["node/src/containers/mirrors/mod.rs"]),
    exposed_by: "A promotion: the engine creates empty volumes with the new names.",
    profiles: &[Profile::MirroredProjects],
};

pub(super) const REPLACE_THE_MIRROR_OF_A_LOST_HOME: Mutant = Mutant {
    name: "replace-the-mirror-of-a-lost-home",
    description: "a home that is not mounted replaces its mirror",
    class: BugClass::WantedRemoved,
    plant: InjectionPoint::Hook(&["node/src/points/mirror/tending.rs"]),
    exposed_by: "The home's image is mounted by hand, and the mirror's host is drained.",
    profiles: &[Profile::MirroredProjects],
};

pub(super) const KEEP_A_DEAD_MOUNT: Mutant = Mutant {
    name: "keep-a-dead-mount",
    description: "containers go on with a file system whose processes have ended",
    class: BugClass::DeathUnnoticed,
    plant: InjectionPoint::Hook(&["node/src/points/mirror/serving.rs"]),
    exposed_by: "The keeper of the home is killed.",
    profiles: &[Profile::MirroredProjects],
};

pub(super) const NEVER_LIFT_A_SEAL: Mutant = Mutant {
    name: "never-lift-a-seal",
    description: "a mirror stays sealed after its promotion was abandoned",
    class: BugClass::NeverWoken,
    plant: InjectionPoint::Hook(&["node/model/src/sessions/mirror_changes.rs"]),
    exposed_by: "A failover to a mirror that is behind fails between the seal and the switch.",
    profiles: &[Profile::MirroredProjects],
};

pub(super) const FAIL_OVER_IN_THE_MANUAL_MODE: Mutant = Mutant {
    name: "fail-over-in-the-manual-mode",
    description: "the fleet promotes the mirror of a home that can go on alone",
    class: BugClass::DataLeftBehind,
    plant: InjectionPoint::Hook(&[
        "node/model/src/sessions/mirror_takeover.rs",
        "node/src/points/mirror/modes.rs",
    ]),
    exposed_by: "The home is cut off, and acknowledges writes until its lease ends.",
    profiles: &[Profile::MirroredProjects],
};

pub(super) const SWAP_WITH_A_STALE_MIRROR: Mutant = Mutant {
    name: "swap-with-a-stale-mirror",
    description: "a move to the mirror goes on although that has fallen behind",
    class: BugClass::DataLeftBehind,
    plant: InjectionPoint::Hook(&["node/model/src/sessions/mirror_changes.rs"]),
    exposed_by: "The home loses its link to the mirror just before a move.",
    profiles: &[Profile::MirroredProjects],
};
