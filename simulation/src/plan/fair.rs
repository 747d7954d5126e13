//! Decides whether a plan is *fair*: a correct fleet loses no acknowledged data under it, and works
//! again after the faults.
//!
//! The rule: **at any time, at most a minority of the voters is damaged.** A host is damaged if a
//! fault may have destroyed its copy of the log: the host was wiped, its log rotted, or a sync
//! failed. The damage ends when the host has been repaired and the *whole fleet* was calm for
//! [`REPAIR_MS`], since in that time the fleet replaces the failed voter and the new one catches
//! up. Rot is repaired by wiping and starting the host, other damage by starting it. A host that is
//! down, paused, cut off, full or slow is not damaged, whatever the number of such hosts, but it is
//! not calm either.
//!
//! For groups of the ring, a host that is wiped again before the damage has ended counts once more.
//! It returned as a new node, which may hold a second replica of a group that already lost one with
//! the old node.
//!
//! A plan does not show who votes, or whether a leave or a join succeeds. So the rule assumes the
//! worse case: a leave shrinks the fleet at once, but a join enlarges it only after a calm time.
//!
//! A host whose disk is rolled back or cloned counts as damaged: the fleet refuses it, and it joins
//! as a new node. Peers detect an old state by the node's log position, which they learn every 500
//! ms; see `hosts.rs`.
//!
//! If a majority is lost forever, the data that only it had is lost. `recovery.rs` ensures that a
//! survivor has everything.

use std::collections::BTreeSet;

use longshore_core::voters::voters_wanted;

use super::{Fault, HostId, Plan, UNUSED_RING};

/// Calm time after which a repaired host is no longer damaged. A failed voter is replaced after 10
/// s, and the new one has joined and caught up by then.
pub const REPAIR_MS: u64 = 30_000;

/// A voter that is down for longer than this is replaced. If others leave after that, there may be
/// fewer voters than members, down to one.
const REPLACED_MS: u64 = 10_000;

/// A disk with slower syncs is not calm: the node gives up leadership and lags.
const SLOW_SYNC_US: u64 = 50_000;

/// Checks that a correct fleet keeps all its guarantees under this plan.
///
/// # Errors
/// If the plan is unfair. The error names the time, the fault and the rule.
pub fn check_fairness(plan: &Plan) -> Result<(), String> {
    let mut fleet = Fleet::new(plan);
    for scheduled in &plan.faults {
        fleet.advance_to(scheduled.at_ms);
        let broken = fleet.apply(&scheduled.fault).and_then(|()| fleet.check());
        broken.map_err(|what| format!("at {} ms, {}: {what}", scheduled.at_ms, scheduled.fault.name()))?;
    }
    fleet.advance_to(plan.fault_ms);
    fleet.check_end(&plan.unhealed).map_err(|what| format!("at the end of the faults: {what}"))
}

