//! Requests between nodes for `doctor` and `validate`. Since release 0.13.0.
//!
//! Replies are the API's types in JSON, so that releases can add fields.

use bincode::{Decode, Encode};
use longshore_api::types::{LOAD_COUNT_MAX, LOAD_MS_MAX};

use crate::wire::{self, Kind, Message};

/// A request. The names of the replies follow.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub(crate) enum Call {
    /// `Vec<Finding>`
    Examine,
    /// `NodeVitals`
    Vitals,
    /// `LoadResult`
    Load(Share),
    /// `()`, a moment before the process ends.
    Kill,
}

/// One node's part of a load.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub(crate) struct Share {
    pub(crate) work: ShareWork,
    pub(crate) count: u32,
    pub(crate) over_ms: u32,
    /// Before the first request, so that the nodes do not send at the same moments.
    pub(crate) delay_us: u32,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub(crate) enum ShareWork {
    Probe,
    LocalProbe,
    Put,
    Get,
}

impl Message for Call {
    const KIND: Kind = Kind::Validation;

    fn check(&self) -> Result<(), String> {
        let Self::Load(share) = self else { return Ok(()) };
        wire::at_most(share.count as usize, LOAD_COUNT_MAX as usize, "requests")?;
        wire::at_most(share.over_ms.max(share.delay_us / 1_000) as usize, LOAD_MS_MAX as usize, "ms")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn loads_beyond_the_limits_are_refused() {
        let most = Share { work: ShareWork::Put, count: LOAD_COUNT_MAX, over_ms: LOAD_MS_MAX, delay_us: 0 };
        wire::tests::survives(&Call::Load(most));
        for more in [
            Share { count: LOAD_COUNT_MAX + 1, ..most },
            Share { over_ms: LOAD_MS_MAX + 1, ..most },
            Share { delay_us: u32::MAX, ..most },
        ] {
            assert!(wire::decode::<Call>(&wire::encode(&Call::Load(more))).is_err(), "{more:?}");
        }
    }
}
