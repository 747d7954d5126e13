//! Markers, uploads, snapshots, faults, and the saved target.

use longshore_core::Runtime;

use super::*;
use crate::layout::with_check;

#[tokio::test]
async fn a_target_belongs_to_one_fleet() {
    let (bucket, target) = claimed(MemoryObjects::new(), OPTIONS).await;
    let marker = bucket.bytes(&WRITER.marker());
    bucket.set_faults(Faults { clock_ahead_ms: 5000, ..Faults::default() });
    target.claim().await.unwrap();
    assert_eq!((bucket.keys(), bucket.bytes(&WRITER.marker())), (vec![WRITER.marker()], marker));
    let stranger = open(&bucket, TargetOptions { fleet: [8; 16], writer: WriterId([2; 8]), ..OPTIONS });
    assert_eq!(kind(stranger.claim().await), Some(ErrorKind::OtherFleet));
    assert_eq!(kind(stranger.check_marker().await), Some(ErrorKind::Unmarked));

    bucket.damage(&WRITER.marker());
    assert_eq!(
        (kind(target.check_marker().await), kind(stranger.claim().await)),
        (Some(ErrorKind::Damaged), Some(ErrorKind::Damaged))
    );
    target.claim().await.unwrap();
    target.check_marker().await.unwrap();
    bucket
        .put(&WRITER.marker(), with_check("longshore target 2\n".into()).into(), PutOptions::default())
        .await
        .unwrap();
    assert_eq!(
        (kind(target.check_marker().await), kind(target.claim().await)),
        (Some(ErrorKind::Newer), Some(ErrorKind::Newer))
    );
}

#[tokio::test]
async fn a_restored_fleet_reads_the_old_writer_and_can_remove_it() {
    let (bucket, old) = claimed(MemoryObjects::new(), OPTIONS).await;
    upload(&old, "db", 1, [1, 2]).await.unwrap();
    put_snapshot(&old, 1, b"old").await.unwrap();
    let writer = WriterId([0; 8]);
    let new = open(&bucket, TargetOptions { writer, ..OPTIONS });
    upload(&new, "db", 2, [2]).await.unwrap();
    bucket.age(2 * DAY);
    prune(&new, "db", 2, &[]).await.unwrap();
    assert_eq!(restorable(&new, "db").await, [1, 2]);
    assert_eq!(kind(new.remove_writer(writer).await), Some(ErrorKind::Invalid));
    assert!(new.remove_writer(WRITER).await.unwrap() > 0);
    assert!(bucket.keys().iter().all(|key| key.starts_with(&writer.to_string())));
    assert_eq!(restorable(&new, "db").await, [2]);
}

#[tokio::test]
async fn read_only_and_revoked_credentials_fail_at_once() {
    let bucket = MemoryObjects::new();
    for faults in
        [Faults { read_only: true, ..Faults::default() }, Faults { revoked: true, ..Faults::default() }]
    {
        bucket.set_faults(faults);
        let error = open(&bucket, OPTIONS).claim().await.unwrap_err();
        assert_eq!((error.kind, error.may_pass), (ErrorKind::Refused, false));
    }
}

#[tokio::test(start_paused = true)]
async fn a_dead_or_stalled_server_gives_an_error_within_90_s() {
    let (bucket, target) = claimed(MemoryObjects::new(), OPTIONS).await;
    for stalls_after in [0, 14, 1000] {
        bucket.set_faults(Faults { down: stalls_after > 0, stall: true, ..Faults::default() });
        let change = async {
            Runtime::sleep(Duration::from_secs(stalls_after)).await;
            bucket.set_faults(Faults { stall: true, ..Faults::default() });
        };
        let (result, ()) =
            tokio::join!(Runtime::timeout(Duration::from_secs(90), upload(&target, "db", 1, [1])), change);
        assert!(result.unwrap().unwrap_err().may_pass);
    }
}

#[tokio::test(start_paused = true)]
async fn passing_errors_are_retried() {
    let (bucket, target) = claimed(MemoryObjects::with_locks(), LOCKED).await;
    bucket.set_faults(Faults { fail_percent: 5, ..Faults::default() });
    upload(&target, "db", 1, 0..100).await.unwrap();
    assert_eq!(restorable(&target, "db").await, [1]);
}

#[tokio::test(start_paused = true)]
async fn uploads_keep_the_rate_limit() {
    let (_, target) =
        claimed(MemoryObjects::new(), TargetOptions { bytes_per_s: Some(1000), ..OPTIONS }).await;
    let (began, pack) = (Runtime::now(), Pack::of(vec![0; 100_000]));
    let put = |session| target.put_pack(session, pack.info, pack.bytes.clone().into());
    tokio::try_join!(put("a"), put("b")).unwrap();
    assert!((199..=201).contains(&began.elapsed().as_secs()));
}

