//! Lets clients in: establishes who they are, and what they may do.
//!
//! | Client | Who it is |
//! |---|---|
//! | on the node's own socket, or with uid 0 | root |
//! | on the socket for all users | the user of its token, or else of its uid. Containers: nobody |
//! | on a socket for one user, of the Docker gateway | that user |
//! | over TLS | the user of its token, or else of its certificate |
//! | on the read-only port | anybody on this host |
//! | a browser with a pass of the dashboard | the client that asked for the pass |
//!
//! An invalid token is refused, even if the uid or certificate would do: it belongs to the request.
//!
//! Must never: accept a change after the client's access was revoked.

use std::net::IpAddr;
use std::sync::Arc;

use async_trait::async_trait;
use longshore_api::dashboard_pass::PassKind;
use longshore_api::identity::{Identity, Peer};
use longshore_api::service::{FleetService, Gate};
use longshore_api::types::{ApiError, ErrorCode};
use longshore_model::access::role::built_in;
use longshore_model::access::{Actor, Credential, Grant, Permission, Permissions, Rights, Role};

use super::caller::Caller;
use super::passes::ended;
use super::proof::{Proof, credential_error, may_be_new};
use super::refused_logins::RefusedLogins;
use crate::service::NodeApi;

/// What anybody on the host may read while the fleet has no user. The port accepts no changes.
const WITHOUT_USERS: Permissions = Permissions::of(&[
    Permission::Read,
    Permission::Logs,
    Permission::Keys,
    Permission::Build,
    Permission::Nodes,
    Permission::Ring,
    Permission::Registries,
    Permission::Admin,
]);

/// A request that needs one of these is not served there, even if another permission would do.
const NEVER_PLAIN: [Permission; 2] = [Permission::Audit, Permission::Access];

/// The name of clients on the read-only port. No user can have it.
const ANYBODY: &str = "~anybody";

/// Authenticates the clients of this node, and checks their permissions. One per node.
pub(crate) struct NodeGate {
    root: Arc<NodeApi>,
    refused: Arc<RefusedLogins>,
}

impl NodeGate {
    /// `root`: the service for root on this host.
    pub(crate) fn new(root: Arc<NodeApi>) -> Self {
        let refused = Arc::new(RefusedLogins::new(Arc::clone(&root.core)));
        Self { root, refused }
    }

    pub(in crate::service) fn root(&self) -> &NodeApi {
        &self.root
    }

    /// To run in the background.
    pub(crate) fn refused_logins(&self) -> Arc<RefusedLogins> {
        Arc::clone(&self.refused)
    }

    /// Counts a client that the TLS handshake has refused.
    pub(crate) fn count_refused(&self, ip: IpAddr) {
        self.refused.add(Some(ip));
    }

    /// Establishes who sends a request that needs one of these permissions, and what its roles
    /// allow. Does not check that they allow the request.
    ///
    /// # Errors
    /// If it is nobody that the fleet knows, or this node cannot establish it at the moment.
    pub(crate) async fn identify(&self, who: Identity, needs: Permissions) -> Result<Caller, ApiError> {
        let Identity { peer, token, user_agent, trace: _ } = who;
        let ip = match &peer {
            Peer::Tls { ip, .. } => Some(*ip),
            _ => None,
        };
        let proof = match (peer, token) {
            (Peer::Owner | Peer::Process { uid: 0 }, None) => return Ok(Caller::root(self.root.core.me)),
            (Peer::Plain(_), _) => return self.anybody(needs).await,
            (Peer::Container { uid }, _) => return Err(self.refuse(ip, no_containers(uid))),
            // Also for root: a program that gets a token must not have more rights than its user.
            (Peer::Owner | Peer::Process { .. } | Peer::Tls { .. }, Some(token)) => {
                Proof::token(&token).map_err(|error| self.refuse(ip, error))?
            }
            (Peer::Process { uid }, None) => Proof::Uid(uid),
            (Peer::Tls { certificate: Some(certificate), .. }, None) => Proof::certificate(certificate),
            // Not a refused login: a browser does not know yet that it needs a credential.
            (Peer::Tls { certificate: None, .. }, None) => return Err(no_credential()),
        };
        self.identify_user(proof, ip, user_agent, needs).await
    }

    /// Like [`Self::identify`], on a socket whose clients all act as this user.
    pub(crate) async fn identify_as(
        &self,
        user: &str,
        who: Identity,
        needs: Permissions,
    ) -> Result<Caller, ApiError> {
        let uid = match who.peer {
            Peer::Process { uid } | Peer::Container { uid } => uid,
            Peer::Owner | Peer::Plain(_) | Peer::Tls { .. } => 0,
        };
        let proof = Proof::Socket { user: user.to_owned(), uid };
        self.identify_user(proof, None, who.user_agent, needs).await
    }

    async fn identify_user(
        &self,
        proof: Proof,
        ip: Option<IpAddr>,
        user_agent: Option<String>,
        needs: Permissions,
    ) -> Result<Caller, ApiError> {
        let is_confirmed = !needs.iter().all(is_read);
        match is_confirmed {
            true => self.root.refresh_users().await?,
            false => self.root.check_contact().await?,
        }
        let mut found = self.root.look_up(&proof);
        if !is_confirmed && found.as_ref().is_err_and(|error| may_be_new(*error)) {
            // Another node may have added it a moment ago.
            self.root.linearize().await?;
            found = self.root.look_up(&proof);
        }
        let (actor, rights) = found.map_err(|error| self.refuse(ip, credential_error(error)))?;
        Ok(Caller {
            actor,
            rights,
            ip,
            user_agent,
            trace: None,
            proof: Some(proof),
            is_confirmed,
            pass: None,
        })
    }

