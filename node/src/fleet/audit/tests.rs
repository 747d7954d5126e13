//! Tests of saving, reading and verifying, with several nodes on an in-memory network. The groups
//! have real chains, but no consensus: a command reaches all replicas at once.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use longshore_core::machine::LogTime;
use longshore_core::{GroupId, NodeId, ReplicaId};
use longshore_model::access::{Actor, Credential, Rights};
use longshore_model::audit::{
    AuditChain, AuditCommand, AuditReply, Event, EventDetails, EventKind, ExportChecker, Exporter, SegmentId,
    Severity, Subject,
};
use longshore_raft::transport::memory::MemoryNetwork;
use longshore_raft::transport::{Handler, Lane, Replier};
use longshore_storage::{Disk as _, MemDisk};
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use super::groups::{AuditGroups, AuditReplica};
use super::*;

const KEEP_MS: u64 = 24 * 3_600_000;
const NODES: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];

/// What all nodes share: the replicas of each group, by node, and the time.
#[derive(Default)]
struct Shared {
    chains: BTreeMap<GroupId, BTreeMap<NodeId, AuditChain>>,
    now: LogTime,
    index: u64,
    dead: BTreeSet<NodeId>,
    /// This node's replicas apply nothing, and wait in vain to catch up.
    stuck: Option<NodeId>,
    /// Commands that nodes have proposed.
    proposed: Vec<AuditCommand>,
}

impl Shared {
    fn apply(&mut self, group: GroupId, command: &AuditCommand) -> AuditReply {
        self.index += 1;
        let replicas = self.chains.get_mut(&group).expect("the group exists").iter_mut();
        let replicas = replicas.filter(|(node, _)| self.stuck != Some(**node));
        replicas.map(|(_, chain)| chain.apply(self.now, command.clone())).last().expect("it has a replica")
    }
}

#[derive(Clone)]
struct TestGroups {
    me: NodeId,
    shared: Arc<Mutex<Shared>>,
}

struct TestReplica {
    group: GroupId,
    node: TestGroups,
}

impl AuditGroups for TestGroups {
    fn me(&self) -> NodeId {
        self.me
    }

    fn all(&self) -> Vec<GroupId> {
        self.shared.lock().chains.keys().copied().collect()
    }

    fn here(&self) -> Vec<Arc<dyn AuditReplica>> {
        self.all().into_iter().filter_map(|group| self.get(group)).collect()
    }

    fn get(&self, group: GroupId) -> Option<Arc<dyn AuditReplica>> {
        let is_here = self.shared.lock().chains.get(&group)?.contains_key(&self.me);
        is_here.then(|| Arc::new(TestReplica { group, node: self.clone() }) as _)
    }

    fn is_complete(&self) -> bool {
        true
    }

    fn holders(&self, group: GroupId) -> Vec<NodeId> {
        let mut nodes: Vec<NodeId> = self.shared.lock().chains[&group].keys().copied().collect();
        nodes.sort_by_key(|node| *node != self.me);
        nodes
    }

    fn members(&self) -> Vec<NodeId> {
        NODES.to_vec()
    }

    fn is_alive(&self, node: NodeId) -> bool {
        !self.shared.lock().dead.contains(&node)
    }

    fn keep_ms(&self) -> u64 {
        KEEP_MS
    }
}

#[async_trait]
impl AuditReplica for TestReplica {
    fn group(&self) -> GroupId {
        self.group
    }

    fn id(&self) -> ReplicaId {
        ReplicaId(self.node.me.0)
    }

    fn with_log(&self, read: &mut dyn FnMut(&AuditChain)) {
        read(&self.node.shared.lock().chains[&self.group][&self.node.me]);
    }

    fn next_sweep(&self, keep_ms: u64) -> Option<LogTime> {
        (self as &dyn AuditReplica).read(|log| log.next_sweep(keep_ms))
    }

    fn log_time(&self) -> LogTime {
        self.node.shared.lock().now
    }

