//! Divides the state of a group, for a fleet that is restored with more groups.

use longshore_core::ring::ChangeId;

use super::{PartitionRange, PartitionState};

impl PartitionState {
    /// The part of this state that belongs to these partitions, as the first state of a group with
    /// them. `None`: this group does not hold all of them.
    ///
    /// The ring is a new one too, so its epochs and changes count from the beginning. The audit log
    /// begins anew: each group has a chain of its own, and only the nodes of the old fleet have its
    /// events.
    pub fn part(&self, range: PartitionRange) -> Option<Self> {
        Some(Self {
            epoch: 0,
            forbidden: ChangeId(0),
            time: self.time,
            operations: self.operations.part(range),
            keys: self.keys.part(range)?,
            restarted_after: self.restarted_after,
            survivors: self.survivors.iter().filter(|run| range.contains(run.partition)).copied().collect(),
            long_checked: self.long_checked,
            policy_revision: self.policy_revision,
            limits: self.limits.part(range),
            sessions: self.sessions.part(range),
            projects: self.projects.part(range),
            wholes: self.wholes.part(range),
            ..Self::new(range)
        })
    }
}

#[cfg(test)]
mod tests {
    use longshore_core::machine::{ApplyContext, LogTime, StateMachine as _};
    use longshore_core::ring::{GroupCount, partition_of};
    use longshore_core::{Blob, FormatLevel, NodeId};

    use super::*;
    use crate::keys::{Condition, KeyCommand, Lifetime};
    use crate::operations::{OperationCommand, OperationKind, Part, SessionId, Strategy, Submission};
    use crate::partition::{Command, Envelope, PartitionCommand};

    const KEYS: usize = 500;
    const SESSIONS: usize = 100;

    fn range(count: GroupCount, group: u32) -> PartitionRange {
        let partitions = count.partitions_of(longshore_core::GroupId(group)).unwrap();
        PartitionRange::new(partitions).unwrap()
    }

    fn submission(session: &SessionId) -> OperationCommand {
        OperationCommand::Submit(Box::new(Submission {
            session: session.clone(),
            kind: OperationKind::Pull { images: vec!["busybox".parse().unwrap()] },
            strategy: Strategy::Local,
            places: Default::default(),
            parts: vec![Part { node: NodeId(1), work: 0, why: None }],
            left_out: Vec::new(),
            timeout_ms: 60_000,
            submitted_by: NodeId(1).into(),
            unix_ms: 5,
            retry_of: None,
            asked: [0; 32],
            key: Some(*blake3::hash(session.as_str().as_bytes()).as_bytes()),
        }))
    }

    /// The first of 8 groups, with keys, of which some expire, and operations.
    fn filled() -> PartitionState {
        let mut state = PartitionState::new(range(GroupCount::G8, 1));
        let mut at = ApplyContext { index: 0, position: 0, time: LogTime(7), level: FormatLevel::LATEST };
        let mut apply = |partition, command| {
            at.index += 1;
            state.apply(at, Command::Request(Envelope { epoch: 9, partition, command }));
        };
        for number in 0..KEYS {
            let key = format!("key-{number}").into_bytes();
            let lifetime = if number % 3 == 0 { Lifetime::ForMs(1_000) } else { Lifetime::Forever };
            let set = KeyCommand::Set {
                namespace: "ns".into(),
                key: key.clone(),
                value: Blob::from(vec![1; number]),
                lifetime,
                condition: Condition::Always,
            };
            apply(partition_of(&key), PartitionCommand::Key(set));
        }
        for number in 0..SESSIONS {
            let session: SessionId = format!("session-{number}").parse().unwrap();
            apply(session.partition(), PartitionCommand::Operation(submission(&session)));
        }
        state
    }

    #[test]
    fn parts_have_everything_once_and_can_be_saved() {
        let whole = filled();
        let parts: Vec<PartitionState> =
            (1..=4).map(|group| whole.part(range(GroupCount::G32, group)).unwrap()).collect();
        let sum = |count: fn(&PartitionState) -> u64| parts.iter().map(count).sum::<u64>();
        let (stats, expected) = (whole.status().keys, parts.iter().map(|part| part.status().keys));
        assert!(stats.keys > 30 && stats.expiring > 5);
        assert_eq!(expected.clone().map(|keys| keys.bytes).sum::<u64>(), stats.bytes);
        assert_eq!(expected.map(|keys| keys.expiring).sum::<u64>(), stats.expiring);
        assert_eq!(sum(|part| part.status().keys.keys), stats.keys);
        let operations = whole.operations().all().count() as u64;
        assert!(operations > 5 && sum(|part| part.operations().all().count() as u64) == operations);
        for part in &parts {
            // Reading checks all invariants.
            assert_eq!(&PartitionState::restore(&part.snapshot(FormatLevel::LATEST)).unwrap(), part);
            for operation in part.operations().all() {
                assert_eq!(whole.operations().get(operation.id), Some(operation));
            }
        }
        assert_eq!(whole.part(range(GroupCount::G32, 5)), None, "another group holds it");
    }

    #[test]
    fn repeated_request_finds_its_operation_in_the_part() {
        let whole = filled();
        let operation = whole.operations().all().next().unwrap();
        let group = GroupCount::G32.group_of(operation.id.partition).0;
        let part = whole.part(range(GroupCount::G32, group)).unwrap();
        let OperationCommand::Submit(again) = submission(&operation.session) else { unreachable!() };
        assert_eq!(part.operations().repeated(&again), Some(Ok(operation.id)));
    }
}
