//! **No worse than a plain container.** A trouble that ends within a minute loses no write, and
//! costs at most 5 s more than it costs a container with `--restart always` on the same host. So
//! does a trouble of any length in which all nodes answer, or have announced their stop. A project
//! with a shorter wait has the promise for troubles that are shorter than that. Its `--max-loss`
//! comes before its uptime: a host that is cut off stops writing before more than that is at stake.
//!
//! Any other loss of writes is a problem of `health`.

use std::collections::{BTreeMap, BTreeSet};

use longshore_model::sessions::WAIT_MS;

use super::Promise;
use super::picture::{Picture, is_sound};
use crate::observation::Property;
use crate::observation::applications::{AppEvent, Claim, DATABASE, Mishap};
use crate::plan::HostId;
use crate::plan::applications::{POINT_INTERVAL_MS, ProjectShape, Protection};

/// The longest sudden trouble for which the promise holds.
const TROUBLE_MAX_MS: u64 = 60_000;
/// How much longer than a plain container a project may be down.
const SURCHARGE_MAX_MS: u64 = 5_000;
/// A shorter wait ends this much after the longest trouble that it outlasts: for the lease's
/// margin, and for the node's start.
const WAIT_MARGIN_MS: u64 = 5_000;
/// A trouble has ended when all hosts have been well for this long. Containers have started by
/// then.
const AFTERMATH_MS: u64 = 25_000;
/// `health` names a problem within this time.
const PROBLEM_WITHIN_MS: u64 = 15_000;

/// What a trouble has cost one project.
#[derive(Debug, Default)]
struct Cost {
    down_ms: u64,
    /// How long a plain container on the project's host was down.
    plain_down_ms: u64,
    has_lost_writes: bool,
}

/// A time in which some host or the network has not worked.
#[derive(Debug, Default)]
struct Trouble {
    began: u64,
    /// The last time at which something has not worked.
    ended: u64,
    /// The hosts whose nodes have announced their stop.
    announced: BTreeSet<HostId>,
    /// A node or the network has failed without a notice.
    is_sudden: bool,
    /// By project.
    costs: BTreeMap<String, Cost>,
}

/// The containers with `--restart always` on one host, with which the projects are compared.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum PlainContainers {
    Down,
    StartedAt(u64),
}

#[derive(Debug)]
struct LostWrites {
    at: u64,
    project: String,
}

#[derive(Debug, Default)]
pub(super) struct Plain {
    /// By project: the host on which it ran before the trouble.
    hosts: BTreeMap<String, HostId>,
    /// A host without an entry has had no trouble.
    plain: BTreeMap<HostId, PlainContainers>,
    /// By project: the last entry of its ledger.
    heads: BTreeMap<String, u64>,
    first_loss: Option<LostWrites>,
    trouble: Option<Trouble>,
    /// The time of the last look.
    looked: u64,
}

impl Plain {
    /// The present trouble. One begins if there is none.
    fn trouble(&mut self, now: u64) -> &mut Trouble {
        self.trouble.get_or_insert(Trouble { began: now, ended: now, ..Trouble::default() })
    }

    /// Adds the time since the last look to the costs of the present trouble (a time in which a
    /// host or the network fails), and judges a trouble that is over. Returns whether it has judged
    /// one. `sites` are the projects whose port a client could reach through some host.
    fn look(&mut self, picture: &Picture, sites: &[String]) -> Result<bool, String> {
        let now = picture.now;
        let step_ms = now - self.looked;
        self.looked = now;

        // While a user's command for any project is under way, failing hosts are not noted.
        let is_commanded = picture.projects.keys().any(|project| picture.is_busy(project));
        if !is_commanded {
            self.notice_trouble(picture);
        }
        for shape in picture.shapes() {
            self.add_downtime(picture, shape, sites, step_ms);
        }

        let Some(trouble) = self.trouble.take_if(|trouble| now > trouble.ended + AFTERMATH_MS) else {
            return Ok(false);
        };
        for (project, cost) in &trouble.costs {
            trouble.judge(picture.shape(project), cost)?;
        }
        Ok(true)
    }

    /// Begins or prolongs a trouble if any host is not well. The trouble is *sudden* if a host is
    /// cut off, or if a node has failed without announcing its stop.
    fn notice_trouble(&mut self, picture: &Picture) {
        for host in picture.hosts() {
            let condition = picture.condition(host);
            if is_sound(&condition) && condition.is_reachable {
                continue;
            }
            // A host whose plain containers are down counts as off, not as cut off.
            let has_power = self.plain.get(&host) != Some(&PlainContainers::Down);
            let is_cut_off = has_power && !condition.is_reachable;

            let trouble = self.trouble(picture.now);
            let has_node_failed = !condition.has_node && !trouble.announced.contains(&host);
            trouble.is_sudden |= is_cut_off || has_node_failed;
            trouble.ended = picture.now;
        }
    }