    fn voters(&self) -> Option<BTreeMap<ReplicaId, NodeId>> {
        let nodes = self.node.holders(self.group).into_iter();
        Some(nodes.map(|node| (ReplicaId(node.0), node)).collect())
    }

    fn is_leader(&self) -> bool {
        self.node.me == NODES[0]
    }

    fn applied(&self) -> u64 {
        self.node.shared.lock().index
    }

    async fn catch_up(&self) {
        let is_stuck = self.node.shared.lock().stuck == Some(self.node.me);
        if is_stuck {
            longshore_core::Runtime::sleep(super::groups::CATCH_UP_TIMEOUT).await;
        }
    }

    async fn until_applied(&self, index: u64) -> bool {
        self.applied() >= index
    }

    async fn propose(&self, command: AuditCommand) -> Result<AuditReply, String> {
        let mut shared = self.node.shared.lock();
        shared.proposed.push(command.clone());
        Ok(shared.apply(self.group, &command))
    }
}

struct ServerHandler(Arc<AuditServer>);

impl Handler for ServerHandler {
    fn on_request(&self, _: NodeId, _: Lane, body: Bytes, replier: Replier) {
        self.0.receive(&body, replier);
    }

    fn on_connection(&self, _: NodeId, _: bool) {}

    fn on_removed(&self, _: NodeId) {}
}

struct Node {
    disk: MemDisk,
    client: Arc<AuditClient>,
    saver: Arc<Saver>,
}

struct Fleet {
    shared: Arc<Mutex<Shared>>,
    nodes: Vec<Node>,
    _network: MemoryNetwork,
}

impl Fleet {
    /// Three nodes with empty disks. Each group has a replica on every node.
    fn new(groups: &[u32]) -> Self {
        let chain = |group| NODES.iter().map(|node| (*node, AuditChain::new(group))).collect();
        let chains = groups.iter().map(|group| (GroupId(*group), chain(GroupId(*group)))).collect();
        Self::with(Arc::new(Mutex::new(Shared { chains, ..Shared::default() })))
    }

    fn with(shared: Arc<Mutex<Shared>>) -> Self {
        let network = MemoryNetwork::new(1);
        let node = |me: &NodeId| {
            let disk = MemDisk::new();
            let server = AuditServer::new(Arc::new(disk.clone()));
            let groups = Arc::new(TestGroups { me: *me, shared: Arc::clone(&shared) });
            server.serve(Arc::clone(&groups) as _);
            network.attach(*me, Arc::new(ServerHandler(Arc::clone(&server))));
            let client = AuditClient::new(groups, server, network.transport(*me));
            Node { disk, saver: Saver::new(Arc::clone(&client)), client }
        };
        let nodes = NODES.iter().map(node).collect();
        Self { shared, nodes, _network: network }
    }

    fn record(&self, group: u32, details: EventDetails) {
        let mut shared = self.shared.lock();
        shared.now.0 += 1_000;
        let unix_ms = shared.now.0;
        shared.apply(GroupId(group), &AuditCommand::Record { details: Box::new(details), unix_ms, count: 1 });
    }

    /// Records this many events in a group. 300 of them fill a segment.
    fn record_many(&self, group: u32, events: u32) {
        (0..events).for_each(|_| self.record(group, exec("alice")));
    }

    async fn pass(&self, node: usize) {
        self.nodes[node].saver.pass().await;
    }

    fn segments(&self, group: u32) -> Vec<SegmentId> {
        self.shared.lock().chains[&GroupId(group)][&NODES[0]].segments().map(|segment| segment.id).collect()
    }

    fn unsaved_bytes(&self, group: u32) -> usize {
        self.shared.lock().chains[&GroupId(group)][&NODES[0]].unsaved_bytes()
    }

    fn copies(&self, node: usize) -> usize {
        self.nodes[node].disk.list(super::segments::DIR).map_or(0, |names| names.len())
    }

