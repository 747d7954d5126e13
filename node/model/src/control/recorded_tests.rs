//! The control group's commands, replies and state, as the release that added them encoded them.

use std::collections::{BTreeMap, BTreeSet};

use longshore_core::machine::{ApplyContext, LogTime, Member, StateMachine as _};
use longshore_core::membership::{Announcement, EngineReport, Membership, NodeChange, NodeProfile};
use longshore_core::ring::{ChangeId, GroupCount, NodeSpec, Plan, Ring, Step};
use longshore_core::{FleetId, FormatLevel, GroupId, NodeId, ReplicaId};

use super::state::FleetRecord;
use super::token::Tokens;
use super::*;
use crate::access::{Actor, CertificateSerial, Credential, Grant, Permission, Permissions, Role};
use crate::audit::{AuditChain, AuditCommand, AuditReply};
use crate::recorded::{Records, each};

fn authority() -> AuthorityRecord {
    AuthorityRecord { certificate_pem: vec![1, 2], key_pem: vec![3] }
}

fn profile() -> NodeProfile {
    NodeProfile {
        name: "birch".into(),
        address: ([192, 0, 2, 1], 7400).into(),
        zone: Some("a".into()),
        region: None,
        labels: BTreeMap::from([("disk".into(), "ssd".into())]),
        version: "0.1.0".into(),
        weight: 301,
    }
}

fn credential() -> CredentialRecord {
    CredentialRecord { username: "ci".into(), sealed: vec![4, 5, 6], by: NodeId(302), unix_ms: 303 }
}

fn ring_commands() -> Vec<(&'static str, RingCommand)> {
    let (group, node, replica, change) = (GroupId(304), NodeId(305), ReplicaId(306), ChangeId(307));
    let spec = NodeSpec { node, weight: 308, zone: None, usable: true };
    let layout = BTreeMap::from([(group, vec![node])]);
    let plan = Plan { base: 309, nodes: vec![spec], layout, copies: 310 };
    let step = Step { add: vec![node], remove: vec![NodeId(311)] };
    let members = BTreeSet::from([replica, ReplicaId(312)]);
    each![
        ("ring.retarget", RingCommand::Retarget(plan)),
        ("ring.begin", RingCommand::Begin { group, step }),
        ("ring.finish", RingCommand::Finish { group, change, members }),
        ("ring.abandon", RingCommand::Abandon { group, change }),
        ("ring.destroyed", RingCommand::Destroyed { node, replicas: vec![replica] }),
        ("ring.set-paused", RingCommand::SetPaused { paused: true }),
        ("ring.renew", RingCommand::Renew { node, replica }),
    ]
}

