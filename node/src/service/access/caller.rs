//! The client of a request: who it is, and what it may do.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::{StreamExt, stream};
use longshore_api::service::ApiStream;
use longshore_api::types::{ApiError, ErrorCode};
use longshore_core::{FormatLevel, NodeId, Runtime};
use longshore_model::access::{Actor, Denial, Permission, Permissions, Rights, Target};
use longshore_model::audit::{EventDetails, EventKind, Subject, Text};
use longshore_model::control::CredentialError;
use longshore_model::operations::{Client, PolicyResult, Requester, SessionId, TraceParent};

use super::passes::{Pass, ended};
use super::proof::{Proof, credential_error};
use crate::service::NodeApi;
use crate::service::policy::checks::shown_session;

/// How often a stream checks that its client may still read it.
const STREAM_CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// A client, as this node has established.
#[derive(Debug, Clone)]
pub(crate) struct Caller {
    pub(crate) actor: Actor,
    pub(crate) rights: Rights,
    /// `None`: it uses a unix socket.
    pub(crate) ip: Option<IpAddr>,
    /// The header `User-Agent` of its request.
    pub(crate) user_agent: Option<String>,
    /// The trace that its request belongs to.
    pub(crate) trace: Option<TraceParent>,
    /// What has proved that it is a user. `None`: its rights never change.
    pub(crate) proof: Option<Proof>,
    /// The rights are from a linearizable read during this request, so they suffice for a change.
    pub(crate) is_confirmed: bool,
    /// The pass, if it is a browser that acts for the client.
    pub(crate) pass: Option<Pass>,
}

impl Caller {
    /// Root on the host of this node, who may do everything.
    pub(crate) fn root(node: NodeId) -> Self {
        Self::with_fixed_rights(Actor::Root(node), Rights::All)
    }

    pub(super) fn with_fixed_rights(actor: Actor, rights: Rights) -> Self {
        Self {
            actor,
            rights,
            ip: None,
            user_agent: None,
            trace: None,
            proof: None,
            is_confirmed: false,
            pass: None,
        }
    }
}

impl NodeApi {
    /// The same service for another client.
    pub(super) fn serving(&self, caller: Caller) -> Self {
        Self { caller: Arc::new(caller), ..self.clone() }
    }

    /// The user that the proof belongs to, and its rights, according to this node's copy.
    pub(super) fn look_up(&self, proof: &Proof) -> Result<(Actor, Rights), CredentialError> {
        let now = self.core.group.log_time();
        self.core.group.with_state(|state| {
            // A thief with the old authority could sign one, and ask for the new keys.
            if matches!(proof, Proof::Certificate { .. }) && state.rotation.stage().is_some() {
                return Err(CredentialError::Rotating);
            }
            let actor = proof.actor(&state.access, now)?;
            let rights = state.access.rights(&actor);
            Ok((actor, rights))
        })
    }

    /// Brings this node's copy of the users up to date, before it decides about a change. So once a
    /// revocation has returned, no node accepts a change that begins later.
    pub(super) async fn refresh_users(&self) -> Result<(), ApiError> {
        longshore_core::mutant!("admit-without-a-fresh-read" => return Ok(()));
        self.linearize().await
    }

    /// The same service with the client's current rights, for a change. `None`: this one has them.
    /// That is so for requests that always change something. For others, such as an operation, the
    /// gate cannot know what they need.
    pub(in crate::service) async fn confirmed(&self) -> Result<Option<Self>, ApiError> {
        let Some(proof) = &self.caller.proof else { return Ok(None) };
        // Older nodes would not record who it was.
        self.require_format(FormatLevel::V0_5).await?;
        if self.caller.is_confirmed {
            return Ok(None);
        }
        self.refresh_users().await?;
        let (actor, rights) = self.look_up(proof).map_err(credential_error)?;
        let caller = (*self.caller).clone();
        Ok(Some(self.serving(Caller { actor, rights, is_confirmed: true, ..caller })))
    }

