//! Rules of a scenario (`[[fault]]`): what happens, when, to which hosts, and for how long.

use serde::Deserialize;

use crate::plan::dice::Dice;
use crate::plan::{CallBehaviour, Fault, HostId, Hosts, Plan, PullBehaviour, Rule, ScheduledFault, Verdict};

/// Keys for the time and the targets of a fault. All other keys belong to the fault itself.
pub(super) const TIMING_KEYS: &[&str] = &[
    "at_ms",
    "every_ms",
    "from_ms",
    "to_ms",
    "between_ms",
    "times",
    "for_ms",
    "stagger_ms",
    "host",
    "hosts",
    "zone",
    "pick",
];

/// Most faults that one rule may create.
const TIMES_MAX: u64 = 10_000;

/// A rule that creates faults.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct FaultRule {
    when: When,
    targets: FaultTargets,
    what: What,
    /// Time after which the fault ends.
    for_ms: Option<u64>,
    /// Delay between the hosts of one fault.
    stagger_ms: u64,
}

#[derive(Debug, Clone, PartialEq)]
enum When {
    At(u64),
    Every {
        every_ms: u64,
        from_ms: u64,
        to_ms: Option<u64>,
    },
    /// At this many random times.
    Between {
        from_ms: u64,
        to_ms: u64,
        times: u64,
    },
}

#[derive(Debug, Clone, PartialEq)]
enum FaultTargets {
    /// The fault does not apply to single hosts.
    Nobody,
    Hosts(Vec<HostId>),
    /// This many random hosts, drawn again each time.
    Pick(u32),
}

#[derive(Debug, Clone, PartialEq)]
enum What {
    /// The host in it is a placeholder.
    Fault(Fault),
    Link(Link),
}

/// `do = "link"`: a network rule for the links between some hosts and others.
#[derive(Debug, Clone, PartialEq, Deserialize)]
#[serde(deny_unknown_fields)]
struct Link {
    /// Hosts at the other end. `None`: all others.
    to: Option<Vec<HostId>>,
    /// Affects only messages from the hosts, or only messages to them.
    one_way: Option<OneWay>,
    #[serde(default = "always")]
    chance_ppm: u32,
    verdict: Verdict,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
enum OneWay {
    Out,
    In,
}

fn always() -> u32 {
    1_000_000
}

/// Values of the [`TIMING_KEYS`].
#[derive(Debug, Default, Deserialize)]
struct Timing {
    at_ms: Option<u64>,
    every_ms: Option<u64>,
    from_ms: Option<u64>,
    to_ms: Option<u64>,
    between_ms: Option<[u64; 2]>,
    times: Option<u64>,
    for_ms: Option<u64>,
    stagger_ms: Option<u64>,
    host: Option<HostId>,
    hosts: Option<Vec<HostId>>,
    /// All hosts of this zone.
    zone: Option<String>,
    pick: Option<u32>,
}

impl FaultRule {
    /// Parses a `[[fault]]` table. `zones` has the zone of each host.
    pub(super) fn read(mut fields: toml::Table, zones: &[Option<&String>]) -> Result<Self, String> {
        let timing: toml::Table = TIMING_KEYS.iter().filter_map(|key| fields.remove_entry(*key)).collect();
        let timing: Timing =
            timing.try_into().map_err(|error: toml::de::Error| error.message().to_owned())?;
        let what = parse_kind(fields)?;
        let rule = Self {
            when: parse_time(&timing)?,
            targets: parse_targets(&timing, &what, zones)?,
            for_ms: timing.for_ms,
            stagger_ms: timing.stagger_ms.unwrap_or(0),
            what,
        };
        if let What::Fault(fault) = &rule.what
            && rule.for_ms.is_some()
            && !has_end(fault)
        {
            return Err(format!("`for_ms` does not apply: {} has no end", fault.name()));
        }
        Ok(rule)
    }

    /// Refuses a rule that creates no fault, so that a scenario cannot pass without it.
    pub(super) fn check_begins_within(&self, fault_ms: u64) -> Result<(), String> {
        let (key, first_ms, last_ms) = match self.when {
            When::At(at_ms) => ("at_ms", at_ms, fault_ms),
            When::Every { from_ms, to_ms, .. } => ("every_ms", from_ms, to_ms.unwrap_or(fault_ms)),
            When::Between { from_ms, .. } => ("between_ms", from_ms, fault_ms),
        };
        if first_ms > fault_ms {
            return Err(format!(
                "`{key}` begins at {first_ms}, after fleet.fault_ms ({fault_ms}), so nothing would happen"
            ));
        }
        if first_ms > last_ms {
            return Err(format!(
                "`to_ms` is {last_ms}, before the first time ({first_ms}), so nothing would happen"
            ));
        }
        Ok(())
    }

