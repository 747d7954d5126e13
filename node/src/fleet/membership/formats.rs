//! Format levels: when the fleet may write the formats of a later release, and how this node
//! follows.

use std::sync::Arc;
use std::time::Duration;

use longshore_core::machine::GroupError;
use longshore_core::{FormatLevel, Runtime};
use longshore_model::control::ControlState;
use tokio_util::sync::CancellationToken;

use crate::core::Core;
use crate::core::node_store::NodeStore;

/// How long to wait until the fleet raises its level, once all members know the new one.
const RAISE_TIMEOUT: Duration = Duration::from_secs(15);

/// The highest level that every member knows, even those that are down. Limited to the levels that
/// this program knows.
pub(crate) fn known_by_all(state: &ControlState) -> FormatLevel {
    let known = state.membership.members().map(|node| FormatLevel::known_by(&node.profile.version));
    known.min().unwrap_or(FormatLevel::V0_1)
}

/// Waits until the fleet uses `level`, if every member knows it. A fleet raises its level some
/// seconds after it was founded, or after its last node was upgraded.
///
/// # Errors
/// [`GroupError::NotYet`] if some member does not know the level.
pub(crate) async fn until_agreed(core: &Core, level: FormatLevel) -> Result<(), GroupError> {
    if core.group.with_state(known_by_all) >= level {
        // After a timeout, the check below returns the same error.
        let _ = Runtime::timeout(RAISE_TIMEOUT, core.formats.until(level)).await;
    }
    core.formats.check(level)
}

/// Waits for a pending raise of the level. For work that loses features with older formats.
pub(crate) async fn until_raised(core: &Core) {
    if core.formats.agreed() < FormatLevel::LATEST {
        // After a timeout, the work goes on without those features.
        let _ = until_agreed(core, core.group.with_state(known_by_all)).await;
    }
}

/// Lets this node write new formats once the control group's level shows that all members know
/// them. Runs until stopped.
pub(crate) async fn follow_level(core: Arc<Core>, store: NodeStore, stop: CancellationToken) {
    let mut seen = 0;
    loop {
        let level = core.group.level();
        if level > core.formats.agreed() {
            // First make sure that older programs refuse this data folder.
            match store.raise_level(level) {
                Ok(()) => core.formats.agree(level),
                Err(error) => tracing::error!(%error, "cannot raise the format level of the state directory"),
            }
        }
        tokio::select! {
            biased;
            () = stop.cancelled() => return,
            version = core.group.changed(seen) => seen = version,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use longshore_core::NodeId;
    use longshore_core::membership::{MemberStatus, NodeProfile};

    use super::*;

    fn fleet(versions: &[&str]) -> ControlState {
        let mut state = ControlState::default();
        for (number, version) in (1u8..).zip(versions) {
            let profile = NodeProfile {
                name: format!("node-{number}"),
                address: ([127, 0, 0, number], 7400).into(),
                zone: None,
                region: None,
                labels: BTreeMap::new(),
                version: (*version).to_owned(),
                weight: 1024,
            };
            state.membership.admit([number; 32], profile, 0).expect("there is room");
        }
        state
    }

    #[test]
    fn departed_nodes_do_not_hold_the_level_back() {
        let mut state = fleet(&["0.2.0", "0.1.0", "0.2.1"]);
        assert_eq!(known_by_all(&state), FormatLevel::V0_1);
        state.membership.set_standing(NodeId(2), MemberStatus::Leaving).expect("it is there");
        assert_eq!(known_by_all(&state), FormatLevel::V0_1, "it still applies entries");
        state.membership.set_standing(NodeId(2), MemberStatus::Left).expect("it is there");
        assert_eq!(known_by_all(&state), FormatLevel::V0_2);
        assert_eq!(known_by_all(&ControlState::default()), FormatLevel::V0_1);
    }

    #[test]
    fn every_member_knows_the_level() {
        let releases = ["0.1.0", "0.1.9", "0.2.0", "0.3.0"];
        for versions in releases.iter().flat_map(|a| releases.iter().map(move |b| [*a, *b, "0.2.0"])) {
            let level = known_by_all(&fleet(&versions));
            let known = versions.map(FormatLevel::known_by);
            assert_eq!(known.iter().min(), Some(&level), "{versions:?}");
        }
    }
}
