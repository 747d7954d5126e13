//! Validates plans, since they may come from edited files.

use longshore_core::ring::GroupCount;

use super::{CallBehaviour, Fault, HostId, Hosts, Latency, PARTITION, Plan, PullBehaviour, Verdict};

/// Most hosts of a fleet, as many as the product supports. A run with 300 hosts takes minutes.
pub const HOSTS_MAX: usize = 1_000;

/// Most clients that are root, and most that are users.
pub(crate) const CLIENTS_MAX: u32 = 64;

/// Longest phase: one day. Virtual time is fast, but a typing error must not run for hours.
const PHASE_MAX_MS: u64 = 24 * 60 * 60 * 1000;

/// Largest deviation of a clock's rate: 20 %. With it, a lease measured by the slowest clock still
/// ends within the lease and its grace period in true time.
const DRIFT_MAX_PPM: i32 = 200_000;

const MILLION: u32 = 1_000_000;

/// Limits for the data bytes of a log segment. It must be a multiple of the log's block size, and
/// have space for the largest small record and for a batch of a few dozen commands.
const SEGMENT_BLOCK_BYTES: u32 = 4096;
const SEGMENT_MIN_BYTES: u32 = 64 << 10;
const SEGMENT_MAX_BYTES: u32 = 64 << 20;

impl Plan {
    /// Checks that the plan can be run.
    ///
    /// # Errors
    /// With the first problem found.
    pub fn check(&self) -> Result<(), String> {
        let hosts = self.fleet.hosts.len();
        ensure((1..=HOSTS_MAX).contains(&hosts), || {
            format!("fleet: there must be 1 to {HOSTS_MAX} hosts, not {hosts}")
        })?;
        ensure(!self.fleet.hosts[0].late, || "host 1 founds the fleet and cannot be late".into())?;
        for (index, host) in self.fleet.hosts.iter().enumerate() {
            let at = format!("host {}", index + 1);
            check_drift(host.drift_ppm).map_err(|what| format!("{at}: {what}"))?;
            check_latency(&host.disk.sync).map_err(|what| format!("{at}: disk: {what}"))?;
            check_latency(&host.engine.step).map_err(|what| format!("{at}: engine: {what}"))?;
        }
        let network = &self.fleet.network;
        for each in [&network.near, &network.far] {
            check_latency(each).map_err(|what| format!("network: {what}"))?;
        }
        for (name, chance) in [
            ("loss_ppm", network.loss_ppm),
            ("duplicate_ppm", network.duplicate_ppm),
            ("reorder_ppm", network.reorder_ppm),
        ] {
            check_chance(chance).map_err(|what| format!("network: {name}: {what}"))?;
        }
        let segment = self.fleet.segment_bytes;
        ensure(
            segment.is_multiple_of(SEGMENT_BLOCK_BYTES)
                && (SEGMENT_MIN_BYTES..=SEGMENT_MAX_BYTES).contains(&segment),
            || {
                format!(
                    "segment_bytes is {segment}, but must be a multiple of {SEGMENT_BLOCK_BYTES} from \
                     {SEGMENT_MIN_BYTES} to {SEGMENT_MAX_BYTES}"
                )
            },
        )?;
        ensure(self.fleet.snapshot_entries > 0, || "snapshot_entries must be at least 1".into())?;
        if let Some(ring) = &self.fleet.ring {
            GroupCount::new(ring.groups).map_err(|error| format!("ring: {error}"))?;
            ensure(matches!(ring.replication, 1 | 3 | 5), || {
                format!("ring: replication is {}, but must be 1, 3 or 5", ring.replication)
            })?;
        }
        self.check_load()?;
        for (name, ms) in [("fault_ms", self.fault_ms), ("settle_ms", self.settle_ms)] {
            ensure((1..=PHASE_MAX_MS).contains(&ms), || {
                format!("{name} is {ms}, but must be from 1 to {PHASE_MAX_MS}")
            })?;
        }
        for host in &self.unhealed {
            self.check_host(*host).map_err(|what| format!("unhealed: {what}"))?;
        }
        let mut last_ms = 0;
        for (index, scheduled) in self.faults.iter().enumerate() {
            let at = |what: String| format!("fault {} ({} ms): {what}", index + 1, scheduled.at_ms);
            ensure(scheduled.at_ms >= last_ms, || at("faults must be sorted by time".into()))?;
            ensure(scheduled.at_ms <= self.fault_ms, || {
                at("its time is after the fault phase (fault_ms)".into())
            })?;
            last_ms = scheduled.at_ms;
            self.check_fault(&scheduled.fault).map_err(at)?;
        }
        Ok(())
    }

