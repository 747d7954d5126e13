//! A simulated client. It makes one call at a time, to one node, and switches to another node after
//! a failure.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use longshore_core::Runtime;
use longshore_core::ring::{GroupCount, partition_of};
use parking_lot::Mutex;
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use tokio_util::sync::CancellationToken;

use super::calls::{self, Answer, When};
use super::runs::KeptRun;
use super::uses::USE_IMAGE_PPM;
use super::{AnsweredCalls, EXPIRED, PROBED, audit};
use crate::observation::{BRIEF, Call, Key, LogPosition, Outcome, RunShape, STEADY, Seen, Serial};
use crate::plan::{HostId, Plan, RingLoad};
use crate::random::{Latency, draw};
use crate::runtime::{self};
use crate::users::Login;
use crate::world::World;

/// After how many of a million calls a client switches to another node for no reason.
const SWITCH_HOST_PPM: u32 = 50_000;
/// How many of a million operations are cancelled by their client.
pub(super) const CANCEL_PPM: u32 = 200_000;
/// Attempts for a submission with an unknown outcome.
const SUBMIT_ATTEMPTS: u32 = 20;
/// Attempts for a write of a ring key with an unknown outcome.
const SET_ATTEMPTS: u32 = 3;
/// Pause between two attempts of a probe.
const PROBE_PAUSE: Duration = Duration::from_millis(300);
const PROBE_TTL_MS: u64 = 3_000;
/// Time until a group without requests has quiesced, and the key has been expired for a while. The
/// group checks every 3 s whether it can quiesce.
const PROBE_TTL_PAUSE: Duration = Duration::from_millis(12_000);
/// Reads of an expired key, each through a random host.
const PROBE_READS: u32 = 3;

pub(super) struct SimClient {
    pub(super) id: u32,
    pub(super) world: Arc<World>,
    keys: Arc<Keys>,
    served: Arc<AnsweredCalls>,
    pub(super) random: SmallRng,
    pub(super) host: HostId,
    /// `None`: the client is root.
    pub(super) login: Option<Login>,
    /// How long it waits for a reply. After that the outcome is unknown.
    timeout: Duration,
    /// Serial and version of ring keys when this client last saw them. `None`: absent.
    found: BTreeMap<Key, Option<(Serial, u64)>>,
    /// Kept runs of this client.
    pub(super) kept: Vec<KeptRun>,
}

/// The registers of the workload.
#[derive(Debug)]
pub(super) struct Keys {
    pub(super) labels: Vec<Key>,
    pub(super) ring: Vec<Key>,
}

impl Keys {
    pub(super) fn of(plan: &Plan) -> Arc<Self> {
        Arc::new(Self { labels: plan.registers(), ring: plan.ring_keys() })
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    Write,
    Read,
    Pull,
    Run,
    Other,
    Get,
    Set,
    Swap,
    Delete,
}

impl SimClient {
    pub(super) fn new(id: u32, world: Arc<World>, keys: Arc<Keys>, served: Arc<AnsweredCalls>) -> Self {
        let host = id % world.host_count() + 1;
        let timeout = Duration::from_millis(world.plan.load.timeout_ms);
        Self {
            id,
            timeout,
            world,
            keys,
            served,
            random: SmallRng::seed_from_u64(0),
            host,
            login: None,
            found: BTreeMap::new(),
            kept: Vec::new(),
        }
    }

    pub(super) async fn run(mut self, stop: CancellationToken) {
        self.random = SmallRng::seed_from_u64(runtime::current().random_u64());
        let pauses = self.world.plan.load.think;
        while self.pause(&pauses, &stop).await {
            match self.choose() {
                Kind::Write => self.write().await,
                Kind::Read => self.read().await,
                Kind::Pull => self.pull().await,
                Kind::Run => self.run_or_change().await,
                Kind::Other => self.other().await,
                Kind::Get => self.get_some_key().await,
                Kind::Set => self.set_some_key().await,
                Kind::Swap => self.swap_some_key().await,
                Kind::Delete => self.delete_some_key().await,
            }
            if self.random.random_range(0..1_000_000) < SWITCH_HOST_PPM {
                self.switch_host();
            }
        }
    }

    /// Waits before the next call. Returns false if the client must stop.
    pub(super) async fn pause(&mut self, pauses: &Latency, stop: &CancellationToken) -> bool {
        let pause = draw(&mut self.random, pauses);
        let waits = async {
            Runtime::sleep(pause).await;
            if let Some(left) = self.world.pause_left() {
                runtime::sleep_global(left).await;
            }
        };
        tokio::select! {
            biased;
            () = stop.cancelled() => false,
            () = waits => true,
        }
    }

