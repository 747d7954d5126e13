//! The runs of projects. Their controller chooses the node of every copy, and no other part of a
//! node replaces one.

use longshore_core::NodeId;
use longshore_core::machine::LogTime;

use super::id::{OperationId, SessionId, SubOperationId};
use super::kept::{CopyState, KEPT_COPIES_MAX, KEPT_MAX, Kept, KeptCopy};
use super::kind::{OperationKind, RunSpec, Upkeep};
use super::origin::CopyId;
use super::placement::{Part, PlacementConstraints};
use super::record::Strategy;
use super::requester::Requester;
use super::table::{Operations, Submission, SubmitError};
use super::upkeep::Replaced;
use crate::container::{ContainerSpec, ServiceSetup};

/// Time limit for the start of a container. It may include a pull or a build.
pub(super) const START_TIMEOUT_MS: u64 = 3_600_000;

/// When a command is applied, and who has proposed it.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Occasion {
    /// For an operation that it creates.
    pub(crate) id: OperationId,
    pub(crate) now: LogTime,
    pub(crate) unix_ms: u64,
    pub(crate) by: NodeId,
}

impl Kept {
    /// `None`: the run is no service of a project. That also holds for a one-off container, and for
    /// a copy in another session.
    pub fn service(&self) -> Option<&ServiceSetup> {
        self.spec
            .container
            .service
            .as_deref()
            .filter(|setup| setup.project == self.session.as_str() && !*setup.is_one_off)
    }

    /// Whether it is a run of the service with this name.
    pub fn is_of(&self, service: &str) -> bool {
        self.service().is_some_and(|setup| setup.service == service)
    }

    /// Whether its container must never be replaced or started again.
    pub fn is_one_off(&self) -> bool {
        self.spec.container.is_one_off()
    }
}

impl Operations {
    /// The runs of a project, oldest first.
    pub fn of_project<'a>(&'a self, name: &'a SessionId) -> impl Iterator<Item = &'a Kept> {
        self.kept.values().filter(move |run| run.session == *name && run.service().is_some())
    }

