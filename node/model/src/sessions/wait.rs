//! How long a session waits for its silent host, and how long its containers run meanwhile. Since
//! release 0.27.0.
//!
//! Stopping a writer can be undone, and discarding its data cannot. So the two have separate times:
//! after the *lease*, the host's guard freezes the containers; after the *wait*, another host may
//! take over.

use std::ops::RangeInclusive;

use bincode::{Decode, Encode};

use super::failover::is_idle_epoch;
use super::job::Task;
use super::record::{AutoFailover, Session};
use crate::control::{closing_ms, longest_lease_ms};

/// The waits that a user can choose.
pub const WAIT_MS: RangeInclusive<u64> = 10_000..=3_600_000;
/// The default wait. It outlasts a reboot, and any other trouble of a minute.
pub const WAIT_USUAL_MS: u64 = 90_000;
/// The default wait of a failover that loses nothing. A needless one costs only a restart.
const WAIT_FOR_A_MIRROR_MS: u64 = *WAIT_MS.start();
/// How long the leader needs to doubt the lease of a silent host, and how long a failover's target
/// needs to see that the lease is closed.
pub const NOTICED_WITHIN_MS: u64 = 1_000;
/// The part of `--max-loss` that is left for taking a point.
const POINT_MS: u64 = 10_000;

/// The setting `--wait`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Encode, Decode)]
pub enum Wait {
    /// Until the home's `failover.node_lease` has ended, as before release 0.27.0.
    #[default]
    OfLease,
    /// [`WAIT_USUAL_MS`], or less with a mirror in sync, unless the home's `failover.node_lease` is
    /// explicit.
    Usual,
    /// The user has chosen this many ms.
    Chosen(u64),
}

/// The times with which a session is armed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub struct Term {
    /// The guard lets the containers run for this long after a renewal.
    pub lease_ms: u64,
    /// No automatic failover switches before the home has been silent for this long.
    pub wait_ms: u64,
}

/// What the settings of a host say about the times of its sessions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct HostTiming {
    pub node_lease_ms: u64,
    /// The operator has set the lease. It is then also the wait of sessions that have chosen none.
    pub is_explicit: bool,
}

impl Term {
    /// An operator has said that the home is off.
    pub const OVER: Self = Self { lease_ms: 0, wait_ms: 0 };

    /// A term whose wait ends as soon as the lease has certainly ended.
    pub fn of_lease(lease_ms: u64) -> Self {
        Self { lease_ms, wait_ms: closing_ms(lease_ms) + NOTICED_WITHIN_MS }
    }

    /// A term whose containers run for as much of the wait as possible. `room_ms` is how long
    /// `--max-loss` lets them write after the home has fallen silent.
    fn of_wait(wait_ms: u64, room_ms: u64) -> Self {
        let running_ms = wait_ms.min(room_ms).max(*WAIT_MS.start());
        Self { lease_ms: longest_lease_ms(running_ms - NOTICED_WITHIN_MS), wait_ms }
    }

    /// Whether the containers freeze long before the wait ends.
    pub fn is_cut_short(self) -> bool {
        self.stop_ms() + 2 * NOTICED_WITHIN_MS < self.wait_ms
    }

    /// From the home's silence until it is certain that no container writes.
    pub fn stop_ms(self) -> u64 {
        if self == Self::OVER { 0 } else { Self::of_lease(self.lease_ms).wait_ms }
    }
}

impl Session {
    /// The lease and the wait that a host with these settings would give the session when it arms
    /// the session for automatic failover. If automatic failover or backups are off, returns the
    /// times that apply by default once they are on.
    pub fn wanted_term(&self, host: HostTiming) -> Term {
        let Some(auto) = &self.failover else { return Self::fresh_term(host) };
        // Planted bug: the session fails over as soon as its node's lease has ended.
        longshore_core::mutant!("fail-over-without-a-wait" => return Term::of_lease(host.node_lease_ms));

        let is_lossless = auto.allows_no_loss() || self.fails_over_to_its_mirror();
        let usual_ms = if is_lossless { WAIT_FOR_A_MIRROR_MS } else { WAIT_USUAL_MS };
        // How long `--max-loss` lets the containers write after the home has fallen silent. The
        // newest point can be a whole interval old by then.
        let room_ms = match self.policy {
            Some(policy) if !is_lossless => auto.max_loss_ms.saturating_sub(policy.every_ms + POINT_MS),
            _ => u64::MAX,
        };
        match *auto.wait {
            Wait::Chosen(wait_ms) => Term::of_wait(wait_ms, room_ms),
            // `is_explicit`: the operator has set the node's lease, which then decides the wait.
            Wait::Usual if !host.is_explicit => Term::of_wait(usual_ms, room_ms),
            Wait::Usual | Wait::OfLease => Term::of_lease(host.node_lease_ms),
        }
    }

