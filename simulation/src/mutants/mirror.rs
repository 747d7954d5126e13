//! The mutants of mirrored images.

use super::{BugClass, InjectionPoint, Mutant};
use crate::plan::profile::Profile;

pub(super) const ANSWER_BEFORE_THE_MIRROR: Mutant = Mutant {
    name: "answer-before-the-mirror",
    description: "the home answers a flush without waiting for its mirror",
    class: BugClass::AcknowledgedTooEarly,
    plant: InjectionPoint::Hook(&["storage/mirror/src/home/mod.rs"]),
    exposed_by: "No fault is needed: the mirror lacks a flush while the status says that it has all.",
    profiles: &[Profile::Mirror],
};

pub(super) const MIRROR_SKIPS_THE_SYNC: Mutant = Mutant {
    name: "mirror-skips-the-sync",
    description: "the mirror confirms a flush without a sync",
    class: BugClass::AcknowledgedTooEarly,
    plant: InjectionPoint::Hook(&["storage/mirror/src/follower.rs"]),
    exposed_by: "No fault is needed: a flushed write is not durable on the mirror.",
    profiles: &[Profile::Mirror],
};

pub(super) const HOME_SKIPS_THE_SYNC: Mutant = Mutant {
    name: "home-skips-the-sync",
    description: "the home answers a flush without a sync of its own image",
    class: BugClass::AcknowledgedTooEarly,
    plant: InjectionPoint::Hook(&["storage/mirror/src/home/mod.rs"]),
    exposed_by: "A power cut of the home.",
    profiles: &[Profile::Mirror],
};

pub(super) const GO_ALONE_BEFORE_THE_COMMIT: Mutant = Mutant {
    name: "go-alone-before-the-commit",
    description: "the home stops waiting for its mirror before the record releases it",
    class: BugClass::CommitWithoutQuorum,
    plant: InjectionPoint::Hook(&["storage/mirror/src/home/mod.rs"]),
    exposed_by: "The mirror is silent for 2 s, with automatic failover.",
    profiles: &[Profile::Mirror],
};

pub(super) const IN_SYNC_AT_ANY_VERSION: Mutant = Mutant {
    name: "in-sync-at-any-version",
    description: "a proposal of `InSync` counts at any version of the record",
    class: BugClass::AppliedTwice,
    plant: InjectionPoint::Hook(&["storage/mirror/src/record.rs"]),
    exposed_by: "It commits late or again, after the mirror has fallen behind or was replaced.",
    profiles: &[Profile::Mirror],
};

pub(super) const IN_SYNC_BEFORE_THE_FLUSH: Mutant = Mutant {
    name: "in-sync-before-the-flush",
    description: "the home proposes `InSync` before its mirror has confirmed a flush",
    class: BugClass::AcknowledgedTooEarly,
    plant: InjectionPoint::Hook(&["storage/mirror/src/home/mod.rs"]),
    exposed_by: "Any catch-up: the mirror is still incomplete.",
    profiles: &[Profile::Mirror],
};

pub(super) const WAIT_ONLY_ONCE_IN_SYNC: Mutant = Mutant {
    name: "wait-only-once-in-sync",
    description: "the home waits for its mirror only once it has learned that the record is in sync",
    class: BugClass::AcknowledgedTooEarly,
    plant: InjectionPoint::Hook(&["storage/mirror/src/home/mod.rs"]),
    exposed_by: "A flush comes between the proposal and the news of its commit.",
    profiles: &[Profile::Mirror],
};

pub(super) const PROMOTE_A_STALE_MIRROR: Mutant = Mutant {
    name: "promote-a-stale-mirror",
    description: "the fleet promotes a mirror that is behind (cloudnative-pg #1688)",
    class: BugClass::RecoveredFromLess,
    plant: InjectionPoint::Hook(&["storage/mirror/src/record.rs"]),
    exposed_by: "The home has gone on alone, and is then suspected.",
    profiles: &[Profile::Mirror],
};

pub(super) const TRUST_THE_MIRROR_AFTER_A_POWER_CUT: Mutant = Mutant {
    name: "trust-the-mirror-after-a-power-cut",
    description: "a home that has lost its dirty map compares nothing",
    class: BugClass::SilentCorruption,
    plant: InjectionPoint::Hook(&["storage/mirror/src/home/mod.rs"]),
    exposed_by: "A power cut of the home during writes.",
    profiles: &[Profile::Mirror],
};

