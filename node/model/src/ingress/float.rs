//! When the floating address leaves its holder.
//!
//! The node lease is not used: it would take the address down with the majority, and two holders
//! for a moment harm no data.

/// A node is suspect half a second after it was last heard, so this makes 2 s.
const PROBED_AFTER_MS: u64 = 1_500;
const GIVEN_UP_AFTER_MS: u64 = 60_000;

/// What the leader knows of the holder.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HolderCondition {
    Serves,
    /// There is none, it is drained or removed, or its proxy is down.
    Unfit,
    /// Its node has been suspect for so many ms. Its proxy may still serve.
    Silent(u64),
}

/// What the leader does about it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FloatAction {
    Keep,
    MoveUnlessItAnswers,
    Move,
}

impl HolderCondition {
    pub fn action(self) -> FloatAction {
        longshore_core::mutant!("wait-for-a-dead-holder" => if matches!(self, Self::Silent(_)) {
            return FloatAction::Keep;
        });
        match self {
            Self::Serves | Self::Silent(..PROBED_AFTER_MS) => FloatAction::Keep,
            Self::Silent(PROBED_AFTER_MS..GIVEN_UP_AFTER_MS) => FloatAction::MoveUnlessItAnswers,
            Self::Silent(_) | Self::Unfit => FloatAction::Move,
        }
    }
}
