//! What a test proves in which services have failed that it excuses.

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
    pub(super) async fn excuses(&self) -> Result<Excuses, Failure> {
        if self.job.task != Task::Test {
            return Ok(Excuses::new());
        }
        let source = self.points.source(self.source_point()?).await?;
        Ok(self.contents(&source).await?.excuses)
    }

    /// Call it before a test ends without an error.
    pub(super) async fn note_excused(&self, failures: &Failures, excuses: &Excuses) -> Result<(), Failure> {
        // An optional service needs no excuse, but may have data.
        let counts = |name: &String| excuses.get(name) != Some(&Excuse::Dispensable);
        let reasons =
            Vec::from_iter(failures.iter().filter(|(name, _)| counts(name)).map(|(_, why)| &why[..]));
        let inconclusive = (!reasons.is_empty()).then(|| reasons.join("; "));
        self.points.note_inconclusive(&self.info.session, inconclusive).await
    }
}

impl Points {
    /// Fails if the fleet cannot record that yet, so that nothing counts as proved.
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
