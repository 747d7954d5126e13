//! The record of a project, and its limits.

use std::collections::{BTreeMap, BTreeSet};

use bincode::{Decode, Encode};
use longshore_core::NodeId;
use longshore_core::machine::LogTime;

use super::daily::Daily;
use super::listening::Listened;
use super::restoring::Continuity;
use super::service::{Copies, Pin, Service, set_versions};
use super::stores::Stores;
use crate::added::Added;
use crate::control::Secrets;
use crate::operations::{CopyId, CopyState, Kept, KeptCopy, Operations, SessionId, SubOperationId};
pub use crate::sizes::{PINS_MAX, SERVICES_BYTES_MAX, SERVICES_MAX};

/// Most projects of one group.
pub const PROJECTS_MAX: usize = 256;
/// Most containers of a service with `replicas`.
pub const REPLICAS_MAX: u32 = 1_024;
/// Most ports that one name is served on. Each is a socket on every host.
pub const EXPOSED_MAX: usize = 64;
/// Most bytes of the output that is kept of a failed container.
pub const OUTPUT_BYTES_MAX: usize = 4 << 10;

/// A deploy that starts no container for this long is a problem.
pub const STUCK_AFTER_MS: u64 = 15 * 60_000;

/// What the last deploy is doing, or has ended with.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub enum Phase {
    Deploying,
    /// It has failed, and the services are those from before it again.
    RollingBack,
    Deployed,
    RolledBack,
    /// Some services have not become ready, and there was nothing better to return to.
    Incomplete,
    /// The record only stays to tell where the data is.
    Removed,
}

impl Phase {
    /// Whether containers are being replaced.
    pub fn is_rolling(self) -> bool {
        matches!(self, Self::Deploying | Self::RollingBack)
    }
}

/// Why a container must pass the health gate.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub enum TrialKind {
    /// It ran before the deploy. Its failure is no reason to roll back.
    Unchanged,
    /// It replaces nothing that ran. It may exit until the services that it uses are ready.
    Added,
    /// It replaces a running container.
    Replacing,
    /// It had ended before the deploy, which starts another one. Since release 0.15.0.
    Ended,
}

impl TrialKind {
    /// Whether a deploy has created the container.
    pub(super) fn is_new(self) -> bool {
        matches!(self, Self::Added | Self::Replacing)
    }
}

/// A container that has not passed the health gate.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub struct Trial {
    pub kind: TrialKind,
    /// It gets no connections, because others serve.
    pub is_hidden: bool,
}

/// A service that leaves a drained host without an overlap of old and new containers. The drain
/// ends only when its new containers have passed the health gate.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Departure {
    pub service: String,
    pub from: NodeId,
    /// The part that has started its container there.
    pub part: SubOperationId,
    pub since: LogTime,
}

impl Departure {
    pub(super) fn is_of(&self, service: &str, from: NodeId) -> bool {
        self.service == service && self.from == from
    }

    /// Whether a copy of its service may have taken the place of the container that leaves.
    pub(super) fn is_succeeded_by(&self, copy: &KeptCopy) -> bool {
        let is_older = matches!(copy.state, CopyState::Up { since, .. } if since < self.since);
        copy.node != self.from && !is_older
    }
}

/// Why a deploy has failed.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Failure {
    pub service: String,
    pub why: String,
    /// The last output of the container.
    pub output: String,
}

/// The host that takes over if the project's host dies.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub struct Standby {
    pub node: NodeId,
    /// It has fetched what it could of the files and images.
    pub is_ready: bool,
}

