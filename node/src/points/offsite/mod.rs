//! Off-site tasks: what holders do with a session's target, a bucket or folder outside the fleet.
//!
//! The group's leader assigns one task at a time in the session's record.
//!
//! | Module | Runs on | Job |
//! |---|---|---|
//! | [`due`] | the leader of a group | assigns tasks, and begins the points that a target needs |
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

/// How often a task reports its progress. The reply tells whether another node has the task by now.
const REPORT_INTERVAL: Duration = Duration::from_secs(2);

impl From<TargetError> for Failure {
    fn from(error: TargetError) -> Self {
        Self { text: error.text, may_pass: error.may_pass }
    }
}

impl Points {
    /// Does the session's off-site task if it is assigned to this node, and records the outcome.
    pub(super) async fn do_offsite_task(self: &Arc<Self>, name: &SessionId) -> Result<(), Failure> {
        let Some(info) = self.session(name).await? else { return Ok(()) };
        let backup = &info.session.backup;
        let progress = Progress::new();
        let Some(task) = backup.task.as_ref().filter(|task| task.node == self.core.me) else { return Ok(()) };
        let Some(policy) = &backup.settings.offsite else { return Ok(()) };

        let work = async {
            let _slot = self.offsite_slots.acquire().await;
            // Catch up with the control log, where the target or its credentials may have changed.
            self.core.group.read_barrier().await.map_err(Failure::transient)?;
            let open = self.offsite.open(policy.target.as_deref())?;
            match task.kind {
                OffsiteTaskKind::Copy(id) => {
                    Box::pin(self.copy_out(&open, &info, id, &progress)).await.map(Some)
                }
                OffsiteTaskKind::Drill => Box::pin(self.drill(&open, &info, &progress)).await.map(|()| None),
                // Retries the deletion of old copies that failed after the last copy.
                OffsiteTaskKind::Prune => Box::pin(self.prune_again(&open, &info, &progress)).await.map(Some),
            }
        };
        // A copy or a prune yields the new record of the session's copy. A drill yields `None`.
        let outcome: Result<Option<OffsiteCopy>, Failure> = tokio::select! {
            biased;
            outcome = work => outcome,
            // Reports the progress, and ends only if the task is no longer this node's.
            () = self.report_until_withdrawn(name, task.id, &progress) => return Ok(()),
        };

        let outcome = outcome.map_err(|failure| {
            tracing::warn!(session = %name, chore = ?task.kind, %failure, "cannot use the target of a session");
            failure.at(&self.name(self.core.me)).text
        });
        let end = BackupChange::End { task: task.id, outcome };
        self.change(name, SessionChange::Backup(end)).await.map(drop)
    }

    /// Reports the progress of a task until the log refuses that, because the task is no longer
    /// this node's.
    async fn report_until_withdrawn(&self, name: &SessionId, task: JobId, progress: &Progress) {
        loop {
            Runtime::sleep(REPORT_INTERVAL).await;
            let change = BackupChange::Progress { task, progress: progress.report() };
            if let Ok(Err(_)) = self.router.change_session(name, SessionChange::Backup(change)).await {
                return;
            }
        }
    }
}
