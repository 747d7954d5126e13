//! The images that the fleet stores: pushes, listings and removals.
//!
//! | Module | Job |
//! |---|---|
//! | [`catalog`] | names the records, and tells what needs each |
//! | [`copies`] | shows holders and transfers, and the problem `image-at-risk` |
//! | [`rights`] | decides who may give and remove a name |
//!
//! Must never: remove an image without the needs of all groups.

mod catalog;
mod copies;
mod rights;

use futures_util::{StreamExt, TryStreamExt, stream};
use longshore_api::service::{ApiStream, StoredImageService};
use longshore_api::types::*;
use longshore_core::FormatLevel;
use longshore_macros::service;
use longshore_model::access::Permission;
use longshore_model::audit::{Action as AuditAction, EventKind, Subject, Text};
use longshore_model::image::ImageReference;
use longshore_model::layers::{ImageKey, ImageNeed, NeedReason, Sha256};
use longshore_model::operations::{IMAGES_MAX, SessionId};

use self::catalog::Entry;
use super::NodeApi;
use super::policy::checks::shown_session;
use super::views::list_names;
use crate::containers::images::LayersError;

/// Images whose transfers a listing asks for at a time.
const LOOKUPS_AT_ONCE: usize = 32;

fn invalid(error: impl ToString) -> ApiError {
    ApiError::new(ErrorCode::Invalid, error.to_string())
}

fn layers_error(error: LayersError) -> ApiError {
    let message = error.to_string();
    match error {
        LayersError::Invalid(_) => invalid(message),
        LayersError::NoRoom(_) => ApiError::new(ErrorCode::Busy, message)
            .hint("run `longshore image prune`, free disk space on that node, or raise its limits.images"),
        LayersError::Unavailable(_) => {
            ApiError::new(ErrorCode::Busy, message).hint("see `longshore status`, and try again")
        }
    }
}

fn configs_of(push: ImagePush) -> Vec<Vec<u8>> {
    push.configs.into_iter().map(String::into_bytes).collect()
}

/// A pull or a build has failed, and nothing needs it. Its record stays for an hour.
fn is_failed_attempt(view: &StoredImageView) -> bool {
    view.needed_by.is_empty() && view.platforms.iter().all(|it| it.holders.is_empty())
}

fn still_needed(entry: &Entry) -> ApiError {
    let (name, users) = (&entry.view.name, Vec::from_iter(entry.users.iter().map(String::as_str)));
    ApiError::new(ErrorCode::Conflict, format!("{name} is needed by: {}", list_names(&users)))
        .hint("the fleet deletes it an hour after nothing needs it")
}

#[service]
impl StoredImageService for NodeApi {
    async fn list_stored_images(&self, query: StoredImageQuery) -> Result<Vec<StoredImageView>, ApiError> {
        if self.core.formats.agreed() < FormatLevel::V0_20 {
            return Ok(Vec::new());
        }
        let views = match query.project {
            Some(project) => self.stored_images_of(&project).await?,
            None => self.all_stored_images().await?,
        };
        let views = Vec::from_iter(views.into_iter().map(|(key, view)| self.with_image_copies(key, view)));
        let views: Vec<_> = stream::iter(views).buffered(LOOKUPS_AT_ONCE).collect().await;
        Ok(views.into_iter().filter(|view| !is_failed_attempt(view)).collect())
    }

    async fn image_copies(&self, key: String) -> Result<Vec<ImageCopies>, ApiError> {
        let name = key.parse::<ImageReference>().map_err(invalid)?;
        self.linearize().await?;
        let key = self.core.group.with_state(|state| catalog::key_of(&state.images, &name));
        Ok(self.copies_of_image(&key).await)
    }

    async fn missing_layers(&self, push: ImagePush) -> Result<MissingLayers, ApiError> {
        let (tag, _) = self.permit_push(&push).await?;
        let missing = self.work.projects.layers().missing_layers(&tag, &configs_of(push)).await;
        Ok(MissingLayers { diff_ids: missing.map_err(layers_error)?.iter().map(Sha256::to_string).collect() })
    }

    async fn take_layer(
        &self,
        diff_id: String,
        pieces: ApiStream<bytes::Bytes>,
    ) -> Result<LayerView, ApiError> {
        let digest = diff_id.parse::<Sha256>().map_err(|why| invalid(format!("layer {diff_id:?}: {why}")))?;
        self.require_format(FormatLevel::V0_20).await?;
        let body = Box::pin(pieces.map_err(std::io::Error::other));
        let layer = self.work.projects.layers().receive_layer(digest, body).await.map_err(layers_error)?;
        Ok(LayerView { diff_id, bytes: layer.blob.bytes })
    }

    async fn push_image(&self, push: ImagePush) -> Result<PushedImage, ApiError> {
        let (tag, session) = self.permit_push(&push).await?;
        let pushed =
            self.work.projects.layers().push(&tag, configs_of(push), self.caller.actor.clone()).await;
        let image = pushed.map_err(layers_error)?;
        self.audit_images(AuditAction::Push, &[&image], Some(&session)).await;
        Box::pin(self.claim_push(&image, &session)).await?;
        Ok(PushedImage { image: image.familiar() })
    }

