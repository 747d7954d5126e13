//! What a holder does: it fetches the blobs of its images, keeps them, reads them from time to time,
//! and keeps the record true about its copies.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use longshore_core::{Instant, Runtime};
use longshore_model::layers::{Blob, Content, ImageChange, VariantChange};
use longshore_storage::BlobDigest;

use super::claims::Activity;
use super::transfer::Supply;
use super::{Layers, LayersError, VariantId, no_progress};
use crate::fleet::ring::OpenContexts;

/// Limits the passes while many records change, or many nodes ask for blobs.
const PASS_PAUSE: Duration = Duration::from_millis(50);
/// Average rate of routine checks, so that applications do not notice them.
const CHECK_BYTES_PER_S: f64 = 50e6;

/// A variant on record.
struct Recorded {
    id: VariantId,
    content: Content,
    is_needed: bool,
}

impl Layers {
    fn recorded(&self, is_meant: impl Fn(&Content) -> bool) -> Vec<Recorded> {
        let mut all = Vec::new();
        self.images(|images| {
            for (key, record) in images.all() {
                all.extend(record.contents().filter(|(_, it)| is_meant(it)).map(|(platform, content)| {
                    Recorded {
                        id: (key.clone(), platform.clone()),
                        content: content.clone(),
                        is_needed: record.unneeded_since.is_none(),
                    }
                }));
            }
        });
        all
    }

    fn stored_blobs(&self) -> BTreeSet<Blob> {
        self.store.list().iter().map(|it| Blob { digest: it.digest.0, bytes: it.bytes }).collect()
    }

    async fn blobs_of(&self, content: &Content) -> Result<Vec<Blob>, LayersError> {
        Ok(self.layers_of(content).await?.iter().map(|it| it.blob).chain([content.listing]).collect())
    }

    /// Keeps the store from deleting blobs on the grounds of what it was told before now.
    pub(super) async fn touch(&self, digests: Vec<[u8; 32]>) {
        for digest in digests {
            let _ = self.store.read(BlobDigest(digest)).await;
        }
    }

    /// What the store must keep, and what it deletes only for room. It fetches nothing: the store
    /// asks while it lacks room.
    pub(super) async fn blobs_to_keep(&self) -> Result<OpenContexts, String> {
        let mut keep = OpenContexts::default();
        keep.held.extend(self.staged.lock().values().map(|(layer, _)| layer.blob.digest));
        self.parts.core.group.read_barrier().await.map_err(|error| error.to_string())?;
        for Recorded { id, content, is_needed } in self.recorded(|_| true) {
            let has_copy = content.holders.get(&self.me()).filter(|_| is_needed);
            longshore_core::mutant!("evict-held-layers" => continue);
            let layers = self.layers_here(content.listing).await;
            if layers.is_none() && has_copy == Some(&true) {
                return Err(format!("the listing of {} is missing on this node", id.0));
            }
            let blobs = layers.iter().flat_map(|all| all.iter()).map(|it| it.blob).chain([content.listing]);
            let kind = if has_copy.is_some() { &mut keep.held } else { &mut keep.elsewhere };
            kind.extend(blobs.map(|blob| blob.digest));
        }
        Ok(keep)
    }

    /// Runs until the node stops.
    pub(super) async fn hold(self: Arc<Self>) {
        let (group, mut kept) = (&self.parts.core.group, BTreeSet::new());
        loop {
            let (mut version, revision) = (group.version(), self.images(|all| all.revision()));
            self.tidy();
            kept = self.compare_copies(&kept).await;
            if let Err(error) = self.correct_records().await {
                tracing::debug!(%error, "cannot correct the records of images");
            }
            let changed = async {
                while self.images(|all| all.revision()) == revision {
                    version = group.changed(version).await;
                }
            };
            tokio::select! {
                biased;
                () = changed => {}
                () = self.doubt.notified() => {}
                () = Runtime::sleep(self.pace()) => {}
            }
            Runtime::sleep(PASS_PAUSE).await;
        }
    }

    fn tidy(&self) {
        let now = Instant::now();
        self.export_after.lock().retain(|_, at| now < *at);
        self.copy_after.lock().retain(|_, at| now < *at);
        self.staged.lock().retain(|_, (_, used)| used.elapsed() < self.parts.timings.grace);
        let recorded: BTreeSet<Blob> = self
            .images(|all| all.all().flat_map(|(_, it)| it.contents()).map(|(_, it)| it.listing).collect());
        self.listings.lock().retain(|listing, _| recorded.contains(listing));
    }

    /// Begins to copy what this holder lacks. `kept`, like the result: the listings of the needed
    /// images that it has.
    async fn compare_copies(self: &Arc<Self>, kept: &BTreeSet<Blob>) -> BTreeSet<Blob> {
        let held = self.recorded(|content| content.holders.contains_key(&self.me()));
        let (stored, mut whole) = (self.stored_blobs(), BTreeSet::new());
        for image in held {
            let (listing, is_on_record) = (image.content.listing, image.content.holders[&self.me()]);
            let layers = self.layers_here(listing).await.filter(|_| stored.contains(&listing));
            match layers.filter(|all| is_on_record && all.iter().all(|it| stored.contains(&it.blob))) {
                Some(layers) if image.is_needed => {
                    let is_new = whole.insert(listing) && !kept.contains(&listing);
                    if is_new {
                        self.touch(layers.iter().map(|it| it.blob.digest).chain([listing.digest]).collect())
                            .await;
                    }
                }
                None if is_on_record || image.is_needed => self.copy_later(image),
                _ => {}
            }
        }
        whole
    }

