//! Commands and reads of projects, and their replies.

use bincode::{Decode, Encode};
use longshore_core::CowBox;
use longshore_core::machine::LogTime;
use longshore_core::{FormatLevel, NodeId};

use super::daily::DailyChange;
use super::history::Provenance;
use super::listening::Listened;
use super::one_offs::OneOffStep;
use super::record::{Failure, Project, Standby, Trial};
use super::restoring::Patience;
use super::saved::SavedProject;
use super::service::{Pin, Service, Walls};
use super::stores::SpotReport;
use super::survey::HostSurvey;
use crate::added::Added;
use crate::operations::{CopyId, Kept, Requester, SessionId, SubOperationId, SubmitError};
use crate::sessions::{JobId, Parting};

/// Most steps of one command. The operations that they create differ in eight bits of their ids.
pub const STEPS_MAX: usize = 128;

/// A change of one project.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct ProjectCommand {
    pub project: SessionId,
    pub change: ProjectChange,
    pub by: Requester,
    /// Wall clock of the proposing node, for people.
    pub unix_ms: u64,
}

/// What a command does.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum ProjectChange {
    Deploy(Box<Deployment>),
    /// Removes the containers. `forgets_data`: also the record of where the data is.
    Remove {
        forgets_data: bool,
    },
    /// What the leader has planned, for the record as of [`Project::edits`].
    Steps {
        edits: u64,
        steps: Vec<Step>,
    },
    /// What a host has seen outside the named volumes of its containers. Since release 0.15.0.
    Spots {
        node: NodeId,
        reports: Vec<SpotReport>,
    },
    /// A change between deploys, such as `stop` or `run`. Since release 0.18.0.
    Daily(Box<DailyChange>),
    /// The services that this job will deploy when it switches the volumes. Since release 0.26.0.
    Stage {
        job: JobId,
        project: Box<SavedProject>,
    },
    /// Which hosts have the paths that the record as of [`Project::edits`] needs. Since release
    /// 0.26.0, like the next two.
    Survey {
        edits: u64,
        survey: HostSurvey,
    },
    /// The project goes on without the writable paths of a lost host.
    LeavePaths,
    /// Its services may run on hosts that lack these read-only paths.
    ForgetPaths(Vec<String>),
    /// The fleet deletes the data that `down` has left, or hands it back to Compose. `removed`:
    /// when that `down` began. Since release 0.29.0.
    Part {
        removed: LogTime,
        parting: Box<Parting>,
    },
}

/// What a project should become.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub struct Deployment {
    /// The revision that the deploy was prepared for; 0: there is no such project.
    pub after: u64,
    pub origin: String,
    pub services: Vec<Service>,
    /// It needs the formats and the rules of release 0.15.0.
    pub is_of_0_15: Added<bool, 2>,
    /// The host on which it replaces the containers of Compose.
    pub take_over: Added<Option<NodeId>, 3>,
    /// `None`: the project keeps its patience. Since release 0.16.0.
    pub patience: Added<Option<Patience>, 4>,
    /// Since release 0.18.0.
    pub provenance: Added<Option<Provenance>, 5>,
    /// `None`: the project keeps its survey. Since release 0.26.0.
    pub survey: Added<Option<HostSurvey>, 14>,
    /// The host for the project, unless its data is on another one.
    pub home: Option<NodeId>,
    /// Volumes that exist on these hosts.
    pub found: Vec<(Pin, NodeId)>,
    /// The project starts anew without its data.
    pub abandons_data: bool,
    /// The revision of the fleet's secrets whose values the services have.
    pub secrets_revision: u64,
}

