//! The registry of a run.

use std::fmt;
use std::sync::Arc;

use longshore_model::image::ImageReference;
use longshore_node::docker::{EngineError, FakeImage};
use parking_lot::Mutex;

use super::Fake;

/// The architecture of all hosts.
pub(crate) const ARCH: &str = "amd64";
/// Most layers of an image.
const LAYERS_MAX: u64 = 3;

/// The images that all hosts of a run can pull.
#[derive(Debug, Default)]
pub struct ImageRegistry {
    contents: Mutex<Contents>,
}

#[derive(Default)]
struct Contents {
    images: Vec<(ImageReference, FakeImage)>,
    engines: Vec<Fake>,
    do_tags_move: bool,
    is_down: bool,
    pulls: u64,
    starts: u64,
}

impl fmt::Debug for Contents {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} images, {} pulls", self.images.len(), self.pulls)
    }
}

impl ImageRegistry {
    pub fn new() -> Arc<Self> {
        Arc::default()
    }

    /// Makes an image available to all engines. Its layers depend only on its name. Panics if the
    /// name is invalid.
    pub fn publish(&self, image: &str) {
        let reference: ImageReference = image.parse().expect("the workload publishes valid references");
        let hash = blake3::hash(image.as_bytes());
        let bytes = hash.as_bytes();
        let count = 1 + u64::from(bytes[0]) % LAYERS_MAX;
        // The lowest layer is one of four, like a common base image.
        let layer =
            |at: u64| if at == 0 { 1 + u64::from(bytes[1] % 4) } else { 1000 + u64::from(bytes[2]) * at };
        self.push(reference, (0..count).map(|at| layer(at) << 20).collect());
    }

    /// From now on, somebody pushes a new image before each question for the digest of a tag. So no
    /// two nodes get the same answer.
    pub fn move_tags(&self) {
        self.contents.lock().do_tags_move = true;
    }

    /// Somebody asks for the digest of a tag. The old image stays available by its digest.
    pub(super) fn asked_for_digest(&self, image: &ImageReference) {
        let layers = {
            let contents = self.contents.lock();
            if !contents.do_tags_move {
                return;
            }
            let mut newest_first = contents.images.iter().rev();
            newest_first
                .find(|(name, _)| name == image)
                .map(|(_, last)| last.layers.iter().map(|bytes| bytes + 1).collect())
        };
        if let Some(layers) = layers {
            self.push(image.clone(), layers);
        }
    }

    pub(crate) fn set_down(&self, is_down: bool) {
        self.contents.lock().is_down = is_down;
    }

    /// Fails while it is down.
    pub(super) fn reach(&self, image: &ImageReference) -> Result<(), EngineError> {
        match self.contents.lock().is_down {
            true => Err(EngineError::RegistryUnavailable {
                image: image.familiar(),
                detail: "connection refused".to_owned(),
            }),
            false => Ok(()),
        }
    }

    /// `layers`: see [`FakeImage::layers`].
    pub(crate) fn push(&self, image: ImageReference, layers: Vec<u64>) {
        let published = FakeImage::new(&image, layers, ARCH);
        let mut contents = self.contents.lock();
        for engine in &contents.engines {
            engine.publish_image(&image, published.clone());
        }
        contents.images.push((image, published));
    }

    pub(super) fn add(&self, engine: Fake) {
        let mut contents = self.contents.lock();
        for (image, published) in &contents.images {
            engine.publish_image(image, published.clone());
        }
        contents.engines.push(engine);
    }

    pub(super) fn next_pull(&self) -> u64 {
        let mut contents = self.contents.lock();
        contents.pulls += 1;
        contents.pulls
    }

    pub(super) fn next_start(&self) -> u64 {
        let mut contents = self.contents.lock();
        contents.starts += 1;
        contents.starts
    }
}