/// How many hosts of a fleet may fail forever without stopping it.
pub fn tolerated_failures(members: usize) -> usize {
    voters_wanted(members).saturating_sub(1) / 2
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Down {
    /// Stopped cleanly, so the end of its log is marked.
    Stopped,
    Killed,
    Wiped,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Damage {
    /// Only a wipe repairs it.
    Rotten,
    /// A start repairs it.
    Broken,
    /// It runs again, but its lost data has not been replaced yet.
    Repaired,
}

#[derive(Debug, Clone, Default)]
struct Host {
    /// The host certainly is a member: it was there from the beginning or joined successfully.
    member: bool,
    /// A late host that has not been started.
    not_started: bool,
    down: Option<Down>,
    /// Time at which it went down.
    down_ms: u64,
    /// It was down for so long that its vote may have moved to another node, and the fleet has not
    /// been calm since.
    absent: bool,
    paused: bool,
    disk_full: bool,
    disk_slow: bool,
    /// It left or was removed, and has not been wiped and started since.
    out: bool,
    damage: Option<Damage>,
    /// Number of wipes, and of rot after a repair, since the host was last undamaged.
    wiped: usize,
    /// It may hold no replicas of the ring: its weight is or was 0, and the fleet has not been calm
    /// since.
    weightless: bool,
    weight_zero: bool,
}

impl Host {
    fn is_calm(&self) -> bool {
        self.not_started
            || self.out
            || (self.down.is_none() && !self.paused && !self.disk_full && !self.disk_slow)
    }
}

/// Replicas per group of the ring, if clients use the ring. Operations use it too, since their
/// records are stored there.
fn replication(plan: &Plan) -> Option<usize> {
    let replication = plan.fleet.ring.map_or(UNUSED_RING.replication, |ring| ring.replication);
    (plan.fleet.ring.is_some() || plan.load.pulls > 0).then_some(usize::from(replication))
}

struct Fleet {
    hosts: Vec<Host>,
    rules: BTreeSet<String>,
    /// See [`replication`].
    replication: Option<usize>,
    /// Time since which no host or link has had a fault.
    calm_since_ms: Option<u64>,
    now_ms: u64,
}

impl Fleet {
    fn new(plan: &Plan) -> Self {
        let host = |late: bool| Host { member: !late, not_started: late, ..Host::default() };
        Self {
            hosts: plan.fleet.hosts.iter().map(|shape| host(shape.late)).collect(),
            rules: BTreeSet::new(),
            replication: replication(plan),
            calm_since_ms: Some(0),
            now_ms: 0,
        }
    }

    fn advance_to(&mut self, now_ms: u64) {
        self.now_ms = now_ms;
        for host in &mut self.hosts {
            host.absent |= host.down.is_some() && now_ms - host.down_ms > REPLACED_MS;
        }
        if self.calm_since_ms.is_some_and(|since| now_ms - since >= REPAIR_MS) {
            for host in self.hosts.iter_mut().filter(|host| !host.not_started && !host.out) {
                host.member = true;
                host.absent = false;
                host.weightless = host.weight_zero;
                if host.damage == Some(Damage::Repaired) {
                    (host.damage, host.wiped) = (None, 0);
                }
            }
        }
    }

    fn apply(&mut self, fault: &Fault) -> Result<(), String> {
        match fault {
            Fault::PowerLossAll => {
                let at_ms = self.now_ms;
                self.hosts.iter_mut().for_each(|host| take_down(host, Down::Killed, at_ms));
            }
            Fault::AddRule { rule } => drop(self.rules.insert(rule.name.clone())),
            Fault::RemoveRule { name } => drop(self.rules.remove(name)),
            Fault::HealNetwork => self.rules.clear(),
            Fault::PauseRing | Fault::ResumeRing | Fault::RebalanceRing => return Ok(()),
            Fault::RegistryDown | Fault::RegistryUp => return Ok(()),
            Fault::Order { .. } | Fault::Mishap { .. } => return Ok(()),
            Fault::Recover { lost } => return self.recover(lost),
            _ => {
                let id = fault.host().expect("the others happen to one host");
                self.apply_to(id, fault)?;
            }
        }
        let calm = self.rules.is_empty() && self.hosts.iter().all(Host::is_calm);
        self.calm_since_ms = calm.then_some(self.now_ms);
        Ok(())
    }

    /// Ignores lost data: the plan itself ensures that a survivor has everything. Lost hosts join
    /// as new nodes.
    fn recover(&mut self, lost: &[HostId]) -> Result<(), String> {
        for id in lost {
            let host = &mut self.hosts[*id as usize - 1];
            if host.down.is_none() {
                return Err(format!("host {id} is given up while it runs"));
            }
            (host.member, host.out) = (false, true);
        }
        Ok(())
    }

    fn apply_to(&mut self, id: HostId, fault: &Fault) -> Result<(), String> {
        let at_ms = self.now_ms;
        let host = &mut self.hosts[id as usize - 1];
        match fault {
            Fault::Die { .. } | Fault::Kill { .. } | Fault::PowerLoss { .. } | Fault::Move { .. } => {
                take_down(host, Down::Killed, at_ms)
            }
            // A paused process handles the stop only after it resumes, and may be killed before
            // that.
            Fault::Stop { .. } => {
                take_down(host, if host.paused { Down::Killed } else { Down::Stopped }, at_ms)
            }
            Fault::Start { .. } => start(host),
            Fault::Pause { .. } => host.paused = host.down.is_none() && !host.not_started,
            Fault::Resume { .. } => host.paused = false,
            // The fleet refuses the old state, and the host returns as a new node.
            Fault::Wipe { .. } | Fault::SetBackDisk { .. } => {
                host.wiped += usize::from(host.down != Some(Down::Wiped));
                take_down(host, Down::Wiped, at_ms);
                host.down = Some(Down::Wiped);
                host.damage = Some(Damage::Broken);
            }
            // The fleet may refuse and replace either of the two.
            Fault::CloneDisk { .. } => {
                host.wiped += 1;
                host.damage.get_or_insert(Damage::Repaired);
            }
            Fault::Weigh { weight, .. } => {
                host.weight_zero = *weight == 0;
                host.weightless |= host.weight_zero;
            }
            Fault::Leave { .. } | Fault::Remove { .. } => host.out = host.out || !host.not_started,
            Fault::SlowDisk { sync, .. } => host.disk_slow = sync.max_us > SLOW_SYNC_US,
            Fault::FullDisk { full, .. } => host.disk_full = *full,
            Fault::FailSync { .. } if host.damage != Some(Damage::Rotten) => {
                host.damage = Some(Damage::Broken)
            }
            Fault::Rot { .. } => {
                // Until the end of the log is marked, rot in its last batch looks like a torn write
                // (docs/design/storage.md). An acknowledged entry would be cut off unnoticed.
                if host.down != Some(Down::Stopped) {
                    return Err(format!(
                        "the log of host {id} rots, but the host was not stopped cleanly before"
                    ));
                }
                host.wiped += usize::from(host.damage == Some(Damage::Repaired));
                host.damage = Some(Damage::Rotten);
            }
            _ => {}
        }
        Ok(())
    }

    /// A damaged host that left still counts as a member, since the leave may have failed.
    fn members(&self) -> usize {
        self.hosts.iter().filter(|host| host.member && (!host.out || host.damage.is_some())).count()
    }

    fn check(&self) -> Result<(), String> {
        let out = self.hosts.iter().filter(|host| host.member && host.out).count();
        let all = self.hosts.iter().filter(|host| host.member).count();
        if out * 2 > all {
            return Err(format!("{out} of {all} hosts have left, more than half"));
        }
        let damaged: Vec<HostId> = self.hosts_where(|host| host.damage.is_some()).collect();
        let absent =
            self.hosts.iter().filter(|h| h.member && h.absent && !h.out && h.damage.is_none()).count();
        // Absent hosts matter only if others have left.
        let members = self.members() - if out > 0 { absent } else { 0 };
        self.check_minority(members, &damaged, "damaged")
    }

    fn check_end(&self, unhealed: &[HostId]) -> Result<(), String> {
        if let Some(rotten) = self.hosts_where(|host| host.damage == Some(Damage::Rotten)).next()
            && !unhealed.contains(&rotten)
        {
            return Err(format!(
                "host {rotten} has a rotten log and is neither wiped nor listed in `unhealed`"
            ));
        }
        let damaged = self.hosts_where(|host| host.damage.is_some());
        let broken: BTreeSet<HostId> = damaged.chain(unhealed.iter().copied()).collect();
        self.check_minority(
            self.members(),
            &broken.into_iter().collect::<Vec<_>>(),
            "damaged or left unhealed",
        )
    }

    fn hosts_where(&self, is: impl Fn(&Host) -> bool) -> impl Iterator<Item = HostId> {
        self.hosts.iter().zip(1..).filter(move |(host, _)| is(host)).map(|(_, id)| id)
    }

    /// Number of damaged hosts that every group of the ring tolerates.
    fn tolerated_by_groups(&self) -> usize {
        let Some(replication) = self.replication else { return usize::MAX };
        let holders = self.hosts.iter().filter(|host| host.member && !host.out && !host.weightless).count();
        // With fewer nodes than that, each group has only one replica.
        if holders < replication { 0 } else { replication / 2 }
    }

    fn check_minority(&self, members: usize, broken: &[HostId], how: &str) -> Result<(), String> {
        let groups = self.tolerated_by_groups();
        let most = tolerated_failures(members).min(groups);
        if broken.len() > most {
            return Err(format!(
                "hosts {broken:?} are {how}, but a fleet of {members} tolerates only {most} at a time"
            ));
        }
        let nodes: usize = broken.iter().map(|id| self.hosts[*id as usize - 1].wiped.max(1)).sum();
        if nodes > groups {
            return Err(format!(
                "hosts {broken:?} are {how} and were wiped again before they were repaired, but a group \
                 tolerates the loss of only {groups}"
            ));
        }
        Ok(())
    }
}

fn take_down(host: &mut Host, how: Down, at_ms: u64) {
    if !host.not_started {
        if host.down.is_none() {
            (host.down, host.down_ms) = (Some(how), at_ms);
        }
        host.paused = false;
    }
}

fn start(host: &mut Host) {
    let wiped = host.down == Some(Down::Wiped);
    if host.out && !wiped {
        // A host that left stays out until its data folder is emptied.
        return;
    }
    (host.out, host.not_started, host.down) = (false, false, None);
    if host.damage == Some(Damage::Broken) {
        host.damage = Some(Damage::Repaired);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::expand::{Options, expand};
    use crate::plan::profile::Profile;
    use crate::plan::{Hosts, Latency, RingPlan, Rule, ScheduledFault, Verdict};

    const FULL_MS: u64 = 600_000;

    /// A fleet of `hosts` hosts and `late` late ones, with faults given as `(at_s, name, host)`.
    fn plan(hosts: usize, late: usize, faults: &[(u64, &str, HostId)]) -> Plan {
        let options =
            Options { profile: Profile::Calm, nodes: Some((hosts + late) as u32), ..Options::default() };
        let mut plan = expand(1, &options);
        plan.fleet.hosts.iter_mut().skip(hosts).for_each(|host| host.late = true);
        plan.fault_ms = FULL_MS;
        // No operations, so that only the control group counts.
        plan.load.pulls = 0;
        plan.faults = faults
            .iter()
            .map(|(at_s, name, host)| ScheduledFault { at_ms: at_s * 1000, fault: fault(name, *host) })
            .collect();
        plan
    }

    fn fault(name: &str, host: HostId) -> Fault {
        let cut = || Rule {
            name: "cut".into(),
            from: Hosts::All,
            to: Hosts::All,
            chance_ppm: 1,
            verdict: Verdict::Drop,
        };
        match name {
            "cut" => Fault::AddRule { rule: cut() },
            "heal" => Fault::HealNetwork,
            "slow" => Fault::SlowDisk { host, sync: Latency::even(1, 100_000) },
            "power" => Fault::PowerLossAll,
            _ => serde_json::from_value(serde_json::json!({ "do": name, "host": host })).unwrap(),
        }
    }

    /// Hosts, late hosts, faults, and a part of the error. Empty if the plan is fair.
    type Case<'a> = (usize, usize, &'a [(u64, &'a str, HostId)], &'a str);

    #[test]
    fn at_most_a_minority_may_be_damaged_at_a_time() {
        let cases: &[Case<'_>] = &[
            // Without damage, any number of hosts may fail.
            (3, 0, &[(1, "kill", 1), (1, "kill", 2), (1, "kill", 3), (9, "power", 0), (20, "pause", 2)], ""),
            (1, 0, &[(1, "power_loss", 1), (5, "start", 1)], ""),
            // A minority may be damaged.
            (3, 0, &[(1, "wipe", 1), (5, "start", 1)], ""),
            (3, 0, &[(1, "wipe", 1), (5, "fail_sync", 2)], "hosts [1, 2] are damaged"),
            (4, 0, &[(1, "wipe", 1), (5, "wipe", 4)], "hosts [1, 4] are damaged"),
            (5, 0, &[(1, "wipe", 1), (5, "wipe", 4)], ""),
            (5, 0, &[(1, "wipe", 1), (5, "wipe", 4), (6, "fail_sync", 2)], "a fleet of 5 tolerates only 2"),
            (2, 0, &[(1, "wipe", 2)], "a fleet of 2 tolerates only 0"),
            (1, 0, &[(1, "fail_sync", 1)], "a fleet of 1 tolerates only 0"),
            // One host after the other, with a calm time in between.
            (3, 0, &[(1, "wipe", 1), (5, "start", 1), (35, "wipe", 2)], ""),
            (3, 0, &[(1, "wipe", 1), (5, "start", 1), (34, "wipe", 2)], "hosts [1, 2]"),
            (3, 0, &[(1, "wipe", 1), (90, "wipe", 2)], "hosts [1, 2]"),
            (3, 0, &[(1, "fail_sync", 1), (5, "start", 1), (35, "wipe", 2)], ""),
            (3, 0, &[(1, "fail_sync", 1), (90, "wipe", 2)], "hosts [1, 2]"),
            (3, 0, &[(1, "wipe", 1), (5, "start", 1), (30, "pause", 3), (90, "wipe", 2)], "hosts [1, 2]"),
            (3, 0, &[(1, "wipe", 1), (5, "start", 1), (9, "slow", 3), (90, "wipe", 2)], "hosts [1, 2]"),
            (3, 0, &[(1, "wipe", 1), (5, "start", 1), (9, "cut", 0), (90, "wipe", 2)], "hosts [1, 2]"),
            (3, 0, &[(1, "wipe", 1), (5, "start", 1), (9, "cut", 0), (10, "heal", 0), (40, "wipe", 2)], ""),
            // Only a stopped host may rot, and only a wipe repairs it.
            (3, 0, &[(1, "rot", 1)], "was not stopped"),
            (3, 0, &[(1, "kill", 1), (2, "rot", 1)], "was not stopped"),
            (3, 0, &[(1, "pause", 1), (2, "stop", 1), (3, "rot", 1)], "was not stopped"),
            (3, 0, &[(1, "kill", 1), (2, "stop", 1), (3, "rot", 1)], "was not stopped"),
            (3, 0, &[(1, "stop", 1), (2, "rot", 1), (3, "wipe", 1)], ""),
            (3, 0, &[(1, "stop", 1), (2, "rot", 1), (3, "start", 1)], "neither wiped nor listed"),
            (3, 0, &[(1, "stop", 1), (2, "rot", 1), (3, "start", 1), (90, "wipe", 2)], "hosts [1, 2]"),
            // A leave shrinks the fleet. A damaged host may have failed to leave.
            (3, 0, &[(1, "leave", 1), (50, "wipe", 2)], "a fleet of 2 tolerates only 0"),
            (3, 0, &[(1, "leave", 1), (50, "wipe", 1), (51, "start", 1)], ""),
            (3, 0, &[(1, "leave", 1), (50, "wipe", 1), (51, "start", 1), (60, "wipe", 2)], "hosts [1, 2]"),
            (3, 0, &[(1, "leave", 1), (50, "wipe", 1), (51, "start", 1), (90, "wipe", 2)], ""),
            (3, 0, &[(1, "leave", 1), (50, "start", 1), (90, "wipe", 2)], "a fleet of 2 tolerates only 0"),
            (3, 0, &[(1, "leave", 1), (2, "remove", 2)], "2 of 3 hosts have left"),
            // A join enlarges the fleet once it has certainly succeeded.
            (2, 1, &[(1, "start", 3), (2, "wipe", 2)], "a fleet of 2 tolerates only 0"),
            (2, 1, &[(1, "start", 3), (31, "wipe", 2)], ""),
            (2, 1, &[(1, "kill", 3), (2, "leave", 3), (40, "wipe", 2)], "a fleet of 2 tolerates only 0"),
        ];
        for (hosts, late, faults, expected) in cases {
            let verdict = check_fairness(&plan(*hosts, *late, faults));
            match verdict {
                Ok(()) => assert_eq!(*expected, "", "{faults:?}"),
                Err(what) => {
                    assert!(!expected.is_empty() && what.contains(expected), "{faults:?}: {what}");
                }
            }
        }
    }

    #[test]
    fn ring_groups_tolerate_one_damaged_host_if_three_hosts_hold_replicas() {
        let weigh = |at_s: u64, host, weight| ScheduledFault {
            at_ms: at_s * 1000,
            fault: Fault::Weigh { host, weight },
        };
        let with_ring = |hosts, faults: &[(u64, &str, HostId)], weights: &[ScheduledFault]| {
            let mut plan = plan(hosts, 0, faults);
            plan.fleet.ring = Some(RingPlan { groups: 4, replication: 3 });
            plan.faults.extend(weights.iter().cloned());
            plan.faults.sort_by_key(|scheduled| scheduled.at_ms);
            check_fairness(&plan)
        };
        let two = &[(1, "wipe", 1), (5, "wipe", 4)];
        assert!(with_ring(5, two, &[]).unwrap_err().contains("a fleet of 5 tolerates only 1"));
        assert_eq!(with_ring(5, &two[..1], &[]), Ok(()));
        let mut pulls = plan(5, 0, two);
        assert_eq!(check_fairness(&pulls), Ok(()));
        pulls.load.pulls = 1;
        assert!(
            check_fairness(&pulls).unwrap_err().contains("a fleet of 5 tolerates only 1"),
            "operations use the ring"
        );
        let again = [(1, "wipe", 1), (5, "start", 1), (30, "wipe", 1), (31, "start", 1), (36, "wipe", 1)];
        assert!(with_ring(5, &again[..3], &[]).unwrap_err().contains("wiped again"));
        assert_eq!(
            check_fairness(&plan(5, 0, &again)),
            Ok(()),
            "voters of the control group are replaced, not added"
        );
        assert_eq!(with_ring(5, &[again[0], again[1], again[4]], &[]), Ok(()));
        let one = &[(60, "wipe", 1)];
        assert_eq!(with_ring(4, one, &[weigh(1, 2, 0)]), Ok(()));
        assert!(with_ring(3, one, &[weigh(1, 2, 0)]).unwrap_err().contains("tolerates only 0"));
        assert!(
            with_ring(3, one, &[weigh(1, 2, 0), weigh(50, 2, 9)]).unwrap_err().contains("tolerates only 0")
        );
        let later = &[(60, "pause", 3), (61, "resume", 3), (92, "wipe", 1)];
        assert_eq!(with_ring(3, later, &[weigh(1, 2, 0), weigh(50, 2, 9)]), Ok(()));
    }

    /// One of four hosts is down for so long that its vote moves to another one, which then leaves.
    /// Only one of the two remaining members may have a vote.
    #[test]
    fn absent_hosts_do_not_count_after_others_have_left() {
        let faults = [(1, "kill", 2), (20, "leave", 4), (30, "wipe", 1)];
        let verdict = |faults: &[(u64, &str, HostId)]| check_fairness(&plan(4, 0, faults));
        assert!(verdict(&faults).unwrap_err().contains("a fleet of 2 tolerates only 0"));
        assert_eq!(verdict(&[faults[0], faults[2]]), Ok(()));
        assert_eq!(verdict(&faults[1..]), Ok(()));
        assert_eq!(verdict(&[(1, "kill", 2), (5, "start", 2), faults[1], faults[2]]), Ok(()));
    }

    #[test]
    fn unhealed_hosts_count_as_damaged() {
        let mut fair = plan(3, 0, &[(1, "kill", 3)]);
        fair.unhealed = vec![3];
        assert_eq!(check_fairness(&fair), Ok(()));
        fair.unhealed = vec![2, 3];
        assert!(check_fairness(&fair).unwrap_err().contains("hosts [2, 3] are damaged or left unhealed"));
        let mut wiped = plan(3, 0, &[(580, "wipe", 1), (590, "start", 1)]);
        wiped.unhealed = vec![1];
        assert_eq!(check_fairness(&wiped), Ok(()));
        wiped.unhealed = vec![2];
        assert!(check_fairness(&wiped).is_err(), "the wiped host may not have a vote yet");
        let mut rotten = plan(3, 0, &[(1, "stop", 1), (2, "rot", 1)]);
        rotten.unhealed = vec![1];
        assert_eq!(check_fairness(&rotten), Ok(()));
    }

    #[test]
    fn tolerated_failures_by_fleet_size() {
        assert_eq!([1, 2, 3, 4, 5, 6, 9].map(tolerated_failures), [0, 0, 1, 1, 2, 2, 2]);
    }
}
