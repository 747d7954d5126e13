//! Keeps containers running while their group does not answer, as Docker's restart policy would.
//!
//! It only starts containers that exist and have a note; see [`Wanted`].

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use longshore_core::{FormatLevel, Instant, Runtime};
use longshore_model::operations::{Kept, Origin};
use longshore_model::sessions::SessionRead;

use super::{ContainerReconciler, ManagedContainer, RETRY_PAUSE, Step, VERDICT_TIMEOUT};
use crate::containers::engines::lifecycle::is_job;
use crate::containers::leases::Wanted;
use crate::containers::projects::{Namespaces, VolumeOwner};
use crate::docker::{Container, EngineError};

/// How long a group must have been silent. A host that returns to a fleet with a quorum learns
/// within this time that its containers were replaced, or that it was removed.
pub(super) const ALONE_AFTER: Duration = Duration::from_secs(4);

fn undecided(error: impl ToString) -> EngineError {
    EngineError::Undecided { detail: format!("what to note of the container: {}", error.to_string()) }
}

impl ContainerReconciler {
    /// Notes what this host must know of a wanted container without its group, and its volumes.
    pub(super) async fn note(&self, container: &Container, origin: Origin) -> Result<(), EngineError> {
        let releases = self.leases.releases();
        let is_done = self.considered.lock().get(&container.id) == Some(&releases);
        if self.core.formats.agreed() >= FormatLevel::V0_16 && !is_done {
            if self.leases.wanted(&container.id).await.is_none() {
                self.note_anew(container, origin).await?;
            }
            self.considered.lock().insert(container.id.clone(), releases);
        }
        Ok(())
    }

    async fn note_anew(&self, container: &Container, origin: Origin) -> Result<(), EngineError> {
        let Some(id) = origin.kept.map(|copy| copy.run) else { return Ok(()) };
        let project = self.lifecycle.project_of(container).await?;
        let runs: Vec<Kept> = match &project {
            Some(info) => info.runs.clone(),
            None => {
                let read = self.front.sessions(id.partition, SessionRead::OfRun(id));
                let found = Runtime::timeout(VERDICT_TIMEOUT, read).await.map_err(undecided)?;
                found.map_err(undecided)?.into_iter().flat_map(|info| info.runs).collect()
            }
        };
        let Some(run) = runs.iter().find(|run| run.run == id) else { return Ok(()) };
        let (volumes, owner) = (run.volumes(), VolumeOwner::of(run, project.as_ref().map(|it| &*it.project)));
        self.hosting.note_volumes(&owner, &volumes).await?;
        if is_job(container, project.as_ref()) || project.is_none() && volumes.is_empty() {
            return Ok(());
        }
        let note = run.service().map_or_else(Wanted::default, |setup| Wanted {
            restarts_max: setup.compose.restarts_max,
            secrets: setup.secrets.clone(),
        });
        let noted =
            self.leases.note_wanted(&container.id, (!volumes.is_empty()).then_some(&run.session), note);
        noted.await.map_err(undecided)
    }

    pub(super) async fn forget_note(&self, container: &Container) -> Result<(), EngineError> {
        self.considered.lock().remove(&container.id);
        self.leases.forget_wanted(|id| *id == container.id).await.map_err(undecided)
    }

    /// Removes the notes of containers that others have removed.
    pub(super) async fn keep_notes_of(&self, ids: &BTreeSet<&str>) {
        self.considered.lock().retain(|id, _| ids.contains(id.as_str()));
        if let Err(error) = self.leases.forget_wanted(|id| !ids.contains(id.as_str())).await {
            tracing::debug!(%error, "cannot remove the notes of containers; retrying");
        }
    }

    /// Starts a task that lets a container run, if it has a note.
    pub(super) fn start_alone(self: &Arc<Self>, ManagedContainer { container, owner, .. }: ManagedContainer) {
        if owner == self.core.me && !container.state.is_up() {
            let this = Arc::clone(self);
            self.spawn_step(&container.id.clone(), async move {
                this.restart_alone(&container.id).await.unwrap_or_else(|error| {
                    tracing::warn!(container = %container.name, %error, "cannot start a container; retrying");
                    Some(RETRY_PAUSE)
                })
            });
        }
    }

    async fn restart_alone(&self, id: &str) -> Step {
        let Some(note) = self.leases.wanted(id).await else { return Ok(None) };
        let Some(container) = self.engine.inspect_container(id).await?.filter(|it| !it.state.is_up()) else {
            return Ok(None);
        };
        let has_ended = self.lifecycle.end_of(&container, false, note.restarts_max).await?.is_some();
        if has_ended || self.hosting.namespaces_of(id).await? == Namespaces::Closed {
            return Ok(None);
        }
        let is_clean = container.state == crate::docker::ContainerState::Exited { code: 0 };
        let revision = self.restarts.lock().revision(id);
        if let Some(pause) = self.restarts.lock().pause(id, is_clean, revision, Instant::now()) {
            return Ok(Some(pause));
        }
        tracing::info!(container = %container.name, "starting a stopped copy, although its group does not answer");
        self.hosting.note_exit(&container);
        self.hosting.renew_secrets(&container, &note.secrets).await?;
        // The mount may have waited until the node learned of a failover. The node has then told
        // the log that its image has no writes of its own.
        let is_replaced = self.hosting.provide_mirrored_volumes(&container).await?;
        if is_replaced {
            return Ok(Some(RETRY_PAUSE));
        }
        self.lifecycle.start(&container).await.map(|()| None)
    }
}
