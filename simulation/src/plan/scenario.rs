//! Scenarios: TOML files with a fleet, its load, faults at fixed times or by simple rules, and
//! conditions for the result.
//!
//! The keys are those of plans where both have them. `simulation/scenarios/` has examples of all
//! features. What a rule leaves open (which hosts, when within a range) is drawn from the seed,
//! with one random stream per `[[fault]]`.

mod faults;
mod shipped;

use std::fmt;
use std::path::{Path, PathBuf};

use longshore_core::neighbours::SMALL_FLEET;
use serde::Deserialize;
use toml::Spanned;
use toml::de::{DeTable, DeValue};

pub(crate) use self::faults::ending_faults;
use self::faults::{FaultRule, TIMING_KEYS};
pub use self::shipped::SHIPPED;
use super::applications::{ApplicationLoad, ProjectShape, draw_faults};
use super::expand::{SETTLE_MS, add_swarm};
use super::hold::Hold;
use super::{
    Calm, DiskShape, EngineShape, FleetShape, HOSTS_MAX, HostId, HostShape, Latency, Load, NetworkShape,
    Plan, RingLoad, RingPlan, TransportKind, UNUSED_RING,
};

/// A valid scenario.
#[derive(Debug, Clone, PartialEq)]
pub struct Scenario {
    pub name: String,
    /// What the scenario tests, and why.
    pub description: String,
    text: String,
    content: Content,
}

#[derive(Debug, Clone, PartialEq, Deserialize)]
#[serde(deny_unknown_fields)]
struct Content {
    description: String,
    fleet: Fleet,
    #[serde(default)]
    load: LoadRule,
    /// With these, an operator takes the place of the load.
    #[serde(default)]
    project: Vec<ProjectShape>,
    /// Parsed one by one, since the keys depend on the kind of fault.
    #[serde(default)]
    fault: Vec<toml::Table>,
    #[serde(default)]
    hold: Hold,
    #[serde(skip)]
    rules: Vec<FaultRule>,
}

#[derive(Debug, Clone, PartialEq, Deserialize)]
#[serde(deny_unknown_fields)]
struct Fleet {
    /// Number of hosts, including late ones.
    hosts: u32,
    /// Hosts that only a `start` fault starts.
    #[serde(default)]
    late: Vec<HostId>,
    /// The zone of each host. A shorter list is repeated.
    #[serde(default)]
    zones: Vec<String>,
    #[serde(default)]
    transport: TransportKind,
    fault_ms: u64,
    settle_ms: Option<u64>,
    ring: Option<RingPlan>,
    /// Each seed also draws faults, and commands for the projects.
    #[serde(default)]
    draws_faults: bool,
    #[serde(default)]
    unhealed: Vec<HostId>,
    segment_bytes: Option<u32>,
    snapshot_entries: Option<u64>,
    #[serde(default)]
    network: NetworkShape,
    /// Settings of single hosts.
    #[serde(default)]
    host: Vec<HostRule>,
}

impl Fleet {
    fn zone_of(&self, host: HostId) -> Option<&String> {
        self.zones.get((host as usize - 1) % self.zones.len().max(1))
    }
}

#[derive(Debug, Clone, PartialEq, Deserialize)]
#[serde(deny_unknown_fields)]
struct HostRule {
    host: HostId,
    #[serde(default)]
    drift_ppm: i32,
    #[serde(default)]
    wall_ahead_ms: i64,
    #[serde(default)]
    disk: DiskShape,
    #[serde(default)]
    engine: EngineShape,
}

/// [`Load`] with defaults.
#[derive(Debug, Clone, PartialEq, Deserialize)]
#[serde(deny_unknown_fields, default)]
struct LoadRule {
    clients: u32,
    think: Latency,
    keys: u32,
    writes: u32,
    reads: u32,
    pulls: u32,
    runs: u32,
    others: u32,
    timeout_ms: u64,
    ring: Option<RingLoad>,
    calms: Vec<Calm>,
}

impl Default for LoadRule {
    fn default() -> Self {
        let think = Latency::even(100_000, 300_000);
        Self {
            clients: 4,
            think,
            keys: 4,
            writes: 50,
            reads: 50,
            pulls: 0,
            runs: 0,
            others: 1,
            timeout_ms: 5_000,
            ring: None,
            calms: Vec::new(),
        }
    }
}

/// Why a scenario cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum ScenarioError {
    #[error("cannot read {path}: {source}", path = .path.display())]
    Unreadable { path: PathBuf, source: std::io::Error },
    #[error("{name}, {mistake}")]
    Wrong { name: String, mistake: Mistake },
}

