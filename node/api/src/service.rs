//! The traits through which the HTTP API calls a node, one for each subject. The server depends
//! only on these traits; the node implements them.

use std::sync::Arc;

use async_trait::async_trait;
use longshore_model::access::{Permission, Permissions};

pub use crate::endpoints::services::*;
pub use crate::endpoints::table::output::ApiStream;
use crate::errors::{ApiError, ErrorCode};
use crate::identity::Identity;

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
