//! Why an image must stay, and under which names containers need their images.

use std::collections::BTreeSet;

use bincode::{Decode, Encode};
use longshore_core::NodeId;

use super::{ImageOrigin, Platform};
use crate::container::ContainerSpec;
use crate::image::ImageReference;
use crate::operations::SessionId;

/// An answer ends with the session that brings it to this many needs.
pub const NEEDS_PAGE: usize = 1_024;

/// The strongest reason comes first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
pub enum NeedReason {
    Project,
    /// A run that the fleet keeps up, and that is no service.
    Run,
    Rollback,
}

/// One for each session, image and platform.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct ImageNeed {
    pub session: SessionId,
    pub reason: NeedReason,
    pub image: ImageReference,
    /// `None`: `image` is a tag that can move. A pushed image appears as pulled.
    pub origin: Option<ImageOrigin>,
    /// `None`: that of each host.
    pub platform: Option<Platform>,
    /// The hosts that must be ready to start it. For a rollback, those that may have it.
    pub hosts: BTreeSet<NodeId>,
}

impl ContainerSpec {
    /// The name under which the fleet stores its image. See [`ImageNeed::origin`].
    pub fn stored_image(&self) -> (ImageReference, Option<ImageOrigin>) {
        let setup = self.service.as_deref();
        let id = setup.and_then(|it| it.image_id.as_ref()).filter(|_| !self.image.is_id());
        match id.and_then(|id| self.image.with_digest(id).ok()) {
            _ if setup.is_some_and(|it| it.build.is_some()) => (self.image.clone(), Some(ImageOrigin::Built)),
            _ if self.image.digest().is_some() => (self.image.clone(), Some(ImageOrigin::Pulled)),
            Some(found) => (found, Some(ImageOrigin::Found)),
            None => (self.image.clone(), None),
        }
    }

    /// The platform that it asks for.
    pub fn platform(&self) -> Option<Platform> {
        let built = || self.service.as_ref()?.build.as_ref()?.more.platform.as_deref();
        built().or(self.more.option("platform")).map(Platform::new)
    }

    /// Its own image, and those that it mounts.
    pub fn stored_images(&self) -> Vec<(ImageReference, Option<ImageOrigin>)> {
        let mut all = vec![self.stored_image()];
        if let Some(setup) = self.service.as_deref().filter(|it| !it.compose.mounted_images.is_empty()) {
            let built = setup.compose.earlier_builds.iter().filter_map(|build| build.tags.first());
            all.extend(built.map(|image| (image.clone(), Some(ImageOrigin::Built))));
            let named =
                setup.compose.mounted_images.keys().filter_map(|it| it.parse::<ImageReference>().ok());
            all.extend(named.map(|it| (it.clone(), it.digest().map(|_| ImageOrigin::Pulled))));
        }
        all
    }
}
