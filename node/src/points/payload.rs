//! What a point has besides its volumes: the session's state, and its runs with their images.

use bincode::{Decode, Encode};
use longshore_model::added::Added;
use longshore_model::codec;
use longshore_model::image::ImageReference;
use longshore_model::layers::ImageOrigin;
use longshore_model::operations::{RunPlan, SessionId};
use longshore_model::partition::CatalogEntry;
use longshore_model::sessions::{SessionInfo, Values, rename_volume};
use longshore_volumes::Root;

use super::failure::Failure;
use crate::containers::images::SavedImage;
use crate::docker::LocalImage;

/// A run, with the names that users gave its volumes.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub(super) struct SavedRun {
    pub(super) plan: RunPlan,
    /// See [`crate::docker::LocalImage::content`]. Only for an image from no registry.
    pub(super) image_content: Added<Option<[u8; 32]>, 2>,
    /// The id of its container's image. `None`: it had no container.
    pub(super) image_id: Option<String>,
    /// The digest of that image in its registry. `None`: it was built on a host.
    pub(super) digest: Option<String>,
}

impl SavedRun {
    /// A run of whose image only the name is known.
    pub(super) fn without_container(plan: RunPlan) -> Self {
        Self { plan, image_content: None.into(), image_id: None, digest: None }
    }

    /// The name under which the fleet stores the image that the run's container had, and the
    /// image's origin. The origin is `None` if only the image's tag is known.
    pub(super) fn stored_image(&self) -> (ImageReference, Option<ImageOrigin>) {
        let (image, origin) = self.plan.spec.container.stored_image();
        // Without an origin, `image` is a plain tag, which may stand for another image by now.
        if origin.is_none()
            && let Some(digest) = self.digest.as_ref().or(self.image_id.as_ref())
            && let Ok(exact) = image.with_digest(digest)
        {
            return (exact, Some(ImageOrigin::Pulled));
        }
        (image, origin)
    }

    /// Whether its container had this image, or had none.
    pub(super) fn has_image(&self, image: &LocalImage) -> bool {
        let has_content = self.image_content.is_some() && *self.image_content == image.content;
        has_content || self.image_id.as_ref().is_none_or(|id| *id == image.id)
    }
}

/// The payload of a root with version 1.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub(super) struct Payload {
    pub(super) session: SessionId,
    pub(super) unix_ms: u64,
    pub(super) values: Values,
    pub(super) runs: Vec<SavedRun>,
}

/// What a fleet that has lost an application needs besides its volumes. It follows the [`Payload`],
/// since release 0.21.0.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub(super) struct Application {
    /// Its session without points, its project and its runs. Their secrets are encrypted.
    pub(super) entry: CatalogEntry,
    /// The images whose blobs are in the hidden volume.
    pub(super) images: Vec<SavedImage>,
    /// The files and images that no node had, in words.
    pub(super) lacks: Vec<String>,
}

fn newer_version<E>(_: E) -> Failure {
    Failure::lasting("the point is from a newer version of longshore")
}

impl Application {
    /// Decodes what follows the [`Payload`] in a point's root. `None`: nothing does, since the
    /// point is from before release 0.21.0.
    pub(super) fn of(root: &Root) -> Result<Option<Self>, Failure> {
        let (_, payload_len) =
            codec::decode_first::<Payload>(&root.payload, codec::ENCODED_BYTES_MAX).map_err(newer_version)?;
        let rest = &root.payload[payload_len..];
        if rest.is_empty() {
            return Ok(None);
        }
        codec::decode(rest).map(Some).map_err(newer_version)
    }
}

impl Payload {
    pub(super) fn of(root: &Root) -> Result<Self, Failure> {
        codec::decode_first(&root.payload, codec::ENCODED_BYTES_MAX)
            .map(|(payload, _)| payload)
            .map_err(newer_version)
    }

    /// What a restore of this point would undo besides the content of volumes, in words: the
    /// changes to the session's key-value state, added containers, and changed images.
    pub(super) fn discards(&self, present: &SessionInfo) -> Vec<String> {
        let mut discards = Vec::new();

        let removed_keys = self.values.keys().filter(|key| !present.values.contains_key(*key));
        for key in present.values.keys().chain(removed_keys) {
            if present.values.get(key) != self.values.get(key) {
                discards.push(format!("state key {key:?} was changed"));
            }
        }

        let tagged_image = |plan: &RunPlan| {
            let image = &plan.spec.container.image;
            image.without_digest().unwrap_or_else(|| image.clone())
        };
        for plan in plans_of(present) {
            let name = plan.name();
            match self.runs.iter().find(|saved| saved.plan.name() == name) {
                None => discards.push(format!("the container {name} was added")),
                Some(saved) if tagged_image(&saved.plan) != tagged_image(&plan) => {
                    let image = saved.plan.spec.container.image.familiar();
                    discards.push(format!("the container {name} had the image {image}"));
                }
                Some(_) => {}
            }
        }
        discards
    }
}

/// The runs of a session, with the names that users gave their volumes.
pub(super) fn plans_of(info: &SessionInfo) -> impl Iterator<Item = RunPlan> {
    info.runs.iter().map(|run| {
        let mut plan = RunPlan::of(run);
        for volume in run.volumes() {
            rename_volume(&mut plan.spec.container, volume, info.session.given_name(volume));
        }
        plan
    })
}

#[cfg(test)]
mod tests {
    use super::super::recorded_tests::payload;
    use super::*;

    #[test]
    fn image_with_another_id_counts_if_it_has_the_same_content() {
        let image = |content| LocalImage {
            id: "other".into(),
            digest: None,
            size_bytes: 1,
            content,
            settings: [0; 32],
            diff_ids: vec![],
        };
        let mut run = payload().runs.remove(0);
        assert!(!run.has_image(&image(None)));
        run.image_content = Some([1; 32]).into();
        assert!(run.has_image(&image(Some([1; 32]))) && !run.has_image(&image(Some([2; 32]))));
    }
}
