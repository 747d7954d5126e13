//! The rules of commands on keys, one by one. `partition::model_tests` tests them together.

use longshore_core::Blob;
use longshore_core::decoding::decode_within;
use longshore_core::machine::COMMAND_BYTES_MAX;
use longshore_core::machine::LogTime;
use longshore_core::ring::{PartitionId, PartitionRange, partition_of};

use super::limits::*;
use super::*;

const NS: &str = "ns";

fn keys() -> Keys {
    Keys::new(PartitionRange::new(0..=255).unwrap())
}

fn apply(keys: &mut Keys, now: u64, command: KeyCommand) -> Result<KeyReply, KeyError> {
    let partition = partition_of(command.key());
    keys.apply(LogTime(now), partition, command)
}

fn set(key: &str, value: &str, lifetime: Lifetime, condition: Condition) -> KeyCommand {
    let value = value.as_bytes().to_vec().into();
    KeyCommand::Set { namespace: NS.into(), key: key.into(), value, lifetime, condition }
}

fn put(key: &str, lifetime: Lifetime) -> KeyCommand {
    set(key, "value", lifetime, Condition::Always)
}

fn delete(key: &str, condition: Condition) -> KeyCommand {
    KeyCommand::Delete { namespace: NS.into(), key: key.into(), condition }
}

fn expire(key: &str, ttl_ms: Option<u64>, condition: Condition) -> KeyCommand {
    KeyCommand::Expire { namespace: NS.into(), key: key.into(), ttl_ms, condition }
}

fn version(reply: Result<KeyReply, KeyError>) -> u64 {
    match reply {
        Ok(KeyReply::Set { version, .. } | KeyReply::Deleted { version: Some(version) }) => version,
        other => panic!("nothing was written: {other:?}"),
    }
}

#[test]
fn expired_key_counts_as_absent_in_conditions() {
    use Condition::*;
    // The key has version 1 and a lifetime of 10 ms. Columns: time of the command, condition,
    // whether it holds.
    let table = [
        (5, Always, true),
        (5, IfAbsent, false),
        (5, IfPresent, true),
        (5, IfVersion(1), true),
        (5, IfVersion(2), false),
        (5, IfVersion(0), false),
        (10, Always, true),
        (10, IfAbsent, true),
        (10, IfPresent, false),
        (10, IfVersion(1), false),
        (10, IfVersion(0), false),
    ];
    for (now, condition, holds) in table {
        let mut before = keys();
        apply(&mut before, 0, put("k", Lifetime::ForMs(10))).unwrap();
        let current = (now < 10).then_some(1);
        let refused = Err(KeyError::ConditionFailed { condition, current });

        let mut after_set = before.clone();
        let reply = apply(&mut after_set, now, set("k", "new", Lifetime::Forever, condition));
        let done = Ok(KeyReply::Set { version: 2, replaced: current, ttl_ms: None });
        assert_eq!(reply, if holds { done } else { refused.clone() }, "set at {now} {condition:?}");

        let mut after_delete = before.clone();
        let reply = apply(&mut after_delete, now, delete("k", condition));
        let done = Ok(KeyReply::Deleted { version: current.map(|_| 2) });
        assert_eq!(reply, if holds { done } else { refused.clone() }, "delete at {now} {condition:?}");

        let mut after_expire = before.clone();
        let reply = apply(&mut after_expire, now, expire("k", Some(7), condition));
        let done = match current {
            Some(version) => Ok(KeyReply::Expires { version, ttl_ms: Some(7) }),
            None => Err(KeyError::NotFound),
        };
        assert_eq!(reply, if holds { done } else { refused }, "expire at {now} {condition:?}");

        if !holds {
            assert_eq!(
                [&after_set, &after_delete, &after_expire],
                [&before; 3],
                "a refused command changes nothing"
            );
        }
    }
}

