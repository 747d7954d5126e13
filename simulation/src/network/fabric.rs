//! The connections between hosts: a queue of packets on their way, and a task that delivers them.
//!
//! The fabric knows hosts and addresses, but no nodes. It decides what happens to a packet when
//! that is sent, with the random stream "network". So packets that are on their way when a rule is
//! added still arrive. They arrive in the order of (time, sequence). Virtual time advances in whole
//! milliseconds, like tokio's timers, so all packets of one millisecond are delivered at once, in
//! order.
//!
//! Must never: call a node while holding its own lock, or deliver to a dead process.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt;
use std::net::{Ipv4Addr, SocketAddr};
use std::pin::pin;
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use rand::rngs::SmallRng;
use serde::Serialize;
use tokio::sync::Notify;

use super::datagram::Socket;
use super::packet::{Answer, Caller, Failure, Kind, LaneKey, Packet, Payload, ProcessId, ReturnAddress};
use super::process::Process;
use super::rules::{ActiveRule, Fate, decide_fate, is_cut};
use super::tamper::NetworkMutant;
use crate::event;
use crate::plan::{HostId, NetworkShape, Rule};
use crate::random;
use crate::runtime::{Context, current, global_ns, instant_at, sleep_global, spawn_in};
use crate::trace::Checksum;

/// The port of all nodes, as in production.
const NODE_PORT: u16 = 7400;

/// Ports of joining nodes.
const EPHEMERAL_PORTS: std::ops::Range<u16> = 49_152..65_535;

/// Highest host number that fits into an address of 10.0.0.0/16.
const HOSTS_MAX: HostId = 0xffff;

/// Delay after which a sender learns that a message was lost at random, like after a broken stream.
const LOSS_NOTICED: Duration = Duration::from_millis(300);

/// Most packets on their way at a time. More are lost. A healthy fleet sends far less within its
/// latency, so only a fault that multiplies messages endlessly reaches the limit.
const UNDER_WAY_MAX: usize = 1 << 20;

/// Most packets that rules hold at a time. More are lost, as in a full buffer.
const HELD_MAX: usize = 1 << 16;

/// Counters of messages or datagrams.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
pub struct NetworkStats {
    pub sent: u64,
    /// Includes duplicates.
    pub delivered: u64,
    /// Dropped by rules, lost at random, or without a receiver.
    pub dropped: u64,
    pub duplicated: u64,
    /// Held by rules, including those that were released later.
    pub held: u64,
    pub reordered: u64,
    /// Bytes of all sent payloads.
    pub bytes: u64,
}

impl NetworkStats {
    /// The counters by name, for reports.
    pub fn counts(&self) -> Vec<(String, u64)> {
        let Self { sent, delivered, dropped, duplicated, held, reordered, bytes } = *self;
        let counts = [
            ("sent", sent),
            ("delivered", delivered),
            ("dropped", dropped),
            ("duplicated", duplicated),
            ("held", held),
            ("reordered", reordered),
            ("bytes", bytes),
        ];
        counts.map(|(what, count)| (what.to_owned(), count)).into()
    }
}

/// The network of a run, shared by all hosts. It delivers until the run ends.
pub struct Fabric {
    state: Mutex<State>,
    /// Notified when the next arrival may be earlier than before.
    earlier: Notify,
}

struct State {
    shape: NetworkShape,
    zones: Vec<Option<String>>,
    random: SmallRng,
    rules: Vec<ActiveRule>,
    /// Held packets with the name of their rule, in the order in which they were sent.
    held: VecDeque<(String, Packet)>,
    /// By time of arrival in global nanoseconds, then by sequence.
    under_way: BTreeMap<(u64, u64), Packet>,
    sequence: u64,
    lanes: BTreeMap<LaneKey, LaneOrder>,
    /// Arrival of the last datagram between two hosts. Datagrams stay in order unless a rule or a
    /// random draw reorders them. With independent latencies a burst would be shuffled more than
    /// QUIC's packet numbers tolerate.
    paths: BTreeMap<(HostId, HostId), u64>,
    /// Number of address changes by host.
    moves: BTreeMap<HostId, u8>,
    processes: BTreeMap<HostId, Arc<Process>>,
    next_process: ProcessId,
    sockets: BTreeMap<SocketAddr, Weak<Socket>>,
    next_ephemeral: u16,
    tamper: Option<NetworkMutant>,
    stats: NetworkStats,
}

