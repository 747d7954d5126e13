//! Checks containers as engines see them: which host may start one, how long two equal ones may run
//! at once, and which exist in the end.
//!
//! An engine cannot be fenced. So the guarantees are that a node asks the log before it starts a
//! container, stops a container that it could not record before its lease ended, and removes a
//! container as soon as it learns that the log assigns it to another node. Almost everything *may*
//! happen on a host whose process is paused or whose engine gives false replies. Most rules
//! therefore apply to *steady* hosts only: their process has run, and their engine has been
//! healthy, for [`STEADY_NS`] without interruption.
//!
//! A container belongs to a *unit*: a part of an operation, or a copy of a kept run. The attempts
//! at a copy belong to several operations, whose order in the log is the order of the attempts. The
//! rules:
//! - A host never runs two containers of one unit at once.
//! - A steady host does not start a container after a later attempt at the unit has started
//!   elsewhere.
//! - While the lease is valid under which a steady host started a container, no other host starts a
//!   later attempt at the same part.
//! - Once another host has started a later attempt at a part, every host that has been steady since
//!   it started an earlier one has stopped that.
//! - A steady host that receives nothing from other hosts, and is not a quorum by itself, starts
//!   nothing, since it cannot have asked the log.
//! - A steady host starts no part whose cancellation was acknowledged, and no copy of a run that
//!   was stopped or removed.
//! - A container with a named volume only starts on the host where it ran before, which has its
//!   data.
//! - Steady hosts restart the copies of a run with failing health checks one after another.
//! - The fleet knows a run until a client removes it.
//! - Liveness: once the fleet has settled, each wanted copy of a run has one running container, and
//!   no run has any others. After that none of them ends.
//!
//! Hosts that stay broken are not checked, nor are hosts that are cut off from one of these which
//! leads a group. Groups without a leader since the faults ended may have lost a majority to wipes,
//! so their containers count as undecided.

mod homes;
mod judge;
mod recoveries;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use longshore_core::ring::GroupCount;
use longshore_model::container::LABEL_PREFIX;
use longshore_model::operations::{CopyId, GRACE_MS, LEASE_MS, OperationId, Origin, SubOperationId};

use self::homes::{Place, VolumeHosts};
use self::recoveries::HealthRestarts;
use super::calls::{CallEvent, Calls, Invoked, seconds};
use super::liveness::disturbed_links;
use super::unsafe_at;
use crate::observation::{
    Call, Change, Checker, EngineCondition, LogPosition, Observation, Outcome, Property, RunShape, Seen,
    VOLUME_LABEL, Verified, Violation,
};
use crate::plan::{Fault, HostId, Plan, TransportKind, Verdict};

pub(super) const NAME: &str = "containers";
/// Longer than any call of a healthy engine, and than a call that was already running when a slow
/// engine became healthy.
const STEADY_NS: u64 = 8_000_000_000;
/// How much later than the log the holder of a lease may see it end. Clocks may run 20 % fast or
/// slow.
const DRIFT_NS: u64 = 3_000_000_000;
/// Longest time on a steady host between the log's permission for an attempt and the start of the
/// container. For networks that delay replies, see [`Containers::slack_ns`].
const ANSWERED_NS: u64 = 1_500_000_000;
/// Time after the start of a container in which its lease is certainly still valid, whatever the
/// clocks do.
const HELD_NS: u64 = 10_000_000_000;

/// Order of the attempts at a unit: position of the operation in the log, then the token.
type Order = (u64, u32, u32);

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Unit {
    Part(SubOperationId),
    Copy(CopyId),
}

fn unit_of(origin: &Origin) -> Unit {
    origin.kept.map_or(Unit::Part(origin.sub), Unit::Copy)
}

fn order_of(origin: &Origin) -> Order {
    let OperationId { index, position, .. } = origin.sub.operation;
    (index, position, origin.token)
}

/// A running container.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Running {
    host: HostId,
    name: String,
    origin: Origin,
    since_ns: u64,
    /// Whether its host was steady when it started.
    was_steady: bool,
}

/// Start of the latest attempt at a unit.
#[derive(Debug, Clone, Copy)]
struct Latest {
    order: Order,
    host: HostId,
    at_ns: u64,
}

#[derive(Debug, Default, Clone, Copy)]
struct HostState {
    /// Since when the process has run without a pause. `None` if it does not run.
    process_ns: Option<u64>,
    /// Since when the engine has been healthy. `None` if it is not.
    engine_ns: Option<u64>,
    /// Last time that the engine was unreliable.
    unreliable_ns: Option<u64>,
    is_unreliable: bool,
    /// Last start of a process.
    began_ns: u64,
    pulls: usize,
}

