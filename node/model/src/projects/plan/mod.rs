//! Decides the next steps of a project from its record, its runs, and what the hosts show.
//!
//! The plan never takes a step for which it lacks a host's answer. It lists that host in
//! [`Plan::look`] instead, and the leader plans again with the answer. So the methods that read a
//! host's containers take `&mut self`, and the order of their calls matters.

mod canary;
mod departures;
mod gate;
mod handover;
mod home;
mod listeners;
mod namespaces;
mod needs;
mod one_offs;
mod plain;
mod relocation;
mod renewal;
mod rollout;
mod standby;
mod startup;
mod stopping;
mod trials;
mod upkeep;
mod world;

use std::collections::{BTreeMap, BTreeSet};

use longshore_core::NodeId;
use longshore_core::machine::LogTime;

pub use self::gate::Gate;
pub use self::handover::handover_key;
pub use self::plain::judge_run;
pub use self::renewal::Renewal;
pub use self::world::{Health, HostState, Hosts, Preparation, Seen, SeenContainer, crowd_patience_ms};
use super::Patience;
use super::command::{ProjectInfo, STEPS_MAX, Step, current_run};
use super::record::{Failure, Phase, Project, Trial, TrialKind};
use super::service::Service;
use crate::operations::{CopyId, CopyState, Kept, KeptCopy, SubOperationId};

/// How long the end of a deploy waits for the removal of the old containers.
const TIDY_WITHIN_MS: u64 = 120_000;

/// What the leader should do, and what users should know.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Plan {
    /// At most [`STEPS_MAX`].
    pub steps: Vec<Step>,
    /// The hosts whose answers the plan lacks.
    pub look: BTreeSet<NodeId>,
    /// The services, by name, whose images and files a host should get.
    pub prepare: BTreeMap<NodeId, BTreeSet<String>>,
    /// The host that should stop the containers of Compose, or start them again.
    pub hand_over: Option<NodeId>,
    /// The containers that should restart, since a service that they need was updated.
    pub restarts: Vec<Renewal>,
    /// The node and id of the container that a [`Step::Fail`] is about.
    pub failed: Option<(NodeId, String)>,
    /// What each service waits for, as the rest of a sentence that begins with its name.
    pub waits: BTreeMap<String, String>,
    /// A service waits for a host, and no deploy can end without it.
    pub is_blocked: bool,
    /// Nothing will be due until the log or a host changes.
    pub is_idle: bool,
    /// The leader should plan again after so many ms, even if the project is idle.
    pub wake_in_ms: Option<u64>,
}

/// One container of a service: a copy of one of its runs.
#[derive(Clone, Copy)]
struct Placed<'a> {
    id: CopyId,
    run: &'a Kept,
    copy: &'a KeptCopy,
    /// `None`: it has passed the health gate, or needs none.
    trial: Option<Trial>,
}

/// The containers of a service, as they will be after the steps that are planned so far.
struct Lineup<'a> {
    service: &'a Service,
    /// Its containers are placed on their own, and not on the project's host.
    is_spread: bool,
    /// The copies of its current run, which has the wanted version.
    new: Vec<Placed<'a>>,
    /// The copies of its other runs, which are to be replaced.
    old: Vec<Placed<'a>>,
    /// The nodes to which this plan adds or moves a copy.
    added: Vec<NodeId>,
}

/// The inputs of one plan, and the plan so far.
struct Planner<'a> {
    info: &'a ProjectInfo,
    project: &'a Project,
    hosts: &'a Hosts,
    seen: &'a BTreeMap<NodeId, Seen>,
    /// The project's host after this plan, or why it has none.
    home: Result<NodeId, String>,
    /// Services whose rollout has nothing left to do.
    settled: BTreeSet<&'a str>,
    plan: Plan,
}

/// Plans the next steps of a project. `seen`: what hosts have answered since `info` was read.
pub fn plan(info: &ProjectInfo, hosts: &Hosts, seen: &BTreeMap<NodeId, Seen>) -> Plan {
    let project: &Project = &info.project;

    // The patience is how long the project waits for a lost host; meanwhile it sees that host as
    // silent. No event tells when the patience ends, so the project must not count as idle.
    let patience = project.continuity.patience;
    let patient_view = hosts.with_patience(patience);
    let is_patience_running_out = patient_view.is_some() && patience != Patience::Endless;
    let is_idle = !project.is_rolling_out() && !is_patience_running_out;

    let mut planner = Planner {
        info,
        project,
        hosts: patient_view.as_ref().unwrap_or(hosts),
        seen,
        // A placeholder until `choose_home` has run.
        home: Err(String::new()),
        settled: BTreeSet::new(),
        plan: Plan { is_idle, ..Plan::default() },
    };
    planner.plan_project();
    planner.into_plan()
}