    /// Ends a stream with an error once the client has lost this permission, for example because its
    /// token was revoked.
    pub(in crate::service) fn while_permitted<T: Send + 'static>(
        &self,
        permission: Permission,
        items: ApiStream<T>,
    ) -> ApiStream<T> {
        if self.caller.proof.is_none() && self.caller.pass.is_none() {
            return items;
        }
        let service = self.clone();
        let lost = async move {
            loop {
                Runtime::sleep(STREAM_CHECK_INTERVAL).await;
                if let Some(pass) = service.caller.pass.as_ref().filter(|pass| !service.passes.has(pass)) {
                    break ended(pass.kind);
                }
                let Some(proof) = &service.caller.proof else { continue };
                match service.look_up(proof) {
                    Ok((_, rights)) if rights.has(permission) => {}
                    Ok(_) => break ApiError::new(ErrorCode::Denied, "you may no longer do this"),
                    Err(error) => break credential_error(error),
                }
            }
        };
        let lost = Box::pin(stream::once(async move { Err(lost.await) }));
        let both = stream::select(items.map(Some).chain(stream::once(async { None })), lost.map(Some));
        // Ends with the items, or after the error.
        let until_end =
            both.take_while(|item| std::future::ready(item.is_some())).filter_map(std::future::ready);
        let mut has_failed = false;
        Box::pin(until_end.take_while(move |item: &Result<T, ApiError>| {
            let continues = !has_failed;
            has_failed |= item.is_err();
            std::future::ready(continues)
        }))
    }

    /// Who made the request, as the log records it.
    pub(in crate::service) fn requester(&self, policy: PolicyResult) -> Requester {
        if self.core.formats.agreed() < FormatLevel::V0_5 {
            return self.core.me.into();
        }
        let Caller { actor, ip, user_agent, trace, .. } = (*self.caller).clone();
        let trace = trace.filter(|_| self.core.formats.agreed() >= FormatLevel::V0_6).map(Box::new);
        let client = Some(Box::new(Client { actor, ip, user_agent, policy }));
        Requester { node: self.core.me, client, trace }
    }

    /// An audit event of this kind that the client caused.
    pub(in crate::service) fn event(&self, kind: EventKind) -> EventDetails {
        EventDetails {
            ip: self.caller.ip,
            user_agent: self.caller.user_agent.as_deref().and_then(Text::user_agent),
            ..EventDetails::new(kind, self.caller.actor.clone())
        }
    }

    /// Checks that the client may do something. A refusal becomes an audit event.
    pub(in crate::service) async fn permit(
        &self,
        permission: Permission,
        target: Target<'_>,
    ) -> Result<(), ApiError> {
        let Err(denial) = self.caller.rights.check(permission, target) else { return Ok(()) };
        Err(self.deny(&denial, denial.to_string(), target.session).await)
    }

    /// Checks that the client has one of these permissions. If not, that is one refusal.
    pub(super) async fn permit_any(&self, permissions: Permissions) -> Result<(), ApiError> {
        let mut denied = None;
        for permission in permissions.iter() {
            match self.caller.rights.check(permission, Target::default()) {
                Ok(()) => return Ok(()),
                Err(denial) => denied = denied.or(Some((permission, denial))),
            }
        }
        let Some((first, denial)) = denied else { return Ok(()) };
        let why = match (&denial, permissions) {
            (Denial::Permission { user, .. }, Permissions::ALL) => format!("{user} has no role"),
            (Denial::Permission { user, .. }, _) if permissions != Permissions::of(&[first]) => {
                format!("{user} has none of the permissions {permissions}")
            }
            _ => denial.to_string(),
        };
        Err(self.deny(&denial, why, None).await)
    }

    /// Records that the client may not do something, and returns the error for it.
    pub(in crate::service) async fn deny(
        &self,
        denial: &Denial,
        why: String,
        session: Option<&str>,
    ) -> ApiError {
        let session = session.filter(|name| SessionId::existing(name).is_ok()).and_then(shown_session);
        let subject = match denial {
            Denial::Permission { permission, .. } | Denial::Owner { permission, .. } => {
                Subject::permission(*permission)
            }
            Denial::Session { .. } | Denial::Node { .. } => Subject::Nothing,
        };
        let details = EventDetails { session, ..self.event(EventKind::PermissionDenied).about(subject) };
        self.refuse(why, details).await.hint(way_out(denial))
    }

    /// Records a refusal, and returns the error for the client, which names the event.
    pub(in crate::service) async fn refuse(&self, why: String, details: EventDetails) -> ApiError {
        let event = self.audit.report(details).await;
        let event = event.map_or_else(String::new, |event| format!(" (audit event {event})"));
        ApiError::new(ErrorCode::Denied, format!("{why}{event}"))
    }
}

/// What a user can do about a denial.
fn way_out(denial: &Denial) -> String {
    match denial {
        Denial::Permission { user, .. } => format!(
            "an admin can grant you a role: `longshore access user grant {user} --role ROLE`; \
             `longshore access role ls` lists what each allows"
        ),
        Denial::Session { .. } => {
            "choose another name with --session or --project; `longshore access whoami` shows which you may use".to_owned()
        }
        Denial::Node { .. } => {
            "choose a node with --on; `longshore access whoami` shows the labels that it must have".to_owned()
        }
        Denial::Owner { .. } => "`longshore ps` shows the owner of each container".to_owned(),
    }
}