fn commands() -> Vec<(&'static str, Command)> {
    let (node, id, registry) = (NodeId(313), "abcd2345".to_owned(), "registry.example".to_owned());
    let (secret_hash, key_hash, unix_ms) = ([7; 32], [8; 32], 314);
    let (fleet, authority, ring) =
        (FleetId([9; 16]), authority(), RingShape { groups: GroupCount::G32, replication: 3 });
    let said = Announcement {
        address: ([192, 0, 2, 2], 7401).into(),
        zone: None,
        region: Some("b".into()),
        version: "0.1.0".into(),
        weight: 315,
        engine: EngineReport::NotConfigured,
    };
    let change = Box::new(NodeChange { label_rm: vec!["gpu".into()], ..NodeChange::default() });
    let offices = BTreeMap::from([(GroupId(316), LeadershipReport { term: 317, load: 318 })]);
    let (token, profile) = (id.clone(), profile());
    each![
        (
            "command.init",
            Command::Init { fleet, authority, key_hash, profile: profile.clone(), ring, unix_ms }
        ),
        ("command.join", Command::Join { token, secret_hash, key_hash, profile, unix_ms }),
        ("command.announce", Command::Announce { node, said }),
        ("command.update-node", Command::UpdateNode { node, change }),
        ("command.start-leaving", Command::StartLeaving { node }),
        ("command.remove", Command::Remove { node, left: true }),
        (
            "command.create-token",
            Command::CreateToken { id: id.clone(), secret_hash, ttl_ms: 319, uses_max: 320 }
        ),
        ("command.revoke-token", Command::RevokeToken { id }),
        ("command.rotation", Command::Rotation(Box::new(rotation_commands().swap_remove(0).1))),
        ("command.share-secret", Command::ShareSecret { name: "pw".into(), projects: vec!["ci-*".into()] }),
        (
            "command.set-credential",
            Command::SetCredential { registry: registry.clone(), record: credential() }
        ),
        ("command.remove-credential", Command::RemoveCredential { registry }),
        ("command.ring", Command::Ring(RingCommand::SetPaused { paused: true })),
        ("command.lead", Command::Lead { node, offices }),
        ("command.recover", Command::Recover(Box::new(recovery_order()))),
        ("command.restarted", Command::Restarted { node, replicas: vec![ReplicaId(332)] }),
        ("command.access", Command::Access(Box::new(access_command()))),
        ("command.audit", Command::Audit(AuditCommand::Sweep { keep_ms: 361, unix_ms: 362 })),
        (
            "command.policy",
            Command::Policy(Box::new(policy_command(PolicyChange::Rollback { revision: 364 })))
        ),
        ("command.mute", Command::Mute(Box::new(mute_commands().swap_remove(1).1))),
        ("command.cache", Command::Cache(Box::new(cache_commands().swap_remove(3).1))),
        (
            "command.secret",
            Command::Secret(Box::new(super::SecretCommand {
                name: "pw".into(),
                sealed: Some(vec![3]),
                unix_ms: 383
            }))
        ),
        (
            "command.troubles",
            Command::Troubles {
                node: NodeId(1),
                all: vec![super::troubles::Trouble {
                    code: "code".into(),
                    what: "what".into(),
                    remedy: "remedy".into()
                }]
            }
        ),
        ("command.lease", Command::Lease(LeaseCommand::Doubt { node: NodeId(1), epoch: 379 })),
        ("command.namespace", Command::Namespace(Box::new(namespace_commands().swap_remove(2).1))),
        (
            "command.ingress",
            Command::Ingress(Box::new(crate::ingress::IngressCommand::Release("shop".into())))
        ),
        (
            "command.image",
            Command::Image(Box::new(crate::layers::ImageCommand {
                key: crate::layers::ImageKey::of(&"shop-web:1".parse().unwrap()),
                change: crate::layers::ImageChange::Needed(true),
            }))
        ),
        (
            "command.reserve",
            Command::Reserve(Box::new(Reservation {
                name: "shop.redis".into(),
                project: Some("shop".into()),
                settings: Some(WholeSettings::default())
            }))
        ),
        ("command.owner", Command::Owner(Box::new(OwnerCommand::ReleaseName { project: "shop".into() }))),
        ("command.set-default-backups", Command::SetDefaultBackups(true)),
        ("command.target", Command::Target(Box::new(crate::offsite::TargetCommand::Remove("vault".into())))),
        ("command.notify", Command::Notify(Box::new(super::NotifyCommand::Remove("team".into())))),
    ]
}

fn policy_command(change: PolicyChange) -> PolicyCommand {
    let (by, note) = (Actor::Root(NodeId(365)), "CHG-12".to_owned());
    PolicyCommand { by, unix_ms: 366, note, if_revision: Some(0), change }
}

fn policy_changes() -> Vec<(&'static str, PolicyChange)> {
    each![
        ("policy.set", PolicyChange::Set { format: 1, toml: "format = 1".into() }),
        ("policy.rollback", PolicyChange::Rollback { revision: 367 }),
    ]
}

fn policy() -> PolicyHistory {
    let mut policy = PolicyHistory::default();
    let (_, change) = policy_changes().swap_remove(0);
    policy.apply(policy_command(change), FormatLevel::V0_5).expect("it is valid");
    policy
}

fn mute_commands() -> Vec<(&'static str, MuteCommand)> {
    let (code, nodes) = ("engine-away".to_owned(), BTreeSet::from([NodeId(369)]));
    let by = Actor::Root(NodeId(370));
    each![
        ("mute.mute", MuteCommand::Mute { code: code.clone(), nodes, for_ms: 371, unix_ms: 372, by }),
        ("mute.unmute", MuteCommand::Unmute { code, nodes: BTreeSet::new() }),
    ]
}

