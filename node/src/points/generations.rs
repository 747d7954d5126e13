//! Reads retained generations: the volumes that a switch has replaced. An undo returns to one, and
//! a user can make a point of one.

use longshore_model::operations::{RunPlan, SessionId};
use longshore_model::projects::ProjectInfo;
use longshore_model::sessions::*;

use super::Points;
use super::failure::Failure;
use super::runner::Attempt;
use crate::ports::VolumeError;

/// A project and its session as they were before `down`.
pub(super) struct BeforeRemoval {
    pub(super) project: ProjectInfo,
    pub(super) info: SessionInfo,
}

impl Points {
    /// The session as it would be after a return to a retained generation.
    async fn read_generation(&self, name: &SessionId, number: u32) -> Result<SessionInfo, Failure> {
        let read = SessionRead::Generation { name: name.clone(), number };
        Ok(self.router.sessions(name.partition(), read).await?.pop().ok_or(SessionError::NothingToUndo)?)
    }

    /// The runs (containers) to which an undo returns. `number` names a generation: a set of
    /// volumes that a restore, move, failover or undo has replaced. Without it, the generation is
    /// the one that the session's job has chosen, or else the usual one for an undo.
    pub(crate) async fn runs_of_undo(
        &self,
        session: &Session,
        number: Option<u32>,
    ) -> Result<Vec<RunPlan>, Failure> {
        // Releases before 0.26.0 record only one replaced generation, and do so here.
        if let Some((previous, _)) = &session.previous {
            return Ok(previous.runs.clone());
        }

        let chosen_by_job = if session.job.is_some() { session.generations.chosen } else { None };
        let number = number
            .or(chosen_by_job.map(|chosen| chosen.number))
            .or(session.generations.undo)
            .ok_or(SessionError::NothingToUndo)?;
        Ok(self.read_generation(&session.name, number).await?.runs.iter().map(RunPlan::of).collect())
    }
}

impl Attempt {
    /// For a point that a user takes after `down`: the project and its session as they were before.
    /// `None` for any other point.
    pub(super) async fn before_removal(&self) -> Result<Option<BeforeRemoval>, Failure> {
        let is_by_user = matches!(self.job.task, Task::Point { reason: PointReason::Manual, .. });
        let has_containers = !self.info.runs.is_empty();
        if !is_by_user || has_containers {
            return Ok(None);
        }
        let Some(present) = self.points.router.project(&self.info.session.name).await? else {
            return Ok(None);
        };
        let Some((project, info)) = present.project.before_removal(&self.info) else { return Ok(None) };
        Ok(Some(BeforeRemoval { project: ProjectInfo { project: project.into(), ..present }, info }))
    }

    /// Makes a pinned point of the generation that the job has chosen: a set of volumes that a
    /// restore, move, failover or undo has replaced. As an import, it never counts as the newest
    /// point.
    pub(super) async fn save_generation(&self) -> Result<Report, Failure> {
        let Session { name, generations, .. } = &self.info.session;
        let generation = generations.chosen.and_then(|chosen| generations.get(chosen.number));
        let generation = generation.ok_or(SessionError::NothingToUndo)?;
        let number = generation.number;

        let volumes = self.remaining_volumes(generation).await?;
        let mut info = self.points.read_generation(name, number).await?;
        // Leave out the containers that need a volume which is gone.
        info.runs.retain(|run| run.volumes().iter().all(|used| volumes.iter().any(|found| found == used)));

        let label = if volumes.len() < generation.volumes.len() {
            format!("generation {number}, only {} of {} volumes", volumes.len(), generation.volumes.len())
        } else {
            format!("generation {number}")
        };
        let point = self.capture_retained(info, volumes, generation.replaced_ms).await?;
        Ok(Report::Captured(Box::new(Point { label: Some(label), is_pinned: true, ..point })))
    }

    /// The volumes of a generation that still exist. The loss of one must not put the others out
    /// of reach.
    async fn remaining_volumes(&self, generation: &RetainedGeneration) -> Result<Vec<String>, Failure> {
        let host = self.points.volume_host()?;
        let mut volumes = Vec::new();
        for volume in generation.volumes.values() {
            self.points.lifecycle.hosting.copies.provide(&[volume]).await?;
            match host.open(volume).await {
                Ok(_) => volumes.push(volume.clone()),
                Err(VolumeError::Missing(_)) => {}
                Err(error) => return Err(error.into()),
            }
        }
        if volumes.is_empty() && !generation.volumes.is_empty() {
            return Err(Failure::lasting(format!(
                "the volumes of generation {} were removed",
                generation.number
            )));
        }
        Ok(volumes)
    }
}
