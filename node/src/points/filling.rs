//! Writes the tree of a point into a volume, and reads it back.

use std::sync::Arc;

use futures_util::{StreamExt, TryStreamExt, stream};
use longshore_volumes::{Filler, Piece, Tree, VolumeFiles};

use super::failure::{Failure, blocking};
use super::progress::Progress;
use super::source::Source;

/// Batches that are fetched, decrypted and written at the same time.
const BATCHES_AT_ONCE: usize = 3;

fn bytes_of(pieces: &[Piece]) -> u64 {
    pieces.iter().map(|piece| u64::from(piece.extent.chunk.len)).sum()
}

/// `former`: a volume on this node that may have many of the chunks.
pub(super) async fn fill_volume(
    (source, progress): (&Source, &Progress),
    name: &str,
    (files, former): (Arc<dyn VolumeFiles>, Option<Arc<dyn VolumeFiles>>),
    (present, tree): (Tree, Tree),
) -> Result<(), Failure> {
    progress.begin(format!("creating the files of {name}"), 0);
    let keys = source.keys.clone();
    let filler = Arc::new(blocking(move || Filler::new(keys, files, &present, tree)).await?);
    let batches = filler.batches();
    let total_bytes = batches.iter().map(|batch| bytes_of(batch)).sum();
    progress.begin(format!("writing {name}"), total_bytes);
    let write = |mut batch: Vec<Piece>| {
        let (filler, former, bytes) = (Arc::clone(&filler), former.clone(), bytes_of(&batch));
        async move {
            if let Some(former) = former {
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
