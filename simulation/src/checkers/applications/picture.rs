//! What all checkers of applications need to know: what has worked since when, and what the
//! operator has done. Times are in ms.

use std::collections::BTreeMap;

use crate::checkers::exemptions::Exemptions;
use crate::observation::applications::*;
use crate::observation::exemptions::Reason;
use crate::plan::applications::ProjectShape;
use crate::plan::{HostId, Plan};

/// A host is healthy once its power, engine and node have worked for this long.
pub(super) const HEALTHY_AFTER: u64 = 10_000;
/// A host acts on what it has missed within this time of its return.
pub(super) const CATCH_UP_MS: u64 = 20_000;
/// The longest that the fleet waits for a host whose proxy answers, or whose engine is away.
pub(super) const HOST_PATIENCE_MS: u64 = 45_000;

/// One start of a container.
#[derive(Debug, Clone)]
pub(super) struct Start {
    pub(super) host: HostId,
    /// The container's name.
    pub(super) name: String,
    pub(super) service: ServiceId,
    /// The number of the deploy that it belongs to.
    pub(super) version: u32,
    /// Somebody has started it by hand, not the fleet.
    pub(super) is_foreign: bool,
    pub(super) at: u64,
}

/// A container that has ended, or was frozen.
#[derive(Debug, Clone)]
pub(super) struct Ended {
    pub(super) start: Start,
    pub(super) at: u64,
}

/// A mishap that the plan has inflicted on a project's container.
#[derive(Debug)]
pub(super) struct PastMishap {
    pub(super) at: u64,
    pub(super) host: HostId,
    pub(super) project: String,
    pub(super) kind: Mishap,
}

/// The conditions of all hosts from one change until the next.
#[derive(Debug)]
struct Conditions {
    since: u64,
    hosts: Vec<HostCondition>,
}

/// A span of time, with both ends.
#[derive(Debug, Clone, Copy)]
pub(super) struct Span {
    pub(super) from: u64,
    pub(super) to: u64,
}

/// What the operator has done with a project.
#[derive(Debug, Default)]
pub(super) struct Handling {
    /// The number of commands under way.
    commands: u32,
    /// When the last command has begun.
    pub(super) commanded: u64,
    /// When the last command has ended.
    pub(super) settled: u64,
    /// The services that should run since then.
    pub(super) wanted: Vec<String>,
    /// Its `--max-loss`. `None`: it has no automatic failover, and so no lease.
    pub(super) max_loss: Option<u64>,
}

/// What has really happened in the run so far, whatever the nodes believe.
#[derive(Debug, Default)]
pub(super) struct Picture {
    pub(super) now: u64,
    shapes: Vec<ProjectShape>,
    /// How far each wall clock is ahead.
    pub(super) clocks_ahead: BTreeMap<HostId, i64>,
    /// Each change of the hosts, oldest first.
    conditions: Vec<Conditions>,
    /// By the number that the simulator gives to each start.
    pub(super) running: BTreeMap<u64, Start>,
    /// Like `running`. A container is also added to `ended` when it is frozen.
    pub(super) frozen: BTreeMap<u64, Start>,
    /// Oldest first.
    pub(super) ended: Vec<Ended>,
    pub(super) projects: BTreeMap<String, Handling>,
    pub(super) mishaps: Vec<PastMishap>,
    pub(super) exemptions: Exemptions,
}

/// The host's power, engine and node work.
pub(super) fn is_healthy(host: &HostCondition) -> bool {
    host.has_engine && host.has_node
}

/// The host is healthy, and its node reaches a majority of every group.
pub(super) fn is_sound(host: &HostCondition) -> bool {
    is_healthy(host) && host.has_majority
}

impl Conditions {
    /// Hosts are numbered from 1.
    fn of(&self, host: HostId) -> &HostCondition {
        &self.hosts[host as usize - 1]
    }
}

impl Start {
    pub(super) fn project(&self) -> &str {
        let (project, _) = &self.service;
        project
    }

    pub(super) fn service_name(&self) -> &str {
        let (_, name) = &self.service;
        name
    }
}

impl std::fmt::Display for Start {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}/{} of deploy {} on h{}", self.project(), self.service_name(), self.version, self.host)
    }
}

impl Handling {
    /// Whether the command that began at `begun` is still under way, and has overlapped with no
    /// other.
    pub(super) fn is_alone_since(&self, begun: u64) -> bool {
        self.commands == 1 && self.commanded <= begun && self.settled < begun
    }
}

impl Picture {
    pub(super) fn new(plan: &Plan) -> Self {
        let shapes: Vec<ProjectShape> =
            plan.load.applications.iter().flat_map(|load| load.projects.clone()).collect();
        let projects = shapes.iter().map(|shape| (shape.name.clone(), Handling::default())).collect();
        let clocks_ahead = (1..).zip(plan.fleet.hosts.iter().map(|host| host.wall_ahead_ms)).collect();
        Self { shapes, projects, clocks_ahead, ..Self::default() }
    }

    /// Describes a container that starts now. `None`: it belongs to no project of the plan.
    pub(super) fn describe(
        &self,
        host: HostId,
        name: &str,
        labels: &BTreeMap<String, String>,
    ) -> Option<Start> {
        let service = service_of(name, labels)?;
        let version = labels.get(VERSION_LABEL)?.parse().ok()?;
        let is_foreign = labels.contains_key(FOREIGN_LABEL);
        Some(Start { host, name: name.to_owned(), service, version, is_foreign, at: self.now })
    }

