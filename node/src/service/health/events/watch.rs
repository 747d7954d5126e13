//! Notices what happens, by comparing what this node sees with what it saw a moment ago. It reads
//! only this node's own state, so it wakes no group.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use longshore_core::detector::PeerState;
use longshore_core::machine::Role;
use longshore_core::membership::MemberStatus;
use longshore_core::{NodeId, Runtime};
use longshore_model::operations::Operation;
use tokio_util::sync::CancellationToken;

use super::operations;
use crate::fleet::history::Event;
use crate::service::NodeApi;
use crate::service::health::problems::Code;
use crate::service::views::name_of;

const INTERVAL: Duration = Duration::from_secs(1);
/// The first node of a fleet looks again this soon and this often, until it has caught up. Nodes
/// that join before its first look are never news.
const FIRST_LOOK_INTERVAL: Duration = Duration::from_millis(10);
const FIRST_LOOKS: u32 = 300;
/// Health is computed once in this many intervals.
const HEALTH_EVERY: u32 = 3;
/// A change of health counts when it was seen this often.
const HEALTH_SEEN: u32 = 2;
/// The same for the number of groups that this node leads. The fleet moves leaders one by one.
const LEADS_SEEN: u32 = 10;

/// What this node sees.
#[derive(Debug, Clone, Default, PartialEq)]
struct Seen {
    nodes: BTreeMap<NodeId, SeenNode>,
    leads_control: bool,
    /// Whether all data is on the nodes of the current plan.
    is_settled: bool,
    /// One message for each loss of writes that is not accepted yet.
    losses: BTreeSet<String>,
    /// The message about each recent failover of a mirrored project, by its subjects.
    failovers: BTreeMap<Vec<String>, String>,
}

#[derive(Debug, Clone, PartialEq)]
struct SeenNode {
    name: String,
    version: String,
    standing: MemberStatus,
    is_draining: bool,
    responds: bool,
}

/// Says what has changed. `me`: the name of this node.
fn changes(before: &Seen, now: &Seen, me: &str) -> Vec<String> {
    let mut news = Vec::new();
    for (id, node) in &now.nodes {
        let name = &node.name;
        let Some(old) = before.nodes.get(id) else {
            if node.standing.is_member() {
                news.push(format!("{name} joined the fleet"));
            }
            continue;
        };
        if old.standing != node.standing {
            news.extend(match node.standing {
                MemberStatus::Active => None,
                MemberStatus::Leaving => Some(format!("{name} is leaving the fleet")),
                MemberStatus::Left => Some(format!("{name} left the fleet")),
                MemberStatus::Removed => Some(format!("{name} was removed from the fleet")),
            });
        }
        if !node.standing.is_member() {
            continue;
        }
        if old.version != node.version {
            news.push(format!("{name} runs longshore {} now", node.version));
        }
        if old.is_draining != node.is_draining && node.standing == MemberStatus::Active {
            news.push(match node.is_draining {
                true => format!("{name} is drained: its containers move to other hosts"),
                false => format!("{name} takes new containers again"),
            });
        }
        if old.responds != node.responds {
            let how = if node.responds { "responds again" } else { "does not respond" };
            news.push(format!("{name} {how}"));
        }
    }
    let new_failovers =
        now.failovers.iter().filter(|(subjects, _)| !before.failovers.contains_key(*subjects));
    news.extend(new_failovers.map(|(_, what)| what.clone()));
    news.extend(now.losses.difference(&before.losses).cloned());
    if now.leads_control && !before.leads_control {
        news.push(format!("{me} leads the control group"));
    }
    if now.is_settled != before.is_settled {
        let how = if now.is_settled {
            "the fleet's own records are on their hosts"
        } else {
            "the fleet's own records move to other hosts; no volume does"
        };
        news.push(how.to_owned());
    }
    news
}

/// Counts how often a new value was seen, so that what changes back at once is no news.
#[derive(Debug, Default)]
struct Steady<T> {
    last: T,
    next: Option<(T, u32)>,
}

