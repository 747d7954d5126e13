//! The node behind the HTTP API: validates requests, turns them into commands, and converts the
//! state for replies. What the fleet does without a request is in [`background`].
//!
//! Must never: change anything except through the log of the control group, or of the group
//! concerned.

mod access;
mod audit;
mod background;
mod containers;
mod health;
mod images;
mod ingress;
mod keys;
mod nodes;
mod notifications;
mod offsite;
mod operations;
mod points;
mod policy;
mod projects;
mod reconcilers;
mod ring;
mod rotation;
mod scaling;
mod validation;
mod views;
mod what_if;

use std::sync::Arc;
use std::time::Duration;

use longshore_api::types::*;
use longshore_core::machine::GroupError;
use longshore_core::{FormatLevel, GroupId, Instant, Runtime};
use longshore_model::audit::{AccessEdit, EventDetails, EventKind, Subject};
use longshore_model::control::{Command, NotifyCommand, Refusal, RefusalKind, Reply};
use longshore_model::offsite::TargetCommand;
use longshore_raft::consensus::router::Router;
use longshore_raft::transport::TransportRef;
use longshore_storage::MinFreeSpace;
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;

use self::operations::contexts::Uploads;
use crate::cache::CacheRunner;
use crate::containers::builds::Contexts;
use crate::containers::engines::{Engines, ExpectedContainers};
use crate::containers::operations::{Offers, RecentPlacements};
use crate::core::Core;
use crate::fleet::audit::{AuditClient, AuditReporter, Saver};
use crate::fleet::history::HistoryClient;
use crate::fleet::membership::formats::until_agreed;
use crate::fleet::recovery::Surveyor;
use crate::fleet::ring::{PartitionRouter, Replicas};
use crate::metrics::MetricsClient;
use crate::points::Points;
use crate::ports::{Edge, HostProbe, Webhooks, certificates};
use crate::projects::Projects;
use crate::scaling::Scaler;
use access::caller::Caller;
use access::control_contact::ControlContact;
pub(crate) use access::gate::NodeGate;
pub(crate) use health::last_hour::LastHour;
use health::overview::Overviews;
use operations::traces::EndedOperations;
use policy::checks::{OpenSessions, WARNING_REPORTS_MAX};
pub(crate) use reconcilers::Reconcilers;
use scaling::ReportedRuns;
pub(crate) use validation::checkup::Exposure;
use views::name_of;

/// How long a listing waits for a quorum before it shows the local state.
const LISTING_TIMEOUT: Duration = Duration::from_millis(1_500);

/// The servers outside the fleet that requests call.
pub(crate) struct Outside {
    pub(crate) webhooks: Arc<dyn Webhooks>,
    pub(crate) certifier: Arc<dyn certificates::Certifier>,
    pub(crate) edge: Arc<dyn Edge>,
}

/// What the service needs besides the core and the replicas.
pub(crate) struct ApiDependencies {
    pub(crate) offers: Arc<Offers>,
    pub(crate) expected: Arc<ExpectedContainers>,
    pub(crate) engines: Engines,
    pub(crate) histories: HistoryClient,
    pub(crate) contexts: Arc<Contexts>,
    pub(crate) transport: TransportRef,
    pub(crate) surveyor: Arc<Surveyor>,
    /// A disk with less free space counts as nearly full.
    pub(crate) disk_floor: MinFreeSpace,
    pub(crate) audit: Arc<AuditClient>,
    pub(crate) saver: Arc<Saver>,
    pub(crate) metrics: MetricsClient,
    pub(crate) last_hour: Arc<LastHour>,
    pub(crate) cache: Arc<CacheRunner>,
    pub(crate) points: Arc<Points>,
    pub(crate) scaler: Arc<Scaler>,
    pub(crate) projects: Arc<Projects>,
    pub(crate) host: Arc<dyn HostProbe>,
    pub(crate) consensus: Arc<Router>,
    pub(crate) exposure: Exposure,
    pub(crate) outside: Outside,
}

