//! Room for new keys, and which keys stay.

use longshore_core::Blob;
use longshore_core::ring::{PartitionRange, partition_of};

use super::super::limits::NAMESPACE_OVERHEAD_BYTES;
use super::super::{Condition, KeyCommand, KeyReply, Lifetime};
use super::*;

const NS: &str = "ns";
const VALUE_BYTES: usize = 1_000;

fn keys() -> Keys {
    Keys::new(PartitionRange::new(0..=31).unwrap())
}

/// Names of keys in partitions 0 to 31.
fn names(count: usize) -> Vec<String> {
    (0..).map(|n| format!("k{n}")).filter(|name| partition_of(name.as_bytes()).0 < 32).take(count).collect()
}

fn put(keys: &mut Keys, key: &str, lifetime: Lifetime, share: Option<Share>) -> Result<KeyReply, KeyError> {
    let (value, condition) = (Blob::from(vec![7; VALUE_BYTES]), Condition::Always);
    let key = key.as_bytes().to_vec();
    let partition = partition_of(&key);
    let set = KeyCommand::Set { namespace: NS.into(), key, value, lifetime, condition };
    keys.apply_within(LogTime(0), partition, set, share)
}

fn has(keys: &Keys, key: &str) -> bool {
    keys.find(LogTime(0), NS, key.as_bytes()).unwrap().is_some()
}

#[test]
fn full_namespace_refuses_writes_or_removes_its_oldest_keys() {
    let (mut strict, names) = (keys(), names(1_000));
    let share = Share { bytes_max: 200_000, evicts: Evicts::Nothing, ttl_ms: None };
    let fitting =
        names.iter().take_while(|name| put(&mut strict, name, Lifetime::Forever, Some(share)).is_ok());
    let fitting = fitting.count();
    assert!((100..200).contains(&fitting), "{fitting}");
    let used_bytes = strict.namespace_bytes(NS);
    let full = Err(KeyError::NamespaceFull { used_bytes, bytes_max: 200_000 });
    assert_eq!(put(&mut strict, "more", Lifetime::Forever, Some(share)).map(drop), full);
    put(&mut strict, &names[0], Lifetime::Forever, Some(share)).expect("a value of the same size fits");

    let mut evicting = keys();
    let share = Some(Share { bytes_max: 200_000, evicts: Evicts::Any, ttl_ms: None });
    for name in &names {
        put(&mut evicting, name, Lifetime::Forever, share).unwrap();
        assert!(has(&evicting, name) && evicting.namespace_bytes(NS) <= 200_000);
    }
    let kept = names.iter().filter(|name| has(&evicting, name)).count();
    assert!(kept > 100, "{kept} keys are left");
    assert!(names[950..].iter().all(|name| has(&evicting, name)), "the newest keys stay");
    assert!(names[..500].iter().all(|name| !has(&evicting, name)));
    let (all, of_names) = (evicting.stats(), 32 * (NAMESPACE_OVERHEAD_BYTES + NS.len() as u64));
    let bytes = evicting.namespace_bytes(NS) + of_names;
    assert_eq!((all.keys, all.bytes), (kept as u64, bytes), "the counts are right");
}

#[test]
fn value_larger_than_the_share_is_refused() {
    let mut keys = keys();
    let share = Some(Share { bytes_max: 1_500, evicts: Evicts::Any, ttl_ms: None });
    let refused = put(&mut keys, &names(1)[0], Lifetime::Forever, share);
    assert!(matches!(refused, Err(KeyError::NamespaceFull { .. })), "{refused:?}");
    assert_eq!(keys.stats().keys, 0);
}

#[test]
fn keys_that_are_read_stay() {
    let (mut keys, names) = (keys(), names(1_000));
    for name in &names {
        put(&mut keys, name, Lifetime::Forever, None).unwrap();
    }
    let hot: Vec<&String> = names.iter().step_by(10).collect();
    for choice in [Choice::Recency, Choice::Frequency] {
        let mut removed = 0;
        while removed < 300 {
            for name in &hot {
                keys.get(LogTime(0), NS, name.as_bytes()).unwrap().expect("a hot key stays");
            }
            let victims = keys.victims(LogTime(0), NS, choice, 20_000);
            assert!(!victims.is_empty());
            for (version, key) in victims {
                let (namespace, condition) = (NS.into(), Condition::IfVersion(version));
                let partition = partition_of(&key);
                let delete = KeyCommand::Delete { namespace, key: key.to_vec(), condition };
                keys.apply(LogTime(0), partition, delete).unwrap();
                removed += 1;
            }
        }
    }
}

