//! Reads the metrics and the state of this node.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};

use longshore_api::config::ContainerMetrics;
use longshore_api::types::Component;
use longshore_core::detector::PeerState;
use longshore_core::machine::{GroupStatus, Role};
use longshore_core::measure::{Counter, Histogram};
use longshore_core::membership::EngineReport;
use longshore_core::{Instant, Runtime};
use longshore_model::operations::{OperationKind, SubState};
use longshore_raft::consensus::router::Router;
use longshore_raft::transport::{TrafficTotals, TransportRef};
use longshore_storage::{Disk, DiskSpace};
use parking_lot::Mutex;

use super::encode::{Labels, Series, Value};
use super::families::{self as f, Family};
use super::{mirrors, runs, usage};
use crate::containers::operations::{Pool, Pools};
use crate::core::Core;
use crate::fleet::ring::Replicas;
use crate::host::usage::Tally;
use crate::points::Points;
use crate::ports::{HostProbe, ProcessUsage};
use crate::scaling::Scaler;
use crate::telemetry::counters::{EngineCall, KeyOutcome, KeyVerb, Outcome, Reason};
use crate::telemetry::traces::SpanOutcome;

const ROLES: [&str; 3] = ["leader", "follower", "learner"];

/// What the metrics are read from.
pub(crate) struct Sources {
    pub(crate) core: Arc<Core>,
    pub(crate) replicas: Arc<Replicas>,
    pub(crate) router: Arc<Router>,
    pub(crate) transport: TransportRef,
    pub(crate) disk: Arc<dyn Disk>,
    pub(crate) host: Arc<dyn HostProbe>,
    /// What containers use, and which of it is shown.
    pub(crate) usage: (Arc<Mutex<Tally>>, ContainerMetrics),
    pub(crate) scaler: Arc<Scaler>,
    pub(crate) projects: Arc<crate::projects::Projects>,
    pub(crate) points: Arc<Points>,
    pub(crate) pools: Arc<Pools>,
    /// The limit of open requests of the API.
    pub(crate) requests_max: usize,
    /// Weak, because it uses the metrics too.
    pub(crate) health: Weak<dyn HealthSource>,
}