    fn choose(&mut self) -> Kind {
        let load = &self.world.plan.load;
        let ring = |of: fn(&RingLoad) -> u32| load.ring.as_ref().map_or(0, of);
        let weights = [
            (Kind::Write, load.writes),
            (Kind::Read, load.reads),
            (Kind::Pull, load.pulls),
            (Kind::Run, load.runs),
            (Kind::Other, load.others),
            (Kind::Get, ring(|ring| ring.gets)),
            (Kind::Set, ring(|ring| ring.sets)),
            (Kind::Swap, ring(|ring| ring.swaps)),
            (Kind::Delete, ring(|ring| ring.deletes)),
        ];
        let total: u32 = weights.iter().map(|(_, weight)| weight).sum();
        if total == 0 {
            return Kind::Other;
        }
        let mut drawn = self.random.random_range(0..total);
        for (kind, weight) in weights {
            if drawn < weight {
                // There are no registers. More pulls instead would exceed the limit of listings.
                let has_none = self.keys.labels.is_empty() && matches!(kind, Kind::Write | Kind::Read);
                return if has_none { Kind::Other } else { kind };
            }
            drawn -= weight;
        }
        unreachable!("the draw is below the sum of the weights")
    }

    pub(super) fn switch_host(&mut self) {
        self.host = self.random.random_range(1..=self.world.host_count());
    }

    fn random_label(&mut self) -> Key {
        let labels = &self.keys.labels;
        labels[self.random.random_range(0..labels.len())].clone()
    }

    /// A random ring key among the wanted ones, often the hot key.
    fn random_ring_key(&mut self, is_wanted: impl Fn(&Key) -> bool) -> Key {
        let ring =
            self.world.plan.load.ring.as_ref().expect("calls for ring keys need a plan with frequencies");
        let keys: Vec<&Key> = self.keys.ring.iter().filter(|key| is_wanted(key)).collect();
        let hot = self.random.random_range(0..100) < ring.hot_percent;
        keys[if hot { 0 } else { self.random.random_range(0..keys.len()) }].clone()
    }

    /// Makes a call and reports its start and end. Switches to another node if the call fails.
    pub(super) async fn call<F: Future<Output = Answer> + Send>(
        &mut self,
        kind: &'static str,
        what: Call,
        make: impl FnOnce(calls::Node) -> F,
    ) -> Outcome {
        let recorder = Arc::clone(&self.world.recorder);
        let call = recorder.next_call();
        recorder.see(Seen::Invoked { client: self.id, host: self.host, call, what });
        let peer = self.login.as_ref().map(Login::peer);
        let outcome = match self.world.client_as(self.host, peer) {
            None => Outcome::Refused("no process".into()),
            Some(node) => {
                // The client only waits for its own time limit, and ignores later replies.
                let answered = Runtime::timeout(self.timeout, make(node)).await;
                answered.unwrap_or_else(|_| Outcome::Unknown("timeout".into()))
            }
        };
        let (word, is_served) = match &outcome {
            Outcome::Refused(_) => ("refused", false),
            Outcome::Unknown(_) => ("unknown", false),
            Outcome::Written => ("written", true),
            Outcome::Value(_) | Outcome::Found { .. } => ("value", true),
            Outcome::Set(_) => ("written", true),
            Outcome::Missed { .. } => ("missed", true),
            Outcome::Deleted(_) => ("deleted", true),
            Outcome::Submitted(_) => ("submitted", true),
            Outcome::Operations(_) | Outcome::Audited { .. } | Outcome::Events(_) => ("listed", true),
            Outcome::Muted(_) => ("muted", true),
            Outcome::Denied { .. } => ("denied", true),
            Outcome::Done | Outcome::Cancelled(_) => ("done", true),
            Outcome::Missing => ("missing", true),
        };
        recorder.count_call(kind, word);
        recorder.see(Seen::Completed { client: self.id, call, outcome: outcome.clone() });
        if is_served {
            self.served.add(kind);
        } else {
            self.switch_host();
        }
        outcome
    }

    async fn write(&mut self) {
        let (key, serial) = (self.random_label(), self.world.recorder.next_serial());
        let what = Call::Write { key: key.clone(), serial };
        let number = self.world.recorder.next_write();
        let flipped = self.world.plan.flip_payload.is_some_and(|first| number >= first)
            && !self.world.recorder.has_flipped();
        let value = calls::value(serial, flipped);
        let outcome = self.call("write", what, |node| calls::write(node, key, value)).await;
        if flipped && outcome == Outcome::Written {
            self.world.recorder.set_flipped();
        }
    }

    async fn read(&mut self) {
        let key = self.random_label();
        self.call("read", Call::Read { key: key.clone() }, |node| calls::read(node, key)).await;
    }