impl Placed<'_> {
    fn name(&self) -> String {
        self.run.spec.container_name(self.run.run, self.id.copy)
    }

    fn is_up(&self) -> bool {
        self.up_since().is_some()
    }

    /// When its container was started. `None`: it is not up.
    fn up_since(&self) -> Option<LogTime> {
        match self.copy.state {
            CopyState::Up { since, .. } if !self.run.stopped => Some(since),
            _ => None,
        }
    }

    /// Whether it waits for a new container.
    fn is_down(&self) -> bool {
        matches!(self.copy.state, CopyState::Down { .. })
    }

    /// Whether it has exited with an error, and no restart policy starts it again.
    fn has_crashed(&self) -> bool {
        matches!(self.copy.state, CopyState::Exited { .. })
    }

    fn trial_kind(&self) -> Option<TrialKind> {
        self.trial.map(|trial| trial.kind)
    }

    /// Whether a deploy has created it, and it has not passed the health gate.
    fn is_unproven(&self) -> bool {
        self.trial_kind().is_some_and(TrialKind::is_new)
    }

    /// Whether it gets no connections during its trial.
    fn is_hidden(&self) -> bool {
        self.trial.is_some_and(|trial| trial.is_hidden)
    }

    fn has_container(&self) -> bool {
        !matches!(self.copy.state, CopyState::Starting | CopyState::Down { .. })
    }

    /// Whether the fleet will not start it again by itself.
    fn has_ended(&self) -> bool {
        self.run.stopped || self.copy.state.has_exited()
    }
}

impl<'a> Lineup<'a> {
    /// All copies, those of the wanted version first.
    fn all(&self) -> impl Iterator<Item = &Placed<'a>> {
        self.new.iter().chain(&self.old)
    }

    /// Whether a copy belongs to the current run.
    fn is_current(&self, placed: &Placed<'_>) -> bool {
        self.new.iter().any(|new| new.id == placed.id)
    }

    /// The new copies that have passed the health gate.
    fn proven(&self) -> impl Iterator<Item = &Placed<'a>> {
        self.new.iter().filter(|new| new.trial.is_none())
    }

    /// The hosts that have a new copy which has passed the health gate.
    fn updated_hosts(&self) -> BTreeSet<NodeId> {
        self.proven().map(|new| new.copy.node).collect()
    }
}

impl<'a> Planner<'a> {
    /// Plans all parts of the project: its host, one-off containers, services and standby host, and
    /// at last the end of a deploy or of the startup after a restore, move or failover.
    fn plan_project(&mut self) {
        let project = self.project;
        self.choose_home();
        self.plan_one_offs();

        // When the fleet takes a project over from Compose, `is_handed_over` stops Compose's
        // containers. That must wait until all images are there.
        let is_prepared = self.prepare_changes();
        let may_change = is_prepared && self.is_handed_over();

        // A service comes after those that it needs, so it sees whether they have settled.
        for service in &project.services {
            self.plan_service(service, may_change);
        }
        // A drain waits for the successors of the containers that it ends. Check on those waits.
        self.advance_departures();

        // The first host to ask for an image becomes its source. That should be the project's host,
        // which has the build cache, so the standby asks later.
        let is_standby_ready = is_prepared && self.prepare_standby();

        if project.is_starting() {
            self.plan_startup();
        } else if self.settled.len() == project.services.len() && !self.has_failed() {
            self.finish(is_standby_ready);
        }
    }

    /// Plans the steps of one service. `may_change`: the images are there, so containers may be
    /// added and replaced.
    fn plan_service(&mut self, service: &'a Service, may_change: bool) {
        let mut lineup = self.lineup(service);
        if self.rests(&lineup) {
            return;
        }

        // Before later steps remove containers, record the ports that their successors must listen
        // on, and the containers for whose successors a drain must wait.
        self.note_listeners(&lineup);
        self.note_departures(&lineup);

        self.advance_relocations(&lineup);
        if !self.has_failed() {
            self.roll(&mut lineup, may_change);
        }
        // Even after a failed rollout, keep the containers running in the version that they have.
        self.keep_up(&mut lineup);
    }