/// An error in a scenario, with its place.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Mistake {
    /// Line number from 1. `None` if the error has no single place.
    pub line: Option<usize>,
    pub what: String,
    /// A similar valid name.
    pub nearest: Option<String>,
}

impl fmt::Display for Mistake {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(line) = self.line {
            write!(f, "line {line}: ")?;
        }
        f.write_str(&self.what)?;
        match &self.nearest {
            Some(nearest) => write!(f, "; did you mean `{nearest}`?"),
            None => Ok(()),
        }
    }
}

impl Scenario {
    /// Finds a built-in scenario by name, or reads one from a file.
    ///
    /// # Errors
    /// If there is no such scenario or file, or it is invalid.
    pub fn find(name_or_path: &str) -> Result<Self, ScenarioError> {
        if let Some((name, text)) = SHIPPED.iter().find(|(name, _)| *name == name_or_path) {
            return Self::parse(name, text);
        }
        let path = Path::new(name_or_path);
        let text = std::fs::read_to_string(path)
            .map_err(|source| ScenarioError::Unreadable { path: path.to_owned(), source })?;
        let name = path
            .file_stem()
            .map_or_else(|| name_or_path.to_owned(), |name| name.to_string_lossy().into_owned());
        let parsed = Self::parse(&name, &text);
        // Name the file as the user did, so that it can be opened.
        parsed.map_err(|error| match error {
            ScenarioError::Wrong { mistake, .. } => {
                ScenarioError::Wrong { name: name_or_path.to_owned(), mistake }
            }
            other => other,
        })
    }

    /// # Errors
    /// With the first error, its line, and the nearest valid name.
    pub fn parse(name: &str, text: &str) -> Result<Self, ScenarioError> {
        let wrong = |mistake| ScenarioError::Wrong { name: name.to_owned(), mistake };
        let content = parse_content(text).map_err(wrong)?;
        let description = content.description.trim().replace('\n', " ");
        let scenario = Self { name: name.to_owned(), description, text: text.to_owned(), content };
        let check = scenario.plan(0).check();
        check.map_err(|what| wrong(Mistake { line: None, what, nearest: None }))?;
        Ok(scenario)
    }

    /// Expands the scenario for a seed.
    pub fn plan(&self, seed: u64) -> Plan {
        let (fleet, load) = (&self.content.fleet, &self.content.load);
        let projects = &self.content.project;
        let applications = (!projects.is_empty()).then(|| ApplicationLoad {
            projects: projects.clone(),
            has_real_timings: true,
            has_usual_wait: false,
            ..ApplicationLoad::default()
        });
        let host = |id: HostId| {
            let rule = fleet.host.iter().find(|rule| rule.host == id);
            HostShape {
                zone: fleet.zone_of(id).cloned(),
                late: fleet.late.contains(&id),
                drift_ppm: rule.map_or(0, |rule| rule.drift_ppm),
                wall_ahead_ms: rule.map_or(0, |rule| rule.wall_ahead_ms),
                disk: rule.map(|rule| rule.disk.clone()).unwrap_or_default(),
                engine: rule.map(|rule| rule.engine.clone()).unwrap_or_default(),
                weight: None,
            }
        };
        let mut plan = Plan {
            description: applications.as_ref().map(|_| self.description.clone()),
            seed,
            profile: self.name.clone(),
            transport: fleet.transport,
            fleet: FleetShape {
                hosts: (1..=fleet.hosts).map(host).collect(),
                network: fleet.network.clone(),
                segment_bytes: fleet.segment_bytes.unwrap_or(1 << 20),
                snapshot_entries: fleet.snapshot_entries.unwrap_or(500),
                version: None,
                gossips: fleet.hosts > SMALL_FLEET as u32,
                ring: fleet.ring.or(applications.as_ref().map(|_| UNUSED_RING)),
            },
            load: Load {
                clients: load.clients,
                think: load.think,
                keys: load.keys,
                writes: load.writes,
                reads: load.reads,
                pulls: load.pulls,
                runs: load.runs,
                others: load.others,
                timeout_ms: load.timeout_ms,
                ring: load.ring,
                calms: load.calms.clone(),
                applications,
                ..Load::default()
            },
            faults: Vec::new(),
            fault_ms: fleet.fault_ms,
            settle_ms: fleet.settle_ms.unwrap_or(SETTLE_MS),
            unhealed: fleet.unhealed.clone(),
            mutant: None,
            finds: None,
            flip_payload: None,
            until_ms: None,
            hold: self.content.hold.clone(),
        };
        let faults = (1..).zip(&self.content.rules).flat_map(|(number, rule)| rule.expand(number, &plan));
        plan.faults = faults.filter(|scheduled| scheduled.at_ms <= plan.fault_ms).collect();
        plan.faults.sort_by_key(|scheduled| scheduled.at_ms);
        if fleet.draws_faults && plan.check().is_ok() {
            match projects.is_empty() {
                true => add_swarm(&mut plan),
                false => draw_faults(&mut plan, projects),
            }
        }
        plan
    }

