//! Begins and shows rotations of the fleet's keys. The leader and the members do the rest.

use std::collections::BTreeSet;

use longshore_api::service::RotationService;
use longshore_api::types::{ApiError, ErrorCode, RotationPhase, RotationRequest, RotationView};
use longshore_core::{FormatLevel, NodeId, Runtime};
use longshore_macros::service;
use longshore_model::control::{Command, ControlState, RotationCommand, RotationStep, SealedItem};

use super::NodeApi;
use super::views::name_of;
use crate::core::credentials::has_old_key;

const FOLLOW: &str = "`longshore rotate --status` shows it";

fn conflict(message: impl Into<String>, hint: impl Into<String>) -> ApiError {
    ApiError::new(ErrorCode::Conflict, message).hint(hint)
}

fn names(state: &ControlState, nodes: impl Iterator<Item = NodeId>) -> Vec<String> {
    nodes.map(|node| name_of(state, node)).collect()
}

#[service]
impl RotationService for NodeApi {
    async fn show_rotation(&self) -> Result<RotationView, ApiError> {
        self.linearize().await?;
        let mut view = self.rotation_view();
        if view.number > 0 && view.phase.is_none() {
            view.old_project_secrets = self.old_project_secrets().await;
        }
        Ok(view)
    }

    async fn rotate(&self, request: RotationRequest) -> Result<RotationView, ApiError> {
        if self.caller.ip.is_some() {
            let message = "a rotation would end the token or certificate with which you are connected";
            return Err(conflict(message, "run `sudo longshore rotate` on a host of the fleet"));
        }
        self.linearize().await?;
        self.require_format(FormatLevel::V0_17).await?;
        let command = self.core.group.with_state(|state| self.command_for(state, request))?;
        let proposed = self.propose(Command::Rotation(Box::new(command))).await;
        proposed
            .map_err(|error| if error.code == ErrorCode::Conflict { error.hint(FOLLOW) } else { error })?;
        self.until_shown().await?;
        Ok(self.rotation_view())
    }
}

impl NodeApi {
    fn command_for(
        &self,
        state: &ControlState,
        request: RotationRequest,
    ) -> Result<RotationCommand, ApiError> {
        let members = state.membership.members().map(|node| node.id);
        let absent: BTreeSet<NodeId> = members.filter(|node| !self.core.is_alive(*node)).collect();
        match state.rotation.stage() {
            Some((number, _)) if request.without_absent => {
                return Ok(RotationCommand::Excuse { number, absent });
            }
            Some((number, _)) => return Err(conflict(format!("rotation {number} is under way"), FOLLOW)),
            None => {}
        }
        if let Some(node) = absent.first().filter(|_| !request.without_absent) {
            let name = name_of(state, *node);
            return Err(conflict(
                format!(
                    "{name} does not respond, and as a member it would get the new keys; nothing was changed"
                ),
                format!(
                    "if it is lost or stolen, first run `longshore node rm {name}`; if it will return, run \
                     `longshore rotate --without-absent`"
                ),
            ));
        }
        if state.access.is_in_use() && !request.confirmed {
            return Err(conflict(
                "the access tokens and certificates of all users would stop working over TLS; nothing was changed",
                "add --yes, and give them new ones afterwards",
            ));
        }
        Ok(RotationCommand::Begin {
            number: state.rotation.number + 1,
            absent,
            unix_ms: Runtime::unix_time_ms(),
        })
    }

    pub(super) fn rotation_view(&self) -> RotationView {
        self.core.group.with_state(|state| {
            let (rotation, members) = (&state.rotation, state.membership.members().map(|node| node.id));
            let awaited = || rotation.awaited(&state.membership);
            let mut view = RotationView {
                number: rotation.number,
                begun_at_ms: rotation.unix_ms,
                phase: rotation.stage().map(|(_, step)| match step {
                    RotationStep::Close => RotationPhase::Closing,
                    RotationStep::Distribute => RotationPhase::Distributing,
                    RotationStep::Encrypt => RotationPhase::Encrypting,
                }),
                awaited: names(state, awaited()),
                silent: names(state, awaited().filter(|node| !self.core.is_alive(*node))),
                absent: names(
                    state,
                    members.filter(|it| rotation.absent.contains(it) && !self.core.is_alive(*it)),
                ),
                users: state.access.users().map(|(name, _)| name.clone()).collect(),
                old_tokens: rotation
                    .old_tokens
                    .iter()
                    .filter(|id| state.access.token(id).is_some())
                    .cloned()
                    .collect(),
                ..RotationView::default()
            };
            for item in rotation.exposed.iter().cloned() {
                match item {
                    SealedItem::Secret(name) => view.old_secrets.push(name),
                    SealedItem::Registry(name) => view.old_registries.push(name),
                    SealedItem::Receiver(name) => view.old_receivers.push(name),
                    SealedItem::Target(name) => view.old_targets.push(name),
                }
            }
            view
        })
    }

    /// Such a secret keeps its key until its value changes. A rotation often follows `node rm`, so
    /// this waits for groups that are changing their members.
    async fn old_project_secrets(&self) -> Option<Vec<String>> {
        let all = self.router.projects().await.ok()?;
        let mut old = BTreeSet::new();
        for setup in all.iter().flat_map(|info| &info.project.services).map(|service| service.setup()) {
            let own = setup.secrets.iter().filter(|it| !it.is_external);
            let own = own.filter(|it| self.core.group.with_state(|state| has_old_key(state, it)));
            old.extend(own.map(|it| format!("{}/{}", setup.project, it.name)));
        }
        Some(old.into_iter().collect())
    }
}