    /// The specifications of these runs. A change applies to the containers that are created next.
    pub(crate) fn containers_of_project<'a>(
        &'a mut self,
        name: &'a SessionId,
    ) -> impl Iterator<Item = &'a mut ContainerSpec> {
        let runs = self.kept.values_mut().filter(move |run| run.session == *name && run.service().is_some());
        runs.map(|run| &mut run.spec.container)
    }

    /// The runs of a project's one-off containers.
    pub fn one_offs_of<'a>(&'a self, name: &'a SessionId) -> impl Iterator<Item = &'a Kept> {
        self.kept.values().filter(move |run| run.session == *name && run.is_one_off())
    }

    /// Adds a copy without a node to `run`, or to a new run with the id of the occasion.
    pub(crate) fn add_copy(
        &mut self,
        run: Option<OperationId>,
        new: impl FnOnce() -> (SessionId, RunSpec, PlacementConstraints),
        Occasion { id, now, .. }: Occasion,
    ) -> Result<CopyId, SubmitError> {
        let copies: usize = self.kept.values().map(|kept| kept.copies.len()).sum();
        if copies >= KEPT_COPIES_MAX || run.is_none() && self.kept.len() >= self.limit(KEPT_MAX) {
            return Err(self.full());
        }
        let run = run.unwrap_or(id);
        let kept = self.kept.entry(run).or_insert_with(|| {
            let ((session, spec, places), timeout_ms) = (new(), START_TIMEOUT_MS);
            Kept { run, session, spec, places, timeout_ms, stopped: false, copies: Vec::new(), scaling: None }
        });
        Ok(CopyId { run, copy: kept.add_copy(id, now) })
    }

    /// Creates the container of a copy on `node`. Does nothing if the copy has ended or is gone.
    pub(crate) fn place_copy(
        &mut self,
        of: CopyId,
        (node, why): (NodeId, String),
        Occasion { id, now, unix_ms, by }: Occasion,
    ) -> Result<(), SubmitError> {
        let Some(kept) = self.kept.get(&of.run) else { return Ok(()) };
        let Some(part) = kept.copies.get(of.copy as usize).map(|copy| copy.part) else { return Ok(()) };
        let spec = RunSpec {
            container: kept.spec.container.clone(),
            name: Some(kept.spec.container_name(kept.run, of.copy)),
            copies: 1,
            upkeep: Upkeep::Replaces(of),
        };
        let submission = Submission {
            session: kept.session.clone(),
            kind: OperationKind::Run(Box::new(spec)),
            strategy: Strategy::Distributed,
            places: PlacementConstraints { on: vec![node], ..PlacementConstraints::default() },
            parts: vec![Part { node, work: 0, why: Some(why) }],
            left_out: Vec::new(),
            timeout_ms: kept.timeout_ms,
            // Without a client, it has no audit events. The deploy has one.
            submitted_by: Requester::from(by),
            unix_ms,
            retry_of: None,
            asked: [0; 32],
            key: None,
        };
        self.cancel_parts(vec![part], now, unix_ms);
        self.repair(id, now, submission, Replaced { copy: of, part }).transpose().map(drop)
    }

    /// Sets [`serves_alone`](super::PreviousContainer::serves_alone), if the copy has such a
    /// container.
    pub(crate) fn let_previous_serve_alone(&mut self, of: CopyId, serves_alone: bool) {
        if let Some(previous) = self.copy_mut(of).and_then(|copy| copy.previous.as_mut()) {
            previous.serves_alone = serves_alone;
        }
    }

    /// The host of the copy's previous container then removes that.
    pub(crate) fn forget_previous(&mut self, of: CopyId) {
        if let Some(copy) = self.copy_mut(of) {
            copy.previous = None;
        }
    }

    fn copy_mut(&mut self, of: CopyId) -> Option<&mut KeptCopy> {
        self.kept.get_mut(&of.run)?.copies.get_mut(of.copy as usize)
    }

    /// Makes the copies of a project that could not start due at once.
    pub(crate) fn forget_failures(&mut self, project: &SessionId, now: LogTime) {
        let runs = self.kept.values_mut().filter(|run| run.session == *project && run.service().is_some());
        for copy in runs.flat_map(|run| &mut run.copies) {
            copy.failures = 0;
            if let CopyState::Down { not_before, .. } = &mut copy.state {
                *not_before = now.min(*not_before);
            }
        }
    }

    /// Removes the runs of a project that have one of these versions.
    pub(crate) fn forget_runs(&mut self, project: &SessionId, versions: &[u64], now: LogTime) {
        let is_named = |run: &&Kept| run.service().is_some_and(|setup| versions.contains(&setup.version));
        for run in self.of_project(project).filter(is_named).map(|run| run.run).collect::<Vec<_>>() {
            self.change_upkeep(run, super::UpkeepChange::Release, now, 0).expect("the run is kept");
        }
    }

    /// Adds a run that the group has lost, if it is valid and there is room. Its starts that were
    /// under way are due again.
    pub(crate) fn revive(&mut self, mut run: Kept, now: LogTime) {
        for copy in &mut run.copies {
            match &mut copy.state {
                CopyState::Up { since, .. } => *since = now,
                CopyState::Down { not_before, .. } => *not_before = now,
                CopyState::Starting => copy.go_down("its group has restarted".to_owned(), now),
                CopyState::Completed | CopyState::Released | CopyState::Exited { .. } => {}
            }
            copy.health_failures = None;
        }
        let copies: usize = self.kept.values().chain([&run]).map(|kept| kept.copies.len()).sum();
        if self.kept.len() < self.limit(KEPT_MAX) && copies <= KEPT_COPIES_MAX && !self.keeps(run.run) {
            // It was valid when its group had it.
            let _ = self.load_kept(run);
        }
    }

    /// Lets the node of a copy remove its container. A run without copies ends.
    pub(crate) fn release_copy(&mut self, of: CopyId, Occasion { now, unix_ms, .. }: Occasion) {
        let Some(kept) = self.kept.get_mut(&of.run) else { return };
        let Some(copy) = kept.copies.get_mut(of.copy as usize) else { return };
        let part: SubOperationId = copy.part;
        *copy = KeptCopy { state: CopyState::Released, previous: None, health_failures: None, ..*copy };
        while kept.copies.pop_if(|copy| copy.state == CopyState::Released).is_some() {}
        if kept.copies.is_empty() {
            self.kept.remove(&of.run);
        }
        self.cancel_parts(vec![part], now, unix_ms);
    }
}
