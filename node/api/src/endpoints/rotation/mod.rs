//! The rotation of the fleet's keys.

pub(super) mod types;

use super::prelude::*;

endpoints! {
    /// Replaces the data keys, and the authorities for nodes and for users.
    trait RotationService, tag "fleet" {
        /// Returns the last rotation of the fleet's keys, and what is left to do.
        GET "/v1/rotation", ADMIN;
        fn show_rotation() -> Json<RotationView>;

        /// Begins a rotation of the fleet's keys.
        ///
        /// The reply comes when it is on record. It goes on without the client.
        POST "/v1/rotation", ADMIN;
        fn rotate(request: Json<RotationRequest>) -> Json<RotationView>;
    }
}
