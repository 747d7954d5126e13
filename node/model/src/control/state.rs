//! The state and `apply`.

use std::collections::{BTreeMap, BTreeSet};

use bincode::{Decode, Encode};
use longshore_core::machine::{ApplyContext, LogTime, StateMachine};
use longshore_core::membership::{MemberStatus, Membership};
use longshore_core::ring::{Ring, RingError};
use longshore_core::{FleetId, FormatLevel, NodeId};

use super::access::{AccessCommand, AccessControl};
use super::authority::AuthorityRecord;
use super::cache::CacheState;
use super::command::Command;
use super::credentials::Credentials;
use super::leases::NodeLeases;
use super::led::GroupLeaders;
use super::mutes::Mutes;
use super::namespaces::Namespaces;
use super::notifications::{Notifications, NotifyCommand};
use super::owners::Owners;
use super::policy::{PolicyCommand, PolicyHistory};
use super::recovery::Recovery;
use super::reply::{Refusal, RefusalKind, Reply};
use super::ring::{self, RingCommand};
use super::rotation::{Rotation, SealedItem};
use super::secrets::{SecretCommand, Secrets};
use super::token::Tokens;
use super::troubles::Troubles;
use super::whole::WholeNamespaces;
use crate::access::check_patterns;
use crate::audit::{AuditChain, WhenFull};
use crate::codec;
use crate::ingress::Ingress;
use crate::layers::{ImageError, StoredImages};
use crate::offsite::{TargetCommand, Targets};

/// Version of the encoded state in release 0.1.0. Each format level increases it.
const STATE_VERSION: u16 = 8;

/// Fields are encoded in this order.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ControlState {
    /// None until `Init` is applied.
    pub fleet: Option<FleetRecord>,
    pub membership: Membership,
    pub tokens: Tokens,
    pub credentials: Credentials,
    /// None until `Init` is applied.
    pub ring: Option<Ring>,
    /// Hints only.
    pub led: GroupLeaders,
    /// Log time of the last command.
    pub time: LogTime,
    /// Encoded since release 0.2.0. Older releases leave it empty.
    pub recovery: Recovery,
    /// Encoded since release 0.4.0. Older releases leave it empty.
    pub access: AccessControl,
    /// Encoded since release 0.5.0. Older releases leave it empty.
    pub audit: AuditChain,
    /// Encoded since release 0.5.0. Older releases leave it empty.
    pub policy: PolicyHistory,
    /// Encoded since release 0.6.0. Older releases leave it empty.
    pub mutes: Mutes,
    /// Encoded since release 0.8.0. Older releases leave it empty.
    pub namespaces: Namespaces,
    /// Encoded since release 0.9.0. Older releases leave it empty.
    pub cache: CacheState,
    /// Encoded since release 0.11.0. Older releases leave it empty.
    pub leases: NodeLeases,
    /// Encoded since release 0.14.0. Older releases leave it empty.
    pub secrets: Secrets,
    /// Encoded since release 0.16.0. Older releases leave it empty.
    pub troubles: Troubles,
    /// Encoded since release 0.17.0. Older releases leave them empty.
    pub rotation: Rotation,
    /// For each secret that has some: patterns of the projects that may use it.
    pub secret_projects: BTreeMap<String, Vec<String>>,
    /// Encoded since release 0.18.0. Older releases leave it empty.
    pub notifications: Notifications,
    /// Encoded since release 0.19.0. Older releases leave it empty.
    pub ingress: Ingress,
    /// Encoded since release 0.20.0. Older releases leave it empty.
    pub images: StoredImages,
    /// Encoded since release 0.21.0. Older releases leave it empty.
    pub targets: Targets,
    /// Encoded since release 0.22.0. Older releases leave it empty.
    pub wholes: WholeNamespaces,
    /// Encoded since release 0.28.0. Older releases leave it empty.
    pub owners: Owners,
    /// Encoded since release 0.29.0. A fleet of an older release has it off.
    pub default_backups: bool,
    /// The nodes whose drain also moves projects without a schedule. A drain that was ordered
    /// before release 0.29.0 does not, so that no upgrade stops a database.
    pub moving_drains: BTreeSet<NodeId>,
}

/// The encoded fields of a state of this level.
struct Fields<'a> {
    rest: &'a [u8],
    level: FormatLevel,
}

