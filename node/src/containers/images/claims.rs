//! Claims, by which one host pulls or builds an image for all. A claim only saves work: two hosts
//! that both believe they have it do no harm, and the record takes the result of one.

use std::sync::Arc;

use longshore_core::Runtime;
use longshore_model::layers::{ImageChange, ImageSource, Variant, VariantChange};

use super::calls::Exported;
use super::{Layers, RECORD_TIMEOUT, VariantId};
use crate::docker::OnProgress;

/// While it lives, this node tells others that it works on the variant.
pub(super) struct Activity {
    pub(super) layers: Arc<Layers>,
    pub(super) id: VariantId,
}

impl Activity {
    /// Shows the progress to other nodes, and passes it on.
    pub(super) fn observe(&self, next: OnProgress) -> OnProgress {
        let (layers, id) = (Arc::clone(&self.layers), self.id.clone());
        Arc::new(move |progress| {
            layers.activities.lock().entry(id.clone()).and_modify(|it| it.0 = progress);
            next(progress);
        })
    }

    /// Changes what waiting nodes can fetch.
    pub(super) fn note(&self, change: impl FnOnce(&mut Exported)) {
        self.layers.activities.lock().entry(self.id.clone()).and_modify(|it| change(&mut it.1));
    }

    /// If this does not reach the record, the holder's loop ends the claim.
    pub(super) async fn fail(self, why: String) {
        let change = VariantChange::Fail { node: self.layers.me(), why };
        let _ = Runtime::timeout(RECORD_TIMEOUT, self.layers.change_variant(&self.id, change)).await;
    }
}

impl Drop for Activity {
    fn drop(&mut self) {
        self.layers.activities.lock().remove(&self.id);
    }
}

pub(super) enum Claim {
    Granted(Activity),
    /// The record has changed, and this node knows how.
    Outdated,
    Impossible,
}

impl Layers {
    /// `None`: this node works on it already.
    pub(super) fn begin(self: &Arc<Self>, id: &VariantId) -> Option<Activity> {
        let mut all = self.activities.lock();
        (!all.contains_key(id)).then(|| {
            all.insert(id.clone(), Default::default());
            Activity { layers: Arc::clone(self), id: id.clone() }
        })
    }

    /// `seen`: the variant, whose claim and content the caller wants to replace.
    pub(super) async fn claim(
        self: &Arc<Self>,
        id: &VariantId,
        source: ImageSource,
        seen: &Variant,
    ) -> Claim {
        let Some(activity) = self.begin(id).filter(|_| self.is_shared()) else { return Claim::Impossible };
        let listing = seen.content.as_ref().map(|it| it.listing);
        let change = ImageChange::Claim { platform: id.1.clone(), source, claim: seen.claim, listing };
        match Runtime::timeout(RECORD_TIMEOUT, self.change(&id.0, change)).await {
            Ok(Ok(true)) => return Claim::Granted(activity),
            Ok(Ok(false)) if self.catch_up().await && self.variant(id) != *seen => return Claim::Outdated,
            Ok(Err(error)) => tracing::warn!(image = %id.0, %error, "cannot share an image"),
            Ok(Ok(false)) | Err(_) => {}
        }
        Claim::Impossible
    }
}
