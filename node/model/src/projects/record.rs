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
/// Most ports on which other services reach one service by name. Each is a socket on every host.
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
    /// `down` has removed the project. The record only stays to tell where the data is.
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
    /// The container gets no connections yet, because others serve.
    pub is_hidden: bool,
}

impl Trial {
    /// The trial of a container that gets connections meanwhile.
    pub(super) fn visible(kind: TrialKind) -> Self {
        Self { kind, is_hidden: false }
    }
}

/// A service that leaves a drained host without an overlap of old and new containers. The drain
/// ends only when its new containers have passed the health gate.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Departure {
    pub service: String,
    pub from: NodeId,
    /// The sub-operation that started the service's container on `from`.
    pub part: SubOperationId,
    pub since: LogTime,
}

impl Departure {
    pub(super) fn is_of(&self, service: &str, from: NodeId) -> bool {
        self.service == service && self.from == from
    }

    /// Whether a copy of the same service may have taken the place of the container that leaves:
    /// it is on another host, and did not run before the departure.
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
    /// The host has tried to fetch all files and images of the project.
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
    /// Counts all changes of this record. Steps that were planned for another count are refused.
    pub edits: u64,
    /// The wall clock of the last deploy. For people only.
    pub unix_ms: u64,
    /// When the last deploy began.
    pub began: LogTime,
    /// When a step was last taken.
    pub changed: LogTime,
    pub phase: Phase,
    /// What should run. Each service comes after the services that it needs.
    pub services: Vec<Service>,
    /// The services of the last good deploy, to which a failed deploy returns.
    pub previous: Option<Vec<Service>>,
    /// The containers that have yet to pass the health gate.
    pub trials: BTreeMap<CopyId, Trial>,
    /// The nodes on which the last deploy has released containers. It ends when those are gone.
    pub vacated: BTreeSet<NodeId>,
    /// The first failure of the last deploy.
    pub failure: Option<Failure>,
    /// The services that have failed without a rollback. The last deploy no longer waits for them.
    pub unready: BTreeSet<String>,
    /// The data outside named volumes.
    pub stores: Added<Stores, 2>,
    /// The versions that have exited with code 0, oldest first. Since release 0.15.0.
    pub completed: Added<Vec<u64>, 4>,
    pub continuity: Added<Continuity, 5>,
    /// The label of the user who has first deployed it; empty for root. Since release 0.17.0.
    pub owner: Added<String, 6>,
    /// History, stopped services, hooks, jobs and automatic deploys. Since release 0.18.0.
    pub daily: Added<Daily, 7>,
    /// Since release 0.19.0, like `scaled`.
    pub canaries: Added<super::Canaries, 8>,
    pub scaled: Added<super::ScaledServices, 9>,
    /// `None`: no restore, move or failover has replaced its volumes. Since release 0.26.0.
    pub startup: Added<Option<super::Startup>, 21>,
    /// For each service: the ports on which it has listened. Since release 0.26.0.
    pub listened: Added<BTreeMap<String, Listened>, 20>,
    /// Which hosts have the absolute paths that the services need. Since release 0.26.0.
    pub survey: Added<super::HostSurvey, 14>,
    /// At most one for each service and drained host. Since release 0.26.0.
    pub departures: Added<Vec<Departure>, 27>,
    /// What `down` has left. Since release 0.29.0.
    pub removal: Added<Box<super::Removal>, 36>,
    /// Why the group has refused the last step.
    pub refusal: Option<String>,
    /// The host of all services that are not spread.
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

    /// Whether the project has `failover: manual`. None of its services may then run on two hosts,
    /// not even for a moment.
    pub fn is_exclusive(&self) -> bool {
        self.continuity.patience == super::Patience::Endless
    }

