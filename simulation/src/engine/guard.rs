//! The part of a simulated host's guard that enforces the node's lease.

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

#[derive(Default)]
pub(super) struct Guard {
    lease: GuardedLease,
    is_busy: bool,
}

impl HostEngine {
    /// The guard's process starts again. Without its note, it knows nothing.
    pub fn restart_guard(&self, has_note: bool) {
        let lease = &mut self.shared.guard.lock().lease;
        let noted = if has_note { std::mem::take(lease) } else { GuardedLease::default() };
        *lease = GuardedLease { is_complete: false, ..noted };
    }

    /// Whether orders can take seconds from now on.
    pub fn set_guard_busy(&self, is_busy: bool) {
        self.shared.guard.lock().is_busy = is_busy;
    }

    /// Kills what must not run, also while the engine is down.
    pub(super) fn enforce_lease(&self) {
        let forbidden = self.shared.guard.lock().lease.forbidden(global_ns() / 1_000_000);
        for id in forbidden {
            // It may have ended already.
            let _ = self.shared.fake.exit(&id, KILLED);
        }
    }

    pub(super) async fn obey(&self, order: LeaseOrder) -> GuardReport {
        if self.shared.guard.lock().is_busy {
            let ms = {
                let random = &mut self.shared.chance.lock().random;
                if random.random_bool(SLOW_SHARE) { random.random_range(0..SLOW_MS) } else { 0 }
            };
            sleep_global(Duration::from_millis(ms)).await;
        }
        self.shared.guard.lock().lease.obey(order);
        self.enforce_lease();
        let lease = self.shared.guard.lock().lease.clone();
        GuardReport { lease, now_ms: global_ns() / 1_000_000, has_stopped_all: true }
    }
}
