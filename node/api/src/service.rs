//! The traits through which the HTTP API calls a node, one for each subject. The server depends
//! only on these traits; the node implements them.

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::Stream;
use longshore_model::access::{Permission, Permissions};

use crate::identity::Identity;
use crate::types::*;

/// Lets clients in.
#[async_trait]
pub trait Gate: Send + Sync + 'static {
    /// The service as this client may use it, for a request that needs this permission. Limits of
    /// the client's roles that depend on the request, such as its session, are checked by the
    /// service.
    ///
    /// # Errors
    /// `Unauthenticated`: the token or certificate is not valid. `Denied`: no role of the client
    /// has the permission.
    async fn admit(&self, who: Identity, need: Permission) -> Result<Arc<dyn FleetService>, ApiError>;

    /// The server holds this while it handles a request, so that the gate can count them.
    fn open_request(&self) -> Option<Arc<()>> {
        None
    }

    /// Like [`admit`](Self::admit), for a request that needs any one of these permissions. A gate
    /// that records refusals should implement it, because the default asks for one after another.
    async fn admit_any(&self, who: Identity, needs: Permissions) -> Result<Arc<dyn FleetService>, ApiError> {
        for need in needs.iter() {
            match self.admit(who.clone(), need).await {
                Err(error) if error.code == ErrorCode::Denied => {}
                outcome => return outcome,
            }
        }
        let why = match needs == Permissions::ALL {
            true => "you have no permissions".to_owned(),
            false => format!("this needs one of the permissions {needs}"),
        };
        Err(ApiError::new(ErrorCode::Denied, why))
    }
}

/// A reply or a request body that arrives in pieces.
pub type ApiStream<T> = Pin<Box<dyn Stream<Item = Result<T, ApiError>> + Send>>;

/// A node as its clients see it. Reads are linearizable unless the doc says otherwise.
pub trait FleetService:
    StatusService
    + NodeService
    + DepartureService
    + RecoveryService
    + TokenService
    + OperationService
    + EngineService
    + OutputService
    + RegistryService
    + RunService
    + ScaleService
    + ProjectService
    + BuildContextService
    + RingService
    + RingPlanService
    + GroupService
    + KeyService
    + NamespaceService
    + SessionService
    + PointService
    + SnapshotService
    + AccessService
    + AuditService
    + PolicyService
    + MetricsService
    + OverviewService
    + EventService
    + MuteService
    + ValidationService
{
}

impl<T> FleetService for T where
    T: StatusService
        + NodeService
        + DepartureService
        + RecoveryService
        + TokenService
        + OperationService
        + EngineService
        + OutputService
        + RegistryService
        + RunService
        + ScaleService
        + ProjectService
        + BuildContextService
        + RingService
        + RingPlanService
        + GroupService
        + KeyService
        + NamespaceService
        + SessionService
        + PointService
        + SnapshotService
        + AccessService
        + AuditService
        + PolicyService
        + MetricsService
        + OverviewService
        + EventService
        + MuteService
        + ValidationService
{
}

/// The state of the answering node. Local: works without a quorum.
#[async_trait]
pub trait StatusService: Send + Sync + 'static {
    /// This node's own view of itself and the fleet.
    async fn status(&self) -> Result<StatusView, ApiError>;
    /// Live: the process works. Ready: the node knows a leader, has applied all committed entries,
    /// and its engine answers or none is configured.
    /// Of the answering node.
    async fn health(&self) -> Result<HealthView, ApiError>;
    async fn fleet_health(&self) -> Result<FleetHealth, ApiError>;
}

/// Mutes of problems. Each method returns the health after the change.
#[async_trait]
pub trait MuteService: Send + Sync + 'static {
    async fn mute_problem(&self, request: MuteRequest) -> Result<FleetHealth, ApiError>;
    /// `nodes`: names or ids; empty for all.
    async fn unmute_problem(&self, code: String, nodes: Vec<String>) -> Result<FleetHealth, ApiError>;
}

