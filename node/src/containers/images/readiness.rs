//! Keeps the images of a failover in this host's engine, also after `docker image prune`. It also
//! exports the needed images that the fleet lacks, such as those from before an upgrade.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use longshore_core::Runtime;
use longshore_core::backoff::doubled;
use longshore_model::layers::{ImageKey, Platform};
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::calls::{Duty, DutyKind};
use super::providing::{Sharing, Wanted};
use super::{Layers, no_progress};
use crate::docker::{Changed, EngineError, EngineEvent};

/// A prune causes many events.
const SETTLE: Duration = Duration::from_secs(1);
/// After failures, the pause doubles up to this many times.
const DOUBLINGS_MAX: u32 = 5;

/// The images of the recovery points that this node holds.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct PointImages {
    /// For the newest point of each session.
    pub(crate) duties: Vec<Duty>,
    pub(crate) needed: BTreeSet<ImageKey>,
    /// All points could be read.
    pub(crate) is_complete: bool,
}

#[derive(Default)]
pub(super) struct Duties {
    from_the_leader: Mutex<Vec<Duty>>,
    of_points: Mutex<Arc<PointImages>>,
    /// They or the engine's images have changed.
    changed: Notify,
}

impl Duties {
    pub(super) fn needed_by_points(&self) -> Arc<PointImages> {
        Arc::clone(&self.of_points.lock())
    }

    fn all(&self) -> Vec<Duty> {
        [self.needed_by_points().duties.clone(), self.from_the_leader.lock().clone()].concat()
    }
}

impl Layers {
    pub(super) fn take_duties(&self, all: Vec<Duty>) {
        *self.duties.from_the_leader.lock() = all;
        self.duties.changed.notify_one();
    }

    pub(crate) fn keep_for_points(&self, images: PointImages) {
        if *self.duties.needed_by_points() != images {
            *self.duties.of_points.lock() = Arc::new(images);
            self.duties.changed.notify_one();
            self.doubt.notify_one();
        }
    }

    pub(crate) fn hear(&self, event: &EngineEvent) {
        if matches!(event, EngineEvent::Changed(Changed::Image(_) | Changed::Everything)) {
            self.duties.changed.notify_one();
        }
    }

    /// Runs until the node stops.
    pub(super) async fn stay_ready(self: Arc<Self>) {
        // What the engine has. It is listed again only after a change.
        let (mut names, mut failures) = (None, 0);
        loop {
            let pause = doubled(self.pace(), DOUBLINGS_MAX.min(failures));
            if Runtime::timeout(pause, self.duties.changed.notified()).await.is_ok() {
                Runtime::sleep(SETTLE).await;
                names = None;
            }
            let duties = self.duties.all();
            if names.is_none() && !duties.is_empty() {
                names = self.names_in_the_engine().await.ok();
            }
            let (Some(names), mut has_failed) = (&names, false) else { continue };
            for duty in duties {
                if let Err(error) = Box::pin(self.fulfil(&duty, names)).await {
                    tracing::warn!(image = %duty.image, %error, "cannot have an image ready for a failover");
                    has_failed = true;
                }
            }
            failures = if has_failed { failures + 1 } else { 0 };
        }
    }

    /// Their ids too.
    async fn names_in_the_engine(&self) -> Result<BTreeSet<ImageKey>, EngineError> {
        let names =
            self.engine()?.list_images().await?.into_iter().flat_map(|it| it.tags.into_iter().chain([it.id]));
        Ok(names.filter_map(|name| Some(ImageKey::of(&name.parse().ok()?))).collect())
    }

    async fn fulfil(self: &Arc<Self>, duty: &Duty, names: &BTreeSet<ImageKey>) -> Result<(), EngineError> {
        let as_id = duty.image.digest().and_then(|digest| digest.parse().ok());
        let is_here = as_id.iter().chain([&duty.image]).any(|name| names.contains(&ImageKey::of(name)));
        if !self.is_shared() || self.check_policy(&duty.image).is_err() {
            return Ok(());
        }
        let Some(origin) = duty.origin.clone() else {
            return if is_here {
                self.offer_as_named(&duty.image, duty.platform.clone()).await
            } else {
                Ok(())
            };
        };
        let wanted = Wanted::new(duty.image.clone(), origin, duty.platform.clone());
        let id = self.id_of(&wanted).await?;
        let make = match (is_here, self.live_copies(&self.variant(&id)) > 0, duty.kind) {
            (true, false, _) => {
                if let Some((name, local)) = self.present(&wanted).await? {
                    self.offer(&wanted, &id, name, local.size_bytes).await;
                }
                return Ok(());
            }
            (false, true, DutyKind::Load) => None,
            (false, false, DutyKind::Pull) => {
                Some(self.puller(&duty.image, duty.platform.as_ref().map(Platform::as_str)))
            }
            _ => return Ok(()),
        };
        self.provide(Wanted { sharing: Sharing::Once, ..wanted }, make, &no_progress()).await.map(drop)
    }
}