    fn check_load(&self) -> Result<(), String> {
        let load = &self.load;
        ensure((1..=CLIENTS_MAX).contains(&load.clients), || {
            format!("load: clients must be 1 to {CLIENTS_MAX}, not {}", load.clients)
        })?;
        ensure(load.keys >= 1, || "load: keys must be at least 1".into())?;
        ensure(load.timeout_ms >= 1, || "load: timeout_ms must be at least 1".into())?;
        ensure(load.writes + load.reads + load.pulls + load.runs + load.others >= 1, || {
            "load: at least one of writes, reads, pulls, runs and others must be above 0".into()
        })?;
        if let Some(ring) = &load.ring {
            ensure(ring.steady >= 1 && ring.volatile >= 1, || {
                "load: ring: steady and volatile must be at least 1".into()
            })?;
            ensure(ring.hot_percent <= 100, || {
                format!("load: ring: hot_percent is {}, but may be at most 100", ring.hot_percent)
            })?;
        }
        if let Some(users) = &load.users {
            ensure((1..=CLIENTS_MAX).contains(&users.clients), || {
                format!("load: users: clients must be 1 to {CLIENTS_MAX}, not {}", users.clients)
            })?;
            check_latency(&users.think).map_err(|what| format!("load: users: think: {what}"))?;
            check_latency(&users.changes).map_err(|what| format!("load: users: changes: {what}"))?;
        }
        let mut last_ms = 0;
        if !load.demands.is_sorted_by_key(|demand| demand.at_ms)
            || load.demands.iter().any(|it| it.load > 1 << 20)
        {
            return Err("load: demands must be sorted by time, and at most 1048576".to_owned());
        }
        if let Some(it) = &load.applications {
            ensure(!it.projects.is_empty(), || "load: there is no project".into())?;
            it.question.iter().flat_map(|it| &it.hosts).try_for_each(|host| self.check_host(*host))?;
        }
        for project in load.applications.iter().flat_map(|it| &it.projects) {
            let has_service = project.database.is_some() || project.worker || project.web;
            ensure(has_service, || format!("{} needs `database`, `worker` or `web`", project.name))?;
            self.check_host(project.on).map_err(|what| format!("load: {}: {what}", project.name))?;
        }
        if let Some(restores) = &load.restores {
            restores.check(&self.fleet.hosts).map_err(|what| format!("load: restores: {what}"))?;
        }
        if let Some(mirrored) = &load.mirrored {
            mirrored.check(&self.fleet.hosts).map_err(|what| format!("load: mirrored: {what}"))?;
        }
        if let Some(points) = &load.points {
            check_latency(&points.think).map_err(|what| format!("load: points: think: {what}"))?;
        }
        if let Some(images) = &load.images {
            check_latency(&images.think).map_err(|what| format!("load: images: think: {what}"))?;
            ensure((1_000..=PHASE_MAX_MS).contains(&images.grace_ms), || {
                format!("load: images: grace_ms must be from 1000 to {PHASE_MAX_MS}")
            })?;
        }
        if let Some(chain) = &load.transactions {
            ensure(chain.clients <= CLIENTS_MAX, || {
                format!("load: transactions: clients must be at most {CLIENTS_MAX}")
            })?;
            check_latency(&chain.think).map_err(|what| format!("load: transactions: think: {what}"))?;
        }
        if let Some(cache) = &load.cache {
            ensure(cache.clients <= CLIENTS_MAX, || {
                format!("load: cache: clients must be at most {CLIENTS_MAX}")
            })?;
            check_latency(&cache.think).map_err(|what| format!("load: cache: think: {what}"))?;
        }
        for calm in &load.calms {
            ensure(last_ms <= calm.from_ms && calm.from_ms < calm.to_ms, || {
                "load: calms must be sorted by time, and each must end after it begins".into()
            })?;
            last_ms = calm.to_ms;
        }
        check_latency(&load.think).map_err(|what| format!("load: think: {what}"))
    }