impl Fields<'_> {
    /// The next field, which is empty in levels before `first`.
    fn since<T: Decode<()> + Default>(&mut self, first: FormatLevel) -> Result<T, String> {
        if self.level < first {
            return Ok(T::default());
        }
        let (field, used) =
            codec::decode_first(self.rest, codec::ENCODED_BYTES_MAX).map_err(|error| error.to_string())?;
        self.rest = &self.rest[used..];
        Ok(field)
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct FleetRecord {
    pub id: FleetId,
    pub authority: AuthorityRecord,
}

impl ControlState {
    /// Removes the authorities' keys, the registry credentials, the secrets and the access tokens,
    /// for a copy that leaves the fleet.
    pub fn forget_secrets(&mut self) {
        if let Some(fleet) = &mut self.fleet {
            fleet.authority.key_pem.clear();
        }
        self.credentials = Credentials::default();
        self.secrets.forget();
        self.notifications = Notifications::default();
        self.ingress.forget_secrets();
        self.targets = Targets::default();
        self.rotation.retired.iter_mut().for_each(|authority| authority.key_pem.clear());
        self.access.forget_secrets();
    }

    fn execute(&mut self, at: ApplyContext, command: Command) -> Result<Reply, Refusal> {
        let now = at.time;
        match command {
            Command::Init { fleet, authority, key_hash, profile, ring, unix_ms } => {
                if self.fleet.is_some() {
                    return Err(Refusal::new(
                        RefusalKind::Conflict,
                        "the fleet has been initialised already",
                    ));
                }
                let mut new_ring = Ring::new(ring.groups, ring.replication)?;
                let node = self.membership.admit(key_hash, profile, unix_ms)?;
                let (id, replica) = (node.id, node.replica);
                let reply = Reply::Admitted { node: id, replica };
                ring::place_on_first_node(&mut new_ring, id, &mut self.membership);
                self.ring = Some(new_ring);
                self.fleet = Some(FleetRecord { id: fleet, authority });
                Ok(reply)
            }
            Command::Join { token, secret_hash, key_hash, profile, unix_ms } => {
                let known = self.membership.all().any(|n| n.key_hash == key_hash);
                if !known {
                    self.tokens.check(&token, &secret_hash, now)?;
                }
                let node = self.membership.admit(key_hash, profile, unix_ms)?;
                let reply = Reply::Admitted { node: node.id, replica: node.replica };
                if !known {
                    self.tokens.count_use(&token);
                }
                Ok(reply)
            }
            Command::Announce { node, said: announcement } => {
                self.membership.announce(node, announcement)?;
                Ok(Reply::Done)
            }
            Command::UpdateNode { node, change } => {
                let is_ordered = change.availability.is_some() && at.level >= FormatLevel::V0_29;
                self.membership.update(node, *change)?;
                if is_ordered {
                    self.note_drain(node);
                }
                Ok(Reply::Done)
            }
            Command::StartLeaving { node } => {
                self.membership.check_spared(node)?;
                self.membership.set_standing(node, MemberStatus::Leaving)?;
                Ok(Reply::Done)
            }
            Command::Remove { node, left } => {
                self.membership.check_spared(node)?;
                let standing = if left { MemberStatus::Left } else { MemberStatus::Removed };
                self.membership.set_standing(node, standing)?;
                if let Some(ring) = &mut self.ring {
                    ring.forget_node(node);
                }
                Ok(Reply::Done)
            }
            Command::CreateToken { id, secret_hash, ttl_ms, uses_max } => {
                self.rotation.check_open()?;
                self.tokens.create(id, secret_hash, ttl_ms, uses_max, now)?;
                Ok(Reply::Done)
            }
            Command::RevokeToken { id } => {
                self.tokens.revoke(&id)?;
                Ok(Reply::Done)
            }
            Command::SetCredential { registry, record } => {
                self.credentials.set(registry.clone(), record)?;
                self.rotation.exposed.remove(&SealedItem::Registry(registry));
                Ok(Reply::Done)
            }
            Command::RemoveCredential { registry } => {
                self.credentials.remove(&registry)?;
                self.rotation.exposed.remove(&SealedItem::Registry(registry));
                Ok(Reply::Done)
            }
            Command::Secret(command) => self.change_secret(*command).map(|()| Reply::Done),
            Command::ShareSecret { name, projects } => {
                self.share_secret(name, projects).map(|()| Reply::Done)
            }
            Command::Notify(command) => {
                let replaced = match &*command {
                    NotifyCommand::Set { name, .. } | NotifyCommand::Remove(name) => {
                        Some(SealedItem::Receiver(name.clone()))
                    }
                    _ => None,
                };
                self.notifications.apply(*command, now)?;
                self.rotation.exposed.retain(|item| Some(item) != replaced.as_ref());
                Ok(Reply::Done)
            }
            Command::Ingress(command) => {
                self.ingress
                    .apply(*command, now, at.level)
                    .map_err(|why| Refusal::new(RefusalKind::Conflict, why))?;
                Ok(Reply::Done)
            }
            Command::Image(command) => {
                self.images.apply(*command, now).map(|()| Reply::Done).map_err(refusal_of)
            }
            Command::Target(command) => self.change_targets(*command).map(|()| Reply::Done),
            Command::Rotation(command) => self.rotate(*command).map(|()| Reply::Done),
            Command::Troubles { node, all } => {
                self.troubles.set(node, all, &self.membership);
                Ok(Reply::Done)
            }
            Command::Ring(command) => {
                let Some(ring) = &mut self.ring else { return Err(RingError::NotFounded.into()) };
                if let RingCommand::Begin { group, .. } = &command {
                    self.recovery.check_started(*group)?;
                }
                ring::apply(ring, &mut self.membership, command)
            }
            Command::Lead { node, offices: mut reports } => {
                // Ignore groups that are not in the ring. This also bounds their number.
                reports.retain(|group, _| {
                    self.ring.as_ref().is_some_and(|ring| ring.placement(*group).is_some())
                });
                self.led.report(node, reports);
                Ok(Reply::Done)
            }
            Command::Recover(order) => {
                let (is_restarted, unix_ms) = (order.control.is_some(), order.unix_ms);
                let recovered = self.recover(*order)?;
                if is_restarted && at.level >= FormatLevel::V0_5 {
                    self.policy.skip_lost_revisions(unix_ms);
                }
                Ok(recovered)
            }
            Command::Restarted { node, replicas } => {
                self.finish_restarts(node, &replicas);
                Ok(Reply::Done)
            }
            Command::Access(command) => {
                let event = command.event().filter(|_| at.level >= FormatLevel::V0_5);
                if event.is_some() && command.change.adds_rights() {
                    let room = self.audit.check_room(WhenFull::Refuse);
                    room.map_err(|full| Refusal::new(RefusalKind::Busy, full.to_string()))?;
                }
                let AccessCommand { by: _, unix_ms, change } = *command;
                self.access.apply(change, now, unix_ms)?;
                if let Some(event) = event {
                    self.audit.record(now, unix_ms, 1, event);
                }
                Ok(Reply::Done)
            }
            Command::Audit(command) => Ok(Reply::Audit(self.audit.apply(now, command))),
            Command::Policy(command) => {
                // This needs no room in the audit log: another policy can be the way to get some.
                let (by, unix_ms) = (command.by.clone(), command.unix_ms);
                let revision = self.policy.apply(*command, at.level)?;
                self.audit.record(now, unix_ms, 1, PolicyCommand::event(by, revision));
                Ok(Reply::PolicySet { revision })
            }
            Command::Mute(command) => {
                self.mutes.apply(*command, now)?;
                Ok(Reply::Done)
            }
            Command::Reserve(reservation) => {
                let groups = self
                    .ring
                    .as_ref()
                    .ok_or_else(|| Refusal::new(RefusalKind::Busy, "the fleet has no ring yet"))?
                    .groups();
                self.wholes.reserve(*reservation, &self.namespaces, groups).map(|()| Reply::Done)
            }
            Command::Owner(command) => {
                self.owners.apply(*command, &self.images, now);
                Ok(Reply::Done)
            }
            Command::SetDefaultBackups(is_on) => {
                self.default_backups = is_on;
                Ok(Reply::Done)
            }
            Command::Namespace(command) => {
                self.wholes.check_free(command.name())?;
                self.namespaces.apply(*command, self.group_count())?;
                self.tidy_cache();
                Ok(Reply::Done)
            }
            Command::Cache(command) => {
                command.namespace().map_or(Ok(()), |name| self.wholes.check_free(name))?;
                let groups = self.group_count();
                self.cache.apply(*command, &mut self.namespaces, groups)?;
                self.tidy_cache();
                Ok(Reply::Done)
            }
            Command::Lease(command) => {
                self.leases.apply(command, at.index, &self.membership)?;
                Ok(Reply::Done)
            }
        }
    }

    fn note_drain(&mut self, node: NodeId) {
        self.moving_drains.insert(node);
        let drained = self.membership.members().filter(|member| member.is_draining());
        self.moving_drains = &self.moving_drains & &drained.map(|member| member.id).collect();
    }

    fn change_secret(&mut self, command: SecretCommand) -> Result<(), Refusal> {
        let (name, revision) = (command.name.clone(), self.secrets.revision());
        self.secrets.apply(command)?;
        let is_removed = self.secrets.get(&name).is_none();
        if is_removed {
            self.secret_projects.remove(&name);
        }
        if is_removed || self.secrets.revision() != revision {
            self.rotation.exposed.remove(&SealedItem::Secret(name));
        }
        Ok(())
    }

    fn change_targets(&mut self, command: TargetCommand) -> Result<(), Refusal> {
        // Other credentials leave the recovery key as it is.
        let removed = match &command {
            TargetCommand::Remove(name) => Some(SealedItem::Target(name.clone())),
            _ => None,
        };
        self.targets.apply(command).map_err(|why| Refusal::new(RefusalKind::Conflict, why))?;
        self.rotation.exposed.retain(|item| Some(item) != removed.as_ref());
        Ok(())
    }

    fn share_secret(&mut self, name: String, projects: Vec<String>) -> Result<(), Refusal> {
        if self.secrets.get(&name).is_none() {
            return Err(Refusal::new(RefusalKind::NotFound, format!("there is no secret {name:?}")));
        }
        check_patterns(&projects).map_err(|why| Refusal::new(RefusalKind::Invalid, why))?;
        match projects.is_empty() {
            true => self.secret_projects.remove(&name),
            false => self.secret_projects.insert(name, projects),
        };
        Ok(())
    }

    fn group_count(&self) -> u64 {
        self.ring.as_ref().map_or(0, |ring| u64::from(ring.groups().get()))
    }

    fn tidy_cache(&mut self) {
        let members: BTreeSet<_> = self.membership.members().map(|node| node.id).collect();
        self.cache.retain(&self.namespaces, |node| members.contains(&node));
    }
}

fn refusal_of(error: ImageError) -> Refusal {
    let kind = match error {
        ImageError::Changed => RefusalKind::Conflict,
        ImageError::Unknown => RefusalKind::NotFound,
        ImageError::Invalid(_) => RefusalKind::Invalid,
    };
    Refusal::new(kind, error.to_string())
}

impl StateMachine for ControlState {
    type Command = Command;
    type Reply = Reply;

    fn apply(&mut self, at: ApplyContext, command: Command) -> Reply {
        assert!(at.time >= self.time, "log time went back from {:?} to {:?}", self.time, at.time);
        self.time = at.time;
        self.execute(at, command).into()
    }

    fn snapshot(&self, level: FormatLevel) -> Vec<u8> {
        let mut bytes = level.version_after(STATE_VERSION).to_le_bytes().to_vec();
        let Self { fleet, membership, tokens, credentials, ring, led, time, .. } = self;
        codec::encode_into(&(fleet, membership, tokens, credentials, ring, led, time), &mut bytes);
        let Self { recovery, access, audit, policy, mutes, namespaces, .. } = self;
        if level >= FormatLevel::V0_2 {
            codec::encode_into(recovery, &mut bytes);
        }
        if level >= FormatLevel::V0_4 {
            codec::encode_into(access, &mut bytes);
        }
        if level >= FormatLevel::V0_5 {
            codec::encode_into(&(audit, policy), &mut bytes);
        }
        if level >= FormatLevel::V0_6 {
            codec::encode_into(mutes, &mut bytes);
        }
        if level >= FormatLevel::V0_8 {
            codec::encode_into(namespaces, &mut bytes);
        }
        if level >= FormatLevel::V0_9 {
            codec::encode_into(&self.cache, &mut bytes);
        }
        if level >= FormatLevel::V0_11 {
            codec::encode_into(&self.leases, &mut bytes);
        }
        if level >= FormatLevel::V0_14 {
            codec::encode_into(&self.secrets, &mut bytes);
        }
        if level >= FormatLevel::V0_16 {
            codec::encode_into(&self.troubles, &mut bytes);
        }
        if level >= FormatLevel::V0_17 {
            codec::encode_into(&(&self.rotation, &self.secret_projects), &mut bytes);
        }
        if level >= FormatLevel::V0_18 {
            codec::encode_into(&self.notifications, &mut bytes);
        }
        if level >= FormatLevel::V0_19 {
            codec::encode_into(&self.ingress, &mut bytes);
        }
        if level >= FormatLevel::V0_20 {
            codec::encode_into(&self.images, &mut bytes);
        }
        if level >= FormatLevel::V0_21 {
            codec::encode_into(&self.targets, &mut bytes);
        }
        if level >= FormatLevel::V0_22 {
            codec::encode_into(&self.wholes, &mut bytes);
        }
        if level >= FormatLevel::V0_28 {
            codec::encode_into(&self.owners, &mut bytes);
        }
        if level >= FormatLevel::V0_29 {
            codec::encode_into(&(self.default_backups, &self.moving_drains), &mut bytes);
        }
        bytes
    }

    fn restore(bytes: &[u8]) -> Result<Self, String> {
        let Some((version, state)) = bytes.split_first_chunk::<2>() else {
            return Err("the state is truncated".into());
        };
        let level = FormatLevel::of_version(STATE_VERSION, u16::from_le_bytes(*version))?;
        let mut fields = Fields { rest: state, level };
        let (fleet, membership, tokens, credentials, ring, led, time) = fields.since(FormatLevel::V0_1)?;
        let state = Self {
            fleet,
            membership,
            tokens,
            credentials,
            ring,
            led,
            time,
            recovery: fields.since(FormatLevel::V0_2)?,
            access: fields.since(FormatLevel::V0_4)?,
            audit: fields.since(FormatLevel::V0_5)?,
            policy: fields.since(FormatLevel::V0_5)?,
            mutes: fields.since(FormatLevel::V0_6)?,
            namespaces: fields.since(FormatLevel::V0_8)?,
            cache: fields.since(FormatLevel::V0_9)?,
            leases: fields.since(FormatLevel::V0_11)?,
            secrets: fields.since(FormatLevel::V0_14)?,
            troubles: fields.since(FormatLevel::V0_16)?,
            rotation: fields.since(FormatLevel::V0_17)?,
            secret_projects: fields.since(FormatLevel::V0_17)?,
            notifications: fields.since(FormatLevel::V0_18)?,
            ingress: fields.since(FormatLevel::V0_19)?,
            images: fields.since(FormatLevel::V0_20)?,
            targets: fields.since(FormatLevel::V0_21)?,
            wholes: fields.since(FormatLevel::V0_22)?,
            owners: fields.since(FormatLevel::V0_28)?,
            default_backups: fields.since(FormatLevel::V0_29)?,
            moving_drains: fields.since(FormatLevel::V0_29)?,
        };
        match fields.rest.len() {
            0 => Ok(state),
            left => Err(codec::CodecError::TrailingBytes(left).to_string()),
        }
    }

    fn restarted(&mut self, _index: u64) {
        self.audit.restarted();
    }

    fn level_of(command: &Command) -> FormatLevel {
        match command {
            Command::Recover(_) | Command::Restarted { .. } => FormatLevel::V0_2,
            Command::Access(command) => command.change.level(),
            Command::Audit(_) | Command::Policy(_) => FormatLevel::V0_5,
            Command::Mute(_) => FormatLevel::V0_6,
            Command::Namespace(_) => FormatLevel::V0_8,
            Command::Cache(_) => FormatLevel::V0_9,
            Command::Lease(_) => FormatLevel::V0_11,
            Command::Secret(_) => FormatLevel::V0_14,
            Command::Troubles { .. } => FormatLevel::V0_16,
            Command::Rotation(_) | Command::ShareSecret { .. } => FormatLevel::V0_17,
            Command::Notify(command) => command.level(),
            Command::Ingress(command) => command.level(),
            Command::Image(_) => FormatLevel::V0_20,
            Command::Target(_) => FormatLevel::V0_21,
            Command::Reserve(_) => FormatLevel::V0_22,
            Command::Owner(_) => FormatLevel::V0_28,
            Command::SetDefaultBackups(_) => FormatLevel::V0_29,
            _ => FormatLevel::V0_1,
        }
    }
}

#[cfg(test)]
#[path = "state_tests.rs"]
mod tests;
