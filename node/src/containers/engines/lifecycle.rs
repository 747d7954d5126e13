//! Starts and stops containers with their hooks, and tells why one has exited.
//!
//! Exit code 0 is ambiguous: a job has completed, or a server has obeyed its stop signal. The
//! former must never start again, and the latter must. So an empty file marks each container of a
//! project that this node has stopped, and the engine tells whether it has restarted.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use longshore_core::Runtime;
use longshore_model::container::{ACTOR_LABEL, Hook, Hooks, Restart};
use longshore_model::operations::CopyNews;
use longshore_model::projects::ProjectInfo;
use longshore_storage::Disk;
use parking_lot::Mutex;

use super::expected_containers::ExpectedContainers;
use crate::containers::projects::{Hosting, PROJECT_LABEL, SERVICE_LABEL, is_one_off, restart_of};
use crate::core::Core;
use crate::docker::{Container, ContainerEngine, ContainerState, EngineError, ExecSpec};
use crate::fleet::ring::PartitionRouter;
use crate::telemetry::faults::FaultKind;

/// The hooks as JSON. The record of a run is gone before its container stops.
const HOOKS_LABEL: &str = "dev.longshore.hooks";
/// In the name of a project that only tests a recovery point. Compose allows no dot in a name.
const TEST_INFIX: &str = ".test-";
const STOPPED_DIR: &str = "stopped";
/// Compose has no limit, but there a person can press Ctrl-C.
const HOOK_TIMEOUT: Duration = Duration::from_secs(600);
const READ_TIMEOUT: Duration = Duration::from_secs(2);
/// Exit codes after SIGKILL and SIGTERM, and of a container that the engine has lost.
const KILLED: i64 = 137;
const TERMINATED: i64 = 143;
const LOST: i64 = 255;

/// Starts and stops this host's containers, and runs their hooks. One per node.
pub(crate) struct Lifecycle {
    pub(crate) core: Arc<Core>,
    pub(crate) router: PartitionRouter,
    pub(crate) hosting: Arc<Hosting>,
    pub(crate) expected: Arc<ExpectedContainers>,
    pub(crate) disk: Arc<dyn Disk>,
    /// By id: the containers that run although their `post_start` has failed, until their group
    /// knows it. The group may not answer at the time of the start.
    pub(crate) failed_starts: Mutex<BTreeMap<String, EngineError>>,
}

/// Every container of a project needs it, or it would have that of its image.
pub(crate) fn hooks_label(hooks: &Hooks) -> (String, String) {
    let json = serde_json::to_string(hooks).ok().filter(|_| *hooks != Hooks::default());
    (HOOKS_LABEL.to_owned(), json.unwrap_or_default())
}

/// A hook can be privileged, and an image can bring any label. But the container of a user always
/// has an owner, and that of a project never.
fn hooks_of(container: &Container) -> Hooks {
    let is_trusted = container.labels.get(ACTOR_LABEL).is_some_and(String::is_empty);
    let json = container.labels.get(HOOKS_LABEL).filter(|_| is_trusted);
    json.and_then(|json| serde_json::from_str(json).ok()).unwrap_or_default()
}

pub(super) fn is_of_a_project(container: &Container) -> bool {
    container.labels.contains_key(PROJECT_LABEL)
}

/// Whether the container runs once, or other services wait for it to complete.
pub(super) fn is_job(container: &Container, info: Option<&ProjectInfo>) -> bool {
    is_one_off(container)
        || info
            .zip(container.labels.get(SERVICE_LABEL))
            .is_some_and(|(info, service)| info.project.is_job(service))
}

fn news(code: i64) -> CopyNews {
    if code == 0 { CopyNews::Completed } else { CopyNews::Exited { code } }
}

impl Lifecycle {
    fn engine(&self) -> Result<&Arc<dyn ContainerEngine>, EngineError> {
        self.core.engine.as_ref().ok_or(EngineError::Disabled)
    }

    async fn inspect(&self, id: &str) -> Result<Container, EngineError> {
        let found = self.engine()?.inspect_container(id).await?;
        found.ok_or_else(|| EngineError::NoSuchContainer { container: id.to_owned() })
    }

    /// `None`: the container belongs to no project.
    pub(super) async fn project_of(&self, container: &Container) -> Result<Option<ProjectInfo>, EngineError> {
        let Some(Ok(name)) = container.labels.get(PROJECT_LABEL).map(|name| name.parse()) else {
            return Ok(None);
        };
        let undecided =
            |why: String| EngineError::Undecided { detail: format!("about project {name}: {why}") };
        match Runtime::timeout(READ_TIMEOUT, self.router.project(&name)).await {
            Ok(read) => read.map_err(|error| undecided(error.to_string())),
            Err(_) => Err(undecided("its group does not answer".to_owned())),
        }
    }