impl<T: PartialEq> Steady<T> {
    /// Returns the last steady value when a new one was seen `needed` times in a row.
    fn see(&mut self, now: T, needed: u32) -> Option<T> {
        if now == self.last {
            self.next = None;
            return None;
        }
        let times = match &self.next {
            Some((next, times)) if *next == now => times + 1,
            _ => 1,
        };
        if times < needed {
            self.next = Some((now, times));
            return None;
        }
        self.next = None;
        Some(std::mem::replace(&mut self.last, now))
    }
}

/// The problems of this node and of the fleet.
#[derive(Debug, Default)]
struct Problems(BTreeMap<Code, Steady<Option<String>>>);

impl Problems {
    /// Says which problems are new, and which are solved.
    fn see(&mut self, mut now: BTreeMap<Code, String>) -> Vec<String> {
        let mut news = Vec::new();
        for code in now.keys() {
            self.0.entry(*code).or_default();
        }
        self.0.retain(|code, problem| {
            // The text may contain numbers that change all the time, so the first text counts.
            let text = now.remove(code);
            let told = problem.last.clone().or_else(|| problem.next.as_ref()?.0.clone());
            match (problem.see(text.map(|text| told.unwrap_or(text)), HEALTH_SEEN), &problem.last) {
                (Some(None), Some(what)) => news.push(what.clone()),
                (Some(Some(what)), None) => news.push(format!("solved: {what}")),
                _ => {}
            }
            problem.last.is_some() || problem.next.is_some()
        });
        news
    }
}

/// Whether [`changes`] already reports such a problem.
fn is_told_elsewhere(code: Code) -> bool {
    matches!(code, Code::NodesAway | Code::UpgradeUnfinished | Code::WritesSetAside)
}

impl NodeApi {
    /// Notes what happens, until stopped.
    pub(crate) async fn note_events(self: Arc<Self>, stop: CancellationToken) {
        let (mut seen, mut led, mut problems) = (None, Steady::default(), Problems::default());
        for round in 0_u32.. {
            // A node that is catching up sees the past.
            if self.has_caught_up() {
                let now = self.see();
                let me = now.nodes.get(&self.core.me).map_or_else(String::new, |node| node.name.clone());
                match &seen {
                    Some(before) => self.note_all(changes(before, &now, &me)),
                    None => self.note(format!("{me} started, with longshore {}", env!("CARGO_PKG_VERSION"))),
                }
                seen = Some(now);
                let count = self.replicas.led().len();
                if let Some(before) = led.see(count, LEADS_SEEN) {
                    self.note(format!("{me} leads {count} groups of the ring, {before} before"));
                }
                if round.is_multiple_of(HEALTH_EVERY) {
                    self.note_all(problems.see(self.problem_texts()));
                }
            }
            let is_founding = seen.is_none() && round < FIRST_LOOKS && self.see().nodes.len() == 1;
            tokio::select! {
                biased;
                () = stop.cancelled() => return,
                () = Runtime::sleep(if is_founding { FIRST_LOOK_INTERVAL } else { INTERVAL }) => {}
            }
        }
    }

    /// Replaces each proxy that freezes, and notes that. Never returns.
    pub(crate) async fn watch_proxy(self: Arc<Self>) {
        loop {
            self.work.projects.hosting().replace_frozen_proxy().await;
            let what = format!(
                "the proxy of {} was silent for 10 s, and was replaced",
                self.node_name(self.core.me)
            );
            tracing::warn!("{what}");
            self.note(what);
        }
    }

    /// Notes what became of operations that have ended.
    pub(crate) fn note_ended(&self, operations: &[Operation]) {
        let name = |node: NodeId| self.core.group.with_state(|state| name_of(state, node));
        let news = operations.iter().filter_map(|operation| operations::news(operation, &name));
        news.for_each(|event| self.work.histories.note(event));
    }

    /// Notes that this node stops, because nothing else will.
    pub(crate) fn note_stop(&self) {
        let me = self.core.group.with_state(|state| name_of(state, self.core.me));
        self.note(format!("{me} stops"));
    }