    fn check_fault(&self, fault: &Fault) -> Result<(), String> {
        if let Some(host) = fault.host() {
            self.check_host(host)?;
        }
        match fault {
            Fault::CloneDisk { to, .. } => self.check_host(*to),
            Fault::Order { project, .. } | Fault::Mishap { project, .. } => {
                ensure(self.load.project(project).is_some(), || format!("the load has no project {project}"))
            }
            Fault::AddRule { rule } => {
                check_chance(rule.chance_ppm)?;
                for host in listed_hosts(&rule.from).iter().chain(listed_hosts(&rule.to)) {
                    self.check_host(*host)?;
                }
                match &rule.verdict {
                    Verdict::Delay { latency } => check_latency(latency),
                    Verdict::Drop | Verdict::Duplicate | Verdict::Hold => Ok(()),
                }
            }
            Fault::SetDrift { drift_ppm, .. } => check_drift(*drift_ppm),
            Fault::SlowDisk { sync, .. } => check_latency(sync),
            Fault::EnginePulls { pulls: PullBehaviour::Slow { step }, .. } => check_latency(step),
            Fault::EngineCalls { calls, percent, .. } => {
                ensure(*percent <= 100, || format!("percent is {percent}, but may be at most 100"))?;
                match calls {
                    CallBehaviour::Slow { each } => check_latency(each),
                    _ => Ok(()),
                }
            }
            _ => Ok(()),
        }
    }

    fn check_host(&self, host: HostId) -> Result<(), String> {
        let hosts = self.fleet.hosts.len();
        ensure(host >= 1 && host as usize <= hosts, || {
            format!("there is no host {host}: hosts are numbered 1 to {hosts}")
        })
    }
}

impl Fault {
    /// The host that the fault applies to. `None` if it is not about a single host.
    pub fn host(&self) -> Option<HostId> {
        match self {
            Self::Kill { host }
            | Self::PowerLoss { host, .. }
            | Self::Stop { host }
            | Self::Start { host }
            | Self::Pause { host }
            | Self::Resume { host }
            | Self::Wipe { host }
            | Self::SaveDisk { host }
            | Self::SetBackDisk { host }
            | Self::CloneDisk { host, .. }
            | Self::Move { host }
            | Self::Install { host, .. }
            | Self::Leave { host }
            | Self::Remove { host }
            | Self::StepWallClock { host, .. }
            | Self::SetDrift { host, .. }
            | Self::SlowDisk { host, .. }
            | Self::FullDisk { host, .. }
            | Self::FailSync { host }
            | Self::FailRead { host }
            | Self::Rot { host }
            | Self::DamageLayers { host, .. }
            | Self::Weigh { host, .. }
            | Self::Drain { host }
            | Self::Undrain { host }
            | Self::EngineDown { host }
            | Self::EngineUp { host }
            | Self::EnginePulls { host, .. }
            | Self::EngineCalls { host, .. }
            | Self::EngineForgets { host }
            | Self::GuardForgets { host }
            | Self::Die { host }
            | Self::ContainersAil { host } => Some(*host),
            Self::PowerLossAll
            | Self::AddRule { .. }
            | Self::RemoveRule { .. }
            | Self::HealNetwork
            | Self::RegistryDown
            | Self::RegistryUp
            | Self::PauseRing
            | Self::ResumeRing
            | Self::RebalanceRing
            | Self::Order { .. }
            | Self::Mishap { .. }
            | Self::Recover { .. } => None,
        }
    }