    /// For how long the old containers have certainly been frozen when the session's job switches
    /// to the new ones: the part of the wait that follows the lease. 0 if that is unknown.
    pub(super) fn frozen_before_the_switch_ms(&self) -> u64 {
        let (Some(auto), Some(data_job)) = (&self.failover, &self.job) else { return 0 };
        // `is_bounded`: no operator has asked for the failover, so nobody has cut its wait short.
        let has_waited = matches!(data_job.task, Task::AutoFailover { .. }) && *data_job.is_bounded;
        if !has_waited {
            return 0;
        }
        // The lease and the wait that the session got when it was armed for automatic failover.
        // `None`: it has none of its own, and its containers end with the node's lease.
        let Some(armed) = *auto.term else { return 0 };

        // The user may have shortened the wait since the session was armed.
        let wait_ms = match *auto.wait {
            Wait::Chosen(chosen_ms) => chosen_ms.min(armed.wait_ms),
            Wait::Usual | Wait::OfLease => armed.wait_ms,
        };
        wait_ms.saturating_sub(armed.stop_ms())
    }

    /// The term that a session would get if it turned automatic failover on, with a generous
    /// `--max-loss`.
    fn fresh_term(host: HostTiming) -> Term {
        if host.is_explicit {
            Term::of_lease(host.node_lease_ms)
        } else {
            Term::of_wait(WAIT_USUAL_MS, u64::MAX)
        }
    }

    /// The lease and the wait that count if the home falls silent now. A new wait counts at once,
    /// and a new lease only after the home's guard, which enforces it, has got it.
    pub fn term(&self, host: HostTiming) -> Term {
        // A session is armed while it has the epoch (the number) of a lease. An *idle* epoch is a
        // placeholder for a time in which no container runs, and does not count.
        let is_armed = |auto: &&AutoFailover| auto.lease.is_some_and(|(_, epoch)| !is_idle_epoch(epoch));
        let Some(auto) = self.failover.as_ref().filter(is_armed) else {
            return self.wanted_term(host);
        };

        // A session that was armed without a `term` follows the lease of its node.
        let armed = auto.term.unwrap_or(Term::of_lease(host.node_lease_ms));
        match *auto.wait {
            // `OVER`: an operator has said that the home is off, so no wait applies.
            Wait::Chosen(wait_ms) if armed != Term::OVER => {
                Term { wait_ms: wait_ms.max(armed.stop_ms()), ..armed }
            }
            // The session may be armed for a mirror that cannot take over any more.
            Wait::Usual if armed != Term::OVER && self.mirror_setting().is_some() => {
                Term { wait_ms: armed.wait_ms.max(self.wanted_term(host).wait_ms), ..armed }
            }
            _ => armed,
        }
    }

    /// Whether the mirror has got in sync or has fallen behind since the session was armed, so that
    /// it needs other times.
    pub fn has_outdated_term(&self, host: HostTiming) -> bool {
        let armed = self.failover.as_ref().and_then(|auto| *auto.term);
        let is_outdated =
            |armed: Term| armed != Term::OVER && armed.wait_ms != self.wanted_term(host).wait_ms;
        self.mirror_setting().is_some() && armed.is_some_and(is_outdated)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn shortest_wait_has_the_usual_node_lease() {
        assert_eq!(Term::of_wait(*WAIT_MS.start(), u64::MAX), Term::of_lease(8_000));
    }

    #[test]
    fn containers_outlast_a_minute_of_the_usual_wait() {
        assert_eq!(Term::of_wait(WAIT_USUAL_MS, u64::MAX).lease_ms / 1_000, 79);
        assert_eq!(
            [u64::MAX, 60_000].map(|room_ms| Term::of_wait(WAIT_USUAL_MS, room_ms).is_cut_short()),
            [false, true]
        );
    }

    proptest! {
        #[test]
        fn writers_stop_within_the_wait_and_the_allowed_loss(wait_ms in WAIT_MS, room_ms in 0..7_200_000_u64) {
            let term = Term::of_wait(wait_ms, room_ms);
            prop_assert_eq!(term.wait_ms, wait_ms);
            prop_assert!(term.stop_ms() <= wait_ms.min(room_ms.max(*WAIT_MS.start())));
            prop_assert!(term.lease_ms >= 8_000);
        }
    }
}
