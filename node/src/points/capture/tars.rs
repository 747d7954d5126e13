//! Takes a service's files from its `tar` hook instead of from the disk.

use longshore_core::Runtime;
use longshore_model::operations::Kept;
use longshore_model::projects::Service;
use longshore_model::sessions::volume_with;

use super::{Capture, Moment, service_of};
use crate::docker::ContainerState;
use crate::points::failure::Failure;
use crate::points::holders::AHEAD;
use crate::points::last_points::omission;

impl Capture<'_> {
    /// Runs the `tar` hooks of the services. Returns whether any file is left to read from the
    /// disk.
    pub(super) async fn take_tars(&mut self) -> Result<bool, Failure> {
        let attempt = self.attempt;
        if let Some(info) = self.project.clone() {
            for run in &attempt.info.runs {
                if let Some(service) = service_of(&info.project, run) {
                    self.take_tar_of(service, run).await?;
                }
            }
        }

        let has_run_a_hook = self.first_tar_began_ms.is_some();
        if !has_run_a_hook {
            return Ok(!self.volumes.is_empty());
        }
        // `AHEAD` only limits the packs that may still be uploading when `scan` returns.
        self.reading.scan(AHEAD, |scanner| scanner.has_files_outside_tars()).await
    }

    /// Runs the `tar` hook of a service, if it has one and the container of `run` is running.
    /// Otherwise this does nothing, and the service's files are later read from the disk.
    async fn take_tar_of(&mut self, service: &Service, run: &Kept) -> Result<(), Failure> {
        let Some(hook) = service.tar_hook.as_ref() else { return Ok(()) };
        let attempt = self.attempt;
        let name = &service.name;
        let failed = |failure: Failure| Failure {
            text: format!("the `tar` command of {name} has failed: {failure}"),
            ..failure
        };
        let Some((volume, folder)) = volume_with(&run.spec.container, &hook.path) else {
            return Err(failed(Failure::lasting(format!("{} is in no volume with data", hook.path))));
        };

        // The hook runs in the run's first container.
        let container_name = run.spec.container_name(run.run, 0);
        let users = attempt.points.volume_host()?.users(&[volume.to_owned()]).await?;
        let running =
            users.iter().find(|user| user.name == container_name && user.state == ContainerState::Running);
        let Some(container) = running else { return Ok(()) };

        attempt.progress.begin(format!("reading the tar of {name}"), 0);
        // A tar of a whole volume spares its writers the pause.
        if folder.is_empty() {
            self.volumes.retain(|other| other != volume);
        }
        self.first_tar_began_ms.get_or_insert_with(Runtime::unix_time_ms);

        let engine = &**attempt.points.engine()?;
        let given_name = attempt.info.session.given_name(volume).to_owned();
        let omitted =
            self.reading.take_tar(engine, &container.id, hook, given_name, folder).await.map_err(failed)?;
        self.omissions.extend(omission(name, &hook.path, omitted));
        Ok(())
    }

    /// The hooks have provided all files, so nothing is paused.
    pub(super) async fn with_only_tars(&mut self) -> Result<Moment, Failure> {
        self.while_running(1).await?;
        let caches = self.attempt.read_caches(&self.caches).await;
        let info = self.attempt.reread_with_values().await?;
        Ok(Moment { caches, ..Moment::now(info) })
    }
}