fn mutes() -> Mutes {
    let mut mutes = Mutes::default();
    let (_, command) = mute_commands().swap_remove(0);
    mutes.apply(command, LogTime(373)).expect("it is valid");
    mutes
}

fn access_command() -> AccessCommand {
    let change = AccessChange::RevokeToken { id: "abcd2345".into() };
    AccessCommand { by: Actor::Root(NodeId(345)), unix_ms: 346, change }
}

fn actors() -> Vec<(&'static str, Actor)> {
    let user = |credential| Actor::User { name: "alice".into(), credential };
    vec![
        ("actor.root", Actor::Root(NodeId(347))),
        ("actor.uid", user(Credential::Uid(348))),
        ("actor.token", user(Credential::Token("abcd2345".into()))),
        ("actor.certificate", user(Credential::Certificate(CertificateSerial([13; 16])))),
        ("actor.fleet", Actor::Fleet),
    ]
}

/// Applied in this order, none is refused.
fn access_changes() -> Vec<(&'static str, AccessChange)> {
    let (name, user, id) = ("alice".to_owned(), "alice".to_owned(), "abcd2345".to_owned());
    let grant = Grant {
        domains: Default::default(),
        namespaces: Vec::new(),
        role: "watcher".into(),
        sessions: vec!["ci-*".into()],
        nodes: BTreeMap::from([("env".into(), "test".into())]),
    };
    let role =
        Role { permissions: Permissions::of(&[Permission::Read, Permission::Admin]), own_containers: true };
    let (grants, role_name) = (vec![Grant::of("viewer")], "watcher".to_owned());
    let serial = CertificateSerial([14; 16]);
    each![
        ("access.set-authority", AccessChange::SetAuthority(authority())),
        ("access.set-role", AccessChange::SetRole { name: role_name.clone(), role }),
        ("access.add-user", AccessChange::AddUser { name: name.clone(), uids: [349, 350].into(), grants }),
        ("access.grant", AccessChange::Grant { user: user.clone(), grant: grant.clone() }),
        (
            "access.create-token",
            AccessChange::CreateToken {
                id: id.clone(),
                user: user.clone(),
                secret_hash: [15; 32],
                grants: Some(vec![grant]),
                ttl_ms: 351
            }
        ),
        ("access.revoke-certificate", AccessChange::RevokeCertificate { serial, valid_ms: 352 }),
        ("access.revoke-token", AccessChange::RevokeToken { id }),
        ("access.revoke-grant", AccessChange::RevokeGrant { user, role: role_name.clone() }),
        ("access.remove-role", AccessChange::RemoveRole { name: role_name }),
        ("access.remove-user", AccessChange::RemoveUser { name }),
    ]
}

/// After the changes that add something.
fn access() -> AccessControl {
    let mut access = AccessControl::default();
    for (name, change) in access_changes().into_iter().take(6) {
        access.apply(change, LogTime(353), 354).unwrap_or_else(|refusal| panic!("{name}: {refusal}"));
    }
    access
}

fn recovery_order() -> RecoveryOrder {
    let (node, replica) = (NodeId(333), ReplicaId(334));
    RecoveryOrder {
        generation: 335,
        lost: vec![NodeId(336)],
        control: Some(Member { replica, node }),
        groups: vec![GroupSource { group: GroupId(337), node, copy: Some(replica) }],
        after_index: 338,
        unix_ms: 339,
    }
}

fn recovery() -> Recovery {
    let RecoveryOrder { generation, lost, groups, after_index, unix_ms, control } = recovery_order();
    let before = control.into_iter().map(|member| (member.replica, member.node)).collect();
    let restart = GroupRestart { source: groups[0], after_index, before };
    let event = RecoveryEvent { generation, unix_ms, lost, restarted: 340, emptied: 341, restored: false };
    Recovery {
        generation,
        restarts: BTreeMap::from([(ReplicaId(342), restart)]),
        events: vec![event],
        foreign: vec![(NodeId(343), NodeId(344))],
    }
}

