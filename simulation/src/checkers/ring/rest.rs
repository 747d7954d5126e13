//! Checks that after a while without requests the ring has reached its target, and that no replica
//! lacks committed entries.
//!
//! A quiesced group has no heartbeats. If a follower lacks an entry, it lacks it until the next
//! request.

use std::collections::{BTreeMap, BTreeSet};

use crate::checkers::calls::seconds;
use crate::checkers::rotten_hosts;
use crate::observation::{
    Checker, Observation, PlacementView, Property, ReplicaStatus, RingView, Seen, Verified, Violation,
};
use crate::plan::{HostId, Plan};

const NAME: &str = "ring-rest";
/// A group may still be moving to a target that changed this recently.
const SETTLE_NS: u64 = 30_000_000_000;
/// A replica may still lack an entry that was committed this recently. The leader announces commits
/// with its next heartbeat, within half a second.
const NEWS_NS: u64 = 3_000_000_000;
/// The same at any time of a run without faults, whose network may still lose messages.
const LOSSY_NEWS_NS: u64 = 30_000_000_000;

#[derive(Debug)]
pub struct Rest {
    /// Hosts that are not checked.
    excluded: BTreeSet<HostId>,
    has_faults: bool,
    running: BTreeSet<HostId>,
    /// Only of running processes.
    statuses: BTreeMap<(HostId, u32), ReplicaStatus>,
    /// By group: the highest index that was reported as committed, and when it was first reported.
    committed: BTreeMap<u32, (u64, u64)>,
    /// The newest record that a node has shown.
    ring: Option<RingView>,
    unsettled_since_ns: Option<u64>,
    compared: u64,
    checked: bool,
}

impl Rest {
    pub fn new(plan: &Plan) -> Self {
        let mut excluded: BTreeSet<HostId> = plan.unhealed.iter().copied().collect();
        excluded.extend(rotten_hosts(plan));
        Self {
            excluded,
            has_faults: !plan.faults.is_empty(),
            running: BTreeSet::new(),
            statuses: BTreeMap::new(),
            committed: BTreeMap::new(),
            ring: None,
            unsettled_since_ns: None,
            compared: 0,
            checked: false,
        }
    }

    fn ring(&mut self, ring: &RingView, at_ns: u64) {
        let age = |ring: &RingView| (ring.epoch, ring.target_epoch);
        if self.ring.as_ref().is_some_and(|known| age(ring) < age(known)) {
            return;
        }
        self.unsettled_since_ns = match ring.groups.values().all(is_settled) {
            true => None,
            false => self.unsettled_since_ns.or(Some(at_ns)),
        };
        self.ring = Some(ring.clone());
    }

    /// The next request hides that a replica has lagged, so this looks before it has caught up.
    fn status(&mut self, host: HostId, status: &ReplicaStatus, at_ns: u64) -> Result<(), String> {
        let group = status.group;
        if let Some(&(committed, since_ns)) = self.committed.get(&group).filter(|_| !self.has_faults)
            && at_ns - since_ns > LOSSY_NEWS_NS
        {
            let replicas = self.running.iter().filter_map(|host| self.statuses.get(&(*host, group)));
            let mut voters =
                replicas.filter(|it| status.voters.contains(&it.replica) && it.voters == status.voters);
            if let Some(ReplicaStatus { replica, .. }) = voters.find(|it| it.applied < Some(committed)) {
                return Err(format!(
                    "replica {replica} of group {group} still lacks entry {committed}, which was committed by {}",
                    seconds(since_ns)
                ));
            }
        }
        if let Some(index) = status.committed.max(status.applied) {
            let committed = self.committed.entry(group).or_insert((index, at_ns));
            if committed.0 < index {
                *committed = (index, at_ns);
            }
        }
        self.statuses.insert((host, group), status.clone());
        Ok(())
    }

    fn check(&mut self, at_ns: u64) -> Result<(), String> {
        self.checked = true;
        let Some(ring) = &self.ring else { return Err("no node has reported the ring's record".into()) };
        if let Some(since_ns) = self.unsettled_since_ns.filter(|since_ns| at_ns - since_ns > SETTLE_NS) {
            let (group, placement) = ring
                .groups
                .iter()
                .find(|(_, placement)| !is_settled(placement))
                .expect("an unsettled ring has an unsettled group");
            return Err(format!(
                "the ring has not reached its target since {}: group {group} has {placement:?}",
                seconds(since_ns)
            ));
        }
        // Find the hosts of nodes by their replicas of the control group. Every node has one.
        let control = self.statuses.iter().filter(|((_, group), _)| *group == 0);
        let hosts: BTreeMap<u64, HostId> = control.map(|((host, _), status)| (status.node, *host)).collect();
        for (group, placement) in ring.groups.iter().filter(|(_, placement)| is_settled(placement)) {
            for (replica, node) in &placement.members {
                let host = hosts.get(node).filter(|host| !self.excluded.contains(host));
                let Some(host) = host.filter(|host| self.running.contains(host)) else { continue };
                self.compared += 1;
                let Some(status) = self.statuses.get(&(*host, *group)).filter(|s| s.replica == *replica)
                else {
                    return Err(format!("replica {replica} of group {group} is not open on host {host}"));
                };
                let Some((committed, since_ns)) = self.committed.get(group) else { continue };
                if status.applied < Some(*committed) && at_ns - since_ns > NEWS_NS {
                    return Err(format!(
                        "replica {replica} of group {group} on host {host} has applied {:?}, but {committed} \
                         was committed by {}; without requests it will never catch up",
                        status.applied,
                        seconds(*since_ns)
                    ));
                }
            }
        }
        Ok(())
    }
}

fn is_settled(placement: &PlacementView) -> bool {
    let nodes: BTreeSet<u64> = placement.members.values().copied().collect();
    placement.added.is_empty() && placement.removed.is_empty() && nodes.iter().eq(&placement.target)
}

impl Checker for Rest {
    fn name(&self) -> &'static str {
        NAME
    }

    fn see(&mut self, observation: &Observation) -> Result<(), Violation> {
        let at_ns = observation.at_ns;
        let violation = |what| Violation { promise: Property::Liveness, checker: NAME.into(), at_ns, what };
        match &observation.seen {
            Seen::Started { host, .. } => drop(self.running.insert(*host)),
            Seen::Ended { host, .. } => {
                self.running.remove(host);
                self.statuses.retain(|(of, _), _| of != host);
            }
            Seen::Closed { host, group, .. } => drop(self.statuses.remove(&(*host, *group))),
            Seen::Status { host, status } => self.status(*host, status, at_ns).map_err(violation)?,
            Seen::Ring { ring, .. } => self.ring(ring, at_ns),
            Seen::Quiet => self.check(at_ns).map_err(violation)?,
            _ => {}
        }
        Ok(())
    }

    fn finish(&mut self) -> Result<Verified, Violation> {
        let claim = "the ring reached its target, and quiesced groups lacked no entries".into();
        let undecided = u64::from(!self.checked);
        Ok(Verified { checker: NAME.into(), claim, events: self.compared, undecided })
    }
}