    /// Name of the fault in reports. Rules that cut hosts off are counted separately from other
    /// rules.
    pub fn reported_as(&self) -> &'static str {
        match self {
            Self::AddRule { rule } if rule.cuts_off() => PARTITION,
            other => other.name(),
        }
    }

    /// Name of the fault in plans.
    pub fn name(&self) -> &'static str {
        match self {
            Self::Kill { .. } => "kill",
            Self::PowerLoss { .. } => "power_loss",
            Self::PowerLossAll => "power_loss_all",
            Self::Stop { .. } => "stop",
            Self::Start { .. } => "start",
            Self::Pause { .. } => "pause",
            Self::Resume { .. } => "resume",
            Self::Wipe { .. } => "wipe",
            Self::SaveDisk { .. } => "save_disk",
            Self::SetBackDisk { .. } => "set_back_disk",
            Self::CloneDisk { .. } => "clone_disk",
            Self::Move { .. } => "move",
            Self::Install { .. } => "install",
            Self::Leave { .. } => "leave",
            Self::Remove { .. } => "remove",
            Self::Recover { .. } => "recover",
            Self::AddRule { .. } => "add_rule",
            Self::RemoveRule { .. } => "remove_rule",
            Self::HealNetwork => "heal_network",
            Self::StepWallClock { .. } => "step_wall_clock",
            Self::SetDrift { .. } => "set_drift",
            Self::SlowDisk { .. } => "slow_disk",
            Self::FullDisk { .. } => "full_disk",
            Self::FailSync { .. } => "fail_sync",
            Self::FailRead { .. } => "fail_read",
            Self::Rot { .. } => "rot",
            Self::DamageLayers { .. } => "damage_layers",
            Self::RegistryDown => "registry_down",
            Self::RegistryUp => "registry_up",
            Self::Weigh { .. } => "weigh",
            Self::Drain { .. } => "drain",
            Self::Undrain { .. } => "undrain",
            Self::PauseRing => "pause_ring",
            Self::ResumeRing => "resume_ring",
            Self::RebalanceRing => "rebalance_ring",
            Self::EngineDown { .. } => "engine_down",
            Self::EngineUp { .. } => "engine_up",
            Self::EnginePulls { .. } => "engine_pulls",
            Self::EngineCalls { .. } => "engine_calls",
            Self::EngineForgets { .. } => "engine_forgets",
            Self::GuardForgets { .. } => "guard_forgets",
            Self::ContainersAil { .. } => "containers_ail",
            Self::Die { .. } => "die",
            Self::Order { .. } => "order",
            Self::Mishap { .. } => "mishap",
        }
    }
}

fn listed_hosts(hosts: &Hosts) -> &[HostId] {
    match hosts {
        Hosts::All => &[],
        Hosts::Only(hosts) | Hosts::Except(hosts) => hosts,
    }
}

fn check_latency(latency: &Latency) -> Result<(), String> {
    ensure(latency.min_us <= latency.max_us, || {
        format!("min_us {} is above max_us {}", latency.min_us, latency.max_us)
    })?;
    check_chance(latency.tail_ppm).map_err(|what| format!("tail_ppm: {what}"))
}

fn check_chance(chance: u32) -> Result<(), String> {
    ensure(chance <= MILLION, || format!("{chance} is above 1000000 parts per million"))
}

fn check_drift(ppm: i32) -> Result<(), String> {
    ensure((-DRIFT_MAX_PPM..=DRIFT_MAX_PPM).contains(&ppm), || {
        format!("drift_ppm is {ppm}, but must be from -{DRIFT_MAX_PPM} to {DRIFT_MAX_PPM}")
    })
}