fn state() -> ControlState {
    let mut membership = Membership::default();
    membership.admit([10; 32], profile(), 321).expect("the name is free");
    let mut tokens = Tokens::default();
    tokens.create("abcd2345".into(), [11; 32], 322, 323, LogTime(324)).expect("within the limits");
    tokens.count_use("abcd2345");
    let mut credentials = Credentials::default();
    credentials.set("registry.example".into(), credential()).expect("within the limits");
    let mut led = GroupLeaders::default();
    led.report(NodeId(325), BTreeMap::from([(GroupId(326), LeadershipReport { term: 327, load: 328 })]));
    ControlState {
        notifications: Default::default(),
        ingress: Default::default(),
        images: Default::default(),
        wholes: Default::default(),
        owners: Default::default(),
        default_backups: false,
        moving_drains: Default::default(),
        targets: Default::default(),
        fleet: Some(FleetRecord { id: FleetId([12; 16]), authority: authority() }),
        membership,
        tokens,
        credentials,
        ring: Some(Ring::new(GroupCount::G32, 3).expect("3 replicas are allowed")),
        led,
        time: LogTime(329),
        recovery: recovery(),
        access: access(),
        audit: AuditChain::default(),
        policy: PolicyHistory::default(),
        mutes: Mutes::default(),
        namespaces: Namespaces::default(),
        leases: NodeLeases::default(),
        secrets: Default::default(),
        troubles: Default::default(),
        rotation: Default::default(),
        secret_projects: Default::default(),
        cache: CacheState::default(),
    }
}

fn namespace_commands() -> Vec<(&'static str, NamespaceCommand)> {
    let name = || "carts".to_owned();
    let (consistency, eviction) = (Consistency::Session, Eviction::Ttl);
    let settings = NamespaceSettings { consistency, eviction, bytes_max: 374 << 20, ttl_ms: Some(375) };
    let change = NamespaceChange { eviction: Some(Eviction::Lru), bytes_max: Some(376), ttl_ms: Some(None) };
    each![
        ("namespace.create", NamespaceCommand::Create { name: name(), settings }),
        ("namespace.update", NamespaceCommand::Update { name: name(), change }),
        ("namespace.remove", NamespaceCommand::Remove { name: name() }),
    ]
}

fn cache_commands() -> Vec<(&'static str, CacheCommand)> {
    let (name, consistency) = (|| "views".to_owned(), Consistency::Eventual);
    let settings =
        NamespaceSettings { consistency, eviction: Eviction::Lfu, bytes_max: 378 << 20, ttl_ms: None };
    let options = NamespaceOptions {
        accepts_alone: true,
        write_timeout_ms: 379,
        staleness_max_ms: Some(380),
        encrypts: false,
        compresses: true,
    };
    let change =
        OptionsChange { write_timeout_ms: Some(381), staleness_max_ms: Some(None), compresses: None };
    let dictionary = Dictionary { bytes: vec![13].into(), is_encrypted: true };
    let address = Some(ClusterAddress { address: ([10, 0, 0, 14], 7402).into(), has_tls: true });
    each![
        ("cache.create", CacheCommand::Create { name: name(), settings, options }),
        (
            "cache.update",
            CacheCommand::Update { name: name(), settings: Default::default(), options: change }
        ),
        ("cache.add-dictionary", CacheCommand::AddDictionary { name: name(), dictionary }),
        ("cache.announce", CacheCommand::Announce { node: NodeId(1), address }),
    ]
}

/// A state with options, a dictionary and an address, as release 0.9.0 encodes it.
fn state_with_cache() -> ControlState {
    let mut state = state();
    for (_, command) in cache_commands() {
        let at = ApplyContext { index: 1, position: 0, time: LogTime(382), level: FormatLevel::V0_9 };
        assert_eq!(state.apply(at, Command::Cache(Box::new(command))), Reply::Done);
    }
    state
}

/// A state with a namespace, as release 0.8.0 encodes it.
fn state_with_namespace() -> ControlState {
    let mut state = state();
    let (_, command) = namespace_commands().swap_remove(0);
    let command = Command::Namespace(Box::new(command));
    let at = ApplyContext { index: 1, position: 0, time: LogTime(377), level: FormatLevel::V0_8 };
    assert_eq!(state.apply(at, command), Reply::Done);
    state
}

