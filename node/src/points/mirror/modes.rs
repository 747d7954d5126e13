//! Chooses whether a home may give up its mirror by itself.
//!
//! In the automatic mode it may not, so the fleet can promote the mirror without a loss. But then
//! its syncs wait for a majority when the mirror dies. So an image has that mode only while a
//! failover could happen.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use longshore_core::{NodeId, Runtime};
use longshore_model::comeback::{Destination, Subject, Waiver, comeback};
use longshore_model::operations::RunPlan;
use longshore_model::sessions::*;

use crate::containers::mirrors::CopyNote;
use crate::points::Points;
use crate::points::failure::Failure;
use crate::ports::mirrors::Order;

const OBSERVED_POLL: Duration = Duration::from_millis(20);

impl Points {
    /// The mode that a session's image on `home` should have, as far as any node can tell.
    pub(in crate::points) fn likely_mode(&self, session: &Session, home: NodeId) -> Mode {
        longshore_core::mutant!("fail-over-in-the-manual-mode" => return Mode::Manual);
        let could_fail_over =
            session.failover.is_some() && self.leases.why_no_successor(&session.name, home).is_none();
        if could_fail_over { Mode::Automatic } else { Mode::Manual }
    }

    /// The change that gives an image on this host the mode that it should have.
    pub(super) async fn change_of_mode(
        &self,
        info: &SessionInfo,
        image: &MirroredImage,
    ) -> Option<RecordChange> {
        let session = &info.session;
        if !session.uses_image(image) {
            return None;
        }
        let mut mode = self.likely_mode(session, self.core.me);
        if let (Mode::Automatic, Some(mirror)) = (mode, image.mirror())
            && !self.could_run_on(info, mirror).await.ok()?
        {
            mode = Mode::Manual;
        }
        (mode != image.record.mode).then_some(RecordChange::SetMode(mode))
    }

    /// Whether a session would lack nothing on a node, once that responds.
    pub(super) async fn could_run_on(&self, info: &SessionInfo, node: NodeId) -> Result<bool, Failure> {
        let project = self.router.project(&info.session.name).await?;
        let project = project.as_ref().map(|info| &*info.project);
        let runs = Vec::from_iter(info.runs.iter().map(RunPlan::of));

        let subject = Subject { session: &info.session, project, runs: &runs };
        let destination = Destination::OneOf { homes: &[node], fleet: &self.fleet_at_its_best() };
        Ok(!comeback(subject, destination).homes(Waiver::None).is_empty())
    }

    /// Sets the manual mode for this host's homes that can no longer fail over, and waits until
    /// their servers know it. Call it before a stop takes the majority away. It has no time limit.
    pub(in crate::points) async fn release_homes(self: &Arc<Self>) {
        let is_bound = |note: &CopyNote| note.is_home() && note.image.record.mode == Mode::Automatic;
        let bound = Vec::from_iter(self.local_copies().notes().into_iter().filter(is_bound));
        join_all(bound.iter().map(|note| self.release_home(note))).await;
    }

    async fn release_home(self: &Arc<Self>, note: &CopyNote) {
        if let Err(failure) = Box::pin(self.tend_mirrors(&note.session)).await {
            tracing::debug!(session = %note.session, %failure, "cannot change the mode of a mirrored image");
        }
        let Some(CopyNote { image, .. }) = self.local_copies().note(note.copy) else { return };
        // The task of the copy passes the note on.
        while let Ok(report) = self.order_copy(note.copy, Order::Look).await
            && image.record.is_after(&report.status.record)
        {
            Runtime::sleep(OBSERVED_POLL).await;
        }
    }
}
