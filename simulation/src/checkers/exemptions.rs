//! Exemptions: the cases in which a checker accepts a broken promise.
//!
//! Each one holds for one host, one project and one span of time. A checker asks for it last, when
//! it would otherwise report a violation, so a report counts real cases. Times are in ms.

use std::cell::RefCell;
use std::ops::RangeInclusive;

use crate::observation::HostId;
use crate::observation::exemptions::{Excused, Reason};

/// Stands for the project of what the whole fleet shares: its account, messages and address.
pub(super) const FLEET: &str = "(fleet)";

/// The end of an exemption whose cause still lasts.
const OPEN: u64 = u64::MAX;

#[derive(Debug)]
pub(super) struct Exemption {
    reason: Reason,
    pub(super) host: HostId,
    pub(super) project: String,
    pub(super) from: u64,
    until: u64,
    uses: u64,
}

/// The exemptions of one checker.
#[derive(Debug, Default)]
pub(super) struct Exemptions(RefCell<Vec<Exemption>>);

impl Exemption {
    pub(super) fn is_for(&self, host: HostId, project: &str) -> bool {
        self.host == host && self.project == project
    }

    fn is_open(&self, reason: Reason) -> bool {
        self.reason == reason && self.until == OPEN
    }
}

impl Exemptions {
    /// Grants an exemption whose end is known.
    pub(super) fn grant(&self, reason: Reason, host: HostId, project: &str, span: RangeInclusive<u64>) {
        let (from, until) = span.into_inner();
        let project = project.to_owned();
        self.0.borrow_mut().push(Exemption { reason, host, project, from, until, uses: 0 });
    }

    /// Grants an exemption that lasts until [`close`](Self::close), unless it is open already.
    pub(super) fn open(&self, reason: Reason, host: HostId, project: &str, from: u64) {
        let is_open = self.0.borrow().iter().any(|it| it.is_open(reason) && it.is_for(host, project));
        if !is_open {
            self.grant(reason, host, project, from..=OPEN);
        }
    }

    /// Sets the end of the open exemptions whose cause is over.
    pub(super) fn close(&self, reason: Reason, until: u64, is_over: impl Fn(&Exemption) -> bool) {
        for exemption in self.0.borrow_mut().iter_mut() {
            if exemption.is_open(reason) && is_over(exemption) {
                exemption.until = until;
            }
        }
    }

    /// Whether an exemption covers what happened at this time. That counts as a use.
    pub(super) fn excuses(&self, reason: Reason, host: HostId, project: &str, at: u64) -> bool {
        let mut all = self.0.borrow_mut();
        let covering = all
            .iter_mut()
            .find(|it| it.reason == reason && it.is_for(host, project) && (it.from..=it.until).contains(&at));
        let Some(exemption) = covering else { return false };
        exemption.uses += 1;
        true
    }

    /// Grants and uses an exemption for a single case, which the checker has judged itself.
    pub(super) fn excuse_once(&self, reason: Reason, host: HostId, project: &str, span: RangeInclusive<u64>) {
        let at = *span.end();
        self.grant(reason, host, project, span);
        self.excuses(reason, host, project, at);
    }

    /// The exemptions that were used, for the report.
    pub(super) fn used_by(&self, checker: &str) -> Vec<Excused> {
        let report = |exemption: &Exemption| Excused {
            checker: checker.to_owned(),
            reason: exemption.reason,
            host: exemption.host,
            project: exemption.project.clone(),
            from_ms: exemption.from,
            until_ms: (exemption.until != OPEN).then_some(exemption.until),
            uses: exemption.uses,
        };
        self.0.borrow().iter().filter(|it| it.uses > 0).map(report).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exemption_covers_only_its_reason_host_project_and_time() {
        let all = Exemptions::default();
        all.open(Reason::Departure, 1, "shop", 10);
        all.close(Reason::Departure, 20, |it| it.host == 1);
        all.close(Reason::Departure, 30, |_| true);

        assert!(!all.excuses(Reason::Recovery, 1, "shop", 15));
        for (host, project, at) in [(2, "shop", 15), (1, "blog", 15), (1, "shop", 9), (1, "shop", 21)] {
            assert!(!all.excuses(Reason::Departure, host, project, at));
        }
        assert!(all.used_by("uptime").is_empty());

        assert!(all.excuses(Reason::Departure, 1, "shop", 10));
        assert!(all.excuses(Reason::Departure, 1, "shop", 20));
        assert_eq!(all.used_by("uptime")[0].uses, 2);
    }
}