/// A state with a lease, as release 0.11.0 encodes it.
fn state_with_lease() -> ControlState {
    let mut state = state_with_cache();
    let node = state.membership.members().next().expect("it has a member").id;
    let at = ApplyContext { index: 383, position: 0, time: state.time, level: FormatLevel::V0_11 };
    assert_eq!(state.apply(at, Command::Lease(LeaseCommand::Open { node, ms: 8_000 })), Reply::Done);
    state
}

fn rotation_commands() -> Vec<(&'static str, RotationCommand)> {
    let (number, absent) = (1, || BTreeSet::from([NodeId(384)]));
    let (stage, item) = ((number, RotationStep::Close), SealedItem::Registry("registry.example".into()));
    each![
        ("rotation.begin", RotationCommand::Begin { number, absent: absent(), unix_ms: 385 }),
        ("rotation.excuse", RotationCommand::Excuse { number, absent: absent() }),
        ("rotation.confirm", RotationCommand::Confirm { stage, node: NodeId(1) }),
        (
            "rotation.install",
            RotationCommand::Install { number, nodes: authority(), users: Some(authority()) }
        ),
        ("rotation.advance", RotationCommand::Advance((number, RotationStep::Encrypt))),
        ("rotation.reseal", RotationCommand::Reseal { item, old: vec![4, 5, 6], new: vec![7, 8, 9] }),
    ]
}

/// A state in the middle of a rotation, as release 0.17.0 encodes it.
fn state_with_rotation() -> ControlState {
    let mut state = state_with_lease();
    rotation_commands().into_iter().for_each(|(_, command)| state.rotate(command).unwrap());
    assert!(state.rotation.is_at(RotationStep::Distribute));
    state.secret_projects.insert("pw".into(), vec!["ci-*".into()]);
    state
}

#[test]
fn control_formats_match_the_records() {
    let mut records = Records::beside(file!());
    records.check_standard(commands());
    records.check_standard(ring_commands());
    records.check_standard(vec![("ring-shape", RingShape { groups: GroupCount::G64, replication: 5 })]);
    let refusal = Refusal { kind: RefusalKind::Busy, message: "why".into() };
    records.check_standard(each![
        ("reply.done", Reply::Done),
        ("reply.refused", Reply::Refused(refusal)),
        ("reply.admitted", Reply::Admitted { node: NodeId(330), replica: ReplicaId(331) }),
        ("reply.audit", Reply::Audit(AuditReply::Saved(363))),
        ("reply.policy-set", Reply::PolicySet { revision: 368 }),
    ]);
    records.check_standard(each![
        ("refusal.invalid", RefusalKind::Invalid),
        ("refusal.not-found", RefusalKind::NotFound),
        ("refusal.conflict", RefusalKind::Conflict),
        ("refusal.denied", RefusalKind::Denied),
        ("refusal.busy", RefusalKind::Busy),
    ]);
    records.check_standard(access_changes());
    records.check_standard(actors());
    records.check_standard(policy_changes());
    records.check_stored(vec![("policy", policy())]);
    records.check_standard(mute_commands());
    records.check_stored(vec![("mutes", mutes())]);
    records.check_standard(namespace_commands());
    records.check_standard(each![
        ("consistency.strong", Consistency::Strong),
        ("consistency.eventual", Consistency::Eventual),
        ("consistency.session", Consistency::Session),
    ]);
    records.check_standard(each![
        ("eviction.never", Eviction::Never),
        ("eviction.lru", Eviction::Lru),
        ("eviction.lfu", Eviction::Lfu),
        ("eviction.ttl", Eviction::Ttl),
    ]);
    let without_access = || ControlState { access: AccessControl::default(), ..state() };
    let first = ControlState { recovery: Recovery::default(), ..without_access() };
    records.check(vec![("state", first)], |state| state.snapshot(FormatLevel::V0_1), ControlState::restore);
    let second = vec![("state-0.2", without_access())];
    records.check(second, |state| state.snapshot(FormatLevel::V0_2), ControlState::restore);
    let fourth = vec![("state-0.4", state())];
    records.check(fourth, |state| state.snapshot(FormatLevel::V0_4), ControlState::restore);
    let eighth = vec![("state-0.8", state_with_namespace())];
    records.check(eighth, |state| state.snapshot(FormatLevel::V0_8), ControlState::restore);
    records.check_standard(cache_commands());
    let ninth = vec![("state-0.9", state_with_cache())];
    records.check(ninth, |state| state.snapshot(FormatLevel::V0_9), ControlState::restore);
    let (node, epoch, ms) = (NodeId(1), 380, 8_000);
    records.check_standard(each![
        ("lease.open", LeaseCommand::Open { node, ms }),
        ("lease.confirm", LeaseCommand::Confirm { node, epoch, ms }),
        ("lease.doubt", LeaseCommand::Doubt { node, epoch }),
        ("lease.close", LeaseCommand::Close { node, epoch, doubt: Some(381) }),
    ]);
    records.check_standard(vec![(
        "lease-states",
        [LeaseState::Open, LeaseState::Doubted(382), LeaseState::Closed],
    )]);
    let eleventh = vec![("state-0.11", state_with_lease())];
    records.check(eleventh, |state| state.snapshot(FormatLevel::V0_11), ControlState::restore);
    records.check_standard(rotation_commands());
    let rotating = vec![("state-0.17", state_with_rotation())];
    records.check(rotating, |state| state.snapshot(FormatLevel::V0_17), ControlState::restore);
    let (sessions, namespaces) = (vec!["ci-*".into()], vec!["carts".into()]);
    records.check_stored(vec![("grant.namespaces", Grant { sessions, namespaces, ..Grant::of("deployer") })]);
    records.check_stored(vec![("notifications", notifications())]);
    records.check_standard(owner_commands());
    records.check_stored(vec![("owners", owners())]);
    let protecting = vec![(
        "state-0.29",
        ControlState {
            default_backups: true,
            moving_drains: [NodeId(805)].into(),
            ..ControlState::default()
        },
    )];
    records.check(protecting, |state| state.snapshot(FormatLevel::V0_29), ControlState::restore);
    records.finish();
}

