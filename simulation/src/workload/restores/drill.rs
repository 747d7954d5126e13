//! The operator's drill: a test of the last backup, as the target has it.

use std::cell::RefCell;
use std::collections::BTreeSet;

use longshore_api::types::*;

use super::{Operator, Outcome, require, until, watching};
use crate::observation::restores::PRODUCTION;

const TARGET: &str = "vault";

impl Operator<'_> {
    /// The project gets no drill but the operator's, so each copy has a known backup.
    pub(super) async fn add_target(&self) -> Outcome {
        let backup = BackupEdit { drill_ms: Some(0), ..BackupEdit::default() };
        self.client()?.edit_session(PRODUCTION, &SessionEdit { backup, ..SessionEdit::default() }).await?;
        let place = NewTarget { url: "/backups".to_owned(), ..NewTarget::default() };
        self.client()?.set_target(TARGET, &place).await?;
        Ok(())
    }

    pub(super) async fn drill(&self) -> Outcome {
        // A fault may replace containers too.
        let containers_before = self.is_calm.get().then(|| self.containers_of_production());
        self.copy_to_target().await?;

        let test_prefix = format!("{PRODUCTION}.test-");
        let started = RefCell::new(BTreeSet::new());
        let look = || {
            self.look_at_copies();
            let copies =
                self.servers().into_iter().filter(|server| server.project().starts_with(&test_prefix));
            started.borrow_mut().extend(copies.map(|copy| copy.service().to_owned()));
        };
        let proof = watching(self.prove(), look).await;
        // An attempt that a fault has interrupted leaves its test running.
        watching(self.until_copies_are_gone(), look).await?;
        proof?;

        let started = started.into_inner();
        require(started.len() == self.load.chain.len(), format!("the drill has started only {started:?}"))?;
        let is_untouched = containers_before.is_none_or(|before| before == self.containers_of_production());
        require(is_untouched, "the drill has replaced a container of production")
    }

    async fn copy_to_target(&self) -> Outcome {
        self.hasten(OffsiteChore { drill: false }).await?;
        until(async || {
            let view = self.offsite_view().await?;
            let has_backup = !view.copy_due && view.point == *self.point.borrow();
            require(has_backup, format!("the target does not get the backup: {view:?}"))
        })
        .await
    }

    async fn prove(&self) -> Outcome {
        self.hasten(OffsiteChore { drill: true }).await?;
        let ended = until(async || {
            let view = self.offsite_view().await?;
            require(!view.drill_due, format!("the drill does not end: {view:?}"))?;
            Ok(view)
        });
        let view = ended.await?;
        if let Some(error) = view.drill_error {
            return Err(error.into());
        }
        require(view.proved_ago_ms.is_some(), "the drill has proved nothing")
    }

    async fn until_copies_are_gone(&self) -> Outcome {
        until(async || {
            let sessions = self.client()?.list_sessions().await?;
            let mut jobs = sessions.iter().flat_map(|session| &session.jobs);
            require(jobs.all(|job| !job.running), "the test of the drill does not end")?;
            let are_gone = self.servers().iter().all(|server| server.project() == PRODUCTION);
            require(are_gone, "the containers of the drill stay")
        })
        .await
    }

    /// Asks until the fleet answers, so that no chore begins after the operator has given up.
    async fn hasten(&self, chore: OffsiteChore) -> Outcome {
        until(async || Ok(self.client()?.hasten_offsite(PRODUCTION, &chore).await?)).await.map(drop)
    }

    async fn offsite_view(&self) -> Outcome<OffsiteView> {
        let session = self.client()?.inspect_session(PRODUCTION).await?;
        Ok(session.backup.offsite.ok_or("the project has no target")?)
    }

    fn containers_of_production(&self) -> BTreeSet<String> {
        let own = self.servers().into_iter().filter(|server| server.project() == PRODUCTION);
        own.map(|server| server.id).collect()
    }
}