    /// Digest of the file's text.
    pub fn digest(&self) -> String {
        crate::trace::digest(self.text.as_bytes())
    }
}

fn parse_content(text: &str) -> Result<Content, Mistake> {
    let at = |span: Option<std::ops::Range<usize>>| span.map(|span| line_of(text, span.start));
    let mut content: Content =
        toml::from_str(text).map_err(|error| mistake(at(error.span()), error.message(), &[]))?;
    let hosts = content.fleet.hosts;
    let without_line = |what: String| Mistake { line: None, what, nearest: None };
    if hosts == 0 || hosts as usize > HOSTS_MAX {
        return Err(without_line(format!("fleet.hosts is {hosts}, but must be from 1 to {HOSTS_MAX}")));
    }
    let zones = content.fleet.zones.len();
    if zones > hosts as usize {
        return Err(without_line(format!("fleet.zones has {zones} entries, but there are {hosts} hosts")));
    }
    for host in content.fleet.late.iter().chain(content.fleet.host.iter().map(|rule| &rule.host)) {
        if *host == 0 || *host > hosts {
            return Err(without_line(format!(
                "fleet: there is no host {host}: hosts are numbered 1 to {hosts}"
            )));
        }
    }
    let document = DeTable::parse(text).expect("the text was parsed above");
    let tables = document.get_ref().get("fault").and_then(|faults| faults.get_ref().as_array());
    let tables = tables.into_iter().flatten();
    for (fields, table) in std::mem::take(&mut content.fault).into_iter().zip(tables) {
        let zones: Vec<_> = (1..=hosts).map(|host| content.fleet.zone_of(host)).collect();
        let rule = FaultRule::read(fields, &zones).map_err(|what| fault_mistake(text, table, &what))?;
        rule.check_begins_within(content.fleet.fault_ms).map_err(|what| fault_mistake(text, table, &what))?;
        content.rules.push(rule);
    }
    Ok(content)
}

/// An error in one `[[fault]]`. Its line is that of the key named in the error, or else that of the
/// table.
fn fault_mistake(text: &str, table: &Spanned<DeValue<'_>>, what: &str) -> Mistake {
    let mut mistake = mistake(Some(line_of(text, table.span().start)), what, TIMING_KEYS);
    let key = mistake.what.split('`').nth(1).unwrap_or_default();
    let fields = table.get_ref().as_table();
    if let Some((key, _)) = fields.and_then(|fields| fields.get_key_value(key)) {
        mistake.line = Some(line_of(text, key.span().start));
    }
    mistake
}

fn line_of(text: &str, at: usize) -> usize {
    1 + text.as_bytes()[..at.min(text.len())].iter().filter(|byte| **byte == b'\n').count()
}

/// Shortens serde's "unknown field `x`, expected one of `a`, `b`": names only the nearest of the
/// known names and of `more`, if one is similar.
fn mistake(line: Option<usize>, message: &str, more: &[&str]) -> Mistake {
    let quoted =
        |text: &str| -> Vec<String> { text.split('`').skip(1).step_by(2).map(str::to_owned).collect() };
    for (kind, word) in [("unknown field `", "key"), ("unknown variant `", "value")] {
        let Some(at) = message.find(kind) else { continue };
        let mut names = quoted(&message[at..]).into_iter();
        let unknown = names.next().unwrap_or_default();
        let more = more.iter().filter(|_| word == "key").map(|name| (*name).to_owned());
        let known: Vec<String> = names.chain(more).collect();
        let nearest = longshore_api::config::keys::nearest(&unknown, known.iter().map(String::as_str));
        let nearest = nearest.map(str::to_owned);
        let mut what = format!("unknown {word} `{unknown}`");
        if nearest.is_none() && !known.is_empty() {
            what.push_str(&format!("; valid are {}", known.join(", ")));
        }
        return Mistake { line, what, nearest };
    }
    Mistake { line, what: message.trim().to_owned(), nearest: None }
}

#[cfg(test)]
mod tests;
