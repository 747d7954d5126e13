//! The complete specification of a run: the fleet, its load, and every fault with its time.
//!
//! A seed with a profile, or a scenario file, *expands* to a plan. A run depends on nothing else,
//! so the plan in a capsule replays the run, even after single faults were removed from it.
//! Durations in a plan are true virtual time in milliseconds.

pub mod applications;
mod cache;
mod check;
mod dice;
mod episodes;
mod essentials;
pub mod expand;
pub mod fair;
pub mod hold;
mod hosts;
mod images;
mod load;
pub mod mirrored;
mod noisy;
mod points;
pub mod profile;
mod recipe;
mod recovery;
#[cfg(test)]
mod regressions;
pub mod restores;
mod rotation;
mod scaling;
pub mod scenario;
mod script;
mod shape;
mod storm;
mod upgrade;
mod validation;
pub mod what_if;

use longshore_core::ring::GroupCount;
use serde::{Deserialize, Serialize};

use crate::observation::{Key, STEADY, VOLATILE};

pub(crate) use self::check::CLIENTS_MAX;
pub use self::check::HOSTS_MAX;
use self::hold::Hold;
pub use self::load::{
    CacheLoad, Calm, Demand, ImageLoad, Load, PointLoad, Reporting, RingLoad, TransactionLoad, UserLoad,
};
pub use crate::observation::HostId;
pub use crate::random::Latency;

/// Name of the `generation`th node of a host, counted from 0. A host that was wiped returns as a
/// new node.
pub fn node_name(host: HostId, generation: u32) -> String {
    if generation == 0 { format!("h{host}") } else { format!("h{host}-{generation}") }
}

/// The transport between nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, Default, clap::ValueEnum)]
#[serde(rename_all = "lowercase")]
pub enum TransportKind {
    /// A transport of the simulator that delivers whole messages
    #[default]
    Memory,
    /// The production transport: quinn and rustls over simulated UDP datagrams
    Quic,
}

impl TransportKind {
    pub const fn name(self) -> &'static str {
        match self {
            Self::Memory => "memory",
            Self::Quic => "quic",
        }
    }
}

/// The specification of a run.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Plan {
    /// What must hold in this situation, in one sentence. Only plans in files have it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub description: Option<String>,
    /// Seed of all random streams of the run.
    pub seed: u64,
    /// Name of the profile or scenario that the plan came from. For people only.
    pub profile: String,
    pub transport: TransportKind,
    pub fleet: FleetShape,
    pub load: Load,
    /// Sorted by time.
    pub faults: Vec<ScheduledFault>,
    /// Duration of the fault phase. At its end all hosts except `unhealed` are repaired.
    pub fault_ms: u64,
    /// Time within which the fleet must work again after the fault phase.
    pub settle_ms: u64,
    /// The run ends without a verdict at this time after its start. Shrinking saves time with it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub until_ms: Option<u64>,
    /// Hosts that stay as the faults left them. Always a minority.
    pub unhealed: Vec<HostId>,
    /// Name of a planted bug; see `mutants`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mutant: Option<String>,
    /// A bug that this plan must find when it is planted. Only regression plans name one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub finds: Option<String>,
    /// Number of a write, counted from 0 in the order in which clients start them. One byte of its
    /// value is changed, and also of the following writes until one is acknowledged. The
    /// determinism check uses this to prove that a single different byte changes the trace.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub flip_payload: Option<u64>,
    /// Conditions that the result must meet, in addition to the checkers.
    #[serde(default, skip_serializing_if = "Hold::is_empty")]
    pub hold: Hold,
}

impl Plan {
    /// Ring keys that clients use. The hot key is the first one.
    pub fn ring_keys(&self) -> Vec<Key> {
        let Some(ring) = &self.load.ring else { return Vec::new() };
        let some = |namespace, count| (0..count).map(move |n| Key::Ring { namespace, key: format!("k{n}") });
        some(STEADY, ring.steady).chain(some(VOLATILE, ring.volatile)).collect()
    }

