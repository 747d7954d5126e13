//! What holders do with a session's target, under a claim in its record.
//!
//! | Module | Runs on | Job |
//! |---|---|---|
//! | [`due`] | the leader of a group | assigns chores, and begins the points that a target needs |
//! | [`copying`] | a holder | uploads a point, and deletes old ones |
//! | [`drill`] | a holder | proves that the newest copy can be restored |
//! | [`fetching`] | any node | downloads a point |
//! | [`reports`] | any node | says what has no copy, and what has failed |
//!
//! Must never: write a root before its packs, or delay a job.

mod copying;
mod drill;
mod due;
mod fetching;
mod reports;

use std::sync::Arc;
use std::time::Duration;

use longshore_core::Runtime;
use longshore_model::operations::SessionId;
use longshore_model::sessions::*;
use longshore_offsite::TargetError;

pub(crate) use self::drill::test_session;
pub(crate) use self::reports::CopyFact;
pub(super) use self::reports::{damaged_copies_gap, incomplete_copy_gap};
use super::Points;
use super::failure::Failure;
use super::progress::Progress;

/// The reply tells whether another node has the chore by now.
const REPORT_INTERVAL: Duration = Duration::from_secs(2);

impl From<TargetError> for Failure {
    fn from(error: TargetError) -> Self {
        Self { text: error.text, may_pass: error.may_pass }
    }
}

impl Points {
    pub(super) async fn do_chore(self: &Arc<Self>, name: &SessionId) -> Result<(), Failure> {
        let Some(info) = self.session(name, false).await? else { return Ok(()) };
        let (backup, progress) = (&info.session.backup, Progress::new());
        let own = backup.task.as_ref().filter(|chore| chore.node == self.core.me);
        let Some((chore, policy)) = own.zip(backup.settings.offsite.as_ref()) else { return Ok(()) };
        let work = async {
            let _turn = self.chores.acquire().await;
            self.core.group.read_barrier().await.map_err(Failure::passing)?;
            let open = self.offsite.open(policy.target.as_deref())?;
            match chore.kind {
                OffsiteTaskKind::Copy(id) => {
                    Box::pin(self.copy_out(&open, &info, id, &progress)).await.map(Some)
                }
                OffsiteTaskKind::Drill => Box::pin(self.drill(&open, &info, &progress)).await.map(|()| None),
                OffsiteTaskKind::Prune => Box::pin(self.prune_again(&open, &info, &progress)).await.map(Some),
            }
        };
        let until_outdated = async {
            loop {
                Runtime::sleep(REPORT_INTERVAL).await;
                let change = BackupChange::Progress { task: chore.id, progress: progress.report() };
                if let Ok(Err(_)) = self.router.change_session(name, SessionChange::Backup(change)).await {
                    return;
                }
            }
        };
        let outcome: Result<_, Failure> = tokio::select! {
            biased;
            outcome = work => outcome,
            () = until_outdated => return Ok(()),
        };
        let outcome = outcome.map_err(|failure| {
            tracing::warn!(session = %name, chore = ?chore.kind, %failure, "cannot use the target of a session");
            failure.at(&self.name(self.core.me)).text
        });
        self.change(name, SessionChange::Backup(BackupChange::End { task: chore.id, outcome }))
            .await
            .map(drop)
    }
}