/// One step towards what should run.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum Step {
    /// The project has a new host.
    Move(NodeId),
    /// Creates a further container of a service.
    Add {
        service: String,
        node: NodeId,
        trial: Option<Trial>,
        why: String,
    },
    /// Creates the container of a copy again. Does nothing unless `part` is still the sub-operation
    /// of the copy's newest container.
    Replace {
        copy: CopyId,
        part: SubOperationId,
        node: NodeId,
        why: String,
    },
    /// Removes a container.
    Release(CopyId),
    /// Ends the trial of a container that has passed the health gate.
    Admit(CopyId),
    /// The image of a service exposes these TCP ports.
    Expose {
        service: String,
        ports: Vec<u16>,
    },
    /// The deploy fails. If it cannot or need not roll back, it goes on without this service.
    Fail {
        failure: Failure,
        rolls_back: bool,
    },
    /// The project has a new standby, or its standby is ready.
    Standby(Standby),
    /// The deploy, its rollback, or the removal has ended.
    Finish,
    /// Stops the runs of this service. Since release 0.18.0, like the next one.
    Stop(String),
    OneOff(OneOffStep),
    /// The canary of this service begins a step. Since release 0.19.0.
    Canary(String, super::Canary),
    /// A container gets connections while its trial goes on. Since release 0.23.0.
    Open(CopyId),
    /// After a restore, move or failover, all services are up or have failed. Since release 0.26.0.
    Started,
    /// Notes where this service listens. Since release 0.26.0, like the next two.
    Listened(String, Listened),
    /// Like [`Self::Replace`], but the old container keeps all connections until [`Self::Open`].
    Relocate {
        copy: CopyId,
        part: SubOperationId,
        node: NodeId,
        why: String,
    },
    /// Removes the container that a relocated copy has left behind.
    Retire(CopyId),
    /// Notes a [`Departure`](super::Departure). Since release 0.26.0, like the next one.
    Depart {
        service: String,
        from: NodeId,
        part: SubOperationId,
    },
    /// The drain of `from` no longer waits for this service.
    EndDeparture {
        service: String,
        from: NodeId,
    },
}

impl ProjectChange {
    /// The lowest format level that includes the change. The fleet must have agreed on that level
    /// before a node proposes it.
    pub fn level(&self) -> FormatLevel {
        match self {
            Self::Deploy(deployment) => deployment.level(),
            Self::Steps { steps, .. } => steps.iter().map(Step::level).max().unwrap_or(FormatLevel::V0_14),
            Self::Remove { .. } => FormatLevel::V0_14,
            Self::Spots { .. } => FormatLevel::V0_15,
            Self::Daily(_) => FormatLevel::V0_18,
            Self::Stage { .. } | Self::Survey { .. } | Self::LeavePaths | Self::ForgetPaths(_) => {
                FormatLevel::V0_26
            }
            Self::Part { .. } => FormatLevel::V0_29,
        }
    }
}

impl Deployment {
    /// The level of the newest feature that the deploy uses.
    fn level(&self) -> FormatLevel {
        let any_service = |uses_feature: fn(&Service) -> bool| self.services.iter().any(uses_feature);
        if any_service(is_of_0_28) {
            FormatLevel::V0_28
        } else if any_service(exceeds_old_limits) || self.survey.is_some() {
            FormatLevel::V0_26
        } else if any_service(|service| service.cache.is_some()) {
            FormatLevel::V0_22
        } else if any_service(|service| service.tar_hook.is_some()) {
            FormatLevel::V0_21
        } else if any_service(is_of_0_19) {
            FormatLevel::V0_19
        } else if self.provenance.is_some() {
            FormatLevel::V0_18
        } else if any_service(is_of_0_17) {
            FormatLevel::V0_17
        } else if self.patience.is_some() {
            FormatLevel::V0_16
        } else if *self.is_of_0_15 {
            FormatLevel::V0_15
        } else {
            FormatLevel::V0_14
        }
    }
}

/// Whether a release before 0.26.0 would refuse the service's container, or a hook's, as too large.
fn exceeds_old_limits(service: &Service) -> bool {
    let mut hooks = service.routine.pre_start.iter();
    service.container.exceeds_old_limits() || hooks.any(|hook| service.one_off(hook).exceeds_old_limits())
}

fn is_of_0_28(service: &Service) -> bool {
    let is_login_refused =
        service.container.service.as_ref().is_some_and(|setup| *setup.compose.is_login_refused);
    is_login_refused || service.web.routes.iter().any(|route| route.has_options())
}

fn is_of_0_19(service: &Service) -> bool {
    service.web != Added::default() || service.elasticity != Added::default()
}

fn is_of_0_17(service: &Service) -> bool {
    *service.walls != Walls::default() || service.container.is_confined()
}

