//! Operations: submission, cancellation, retries and listings.

mod choosing;
pub(super) mod contexts;
pub(super) mod placing;
pub(super) mod requested_work;
pub(super) mod traces;
pub(super) mod watch;

use std::collections::BTreeMap;
use std::sync::Arc;

use longshore_api::service::{ApiStream, OperationService};
use longshore_api::types::*;
use longshore_core::{Instant, NodeId, Runtime};
use longshore_macros::service;
use longshore_model::access::{Permission, Rights, Target};
use longshore_model::operations::placement::PlacementConstraints;
use longshore_model::operations::{
    self as model, CancelError, OperationCommand, OperationFilter, OperationId, OperationKind,
    OperationReply, Part, PolicyResult, SessionId, SubOperationId, SubState, Submission, SubmitError, Upkeep,
};

use self::placing::{PlacementPlan, PlacementRequest, named};
use self::requested_work::RequestedWork;
use self::traces::Submitted;
use super::NodeApi;
use super::access::request_rights::{Existing, needed_again, needed_for};
use super::keys::router_error;
use super::policy::checks::{POLICY_RETRIES, limit_reached, policy_keeps_changing};
use super::views::operation_view;
use crate::containers::operations::{OFFERED_MAX, Offer, PendingPlacement, Pool};
use crate::fleet::history::{merged, reaches_beyond};
use crate::fleet::membership::formats::until_raised;
use crate::fleet::ring::PartitionRouterError;

/// Time limit of an operation if the request has none.
const TIMEOUT_DEFAULT_MS: u64 = 30 * 60_000;
/// Default and largest number of operations in a listing.
const LIST_DEFAULT: u32 = 100;
const LIST_MAX: u32 = 1_000;
/// Number of additional operations to request from histories: some are newer than the groups'
/// listing, and are dropped.
const NEWER_MAX: u32 = 100;
/// Longest idempotency key, in bytes. A UUID has 36.
const KEY_BYTES_MAX: usize = 255;