    /// During a trouble, adds `step_ms` to the downtime of a project that does not serve. It does
    /// the same for a plain container (`--restart always`) on the project's host, with which the
    /// project is compared. Between troubles, notes the project's host.
    fn add_downtime(&mut self, picture: &Picture, shape: &ProjectShape, sites: &[String], step_ms: u64) {
        // Only a project with a start time has a plain container beside it.
        let Some(start_ms) = shape.start_ms else { return };
        let mut containers = picture.running.values().filter(|start| start.project() == shape.name);
        let Some(trouble) = &mut self.trouble else {
            if let Some(container) = containers.next() {
                self.hosts.insert(shape.name.clone(), container.host);
            }
            return;
        };

        let is_ready = |started_at: u64| picture.now - started_at >= start_ms;
        let serves = match shape.database {
            Some(_) => containers.any(|start| start.service_name() == DATABASE && is_ready(start.at)),
            None => sites.contains(&shape.name),
        };
        let plain_serves = match self.hosts.get(&shape.name).and_then(|host| self.plain.get(host)) {
            // A host without an entry has had no trouble.
            None => true,
            Some(PlainContainers::Down) => false,
            Some(PlainContainers::StartedAt(at)) => is_ready(*at),
        };

        let cost = trouble.costs.entry(shape.name.clone()).or_default();
        if !serves {
            cost.down_ms += step_ms;
        }
        if !plain_serves {
            cost.plain_down_ms += step_ms;
        }
    }
}

impl Trouble {
    /// Fails if the trouble has cost a project writes, or if the project's downtime exceeds a plain
    /// container's by more than [`SURCHARGE_MAX_MS`]. Long sudden troubles are exempt.
    fn judge(&self, shape: &ProjectShape, cost: &Cost) -> Result<(), String> {
        let length_ms = self.ended - self.began;
        // The longest sudden trouble that is judged. After a longer one, the project may fail over.
        // `wait_ms` is the `--wait` of its automatic failover.
        let covered_ms = shape.wait_ms.map_or(TROUBLE_MAX_MS, |wait_ms| wait_ms - WAIT_MARGIN_MS);
        if self.is_sudden && length_ms > covered_ms {
            return Ok(());
        }

        let name = &shape.name;
        let kind = if self.is_sudden { "a sudden trouble" } else { "a trouble without a failed node" };
        if cost.has_lost_writes {
            return Err(format!("{name} has lost writes in {kind} of {length_ms} ms"));
        }

        // A host that is cut off must freeze its containers before more than `--max-loss` is at
        // stake.
        let must_stop_writing = self.is_sudden && length_ms + WAIT_MARGIN_MS > writing_max_ms(shape);
        if !must_stop_writing && cost.down_ms > cost.plain_down_ms + SURCHARGE_MAX_MS {
            let Cost { down_ms, plain_down_ms, .. } = cost;
            return Err(format!(
                "{kind} of {length_ms} ms has cost {name} {down_ms} ms, and a plain container {plain_down_ms} ms"
            ));
        }
        Ok(())
    }
}

/// How long a project on a host that is cut off may go on writing: its `--max-loss`, less the age
/// that its newest point may have. Without automatic failover there is no limit.
fn writing_max_ms(shape: &ProjectShape) -> u64 {
    match shape.protection {
        Protection::Failover { max_loss_ms } => {
            max_loss_ms.saturating_sub(POINT_INTERVAL_MS).max(*WAIT_MS.start())
        }
        _ => u64::MAX,
    }
}

impl Promise for Plain {
    const NAME: &'static str = "plain";
    const PROPERTY: Property = Property::Safety;
    const CHECKED: &'static str = "troubles have cost no more than they cost a plain container";

    /// Notes an event. A trouble is a period of faults. `Ok(true)`: one has ended, and its cost was
    /// compared with that of a plain Docker container. `Err`: a promise is broken.
    fn event(&mut self, picture: &Picture, event: &AppEvent) -> Result<bool, String> {
        let now = picture.now;
        // The plain container is imagined, so its downtime follows from the project's start time.
        if picture.shapes().iter().all(|shape| shape.start_ms.is_none()) {
            return Ok(false);
        }
        match event {
            AppEvent::Served { sites } => return self.look(picture, sites),
            AppEvent::Plain { host, runs } => {
                let state = if *runs { PlainContainers::StartedAt(now) } else { PlainContainers::Down };
                self.plain.insert(*host, state);
            }
            // A plain container in the place of the crashed one would have crashed too. It counts
            // as down until the host's engine starts again.
            AppEvent::Mishap { host, mishap: Mishap::Crash, .. } => {
                self.plain.insert(*host, PlainContainers::Down);
            }
            AppEvent::Stopping { host } => {
                self.trouble(now).announced.insert(*host);
            }
            AppEvent::Wrote { service: (project, _), entry, parent, .. } => {
                // A write that does not follow the last one shows that writes are lost.
                let head = self.heads.insert(project.clone(), *entry);
                if head.is_some() && head != *parent {
                    self.first_loss.get_or_insert(LostWrites { at: now, project: project.clone() });
                    self.trouble(now).costs.entry(project.clone()).or_default().has_lost_writes = true;
                }
            }
            AppEvent::Claimed { by, asked_ms, claim: Claim::NoProblem } => {
                if let Some(LostWrites { at, project }) = &self.first_loss
                    && at + PROBLEM_WITHIN_MS < *asked_ms
                {
                    return Err(format!(
                        "h{by} says that there is no problem, but {project} has lost writes"
                    ));
                }
            }
            _ => {}
        }
        Ok(false)
    }
}