    /// Makes a call for a ring key, and remembers the key's state for a later compare-and-set.
    async fn ring_call<F: Future<Output = Answer> + Send>(
        &mut self,
        kind: &'static str,
        key: Key,
        what: Call,
        make: impl FnOnce(calls::Node, Key) -> F,
    ) -> Outcome {
        let of = key.clone();
        let outcome = self.call(kind, what.clone(), |node| make(node, of)).await;
        let serial = match what {
            Call::Write { serial, .. } | Call::Swap { serial, .. } => Some(serial),
            _ => None,
        };
        match &outcome {
            Outcome::Set(version) => {
                self.found.insert(key, serial.map(|serial| (serial, *version)));
            }
            Outcome::Found { serial, version } => drop(self.found.insert(key, Some((*serial, *version)))),
            Outcome::Value(None) | Outcome::Deleted(_) => drop(self.found.insert(key, None)),
            _ => drop(self.found.remove(&key)),
        }
        outcome
    }

    async fn get_some_key(&mut self) {
        let key = self.random_ring_key(|_| true);
        self.get(key).await;
    }

    async fn get(&mut self, key: Key) -> Outcome {
        self.ring_call("get", key.clone(), Call::Read { key }, calls::get).await
    }

    /// Writes a key. If the outcome is unknown, writes again, with a new serial.
    async fn set_some_key(&mut self) {
        let key = self.random_ring_key(|_| true);
        for _ in 0..SET_ATTEMPTS {
            if !matches!(self.set(key.clone()).await, Outcome::Unknown(_)) {
                return;
            }
        }
    }

    async fn set(&mut self, key: Key) -> Outcome {
        let serial = self.world.recorder.next_serial();
        let what = Call::Write { key: key.clone(), serial };
        let set = |node, key| calls::set(node, key, serial, When::Always, None);
        self.ring_call("set", key, what, set).await
    }

    async fn swap_some_key(&mut self) {
        let key = self.random_ring_key(|_| true);
        if !self.found.contains_key(&key) {
            self.get(key.clone()).await;
        }
        let Some(found) = self.found.get(&key).copied() else { return };
        let serial = self.world.recorder.next_serial();
        let what = Call::Swap { key: key.clone(), expected: found.map(|(serial, _)| serial), serial };
        let at = When::At(found.map(|(_, version)| version));
        self.ring_call("swap", key, what, |node, key| calls::set(node, key, serial, at, None)).await;
    }

    async fn delete_some_key(&mut self) {
        let key = self.random_ring_key(|key| !key.is_steady());
        self.ring_call("delete", key.clone(), Call::Delete { key }, calls::delete).await;
    }

    fn go_to_a_healthy_host(&mut self) {
        let healthy = self.world.healthy();
        self.host = healthy[self.random.random_range(0..healthy.len())];
    }

    /// After the faults: probes a group until it has served a write and a read, and then until a
    /// key with a time to live has expired.
    pub(super) async fn probe(mut self, group: u32, stop: CancellationToken) {
        self.random = SmallRng::seed_from_u64(runtime::current().random_u64());
        let work = async {
            if let Some(left) = self.world.pause_left() {
                runtime::sleep_global(left).await;
            }
            let key = self.probe_key(STEADY, group, 0);
            while !self.serves_write_and_read(&key).await {
                Runtime::sleep(PROBE_PAUSE).await;
            }
            self.served.add(PROBED);
            for number in 1.. {
                let key = self.probe_key(BRIEF, group, number);
                if self.write_and_read_expiring(key).await {
                    break;
                }
                Runtime::sleep(PROBE_PAUSE).await;
            }
            self.served.add(EXPIRED);
        };
        tokio::select! {
            biased;
            () = stop.cancelled() => {}
            () = work => {}
        }
    }

    async fn serves_write_and_read(&mut self, key: &Key) -> bool {
        self.go_to_a_healthy_host();
        if !matches!(self.set(key.clone()).await, Outcome::Set(_)) {
            return false;
        }
        self.go_to_a_healthy_host();
        matches!(self.get(key.clone()).await, Outcome::Found { .. })
    }

    /// Writes a key with a time to live and reads it after that time. Returns whether both calls
    /// were answered. The checkers know whether the key must be gone.
    async fn write_and_read_expiring(&mut self, key: Key) -> bool {
        self.go_to_a_healthy_host();
        let serial = self.world.recorder.next_serial();
        let what = Call::Expiring { key: key.clone(), serial, ttl_ms: PROBE_TTL_MS };
        let set = |node, key| calls::set(node, key, serial, When::Always, Some(PROBE_TTL_MS));
        if !matches!(self.ring_call("set", key.clone(), what, set).await, Outcome::Set(_)) {
            return false;
        }
        // Long enough for the group to quiesce.
        runtime::sleep_global(PROBE_TTL_PAUSE).await;
        let mut reads = 0;
        for _ in 0..PROBE_READS {
            self.go_to_a_healthy_host();
            reads += u32::from(self.get(key.clone()).await.value().is_some());
        }
        reads > 0
    }

