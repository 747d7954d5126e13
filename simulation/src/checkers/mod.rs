//! The checkers. Each one checks one property while a run goes on, and sees every observation.
//!
//! Checkers are pure: no runtime, no clock, no randomness. Their memory grows only with the length
//! of the run.
//!
//! Must never: report a violation that the observations do not prove. A false alarm makes people
//! look for a bug that does not exist.
//!
//! | Checker | Property |
//! |---|---|
//! | [`oracle`] | acknowledged writes and read values persist; every value was written |
//! | [`linearizability`] | calls on a register are linearizable, found by an independent search |
//! | [`audit`] | every operation has its event in the audit log, and refusals add up |
//! | [`access`] | users do only what their roles allow, and nothing once access is revoked |
//! | [`policy`] | a policy decides about every request that begins after it was set |
//! | [`mutes`] | a muted problem is not forgotten before its time |
//! | [`protection`] | a project has the backups and the failover that its user has last asked for |
//! | [`owners`] | a project's name and its built images stay with its owner |
//! | [`pins`] | all nodes use the same digest of an image that the policy pins |
//! | [`limits`] | sessions never exceed their limit, and are not refused below it |
//! | [`exactly_once`] | a submission creates exactly one operation |
//! | [`raft`] | elections, logs and states keep the invariants of the Raft paper, on disk too |
//! | [`operations`] | no sub-operation runs twice at once, and all of them end |
//! | [`containers`] | containers run only with a valid lease; kept runs reach their desired state |
//! | [`deaths`] | after the faults end, every host knows which others are alive |
//! | [`tasks`] | no background task panics, or ends while its node runs |
//! | [`terms`] | no replica campaigns when a majority would not elect it |
//! | [`versions`] | versions of keys only increase |
//! | [`ring`] | groups reach their targets, replace one replica at a time, serve and wake up |
//! | [`points`] | applications start on what they wrote; points survive the loss of a holder |
//! | [`scaling`] | policies keep bounds and cooldowns; missing data removes no copy |
//! | [`projects`] | data stays on its host; deploys end truthfully, and fail no request |
//! | [`applications`] | the six promises of `docs/guarantees.md` |
//! | [`restores`] | a move loses no write; backups stay; a slow project comes back |
//! | [`forecast`] | what `what-if` says happens |
//! | [`images`] | a needed image is never without a copy; the others are deleted |
//! | [`rotation`] | old keys are locked out, and no member lacks the key in use |
//! | [`validation`] | validations exclude each other, pass on a healthy fleet, and leave nothing |
//! | [`cache`] | Redis clients get what the consistency of their namespace promises |
//! | [`transactions`] | transactions and scripts are strictly serializable |
//! | [`mirror`] | a mirrored image keeps its flushed writes; copies are equal; stalls end; status is true |
//! | [`mirrored`] | promotions keep pledged writes and set others aside; a last copy stays |
//! | [`liveness`] | the fleet agrees and serves requests after the faults end |

pub mod access;
#[cfg(test)]
mod access_tests;
pub mod applications;
pub mod audit;
pub mod cache;
mod calls;
pub mod containers;
pub mod deaths;
pub mod exactly_once;
mod exemptions;
pub mod forecast;
pub mod images;
pub mod limits;
pub mod linearizability;
pub mod liveness;
pub mod mirror;
pub mod mirrored;
pub mod mutes;
pub mod operations;
pub mod oracle;
pub mod owners;
pub mod pins;
pub mod points;
pub mod policy;
pub mod projects;
pub mod protection;
pub mod raft;
pub mod restores;
pub mod ring;
pub mod rotation;
pub mod scaling;
pub mod tasks;
pub mod terms;
#[cfg(test)]
mod testing;
#[cfg(test)]
mod tests;
pub mod transactions;
pub mod validation;
pub mod versions;

use std::collections::BTreeSet;
use std::fmt;

use crate::observation::exemptions::Excused;
use crate::observation::points::PointEvent;
use crate::observation::{Checker, Observation, Property, Seen, Verified, Violation};
use crate::plan::{Fault, HostId, Plan};