    /// Not a part of [`Self::identify`], since Redis clients and Docker's must not use a pass.
    async fn identify_browser(
        &self,
        kind: PassKind,
        who: Identity,
        needs: Permissions,
    ) -> Result<Caller, ApiError> {
        let ip = match who.peer {
            Peer::Tls { ip, .. } | Peer::Plain(ip) => Some(ip),
            _ => None,
        };
        let secret = who.token.unwrap_or_default();
        let pass = self.root.passes.present(kind, &secret).map_err(|error| self.refuse(ip, error))?;
        let caller = match pass.issuer.proof.clone() {
            Some(proof) => self.identify_user(proof, ip, who.user_agent, needs).await?,
            None => Caller { ip, user_agent: who.user_agent, ..Caller::root(self.root.core.me) },
        };
        if self.root.serving(caller.clone()).owner_label() != pass.issuer.label {
            return Err(self.refuse(ip, ended(kind)));
        }
        Ok(Caller { pass: Some(pass), ..caller })
    }

    /// Any user of this host, on the read-only port.
    async fn anybody(&self, needs: Permissions) -> Result<Caller, ApiError> {
        let is_in_use = self.root.core.group.with_state(|state| state.access.is_in_use());
        if is_in_use {
            self.root.check_contact().await?;
        }
        let rights = rights_of_anybody(is_in_use);
        let is_private = NEVER_PLAIN.iter().any(|never| needs.has(*never));
        if is_private || !needs.iter().any(|need| rights.has(need)) {
            let message = match is_in_use && !is_private {
                true => {
                    "every user of this host can reach this port, so it serves only what a viewer may read"
                }
                false => "every user of this host can reach this port, so it does not serve this",
            };
            return Err(ApiError::new(ErrorCode::Denied, message)
                .hint("use the unix socket, or https:// with an access token (LONGSHORE_TOKEN)"));
        }
        let actor = Actor::User { name: ANYBODY.to_owned(), credential: Credential::Uid(u32::MAX) };
        Ok(Caller::with_fixed_rights(actor, rights))
    }

    /// Counts a refused login, and returns its error.
    fn refuse(&self, ip: Option<IpAddr>, error: ApiError) -> ApiError {
        self.refused.add(ip);
        error
    }
}

#[async_trait]
impl Gate for NodeGate {
    fn open_request(&self) -> Option<Arc<()>> {
        Some(Arc::clone(&self.root.core.counters.open_requests))
    }

    async fn admit(&self, who: Identity, need: Permission) -> Result<Arc<dyn FleetService>, ApiError> {
        self.admit_any(who, Permissions::of(&[need])).await
    }

    async fn admit_any(&self, who: Identity, needs: Permissions) -> Result<Arc<dyn FleetService>, ApiError> {
        // Saves a copy of the service for each request.
        if who.token.is_none()
            && who.trace.is_none()
            && matches!(who.peer, Peer::Owner | Peer::Process { uid: 0 })
        {
            return Ok(Arc::clone(&self.root) as _);
        }
        let trace = who.trace;
        let caller = match who.token.as_ref().and_then(|token| PassKind::of(token)) {
            Some(kind) => Box::pin(self.identify_browser(kind, who, needs)).await?,
            None => self.identify(who, needs).await?,
        };
        let service = self.root.serving(Caller { trace, ..caller });
        service.permit_any(needs).await?;
        Ok(Arc::new(service))
    }
}

/// Whether requests with this permission never change anything that others can notice. This node's
/// copy of the users decides about them; about keys too, since there can be thousands a second.
fn is_read(need: Permission) -> bool {
    matches!(need, Permission::Read | Permission::Logs | Permission::Audit | Permission::Keys)
}

fn rights_of_anybody(is_in_use: bool) -> Rights {
    let viewer = built_in("viewer").map(|role| role.permissions).unwrap_or_default();
    let permissions = if is_in_use { viewer } else { WITHOUT_USERS };
    let role = Role { permissions, own_containers: false };
    Rights::Granted { user: ANYBODY.to_owned(), lists: vec![vec![(role, Grant::of("viewer"))]] }
}

fn no_credential() -> ApiError {
    let message = "this address needs an access token or the certificate of a user";
    ApiError::new(ErrorCode::Unauthenticated, message)
        .hint("set LONGSHORE_TOKEN; `longshore access token create USER` on a node makes a token")
}

fn no_containers(uid: u32) -> ApiError {
    let message = format!("containers have no access through this socket, whatever their uid (here {uid})");
    ApiError::new(ErrorCode::Denied, message).hint(
        "use the API over TLS with an access token: `longshore access token create USER`, then set \
         LONGSHORE_HOST=https://HOST:7443 and LONGSHORE_TOKEN",
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn anybody_may_read_less_once_there_are_users() {
        let (before, after) = (rights_of_anybody(false), rights_of_anybody(true));
        assert!(
            before.has(Permission::Logs) && before.has(Permission::Keys) && before.has(Permission::Admin)
        );
        for permission in Permission::ALL {
            assert_eq!(after.has(permission), permission == Permission::Read, "{permission}");
        }
        for never in [Permission::Audit, Permission::Access, Permission::Run, Permission::Exec] {
            assert!(!before.has(never), "{never}");
        }
    }

    #[test]
    fn changes_need_confirmed_rights() {
        let local = [Permission::Read, Permission::Logs, Permission::Keys, Permission::Audit];
        for permission in Permission::ALL {
            assert_eq!(is_read(permission), local.contains(&permission), "{permission}");
        }
    }
}
