//! What a node tells its guard about its lease, and the port that turns a host off.

use std::collections::BTreeMap;
use std::net::IpAddr;

use serde::{Deserialize, Serialize};

use crate::docker::BoxFuture;

/// An order of the node. The guard carries them out in the order in which they were sent.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum LeaseOrder {
    /// Changes nothing.
    Look,
    /// `until_ms`: on the guard's clock.
    Renew {
        epoch: u64,
        until_ms: u64,
    },
    /// Ends an epoch for good.
    Surrender {
        epoch: u64,
    },
    /// These containers may run only while the lease has this epoch.
    Bind {
        session: String,
        epoch: u64,
        containers: Vec<String>,
    },
    Release {
        session: String,
    },
    /// Every session that is armed with a lease of this node is bound.
    Complete,
}

/// What a guard knows. It outlives the node's process.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct GuardedLease {
    pub epoch: u64,
    pub until_ms: u64,
    pub surrendered: u64,
    /// The epoch and the ids of the containers of each session.
    pub sessions: BTreeMap<String, (u64, Vec<String>)>,
    /// False after the guard's start, until [`LeaseOrder::Complete`].
    pub is_complete: bool,
}

/// The reply to an order.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct GuardReport {
    pub lease: GuardedLease,
    /// A clock of the guard, which also runs while the host is suspended.
    pub now_ms: u64,
    /// For [`LeaseOrder::Surrender`]: no process is left in the containers that must not run.
    pub has_stopped_all: bool,
}

impl GuardedLease {
    /// Changes only this value. The guard then kills the containers that are
    /// [forbidden](Self::forbidden).
    pub fn obey(&mut self, order: LeaseOrder) {
        match order {
            LeaseOrder::Look => {}
            LeaseOrder::Renew { epoch, until_ms } => (self.epoch, self.until_ms) = (epoch, until_ms),
            LeaseOrder::Surrender { epoch } => self.surrendered = epoch,
            LeaseOrder::Bind { session, epoch, containers } => {
                self.sessions.insert(session, (epoch, containers));
            }
            LeaseOrder::Release { session } => drop(self.sessions.remove(&session)),
            LeaseOrder::Complete => self.is_complete = true,
        }
    }

    /// Whether containers that are bound to this epoch may run.
    pub fn holds(&self, epoch: u64, now_ms: u64) -> bool {
        epoch == self.epoch && epoch != self.surrendered && now_ms < self.until_ms
    }

    /// Ids of the containers that must not run, also if something starts them later.
    pub fn forbidden(&self, now_ms: u64) -> Vec<String> {
        let ended = self.sessions.values().filter(|(epoch, _)| !self.holds(*epoch, now_ms));
        ended.flat_map(|(_, containers)| containers.clone()).collect()
    }
}

/// Turns other hosts off, as the setting `fence.command` says.
pub trait Fence: Send + Sync + 'static {
    /// Returns once the host of this node is off.
    ///
    /// # Errors
    /// Why that is not certain.
    fn turn_off(&self, node: String, address: IpAddr) -> BoxFuture<'_, Result<(), String>>;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn containers_run_only_within_their_own_epoch() {
        let mut lease = GuardedLease::default();
        let mut after = |order, now_ms| {
            lease.obey(order);
            lease.forbidden(now_ms).len()
        };
        let bind = |epoch| LeaseOrder::Bind { session: "db".into(), epoch, containers: vec!["id".into()] };
        assert_eq!(after(bind(7), 0), 1);
        assert_eq!(after(LeaseOrder::Renew { epoch: 7, until_ms: 100 }, 99), 0);
        assert_eq!(after(LeaseOrder::Look, 100), 1);
        assert_eq!(after(LeaseOrder::Renew { epoch: 9, until_ms: 200 }, 100), 1, "a new epoch revives none");
        assert_eq!(after(bind(9), 100), 0);
        assert_eq!(after(LeaseOrder::Surrender { epoch: 9 }, 100), 1);
        assert_eq!(after(LeaseOrder::Renew { epoch: 9, until_ms: 300 }, 100), 1);
        assert_eq!(after(LeaseOrder::Release { session: "db".into() }, 100), 0);
    }
}