    pub(super) fn groups(&self) -> GroupCount {
        self.world.plan.fleet.groups()
    }

    /// A key that belongs to the group.
    fn probe_key(&self, namespace: &'static str, group: u32, number: u32) -> Key {
        let groups = self.groups();
        let names = (0..).map(|n| format!("probe{number}-{n}"));
        let mut carried = names.filter(|name| groups.group_of(partition_of(name.as_bytes())).0 == group);
        Key::Ring { namespace, key: carried.next().expect("every group has keys") }
    }

    /// Reads all registers and lists all operations through one host.
    pub(super) async fn read_everything_at(&mut self, host: HostId) {
        for key in &Arc::clone(&self.keys).ring {
            self.host = host;
            let what = Call::Read { key: key.clone() };
            self.ring_call("last get", key.clone(), what, calls::get).await;
        }
        for key in &Arc::clone(&self.keys).labels {
            self.host = host;
            let (what, key) = (Call::Read { key: key.clone() }, key.clone());
            self.call("last read", what, |node| calls::read(node, key)).await;
        }
        // The operations of applications and of their restores have no serial.
        if self.world.plan.load.has_own_runs() {
            return;
        }
        self.host = host;
        let groups = self.groups();
        self.call("last list", Call::ListOperations, |node| calls::list_operations(node, groups)).await;
        self.host = host;
        let usual = std::mem::replace(&mut self.timeout, audit::TIMEOUT);
        self.call("last audit", Call::AuditOperations, |node| audit::audit_operations(node, groups)).await;
        self.timeout = usual;
    }

    /// Reads the whole audit log through one host.
    pub(super) async fn export_events_at(&mut self, host: HostId) {
        (self.host, self.timeout) = (host, audit::TIMEOUT);
        self.call("last export", Call::ExportEvents, audit::export_events).await;
    }

    /// Submits a pull or a build, and then sometimes cancels it or uses the image.
    async fn pull(&mut self) {
        let serial = self.world.recorder.next_serial();
        let Some((at, id)) = self.submit("submit", serial, None).await else { return };
        if self.with_chance(CANCEL_PPM) {
            self.cancel(at, serial, id).await;
        } else if self.with_chance(USE_IMAGE_PPM) {
            self.use_image(serial, id).await;
        }
    }

    /// Submits an operation with an idempotency key until the outcome is known. Returns its
    /// position and id if it was accepted.
    pub(super) async fn submit(
        &mut self,
        kind: &'static str,
        serial: Serial,
        run: Option<RunShape>,
    ) -> Option<(LogPosition, String)> {
        let (image, groups) = (calls::image(serial), self.groups());
        self.world.registry.publish(&image);
        for _ in 0..SUBMIT_ATTEMPTS {
            let what = Call::Submit { serial, image: image.clone(), run, login: None };
            let id = Arc::new(Mutex::new(None));
            let told = Arc::clone(&id);
            let outcome = self.call(kind, what, |node| calls::submit(node, groups, serial, run, told)).await;
            match outcome {
                Outcome::Unknown(_) => {}
                Outcome::Submitted(at) => {
                    return Some((at, id.lock().take().expect("a submission sets both position and id")));
                }
                _ => return None,
            }
            self.think().await;
        }
        None
    }

    pub(super) async fn think(&mut self) {
        let pause = draw(&mut self.random, &self.world.plan.load.think);
        Runtime::sleep(pause).await;
    }

    pub(super) fn with_chance(&mut self, ppm: u32) -> bool {
        self.random.random_range(0..1_000_000) < ppm
    }

    /// Cancels an operation. It may have ended meanwhile; then the node refuses.
    pub(super) async fn cancel(&mut self, at: LogPosition, serial: Serial, id: String) {
        self.think().await;
        self.call("cancel", Call::Cancel { at, serial }, |node| calls::cancel(node, id)).await;
    }

    async fn other(&mut self) {
        match self.random.random_range(0..4) {
            0 => {
                let groups = self.groups();
                drop(
                    self.call("list", Call::ListOperations, |node| calls::list_operations(node, groups))
                        .await,
                );
            }
            1 => {
                let what = Call::Other { what: "nodes".into() };
                drop(self.call("nodes", what, calls::list_nodes).await);
            }
            2 => self.list_something().await,
            _ => {
                let what = Call::Other { what: "token".into() };
                drop(self.call("token", what, calls::make_and_revoke_token).await);
            }
        }
    }
}