    /// Records what an event says about commands, leases, clocks, hosts and mishaps.
    pub(super) fn note(&mut self, event: &AppEvent) {
        let now = self.now;
        match event {
            AppEvent::Commanded { project } => {
                let handling = self.handling(project);
                handling.commands += 1;
                handling.commanded = now;
            }
            AppEvent::Settled { project, wanted } => {
                let handling = self.handling(project);
                handling.commands -= 1;
                handling.settled = now;
                handling.wanted.clone_from(wanted);
            }
            AppEvent::Leased { project, max_loss_ms } => self.handling(project).max_loss = Some(*max_loss_ms),
            AppEvent::ClockStepped { host, by_ms } => *self.clocks_ahead.entry(*host).or_default() += by_ms,
            AppEvent::Hosts(hosts) => self.conditions.push(Conditions { since: now, hosts: hosts.clone() }),
            AppEvent::Mishap { host, project, mishap } => {
                self.mishaps.push(PastMishap {
                    at: now,
                    host: *host,
                    project: project.clone(),
                    kind: *mishap,
                });
            }
            _ => {}
        }
    }

    fn handling(&mut self, project: &str) -> &mut Handling {
        self.projects.entry(project.to_owned()).or_default()
    }

    pub(super) fn shapes(&self) -> &[ProjectShape] {
        &self.shapes
    }

    pub(super) fn shape(&self, project: &str) -> &ProjectShape {
        self.shapes.iter().find(|shape| shape.name == project).expect("only the plan's projects are deployed")
    }

    pub(super) fn hosts(&self) -> impl Iterator<Item = HostId> + use<> {
        1..=self.conditions.last().map_or(0, |present| present.hosts.len() as HostId)
    }

    pub(super) fn condition(&self, host: HostId) -> HostCondition {
        self.conditions.last().map(|present| *present.of(host)).unwrap_or_default()
    }

    /// Since when something has been true of a host without a break. `None`: it is not true now.
    pub(super) fn since(&self, host: HostId, holds: impl Fn(&HostCondition) -> bool) -> Option<u64> {
        let unbroken = self.conditions.iter().rev().take_while(|conditions| holds(conditions.of(host)));
        unbroken.last().map(|earliest| earliest.since)
    }

    /// Whether something was true of a host during the whole span.
    pub(super) fn held(&self, host: HostId, span: Span, holds: impl Fn(&HostCondition) -> bool) -> bool {
        // The last change before the span describes its beginning.
        let first =
            self.conditions.partition_point(|conditions| conditions.since <= span.from).saturating_sub(1);
        let mut during = self.conditions[first..].iter().take_while(|conditions| conditions.since <= span.to);
        during.all(|conditions| holds(conditions.of(host)))
    }

    /// Whether all hosts were healthy and reachable during the last `ms` milliseconds.
    pub(super) fn is_calm_for(&self, ms: u64) -> bool {
        self.hosts().all(|host| {
            self.held(host, self.last(ms), |condition| is_sound(condition) && condition.is_reachable)
        })
    }

    /// The span of the last `ms` milliseconds.
    pub(super) fn last(&self, ms: u64) -> Span {
        self.until_now(self.now.saturating_sub(ms))
    }

    pub(super) fn until_now(&self, from: u64) -> Span {
        Span { from, to: self.now }
    }

    /// Whether a command for the project is under way.
    pub(super) fn is_busy(&self, project: &str) -> bool {
        self.projects.get(project).is_some_and(|handling| handling.commands > 0)
    }

    /// Whether a command for the project was under way at this time or later.
    pub(super) fn was_busy(&self, project: &str, from: u64) -> bool {
        self.projects.get(project).is_some_and(|handling| handling.commands > 0 || handling.settled >= from)
    }

    /// The containers of the fleet that run for this service.
    pub(super) fn copies<'a>(&'a self, service: &'a ServiceId) -> impl Iterator<Item = &'a Start> {
        self.running.values().filter(move |start| start.service == *service && !start.is_foreign)
    }

    /// The containers of the fleet that have run at this time or later.
    pub(super) fn ran_since(&self, from: u64) -> impl Iterator<Item = &Start> {
        let ended =
            self.ended.iter().rev().take_while(move |ended| ended.at >= from).map(|ended| &ended.start);
        self.running.values().chain(ended).filter(|start| !start.is_foreign)
    }

    /// Whether a container of the project has ended on this host, and none has replaced it.
    pub(super) fn ran_last_on(&self, host: HostId, project: &str) -> bool {
        let was_replaced = |old: &Ended| {
            self.ran_since(old.at).any(|new| new.service == old.start.service && new.at > old.start.at)
        };
        self.ended
            .iter()
            .any(|old| old.start.host == host && old.start.project() == project && !was_replaced(old))
    }

    /// Whether an exemption of the container's host and project covers what happens now. That
    /// counts as a use in the report, so ask only where the promise would otherwise be broken.
    pub(super) fn excuses(&self, reason: Reason, start: &Start) -> bool {
        self.exemptions.excuses(reason, start.host, start.project(), self.now)
    }

    /// Like [`Self::excuses`], for what happened at the time `at`, and with the exemption of any
    /// host.
    pub(super) fn excuses_project(&self, reason: Reason, project: &str, at: u64) -> bool {
        self.hosts().any(|host| self.exemptions.excuses(reason, host, project, at))
    }

    /// Whether the container started before its project was removed. Uses that exemption.
    pub(super) fn was_removed(&self, start: &Start) -> bool {
        self.exemptions.excuses(Reason::Removal, start.host, start.project(), start.at)
    }

    /// Whether volumes were taken away from this host at this time or later.
    pub(super) fn has_lost_volumes(&self, host: HostId, from: u64) -> bool {
        self.mishaps.iter().any(|mishap| {
            mishap.at >= from && mishap.host == host && matches!(mishap.kind, Mishap::Prune | Mishap::NewDisk)
        })
    }
}
