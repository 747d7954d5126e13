//! The permissions that endpoints need.

use longshore_model::access::{Permission, Permissions};

use Need::{AboutOthers, AnyOf, Nothing, One};

/// What a client needs for a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Need {
    /// Nothing: the request does not reach the fleet.
    Nothing,
    One(Permission),
    /// Any one of these. The service checks the exact one, which depends on the request's body.
    AnyOf(Permissions),
    /// This permission if the query names another user than the client. About themselves, all
    /// clients with any permission may ask.
    AboutOthers(Permission),
}

impl Need {
    /// For the OpenAPI document. `None` if the endpoint needs no permission.
    pub(super) fn reason_for_a_refusal(self) -> Option<String> {
        Some(match self {
            Nothing => return None,
            One(permission) => format!("The client does not have the permission `{permission}`."),
            AnyOf(Permissions::ALL) => "The client has no permissions.".to_owned(),
            AnyOf(permissions) => {
                format!("The client does not have the permission for this action: one of `{permissions}`.")
            }
            AboutOthers(permission) => format!(
                "The question is about another user, and the client does not have the permission `{permission}`."
            ),
        })
    }
}

pub(crate) const OPEN: Need = Nothing;
pub(crate) const ACCESS_FOR_OTHERS: Need = AboutOthers(Permission::Access);
/// Clients with any permission.
pub(crate) const KNOWN: Need = AnyOf(Permissions::ALL);
/// Clients that may do some kind of operation.
pub(crate) const OPERATE: Need = AnyOf(Permissions::of(&[
    Permission::Pull,
    Permission::Push,
    Permission::Tag,
    Permission::Run,
    Permission::Stop,
    Permission::Build,
]));
/// A deploy sends its files as build contexts.
pub(crate) const RUN_OR_BUILD: Need = AnyOf(Permissions::of(&[Permission::Run, Permission::Build]));
pub(crate) const START_OR_STOP: Need = AnyOf(Permissions::of(&[Permission::Run, Permission::Stop]));

pub(crate) const READ: Need = One(Permission::Read);
pub(crate) const LOGS: Need = One(Permission::Logs);
pub(crate) const EXEC: Need = One(Permission::Exec);
pub(crate) const RUN: Need = One(Permission::Run);
pub(crate) const BUILD: Need = One(Permission::Build);
pub(crate) const STOP: Need = One(Permission::Stop);
pub(crate) const RESTORE: Need = One(Permission::Restore);
pub(crate) const KEYS: Need = One(Permission::Keys);
pub(crate) const NODES: Need = One(Permission::Nodes);
pub(crate) const RING: Need = One(Permission::Ring);
pub(crate) const REGISTRIES: Need = One(Permission::Registries);
pub(crate) const AUDIT: Need = One(Permission::Audit);
pub(crate) const POLICY: Need = One(Permission::Policy);
pub(crate) const ACCESS: Need = One(Permission::Access);
pub(crate) const ADMIN: Need = One(Permission::Admin);
