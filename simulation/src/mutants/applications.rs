//! The mutants that break the promises of `docs/guarantees.md`.

use super::{BugClass, InjectionPoint, Mutant};
use crate::plan::profile::Profile;

pub(super) const IGNORE_MAX_LOSS: Mutant = Mutant {
    name: "ignore-max-loss",
    description: "an automatic failover takes a point of any age",
    class: BugClass::WrongLimit,
    plant: InjectionPoint::Hook(&["node/model/src/sessions/failover.rs"]),
    exposed_by: "A host that is cut off shortly before its next point, with a tight limit.",
    profiles: &[Profile::Noisy, Profile::Applications],
};

pub(super) const START_BESIDE_THE_OLD_WRITER: Mutant = Mutant {
    name: "start-beside-the-old-writer",
    description: "an update starts the new database before it stops the old one",
    class: BugClass::WronglyDeployed,
    plant: InjectionPoint::Hook(&["node/model/src/projects/service.rs"]),
    exposed_by: "A deploy.",
    profiles: &[Profile::Applications],
};

pub(super) const CALL_A_SILENT_HOST_RUNNING: Mutant = Mutant {
    name: "call-a-silent-host-running",
    description: "the containers of a host that does not answer are listed as running",
    class: BugClass::DeathUnnoticed,
    plant: InjectionPoint::Hook(&["node/src/service/projects/views.rs"]),
    exposed_by: "A host that is off for more than 10 s.",
    profiles: &[Profile::Applications],
};

pub(super) const STOP_WITHOUT_A_VERDICT: Mutant = Mutant {
    name: "stop-without-a-verdict",
    description: "a host stops its containers while their group does not answer",
    class: BugClass::WantedRemoved,
    plant: InjectionPoint::Hook(&["node/src/containers/engines/container_reconciler.rs"]),
    exposed_by: "The loss of a quorum.",
    profiles: &[Profile::Applications],
};

pub(super) const ADVISE_A_POINT_OF_A_DEAD_HOST: Mutant = Mutant {
    name: "advise-a-point-of-a-dead-host",
    description: "the hint for a lost host is to take a recovery point",
    class: BugClass::DeathUnnoticed,
    plant: InjectionPoint::Hook(&["node/src/points/gaps.rs"]),
    exposed_by: "The death of a host with data.",
    profiles: &[Profile::Applications],
};

pub(super) const REPLACE_COMPLETED_JOBS: Mutant = Mutant {
    name: "replace-completed-jobs",
    description: "a job that has completed is replaced like a failed container",
    class: BugClass::AppliedTwice,
    plant: InjectionPoint::Hook(&["node/model/src/projects/plan/upkeep.rs"]),
    exposed_by: "A project with a job.",
    profiles: &[Profile::Applications],
};

pub(super) const FAIL_OVER_TO_AN_OLD_DEPLOY: Mutant = Mutant {
    name: "fail-over-to-an-old-deploy",
    description: "a failover undoes the deploys since its point, and does not say so",
    class: BugClass::WronglyDeployed,
    plant: InjectionPoint::Hook(&[
        "node/model/src/projects/restoring.rs",
        "node/model/src/projects/record.rs",
    ]),
    exposed_by: "A deploy, and the death of its host before the next point.",
    profiles: &[Profile::Applications],
};

pub(super) const FORGET_THE_CATALOG: Mutant = Mutant {
    name: "forget-the-catalog",
    description: "a recovery loses the points that only the holders know",
    class: BugClass::RecoveredFromLess,
    plant: InjectionPoint::Hook(&["node/model/src/partition/catalog.rs"]),
    exposed_by: "The death of one of two hosts.",
    profiles: &[Profile::Applications],
};

pub(super) const KEEP_CONTAINERS_FROM_BEFORE_A_RECOVERY: Mutant = Mutant {
    name: "keep-containers-from-before-a-recovery",
    description: "the first update after a recovery leaves the old container running",
    class: BugClass::WronglyDeployed,
    plant: InjectionPoint::Hook(&["node/model/src/partition/machine.rs"]),
    exposed_by: "The death of one of two hosts, and a deploy on the other.",
    profiles: &[Profile::Applications],
};

pub(super) const MIGRATE_AT_A_RESTART: Mutant = Mutant {
    name: "migrate-at-a-restart",
    description: "a restart runs the hooks of pre_start again",
    class: BugClass::AppliedTwice,
    plant: InjectionPoint::Hook(&["node/model/src/projects/daily.rs"]),
    exposed_by: "A restart of a project with a hook.",
    profiles: &[Profile::Applications],
};

pub(super) const FORGET_MISSED_TIMES: Mutant = Mutant {
    name: "forget-missed-times",
    description: "the due times that pass without a leader get no entry",
    class: BugClass::DeathUnnoticed,
    plant: InjectionPoint::Hook(&["node/model/src/projects/one_offs.rs"]),
    exposed_by: "A job whose group has no majority for 20 s.",
    profiles: &[Profile::Applications],
};

pub(super) const CALL_A_LOST_JOB_DONE: Mutant = Mutant {
    name: "call-a-lost-job-done",
    description: "a job whose host is silent counts as a success",
    class: BugClass::DeathUnnoticed,
    plant: InjectionPoint::Hook(&["node/model/src/projects/plan/one_offs.rs"]),
    exposed_by: "A loss of power while a job runs.",
    profiles: &[Profile::Applications],
};

pub(super) const REPEAT_A_COMMIT: Mutant = Mutant {
    name: "repeat-a-commit",
    description: "the deploy of a commit does not put that commit on record, unless it is the first",
    class: BugClass::AppliedTwice,
    plant: InjectionPoint::Hook(&["node/model/src/projects/automation.rs"]),
    exposed_by: "A push.",
    profiles: &[Profile::Applications],
};

pub(super) const ANNOUNCE_AGAIN: Mutant = Mutant {
    name: "announce-again",
    description: "the log does not keep which problems were announced",
    class: BugClass::AppliedTwice,
    plant: InjectionPoint::Hook(&["node/model/src/control/notifications.rs"]),
    exposed_by: "A receiver, and a problem that lasts two minutes.",
    profiles: &[Profile::Applications],
};

pub(super) const SWITCH_WITHOUT_A_STOP: Mutant = Mutant {
    name: "switch-without-a-stop",
    description: "a restore or a move starts the new containers while the old ones run",
    class: BugClass::LeaseOutlived,
    plant: InjectionPoint::Hook(&["node/model/src/sessions/job.rs"]),
    exposed_by: "Any move or failover.",
    profiles: &[Profile::Points],
};

pub(super) const COUNT_A_DEAD_HOLDER: Mutant = Mutant {
    name: "count-a-dead-holder",
    description: "a forecast counts on a recovery point whose holders die too",
    class: BugClass::StaleRead,
    plant: InjectionPoint::Hook(&["node/what-if/src/situation.rs"]),
    exposed_by: "A project's host dies together with both holders of its points.",
    profiles: &[Profile::WhatIf],
};