impl HostState {
    /// Whether the process has run and the engine has been healthy since then.
    fn is_steady_since(&self, since_ns: u64) -> bool {
        let since = |ns: Option<u64>| ns.is_some_and(|ns| ns <= since_ns);
        since(self.process_ns) && since(self.engine_ns)
    }
}

/// The state of a run that clients have requested.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum DesiredState {
    Up,
    /// Stopped by a change that was acknowledged at this time.
    Stopped(u64),
    Removed(u64),
    /// A change is running, or has an unknown outcome.
    Unclear,
}

#[derive(Debug)]
struct Run {
    copies: u32,
    has_volume: bool,
    wanted: DesiredState,
    /// The desired state before the running change.
    before: DesiredState,
    /// A client has requested the removal, with any outcome.
    removal_asked: bool,
}

/// An earlier attempt that must have stopped by `due_ns`, since a later one has started.
#[derive(Debug)]
struct Overlap {
    start: u64,
    later: Latest,
    due_ns: u64,
}

#[derive(Debug)]
pub struct Containers {
    groups: GroupCount,
    unhealed: BTreeSet<HostId>,
    /// Pairs of a host that stays broken and another one with a remaining network rule between
    /// them.
    disturbed_links: BTreeSet<(HostId, HostId)>,
    /// How long after the log's permission a container may start.
    slack_ns: u64,
    /// A host that stays broken may still look alive, and get work.
    half_broken: bool,
    has_engine: BTreeSet<HostId>,
    /// Replies arrive at once or never.
    is_prompt: bool,
    calls: Calls,
    /// Hosts that receive nothing from other hosts, and since when.
    deaf: BTreeMap<HostId, u64>,
    /// Number of voters of each group, as reported by the host's replica.
    voters: BTreeMap<(HostId, u32), usize>,
    hosts: BTreeMap<HostId, HostState>,
    running: BTreeMap<u64, Running>,
    latest: BTreeMap<Unit, Latest>,
    overlaps: Vec<Overlap>,
    homes: VolumeHosts,
    recoveries: HealthRestarts,
    runs: BTreeMap<LogPosition, Run>,
    /// Cancelled parts by operation, with the time of the acknowledgement.
    cancelled: BTreeMap<LogPosition, (BTreeSet<u32>, u64)>,
    healed_ns: Option<u64>,
    /// Leaders of each group since the faults ended.
    led: BTreeMap<u32, BTreeSet<HostId>>,
    settled_ns: Option<u64>,
    starts: u64,
    undecided: u64,
}

impl Containers {
    pub fn new(plan: &Plan) -> Self {
        let late = |fault: &Fault| match fault {
            Fault::AddRule { rule } => matches!(rule.verdict, Verdict::Hold | Verdict::Delay { .. }),
            Fault::SlowDisk { .. } => true,
            _ => false,
        };
        let is_prompt = plan.transport == TransportKind::Memory
            && !plan.faults.iter().any(|scheduled| late(&scheduled.fault));
        let last =
            |host: HostId| plan.faults.iter().rev().find(|scheduled| scheduled.fault.host() == Some(host));
        let is_gone = |host: HostId| {
            last(host).is_some_and(|last| matches!(last.fault, Fault::Kill { .. } | Fault::Pause { .. }))
        };
        let engines = (1..).zip(&plan.fleet.hosts).filter(|(_, shape)| shape.engine.present);
        Self {
            groups: plan.fleet.groups(),
            unhealed: plan.unhealed.iter().copied().collect(),
            disturbed_links: disturbed_links(plan),
            half_broken: plan.unhealed.iter().any(|host| !is_gone(*host)),
            slack_ns: if is_prompt { ANSWERED_NS } else { (LEASE_MS + GRACE_MS) * 1_000_000 },
            has_engine: engines.map(|(host, _)| host).collect(),
            is_prompt,
            calls: Calls::default(),
            deaf: BTreeMap::new(),
            voters: BTreeMap::new(),
            hosts: BTreeMap::new(),
            running: BTreeMap::new(),
            latest: BTreeMap::new(),
            overlaps: Vec::new(),
            homes: VolumeHosts::default(),
            recoveries: HealthRestarts::default(),
            runs: BTreeMap::new(),
            cancelled: BTreeMap::new(),
            healed_ns: None,
            led: BTreeMap::new(),
            settled_ns: None,
            starts: 0,
            undecided: 0,
        }
    }

