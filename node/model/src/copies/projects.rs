//! The copy of a whole project.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;

use super::Copier;
use super::excuses::{Excuses, excuses_of};
use crate::container::{PortMapping, Protocol};
use crate::operations::RunPlan;
use crate::projects::{Copies, Patience, SavedProject, Service, Walls, set_versions};

/// A project that can run beside its original.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ProjectCopy {
    pub project: SavedProject,
    /// The runs with volumes, in the order of the original's.
    pub runs: Vec<RunPlan>,
    /// The services that stay stopped, because they could act on the original through their host.
    pub left_out: BTreeSet<String>,
    /// Empty unless it is a test.
    pub excuses: Excuses,
}

impl Copier<'_> {
    /// `runs`: those of the point.
    pub fn project(&self, original: &SavedProject, runs: &[RunPlan]) -> ProjectCopy {
        let siblings = BTreeSet::from_iter(original.services.iter().map(|it| it.container_name.clone()));
        let left_out = self.left_out(original);
        let mut project = original.clone();

        for service in &mut project.services {
            self.service(service, &siblings);
            service.needs.retain(|(needed, _)| !left_out.contains(needed));
        }
        set_versions(&mut project.services);

        // A scheduled job would send the original's mail, or overwrite its exports.
        let scheduled = original.services.iter().filter(|it| it.is_on_demand()).map(|it| it.name.clone());
        project.stopped = scheduled.chain(left_out.clone()).collect();
        project.patience = Patience::Usual;
        project.stores.began_in_place.clear();
        if self.is_test {
            // Its servers may not listen without the internet, and it publishes no port.
            project.listened.clear();
        } else {
            project.expect_listeners_of(original, &left_out);
        }
        project.stores.written.values_mut().for_each(|volume| *volume = self.resource_name(volume));

        let runs = runs.iter().map(|run| self.run(run, original, &project, &siblings)).collect();
        let excuses = if self.is_test { excuses_of(original) } else { Excuses::new() };
        ProjectCopy { project, runs, left_out, excuses }
    }

    fn left_out(&self, original: &SavedProject) -> BTreeSet<String> {
        let mut names = BTreeSet::new();
        for service in &original.services {
            if self.leaves_out(&service.container) || service.shares.iter().any(|owner| names.contains(owner))
            {
                names.insert(service.name.clone());
            }
        }
        names
    }

    fn service(&self, service: &mut Service, siblings: &BTreeSet<String>) {
        service.container_name = self.container_name(&service.container_name);
        self.service_container(&mut service.container, siblings);
        self.use_free_ports(service);

        *service.walls = Walls { allow: Vec::new(), is_closed: true, is_of_new_project: true };
        service.routine.update = None;
        service.copies = service.declared_copies();
        service.elasticity = Default::default();

        // Internal networks end at their host, and do not lead to a cache.
        if self.is_test {
            service.copies = Copies::Replicas(service.has_replicas().into());
            service.places = Default::default();
            *service.stays_home = Some(true);
            *service.cache = None;
        }
    }

    /// The original keeps its published ports and its names. What only the ingress has served may
    /// count on its logins, so that port is opened on loopback.
    fn use_free_ports(&self, service: &mut Service) {
        let published = std::mem::take(&mut service.published).into_iter().map(|port| (port.target, port.ip));
        let routes = std::mem::take(&mut *service.web).routes.into_iter();
        let routed = routes.filter_map(|route| Some((route.port?, Some(Ipv4Addr::LOCALHOST.into()))));
        let can_publish = !self.is_test && !service.setup().networks.is_empty();

        for (port, ip) in BTreeSet::from_iter(published.chain(routed)) {
            service.exposed.push(port);
            if can_publish {
                service.container.ports.push(PortMapping {
                    ip,
                    host_port: None,
                    port,
                    protocol: Protocol::Tcp,
                });
            }
        }
    }

    fn run(
        &self,
        run: &RunPlan,
        original: &SavedProject,
        copy: &SavedProject,
        siblings: &BTreeSet<String>,
    ) -> RunPlan {
        let mut run = run.clone();
        let Some(setup) = run.spec.container.service.clone() else {
            // A plain container in the project's session shares its volumes.
            self.service_container(&mut run.spec.container, siblings);
            run.spec.container.network = None;
            self.plain_run(&mut run, &BTreeSet::new());
            return run;
        };
        run.spec.name = Some(self.container_name(run.name()));
        self.service_container(&mut run.spec.container, siblings);

        let is_current = original.service(&setup.service).is_some_and(|it| it.version() == setup.version);
        match copy.service(&setup.service) {
            Some(service) if is_current => {
                run.stopped |= copy.stopped.contains(&service.name);
                run.spec.container.ports.clone_from(&service.container.ports);
                run.spec.container.service.iter_mut().for_each(|it| it.version = service.version());
            }
            _ => run.shelve(),
        }
        run
    }
}
