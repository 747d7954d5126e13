//! Writes the tree of a point into a volume, and reads it back.

use std::sync::Arc;

use futures_util::{StreamExt, TryStreamExt, stream};
use longshore_volumes::{Filler, Piece, Tree, VolumeFiles};

use super::failure::{Failure, blocking};
use super::progress::Progress;
use super::source::Source;

/// Batches that are fetched, decrypted and written at the same time.
const BATCHES_AT_ONCE: usize = 3;

/// A volume, and the files that it is to get.
pub(super) struct VolumeFill<'a> {
    /// The volume's name in reports of progress.
    pub(super) name: &'a str,
    pub(super) files: Arc<dyn VolumeFiles>,
    /// Another volume on this node that may have many of the chunks.
    pub(super) former: Option<Arc<dyn VolumeFiles>>,
    /// What the volume has so far. Only the differences are written.
    pub(super) present: Tree,
    pub(super) wanted: Tree,
}

fn bytes_of(pieces: &[Piece]) -> u64 {
    pieces.iter().map(|piece| u64::from(piece.extent.chunk.len)).sum()
}

/// Fills a volume with chunks from `source`, syncs it, and checks what has reached the disk.
pub(super) async fn fill_volume(
    source: &Source,
    progress: &Progress,
    fill: VolumeFill<'_>,
) -> Result<(), Failure> {
    let VolumeFill { name, files, former, present, wanted } = fill;
    progress.begin(format!("creating the files of {name}"), 0);
    let keys = source.keys.clone();
    // `present` is what the volume has so far. Only its differences from `wanted` are written.
    let filler = Arc::new(blocking(move || Filler::new(keys, files, &present, wanted)).await?);
    let batches = filler.batches();
    let total_bytes = batches.iter().map(|batch| bytes_of(batch)).sum();

    progress.begin(format!("writing {name}"), total_bytes);
    let write = |mut batch: Vec<Piece>| {
        let filler = Arc::clone(&filler);
        let former = former.clone();
        let bytes = bytes_of(&batch);
        async move {
            if let Some(former) = former {
                // `former` is another local volume with similar data. Copy what it has, so that
                // only the pieces that it lacks stay in the batch and are read from `source`.
                let filler = Arc::clone(&filler);
                batch = blocking(move || filler.copy_from(&*former, &batch)).await?;
            }
            let contents = source.read(batch.iter().map(|piece| piece.extent.chunk).collect()).await?;
            blocking(move || filler.write(&batch, &contents)).await?;
            progress.add(bytes);
            Ok::<(), Failure>(())
        }
    };
    stream::iter(batches.clone()).map(write).buffer_unordered(BATCHES_AT_ONCE).try_collect::<()>().await?;

    progress.begin(format!("syncing {name}"), 0);
    let finishing = Arc::clone(&filler);
    blocking(move || finishing.finish()).await?;

    progress.begin(format!("reading {name} back from the disk"), total_bytes);
    let verify = |batch: Vec<Piece>| {
        let filler = Arc::clone(&filler);
        progress.add(bytes_of(&batch));
        blocking(move || filler.verify(&batch))
    };
    stream::iter(batches).map(verify).buffer_unordered(BATCHES_AT_ONCE).try_collect().await
}