    fn take_proposed(&self) -> Vec<AuditCommand> {
        std::mem::take(&mut self.shared.lock().proposed)
    }
}

fn exec(user: &str) -> EventDetails {
    let actor = Actor::User { name: user.to_owned(), credential: Credential::Uid(1001) };
    let path = format!("/{}", "x".repeat(400));
    EventDetails::new(EventKind::Exec, actor).about(Subject::files("web-1", &path))
}

#[tokio::test(start_paused = true)]
async fn segments_leave_the_state_when_two_of_three_have_saved_them() {
    let fleet = Fleet::new(&[0, 7]);
    fleet.record_many(7, 1_000);
    let (segments, before) = (fleet.segments(7).len(), fleet.unsaved_bytes(7));
    assert!(segments >= 3, "{segments}");
    fleet.pass(0).await;
    assert_eq!((fleet.copies(0), fleet.unsaved_bytes(7)), (segments, before), "one copy is not enough");
    fleet.pass(1).await;
    assert!(fleet.unsaved_bytes(7) < before / 3);
    // The third node has to fetch its copies.
    fleet.pass(2).await;
    assert_eq!((fleet.copies(1), fleet.copies(2)), (segments, segments));
    assert_eq!(fleet.take_proposed().len(), 2, "one report of each node that was needed");
    for node in [0, 1, 2, 0, 1, 2] {
        fleet.pass(node).await;
    }
    assert_eq!(fleet.take_proposed(), [], "a fleet at rest stays at rest");
}

#[tokio::test(start_paused = true)]
async fn stuck_replica_hides_no_event() {
    let fleet = Fleet::new(&[7]);
    fleet.record_many(7, 2);
    fleet.shared.lock().stuck = Some(NODES[0]);
    fleet.record_many(7, 3);

    let page = fleet.nodes[0].client.list(&EventFilter::new(Rights::All), None, 100).await;
    assert_eq!((page.events.len(), page.unread), (5, vec![]));
}

#[tokio::test(start_paused = true)]
async fn node_without_segments_does_not_touch_its_disk() {
    let fleet = Fleet::new(&[0, 7]);
    fleet.record_many(7, 10);
    let calls = || fleet.nodes[0].disk.calls(longshore_storage::disk::DiskCall::Write);
    let before = calls();
    fleet.pass(0).await;
    assert_eq!((calls(), fleet.copies(0), fleet.take_proposed()), (before, 0, vec![]));
}

#[tokio::test(start_paused = true)]
async fn full_disks_lose_nothing_are_named_and_recover() {
    let fleet = Fleet::new(&[7]);
    for node in &fleet.nodes[1..] {
        node.disk.set_capacity(Some(64 << 20));
    }
    fleet.record_many(7, 1_000);
    let before = fleet.unsaved_bytes(7);
    fleet.shared.lock().now.0 += 120_000;
    for node in 0..3 {
        fleet.pass(node).await;
    }
    assert_eq!(fleet.unsaved_bytes(7), before, "the events stay in the state");
    let saver = |node: usize| &fleet.nodes[node].saver;
    assert_eq!(saver(0).nodes_without_copies(), [NODES[1], NODES[2]].into());
    assert!(saver(0).failure().is_none() && saver(1).failure().unwrap().contains("bytes free"));
    fleet.nodes[1].disk.set_capacity(None);
    fleet.pass(1).await;
    assert!(fleet.unsaved_bytes(7) < before / 3);
    assert_eq!((saver(0).nodes_without_copies(), saver(1).failure()), (BTreeSet::new(), None));
}

