//! The health gate for a restored container that no planner looks after.

use longshore_core::machine::LogTime;

use super::gate::{Entrant, Gate};
use super::listeners::{SLOW_STARTS_MAX, usual_start_ms};
use super::world::SeenContainer;
use crate::container::{Restart, ServiceSetup};
use crate::messages::deploy_failure::exited_with;
use crate::operations::{CopyState, Kept};
use crate::projects::record::{Project, TrialKind};
use crate::projects::service::{Copies, Service};

/// The health gate for a restored run that has one container, and that no project's planner judges.
/// It is judged like the only service of a new project.
pub fn judge_run(run: &Kept, seen: Option<&SeenContainer>, now: LogTime) -> Gate {
    let copy = &run.copies[0];
    // It was running when the recovery point was taken, so even exit code 0 is a failure.
    if copy.state == CopyState::Completed {
        return Gate::Failed(exited_with(0));
    }

    let service = as_service(run);
    let entrant = Entrant {
        project: &Project::named(run.session.clone()),
        service: &service,
        // It stays on one host, unlike the containers of a service that is spread over the fleet.
        is_spread: false,
        may_restart: false,
        kind: TrialKind::Added,
        copy,
        seen,
    };
    entrant.judge(now).and_then(|| judge_listeners(run, &service, seen, now))
}

/// If the container listened on a published port before the restore, it must listen again. Any of
/// its published ports will do, since with older data it may open other ones.
fn judge_listeners(run: &Kept, service: &Service, seen: Option<&SeenContainer>, now: LogTime) -> Gate {
    let CopyState::Up { since, .. } = run.copies[0].state else { return Gate::Passed };
    let Some(port) = run.listened_port() else { return Gate::Passed };
    let Some(open) = seen.and_then(SeenContainer::open_ports) else { return Gate::Passed };

    // The ports that an image exposes matter only to HTTP routes, and this service has none.
    let exposed_by_image = [];
    let published = service.client_ports(&exposed_by_image);
    // A container that is restored only to test a recovery point publishes nothing.
    let is_port_published = published.contains(&port);
    let listens_on_any = !published.is_disjoint(&open);
    if !is_port_published || listens_on_any {
        return Gate::Passed;
    }

    let limit_ms = usual_start_ms(service).saturating_mul(SLOW_STARTS_MAX);
    let seconds = limit_ms.div_ceil(1_000);
    if now.0.saturating_sub(since.0) < limit_ms {
        return Gate::Pending(format!("has {seconds} s to listen on port {port}"));
    }
    Gate::Failed(format!("does not listen on port {port} after {seconds} s, although it did before"))
}

/// A service with the run's container, and with the defaults of all other settings.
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
