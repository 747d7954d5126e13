//! Keeps services without containers: those that a user has stopped, and jobs between their runs.

use super::{Lineup, Planner};
use crate::operations::Kept;
use crate::projects::{Service, Step};

impl<'a> Planner<'a> {
    /// Whether a service should have no running container. Plans the steps for that.
    pub(super) fn rests(&mut self, lineup: &Lineup<'a>) -> bool {
        let (service, project) = (lineup.service, self.project);
        let own: Vec<&Kept> = self.info.runs_of(&service.name).collect();
        let runs = own.iter().any(|run| !run.stopped && !project.is_done(run));
        if service.is_on_demand() {
            // It was a service before, or has no use for its anchor any more.
            let has_volumes = !service.container.named_volumes().is_empty();
            let left =
                lineup.new.iter().chain(&lineup.old).filter(|it| !has_volumes || !it.copy.was_replaced());
            self.plan.steps.extend(left.filter(|_| !self.info.has_job).map(|it| Step::Release(it.id)));
            self.plan.steps.extend(runs.then(|| Step::Stop(service.name.clone())));
        } else if !project.daily.stopping.contains(&service.name) {
            return false;
        } else if let Some(user) = self.unstopped_dependant(service).filter(|_| runs) {
            self.wait(service, format!("waits for {user} to stop"));
        } else if runs || project.can_forget_stop(service, &own) {
            self.plan.steps.push(Step::Stop(service.name.clone()));
        }
        self.settled.insert(&service.name);
        true
    }

    /// A service that should stop too, needs this one, and has a container that runs.
    fn unstopped_dependant(&mut self, service: &Service) -> Option<&'a str> {
        let (project, info) = (self.project, self.info);
        let needs_it = |it: &&Service| {
            it.name != service.name && project.with_needs([it.name.clone()].into()).contains(&service.name)
        };
        let mut users =
            project.services.iter().filter(|it| project.is_stopped(it, &info.runs)).filter(needs_it);
        let found = users.find(|user| {
            let Lineup { new, old, .. } = self.lineup(user);
            new.iter().chain(&old).any(|placed| {
                let runs = self.container_of(placed).is_some_and(|seen| seen.running_ms.is_some());
                runs || placed.is_up() || self.plan.look.contains(&placed.copy.node)
            })
        });
        found.map(|user| user.name.as_str())
    }
}