#[test]
fn expired_key_is_absent_at_once_and_freed_by_a_sweep() {
    let mut keys = keys();
    apply(&mut keys, 100, put("k", Lifetime::ForMs(10))).unwrap();
    let ttl = |now| keys.get(LogTime(now), NS, b"k").unwrap().map(|found| found.ttl_ms);
    assert_eq!((ttl(100), ttl(109), ttl(110)), (Some(Some(10)), Some(Some(1)), None));
    assert_eq!((keys.next_expiry(), keys.stats().keys), (Some(LogTime(110)), 1));
    assert_eq!(keys.sweep(LogTime(109), 10), 0);
    assert_eq!(keys.sweep(LogTime(110), 10), 1);
    assert_eq!((keys.next_expiry(), keys.stats().keys, keys.stats().bytes), (None, 0, 0));
}

#[test]
fn lifetime_can_be_kept_changed_and_removed() {
    let mut keys = keys();
    let at = |keys: &Keys| keys.next_expiry().map(|at| at.0);
    apply(&mut keys, 0, put("k", Lifetime::ForMs(10))).unwrap();
    let kept = apply(&mut keys, 4, put("k", Lifetime::Keep));
    assert_eq!(kept, Ok(KeyReply::Set { version: 2, replaced: Some(1), ttl_ms: Some(6) }));
    assert_eq!(at(&keys), Some(10));
    apply(&mut keys, 5, expire("k", Some(100), Condition::IfVersion(2))).unwrap();
    assert_eq!(at(&keys), Some(105));
    apply(&mut keys, 6, expire("k", None, Condition::Always)).unwrap();
    assert_eq!(at(&keys), None);
    assert_eq!(keys.get(LogTime(u64::MAX), NS, b"k").unwrap().map(|f| f.version), Some(2));
    apply(&mut keys, 7, expire("k", Some(1), Condition::Always)).unwrap();
    apply(&mut keys, 7, put("k", Lifetime::Forever)).unwrap();
    assert_eq!(at(&keys), None, "a plain write removes the time to live, as in Redis");
    apply(&mut keys, 8, put("k", Lifetime::ForMs(1))).unwrap();
    let revived = apply(&mut keys, 9, put("k", Lifetime::Keep));
    assert_eq!(
        revived,
        Ok(KeyReply::Set { version: 5, replaced: None, ttl_ms: None }),
        "the key had expired"
    );
    apply(&mut keys, u64::MAX - 1, put("k", Lifetime::ForMs(TTL_MAX_MS))).unwrap();
    assert_eq!(at(&keys), Some(u64::MAX), "the expiry saturates at the end of log time");
}

#[test]
fn versions_rise_across_deletion_and_expiry() {
    let mut keys = keys();
    let mut versions = vec![version(apply(&mut keys, 0, put("k", Lifetime::Forever)))];
    versions.push(version(apply(&mut keys, 0, delete("k", Condition::Always))));
    versions.push(version(apply(&mut keys, 0, put("k", Lifetime::ForMs(1)))));
    assert_eq!(keys.sweep(LogTime(1), 1), 1);
    versions.push(version(apply(&mut keys, 1, put("k", Lifetime::ForMs(1)))));
    versions.push(version(apply(&mut keys, 2, put("k", Lifetime::Forever))));
    assert!(versions.is_sorted_by(|a, b| a < b), "{versions:?}");
    assert_eq!(
        apply(&mut keys, 3, delete("none", Condition::Always)),
        Ok(KeyReply::Deleted { version: None })
    );
    assert_eq!(keys.stats().writes, 5, "a command without effect is not counted");
}