    async fn remove_stored_image(&self, removal: ImageRemoval) -> Result<StoredImageView, ApiError> {
        let session = self.image_session(removal.session.as_deref()).await?;
        let needs = self.current_image_needs().await?;
        let all = self.image_catalog(&needs);
        let named = catalog::find(&all, &removal.name)?;
        let (entry, layers) = (named[0], self.work.projects.layers());
        let mut removed = Vec::from_iter(named.iter().filter_map(|it| it.pushed_tag.as_ref()));
        if removed.is_empty() {
            self.permit_all_images().await?;
        }
        for tag in &removed {
            self.permit_image_name(tag, &session, &needs).await?;
        }
        if removed.is_empty() && !removal.untag && !entry.users.is_empty() {
            return Err(still_needed(entry));
        }
        let has_other_tag = all.iter().filter(|it| it.key == entry.key).count() > named.len();
        let mut view = self.with_image_copies(entry.key.clone(), entry.view.clone()).await;
        view.needed_by =
            entry.users.iter().cloned().chain(has_other_tag.then(|| "another tag".to_owned())).collect();
        for tag in &removed {
            layers.untag(tag).await.map_err(layers_error)?;
        }
        let mut forgotten = Ok(());
        if !removal.untag && view.needed_by.is_empty() {
            forgotten = layers.forget(&entry.key).await;
            removed.extend(forgotten.is_ok().then_some(entry.key.image()));
        }
        self.audit_images(AuditAction::Remove, &removed, Some(&session)).await;
        forgotten.map(|()| view).map_err(layers_error)
    }

    async fn prune_images(&self, pruning: ImagePruning) -> Result<Vec<StoredImageView>, ApiError> {
        self.permit_all_images().await?;
        let all = self.image_catalog(&self.current_image_needs().await?);
        let unneeded = Vec::from_iter(all.iter().filter(|it| it.view.needed_by.is_empty()));
        let (mut views, mut removed, mut outcome) = (Vec::new(), Vec::new(), Ok(()));
        for entry in unneeded {
            views.push(self.with_image_copies(entry.key.clone(), entry.view.clone()).await);
            if !pruning.dry_run {
                outcome = self.work.projects.layers().forget(&entry.key).await;
                if outcome.is_err() {
                    break;
                }
                removed.push(entry.key.image());
            }
        }
        self.audit_images(AuditAction::Remove, &removed, None).await;
        outcome.map(|()| views).map_err(layers_error)
    }
}

impl NodeApi {
    /// Afterwards this node's records are at least as new as the needs.
    async fn current_image_needs(&self) -> Result<Vec<ImageNeed>, ApiError> {
        self.require_format(FormatLevel::V0_20).await?;
        let needs = self.work.projects.layers().needs().await;
        let needs = needs.map_err(|error| ApiError::new(ErrorCode::NoQuorum, error.to_string()))?;
        self.linearize().await.map(|()| needs)
    }

    fn image_catalog(&self, needs: &[ImageNeed]) -> Vec<Entry> {
        self.core.group.with_state(|state| catalog::entries(state, needs, &self.caller.rights))
    }

    async fn all_stored_images(&self) -> Result<Vec<(ImageKey, StoredImageView)>, ApiError> {
        let (needs, caveat) = match self.current_image_needs().await {
            Ok(needs) => (needs, None),
            // During an outage, operators need to know where the copies are.
            Err(_) if self.caller.rights.has_in_all_sessions(Permission::Read) => {
                (Vec::new(), Some("unknown: a group does not answer".to_owned()))
            }
            Err(error) => return Err(error),
        };
        let mut entries = self.image_catalog(&needs);
        entries.iter_mut().for_each(|it| it.view.needed_by.extend(caveat.clone()));
        Ok(entries.into_iter().map(|it| (it.key, it.view)).collect())
    }

    async fn stored_images_of(&self, project: &str) -> Result<Vec<(ImageKey, StoredImageView)>, ApiError> {
        self.permit(Permission::Read, rights::in_session(project)).await?;
        let needs = self.current_image_needs().await?;
        let (all, mut views) = (self.image_catalog(&needs), std::collections::BTreeMap::new());
        for need in
            needs.iter().filter(|it| it.session.as_str() == project && it.reason != NeedReason::Rollback)
        {
            let Some(key) = self.core.group.with_state(|state| state.images.key_for(need)) else { continue };
            let stored = all.iter().find(|it| it.key == key).map(|it| it.view.clone());
            views.extend(stored.or_else(|| catalog::unstored(need)).map(|view| (key, view)));
        }
        Ok(views.into_iter().collect())
    }

    async fn with_image_copies(&self, key: ImageKey, view: StoredImageView) -> StoredImageView {
        StoredImageView { platforms: self.copies_of_image(&key).await, ..view }
    }

    async fn audit_images(&self, action: AuditAction, all: &[&ImageReference], session: Option<&SessionId>) {
        for some in all.chunks(IMAGES_MAX) {
            let images = some.iter().map(|image| Text::from(*image)).collect();
            let subject = Subject::Action { action, images, objects: Vec::new(), left_out: 0 };
            let mut event = self.event(EventKind::OperationSuccess).about(subject);
            event.session = session.and_then(|it| shown_session(it.as_str()));
            self.audit.report(event).await;
        }
    }
}
