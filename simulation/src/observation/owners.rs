//! What two developers try with each other's projects.

use serde::Serialize;

/// What outlives a project, and stays its owner's.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub enum Possession {
    Name(String),
    Image(String),
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub enum OwnerEvent {
    /// The fleet has accepted a deploy that uses it.
    Used { user: String, possession: Possession },
    /// The fleet has refused such a deploy for the user's rights.
    Denied { user: String, possession: Possession, why: String },
}
