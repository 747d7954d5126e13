//! A copy of one application, on hosts that do at once what its log says. Forecasts and the tests
//! of projects run the real plan and the real state machine on it.

use std::collections::BTreeMap;

use longshore_core::machine::{ApplyContext, LogTime, StateMachine};
use longshore_core::{FormatLevel, NodeId};

use crate::operations::*;
use crate::partition::{Command, Envelope, PartitionCommand, PartitionState, Reply};
use crate::projects::*;
use crate::sessions::{Session, SessionChange, SessionCommand, SessionError, SessionReply};

/// Beyond any real log, so that new runs are the newest.
const FIRST_INDEX: u64 = 1 << 56;
/// It stands for the group's leader.
const PROPOSER: NodeId = NodeId(1);

/// One application's state, with imagined hosts that obey its log at once.
#[derive(Debug, Clone)]
pub struct Rehearsal {
    pub name: SessionId,
    pub state: PartitionState,
    pub at: ApplyContext,
    pub unix_ms: u64,
    /// The containers that the hosts have restarted for a plan.
    pub restarts: Vec<(String, LogTime)>,
}

fn container_id(part: SubOperationId) -> String {
    format!("{part:?}")
}

impl Rehearsal {
    /// `session` has the version 0 if there is no record of it.
    pub fn new(session: Session, project: Option<Project>, runs: Vec<Kept>, now: LogTime) -> Self {
        let at = ApplyContext { index: FIRST_INDEX, position: 0, time: now, level: FormatLevel::LATEST };
        let (name, state) = (session.name.clone(), PartitionState::of_one(session, project, runs, now));
        Self { name, state, at, unix_ms: 0, restarts: Vec::new() }
    }

    pub fn project(&self) -> Option<&Project> {
        self.state.projects().get(&self.name)
    }

    pub fn project_info(&self) -> Option<ProjectInfo> {
        self.state.project(self.at.time, &ProjectRead::One(self.name.clone()))
    }

    pub fn session(&self) -> Option<&Session> {
        self.state.sessions().get(&self.name)
    }

    pub fn runs(&self) -> impl Iterator<Item = &Kept> {
        self.state.operations().kept()
    }

    /// The runs with volumes.
    pub fn stateful(&self) -> Vec<&Kept> {
        self.state.operations().stateful(&self.name).collect()
    }

    pub fn apply(&mut self, command: PartitionCommand) -> Reply {
        self.at.index += 1;
        let partition = self.name.partition();
        self.state.apply(self.at, Command::Request(Envelope { epoch: 0, partition, command }))
    }

    /// # Errors
    /// Those of a real log.
    pub fn change(&mut self, change: ProjectChange) -> ProjectReply {
        let command =
            ProjectCommand { project: self.name.clone(), change, by: PROPOSER.into(), unix_ms: self.unix_ms };
        match self.apply(PartitionCommand::Project(Box::new(command))) {
            Reply::Project(reply) => reply,
            other => unreachable!("{other:?} answers no project"),
        }
    }

    /// # Errors
    /// Those of a real log.
    pub fn change_session(&mut self, change: SessionChange) -> Result<SessionReply, SessionError> {
        let command = SessionCommand { session: self.name.clone(), change, unix_ms: self.unix_ms };
        match self.apply(PartitionCommand::Session(Box::new(command))) {
            Reply::Session(reply) => reply,
            other => unreachable!("{other:?} answers no session"),
        }
    }

    /// The id of a copy's container in [`Self::answers`].
    pub fn id_of(copy: &KeptCopy) -> String {
        container_id(copy.part)
    }

    /// What the hosts would answer that the project uses, and `more`: they have its images, and its
    /// containers run.
    pub fn answers(&self, info: &ProjectInfo, more: impl Iterator<Item = NodeId>) -> BTreeMap<NodeId, Seen> {
        let prepared = info.project.services.iter().map(|it| (it.version(), Preparation::Ready)).collect();
        let empty = Seen { containers: Vec::new(), prepared };
        let mut all = BTreeMap::from_iter(more.map(|node| (node, empty.clone())));
        for copy in info.runs.iter().flat_map(|run| &run.copies) {
            let mut show =
                |node, container| all.entry(node).or_insert_with(|| empty.clone()).containers.push(container);
            if let Some(old) = copy.previous.filter(|old| old.serves_alone) {
                show(old.node, self.running_container(old.part, old.token, LogTime(0)));
            }
            if let CopyState::Up { token, since, .. } = copy.state {
                show(copy.node, self.running_container(copy.part, token, since));
            }
        }
        all
    }

    fn running_container(&self, part: SubOperationId, token: u32, since: LogTime) -> SeenContainer {
        let id = container_id(part);
        let since = self.restarts.iter().rfind(|it| it.0 == id).map_or(since, |it| it.1);
        SeenContainer {
            requests: Default::default(),
            listening: Default::default(),
            knows_listening: Default::default(),
            watched_ms: Default::default(),
            undelivered: Default::default(),
            origin: Origin { sub: part, token, kept: None },
            id,
            created_unix_s: 0.into(),
            restarts: 0.into(),
            awaits_name: false,
            running_ms: Some(self.at.time.0.saturating_sub(since.0)),
            has_exited: false,
            exit_code: None,
            health: Health::Unchecked,
            health_limit_ms: 0,
            exposed: Vec::new(),
        }
    }

    /// Does what the group's leader does with a plan.
    ///
    /// # Errors
    /// If the log refuses a step.
    pub fn follow(&mut self, Plan { steps, restarts, .. }: Plan) -> Result<(), ProjectError> {
        self.restarts.extend(restarts.into_iter().map(|it| (it.container, self.at.time)));
        match self.project().filter(|_| !steps.is_empty()) {
            Some(&Project { edits, .. }) => self.change(ProjectChange::Steps { edits, steps }).map(drop),
            None => Ok(()),
        }
    }

    /// Replaces a copy of a run outside a project.
    pub fn place(&mut self, copy: CopyId, node: NodeId) {
        self.at.index += 1;
        let id = OperationId { index: self.at.index, position: 0, partition: self.name.partition() };
        self.state.place(copy, node, Occasion { id, now: self.at.time, unix_ms: self.unix_ms, by: PROPOSER });
    }

    /// Starts the containers that wait for a host which works. Returns whether there were any.
    pub fn start_containers(&mut self, works: impl Fn(NodeId) -> bool) -> bool {
        let open = self.state.operations().open_subs().map(|(sub, it)| (sub, it.node));
        let open = Vec::from_iter(open.filter(|(_, node)| works(*node)));
        for &(sub, node) in &open {
            let (progress, outcome) = (Progress::default(), Ok("id".to_owned()));
            for command in [
                OperationCommand::Claim { sub, node, incarnation: 1, unix_ms: 0 },
                OperationCommand::Finish { sub, token: 1, progress, outcome, unix_ms: 0 },
            ] {
                self.apply(PartitionCommand::Operation(command));
            }
        }
        !open.is_empty()
    }
}