    /// Labels that clients use as registers. They belong to nodes that exist for the whole run.
    /// Empty if there are none.
    pub fn registers(&self) -> Vec<Key> {
        let loses_its_node = |id: HostId| {
            self.unhealed.contains(&id)
                || self.faults.iter().any(|scheduled| match &scheduled.fault {
                    Fault::Wipe { host }
                    | Fault::SetBackDisk { host }
                    | Fault::CloneDisk { host, .. }
                    | Fault::Leave { host }
                    | Fault::Remove { host }
                    | Fault::Rot { host }
                    | Fault::FailRead { host } => *host == id,
                    Fault::Recover { lost } => lost.contains(&id),
                    _ => false,
                })
        };
        let hosts = (1..).zip(&self.fleet.hosts);
        let stable: Vec<HostId> =
            hosts.filter(|(id, shape)| !shape.late && !loses_its_node(*id)).map(|(id, _)| id).collect();
        if stable.is_empty() {
            return Vec::new();
        }
        let node = |n: u32| node_name(stable[n as usize % stable.len()], 0);
        (0..self.load.keys).map(|n| Key::Label { node: node(n), label: format!("k{n}") }).collect()
    }
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct FleetShape {
    /// The first host founds the fleet. The others join at the start, except late ones, which a
    /// `Fault::Start` starts.
    pub hosts: Vec<HostShape>,
    pub network: NetworkShape,
    /// Bytes of a log segment. Small segments fill up and are recycled or deleted within a run.
    pub segment_bytes: u32,
    /// Number of log entries after which a group takes a snapshot.
    pub snapshot_entries: u64,
    /// The release whose formats the hosts support at first. `None`: the current one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version: Option<String>,
    /// Whether nodes hear of most deaths from others, as in a large fleet.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub gossips: bool,
    /// `None`: [`UNUSED_RING`], which only holds the records of operations.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ring: Option<RingPlan>,
}

impl FleetShape {
    /// Groups beside the control group.
    pub fn groups(&self) -> GroupCount {
        GroupCount::new(self.ring.unwrap_or(UNUSED_RING).groups).expect("the plan was checked")
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RingPlan {
    /// 2, 4, 8, or the number of a real fleet.
    pub groups: u32,
    pub replication: u8,
}

/// The ring of plans without ring keys. It has the fewest groups possible, to keep the run fast.
pub const UNUSED_RING: RingPlan = RingPlan { groups: 2, replication: 3 };

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct HostShape {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub zone: Option<String>,
    /// The host is started by a `Fault::Start` only.
    #[serde(default)]
    pub late: bool,
    /// Deviation of its monotonic clock from the true rate, in parts per million.
    #[serde(default)]
    pub drift_ppm: i32,
    #[serde(default)]
    pub wall_ahead_ms: i64,
    #[serde(default)]
    pub disk: DiskShape,
    #[serde(default)]
    pub engine: EngineShape,
    /// Relative share of the ring's replicas. `None`: [`WEIGHT`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub weight: Option<u32>,
}

/// Default weight of a host.
pub const WEIGHT: u32 = 1024;

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct DiskShape {
    /// Latency of one sync.
    pub sync: Latency,
}

impl Default for DiskShape {
    fn default() -> Self {
        Self { sync: Latency::even(100, 400) }
    }
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct EngineShape {
    /// Latency of one step of a pull. A layer has five steps.
    pub step: Latency,
    /// Time between the effect of a container call and its reply. Starting a container on a real
    /// engine takes up to seconds.
    #[serde(default = "EngineShape::at_once")]
    pub reply: Latency,
    /// Whether there is an engine. If not, the node runs with `--docker none`.
    pub present: bool,
    /// Whether it keeps its images in containerd, which cannot export all of them.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_containerd: bool,
}

impl EngineShape {
    const fn at_once() -> Latency {
        Latency::even(0, 0)
    }
}

impl Default for EngineShape {
    fn default() -> Self {
        Self {
            step: Latency::even(1_000, 50_000),
            reply: Self::at_once(),
            present: true,
            has_containerd: false,
        }
    }
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct NetworkShape {
    /// One-way latency within a zone.
    pub near: Latency,
    /// One-way latency between zones.
    pub far: Latency,
    /// How many of a million messages (or datagrams) are lost, duplicated, or delayed behind later
    /// ones.
    #[serde(default)]
    pub loss_ppm: u32,
    #[serde(default)]
    pub duplicate_ppm: u32,
    #[serde(default)]
    pub reorder_ppm: u32,
}

impl Default for NetworkShape {
    fn default() -> Self {
        let (near, far) = (Latency::even(50, 500), Latency::even(500, 3_000));
        Self { near, far, loss_ppm: 0, duplicate_ppm: 0, reorder_ppm: 0 }
    }
}

/// A fault with its time. One flat object in JSON.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct ScheduledFault {
    /// Time since the formation of the fleet.
    pub at_ms: u64,
    #[serde(flatten)]
    pub fault: Fault,
}

impl<'de> Deserialize<'de> for ScheduledFault {
    /// Written by hand, since serde cannot refuse unknown fields together with `flatten`.
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        use serde::de::Error;
        let mut fields = serde_json::Map::deserialize(deserializer)?;
        let at_ms = fields.remove("at_ms").ok_or_else(|| D::Error::missing_field("at_ms"))?;
        let at_ms = u64::deserialize(at_ms).map_err(|error| D::Error::custom(format!("at_ms: {error}")))?;
        let fault = Fault::deserialize(serde_json::Value::Object(fields)).map_err(D::Error::custom)?;
        Ok(Self { at_ms, fault })
    }
}

/// The hosts at one end of a network rule.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Hosts {
    All,
    Only(Vec<HostId>),
    Except(Vec<HostId>),
}

impl Hosts {
    pub fn contains(&self, host: HostId) -> bool {
        match self {
            Self::All => true,
            Self::Only(hosts) => hosts.contains(&host),
            Self::Except(hosts) => !hosts.contains(&host),
        }
    }
}

fn is_zero(number: &u32) -> bool {
    *number == 0
}

/// What a network rule does to a matching message (or datagram).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Verdict {
    Drop,
    /// Added to the usual latency.
    Delay {
        latency: Latency,
    },
    Duplicate,
    /// The message is held until the rule is removed. Held messages are then delivered in order.
    Hold,
}

/// A network rule. The first rule that matches, and whose random draw succeeds, decides about a
/// message. Without one, [`NetworkShape`] does.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Rule {
    pub name: String,
    pub from: Hosts,
    pub to: Hosts,
    /// How many of a million matching messages the rule applies to.
    pub chance_ppm: u32,
    pub verdict: Verdict,
}

