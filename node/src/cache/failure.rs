//! The errors of requests that did not reach their group.

use longshore_core::GroupId;
use longshore_core::machine::GroupError;
use longshore_model::messages::uncertain::is_outcome_unknown;
use longshore_redis::reply::Reply;

use super::plan::refusal;
use super::whole::WholeError;
use crate::fleet::ring::PartitionRouterError;
use crate::telemetry::counters::KeyOutcome;

/// Whether the group was out of reach, and the request certainly has no effect.
pub(super) fn is_unavailable(error: &PartitionRouterError) -> bool {
    matches!(
        error,
        PartitionRouterError::Group { error: GroupError::NoQuorum { .. } | GroupError::NotLeader { .. }, .. }
            | PartitionRouterError::NoRing
            | PartitionRouterError::Unsettled
    )
}

/// Clients repeat `CLUSTERDOWN` by themselves, so it is only for requests that had no effect.
pub(super) fn failure(error: &PartitionRouterError) -> Reply {
    match error {
        PartitionRouterError::Key(error) => refusal(error),
        PartitionRouterError::Group {
            error: GroupError::OutcomeUnknown { .. } | GroupError::ClientExpired(_),
            ..
        } => Reply::error(format!("{error}; read the key before you try again")),
        _ if is_unavailable(error) => Reply::Error(format!("CLUSTERDOWN {error}; nothing was done")),
        _ => Reply::error(error),
    }
}

pub(super) fn whole_failure(error: &WholeError) -> Reply {
    match error {
        WholeError::Group(error) => failure(error),
        WholeError::Refused(why) => Reply::error(why),
    }
}

/// The request waited in vain until its deadline, and was not sent.
pub(super) fn timed_out(group: GroupId) -> GroupError {
    GroupError::NoQuorum { group, detail: "no answer within the write timeout".into() }
}

/// How a reply counts in the metrics.
pub(super) fn outcome(reply: &Reply) -> KeyOutcome {
    match reply {
        Reply::Error(text) if is_outcome_unknown(text) => KeyOutcome::Unknown,
        Reply::Error(text) if text.starts_with("CLUSTERDOWN") => KeyOutcome::Unavailable,
        Reply::Error(_) => KeyOutcome::Refused,
        Reply::Encoded(bytes) if bytes.starts_with(b"-") => KeyOutcome::Refused,
        _ => KeyOutcome::Done,
    }
}
