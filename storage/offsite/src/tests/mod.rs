//! What the tests share: small points, and a fleet that uploads and prunes them.

mod conformance;
mod locks;
mod parsers;
mod reading;
mod retention;
mod server;
mod target;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use longshore_volumes::{Pack, PackInfo};

use crate::error::Result;
use crate::layout::{decode_index, encode_index};
use crate::*;

const DAY: Duration = Duration::from_secs(24 * 3600);
const WRITER: WriterId = WriterId([1; 8]);
const OPTIONS: TargetOptions =
    TargetOptions { fleet: [7; 16], writer: WRITER, lock: None, bytes_per_s: None };
const LOCKED: TargetOptions = TargetOptions { lock: Some(Duration::from_secs(30 * 24 * 3600)), ..OPTIONS };

fn open(bucket: &MemoryObjects, options: TargetOptions) -> Target {
    Target::new(Arc::new(bucket.clone()), options)
}

async fn claimed(bucket: MemoryObjects, options: TargetOptions) -> (MemoryObjects, Target) {
    let target = open(&bucket, options);
    target.claim().await.unwrap();
    (bucket, target)
}

fn folder(path: &std::path::Path) -> Arc<dyn Objects> {
    connect(&Location { url: path.to_str().unwrap().to_owned(), ..Location::default() }, None).unwrap()
}

fn kind<T>(result: Result<T>) -> Option<ErrorKind> {
    result.err().map(|error| error.kind)
}

fn pack(number: u64) -> Pack {
    Pack::of(format!("pack {number}").into_bytes())
}

fn name(unix_ms: u64) -> PointName {
    PointName { unix_ms, id: format!("p{unix_ms}") }
}

/// Uploads a point as a holder does. Its root lists its packs.
async fn upload(
    target: &Target,
    session: &str,
    time: u64,
    packs: impl IntoIterator<Item = u64>,
) -> Result<()> {
    let (stored, packs) = (target.packs(session).await?, Vec::from_iter(packs.into_iter().map(pack)));
    for pack in
        packs.iter().filter(|pack| stored.get(&pack.info.digest).is_none_or(|it| !it.serves_as(pack.info)))
    {
        target.put_pack(session, pack.info, pack.bytes.clone().into()).await?;
    }
    let packs = Vec::from_iter(packs.iter().map(|pack| pack.info));
    target.put_root(session, &name(time), encode_index(&packs).into(), &packs).await
}

async fn prune(target: &Target, session: &str, newest: u64, keep: &[u64]) -> Result<Pruned> {
    let keep = |_: &[PointName], _| keep.iter().copied().map(name).collect();
    let plan = Pruning {
        newest: &name(newest),
        keep: &keep,
        in_fleet: &BTreeSet::new(),
        packs_of: &decode_index,
        grace: DAY,
    };
    target.prune(session, plan).await
}

/// The times of a session's points. Reads each whole.
async fn restorable(target: &Target, session: &str) -> Vec<u64> {
    let points = target.points(session).await.unwrap();
    for point in &points {
        let root = target.root(point, &|bytes| decode_index(bytes).is_ok()).await.unwrap();
        assert_eq!(root.len(), point.root_bytes as usize);
        let packs: Vec<PackInfo> = decode_index(&root).unwrap();
        for pack in packs {
            target.pack(point.writer, session, pack).await.unwrap();
        }
    }
    points.iter().map(|point| point.name.unix_ms).collect()
}

async fn put_snapshot(target: &Target, time: u64, bytes: &[u8]) -> Result<u64> {
    let pieces = Vec::from_iter(bytes.chunks(1_000_003).map(|piece| Ok(Bytes::copy_from_slice(piece))));
    target.put_snapshot(time, stream::iter(pieces).boxed()).await
}

async fn newest_snapshot(target: &Target) -> Result<Vec<u8>> {
    let newest = target.snapshots().await?.pop().expect("there is a snapshot");
    Ok(target.snapshot(&newest).try_collect::<Vec<_>>().await?.concat())
}