/// Keeps the messages of a lane in order.
#[derive(Debug, Default)]
struct LaneOrder {
    /// Arrival of the lane's last message.
    last_ns: u64,
    /// The rule that holds a message of the lane. All later messages wait with it.
    held_by: Option<String>,
}

/// A packet to send.
pub(super) struct Outgoing {
    pub(super) from: HostId,
    pub(super) to: HostId,
    pub(super) kind: Kind,
    pub(super) lane: Option<LaneKey>,
    pub(super) len: usize,
    pub(super) digest: Checksum,
    pub(super) payload: Payload,
}

impl fmt::Debug for Fabric {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let state = self.state.lock();
        f.debug_struct("Fabric")
            .field("rules", &state.rules)
            .field("stats", &state.stats)
            .finish_non_exhaustive()
    }
}

impl Fabric {
    /// Creates the network of a fleet. `zones[0]` is the zone of host 1. Hosts without a zone share
    /// one. Packets are delivered in the context `world`. Must be called within a run.
    pub fn new(seed: u64, shape: NetworkShape, zones: Vec<Option<String>>, world: Arc<Context>) -> Arc<Self> {
        let state = State {
            shape,
            zones,
            random: random::stream(seed, "network"),
            rules: Vec::new(),
            held: VecDeque::new(),
            under_way: BTreeMap::new(),
            sequence: 0,
            lanes: BTreeMap::new(),
            paths: BTreeMap::new(),
            moves: BTreeMap::new(),
            processes: BTreeMap::new(),
            next_process: 1,
            sockets: BTreeMap::new(),
            next_ephemeral: EPHEMERAL_PORTS.start,
            tamper: None,
            stats: NetworkStats::default(),
        };
        let fabric = Arc::new(Self { state: Mutex::new(state), earlier: Notify::new() });
        drop(spawn_in(&world, deliver(fabric.clone())));
        fabric
    }

    /// Changes the address of a host. Its node listens there from its next start on.
    pub fn move_host(&self, host: HostId) {
        let mut state = self.state.lock();
        let moves = state.moves.entry(host).or_default();
        *moves = moves.wrapping_add(1);
    }

    /// Current address of the host's node.
    pub fn address_of(&self, host: HostId) -> SocketAddr {
        let moves = self.state.lock().moves.get(&host).copied().unwrap_or_default();
        SocketAddr::from((Ipv4Addr::new(10, moves, (host >> 8) as u8, host as u8), NODE_PORT))
    }

    /// The host that currently has this address.
    pub(super) fn host_at(&self, address: SocketAddr) -> Option<HostId> {
        Self::host_of(address).filter(|host| self.address_of(*host).ip() == address.ip())
    }

    /// Address of the node of a host that never moved.
    pub fn address(host: HostId) -> SocketAddr {
        assert!((1..=HOSTS_MAX).contains(&host), "hosts are numbered from 1 to {HOSTS_MAX}");
        SocketAddr::from((Ipv4Addr::new(10, 0, (host >> 8) as u8, host as u8), NODE_PORT))
    }

    /// The host that has or had this address, with any port.
    pub(super) fn host_of(address: SocketAddr) -> Option<HostId> {
        let SocketAddr::V4(address) = address else { return None };
        match address.ip().octets() {
            [10, _, high, low] => Some(HostId::from(high) << 8 | HostId::from(low)).filter(|host| *host > 0),
            _ => None,
        }
    }

    /// Adds a rule after the existing ones.
    pub fn add_rule(&self, rule: Rule) {
        event!("net rule {rule:?}");
        self.state.lock().rules.push(ActiveRule { rule, touching: None });
    }

    /// Removes the rules with this name. The packets that they held are delivered now, in the order
    /// in which they were sent.
    pub fn remove_rule(&self, name: &str) {
        event!("net unrule {name}");
        let mut state = self.state.lock();
        state.rules.retain(|active| active.rule.name != name);
        self.release_held(&mut state, |by, _| by == name);
    }