pub(super) const CLEAR_DIRTY_BITS_ON_SEND: Mutant = Mutant {
    name: "clear-dirty-bits-on-send",
    description: "a chunk counts as clean once its write is queued",
    class: BugClass::SilentCorruption,
    plant: InjectionPoint::Hook(&["storage/mirror/src/home/session.rs"]),
    exposed_by: "The link breaks, or the mirror loses power, with writes under way.",
    profiles: &[Profile::Mirror],
};

pub(super) const QUEUE_A_CHUNK_LATE: Mutant = Mutant {
    name: "queue-a-chunk-late",
    description: "a catch-up reads a chunk in one step and queues it in the next (longhorn #4354)",
    class: BugClass::SilentCorruption,
    plant: InjectionPoint::Hook(&["storage/mirror/src/home/session.rs"]),
    exposed_by: "The application writes to the chunk in between.",
    profiles: &[Profile::Mirror],
};

pub(super) const KEEP_THE_STREAM_OF_THE_OLD_HOME: Mutant = Mutant {
    name: "keep-the-stream-of-the-old-home",
    description: "a promoted mirror still follows its old home",
    class: BugClass::EpochIgnored,
    plant: InjectionPoint::Hook(&["storage/mirror/src/replica.rs"]),
    exposed_by: "The old home writes after the promotion.",
    profiles: &[Profile::Mirror],
};

pub(super) const FOLLOW_DESPITE_THE_SEAL: Mutant = Mutant {
    name: "follow-despite-the-seal",
    description: "a mirror that is about to be promoted accepts a new stream",
    class: BugClass::SilentCorruption,
    plant: InjectionPoint::Hook(&["storage/mirror/src/follower.rs"]),
    exposed_by: "A catch-up begins before an operator's promotion commits, so the new home is incomplete.",
    profiles: &[Profile::Mirror],
};

pub(super) const CATCH_UP_WITHOUT_A_MARK: Mutant = Mutant {
    name: "catch-up-without-a-mark",
    description: "a mirror counts as whole during its catch-up (longhorn #7425)",
    class: BugClass::SilentCorruption,
    plant: InjectionPoint::Hook(&["storage/mirror/src/follower.rs"]),
    exposed_by: "Any catch-up of a mirror that was whole before.",
    profiles: &[Profile::Mirror],
};

pub(super) const KEEP_THE_CLEAN_MARK: Mutant = Mutant {
    name: "keep-the-clean-mark",
    description: "the mark of a clean end stays after the next start",
    class: BugClass::SilentCorruption,
    plant: InjectionPoint::Hook(&["storage/mirror/src/home/mod.rs"]),
    exposed_by: "A clean stop, more writes, and then a power cut of the home.",
    profiles: &[Profile::Mirror],
};

pub(super) const NOTE_A_CHECKPOINT_BEFORE_ITS_DATA: Mutant = Mutant {
    name: "note-a-checkpoint-before-its-data",
    description: "the header names a checkpoint before the image is synced (crucible #1798)",
    class: BugClass::AcknowledgedTooEarly,
    plant: InjectionPoint::Hook(&["storage/mirror/src/image.rs"]),
    exposed_by: "A power cut soon after a checkpoint.",
    profiles: &[Profile::Mirror],
};

pub(super) const IGNORE_A_SET_BACK: Mutant = Mutant {
    name: "ignore-a-set-back",
    description: "a copy does not compare its image's stamp with its header",
    class: BugClass::RecoveredFromLess,
    plant: InjectionPoint::Hook(&["storage/mirror/src/image.rs"]),
    exposed_by: "One file is set back, and the copy is then mounted or promoted.",
    profiles: &[Profile::Mirror],
};

pub(super) const OVERWRITE_OWN_WRITES: Mutant = Mutant {
    name: "overwrite-own-writes",
    description: "a replaced home becomes a mirror although it has flushed alone",
    class: BugClass::WantedRemoved,
    plant: InjectionPoint::Hook(&["storage/mirror/src/replica.rs"]),
    exposed_by: "An operator promotes a mirror that is behind, and reuses the old home.",
    profiles: &[Profile::Mirror],
};

pub(super) const WAIT_FOR_A_DEAD_MIRROR: Mutant = Mutant {
    name: "wait-for-a-dead-mirror",
    description: "the home never gives up its mirror",
    class: BugClass::DeathUnnoticed,
    plant: InjectionPoint::Hook(&["storage/mirror/src/home/mod.rs"]),
    exposed_by: "The mirror is gone for more than 3 s.",
    profiles: &[Profile::Mirror],
};
