//! HTTPS by host name. See `docs/design/ingress.md`.
//!
//! | Module | Runs on | Job |
//! |---|---|---|
//! | [`requests`], [`settings`], [`views`], [`logs`], [`problems`] | any node | what users ask for and see |
//! | [`claims`], [`delegation`] | the node of a deploy | give each name and path one project |
//! | [`probes`], [`site_keys`] | any node | shared with `background/ingress`, which gets certificates |
//!
//! Must never: show or log a key, or contact an authority that no user has set.

mod claims;
mod delegation;
mod logs;
mod probes;
mod problems;
mod requests;
mod settings;
pub(super) mod site_keys;
mod views;

use futures_util::{StreamExt, stream};
use longshore_api::types::{ApiError, ErrorCode};
use longshore_core::NodeId;
use longshore_model::control::Command;
use longshore_model::ingress::{Ingress, IngressCommand};

pub(super) use self::delegation::mark_borrowed;
pub(super) use self::probes::{FAR_TIMEOUT, IngressProbes};
pub(super) use self::problems::{Duty, FailingDuties};
use super::NodeApi;
use crate::core::Core;

/// Most nodes that are asked at a time.
pub(super) const NODES_AT_ONCE: usize = 32;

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

/// Asks each member that is alive, and passes its answer to `take`. Returns the other members, and
/// those that give no answer.
pub(super) async fn ask_living_members<T, F: Future<Output = Option<T>>>(
    core: &Core,
    ask: impl Fn(NodeId) -> F,
    mut take: impl FnMut(NodeId, T),
) -> Vec<NodeId> {
    let members = core.group.with_state(|state| Vec::from_iter(state.membership.members().map(|it| it.id)));
    let (alive, mut silent): (Vec<_>, Vec<_>) = members.into_iter().partition(|it| core.is_alive(*it));
    let mut answers = stream::iter(alive)
        .map(|node| futures_util::FutureExt::map(ask(node), move |answer| (node, answer)))
        .buffer_unordered(NODES_AT_ONCE);
    while let Some((node, answer)) = answers.next().await {
        match answer {
            Some(answer) => take(node, answer),
            None => silent.push(node),
        }
    }
    silent
}

impl NodeApi {
    pub(super) fn ingress_probes(&self) -> IngressProbes {
        IngressProbes {
            core: self.core.clone(),
            projects: self.work.projects.clone(),
            edge: self.work.outside.edge.clone(),
        }
    }

    pub(super) fn ingress<T>(&self, read: impl FnOnce(&Ingress) -> T) -> T {
        self.core.group.with_state(|state| read(&state.ingress))
    }

    /// Returns when this node's state has the change.
    pub(super) async fn change_ingress(&self, command: IngressCommand) -> Result<(), ApiError> {
        self.require_format(command.level()).await?;
        Box::pin(self.propose(Command::Ingress(Box::new(command)))).await?;
        self.until_shown().await
    }

    /// Passes the answers of all members to `take`. Returns the names of those that give none.
    pub(super) async fn ask_members<T, F: Future<Output = Option<T>>>(
        &self,
        ask: impl Fn(NodeId) -> F,
        take: impl FnMut(NodeId, T),
    ) -> Vec<String> {
        let silent = ask_living_members(&self.core, ask, take).await;
        silent.into_iter().map(|node| self.node_name(node)).collect()
    }
}