    /// Removes all rules.
    pub fn heal(&self) {
        event!("net heal");
        let mut state = self.state.lock();
        state.rules.clear();
        self.release_held(&mut state, |_, _| true);
    }

    /// Removes all rules, except for traffic from or to one of `hosts`.
    pub fn heal_except(&self, hosts: &[HostId]) {
        event!("net heal but {hosts:?}");
        let touching: Arc<[HostId]> = hosts.into();
        let mut state = self.state.lock();
        state.rules.iter_mut().for_each(|active| active.touching = Some(touching.clone()));
        self.release_held(&mut state, |_, packet| {
            !hosts.contains(&packet.from) && !hosts.contains(&packet.to)
        });
    }

    /// Hosts that receive nothing from any other host.
    pub fn deaf(&self) -> BTreeSet<HostId> {
        let state = self.state.lock();
        let hosts = 1..=state.zones.len() as HostId;
        let is_deaf =
            |to: &HostId| hosts.clone().filter(|from| from != to).all(|from| is_cut(&state.rules, from, *to));
        hosts.clone().filter(is_deaf).collect()
    }

    /// The pairs of hosts between which a rule stops all traffic in one direction or both, the
    /// lower number first. `None`: a rule loses or delays a part of the traffic.
    pub fn broken_links(&self) -> Option<BTreeSet<(HostId, HostId)>> {
        let state = self.state.lock();
        let (last, rules) = (state.zones.len() as HostId, &state.rules);
        let pairs = (1..=last).flat_map(|one| (one + 1..=last).map(move |other| (one, other)));
        let broken = pairs.filter(|(one, other)| is_cut(rules, *one, *other) || is_cut(rules, *other, *one));
        rules.iter().all(|active| active.rule.cuts_off()).then(|| broken.collect())
    }

    /// The host at this address, unless a rule stops all traffic to it or back.
    pub fn reached_from(&self, from: HostId, address: SocketAddr) -> Option<HostId> {
        let (to, state) = (self.host_at(address)?, self.state.lock());
        (!is_cut(&state.rules, from, to) && !is_cut(&state.rules, to, from)).then_some(to)
    }

    pub fn stats(&self) -> NetworkStats {
        self.state.lock().stats
    }

    /// Plants a mutant. Memory transport only.
    pub fn set_tamper(&self, tamper: Option<NetworkMutant>) {
        event!("net tamper {tamper:?}");
        self.state.lock().tamper = tamper;
    }

    pub(super) fn tamper(&self) -> Option<NetworkMutant> {
        self.state.lock().tamper
    }

    /// Releases everything that belongs to a host's process. Call it after every end of a process:
    /// the transport and the node reference each other, so they would leak.
    pub fn process_died(&self, host: HostId) {
        let mut state = self.state.lock();
        let process = state.processes.remove(&host);
        let State { processes, lanes, sockets, .. } = &mut *state;
        lanes.retain(|key, _| processes.values().any(|process| process.id == key.process));
        sockets.retain(|_, socket| socket.strong_count() > 0);
        drop(state);
        if let Some(process) = process {
            process.discard();
        }
    }

    /// Registers the new process of a host. It replaces the previous one.
    pub(super) fn new_process(self: &Arc<Self>, host: HostId) -> Arc<Process> {
        self.process_died(host);
        let mut state = self.state.lock();
        let process = Process::new(state.next_process, host, current());
        state.next_process += 1;
        state.processes.insert(host, process.clone());
        process
    }

    /// An address for a socket that is not the node's listening socket.
    pub(super) fn ephemeral(&self, host: HostId) -> SocketAddr {
        let address = self.address_of(host);
        let mut state = self.state.lock();
        let port = state.next_ephemeral;
        state.next_ephemeral = match port + 1 {
            next if EPHEMERAL_PORTS.contains(&next) => next,
            _ => EPHEMERAL_PORTS.start,
        };
        SocketAddr::new(address.ip(), port)
    }

    /// Binds a socket. Returns `false` if the same process already has a socket with this address.
    pub(super) fn bind(&self, socket: &Arc<Socket>) -> bool {
        // Drop `other` outside the lock: this may be the last reference to the socket.
        let other = self.state.lock().sockets.get(&socket.address()).and_then(Weak::upgrade);
        if other.is_some_and(|other| other.is_of(socket.context())) {
            return false;
        }
        self.state.lock().sockets.insert(socket.address(), Arc::downgrade(socket));
        true
    }