/// A project. It has the name of its session.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Project {
    pub name: SessionId,
    /// The host and folder that it was deployed from.
    pub origin: String,
    /// Counts the deploys, from 1.
    pub revision: u64,
    /// Counts all changes of this record.
    pub edits: u64,
    /// The wall clock of the last deploy. For people only.
    pub unix_ms: u64,
    /// When the last deploy began, and when a step was last taken.
    pub began: LogTime,
    pub changed: LogTime,
    pub phase: Phase,
    /// What should run, each after those that it needs.
    pub services: Vec<Service>,
    /// What a failed deploy returns to.
    pub previous: Option<Vec<Service>>,
    pub trials: BTreeMap<CopyId, Trial>,
    /// The nodes on which the last deploy has released containers. It ends when they are gone.
    pub vacated: BTreeSet<NodeId>,
    /// The first failure of the last deploy.
    pub failure: Option<Failure>,
    /// The services for which the last deploy waits no longer.
    pub unready: BTreeSet<String>,
    pub stores: Added<Stores, 2>,
    /// The versions that have exited with code 0, oldest first. Since release 0.15.0.
    pub completed: Added<Vec<u64>, 4>,
    pub continuity: Added<Continuity, 5>,
    /// The label of the user who has first deployed it; empty for root. Since release 0.17.0.
    pub owner: Added<String, 6>,
    /// Since release 0.18.0.
    pub daily: Added<Daily, 7>,
    /// Since release 0.19.0.
    pub canaries: Added<super::Canaries, 8>,
    pub scaled: Added<super::ScaledServices, 9>,
    /// `None`: no job has switched its volumes. Since release 0.26.0.
    pub startup: Added<Option<super::Startup>, 21>,
    /// By service. Since release 0.26.0.
    pub listened: Added<BTreeMap<String, Listened>, 20>,
    /// Since release 0.26.0.
    pub survey: Added<super::HostSurvey, 14>,
    /// At most one for each service and drained host. Since release 0.26.0.
    pub departures: Added<Vec<Departure>, 27>,
    /// Since release 0.29.0.
    pub removal: Added<Box<super::Removal>, 36>,
    /// Why the group has refused the last step.
    pub refusal: Option<String>,
    pub home: Option<NodeId>,
    pub standby: Option<Standby>,
    /// Where the data is that any version of the project has used.
    pub data: BTreeMap<Pin, NodeId>,
    /// For each service: the number of its address among those of the partition.
    pub addresses: BTreeMap<String, u16>,
    /// For each service: the TCP ports that its image exposes.
    pub exposed: BTreeMap<String, Vec<u16>>,
    /// The revision of the fleet's secrets that the last deploy has tried.
    pub secrets_revision: u64,
}

impl Project {
    /// A project before its first deploy.
    pub(super) fn named(name: SessionId) -> Self {
        Self {
            name,
            origin: String::new(),
            revision: 0,
            edits: 0,
            unix_ms: 0,
            began: LogTime(0),
            changed: LogTime(0),
            phase: Phase::Removed,
            services: Vec::new(),
            previous: None,
            trials: BTreeMap::new(),
            vacated: BTreeSet::new(),
            failure: None,
            unready: BTreeSet::new(),
            stores: Added::default(),
            completed: Added::default(),
            continuity: Added::default(),
            owner: Added::default(),
            daily: Added::default(),
            canaries: Added::default(),
            scaled: Added::default(),
            startup: Added::default(),
            listened: Added::default(),
            survey: Added::default(),
            departures: Added::default(),
            removal: Added::default(),
            refusal: None,
            home: None,
            standby: None,
            data: BTreeMap::new(),
            addresses: BTreeMap::new(),
            exposed: BTreeMap::new(),
            secrets_revision: 0,
        }
    }

    /// Whether none of its services may run twice, not even for a moment.
    pub fn is_exclusive(&self) -> bool {
        self.continuity.patience == super::Patience::Endless
    }

    pub(super) fn has_departure(&self, service: &str, from: NodeId) -> bool {
        self.departures.iter().any(|departure| departure.is_of(service, from))
    }

    /// Whether a removed project needs no record.
    pub(super) fn can_be_forgotten(&self) -> bool {
        self.data.is_empty() && self.daily.automation.git.is_none()
    }

    /// The service with this name, as it should run.
    pub fn service(&self, name: &str) -> Option<&Service> {
        self.services.iter().find(|service| service.name == name)
    }

    /// The service with this name as it was before the deploy that is under way.
    pub(super) fn replaced_service(&self, name: &str) -> Option<&Service> {
        if self.phase != Phase::Deploying {
            return None;
        }
        self.previous.iter().flatten().find(|service| service.name == name)
    }

    /// Whether a whole namespace answers for one of its services.
    pub fn has_cache(&self) -> bool {
        self.services.iter().any(|it| it.cache.is_some())
    }

    /// The services that should run, and then those that a rollback would need.
    pub fn all_services(&self) -> impl Iterator<Item = &Service> {
        self.services.iter().chain(self.previous.iter().flatten())
    }

    /// The data of a service that exists already, with its node.
    pub fn data_of(&self, service: &Service) -> Vec<(Pin, NodeId)> {
        let placed = |pin: Pin| self.data.get(&pin).map(|node| (pin, *node));
        service.pins().into_iter().filter_map(placed).collect()
    }

