//! Looks after a wanted container that runs: reports its health, and restarts it if need be.

use std::time::Duration;

use longshore_core::{FormatLevel, Instant, Runtime};
use longshore_model::operations::{CopyNews, Origin};

use super::{ContainerReconciler, RETRY_PAUSE, Step, cannot_start};
use crate::containers::engines::lifecycle::{is_job, is_of_a_project};
use crate::containers::projects::{Namespaces, PROJECT_LABEL};
use crate::docker::{Container, EngineError};

/// How often an unhealthy container asks whether all others of its service still fail too, and how
/// long that may take.
const COMMON_FAILURE_PAUSE: Duration = Duration::from_secs(5);
/// Health values that the engine reports.
const UNHEALTHY: &str = "unhealthy";
const HEALTHY: &str = "healthy";
/// The group needs to know when a container younger than this becomes healthy, since a restart of
/// another copy may wait for it.
const HEALTH_REPORT_AGE_S: u64 = 900;
/// A container of a project that has not been healthy yet is left alone for this long. A restart
/// would only make a slow start begin again.
const SLOW_START_MAX: Duration = Duration::from_secs(300);

pub(super) fn is_unhealthy(container: &Container) -> bool {
    container.health.as_deref() == Some(UNHEALTHY)
}

impl ContainerReconciler {
    pub(super) async fn keep_running(&self, container: &Container, origin: Origin) -> Step {
        let failed_start = self.lifecycle.failed_starts.lock().get(&container.id).map(cannot_start);
        if let Some(news) = failed_start {
            return self.report_failed_start(container, origin, news).await;
        }
        if let Some(age) = self.expected.restart_age(&container.id) {
            if self.hosting.running_for(&container.id).await? > Some(age) {
                tracing::info!(container = %container.name, "restarting a container after an update of a service that it needs");
                self.hosting.withdraw(container).await;
                let restarted = self.restart(container, origin).await;
                self.hosting.readmit(container);
                return restarted;
            }
            self.expected.forget_restart(&container.id);
        }
        let is_left_behind = is_of_a_project(container)
            && self.hosting.namespaces_of(&container.id).await? == Namespaces::Outdated;
        if !is_left_behind && !is_unhealthy(container) {
            self.hosting.set_spared(&container.id, false);
            self.report_healthy(container, origin).await;
            self.report_listener(container, origin).await?;
            return Ok(None);
        }
        let info = self.lifecycle.project_of(container).await?;
        if is_job(container, info.as_ref()) {
            return Ok(None);
        }
        if is_left_behind {
            tracing::info!(container = %container.name, "restarting a container after the owner of its namespace");
            return self.restart(container, origin).await;
        }
        self.restart_unhealthy(container, origin, info.map(|it| it.project.revision)).await
    }

    /// The group then replaces the container, as after any other start that fails.
    async fn report_failed_start(&self, container: &Container, origin: Origin, news: CopyNews) -> Step {
        if self.propose(origin, news).await.is_some() {
            self.lifecycle.failed_starts.lock().remove(&container.id);
        }
        Ok(Some(RETRY_PAUSE))
    }

    /// Restarts an unhealthy copy if the group allows it, which it does not while another copy of
    /// the run recovers. After a repeated failure, the group also places the copy on another host.
    async fn restart_unhealthy(&self, container: &Container, origin: Origin, revision: Option<u64>) -> Step {
        if let Some(project) = container.labels.get(PROJECT_LABEL) {
            let asked = Runtime::timeout(COMMON_FAILURE_PAUSE, (self.do_all_fail)(project.clone(), origin));
            let do_all_fail = asked.await.unwrap_or(false);
            if self.hosting.set_spared(&container.id, do_all_fail) && do_all_fail {
                tracing::warn!(container = %container.name, "not restarting an unhealthy container: all others fail too");
            }
            let was_healthy = self.healthy.lock().contains(&container.id);
            let age = self.hosting.running_for(&container.id).await?;
            if do_all_fail || age.is_none_or(|age| !was_healthy && age < SLOW_START_MAX) {
                return Ok(Some(COMMON_FAILURE_PAUSE));
            }
        }
        if self.core.formats.agreed() < FormatLevel::V0_3
            || self.propose(origin, CopyNews::Unhealthy).await != Some(true)
        {
            // The next reconciliation tries again.
            return Ok(None);
        }
        tracing::warn!(container = %container.name, "restarting a copy, since its health check fails");
        self.restarts.lock().count(&container.id, revision, Instant::now());
        self.restart(container, origin).await
    }

    async fn restart(&self, container: &Container, origin: Origin) -> Step {
        self.lifecycle.stop(container).await?;
        // Even if the start fails, this stop must not count as an exit by itself.
        self.expected.was_stopped(&container.id);
        if !self.is_leased(container, origin).await {
            return Ok(Some(RETRY_PAUSE));
        }
        self.start_if_wanted(container, origin).await
    }

    /// Reports once that a plain container serves a published port. After a restore or a move, the
    /// health gate requires that again.
    async fn report_listener(&self, container: &Container, origin: Origin) -> Result<(), EngineError> {
        // A run with volumes has only one copy.
        let may_have_volumes = origin.kept.is_some_and(|kept| kept.copy == 0);
        let is_due = may_have_volumes
            && !is_of_a_project(container)
            && self.core.formats.agreed() >= FormatLevel::V0_26
            && !self.listening.lock().contains(&container.id);
        if is_due
            && let Some(port) = self.hosting.served_port(container).await?
            && self.propose(origin, CopyNews::Listens { port }).await.is_some()
        {
            self.listening.lock().insert(container.id.clone());
        }
        Ok(())
    }

    /// Reports once that a copy is healthy, since the restart of another may wait for that. Not
    /// needed for old containers.
    async fn report_healthy(&self, container: &Container, origin: Origin) {
        let is_healthy = container.health.as_deref() == Some(HEALTHY);
        if !is_healthy || self.core.formats.agreed() < FormatLevel::V0_3 {
            return;
        }
        let age = (Runtime::unix_time_ms() / 1_000).saturating_sub(container.created_unix_s);
        let was_restarted = self.restarts.lock().has(&container.id);
        let must_report =
            self.healthy.lock().insert(container.id.clone()) && (was_restarted || age < HEALTH_REPORT_AGE_S);
        if must_report && self.propose(origin, CopyNews::Healthy).await.is_none() {
            // The next reconciliation reports it.
            self.healthy.lock().remove(&container.id);
        }
    }
}