#[test]
fn keys_that_expire_first_go_first() {
    let (mut keys, names) = (keys(), names(200));
    for (n, name) in names.iter().enumerate() {
        let lifetime = if n % 2 == 0 { Lifetime::ForMs(1_000 + n as u64) } else { Lifetime::Forever };
        put(&mut keys, name, lifetime, None).unwrap();
    }
    let victims = keys.victims(LogTime(0), NS, Choice::Expiry, 2_000);
    assert!(!victims.is_empty());
    for (_, key) in victims {
        assert!(keys.find(LogTime(0), NS, &key).unwrap().unwrap().expires.is_some());
    }
}

#[test]
fn expired_keys_make_room_before_live_ones() {
    let (mut keys, names) = (keys(), names(300));
    let share = Some(Share { bytes_max: 200_000, evicts: Evicts::Any, ttl_ms: Some(5) });
    // Half of the room is for keys that expire by default.
    for (n, name) in names.iter().take(150).enumerate() {
        let lifetime = if n % 2 == 0 { Lifetime::Forever } else { Lifetime::ForMs(1_000) };
        put(&mut keys, name, lifetime, share).unwrap();
    }
    let live: Vec<&String> = names.iter().take(150).skip(1).step_by(2).collect();
    for name in &names[150..200] {
        let (value, key) = (Blob::from(vec![7; VALUE_BYTES]), name.as_bytes().to_vec());
        let partition = partition_of(&key);
        let (lifetime, condition) = (Lifetime::Keep, Condition::Always);
        let set = KeyCommand::Set { namespace: NS.into(), key, value, lifetime, condition };
        let reply = keys.apply_within(LogTime(10), partition, set, share).unwrap();
        assert!(matches!(reply, KeyReply::Set { ttl_ms: Some(5), .. }), "the default life: {reply:?}");
    }
    assert!(live.iter().all(|name| has(&keys, name)), "live keys stay");
}

#[test]
fn largest_value_can_be_replaced_in_a_full_namespace() {
    let (mut keys, names) = (keys(), names(400));
    let share = Share { bytes_max: 400_000, evicts: Evicts::Any, ttl_ms: None };
    let set = |keys: &mut Keys, name: &str, len: usize| {
        let (value, key) = (Blob::from(vec![7; len]), name.as_bytes().to_vec());
        let (partition, condition) = (partition_of(&key), Condition::Always);
        let set =
            KeyCommand::Set { namespace: NS.into(), key, value, lifetime: Lifetime::Forever, condition };
        keys.apply_within(LogTime(0), partition, set, Some(share))
    };
    set(&mut keys, &names[0], 150_000).unwrap();
    names[1..].iter().for_each(|name| assert!(set(&mut keys, name, 1_000).is_ok()));
    set(&mut keys, &names[0], 150_000).unwrap();
    set(&mut keys, &names[0], 300_000).expect("other keys make room");
    assert!(keys.namespace_bytes(NS) <= 400_000);
}

#[test]
fn keys_without_an_expiry_stay_if_only_expiring_ones_make_room() {
    let (mut keys, names) = (keys(), names(1_000));
    let share = Some(Share { bytes_max: 200_000, evicts: Evicts::Expiring, ttl_ms: None });
    for (n, name) in names.iter().take(500).enumerate() {
        let lifetime = if n < 100 { Lifetime::Forever } else { Lifetime::ForMs(1_000 + n as u64) };
        put(&mut keys, name, lifetime, share).unwrap();
    }
    assert!(names[..100].iter().all(|name| has(&keys, name)) && !has(&keys, &names[100]));
    assert!(keys.take_evicted(NS) > 300 && keys.take_evicted(NS) == 0);
    let refused = names[500..].iter().find_map(|name| put(&mut keys, name, Lifetime::Forever, share).err());
    assert!(matches!(refused, Some(KeyError::NamespaceFull { .. })), "{refused:?}");
    assert_eq!(keys.victims(LogTime(0), NS, Choice::Expiry, 2_000), []);
}