/// Implements the API for one client. Cheap to clone.
#[derive(Clone)]
pub(crate) struct NodeApi {
    core: Arc<Core>,
    replicas: Arc<Replicas>,
    router: PartitionRouter,
    work: Arc<ApiDependencies>,
    audit: Arc<AuditReporter>,
    caller: Arc<Caller>,
    /// The client is the fleet's own, which deploys a commit.
    commit: Option<Arc<projects::FollowedCommit>>,
    contact: Arc<ControlContact>,
    /// The reconciler of the ingress notes these, and `health` shows them.
    failing_duties: Arc<ingress::FailingDuties>,
    led_groups: Arc<health::led_groups::LedGroups>,
    recent_placements: Arc<RecentPlacements>,
    overviews: Arc<Overviews>,
    passes: Arc<access::passes::Passes>,
    open_sessions: Arc<OpenSessions>,
    uploads: Arc<Uploads>,
    reported_runs: Arc<ReportedRuns>,
    ended: Arc<EndedOperations>,
    /// Limits the tasks that record warnings of the policy.
    warning_reports: Arc<Semaphore>,
    /// Allows one snapshot at a time, since each holds a group's state in memory.
    snapshots: Arc<Semaphore>,
    /// Allows one forecast at a time, since each holds all projects in memory.
    forecasts: Arc<Semaphore>,
    /// Limits the loads of validations that this node sends at once.
    loads: Arc<Semaphore>,
    /// Cancelled when this node has left, so that the process ends.
    left: CancellationToken,
}

impl NodeApi {
    /// The service for root on the host of this node.
    pub(crate) fn new(
        core: Arc<Core>,
        replicas: Arc<Replicas>,
        work: ApiDependencies,
        left: CancellationToken,
    ) -> Self {
        let router = PartitionRouter::new(Arc::clone(&core), Arc::clone(&replicas));
        let audit = AuditReporter::new(Arc::clone(&core), router.clone());
        Self {
            caller: Arc::new(Caller::root(core.me)),
            contact: Arc::default(),
            commit: None,
            core,
            replicas,
            router,
            work: Arc::new(work),
            audit,
            failing_duties: Arc::default(),
            led_groups: Arc::default(),
            recent_placements: RecentPlacements::new(),
            overviews: Arc::default(),
            passes: Arc::default(),
            open_sessions: Arc::default(),
            uploads: Arc::default(),
            reported_runs: Arc::default(),
            ended: Arc::default(),
            warning_reports: Arc::new(Semaphore::new(WARNING_REPORTS_MAX)),
            snapshots: Arc::new(Semaphore::new(1)),
            forecasts: Arc::new(Semaphore::new(1)),
            loads: Arc::new(Semaphore::new(validation::loading::LOADS_MAX)),
            left,
        }
    }

    /// Records the refusals that are only counted so far, because the process is stopping.
    pub(crate) async fn record_counts(&self) {
        self.audit.finish().await;
    }

    /// For other parts of the node that serve clients.
    pub(crate) fn audit_reporter(&self) -> Arc<AuditReporter> {
        Arc::clone(&self.audit)
    }

    /// Proposes a command. A refusal by the state machine is an error.
    async fn propose(&self, command: Command) -> Result<Reply, ApiError> {
        let event = self.event_of(&command);
        let proposed = self.core.group.propose(command).await;
        match proposed.map_err(|error| self.with_full_disks(group_error(error)))? {
            Reply::Refused(refusal) => Err(refused(refusal)),
            reply => {
                if let Some(event) = event {
                    self.audit.report(event).await;
                }
                Ok(reply)
            }
        }
    }

    /// The audit event of a change. `None`: its own command records it, or it is no change.
    fn event_of(&self, command: &Command) -> Option<EventDetails> {
        let access = |edit, name: &str| (EventKind::AccessChanged, Subject::access(edit, name, ""));
        let change = |name: &str| (EventKind::OperationValidated, Subject::change(name));
        let (kind, subject) = match command {
            Command::CreateToken { id, .. } => access(AccessEdit::CreateJoinToken, id),
            Command::RevokeToken { id } => access(AccessEdit::RevokeJoinToken, id),
            Command::SetCredential { registry, .. } => access(AccessEdit::SetCredentials, registry),
            Command::RemoveCredential { registry } => access(AccessEdit::RemoveCredentials, registry),
            Command::UpdateNode { node, .. } | Command::Remove { node, .. } => {
                change(&self.core.group.with_state(|state| name_of(state, *node)))
            }
            Command::Namespace(command) => change(&format!("namespace/{}", command.name())),
            Command::Reserve(reservation) => change(&format!("namespace/{}", reservation.name)),
            Command::Cache(command) => change(&format!("namespace/{}", command.namespace()?)),
            Command::Secret(command) => change(&format!("secret/{}", command.name)),
            Command::Ring(_) => change("ring"),
            Command::Ingress(command) => change(&ingress::subject_of(command)?),
            Command::Notify(command) => match &**command {
                NotifyCommand::Set { name, .. } | NotifyCommand::Remove(name) => {
                    change(&format!("receiver/{name}"))
                }
                _ => return None,
            },
            Command::ShareSecret { name, .. } => change(&format!("secret/{name}")),
            Command::Target(command) => match &**command {
                TargetCommand::Set { name, .. } | TargetCommand::Remove(name) => {
                    change(&format!("target/{name}"))
                }
                _ => return None,
            },
            Command::Rotation(_) => change("rotation"),
            Command::SetDefaultBackups(_) => change("defaults"),
            _ => return None,
        };
        Some(self.event(kind).about(subject))
    }

