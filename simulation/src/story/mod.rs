//! What a run looks like to an operator: hosts, containers, outages and lost writes. It judges
//! nothing. Times are in ms since the start of the run.

mod timeline;
mod words;

use std::collections::{BTreeMap, BTreeSet};

use longshore_api::what_if::timeline::{Bar, BarKind, Mark, MarkKind};
use serde::{Deserialize, Serialize};

pub(crate) use self::timeline::timeline;
pub(crate) use self::words::{describe, fates_table};
use crate::observation::applications::*;
use crate::observation::points::PointEvent;
use crate::observation::{Observation, Seen};
use crate::plan::{Fault, HostId};

/// The end of what goes on.
pub(crate) const OPEN: i64 = i64::MAX;

/// What has become of a project.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fate {
    pub name: String,
    /// Times in which one of its services had no container, also by command.
    pub outages: u64,
    pub down_ms: u64,
    pub lost_writes: u64,
    /// Where it runs in the end. Empty: it is down.
    pub hosts: BTreeSet<HostId>,
}

/// The time from the start or the thaw of a container until it ends or is frozen.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Stay {
    pub(crate) host: HostId,
    pub(crate) service: ServiceId,
    name: String,
    version: String,
    pub(crate) from: i64,
    pub(crate) to: i64,
}

/// Acknowledged writes that a container has not found at its start.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Loss {
    host: HostId,
    pub(crate) service: ServiceId,
    writes: u64,
    pub(crate) from: i64,
    pub(crate) to: i64,
}

/// One simulated run as an operator would have seen it.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Story {
    /// The time from which the plan counts.
    pub(crate) began: Option<i64>,
    marks: Vec<Mark>,
    nodes: BTreeMap<HostId, Vec<Bar>>,
    /// By the terms of the control group.
    leaders: BTreeMap<u64, (HostId, i64)>,
    pub(crate) stays: BTreeMap<u64, Stay>,
    /// With the name of the container.
    points: Vec<(HostId, String, i64)>,
    /// The entries of all ledgers, with their parents; and the last one of each service.
    entries: BTreeMap<u64, (Option<u64>, HostId, i64)>,
    heads: BTreeMap<ServiceId, u64>,
    pub(crate) losses: Vec<Loss>,
}

/// Whether a project is down without this service. Jobs end, and deploys drop the second database.
pub(crate) fn is_vital(service: &str) -> bool {
    [DATABASE, WORKER, WEB, SIDECAR].contains(&service)
}

/// Joins the spans that touch.
fn united(mut spans: Vec<(i64, i64)>) -> Vec<(i64, i64)> {
    spans.sort_unstable();
    spans.dedup_by(|later, earlier| {
        (later.0 <= earlier.1).then(|| earlier.1 = earlier.1.max(later.1)).is_some()
    });
    spans
}

/// The times from `from` on in which none of these runs.
pub(crate) fn gaps<'a>(stays: impl Iterator<Item = &'a Stay>, from: i64) -> Vec<(i64, i64)> {
    let spans = united(stays.map(|it| (it.from, it.to)).chain([(0, from), (OPEN, OPEN)]).collect());
    spans.windows(2).map(|pair| (pair[0].1, pair[1].0)).collect()
}

impl Story {
    pub(crate) fn begin(&mut self, at: i64) {
        self.began.get_or_insert(at);
    }

    pub(crate) fn note(&mut self, at: i64, fault: &Fault) {
        let is_command = matches!(
            fault,
            Fault::Order { .. } | Fault::Drain { .. } | Fault::Leave { .. } | Fault::Remove { .. }
        );
        self.marks.push(Mark {
            kind: if is_command { MarkKind::Command } else { MarkKind::Fault },
            at,
            text: describe(fault),
        });
    }

    /// Begins another stay of a frozen container. The earlier one gets a key that no start has.
    fn thaw(&mut self, start: u64, at: i64) {
        let Some(stay) = self.stays.get_mut(&start).filter(|stay| stay.to != OPEN) else { return };
        let earlier = stay.clone();
        stay.from = at;
        stay.to = OPEN;
        self.stays.insert(u64::MAX - self.stays.len() as u64, earlier);
    }

    pub(crate) fn see(&mut self, Observation { at_ns, seen }: &Observation) {
        let at = (at_ns / 1_000_000) as i64;
        match seen {
            Seen::Started { host, .. } | Seen::Resumed { host } => {
                self.set_node(*host, BarKind::Node.bar(at, OPEN, ""))
            }
            Seen::Paused { host } => self.set_node(*host, BarKind::Away.bar(at, OPEN, "frozen")),
            Seen::Ended { host, power_loss, .. } => {
                self.set_node(
                    *host,
                    BarKind::Away.bar(at, OPEN, if *power_loss { "no power" } else { "not running" }),
                );
            }
            Seen::Status { host, status } if status.is_leader && status.group == 0 => {
                self.leaders.entry(status.term).or_insert((*host, at));
            }
            Seen::ContainerStarted { host, start, name, labels } if !labels.contains_key(FOREIGN_LABEL) => {
                let (name, version) = (name.clone(), labels.get(VERSION_LABEL).cloned().unwrap_or_default());
                self.stays.extend(service_of(&name, labels).map(|service| {
                    (*start, Stay { host: *host, service, name, version, from: at, to: OPEN })
                }));
            }
            Seen::ContainerEnded { start, .. } | Seen::ContainerFrozen { start, is_frozen: true, .. } => {
                self.stays.entry(*start).and_modify(|stay| stay.to = stay.to.min(at));
            }
            Seen::ContainerFrozen { start, is_frozen: false, .. } => self.thaw(*start, at),
            Seen::Points(PointEvent::Paused { host, container }) => {
                self.points.push((*host, container.clone(), at))
            }
            Seen::App(AppEvent::Wrote { host, service, entry, parent, is_first }) => {
                self.entries.insert(*entry, (*parent, *host, at));
                if *is_first || self.heads.get(service) == parent.as_ref() {
                    let head = self.heads.insert(service.clone(), *entry).filter(|it| Some(*it) != *parent);
                    self.losses.extend(head.and_then(|head| self.loss(service, head, *parent)));
                }
            }
            Seen::App(AppEvent::Followed(Ok(line))) => {
                self.marks.push(Mark { kind: MarkKind::Command, at, text: line.clone() })
            }
            Seen::Healed => {
                self.marks.push(Mark { kind: MarkKind::Command, at, text: "all faults end".to_owned() })
            }
            _ => {}
        }
    }

