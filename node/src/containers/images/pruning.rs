//! Lists the images and tags that this node has brought into its engine, in `brought/` in the data
//! folder, and removes them when nothing needs them.
//!
//! Must never: remove a name that is not listed. A lost file only leaves an image behind.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bincode::{Decode, Encode};
use longshore_core::{Instant, Runtime};
use longshore_model::image::ImageReference;
use longshore_model::layers::{ImageKey, ImageOrigin};
use tokio::sync::{Mutex, MutexGuard, OnceCell};

use super::Layers;
use super::providing::Wanted;
use crate::core::stored::{Stored, file_of};
use crate::docker::EngineError;

const BROUGHT: Stored = Stored { dir: "brought", magic: b"LSB1", bytes_max: 1 << 20 };
/// The part of the engine's disk that should stay free.
const FREE_PERCENT: u64 = 15;
/// Nothing on record needs the base of a build, although that build may be about to use it.
const AGE_MIN: Duration = Duration::from_secs(30);
/// Passes that are left out after one that could remove nothing.
const PASSES_IN_VAIN: u32 = 6;

/// One file. Its times are the host's wall clock: a wrong one only costs a load.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub(super) struct Brought {
    pub(super) key: ImageKey,
    /// Those that the user did not have before.
    pub(super) tags: BTreeSet<ImageReference>,
    pub(super) unix_ms: u64,
    pub(super) unneeded_unix_ms: Option<u64>,
}

type Entries = BTreeMap<ImageKey, Brought>;

#[derive(Default)]
pub(super) struct Ledger(OnceCell<Mutex<Entries>>);