    /// Starts a container that has run before.
    pub(super) async fn start(&self, container: &Container) -> Result<(), EngineError> {
        if self.expected.exited_by_itself(&container.id) {
            self.hosting.note_rest(container).await;
        }
        self.hosting.check_start(container).await?;
        let has_failed = is_of_a_project(container) && self.has_failed(container).await;
        self.engine()?.start(&container.id).await?;
        self.failed_starts.lock().remove(&container.id);
        self.expected.is_up(&container.id);
        if is_of_a_project(container) {
            self.hosting.count_restart(&container.id, has_failed).await;
        }
        self.unmark(container).await;
        match self.run_hooks(&container.id, "post_start", &hooks_of(container).post_start).await {
            // Its restart policy deals with an exit.
            Err(error) if self.inspect(&container.id).await?.state.is_up() => {
                self.failed_starts.lock().insert(container.id.clone(), error.clone());
                Err(error)
            }
            _ => Ok(()),
        }
    }

    /// A failed hook does not prevent the stop: nothing else could end the container.
    pub(super) async fn stop(&self, container: &Container) -> Result<(), EngineError> {
        if is_of_a_project(container) {
            let (disk, path) = (Arc::clone(&self.disk), format!("{STOPPED_DIR}/{}", container.id));
            // No sync: a loss of power restarts the engine too.
            let mark = move || disk.create_dir(STOPPED_DIR).and_then(|()| disk.open(&path, true)).map(drop);
            if let Err(error) = Runtime::blocking(mark).await.flatten() {
                tracing::warn!(container = %container.name, %error, "cannot record the stop of a container");
            }
        }
        Box::pin(self.run_pre_stop(container)).await;
        self.engine()?.stop(&container.id, None).await?;
        if container.state.is_up() {
            self.hosting.note_rest(container).await;
        }
        Ok(())
    }

    async fn run_pre_stop(&self, container: &Container) {
        let label = |name: &str| container.labels.get(name).map_or("", String::as_str);
        let service = format!("{}/{}", label(PROJECT_LABEL), label(SERVICE_LABEL));
        let Err(error) = self.run_hooks(&container.id, "pre_stop", &hooks_of(container).pre_stop).await
        else {
            self.core.faults.clear(FaultKind::StopHook, &service);
            return;
        };
        tracing::warn!(container = %container.name, %error, "stopping a container despite a failed hook");

        // A hook that shuts its container down is killed with it. One in a test has no network.
        let still_runs =
            self.inspect(&container.id).await.is_ok_and(|it| it.state == ContainerState::Running);
        let is_test = container.name.contains(TEST_INFIX);
        if still_runs && !is_test {
            let host = self.core.name_of(self.core.me);
            let what = format!("{service} was stopped on {host} although its `pre_stop` hook had failed");
            let remedy = format!("the log of {host} has the hook's output");
            self.core.faults.report(FaultKind::StopHook, &service, &what, &remedy);
        }
    }

    /// Stops a container for a while. Refuses a job, which would run twice.
    pub(crate) async fn suspend(&self, id: &str) -> Result<(), EngineError> {
        let container = self.inspect(id).await?;
        if is_job(&container, self.project_of(&container).await?.as_ref()) {
            let reason =
                format!("the job {0} runs; wait for it, or use `longshore stop {0}`", container.name);
            return Err(EngineError::Host { reason });
        }
        self.stop(&container).await
    }

    /// Stops a container whose files have failed, without asking its group. The reconciler
    /// starts it again, whatever its restart policy.
    pub(crate) async fn interrupt(&self, id: &str) -> Result<(), EngineError> {
        self.stop(&self.inspect(id).await?).await?;
        self.expected.was_stopped(id);
        Ok(())
    }

    /// Undoes [`Self::suspend`].
    pub(crate) async fn resume(&self, id: &str) -> Result<(), EngineError> {
        self.start(&self.inspect(id).await?).await
    }

    /// Stops at the first failure. It is never transient, since the hook may have had effects.
    pub(crate) async fn run_hooks(&self, id: &str, key: &str, hooks: &[Hook]) -> Result<(), EngineError> {
        for (number, hook) in (1..).zip(hooks) {
            let Hook { command, env, user, working_dir, is_privileged } = hook.clone();
            let exec = ExecSpec { command, env, is_privileged: is_privileged.into(), user, working_dir };
            // Every reader of the project sees the reason, so it omits the command and its output.
            let why = match Runtime::timeout(HOOK_TIMEOUT, self.hosting.exec(id, &exec)).await {
                Ok(Ok((0, _))) => continue,
                Ok(Ok((code, output))) => {
                    tracing::warn!(container = id, key, number, code, output, "a hook has failed");
                    format!("exited with code {code}; the node's log has its output")
                }
                Ok(Err(error)) => format!("failed: {error}"),
                Err(_) => format!("has not ended after {} s", HOOK_TIMEOUT.as_secs()),
            };
            return Err(EngineError::Host { reason: format!("hook {number} of {key} {why}") });
        }
        Ok(())
    }

    pub(super) async fn unmark(&self, container: &Container) {
        if is_of_a_project(container) {
            let (disk, path) = (Arc::clone(&self.disk), format!("{STOPPED_DIR}/{}", container.id));
            // Most containers have no mark.
            let _ = Runtime::blocking(move || disk.remove(&path)).await;
        }
    }