    fn set_node(&mut self, host: HostId, bar: Bar) {
        let bars = self.nodes.entry(host).or_default();
        bars.last_mut().into_iter().for_each(|last| last.to = bar.from);
        bars.push(bar);
    }

    fn loss(&self, service: &ServiceId, head: u64, found: Option<u64>) -> Option<Loss> {
        let line = |from| std::iter::successors(from, |entry| self.entries.get(entry)?.0);
        let kept = BTreeSet::from_iter(line(found));
        let lost = Vec::from_iter(
            line(Some(head)).take_while(|it| !kept.contains(it)).filter_map(|it| self.entries.get(&it)),
        );
        let (&&(_, host, to), &&(_, _, from)) = lost.first().zip(lost.last())?;
        Some(Loss { host, service: service.clone(), writes: lost.len() as u64, from, to })
    }

    pub(crate) fn stays_of<'a>(&'a self, project: &'a str) -> impl Iterator<Item = &'a Stay> {
        self.stays.values().filter(move |it| it.service.0 == project && is_vital(&it.service.1))
    }

    pub(crate) fn projects(&self) -> BTreeSet<&String> {
        self.stays.values().map(|it| &it.service.0).collect()
    }

    fn outages(&self, project: &str) -> Vec<(i64, i64)> {
        let services = BTreeSet::from_iter(self.stays_of(project).map(|it| &it.service));
        let of = |service| {
            gaps(self.stays_of(project).filter(|it| &it.service == service), self.began.unwrap_or(OPEN))
        };
        united(services.into_iter().flat_map(of).collect())
    }

    pub(crate) fn fates(&self, end: i64) -> Vec<Fate> {
        let fate = |name: &String| {
            let outages = self.outages(name);
            let is_up = outages.last().is_none_or(|(_, to)| *to != OPEN);
            Fate {
                name: name.clone(),
                outages: outages.len() as u64,
                down_ms: outages.iter().map(|(from, to)| end.min(*to).abs_diff(*from)).sum(),
                lost_writes: self.losses.iter().filter(|it| it.service.0 == *name).map(|it| it.writes).sum(),
                hosts: self.stays_of(name).filter(|it| is_up && it.to == OPEN).map(|it| it.host).collect(),
            }
        };
        self.projects().into_iter().map(fate).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failover_is_one_outage_and_loses_the_writes_after_its_point() {
        let labels =
            BTreeMap::from([(PROJECT_LABEL.into(), "shop".into()), (SERVICE_LABEL.into(), DATABASE.into())]);
        let started = |host, start| Seen::ContainerStarted {
            host,
            start,
            name: "shop-db".into(),
            labels: labels.clone(),
        };
        let wrote = |host, entry, parent, is_first| {
            Seen::App(AppEvent::Wrote {
                host,
                service: ("shop".into(), DATABASE.into()),
                entry,
                parent,
                is_first,
            })
        };
        let mut story = Story { began: Some(1_000), ..Story::default() };
        let all = [
            started(1, 1),
            wrote(1, 1, None, true),
            wrote(1, 2, Some(1), false),
            wrote(1, 3, Some(2), false),
            Seen::ContainerEnded { host: 1, start: 1, code: 137 },
            started(2, 2),
            wrote(2, 4, Some(1), true),
        ];
        (0..).zip(all).for_each(|(s, seen)| story.see(&Observation { at_ns: s * 1_000_000_000, seen }));
        assert_eq!(
            story.fates(9_000),
            [Fate { name: "shop".into(), outages: 1, down_ms: 1_000, lost_writes: 2, hosts: [2].into() }]
        );

        story.see(&Observation { at_ns: 9_000_000_000, seen: started(2, 3) });
        let plan = crate::plan::scenario::Scenario::find("host-dies").unwrap().plan(1);
        let lanes = timeline(&story, &plan, Some(9_000), 9_000).lanes;
        let rows = &lanes.iter().find(|it| it.name == "h2").unwrap().rows[1..];
        let spans = Vec::from_iter(rows.iter().map(|it| (it.bars[0].from, it.bars[0].to)));
        assert_eq!(spans, [(4_000, 8_000), (8_000, 12_000)], "a second writer has a row and a width");
    }
}
