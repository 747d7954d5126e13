//! Commands of the control group. The version of the state (see `state.rs`) is also their version.

use std::collections::BTreeMap;

use bincode::{Decode, Encode};
use longshore_core::membership::{Announcement, NodeChange, NodeProfile};
use longshore_core::{FleetId, GroupId, NodeId, ReplicaId};

use super::access::AccessCommand;
use super::authority::AuthorityRecord;
use super::cache::CacheCommand;
use super::credentials::CredentialRecord;
use super::leases::LeaseCommand;
use super::led::LeadershipReport;
use super::mutes::MuteCommand;
use super::namespaces::NamespaceCommand;
use super::policy::PolicyCommand;
use super::recovery::RecoveryOrder;
use super::ring::{RingCommand, RingShape};
use super::rotation::RotationCommand;
use super::secrets::SecretCommand;
use crate::audit::AuditCommand;

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum Command {
    /// Creates the fleet. The first command, and valid only once.
    Init {
        fleet: FleetId,
        authority: AuthorityRecord,
        key_hash: [u8; 32],
        profile: NodeProfile,
        ring: RingShape,
        unix_ms: u64,
    },
    /// Admits a node that presented a token's secret.
    Join {
        token: String,
        secret_hash: [u8; 32],
        key_hash: [u8; 32],
        profile: NodeProfile,
        unix_ms: u64,
    },
    /// A node reports its address and version, and the state of its engine.
    Announce {
        node: NodeId,
        said: Announcement,
    },
    /// An operator changes a node: labels, weight, zone, availability.
    UpdateNode {
        node: NodeId,
        change: Box<NodeChange>,
    },
    /// A node starts to leave: it gets no new work and no vote. Refused, like `Remove`, if no other
    /// node could take new work.
    StartLeaving {
        node: NodeId,
    },
    /// Removes a node. `left`: it asked to leave.
    Remove {
        node: NodeId,
        left: bool,
    },
    CreateToken {
        id: String,
        secret_hash: [u8; 32],
        ttl_ms: u64,
        uses_max: u32,
    },
    RevokeToken {
        id: String,
    },
    /// Sets the fleet's credentials for a registry.
    SetCredential {
        registry: String,
        record: CredentialRecord,
    },
    RemoveCredential {
        registry: String,
    },
    Ring(RingCommand),
    /// A node reports which groups it leads, in which terms, and their load.
    Lead {
        node: NodeId,
        offices: BTreeMap<GroupId, LeadershipReport>,
    },
    /// An operator declares nodes lost. Groups without a majority restart.
    Recover(Box<RecoveryOrder>),
    /// A node has started these replicas of restarted groups.
    Restarted {
        node: NodeId,
        replicas: Vec<ReplicaId>,
    },
    /// Changes users, roles, tokens or certificates.
    Access(Box<AccessCommand>),
    /// For the audit log of the control group.
    Audit(AuditCommand),
    /// Changes the policy.
    Policy(Box<PolicyCommand>),
    /// Mutes a problem of the fleet's health, or ends that.
    Mute(Box<MuteCommand>),
    /// Changes the settings of a namespace.
    Namespace(Box<NamespaceCommand>),
    /// Changes what release 0.9.0 has added to the cache.
    Cache(Box<CacheCommand>),
    /// Changes the lease of a node.
    Lease(LeaseCommand),
    /// Sets or removes a secret.
    Secret(Box<SecretCommand>),
    /// Replaces the problems that a node has put on record.
    Troubles {
        node: NodeId,
        all: Vec<super::troubles::Trouble>,
    },
    Rotation(Box<RotationCommand>),
    /// Says which projects may use a secret.
    ShareSecret {
        name: String,
        projects: Vec<String>,
    },
    Notify(Box<super::notifications::NotifyCommand>),
    Ingress(Box<crate::ingress::IngressCommand>),
    Image(Box<crate::layers::ImageCommand>),
    Target(Box<crate::offsite::TargetCommand>),
    Reserve(Box<super::whole::Reservation>),
    Owner(Box<super::owners::OwnerCommand>),
    /// Turns the default backups of projects with data on or off.
    SetDefaultBackups(bool),
}
