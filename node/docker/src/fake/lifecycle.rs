//! Container calls of the fake, which may follow a script, and changes that tests make directly.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use longshore_core::Runtime;
use longshore_model::container::Protocol;

use super::super::{ContainerState, EngineError, NewContainer};
use super::containers::KILLED;
use super::{FakeEngine, JournalEntry, JournalEvent, OnJournal, State, interrupted};

/// Docker's default stop timeout.
const DEFAULT_GRACE: Duration = Duration::from_secs(10);

/// The calls that change a container.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum ContainerCall {
    Create,
    Start,
    Stop,
    Remove,
}

/// The course of a container call. As with a real engine, the reply may not match the effect.
#[derive(Debug, Clone)]
pub enum ContainerScript {
    /// Succeeds. Waits for `before`, changes the container, and replies after `after`. A call
    /// dropped during `before` has no effect.
    Works { before: Duration, after: Duration },
    /// Hangs until the call is dropped or the engine goes down.
    Hangs { effect: bool },
    /// Returns an error, even if `effect` says that the change was made.
    Fails { effect: bool, error: EngineError },
    /// Makes the change, but the connection breaks before the reply.
    LosesReply,
    /// Crashes the engine, before or after the change.
    Crashes { effect: bool },
}

impl Default for ContainerScript {
    fn default() -> Self {
        Self::Works { before: Duration::ZERO, after: Duration::ZERO }
    }
}

impl ContainerScript {
    fn has_effect(&self) -> bool {
        match self {
            Self::Works { .. } | Self::LosesReply => true,
            Self::Hangs { effect } | Self::Fails { effect, .. } | Self::Crashes { effect } => *effect,
        }
    }
}

#[derive(Default)]
pub(super) struct Scripts {
    queued: BTreeMap<ContainerCall, VecDeque<ContainerScript>>,
    default: BTreeMap<ContainerCall, ContainerScript>,
}

impl Scripts {
    fn next(&mut self, call: ContainerCall) -> ContainerScript {
        let queued = self.queued.get_mut(&call).and_then(VecDeque::pop_front);
        queued.or_else(|| self.default.get(&call).cloned()).unwrap_or_default()
    }
}

/// Controls for tests and simulations.
impl FakeEngine {
    /// Queues scripts for the next calls of a kind, one for each. Later calls follow the default
    /// script.
    pub fn script_containers(&self, call: ContainerCall, scripts: impl IntoIterator<Item = ContainerScript>) {
        self.state.lock().container_scripts.queued.entry(call).or_default().extend(scripts);
    }

    /// Sets the default script for calls of a kind, used when none is queued.
    pub fn standing_container_script(&self, call: ContainerCall, script: ContainerScript) {
        self.state.lock().container_scripts.default.insert(call, script);
    }

    /// Makes a running container exit by itself. Its restart policy may restart it at once.
    pub fn exit(&self, container: &str, code: i64) -> Result<(), EngineError> {
        self.change(|state, now_ms| {
            let programs = state.programs.clone();
            // Nothing restarts it while the engine is down.
            state.containers.exit(container, code, state.down.is_none().then_some(&*programs), now_ms)
        })
    }

    pub fn set_health(&self, container: &str, health: Option<&str>) -> Result<(), EngineError> {
        self.change(|state, now_ms| state.containers.set_health(container, health.map(str::to_owned), now_ms))
    }

    /// Occupies a host port on all addresses, as a process outside of containers does.
    pub fn occupy_port(&self, port: u16, protocol: Protocol) {
        self.state.lock().containers.occupied.insert((port, protocol));
    }

    /// Like `docker network create`.
    pub fn add_network(&self, name: &str) {
        self.state.lock().containers.networks.insert(name.to_owned());
    }

    /// All starts and exits of containers, in order.
    pub fn journal(&self) -> Vec<JournalEntry> {
        self.state.lock().containers.journal.clone()
    }

    /// Sets the listener for new journal entries. Replaces the previous one.
    pub fn on_journal(&self, on_journal: OnJournal) {
        self.state.lock().on_journal = Some(on_journal);
    }

    /// How often containers with this name were started.
    pub fn times_started(&self, name: &str) -> usize {
        let state = self.state.lock();
        let starts = state.containers.journal.iter().filter(|entry| entry.what == JournalEvent::Started);
        starts.filter(|entry| entry.name == name).count()
    }
}

impl FakeEngine {
    pub(super) async fn create_container(&self, request: NewContainer) -> Result<String, EngineError> {
        let create = |state: &mut State, now_ms| {
            state.check_disk()?;
            let image = state.image(&request.spec.image).cloned();
            let missing = || EngineError::NoSuchImage { image: request.spec.image.familiar() };
            let image = image.ok_or_else(missing)?;
            state.containers.create(request, image, now_ms)
        };
        let (script, epoch) = self.before_effect(ContainerCall::Create).await?;
        let created = self.change_in_epoch(epoch, create);
        self.after_effect(script, epoch).await?;
        created
    }