/// What `doctor` and `validate` need. Nodes are given by name or id.
#[async_trait]
pub trait ValidationService: Send + Sync + 'static {
    /// Asks every node, for at most 8 s. Works without a quorum.
    async fn checkup(&self) -> Result<Checkup, ApiError>;
    /// `nodes`: empty for as many living ones as a validation uses. Works without a quorum.
    async fn vitals(&self, nodes: Vec<String>) -> Result<Vitals, ApiError>;
    /// Returns when all requests of the load have ended.
    async fn apply_load(&self, request: LoadRequest) -> Result<LoadResult, ApiError>;
    /// Ends the process of another node as a crash would. Refused if a group would lose its quorum.
    async fn kill_node(&self, node: String) -> Result<NodeView, ApiError>;
}

/// Metrics for Prometheus.
#[async_trait]
pub trait MetricsService: Send + Sync + 'static {
    /// The text of a node, by name or id. `None`: the answering one. Never older than the question.
    ///
    /// # Errors
    /// `Busy`: the node did not answer within `timeout`.
    async fn metrics(
        &self,
        node: Option<String>,
        query: MetricsQuery,
        timeout: Duration,
    ) -> Result<String, ApiError>;
}

/// The dashboard.
#[async_trait]
pub trait OverviewService: Send + Sync + 'static {
    /// Built at most once a second, for all clients.
    async fn overview(&self) -> Result<OverviewDocument, ApiError>;
}

/// What happens in the fleet.
#[async_trait]
pub trait EventService: Send + Sync + 'static {
    /// What the nodes noted, oldest first. Works without a quorum.
    async fn fleet_events(&self, query: FleetEventQuery) -> Result<FleetEventList, ApiError>;
}

/// The nodes of the fleet, and their settings.
#[async_trait]
pub trait NodeService: Send + Sync + 'static {
    /// All nodes; answers without a quorum, from the local copy, with `stale` set.
    async fn list_nodes(&self) -> Result<NodeList, ApiError>;
    /// By name, id (`n3` or `3`), or `self`. Answers without a quorum, from the local copy.
    async fn inspect_node(&self, node: String) -> Result<NodeView, ApiError>;
    /// Changes labels, availability, weight or location; returns the node after the change.
    async fn update_node(&self, node: String, update: NodeUpdate) -> Result<NodeView, ApiError>;
}

/// Unfinished work of nodes, leaving the fleet, and removal by an operator.
#[async_trait]
pub trait DepartureService: Send + Sync + 'static {
    /// The node's unfinished sub-operations. Every group is asked; an error if one does not answer.
    async fn node_work(&self, node: String) -> Result<NodeWorkView, ApiError>;
    /// What the fleet would lose with the node. Changes nothing.
    async fn node_removal(&self, node: String) -> Result<RemovalView, ApiError>;
    /// Removes a dead node. Refused for a living one (use `leave`) and where data would be lost,
    /// unless forced. Always refused where the fleet would lose its quorum.
    async fn remove_node(&self, node: String, query: RemoveQuery) -> Result<RemovedView, ApiError>;
    /// Drains this node until the deadline, hands leadership over, leaves the fleet, and stops the
    /// process soon after the reply.
    async fn leave(&self, query: LeaveQuery) -> Result<LeaveView, ApiError>;
}

/// Recovery of a fleet that has lost a majority for good. Works without a quorum.
#[async_trait]
pub trait RecoveryService: Send + Sync + 'static {
    /// Past recoveries, and the progress of a running one.
    async fn recovery(&self) -> Result<RecoveryView, ApiError>;
    /// What a recovery would do now. Asks every node for its replicas. An error if every group has
    /// its majority, or if a missing node is connected to another one.
    async fn plan_recovery(&self) -> Result<RecoveryPlanView, ApiError>;
    /// Begins a recovery. The request must name exactly the missing nodes.
    async fn recover(&self, request: RecoverRequest) -> Result<RecoveryStartedView, ApiError>;
}

/// Join tokens.
#[async_trait]
pub trait TokenService: Send + Sync + 'static {
    /// Only this reply contains the secret: the fleet stores its hash.
    async fn create_token(&self, request: TokenCreate) -> Result<TokenCreated, ApiError>;
    /// All tokens on record, expired and revoked ones included.
    async fn list_tokens(&self) -> Result<Vec<TokenView>, ApiError>;
    /// Returns the token after the change.
    async fn revoke_token(&self, id: String) -> Result<TokenView, ApiError>;
}

