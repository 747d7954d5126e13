//! What a project needs of a host: that it meets the constraints, and has the absolute paths and
//! the external networks.

use std::collections::{BTreeMap, BTreeSet};

use longshore_core::NodeId;

use super::{Comeback, Lack, LackKind, Subject, Waiver};
use crate::operations::placement::{Candidate, Requirements};
use crate::projects::{Copies, Project, Service};

/// The requirements of all that runs on the project's host, by service or container. A host name
/// among the constraints only chooses the first home: the data decides from then on.
fn requirements_at_home(subject: Subject<'_>) -> BTreeMap<&str, &Requirements> {
    let mut all = BTreeMap::new();
    for run in subject.runs {
        let owner = run.spec.container.service.as_ref().map_or(run.name(), |setup| &setup.service);
        all.insert(owner, &run.places.requirements);
    }
    for service in subject.project.into_iter().flat_map(services_at_home) {
        all.insert(service.name.as_str(), &service.places.requirements);
    }
    all
}

fn services_at_home(project: &Project) -> impl Iterator<Item = &Service> {
    project.services.iter().filter(|service| service.needs_image() && !service.is_spread(&project.services))
}

/// Without the global ones, which need no host.
fn spread_services(project: &Project) -> impl Iterator<Item = &Service> {
    let replicated = project.services.iter().filter(|it| it.needs_image() && it.copies != Copies::Global);
    replicated.filter(|service| service.is_spread(&project.services))
}

fn unmet(owner: &str, requirements: &Requirements, host: &Candidate) -> Lack {
    let why =
        host.ineligibility(requirements).map_or("has another name".to_owned(), |it| it.why().to_owned());
    let lacking = requirements.labels.iter().filter(|label| !label.is_met_by(&host.labels));
    let labels = lacking.map(|label| format!("{}={}", label.key, label.value.as_deref().unwrap_or("yes")));
    let kind = LackKind::UnmetConstraints { host: host.name.clone(), why, labels: labels.collect() };
    Lack { owner: owner.to_owned(), kind }
}

/// One lack for each path of a service that some of these hosts do not have.
fn missing_paths(project: &Project, service: &Service, hosts: &[&Candidate]) -> Vec<Lack> {
    let mut by_path: BTreeMap<&str, BTreeSet<String>> = BTreeMap::new();
    for host in hosts {
        for path in project.survey.missing(service, host.node) {
            by_path.entry(path).or_default().insert(host.name.clone());
        }
    }
    let lack = |(path, hosts): (&str, BTreeSet<String>)| Lack {
        owner: service.name.clone(),
        kind: LackKind::MissingPath { path: path.to_owned(), hosts: Vec::from_iter(hosts) },
    };
    by_path.into_iter().map(lack).collect()
}

impl Comeback {
    pub(super) fn choose_homes(&mut self, subject: Subject<'_>, homes: &[NodeId], fleet: &[Candidate]) {
        let ready =
            BTreeMap::from_iter(fleet.iter().filter(|it| it.unable.is_none()).map(|it| (it.node, it)));
        let mut homes = Vec::from_iter(homes.iter().filter_map(|node| ready.get(node).copied()));
        for (owner, requirements) in requirements_at_home(subject) {
            let Some(&best) = homes.first() else { break };
            homes.retain(|host| host.ineligibility(requirements).is_none());
            if homes.is_empty() {
                self.obstruct(unmet(owner, requirements, best), None);
            }
        }
        self.homes = homes.iter().map(|host| (host.node, Waiver::None)).collect();

        let Some(project) = subject.project else { return };
        self.check_writable_paths(project, fleet);
        self.check_needed_paths(project, &homes);
        self.check_networks(project, &homes);
        self.check_spread_services(project, &Vec::from_iter(ready.into_values()));
    }

