//! Refusals of the gateway, in the form of Docker's API: a status and `{"message": "..."}`.
//!
//! `docker` prints the message after `Error response from daemon: `. Messages never contain values
//! of a body, which can be secrets, except names, paths and options that the user must change.

use longshore_model::access::{Denial, Permission};
use longshore_model::audit::EventKind;
use longshore_model::container::{Owner, Resource};
use longshore_model::control::owner_name;
use longshore_model::policy::LimitReached;
use serde_json::{Value, json};

use super::body::BODY_BYTES_MAX;
use super::request::ApiVersion;

/// Most characters of a client's text in a message.
const QUOTED_MAX: usize = 100;

/// Why the gateway does not forward a request.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// The engine might read the URI differently from the gateway.
    #[error("cannot check this URI: {0}")]
    Uri(String),
    #[error("the URI has more than {0} bytes")]
    UriTooLong(usize),
    #[error("API version {asked} is not supported: the oldest supported version is {}", ApiVersion::OLDEST)]
    VersionTooOld { asked: ApiVersion },
    #[error("API version {asked} is not supported: the newest supported version is {newest}")]
    VersionTooNew { asked: ApiVersion, newest: ApiVersion },
    #[error("the body of the request has more than {BODY_BYTES_MAX} bytes")]
    BodyTooLarge,
    #[error("the body of the request is not valid JSON: {0}")]
    Json(String),
    #[error("the body of the request has the key {0} twice")]
    DuplicateKey(String),
    #[error("Docker's API has no key {0} here; keys are case-sensitive")]
    UnknownKey(String),
    #[error("invalid value of {key}: {reason}")]
    Value { key: String, reason: String },
    #[error("the label {0} is not allowed: labels that begin with dev.longshore. are the fleet's own")]
    ReservedLabel(String),
    #[error(
        "the tag {0} is not allowed: tags of the form longshore-DIGEST are the fleet's own; choose another"
    )]
    ReservedTag(String),
    /// The caller lacks the permission for a request that the gateway understands.
    #[error("{0}")]
    Denied(Denial),
    /// The caller lacks the permission `engine`, and the gateway does not understand the request.
    #[error(
        "Longshore cannot check {request}, so it needs the permission engine, which {user} does not have"
    )]
    Unchecked { request: String, user: String },
    /// The caller lacks the permission `host`.
    #[error("{reason}; this needs the permission host")]
    Confined { reason: String, hint: String },
    /// The caller may only change own volumes or networks. `kind`: `volumes`.
    #[error("{user} may {permission} only own {kind}, and this one belongs to {owner}")]
    NotOwner { user: String, permission: Permission, kind: &'static str, owner: String },
    /// A volume, a network or a tag of somebody else.
    #[error("{reason}")]
    Foreign { reason: String, hint: String },
    /// The caller is no user of the fleet.
    #[error("{message}")]
    Unknown { message: String, hint: String },
    /// The policy refuses an image or a name. `event`: what the audit log calls it.
    #[error("{message}")]
    Policy { message: String, hint: String, event: EventKind },
    /// A limit of the policy. Its audit event exists already.
    #[error("{0}")]
    Limit(LimitReached),
    /// The engine's own error.
    #[error("{message}")]
    Engine { status: u16, message: String },
    /// The request cannot be checked, recorded or forwarded at the moment.
    #[error("{message}")]
    Unavailable { message: String, hint: Option<String> },
}

impl Refusal {
    /// The HTTP status.
    pub fn status(&self) -> u16 {
        match self {
            Self::Denied(_)
            | Self::Unchecked { .. }
            | Self::Confined { .. }
            | Self::NotOwner { .. }
            | Self::Foreign { .. }
            | Self::Unknown { .. }
            | Self::Policy { .. } => 403,
            // It can succeed later, or never.
            Self::Limit(reached) => {
                if reached.retry_ms.is_some() {
                    429
                } else {
                    403
                }
            }
            Self::Engine { status, .. } => *status,
            Self::Unavailable { .. } => 503,
            Self::BodyTooLarge => 413,
            Self::UriTooLong(_) => 414,
            _ => 400,
        }
    }

