//! Plays the leaders and the hosts for the copy of one application, until nothing more happens.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use longshore_core::machine::LogTime;
use longshore_core::{FormatLevel, GroupId, NodeId};
use longshore_model::comeback::{Comeback, Destination, Subject, Waiver, comeback};
use longshore_model::control::LeaseState;
use longshore_model::elsewhere::{Leanings, rank_targets};
use longshore_model::messages::host_loss::NOT_NEEDED;
use longshore_model::operations::*;
use longshore_model::partition::PartitionCommand;
use longshore_model::projects::{
    Handover, Health, HostState, Hosts, Plan, Preparation, REPLICAS_MAX, handover_key, plan,
};
use longshore_model::rehearsal::Rehearsal;
use longshore_model::sessions::*;

use crate::fleet::{Application, Containers, containers, ends_by_itself, service_of};
use crate::situation::Situation;

/// An update takes two rounds for each container.
const ROUNDS_MAX: u32 = 4 * REPLICAS_MAX;
/// Between two rounds. It ends every pause, and every step of a canary.
const ROUND_MS: u64 = 24 * 3_600_000;

/// What has happened to an application so far.
#[derive(Clone)]
pub(crate) struct Course<'a> {
    pub(crate) situation: &'a Situation<'a>,
    pub(crate) application: &'a Application,
    pub(crate) hosts: Cow<'a, Hosts>,
    pub(crate) copy: Rehearsal,
    pub(crate) before: Containers,
    /// The services that have been without a container.
    pub(crate) stopped: BTreeSet<String>,
    /// Rounds in which containers have started while a service was down.
    pub(crate) waves: u64,
    /// The node to which its volumes have gone.
    pub(crate) target: Option<NodeId>,
    /// What each service waits for in the end.
    pub(crate) waits: BTreeMap<String, String>,
    /// Why the log has refused something.
    pub(crate) refusal: Option<String>,
    /// How old the newest point is taken to be.
    pub(crate) point_age_ms: u64,
}

impl FailoverView for Course<'_> {
    fn lease(&self, node: NodeId, _: u64) -> LeaseState {
        if self.has_failed(node) && self.situation.has_majority(GroupId::CONTROL) {
            LeaseState::Closed
        } else {
            LeaseState::Open
        }
    }

    fn last_write(&self, session: &Session, home: NodeId, point: &Point, _: LogTime) -> LogTime {
        let fleet = self.situation.fleet;
        let silent_ms = fleet.silent_ms.get(&home).copied().unwrap_or(0);
        LogTime(
            point.taken.0 + self.point_age_ms.saturating_sub(silent_ms) + fleet.term(session, home).stop_ms(),
        )
    }

    fn targets_from(
        &self,
        session: &Session,
        runs: &[RunPlan],
        point: Option<&Point>,
        home: NodeId,
    ) -> Vec<NodeId> {
        self.comeback_of(session, runs, point, Some(home)).homes(Waiver::None)
    }

    fn has_failed(&self, node: NodeId) -> bool {
        !self.situation.is_left(node)
    }

    fn is_at_work(&self, node: NodeId) -> bool {
        self.situation.can_serve(node)
    }

    fn name_of(&self, node: NodeId) -> String {
        self.hosts.name(node)
    }

    fn level(&self) -> FormatLevel {
        FormatLevel::LATEST
    }
}

impl<'a> Course<'a> {
    pub(crate) fn new(situation: &'a Situation<'a>, application: &'a Application) -> Self {
        let (hosts, mut copy) = (situation.hosts_for(application), application.copy.clone());
        // It ends soon, or with its host. A failover begins anew, since this is no failure.
        if let Some(job) = copy.session().and_then(|it| Some(it.job.as_ref()?.id)) {
            let _ = copy.change_session(SessionChange::Cancel { job, why: NOT_NEEDED.to_owned() });
        }
        let (before, (stopped, waves, target, waits, refusal, point_age_ms)) =
            (containers(&copy), Default::default());
        let mut course = Self {
            situation,
            application,
            hosts,
            copy,
            before,
            stopped,
            waves,
            target,
            waits,
            refusal,
            point_age_ms,
        };
        course.stopped = course.down();
        course
    }

    /// How the application would come back on the hosts that are left, as it was before the event.
    pub(crate) fn comeback(&self, point: Option<&Point>) -> Comeback {
        let copy = &self.application.copy;
        let unrecorded = Session::named(copy.name.clone());
        let runs = Vec::from_iter(copy.stateful().into_iter().map(RunPlan::of));
        self.comeback_of(copy.session().unwrap_or(&unrecorded), &runs, point, self.application.home())
    }

