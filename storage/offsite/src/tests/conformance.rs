//! What every implementation of the port does.

use longshore_core::Runtime;

use super::*;

pub(super) async fn all(objects: &dyn Objects, listing: Listing<'_>) -> Page {
    let mut all = objects.list(listing).await.unwrap();
    while let Some(token) = all.next.take() {
        let page = objects.list(Listing { after: Some(&token), ..listing }).await.unwrap();
        all.entries.extend(page.entries);
        all.folders.extend(page.folders);
        all.next = page.next;
    }
    all
}

pub(super) async fn plain(objects: &dyn Objects) {
    let put = |key, text: &'static str| objects.put(key, text.into(), PutOptions::default());
    let keys = async |prefix| {
        Vec::from_iter(
            all(objects, Listing { prefix, ..Listing::default() }).await.entries.into_iter().map(|it| it.key),
        )
    };
    assert_eq!(objects.list(Listing::default()).await.unwrap(), Page::default());
    assert_eq!(kind(objects.get("a/db/x", None, None).await), Some(ErrorKind::Missing));
    for (key, text) in [
        ("a/db/x", "old"),
        ("a/db/x", "0123456789"),
        ("a/db2/x", "2"),
        ("a/=7e/deep/x", "3"),
        ("a/empty", ""),
    ] {
        put(key, text).await.unwrap();
        assert_eq!(objects.get(key, None, None).await.unwrap(), text);
    }
    assert_eq!(objects.get("a/db/x", None, Some(2..10)).await.unwrap(), "23456789");
    assert_eq!(objects.get("a/db/x", None, Some(2..2)).await.unwrap(), "");
    for range in [8..11, 20..21] {
        assert_eq!(kind(objects.get("a/db/x", None, Some(range)).await), Some(ErrorKind::Damaged));
    }
    for key in ["", "/a", "a//b", "../a", "a/.b", "a b"] {
        assert_eq!(kind(put(key, "").await), Some(ErrorKind::Invalid));
        assert_eq!(kind(objects.delete(key).await), Some(ErrorKind::Invalid));
    }
    assert_eq!(keys("a/db/").await, ["a/db/x"]);
    assert_eq!(keys("a/db").await, ["a/db/x", "a/db2/x"]);
    let page = all(objects, Listing { prefix: "a/", shallow: true, ..Listing::default() }).await;
    assert_eq!(page.folders, ["a/=7e/", "a/db/", "a/db2/"]);
    let ([entry], now) = (&page.entries[..], objects.time().await.unwrap()) else { panic!("{page:?}") };
    assert_eq!((&*entry.key, entry.bytes), ("a/empty", 0));
    assert!(now.abs_diff(entry.written_unix_ms).max(now.abs_diff(Runtime::unix_time_ms())) < 60_000);
    assert_eq!(
        all(objects, Listing { prefix: "a/db/x", versions: true, ..Listing::default() }).await.entries[0]
            .bytes,
        10
    );
    for _ in 0..2 {
        objects.delete("a/db/x").await.unwrap();
    }
    assert_eq!(kind(objects.get("a/db/x", None, None).await), Some(ErrorKind::Missing));
    assert_eq!(keys("a/db").await, ["a/db2/x"]);
    let large = Bytes::from(b"0123456789abcdef".repeat(1 << 20));
    objects.put("large", large.clone(), PutOptions::default()).await.unwrap();
    assert!(objects.get("large", None, None).await.unwrap() == large);
}

pub(super) async fn locked(objects: &dyn Objects) {
    let until = objects.time().await.unwrap() / 1000 * 1000 + 3_600_000;
    objects
        .put("v/k", "first".into(), PutOptions { retain_until_ms: Some(until), pace: None })
        .await
        .unwrap();
    assert_eq!(objects.retention("v/k").await, Ok(Some(until)));
    assert_eq!(kind(objects.retain("v/k", until - 1000).await), Some(ErrorKind::Refused));
    objects.retain("v/k", until + 1000).await.unwrap();
    assert_eq!(objects.retention("v/k").await, Ok(Some(until + 1000)));
    objects.put("v/k", "second".into(), PutOptions::default()).await.unwrap();
    assert_eq!(objects.retention("v/k").await, Ok(None));
    objects.delete("v/k").await.unwrap();
    let listing = Listing { prefix: "v/", ..Listing::default() };
    assert_eq!(all(objects, listing).await.entries, []);
    let versions = all(objects, Listing { versions: true, ..listing }).await.entries;
    assert_eq!(versions.len(), 2);
    for (entry, text) in versions.iter().zip(["second", "first"]) {
        assert_eq!(objects.get("v/k", entry.version.as_deref(), None).await.unwrap(), text);
    }
    let folders = all(objects, Listing { shallow: true, versions: true, ..Listing::default() }).await.folders;
    assert!(folders.contains(&"v/".to_owned()), "{folders:?}");
}

#[tokio::test]
async fn memory_conforms() {
    plain(&MemoryObjects::new()).await;
    plain(&MemoryObjects::with_locks()).await;
    locked(&MemoryObjects::with_locks()).await;
}

#[tokio::test]
async fn a_folder_conforms() {
    let top = tempfile::tempdir().unwrap();
    plain(&*folder(top.path())).await;
    assert_eq!(std::fs::read_dir(top.path().join(".partial")).unwrap().count(), 0);
    assert!(!top.path().join("a/db").exists());
}

#[tokio::test]
async fn nothing_is_written_to_a_share_that_is_not_mounted() {
    let top = tempfile::tempdir().unwrap();
    let absent = Target::new(folder(&top.path().join("absent")), OPTIONS);
    assert!(absent.claim().await.unwrap_err().text.contains("does not exist"));
    let target = Target::new(folder(top.path()), OPTIONS);
    assert!(upload(&target, "db", 1, [1]).await.unwrap_err().text.contains("may not be mounted"));
    assert_eq!(kind(target.points("db").await), Some(ErrorKind::Unmarked));
    assert_eq!(std::fs::read_dir(top.path()).unwrap().count(), 0);
    assert!(Target::new(folder(top.path()), LOCKED).claim().await.unwrap_err().text.contains("no locks"));
}
