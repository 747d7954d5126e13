//! Commands on keys, reads and replies, as release 0.1.0 encoded them. The records of the group's
//! state cover keys in snapshots.

use super::*;
use crate::recorded::{Records, each};
use longshore_core::ring::PartitionId;

fn commands() -> Vec<(&'static str, KeyCommand)> {
    let (namespace, key) = (|| "app".to_owned(), || vec![1, 2]);
    let (lifetime, condition) = (Lifetime::ForMs(301), Condition::IfVersion(302));
    let (value, ttl_ms) = (vec![3, 4, 5].into(), Some(303));
    each![
        ("command.set", KeyCommand::Set { namespace: namespace(), key: key(), value, lifetime, condition }),
        ("command.delete", KeyCommand::Delete { namespace: namespace(), key: key(), condition }),
        ("command.expire", KeyCommand::Expire { namespace: namespace(), key: key(), ttl_ms, condition }),
        (
            "command.set-packed",
            KeyCommand::SetPacked {
                namespace: namespace(),
                key: key(),
                value: vec![6].into(),
                lifetime,
                condition
            }
        ),
        ("command.add", KeyCommand::Add { namespace: namespace(), key: key(), by: -7 }),
        (
            "command.retime",
            KeyCommand::Retime { namespace: namespace(), key: key(), ttl_ms, when: Expiring::Later }
        ),
    ]
}

fn local_changes() -> Vec<(&'static str, LocalChange)> {
    let expires = Some(longshore_core::machine::LogTime(336));
    each![
        ("local.set", LocalChange::Set { value: vec![19].into(), is_packed: true, expires }),
        ("local.delete", LocalChange::Delete),
        ("local.expire", LocalChange::Expire { expires }),
        ("local.add", LocalChange::Add { by: -337 }),
    ]
}

fn errors() -> Vec<(&'static str, KeyError)> {
    let (addressed, owner, partition) = (PartitionId(4), PartitionId(5), PartitionId(6));
    let condition = Condition::IfVersion(304);
    each![
        ("error.namespace-invalid", KeyError::NamespaceInvalid { name: "A".into() }),
        ("error.key-length", KeyError::KeyLength { len: 305 }),
        ("error.value-too-large", KeyError::ValueTooLarge { len: 306 }),
        ("error.ttl-invalid", KeyError::TtlInvalid { ttl_ms: 307 }),
        ("error.condition-failed", KeyError::ConditionFailed { condition, current: Some(308) }),
        ("error.not-found", KeyError::NotFound),
        ("error.full", KeyError::Full { used_bytes: 309, needed_bytes: 310 }),
        ("error.wrong-partition", KeyError::WrongPartition { addressed, owner }),
        ("error.not-here", KeyError::NotHere { partition }),
        ("error.page-limit", KeyError::PageLimit { limit: 311 }),
        ("error.namespace-full", KeyError::NamespaceFull { used_bytes: 334, bytes_max: 335 }),
        ("error.unconfirmed", KeyError::Unconfirmed),
        ("error.not-a-number", KeyError::NotANumber),
        ("error.sum-out-of-range", KeyError::SumOutOfRange),
    ]
}

fn scan() -> Scan {
    Scan {
        namespace: "app".into(),
        partition: Some(PartitionId(7)),
        prefix: vec![8],
        after: Some(vec![9, 10]),
        limit: 312,
        with_values: true,
    }
}

fn page() -> Page {
    let value = Some(vec![11, 12].into());
    let entry = PageEntry { key: vec![13].into(), value, version: 313, ttl_ms: Some(314), is_packed: false };
    Page { entries: vec![entry], next: Some(vec![14, 15].into()) }
}

fn stats() -> KeyStats {
    let partition = PartitionStats { partition: PartitionId(16), keys: 315, bytes: 316, writes: 317 };
    KeyStats { keys: 318, bytes: 319, writes: 320, expiring: 321, partitions: vec![partition] }
}

#[test]
fn key_formats_match_the_records() {
    let mut records = Records::beside(file!());
    records.check_standard(commands());
    records.check_standard(each![
        ("condition.always", Condition::Always),
        ("condition.if-absent", Condition::IfAbsent),
        ("condition.if-present", Condition::IfPresent),
        ("condition.if-version", Condition::IfVersion(322)),
    ]);
    records.check_standard(each![
        ("expiring.never", Expiring::Never),
        ("expiring.at-some-time", Expiring::AtSomeTime),
        ("expiring.earlier", Expiring::Earlier),
        ("expiring.later", Expiring::Later),
        ("expiring.at-a-later-time", Expiring::AtALaterTime),
    ]);
    records.check_standard(each![
        ("lifetime.forever", Lifetime::Forever),
        ("lifetime.keep", Lifetime::Keep),
        ("lifetime.for-ms", Lifetime::ForMs(323)),
    ]);
    records.check_standard(each![
        ("reply.set", KeyReply::Set { version: 324, replaced: Some(325), ttl_ms: Some(326) }),
        ("reply.deleted", KeyReply::Deleted { version: Some(327) }),
        ("reply.expires", KeyReply::Expires { version: 328, ttl_ms: Some(329) }),
        ("reply.added", KeyReply::Added { version: 332, sum: -333 }),
        ("reply.not-retimed", KeyReply::NotRetimed),
    ]);
    records.check_standard(errors());
    records.check_standard(vec![("scan", scan())]);
    let found = StoredValue { value: vec![17, 18].into(), version: 330, ttl_ms: Some(331), is_packed: false };
    let packed = StoredValue { is_packed: true, ..found.clone() };
    records.check_standard(vec![("found", found), ("found.packed", packed)]);
    records.check_standard(local_changes());
    records.check_standard(each![
        ("evicts.nothing", Evicts::Nothing),
        ("evicts.any", Evicts::Any),
        ("evicts.expiring", Evicts::Expiring)
    ]);
    records.check_standard(vec![("page", page())]);
    records.check_standard(vec![("stats", stats())]);
    records.finish();
}
