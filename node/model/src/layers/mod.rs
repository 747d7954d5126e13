//! The images that the fleet stores: their records in the control group, and what needs them. See
//! `docs/design/images.md`. Since release 0.20.0.
//!
//! Must never: decide which nodes are alive.

mod holders;
mod listing;
mod needs;
mod platform;
mod record;
#[cfg(test)]
mod recorded_tests;
mod table;
#[cfg(test)]
mod tests;

pub use holders::{COPIES, COPIES_MIN, Storer, choose_holders};
pub use listing::{Blob, CONFIG_BYTES_MAX, Compression, LAYERS_MAX, Layer, Listing, Sha256};
pub use needs::{ImageNeed, NEEDS_PAGE, NeedReason};
pub use platform::Platform;
pub use record::{Content, ImageKey, ImageOrigin, ImageRecord, ImageSource, Variant};
pub(crate) use table::ImageError;
pub use table::{IMAGES_MAX, ImageChange, ImageCommand, PLATFORMS_MAX, StoredImages, VariantChange};
