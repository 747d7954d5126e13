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
/// Log shippers mount this folder. Each engine fills its own, so no host can lack it.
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
    /// What must be there. With [`PathContent::EmptyFolder`], anything that exists will do.
    pub content: PathContent,
    /// The hosts that had it when they last answered.
    pub hosts: BTreeSet<NodeId>,
}

/// What a project needs on its hosts outside recovery points, and which hosts have it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub struct HostSurvey {
    /// By absolute path. The [external networks](super::surveyed_network) have keys here too.
    pub paths: BTreeMap<String, NeededPath>,
    /// The volumes of other containers with the project's label, or on its networks.
    pub foreign_volumes: BTreeSet<String>,
}

impl PathContent {
    /// Whether a host with this content can run a container that needs `needed`.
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

    /// The absolute paths that hosts are asked about, since the service cannot run without them. A
    /// global service has none: it means each host's own.
    pub fn surveyed_paths(&self) -> impl Iterator<Item = HostPath<'_>> {
        let may_run = self.needs_image();
        let is_surveyed = self.copies != Copies::Global && may_run;
        self.container.host_paths().filter(move |mount| {
            is_surveyed && (self.needs_content(*mount) || self.container.requires_path(mount.path))
        })
    }

    /// Whether the service reads files at this path that another host may lack. A writable path
    /// pins the service instead.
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
            // Planted bug: a service may be placed on a host that lacks its paths.
            longshore_core::mutant!("ignore-missing-paths" => return false);
            // A path without an entry is not needed, so no host can lack it.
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

    /// Computes the project's survey (the paths that it needs, and the hosts that have them) from
    /// new answers of hosts. `fleet`: all members.
    pub fn survey_after(&self, runs: &[Kept], fleet: &[Candidate], answers: &PathAnswers) -> HostSurvey {
        let members = BTreeSet::from_iter(fleet.iter().map(|member| member.node));

        let mut survey = HostSurvey::default();
        for (path, content) in self.needed_contents(runs, fleet, &members, answers) {
            // A member that has not answered still has what it had, if the same is needed.
            let hosts = match self.survey.paths.get(&path) {
                Some(earlier) if earlier.content == content => &earlier.hosts & &members,
                _ => BTreeSet::new(),
            };
            survey.paths.insert(path, NeededPath { content, hosts });
        }
        survey.note(answers);

        // The answers say nothing about the volumes of containers that the services start.
        if self.services.iter().any(Service::starts_containers) {
            survey.foreign_volumes.clone_from(&self.survey.foreign_volumes);
        }
        survey
    }

    /// What a host must have at each path to run the project's services: the same kind of content
    /// as on the hosts that run them. A path that may be missing gets no entry.
    fn needed_contents(
        &self,
        runs: &[Kept],
        fleet: &[Candidate],
        members: &BTreeSet<NodeId>,
        answers: &PathAnswers,
    ) -> BTreeMap<String, PathContent> {
        // External networks are surveyed like paths, under keys of their own.
        let mut contents = self.needed_networks(answers);
        for service in &self.services {
            for mount in service.surveyed_paths() {
                let mut hosts = self.reference_hosts(service, mount.path, runs, fleet);
                // The hosts that had a file or a filled folder count too. Otherwise a host whose
                // disk has died would make the path needless while others have it.
                if let Some(earlier) = self.survey.paths.get(mount.path)
                    && earlier.content >= PathContent::File
                {
                    hosts.extend(earlier.hosts.intersection(members));
                }

                let found = self.content_on(&hosts, mount.path, answers);
                // The kinds of content are ordered: only a filled folder is more than a file.
                let has_content = found >= PathContent::File;
                let needed = if service.needs_content(mount) && has_content {
                    found
                } else if service.container.requires_path(mount.path) {
                    // The engine must not create the path, but anything that exists will do.
                    PathContent::EmptyFolder
                } else {
                    continue;
                };

                // Several services may mount one path.
                let most = contents.entry(mount.path.to_owned()).or_insert(needed);
                *most = needed.max(*most);
            }
        }
        contents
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
        let mounts_path = |run: &Kept| run.spec.container.host_paths().any(|mount| mount.path == path);
        let mounting_runs = runs.iter().filter(|run| run.is_of(&service.name) && mounts_path(run));
        let copies = mounting_runs.flat_map(Kept::wanted).map(|(_, copy)| copy);
        let present = Vec::from_iter(copies.filter(|copy| copy.is_placed()).map(|copy| copy.node));
        if !present.is_empty() {
            return present;
        }

        // The service has no container with this path yet.
        match self.intended_home() {
            Some(home) if !service.is_spread(&self.services) => vec![home],
            _ => fleet.iter().filter(|host| host.meets(&service.places)).map(|host| host.node).collect(),
        }
    }

    /// The most that one of these hosts has at a path. For a silent host, the record counts.
    pub(super) fn content_on(&self, hosts: &[NodeId], path: &str, answers: &PathAnswers) -> PathContent {
        let recorded = self.survey.paths.get(path).map_or(PathContent::Unknown, |needed| needed.content);
        let answer_of = |node: &NodeId| answers.get(node)?.get(path).copied();
        hosts.iter().map(|node| answer_of(node).unwrap_or(recorded)).max().unwrap_or(recorded)
    }

    /// The host of its data, or else its home. A new project has data before it has a home.
    pub fn intended_home(&self) -> Option<NodeId> {
        self.pins().into_values().next().or(self.home)
    }

    /// Stores a survey (which hosts have the needed paths), unless the record has changed since it
    /// had this count of `edits`.
    pub(super) fn take_survey(
        &mut self,
        around: &Surroundings<'_>,
        edits: u64,
        survey: HostSurvey,
    ) -> Result<(), ProjectError> {
        survey.check()?;

        // Until its switch, a data job relies on the survey with which its target was chosen.
        // `Verify` is the only step after the switch.
        let has_yet_to_switch = around.data_job(&self.name).is_some_and(|data_job| {
            data_job.task.steps().contains(&Step::Switch) && data_job.step != Step::Verify
        });
        if has_yet_to_switch {
            return Err(ProjectError::Busy);
        }
        if edits != self.edits {
            return Err(ProjectError::Outdated);
        }
        self.set_survey(survey);
        self.edits += 1;
        Ok(())
    }

    /// Stores a survey, and drops a standby that lacks a path which it would need in a failover.
    pub(super) fn set_survey(&mut self, survey: HostSurvey) {
        if let Some(standby) = self.standby {
            let mut at_home = self.services.iter().filter(|service| !service.is_spread(&self.services));
            if at_home.any(|service| survey.missing(service, standby.node).next().is_some()) {
                self.standby = None;
            }
        }
        *self.survey = survey;
    }

    /// Copies the label that lists the paths with `create_host_path: false` from each service to
    /// the runs of its version. A change of that option replaces no container, so the runs would
    /// miss it.
    pub(super) fn share_required_paths(&self, operations: &mut Operations) {
        for container in operations.containers_of_project(&self.name) {
            let version = container.service.as_ref().map(|setup| setup.version);
            let Some(same) = self.services.iter().find(|service| Some(service.version()) == version) else {
                continue;
            };
            match same.container.labels.get(REQUIRED_PATHS_LABEL) {
                Some(paths) => container.labels.insert(REQUIRED_PATHS_LABEL.to_owned(), paths.clone()),
                None => container.labels.remove(REQUIRED_PATHS_LABEL),
            };
        }
    }

    /// The paths that pin the project although all their mounts have `backup: false`.
    pub fn disposable_pins(&self) -> Vec<Pin> {
        let is_lasting = |pin: &Pin| self.services.iter().any(|service| service.lasting_pins().contains(pin));
        let marked = self.services.iter().flat_map(|service| &service.setup().data.unsaved);
        let pins = marked.map(|path| Pin::Folder(path.clone()));
        pins.filter(|pin| self.data.contains_key(pin) && !is_lasting(pin)).collect()
    }

    /// Frees the project from the host of its paths with `backup: false`. They stay among
    /// [`Service::pins`], so that two containers never write to them at once.
    pub(crate) fn unpin_disposable_paths(&mut self) {
        for pin in self.disposable_pins() {
            self.data.remove(&pin);
        }
    }

    /// The folders that pin the project and that no recovery point can have, with their hosts.
    pub(crate) fn unsaved_folders(&self) -> BTreeMap<Pin, NodeId> {
        let stored = BTreeSet::from_iter(self.stores.written.values().map(|volume| Pin::of_volume(volume)));
        let mut pins = self.pins();
        pins.retain(|pin, _| matches!(pin, Pin::Folder(_)) && !stored.contains(pin));
        pins
    }

    /// Gives up the content of the [unsaved folders](Self::unsaved_folders): the project uses what
    /// its new host `home` has at those paths. `None`: the planner chooses that host.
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
