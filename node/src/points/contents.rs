//! What a job makes of a point: its volumes, its runs, and the project that starts on them.
//!
//! The check of a request and each step of its job get this from one function.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use longshore_core::FormatLevel;
use longshore_model::container::ContainerSpec;
use longshore_model::copies::{Copier, Excuse, Excuses, reaches_its_host};
use longshore_model::image::ImageReference;
use longshore_model::operations::{RunPlan, SessionId};
use longshore_model::projects::{SavedProject, Service, content_of};
use longshore_model::sessions::{Point, SessionInfo, Task};
use longshore_volumes::Root;

use super::Points;
use super::caches::unrestored_caches;
use super::failure::Failure;
use super::payload::{Application, Payload, SavedRun};
use super::progress::Progress;
use super::source::Source;
use crate::containers::images::Sharing;

/// A point, as it arrives in a session.
#[derive(Default)]
pub(super) struct Contents {
    pub(super) runs: Vec<SavedRun>,
    /// For each volume of the point that is restored: the name under which `runs` have it.
    pub(super) volumes: BTreeMap<String, String>,
    /// `None`: the present services stay, or there are none.
    pub(super) project: Option<SavedProject>,
    /// Of a copy: the services that stay stopped, because they could act on their host.
    pub(super) left_out: BTreeSet<String>,
    /// Of a copy: the services whose failure does not fail the job.
    pub(super) excuses: Excuses,
}

/// What a job would do with a point.
pub(crate) struct Preview {
    pub(crate) runs: Vec<RunPlan>,
    pub(crate) project: Option<SavedProject>,
    /// The changes since the point that a user must agree to lose, in words.
    pub(crate) discards: Vec<String>,
    /// The lost changes that need no agreement, and what a copy lacks.
    pub(crate) remarks: Vec<String>,
}

impl Contents {
    fn plans(&self) -> Vec<RunPlan> {
        self.runs.iter().map(|run| run.plan.clone()).collect()
    }

    /// Renames and isolates everything, so that it can run beside the original.
    fn make_copy(&mut self, copier: Copier<'_>) {
        // In a test, a container that needs its host may fail although the point is good. With this
        // excuse, its failure makes the test inconclusive instead of failed.
        for SavedRun { plan, .. } in &self.runs {
            if copier.is_test && reaches_its_host(&plan.spec.container) {
                self.excuses.insert(copier.container_name(plan.name()), Excuse::Inconclusive);
            }
        }

        let Some(original) = &self.project else {
            self.copy_plain_runs(copier);
            return;
        };
        let copy = copier.project(original, &self.plans());

        for (run, plan) in self.runs.iter_mut().zip(copy.runs) {
            run.plan = plan;
        }
        for name in self.volumes.values_mut() {
            *name = copier.resource_name(name);
        }
        self.project = Some(copy.project);
        self.left_out = copy.left_out;
        self.excuses.extend(copy.excuses);
    }

    /// [`Self::make_copy`] for containers that belong to no project.
    fn copy_plain_runs(&mut self, copier: Copier<'_>) {
        let siblings = self.runs.iter().map(|run| run.plan.name().to_owned()).collect();
        for SavedRun { plan, .. } in &mut self.runs {
            if copier.leaves_out(&plan.spec.container) {
                self.left_out.insert(plan.name().to_owned());
            }
            copier.plain_run(plan, &siblings);
        }
    }

    /// Prepares a restore into the session that the point was taken of. `present`: its project, if
    /// that is deployed.
    fn return_to_original(&mut self, present: Option<&SavedProject>, name: &SessionId) {
        let Some(project) = &mut self.project else { return };
        // Users also stop a project only to take its point. So a service stays stopped only if it
        // is stopped at present too.
        project.stopped.retain(|service| present.is_some_and(|present| present.stopped.contains(service)));
        if let Some(present) = present {
            project.keep_routes_of(present, name);
        }
    }

    /// Prepares a restore of the point's data into another project, `present`, which is deployed.
    /// The services of `present` take the place of the point's, and get its volumes.
    fn give_to(&mut self, present: SavedProject, copier: Copier<'_>) -> Result<(), Failure> {
        let original = self.project.take().unwrap_or_default();
        let in_point = Vec::from_iter(self.volumes.keys().cloned());
        // Matches the point's volumes to those of `present`. Fails if the data does not fit.
        let refresh = copier.refresh(&original, &in_point, present);
        let refresh =
            refresh.map_err(|why| Failure::lasting(format!("{why}; choose a new name for the copy")))?;

        self.runs = refresh.runs.into_iter().map(SavedRun::without_container).collect();
        self.volumes = refresh.volumes;
        self.project = Some(refresh.project);
        Ok(())
    }
}

