//! Admits joining nodes. Any member can do it: the log creates the node's record, and every member
//! has the authority's key.
//!
//! Must never: sign anything before the log has admitted the node, or use anything but the key from
//! the signing request.

use std::net::SocketAddr;
use std::sync::Arc;

use bytes::Bytes;
use longshore_core::token::TokenSecret;
use longshore_core::{FormatLevel, Runtime};
use longshore_model::control::{AuthorityRecord, Command, RefusalKind, Reply};
use longshore_raft::transport::pki::{self, Authority};
use longshore_raft::transport::{BoxFuture, JoinHandler};
use parking_lot::Mutex;

use super::join_protocol::{self, JoinGrant, JoinRejection, JoinReply, JoinRequest};
use crate::core::Core;

/// Answers join requests. Closed until the node has started.
pub(crate) struct Admission {
    core: Mutex<Option<Arc<Core>>>,
}

impl Admission {
    pub(crate) fn closed() -> Arc<Self> {
        Arc::new(Self { core: Mutex::new(None) })
    }

    pub(crate) fn open(&self, core: Arc<Core>) {
        *self.core.lock() = Some(core);
    }
}

impl JoinHandler for Admission {
    fn on_join(&self, from: SocketAddr, body: Bytes) -> BoxFuture<Result<Bytes, String>> {
        let core = self.core.lock().clone();
        Box::pin(async move {
            let Some(core) = core else { return Err("this node is still starting; try again".into()) };
            let request = join_protocol::decode::<JoinRequest>(&body)?;
            let name = request.profile.name.clone();
            let reply = admit(&core, request).await.unwrap_or_else(|(why, message)| {
                tracing::warn!(%from, %name, ?why, %message, "refused a join request");
                JoinReply::TurnedAway { why, message }
            });
            if let JoinReply::Granted(grant) = &reply {
                tracing::info!(%from, %name, node = %grant.node, "admitted a node");
            }
            Ok(Bytes::from(join_protocol::encode(&reply)))
        })
    }
}

type Refused = (JoinRejection, String);

async fn admit(core: &Core, request: JoinRequest) -> Result<JoinReply, Refused> {
    let unavailable = |message: String| (JoinRejection::Unavailable, message);
    let level = core.formats.agreed();
    if FormatLevel::known_by(&request.profile.version) < level {
        let (release, version) = (level.release().unwrap_or_default(), &request.profile.version);
        let message = format!(
            "this host runs longshore {version}, but the fleet needs {release} or later: install longshore \
             {release} or later on this host"
        );
        return Err((JoinRejection::Invalid, message));
    }
    // The key identifies the node, so check that the joining node has it before recording it.
    let public_key =
        pki::requested_public_key(&request.csr_der).map_err(|e| (JoinRejection::Invalid, e.to_string()))?;
    let command = Command::Join {
        token: request.token.to_string(),
        secret_hash: TokenSecret::new(request.secret).hash(request.token).0,
        key_hash: *blake3::hash(&public_key).as_bytes(),
        profile: request.profile,
        unix_ms: Runtime::unix_time_ms(),
    };
    let reply = core.group.propose(command).await.map_err(|e| unavailable(e.to_string()))?;
    let (node, replica) = match reply {
        Reply::Admitted { node, replica } => (node, replica),
        Reply::Refused(refusal) => {
            let why = match refusal.kind {
                RefusalKind::Denied => JoinRejection::Denied,
                RefusalKind::Busy => JoinRejection::Unavailable,
                RefusalKind::Conflict => JoinRejection::Name,
                RefusalKind::Invalid | RefusalKind::NotFound => JoinRejection::Invalid,
            };
            return Err((why, refusal.message));
        }
        other => return Err(unavailable(format!("unexpected reply to a join command: {other:?}"))),
    };
    let (record, peers) = core.group.with_state(|state| {
        let members = state.membership.members().map(|n| (n.id, n.profile.address)).collect::<Vec<_>>();
        (state.fleet.clone(), members)
    });
    let record = record.ok_or_else(|| unavailable("this node has not caught up yet; try again".into()))?;
    let authority = authority(&record.authority).map_err(unavailable)?;
    let certificate_der =
        authority.sign(&request.csr_der, node).map_err(|e| (JoinRejection::Invalid, e.to_string()))?;
    Ok(JoinReply::Granted(JoinGrant {
        fleet: core.fleet,
        node,
        replica,
        certificate_der,
        authority_der: authority.certificate().to_vec(),
        peers: peers.into_iter().filter(|(id, _)| *id != node).collect(),
    }))
}

/// Loads the authority from its record.
pub(crate) fn authority(record: &AuthorityRecord) -> Result<Authority, String> {
    Authority::from_pem(&record.certificate_pem, &record.key_pem).map_err(|e| e.to_string())
}
