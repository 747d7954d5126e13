//! What a project uses of its hosts outside recovery points: absolute paths, external networks,
//! and the volumes of containers that it starts itself. Since release 0.26.0.
//!
//! A dead host cannot tell what it had, so the answers of the hosts are in the project's record.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use bincode::{Decode, Encode};
use longshore_core::NodeId;

use super::command::{ProjectError, invalid};
use super::record::Project;
use super::service::{Copies, Pin, Service, can_have_data};
use super::table::Surroundings;
use crate::codec;
use crate::container::{HostPath, REQUIRED_PATHS_LABEL};
use crate::operations::placement::Candidate;
use crate::operations::{Kept, Operations};
use crate::sessions::Step;

/// Most encoded bytes of a survey. One command holds it beside the services.
const SURVEY_BYTES_MAX: usize = 384 << 10;
/// Log shippers read it, and each engine fills its own.
const ENGINE_FOLDER: &str = "/var/lib/docker";

/// What a host has at an absolute path, from the least to the most.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
pub enum PathContent {
    /// The node cannot look there, or it is a network that the fleet creates.
    Unknown,
    Missing,
    EmptyFolder,
    /// Also a socket, a device or a network.
    File,
    FilledFolder,
}

/// What each host that has answered has at each path.
pub type PathAnswers = BTreeMap<NodeId, BTreeMap<String, PathContent>>;

/// A path that a container must find on its host.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct NeededPath {
    /// With [`PathContent::EmptyFolder`], anything will do that exists.
    pub content: PathContent,
    /// The hosts that had it when they last answered.
    pub hosts: BTreeSet<NodeId>,
}

/// A part of a project's record.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub struct HostSurvey {
    /// Also the [external networks](super::surveyed_network).
    pub paths: BTreeMap<String, NeededPath>,
    /// The volumes of other containers with the project's label, or on its networks.
    pub foreign_volumes: BTreeSet<String>,
}

impl PathContent {
    fn serves_as(self, needed: Self) -> bool {
        match self {
            Self::Unknown => true,
            Self::Missing => false,
            found => found == needed || needed == Self::EmptyFolder,
        }
    }
}

impl Service {
    /// Whether its mount of this path has `backup: false`.
    pub fn is_disposable(&self, path: &str) -> bool {
        self.setup().data.unsaved.iter().any(|unsaved| unsaved == path)
    }

    /// Its [`Self::pins`] without those that have `backup: false`.
    pub fn lasting_pins(&self) -> Vec<Pin> {
        let mut pins = self.pins();
        pins.retain(|pin| !matches!(pin, Pin::Folder(path) if self.is_disposable(path)));
        pins
    }

    /// Whether it can start containers whose volumes may need a backup.
    pub fn starts_containers(&self) -> bool {
        let mut mounts = self.container.host_paths();
        mounts.any(|mount| mount.path.ends_with("/docker.sock") && !self.is_disposable(mount.path))
    }

    /// The paths that hosts are asked about. A global service means those of each host.
    pub fn surveyed_paths(&self) -> impl Iterator<Item = HostPath<'_>> {
        let is_surveyed = self.copies != Copies::Global && self.needs_image();
        self.container.host_paths().filter(move |mount| {
            is_surveyed && (self.needs_content(*mount) || self.container.requires_path(mount.path))
        })
    }

    /// A writable path pins instead.
    fn needs_content(&self, HostPath { path, is_writable }: HostPath<'_>) -> bool {
        let is_of_the_system = !can_have_data(path) || Path::new(path).starts_with(ENGINE_FOLDER);
        !is_writable && !is_of_the_system && !self.is_disposable(path)
    }
}

impl HostSurvey {
    pub(super) fn check(&self) -> Result<(), ProjectError> {
        if codec::encoded_len(self) > SURVEY_BYTES_MAX {
            return Err(invalid("the absolute paths of a project can have 384 KiB at most"));
        }
        Ok(())
    }

    /// The paths that a service needs, and that a host is not known to have.
    pub fn missing<'a>(&'a self, service: &'a Service, node: NodeId) -> impl Iterator<Item = &'a str> {
        let paths = service.surveyed_paths().map(|mount| mount.path);
        paths.filter(move |path| {
            longshore_core::mutant!("ignore-missing-paths" => return false);
            self.paths.get(*path).is_some_and(|needed| !needed.hosts.contains(&node))
        })
    }

    /// Notes which of the hosts that have answered have the needed paths.
    pub fn note(&mut self, answers: &PathAnswers) {
        for (path, needed) in &mut self.paths {
            for (node, contents) in answers {
                if contents.get(path).is_some_and(|found| found.serves_as(needed.content)) {
                    needed.hosts.insert(*node);
                } else {
                    needed.hosts.remove(node);
                }
            }
        }
    }
}

impl Project {
    /// The paths and networks that hosts are asked about.
    pub fn surveyed_paths(&self) -> BTreeSet<String> {
        let paths = self.services.iter().flat_map(Service::surveyed_paths).map(|mount| mount.path.to_owned());
        paths.chain(self.services.iter().flat_map(Service::network_keys)).collect()
    }

