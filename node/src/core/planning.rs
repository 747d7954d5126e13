//! The parts of the control state on which the plans of projects depend.
//!
//! Most entries of the control log change none of them: claims of domains, audit events, and the
//! problems that nodes report. A fleet in trouble writes many such entries, and would get slower
//! still if each made all nodes plan all their projects again.

use std::sync::Arc;

use longshore_core::FormatLevel;
use longshore_core::membership::Membership;
use longshore_core::ring::Ring;
use longshore_model::offsite::Targets;

use super::Core;

/// While this stays equal, the control state gives no reason for a new plan.
#[derive(PartialEq, Eq)]
pub(crate) struct PlanningBasis {
    membership: Membership,
    ring: Option<Ring>,
    targets: Targets,
    secrets_revision: u64,
    level: FormatLevel,
}

impl Core {
    pub(crate) fn planning_basis(&self) -> Arc<PlanningBasis> {
        let level = self.formats.agreed();
        self.planning.get((self.group.version(), level), || {
            self.group.with_state(|state| PlanningBasis {
                membership: state.membership.clone(),
                ring: state.ring.clone(),
                targets: state.targets.clone(),
                secrets_revision: state.secrets.revision(),
                level,
            })
        })
    }
}
