//! The operator's commands for a project that is down: a backup, the hand-back, and the deletion.

use longshore_api::types::*;

use super::{Operator, Outcome, require, until};
use crate::observation::restores::{PRODUCTION, RestoreEvent};

impl Operator<'_> {
    async fn down_for_good(&self) -> Outcome {
        self.down(PRODUCTION).await?;
        until(async || self.settled_view(PRODUCTION).await).await?;
        self.generations.take();
        Ok(())
    }

    /// The restore must lose nothing.
    pub(super) async fn back_up_while_down(&self) -> Outcome {
        self.down_for_good().await?;
        self.back_up().await?;
        self.run_job(PRODUCTION, self.job_with_point(JobKind::Restore)).await
    }

    /// The deploy at its end stands in for Compose.
    pub(super) async fn hand_back(&self) -> Outcome {
        self.down_for_good().await?;
        let client = self.client()?;
        let step = async |step| {
            let mut request = HandBackRequest::default();
            request.step = step;
            // The hosts' clocks differ, so old files can look new.
            request.force = true;
            client.hand_back(PRODUCTION, &request).await
        };
        let checked = step(HandBackStep::Check).await?;
        if checked.items.iter().any(|item| item.node != checked.node) {
            self.back_up().await?;
        }
        // The first copy is abandoned, as by a client that is interrupted.
        for _ in 0..2 {
            step(HandBackStep::Copy).await?;
            until(async || {
                require(step(HandBackStep::Progress).await?.doing.is_none(), "the copy does not end")
            })
            .await?;
        }
        require(step(HandBackStep::Finish).await?.is_handed_back, "the hand-back does not finish")?;
        self.tell(RestoreEvent::HandedBack);
        self.up().await
    }

    pub(super) async fn delete_data(&self) -> Outcome {
        self.down_for_good().await?;
        let data = self.client()?.delete_project_data(PRODUCTION, &DataDeletion::default()).await?;
        require(data.places.iter().any(|place| place.kept_because.is_none()), "nothing was deleted")?;
        self.tell(RestoreEvent::Deleted);
        self.up().await
    }
}