    fn comeback_of(
        &self,
        session: &Session,
        runs: &[RunPlan],
        point: Option<&Point>,
        avoid: Option<NodeId>,
    ) -> Comeback {
        let project = self.application.copy.project();
        let warm = session.backup.warm.as_ref().map(|it| it.node);
        let standby = project.and_then(|it| Some(it.standby?.node));
        let leanings = Leanings { point, avoid, warm, standby, neighbours: &self.hosts.projects };
        let fleet = &self.hosts.candidates;
        let homes = rank_targets(fleet.clone(), runs, leanings).unwrap_or_default();
        comeback(Subject { session, project, runs }, Destination::OneOf { homes: &homes, fleet })
    }

    /// The services that have run, should run, and have no container on the hosts that are left.
    pub(crate) fn down(&self) -> BTreeSet<String> {
        let now = containers(&self.copy);
        let runs =
            |name: &String| now.get(name).is_some_and(|all| all.iter().any(|it| self.situation.is_left(*it)));
        let has = |copy: &Rehearsal, name: &str| {
            copy.project().and_then(|it| it.service(name)).is_some_and(|it| it.has_replicas())
        };
        let is_dropped = |name: &str| has(&self.application.copy, name) && !has(&self.copy, name);
        self.before.keys().filter(|name| !runs(name) && !is_dropped(name)).cloned().collect()
    }

    /// The service and the host of each container that is new there.
    pub(crate) fn arrivals(&self) -> Vec<(String, NodeId)> {
        let mut all = Vec::new();
        for (name, nodes) in containers(&self.copy) {
            let mut old = self.before.get(&name).cloned().unwrap_or_default();
            let is_new =
                |node: &NodeId| old.iter().position(|it| it == node).map(|at| old.swap_remove(at)).is_none();
            all.extend(nodes.into_iter().filter(is_new).map(|node| (name.clone(), node)));
        }
        all
    }

    /// All that the fleet does by itself.
    pub(crate) fn run(&mut self) {
        if !self.situation.has_majority(self.application.group) {
            return;
        }
        if let Some(request) = self.due_job() {
            self.restore(request);
        }
        self.settle();
    }

    fn due_job(&self) -> Option<JobRequest> {
        let unrecorded = Session::named(self.copy.name.clone());
        let session = self.copy.session().unwrap_or(&unrecorded);
        let (runs, now) = (self.copy.stateful(), self.copy.at.time);
        if self.hosts.state(common_home(&runs)?) == HostState::Leaving {
            let target =
                session.drain_target(self, &runs, now).filter(|_| session.moves_in_a_drain(&runs, true));
            return Some(self.move_to(target?));
        }
        let SessionChange::Begin(request) = session.failover_change(self, &runs, now)? else { return None };
        let can_serve = |node| self.situation.can_serve(node);
        let is_held = match &request.source {
            Some(point) => point.complete().any(can_serve),
            None => request.target.is_some_and(can_serve),
        };
        is_held.then_some(*request)
    }

    /// The host that is left with a mirror of all volumes, which was in sync before the event.
    pub(crate) fn surviving_mirror(&self) -> Option<NodeId> {
        let copy = &self.application.copy;
        let mirror = copy.session()?.whole_image(&copy.stateful())?.mirror_in_sync();
        mirror.filter(|node| self.situation.can_serve(*node))
    }

    /// Whether its volumes have gone to the mirror, so that nothing was copied.
    pub(crate) fn has_promoted(&self) -> bool {
        self.target.is_some() && self.target == self.surviving_mirror()
    }

    /// What `project failover` asks for if a mirror is left.
    pub(crate) fn promotion(&self) -> Option<JobRequest> {
        let homes = self.comeback(None).homes(Waiver::AllPaths);
        let mirror = self.surviving_mirror().filter(|node| homes.contains(node))?;
        Some(request(Task::Failover { is_off: true }, None, Some(mirror)))
    }

    /// A move switches as the failover to a point of this very moment does.
    pub(crate) fn move_to(&self, target: NodeId) -> JobRequest {
        request(Task::Failover { is_off: true }, Some(self.new_point()), Some(target))
    }

    /// What `project failover` asks for, if necessary with `--without-paths`.
    pub(crate) fn fail_over_to(&self, point: &Point) -> Option<JobRequest> {
        self.application.home()?;
        let target = *self.comeback(Some(point)).homes(Waiver::AllPaths).first()?;
        Some(request(Task::Failover { is_off: true }, Some(point.clone()), Some(target)))
    }