#[tokio::test(start_paused = true)]
async fn copies_that_no_node_has_become_a_gap_and_the_log_goes_on() {
    let fleet = Fleet::new(&[7]);
    fleet.record_many(7, 1_000);
    for node in 0..3 {
        fleet.pass(node).await;
    }
    fleet.take_proposed();
    let lost = fleet.segments(7).len();
    // As after the restore of a snapshot, the disks are empty.
    let restored = Fleet::with(Arc::clone(&fleet.shared));
    restored.shared.lock().dead.insert(NODES[2]);
    restored.pass(0).await;
    assert_eq!(restored.take_proposed(), [], "the node that does not answer may have copies");
    restored.shared.lock().dead.clear();
    longshore_core::Runtime::sleep(std::time::Duration::from_secs(60)).await;
    for node in [1, 0, 1, 2, 0] {
        restored.pass(node).await;
    }
    let proposed = restored.take_proposed();
    assert!(matches!(&proposed[..], [AuditCommand::Lost { segments, .. }] if segments.len() == lost));
    let page = restored.nodes[1].client.list(&EventFilter::new(Rights::All), None, 1).await;
    assert_eq!(page.events[0].1.details.kind, EventKind::Gap);
    assert_eq!(restored.nodes[0].client.verify().await.lost.len(), lost);
}

#[tokio::test(start_paused = true)]
async fn expired_copies_are_deleted_and_listed_ones_stay() {
    let fleet = Fleet::new(&[7]);
    fleet.record_many(7, 700);
    fleet.pass(0).await;
    fleet.pass(1).await;
    let copies = fleet.copies(0);
    longshore_core::Runtime::sleep(std::time::Duration::from_secs(7_200)).await;
    fleet.pass(0).await;
    assert_eq!(fleet.copies(0), copies, "the log lists them");
    fleet.shared.lock().now.0 += 2 * KEEP_MS;
    fleet.pass(0).await;
    assert!(fleet.segments(7).is_empty(), "they have expired");
    longshore_core::Runtime::sleep(std::time::Duration::from_secs(7_200)).await;
    fleet.pass(0).await;
    assert_eq!(fleet.copies(0), 0);
}

#[tokio::test(start_paused = true)]
async fn verification_names_the_edited_copy_and_the_replica_that_was_set_back() {
    let fleet = Fleet::new(&[0, 7]);
    fleet.record_many(0, 5);
    fleet.record_many(7, 1_000);
    let old = fleet.shared.lock().chains[&GroupId(0)][&NODES[2]].clone();
    fleet.record_many(0, 5);
    for node in 0..3 {
        fleet.pass(node).await;
    }
    let verified = fleet.nodes[2].client.verify().await;
    assert_eq!((verified.groups, verified.events, &verified.faults), (2, 1_010, &vec![]));

    let path = format!("{}/{}.blob", super::segments::DIR, fleet.segments(7)[0]);
    fleet.nodes[1].disk.flip_bit(&path, 300, 2).unwrap();
    fleet.shared.lock().chains.get_mut(&GroupId(0)).unwrap().insert(NODES[2], old);
    let faults = fleet.nodes[0].client.verify().await.faults;
    let named: Vec<(GroupId, Option<NodeId>)> =
        faults.iter().map(|fault| (fault.group, fault.node)).collect();
    assert_eq!(named, [(GroupId(0), Some(NODES[2])), (GroupId(7), Some(NODES[1]))], "{faults:?}");
    assert!(faults[0].what.contains("set back") && faults[1].what == "changed: event 1", "{faults:?}");
    // Readers get the undamaged copy of another node, and the damaged one stays as evidence.
    let filter = EventFilter::new(Rights::All);
    let page = fleet.nodes[1].client.list(&filter, None, 2_000).await;
    assert_eq!((page.events.len(), page.unread.len(), fleet.copies(1) > 2), (1_010, 0, true));
}