/// Knows what is wrong with this node.
pub(crate) trait HealthSource: Send + Sync {
    /// The scores of the components that have problems, and the codes of the problems. Cheap.
    fn health_here(&self) -> (BTreeMap<Component, u8>, BTreeSet<&'static str>);
}

fn single(family: &'static Family, value: f64) -> Series {
    Series { family, values: vec![(Vec::new(), Value::Number(value))] }
}

/// A series for each value of a label.
fn by_label(family: &'static Family, label: &'static str, values: &[(&str, f64)]) -> Series {
    let one = |(name, value): &(&str, f64)| (vec![(label, (*name).to_owned())], Value::Number(*value));
    Series { family, values: values.iter().map(one).collect() }
}

/// A series for each pair of values of two labels.
fn counters<const N: usize>(
    family: &'static Family,
    (outer, outer_names): (&'static str, &[&str]),
    (inner, inner_names): (&'static str, &[&str]),
    counters: &[[Counter; N]],
) -> Series {
    let mut values = Vec::new();
    for (outer_name, row) in outer_names.iter().zip(counters) {
        for (inner_name, counter) in inner_names.iter().zip(row) {
            let labels: Labels = vec![(outer, (*outer_name).to_owned()), (inner, (*inner_name).to_owned())];
            values.push((labels, Value::Number(counter.get() as f64)));
        }
    }
    Series { family, values }
}

fn histograms(
    family: &'static Family,
    label: &'static str,
    names: &[&str],
    histograms: &[Histogram],
) -> Series {
    let one = |(name, histogram): (&&str, &Histogram)| {
        (vec![(label, (*name).to_owned())], Value::Distribution(histogram.read()))
    };
    Series { family, values: names.iter().zip(histograms).map(one).collect() }
}

impl Sources {
    /// All series, in the order of the families.
    pub(super) async fn gather(&self) -> Vec<Series> {
        let (disk, host) = (Arc::clone(&self.disk), Arc::clone(&self.host));
        let measured = Runtime::blocking(move || (disk.space().ok(), host.process())).await;
        let (space, process) = measured.unwrap_or_default();
        let mirrors = self.mirrors().await;
        let (consensus, usage) = (self.consensus(), usage::gather(&self.usage.0.lock(), self.usage.1));
        let parts = [
            self.identity(),
            self.work(),
            vec![self.utilisation(), self.pools()],
            runs::gather(&self.replicas).into(),
            vec![runs::blindness(self.scaler.blindness())],
            super::http::gather(&self.core, self.projects.hosting()),
            usage,
            mirrors,
            self.groups(),
            consensus,
            self.surroundings(space),
            self.requests(),
            self.health(),
        ];
        parts
            .into_iter()
            .flatten()
            .chain(process.into_iter().flat_map(|process| self.process(&process)))
            .collect()
    }

    fn identity(&self) -> Vec<Series> {
        let text = |text: Option<&str>| text.unwrap_or_default().to_owned();
        let node = self.core.group.with_state(|state| {
            let me = state.membership.get(self.core.me)?;
            let place = vec![
                ("node", me.profile.name.clone()),
                ("zone", text(me.zone())),
                ("region", text(me.region())),
            ];
            Some((place, me.profile.version.clone()))
        });
        let Some((place, version)) = node else { return Vec::new() };
        let info = |family, labels| Series { family, values: vec![(labels, Value::Number(1.0))] };
        vec![info(&f::BUILD, vec![("version", version)]), info(&f::NODE, place)]
    }

    fn work(&self) -> Vec<Series> {
        let metrics = &self.core.counters;
        let actions = ("action", &OperationKind::NAMES[..]);
        let mut parts = [[0_u64; 2]; Pool::NAMES.len()];
        let mut sessions = BTreeSet::new();
        for (_, replica) in self.replicas.led() {
            replica.with_state(|machine| {
                for operation in machine.operations().active() {
                    let pool = Pool::of(&operation.kind) as usize;
                    for sub in operation.subs.iter().filter(|sub| !sub.state.is_terminal()) {
                        parts[pool][usize::from(matches!(sub.state, SubState::Running(_)))] += 1;
                    }
                    sessions.insert(operation.session.clone());
                }
            });
        }
        let of_pool = |(pool, counts): (&&str, &[u64; 2])| {
            ["waiting", "running"]
                .into_iter()
                .zip(*counts)
                .map(|(state, count)| {
                    (
                        vec![("pool", (*pool).to_owned()), ("state", state.to_owned())],
                        Value::Number(count as f64),
                    )
                })
                .collect::<Vec<_>>()
        };
        vec![
            counters(&f::OPERATIONS, actions, ("outcome", Outcome::NAMES), &metrics.operations),
            counters(&f::OPERATION_ERRORS, actions, ("reason", Reason::NAMES), &metrics.errors),
            histograms(&f::OPERATION_DURATION, "action", actions.1, &metrics.durations),
            Series {
                family: &f::OPERATION_OVERHEAD,
                values: vec![(Vec::new(), Value::Distribution(metrics.overhead.read()))],
            },
            Series { family: &f::PARTS, values: Pool::NAMES.iter().zip(&parts).flat_map(of_pool).collect() },
            single(&f::SESSIONS, sessions.len() as f64),
        ]
    }

    async fn mirrors(&self) -> Vec<Series> {
        let led = Vec::from_iter(self.replicas.led().into_iter().map(|(group, _)| group));
        let mut all = Box::pin(mirrors::gather(&self.points, &led)).await;

        let counters = &self.core.counters;
        let failovers = [
            ("automatic", counters.automatic_promotions.get() as f64),
            ("command", counters.ordered_promotions.get() as f64),
        ];
        all.push(by_label(&f::MIRROR_FAILOVERS, "trigger", &failovers));
        all
    }

    fn utilisation(&self) -> Series {
        let share = |used: u64, all: u64| (used as f64 / all.max(1) as f64).min(1.0);
        let requests = Arc::strong_count(&self.core.counters.open_requests) - 1;
        let (workers, busy) =
            self.pools.sizes().iter().fold((0, 0), |sum, pool| (sum.0 + pool.0, sum.1 + pool.1));
        let host = self.core.loads.of(self.core.me).map_or(0.0, |seen| {
            let used_bytes = seen.load.memory_bytes.saturating_sub(seen.load.memory_free_bytes);
            0.2 * share(seen.load.cpu_busy.into(), 1_000) + 0.1 * share(used_bytes, seen.load.memory_bytes)
        });
        let node =
            0.4 * share(requests as u64, self.requests_max as u64) + 0.3 * share(busy as u64, workers as u64);
        single(&f::UTILISATION, node + host)
    }

    fn pools(&self) -> Series {
        let values = Pool::NAMES.into_iter().zip(self.pools.sizes()).flat_map(|(pool, (size, busy))| {
            [("allowed", size), ("busy", busy)].map(|(state, count)| {
                (vec![("pool", pool.to_owned()), ("state", state.to_owned())], Value::Number(count as f64))
            })
        });
        Series { family: &f::POOL_WORKERS, values: values.collect() }
    }

    fn groups(&self) -> Vec<Series> {
        let mut statuses = vec![(self.core.group.status(), false)];
        let partitions = self.replicas.all().into_iter();
        statuses.extend(partitions.map(|(_, replica)| (replica.status(), replica.is_quiescent())));
        let count = |of: &dyn Fn(&GroupStatus) -> bool| {
            statuses.iter().filter(|(status, _)| of(status)).count() as f64
        };
        let leads = count(&|status| status.role == Role::Leader);
        let learns = count(&|status| status.learners.iter().any(|member| member.replica == status.replica));
        let roles = [leads, statuses.len() as f64 - leads - learns, learns];
        let lag =
            |status: &GroupStatus| status.committed.unwrap_or(0).saturating_sub(status.applied.unwrap_or(0));
        let spare = |status: &GroupStatus| {
            let alive = status.voters.iter().filter(|member| self.core.is_alive(member.node)).count();
            alive as f64 - (status.voters.len() / 2 + 1) as f64
        };
        // A replica remembers its last leader, also when that is dead or has lost the majority.
        let serves = |status: &GroupStatus| {
            status.leader.is_some_and(|leader| self.core.is_alive(leader.node)) && spare(status) >= 0.0
        };
        let led = statuses.iter().filter(|(status, _)| status.role == Role::Leader);
        let weakest = led.map(|(status, _)| spare(status)).min_by(f64::total_cmp);
        let named: Vec<(&str, f64)> = ROLES.into_iter().zip(roles).collect();
        let mut all = vec![
            by_label(&f::GROUPS, "role", &named),
            single(&f::GROUPS_WITHOUT_LEADER, count(&|status| !serves(status))),
            single(&f::GROUPS_RESTING, statuses.iter().filter(|(_, rests)| *rests).count() as f64),
            single(&f::APPLY_LAG, statuses.iter().map(|(status, _)| lag(status)).max().unwrap_or(0) as f64),
        ];
        // A node that leads no group does not know.
        all.extend(weakest.map(|weakest| single(&f::VOTERS_SPARE, weakest)));
        all
    }

    fn consensus(&self) -> Vec<Series> {
        let measures = self.router.measures();
        let times = |family, histogram: &Histogram| Series {
            family,
            values: vec![(Vec::new(), Value::Distribution(histogram.read()))],
        };
        let traffic = self.transport.traffic();
        let by_lane = |direction: &'static str, bytes: [u64; 4]| {
            TrafficTotals::LANES.into_iter().zip(bytes).map(move |(lane, bytes)| {
                let labels = vec![("direction", direction.to_owned()), ("lane", lane.to_owned())];
                (labels, Value::Number(bytes as f64))
            })
        };
        let bytes = by_lane("sent", traffic.sent).chain(by_lane("received", traffic.received));
        vec![
            single(&f::ELECTIONS, measures.elections.get() as f64),
            times(&f::COMMIT_DURATION, &measures.commits),
            times(&f::LOG_SYNC_DURATION, &measures.log_syncs),
            times(&f::PEER_RTT, &measures.round_trips),
            Series { family: &f::TRANSPORT_BYTES, values: bytes.collect() },
        ]
    }

    fn surroundings(&self, space: Option<DiskSpace>) -> Vec<Series> {
        let (states, engine) = self.core.group.with_state(|state| {
            let others = state.membership.members().filter(|node| node.id != self.core.me);
            let states: Vec<PeerState> = others.map(|node| self.core.peer_state(node.id)).collect();
            (states, state.membership.get(self.core.me).map(|me| me.engine.clone()))
        });
        let count = |wanted: PeerState| states.iter().filter(|state| **state == wanted).count() as f64;
        let peers = [
            ("alive", count(PeerState::Alive)),
            ("suspect", count(PeerState::Suspect)),
            ("failed", count(PeerState::Failed)),
        ];
        let load = self.core.loads.of(self.core.me).map(|seen| seen.load);
        let data = space.map(|space| ("data", space.free_bytes, space.bytes));
        let images = load.and_then(|load| Some(("engine", load.disk_free()?, load.disk_bytes)));
        let disks: Vec<(&str, u64, u64)> = data.into_iter().chain(images).collect();
        let free: Vec<(&str, f64)> = disks.iter().map(|(disk, free, _)| (*disk, *free as f64)).collect();
        let size: Vec<(&str, f64)> = disks.iter().map(|(disk, _, size)| (*disk, *size as f64)).collect();
        let is_up = match engine {
            Some(EngineReport::Ready { .. }) => Some(1.0),
            Some(EngineReport::Unavailable { .. }) => Some(0.0),
            // A node without an engine is fine. Without a series there is no alert.
            Some(EngineReport::NotConfigured | EngineReport::Unknown) | None => None,
        };
        let up = is_up.map(|up| (Vec::new(), Value::Number(up)));
        vec![
            by_label(&f::PEERS, "state", &peers),
            by_label(&f::DISK_FREE, "disk", &free),
            by_label(&f::DISK_SIZE, "disk", &size),
            Series { family: &f::ENGINE_UP, values: up.into_iter().collect() },
        ]
    }

    fn requests(&self) -> Vec<Series> {
        let metrics = &self.core.counters;
        let outcomes = self.core.tracer.outcomes.iter().map(|spans| spans.get() as f64);
        let spans = SpanOutcome::NAMES.into_iter().zip(outcomes);
        let (verbs, outcomes) = (("verb", KeyVerb::NAMES), ("outcome", KeyOutcome::NAMES));
        vec![
            histograms(&f::ENGINE_REQUEST_DURATION, "call", EngineCall::NAMES, &metrics.engine_calls),
            counters(&f::KEY_REQUESTS, verbs, outcomes, &metrics.keys),
            histograms(&f::KEY_REQUEST_DURATION, "verb", KeyVerb::NAMES, &metrics.key_durations),
            by_label(&f::SPANS, "outcome", &spans.collect::<Vec<_>>()),
        ]
    }

    fn health(&self) -> Vec<Series> {
        let Some(source) = self.health.upgrade() else { return Vec::new() };
        let (scores, codes) = source.health_here();
        let scores: Vec<(&str, f64)> = Component::ALL
            .into_iter()
            .map(|component| {
                (component.name(), scores.get(&component).map_or(100.0, |score| f64::from(*score)))
            })
            .collect();
        let codes: Vec<(&str, f64)> = codes.into_iter().map(|code| (code, 1.0)).collect();
        vec![by_label(&f::HEALTH_SCORE, "component", &scores), by_label(&f::HEALTH_PROBLEM, "code", &codes)]
    }

    fn process(&self, process: &ProcessUsage) -> Vec<Series> {
        let age = Instant::now() - self.core.started;
        let started = (Runtime::unix_time_ms() as f64 / 1e3 - age.as_secs_f64()).round();
        vec![
            single(&f::PROCESS_CPU, process.cpu_s),
            single(&f::PROCESS_MEMORY, process.resident_bytes as f64),
            single(&f::PROCESS_VIRTUAL, process.virtual_bytes as f64),
            single(&f::PROCESS_FDS, process.files as f64),
            single(&f::PROCESS_MAX_FDS, process.files_max as f64),
            single(&f::PROCESS_START, started),
        ]
    }
}
