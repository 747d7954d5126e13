//! The steps on the target of a restore or a move: fill new volumes, and switch to them.

use longshore_model::projects::{ProjectChange, SavedProject};
use longshore_model::sessions::*;

use super::contents::Contents;
use super::failure::Failure;
use super::filling::fill_volume;
use super::payload::Payload;
use super::runner::Attempt;
use super::source::Source;
use super::validate::Restoration;
use super::warm::Trees;
use crate::containers::images::Sharing;
use crate::ports::VolumeError;

/// Most bytes of the state in one command.
const VALUES_BYTES_MAX: usize = 256 << 10;

impl Attempt {
    /// The point that the present step reads.
    pub(super) fn source_point(&self) -> Result<&Point, Failure> {
        let draft = self.job.draft.as_ref().filter(|_| matches!(self.job.step, Step::Validate | Step::Fill));
        draft.or(self.job.source.as_ref()).ok_or_else(|| Failure::lasting("the job has no point"))
    }

    pub(super) async fn contents(&self, source: &Source) -> Result<Contents, Failure> {
        self.points.contents(&source.root, &self.job.task, &self.info.session.name).await
    }

    pub(super) async fn validate(&self) -> Result<Report, Failure> {
        self.progress.begin("checking the point, and pulling its images", 0);
        let (session, task) = (self.info.session.name.clone(), self.job.task.clone());
        let restoration =
            Restoration { session, task, generation: None.into(), point: self.source_point().ok().cloned() };
        self.points.validate(&restoration, true).await.map(|()| Report::Done)
    }

    /// Writes the point into new volumes, or its differences into those that have the draft or are
    /// warm.
    pub(super) async fn fill(&self) -> Result<Report, Failure> {
        let ((host, _), is_first) = (self.points.host()?, self.job.step == Step::Fill);
        longshore_core::mutant!("move-without-the-last-changes" => if !is_first { return Ok(Report::Done) });
        let source = self.points.source(self.source_point()?).await?;
        let contents = self.contents(&source).await?;
        let names = Vec::from_iter(contents.volumes.values().cloned());
        let (staged, mut present) = match self.job.draft.as_ref().filter(|_| !is_first) {
            Some(draft) => {
                let trees = self.points.source(draft).await?.data_trees().await?;
                (self.job.staged.clone(), Some(Trees::from_iter(trees)))
            }
            None if let Some((warm, mut trees)) = Box::pin(self.take_warm(&names)).await => {
                (Box::pin(self.keep_names_of_warm(&source, warm, &mut trees)).await?, Some(trees))
            }
            None => match self.report(Report::Stage(names)).await? {
                SessionReply::Staged(volumes) => (Box::pin(self.keep_names(&source, volumes)).await?, None),
                _ => return Err(SessionError::Changed.into()),
            },
        };
        let is_new = present.is_none();
        longshore_core::mutant!("skip-the-warm-difference" => if is_first && !is_new { return Ok(Report::Done) });
        for (name, tree) in source.data_trees().await? {
            let Some(given) = contents.volumes.get(&name) else { continue };
            let volume = staged.get(given).ok_or(SessionError::Changed)?;
            // One that has kept its name exists already.
            let files = if is_new && volume != given {
                host.create(volume, self.info.session.name.as_str()).await?
            } else {
                host.open(volume).await?
            };
            // Reading it saves the network, but is slower than decrypting local packs.
            let is_holder = self.source_point()?.holder(self.points.core.me).is_some();
            let former = self.info.session.volumes.get(&name).unwrap_or(&name);
            let former =
                if is_new && !is_holder && former != volume { host.open(former).await.ok() } else { None };
            let present = present.as_mut().and_then(|all| all.remove(&name)).unwrap_or_default();
            fill_volume((&source, &self.progress), &name, (files, former), (present, tree)).await?;
        }
        // No record needs these files before the switch, so a long fill may have outlasted them.
        Box::pin(self.points.provide_project(&source, &contents)).await?;
        Ok(Report::Done)
    }

    pub(super) async fn switch(&self) -> Result<Report, Failure> {
        if self.job.task == Task::Undo {
            return Ok(Report::Switch(Vec::new()));
        }
        let source = self.points.source(self.source_point()?).await?;
        let payload = Payload::of(&source.root)?;
        let contents = self.contents(&source).await?;
        if let Some(project) = contents.project {
            self.stage_project(project).await?;
        }

        let mut plans = Vec::new();
        for mut run in contents.runs {
            run.plan.spec.container.image = self.points.image_for(&run, Some(Sharing::Alone)).await?;
            for volume in source.root.data_volumes() {
                let Some(given) = contents.volumes.get(&volume.name) else { continue };
                let staged = self.job.staged.get(given).ok_or(SessionError::Changed)?;
                rename_volume(&mut run.plan.spec.container, given, staged);
                if volume.files == 0 {
                    without_copying(&mut run.plan.spec.container, staged);
                }
            }
            plans.push(run.plan);
        }
        let mut values = payload.values.into_iter().filter(|_| self.job.task != Task::Move).peekable();
        while values.peek().is_some() {
            let mut bytes = 0;
            let some = std::iter::from_fn(|| {
                values
                    .next_if(|_| bytes < VALUES_BYTES_MAX)
                    .inspect(|(key, value)| bytes += key.len() + value.len())
            });
            self.report(Report::Values(some.collect())).await?;
        }
        let (host, _) = self.points.host()?;
        for volume in self.job.staged.values() {
            self.points.lifecycle.hosting.note_restored(&self.info.session.name, volume).await?;
            // No container has it yet, so a prune may have taken it.
            host.open(volume).await.map_err(|error| match error {
                VolumeError::Missing(_) => Failure::lasting(error),
                error => error.into(),
            })?;
        }
        for plan in &plans {
            Box::pin(self.points.lifecycle.hosting.note_restored_files(&plan.spec.container)).await?;
        }
        Ok(Report::Switch(plans))
    }

    /// In a command of its own, since the runs can fill that of the switch.
    async fn stage_project(&self, project: SavedProject) -> Result<(), Failure> {
        let change = ProjectChange::Stage { job: self.job.id, project: Box::new(project) };
        let by = self.points.core.me.into();
        let staged = self.points.router.change_project(&self.info.session.name, change, by).await?;
        staged.map(drop).map_err(Failure::lasting)
    }
}
