//! Tests of one node's contexts: limits, needed contexts, and a folder that cannot be opened.

use std::collections::BTreeSet;

use longshore_storage::MemDisk;
use tokio::time::advance;

use super::super::calls::{BuildCall, BuildReply};
use super::super::serving::{CHUNKS_MAX, SENDING_MAX};
use super::super::upload::WRITE_BYTES;
use super::*;
use crate::wire;

type Store = Arc<Contexts>;

const MIB: usize = 1 << 20;

/// A store for contexts of up to 4 MiB each and 12 MiB in total. `open` holds the needed ones.
fn contexts_of(open: &Arc<Mutex<Result<OpenContexts, String>>>) -> (MemDisk, Store) {
    let disk = MemDisk::new();
    let floor = MinFreeSpace::Bytes(0);
    let contexts = Contexts::open(Arc::new(disk.clone()), 4 << 20, 12 << 20, floor);
    let open = Arc::clone(open);
    contexts.ask_needs_of(move || {
        let needed = open.lock().clone();
        Box::pin(async move { needed })
    });
    (disk, contexts)
}

fn contexts() -> Store {
    contexts_of(&Arc::new(Mutex::new(Ok(OpenContexts::default())))).1
}

async fn send(contexts: &Store, byte: u8, bytes: usize) -> Result<BlobDigest, ContextError> {
    let mut upload = contexts.upload(Some(bytes as u64)).await?.expect("the limit is not reached");
    for chunk in vec![byte; bytes].chunks(10_007) {
        upload.push(chunk).await?;
    }
    Ok(upload.finish(None).await?.expect("any digest is accepted").digest)
}

async fn answer(contexts: &Store, call: BuildCall) -> BuildReply {
    wire::decode_reply(&contexts.answer(call, || ()).await).unwrap()
}

fn digests(contexts: &Store) -> BTreeSet<BlobDigest> {
    contexts.list().iter().map(|info| info.digest).collect()
}

#[tokio::test]
async fn received_context_is_found_and_read_in_chunks() {
    let contexts = contexts();
    let bytes: Vec<u8> = (0..1_500_000_u32).map(|n| (n % 251) as u8).collect();
    let mut upload = contexts.upload(None).await.unwrap().unwrap();
    for chunk in bytes.chunks(10_007) {
        upload.push(chunk).await.unwrap();
    }
    let BlobInfo { digest, bytes: length } = upload.finish(None).await.unwrap().unwrap();
    assert_eq!(length, bytes.len() as u64);
    let has = answer(&contexts, BuildCall::Has { digest: digest.0 }).await;
    assert_eq!(has, BuildReply::Has { bytes: length });
    let mut read = Vec::new();
    while read.len() < bytes.len() {
        let call = BuildCall::Piece { digest: digest.0, offset: read.len() as u64 };
        let BuildReply::Piece(chunk) = answer(&contexts, call).await else { panic!("the context exists") };
        read.extend(chunk);
    }
    assert_eq!(read, bytes);
    assert_eq!(answer(&contexts, BuildCall::Has { digest: [0; 32] }).await, BuildReply::Missing);
}

#[tokio::test(start_paused = true)]
async fn chunk_is_read_only_when_an_earlier_one_is_sent_or_stuck() {
    let contexts = contexts();
    let digest = send(&contexts, 1, MIB).await.unwrap().0;
    let chunk = || contexts.answer(BuildCall::Piece { digest, offset: 0 }, || ());
    let (began, mut unsent) = (Instant::now(), Vec::new());
    for _ in 0..CHUNKS_MAX {
        unsent.push(chunk().await);
    }
    assert!(Runtime::timeout(SENDING_MAX / 2, chunk()).await.is_err());
    assert_eq!(answer(&contexts, BuildCall::Has { digest }).await, BuildReply::Has { bytes: MIB as u64 });
    unsent.pop();
    unsent.push(chunk().await);
    assert!(began.elapsed() < SENDING_MAX);
    assert_eq!(chunk().await, unsent[0]);
    assert!(began.elapsed() >= SENDING_MAX);
}

#[tokio::test]
async fn limits_apply_and_cancelled_uploads_leave_no_files() {
    let contexts = contexts();
    let mut uploads = Vec::new();
    for _ in 0..UPLOADS_MAX {
        uploads.push(contexts.upload(None).await.unwrap().expect("the limit is not reached"));
    }
    assert!(contexts.upload(None).await.unwrap().is_none());
    uploads.pop();
    let mut upload = contexts.upload(None).await.unwrap().expect("an upload has ended");
    let error = loop {
        if let Err(error) = upload.push(&[0; 100_000]).await {
            break error;
        }
    };
    let too_large = |error: &ContextError| match error {
        ContextError::Blob(BlobError::TooLarge { limit, .. }) => *limit == 4 << 20,
        _ => false,
    };
    assert!(too_large(&error), "{error}");
    assert!(upload.push(&[0; WRITE_BYTES]).await.is_err(), "a failed upload cannot continue");
    drop((uploads, upload));
    assert!(contexts.list().is_empty());
    assert!(too_large(&send(&contexts, 1, 4 * MIB + 1).await.unwrap_err()));
}

