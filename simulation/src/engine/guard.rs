//! The part of a simulated host's guard that enforces the node's lease.

use std::ops::Range;
use std::time::Duration;

use longshore_node::ports::{GuardReport, GuardedLease, LeaseOrder};
use rand::RngExt;

use super::HostEngine;
use crate::runtime::{global_ns, sleep_global};

/// The exit code after SIGKILL.
const KILLED: i64 = 137;
/// On a busy host, this share of the orders waits, for up to so many ms.
const SLOW_SHARE: f64 = 0.04;
const SLOW_MS: u64 = 4_000;
/// A renewal is two orders in quick succession. If a guard stalls, this share of the second ones
/// takes nearly as long as the node waits for it.
const SUCCESSION_MS: u64 = 100;
const STALLED_SHARE: f64 = 0.9;
const STALLED_MS: Range<u64> = 2_700..2_950;

/// How quickly a guard carries out orders.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum GuardPace {
    #[default]
    Prompt,
    /// Some orders take seconds.
    Busy,
    /// So do most renewals.
    Stalling,
}

#[derive(Default)]
pub(super) struct Guard {
    lease: GuardedLease,
    pace: GuardPace,
    /// The last orders that only looked, in ms.
    looks: [u64; 2],
}

impl HostEngine {
    /// The guard's process starts again. Without its note, it knows nothing.
    pub fn restart_guard(&self, has_note: bool) {
        let lease = &mut self.shared.guard.lock().lease;
        let noted = if has_note { std::mem::take(lease) } else { GuardedLease::default() };
        *lease = GuardedLease { is_complete: false, ..noted };
    }

    pub fn set_guard_pace(&self, pace: GuardPace) {
        self.shared.guard.lock().pace = pace;
    }

    /// Kills what must not run, also while the engine is down.
    pub(super) fn enforce_lease(&self) {
        let forbidden = self.shared.guard.lock().lease.forbidden(global_ns() / 1_000_000);
        for id in forbidden {
            // It may have ended already.
            let _ = self.shared.fake.exit(&id, KILLED);
        }
    }

    fn delay_of_an_order(&self) -> Duration {
        let stalls = {
            let guard = self.shared.guard.lock();
            // The node looks once more before it begins a renewal.
            guard.pace == GuardPace::Stalling && global_ns() / 1_000_000 < guard.looks[0] + SUCCESSION_MS
        };
        let random = &mut self.shared.chance.lock().random;
        Duration::from_millis(match stalls {
            true if random.random_bool(STALLED_SHARE) => random.random_range(STALLED_MS),
            _ if random.random_bool(SLOW_SHARE) => random.random_range(0..SLOW_MS),
            _ => 0,
        })
    }

    pub(super) async fn obey(&self, order: LeaseOrder) -> GuardReport {
        if self.shared.guard.lock().pace != GuardPace::Prompt {
            sleep_global(self.delay_of_an_order()).await;
        }
        if order == LeaseOrder::Look {
            let looks = &mut self.shared.guard.lock().looks;
            *looks = [looks[1], global_ns() / 1_000_000];
        }
        self.shared.guard.lock().lease.obey(order);
        self.enforce_lease();
        let lease = self.shared.guard.lock().lease.clone();
        GuardReport { lease, now_ms: global_ns() / 1_000_000, has_stopped_all: true }
    }
}