    /// Sends a packet. Ignores packets of dead processes, whose destructors may still send.
    pub(super) fn send(&self, draft: Outgoing) {
        if current().is_dead() {
            return;
        }
        let Outgoing { from, to, kind, lane, len, digest, payload } = draft;
        let now = global_ns();
        let state = &mut *self.state.lock();
        let number = state.stats.sent;
        let label = String::new();
        let packet = Packet { label, number, from, to, kind, len, digest, lane, payload }.labelled();
        state.stats.sent += 1;
        state.stats.bytes += len as u64;
        let near = state.zone(from) == state.zone(to);
        // A held message also holds all later ones of its lane, whatever the rules say about those.
        let held_by = lane.and_then(|key| state.lanes.get(&key)).and_then(|lane| lane.held_by.clone());
        match decide_fate(&state.rules, &state.shape, (from, to), near, &mut state.random) {
            Fate::Drop(rule) => {
                event!("net drop {packet} by {}", state.rules[rule].rule.name);
                state.stats.dropped += 1;
            }
            Fate::Lose => {
                event!("net lose {packet}");
                self.lose(state, now, &packet);
            }
            Fate::Hold(rule) => {
                let by = held_by.unwrap_or_else(|| state.rules[rule].rule.name.clone());
                self.hold(state, now, by, packet);
            }
            Fate::Deliver { delay_us, copy_us, reordered, delayed } => {
                if let Some(by) = held_by {
                    return self.hold(state, now, by, packet);
                }
                event!("net send {packet}{}", if reordered { " late" } else { "" });
                state.stats.reordered += u64::from(reordered);
                let mut at_ns = now + delay_us * 1000;
                if matches!(packet.payload, Payload::Datagram { .. }) && !reordered && !delayed {
                    let path = state.paths.entry((from, to)).or_default();
                    at_ns = at_ns.max(*path);
                    *path = at_ns;
                }
                if let Some(copy_us) = copy_us {
                    state.stats.duplicated += 1;
                    self.enqueue(state, at_ns, packet.clone());
                    self.enqueue(state, now + copy_us * 1000, packet);
                } else {
                    self.enqueue(state, at_ns, packet);
                }
            }
        }
    }

    fn enqueue(&self, state: &mut State, mut at_ns: u64, packet: Packet) {
        if state.under_way.len() >= UNDER_WAY_MAX {
            event!("net overflow {packet}");
            state.stats.dropped += 1;
            return;
        }
        if let Some(key) = packet.lane {
            let order = state.lanes.entry(key).or_default();
            at_ns = at_ns.max(order.last_ns);
            order.last_ns = at_ns;
        }
        let key = (at_ns, state.sequence);
        state.sequence += 1;
        let is_first = state.under_way.first_key_value().is_none_or(|(first, _)| key < *first);
        state.under_way.insert(key, packet);
        if is_first {
            self.earlier.notify_one();
        }
    }

    fn hold(&self, state: &mut State, now: u64, by: String, packet: Packet) {
        if state.held.len() >= HELD_MAX {
            event!("net lose {packet} since too much is held");
            return self.lose(state, now, &packet);
        }
        event!("net hold {packet} by {by}");
        state.stats.held += 1;
        if let Some(key) = packet.lane {
            state.lanes.entry(key).or_default().held_by = Some(by.clone());
        }
        state.held.push_back((by, packet));
    }

    /// Delivers the held packets for which `goes` is true, in order. It must be the same for all
    /// packets of a lane that one rule holds.
    fn release_held(&self, state: &mut State, goes: impl Fn(&str, &Packet) -> bool) {
        let (gone, kept): (VecDeque<_>, _) =
            std::mem::take(&mut state.held).into_iter().partition(|(by, packet)| goes(by, packet));
        state.held = kept;
        let now = global_ns();
        for (_, packet) in gone {
            if let Some(order) = packet.lane.and_then(|key| state.lanes.get_mut(&key)) {
                order.held_by = None;
            }
            event!("net release {packet}");
            self.enqueue(state, now, packet);
        }
    }

