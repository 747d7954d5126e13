//! Tests of the control state.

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
            Command::Join { token: token.into(), secret_hash, key_hash, profile: profile(name), unix_ms: 0 },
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