    /// The data that keeps the project on a host, with that host.
    pub fn pins(&self) -> BTreeMap<Pin, NodeId> {
        self.services.iter().flat_map(|service| self.data_of(service)).collect()
    }

    /// The services of which only other versions run, between deploys.
    pub fn outdated_services(&self, runs: &[&Kept]) -> Vec<&str> {
        longshore_core::mutant!("fail-over-to-an-old-deploy" => return Default::default());
        let is_outdated = |service: &&Service| {
            let mut own = runs
                .iter()
                .filter_map(|run| run.service())
                .filter(|it| it.service == service.name)
                .peekable();
            own.peek().is_some()
                && own.all(|it| it.version != service.version())
                && !self.is_job(&service.name)
        };
        let settled = self.services.iter().filter(|_| self.phase == Phase::Deployed);
        let settled = settled.filter(|it| !it.is_on_demand() && !self.is_stopped(it, runs.iter().copied()));
        settled.filter(is_outdated).map(|service| service.name.as_str()).collect()
    }

    /// The services that have fewer containers than they should, between deploys. One that was
    /// stopped is as its user wants it, and the wait for a volume is a problem of its own.
    pub fn short_services(&self, operations: &Operations, is_alive: impl Fn(NodeId) -> bool) -> Vec<&str> {
        let is_short = |service: &&Service| {
            let of_service = |run: &&Kept| run.service().is_some_and(|setup| setup.service == service.name);
            let is_unproven = |copy: &KeptCopy| {
                self.departures.iter().any(|it| it.service == service.name && it.is_succeeded_by(copy))
            };
            let counts = |run: &Kept, copy: &KeptCopy| match copy.state {
                CopyState::Up { .. } if !run.stopped && is_unproven(copy) => false,
                CopyState::Up { .. } => run.stopped || is_alive(copy.node) || !run.volumes().is_empty(),
                _ => run.stopped && !run.is_shelved() || copy.state == CopyState::Completed,
            };
            let runs = operations.of_project(&self.name).filter(of_service);
            let there: usize =
                runs.map(|run| run.wanted().filter(|(_, copy)| counts(run, copy)).count()).sum();
            there < if let Copies::Replicas(wanted) = service.copies { wanted as usize } else { 1 }
        };
        let settled = self
            .services
            .iter()
            .filter(|it| !self.phase.is_rolling() && !self.daily.stopping.contains(&it.name));
        let has_work = |it: &&Service| !self.has_completed(it, operations.of_project(&self.name));
        settled.filter(has_work).filter(is_short).map(|service| service.name.as_str()).collect()
    }

    /// Whether a deploy has started no container for [`STUCK_AFTER_MS`], and does not wait for a
    /// hook or a canary. Jobs and automatic deploys wait for it meanwhile.
    pub fn is_stuck(&self, operations: &Operations, now: LogTime) -> bool {
        let has_hook = self.daily.one_offs.open().any(|it| it.is_hook() && it.launch.is_some());
        if !self.phase.is_rolling() || has_hook {
            return false;
        }
        let copies = operations.of_project(&self.name).flat_map(|run| &run.copies);
        let starts = copies
            .filter_map(|it| if let CopyState::Up { since, .. } = it.state { Some(since.0) } else { None });
        let hooks = self.daily.hooks.values().map(|it| it.at.0);
        let canaries = self.canaries.iter().filter_map(|(name, canary)| {
            Some(canary.since.0 + self.service(name)?.web.canary.as_ref()?.each_ms)
        });
        now.0 > starts.chain(hooks).chain(canaries).fold(self.began.0, u64::max) + STUCK_AFTER_MS
    }

    /// The services with the present values of the fleet's secrets. `None`: the last deploy has
    /// tried all of them, or has not ended.
    pub fn with_new_secrets(&self, secrets: &Secrets) -> Option<Vec<Service>> {
        let used = self.services.iter().flat_map(|service| &service.setup().secrets);
        let mut records = used.filter(|it| it.is_external).filter_map(|it| secrets.get(&it.name));
        if self.phase.is_rolling() || !records.any(|record| record.revision > self.secrets_revision) {
            return None;
        }
        let mut services = self.services.clone();
        let setups = services.iter_mut().filter_map(|service| service.container.service.as_deref_mut());
        for mount in setups.flat_map(|setup| &mut setup.secrets).filter(|mount| mount.is_external) {
            secrets.get(&mount.name).into_iter().for_each(|record| mount.sealed.clone_from(&record.sealed));
        }
        set_versions(&mut services);
        Some(services)
    }
}
