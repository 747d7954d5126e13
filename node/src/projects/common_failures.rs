//! Tells a sick container from a service whose containers all fail for one reason, such as a
//! database that is down.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures_util::future::join_all;
use longshore_model::operations::{CopyState, Origin, SubOperationId};

use super::Projects;
use super::calls::Failing;

/// After this time one container is restarted all the same: all of them may hang.
const PATIENCE_MS: u64 = 600_000;
/// Most other containers whose hosts are asked.
const ASKED_MAX: usize = 8;

/// Whether all `others` fail like the container `own`, and that one should not be restarted yet.
fn is_common(own: SubOperationId, others: &[SubOperationId], failing: &Failing) -> bool {
    !others.is_empty()
        && others.iter().all(|part| failing.contains_key(part))
        && failing.get(&own).is_some_and(|unhealthy_ms| *unhealthy_ms < PATIENCE_MS)
}

impl Projects {
    /// Whether the last health checks of the service's other containers have failed too, so that a
    /// restart of the unhealthy container `origin` would not help. False if that container is the
    /// only one or has been unhealthy for long, or if the project's Raft group or a living host
    /// does not answer.
    pub(crate) async fn do_all_fail(self: Arc<Self>, project: String, origin: Origin) -> bool {
        let core = &self.parts.core;
        let Ok(name) = project.parse() else { return false };
        let Ok(Some(info)) = self.router.project(&name).await else { return false };

        // The other running containers of the same version of the service, and their hosts.
        // `origin.kept` names the container's run. `origin.sub` and `copy.part` both identify a
        // container, by the sub-operation that has created it.
        let own_run = info.runs.iter().filter(|run| origin.kept.is_some_and(|copy| copy.run == run.run));
        let siblings = own_run.flat_map(|run| &run.copies).filter(|copy| {
            copy.part != origin.sub && matches!(copy.state, CopyState::Up { .. }) && core.is_alive(copy.node)
        });
        let mut others = Vec::new();
        let mut nodes = BTreeSet::from([core.me]);
        for copy in siblings.take(ASKED_MAX) {
            others.push(copy.part);
            nodes.insert(copy.node);
        }

        let ask = |node| self.failing(node, project.clone());
        let answers = join_all(nodes.into_iter().map(ask)).await;
        let failing: Failing = answers.into_iter().flatten().flatten().collect();
        is_common(origin.sub, &others, &failing)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failure_is_common_if_all_others_have_it_and_only_for_a_while() {
        let [own, second, third] =
            [0, 1, 2].map(|index| SubOperationId { operation: "op-5-8-0".parse().unwrap(), index });
        let failing = |own_ms| Failing::from([(own, own_ms), (second, 0)]);
        assert!(is_common(own, &[second], &failing(PATIENCE_MS - 1)));
        assert!(!is_common(own, &[second], &failing(PATIENCE_MS)), "all may hang");
        assert!(!is_common(own, &[second, third], &failing(0)), "one is healthy");
        assert!(!is_common(own, &[], &failing(0)), "it is the only one");
    }
}
