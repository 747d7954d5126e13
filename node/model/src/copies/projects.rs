//! The copy of a whole project.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;

use super::Copier;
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
    /// The services whose failure says nothing about the point: they may need what a test
    /// withholds.
    pub excused: BTreeSet<String>,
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
        // Its servers may not listen without the networks of their original.
        project.listened.clear();
        project.stores.written.values_mut().for_each(|volume| *volume = self.resource_name(volume));

        let runs = runs.iter().map(|run| self.run(run, original, &project, &siblings)).collect();
        let excused = if self.is_test { excused_in_a_test(original, &left_out) } else { BTreeSet::new() };
        ProjectCopy { project, runs, left_out, excused }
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
        match copy.service(&setup.service).filter(|_| is_current) {
            Some(service) => {
                run.stopped |= copy.stopped.contains(&service.name);
                run.spec.container.ports.clone_from(&service.container.ports);
                run.spec.container.service.iter_mut().for_each(|it| it.version = service.version());
            }
            None => run.shelve(),
        }
        run
    }
}

/// A test must bring up the services with data and those that serve clients, with all that they
/// need. Others, such as a tunnel or a mailer, may not start without the internet.
fn excused_in_a_test(original: &SavedProject, left_out: &BTreeSet<String>) -> BTreeSet<String> {
    let services = original.services_with_stores();

    let mut cut_off = left_out.clone();
    for service in &services {
        let lacks_a_need = service.needs.iter().any(|(needed, _)| cut_off.contains(needed));
        if lacks_a_need
            || service.cache.is_some()
            || service.container.named_volumes().is_empty() && has_foreign_network(service)
        {
            cut_off.insert(service.name.clone());
        }
    }

    let mut required = BTreeSet::new();
    for service in services.iter().rev().filter(|service| !cut_off.contains(&service.name)) {
        let has_data = !service.container.named_volumes().is_empty();
        if has_data || service.has_ports() || required.contains(&service.name) {
            required.insert(&service.name);
            required.extend(service.needs.iter().map(|(needed, _)| needed));
        }
    }
    services.iter().map(|service| &service.name).filter(|name| !required.contains(name)).cloned().collect()
}

/// Whether it may count on neighbours or addresses that a copy does not have.
fn has_foreign_network(service: &Service) -> bool {
    let mut networks = service.setup().networks.iter().map(|attachment| &attachment.network);
    let is_on_the_host = service.container.network.as_deref() == Some("host");
    is_on_the_host || networks.any(|network| network.is_external || !network.subnets.is_empty())
}