    fn place(&self, id: OperationId) -> LogPosition {
        LogPosition { group: self.groups.group_of(id.partition).0, index: id.index, position: id.position }
    }

    fn home_of(&self, origin: &Origin) -> Place {
        match origin.kept {
            Some(CopyId { run, copy }) => (self.place(run), copy),
            None => (self.place(origin.sub.operation), origin.sub.index),
        }
    }

    fn host(&mut self, host: HostId) -> &mut HostState {
        self.hosts.entry(host).or_insert(HostState { engine_ns: Some(0), ..HostState::default() })
    }

    fn is_steady(&self, host: HostId, at_ns: u64) -> bool {
        let since_ns = at_ns.saturating_sub(STEADY_NS);
        self.hosts.get(&host).is_some_and(|state| state.is_steady_since(since_ns))
    }

    fn container_started(&mut self, at_ns: u64, start: u64, it: Running) -> Result<(), String> {
        self.starts += 1;
        let (unit, order, host) = (unit_of(&it.origin), order_of(&it.origin), it.host);
        let others = || self.running.values().filter(|other| unit_of(&other.origin) == unit);
        if let Some(other) = others().find(|other| other.host == host) {
            return Err(format!(
                "host {host} started {} ({:?}) at {}, while {} ({:?}) for the same unit has been running \
                 there since {}",
                it.name,
                it.origin,
                seconds(at_ns),
                other.name,
                other.origin,
                seconds(other.since_ns)
            ));
        }
        if it.was_steady {
            self.may_start(at_ns, &it)?;
        }
        for (earlier, other) in &self.running {
            if other.origin.sub != it.origin.sub || order_of(&other.origin) >= order {
                continue;
            }
            let state = self.hosts.get(&other.host).copied().unwrap_or_default();
            let was_reliable = !state.is_unreliable
                && state.unreliable_ns.is_none_or(|ns| ns < other.since_ns)
                && state.began_ns < other.since_ns;
            if self.is_prompt && other.was_steady && was_reliable && at_ns < other.since_ns + HELD_NS {
                return Err(format!(
                    "host {host} started {} (attempt {}) at {}, although host {} started attempt {} \
                     at {} and its lease is still valid",
                    it.name,
                    it.origin.token,
                    seconds(at_ns),
                    other.host,
                    other.origin.token,
                    seconds(other.since_ns)
                ));
            }
            let later = Latest { order, host, at_ns };
            self.overlaps.push(Overlap { start: *earlier, later, due_ns: at_ns + DRIFT_NS });
        }
        let latest = self.latest.entry(unit).or_insert(Latest { order, host, at_ns });
        if order > latest.order {
            *latest = Latest { order, host, at_ns };
        }
        self.running.insert(start, it);
        Ok(())
    }

    /// Checks the rules for containers that a steady host must not start.
    fn may_start(&self, at_ns: u64, it: &Running) -> Result<(), String> {
        let (host, name, order) = (it.host, &it.name, order_of(&it.origin));
        if let Some(later) = self.latest.get(&unit_of(&it.origin)).filter(|latest| latest.order > order)
            && at_ns > later.at_ns + DRIFT_NS
        {
            return Err(format!(
                "steady host {host} started {name} ({:?}) at {}, although host {} had started its successor \
                 at {}",
                it.origin,
                seconds(at_ns),
                later.host,
                seconds(later.at_ns)
            ));
        }
        let group = self.place(it.origin.kept.map_or(it.origin.sub.operation, |copy| copy.run)).group;
        let is_quorum = self.voters.get(&(host, group)).is_some_and(|voters| *voters <= 1);
        if let Some(since_ns) = self.deaf.get(&host)
            && !is_quorum
            && at_ns > since_ns + ANSWERED_NS
        {
            return Err(format!(
                "steady host {host} started {name} ({:?}) at {}, although it has received nothing from other \
                 hosts since {}: it cannot have asked the log",
                it.origin,
                seconds(at_ns),
                seconds(*since_ns)
            ));
        }
        if let Some((parts, since_ns)) = self.cancelled.get(&self.place(it.origin.sub.operation))
            && parts.contains(&it.origin.sub.index)
            && at_ns > since_ns + self.slack_ns
        {
            return Err(format!(
                "steady host {host} started {name} at {}, although its cancellation was acknowledged at {}",
                seconds(at_ns),
                seconds(*since_ns)
            ));
        }
        let run = it.origin.kept.and_then(|copy| self.runs.get(&self.place(copy.run)));
        match run.map(|run| run.wanted) {
            Some(DesiredState::Stopped(since_ns) | DesiredState::Removed(since_ns))
                if at_ns > since_ns + self.slack_ns =>
            {
                Err(format!(
                    "steady host {host} started {name} at {}, although its run was stopped or removed at {}",
                    seconds(at_ns),
                    seconds(since_ns)
                ))
            }
            _ => Ok(()),
        }
    }