    fn new_point(&self) -> Point {
        let (newest, now) = (self.copy.session().and_then(Session::newest), self.copy.at.time);
        let members = self.hosts.candidates.iter().map(|it| HolderCandidate {
            node: it.node,
            zone: it.zone.as_deref(),
            is_up: self.situation.is_left(it.node),
            is_draining: self.hosts.state(it.node) == HostState::Leaving,
        });
        let preferred = Vec::from_iter(newest.iter().flat_map(|it| it.complete()));
        let holders =
            rank_holders(members.collect(), &self.copy.name, common_home(&self.copy.stateful()), &preferred);
        Point {
            id: PointId(OperationId {
                index: self.copy.at.index,
                position: 0,
                partition: self.copy.name.partition(),
            }),
            taken: now,
            unix_ms: self.copy.unix_ms,
            state_version: 0,
            root: Default::default(),
            bytes: newest.map_or(0, |it| it.bytes),
            new_bytes: 0,
            paused_ms: 0,
            holders: holders
                .take(HOLDERS)
                .map(|node| Holder { node, state: HolderState::Complete, checked: now, repaired: 0 })
                .collect(),
            has_images: false.into(),
            is_pinned: false,
            is_damaged: false,
            reason: PointReason::Manual,
            label: None,
        }
    }

    /// The home takes a point, and arms the session if that fails over by itself.
    pub(crate) fn take_point(&mut self) -> Result<(), SessionError> {
        let task = Task::Point { reason: PointReason::Manual, label: None, consistency: Consistency::Pause };
        self.copy.change_session(SessionChange::Begin(Box::new(request(task, None, None))))?;
        self.report(Report::Captured(Box::new(self.new_point())))?;
        let fleet = self.situation.fleet;
        let home = common_home(&self.copy.stateful())
            .filter(|it| fleet.can_fail_over && !fleet.unguarded.contains(it));
        // Disarmed first, so that it gets the times of its present settings.
        if let Some(seen) = self.copy.session().and_then(|it| Some(it.failover.as_ref()?.changed)) {
            self.copy.change_session(SessionChange::Arm { seen, lease: None })?;
        }
        if let Some((session, node)) = self.copy.session().zip(home)
            && let Some(auto) = &session.failover
        {
            let arm =
                FailoverChange::Arm { seen: auto.changed, node, epoch: 1, term: fleet.term(session, node) };
            self.copy.change_session(SessionChange::Failover(arm))?;
        }
        Ok(())
    }

    fn report(&mut self, report: Report) -> Result<SessionReply, SessionError> {
        let &DataJob { id, token, .. } =
            self.copy.session().and_then(|it| it.job.as_ref()).ok_or(SessionError::Outdated)?;
        self.copy.change_session(SessionChange::Report { job: id, token, report })
    }

    pub(crate) fn restore(&mut self, request: JobRequest) {
        let target = request.target;
        match self.do_job(request) {
            Ok(()) => self.target = target,
            Err(error) => self.refusal = Some(error.to_string()),
        }
    }

    fn do_job(&mut self, request: JobRequest) -> Result<(), SessionError> {
        self.copy.change_session(SessionChange::Begin(Box::new(request)))?;
        let mut runs = Vec::from_iter(self.copy.stateful().into_iter().map(RunPlan::of));
        while let Some(step) = self.copy.session().and_then(|it| Some(it.job.as_ref()?.step)) {
            match step {
                Step::Fill => self.stage(&mut runs)?,
                Step::Verify => self.settle(),
                _ => {}
            }
            let report =
                if step == Step::Switch { self.switch(std::mem::take(&mut runs)) } else { Report::Done };
            self.report(report)?;
        }
        Ok(())
    }

    /// The report that ends the step `Switch`.
    fn switch(&self, runs: Vec<RunPlan>) -> Report {
        let promoting = self.copy.session().filter(|it| it.job.as_ref().is_some_and(DataJob::is_promotion));
        let Some(image) = promoting.and_then(|session| session.present_image(&self.copy.stateful())) else {
            return Report::Switch(runs);
        };
        Report::Promote {
            runs,
            seal: Seal { version: image.record.version, whole_until_ms: self.copy.unix_ms },
        }
    }

    fn stage(&mut self, runs: &mut [RunPlan]) -> Result<(), SessionError> {
        let session = self.copy.session().ok_or(SessionError::Unknown)?;
        let volumes = runs.iter().flat_map(|run| run.spec.container.named_volumes());
        let old = BTreeMap::from_iter(volumes.map(|it| (session.given_name(it).to_owned(), it.to_owned())));
        if let SessionReply::Staged(new) = self.report(Report::Stage(old.keys().cloned().collect()))? {
            for run in runs {
                new.iter()
                    .for_each(|(given, name)| rename_volume(&mut run.spec.container, &old[given], name));
            }
        }
        Ok(())
    }