    /// Returns the plan, cut down to the steps that one command may take.
    fn into_plan(self) -> Plan {
        let mut plan = self.plan;
        // The steps after a failure were planned for services that no longer count.
        if let Some(failure) = plan.steps.iter().position(|step| matches!(step, Step::Fail { .. })) {
            plan.steps.truncate(failure + 1);
        }
        plan.steps.truncate(STEPS_MAX);
        plan.is_idle &= plan.steps.is_empty() && plan.look.is_empty() && plan.prepare.is_empty();
        plan
    }

    /// The copies of a run that have not been released.
    fn copies_of(&self, run: &'a Kept) -> Vec<Placed<'a>> {
        let mut copies = Vec::new();
        for (index, copy) in run.wanted() {
            let id = run.id_of_copy(index);
            copies.push(Placed { id, run, copy, trial: self.project.trials.get(&id).copied() });
        }
        copies
    }

    /// The containers of a service as the log has them, without the steps of this plan. A run holds
    /// the containers of one version: those of the current run are `new`, and all others `old`.
    fn lineup(&self, service: &'a Service) -> Lineup<'a> {
        let current = current_run(self.project, service, self.info.runs.iter()).map(|run| run.run);
        let copies = self.info.runs_of(&service.name).flat_map(|run| self.copies_of(run));
        let (new, old) = copies.partition(|placed| Some(placed.run.run) == current);
        Lineup { service, is_spread: service.is_spread(&self.project.services), new, old, added: Vec::new() }
    }

    /// What a host has answered. `None`: it has not, and the plan asks it if it is reachable.
    ///
    /// A host's containers change without the log, so a plan that depends on them is not idle.
    fn seen_on(&mut self, node: NodeId) -> Option<&'a Seen> {
        let seen = self.seen.get(&node);
        if seen.is_none() && self.hosts.state(node).can_start() {
            self.plan.look.insert(node);
        }
        self.plan.is_idle = false;
        seen
    }

    /// Whether this plan asks `node` for its containers, and so lacks its answer.
    fn awaits_answer(&self, node: NodeId) -> bool {
        self.plan.look.contains(&node)
    }

    /// Whether a backup, restore, move or failover works on the project's volumes.
    fn has_data_job(&self) -> bool {
        self.info.has_job
    }

    fn is_on_lost_host(&self, placed: &Placed<'_>) -> bool {
        self.hosts.state(placed.copy.node) == HostState::Lost
    }

    /// The container of a copy. If its host has not answered, it is asked.
    fn container_of(&mut self, placed: &Placed<'_>) -> Option<&'a SeenContainer> {
        if placed.has_container() {
            self.seen_on(placed.copy.node);
        }
        self.shown(placed)
    }

    /// Like [`Self::container_of`], but the plan may stay idle. One look is enough during a backup
    /// or a drain, which may take hours.
    fn glance_at(&mut self, placed: &Placed<'_>) -> Option<&'a SeenContainer> {
        let was_idle = self.plan.is_idle;
        let seen = self.container_of(placed);
        self.plan.is_idle = was_idle;
        seen
    }

    /// The container of a copy, if its host has answered already.
    fn shown(&self, placed: &Placed<'_>) -> Option<&'a SeenContainer> {
        if !placed.has_container() {
            return None;
        }
        // A start may take several attempts. The last one has the highest token.
        let containers = self.seen.get(&placed.copy.node)?.containers.iter();
        containers.filter(|seen| seen.origin.sub == placed.copy.part).max_by_key(|seen| seen.origin.token)
    }

    fn release(&mut self, placed: &Placed<'_>) {
        self.plan.steps.push(Step::Release(placed.id));
    }

    /// Tells users what a service waits for. The first reason counts.
    fn wait(&mut self, service: &Service, why: String) {
        self.plan.waits.entry(service.name.clone()).or_insert(why);
    }

    /// Like [`Self::wait`], for a wait that only a host can end. It replaces any other reason.
    fn block(&mut self, service: &Service, why: String) {
        self.plan.is_blocked = true;
        self.plan.waits.insert(service.name.clone(), why);
    }

    fn fail(&mut self, service: &Service, why: String, rolls_back: bool) {
        let failure = Failure { service: service.name.clone(), why, output: String::new() };
        self.plan.steps.push(Step::Fail { failure, rolls_back });
    }

    fn fail_and_roll_back(&mut self, service: &Service, why: String) {
        let rolls_back = true;
        self.fail(service, why, rolls_back);
    }

    /// Whether this plan has a [`Step::Fail`].
    fn has_failed(&self) -> bool {
        self.plan.steps.iter().any(|step| matches!(step, Step::Fail { .. }))
    }

    /// Removes the containers of services that the project no longer has, and then ends the deploy.
    /// Call it only when the rollouts of all other services are done.
    fn finish(&mut self, is_standby_ready: bool) {
        let info = self.info;
        let project = self.project;
        let is_dropped =
            |run: &&Kept| run.service().is_some_and(|setup| project.service(&setup.service).is_none());
        let dropped: Vec<&Kept> = info.runs.iter().filter(is_dropped).collect();

        // A backup, restore or move fails if the runs with volumes change.
        let has_data_job = self.has_data_job();
        for run in dropped.iter().filter(|run| !has_data_job || !run.uses_volumes()) {
            self.plan.steps.extend(run.wanted_ids().map(Step::Release));
        }

        let is_all_done = dropped.is_empty() && self.plan.steps.is_empty() && is_standby_ready;
        if is_all_done && self.has_something_to_finish() && self.are_hosts_done() {
            self.plan.steps.push(Step::Finish);
        }
    }

    /// Whether [`Step::Finish`] would change the record.
    fn has_something_to_finish(&self) -> bool {
        let project = self.project;
        // With `failover: manual`, `vacated` lists the hosts of released containers also outside a
        // deploy, and only this step clears it.
        let awaits_vacated_hosts = project.is_exclusive() && !project.vacated.is_empty();
        // The end of a removal frees the addresses, and drops a record that nothing needs.
        let is_being_removed =
            project.phase == Phase::Removed && (project.can_be_forgotten() || !project.addresses.is_empty());
        project.phase.is_rolling() || awaits_vacated_hosts || is_being_removed
    }

    /// The project's copies that have not been released, also those of one-off containers.
    fn wanted_copies(&self) -> Vec<&'a KeptCopy> {
        self.info.all_runs().flat_map(|run| run.wanted()).map(|(_, copy)| copy).collect()
    }

    /// The sub-operations that have started those copies. Any other container has been released.
    fn wanted_parts(&self) -> BTreeSet<SubOperationId> {
        self.wanted_copies().iter().map(|copy| copy.part).collect()
    }

    /// A host, other than `besides`, that may still have a container which the log has released. A
    /// host that has not answered counts as one. Always `None` unless the project has `failover:
    /// manual`, and so must never run on two hosts.
    fn unvacated(&mut self, besides: Option<NodeId>) -> Option<NodeId> {
        let project = self.project;
        if !project.is_exclusive() {
            return None;
        }

        let wanted = self.wanted_parts();
        // The log identifies a container by the sub-operation (`part`, `sub`) that has started it.
        let has_only_wanted =
            |seen: &Seen| seen.containers.iter().all(|container| wanted.contains(&container.origin.sub));
        for &node in &project.vacated {
            if Some(node) == besides || !self.hosts.is_member(node) {
                continue;
            }
            if !self.seen_on(node).is_some_and(has_only_wanted) {
                return Some(node);
            }
        }
        None
    }

    /// Whether the hosts have caught up with the log, so that a deploy or a removal may end.
    fn are_hosts_done(&mut self) -> bool {
        let project = self.project;
        if let Some(host) = self.unvacated(None) {
            // A wait belongs to a service, so the first one speaks for the project.
            if let Some(service) = project.services.first() {
                self.wait_until_vacated(service, host);
            }
            return false;
        }
        // A removal also waits until the one-off containers are gone.
        if project.phase == Phase::Removed && !self.info.one_offs.is_empty() {
            return false;
        }
        // After a failed take-over, `is_handed_back` starts Compose's containers again.
        self.is_tidy() && self.is_handed_back()
    }

    /// Whether the old containers are gone and the new ones have their names, or the wait for that
    /// is over.
    fn is_tidy(&mut self) -> bool {
        // The hosts that have containers of the project, or had some before this deploy.
        let mut nodes: BTreeSet<NodeId> = self.wanted_copies().iter().map(|copy| copy.node).collect();
        nodes.extend(self.project.home.iter().chain(&self.project.vacated));
        nodes.retain(|node| !self.hosts.is_lost(*node));

        let wanted = self.wanted_parts();
        // The log still wants the sub-operation that has started the container, and no rename is
        // due.
        let is_final =
            |container: &SeenContainer| wanted.contains(&container.origin.sub) && !container.awaits_name;

        // The loop does not stop at the first untidy host, so that all are asked at once.
        let mut are_all_tidy = true;
        for node in nodes {
            are_all_tidy &= self.seen_on(node).is_some_and(|seen| seen.containers.iter().all(is_final));
        }
        are_all_tidy || self.is_tidying_overdue()
    }

    fn is_tidying_overdue(&self) -> bool {
        self.info.now.0 > self.project.changed.0 + TIDY_WITHIN_MS
    }
}