    fn container_ended(&mut self, at_ns: u64, start: u64) -> Result<(), Violation> {
        let Some(it) = self.running.remove(&start) else { return Ok(()) };
        self.recoveries.ended(start, &it, at_ns);
        let Some(settled_ns) = self.settled_ns else { return Ok(()) };
        let is_wanted = it.origin.kept.is_some_and(|copy| {
            let run = self.runs.get(&self.place(copy.run)).filter(|run| run.wanted == DesiredState::Up);
            run.is_some_and(|run| !self.may_wait(run, (self.place(copy.run), copy.copy)))
        });
        let was_there = self.unhealed.is_empty() && it.since_ns < settled_ns;
        if is_wanted && was_there {
            let what = format!(
                "on host {}, {} ended at {}, although it was wanted and the fleet had settled at {}",
                it.host,
                it.name,
                seconds(at_ns),
                seconds(settled_ns)
            );
            return Err(Violation { promise: Property::Liveness, checker: NAME.into(), at_ns, what });
        }
        Ok(())
    }

    /// Reports earlier attempts that should have stopped by now.
    fn check_overlaps(&mut self, at_ns: u64) -> Result<(), String> {
        let (due, rest): (Vec<Overlap>, Vec<Overlap>) =
            std::mem::take(&mut self.overlaps).into_iter().partition(|overlap| overlap.due_ns < at_ns);
        self.overlaps = rest;
        for Overlap { start, later, due_ns } in due {
            let Some(it) = self.running.get(&start) else { continue };
            let since_ns = it.since_ns.saturating_sub(STEADY_NS);
            if self.hosts.get(&it.host).is_some_and(|state| state.is_steady_since(since_ns)) {
                return Err(format!(
                    "steady host {} still runs {} (attempt {}, since {}) at {}, although its lease has ended \
                     and host {} has run a later attempt since {}",
                    it.host,
                    it.name,
                    it.origin.token,
                    seconds(it.since_ns),
                    seconds(due_ns),
                    later.host,
                    seconds(later.at_ns)
                ));
            }
        }
        Ok(())
    }

    fn call_began(&mut self, invoked: &Invoked) {
        if let Call::Change { at, change } = invoked.what
            && let Some(run) = self.runs.get_mut(&at)
        {
            run.before = std::mem::replace(&mut run.wanted, DesiredState::Unclear);
            run.removal_asked |= change == Change::Remove;
        }
    }

    fn call_ended(&mut self, invoked: &Invoked, outcome: &Outcome, at_ns: u64) -> Result<(), String> {
        match (&invoked.what, outcome) {
            (
                Call::Submit { run: Some(RunShape { copies, kept: true, has_volume }), .. },
                Outcome::Submitted(at),
            ) => {
                let run = Run {
                    copies: *copies,
                    has_volume: *has_volume,
                    wanted: DesiredState::Up,
                    before: DesiredState::Up,
                    removal_asked: false,
                };
                self.runs.entry(*at).or_insert(run);
            }
            (Call::Cancel { at, .. }, Outcome::Cancelled(parts)) => {
                self.cancelled.entry(*at).or_insert((parts.clone(), at_ns));
            }
            (Call::Change { at, change }, outcome) => {
                let Some(run) = self.runs.get_mut(at) else { return Ok(()) };
                let is_clear = run.before != DesiredState::Unclear;
                run.wanted = match (change, outcome) {
                    (Change::Remove, Outcome::Done) => DesiredState::Removed(at_ns),
                    (_, Outcome::Missing) if run.removal_asked => DesiredState::Removed(at_ns),
                    (_, Outcome::Missing) => {
                        return Err(format!(
                            "call {} was told at {} that run {at} does not exist, but no client has removed \
                             it",
                            invoked.call,
                            seconds(at_ns)
                        ));
                    }
                    (Change::Stop, Outcome::Done) if is_clear => DesiredState::Stopped(at_ns),
                    (Change::Start, Outcome::Done) if is_clear => DesiredState::Up,
                    (_, Outcome::Refused(_)) => run.before,
                    _ => DesiredState::Unclear,
                };
            }
            _ => {}
        }
        Ok(())
    }

