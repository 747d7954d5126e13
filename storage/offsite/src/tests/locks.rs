//! A locked bucket keeps the data against whoever has the fleet's credentials.

use longshore_core::Runtime;

use super::conformance::all;
use super::*;

/// kopia/kopia#3253 and longhorn/longhorn#9462. `expire` removes the versions without a lock.
pub(super) async fn survives_deleting_and_overwriting(objects: Arc<dyn Objects>, expire: impl Fn()) {
    let target = Target::new(objects.clone(), LOCKED);
    target.claim().await.unwrap();
    for time in [1, 2] {
        upload(&target, "~db", time, [0, time]).await.unwrap();
    }
    put_snapshot(&target, 1, b"state").await.unwrap();
    prune(&target, "~db", 2, &[]).await.unwrap();
    assert_eq!(restorable(&target, "~db").await, [2]);

    let entries = all(&*objects, Listing::default()).await.entries;
    for deletes in [false, true] {
        for entry in &entries {
            // A valid index, so that only the order of versions tells it from the real one.
            let forged = if deletes { encode_index(&[]) } else { "ransom".to_owned() };
            objects.put(&entry.key, forged.into(), PutOptions::default()).await.unwrap();
            if deletes {
                objects.delete(&entry.key).await.unwrap();
            }
        }
        if deletes {
            assert_eq!(kind(target.check_marker().await), Some(ErrorKind::Unmarked));
        } else {
            assert_eq!(newest_snapshot(&target).await.unwrap(), b"state");
        }
        let [writer] = Target::reader(objects.clone()).markers().await.unwrap()[..] else {
            panic!("one writer is expected")
        };
        let options = TargetOptions { fleet: writer.fleet, writer: WriterId::random(), ..OPTIONS };
        let rebuild = Target::new(objects.clone(), options).with_deleted();
        for _ in 0..2 {
            assert_eq!(rebuild.sessions().await.unwrap(), ["~db"]);
            assert_eq!(restorable(&rebuild, "~db").await, [1, 2]);
            assert_eq!(newest_snapshot(&rebuild).await.unwrap(), b"state");
            expire();
        }
    }
}

#[tokio::test]
async fn a_rebuild_finds_all_after_it_was_deleted_and_overwritten() {
    let bucket = MemoryObjects::with_locks();
    survives_deleting_and_overwriting(Arc::new(bucket.clone()), || bucket.expire_versions()).await;
}

#[tokio::test]
async fn a_lock_needs_a_bucket_with_locks() {
    let bucket = MemoryObjects::new();
    assert_eq!(
        (kind(open(&bucket, LOCKED).claim().await), bucket.keys()),
        (Some(ErrorKind::Refused), vec![])
    );
}

/// kopia/kopia#5590. The fake refuses a date that is not later.
#[tokio::test]
async fn locks_are_extended_once_a_week_and_never_shortened() {
    let (bucket, target) = claimed(MemoryObjects::with_locks(), LOCKED).await;
    upload(&target, "db", 1, [0, 1]).await.unwrap();
    put_snapshot(&target, 1, b"state").await.unwrap();
    let extensions = async |options| {
        let (target, before) = (open(&bucket, options), bucket.requests().lock_writes);
        prune(&target, "db", 1, &[]).await.unwrap();
        target.prune_snapshots(&|_| BTreeSet::new()).await.unwrap();
        bucket.requests().lock_writes - before
    };
    let days_left = |key: &str| {
        (bucket.locked_until_ms(key).unwrap() - Runtime::unix_time_ms()).div_ceil(DAY.as_millis() as u64)
    };
    for (age, expected, days) in [(0, 0, 37), (6, 0, 31), (2, 6, 37), (0, 0, 37)] {
        bucket.age(age * DAY);
        assert_eq!(extensions(LOCKED).await, expected);
        assert!(bucket.keys().iter().all(|key| days_left(key) == days));
    }
    assert_eq!(extensions(TargetOptions { lock: Some(DAY), ..OPTIONS }).await, 0);
    bucket.age(8 * DAY);
    upload(&open(&bucket, LOCKED), "db", 2, [0]).await.unwrap();
    assert_eq!([0, 1].map(|it| days_left(&WRITER.session("db").pack(&pack(it).info.digest))), [37, 29]);
}
