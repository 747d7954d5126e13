//! The guard of a node: users, limits and the audit log are those of the fleet.

use std::sync::Arc;

use async_trait::async_trait;
use longshore_api::identity::{Identity, Peer};
use longshore_api::types::{ApiError, ErrorCode};
use longshore_core::{FormatLevel, Runtime};
use longshore_model::access::{Permission, Permissions};
use longshore_model::audit::{EventDetails, EventId, EventKind, Text};
use longshore_model::container::{Owner, Resource};
use longshore_model::control::EngineImage;
use longshore_model::operations::{Client, PolicyResult, SessionId, SubmitError};
use longshore_model::partition::EngineRequest;
use longshore_model::policy::WhenFull;

use super::caller::{Accepted, Caller, Guard, NotRecorded};
use crate::containers::image_owners::{self, MayUse};
use crate::core::Core;
use crate::docker::gateway::Refusal;
use crate::fleet::audit::AuditReporter;
use crate::fleet::ring::PartitionRouter;
use crate::service::NodeGate;

/// Gives the gateway the fleet's users, limits and audit log.
pub(crate) struct NodeGuard {
    pub(crate) core: Arc<Core>,
    pub(crate) gate: Arc<NodeGate>,
    pub(crate) audit: Arc<AuditReporter>,
    pub(crate) router: PartitionRouter,
}

impl NodeGuard {
    /// Records a request of root, who has no session and no limits.
    async fn record_for_root(&self, caller: &Caller, accepted: Accepted, may_lack_event: bool) -> bool {
        let Accepted { kind, subject, rule, .. } = accepted;
        let rule = rule.as_deref().map(Text::rule);
        let event = EventDetails { rule, ..caller.event(kind).about(subject) };
        self.audit.report(event).await.is_some() || may_lack_event
    }
}

#[async_trait]
impl Guard for NodeGuard {
    async fn identify(
        &self,
        who: Identity,
        socket_user: Option<&str>,
        need: Permission,
    ) -> Result<Caller, Refusal> {
        let needs = Permissions::of(&[need]);
        let (user_agent, is_container) = (who.user_agent.clone(), matches!(who.peer, Peer::Container { .. }));
        let identified = match socket_user {
            Some(user) => self.gate.identify_as(user, who, needs).await,
            None => self.gate.identify(who, needs).await.map_err(|error| match is_container {
                true => {
                    error.hint("longshore gateway install --name NAME --user USER, and mount that socket")
                }
                false => error,
            }),
        };
        let client = identified.map_err(refusal)?;
        let policy = self.core.policy().map_err(|error| Refusal::Unavailable {
            message: error.to_string(),
            hint: Some("longshore status".to_owned()),
        })?;
        let (owner_label, node_labels) = self.core.group.with_state(|state| {
            let owner = client.actor.user().and_then(|user| state.access.owner_label(user));
            let me = state.membership.get(self.core.me);
            (owner.unwrap_or_default(), me.map(|me| me.profile.labels.clone()).unwrap_or_default())
        });
        let (actor, rights) = (client.actor, client.rights);
        Ok(Caller { actor, rights, policy, user_agent, owner_label, node_labels })
    }

    async fn claimants(&self, resource: Resource, name: &str) -> Result<Vec<Owner>, Refusal> {
        let wanted = name.to_owned();
        let claims =
            self.router.claims(&[(resource, &wanted)]).await.map_err(|error| Refusal::Unavailable {
                message: format!("cannot find out whose {resource} this is: {error}"),
                hint: Some("longshore status".to_owned()),
            })?;
        Ok(claims.on(resource, name))
    }

    async fn check_image_owner(
        &self,
        text: &str,
        found: Option<&EngineImage>,
        may_use: MayUse<'_>,
    ) -> Result<(), Refusal> {
        image_owners::check(&self.core, text, found, may_use).await
    }

    async fn report(&self, event: EventDetails) -> Option<EventId> {
        self.audit.report(event).await
    }

    async fn record(&self, caller: &Caller, accepted: Accepted) -> Result<(), NotRecorded> {
        // Older nodes do not know the audit log, and such a fleet has no users.
        if self.core.formats.agreed() < FormatLevel::V0_5 {
            return Ok(());
        }
        let document = caller.policy.rules.document();
        let may_lack_event = accepted.is_stop || document.audit.when_full == WhenFull::Drop;
        let Some(session) = caller.actor.user().and_then(|user| SessionId::of_user(user).ok()) else {
            return match self.record_for_root(caller, accepted, may_lack_event).await {
                true => Ok(()),
                false => Err(unrecorded("the audit log cannot record this request")),
            };
        };
        let Accepted { kind, subject, rule, tags, .. } = accepted;
        // Commands and files are recorded, but are no operations.
        let is_counted = kind == EventKind::OperationValidated && !caller.rights.has(Permission::Admin);
        let policy = PolicyResult { rule, may_lack_event, ..caller.policy.result(is_counted) };
        let user_agent = caller.user_agent.clone();
        let by = Client { actor: caller.actor.clone(), ip: None, user_agent, policy };
        let unix_ms = Runtime::unix_time_ms();
        let request = EngineRequest { session, by, kind, subject, images: tags, unix_ms };
        match self.router.engine_request(request).await {
            Ok(Ok(())) => Ok(()),
            Ok(Err(SubmitError::PolicyChanged { .. })) => Err(NotRecorded::PolicyChanged),
            Ok(Err(SubmitError::Limit(reached))) => Err(NotRecorded::Refused(Refusal::Limit(reached))),
            Ok(Err(error)) => Err(unrecorded(error)),
            Err(error) => Err(unrecorded(error)),
        }
    }
}

fn unrecorded(why: impl std::fmt::Display) -> NotRecorded {
    NotRecorded::Refused(Refusal::Unavailable {
        message: format!("{why}, so the request was not forwarded"),
        hint: Some("longshore status".to_owned()),
    })
}

fn refusal(error: ApiError) -> Refusal {
    let ApiError { code, message, hint, .. } = error;
    match code {
        ErrorCode::Denied | ErrorCode::Unauthenticated => {
            Refusal::Unknown { message, hint: hint.unwrap_or_default() }
        }
        _ => Refusal::Unavailable { message, hint },
    }
}