    fn host_changed(&mut self, at_ns: u64, seen: &Seen) {
        match seen {
            Seen::Started { host, .. } => {
                let state = self.host(*host);
                (state.process_ns, state.began_ns) = (Some(at_ns), at_ns);
            }
            Seen::Resumed { host } => {
                let state = self.host(*host);
                if state.process_ns.is_none() {
                    state.process_ns = Some(at_ns);
                }
            }
            Seen::Paused { host } | Seen::Ended { host, .. } => self.host(*host).process_ns = None,
            Seen::Engine { host, condition } => {
                let state = self.host(*host);
                state.engine_ns = (*condition == EngineCondition::Well).then_some(at_ns);
                let is_unreliable = *condition == EngineCondition::Unreliable;
                if is_unreliable || state.is_unreliable {
                    state.unreliable_ns = Some(at_ns);
                }
                state.is_unreliable = is_unreliable;
            }
            Seen::Deaf { hosts } => {
                let begun: BTreeMap<HostId, u64> = std::mem::take(&mut self.deaf);
                let since = |host: &HostId| begun.get(host).copied().unwrap_or(at_ns);
                self.deaf = hosts.iter().map(|host| (*host, since(host))).collect();
            }
            Seen::Status { host, status } => {
                self.voters.insert((*host, status.group), status.voters.len());
                if status.is_leader && self.healed_ns.is_some() {
                    self.led.entry(status.group).or_default().insert(*host);
                }
            }
            Seen::ContainerAils { start } => self.recoveries.ails(*start),
            Seen::Wiped { host } => self.homes.wiped(*host),
            Seen::PullBegan { host, .. } => self.host(*host).pulls += 1,
            Seen::PullEnded { host, .. } => self.host(*host).pulls -= 1,
            _ => {}
        }
    }
}

/// The origin of a container that the fleet created.
fn origin_of(name: &str, labels: &BTreeMap<String, String>) -> Option<Origin> {
    Origin::of(labels, name, labels.get(&format!("{LABEL_PREFIX}fleet"))?)
}

impl Checker for Containers {
    fn name(&self) -> &'static str {
        NAME
    }

    fn see(&mut self, observation: &Observation) -> Result<(), Violation> {
        let at_ns = observation.at_ns;
        let is_unsafe = |what: String| unsafe_at(NAME, at_ns, what);
        self.check_overlaps(at_ns).map_err(is_unsafe)?;
        match &observation.seen {
            Seen::ContainerStarted { host, start, name, labels } => {
                let Some(origin) = origin_of(name, labels) else { return Ok(()) };
                let was_steady = self.is_steady(*host, at_ns);
                let it = Running { host: *host, name: name.clone(), origin, since_ns: at_ns, was_steady };
                if labels.contains_key(VOLUME_LABEL) {
                    let place = self.home_of(&origin);
                    self.homes.started(place, &it).map_err(is_unsafe)?;
                }
                self.recoveries.started(&it).map_err(is_unsafe)?;
                self.container_started(at_ns, *start, it).map_err(is_unsafe)
            }
            Seen::ContainerEnded { start, .. } => self.container_ended(at_ns, *start),
            Seen::Healed => {
                self.healed_ns = Some(at_ns);
                Ok(())
            }
            Seen::Settled => {
                self.settled_ns = Some(at_ns);
                self.check_settled(at_ns)
            }
            Seen::Ending if self.settled_ns.is_some() => self.check_settled(at_ns),
            seen => {
                self.host_changed(at_ns, seen);
                // Taken out, since the event borrows it.
                let mut calls = std::mem::take(&mut self.calls);
                let looked_at = match calls.see(observation) {
                    Some((_, CallEvent::Invoked(invoked))) => {
                        self.call_began(invoked);
                        Ok(())
                    }
                    Some((_, CallEvent::Completed(invoked, outcome))) => {
                        self.call_ended(&invoked, outcome, at_ns)
                    }
                    None => Ok(()),
                };
                self.calls = calls;
                looked_at.map_err(is_unsafe)
            }
        }
    }

    fn finish(&mut self) -> Result<Verified, Violation> {
        Ok(Verified {
            checker: NAME.into(),
            claim: format!(
                "all {} container starts were allowed, and {} kept runs reached their desired state",
                self.starts,
                self.runs.len()
            ),
            events: self.starts,
            undecided: self.undecided,
        })
    }
}