#[service]
impl OperationService for NodeApi {
    async fn submit_operation(
        &self,
        request: OperationRequest,
        key: Option<String>,
    ) -> Result<OperationView, ApiError> {
        let received = Instant::now();
        if let Some(confirmed) = self.confirmed().await? {
            return confirmed.submit_operation(request, key).await;
        }
        let (wanted, asked) = (PlacementRequest::of(&request)?, asked(&request));
        let (copies, need) = (request.replicas.unwrap_or(1), needed_for(&request.action));
        let session = self.session_of(request.session.as_deref(), key.as_deref())?;
        self.permit(need, Target { session: Some(session.as_str()), ..Target::default() }).await?;
        // The oldest formats have no room for its trace, its client and its labels.
        until_raised(&self.core).await;
        let requested = self.requested(request.action.clone(), &request.on, copies, &session).await;
        let (mut requested, unreadable) = match requested {
            Ok(requested) => (requested, None),
            // With a key, the operation may already exist, even if its containers no longer do.
            Err(error) if key.is_some() && !matches!(error.code, ErrorCode::Invalid | ErrorCode::Denied) => {
                let nothing = OperationKind::Stop { containers: Vec::new(), grace_s: None };
                (RequestedWork::Containers(nothing, Vec::new()), Some(error))
            }
            Err(error) => return Err(error),
        };
        let (works, works_max) = (requested.kind().works(), requested.kind().works_max());
        if works > works_max {
            let message = format!("the operation has {works} items; the limit is {works_max}");
            return Err(ApiError::new(ErrorCode::Invalid, message).hint("submit several operations"));
        }
        let wanted = self.at_home(wanted, &request, &mut requested, &session).await?;
        let taken = self.taken_ports(&request, &requested).await;
        let OperationRequest { strategy, timeout_ms, .. } = request;
        let key = checked_key(&session, key)?;
        // Names are resolved in the local state. It may lack a name that another node has just
        // recorded.
        if !self.caller.is_confirmed {
            self.linearize().await?;
        }
        let policy = self.authorize(&requested.kind(), &session).await?;
        self.permit_tags(&requested.kind(), &session).await?;
        let wanted = self.pin_pushed_run(&mut requested, wanted);
        // Other options than those of a confined container can reach the host.
        let need = match &requested {
            RequestedWork::Run(run) if !run.container.is_confined() => Permission::Host,
            _ => need,
        };
        let wanted = self.on_allowed_nodes(wanted, need, &session).await?;
        if !matches!(requested, RequestedWork::Containers(..)) {
            self.until_reported(&wanted).await;
        }
        let (placed, ticket) =
            self.place(&wanted, &requested, &taken, &[session.as_str().as_bytes(), &asked]);
        let places = self.core.group.with_state(|state| match &requested {
            // This work is done where the containers are.
            RequestedWork::Containers(..) => Ok(PlacementConstraints::default()),
            RequestedWork::Images(_) | RequestedWork::Run(_) => wanted.places(self.core.me, state),
        });
        let (PlacementPlan { parts, left_out }, places, unplaced) = match (placed, places, unreadable) {
            (Ok(placed), Ok(places), None) => (placed, places, None),
            (_, _, Some(error)) | (Err(error), _, None) | (_, Err(error), None) => {
                (PlacementPlan::default(), PlacementConstraints::default(), Some(error))
            }
        };
        self.permit_nodes(need, Some(session.as_str()), parts.iter().map(|part| part.node)).await?;
        if let (RequestedWork::Run(run), Some(_), [part]) = (&requested, &request.session, &parts[..]) {
            Box::pin(self.pin_before_run(&session, run, part.node)).await?;
        }
        let kind = requested.into_kind(parts.len() as u32);
        let strategy = match strategy {
            Strategy::Local => model::Strategy::Local,
            Strategy::Replicated => model::Strategy::Replicated,
            Strategy::Distributed => model::Strategy::Distributed,
        };
        let timeout_ms = timeout_ms.unwrap_or(TIMEOUT_DEFAULT_MS);
        let submission = Submission {
            session,
            kind,
            strategy,
            places,
            parts,
            left_out,
            timeout_ms,
            submitted_by: self.requester(policy),
            unix_ms: Runtime::unix_time_ms(),
            retry_of: None,
            asked,
            key,
        };
        self.commit(received, submission, unplaced, ticket).await
    }

    async fn list_operations(&self, query: OperationQuery) -> Result<Vec<OperationView>, ApiError> {
        let OperationQuery { limit, active, session, kind, state, since_ms } = query;
        let limit = limit.unwrap_or(LIST_DEFAULT);
        if limit == 0 || limit > LIST_MAX {
            return Err(ApiError::new(
                ErrorCode::Invalid,
                format!("the limit must be between 1 and {LIST_MAX}"),
            ));
        }
        let session = session.as_deref().map(SessionId::existing).transpose().map_err(invalid_session)?;
        let kinds = OperationKind::NAMES;
        if let Some(kind) = kind.as_deref().filter(|kind| !kinds.contains(kind)) {
            let message = format!("{kind:?} is not a kind of operation; the kinds are {}", kinds.join(", "));
            return Err(ApiError::new(ErrorCode::Invalid, message));
        }
        let state = state.map(|state| match state {
            OperationState::Planned => model::OperationState::Planned,
            OperationState::Running => model::OperationState::Running,
            OperationState::Succeeded => model::OperationState::Succeeded,
            OperationState::Partial => model::OperationState::Partial,
            OperationState::Failed => model::OperationState::Failed,
            OperationState::Cancelled => model::OperationState::Cancelled,
        });
        let since_unix_ms = since_ms.unwrap_or(0);
        let listing = OperationFilter { session, active, kind, state, since_unix_ms, limit, before: None };
        let operations = self.operations_matching(listing).await?;
        Ok(self.core.group.with_state(|state| operations.iter().map(|o| operation_view(state, o)).collect()))
    }