    /// Its survey after these answers. `fleet`: all members.
    pub fn survey_after(&self, runs: &[Kept], fleet: &[Candidate], answers: &PathAnswers) -> HostSurvey {
        let members = BTreeSet::from_iter(fleet.iter().map(|member| member.node));
        let mut contents = self.needed_networks(answers);
        for service in &self.services {
            for mount in service.surveyed_paths() {
                let mut hosts = self.reference_hosts(service, mount.path, runs, fleet);
                // A host whose disk has died must not make the path needless while others have it.
                let had_it = self.survey.paths.get(mount.path).filter(|it| it.content >= PathContent::File);
                hosts.extend(had_it.iter().flat_map(|needed| needed.hosts.intersection(&members)));
                let found = self.content_on(&hosts, mount.path, answers);
                let content = if service.needs_content(mount) && found >= PathContent::File {
                    found
                } else if service.container.requires_path(mount.path) {
                    PathContent::EmptyFolder
                } else {
                    continue;
                };
                let most = contents.entry(mount.path.to_owned()).or_insert(content);
                *most = content.max(*most);
            }
        }

        let needed = |(path, content): (String, PathContent)| {
            let earlier = self.survey.paths.get(&path).filter(|earlier| earlier.content == content);
            let hosts = earlier.map(|earlier| &earlier.hosts & &members).unwrap_or_default();
            (path, NeededPath { content, hosts })
        };
        let mut survey =
            HostSurvey { paths: contents.into_iter().map(needed).collect(), ..HostSurvey::default() };
        survey.note(answers);
        if self.services.iter().any(Service::starts_containers) {
            survey.foreign_volumes.clone_from(&self.survey.foreign_volumes);
        }
        survey
    }

    /// The hosts that show what a service expects at a path: those on which it has mounted the
    /// path, or else those on which it could.
    fn reference_hosts(
        &self,
        service: &Service,
        path: &str,
        runs: &[Kept],
        fleet: &[Candidate],
    ) -> Vec<NodeId> {
        let mounts_it = |run: &&Kept| run.spec.container.host_paths().any(|mount| mount.path == path);
        let copies =
            runs.iter().filter(|run| run.is_of(&service.name)).filter(mounts_it).flat_map(Kept::wanted);
        let present = Vec::from_iter(copies.filter(|(_, copy)| copy.is_placed()).map(|(_, copy)| copy.node));
        if !present.is_empty() {
            return present;
        }
        match self.intended_home() {
            Some(home) if !service.is_spread(&self.services) => vec![home],
            _ => fleet.iter().filter(|host| host.meets(&service.places)).map(|host| host.node).collect(),
        }
    }

    /// The most that one of these hosts has at a path. For a silent host, the record counts.
    pub(super) fn content_on(&self, hosts: &[NodeId], path: &str, answers: &PathAnswers) -> PathContent {
        let recorded = self.survey.paths.get(path).map_or(PathContent::Unknown, |needed| needed.content);
        let content = |node| answers.get(node).and_then(|all| all.get(path)).copied().unwrap_or(recorded);
        hosts.iter().map(content).max().unwrap_or(recorded)
    }

    /// The host of its data, or else its home. A new project has data before it has a home.
    pub fn intended_home(&self) -> Option<NodeId> {
        self.pins().into_values().next().or(self.home)
    }

    /// Until its switch, a job relies on the survey with which its target was chosen.
    pub(super) fn take_survey(
        &mut self,
        around: &Surroundings<'_>,
        edits: u64,
        survey: HostSurvey,
    ) -> Result<(), ProjectError> {
        survey.check()?;
        let job = around.sessions.get(&self.name).and_then(|session| session.job.as_ref());
        if job.is_some_and(|job| job.task.steps().contains(&Step::Switch) && job.step != Step::Verify) {
            return Err(ProjectError::Busy);
        }
        if edits != self.edits {
            return Err(ProjectError::Outdated);
        }
        self.set_survey(survey);
        self.edits += 1;
        Ok(())
    }

    pub(super) fn set_survey(&mut self, survey: HostSurvey) {
        let mut at_home = self.services.iter().filter(|service| !service.is_spread(&self.services));
        self.standby
            .take_if(|standby| at_home.any(|service| survey.missing(service, standby.node).next().is_some()));
        *self.survey = survey;
    }

    /// Gives the runs a change of `create_host_path`, which replaces no container.
    pub(super) fn share_required_paths(&self, operations: &mut Operations) {
        for container in operations.containers_of_project(&self.name) {
            let version = container.service.as_ref().map(|setup| setup.version);
            let Some(same) = self.services.iter().find(|it| Some(it.version()) == version) else { continue };
            match same.container.labels.get(REQUIRED_PATHS_LABEL) {
                Some(paths) => container.labels.insert(REQUIRED_PATHS_LABEL.to_owned(), paths.clone()),
                None => container.labels.remove(REQUIRED_PATHS_LABEL),
            };
        }
    }

    /// The paths that pin it although all their mounts have `backup: false`.
    pub fn disposable_pins(&self) -> Vec<Pin> {
        let marked = self.services.iter().flat_map(|service| &service.setup().data.unsaved);
        let pins = marked.map(|path| Pin::Folder(path.clone())).filter(|pin| self.data.contains_key(pin));
        pins.filter(|pin| !self.services.iter().any(|service| service.lasting_pins().contains(pin))).collect()
    }

    /// Such paths stay among [`Service::pins`], so that two containers never write to them at once.
    pub(crate) fn unpin_disposable_paths(&mut self) {
        for pin in self.disposable_pins() {
            self.data.remove(&pin);
        }
    }

    /// The folders that pin it and that no recovery point can have, with their hosts.
    pub(crate) fn unsaved_folders(&self) -> BTreeMap<Pin, NodeId> {
        let stored = BTreeSet::from_iter(self.stores.written.values().map(|volume| Pin::of_volume(volume)));
        let mut pins = self.pins();
        pins.retain(|pin, _| matches!(pin, Pin::Folder(_)) && !stored.contains(pin));
        pins
    }

    /// Lets it use those folders as its new host has them. `None`: the plan chooses that host.
    pub(crate) fn follow_paths(&mut self, home: Option<NodeId>) {
        for pin in self.unsaved_folders().into_keys() {
            match home {
                Some(home) => self.data.insert(pin, home),
                None => self.data.remove(&pin),
            };
            self.edits += 1;
        }
    }
}