fn owner_commands() -> Vec<(&'static str, OwnerCommand)> {
    let project = || "shop".to_owned();
    let user = || "alice#1".to_owned();
    let images = vec![crate::layers::ImageKey::of(&"shop-web:1".parse().unwrap())];
    each![
        ("owner.claim-images", OwnerCommand::ClaimImages { project: project(), user: user(), images }),
        (
            "owner.keep-name",
            OwnerCommand::KeepName { project: project(), user: user(), has_unlisted_data: true }
        ),
        ("owner.release-name", OwnerCommand::ReleaseName { project: project() }),
    ]
}

fn owners() -> Owners {
    let mut state = ControlState::default();
    let at = ApplyContext { index: 1, position: 0, time: LogTime(804), level: FormatLevel::V0_28 };
    for (_, command) in owner_commands() {
        assert_eq!(state.apply(at, Command::Owner(Box::new(command))), Reply::Done);
    }
    state.owners
}

fn notifications() -> (super::Notifications, [super::NotifyCommand; 3], [super::ReceiverKind; 3]) {
    use super::notifications::*;
    let receiver = Receiver {
        kind: ReceiverKind::Slack,
        sealed: vec![8],
        host: "h".into(),
        settled: 801,
        failure: Some("f".into()),
    };
    let topic = Topic { code: "c".into(), node: Some(NodeId(2)), subject: "s".into() };
    let begun = vec![Notice { topic, what: "w".into(), remedy: "r".into() }];
    let message = Notification { number: 1, unix_ms: 802, begun, ended: Vec::new(), more: 3 };
    let commands = [
        NotifyCommand::Set { name: "team".into(), receiver },
        NotifyCommand::Post(message),
        NotifyCommand::Settle { name: "team".into(), number: 1, failure: Some("f".into()) },
    ];
    let mut state = Notifications::default();
    commands.iter().for_each(|command| state.apply(command.clone(), LogTime(803)).unwrap());
    (state, commands, [ReceiverKind::Json, ReceiverKind::Ntfy, ReceiverKind::Heartbeat])
}