/// Operations: submission, control and the live view.
#[async_trait]
pub trait OperationService: Send + Sync + 'static {
    /// Submits; returns once the record is committed. The same idempotency key gives the same
    /// operation, at every node.
    async fn submit_operation(
        &self,
        request: OperationRequest,
        key: Option<String>,
    ) -> Result<OperationView, ApiError>;
    /// Newest first.
    async fn list_operations(&self, query: OperationQuery) -> Result<Vec<OperationView>, ApiError>;
    /// Also finds operations that only the history of a node still holds.
    async fn inspect_operation(&self, id: String) -> Result<OperationView, ApiError>;
    /// Cancels all unfinished sub-operations. Cancelling again changes nothing.
    async fn cancel_operation(&self, id: String) -> Result<OperationView, ApiError>;
    /// Submits a new operation for the sub-operations of an ended one that did not succeed.
    async fn retry_operation(&self, id: String, key: Option<String>) -> Result<OperationView, ApiError>;
    /// The current operation, and again after every change until it ends. Local, not linearizable.
    async fn watch_operation(&self, id: String) -> Result<ApiStream<OperationView>, ApiError>;
}

/// Containers, images and volumes on the fleet's engines, whoever created them. Each reply names
/// the nodes that did not answer.
#[async_trait]
pub trait EngineService: Send + Sync + 'static {
    /// Running and stopped containers.
    async fn list_containers(&self, query: EngineQuery) -> Result<ContainerList, ApiError>;
    /// Images, once for each node that has them.
    async fn list_images(&self, query: EngineQuery) -> Result<ImageList, ApiError>;
    /// Volumes of each node.
    async fn list_volumes(&self, query: EngineQuery) -> Result<VolumeList, ApiError>;
    /// What running containers use.
    async fn list_usage(&self, query: EngineQuery) -> Result<UsageList, ApiError>;
}

/// Live output of containers and of commands in them.
#[async_trait]
pub trait OutputService: Send + Sync + 'static {
    /// Logs of all containers that the name matches, in the order of arrival.
    async fn logs(&self, container: String, query: LogsQuery) -> Result<ApiStream<OutputView>, ApiError>;
    /// Runs a command in one container; ends with its exit code.
    async fn exec(&self, container: String, request: ExecRequest) -> Result<ApiStream<OutputView>, ApiError>;
    /// Attaches to a new command or to the container's main process, which reads `input`.
    async fn attach(
        &self,
        container: String,
        request: AttachRequest,
        input: ApiStream<InputView>,
    ) -> Result<ApiStream<OutputView>, ApiError>;
}

/// Credentials of registries. No reply contains a password.
#[async_trait]
pub trait RegistryService: Send + Sync + 'static {
    /// Registries that the fleet has credentials for.
    async fn list_registries(&self) -> Result<Vec<RegistryView>, ApiError>;
    /// Sets or replaces the credentials of a registry.
    async fn log_in(&self, registry: String, login: RegistryLogin) -> Result<RegistryView, ApiError>;
    /// Deletes the credentials; returns the entry as it was.
    async fn log_out(&self, registry: String) -> Result<RegistryView, ApiError>;
}

/// Runs: containers that the fleet keeps running.
#[async_trait]
pub trait RunService: Send + Sync + 'static {
    /// Oldest first.
    async fn list_runs(&self) -> Result<Vec<RunView>, ApiError>;
    /// By name or id.
    async fn inspect_run(&self, run: String) -> Result<RunView, ApiError>;
    /// Returns the run after the change; before it, if the change is its removal.
    async fn change_run(&self, run: String, change: RunChange) -> Result<RunView, ApiError>;
}