/// Name in reports of rules that let nothing through.
pub const PARTITION: &str = "partition";
/// Names of the faults that end a process without warning.
pub const CRASHES: [&str; 4] = ["kill", "power_loss", "power_loss_all", "wipe"];

impl Rule {
    /// Whether the rule lets nothing through.
    pub fn cuts_off(&self) -> bool {
        self.chance_ppm == 1_000_000 && matches!(self.verdict, Verdict::Drop | Verdict::Hold)
    }
}

/// A fault or another event. One that does not apply at its time (starting a running host) has no
/// effect, and the trace records that.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(tag = "do", rename_all = "snake_case", deny_unknown_fields)]
pub enum Fault {
    /// The process is killed. Unsynced writes survive, as after `kill -9`.
    Kill {
        host: HostId,
    },
    /// The host loses power. Each unsynced write is kept, lost or torn at random.
    PowerLoss {
        host: HostId,
        /// Lose power during this call of the host's disk, counted from 1 from now on. 0: at once.
        #[serde(default, skip_serializing_if = "is_zero")]
        at_call: u32,
    },
    /// All hosts lose power at the same moment.
    PowerLossAll,
    /// The process is asked to stop, as with SIGTERM.
    Stop {
        host: HostId,
    },
    /// Starts the node of a host that is down. A new node joins the fleet.
    Start {
        host: HostId,
    },
    Pause {
        host: HostId,
    },
    Resume {
        host: HostId,
    },
    /// Kills the process and empties the data folder. The next start joins as a new node.
    Wipe {
        host: HostId,
    },
    /// Saves an image of the host's disk, like a snapshot of a virtual machine.
    SaveDisk {
        host: HostId,
    },
    /// Kills the process and restores the disk from its last image.
    SetBackDisk {
        host: HostId,
    },
    /// Copies the disk of `host` to host `to`, which has never been started. Both then start as the
    /// same node.
    CloneDisk {
        host: HostId,
        to: HostId,
    },
    /// Kills the process. The host has a new address at its next start.
    Move {
        host: HostId,
    },
    /// Runs `longshore leave` on this host.
    Leave {
        host: HostId,
    },
    /// Runs `longshore node rm` for this host's node, on another node.
    Remove {
        host: HostId,
    },
    /// Runs `longshore recover apply` until it succeeds. The hosts in `lost` are down and given up.
    Recover {
        lost: Vec<HostId>,
    },