fn ensure(is_right: bool, what: impl FnOnce() -> String) -> Result<(), String> {
    if is_right { Ok(()) } else { Err(what()) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::expand::{Options, expand};
    use crate::plan::{Rule, ScheduledFault};

    /// A change that invalidates a plan, and the expected error.
    type Case = (fn(&mut Plan), &'static str);

    #[test]
    fn invalid_plans_are_refused_with_a_reason() {
        let cases: [Case; 15] = [
            (|p| p.fleet.hosts.clear(), "there must be 1 to 1000 hosts, not 0"),
            (|p| p.fleet.hosts[0].late = true, "cannot be late"),
            (|p| p.fleet.hosts[1].drift_ppm = 600_000, "host 2: drift_ppm is 600000"),
            (|p| p.fleet.hosts[0].disk.sync = Latency::even(2, 1), "host 1: disk: min_us 2 is above"),
            (|p| p.fleet.network.loss_ppm = 1_000_001, "network: loss_ppm: 1000001"),
            (|p| p.fleet.segment_bytes = 65_537, "segment_bytes is 65537"),
            (|p| p.fleet.snapshot_entries = 0, "snapshot_entries"),
            (|p| p.load.clients = 0, "clients must be 1 to 64"),
            (|p| p.load.keys = 0, "keys must be at least 1"),
            (
                |p| {
                    let load = &mut p.load;
                    (load.writes, load.reads, load.pulls, load.runs, load.others) = (0, 0, 0, 0, 0);
                },
                "must be above 0",
            ),
            (|p| p.fault_ms = 0, "fault_ms is 0"),
            (|p| p.unhealed = vec![9], "unhealed: there is no host 9"),
            (
                |p| {
                    let fault = Fault::Kill { host: 0 };
                    p.faults.insert(0, ScheduledFault { at_ms: 0, fault });
                },
                "fault 1 (0 ms): there is no host 0",
            ),
            (
                |p| {
                    let fault = Fault::HealNetwork;
                    p.faults = vec![ScheduledFault { at_ms: p.fault_ms + 1, fault }];
                },
                "after the fault phase",
            ),
            (
                |p| {
                    let rule = Rule {
                        name: "r".into(),
                        from: Hosts::Only(vec![7]),
                        to: Hosts::All,
                        chance_ppm: 5,
                        verdict: Verdict::Drop,
                    };
                    p.faults = vec![ScheduledFault { at_ms: 1, fault: Fault::AddRule { rule } }];
                },
                "there is no host 7",
            ),
        ];
        for (spoil, expected) in cases {
            let mut plan = expand(1, &Options { nodes: Some(3), ..Options::default() });
            assert_eq!(plan.check(), Ok(()));
            spoil(&mut plan);
            let error = plan.check().unwrap_err();
            assert!(error.contains(expected), "{error} (expected: {expected})");
        }
    }

    #[test]
    fn unknown_fields_are_refused() {
        let read =
            |text: &str| serde_json::from_str::<ScheduledFault>(text).map_err(|error| error.to_string());
        assert!(read(r#"{"at_ms": 1, "do": "heal_network"}"#).is_ok());
        for (text, expected) in [
            (r#"{"at_ms": 1, "do": "kill", "hots": 1}"#, "unknown field `hots`"),
            (r#"{"at_ms": 1, "do": "kil", "host": 1}"#, "unknown variant `kil`"),
            (r#"{"do": "kill", "host": 1}"#, "missing field `at_ms`"),
            (r#"{"at_ms": -1, "do": "kill", "host": 1}"#, "at_ms: invalid value"),
        ] {
            let error = read(text).unwrap_err();
            assert!(error.contains(expected), "{text}: {error}");
        }
    }

    #[test]
    fn names_match_the_json_format() {
        for seed in 0..50 {
            for scheduled in expand(seed, &Options::default()).faults {
                let json = serde_json::to_value(&scheduled).unwrap();
                assert_eq!(json["do"], scheduled.fault.name());
                assert_eq!(
                    json.get("host").and_then(|host| host.as_u64()),
                    scheduled.fault.host().map(u64::from)
                );
            }
        }
    }
}
