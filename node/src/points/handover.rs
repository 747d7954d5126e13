//! A *handover* is the last point that a host takes after it has lost its engine, so that its
//! session can fail over without a loss. It cannot ask the engine for volumes or images.

use std::sync::Arc;

use longshore_model::sessions::{Point, SessionInfo, Task};
use longshore_volumes::VolumeFiles;

use super::failure::Failure;
use super::payload::{Payload, SavedRun, plans_of};
use super::runner::Attempt;

impl Attempt {
    /// Whether this is a point of a session whose containers the guard has ended.
    pub(super) fn is_handover(&self) -> bool {
        let is_handed_over =
            self.info.session.failover.as_ref().is_some_and(|failover| *failover.is_handed_over);
        is_handed_over && matches!(self.job.task, Task::Point { .. })
    }

    pub(super) async fn open_to_read(&self, volume: &str) -> Result<Arc<dyn VolumeFiles>, Failure> {
        // The engine's own folder for a volume in a mirrored image is empty.
        let copies = &self.points.lifecycle.hosting.copies;
        if self.is_handover()
            && let Some(note) = copies.home_of(volume)
            && let Some(volume) = note.volume(volume)
        {
            return Ok(copies.host()?.open(volume).await?);
        }

        let host = self.points.volume_host()?;
        let opening = if self.is_handover() { host.open_without_engine(volume) } else { host.open(volume) };
        Ok(opening.await?)
    }

    /// The session's present record. Fails if the lease under which its containers run has changed
    /// since the step began, because a container may then have written to the volumes.
    pub(super) async fn reread_unless_armed(&self) -> Result<SessionInfo, Failure> {
        let info = self.reread_with_values().await?;
        let armed_at = |info: &SessionInfo| info.session.failover.as_ref().map(|failover| failover.changed);
        if armed_at(&info) != armed_at(&self.info) {
            return Err(Failure::transient("the engine has returned meanwhile"));
        }
        Ok(info)
    }

    /// The session's runs (containers), for a point whose host has lost its engine, and so cannot
    /// look up their exact images. Each gets the image that the `earlier` point has recorded, if
    /// name and image reference are the same. Of the other runs, only the image's name is saved.
    pub(super) async fn runs_as_in(
        &self,
        earlier: Option<&Point>,
        info: &SessionInfo,
    ) -> Result<Vec<SavedRun>, Failure> {
        let known = match earlier {
            Some(point) => Payload::of(&self.points.source(point).await?.root)?.runs,
            None => Vec::new(),
        };

        let mut runs = Vec::new();
        for plan in plans_of(info) {
            let image = &plan.spec.container.image;
            let same = known
                .iter()
                .find(|run| run.plan.name() == plan.name() && run.plan.spec.container.image == *image);
            runs.push(match same {
                Some(run) => SavedRun { plan, ..run.clone() },
                None => SavedRun::without_container(plan),
            });
        }
        Ok(runs)
    }
}