    fn copy_later(self: &Arc<Self>, image: Recorded) {
        let is_due = !self.copy_after.lock().contains_key(&image.id);
        let Some(activity) = self.begin(&image.id).filter(|_| is_due) else { return };
        let this = Arc::clone(self);
        let work = async move {
            let Err(error) = Box::pin(this.copy(&activity, &image)).await else { return };
            tracing::warn!(image = %image.id.0, %error, "cannot copy an image that this node must hold");
            this.copy_after.lock().insert(image.id.clone(), Instant::now() + this.pace());
            let is_known = this.variant(&image.id).failures.iter().any(|(node, _)| *node == this.me());
            // The leader then chooses another holder.
            if matches!(error, LayersError::NoRoom(_)) && !is_known {
                activity.fail(error.to_string()).await;
            }
        };
        Runtime::run_task("copy an image", self.until_stopped(Box::pin(work)));
    }

    async fn copy(&self, activity: &Activity, image: &Recorded) -> Result<(), LayersError> {
        let (node, content) = (self.me(), &image.content);
        let synced = |is_synced| VariantChange::Synced { node, listing: content.listing, is_synced };
        if content.holders[&node] {
            self.change_variant(&image.id, synced(false)).await?;
        }
        if image.is_needed {
            let _turn = self.copies.acquire().await;
            let (layers, supply) = (self.listing(content).await?.layers, Supply::of(content, false));
            let _kept = self.blobs(&layers, &supply, &activity.observe(no_progress())).await?;
            self.change_variant(&image.id, synced(true)).await?;
        }
        // Otherwise the next pass could begin it again.
        self.catch_up().await;
        Ok(())
    }

    /// Ends the claims on which this node no longer works, and records what its points need.
    async fn correct_records(self: &Arc<Self>) -> Result<(), LayersError> {
        let (node, of_points) = (self.me(), self.duties.needed_by_points());
        let (mut claims, mut marks) = (Vec::new(), BTreeMap::new());
        self.images(|images| {
            for (key, record) in images.all() {
                let own = record.variants.iter().filter(|(_, it)| it.claim == Some(node));
                claims.extend(own.map(|(platform, _)| (key.clone(), platform.clone())));
                let is_marked = record.for_points.contains(&node);
                let is_needed = of_points.needed.contains(key) || is_marked && !of_points.is_complete;
                marks.extend((is_needed != is_marked).then(|| (key.clone(), is_needed)));
            }
        });
        for id in claims {
            let is_abandoned =
                || !self.activities.lock().contains_key(&id) && self.variant(&id).claim == Some(node);
            if !is_abandoned() || !self.catch_up().await {
                continue;
            }
            // Without the turn, a new attempt of this node could not claim, and would pull alone.
            let turn = self.turns.take(id.0.to_string()).now_or_never();
            if let Some(activity) = turn.as_ref().filter(|_| is_abandoned()).and_then(|_| self.begin(&id)) {
                activity.fail("its work on the image was interrupted".to_owned()).await;
            }
        }
        for (key, is_needed) in marks {
            self.change(&key, ImageChange::ForPoints { node, is_needed }).await?;
        }
        Ok(())
    }

    /// Reads each held blob once in each period, at a time that its digest gives. So the work is
    /// spread, and a restart neither repeats nor postpones it. Runs until the node stops.
    pub(super) async fn check(self: Arc<Self>) {
        let (timings, mut before) = (self.parts.timings, Runtime::unix_time_ms());
        let period = (timings.check_every.as_millis() as u64).max(1);
        loop {
            Runtime::sleep(timings.survey_every).await;
            let (now, mut due) = (Runtime::unix_time_ms(), BTreeSet::new());
            for image in self.recorded(|content| content.holders.get(&self.me()) == Some(&true)) {
                due.extend(self.blobs_of(&image.content).await.unwrap_or_default());
            }
            due.retain(|blob| {
                let phase = blob.digest.first_chunk().map_or(0, |it| u64::from_le_bytes(*it)) % period;
                (before + phase) / period != (now + phase) / period
            });
            self.check_blobs(&due).await;
            before = now;
        }
    }

    /// Reads these blobs once the work of the moment is done.
    pub(super) fn check_soon(self: &Arc<Self>, mut blobs: BTreeSet<Blob>) {
        blobs.retain(|blob| self.checks_to_come.lock().insert(*blob));
        if blobs.is_empty() {
            return;
        }
        let this = Arc::clone(self);
        let work = async move {
            Runtime::sleep(this.pace()).await;
            this.check_blobs(&blobs).await;
            this.checks_to_come.lock().retain(|blob| !blobs.contains(blob));
        };
        Runtime::run_task("check the layers of a new image", self.until_stopped(Box::pin(work)));
    }

    /// The store deletes a damaged blob, and [`Self::hold`] then fetches it again.
    async fn check_blobs(&self, blobs: &BTreeSet<Blob>) {
        for blob in blobs {
            if !matches!(self.store.read_checked(BlobDigest(blob.digest)).await, Ok(Some(_))) {
                self.doubt.notify_one();
            }
            Runtime::sleep(Duration::from_secs_f64(blob.bytes as f64 / CHECK_BYTES_PER_S)).await;
        }
    }
}