    async fn inspect_operation(&self, id: String) -> Result<OperationView, ApiError> {
        let id = parse_id(&id)?;
        let operation = match self.router.operation(id).await.map_err(operation_error)? {
            Some(operation) => operation,
            None => self.work.histories.find(self.alive_members(), id).await.ok_or_else(|| not_found(id))?,
        };
        Ok(self.core.group.with_state(|state| operation_view(state, &operation)))
    }

    async fn cancel_operation(&self, id: String) -> Result<OperationView, ApiError> {
        if let Some(confirmed) = self.confirmed().await? {
            return confirmed.cancel_operation(id).await;
        }
        let id = parse_id(&id)?;
        // Root needs no further read.
        if self.caller.rights != Rights::All {
            self.permit_existing(Permission::Stop, &Existing::operation(&self.found(id).await?)).await?;
        }
        let command = OperationCommand::Cancel {
            operation: id,
            by: self.requester(PolicyResult { may_lack_event: true, ..PolicyResult::default() }),
            unix_ms: Runtime::unix_time_ms(),
        };
        let again = "run the command again: cancelling twice does no harm";
        let cancelled = self.router.operate(id.partition, command).await.map_err(|error| {
            let error = router_error(error);
            if error.code == ErrorCode::OutcomeUnknown { error.hint(again) } else { error }
        });
        match cancelled? {
            OperationReply::Cancelled(Ok(())) => {
                let operation = self.found(id).await.map_err(|error| {
                    let message =
                        format!("operation {id} was cancelled, but cannot be shown: {}", error.message);
                    ApiError::new(ErrorCode::OutcomeUnknown, message).hint(again)
                })?;
                self.recall(&operation);
                Ok(self.core.group.with_state(|state| operation_view(state, &operation)))
            }
            OperationReply::Cancelled(Err(CancelError::Unknown)) => Err(not_found(id)),
            OperationReply::Cancelled(Err(CancelError::Ended)) => {
                let error = ApiError::new(ErrorCode::Conflict, format!("operation {id} has already ended"));
                Err(error.hint(format!("see `longshore op inspect {id}`")))
            }
            other => Err(unexpected_reply("a cancellation", &other)),
        }
    }

    async fn retry_operation(&self, id: String, key: Option<String>) -> Result<OperationView, ApiError> {
        if let Some(confirmed) = self.confirmed().await? {
            return confirmed.retry_operation(id, key).await;
        }
        let received = Instant::now();
        let mut of = self.found(parse_id(&id)?).await?;
        self.permit_existing(needed_again(&of.kind), &Existing::operation(&of)).await?;
        self.permit_again(&mut of).await?;
        let conflict = |message: String| ApiError::new(ErrorCode::Conflict, message);
        if of.ended.is_none() {
            let error = conflict(format!("operation {} has not ended", of.id));
            return Err(error.hint("wait for it with `longshore op wait`, or cancel it"));
        }
        let again = of.subs.iter().filter(|sub| !matches!(sub.state, SubState::Succeeded { .. }));
        let part = |sub: &model::SubOperation| Part { node: sub.node, work: sub.work, why: sub.why.clone() };
        let parts: Vec<Part> = again.map(part).collect();
        if matches!(&of.kind, OperationKind::Run(run) if run.upkeep != Upkeep::None) {
            let error =
                conflict(format!("the fleet keeps up the containers of operation {} by itself", of.id));
            return Err(error.hint("see `longshore op runs`"));
        }
        if parts.is_empty() {
            return Err(conflict(format!("operation {} has no failed parts to retry", of.id)));
        }
        self.linearize().await?;
        let policy = self.authorize(&of.requested_kind(), &of.session).await?;
        let gone = self.core.group.with_state(|state| {
            let mut nodes = parts.iter().map(|part| part.node.to_string());
            let named = nodes.try_for_each(|node| named(self.core.me, state, &node).map(drop));
            named.err().map(|error| error.hint("submit a new operation for other nodes"))
        });
        let key = checked_key(&of.session, key)?;
        let submission = Submission {
            asked: *blake3::hash(format!("retry {}", of.id).as_bytes()).as_bytes(),
            session: of.session,
            kind: of.kind,
            strategy: of.strategy,
            places: of.places,
            parts: if gone.is_some() { Vec::new() } else { parts },
            left_out: Vec::new(),
            timeout_ms: of.timeout_ms,
            submitted_by: self.requester(policy),
            unix_ms: Runtime::unix_time_ms(),
            retry_of: Some(of.id),
            key,
        };
        self.commit(received, submission, gone, None).await
    }