#[tokio::test]
async fn a_root_needs_its_packs_and_packs_are_checked() {
    let ((bucket, target), Pack { info, bytes }) = (claimed(MemoryObjects::new(), OPTIONS).await, pack(1));
    let (key, name) = (WRITER.session("db").pack(&info.digest), name(1));
    let put_root = async || target.put_root("db", &name, "root".into(), &[info]).await;
    assert_eq!(kind(target.put_pack("db", info, "pack 2".into()).await), Some(ErrorKind::Damaged));
    assert_eq!(kind(put_root().await), Some(ErrorKind::Missing));
    bucket.put(&key, "short".into(), PutOptions::default()).await.unwrap();
    assert_eq!(kind(put_root().await), Some(ErrorKind::Missing));
    target.put_pack("db", info, bytes.into()).await.unwrap();
    put_root().await.unwrap();
    assert_eq!(target.range(WRITER, "db", info, 1, 3).await.unwrap(), "ack");
    bucket.damage(&key);
    assert_eq!(kind(target.pack(WRITER, "db", info).await), Some(ErrorKind::Damaged));
}

#[tokio::test]
async fn a_snapshot_counts_only_when_it_is_whole() {
    let (bucket, target) = claimed(MemoryObjects::new(), OPTIONS).await;
    let bytes = b"seventeen bytes..".repeat(1 << 20);
    assert_eq!(put_snapshot(&target, 1, &bytes).await, Ok(17 << 20));
    assert_eq!(kind(put_snapshot(&target, 1, b"again").await), Some(ErrorKind::Invalid));
    let broken = [Ok(bytes.clone().into()), Err(ErrorKind::Unavailable.because("no leader"))];
    target.put_snapshot(2, stream::iter(broken).boxed()).await.unwrap_err();
    assert!(newest_snapshot(&target).await.unwrap() == bytes);
    for (age, is_left) in [(Duration::ZERO, true), (2 * DAY, false)] {
        bucket.age(age);
        target.prune_snapshots(&|_| BTreeSet::new()).await.unwrap();
        assert_eq!(bucket.bytes(&WRITER.part(2, 0)).is_some(), is_left);
    }
    bucket.damage(&WRITER.part(1, 1));
    assert_eq!(kind(newest_snapshot(&target).await), Some(ErrorKind::Damaged));
}

const SESSIONS: [&str; 5] = ["..", "DB", "a:b.c", "db", "~ada"];

async fn fill(target: &Target) {
    target.claim().await.unwrap();
    for session in SESSIONS {
        upload(target, session, 1_700_000_000_000, [1]).await.unwrap();
    }
    put_snapshot(target, 1_700_000_000_000, b"snapshot").await.unwrap();
}

#[tokio::test]
async fn the_saved_target_opens_and_equals_a_new_one() {
    let (top, saved) = (tempfile::tempdir().unwrap(), concat!(env!("CARGO_MANIFEST_DIR"), "/tests/saved/1"));
    let (new, saved) = (folder(top.path()), folder(saved.as_ref()));
    fill(&Target::new(new.clone(), OPTIONS)).await;
    for objects in [&new, &saved] {
        let [writer] = Target::reader(objects.clone()).markers().await.unwrap()[..] else {
            panic!("one writer is expected")
        };
        assert_eq!((writer.id, writer.fleet), (WRITER, OPTIONS.fleet));
        let target = Target::new(objects.clone(), OPTIONS);
        assert_eq!(target.sessions().await.unwrap(), SESSIONS);
        for session in SESSIONS {
            assert_eq!(restorable(&target, session).await, [1_700_000_000_000]);
        }
        assert_eq!(newest_snapshot(&target).await.unwrap(), b"snapshot");
    }
    for entry in
        saved.list(Listing::default()).await.unwrap().entries.iter().filter(|it| it.key != WRITER.marker())
    {
        assert_eq!(new.get(&entry.key, None, None).await, saved.get(&entry.key, None, None).await);
    }
}

/// The compiler checks this: a node runs all calls in tasks.
#[test]
fn calls_can_run_in_a_task() {
    fn is_task(_: impl Future + Send + 'static) {}
    let target = open(&MemoryObjects::new(), OPTIONS);
    is_task(async move {
        target.markers().await?;
        target.claim().await?;
        target.check_marker().await?;
        target.sessions().await?;
        upload(&target, "db", 1, [1]).await?;
        prune(&target, "db", 1, &[]).await?;
        restorable(&target, "db").await;
        target.range(WRITER, "db", pack(1).info, 0, 1).await?;
        put_snapshot(&target, 1, b"").await?;
        newest_snapshot(&target).await?;
        target.prune_snapshots(&|_| BTreeSet::new()).await?;
        target.remove_writer(WRITER).await
    });
}
