//! The state and `apply`.

use bincode::{Decode, Encode};
use longshore_core::machine::{ApplyContext, LogTime, StateMachine};
use longshore_core::membership::{MemberStatus, Membership};
use longshore_core::ring::{Ring, RingError};
use longshore_core::{FleetId, FormatLevel};

use super::access::{AccessCommand, AccessControl};
use super::cache::CacheState;
use super::command::{AuthorityRecord, Command};
use super::credentials::Credentials;
use super::leases::NodeLeases;
use super::led::GroupLeaders;
use super::mutes::Mutes;
use super::namespaces::Namespaces;
use super::policy::{PolicyCommand, PolicyHistory};
use super::recovery::Recovery;
use super::reply::{Refusal, RefusalKind, Reply};
use super::ring::{self, RingCommand};
use super::secrets::Secrets;
use super::token::Tokens;
use super::troubles::Troubles;
use crate::audit::{AuditChain, WhenFull};
use crate::codec;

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
                self.membership.update(node, *change)?;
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
                self.tokens.create(id, secret_hash, ttl_ms, uses_max, now)?;
                Ok(Reply::Done)
            }
            Command::RevokeToken { id } => {
                self.tokens.revoke(&id)?;
                Ok(Reply::Done)
            }
            Command::SetCredential { registry, record } => {
                self.credentials.set(registry, record)?;
                Ok(Reply::Done)
            }
            Command::RemoveCredential { registry } => {
                self.credentials.remove(&registry)?;
                Ok(Reply::Done)
            }
            Command::Secret(command) => self.secrets.apply(*command).map(|()| Reply::Done),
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
            Command::Namespace(command) => {
                self.namespaces.apply(*command, self.group_count())?;
                self.tidy_cache();
                Ok(Reply::Done)
            }
            Command::Cache(command) => {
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

    fn group_count(&self) -> u64 {
        self.ring.as_ref().map_or(0, |ring| u64::from(ring.groups().get()))
    }

    fn tidy_cache(&mut self) {
        let members: std::collections::BTreeSet<_> = self.membership.members().map(|node| node.id).collect();
        self.cache.retain(&self.namespaces, |node| members.contains(&node));
    }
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
            Command::Access(_) => FormatLevel::V0_4,
            Command::Audit(_) | Command::Policy(_) => FormatLevel::V0_5,
            Command::Mute(_) => FormatLevel::V0_6,
            Command::Namespace(_) => FormatLevel::V0_8,
            Command::Cache(_) => FormatLevel::V0_9,
            Command::Lease(_) => FormatLevel::V0_11,
            Command::Secret(_) => FormatLevel::V0_14,
            Command::Troubles { .. } => FormatLevel::V0_16,
            _ => FormatLevel::V0_1,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use longshore_core::NodeId;
    use longshore_core::membership::{
        Availability, AvailabilityNote, AvailabilityOrder, NodeChange, NodeProfile, NodeRecord,
    };
    use proptest::prelude::*;

    use super::*;
    use crate::access::{Actor, Grant};
    use crate::control::token::TokenState;
    use crate::control::{AccessChange, RingShape};

    /// A fleet of one node. The test writes its log: each command gets a new index and is `ms`
    /// later than the last.
    struct Log {
        state: ControlState,
        at: ApplyContext,
    }

    impl Log {
        fn new() -> Self {
            let level = FormatLevel::V0_1;
            let at = ApplyContext { index: 0, position: 0, time: LogTime(0), level };
            let mut log = Self { state: ControlState::default(), at };
            let authority = AuthorityRecord { certificate_pem: vec![1], key_pem: vec![2] };
            let init = Command::Init {
                fleet: FleetId([7; 16]),
                authority,
                key_hash: [1; 32],
                profile: profile("a"),
                ring: RingShape::default(),
                unix_ms: 0,
            };
            assert!(matches!(log.apply(1, init), Reply::Admitted { node: NodeId(1), .. }));
            log
        }

        fn apply(&mut self, ms: u64, command: Command) -> Reply {
            self.at.index += 1;
            self.at.time.0 += ms;
            self.state.apply(self.at, command)
        }

        fn join(&mut self, token: &str, secret: u8, key: u8, name: &str) -> Reply {
            let (secret_hash, key_hash) = ([secret; 32], [key; 32]);
            self.apply(
                1,
                Command::Join {
                    token: token.into(),
                    secret_hash,
                    key_hash,
                    profile: profile(name),
                    unix_ms: 0,
                },
            )
        }
    }

    fn profile(name: &str) -> NodeProfile {
        NodeProfile {
            name: name.into(),
            address: ([127, 0, 0, 1], 7400).into(),
            zone: None,
            region: None,
            labels: BTreeMap::new(),
            version: "0.1.0".into(),
            weight: 1024,
        }
    }

    fn refusal(reply: Reply) -> String {
        match reply {
            Reply::Refused(r) => format!("{:?}: {}", r.kind, r.message),
            other => panic!("expected a refusal, got {other:?}"),
        }
    }

    fn create(id: &str, ttl_ms: u64, uses_max: u32) -> Command {
        Command::CreateToken { id: id.into(), secret_hash: [9; 32], ttl_ms, uses_max }
    }

    #[test]
    fn a_fleet_is_initialised_once() {
        let mut log = Log::new();
        let again = Command::Init {
            fleet: FleetId([8; 16]),
            authority: AuthorityRecord { certificate_pem: vec![], key_pem: vec![] },
            key_hash: [2; 32],
            profile: profile("b"),
            ring: RingShape::default(),
            unix_ms: 0,
        };
        assert!(refusal(log.apply(1, again)).starts_with("Conflict"));
        assert_eq!(log.state.fleet.as_ref().unwrap().id, FleetId([7; 16]));
    }

    #[test]
    fn token_errors_name_the_reason() {
        let mut log = Log::new();
        log.apply(1, create("once", 1_000, 1));
        assert_eq!(refusal(log.join("none", 9, 2, "b")), "Denied: the token is not one of this fleet");
        assert_eq!(refusal(log.join("once", 8, 2, "b")), "Denied: the token is not one of this fleet");
        assert!(matches!(log.join("once", 9, 2, "b"), Reply::Admitted { node: NodeId(2), .. }));
        assert!(
            matches!(log.join("once", 9, 2, "b"), Reply::Admitted { node: NodeId(2), .. }),
            "a retried join neither checks nor uses the token again"
        );
        assert!(refusal(log.join("once", 9, 3, "c")).contains("as often as it may be"));
        log.apply(1, create("short", 10, 0));
        log.apply(20, Command::RevokeToken { id: "none".into() });
        assert!(refusal(log.join("short", 9, 3, "c")).contains("has expired"));
        log.apply(1, create("revoked", 1_000, 0));
        log.apply(1, Command::RevokeToken { id: "revoked".into() });
        assert!(refusal(log.join("revoked", 9, 3, "c")).contains("has been revoked"));
        assert!(refusal(log.apply(1, Command::RevokeToken { id: "x".into() })).starts_with("NotFound"));
        assert!(refusal(log.apply(1, create("long", u64::MAX, 0))).starts_with("Invalid"));
        assert_eq!(log.state.tokens.get("once").unwrap().state(log.state.time), TokenState::UsedUp);
    }

    #[test]
    fn refused_join_does_not_use_up_the_token() {
        let mut log = Log::new();
        log.apply(1, create("once", 10_000, 1));
        assert!(refusal(log.join("once", 9, 2, "a")).contains("is taken"));
        assert!(matches!(log.join("once", 9, 2, "b"), Reply::Admitted { .. }));
    }

    #[test]
    fn node_that_left_cannot_join_with_its_old_key() {
        let mut log = Log::new();
        log.apply(1, create("t", 10_000, 0));
        log.join("t", 9, 2, "b");
        log.apply(1, Command::StartLeaving { node: NodeId(2) });
        log.apply(1, Command::Remove { node: NodeId(2), left: true });
        assert!(refusal(log.join("t", 9, 2, "b")).contains("no longer in the fleet"));
    }

    fn order(availability: Availability) -> Box<NodeChange> {
        let note = AvailabilityNote { message: None, by: NodeId(1), unix_ms: 0 };
        let order = AvailabilityOrder { availability, note };
        Box::new(NodeChange { availability: Some(order), ..NodeChange::default() })
    }

    /// Nodes 1 to `count`.
    fn fleet(count: u8) -> Log {
        let mut log = Log::new();
        log.apply(1, create("t", 10_000, 0));
        for key in 2..=count {
            log.join("t", 9, key, &format!("host{}-x", key));
        }
        log
    }

    #[test]
    fn last_available_node_cannot_drain_leave_or_be_removed() {
        let mut log = fleet(2);
        let drain = |node| Command::UpdateNode { node: NodeId(node), change: order(Availability::Draining) };
        assert_eq!(log.apply(1, drain(2)), Reply::Done);
        let remove = Command::Remove { node: NodeId(1), left: false };
        for command in [drain(1), Command::StartLeaving { node: NodeId(1) }, remove] {
            let refused = refusal(log.apply(1, command));
            assert!(refused.starts_with("Conflict: a is the last node that takes work"), "{refused}");
            assert!(refused.contains("longshore node update host2-x --availability active"), "{refused}");
        }
        // The drained node may leave.
        assert_eq!(log.apply(1, Command::StartLeaving { node: NodeId(2) }), Reply::Done);
        assert_eq!(log.apply(1, Command::Remove { node: NodeId(2), left: true }), Reply::Done);
        assert!(refusal(log.apply(1, Command::StartLeaving { node: NodeId(1) })).contains("the only node"));
    }

    proptest! {
        /// After any sequence of node commands, at least one node takes new work.
        #[test]
        fn one_node_always_takes_new_work(commands in prop::collection::vec((1u64..=5, 0u8..6), 1..60)) {
            let mut log = fleet(5);
            for (node, what) in commands {
                let node = NodeId(node);
                let update = |availability| Command::UpdateNode { node, change: order(availability) };
                let _ = log.apply(1, match what {
                    0 => update(Availability::Active),
                    1 => update(Availability::Paused),
                    2 | 3 => update(Availability::Draining),
                    4 => Command::StartLeaving { node },
                    _ => Command::Remove { node, left: false },
                });
                prop_assert!(log.state.membership.members().any(NodeRecord::is_available));
            }
        }
    }

    #[test]
    fn snapshots_of_all_levels_restore_the_state_and_newer_versions_are_refused() {
        let mut log = Log::new();
        log.apply(1, create("t", 10_000, 0));
        log.join("t", 9, 2, "b");
        let levels = (1..=FormatLevel::LATEST.number()).filter_map(FormatLevel::from_number);
        for level in levels {
            assert_eq!(ControlState::restore(&log.state.snapshot(level)).unwrap(), log.state);
        }
        let user = AccessChange::AddUser {
            name: "alice".into(),
            uids: BTreeSet::from([1001]),
            grants: vec![Grant::of("developer")],
        };
        let command = AccessCommand { by: Actor::Root(NodeId(1)), unix_ms: 5, change: user };
        assert_eq!(log.apply(1, Command::Access(Box::new(command.clone()))), Reply::Done);
        assert!(refusal(log.apply(1, Command::Access(Box::new(command)))).starts_with("Conflict"));
        assert_eq!(ControlState::restore(&log.state.snapshot(FormatLevel::V0_4)).unwrap(), log.state);
        let mut bytes = log.state.snapshot(FormatLevel::LATEST);
        bytes[0] += 1;
        assert!(ControlState::restore(&bytes).unwrap_err().contains("install the version that wrote it"));
        assert!(ControlState::restore(&[1]).is_err());
        assert!(ControlState::restore(&log.state.snapshot(FormatLevel::V0_1)[..20]).is_err());
    }

    #[test]
    fn debug_output_hides_the_authority_key() {
        let log = Log::new();
        assert!(!format!("{:?}", log.state).contains("key_pem"));
    }
}