    pub(super) fn mark_standby_unready(&mut self) {
        if let Some(standby) = &mut self.standby {
            standby.is_ready = false;
        }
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

    /// Whether the fleet's cache answers in place of one of the services.
    pub fn has_cache(&self) -> bool {
        self.services.iter().any(|service| service.cache.is_some())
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

    /// The services that should run but only have containers of other versions, although the last
    /// deploy has succeeded. `runs`: the project's runs, each with the containers of one version.
    pub fn outdated_services(&self, runs: &[&Kept]) -> Vec<&str> {
        // Planted bug: nobody is told that old versions run.
        longshore_core::mutant!("fail-over-to-an-old-deploy" => return Default::default());
        if self.phase != Phase::Deployed {
            return Vec::new();
        }

        let mut outdated = Vec::new();
        for service in &self.services {
            // Neither kind of job keeps running: one under `jobs`, or one that others wait for.
            let should_run = !service.is_on_demand()
                && !self.is_job(&service.name)
                && !self.is_stopped(service, runs.iter().copied());
            let own_runs = runs.iter().filter(|run| run.is_of(&service.name));
            let versions = Vec::from_iter(own_runs.filter_map(|run| run.service_version()));
            if should_run && !versions.is_empty() && !versions.contains(&service.version()) {
                outdated.push(service.name.as_str());
            }
        }
        outdated
    }

    /// The services that have fewer containers than they should. Empty during a deploy.
    pub fn short_services(&self, operations: &Operations, is_alive: impl Fn(NodeId) -> bool) -> Vec<&str> {
        if self.phase.is_rolling() {
            return Vec::new();
        }

        let mut short = Vec::new();
        for service in &self.services {
            let is_stopping = self.daily.stopping.contains(&service.name);
            if is_stopping || self.has_completed(service, operations.of_project(&self.name)) {
                continue;
            }

            let wanted = match service.copies {
                Copies::Replicas(count) => count as usize,
                // A global service is short only if no host has a container of it.
                Copies::Global => 1,
            };
            let mut present = 0;
            for run in operations.of_project(&self.name).filter(|run| run.is_of(&service.name)) {
                let copies = run.wanted().map(|(_, copy)| copy);
                present +=
                    copies.filter(|copy| self.counts_as_present(service, run, copy, &is_alive)).count();
            }
            if present < wanted {
                short.push(service.name.as_str());
            }
        }
        short
    }

    /// Whether a copy (one container of `run`) counts towards the containers that its service
    /// should have.
    fn counts_as_present(
        &self,
        service: &Service,
        run: &Kept,
        copy: &KeptCopy,
        is_alive: impl Fn(NodeId) -> bool,
    ) -> bool {
        match copy.state {
            // A stopped container is as its user wants it.
            CopyState::Up { .. } if run.stopped => true,
            // It replaces a container of a drained host, and has yet to pass the health gate.
            CopyState::Up { .. } if self.is_awaited_by_a_drain(service, copy) => false,
            // The wait for the host of a volume is reported as a problem of its own.
            CopyState::Up { .. } => is_alive(copy.node) || run.uses_volumes(),
            CopyState::Completed => true,
            // A shelved run is stopped too, but only to make way for a hook, not by a user.
            _ => run.stopped && !run.is_shelved(),
        }
    }

    /// Whether a copy may have replaced a container on a drained host, and the drain still waits
    /// for it to pass the health gate.
    pub(super) fn is_awaited_by_a_drain(&self, service: &Service, copy: &KeptCopy) -> bool {
        let mut departures = self.departures.iter();
        departures.any(|departure| departure.service == service.name && departure.is_succeeded_by(copy))
    }

    /// Whether a deploy has started no container for [`STUCK_AFTER_MS`], and does not wait for a
    /// hook or a canary. Jobs and automatic deploys wait for such a deploy.
    pub fn is_stuck(&self, operations: &Operations, now: LogTime) -> bool {
        if !self.phase.is_rolling() || self.daily.one_offs.has_launched_hook() {
            return false;
        }
        now.0 > self.last_progress_ms(operations) + STUCK_AFTER_MS
    }

    /// The log time of the deploy's last progress: its start, a container that came up, or a hook
    /// that passed. A canary counts as progress until its present step ends.
    fn last_progress_ms(&self, operations: &Operations) -> u64 {
        let mut last_ms = self.began.0;
        for copy in operations.of_project(&self.name).flat_map(|run| &run.copies) {
            if let CopyState::Up { since, .. } = copy.state {
                last_ms = last_ms.max(since.0);
            }
        }
        for hook in self.daily.hooks.values() {
            last_ms = last_ms.max(hook.at.0);
        }
        for (name, canary) in self.canaries.iter() {
            if let Some(rules) = self.service(name).and_then(|service| service.web.canary.as_ref()) {
                last_ms = last_ms.max(canary.since.0 + rules.each_ms);
            }
        }
        last_ms
    }

    /// The services with the present values of the fleet's secrets. `None`: a deploy is under way,
    /// or no secret that they use has changed since the last deploy.
    pub fn with_new_secrets(&self, secrets: &Secrets) -> Option<Vec<Service>> {
        // An external secret is one whose value the fleet keeps.
        let mounts = self.services.iter().flat_map(|service| &service.setup().secrets);
        let mut used = mounts.filter(|mount| mount.is_external).filter_map(|mount| secrets.get(&mount.name));
        if self.phase.is_rolling() || !used.any(|secret| secret.revision > self.secrets_revision) {
            return None;
        }

        let mut services = self.services.clone();
        let setups = services.iter_mut().filter_map(|service| service.container.service.as_deref_mut());
        for mount in setups.flat_map(|setup| &mut setup.secrets).filter(|mount| mount.is_external) {
            if let Some(secret) = secrets.get(&mount.name) {
                mount.sealed.clone_from(&secret.sealed);
            }
        }
        set_versions(&mut services);
        Some(services)
    }
}
