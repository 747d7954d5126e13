//! What projects would lack when they come back, in words for `longshore status`.

use std::sync::Arc;

use bincode::{Decode, Encode};
pub(super) use longshore_api::overview::words::in_words;
use longshore_model::comeback::{Lack, LackKind, Subject, Waiver, warnings};
use longshore_model::operations::placement::Candidate;
use longshore_model::operations::{Kept, RunPlan};
use longshore_model::partition::{PartitionState, WorkVersion};
use longshore_model::sessions::{Session, common_home};

use super::Points;
use super::way_back::WayBack;
use crate::core::planning::PlanningBasis;

/// A way in which a session's data could be lost, with the command that helps.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub(crate) struct Gap {
    pub(crate) session: String,
    pub(crate) what: String,
    pub(crate) hint: String,
    /// The session's policy is not met. Otherwise it has none, or only lacks a second holder.
    pub(crate) is_failure: bool,
}

/// The result of [`Points::uncovered_in`] is reused until one of these versions changes.
#[derive(PartialEq)]
pub(super) struct StateVersions {
    pub(super) group: WorkVersion,
    pub(super) control: Arc<PlanningBasis>,
}

impl Points {
    /// What `up` and `status` warn of. `fleet`: see [`Self::fleet_at_its_best`].
    pub(crate) fn warnings(&self, subject: Subject<'_>, fleet: &[Candidate]) -> Vec<Lack> {
        let has_target = self.target_of(subject.session, subject.project.is_some()).is_some();
        warnings(subject, fleet, has_target)
    }

    /// One warning for each thing that an application of this group would lack after a restore.
    pub(super) fn uncovered_in(&self, state: &PartitionState) -> Vec<Gap> {
        let fleet = self.fleet_at_its_best();
        let mut gaps = Vec::new();
        for name in state.applications() {
            // A session may have no record of its own. It then has the default settings.
            let default_session = Session::named(name.clone());
            let session = state.sessions().get(name).unwrap_or(&default_session);
            let project = state.projects().get(name).filter(|project| !project.services.is_empty());
            let runs = Vec::from_iter(state.operations().stateful(name).map(RunPlan::of));

            for lack in self.warnings(Subject { session, project, runs: &runs }, &fleet) {
                gaps.push(Gap {
                    session: name.to_string(),
                    what: lack.to_string(),
                    hint: lack.hint().unwrap_or_default(),
                    // Only this kind counts as a backup policy that is not met.
                    is_failure: matches!(lack.kind, LackKind::TooLarge(_)),
                });
            }
        }
        gaps
    }

    /// If the hint of `gap` is a failover command that would be refused, adds the reason to its
    /// text, and replaces the hint by one that helps. Any other gap is returned unchanged.
    pub(super) fn with_obstacles(&self, mut gap: Gap, state: &PartitionState, runs: &[&Kept]) -> Gap {
        let Some(session) = runs.first().and_then(|run| state.sessions().get(&run.session)) else {
            return gap;
        };
        let Some(WayBack::Failover(mut failover)) = self.way_back(session, runs) else { return gap };
        if gap.hint != failover.to_string() {
            return gap;
        }

        let plans = Vec::from_iter(runs.iter().map(|run| RunPlan::of(run)));
        let subject = Subject { session, project: state.projects().get(&session.name), runs: &plans };
        let Ok(comeback) = self.comeback_elsewhere(subject, None, common_home(runs)) else { return gap };
        if let Some(obstacle) = comeback.obstacles(Waiver::None).first() {
            gap.what += &format!("; {obstacle}");
            // Some host would take the project without its absolute paths.
            if comeback.needs_waiver() {
                failover.without_paths = true;
                gap.hint = failover.to_string();
            } else {
                gap.hint = obstacle.hint().unwrap_or(gap.hint);
            }
        }
        gap
    }
}