impl Points {
    /// The volumes, containers and project that the session `name` gets if `task` uses the point
    /// with this root. If the point is of another session, they are adapted to `name`.
    pub(super) async fn contents(
        &self,
        root: &Root,
        task: &Task,
        name: &SessionId,
    ) -> Result<Contents, Failure> {
        let Payload { session: original, runs, .. } = Payload::of(root)?;
        // Each volume keeps its name, unless `give_to` or `make_copy` changes it below.
        let volumes =
            root.data_volumes().iter().map(|volume| (volume.name.clone(), volume.name.clone())).collect();
        let mut contents = Contents { runs, volumes, ..Contents::default() };
        // Moves and failovers keep the present services.
        if !matches!(task, Task::Restore | Task::Copy | Task::Test) {
            return Ok(contents);
        }

        if self.router.knows(FormatLevel::V0_26) {
            contents.project = project_in(root)?;
        }
        // Marks all changes of secrets so far as handled, so that no automatic deploy replaces the
        // point's values: a restored database knows only its old password.
        let secrets_revision = self.core.group.with_state(|state| state.secrets.revision());
        if let Some(project) = &mut contents.project {
            project.secrets_revision = secrets_revision;
        }

        let present = self.deployed(name).await?;
        let is_own_point = original == *name;
        if is_own_point {
            contents.return_to_original(present.as_ref(), name);
            return Ok(contents);
        }

        let copier = Copier { original: &original, copy: name, is_test: *task == Task::Test };
        match present {
            Some(present) if *task == Task::Restore => contents.give_to(present, copier)?,
            _ => contents.make_copy(copier),
        }
        Ok(contents)
    }

    /// The project with this name, unless it is down.
    pub(crate) async fn deployed(&self, name: &SessionId) -> Result<Option<SavedProject>, Failure> {
        if !self.router.knows(FormatLevel::V0_14) {
            return Ok(None);
        }
        let info = self.router.project(name).await?;
        Ok(info.and_then(|info| SavedProject::of(&info.project, &Vec::from_iter(&info.runs))))
    }

    /// What `task` would do with a point in the session `present`: what would run, and what would
    /// be lost or left out. Changes nothing.
    pub(crate) async fn preview(
        self: &Arc<Self>,
        point: &Point,
        task: &Task,
        present: &SessionInfo,
    ) -> Result<Preview, Failure> {
        let name = &present.session.name;
        let root = &self.source(point).await?.root;
        let payload = Payload::of(root)?;
        let contents = self.contents(root, task, name).await?;

        let stays_stopped = |service| {
            format!("the start of {service}, which could act on its host; it is stopped until you `start` it")
        };
        // `discards` are the losses that the user must agree to. `remarks` need no agreement.
        let mut preview = Preview {
            runs: contents.plans(),
            project: None,
            discards: Vec::new(),
            remarks: contents.left_out.iter().map(stays_stopped).collect(),
        };
        if matches!(task, Task::Restore | Task::Copy)
            && let Some(application) = Application::of(root)?
        {
            preview.remarks.extend(unrestored_caches(&application.lacks));
        }

        // Only a session's own point can be compared with its present state.
        if payload.session == *name {
            preview.discards = payload.discards(present);
            if let Some(saved) = &contents.project {
                preview.compare(saved, &self.deployed(name).await?.unwrap_or_default());
            }
        }
        Ok(Preview { project: contents.project, ..preview })
    }

    /// Gets the files and images of the services without volumes that a restore will start. They
    /// may be from a deploy that only the point still has.
    pub(super) async fn provide_project(&self, source: &Source, contents: &Contents) -> Result<(), Failure> {
        let Some(project) = &contents.project else { return Ok(()) };
        Box::pin(self.restore_blobs(source, &Progress::new())).await?;

        let services = project.services_with_stores();
        for service in &services {
            let will_start =
                !project.stopped.contains(&service.name) && !project.completed.contains_key(&service.name);
            let has_volumes = !service.container.named_volumes().is_empty();
            if !will_start || !service.has_replicas() || has_volumes {
                continue;
            }

            // A service with constraints may need another platform than this host's, so only its
            // files are fetched. Otherwise this host pulls or builds the images for itself.
            let has_constraints = service.places != Default::default();
            let image_sharing = if has_constraints { None } else { Some(Sharing::Alone) };
            let provided =
                self.lifecycle.hosting.provide_for_a_restore(&service.container, image_sharing).await;
            provided.map_err(|error| Failure::from(error).at(&format!("service {}", service.name)))?;
        }
        Ok(())
    }
}

impl Preview {
    /// Adds a remark for each present service that the restore changes or removes.
    ///
    /// The images of services with volumes are left out, since [`Payload::discards`] names them.
    /// Only those need `--force`.
    fn compare(&mut self, saved: &SavedProject, present: &SavedProject) {
        let content = |service: &Service| content_of(std::slice::from_ref(service));
        for now in &present.services_with_stores() {
            let name = &now.name;
            let has_volumes = !now.container.named_volumes().is_empty();
            let image = tagged(&now.container);

            match saved.service(name) {
                Some(then) if tagged(&then.container) == image => {
                    if content(then) != content(now) {
                        self.remarks.push(format!("the newer settings of service {name}"));
                    }
                }
                _ if has_volumes => {}
                Some(then) => self.remarks.push(format!(
                    "the image {} of service {name}, which returns to {}",
                    image.familiar(),
                    tagged(&then.container).familiar()
                )),
                None => self.remarks.push(format!("service {name}, which was added since")),
            }
        }
    }
}

/// A container's image without its digest.
fn tagged(container: &ContainerSpec) -> ImageReference {
    container.image.without_digest().unwrap_or_else(|| container.image.clone())
}

/// The project in a point. `None`: the point is of plain containers, or from before release 0.21.0.
pub(super) fn project_in(root: &Root) -> Result<Option<SavedProject>, Failure> {
    let Some(Application { entry, .. }) = Application::of(root)? else { return Ok(None) };
    Ok(entry.project.and_then(|project| SavedProject::of(&project, &Vec::from_iter(&entry.runs))))
}
