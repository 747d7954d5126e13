//! Finds the projects that matter to a deploy, so that it need not read the others. Since release
//! 0.31.0.
//!
//! Invariant: every project that can change the result of a deploy's checks has a [`Mark`] that
//! [`Service::sought_marks`] lists, or shares a network with a project that has one. A new check
//! against other projects needs its mark here. A project that is found needlessly does no harm.

use std::collections::BTreeSet;

use bincode::{Decode, Encode};

use super::record::Project;
use super::service::{Pin, Service};
use crate::ingress::wildcard_of;

/// Something that a project has, and that can matter to the deploy of another one.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
pub enum Mark {
    ProjectName(String),
    Network(String),
    Volume(String),
    ContainerName(String),
    HostPort(u16),
    Domain(String),
    /// The name of an image without its tag.
    Repository(String),
    AnyRoute,
    /// It looks for newer images on a schedule, which counts towards the registry's limit.
    UpdateSchedule,
    /// It is from before release 0.17.0, so it reaches the services that are still open.
    OlderThanWalls,
}

impl Service {
    /// The ports that it takes on a host, through the proxy or through the engine.
    pub fn host_ports(&self) -> impl Iterator<Item = u16> {
        let of_engine = self.container.ports.iter().filter_map(|port| port.host_port);
        self.published.iter().map(|published| published.port).chain(of_engine)
    }

    /// The repositories of the images that it runs or builds.
    pub fn repositories(&self) -> impl Iterator<Item = String> {
        let built = self.setup().builds().flat_map(|build| &build.tags);
        let of_hooks = self.routine.pre_start.iter().filter_map(|hook| hook.image.as_ref());
        built.chain(of_hooks).chain([&self.container.image]).map(|image| image.name())
    }

    /// The marks of other projects that matter if this service is deployed or replaced.
    /// `ingress_ports`: those on which the proxies serve routes.
    pub fn sought_marks(&self, ingress_ports: [u16; 2]) -> Vec<Mark> {
        let mut marks = self.shared_marks();
        let setup = self.setup();
        marks.extend(setup.compose.network_keys.keys().cloned().map(Mark::Network));
        marks.extend(setup.compose.volume_keys.keys().cloned().map(Mark::Volume));
        // Many projects may run the same image, but only one may build it.
        marks.extend(setup.builds().flat_map(|build| &build.tags).map(|tag| Mark::Repository(tag.name())));

        for route in &self.web.routes {
            marks.push(Mark::Domain(wildcard_of(&route.domain)));
            marks.extend(route.forward_auth.iter().map(|gate| Mark::ProjectName(gate.project.clone())));
            marks.extend(ingress_ports.map(Mark::HostPort));
        }
        if self.host_ports().any(|port| ingress_ports.contains(&port)) {
            marks.push(Mark::AnyRoute);
        }
        if !self.walls.is_closed {
            marks.push(Mark::OlderThanWalls);
        }
        marks
    }

    /// The marks by which the deploys of other projects find this service.
    fn marks(&self) -> Vec<Mark> {
        let mut marks = self.shared_marks();
        marks.extend(self.container.named_volumes().into_iter().map(|name| Mark::Volume(name.to_owned())));
        marks.extend(self.setup().loose_volumes.iter().cloned().map(Mark::Volume));
        marks.extend(self.repositories().map(Mark::Repository));
        if !self.web.routes.is_empty() {
            marks.push(Mark::AnyRoute);
        }
        if !self.walls.is_of_new_project {
            marks.push(Mark::OlderThanWalls);
        }
        marks
    }

    /// The marks that matter to two services if both have them.
    fn shared_marks(&self) -> Vec<Mark> {
        let mut marks = vec![Mark::ContainerName(self.container_name.clone())];
        let attachments = self.setup().networks.iter();
        // Docker's own networks, such as `bridge`, have no names, and tie no projects together.
        let named = attachments.filter(|used| !used.aliases.is_empty() || !used.network.is_external);
        marks.extend(named.map(|used| Mark::Network(used.network.name.clone())));
        marks.extend(self.host_ports().map(Mark::HostPort));
        marks.extend(self.web.routes.iter().map(|route| Mark::Domain(route.domain.clone())));
        if self.routine.update.as_ref().is_some_and(|update| update.schedule.is_some()) {
            marks.push(Mark::UpdateSchedule);
        }
        marks
    }
}

impl Project {
    /// Whether it has one of these marks, or would have it again if its present deploy failed.
    pub fn has_any(&self, sought: &BTreeSet<Mark>) -> bool {
        let volumes = self.data.keys().filter_map(|pin| match pin {
            Pin::Volume(name) => Some(Mark::Volume(name.clone())),
            Pin::Folder(_) => None,
        });
        let of_services = self.all_services().flat_map(Service::marks);
        let mut marks = of_services.chain(volumes).chain([Mark::ProjectName(self.name.to_string())]);
        marks.any(|mark| sought.contains(&mark))
    }
}