impl Step {
    /// The lowest format level that includes this step.
    fn level(&self) -> FormatLevel {
        match self {
            Self::Move(_)
            | Self::Add { .. }
            | Self::Replace { .. }
            | Self::Release(_)
            | Self::Admit(_)
            | Self::Expose { .. }
            | Self::Fail { .. }
            | Self::Standby(_)
            | Self::Finish => FormatLevel::V0_14,
            Self::Stop(_) | Self::OneOff(_) => FormatLevel::V0_18,
            Self::Canary(..) => FormatLevel::V0_19,
            Self::Open(_) => FormatLevel::V0_23,
            Self::Started
            | Self::Listened(..)
            | Self::Relocate { .. }
            | Self::Retire(_)
            | Self::Depart { .. }
            | Self::EndDeparture { .. } => FormatLevel::V0_26,
        }
    }
}

/// Why a command was refused. Only steps may have changed something.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error, Encode, Decode)]
pub enum ProjectError {
    #[error("there is no such project")]
    Unknown,
    #[error("the project has changed meanwhile")]
    Outdated,
    #[error("a job of the project's session is under way")]
    Busy,
    /// A limit, or a mistake of the sender. The texts must never change.
    #[error("{0}")]
    Invalid(String),
    #[error("{0}")]
    Refused(Box<SubmitError>),
}

/// The revision of the project.
pub type ProjectReply = Result<u64, ProjectError>;

/// Which projects a group is asked for.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum ProjectRead {
    One(SessionId),
    /// The first one after this name.
    After(Option<SessionId>),
    /// The project as it was before the switch with this number, without runs. Since release
    /// 0.26.0.
    Replaced {
        name: SessionId,
        switch: u32,
    },
}

/// A project with all that its plan depends on in its group.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct ProjectInfo {
    pub project: CowBox<Project>,
    /// The runs of its services, oldest first.
    pub runs: Vec<Kept>,
    /// The nodes that have its newest recovery point, or only the host of its mirror. Since release
    /// 0.16.0.
    pub holders: Added<Vec<NodeId>, 2>,
    /// The runs of its one-off containers. Since release 0.18.0.
    pub one_offs: Added<Vec<Kept>, 3>,
    /// A backup, restore, move or failover works on the runs with volumes.
    pub has_job: bool,
    /// That job keeps their containers stopped.
    pub is_held: bool,
    pub now: LogTime,
}

impl ProjectInfo {
    /// The runs of a service, oldest first.
    pub fn runs_of<'a>(&'a self, service: &'a str) -> impl DoubleEndedIterator<Item = &'a Kept> {
        self.runs.iter().filter(move |run| run.is_of(service))
    }

    /// The runs of its services, and of its one-off containers.
    pub fn all_runs(&self) -> impl Iterator<Item = &Kept> {
        self.runs.iter().chain(&*self.one_offs)
    }
}

/// The run that gets a service's new containers: the newest one of the wanted version. Between
/// deploys another version will do, since a restore may have brought back an older one. `None`: the
/// service needs a new run.
pub(super) fn current_run<'a>(
    project: &Project,
    service: &Service,
    runs: impl Iterator<Item = &'a Kept>,
) -> Option<&'a Kept> {
    let has_wanted_version = |run: &Kept| run.service_version() == Some(service.version());
    // A shelved run has no container, and only holds the volumes until it is replaced.
    let own_runs = runs.filter(|run| run.is_of(&service.name) && !run.is_shelved());
    let best = own_runs.max_by_key(|run| (has_wanted_version(run), run.run))?;
    if project.phase.is_rolling() && !has_wanted_version(best) {
        return None;
    }
    Some(best)
}

/// The node of the containers with volumes, which a data job may have moved. `None`: no such
/// container has a node.
pub(super) fn node_of_volumes<'a>(runs: impl Iterator<Item = &'a Kept>) -> Option<NodeId> {
    // Planted bug: nothing notices that the volumes are on another node than the project.
    longshore_core::mutant!("move-a-project-without-its-data" => return None);
    let copies = runs.filter(|run| run.uses_volumes()).flat_map(|run| run.wanted());
    copies.map(|(_, copy)| copy).find(|copy| copy.is_placed()).map(|copy| copy.node)
}

pub(super) fn invalid(why: impl Into<String>) -> ProjectError {
    ProjectError::Invalid(why.into())
}

impl From<SubmitError> for ProjectError {
    fn from(error: SubmitError) -> Self {
        Self::Refused(Box::new(error))
    }
}
