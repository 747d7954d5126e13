//! The steps on the target of a restore or a move: fill new volumes, and switch to them.

use std::collections::BTreeMap;

use longshore_model::operations::RunPlan;
use longshore_model::projects::{ProjectChange, SavedProject};
use longshore_model::sessions::*;

use super::contents::Contents;
use super::failure::Failure;
use super::filling::{VolumeFill, fill_volume};
use super::payload::{Payload, SavedRun};
use super::runner::Attempt;
use super::source::Source;
use super::validate::{MissingImages, Restoration};
use super::warm::{Trees, WarmVolumes};
use crate::containers::images::Sharing;
use crate::ports::VolumeError;

/// Most bytes of the state in one command.
const VALUES_BYTES_MAX: usize = 256 << 10;

/// The volumes that a job fills.
struct StagedVolumes {
    /// Their names on the engine, by the names that users gave them.
    names: BTreeMap<String, String>,
    /// The files that they have already. `None`: they are new.
    present: Option<Trees>,
}

impl Attempt {
    /// The point that the present step reads. A move first reads its draft, which was taken while
    /// the containers ran, and then its last point.
    pub(super) fn source_point(&self) -> Result<&Point, Failure> {
        let reads_draft = matches!(self.job.step, Step::Validate | Step::Fill);
        let draft = if reads_draft { self.job.draft.as_ref() } else { None };
        draft.or(self.job.source.as_ref()).ok_or_else(|| Failure::lasting("the job has no point"))
    }

    pub(super) async fn contents(&self, source: &Source) -> Result<Contents, Failure> {
        self.points.contents(&source.root, &self.job.task, &self.info.session.name).await
    }

    /// Does the step that checks whether this node can take the session, and pulls the images.
    pub(super) async fn validate(&self) -> Result<Report, Failure> {
        self.progress.begin("checking the point, and pulling its images", 0);
        let restoration = Restoration {
            session: self.info.session.name.clone(),
            task: self.job.task.clone(),
            // Only a request for an undo that has no job yet names the volumes to return to.
            generation: None.into(),
            // An undo has no point.
            point: self.source_point().ok().cloned(),
        };
        self.points.validate(&restoration, MissingImages::Pull).await?;
        Ok(Report::Done)
    }

    /// Writes the point into the volumes that are to replace the session's. Volumes that have an
    /// earlier point already (a move's draft, or a warm standby's) get only the differences.
    pub(super) async fn fill(&self) -> Result<Report, Failure> {
        let host = self.points.volume_host()?;
        // Planted bug: a move loses what was written after its draft.
        longshore_core::mutant!("move-without-the-last-changes" => if self.job.step != Step::Fill {
            return Ok(Report::Done);
        });
        let source = self.points.source(self.source_point()?).await?;
        let contents = self.contents(&source).await?;
        let mut staged = self.stage_volumes(&source, &contents).await?;
        let are_new = staged.present.is_none();
        // Planted bug: warm volumes stay at an older point.
        longshore_core::mutant!("skip-the-warm-difference" => if self.job.step == Step::Fill && !are_new {
            return Ok(Report::Done);
        });

        for (name, wanted) in source.data_trees().await? {
            // `given` is the name by which the restored runs know the volume. A volume without one
            // is not restored.
            let Some(given) = contents.volumes.get(&name) else { continue };
            let volume = staged.names.get(given).ok_or(SessionError::Changed)?;
            // A conversion leaves the volumes alone that are in the mirrored image already.
            if *self.job.is_conversion && volume == self.info.session.engine_name(given) {
                continue;
            }
            // `keep_names` has created the volumes that have their given name on the engine too.
            let must_create = are_new && volume != given && !self.points.lifecycle.hosting.copies.has(volume);
            let files = if must_create {
                host.create(volume, self.info.session.name.as_str()).await?
            } else {
                host.open(volume).await?
            };

            // The volume that is being replaced may have many of the chunks. Reading it saves the
            // network, but is slower than decrypting local packs.
            let is_holder = self.source_point()?.holder(self.points.core.me).is_some();
            let replaced = self.info.session.volumes.get(&name).unwrap_or(&name);
            let is_worth_reading = are_new && !is_holder && replaced != volume;
            let former = if is_worth_reading { host.open(replaced).await.ok() } else { None };

            let present = staged.present.as_mut().and_then(|trees| trees.remove(&name)).unwrap_or_default();
            fill_volume(&source, &self.progress, VolumeFill { name: &name, files, former, present, wanted })
                .await?;
        }

        // The validation has fetched the files and images of the project's services. Until the
        // switch, nothing in the log refers to those files, so they may have been deleted during a
        // long fill. Fetch them again.
        Box::pin(self.points.provide_project(&source, &contents)).await?;
        Ok(Report::Done)
    }