    /// Returns all faults that this rule creates in a plan.
    pub(super) fn expand(&self, number: usize, plan: &Plan) -> Vec<ScheduledFault> {
        let dice = &mut Dice::new(plan.seed, &format!("scenario/{number}"));
        let all: Vec<HostId> = (1..=plan.fleet.hosts.len() as HostId).collect();
        let mut faults = Vec::new();
        for (time, at_ms) in self.when.times(dice, plan.fault_ms).into_iter().enumerate() {
            let mut add = |at_ms, fault| faults.push(ScheduledFault { at_ms, fault });
            let hosts = match &self.targets {
                FaultTargets::Nobody => Vec::new(),
                FaultTargets::Hosts(hosts) => hosts.clone(),
                FaultTargets::Pick(count) => dice.some_of(&all, *count as usize),
            };
            let end_ms = |begin_ms| self.for_ms.map(|for_ms| begin_ms + for_ms);
            match &self.what {
                What::Link(link) => {
                    let name = format!("link-{number}-{}", time + 1);
                    link.rules(&name, hosts).into_iter().for_each(|rule| add(at_ms, Fault::AddRule { rule }));
                    if let Some(end_ms) = end_ms(at_ms) {
                        add(end_ms, Fault::RemoveRule { name });
                    }
                }
                What::Fault(fault) if hosts.is_empty() => {
                    add(at_ms, fault.clone());
                    if let Some(end_ms) = end_ms(at_ms) {
                        ending_faults(fault, plan).into_iter().for_each(|end| add(end_ms, end));
                    }
                }
                What::Fault(fault) => {
                    for (turn, host) in (0..).zip(hosts) {
                        let (fault, at_ms) = (with_host(fault, host), at_ms + turn * self.stagger_ms);
                        if let Some(end_ms) = end_ms(at_ms) {
                            ending_faults(&fault, plan).into_iter().for_each(|end| add(end_ms, end));
                        }
                        add(at_ms, fault);
                    }
                }
            }
        }
        faults
    }
}

impl When {
    fn times(&self, dice: &mut Dice, fault_ms: u64) -> Vec<u64> {
        match *self {
            Self::At(at_ms) => vec![at_ms],
            Self::Every { every_ms, from_ms, to_ms } => {
                let to_ms = to_ms.unwrap_or(fault_ms).min(fault_ms);
                (0..TIMES_MAX)
                    .map(|time| from_ms + time * every_ms)
                    .take_while(|at_ms| *at_ms <= to_ms)
                    .collect()
            }
            Self::Between { from_ms, to_ms, times } => {
                (0..times).map(|_| dice.within(from_ms..=to_ms)).collect()
            }
        }
    }
}

impl Link {
    fn rules(&self, name: &str, hosts: Vec<HostId>) -> Vec<Rule> {
        let near = Hosts::Only(hosts.clone());
        let far = self.to.clone().map_or(Hosts::Except(hosts), Hosts::Only);
        let rule = |from: &Hosts, to: &Hosts| Rule {
            name: name.to_owned(),
            from: from.clone(),
            to: to.clone(),
            chance_ppm: self.chance_ppm,
            verdict: self.verdict,
        };
        match self.one_way {
            Some(OneWay::Out) => vec![rule(&near, &far)],
            Some(OneWay::In) => vec![rule(&far, &near)],
            None => vec![rule(&near, &far), rule(&far, &near)],
        }
    }
}

fn parse_time(timing: &Timing) -> Result<When, String> {
    let only_with = |key: &str, other: &str, given: bool| {
        if given { Err(format!("`{key}` only works with {other}")) } else { Ok(()) }
    };
    let ways = [timing.at_ms.is_some(), timing.every_ms.is_some(), timing.between_ms.is_some()];
    match ways.into_iter().filter(|way| *way).count() {
        0 => return Err("the fault needs a time: at_ms, every_ms or between_ms".to_owned()),
        1 => {}
        _ => {
            return Err(
                "the fault has several times: use only one of at_ms, every_ms and between_ms".to_owned()
            );
        }
    }
    if timing.every_ms.is_none() {
        only_with("from_ms", "every_ms", timing.from_ms.is_some())?;
        only_with("to_ms", "every_ms", timing.to_ms.is_some())?;
    }
    if timing.between_ms.is_none() {
        only_with("times", "between_ms", timing.times.is_some())?;
    }
    if let Some(every_ms) = timing.every_ms {
        if every_ms == 0 {
            return Err("`every_ms` must not be 0".to_owned());
        }
        let from_ms = timing.from_ms.unwrap_or(every_ms);
        return Ok(When::Every { every_ms, from_ms, to_ms: timing.to_ms });
    }
    if let Some([from_ms, to_ms]) = timing.between_ms {
        if from_ms > to_ms {
            return Err(format!("`between_ms` starts at {from_ms}, after its end at {to_ms}"));
        }
        let times = timing.times.unwrap_or(1);
        if times > TIMES_MAX {
            return Err(format!("`times` is {times}, but may be at most {TIMES_MAX}"));
        }
        return Ok(When::Between { from_ms, to_ms, times });
    }
    Ok(When::At(timing.at_ms.expect("one of the three is set, and the others were handled above")))
}

fn parse_targets(timing: &Timing, what: &What, zones: &[Option<&String>]) -> Result<FaultTargets, String> {
    let hosts = zones.len() as HostId;
    let needs = match what {
        What::Link(_) => true,
        What::Fault(fault) => fault.host().is_some(),
    };
    let exists = |host: HostId| {
        if (1..=hosts).contains(&host) {
            Ok(())
        } else {
            Err(format!("there is no host {host}: hosts are numbered 1 to {hosts}"))
        }
    };
    if let What::Link(Link { to: Some(to), .. }) = what {
        to.iter().try_for_each(|host| exists(*host))?;
    }
    match (timing.host, &timing.hosts, &timing.zone, timing.pick) {
        (None, None, None, None) if needs => {
            Err("the fault needs a target: host, hosts, zone or pick".to_owned())
        }
        (None, None, None, None) => Ok(FaultTargets::Nobody),
        _ if !needs => Err("this fault has no target: remove host, hosts, zone and pick".to_owned()),
        (Some(host), None, None, None) => exists(host).map(|()| FaultTargets::Hosts(vec![host])),
        (None, Some(list), None, None) => {
            list.iter().try_for_each(|host| exists(*host))?;
            if list.is_empty() {
                Err("`hosts` must not be empty".to_owned())
            } else {
                Ok(FaultTargets::Hosts(list.clone()))
            }
        }
        (None, None, Some(zone), None) => {
            let members = (1..).zip(zones).filter(|(_, of)| **of == Some(zone)).map(|(host, _)| host);
            let members: Vec<HostId> = members.collect();
            if members.is_empty() {
                Err(format!("no host is in zone {zone}"))
            } else {
                Ok(FaultTargets::Hosts(members))
            }
        }
        (None, None, None, Some(count)) if (1..=hosts).contains(&count) => Ok(FaultTargets::Pick(count)),
        (None, None, None, Some(count)) => Err(format!("`pick` is {count}, but must be from 1 to {hosts}")),
        _ => Err("the fault has several targets: use only one of host, hosts, zone and pick".to_owned()),
    }
}

fn parse_kind(mut fields: toml::Table) -> Result<What, String> {
    let message = |error: toml::de::Error| error.message().to_owned();
    let Some(toml::Value::String(name)) = fields.get("do").cloned() else {
        return Err("the fault needs a kind: do = \"...\"".to_owned());
    };
    if name == "link" {
        fields.remove("do");
        return fields.try_into().map(What::Link).map_err(message);
    }
    if name == "full_disk" {
        fields.entry("full").or_insert(true.into());
    }
    // First try to parse a fault with a host, whose number `with_host` replaces later. Faults
    // without a host refuse the field.
    let without_host = fields.clone();
    fields.insert("host".to_owned(), 1.into());
    let fault: Result<Fault, _> = fields.try_into();
    let fault = match fault {
        Err(error) if error.message().contains("unknown field `host`") => without_host.try_into(),
        other => other,
    };
    fault.map(What::Fault).map_err(|error| {
        let message = message(error);
        // `link` is valid here too, although plans have no such fault.
        if message.starts_with("unknown variant") { format!("{message}, `link`") } else { message }
    })
}

fn with_host(fault: &Fault, host: HostId) -> Fault {
    let mut fault = fault.clone();
    match &mut fault {
        Fault::Kill { host: of }
        | Fault::PowerLoss { host: of, .. }
        | Fault::Stop { host: of }
        | Fault::Start { host: of }
        | Fault::Pause { host: of }
        | Fault::Resume { host: of }
        | Fault::Wipe { host: of }
        | Fault::SaveDisk { host: of }
        | Fault::SetBackDisk { host: of }
        | Fault::CloneDisk { host: of, .. }
        | Fault::Move { host: of }
        | Fault::Install { host: of, .. }
        | Fault::Leave { host: of }
        | Fault::Remove { host: of }
        | Fault::StepWallClock { host: of, .. }
        | Fault::SetDrift { host: of, .. }
        | Fault::SlowDisk { host: of, .. }
        | Fault::FullDisk { host: of, .. }
        | Fault::FailSync { host: of }
        | Fault::FailRead { host: of }
        | Fault::Rot { host: of }
        | Fault::DamageLayers { host: of, .. }
        | Fault::Weigh { host: of, .. }
        | Fault::Drain { host: of }
        | Fault::Undrain { host: of }
        | Fault::EngineDown { host: of }
        | Fault::EngineUp { host: of }
        | Fault::EnginePulls { host: of, .. }
        | Fault::EngineCalls { host: of, .. }
        | Fault::EngineForgets { host: of }
        | Fault::GuardForgets { host: of }
        | Fault::Die { host: of }
        | Fault::ContainersAil { host: of } => *of = host,
        Fault::PowerLossAll
        | Fault::AddRule { .. }
        | Fault::RemoveRule { .. }
        | Fault::HealNetwork
        | Fault::PauseRing
        | Fault::ResumeRing
        | Fault::RebalanceRing
        | Fault::RegistryDown
        | Fault::RegistryUp
        | Fault::Order { .. }
        | Fault::Mishap { .. }
        | Fault::Recover { .. } => {}
    }
    fault
}

fn has_end(fault: &Fault) -> bool {
    matches!(
        fault,
        Fault::Kill { .. }
            | Fault::PowerLoss { .. }
            | Fault::PowerLossAll
            | Fault::Stop { .. }
            | Fault::Wipe { .. }
            | Fault::Pause { .. }
            | Fault::AddRule { .. }
            | Fault::StepWallClock { .. }
            | Fault::SetDrift { .. }
            | Fault::SlowDisk { .. }
            | Fault::FullDisk { .. }
            | Fault::EngineDown { .. }
            | Fault::Drain { .. }
            | Fault::PauseRing
            | Fault::RegistryDown
            | Fault::EnginePulls { .. }
            | Fault::EngineCalls { .. }
    )
}

/// The faults that end this one. Empty unless [`has_end`].
pub(crate) fn ending_faults(fault: &Fault, plan: &Plan) -> Vec<Fault> {
    let shape = |host: HostId| &plan.fleet.hosts[host as usize - 1];
    match fault {
        Fault::Kill { host }
        | Fault::PowerLoss { host, .. }
        | Fault::Stop { host }
        | Fault::Wipe { host } => {
            vec![Fault::Start { host: *host }]
        }
        Fault::PowerLossAll => {
            let all = plan.fleet.hosts.iter().zip(1..);
            all.filter(|(shape, _)| !shape.late).map(|(_, host)| Fault::Start { host }).collect()
        }
        Fault::Pause { host } => vec![Fault::Resume { host: *host }],
        Fault::AddRule { rule } => vec![Fault::RemoveRule { name: rule.name.clone() }],
        Fault::StepWallClock { host, by_ms } => {
            vec![Fault::StepWallClock { host: *host, by_ms: by_ms.saturating_neg() }]
        }
        Fault::SetDrift { host, .. } => {
            vec![Fault::SetDrift { host: *host, drift_ppm: shape(*host).drift_ppm }]
        }
        Fault::SlowDisk { host, .. } => vec![Fault::SlowDisk { host: *host, sync: shape(*host).disk.sync }],
        Fault::FullDisk { host, full } => vec![Fault::FullDisk { host: *host, full: !full }],
        Fault::EngineDown { host } => vec![Fault::EngineUp { host: *host }],
        Fault::Drain { host } => vec![Fault::Undrain { host: *host }],
        Fault::PauseRing => vec![Fault::ResumeRing],
        Fault::RegistryDown => vec![Fault::RegistryUp],
        Fault::EnginePulls { host, .. } => vec![
            Fault::EnginePulls { host: *host, pulls: PullBehaviour::Works },
            Fault::EngineUp { host: *host },
        ],
        Fault::EngineCalls { host, .. } => vec![
            Fault::EngineCalls { host: *host, calls: CallBehaviour::Works, percent: 0 },
            Fault::EngineUp { host: *host },
        ],
        _ => Vec::new(),
    }
}
