//! The list of mutants.

use super::applications;
use super::{BugClass, InjectionPoint, Mutant, REUSE_REPLICA_ID, projects, rotation};
use crate::disk::DiskMutant;
use crate::network::NetworkMutant;
use crate::plan::profile::Profile;

pub const MUTANTS: &[Mutant] = &[
    Mutant {
        name: "acknowledge-before-sync",
        description: "a sync of the log returns at once, but the bytes reach the disk half a second later",
        class: BugClass::AcknowledgedTooEarly,
        plant: InjectionPoint::Disk(DiskMutant::AcknowledgeBeforeSync),
        exposed_by: "A power loss within half a second of a write. On one host it removes a vote or an entry \
                     that the log had confirmed. On all hosts at once it loses acknowledged writes.",
        profiles: &[Profile::Disk, Profile::Swarm],
    },
    Mutant {
        name: "skip-directory-sync",
        description: "folders are never synced, so the name of a new file may not survive a power loss",
        class: BugClass::AcknowledgedTooEarly,
        plant: InjectionPoint::Disk(DiskMutant::SkipDirectorySync),
        exposed_by: "A power loss after the log has moved to a new segment, or after a snapshot was saved: \
                     the file is gone, with everything in it that was acknowledged. Small segments and \
                     frequent snapshots make this likely.",
        profiles: &[Profile::Disk, Profile::Swarm],
    },
    Mutant {
        name: "call-back-early",
        description: "the log reports a batch as durable when it is written, and syncs it in the background",
        class: BugClass::AcknowledgedTooEarly,
        plant: InjectionPoint::Disk(DiskMutant::CallBackEarly),
        exposed_by: "A power loss within 0.1 s of an acknowledgement (longer on a slow disk), on a majority \
                     of hosts or on the one host that completed the majority.",
        profiles: &[Profile::Disk, Profile::Swarm],
    },
    Mutant {
        name: "commit-on-a-minority",
        description: "append requests are answered as successful without being sent, so a leader commits \
                      alone",
        class: BugClass::CommitWithoutQuorum,
        plant: InjectionPoint::Network(NetworkMutant::ForgeAppendSuccess),
        exposed_by: "No fault is needed: the durable logs of the voters lack committed entries. Any change \
                     of leader loses acknowledged writes.",
        profiles: &[Profile::Calm, Profile::Network],
    },
    Mutant {
        name: "grant-every-pre-vote",
        description: "every pre-vote is granted, so a node that is cut off starts one term after another",
        class: BugClass::ElectionLivelock,
        plant: InjectionPoint::Network(NetworkMutant::GrantPreVotes),
        exposed_by: "A host that is cut off from the leader but reaches another host: it campaigns \
                     repeatedly and raises its term each time. It deposes no leader before the network \
                     heals, since votes respect the leader's lease too.",
        profiles: &[Profile::Network, Profile::Swarm],
    },
    Mutant {
        name: REUSE_REPLICA_ID,
        description: "a wiped host keeps its identity and restarts with an empty log",
        class: BugClass::IdentityReused,
        plant: InjectionPoint::Hook(&["raft/core/src/lineage.rs"]),
        exposed_by: "A wipe of a voter: its vote is lost. While another voter lags or is down, the two form \
                     a quorum that lacks committed entries.",
        profiles: &[Profile::Membership, Profile::Swarm],
    },
    Mutant {
        name: "let-copies-in",
        description: "peers accept every start of a node, whatever they remember of earlier ones",
        class: BugClass::IdentityReused,
        plant: InjectionPoint::Hook(&["raft/core/src/lineage.rs"]),
        exposed_by: "A disk that is rolled back or cloned: votes and acknowledged entries are lost, or two \
                     processes act as one node.",
        profiles: &[Profile::Hosts],
    },
    Mutant {
        name: "forget-positions",
        description: "peers do not remember how far a node's log has grown since it connected",
        class: BugClass::IdentityReused,
        plant: InjectionPoint::Hook(&["raft/core/src/lineage.rs", "raft/src/consensus/router.rs"]),
        exposed_by: "A disk that is rolled back to an earlier state of the same start: votes and entries are \
                     lost.",
        profiles: &[Profile::Hosts],
    },
    Mutant {
        name: "recover-from-the-oldest-copy",
        description: "after the loss of a majority, a group restarts from the copy with the fewest entries",
        class: BugClass::RecoveredFromLess,
        plant: InjectionPoint::Hook(&["node/src/fleet/recovery/plan.rs"]),
        exposed_by: "Two survivors, one of which was down while keys were written.",
        profiles: &[Profile::Recovery],
    },
    Mutant {
        name: "panic-in-a-loop",
        description: "the task that opens replicas panics 30 s after the start",
        class: BugClass::TaskLost,
        plant: InjectionPoint::Hook(&["node/src/fleet/ring/replicas.rs"]),
        exposed_by: "Any later change of the ring's record.",
        profiles: &[Profile::Ring, Profile::Membership],
    },
    Mutant {
        name: "apply-twice-on-retry",
        description: "the reply to a command is not remembered, so a retry is applied again",
        class: BugClass::AppliedTwice,
        plant: InjectionPoint::Hook(&["raft/src/consensus/state.rs"]),
        exposed_by: "A reply that is lost after its command was applied (a dropped message, a dead leader), \
                     while another client writes the same register: the older value returns.",
        profiles: &[Profile::Network, Profile::Swarm],
    },
    Mutant {
        name: "purge-past-the-snapshot",
        description: "the log is purged when a snapshot is taken, but the snapshot is durable only 2 s later",
        class: BugClass::CrashInCompaction,
        plant: InjectionPoint::Hook(&["raft/src/consensus/state.rs"]),
        exposed_by: "A crash within 2 s of a snapshot: the log starts after the newest durable snapshot, and \
                     the host has lost the entries in between. Frequent snapshots make this likely.",
        profiles: &[Profile::Disk, Profile::Swarm],
    },
    Mutant {
        name: "ignore-a-read-error",
        description: "data that the log fails to read counts as zeros",
        class: BugClass::ReadErrorIgnored,
        plant: InjectionPoint::Hook(&["storage/src/log/segmented/segment.rs"]),
        exposed_by: "A read that fails while a node starts: the log appears to end there. Everything after \
                     that point is cut off, including acknowledged entries and votes.",
        profiles: &[Profile::Disk, Profile::Swarm],
    },
    Mutant {
        name: "resurrect-recycled-bytes",
        description: "checksums and batches do not depend on the use of a recycled file, so old bytes in it \
                      count",
        class: BugClass::SilentCorruption,
        plant: InjectionPoint::Hook(&[
            "storage/src/log/segmented/format.rs",
            "storage/src/log/segmented/batch.rs",
            "storage/src/log/segmented/scan.rs",
        ]),
        exposed_by: "A restart after segments were recycled, which needs small segments and frequent \
                     snapshots. Old votes and bounds follow the new ones, or the log counts as damaged. A \
                     power loss of all hosts can do this to a majority.",
        profiles: &[Profile::Disk, Profile::Swarm],
    },
    Mutant {
        name: "forget-a-truncation",
        description: "truncations of the log are not recorded, so a restart brings the removed entries back",
        class: BugClass::SilentCorruption,
        plant: InjectionPoint::Hook(&["storage/src/log/segmented/handle.rs"]),
        exposed_by: "A leader with entries that only it holds is cut off, replaced and reconnected, and \
                     restarts before its log has grown past them: the terms in its log decrease.",
        profiles: &[Profile::Swarm],
    },
    Mutant {
        name: "read-by-lease",
        description: "reads trust the leader's lease instead of asking a quorum",
        class: BugClass::StaleRead,
        plant: InjectionPoint::Hook(&["raft/src/consensus/reads.rs"]),
        exposed_by: "A leader that is cut off or paused, is replaced within its lease (failover does not \
                     wait for leases), and answers a read.",
        profiles: &[Profile::Network, Profile::Clock],
    },
    Mutant {
        name: "forget-the-lease",
        description: "a pull continues after its lease has ended",
        class: BugClass::LeaseOutlived,
        plant: InjectionPoint::Hook(&["node/src/containers/operations/attempt.rs"]),
        exposed_by: "A slow or hanging pull on a node that cannot renew its lease for 20 s, because it is \
                     cut off, paused or without a quorum: it gets the sub-operation again while its first \
                     pull is still running.",
        profiles: &[Profile::Containers, Profile::Swarm],
    },
    Mutant {
        name: "restart-with-ticks-on",
        description: "a reopened replica campaigns without asking who leads, peers do not ask the leader \
                      whether it is healthy, and leaders do not wake groups for returning nodes",
        class: BugClass::LeaderDeposed,
        plant: InjectionPoint::Hook(&["raft/src/consensus/wake.rs"]),
        exposed_by: "A host that restarts while groups are quiesced: its replicas campaign and depose \
                     healthy leaders.",
        profiles: &[Profile::Storm],
    },
    Mutant {
        name: "keep-rumours-to-oneself",
        description: "nodes do not tell others that a neighbour is silent",
        class: BugClass::DeathUnnoticed,
        plant: InjectionPoint::Hook(&["raft/src/consensus/gossip.rs"]),
        exposed_by: "A host that stays down, in a fleet whose nodes watch only some of the others: the rest \
                     believe forever that it is alive.",
        profiles: &[Profile::Membership, Profile::Swarm],
    },
    Mutant {
        name: "quiesce-with-a-lagging-follower",
        description: "a leader quiesces its group right after its last reply, and followers agree even if \
                      they lag",
        class: BugClass::NeverWoken,
        plant: InjectionPoint::Hook(&[
            "raft/src/consensus/quiesce.rs",
            "raft/src/consensus/quiesce_leader.rs",
        ]),
        exposed_by: "The message about the last commit is lost on its way to a follower, and no request \
                     follows: the quiesced replicas differ forever.",
        profiles: &[Profile::Recovery, Profile::Ring, Profile::Storm],
    },
    Mutant {
        name: "replica-id-reused-on-return",
        description: "a replica's id is derived from its group and node, so a node that gets a group back \
                      reuses the id",
        class: BugClass::IdentityReused,
        plant: InjectionPoint::Hook(&["raft/core/src/ring/change.rs"]),
        exposed_by: "A node that loses a group and gets it back, after a change of its weight or a long time \
                     down.",
        profiles: &[Profile::Ring],
    },
    Mutant {
        name: "move-two-replicas-at-once",
        description: "a group replaces two replicas in one change",
        class: BugClass::MovedTooMuch,
        plant: InjectionPoint::Hook(&["raft/core/src/ring/table.rs"]),
        exposed_by: "A new target that moves a group to two other nodes: several nodes join at once, or \
                     weights change a lot.",
        profiles: &[Profile::Ring],
    },
    Mutant {
        name: "serve-under-an-old-epoch",
        description: "requests do not name the ring epoch that they were routed by, so any epoch serves them",
        class: BugClass::EpochIgnored,
        plant: InjectionPoint::Hook(&["node/src/fleet/ring/partition_router.rs"]),
        exposed_by: "A call just after a move, through a node that has not learned of the move yet.",
        profiles: &[Profile::Ring],
    },
    Mutant {
        name: "log-time-stops-in-an-idle-group",
        description: "log time is the time of the last entry, so it stops when no entries are written",
        class: BugClass::TimeStopped,
        plant: InjectionPoint::Hook(&["raft/src/consensus/state.rs"]),
        exposed_by: "A key with a time to live in a group without requests: it still exists after it should \
                     have expired.",
        profiles: &[Profile::Ring, Profile::Storm],
    },
    Mutant {
        name: "deny-what-was-done",
        description: "a change that was committed, but that this node cannot show yet, is reported as \
                      refused for lack of a quorum",
        class: BugClass::DeniedThoughDone,
        plant: InjectionPoint::Hook(&["node/src/service/mod.rs"]),
        exposed_by: "A follower that lacks an entry for a long time, because a message was lost, gets a \
                     request for a change: other clients read the value of a write that was refused.",
        profiles: &[Profile::Network, Profile::Swarm],
    },
    Mutant {
        name: "start-without-asking",
        description: "a container is started as soon as it is created, without checking the lease",
        class: BugClass::TakenBackInVain,
        plant: InjectionPoint::Hook(&["node/src/containers/operations/containers.rs"]),
        exposed_by: "A node that is cut off while it pulls an image: it starts a container that may already \
                     run elsewhere, or that was cancelled.",
        profiles: &[Profile::Runs],
    },
    Mutant {
        name: "move-before-the-lease-ended",
        description: "a sub-operation that is running on an unreachable node is reassigned at once",
        class: BugClass::LeaseOutlived,
        plant: InjectionPoint::Hook(&["node/model/src/operations/record.rs"]),
        exposed_by: "A node that is cut off, paused or killed between the start of a container and its \
                     record: another node starts the container while the first lease is still valid.",
        profiles: &[Profile::Runs],
    },
    Mutant {
        name: "remove-what-counts",
        description: "the container reconciler occasionally removes a container that should run",
        class: BugClass::WantedRemoved,
        plant: InjectionPoint::Hook(&["node/src/containers/engines/container_reconciler.rs"]),
        exposed_by: "Any kept run: it never settles.",
        profiles: &[Profile::Containers, Profile::Swarm],
    },
    Mutant {
        name: "move-without-the-volume",
        description: "a copy of a run is replaced on another node although its named volume stays behind",
        class: BugClass::DataLeftBehind,
        plant: InjectionPoint::Hook(&["node/model/src/operations/volumes.rs"]),
        exposed_by: "A host that is drained, or cut off or dead for more than 2 s, and has a copy with a \
                     volume: the copy starts elsewhere with an empty volume.",
        profiles: &[Profile::Runs],
    },
    Mutant {
        name: "restart-all-at-once",
        description: "every copy whose health check fails is restarted at once, even if others are \
                      restarting",
        class: BugClass::MovedTooMuch,
        plant: InjectionPoint::Hook(&["node/model/src/operations/upkeep.rs"]),
        exposed_by: "A dependency of all copies of a run fails for a moment: all copies restart at once, and \
                     the service is down.",
        profiles: &[Profile::Runs],
    },
    Mutant {
        name: "skip-what-cannot-be-decoded",
        description: "new formats are used at once, and a replica that cannot decode an entry skips it",
        class: BugClass::SilentCorruption,
        plant: InjectionPoint::Hook(&[
            "raft/src/consensus/state.rs",
            "node/src/fleet/membership/reconcile.rs",
        ]),
        exposed_by: "A host is upgraded: from then on its replicas differ from those of the other hosts.",
        profiles: &[Profile::Upgrade],
    },
    Mutant {
        name: "cancel-is-forgotten",
        description: "a cancelled sub-operation is leased to the next node that claims it",
        class: BugClass::TakenBackInVain,
        plant: InjectionPoint::Hook(&["node/model/src/operations/table.rs"]),
        exposed_by: "An operation that is cancelled while its node is working on it: the node learns that \
                     its lease is lost, claims the sub-operation again and starts over.",
        profiles: &[Profile::Containers, Profile::Swarm],
    },
    Mutant {
        name: "admit-without-a-fresh-read",
        description: "a node decides about changes with its own copy of the users, which may be outdated",
        class: BugClass::RevokedAccess,
        plant: InjectionPoint::Hook(&["node/src/service/access/caller.rs"]),
        exposed_by: "A login that is revoked while another node is cut off or behind, and is then used \
                     there.",
        profiles: &[Profile::Access],
    },
    Mutant {
        name: "accept-without-event",
        description: "one operation in four is accepted without its event in the audit log",
        class: BugClass::NotAudited,
        plant: InjectionPoint::Hook(&["node/model/src/partition/audited.rs"]),
        exposed_by: "No fault is needed: the audit log lacks some operations that the fleet lists.",
        profiles: &[Profile::Containers, Profile::Swarm],
    },
    Mutant {
        name: "forget-repeated-refusals",
        description: "a node records the first of several equal refusals, but not how many followed",
        class: BugClass::NotAudited,
        plant: InjectionPoint::Hook(&["node/src/fleet/audit/reporter.rs"]),
        exposed_by: "A user who repeats a request that is refused.",
        profiles: &[Profile::Access],
    },
    Mutant {
        name: "count-in-fixed-windows",
        description: "the count of a session's operations begins again at every full window",
        class: BugClass::WrongLimit,
        plant: InjectionPoint::Hook(&["node/model/src/policy/window.rs"]),
        exposed_by: "Many operations just before and just after the beginning of a window: up to twice the \
                     limit.",
        profiles: &[Profile::Access],
    },
    Mutant {
        name: "wait-for-an-empty-window",
        description: "a session that has reached its limit is refused until none of its operations counts",
        class: BugClass::WrongLimit,
        plant: InjectionPoint::Hook(&["node/model/src/policy/window.rs"]),
        exposed_by: "A user who tries again when only the first operations no longer count.",
        profiles: &[Profile::Access],
    },
    Mutant {
        name: "refresh-the-policy-late",
        description: "a node looks for a new policy only now and then",
        class: BugClass::OutdatedPolicy,
        plant: InjectionPoint::Hook(&["node/src/core/policy.rs"]),
        exposed_by: "A request just after the policy has changed.",
        profiles: &[Profile::Access],
    },
    Mutant {
        name: "last-digest-wins",
        description: "each node that pulls a pinned image replaces the digest that others already use",
        class: BugClass::OutdatedPolicy,
        plant: InjectionPoint::Hook(&["node/model/src/operations/pins.rs"]),
        exposed_by: "Somebody pushes a new image under the tag while several nodes pull it.",
        profiles: &[Profile::Access],
    },
    Mutant {
        name: "new-mute-replaces-others",
        description: "a problem that is muted lets all other muted problems count again",
        class: BugClass::SilentCorruption,
        plant: InjectionPoint::Hook(&["node/model/src/control/mutes.rs"]),
        exposed_by: "Root mutes several problems.",
        profiles: &[Profile::Access],
    },
    Mutant {
        name: "strong-reads-from-any-replica",
        description: "a `strong` read is answered by a replica that does not ask its leader",
        class: BugClass::StaleRead,
        plant: InjectionPoint::Hook(&["node/src/cache/reads.rs"]),
        exposed_by: "A read on a follower just after a write, or on a host that is cut off.",
        profiles: &[Profile::Cache],
    },
    Mutant {
        name: "forget-own-writes",
        description: "a write does not raise the floor of its session",
        class: BugClass::StaleRead,
        plant: InjectionPoint::Hook(&["node/src/cache/scope.rs"]),
        exposed_by: "A client that reads its own write through a follower.",
        profiles: &[Profile::Cache],
    },
    Mutant {
        name: "merge-without-counters",
        description: "a merge drops the counter changes that were made without a quorum",
        class: BugClass::SilentCorruption,
        plant: InjectionPoint::Hook(&["node/model/src/keys/merge.rs"]),
        exposed_by: "An INCR on a host that is cut off.",
        profiles: &[Profile::Cache],
    },
    Mutant {
        name: "accept-without-a-sync",
        description: "a write without a quorum is acknowledged before it is durable",
        class: BugClass::AcknowledgedTooEarly,
        plant: InjectionPoint::Hook(&["node/src/cache/journal.rs"]),
        exposed_by: "A power loss of a host that is cut off.",
        profiles: &[Profile::Cache],
    },
    Mutant {
        name: "last-merge-wins",
        description: "a write without a quorum replaces all others, whatever its stamp",
        class: BugClass::SilentCorruption,
        plant: InjectionPoint::Hook(&["node/model/src/keys/history.rs"]),
        exposed_by: "Both sides of a partition write a key, the majority last.",
        profiles: &[Profile::Cache],
    },
    Mutant {
        name: "write-past-the-limit",
        description: "a write to a full namespace makes no room",
        class: BugClass::WrongLimit,
        plant: InjectionPoint::Hook(&["node/model/src/keys/eviction.rs"]),
        exposed_by: "Large writes that are faster than the leader's eviction.",
        profiles: &[Profile::Cache],
    },
    Mutant {
        name: "expire-by-the-wall-clock",
        description: "a replica judges expiry by the wall clock of its host",
        class: BugClass::StaleRead,
        plant: InjectionPoint::Hook(&["node/src/cache/reads.rs"]),
        exposed_by: "A read on a host whose clock is ahead.",
        profiles: &[Profile::Cache],
    },
    Mutant {
        name: "skip-second-pass",
        description: "a point lacks what was written between its first pass and the pause",
        class: BugClass::SilentCorruption,
        plant: InjectionPoint::Hook(&["node/src/points/capture.rs"]),
        exposed_by: "A write during a point.",
        profiles: &[Profile::Points],
    },
    Mutant {
        name: "collect-without-asking",
        description: "a holder deletes packs without asking the groups for their points",
        class: BugClass::SilentCorruption,
        plant: InjectionPoint::Hook(&["node/src/points/collector.rs"]),
        exposed_by: "A point that is older than the grace period.",
        profiles: &[Profile::Points],
    },
    Mutant {
        name: "commit-before-holders-have-it",
        description: "a point is listed although a holder lacks the packs that it shares",
        class: BugClass::AcknowledgedTooEarly,
        plant: InjectionPoint::Hook(&["node/src/points/holders.rs"]),
        exposed_by: "A new holder.",
        profiles: &[Profile::Points],
    },
    Mutant {
        name: "move-without-the-last-changes",
        description: "a move starts the application on the copy from before its stop",
        class: BugClass::AcknowledgedTooEarly,
        plant: InjectionPoint::Hook(&["node/src/points/restore.rs"]),
        exposed_by: "Any move.",
        profiles: &[Profile::Points],
    },
    Mutant {
        name: "count-lease-from-grant",
        description: "a node counts its lease from the fleet's answer, not from its own question",
        class: BugClass::LeaseOutlived,
        plant: InjectionPoint::Hook(&["node/src/containers/leases/renewal.rs"]),
        exposed_by: "A slow renewal, just before the node is cut off.",
        profiles: &[Profile::Points],
    },
    Mutant {
        name: "close-before-the-lease-ends",
        description: "the fleet fails a session over while the lease of its host still holds",
        class: BugClass::LeaseOutlived,
        plant: InjectionPoint::Hook(&["node/src/containers/leases/watch.rs"]),
        exposed_by: "A node that is killed, paused or cut off, while its containers run.",
        profiles: &[Profile::Points],
    },
    Mutant {
        name: "trust-an-incomplete-guard",
        description: "a node closes its lease although its guard does not know all containers",
        class: BugClass::LeaseOutlived,
        plant: InjectionPoint::Hook(&["node/src/containers/leases/renewal.rs"]),
        exposed_by: "A guard that loses its note while the engine is away.",
        profiles: &[Profile::Points],
    },
    Mutant {
        name: "ignore-the-maximum",
        description: "a policy adds copies beyond its maximum",
        class: BugClass::WronglyScaled,
        plant: InjectionPoint::Hook(&[
            "node/model/src/scaling/rule.rs",
            "node/model/src/operations/resize.rs",
        ]),
        exposed_by: "A high load, or a report that lies.",
        profiles: &[Profile::Scaling],
    },
    Mutant {
        name: "forget-the-cooldown",
        description: "a step down follows the last change at once",
        class: BugClass::WronglyScaled,
        plant: InjectionPoint::Hook(&["node/model/src/scaling/rule.rs"]),
        exposed_by: "A load that falls to less than half.",
        profiles: &[Profile::Scaling],
    },
    Mutant {
        name: "missing-data-is-no-load",
        description: "a copy that does not report counts as idle",
        class: BugClass::WronglyScaled,
        plant: InjectionPoint::Hook(&["node/model/src/scaling/rule.rs"]),
        exposed_by: "Reports that fall silent.",
        profiles: &[Profile::Scaling],
    },
    Mutant {
        name: "step-twice",
        description: "a decision adds more copies than it says",
        class: BugClass::WronglyScaled,
        plant: InjectionPoint::Hook(&["node/model/src/operations/resize.rs"]),
        exposed_by: "Any step up.",
        profiles: &[Profile::Scaling],
    },
    Mutant {
        name: "keep-released-copies",
        description: "the container of a released copy goes on running",
        class: BugClass::WronglyScaled,
        plant: InjectionPoint::Hook(&["node/model/src/operations/upkeep.rs"]),
        exposed_by: "Any step down.",
        profiles: &[Profile::Scaling],
    },
    Mutant {
        name: "validate-without-a-lock",
        description: "a validation begins while another one runs",
        class: BugClass::WronglyValidated,
        plant: InjectionPoint::Hook(&["node/api/src/validation/lock.rs"]),
        exposed_by: "Two clients.",
        profiles: &[Profile::Validation],
    },
    Mutant {
        name: "lose-an-operation-in-a-crowd",
        description: "a busy group acknowledges an operation, and does not record it",
        class: BugClass::WronglyValidated,
        plant: InjectionPoint::Hook(&["node/model/src/operations/table.rs"]),
        exposed_by: "The stress phase.",
        profiles: &[Profile::Validation],
    },
    Mutant {
        name: "work-twice",
        description: "a node does some work twice within one attempt",
        class: BugClass::WronglyValidated,
        plant: InjectionPoint::Hook(&["node/src/containers/operations/attempt.rs"]),
        exposed_by: "The stress phase.",
        profiles: &[Profile::Validation],
    },
    projects::ADMIT_WITHOUT_A_GATE,
    projects::ROLL_BACK_IN_NAME_ONLY,
    projects::ROUTE_TO_ANY_CONTAINER,
    projects::MOVE_A_PROJECT_WITHOUT_ITS_DATA,
    projects::FORGET_COMPLETED_JOBS,
    projects::FORGET_ANONYMOUS_VOLUMES,
    applications::IGNORE_MAX_LOSS,
    applications::START_BESIDE_THE_OLD_WRITER,
    applications::CALL_A_SILENT_HOST_RUNNING,
    applications::STOP_WITHOUT_A_VERDICT,
    applications::ADVISE_A_POINT_OF_A_DEAD_HOST,
    applications::REPLACE_COMPLETED_JOBS,
    applications::FAIL_OVER_TO_AN_OLD_DEPLOY,
    applications::FORGET_THE_CATALOG,
    applications::KEEP_CONTAINERS_FROM_BEFORE_A_RECOVERY,
    rotation::TRUST_THE_AUTHORITY_ALONE,
    rotation::KEEP_THE_FIRST_DATA_KEY,
    rotation::LEAVE_THE_DOOR_OPEN,
    rotation::RESTART_FOR_A_NEW_KEY,
    Mutant {
        name: "switch-without-a-stop",
        description: "a restore or a move starts the new containers while the old ones run",
        class: BugClass::LeaseOutlived,
        plant: InjectionPoint::Hook(&["node/model/src/sessions/job.rs"]),
        exposed_by: "Any move or failover.",
        profiles: &[Profile::Points],
    },
];