    AddRule {
        rule: Rule,
    },
    /// Removes the rules with this name.
    RemoveRule {
        name: String,
    },
    /// Removes all rules.
    HealNetwork,

    StepWallClock {
        host: HostId,
        by_ms: i64,
    },
    SetDrift {
        host: HostId,
        drift_ppm: i32,
    },

    SlowDisk {
        host: HostId,
        sync: Latency,
    },
    /// The disk is full, or, if `full` is false, has space again.
    FullDisk {
        host: HostId,
        full: bool,
    },
    /// The next sync fails.
    FailSync {
        host: HostId,
    },
    /// The next read of file contents fails.
    FailRead {
        host: HostId,
    },
    /// A random bit flips in a file of the log or of a snapshot.
    Rot {
        host: HostId,
    },
    /// A bit flips in one random blob of the stored images, or in all. With `vanish` they are deleted.
    DamageLayers {
        host: HostId,
        all: bool,
        vanish: bool,
    },
    RegistryDown,
    RegistryUp,

    /// The host supports only the formats of this version from its next start on.
    Install {
        host: HostId,
        version: String,
    },
    /// The host has this weight from its next start on.
    Weigh {
        host: HostId,
        weight: u32,
    },
    /// Runs `longshore node update --availability drain` or `active` for this host.
    Drain {
        host: HostId,
    },
    Undrain {
        host: HostId,
    },
    /// Runs `longshore ring pause`, `resume` or `rebalance`.
    PauseRing,
    ResumeRing,
    RebalanceRing,

    EngineDown {
        host: HostId,
    },
    EngineUp {
        host: HostId,
    },
    /// Changes the behaviour of future pulls.
    EnginePulls {
        host: HostId,
        pulls: PullBehaviour,
    },
    /// Changes the behaviour of future calls that create, start, stop or remove a container.
    /// Hanging calls return when calls work again.
    EngineCalls {
        host: HostId,
        calls: CallBehaviour,
        /// Percentage of the calls that are affected.
        percent: u32,
    },
    /// The guard starts again, and has lost its note of the containers that it watches.
    GuardForgets {
        host: HostId,
    },
    /// The engine loses all its images.
    EngineForgets {
        host: HostId,
    },
    /// The health checks of all containers fail. Each recovers when its container is restarted.
    ContainersAil {
        host: HostId,
    },
    /// The host loses power, and never returns.
    Die {
        host: HostId,
    },
    /// A command of the operator in the profile `applications`.
    Order {
        project: String,
        order: applications::Order,
    },
    Mishap {
        project: String,
        mishap: crate::observation::applications::Mishap,
    },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum PullBehaviour {
    Works,
    Slow {
        step: Latency,
    },
    Hangs {
        after_steps: u32,
    },
    Fails {
        after_steps: u32,
    },
    /// The engine goes down during the pull.
    Crashes {
        after_steps: u32,
    },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum CallBehaviour {
    Works,
    /// The call takes this long until its effect, and this long again until its reply.
    Slow {
        each: Latency,
    },
    /// The call never returns. `effect`: whether it takes effect.
    Hangs {
        effect: bool,
    },
    /// The call reports a failure. With `effect` it succeeded, and the report is false.
    Fails {
        effect: bool,
    },
    /// The call takes effect, but the connection breaks before the reply.
    LosesReply,
    /// The engine goes down, before the call takes effect or after it.
    Crashes {
        effect: bool,
    },
}
