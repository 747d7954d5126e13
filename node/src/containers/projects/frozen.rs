//! Knows which containers the guard has frozen. The engine calls them running.

use longshore_core::Instant;
use parking_lot::Mutex;

use crate::ports::GuardReport;

/// The guard's last report, and when it came. Only this node renews a lease, so that tells what the
/// guard does until its next report.
#[derive(Default)]
pub(crate) struct FrozenContainers(Mutex<Option<(GuardReport, Instant)>>);

impl FrozenContainers {
    /// `None`: the guard does not answer.
    pub(crate) fn note(&self, report: Option<&GuardReport>) {
        *self.0.lock() = report.map(|report| (report.clone(), Instant::now()));
    }

    pub(crate) fn ids(&self) -> Vec<String> {
        let last = self.0.lock();
        let Some((report, came)) = last.as_ref() else { return Vec::new() };
        report.lease.forbidden(report.now_ms + came.elapsed().as_millis() as u64)
    }
}
