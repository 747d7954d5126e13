//! Decides whether a test of a point is conclusive.
//!
//! A test starts an isolated copy, in which some services are bound to fail. Their failure is
//! *excused*: it does not fail the test. But the test may then have proved nothing about their
//! data.

use std::collections::BTreeMap;
use std::sync::Arc;

use longshore_core::FormatLevel;
use longshore_model::copies::{Excuse, Excuses};
use longshore_model::sessions::{BackupChange, Session, SessionChange, Task};

use super::Points;
use super::failure::Failure;
use super::runner::Attempt;

/// Why services or plain containers did not come up, by their names.
pub(super) type Failures = BTreeMap<String, String>;

impl Attempt {
    /// The services that may fail in this job. Only a test has any.
    pub(super) async fn excuses(&self) -> Result<Excuses, Failure> {
        if self.job.task != Task::Test {
            return Ok(Excuses::new());
        }
        let source = self.points.source(self.source_point()?).await?;
        Ok(self.contents(&source).await?.excuses)
    }

    /// Records whether a test is inconclusive: a service that was allowed to fail has failed, so
    /// its data is unproved. Call it before a test ends without an error.
    pub(super) async fn note_excused(&self, failures: &Failures, excuses: &Excuses) -> Result<(), Failure> {
        let mut reasons = Vec::new();
        for (name, why) in failures {
            // Only a *dispensable* service, one without data or clients, leaves the test
            // conclusive. An optional service needs no excuse, but may have data. So its failure
            // counts too.
            if excuses.get(name) != Some(&Excuse::Dispensable) {
                reasons.push(why.as_str());
            }
        }
        let inconclusive = (!reasons.is_empty()).then(|| reasons.join("; "));
        self.points.note_inconclusive(&self.info.session, inconclusive).await
    }
}

impl Points {
    /// Records `why` the last test was inconclusive. `None`: it was conclusive. While the fleet's
    /// format has no place for a reason, this fails with the reason, so that nothing counts as
    /// proved.
    pub(super) async fn note_inconclusive(
        self: &Arc<Self>,
        session: &Session,
        why: Option<String>,
    ) -> Result<(), Failure> {
        if !self.router.knows(FormatLevel::V0_26) {
            return why.map_or(Ok(()), |why| Err(Failure::lasting(why)));
        }
        if why != *session.backup.inconclusive {
            self.change(&session.name, SessionChange::Backup(BackupChange::Inconclusive(why))).await?;
        }
        Ok(())
    }
}
