//! HTTPS by host name. See `docs/design/ingress.md`.
//!
//! | Module | Runs on | Job |
//! |---|---|---|
//! | [`requests`], [`settings`], [`views`], [`logs`], [`problems`] | any node | what users ask for and see |
//! | [`claims`], [`delegation`] | the node of a deploy | give each name and path one project |
//! | [`issuer`], [`orders`] | the control leader | get and renew certificates |
//! | [`addresses`] | the same | lead clients to living hosts |
//!
//! Must never: show or log a key, or contact an authority that no user has set.

mod addresses;
mod claims;
mod delegation;
mod issuer;
mod logs;
mod orders;
mod problems;
mod requests;
mod settings;
mod views;

use std::sync::Arc;
use std::time::Duration;

use futures_util::{StreamExt, stream};
use longshore_api::types::{ApiError, ErrorCode};
use longshore_core::{FormatLevel, NodeId, Runtime};
use longshore_model::control::Command;
use longshore_model::ingress::{Certificate, FILE_BYTES_MAX, Ingress, IngressCommand};

pub(super) use self::delegation::mark_borrowed;
pub(super) use self::problems::FailingDuties;
use super::{NodeApi, group_error};
use crate::core::credentials::{SITE_KEY, open_project_secret, seal_project_secret};
use crate::fleet::membership::formats::until_agreed;
use crate::ports::certificates::{Checked, Secret};

/// How often the loops look at the state, and how often while the fleet has never had a name.
const INTERVAL: Duration = Duration::from_millis(250);
const UNUSED_INTERVAL: Duration = Duration::from_secs(1);
const NODES_AT_ONCE: usize = 32;

fn invalid(why: impl ToString) -> ApiError {
    ApiError::new(ErrorCode::Invalid, why.to_string())
}

/// For the audit log. `None`: the fleet does it by itself.
pub(super) fn subject_of(command: &IngressCommand) -> Option<String> {
    Some(match command {
        IngressCommand::Set { .. } => "ingress".to_owned(),
        IngressCommand::Claim { project, .. } | IngressCommand::Release(project) => {
            format!("ingress/names/{project}")
        }
        IngressCommand::AddOwn(it) => format!("ingress/certificate/{}", it.names.first()?),
        IngressCommand::RemoveOwn(name) | IngressCommand::Renew(name) => {
            format!("ingress/certificate/{name}")
        }
        IngressCommand::Pause { project, page } => {
            format!("ingress/{}/{project}", if page.is_some() { "pause" } else { "resume" })
        }
        _ => return None,
    })
}

impl NodeApi {
    /// Never returns.
    pub(crate) async fn keep_ingress(self: Arc<Self>) {
        let hosting = self.work.projects.hosting();
        while self.ingress(|it| it.edits == 0) && hosting.routed_names().is_empty() {
            Runtime::sleep(UNUSED_INTERVAL).await;
        }
        while self.linearize().await.is_err() {
            Runtime::sleep(UNUSED_INTERVAL).await;
        }
        let follow = async {
            let mut known = None;
            loop {
                let (version, edits) = (self.core.group.version(), self.ingress(|it| it.edits));
                if known.replace(edits) != Some(edits) {
                    hosting.follow_ingress();
                    Runtime::sleep(INTERVAL).await;
                }
                self.core.group.changed(version).await;
            }
        };
        Box::pin(futures_util::future::join4(
            follow,
            self.keep_certificates(),
            self.keep_float(),
            self.keep_addresses(),
        ))
        .await;
    }

    pub(super) async fn until_ingress_is_known(&self) -> Result<(), ApiError> {
        until_agreed(&self.core, FormatLevel::V0_19).await.map_err(group_error)
    }

    pub(super) fn ingress<T>(&self, read: impl FnOnce(&Ingress) -> T) -> T {
        self.core.group.with_state(|state| read(&state.ingress))
    }

    fn leads_ingress(&self) -> bool {
        self.core.is_leader() && self.core.hears_a_majority(&self.core.group.status())
    }

    /// Returns when this node's state has the change.
    async fn change_ingress(&self, command: IngressCommand) -> Result<(), ApiError> {
        until_agreed(&self.core, command.level()).await.map_err(group_error)?;
        Box::pin(self.propose(Command::Ingress(Box::new(command)))).await?;
        self.until_shown().await
    }

    fn seal_key(&self, key: &Secret) -> Result<Vec<u8>, String> {
        let sealed = self
            .core
            .group
            .with_state(|state| Some(seal_project_secret(state.data_key()?.1, SITE_KEY, key.0.as_bytes())));
        sealed.ok_or_else(|| "there is no fleet yet".to_owned())
    }

    fn open_key(&self, sealed: &[u8]) -> Result<Secret, String> {
        let key = self.core.group.with_state(|state| open_project_secret(state, SITE_KEY, sealed));
        Ok(String::from_utf8_lossy(&key.ok_or("another fleet has encrypted its key")?).into_owned().into())
    }

    fn for_the_record(
        &self,
        Checked { chain, key, names, issuer, validity }: Checked,
    ) -> Result<Certificate, String> {
        if chain.len() > FILE_BYTES_MAX {
            return Err("the chain has more than 32 KiB".to_owned());
        }
        let (hash, sealed_key) =
            (format!("{:.32}", blake3::hash(chain.as_bytes()).to_hex()), self.seal_key(&key)?);
        Ok(Certificate {
            chain,
            sealed_key,
            hash,
            names,
            issuer,
            not_before_ms: validity.start,
            not_after_ms: validity.end,
            directory: None,
        })
    }

    /// Passes the answers of all members to `take`. Returns the names of those that give none.
    pub(super) async fn ask_members<T, F: Future<Output = Option<T>>>(
        &self,
        ask: impl Fn(NodeId) -> F,
        mut take: impl FnMut(NodeId, T),
    ) -> Vec<String> {
        let members =
            self.core.group.with_state(|state| Vec::from_iter(state.membership.members().map(|it| it.id)));
        let (alive, mut silent): (Vec<_>, Vec<_>) =
            members.into_iter().partition(|it| self.core.is_alive(*it));
        let mut answers = stream::iter(alive)
            .map(|node| futures_util::FutureExt::map(ask(node), move |answer| (node, answer)))
            .buffer_unordered(NODES_AT_ONCE);
        while let Some((node, answer)) = answers.next().await {
            match answer {
                Some(answer) => take(node, answer),
                None => silent.push(node),
            }
        }
        silent.into_iter().map(|node| self.node_name(node)).collect()
    }
}