    async fn watch_operation(&self, id: String) -> Result<ApiStream<OperationView>, ApiError> {
        let id = parse_id(&id)?;
        self.found(id).await?;
        let router = self.router.clone();
        Ok(watch::watch(Arc::clone(&self.core), router, id))
    }
}

impl NodeApi {
    /// `received`: when the request arrived. `unplaced`: why the submission has no parts. With a
    /// key it is committed anyway: the operation may already exist, from a time when nodes were
    /// available.
    async fn commit(
        &self,
        received: Instant,
        mut submission: Submission,
        unplaced: Option<ApiError>,
        ticket: Option<PendingPlacement>,
    ) -> Result<OperationView, ApiError> {
        if submission.key.is_none()
            && let Some(error) = unplaced
        {
            return Err(error);
        }
        self.require_format(submission.kind.level()).await?;
        let is_probe = submission.kind == OperationKind::Probe;
        if is_probe {
            // Without a client, it has no audit events.
            submission.submitted_by = self.core.me.into();
        }
        let nodes: Vec<NodeId> = submission.parts.iter().map(|part| part.node).collect();
        let (placed, pool) = (Instant::now(), Pool::of(&submission.kind));
        match self.submit(submission).await? {
            OperationReply::Submitted(Ok(id)) => {
                if let Some(ticket) = ticket {
                    ticket.logged(id);
                }
                self.offer(id, &nodes, pool);
                // The operation is committed. No later error may deny that.
                let operation = self.found(id).await.map_err(|error| {
                    let message = format!(
                        "the operation was submitted as {id}, but cannot be shown: {}",
                        error.message
                    );
                    ApiError::new(ErrorCode::OutcomeUnknown, message)
                        .hint(format!("see `longshore op inspect {id}`"))
                })?;
                // With an idempotency key, an earlier request may have begun its trace.
                let trace = operation.submitted_by.trace.as_deref();
                if !is_probe {
                    self.trace_submission(id, trace, Submitted { received, placed });
                }
                Ok(self.core.group.with_state(|state| operation_view(state, &operation)))
            }
            OperationReply::Submitted(Err(SubmitError::Empty)) => {
                Err(unplaced.unwrap_or_else(|| refused(SubmitError::Empty)))
            }
            OperationReply::Submitted(Err(refusal)) => Err(refused(refusal)),
            other => Err(unexpected_reply("a submission", &other)),
        }
    }

    /// Operations of the groups and of the nodes' histories, newest first.
    pub(super) async fn operations_matching(
        &self,
        listing: OperationFilter,
    ) -> Result<Vec<model::Operation>, ApiError> {
        let listed = self.router.operations(listing.clone()).await.map_err(operation_error)?;
        let (now, limit) = (Runtime::unix_time_ms(), listing.limit);
        if !reaches_beyond(&listing, &listed.operations, now) {
            return Ok(listed.operations);
        }
        let more = OperationFilter { limit: limit + NEWER_MAX, ..listing };
        let mut recorded = self.work.histories.list(self.alive_members(), &more).await;
        recorded.retain(|operation| listed.may_have_dropped(operation, now));
        Ok(merged(listed.operations, recorded, limit))
    }