    /// Chooses the volumes to fill: those into which a move has written its draft (the point taken
    /// while the containers ran), this node's warm standby volumes, or new ones.
    async fn stage_volumes(&self, source: &Source, contents: &Contents) -> Result<StagedVolumes, Failure> {
        if self.job.step != Step::Fill
            && let Some(draft) = &self.job.draft
        {
            // The step is `CatchUp`: `Fill` has written the draft into these volumes.
            let trees = self.points.source(draft).await?.data_trees().await?;
            return Ok(StagedVolumes {
                names: self.job.staged.clone(),
                present: Some(Trees::from_iter(trees)),
            });
        }

        // `given_names` are the names that users gave the volumes. On the engine, a staged volume's
        // name has a suffix. The `keep_names` calls drop it for volumes with an explicit `name:`,
        // where they can.
        let given_names = Vec::from_iter(contents.volumes.values().cloned());
        if let Some(WarmVolumes { names, mut trees }) = Box::pin(self.take_warm(&given_names)).await {
            let names = Box::pin(self.keep_names_of_warm(source, names, &mut trees)).await?;
            return Ok(StagedVolumes { names, present: Some(trees) });
        }

        if self.wants_an_image() && !given_names.is_empty() {
            match Box::pin(self.stage_in_image(&source.root, given_names.clone())).await {
                Ok(names) => return Ok(StagedVolumes { names, present: None }),
                Err(failure) if *self.job.is_conversion => return Err(failure),
                // The application comes first. A conversion follows, and reports the cause.
                Err(failure) => {
                    tracing::warn!(%failure, "cannot fill a mirrored image, so it fills plain volumes")
                }
            }
        }
        let SessionReply::Staged(names) = self.report(Report::Stage(given_names)).await? else {
            return Err(SessionError::Changed.into());
        };
        Ok(StagedVolumes { names: Box::pin(self.keep_names(source, names)).await?, present: None })
    }

    /// Prepares the switch: the one log entry that replaces the session's volumes, runs and state.
    /// Returns the report that becomes this entry.
    pub(super) async fn switch(&self) -> Result<Report, Failure> {
        // An undo returns to earlier volumes, whose runs the log still has. So it sends none.
        if self.job.task == Task::Undo {
            return Ok(Report::Switch(Vec::new()));
        }
        let source = self.points.source(self.source_point()?).await?;
        let payload = Payload::of(&source.root)?;
        let Contents { project, runs, volumes, .. } = self.contents(&source).await?;
        if let Some(project) = project {
            self.stage_project(project).await?;
        }

        let mut plans = Vec::new();
        for run in runs {
            plans.push(self.plan_on_staged_volumes(run, &source, &volumes).await?);
        }
        // A move loses nothing, so the session's present state stays.
        if self.job.task != Task::Move {
            self.stage_values(payload.values).await?;
        }

        self.note_staged_volumes().await?;
        // Record which version of the user's files each restored folder has, so that newer files
        // are merged into it later.
        for plan in &plans {
            Box::pin(self.points.lifecycle.hosting.note_restored_files(&plan.spec.container)).await?;
        }
        Ok(Report::Switch(plans))
    }

    /// The plan that starts a saved run on the new volumes, with the image that its container had.
    /// `given_names`: for each restored volume of the point, the name by which the run knows it.
    async fn plan_on_staged_volumes(
        &self,
        mut run: SavedRun,
        source: &Source,
        given_names: &BTreeMap<String, String>,
    ) -> Result<RunPlan, Failure> {
        // `Alone`: this host pulls a missing image itself, and waits for no other host's pull.
        run.plan.spec.container.image = self.points.image_for(&run, Some(Sharing::Alone)).await?;
        for volume in source.root.data_volumes() {
            let Some(given) = given_names.get(&volume.name) else { continue };
            let staged = self.job.staged.get(given).ok_or(SessionError::Changed)?;
            rename_volume(&mut run.plan.spec.container, given, staged);
            // The engine would fill an empty volume with the files of the image.
            if volume.files == 0 {
                without_copying(&mut run.plan.spec.container, staged);
            }
        }
        Ok(run.plan)
    }

    /// Gives the log the session's state for the switch, in batches that fit a command.
    async fn stage_values(&self, values: Values) -> Result<(), Failure> {
        let mut batch = Values::default();
        let mut batch_bytes = 0;
        for (key, value) in values {
            batch_bytes += key.len() + value.len();
            batch.insert(key, value);
            if batch_bytes >= VALUES_BYTES_MAX {
                self.report(Report::Values(std::mem::take(&mut batch))).await?;
                batch_bytes = 0;
            }
        }
        if !batch.is_empty() {
            self.report(Report::Values(batch)).await?;
        }
        Ok(())
    }

    /// Adds the new volumes to this host's notes, by which it later detects a vanished volume.
    /// Fails if one is gone already: no container has them yet, so `docker volume prune` may have
    /// taken them.
    async fn note_staged_volumes(&self) -> Result<(), Failure> {
        let host = self.points.volume_host()?;
        for volume in self.job.staged.values() {
            self.points.lifecycle.hosting.copies.provide(&[volume]).await?;
            self.points.lifecycle.hosting.note_restored(&self.info.session.name, volume).await?;
            host.open(volume).await.map_err(|error| match error {
                VolumeError::Missing(_) => Failure::lasting(error),
                error => error.into(),
            })?;
        }
        Ok(())
    }

    /// Gives the log the project for the switch. That takes a command of its own, since the runs
    /// alone can fill the switch's command.
    async fn stage_project(&self, project: SavedProject) -> Result<(), Failure> {
        let change = ProjectChange::Stage { job: self.job.id, project: Box::new(project) };
        let by = self.points.core.me.into();
        let staged = self.points.router.change_project(&self.info.session.name, change, by).await?;
        staged.map(drop).map_err(Failure::lasting)
    }
}
