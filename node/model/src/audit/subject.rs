//! What an event is about: an action on images or containers, a command, a change of access.
//!
//! The constructors take whole requests and keep only what an event may contain; see
//! [`Text`](super::text).

use bincode::{Decode, Encode};
use longshore_core::NodeId;
use serde::{Deserialize, Serialize};

use super::text::Text;
use crate::access::Permission;
use crate::operations::{IMAGES_MAX, OperationKind};

/// Most images that an event names: all of an operation, with the source of a tag.
pub const LISTED_IMAGES_MAX: usize = IMAGES_MAX + 1;
/// Most containers, volumes or networks that an event names.
pub const LISTED_OBJECTS_MAX: usize = 64;
/// Most images, and most objects, that a refusal names. A client can send any number of refused
/// requests, and none of them had an effect.
pub const REFUSED_NAMES_MAX: usize = 4;

/// What an event is about. Add new variants at the end.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum Subject {
    /// Only what the other fields of the event say.
    #[default]
    Nothing,
    /// An action on images, or on objects: containers, volumes and networks.
    Action {
        action: Action,
        images: Vec<Text>,
        objects: Vec<Text>,
        /// Number of images and objects that are not listed.
        left_out: u32,
    },
    /// A command in a container.
    Command { container: Text, program: Text },
    /// Files of a container.
    Files { container: Text, path: Text },
    /// A credential where it must not be. `name` is that of the variable, label or argument.
    Secret { place: SecretPlace, name: Text },
    /// A revision of the policy.
    Policy { revision: u64 },
    /// `name`: the user, role, token or certificate that was changed. `user`: whose it is, or
    /// empty.
    Access { change: AccessEdit, name: Text, user: Text },
    /// A node.
    Node {
        #[serde(with = "NodeNumber")]
        node: NodeId,
    },
    /// Events that are missing.
    Loss { reason: LossReason },
    /// Files that are copied into a container.
    Written { container: Text, path: Text },
    /// Something that needs this permission.
    Permission { name: Text },
}

#[derive(Serialize, Deserialize)]
#[serde(remote = "NodeId")]
struct NodeNumber(u64);

/// What is done to images, containers, volumes or networks. Add new actions at the end.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Action {
    Pull,
    Push,
    Tag,
    Build,
    Run,
    Stop,
    Start,
    Remove,
    /// Any other change, such as renaming a container.
    Change,
    Create,
}

/// Where a credential was found.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SecretPlace {
    ImageName,
    ContainerName,
    Environment,
    Label,
    BuildArgument,
}

/// A change of users, roles, tokens or certificates. Add new ones at the end.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum AccessEdit {
    AddUser,
    RemoveUser,
    GrantRole,
    RevokeRole,
    SetRole,
    RemoveRole,
    CreateToken,
    RevokeToken,
    CreateCertificate,
    RevokeCertificate,
    CreateJoinToken,
    RevokeJoinToken,
    /// The credentials of a registry.
    SetCredentials,
    RemoveCredentials,
}

/// Why events are missing.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum LossReason {
    /// The group had no room, because its replicas could not save older events.
    NotSaved,
    /// The group lost its majority and was restarted from one replica.
    Restarted,
    /// No node has a copy of them any longer.
    CopiesLost,
}

impl Subject {
    /// The images and containers of an operation, without their options.
    pub fn operation(kind: &OperationKind) -> Self {
        let action = match kind {
            OperationKind::Pull { .. } => Action::Pull,
            OperationKind::Push { .. } => Action::Push,
            OperationKind::Tag { .. } => Action::Tag,
            OperationKind::Build(_) => Action::Build,
            OperationKind::Run(_) => Action::Run,
            OperationKind::Stop { .. } => Action::Stop,
            OperationKind::Start { .. } => Action::Start,
            OperationKind::Remove { .. } => Action::Remove,
            OperationKind::Probe => return Self::Nothing,
        };
        let images = kind.images().into_iter().map(Text::from).collect();
        let objects = match kind {
            OperationKind::Run(run) => run.name.iter().map(|name| Text::word(name)).collect(),
            OperationKind::Stop { containers, .. }
            | OperationKind::Start { containers }
            | OperationKind::Remove { containers, .. } => {
                containers.iter().map(|container| Text::word(&container.name)).collect()
            }
            _ => Vec::new(),
        };
        let mut subject = Self::Action { action, images, objects, left_out: 0 };
        subject.shorten(LISTED_IMAGES_MAX, LISTED_OBJECTS_MAX);
        subject
    }

    /// A command in a container. Keeps only the first word.
    pub fn command(container: &str, command: &[String]) -> Self {
        let program = command.first().map_or("", String::as_str);
        Self::Command { container: Text::word(container), program: Text::word(program) }
    }

    /// A connection to a port of a container. No program's name in an event has a colon.
    pub fn forward(container: &str, port: u16) -> Self {
        Self::Command { container: Text::word(container), program: Text::path(&format!("forward:{port}")) }
    }

    /// Files of a container, at this path.
    pub fn files(container: &str, path: &str) -> Self {
        Self::Files { container: Text::word(container), path: Text::path(path) }
    }

    /// Something that needs a permission.
    pub fn permission(permission: Permission) -> Self {
        Self::Permission { name: Text::word(permission.name()) }
    }

    /// A change of a node or of the ring.
    pub fn change(name: &str) -> Self {
        let objects = vec![Text::word(name)];
        Self::Action { action: Action::Change, images: Vec::new(), objects, left_out: 0 }
    }

    /// Files that are copied into this folder of a container.
    pub fn written(container: &str, path: &str) -> Self {
        Self::Written { container: Text::word(container), path: Text::path(path) }
    }

    /// A credential in this place. `name` is that of the variable, label or argument, if any.
    pub fn secret(place: SecretPlace, name: &str) -> Self {
        Self::Secret { place, name: Text::word(name) }
    }

    /// A change of access. `user`: whose role, token or certificate it is, or empty.
    pub fn access(change: AccessEdit, name: &str, user: &str) -> Self {
        Self::Access { change, name: Text::word(name), user: Text::word(user) }
    }

    /// Limits the lists, and counts what was removed.
    pub(super) fn shorten(&mut self, images_max: usize, objects_max: usize) {
        if let Self::Action { images, objects, left_out, .. } = self {
            let removed = images.len().saturating_sub(images_max) + objects.len().saturating_sub(objects_max);
            images.truncate(images_max);
            objects.truncate(objects_max);
            *left_out = left_out.saturating_add(u32::try_from(removed).unwrap_or(u32::MAX));
        }
    }
}
