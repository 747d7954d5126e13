//! A fleet of three nodes as a formula, with faults that a test can plant. It runs in virtual time.

use std::collections::BTreeMap;
use std::time::Duration;

use async_trait::async_trait;
use longshore_core::{Instant, Runtime};
use parking_lot::{Mutex, MutexGuard};
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

use crate::client::ClientError;
use crate::fake;
use crate::types::*;
use crate::validation::Fleet;

const NAMES: [&str; 3] = ["alpha", "beta", "gamma"];

/// What is wrong with the fleet.
#[derive(Debug, Clone, Default)]
pub(super) struct Faults {
    /// On beta.
    pub(super) leak_bytes_per_s: u64,
    /// Other clients store them on every node.
    pub(super) key_bytes_per_s: u64,
    /// Added to the usual 2 ms.
    pub(super) sync_ms: f64,
    pub(super) loses_in_a_crowd: bool,
    pub(super) works_twice: bool,
    pub(super) findings: Vec<Finding>,
    /// Probes a second that each engine carries. `None`: any number.
    pub(super) capacity: Option<u32>,
    /// The latency of other clients, if there are any.
    pub(super) others_us: Option<u64>,
    pub(super) short_of_room: bool,
    /// Gamma does not answer.
    pub(super) is_isolated: bool,
    pub(super) is_down: bool,
    /// Loads never end.
    pub(super) hangs: bool,
    pub(super) transfer_ms: u64,
    pub(super) transfer_loses: bool,
}

pub(super) struct State {
    pub(super) faults: Faults,
    pub(super) loads: u32,
    /// Value, version, and when it expires.
    pub(super) keys: BTreeMap<(String, String), (String, u64, Option<Instant>)>,
    version: u64,
    random: SmallRng,
    /// The speed of the hosts, which differs by 3 % from one validation to the next.
    mood: f64,
    totals: NodeVitals,
    writable_at: Instant,
}

pub(super) struct Model {
    state: Mutex<State>,
    begun: Instant,
}

fn add(total: &mut TimeTotal, count: u32, each_ms: f64) {
    (total.count, total.sum_s) =
        (total.count + u64::from(count), total.sum_s + f64::from(count) * each_ms / 1e3);
}

impl State {
    /// 1 on average, with this standard deviation.
    fn noise(&mut self, deviation: f64) -> f64 {
        1.0 + deviation * (0..12).map(|_| self.random.random::<f64>() - 0.5).sum::<f64>()
    }

    fn serve(&mut self, request: &LoadRequest) -> LoadResult {
        let (speed, count) = (self.mood * self.noise(0.01), request.count);
        let sync_ms = (2.0 + self.faults.sync_ms) * speed;
        let rate = count * 1_000 / request.over_ms.max(1) / request.through.len() as u32;
        let is_overloaded = request.over_ms > 0 && self.faults.capacity.is_some_and(|most| rate > most);
        let engine_ms = if is_overloaded { 500.0 } else { speed };
        let (commits, ms) = match request.work {
            LoadWork::Get => (0, 0.2 * speed),
            LoadWork::Put => (count, sync_ms),
            LoadWork::Probe => (3 * count, 3.0 * sync_ms + engine_ms),
        };
        let lost = u32::from(self.faults.loses_in_a_crowd && request.over_ms == 0);
        if request.work == LoadWork::Probe {
            add(&mut self.totals.probes, count - lost + u32::from(self.faults.works_twice), engine_ms);
        }
        add(&mut self.totals.commits, commits, sync_ms);
        add(&mut self.totals.log_syncs, commits, sync_ms);
        add(&mut self.totals.round_trips, 10, 0.1 * speed);
        let latencies_us =
            (lost..count).map(|number| (ms * f64::from(900 + number % 10 * 20)) as u32).collect();
        LoadResult { latencies_us, lost, ..LoadResult::default() }
    }
}

impl Model {
    pub(super) fn new(faults: Faults) -> Self {
        let (random, begun, totals) = (SmallRng::seed_from_u64(24), Instant::now(), NodeVitals::default());
        let state = State {
            faults,
            loads: 0,
            keys: BTreeMap::new(),
            version: 0,
            random,
            mood: 1.0,
            totals,
            writable_at: begun,
        };
        Self { state: Mutex::new(state), begun }
    }

    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        let mut state = self.state.lock();
        state.keys.retain(|_, (_, _, end)| end.is_none_or(|end| Instant::now() < end));
        state
    }

    fn reached(&self) -> Result<MutexGuard<'_, State>, ClientError> {
        Some(self.state())
            .filter(|state| !state.faults.is_down)
            .ok_or(ClientError::NotRunning { target: "alpha".into() })
    }
}

fn isolated(state: &State) -> Vec<MissingNode> {
    state
        .faults
        .is_isolated
        .then(|| MissingNode { node: "gamma".into(), why: "no answer".into() })
        .into_iter()
        .collect()
}