/// The number of copies of runs, which are given by name or id.
#[async_trait]
pub trait ScaleService: Send + Sync + 'static {
    /// The runs with a policy.
    async fn list_scaling(&self) -> Result<Vec<ScaleView>, ApiError>;
    async fn inspect_scaling(&self, run: String, query: ScaleQuery) -> Result<ScaleView, ApiError>;
    async fn edit_scaling(&self, run: String, edit: ScaleEdit) -> Result<ScaleView, ApiError>;
    async fn remove_scaling(&self, run: String) -> Result<ScaleView, ApiError>;
    /// Returns before copies have started or stopped.
    async fn resize_run(&self, run: String, copies: u16) -> Result<RunView, ApiError>;
    /// Works without a quorum if this node has got a report for the run in the last minutes.
    async fn report_load(&self, run: String, load: f64) -> Result<(), ApiError>;
}

/// Build contexts that clients sent to this node; other nodes have their own. Local, not
/// linearizable.
#[async_trait]
pub trait BuildContextService: Send + Sync + 'static {
    /// Build contexts on this node, and its limits for them.
    async fn list_contexts(&self) -> Result<ContextList, ApiError>;
    /// By digest. Counts as a use, which delays the deletion of the context.
    async fn find_context(&self, digest: String) -> Result<ContextView, ApiError>;
    /// Stores an upload. `announced`: its size in bytes, if the client sent one. An incomplete
    /// upload leaves nothing behind.
    async fn take_context(
        &self,
        announced: Option<u64>,
        pieces: ApiStream<Bytes>,
    ) -> Result<ContextView, ApiError>;
}

/// The ring. Without a quorum of the control group the local copy answers, with `stale` set.
#[async_trait]
pub trait RingService: Send + Sync + 'static {
    /// The ring with its nodes and groups.
    async fn ring(&self) -> Result<RingView, ApiError>;
    /// The current changes and their progress, until the ring has settled. Local, not linearizable.
    async fn watch_ring(&self, query: RingWatchQuery) -> Result<ApiStream<RingProgressView>, ApiError>;
}

/// Plans of the ring, and whether they are carried out.
#[async_trait]
pub trait RingPlanService: Send + Sync + 'static {
    /// What adding or removing nodes would move. Changes nothing.
    async fn plan_ring(&self, query: RingPlanQuery) -> Result<RingPlanView, ApiError>;
    /// Pauses or resumes changes of the ring.
    async fn pause_ring(&self, paused: bool) -> Result<RingPauseView, ApiError>;
    /// Makes a new plan at once, for the current nodes.
    async fn rebalance_ring(&self) -> Result<RebalanceView, ApiError>;
}

/// The groups of the ring. Without a quorum of the control group the local copy answers.
#[async_trait]
pub trait GroupService: Send + Sync + 'static {
    /// All groups; `stale` is set if the local copy answered.
    async fn list_groups(&self, query: GroupQuery) -> Result<GroupList, ApiError>;
    /// By id (`g7` or `7`); asks the group for its number of keys and bytes.
    async fn inspect_group(&self, group: String) -> Result<GroupView, ApiError>;
    /// Makes the leader of a group hand leadership to another member.
    async fn transfer_group(&self, group: String, request: TransferRequest)
    -> Result<TransferView, ApiError>;
}

/// Strongly consistent keys: every read is linearizable, every change is done at most once.
#[async_trait]
pub trait KeyService: Send + Sync + 'static {
    /// `None`: the key does not exist, or has expired.
    async fn get_key(&self, namespace: String, key: Vec<u8>) -> Result<Option<KeyValue>, ApiError>;
    /// Sets the key if the condition holds.
    async fn set_key(
        &self,
        namespace: String,
        key: Vec<u8>,
        value: Bytes,
        lifetime: KeyLifetime,
        condition: KeyCondition,
    ) -> Result<KeySetView, ApiError>;
    /// Deletes the key if the condition holds.
    async fn delete_key(
        &self,
        namespace: String,
        key: Vec<u8>,
        condition: KeyCondition,
    ) -> Result<KeyDeletedView, ApiError>;
    /// One page of the keys of the whole fleet, in key order. Each group answers linearizably, but
    /// not all at the same moment.
    async fn scan_keys(&self, namespace: String, query: KeyScanQuery) -> Result<KeyPageView, ApiError>;
}