#[tokio::test(start_paused = true)]
async fn contexts_of_open_builds_are_not_deleted() {
    let open = Arc::new(Mutex::new(Ok(OpenContexts::default())));
    let (_disk, contexts) = contexts_of(&open);
    let first = send(&contexts, 1, 4 * MIB).await.unwrap();
    let second = send(&contexts, 2, 4 * MIB).await.unwrap();
    let full = |sent: Result<BlobDigest, ContextError>| {
        matches!(sent, Err(ContextError::Blob(BlobError::Full { .. })))
    };
    assert!(full(send(&contexts, 3, 4 * MIB).await), "builds of both may be submitted soon");
    advance(SETTLE).await;
    open.lock().as_mut().unwrap().held = BTreeSet::from([first.0, second.0]);
    assert!(full(send(&contexts, 3, 4 * MIB).await), "open builds need both");
    // There is still space for one context that this node has to build.
    for byte in 5..8 {
        let mut fetched = contexts.begin(Some(4 << 20)).await.unwrap();
        fetched.push(&vec![byte; 4 * MIB]).await.unwrap();
        fetched.finish(None).await.unwrap().unwrap();
        assert_eq!(contexts.list().len(), 3);
        advance(REFS_MAX_AGE).await;
    }

    advance(2 * KEEP).await;
    assert_eq!(contexts.sweep().await.unwrap(), 1, "only the fetched copy is deleted");
    assert_eq!(digests(&contexts), BTreeSet::from([first, second]));
    // One build has ended.
    open.lock().as_mut().unwrap().held = BTreeSet::from([second.0]);
    advance(SETTLE).await;
    let third = send(&contexts, 3, 4 * MIB).await.unwrap();
    advance(SETTLE).await;
    let fourth = send(&contexts, 4, 4 * MIB).await.unwrap();
    assert_eq!(digests(&contexts), BTreeSet::from([second, third, fourth]));
    open.lock().as_mut().unwrap().held.clear();
    advance(2 * KEEP).await;
    assert_eq!(contexts.sweep().await.unwrap(), 3);
}

#[tokio::test(start_paused = true)]
async fn contexts_are_kept_while_needs_are_unknown() {
    let open = Arc::new(Mutex::new(Err("group 7 has no quorum".to_owned())));
    let (_disk, contexts) = contexts_of(&open);
    let first = send(&contexts, 1, 4 * MIB).await.unwrap();
    send(&contexts, 2, 4 * MIB).await.unwrap();
    advance(2 * KEEP).await;
    assert!(matches!(contexts.sweep().await, Err(ContextError::Unsure { .. })));
    let unsure = send(&contexts, 3, 4 * MIB).await.unwrap_err();
    assert!(unsure.to_string().contains("group 7 has no quorum"), "{unsure}");
    assert!(digests(&contexts).contains(&first));
    *open.lock() = Ok(OpenContexts::default());
    advance(REFS_MAX_AGE).await;
    assert_eq!(contexts.sweep().await.unwrap(), 2);
    assert!(contexts.list().is_empty());
}

#[tokio::test(start_paused = true)]
async fn upload_of_unknown_size_frees_space() {
    let contexts = contexts();
    for byte in 1..=3 {
        send(&contexts, byte, 4 * MIB).await.unwrap();
        advance(SETTLE).await;
    }
    let mut upload = contexts.upload(None).await.unwrap().unwrap();
    for _ in 0..4 {
        upload.push(&[4; MIB]).await.unwrap();
    }
    upload.finish(None).await.unwrap().unwrap();
    assert_eq!(contexts.list().len(), 3, "one context was deleted");
}

#[tokio::test(start_paused = true)]
async fn failed_folder_is_opened_again() {
    let disk = MemDisk::new();
    // A file has the name of the folder.
    disk.open(DIR, true).unwrap();
    let floor = MinFreeSpace::Usual;
    let contexts: Store = Contexts::open(Arc::new(disk.clone()), 4 << 20, 12 << 20, floor);
    let error = send(&contexts, 1, 10).await.unwrap_err();
    assert!(error.to_string().contains("opening the folder contexts"), "{error}");
    assert!(contexts.find(BlobDigest([1; 32])).await.is_err() && contexts.list().is_empty());
    let answer = answer(&contexts, BuildCall::Has { digest: [1; 32] }).await;
    assert!(matches!(answer, BuildReply::Failed(_)), "{answer:?}");
    disk.remove(DIR).unwrap();
    let digest = send(&contexts, 1, 10).await.unwrap();
    assert_eq!(digests(&contexts), BTreeSet::from([digest]));
}