    pub(crate) fn settle(&mut self) {
        for _ in 0..ROUNDS_MAX {
            self.copy.at.time.0 += ROUND_MS;
            let has_steps = self.advance_project();
            self.replace_runs();
            let down = self.down();
            let has_started = self.copy.start_containers(|node| self.hosts.state(node).can_start());
            self.waves += u64::from(has_started && !down.is_empty());
            self.stopped.extend(down);
            if !(self.complete_jobs() || has_steps || has_started) {
                return;
            }
        }
        self.refusal = Some("the forecast has found no end".to_owned());
    }

    /// With the answers of hosts on which everything succeeds.
    fn plan(&self) -> Option<Plan> {
        let info = self.copy.project_info()?;
        let mut asked = BTreeSet::from_iter(info.project.standby.map(|it| it.node));
        loop {
            let mut seen = self.copy.answers(&info, asked.iter().copied());
            seen.retain(|node, _| self.hosts.state(*node).can_start());
            for it in seen.values_mut() {
                it.prepared.insert(handover_key(Handover::Stop), Preparation::Ready);
                it.containers.iter_mut().for_each(|it| (it.health, it.exposed) = (Health::Healthy, vec![80]));
            }
            let planned = plan(&info, &self.hosts, &seen);
            if planned.look.is_subset(&asked) {
                return Some(planned);
            }
            asked.extend(planned.look);
        }
    }

    /// Returns whether there was anything to do.
    fn advance_project(&mut self) -> bool {
        let Some(mut plan) = self.plan() else { return false };
        // The next standby changes nothing about this event, and costs rounds.
        let is_rolling = self.copy.project().is_some_and(|it| it.phase.is_rolling());
        plan.steps.retain(|it| is_rolling || !matches!(it, longshore_model::projects::Step::Standby(_)));
        let is_restarted =
            |it: &KeptCopy| plan.restarts.iter().any(|one| one.container == Rehearsal::id_of(it));
        self.stopped.extend(
            self.copy.runs().filter(|run| run.wanted().all(|(_, it)| is_restarted(it))).map(service_of),
        );
        self.waits.append(&mut plan.waits);
        let has_work = !(plan.steps.is_empty() && plan.restarts.is_empty());
        self.copy.follow(plan).map_err(|error| self.refusal = Some(error.to_string())).is_ok() && has_work
    }

    fn replace_runs(&mut self) {
        let ids =
            |run: &Kept| Vec::from_iter(run.wanted().map(|(at, _)| CopyId { run: run.run, copy: at as u32 }));
        for id in Vec::from_iter(self.copy.runs().flat_map(ids)) {
            let (operations, at) = (self.copy.state.operations(), id.copy as usize);
            let Some(run) = operations.kept_run(id.run) else { continue };
            let (node, is_gone) = (run.copies[at].node, |node| self.has_failed(node));
            let state = if run.copies[at].is_placed() { self.hosts.state(node) } else { HostState::Ready };
            if !operations.needs_replacement(run, at, state, self.copy.at.time) {
                continue;
            }
            let elsewhere = || {
                operations.replacement((run, at), self.hosts.candidates.clone(), is_gone).map(|it| it.node)
            };
            match if operations.copy_stays(run, at) { Ok(node) } else { elsewhere() } {
                Ok(node) => self.copy.place(id, node),
                Err(error) => _ = self.waits.insert(run.name(), format!("waits for a host: {error}")),
            }
        }
    }

    /// Returns whether any was running.
    fn complete_jobs(&mut self) -> bool {
        let mut news = Vec::new();
        for run in self.copy.runs().filter(|run| ends_by_itself(&self.copy, run)) {
            for (at, it) in run.wanted().filter(|(_, it)| self.situation.is_left(it.node)) {
                let CopyState::Up { token, .. } = it.state else { continue };
                let origin =
                    Origin { sub: it.part, token, kept: Some(CopyId { run: run.run, copy: at as u32 }) };
                news.push(OperationCommand::CopyNews { origin, node: it.node, news: CopyNews::Completed });
            }
        }
        let has_news = !news.is_empty();
        news.into_iter().for_each(|it| drop(self.copy.apply(PartitionCommand::Operation(it))));
        has_news
    }
}

fn request(task: Task, source: Option<Point>, target: Option<NodeId>) -> JobRequest {
    JobRequest { task, source, target, is_bounded: false.into(), may_retarget: false, checked: None }
}