#[test]
fn commands_over_a_limit_change_nothing() {
    let mut keys = keys();
    apply(&mut keys, 0, put("k", Lifetime::Forever)).unwrap();
    let before = keys.clone();
    let long = "x".repeat(KEY_BYTES_MAX + 1);
    let large = "x".repeat(VALUE_BYTES_MAX + 1);
    let other = |mut command: KeyCommand| {
        if let KeyCommand::Set { namespace, .. } = &mut command {
            *namespace = "Bad".into();
        }
        command
    };
    let table = [
        (delete(&long, Condition::Always), KeyError::KeyLength { len: 1025 }),
        (
            set("k", &large, Lifetime::Forever, Condition::Always),
            KeyError::ValueTooLarge { len: large.len() as u64 },
        ),
        (put("k", Lifetime::ForMs(0)), KeyError::TtlInvalid { ttl_ms: 0 }),
        (expire("k", Some(u64::MAX), Condition::Always), KeyError::TtlInvalid { ttl_ms: u64::MAX }),
        (other(put("k", Lifetime::Forever)), KeyError::NamespaceInvalid { name: "Bad".into() }),
        (expire("none", Some(1), Condition::Always), KeyError::NotFound),
    ];
    for (command, error) in table {
        assert_eq!(apply(&mut keys, 0, command), Err(error));
        assert_eq!(keys, before);
    }
    let (addressed, owner) = (PartitionId(partition_of(b"k").0 ^ 1), partition_of(b"k"));
    let misrouted = keys.apply(LogTime(0), addressed, put("k", Lifetime::Forever));
    assert_eq!(misrouted, Err(KeyError::WrongPartition { addressed, owner }));
    assert_eq!(keys, before);
}

#[test]
fn largest_command_fits_into_a_log_entry() {
    let command = crate::partition::Command::Request(crate::partition::Envelope {
        epoch: u64::MAX,
        partition: PartitionId(255),
        command: crate::partition::PartitionCommand::Key(KeyCommand::Set {
            namespace: "n".repeat(NAMESPACE_BYTES_MAX),
            key: vec![255; KEY_BYTES_MAX],
            value: vec![255; VALUE_BYTES_MAX].into(),
            lifetime: Lifetime::ForMs(u64::MAX),
            condition: Condition::IfVersion(u64::MAX),
        }),
    });
    let standard = bincode::encode_to_vec(&command, bincode::config::standard()).unwrap();
    assert!((VALUE_BYTES_MAX..=COMMAND_BYTES_MAX).contains(&standard.len()));
    assert!(crate::codec::encode(&command).unwrap().len() <= COMMAND_BYTES_MAX);
}

#[test]
fn full_group_allows_only_deletions_and_smaller_values() {
    let mut keys = keys();
    // All values share one buffer: 256 MiB are counted, but only 1 MiB is allocated.
    let large = Blob::from(vec![7; VALUE_BYTES_MAX]);
    let fill = |keys: &mut Keys, i: u32, value: Blob| {
        let (namespace, key) = (NS.into(), i.to_string().into_bytes());
        let (lifetime, condition) = (Lifetime::Forever, Condition::Always);
        apply(keys, 0, KeyCommand::Set { namespace, key, value, lifetime, condition })
    };
    let first_refused = (0..).find(|i| fill(&mut keys, *i, large.clone()).is_err()).unwrap();
    assert_eq!(first_refused, 256, "values of 1 MiB less 4 KiB");
    let full = keys.clone();
    let refused = fill(&mut keys, first_refused, large.clone());
    let Err(KeyError::Full { used_bytes, needed_bytes }) = refused else { panic!("{refused:?}") };
    assert!(used_bytes <= GROUP_BYTES_MAX && used_bytes + needed_bytes > GROUP_BYTES_MAX);
    assert_eq!(keys, full);

    // Fill the group to the last byte, with a key in the partition of key "0", where the namespace
    // exists already.
    let room = GROUP_BYTES_MAX - used_bytes - KEY_OVERHEAD_BYTES - "{0}".len() as u64;
    let exact = set("{0}", &"x".repeat(room as usize), Lifetime::Forever, Condition::Always);
    apply(&mut keys, 0, exact).unwrap();
    assert_eq!(keys.stats().bytes, GROUP_BYTES_MAX);
    let more = Err(KeyError::Full { used_bytes: GROUP_BYTES_MAX, needed_bytes: EXPIRY_OVERHEAD_BYTES });
    assert_eq!(apply(&mut keys, 0, expire("{0}", Some(1), Condition::Always)), more);
    fill(&mut keys, 0, large.clone()).expect("a value of the same size fits");
    fill(&mut keys, 0, Blob::default()).expect("a smaller one fits");
    apply(&mut keys, 0, delete("{0}", Condition::Always)).unwrap();
    fill(&mut keys, 1000, large).expect("the deletion has freed memory");
    for i in (0..256).chain([1000]) {
        let _ = apply(&mut keys, 0, delete(&i.to_string(), Condition::Always));
    }
    assert_eq!((keys.stats().keys, keys.stats().bytes), (0, 0), "deletions free all counted bytes");
}

