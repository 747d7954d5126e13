//! Balances the leadership of the ring's groups. Each node reports which groups it leads and how
//! busy they are, and transfers those that another node should lead. Leaders are spread evenly by
//! number of groups, then by load.
//!
//! Every node computes the same plan from the same record and carries out its own part. So no node
//! has to be asked, and none is missed when it fails.
//! Must never: transfer leadership to a replica that lags, or to a suspect or drained node.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use longshore_core::detector::PeerState;
use longshore_core::membership::MemberStatus;
use longshore_core::ring::leaders::{GroupView, LeaderLimits, Transfer, plan_transfers};
use longshore_core::{GroupId, Instant, NodeId, Runtime};
use longshore_model::control::{Command, GroupLeader, LeadershipReport, Reply};
use tokio_util::sync::CancellationToken;

use super::Replicas;
use super::load::{CommandRate, is_worth_reporting};
use crate::core::Core;
use crate::core::derived::Derived;

/// Interval of the checks.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Number of checks during which all leaders must stay the same before leadership is transferred:
/// one election is often followed by others.
const STABLE_CHECKS: u32 = 3;
/// Log entries that a replica may lag behind and still get leadership.
const CAUGHT_UP_ENTRIES: u64 = 64;

/// The loop that hands over the leadership of groups to even out the load. One per node.
pub(crate) struct LeaderBalancer {
    core: Arc<Core>,
    replicas: Arc<Replicas>,
    /// Of each group that this node leads.
    rates: BTreeMap<GroupId, CommandRate>,
    measured: Instant,
    /// For these groups and usable nodes.
    plan: Derived<(Vec<GroupView>, BTreeSet<NodeId>), Vec<Transfer>>,
}

impl LeaderBalancer {
    pub(crate) fn new(core: Arc<Core>, replicas: Arc<Replicas>) -> Self {
        let (rates, measured) = (BTreeMap::new(), Instant::now());
        Self { core, replicas, rates, measured, plan: Derived::default() }
    }

    pub(crate) async fn run(mut self, stop: CancellationToken) {
        let mut last: BTreeMap<GroupId, (NodeId, u64)> = BTreeMap::new();
        let mut stable = 0;
        loop {
            tokio::select! {
                biased;
                () = stop.cancelled() => return,
                () = Runtime::sleep(CHECK_INTERVAL) => {}
            }
            self.report_leadership().await;
            let led = self.core.group.with_state(|state| state.led.by_group().clone());
            let leaders = led.iter().map(|(group, led)| (*group, (led.node, led.term))).collect();
            stable = if leaders == last { stable + 1 } else { 0 };
            last = leaders;
            if stable >= STABLE_CHECKS && self.hand_over(&led).await {
                stable = 0;
            }
        }
    }

    /// Reports the groups that this node leads, and their loads, if the record differs.
    async fn report_leadership(&mut self) {
        let mine = self.measure();
        let changed: BTreeMap<GroupId, LeadershipReport> = self.core.group.with_state(|state| {
            let known = |group: &GroupId, report: &LeadershipReport| {
                state.led.by_group().get(group).is_some_and(|led| {
                    let mine = led.term == report.term && led.node == self.core.me;
                    led.term > report.term || (mine && !is_worth_reporting(led.load, report.load))
                })
            };
            mine.into_iter().filter(|(group, report)| !known(group, report)).collect()
        });
        if changed.is_empty() {
            return;
        }
        match self.core.group.propose(Command::Lead { node: self.core.me, offices: changed }).await {
            Ok(Reply::Refused(refusal)) => {
                tracing::debug!(%refusal, "the control group refused the leadership report")
            }
            Ok(_) => {}
            Err(error) => tracing::debug!(%error, "cannot report leadership; retrying"),
        }
    }

    /// The groups that this node leads, with their loads.
    fn measure(&mut self) -> BTreeMap<GroupId, LeadershipReport> {
        let now = Instant::now();
        let after = now - self.measured;
        self.measured = now;
        let said = self.core.group.with_state(|state| state.led.by_group().clone());
        let (mut reports, mut rates) = (BTreeMap::new(), BTreeMap::new());
        for (group, replica) in self.replicas.led() {
            let applied = replica.commands_applied();
            let known = self.rates.remove(&group).map(|mut rate| {
                rate.update(applied, after);
                rate
            });
            let said = said.get(&group).map_or(0, |led| led.load);
            let rate = known.unwrap_or(CommandRate::new(applied, said));
            reports.insert(group, LeadershipReport { term: replica.status().term, load: rate.per_second() });
            rates.insert(group, rate);
        }
        self.rates = rates;
        reports
    }

    /// Transfers the groups that another node should lead. Returns whether there were any.
    async fn hand_over(&self, led: &BTreeMap<GroupId, GroupLeader>) -> bool {
        let (views, usable) = self.core.group.with_state(|state| {
            let ring = state.ring.iter();
            let view = |(group, placement): (GroupId, &longshore_core::ring::Placement)| {
                let on = led.get(&group).map(|led| led.node);
                let leader = on.and_then(|node| placement.members.iter().find(|(_, n)| **n == node));
                GroupView {
                    group,
                    voters: placement.members.clone(),
                    // A group whose members are changing keeps its leader.
                    leader: leader.filter(|_| placement.change.is_none()).map(|(replica, _)| *replica),
                    // The record does not show this; the present leader checks it before the
                    // transfer.
                    caught_up: placement.members.keys().copied().collect(),
                    load: led.get(&group).map_or(0, |led| led.load),
                }
            };
            let views: Vec<GroupView> = ring.flat_map(|ring| ring.placements()).map(view).collect();
            let active =
                state.membership.members().filter(|n| n.standing == MemberStatus::Active && !n.is_draining());
            let usable: BTreeSet<NodeId> =
                active.map(|n| n.id).filter(|node| self.core.peer_state(*node) == PeerState::Alive).collect();
            (views, usable)
        });
        let mut any = false;
        let plan = || plan_transfers(&views, &usable, &LeaderLimits::for_groups(views.len()));
        for transfer in self.plan.get((views.clone(), usable.clone()), plan).iter() {
            let Some(replica) = self.replicas.get(transfer.group) else { continue };
            if replica.replica() != transfer.from || !replica.is_leader() {
                continue;
            }
            any = true;
            let status = replica.status();
            let successor = status
                .matched
                .iter()
                .find(|(successor, _)| *successor == transfer.to)
                .and_then(|(_, index)| *index);
            if successor.is_some_and(|index| index + CAUGHT_UP_ENTRIES >= status.last_log.unwrap_or(0)) {
                let handed = replica.transfer_leader(transfer.to).await;
                tracing::debug!(
                    group = %transfer.group, to = %transfer.to, ?handed,
                    "transferred leadership to balance the nodes"
                );
            }
        }
        any
    }
}