    /// Data on a host that has left the fleet is no reason to wait.
    fn check_writable_paths(&mut self, project: &Project, fleet: &[Candidate]) {
        let disposable = project.disposable_pins();
        let mut folders = project.unsaved_folders();
        folders.retain(|pin, node| !disposable.contains(pin) && fleet.iter().any(|host| host.node == *node));
        if folders.is_empty() {
            return;
        }
        for (home, waiver) in &mut self.homes {
            if folders.values().any(|node| node != home) {
                *waiver = Waiver::WritablePaths;
            }
        }
        let unsaved = self.lacks.iter().filter(|lack| matches!(lack.kind, LackKind::UnsavedPaths(_)));
        self.obstacles.extend(unsaved.map(|lack| (lack.clone(), Some(Waiver::WritablePaths))));
    }

    fn check_needed_paths(&mut self, project: &Project, homes: &[&Candidate]) {
        for service in services_at_home(project) {
            // Without such a path, no container would be created.
            let is_required = |path: &str| service.container.requires_path(path);
            self.homes.retain(|(home, _)| !project.survey.missing(service, *home).any(is_required));
            for (home, waiver) in &mut self.homes {
                if project.survey.missing(service, *home).next().is_some() {
                    *waiver = Waiver::AllPaths;
                }
            }
            for lack in missing_paths(project, service, homes) {
                let is_final = matches!(&lack.kind, LackKind::MissingPath { path, .. } if is_required(path));
                self.obstruct(lack, (!is_final).then_some(Waiver::AllPaths));
            }
        }
    }

    /// No container can be created without them, so no waiver helps.
    fn check_networks(&mut self, project: &Project, homes: &[&Candidate]) {
        for service in services_at_home(project) {
            let mut by_network: BTreeMap<String, Vec<String>> = BTreeMap::new();
            for host in homes {
                for network in project.survey.missing_networks(service, host.node) {
                    by_network.entry(network).or_default().push(host.name.clone());
                    self.homes.retain(|(home, _)| *home != host.node);
                }
            }
            for (network, mut hosts) in by_network {
                hosts.sort();
                let kind = LackKind::MissingNetwork { network, hosts };
                self.obstruct(Lack { owner: service.name.clone(), kind }, None);
            }
        }
    }

    /// They wait for a host on their own, and keep no other service from coming back.
    fn check_spread_services(&mut self, project: &Project, ready: &[&Candidate]) {
        for service in spread_services(project) {
            let able = Vec::from_iter(ready.iter().copied().filter(|host| host.meets(&service.places)));
            if able.is_empty()
                && let Some(host) = ready.first()
            {
                self.lacks.push(unmet(&service.name, &service.places.requirements, host));
            }
            self.lacks.extend(missing_paths(project, service, &able));
        }
    }
}

pub(super) fn needs_of_a_new_fleet(subject: Subject<'_>) -> Vec<Lack> {
    let spread = subject.project.into_iter().flat_map(spread_services);
    let spread = spread.map(|service| (service.name.as_str(), &service.places.requirements));
    let mut lacks = Vec::new();
    for (owner, requirements) in requirements_at_home(subject).into_iter().chain(spread) {
        let Requirements { labels, zones, arch, capabilities, .. } = requirements;
        let mut needs = Vec::from_iter(labels.iter().map(|label| format!("the label {label}")));
        needs.extend((!zones.is_empty()).then(|| format!("the zone {}", zones.join(" or "))));
        needs.extend(arch.iter().map(|arch| format!("the architecture {arch}")));
        needs.extend(capabilities.iter().map(|name| format!("the capability {name}")));
        if !needs.is_empty() {
            lacks.push(Lack { owner: owner.to_owned(), kind: LackKind::Constraints(needs) });
        }
    }

    let Some(project) = subject.project else { return lacks };
    for service in &project.services {
        let paths = BTreeSet::from_iter(service.surveyed_paths().map(|mount| mount.path));
        for path in paths.into_iter().filter(|path| project.survey.paths.contains_key(*path)) {
            let kind = if service.is_disposable(path) {
                LackKind::Constraints(vec![path.to_owned()])
            } else {
                LackKind::MissingPath { path: path.to_owned(), hosts: Vec::new() }
            };
            lacks.push(Lack { owner: service.name.clone(), kind });
        }
    }
    lacks
}