    /// Fails unless every node of the fleet knows the formats of `level`. Right after an upgrade, it
    /// waits a moment for the fleet to agree on that.
    async fn require_format(&self, level: FormatLevel) -> Result<(), ApiError> {
        let Err(error) = until_agreed(&self.core, level).await else { return Ok(()) };
        let outdated = self.core.group.with_state(|state| {
            let profiles = state.membership.members().map(|node| &node.profile);
            let outdated = profiles.filter(|profile| FormatLevel::known_by(&profile.version) < level);
            Vec::from_iter(outdated.map(|profile| format!("{} ({})", profile.name, profile.version)))
        });
        if outdated.is_empty() {
            return Err(group_error(error));
        }
        let names = views::list_names(&Vec::from_iter(outdated.iter().map(String::as_str)));
        Err(group_error(error).hint(format!("upgrade {names}; `longshore node ls` shows the versions")))
    }

    /// Waits until the local state has everything that was committed before this call.
    async fn linearize(&self) -> Result<(), ApiError> {
        let asked = Instant::now();
        self.core.group.read_barrier().await.map_err(group_error)?;
        self.contact.confirm(asked);
        Ok(())
    }

    /// Waits until the local state shows a change that this node has just committed. Unlike
    /// `linearize`, an error must not say that nothing happened: the change stays, even if the wait
    /// fails.
    async fn until_shown(&self) -> Result<(), ApiError> {
        longshore_core::mutant!("deny-what-was-done" => if !self.linearize_briefly().await {
            return Err(ApiError::new(ErrorCode::NoQuorum, "planted"));
        });
        self.core.group.read_barrier().await.map(drop).map_err(|error| {
            let why = group_error(error).message;
            let message = format!(
                "the change was committed, but this node has not caught up and cannot show the result: {why}"
            );
            ApiError::new(ErrorCode::OutcomeUnknown, message)
                .hint("do not retry; check the state in a moment, or on another node with `--host`")
        })
    }

    /// Like `linearize`, but only for a moment. Returns false if there was no quorum in that time.
    async fn linearize_briefly(&self) -> bool {
        matches!(Runtime::timeout(LISTING_TIMEOUT, self.core.group.read_barrier()).await, Ok(Ok(_)))
    }
}

fn refused(refusal: Refusal) -> ApiError {
    let code = match refusal.kind {
        RefusalKind::Invalid => ErrorCode::Invalid,
        RefusalKind::NotFound => ErrorCode::NotFound,
        RefusalKind::Conflict => ErrorCode::Conflict,
        RefusalKind::Denied => ErrorCode::Denied,
        RefusalKind::Busy => ErrorCode::Busy,
    };
    ApiError::new(code, refusal.message)
}

fn group_error(error: GroupError) -> ApiError {
    let message = match &error {
        // The original message has replica ids, which users do not know.
        GroupError::NoQuorum { group: GroupId::CONTROL, .. } => {
            "the fleet has no quorum: no majority of its voters can be reached".to_owned()
        }
        _ => error.to_string(),
    };
    match error {
        GroupError::NotLeader { .. } | GroupError::NoQuorum { .. } => {
            ApiError::new(ErrorCode::NoQuorum, message).hint(
                "a majority of the voters must be running and able to reach each other; see \
                 `longshore node ls`. If nodes will not return, see `longshore recover plan`",
            )
        }
        GroupError::OutcomeUnknown { .. } | GroupError::ClientExpired(_) => {
            ApiError::new(ErrorCode::OutcomeUnknown, message)
                .hint("check whether it took effect before you retry, or retry with the same idempotency key")
        }
        GroupError::Busy(_) => ApiError::new(ErrorCode::Busy, message),
        GroupError::TooLarge { .. } => ApiError::new(ErrorCode::TooLarge, message),
        GroupError::Membership(_) => ApiError::new(ErrorCode::Conflict, message),
        GroupError::NotYet { .. } => ApiError::new(ErrorCode::Conflict, message)
            .hint("see `longshore node ls` for the versions that nodes run"),
        GroupError::Stopped { .. } => ApiError::new(ErrorCode::Internal, message).hint("see this node's log"),
    }
}