    /// What the user can do: a command, or an option of `docker run`.
    pub fn hint(&self) -> Option<String> {
        match self {
            Self::VersionTooOld { .. } => {
                Some("install Docker 20.10 or later, and `unset DOCKER_API_VERSION`".to_owned())
            }
            Self::VersionTooNew { .. } => Some("unset DOCKER_API_VERSION".to_owned()),
            Self::Denied(denial) => Some(match denial {
                Denial::Permission { user, permission } | Denial::Owner { user, permission, .. } => {
                    can(user, *permission)
                }
                Denial::Session { user, .. } | Denial::Node { user } => can(user, Permission::Run),
            }),
            Self::NotOwner { user, permission, .. } => Some(can(user, *permission)),
            // BuildKit opens these before it sends a build.
            Self::Unchecked { request, .. }
                if ["/session", "/grpc", "/build"].iter().any(|path| request.contains(path)) =>
            {
                Some("longshore build .".to_owned())
            }
            Self::Unchecked { user, .. } => Some(can(user, Permission::Engine)),
            Self::Confined { hint, .. }
            | Self::Foreign { hint, .. }
            | Self::Unknown { hint, .. }
            | Self::Policy { hint, .. } => Some(hint.clone()),
            Self::Unavailable { hint, .. } => hint.clone(),
            Self::Limit(_) => Some("longshore policy show".to_owned()),
            _ => None,
        }
    }

    /// The audit event of the refusal. `None`: the request was wrong or came at a bad time, but
    /// nobody tried to do what they may not do.
    pub fn event(&self) -> Option<EventKind> {
        match self {
            Self::Policy { event, .. } => Some(*event),
            Self::Denied(_)
            | Self::Unchecked { .. }
            | Self::Confined { .. }
            | Self::Foreign { .. }
            | Self::NotOwner { .. } => Some(EventKind::PermissionDenied),
            _ => None,
        }
    }

    /// The body of the HTTP response. `event`: the id of the audit event, if there is one.
    pub fn to_json(&self, event: Option<&str>) -> Vec<u8> {
        let event = event.map_or_else(String::new, |event| format!(" (audit event {event})"));
        let hint = self.hint().map_or_else(String::new, |hint| format!("\nhint: {hint}"));
        json!({ "message": format!("{self}{event}{hint}") }).to_string().into_bytes()
    }

    /// An error reply of the engine.
    pub(super) fn engine(status: u16, body: &[u8]) -> Self {
        let json: Value = serde_json::from_slice(body).unwrap_or_default();
        let text = || String::from_utf8_lossy(body).trim().to_owned();
        Self::Engine { status, message: json["message"].as_str().map_or_else(text, str::to_owned) }
    }

    /// `owner`: `None` if nobody claims it.
    pub fn foreign(resource: Resource, name: &str, owner: Option<&Owner>) -> Self {
        let whose = match owner {
            Some(Owner { session, user: Some(user) }) if !user.is_empty() => {
                format!("{} in {session}", owner_name(user))
            }
            Some(Owner { session, .. }) => session.clone(),
            None => "no project or session, and your role is limited to some".to_owned(),
        };
        Self::Foreign {
            reason: format!("the {resource} {} belongs to {whose}", quoted(name)),
            hint: format!(
                "use another name, or let an admin add it to `{resource}s` of a [[confine.session]] in the policy"
            ),
        }
    }

    /// An owner without a session is unknown.
    pub fn foreign_image(name: &str, owner: &Owner) -> Self {
        let whose = if owner.session.is_empty() {
            "may belong to another project".to_owned()
        } else {
            format!("belongs to the project {}", owner.session)
        };
        Self::Foreign {
            reason: format!("the image {} {whose}, and your role is limited", quoted(name)),
            hint: "use it in its own project, or let an admin share it with `longshore image push NAME`"
                .to_owned(),
        }
    }

    pub fn foreign_tag(name: &str) -> Self {
        Self::Foreign {
            reason: format!("all sessions share the image name {name}, and your role is limited to some"),
            hint: "let an admin add it to `tags` of a [[confine.session]] in the policy".to_owned(),
        }
    }

    pub fn confined(reason: impl Into<String>, hint: impl Into<String>) -> Self {
        Self::Confined { reason: reason.into(), hint: hint.into() }
    }
}

impl From<Denial> for Refusal {
    fn from(denial: Denial) -> Self {
        Self::Denied(denial)
    }
}

fn can(user: &str, permission: Permission) -> String {
    format!("longshore access can {user} {permission}")
}

/// A client's text for a message: in quotes, without control characters, and cut if it is long.
pub(super) fn quoted(text: &str) -> String {
    longshore_model::messages::quoted_up_to(text, QUOTED_MAX)
}

#[cfg(test)]
#[path = "error_tests.rs"]
mod tests;
