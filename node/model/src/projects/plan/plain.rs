//! The health gate for a restored container that no planner looks after.

use longshore_core::machine::LogTime;

use super::gate::{Entrant, Gate};
use super::world::SeenContainer;
use crate::container::{Restart, ServiceSetup};
use crate::operations::{CopyState, Kept};
use crate::projects::record::{Project, TrialKind};
use crate::projects::service::{Copies, Service};

/// Judges a run with one container as the only service of a new project.
pub fn judge_run(run: &Kept, seen: Option<&SeenContainer>, now: LogTime) -> Gate {
    let copy = &run.copies[0];
    // It ran at the time of its point, so it is no job.
    if copy.state == CopyState::Completed {
        return Gate::Failed("exited with code 0".to_owned());
    }

    let entrant = Entrant {
        project: &Project::named(run.session.clone()),
        service: &as_service(run),
        is_spread: false,
        may_restart: false,
        kind: TrialKind::Added,
        copy,
        seen,
    };
    entrant.judge(now)
}

fn as_service(run: &Kept) -> Service {
    let mut container = run.spec.container.clone();
    let setup = ServiceSetup { restart: Restart::OnFailure, ..ServiceSetup::default() };
    container.service.get_or_insert(Box::new(setup));

    Service {
        name: run.name(),
        container,
        container_name: run.name(),
        copies: Copies::Replicas(1),
        stays_home: Default::default(),
        ties: Default::default(),
        walls: Default::default(),
        routine: Default::default(),
        web: Default::default(),
        elasticity: Default::default(),
        tar_hook: Default::default(),
        cache: Default::default(),
        places: Default::default(),
        needs: Vec::new(),
        shares: Vec::new(),
        update: Default::default(),
        published: Vec::new(),
        exposed: Vec::new(),
    }
}