    fn note(&self, what: String) {
        self.work.histories.note(Event::new(Runtime::unix_time_ms(), what));
    }

    fn note_all(&self, news: Vec<String>) {
        news.into_iter().for_each(|what| self.note(what));
    }

    fn has_caught_up(&self) -> bool {
        let status = self.core.group.status();
        status.leader.is_some() && status.applied >= status.committed
    }

    fn see(&self) -> Seen {
        let leads_control = self.core.group.status().role == Role::Leader;
        let replicas = self.replicas.all();
        let failovers = self.failover_news(&replicas).into_iter().map(|it| (it.subjects, it.what)).collect();
        let losses = self.set_aside_problems(&replicas).into_iter().map(|it| it.what).collect();
        self.core.group.with_state(|state| {
            let node = |node: &longshore_core::membership::NodeRecord| {
                let seen = SeenNode {
                    name: node.profile.name.clone(),
                    version: node.profile.version.clone(),
                    standing: node.standing,
                    is_draining: node.is_draining(),
                    responds: self.core.peer_state(node.id) != PeerState::Failed,
                };
                (node.id, seen)
            };
            Seen {
                nodes: state.membership.all().map(node).collect(),
                leads_control,
                is_settled: state.ring.as_ref().is_none_or(longshore_core::ring::Ring::is_settled),
                losses,
                failovers,
            }
        })
    }

    fn problem_texts(&self) -> BTreeMap<Code, String> {
        let own = self.own_problems().into_iter().filter(|problem| !is_told_elsewhere(problem.code));
        own.map(|problem| (problem.code, problem.what)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fleet(nodes: &[(u64, &str, bool)]) -> Seen {
        let node = |(id, name, responds): &(u64, &str, bool)| {
            let seen = SeenNode {
                name: (*name).to_owned(),
                version: "0.5.0".to_owned(),
                standing: MemberStatus::Active,
                is_draining: false,
                responds: *responds,
            };
            (NodeId(*id), seen)
        };
        Seen { nodes: nodes.iter().map(node).collect(), is_settled: true, ..Seen::default() }
    }

    #[test]
    fn changes_of_nodes_are_told_in_sentences() {
        let before = fleet(&[(1, "ash", true), (2, "birch", true)]);
        assert_eq!(changes(&before, &before, "ash"), [""; 0]);
        let dead = fleet(&[(1, "ash", true), (2, "birch", false), (3, "cedar", true)]);
        assert_eq!(changes(&before, &dead, "ash"), ["birch does not respond", "cedar joined the fleet"]);
        let mut later = dead.clone();
        let birch = later.nodes.get_mut(&NodeId(2)).unwrap();
        (birch.responds, birch.is_draining, birch.version) = (true, true, "0.6.0".to_owned());
        later.nodes.get_mut(&NodeId(3)).unwrap().standing = MemberStatus::Removed;
        (later.leads_control, later.is_settled) = (true, false);
        let expected = [
            "birch runs longshore 0.6.0 now",
            "birch is drained: its containers move to other hosts",
            "birch responds again",
            "cedar was removed from the fleet",
            "ash leads the control group",
            "the fleet's own records move to other hosts; no volume does",
        ];
        assert_eq!(changes(&dead, &later, "ash"), expected);
    }

    #[test]
    fn problems_that_pass_at_once_are_no_news() {
        let mut problems = Problems::default();
        let full = |percent: u32| BTreeMap::from([(Code::DiskLow, format!("{percent} % are free"))]);
        assert_eq!(problems.see(full(4)), [""; 0]);
        assert_eq!(problems.see(BTreeMap::new()), [""; 0]);
        assert_eq!(problems.see(full(4)), [""; 0]);
        assert_eq!(problems.see(full(3)), ["4 % are free"]);
        assert_eq!(problems.see(full(2)), [""; 0]);
        assert_eq!(problems.see(BTreeMap::new()), [""; 0]);
        assert_eq!(problems.see(BTreeMap::new()), ["solved: 4 % are free"]);
        assert!(problems.0.is_empty());
    }
}
