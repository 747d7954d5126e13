//! Takes the point of a mirrored project from a frozen view of its image. The containers pause only
//! for a sync, whatever the size and the number of their changed files.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{join, try_join};
use longshore_core::{Instant, Runtime};
use longshore_volumes::{Round, VolumeFiles};

use super::{Capture, Moment, service_of};
use crate::containers::mirrors::CopyNote;
use crate::points::failure::{Failure, blocking};
use crate::points::reading::Pace;
use crate::ports::mirrors::{Order, VIEW_KEPT_FOR};

/// The mount replays a journal of up to 64 MiB.
const MOUNT_TIMEOUT: Duration = Duration::from_mins(1);
const MOUNT_POLL: Duration = Duration::from_millis(100);
const KEEP_INTERVAL: Duration = VIEW_KEPT_FOR.checked_div(10).unwrap();

/// A view of the image of a home.
struct View<'a> {
    note: &'a CopyNote,
    id: u64,
}

/// Syncs the file system of a volume, and returns the time before that on the clock of its files.
async fn sync(files: &Arc<dyn VolumeFiles>) -> Result<i128, Failure> {
    let files = Arc::clone(files);
    blocking(move || files.sync().map_err(|error| Failure::transient(format!("cannot sync: {error}")))).await
}

impl Capture<'_> {
    /// The home that has all volumes, if the point can be read from a view of it.
    pub(super) fn image_to_freeze(&self) -> Option<CopyNote> {
        let attempt = self.attempt;
        let has_tar_hook = |run| {
            let service = self.project.as_ref().and_then(|info| service_of(&info.project, run));
            service.is_some_and(|service| service.tar_hook.is_some())
        };
        // A view needs room for all that is overwritten meanwhile, so a retry does without one.
        if attempt.job.failures > 0 || attempt.info.runs.iter().any(has_tar_hook) {
            return None;
        }
        let note = attempt.points.lifecycle.hosting.copies.home_of(self.volumes.first()?)?;
        self.volumes.iter().all(|volume| note.volume(volume).is_some()).then_some(note)
    }

    /// Reads all volumes from a view, and returns the moment that the point shows.
    pub(super) async fn with_a_view(&mut self, note: &CopyNote) -> Result<Moment, Failure> {
        let points = &self.attempt.points;
        let view = View { note, id: Runtime::random_u64().max(1) };
        let keep = async || points.order_copy(note.copy, Order::KeepView { id: view.id }).await;

        let outcome = async {
            let (moment, synced_ns) = self.take_view(&view).await?;
            let keeping = async {
                // A restarting server gives no answer, and an ended view fails the reads.
                loop {
                    Runtime::sleep(KEEP_INTERVAL).await;
                    let _ = keep().await;
                }
            };
            let read = tokio::select! {
                biased;
                read = Box::pin(self.read_view(&view, synced_ns)) => read,
                never = keeping => never,
            };
            // Without this, files that a failed read has hidden could pass for deleted ones.
            keep().await.map_err(|_| {
                Failure::transient("the view of the image has ended; the host may be short of space")
            })?;
            read.map(|()| moment)
        }
        .await;

        // Otherwise it ends after a while.
        let _ = points.order_copy(note.copy, Order::EndView { id: view.id }).await;
        outcome
    }

    /// Pauses the writers, syncs, and takes the view. Also returns the time of that sync.
    async fn take_view(&mut self, view: &View<'_>) -> Result<(Moment, i128), Failure> {
        let attempt = self.attempt;
        let files = attempt.open_to_read(&self.volumes[0]).await?;
        let writers = self.writers().await?;
        // So the sync in the pause has little to write.
        sync(&files).await?;

        let pause = attempt.points.volume_host()?.pause(&writers, self.pause_max()).await?;
        let began = Instant::now();
        let taking = async {
            let synced_ns = sync(&files).await?;
            let taken = attempt.points.order_copy(view.note.copy, Order::TakeView { id: view.id }).await;
            taken.map_err(Failure::transient)?;
            Ok(synced_ns)
        };
        let (taken, frozen) =
            join(try_join(taking, attempt.state_in_pause()), attempt.freeze(&self.caches)).await;
        // The pause ends before any error is returned.
        let stayed_paused = pause.end().await;
        let (synced_ns, info) = taken?;
        let moment = Moment::of(info, began);

        if !stayed_paused {
            return Err(Failure::transient("the containers went on before their writes were synced"));
        }
        self.check_no_new_writers(&writers).await?;
        Ok((Moment { caches: attempt.fetch_caches(frozen).await, ..moment }, synced_ns))
    }

    async fn read_view(&mut self, view: &View<'_>, synced_ns: i128) -> Result<(), Failure> {
        let points = &self.attempt.points;
        Runtime::timeout(MOUNT_TIMEOUT, self.until_mounted(view))
            .await
            .map_err(|_| Failure::transient("the view of the image is not mounted in time"))??;

        let host = points.lifecycle.hosting.copies.host()?;
        let mut frozen = Vec::new();
        for volume in self.volumes.iter().filter_map(|name| view.note.volume(name)) {
            frozen.push(host.open_in_the_view(volume).await.map_err(Failure::transient)?);
        }
        self.reading.scanner()?.read_from_copies(frozen, synced_ns);

        let doing = format!("reading {}", self.volume_names());
        self.reading.begin(Round::AtRest { mapped: BTreeSet::new() }, &doing).await?;
        self.reading.read(Pace { hurries: false, deadline: None }).await.map(drop)
    }

    async fn until_mounted(&self, view: &View<'_>) -> Result<(), Failure> {
        loop {
            if let Ok(report) = self.attempt.points.order_copy(view.note.copy, Order::Look).await {
                match report.view.filter(|state| state.id == view.id) {
                    Some(state) if state.is_mounted => return Ok(()),
                    Some(_) => {}
                    None => return Err(Failure::transient("the view of the image cannot be mounted")),
                }
            }
            Runtime::sleep(MOUNT_POLL).await;
        }
    }
}