/// Settings of namespaces. Each method returns the namespace after the change, and `remove` as it
/// was before.
#[async_trait]
pub trait NamespaceService: Send + Sync + 'static {
    /// By name.
    async fn list_namespaces(&self) -> Result<Vec<NamespaceView>, ApiError>;
    async fn inspect_namespace(&self, name: String) -> Result<NamespaceView, ApiError>;
    async fn create_namespace(
        &self,
        name: String,
        request: NamespaceCreate,
    ) -> Result<NamespaceView, ApiError>;
    async fn update_namespace(
        &self,
        name: String,
        update: NamespaceUpdate,
    ) -> Result<NamespaceView, ApiError>;
    /// The keys stay.
    async fn remove_namespace(&self, name: String) -> Result<NamespaceView, ApiError>;
    /// Asks all nodes, and needs no quorum.
    async fn cache_activity(&self) -> Result<CacheActivity, ApiError>;
}

/// Sessions as the unit of backup, and their jobs.
#[async_trait]
pub trait SessionService: Send + Sync + 'static {
    async fn list_sessions(&self) -> Result<Vec<SessionView>, ApiError>;
    async fn inspect_session(&self, name: String) -> Result<SessionView, ApiError>;
    async fn edit_session(&self, name: String, edit: SessionEdit) -> Result<SessionView, ApiError>;
    /// Returns the session as it was. `force`: also if it has points.
    async fn remove_session(&self, name: String, force: bool) -> Result<SessionView, ApiError>;
    async fn session_state(&self, name: String) -> Result<SessionState, ApiError>;
    /// Fails with `Busy` while the session has another job.
    async fn begin_job(&self, name: String, submission: JobSubmission) -> Result<JobPlan, ApiError>;
    async fn cancel_job(&self, name: String) -> Result<SessionView, ApiError>;
}

/// Recovery points.
#[async_trait]
pub trait PointService: Send + Sync + 'static {
    /// Oldest first.
    async fn list_points(&self, session: String) -> Result<Vec<PointView>, ApiError>;
    async fn inspect_point(&self, id: String) -> Result<PointView, ApiError>;
    async fn pin_point(&self, id: String, pinned: bool) -> Result<PointView, ApiError>;
    async fn remove_point(&self, id: String) -> Result<PointView, ApiError>;
    /// Returns before the holders have read it.
    async fn verify_point(&self, id: String) -> Result<PointView, ApiError>;
    async fn export_point(&self, id: String, as_tar: bool) -> Result<ApiStream<Bytes>, ApiError>;
    async fn import_point(&self, pieces: ApiStream<Bytes>) -> Result<JobPlan, ApiError>;
}

/// Snapshots of the fleet's state.
#[async_trait]
pub trait SnapshotService: Send + Sync + 'static {
    /// The tar of a snapshot, as [`snapshot`](super::snapshot) describes it, with the fleet's keys.
    /// It ends with `error.json` if it cannot be finished.
    async fn save_snapshot(&self, query: SnapshotQuery) -> Result<ApiStream<Bytes>, ApiError>;
}

/// Users, what they may do, and their credentials. No reply but that of `create_access_token`
/// contains a secret.
#[async_trait]
pub trait AccessService: Send + Sync + 'static {
    async fn list_users(&self) -> Result<Vec<UserView>, ApiError>;
    async fn inspect_user(&self, user: String) -> Result<UserView, ApiError>;
    async fn add_user(&self, request: UserCreate) -> Result<UserView, ApiError>;
    /// Also revokes the user's tokens and certificates. Returns the user as it was.
    async fn remove_user(&self, user: String) -> Result<UserView, ApiError>;
    /// Grants a role, or changes the limits of the grant. Returns the user after the change.
    async fn grant_role(&self, user: String, role: String, limits: GrantLimits)
    -> Result<UserView, ApiError>;
    /// Returns the user after the change.
    async fn revoke_role(&self, user: String, role: String) -> Result<UserView, ApiError>;
    /// Built-in roles, and those that the fleet has defined.
    async fn list_roles(&self) -> Result<Vec<RoleView>, ApiError>;
    /// Defines or changes a role. Built-in ones cannot be changed.
    async fn set_role(&self, role: String, update: RoleUpdate) -> Result<RoleView, ApiError>;
    /// Refused while somebody has the role. Returns the role as it was.
    async fn remove_role(&self, role: String) -> Result<RoleView, ApiError>;
    /// All tokens on record, with expired ones.
    async fn list_access_tokens(&self) -> Result<Vec<AccessTokenView>, ApiError>;
    /// Only this reply contains the secret: the fleet stores its hash.
    async fn create_access_token(&self, request: AccessTokenCreate) -> Result<AccessTokenCreated, ApiError>;
    /// Returns the token as it was.
    async fn revoke_access_token(&self, id: String) -> Result<AccessTokenView, ApiError>;
    /// Signs a certificate for a key of the client.
    async fn create_certificate(&self, request: CertificateCreate) -> Result<CertificateView, ApiError>;
    /// By serial number. The certificate need not be known: the fleet has no list of them.
    async fn revoke_certificate(&self, serial: String) -> Result<CertificateRevoked, ApiError>;
    /// Whether a user may do something, and if not, why.
    async fn check_access(&self, query: AccessQuery) -> Result<AccessDecision, ApiError>;
    /// Who made this request, and what it may do.
    async fn show_caller(&self) -> Result<CallerView, ApiError>;
}