/// Creates one checker of each kind.
pub fn all(plan: &Plan) -> Vec<Box<dyn Checker>> {
    if plan.load.mirror {
        return mirror::all();
    }
    if plan.load.applications.as_ref().is_some_and(|it| it.question.is_some()) {
        return vec![Box::new(forecast::Forecasts::default()), Box::new(tasks::Tasks::default())];
    }
    if plan.load.restores.is_some() {
        return vec![
            Box::new(restores::Restores::default()),
            Box::new(raft::States::new()),
            Box::new(tasks::Tasks::default()),
        ];
    }
    if let Some(load) = &plan.load.mirrored {
        return vec![
            Box::new(mirrored::Mirrored::new(load.failover == crate::plan::mirrored::Failover::MaxLoss)),
            Box::new(raft::States::new()),
            Box::new(tasks::Tasks::default()),
        ];
    }
    if plan.load.images.is_some() {
        return vec![
            Box::new(images::Images::default()),
            Box::new(raft::States::new()),
            Box::new(tasks::Tasks::default()),
        ];
    }
    let mut all: Vec<Box<dyn Checker>> = vec![
        Box::new(raft::Elections::new(plan)),
        Box::new(raft::Logs::new(plan)),
        Box::new(raft::States::new()),
        Box::new(terms::Terms::new(plan)),
        Box::new(tasks::Tasks::default()),
    ];
    if plan.load.applications.is_some() {
        // The others need clients of their own.
        all.extend(applications::all(plan));
        return all;
    }
    all.extend([
        Box::new(exactly_once::ExactlyOnce::new()) as Box<dyn Checker>,
        Box::new(audit::Audit::new(plan)),
        Box::new(access::Access::default()),
        Box::new(policy::Policies::default()),
        Box::new(limits::SessionLimits::default()),
        Box::new(pins::Pins::default()),
        Box::new(mutes::Mutes::default()),
        Box::new(oracle::Oracle::new()),
        Box::new(operations::PullsAndEnds::new(plan)),
        Box::new(containers::Containers::new(plan)),
        Box::new(liveness::Liveness::new(plan)),
        Box::new(deaths::Deaths::new(plan)),
        Box::new(versions::Versions::new()),
        Box::new(linearizability::Linearizability::new()),
    ]);
    if plan.load.has_own_runs() {
        // These know only the operations of clients, and that volumes never move.
        let others = [containers::NAME, operations::NAME];
        all.retain(|checker| !others.contains(&checker.name()));
    }
    all.extend(plan.load.points.map(|_| Box::new(points::Points::default()) as _));
    all.extend(plan.load.demands.first().map(|_| Box::new(scaling::Scaling::default()) as _));
    all.extend(plan.load.validates.then(|| Box::new(validation::Validations::default()) as _));
    all.extend(plan.load.deploys.then(|| Box::new(projects::Projects::default()) as _));
    all.extend(plan.load.rotates.then(|| Box::new(rotation::Rotations::default()) as _));
    all.extend(plan.load.has_owners.then(|| Box::new(owners::Owners::default()) as _));
    all.extend(plan.load.protects.then(|| Box::new(protection::Protection::default()) as _));
    all.extend(plan.load.transactions.map(|_| Box::new(transactions::Transactions::default()) as _));
    all.extend(ring::all(plan));
    all.extend(cache::all(plan));
    all
}

/// All checkers of a run. Only the first violation counts: it is closest to the cause, and usually
/// leads to others.
pub struct CheckerSet {
    checkers: Vec<Box<dyn Checker>>,
    violation: Option<Violation>,
    last_ns: u64,
    is_fleet_lost: bool,
}

impl fmt::Debug for CheckerSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names: Vec<&str> = self.checkers.iter().map(|c| c.name()).collect();
        f.debug_struct("CheckerSet").field("checkers", &names).field("violation", &self.violation).finish()
    }
}

impl CheckerSet {
    pub fn new(plan: &Plan) -> Self {
        Self::of(all(plan))
    }

    /// A set with these checkers only.
    pub fn of(checkers: Vec<Box<dyn Checker>>) -> Self {
        Self { checkers, violation: None, last_ns: 0, is_fleet_lost: false }
    }

    /// Passes an observation to all checkers. After a violation, every call returns that violation.
    pub fn see(&mut self, observation: &Observation) -> Result<(), Violation> {
        if let Some(violation) = &self.violation {
            return Err(violation.clone());
        }
        assert!(observation.at_ns >= self.last_ns, "observations must come in the order of virtual time");
        self.last_ns = observation.at_ns;
        self.is_fleet_lost |= matches!(observation.seen, Seen::Points(PointEvent::FleetLost));
        for checker in self.checkers.iter_mut().filter(|it| !self.is_fleet_lost || it.name() == points::NAME)
        {
            if let Err(violation) = checker.see(observation) {
                return Err(self.violation.insert(violation).clone());
            }
        }
        Ok(())
    }

    pub fn violation(&self) -> Option<&Violation> {
        self.violation.as_ref()
    }

    /// The exemptions that the checkers have used so far.
    pub fn excused(&self) -> Vec<Excused> {
        self.checkers.iter().flat_map(|checker| checker.excused()).collect()
    }

    /// Ends the run. Returns what each checker verified, or the first violation. Safety violations
    /// take precedence over liveness violations.
    pub fn finish(mut self) -> Result<Vec<Verified>, Violation> {
        if let Some(violation) = self.violation {
            return Err(violation);
        }
        let mut verified = Vec::new();
        let mut violations = Vec::new();
        for checker in &mut self.checkers {
            match checker.finish() {
                Ok(v) => verified.push(v),
                Err(violation) => violations.push(violation),
            }
        }
        match violations.into_iter().min_by_key(|v| v.promise) {
            Some(violation) => Err(violation),
            None => Ok(verified),
        }
    }
}

/// A safety violation.
pub(crate) fn unsafe_at(checker: &str, at_ns: u64, what: impl Into<String>) -> Violation {
    Violation { promise: Property::Safety, checker: checker.to_owned(), at_ns, what: what.into() }
}

/// Hosts on which the plan damages stored data. They may lose data without a bug in the product.
pub(crate) fn rotten_hosts(plan: &Plan) -> BTreeSet<HostId> {
    let rotten = plan.faults.iter().filter_map(|f| match f.fault {
        Fault::Rot { host } => Some(host),
        _ => None,
    });
    rotten.collect()
}