    /// Counts a lost packet, and tells the process that waits for an answer.
    fn lose(&self, state: &mut State, now: u64, packet: &Packet) {
        state.stats.dropped += 1;
        let Some(waiting) = packet.payload.waiting() else { return };
        let answer = Err(Failure::NoReply("the stream broke"));
        let other = if waiting.host == packet.from { packet.to } else { packet.from };
        let notice = Packet {
            from: other,
            to: waiting.host,
            kind: Kind::LossNotice,
            lane: None,
            payload: Payload::Reply { to: waiting, from: None, answer },
            ..packet.clone()
        };
        self.enqueue(state, now + LOSS_NOTICED.as_nanos() as u64, notice.labelled());
    }

    /// Returns the next packet that is due, or the time of the next arrival.
    fn next(&self, now: u64) -> Result<Packet, Option<u64>> {
        let state = &mut *self.state.lock();
        match state.under_way.first_entry() {
            Some(first) if first.key().0 <= now => Ok(first.remove()),
            Some(first) => Err(Some(first.key().0)),
            None => Err(None),
        }
    }

    fn deliver_packet(self: &Arc<Self>, packet: Packet) {
        let state = self.state.lock();
        let receiver = match &packet.payload {
            Payload::Datagram { to, .. } => {
                state.sockets.get(to).and_then(Weak::upgrade).map(Receiver::Socket)
            }
            _ => state.processes.get(&packet.to).cloned().map(Receiver::Process),
        };
        drop(state);
        let accepted = match &receiver {
            Some(Receiver::Socket(socket)) => socket.has_room(),
            Some(Receiver::Process(process)) => process.accepts(&packet),
            None => false,
        };
        event!("net {} {packet}", if accepted { "deliver" } else { "nobody" });
        if packet.kind != Kind::LossNotice {
            let stats = &mut self.state.lock().stats;
            stats.delivered += u64::from(accepted);
            stats.dropped += u64::from(!accepted);
        }
        match (receiver, packet.payload) {
            (Some(Receiver::Socket(socket)), Payload::Datagram { from, bytes, .. }) if accepted => {
                socket.receive(from, bytes);
            }
            (Some(Receiver::Process(process)), payload) if accepted => process.arrive(self, payload),
            _ => {}
        }
    }

    /// Sends the answer to a request.
    pub(super) fn reply(
        &self,
        from: HostId,
        caller: Option<Caller>,
        to: ReturnAddress,
        kind: Kind,
        answer: Answer,
    ) {
        let (len, digest) = match &answer {
            Ok(body) => (body.len(), Checksum::of(body)),
            Err(failure) => {
                let text = format!("{failure:?}");
                (text.len(), Checksum::of(text.as_bytes()))
            }
        };
        self.send(Outgoing {
            from,
            to: to.host,
            kind,
            lane: None,
            len,
            digest,
            payload: Payload::Reply { to, from: caller, answer },
        });
    }
}

enum Receiver {
    Socket(Arc<Socket>),
    Process(Arc<Process>),
}

impl State {
    fn zone(&self, host: HostId) -> Option<&str> {
        self.zones.get(host as usize - 1)?.as_deref()
    }
}

/// Delivers all packets of the run.
async fn deliver(fabric: Arc<Fabric>) {
    let _end = EndOfRun(fabric.clone());
    let mut sleep = pin!(sleep_global(Duration::ZERO));
    loop {
        match fabric.next(global_ns()) {
            Ok(packet) => fabric.deliver_packet(packet),
            Err(None) => fabric.earlier.notified().await,
            Err(Some(at_ns)) => {
                sleep.as_mut().reset(instant_at(at_ns));
                tokio::select! {
                    biased;
                    () = sleep.as_mut() => {}
                    () = fabric.earlier.notified() => {}
                }
            }
        }
    }
}

/// Breaks the reference cycles between the fabric and the nodes that were still running.
struct EndOfRun(Arc<Fabric>);

impl Drop for EndOfRun {
    fn drop(&mut self) {
        let processes = std::mem::take(&mut self.0.state.lock().processes);
        processes.into_values().for_each(|process| process.discard());
    }
}