    /// Sends a submission to its group. If the policy has changed in the meantime, decides again.
    async fn submit(&self, mut submission: Submission) -> Result<OperationReply, ApiError> {
        self.open_session(&submission.session, &submission.submitted_by).await?;
        for _ in 0..POLICY_RETRIES {
            let partition = submission.session.partition();
            let command = OperationCommand::Submit(Box::new(submission.clone()));
            let operated = self.router.operate(partition, command).await;
            match operated.map_err(|error| self.with_full_disks(operation_error(error)))? {
                OperationReply::Submitted(Err(SubmitError::PolicyChanged { .. })) => {}
                reply => return Ok(reply),
            }
            self.linearize().await?;
            let requested = submission.kind.unpinned(submission.submitted_by.pinned());
            let policy = self.authorize(&requested, &submission.session).await?;
            submission.submitted_by = self.requester(policy);
        }
        Err(policy_keeps_changing())
    }

    /// Offers the parts to their nodes, so that they begin at once. Otherwise the group's leader
    /// would do it a moment later. (If the key belongs to an older operation, the nodes find
    /// nothing to do.)
    fn offer(&self, operation: OperationId, nodes: &[NodeId], pool: Pool) {
        let mut offers: BTreeMap<NodeId, Vec<Offer>> = BTreeMap::new();
        for (index, node) in (0..).zip(nodes) {
            let offered = offers.entry(*node).or_default();
            if offered.len() < OFFERED_MAX {
                offered.push(Offer { sub: SubOperationId { operation, index }, wait_ms: 0, pool });
            }
        }
        for (node, offers) in offers {
            self.work.offers.send(&self.work.transport, node, offers);
        }
    }

    /// The session of an operation. A user who is not an admin gets its own one, unless the request
    /// names another.
    fn session_of(&self, named: Option<&str>, key: Option<&str>) -> Result<SessionId, ApiError> {
        match (named, self.caller.actor.user()) {
            (Some(name), _) => name.parse().map_err(invalid_session),
            (None, Some(user)) if !self.caller.rights.has(Permission::Admin) => {
                SessionId::of_user(user).map_err(invalid_session)
            }
            (None, _) => Ok(default_session(key)),
        }
    }

    /// Checks what an operation works on, as if the client had just requested it.
    async fn permit_again(&self, of: &mut model::Operation) -> Result<(), ApiError> {
        self.permit_tags(&of.kind, &of.session).await?;
        let need = needed_again(&of.kind);
        let containers = match &mut of.kind {
            OperationKind::Run(run) => return self.confine(&mut run.container, &of.session).await,
            OperationKind::Stop { containers, .. }
            | OperationKind::Start { containers }
            | OperationKind::Remove { containers, .. } => containers,
            _ => return Ok(()),
        };
        if self.caller.rights == Rights::All {
            return Ok(());
        }
        let open = of.subs.iter().filter(|sub| !matches!(sub.state, SubState::Succeeded { .. }));
        let ids = open.filter_map(|sub| Some(containers.get(sub.work as usize)?.id.clone()));
        self.targets(&ids.collect::<Vec<_>>(), &[], need).await.map(drop)
    }

    async fn found(&self, id: OperationId) -> Result<model::Operation, ApiError> {
        self.router.operation(id).await.map_err(operation_error)?.ok_or_else(|| not_found(id))
    }

    /// Tells nodes which parts were cancelled. They then ask the log at once, and not only when
    /// their leases need renewal.
    fn recall(&self, operation: &model::Operation) {
        let mut by_node: BTreeMap<NodeId, Vec<SubOperationId>> = BTreeMap::new();
        for (index, sub) in operation.subs.iter().enumerate() {
            if sub.state == SubState::Cancelled && sub.attempts > 0 {
                let key = SubOperationId { operation: operation.id, index: index as u32 };
                by_node.entry(sub.node).or_default().push(key);
            }
        }
        for (node, subs) in by_node {
            self.work.offers.recall(&self.work.transport, node, subs);
        }
    }