    pub(super) async fn start_container(&self, key: String) -> Result<(), EngineError> {
        let (script, epoch) = self.before_effect(ContainerCall::Start).await?;
        let started = self.change_in_epoch(epoch, |state, now_ms| {
            state.check_disk()?;
            let programs = state.programs.clone();
            state.containers.start(&key, &*programs, now_ms)
        });
        self.after_effect(script, epoch).await?;
        started
    }

    pub(super) async fn stop_container(
        &self,
        key: String,
        grace: Option<Duration>,
    ) -> Result<(), EngineError> {
        let (script, epoch) = self.before_effect(ContainerCall::Stop).await?;
        let stopped = self.stop_in_epoch(&key, grace, epoch).await;
        self.after_effect(script, epoch).await?;
        stopped
    }

    /// Sends SIGTERM, and kills the container if it still runs after the grace period.
    async fn stop_in_epoch(&self, key: &str, grace: Option<Duration>, epoch: u64) -> Result<(), EngineError> {
        let running = self.change_in_epoch(epoch, |state, now_ms| {
            let container = state.containers.get(key)?;
            let own = container.request.spec.stop_grace_s.map(|s| Duration::from_secs(s.into()));
            let (id, run, grace) =
                (container.id.clone(), container.run, grace.or(own).unwrap_or(DEFAULT_GRACE));
            if container.state != ContainerState::Running || grace.is_zero() {
                return state.containers.force_exit(key, KILLED).map(|()| None);
            }
            let ended = state.containers.terminate(key, now_ms)?;
            Ok((!ended).then_some((id, run, grace)))
        })?;
        let Some((id, run, grace)) = running else { return Ok(()) };
        let still_running = move |state: &State| {
            let container = state.containers.get(&id).ok()?;
            (container.run == run && container.state.is_up()).then_some(container.id.clone())
        };
        let is_running = still_running.clone();
        let exited = self.wait_until(move |state| is_running(state).is_none().then_some(()));
        // The check below finds out whether it exited in time.
        let _ = self.unless_down(epoch, Runtime::timeout(grace, exited)).await?;
        self.change_in_epoch(epoch, |state, _| match still_running(state) {
            Some(id) => state.containers.force_exit(&id, KILLED),
            None => Ok(()),
        })
    }

    /// Programs ignore all signals but SIGTERM and SIGKILL.
    pub(super) async fn signal_container(&self, key: String, signal: String) -> Result<(), EngineError> {
        let (script, epoch) = self.before_effect(ContainerCall::Stop).await?;
        let sent = self.change_in_epoch(epoch, |state, now_ms| {
            let container = state.containers.get(&key)?;
            if container.state != ContainerState::Running {
                return Err(EngineError::NotRunning { container: container.request.name.clone() });
            }
            match signal.trim_start_matches("SIG") {
                "KILL" | "9" => state.containers.force_exit(&key, KILLED),
                "TERM" | "15" => state.containers.terminate(&key, now_ms).map(drop),
                _ => Ok(()),
            }
        });
        self.after_effect(script, epoch).await?;
        sent
    }

    pub(super) async fn remove_container(&self, key: String, force: bool) -> Result<(), EngineError> {
        let (script, epoch) = self.before_effect(ContainerCall::Remove).await?;
        let removed = self.change_in_epoch(epoch, |state, _| state.containers.remove(&key, force));
        self.after_effect(script, epoch).await?;
        removed
    }

    /// Picks the script and executes its part before the effect.
    async fn before_effect(&self, call: ContainerCall) -> Result<(ContainerScript, u64), EngineError> {
        let (script, epoch) = {
            let mut state = self.up()?;
            (state.container_scripts.next(call), state.epoch)
        };
        match &script {
            ContainerScript::Works { before, .. } => self.wait(epoch, *before).await?,
            failing if !failing.has_effect() => self.after_effect(failing.clone(), epoch).await?,
            _ => {}
        }
        Ok((script, epoch))
    }

    /// Executes the script's part after the effect. Returns an error unless the script succeeds.
    async fn after_effect(&self, script: ContainerScript, epoch: u64) -> Result<(), EngineError> {
        match script {
            ContainerScript::Works { after, .. } => self.wait(epoch, after).await,
            ContainerScript::Hangs { .. } => self.unless_down(epoch, std::future::pending()).await,
            ContainerScript::Fails { error, .. } => Err(error),
            ContainerScript::LosesReply => Err(interrupted()),
            ContainerScript::Crashes { .. } => {
                self.crash();
                Err(interrupted())
            }
        }
    }

    /// Waits. A wait of zero does not yield to other tasks.
    async fn wait(&self, epoch: u64, time: Duration) -> Result<(), EngineError> {
        match time.is_zero() {
            true => self.unless_down(epoch, std::future::ready(())).await,
            false => self.unless_down(epoch, Runtime::sleep(time)).await,
        }
    }

    fn change_in_epoch<T>(
        &self,
        epoch: u64,
        change: impl FnOnce(&mut State, u64) -> Result<T, EngineError>,
    ) -> Result<T, EngineError> {
        self.change(|state, now_ms| match state.epoch == epoch {
            true => change(state, now_ms),
            false => Err(interrupted()),
        })
    }
}