/// The audit log. Reads come from any replica and need no quorum, so the last events may be missing
/// for a moment.
#[async_trait]
pub trait AuditService: Send + Sync + 'static {
    /// Events of all groups, newest first.
    async fn list_events(&self, query: AuditQuery) -> Result<AuditPage, ApiError>;
    /// Events of all groups, those of each group in order, and new ones as they happen.
    async fn watch_events(&self, query: AuditQuery) -> Result<ApiStream<AuditEventView>, ApiError>;
    /// Compares the logs of all replicas, and recomputes all hashes.
    async fn verify_events(&self) -> Result<AuditVerification, ApiError>;
    /// Lines of JSON, several at a time, which
    /// [`ExportChecker`](longshore_model::audit::ExportChecker) can check.
    async fn export_events(&self, query: AuditExportQuery) -> Result<ApiStream<String>, ApiError>;
}

/// The policy: which images the fleet may use, and how much a session may do.
#[async_trait]
pub trait PolicyService: Send + Sync + 'static {
    /// The current policy, or an earlier revision. Revision 0: there is no policy.
    async fn policy(&self, revision: Option<u64>) -> Result<PolicyView, ApiError>;
    /// The last revisions, newest first.
    async fn list_policy_revisions(&self) -> Result<Vec<PolicyRevisionView>, ApiError>;
    /// Sets the policy; returns it with its new revision.
    async fn set_policy(&self, update: PolicyUpdate) -> Result<PolicyView, ApiError>;
    /// Sets an earlier revision again, as a new one.
    async fn roll_policy_back(&self, rollback: PolicyRollback) -> Result<PolicyView, ApiError>;
    /// Whether the current policy allows an image.
    async fn test_policy(&self, query: PolicyQuery) -> Result<PolicyDecisionView, ApiError>;
    /// Which past operations a policy would have refused. Changes nothing.
    async fn replay_policy(&self, replay: PolicyReplay) -> Result<PolicyReplayView, ApiError>;
    /// A policy that allows the images that the fleet runs. Changes nothing.
    async fn suggest_policy(&self) -> Result<PolicySuggestion, ApiError>;
}

/// Projects, and the secrets that their services use.
#[async_trait]
pub trait ProjectService: Send + Sync + 'static {
    async fn list_projects(&self) -> Result<Vec<ProjectView>, ApiError>;
    async fn inspect_project(&self, name: String) -> Result<ProjectView, ApiError>;
    /// Returns when the deploy is on record.
    async fn deploy(&self, name: String, request: DeployRequest) -> Result<DeployView, ApiError>;
    /// Returns the project as it was, when its removal is on record.
    async fn remove_project(&self, name: String, removal: ProjectRemoval) -> Result<ProjectView, ApiError>;
    async fn list_secrets(&self) -> Result<Vec<SecretView>, ApiError>;
    async fn set_secret(&self, name: String, new: NewSecret) -> Result<SecretView, ApiError>;
    /// Fails while a service uses it.
    async fn remove_secret(&self, name: String) -> Result<SecretView, ApiError>;
}
