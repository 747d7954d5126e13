//! What clients see that validate the fleet.

use serde::Serialize;

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub enum ValidationEvent {
    /// `doctor` has got its reply.
    Examined { took_ms: u64 },
    /// A client begins to put load on the fleet.
    Began { client: u32 },
    /// It has ended, or was killed.
    Ended { client: u32 },
    /// The stress phase of the last validation, after the faults.
    Stressed { has_passed: bool, summary: String },
    /// Keys and probes, ten minutes after a last validation was killed.
    Left { keys: usize, probes: usize },
}