#[async_trait]
impl Fleet for Model {
    async fn checkup(&self) -> Result<Checkup, ClientError> {
        let mut state = self.reached()?;
        state.mood = state.noise(0.03);
        let (findings, unknown) = (state.faults.findings.clone(), isolated(&state));
        Ok(Checkup {
            fleet: "f1".into(),
            version: "0.13.0".into(),
            nodes: 3,
            findings,
            unknown,
            security_checked: true,
        })
    }

    async fn vitals(&self, nodes: &[String]) -> Result<Vitals, ClientError> {
        let (mut state, age_s) = (self.reached()?, self.begun.elapsed().as_secs());
        if let Some(us) = state.faults.others_us {
            *state.totals.other_work.entry(us).or_default() += 100;
        }
        let mut missing = isolated(&state);
        let mut vitals = Vitals { fleet_nodes: 3, ..Vitals::default() };
        for name in NAMES.into_iter().filter(|name| missing.iter().all(|it| it.node != *name)) {
            let log_entries = state.totals.commits.count;
            let leaked = if name == "beta" { age_s * state.faults.leak_bytes_per_s } else { 0 };
            let (key_bytes, counts) =
                (age_s * state.faults.key_bytes_per_s, [("tasks".into(), 50 + leaked / 1_000)].into());
            let memory_bytes =
                Some((5e7 * state.noise(0.005)) as u64 + leaked + 2 * key_bytes + 240 * log_entries);
            // The sums are those of all nodes.
            let totals = if name == "alpha" { state.totals.clone() } else { NodeVitals::default() };
            vitals.nodes.push(NodeVitals {
                name: name.into(),
                takes_work: true,
                memory_bytes,
                key_bytes,
                log_entries,
                counts,
                ..totals
            });
        }
        missing.retain(|it| nodes.contains(&it.node));
        let short =
            state.faults.short_of_room.then(|| MissingNode { node: "beta".into(), why: "9 % free".into() });
        Ok(Vitals { missing, short_of_room: short.into_iter().collect(), ..vitals })
    }

    async fn load(&self, request: &LoadRequest) -> Result<LoadResult, ClientError> {
        self.reached()?.loads += 1;
        if self.state().faults.hangs {
            std::future::pending::<()>().await;
        }
        Runtime::sleep(Duration::from_millis(request.over_ms.into())).await;
        Ok(self.reached()?.serve(request))
    }

    async fn nodes(&self) -> Result<Vec<NodeView>, ClientError> {
        let node = |name| {
            let role = if name == "alpha" { NodeRole::Leader } else { NodeRole::Voter };
            NodeView { role, is_self: name == "alpha", ..fake::node(1, name) }
        };
        Ok(NAMES.map(node).into())
    }

    async fn groups(&self) -> Result<Vec<PlacementView>, ClientError> {
        let group = |number: u32| PlacementView {
            group: format!("g{}", number + 1),
            partitions: PartitionsView { first: 64 * number, last: 64 * number + 63 },
            epoch: 1,
            members: NAMES.map(str::to_owned).into(),
            target: Vec::new(),
            leader: Some("beta".into()),
            load: 0,
            change: None,
            stuck_without: Vec::new(),
            failure: None,
        };
        Ok((0..4).map(group).collect())
    }

    async fn transfer(&self, _: &str, _: &str) -> Result<(), ClientError> {
        let mut state = self.reached()?;
        state.writable_at = Instant::now() + Duration::from_millis(state.faults.transfer_ms);
        if state.faults.transfer_loses {
            state.keys.retain(|(_, key), _| !key.starts_with("failover"));
        }
        Ok(())
    }

    async fn kill(&self, _: &str) -> Result<(), ClientError> {
        self.reached().map(|mut state| state.faults.is_isolated = true)
    }

    async fn get(&self, namespace: &str, key: &str) -> Result<Option<KeyValue>, ClientError> {
        let found = self.reached()?.keys.get(&(namespace.into(), key.into())).cloned();
        Ok(found.map(|(value, version, _)| KeyValue { value: value.into(), version, ttl_ms: None }))
    }

    async fn set(
        &self,
        namespace: &str,
        key: &str,
        value: String,
        lifetime: KeyLifetime,
        _: KeyCondition,
    ) -> Result<KeySetView, ClientError> {
        let writable_at = self.reached()?.writable_at;
        Runtime::sleep_until(writable_at).await;
        let mut state = self.reached()?;
        state.version += 1;
        let (version, end) = match lifetime {
            KeyLifetime::ForMs(ms) => (state.version, Some(Instant::now() + Duration::from_millis(ms))),
            _ => (state.version, None),
        };
        let replaced = state.keys.insert((namespace.into(), key.into()), (value, version, end));
        Ok(KeySetView { version, replaced: replaced.map(|(_, version, _)| version), ttl_ms: None })
    }

    async fn delete(&self, namespace: &str, key: &str, _: KeyCondition) -> Result<(), ClientError> {
        self.reached().map(|mut state| drop(state.keys.remove(&(namespace.into(), key.into()))))
    }
}