    /// Removes the marks of containers that others have removed.
    pub(super) async fn keep_marks_of(&self, ids: BTreeSet<String>) {
        let disk = Arc::clone(&self.disk);
        let remove = move || {
            let marks = disk.list(STOPPED_DIR).unwrap_or_default();
            marks
                .iter()
                .filter(|id| !ids.contains(*id))
                .try_for_each(|id| disk.remove(&format!("{STOPPED_DIR}/{id}")))
        };
        if let Err(error) = Runtime::blocking(remove).await.flatten() {
            tracing::debug!(%error, "cannot remove the marks of stopped containers");
        }
    }

    async fn was_stopped(&self, container: &Container, code: i64) -> bool {
        let (disk, path) = (Arc::clone(&self.disk), format!("{STOPPED_DIR}/{}", container.id));
        code == KILLED && self.expected.fenced(&container.id).is_some()
            || Runtime::blocking(move || disk.open(&path, false).is_ok()).await.unwrap_or(false)
    }

    /// Whether a container has failed by itself, and not through a stop or the end of its engine.
    async fn has_failed(&self, container: &Container) -> bool {
        match container.state {
            ContainerState::Exited { code: KILLED | LOST }
                if !self.expected.exited_by_itself(&container.id) =>
            {
                false
            }
            ContainerState::Exited { code } => code != 0 && !self.was_stopped(container, code).await,
            _ => false,
        }
    }

    /// The policy of a container, which ends once it has used up the restarts of `on-failure:N`.
    fn policy_of(&self, container: &Container, limit: Option<u32>) -> Restart {
        let failures = self.hosting.exit_counts(&container.id).failures;
        match restart_of(container) {
            Restart::OnFailure if limit.is_some_and(|limit| failures >= limit) => Restart::No,
            policy => policy,
        }
    }

    /// What to report of a container that has exited for good. `None`: it should run.
    pub(super) async fn last_news(
        &self,
        container: &Container,
        info: Option<&ProjectInfo>,
    ) -> Result<Option<CopyNews>, EngineError> {
        let service = info.zip(container.labels.get(SERVICE_LABEL));
        let limit = service.and_then(|(info, name)| info.project.service(name)?.setup().compose.restarts_max);
        self.end_of(container, is_job(container, info), limit).await
    }

    /// The same without the project's record. `limit`: of its restarts.
    pub(super) async fn end_of(
        &self,
        container: &Container,
        is_job: bool,
        limit: Option<u32>,
    ) -> Result<Option<CopyNews>, EngineError> {
        let ContainerState::Exited { code } = container.state else { return Ok(None) };
        let restart = self.policy_of(container, limit);
        let was_watched = self.expected.exited_by_itself(&container.id);
        if !is_of_a_project(container) {
            return Ok((was_watched && restart.leaves_down(code)).then(|| news(code)));
        }
        let was_stopped = self.was_stopped(container, code).await;
        // A stop signal may end it with any code.
        if is_one_off(container) && !was_watched && !self.hosting.has_engine_outlived(&container.id).await? {
            return Ok(Some(CopyNews::Lost { why: "its engine has restarted".to_owned() }));
        }
        if is_job {
            let code = if was_stopped && code == 0 { TERMINATED } else { code };
            return Ok((restart == Restart::No || code == 0).then(|| news(code)));
        }
        let is_final = match code {
            _ if was_stopped || !restart.leaves_down(code) => false,
            KILLED if self.hosting.has_lost_processes(&container.id).await? => false,
            _ if was_watched => true,
            KILLED | LOST => false,
            _ => self.hosting.has_engine_outlived(&container.id).await?,
        };
        Ok(is_final.then(|| news(code)))
    }

    /// Whether a container has done work that no other one may repeat. Its attempt may have ended
    /// before the log knew of the start; the next attempt then takes it as its own.
    pub(crate) async fn is_irreplaceable(&self, container: &Container) -> Result<bool, EngineError> {
        let info = self.project_of(container).await?;
        let is_at_work = is_job(container, info.as_ref()) && container.state.is_up();
        Ok(is_at_work || self.last_news(container, info.as_ref()).await?.is_some())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hooks_come_from_a_label_unless_a_user_owns_the_container() {
        let hook = Hook { command: vec!["true".into()], is_privileged: true, ..Hook::default() };
        let hooks = Hooks { pre_stop: vec![hook], ..Hooks::default() };
        let container = |owner: &str| Container {
            id: String::new(),
            name: String::new(),
            image: String::new(),
            state: ContainerState::Running,
            labels: [hooks_label(&hooks), (ACTOR_LABEL.to_owned(), owner.to_owned())].into(),
            created_unix_s: 0,
            ports: Vec::new(),
            health: None,
        };
        assert_eq!((hooks_of(&container("ci#1")), hooks_of(&container(""))), (Hooks::default(), hooks));
    }
}