#[tokio::test(start_paused = true)]
async fn verification_waits_for_copies_that_are_on_their_way_but_not_for_deleted_ones() {
    let fleet = Fleet::new(&[7]);
    fleet.record_many(7, 1_000);
    fleet.pass(0).await;
    fleet.pass(1).await;
    // As after a restart of the third node, which was down while the others saved the segments.
    let stop = CancellationToken::new();
    let running = longshore_core::Runtime::spawn(Arc::clone(&fleet.nodes[2].saver).run(stop.clone()));
    let verified = fleet.nodes[0].client.verify().await;
    assert_eq!((verified.events, verified.faults, verified.unchecked.len()), (1_000, vec![], 0));

    let path = format!("{}/{}.blob", super::segments::DIR, fleet.segments(7)[0]);
    fleet.nodes[2].disk.remove(&path).unwrap();
    let faults = fleet.nodes[0].client.verify().await.faults;
    assert!(faults.len() == 1 && faults[0].what.starts_with("missing: events 1 to"), "{faults:?}");
    assert_eq!(fleet.nodes[0].client.verify().await.faults, [], "it has a new copy");
    stop.cancel();
    running.await.expect("the saver ends");
}

#[tokio::test(start_paused = true)]
async fn pages_contain_each_event_once_and_the_newest_first() {
    let fleet = Fleet::new(&[0, 3, 7]);
    for number in 0..900 {
        fleet.record([0, 3, 7][number % 3], exec(if number % 100 == 0 { "bob" } else { "alice" }));
    }
    fleet.pass(0).await;
    fleet.pass(1).await;
    let client = &fleet.nodes[2].client;
    let all = async |filter: EventFilter, limit: usize| {
        let (mut events, mut from): (Vec<(GroupId, Event)>, _) = (Vec::new(), None);
        loop {
            let page = client.list(&filter, from.as_ref(), limit).await;
            assert!(page.events.len() <= limit && page.unread.is_empty());
            events.extend(page.events);
            if page.next.is_empty() {
                return events.into_iter().map(|(_, event)| event.unix_ms / 1_000).collect::<Vec<u64>>();
            }
            from = Some(page.next);
        }
    };
    let everything = || EventFilter::new(Rights::All);
    let newest_first: Vec<u64> = (1..=900).rev().collect();
    for limit in [7, 100, 1_000] {
        assert_eq!(all(everything(), limit).await, newest_first, "pages of {limit}");
    }
    let bob = EventFilter { actor: Some("bob".into()), ..everything() };
    assert_eq!(all(bob, 4).await, [801, 701, 601, 501, 401, 301, 201, 101, 1]);
    let recent = EventFilter { since_unix_ms: 898_000, ..everything() };
    assert_eq!(all(recent, 100).await, [900, 899, 898]);
    let severe = EventFilter { severity: Some(Severity::Warn), ..everything() };
    assert_eq!(all(severe, 100).await, [0_u64; 0]);
}

#[tokio::test(start_paused = true)]
async fn follower_returns_each_event_once_and_new_ones_later() {
    let fleet = Fleet::new(&[0, 7]);
    fleet.record_many(0, 5);
    fleet.record_many(7, 700);
    fleet.pass(0).await;
    fleet.pass(1).await;
    let client = Arc::clone(&fleet.nodes[2].client);
    let (mut exporter, mut checker) = (Exporter::default(), ExportChecker::default());
    let mut follower = Follower::new(Arc::clone(&client), Start::default());
    while let Some(batch) = follower.next().await {
        let Batch { group, segment, after } = batch.unwrap();
        exporter.batch(group, &segment, after).unwrap().lines().for_each(|line| checker.line(line).unwrap());
    }
    assert_eq!(checker.finish().unwrap().1, 705, "the export is complete and has its hashes");

    let since_unix_ms = fleet.shared.lock().now.0 - 2_000;
    let mut follower = Follower::new(client, Start { since_unix_ms, follow: true, ..Start::default() });
    let recent = follower.next().await.unwrap().unwrap();
    assert_eq!((recent.group, recent.events().len()), (GroupId(7), 3));
    fleet.record(0, exec("bob"));
    let new = follower.next().await.unwrap().unwrap();
    assert_eq!((new.group, new.events()[0].seq, new.events().len()), (GroupId(0), 6, 1));
}
