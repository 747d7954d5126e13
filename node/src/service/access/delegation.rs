//! Lets the fleet act for a user who has set something up earlier, with that user's present rights.

use std::sync::Arc;

use async_trait::async_trait;
use longshore_api::identity::Identity;
use longshore_api::service::{FleetService, Gate};
use longshore_api::types::{ApiError, ErrorCode};
use longshore_model::access::{Actor, Credential, Permission, Target};
use longshore_model::projects::Principal;

use super::caller::Caller;
use crate::service::NodeApi;

/// The same user with a credential that has no limits of its own.
fn without_token(actor: &Actor) -> Actor {
    actor.user().map_or_else(
        || actor.clone(),
        |name| Actor::User { name: name.to_owned(), credential: Credential::Uid(0) },
    )
}

impl NodeApi {
    /// The client, for later.
    pub(in crate::service) fn principal(&self) -> Principal {
        let actor = self.caller.actor.clone();
        let of_user = self.core.group.with_state(|state| state.access.rights(&without_token(&actor)));
        Principal { actor, label: self.owner_label(), is_narrowed: of_user != self.caller.rights }
    }

    pub(in crate::service) async fn acting_for(
        &self,
        Principal { actor, label, is_narrowed }: &Principal,
    ) -> Result<Self, ApiError> {
        self.refresh_users().await?;
        let rights = self.core.group.with_state(|state| {
            let exists = actor.user().is_none_or(|name| state.access.owner(label) == name);
            exists.then(|| {
                state.access.rights(&if *is_narrowed { actor.clone() } else { without_token(actor) })
            })
        });
        let gone = || {
            ApiError::new(ErrorCode::Denied, format!("{actor} has set this up, and was removed since"))
                .hint("set it up again as another user")
        };
        Ok(self.serving(Caller::with_fixed_rights(actor.clone(), rights.ok_or_else(gone)?)))
    }
}

/// For a listener that only one known client can reach.
#[async_trait]
impl Gate for NodeApi {
    async fn admit(&self, _: Identity, need: Permission) -> Result<Arc<dyn FleetService>, ApiError> {
        self.permit(need, Target::default()).await?;
        Ok(Arc::new(self.clone()))
    }
}
