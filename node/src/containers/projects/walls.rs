//! Tells the proxy which containers of this host may reach which services. Pure.

use std::collections::BTreeMap;

use longshore_model::projects::{ProjectRoutes, ServiceRoutes};
use longshore_proxy as proxy;

use super::PROJECT_LABEL;
use super::containers::Hosted;
use crate::ports::Subnet;

/// The projects with a container on this host, each with whether it is from release 0.17.0 or
/// later.
#[derive(PartialEq)]
pub(super) struct LocalProjects(BTreeMap<String, bool>);

impl LocalProjects {
    pub(super) fn new(projects: &[&ProjectRoutes], hosted: &[Hosted]) -> Self {
        let mut local: BTreeMap<_, _> =
            hosted.iter().map(|it| (it.label(PROJECT_LABEL).to_owned(), true)).collect();
        for project in projects {
            if let Some(is_new) = local.get_mut(&*project.name) {
                *is_new = project.services.iter().all(|it| it.walls.is_of_new_project);
            }
        }
        Self(local)
    }

    pub(super) fn has(&self, project: &str) -> bool {
        self.0.contains_key(project)
    }

    /// `None`: a node of release 0.14 has sent the routes, without networks.
    pub(super) fn walls_of(&self, service: &ServiceRoutes) -> Option<proxy::Walls> {
        let admitted = self.0.iter().filter(|(name, is_new)| service.walls.admit(name, **is_new));
        Some(proxy::Walls {
            names: service.site.0.as_ref()?.names.clone(),
            projects: admitted.map(|(name, _)| name.clone()).collect(),
            is_open: !service.walls.is_closed,
        })
    }
}

pub(super) fn clients(hosted: &[Hosted]) -> Vec<proxy::Client> {
    let running = hosted.iter().filter(|it| it.details.running_ms.is_some());
    let client = |it: &Hosted| proxy::Client {
        project: it.label(PROJECT_LABEL).to_owned(),
        service: it.label(super::SERVICE_LABEL).to_owned(),
        addresses: it.details.endpoints.iter().map(|(name, (ip, _))| (name.clone(), (*ip).into())).collect(),
    };
    running.map(client).collect()
}

pub(super) fn bridges(hosted: &[Hosted], tests_firewall: bool) -> Vec<proxy::Bridge> {
    let mut all = BTreeMap::new();
    for it in hosted {
        for (gateway, subnet) in &it.details.bridges {
            let project = it.label(PROJECT_LABEL);
            let bridge = all.entry((project, subnet)).or_insert_with(|| proxy::Bridge {
                project: project.to_owned(),
                network: network_of(it, subnet).unwrap_or_default(),
                subnet: subnet.clone(),
                gateway: *gateway,
                uses_names: false,
            });
            bridge.uses_names |= tests_firewall && it.uses_names();
        }
    }
    all.into_values().collect()
}

fn network_of(container: &Hosted, subnet: &str) -> Option<String> {
    let (subnet, mut all) = (Subnet::parse(subnet)?, container.details.endpoints.iter());
    let found = all.find(|(_, (ip, _))| subnet.overlaps(&Subnet { address: (*ip).into(), bits: 32 }));
    found.map(|(name, _)| name.clone())
}