#[test]
fn sweep_is_bounded_and_starts_with_the_earliest_expiry() {
    let mut keys = keys();
    let count = u64::from(SWEEP_KEYS_MAX) + 10;
    for i in 0..count {
        apply(&mut keys, 0, put(&i.to_string(), Lifetime::ForMs(count - i))).unwrap();
    }
    assert_eq!(keys.stats().expiring, count);
    assert_eq!(keys.sweep(LogTime(count), 3), 3);
    assert_eq!(keys.next_expiry(), Some(LogTime(4)));
    assert_eq!(keys.sweep(LogTime(5), u32::MAX), 2);
    assert_eq!(keys.sweep(LogTime(count), u32::MAX), SWEEP_KEYS_MAX);
    assert_eq!((keys.sweep(LogTime(count), u32::MAX), keys.stats().bytes), (5, 0));
}

#[test]
fn statistics_are_per_partition() {
    let mut keys = keys();
    for key in ["{a}1", "{a}2", "b"] {
        apply(&mut keys, 0, put(key, Lifetime::Forever)).unwrap();
    }
    apply(&mut keys, 0, put("b", Lifetime::ForMs(5))).unwrap();
    let stats = keys.stats();
    assert_eq!((stats.keys, stats.writes, stats.expiring), (3, 4, 1));
    let of = |key: &[u8]| &stats.partitions[usize::from(partition_of(key).0)];
    assert_eq!((of(b"a").keys, of(b"a").writes), (2, 2));
    assert_eq!((of(b"b").keys, of(b"b").writes), (1, 2));
    assert_eq!(of(b"b").partition, partition_of(b"b"));
    assert_eq!(stats.partitions.iter().map(|p| p.bytes).sum::<u64>(), stats.bytes);
}

#[test]
fn numbers_are_added_as_redis_does_it() {
    let mut keys = keys();
    let add = |key: &str, by| KeyCommand::Add { namespace: NS.into(), key: key.into(), by };
    let sum = |reply: Result<KeyReply, KeyError>| match reply {
        Ok(KeyReply::Added { sum, .. }) => Ok(sum),
        Ok(other) => panic!("{other:?}"),
        Err(error) => Err(error),
    };
    assert_eq!(sum(apply(&mut keys, 0, add("new", -5))), Ok(-5));
    apply(&mut keys, 0, set("k", "10", Lifetime::ForMs(100), Condition::Always)).unwrap();
    assert_eq!(sum(apply(&mut keys, 1, add("k", 5))), Ok(15));
    let found = keys.get(LogTime(1), NS, b"k").unwrap().unwrap();
    assert_eq!((&*found.value.0, found.ttl_ms), (&b"15"[..], Some(99)), "the expiry stays");
    assert_eq!(sum(apply(&mut keys, 100, add("k", 1))), Ok(1), "an expired key counts as 0");
    for not_a_number in ["", " 1", "1 ", "+1", "01", "-0", "1.0", "x", "9223372036854775808"] {
        apply(&mut keys, 0, set("k", not_a_number, Lifetime::Forever, Condition::Always)).unwrap();
        assert_eq!(sum(apply(&mut keys, 0, add("k", 1))), Err(KeyError::NotANumber), "{not_a_number:?}");
    }
    let most = i64::MAX.to_string();
    apply(&mut keys, 0, set("k", &most, Lifetime::Forever, Condition::Always)).unwrap();
    assert_eq!(sum(apply(&mut keys, 0, add("k", 1))), Err(KeyError::SumOutOfRange));
    assert_eq!(sum(apply(&mut keys, 0, add("k", i64::MIN))), Ok(-1));
}