impl Layers {
    async fn ledger(&self) -> MutexGuard<'_, Entries> {
        let read = || async {
            let all = BROUGHT.read_all::<Brought>(&self.parts.disk).await;
            Mutex::new(all.into_iter().map(|(_, it)| (it.key.clone(), it)).collect())
        };
        self.brought.0.get_or_init(read).await.lock().await
    }

    async fn edit_entry(&self, key: &ImageKey, edit: impl FnOnce(Option<Brought>) -> Option<Brought>) {
        let mut all = self.ledger().await;
        let entry = edit(all.get(key).cloned());
        if entry.as_ref() == all.get(key) {
            return;
        }
        all.remove(key);
        all.extend(entry.clone().map(|entry| (key.clone(), entry)));
        if let Err(error) = BROUGHT.write(&self.parts.disk, file_of(&key.to_string()), entry).await {
            tracing::warn!(image = %key, %error, "cannot update the list of images that this node may remove");
        }
    }

    pub(super) async fn list_as_brought(&self, key: &ImageKey, own_tags: Vec<ImageReference>) {
        let edit = |known: Option<Brought>| {
            let tags = known.into_iter().flat_map(|it| it.tags).chain(own_tags).collect();
            Some(Brought { key: key.clone(), tags, unix_ms: Runtime::unix_time_ms(), unneeded_unix_ms: None })
        };
        self.edit_entry(key, edit).await;
    }

    pub(super) async fn unlist(&self, key: &ImageKey) {
        self.edit_entry(key, |_| None).await;
    }

    /// Before the image arrives, so that a crash leaves none unlisted.
    pub(super) async fn note_brought(&self, wanted: &Wanted) -> Result<(), EngineError> {
        if !wanted.is_managed || wanted.replaces && self.present(wanted).await?.is_some() {
            return Ok(());
        }
        let mut own = Vec::new();
        for tag in &wanted.tags {
            let is_listed = self.ledger().await.values().any(|it| it.tags.contains(tag));
            if is_listed || self.engine()?.inspect_image(tag).await?.is_none() {
                own.push(tag.clone());
            }
        }
        self.list_as_brought(&wanted.key, own).await;
        Ok(())
    }

    /// Gives an image its further names. `is_new`: the engine did not have it.
    pub(super) async fn set_tags(
        &self,
        wanted: &Wanted,
        name: &ImageReference,
        is_new: bool,
    ) -> Result<(), EngineError> {
        if !wanted.is_managed {
            self.unlist(&wanted.key).await;
        }
        // Under the tag of an image from no registry, each host may have its user's only copy of another.
        let moves = (is_new || wanted.moves_tags) && wanted.origin != ImageOrigin::Found;
        for tag in wanted.tags.iter().filter(|tag| tag.loaded_digest().is_none()) {
            let is_missing = !moves && self.engine()?.inspect_image(tag).await?.is_none();
            if is_missing {
                let add = |mut entry: Brought| {
                    entry.tags.insert(tag.clone());
                    entry
                };
                self.edit_entry(&wanted.key, |known| known.map(add)).await;
            }
            if moves || is_missing {
                self.engine()?.tag(name, tag).await?;
            }
        }
        Ok(())
    }

    /// By how many bytes the engine's disk is too full.
    fn excess_bytes(&self) -> u64 {
        let load = self.parts.core.loads.of(self.me()).map(|it| it.load);
        load.map_or(0, |it| (it.disk_bytes / 100 * FREE_PERCENT).saturating_sub(it.disk_free_bytes))
    }

    /// Runs until the node stops.
    pub(super) async fn prune(self: Arc<Self>) {
        let (mut pause, mut emptied) = (self.pace(), None::<Instant>);
        loop {
            Runtime::sleep(std::mem::replace(&mut pause, self.pace())).await;
            if !self.is_shared() || self.ledger().await.is_empty() {
                continue;
            }
            let (excess, mut has_removed) = (self.excess_bytes(), false);
            let due = self.due_for_removal(excess > 0).await;
            if !due.is_empty() {
                let removed = Box::pin(self.remove_unneeded(due, excess)).await;
                has_removed = removed
                    .inspect_err(|error| tracing::debug!(%error, "cannot remove old images"))
                    .unwrap_or(false);
                pause *= if has_removed { 1 } else { PASSES_IN_VAIN };
            }
            // The cache keeps the layers of removed builds.
            let is_worth_it = has_removed || emptied.is_none_or(|at| at.elapsed() > self.parts.timings.grace);
            if let Some(engine) = self.engine().ok().filter(|_| excess > 0 && is_worth_it) {
                emptied = Some(Instant::now());
                let pruned = engine.prune_build_cache().await;
                tracing::info!(?pruned, "emptying the build cache, since the engine's disk is nearly full");
            }
        }
    }

    /// Notes since when each image is unneeded. Returns those that may go, the oldest first.
    async fn due_for_removal(&self, lacks_room: bool) -> Vec<Brought> {
        let (now, mut due) = (Runtime::unix_time_ms(), Vec::new());
        let entries = Vec::from_iter(self.ledger().await.values().cloned());
        for entry in entries {
            let is_needed =
                self.images(|all| all.get(&entry.key).is_some_and(|it| it.unneeded_since.is_none()));
            let unneeded_unix_ms = (!is_needed).then(|| entry.unneeded_unix_ms.unwrap_or(now));
            self.edit_entry(&entry.key, |known| Some(Brought { unneeded_unix_ms, ..known? })).await;
            let is_settled =
                Duration::from_millis(now.abs_diff(entry.unix_ms)) >= AGE_MIN.min(self.parts.timings.grace);
            if !is_needed && is_settled && (lacks_room || self.is_expired(&entry)) {
                due.push(entry);
            }
        }
        due.sort_by_key(|entry| entry.unix_ms);
        due
    }

    fn is_expired(&self, entry: &Brought) -> bool {
        let kept_ms = self.parts.timings.check_every.as_millis() as u64;
        entry.unneeded_unix_ms.is_some_and(|since| Runtime::unix_time_ms() >= since + kept_ms)
    }

    /// Asks all groups first, since an image that could not be shared has no record. Returns
    /// whether it has removed any.
    async fn remove_unneeded(&self, due: Vec<Brought>, mut excess: u64) -> Result<bool, EngineError> {
        let needs =
            self.needs().await.map_err(|error| EngineError::Undecided { detail: error.to_string() })?;
        let mut used = self.images(|all| all.needed(&needs));
        used.extend(needs.iter().map(|need| ImageKey::of(&need.image)));
        used.extend(self.duties.needed_by_points().needed.iter().cloned());
        let containers = self.engine()?.list_containers().await?;
        used.extend(containers.iter().filter_map(|it| Some(ImageKey::of(&it.image.parse().ok()?))));
        let mut has_removed = false;
        for entry in due {
            if excess == 0 && !self.is_expired(&entry) {
                continue;
            }
            match self.remove(&entry, &used).await {
                Ok(Some(bytes)) => (excess, has_removed) = (excess.saturating_sub(bytes), true),
                Err(error) if error.is_transient() => return Err(error),
                Ok(None) | Err(_) => {
                    self.edit_entry(&entry.key, |known| Some(Brought { unneeded_unix_ms: None, ..known? }))
                        .await;
                }
            }
        }
        Ok(has_removed)
    }

    /// Returns its size. `None`: one of its names is `used`.
    async fn remove(&self, entry: &Brought, used: &BTreeSet<ImageKey>) -> Result<Option<u64>, EngineError> {
        let (engine, _turn) = (self.engine()?, self.turns.take(entry.key.to_string()).await);
        let is_unchanged = self.ledger().await.get(&entry.key).is_some_and(|it| it.unix_ms == entry.unix_ms);
        if !is_unchanged || used.contains(&entry.key) {
            return Ok(None);
        }
        let Some(local) = engine.inspect_image(entry.key.image()).await? else {
            self.unlist(&entry.key).await;
            return Ok(Some(0));
        };
        let mut names = Vec::new();
        for tag in &entry.tags {
            names.extend(engine.inspect_image(tag).await?.filter(|it| it.id == local.id).map(|_| tag));
        }
        if names.iter().any(|tag| used.contains(&ImageKey::of(tag))) {
            return Ok(None);
        }
        for name in names.into_iter().chain([entry.key.image()]) {
            engine.remove_image(name).await?;
        }
        tracing::info!(image = %entry.key, "removed an image that nothing needs");
        self.unlist(&entry.key).await;
        Ok(Some(local.size_bytes))
    }
}