    /// Members that this node considers alive.
    pub(super) fn alive_members(&self) -> Vec<NodeId> {
        let is_alive = |node: &NodeId| self.core.is_alive(*node);
        self.core
            .group
            .with_state(|state| state.membership.members().map(|node| node.id).filter(is_alive).collect())
    }
}

fn not_found(id: OperationId) -> ApiError {
    ApiError::new(ErrorCode::NotFound, format!("there is no operation {id}")).hint(
        "ended operations are kept for 24 h, and in the histories of nodes for as long as their \
         `history.keep`; see `longshore op ls`",
    )
}

/// Like [`router_error`], with a hint for operations.
pub(super) fn operation_error(error: PartitionRouterError) -> ApiError {
    let error = router_error(error);
    match error.code {
        ErrorCode::OutcomeUnknown => error.hint(
            "check whether it took effect before you retry (`longshore op ls`), or retry with the same \
             idempotency key",
        ),
        _ => error,
    }
}

pub(super) fn refused(refusal: SubmitError) -> ApiError {
    let code = match refusal {
        SubmitError::Limit(reached) => return limit_reached(&reached),
        SubmitError::PolicyChanged { .. } => return policy_keeps_changing(),
        SubmitError::Busy | SubmitError::KeptFull | SubmitError::GroupFull | SubmitError::AuditFull(_) => {
            ErrorCode::Busy
        }
        SubmitError::KeyReused(_) => ErrorCode::Conflict,
        SubmitError::Empty
        | SubmitError::TooManySubs(_)
        | SubmitError::Timeout
        | SubmitError::Container(_)
        | SubmitError::Build(_) => ErrorCode::Invalid,
        SubmitError::Session(_) | SubmitError::Part => ErrorCode::Internal,
    };
    ApiError::new(code, refusal.to_string())
}

/// The session of an operation that names none. The same idempotency key gives the same session on
/// every node.
fn default_session(key: Option<&str>) -> SessionId {
    let mut bytes = [0; 16];
    match key {
        Some(key) => bytes.copy_from_slice(&blake3::hash(key.as_bytes()).as_bytes()[..16]),
        None => Runtime::entropy(&mut bytes),
    }
    SessionId::made_of(&bytes)
}

pub(super) fn invalid_session(error: model::SessionNameError) -> ApiError {
    ApiError::new(ErrorCode::Invalid, error.to_string())
}

fn parse_id(text: &str) -> Result<OperationId, ApiError> {
    text.parse().map_err(|e| ApiError::new(ErrorCode::Invalid, e))
}

/// A hash of the request, to detect another request with the same key.
fn asked(request: &OperationRequest) -> [u8; 32] {
    let request = OperationRequest { timeout_ms: None, session: None, ..request.clone() };
    let text = serde_json::to_vec(&request).expect("plain structs of strings and numbers encode as JSON");
    *blake3::hash(&text).as_bytes()
}

fn unexpected_reply(asked: &str, reply: &OperationReply) -> ApiError {
    ApiError::new(ErrorCode::Internal, format!("unexpected reply to {asked}: {reply:?}"))
}

/// The hash of an idempotency key in its session; an error if the key is empty or too long.
fn checked_key(session: &SessionId, key: Option<String>) -> Result<Option<[u8; 32]>, ApiError> {
    let Some(key) = key else { return Ok(None) };
    if key.is_empty() || key.len() > KEY_BYTES_MAX {
        let message = format!("an idempotency key has 1 to {KEY_BYTES_MAX} bytes");
        return Err(ApiError::new(ErrorCode::Invalid, message));
    }
    let mut hasher = blake3::Hasher::new();
    // A session's name has no zero byte, so the two parts stay distinct.
    hasher.update(session.as_str().as_bytes()).update(&[0]).update(key.as_bytes());
    Ok(Some(*hasher.finalize().as_bytes()))
}