#[test]
fn expiry_is_changed_only_if_the_present_one_is_as_required() {
    use Expiring::*;
    // Columns: present lifetime, new one, requirement, whether it is met. None: the key never
    // expires.
    let table = [
        (None, Some(10), Never, true),
        (Some(5), Some(10), Never, false),
        (None, Some(10), AtSomeTime, false),
        (Some(5), None, AtSomeTime, true),
        (Some(5), Some(10), Earlier, true),
        (Some(10), Some(10), Earlier, false),
        (None, Some(10), Earlier, false),
        (Some(10), Some(5), Later, true),
        (None, Some(5), Later, true),
        (Some(5), Some(10), Later, false),
    ];
    for (present, ttl_ms, when, is_met) in table {
        let mut keys = keys();
        apply(&mut keys, 0, put("k", present.map_or(Lifetime::Forever, Lifetime::ForMs))).unwrap();
        let before = keys.clone();
        let retime = |key: &str| KeyCommand::Retime { namespace: NS.into(), key: key.into(), ttl_ms, when };
        let reply = apply(&mut keys, 0, retime("k"));
        if is_met {
            assert_eq!(reply, Ok(KeyReply::Expires { version: 1, ttl_ms }), "{when:?}");
        } else {
            assert_eq!((reply, &keys), (Ok(KeyReply::NotRetimed), &before), "{when:?}");
        }
        assert_eq!(apply(&mut keys, 0, retime("none")), Err(KeyError::NotFound));
    }
}

/// A command that cannot be decoded would stop every replica of its group.
#[test]
fn largest_batch_of_the_smallest_changes_can_be_decoded() {
    let (namespace, key) = (|| "a".to_owned(), || vec![1]);
    let (value, condition, lifetime) = (Blob::default(), Condition::Always, Lifetime::Forever);
    for smallest in [
        KeyCommand::Delete { namespace: namespace(), key: key(), condition },
        KeyCommand::Add { namespace: namespace(), key: key(), by: 1 },
        KeyCommand::Set { namespace: namespace(), key: key(), value, lifetime, condition },
    ] {
        let batch = crate::partition::KeyBatch { commands: vec![smallest; BATCH_KEYS_MAX], share: None };
        let command = crate::partition::Command::Request(crate::partition::Envelope {
            epoch: 0,
            partition: PartitionId(0),
            command: crate::partition::PartitionCommand::Keys(batch),
        });
        let replies = vec![Ok(KeyReply::NotRetimed); BATCH_KEYS_MAX];
        let reply = crate::partition::Reply::Keys { index: 0, replies };
        // The smallest limit for what came in: 64 KiB for up to 4 KiB.
        let (standard, memory_max) = (bincode::config::standard(), 64 << 10);
        let bytes = bincode::encode_to_vec(&command, standard).unwrap();
        let decoded = decode_within::<crate::partition::Command, _, _>(&bytes, standard, memory_max);
        assert_eq!(decoded.unwrap().0, command);
        let bytes = bincode::encode_to_vec(&reply, standard).unwrap();
        let decoded = decode_within::<crate::partition::Reply, _, _>(&bytes, standard, memory_max);
        assert_eq!(decoded.unwrap().0, reply);
    }
}
