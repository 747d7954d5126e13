//! The reasons not to trust a copy.

use bincode::{Decode, Encode};
use serde::{Deserialize, Serialize};

/// Why a copy is neither mounted nor promoted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode, Serialize, Deserialize, thiserror::Error)]
#[serde(rename_all = "snake_case")]
pub enum Doubt {
    #[error("its disk has failed a write or a sync")]
    Failed,
    #[error("its files were deleted or replaced")]
    Deleted,
    #[error("its image was cut short, or belongs to another copy")]
    Foreign,
    #[error("it was set back to an earlier state")]
    SetBack,
    #[error("its image is mounted by hand")]
    InUse,
    #[error("its image was mounted or repaired by hand")]
    MountedByHand,
    /// Two copies cannot tell which one is right, so the mirror is not overwritten.
    #[error("it differs from the other copy near byte {offset}")]
    Differs { offset: u64 },
}
