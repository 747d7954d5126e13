//! Begins a *conversion*: the move on the same host that brings a project's volumes into a mirrored
//! image, or out of one. The group's leader only reminds the home.

use std::sync::Arc;

use longshore_core::NodeId;
use longshore_core::machine::LogTime;
use longshore_model::operations::{CopyState, Kept, SessionId};
use longshore_model::projects::Project;
use longshore_model::sessions::*;

use crate::points::Points;
use crate::points::calls::Duty;
use crate::points::failure::Failure;

impl Points {
    /// Whether jobs may put volumes into images: all nodes know how, and one could be the mirror.
    pub(crate) fn can_mirror(&self) -> bool {
        let has_second_host = self.core.group.with_state(|state| state.membership.members().nth(1).is_some());
        has_second_host && self.router.knows(longshore_core::FormatLevel::V0_30)
    }

    /// The image that a failover would promote, or that is about to be converted back. A project
    /// without `mirror` has none, even if a volume that no service uses is still in one.
    pub(crate) fn mirrored_image<'a>(session: &'a Session, runs: &[&Kept]) -> Option<&'a MirroredImage> {
        let counts = session.mirror_setting().is_some() || session.needs_conversion(runs);
        session.present_image(runs).filter(|_| counts)
    }

    /// The home of a session whose conversion should begin now. `runs` are its stateful runs.
    pub(in crate::points) fn home_to_convert(
        &self,
        session: &Session,
        project: &Project,
        runs: &[&Kept],
        now: LogTime,
    ) -> Option<NodeId> {
        let is_due = session.needs_conversion(runs) && !session.conversion_must_pause(now);
        let home = common_home(runs).filter(|_| is_due && session.job.is_none())?;

        let is_possible = session.mirror_setting().is_none() || self.can_mirror();
        let is_starting =
            runs.iter().flat_map(|run| &run.copies).any(|copy| copy.state == CopyState::Starting);
        let is_deploying = project.phase.is_rolling() || project.is_starting();
        let is_at_rest = !is_starting && !is_deploying && !session.awaits_last_point();
        // A drain's move fills an image on its target.
        let is_draining = self
            .core
            .group
            .with_state(|state| state.membership.get(home).is_some_and(|node| node.is_draining()));
        (is_possible && is_at_rest && !is_draining).then_some(home)
    }

    /// Begins the conversion of a session on this host, if that is due.
    pub(super) async fn begin_conversion(self: &Arc<Self>, info: &SessionInfo) -> Result<(), Failure> {
        let session = &info.session;
        let runs = Vec::from_iter(&info.runs);
        if !session.needs_conversion(&runs) {
            return Ok(());
        }
        let name: &SessionId = &session.name;
        let Some(recorded) = self.router.project(name).await? else { return Ok(()) };
        if self.home_to_convert(session, &recorded.project, &runs, info.now) != Some(self.core.me) {
            return Ok(());
        }

        // Each folder that became data later would cost the containers another restart.
        self.lifecycle.hosting.tend(name.as_str()).await?;
        let request = JobRequest {
            task: Task::Move,
            source: None,
            target: None,
            is_bounded: false.into(),
            may_retarget: false,
            checked: Some((Some(self.core.me), session.version)),
        };
        self.change(name, SessionChange::Begin(Box::new(request))).await?;
        self.look(name.clone(), Duty::Job);
        Ok(())
    }
}
