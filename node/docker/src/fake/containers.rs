//! The containers of the fake and their journal. Pure: the caller passes the time and notifies
//! listeners.
//!
//! Invariant: a container is [`Running`](ContainerState::Running) if and only if its last journal
//! entry is a start.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

use longshore_model::container::{MountSource, Protocol};

use super::super::{
    Changed, Container, ContainerState, EngineError, ListedVolume, NewContainer, Output, Stream,
};
use super::container::FakeContainer;
use super::output::ContainerLog;
use super::{ARCH, FakeImage, Program};

/// Exit code of a program that SIGKILL ended.
pub(super) const KILLED: i64 = 137;
/// Exit code that Docker reports for containers that ended while it was down.
const LOST: i64 = 255;
/// Exit code of a program for another CPU architecture.
const EXEC_FORMAT_ERROR: i64 = 1;
/// After this many immediate exits, a container with an unlimited restart policy waits as
/// `Restarting`.
const IMMEDIATE_RESTARTS_MAX: u32 = 3;

/// The start or exit of a container.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct JournalEntry {
    pub what: JournalEvent,
    pub name: String,
    pub id: String,
    pub labels: BTreeMap<String, String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum JournalEvent {
    Started,
    Ended { code: i64 },
}

/// Called with each journal entry, in order.
pub type OnJournal = Arc<dyn Fn(&JournalEntry) + Send + Sync>;

pub(super) type ProgramFn<'a> = &'a (dyn Fn(&NewContainer) -> Program + Send + Sync);

/// Changes and journal entries that listeners have not received yet.
pub(super) struct Pending {
    pub(super) changes: Vec<Changed>,
    pub(super) entries: Vec<JournalEntry>,
}

pub(super) struct Containers {
    engine: String,
    created_count: u64,
    /// Of the engine; 0 until it restarts.
    pub(super) started_unix_ms: u64,
    pub(super) by_name: BTreeMap<String, FakeContainer>,
    pub(super) journal: Vec<JournalEntry>,
    delivered: usize,
    changes: Vec<Changed>,
    named_volumes: BTreeSet<String>,
    pub(super) networks: BTreeSet<String>,
    /// Ports in use by processes outside of containers.
    pub(super) occupied: BTreeSet<(u16, Protocol)>,
}

impl fmt::Debug for Containers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.by_name.iter().map(|(name, container)| (name, container.state))).finish()
    }
}

fn missing(key: &str) -> EngineError {
    EngineError::NoSuchContainer { container: key.to_owned() }
}

impl Containers {
    pub(super) fn new(engine: &str) -> Self {
        Self {
            engine: engine.to_owned(),
            created_count: 0,
            started_unix_ms: 0,
            by_name: BTreeMap::new(),
            journal: Vec::new(),
            delivered: 0,
            changes: Vec::new(),
            named_volumes: BTreeSet::new(),
            networks: ["bridge", "host", "none"].map(str::to_owned).into(),
            occupied: BTreeSet::new(),
        }
    }

    pub(super) fn changed(&mut self, what: Changed) {
        self.changes.push(what);
    }

    pub(super) fn take_pending(&mut self) -> Pending {
        let entries = self.journal[self.delivered..].to_vec();
        self.delivered = self.journal.len();
        Pending { changes: std::mem::take(&mut self.changes), entries }
    }

    /// Finds a container by id or name, or by a unique prefix of its id.
    pub(super) fn get(&self, key: &str) -> Result<&FakeContainer, EngineError> {
        let all = || self.by_name.values();
        let exact = all().find(|c| c.id == key).or_else(|| self.by_name.get(key));
        let mut by_prefix = all().filter(|c| !key.is_empty() && c.id.starts_with(key));
        let unique = match (by_prefix.next(), by_prefix.next()) {
            (unique, None) => unique,
            _ => None,
        };
        exact.or(unique).ok_or_else(|| missing(key))
    }

    pub(super) fn get_mut(&mut self, key: &str) -> Result<&mut FakeContainer, EngineError> {
        let name = self.get(key)?.request.name.clone();
        self.by_name.get_mut(&name).ok_or_else(|| missing(key))
    }

    pub(super) fn view(&self, key: &str) -> Option<Container> {
        self.get(key).ok().map(FakeContainer::view)
    }

    /// By name.
    pub(super) fn views(&self) -> Vec<Container> {
        self.by_name.values().map(FakeContainer::view).collect()
    }

    /// By name.
    pub(super) fn volumes(&self) -> Vec<ListedVolume> {
        let anonymous = self.by_name.values().flat_map(|container| &container.anonymous);
        let names: BTreeSet<&String> = self.named_volumes.iter().chain(anonymous).collect();
        names
            .into_iter()
            .map(|name| ListedVolume { name: name.clone(), driver: "local".to_owned() })
            .collect()
    }

    /// Removes the containers that do not run, and then the volumes that no container has.
    pub(super) fn prune(&mut self) {
        for name in self.names(|container| !container.state.is_up()) {
            self.remove(&name, false).expect("it does not run");
        }
        let used: BTreeSet<&str> =
            self.by_name.values().flat_map(|it| it.request.spec.named_volumes()).collect();
        let unused = self.named_volumes.extract_if(.., |name| !used.contains(&**name));
        self.changes.extend(unused.map(Changed::Volume));
    }

    pub(super) fn remove_volume(&mut self, name: &str) {
        self.changes.extend(self.named_volumes.take(name).map(Changed::Volume));
    }

    pub(super) fn all(&self) -> impl Iterator<Item = &FakeContainer> {
        self.by_name.values()
    }

    pub(super) fn rename(&mut self, key: &str, name: &str) -> Result<(), EngineError> {
        if self.by_name.contains_key(name) {
            return Err(EngineError::NameTaken { name: name.to_owned() });
        }
        let old = self.get(key)?.request.name.clone();
        let mut container = self.by_name.remove(&old).ok_or_else(|| missing(key))?;
        name.clone_into(&mut container.request.name);
        self.changed(Changed::Container(container.id.clone()));
        self.by_name.insert(name.to_owned(), container);
        Ok(())
    }

    pub(super) fn set_health(
        &mut self,
        key: &str,
        health: Option<String>,
        now_ms: u64,
    ) -> Result<(), EngineError> {
        let container = self.get_mut(key)?;
        (container.health, container.health_unix_ms) = (health, now_ms);
        let id = container.id.clone();
        self.changed(Changed::Container(id));
        Ok(())
    }

    /// Creates a container and returns its id.
    pub(super) fn create(
        &mut self,
        request: NewContainer,
        image: FakeImage,
        now_ms: u64,
    ) -> Result<String, EngineError> {
        if self.by_name.contains_key(&request.name) {
            return Err(EngineError::NameTaken { name: request.name });
        }
        self.created_count += 1;
        let hash = |what: &str| {
            let text = format!("{} {} {what}", self.engine, self.created_count);
            blake3::hash(text.as_bytes()).to_hex().to_string()
        };
        let (id, mut anonymous) = (hash("container"), Vec::new());
        for mount in &request.spec.mounts {
            let volume = match &mount.source {
                MountSource::Host(_) => continue,
                MountSource::Volume(name) => {
                    self.named_volumes.insert(name.clone());
                    name.clone()
                }
                MountSource::Anonymous => {
                    anonymous.push(hash(&mount.target));
                    hash(&mount.target)
                }
            };
            self.changes.push(Changed::Volume(volume));
        }
        let container = FakeContainer {
            id: id.clone(),
            state: ContainerState::Created,
            run: 0,
            written: ContainerLog::default(),
            program: Program::default(),
            image,
            created_unix_ms: now_ms,
            started_unix_ms: 0,
            stopped_by_hand: false,
            restarts: 0,
            last_code: 0,
            bound: Vec::new(),
            anonymous,
            health: None,
            health_unix_ms: 0,
            files: BTreeMap::new(),
            request,
        };
        self.by_name.insert(container.request.name.clone(), container);
        self.changed(Changed::Container(id.clone()));
        Ok(id)
    }

    /// Starts a stopped container on request.
    pub(super) fn start(
        &mut self,
        key: &str,
        programs: ProgramFn<'_>,
        now_ms: u64,
    ) -> Result<(), EngineError> {
        let container = self.get_mut(key)?;
        if container.state.is_up() {
            return Ok(());
        }
        container.stopped_by_hand = false;
        container.restarts = 0;
        let NewContainer { name, spec, .. } = container.request.clone();
        let arch = container.image.arch.clone();
        self.run(&name, programs, now_ms)?;
        if arch == ARCH {
            return Ok(());
        }
        let detail = format!("it is for linux/{arch}, and this host is linux/{ARCH}");
        Err(EngineError::WrongPlatform { image: spec.image.familiar(), detail })
    }

    /// Binds ports, checks the network and runs the program. Repeats this while the program exits
    /// at once and its policy restarts it.
    fn run(&mut self, name: &str, programs: ProgramFn<'_>, now_ms: u64) -> Result<(), EngineError> {
        for _ in 0..=IMMEDIATE_RESTARTS_MAX {
            let ended = self.run_once(name, programs, now_ms)?;
            let Some(code) = ended else { return Ok(()) };
            if !self.record_exit(name, code, false) {
                return Ok(());
            }
        }
        // Docker waits longer before each further restart.
        self.get_mut(name)?.state = ContainerState::Restarting;
        Ok(())
    }

    /// Starts the program. Returns its exit code if it exits at once.
    fn run_once(
        &mut self,
        name: &str,
        programs: ProgramFn<'_>,
        now_ms: u64,
    ) -> Result<Option<i64>, EngineError> {
        let bound = self.bind(name)?;
        let container = self.get_mut(name)?;
        let program = match container.image.arch == ARCH {
            true => programs(&container.request),
            false => foreign_program(),
        };
        container.bound = bound;
        container.state = ContainerState::Running;
        container.run += 1;
        container.started_unix_ms = now_ms;
        for output in program.output.iter().cloned() {
            container.written.push(output, now_ms);
        }
        let ends = program.ends;
        container.program = program;
        self.record(name, JournalEvent::Started);
        Ok(ends)
    }

    /// Records the exit of a container. Returns whether its policy restarts it.
    fn record_exit(&mut self, name: &str, code: i64, by_hand: bool) -> bool {
        let Some(container) = self.by_name.get_mut(name) else { return false };
        let running = container.state == ContainerState::Running;
        container.state = ContainerState::Exited { code };
        container.last_code = code;
        container.stopped_by_hand |= by_hand;
        container.bound.clear();
        container.health = None;
        let will_restart = !by_hand && container.should_restart();
        if will_restart {
            container.restarts += 1;
        }
        let id = container.id.clone();
        match running {
            true => self.record(name, JournalEvent::Ended { code }),
            // It was waiting for a restart, so the exit is already in the journal.
            false => self.changed(Changed::Container(id)),
        }
        will_restart
    }

    /// Makes the program exit by itself. With an engine, the restart policy may restart it at once.
    pub(super) fn exit(
        &mut self,
        key: &str,
        code: i64,
        engine: Option<ProgramFn<'_>>,
        now_ms: u64,
    ) -> Result<(), EngineError> {
        let container = self.get(key)?;
        let name = container.request.name.clone();
        if container.state != ContainerState::Running {
            return Err(EngineError::NotRunning { container: name });
        }
        match engine {
            None => self.record_exit_while_down(&name, code),
            Some(programs) if self.record_exit(&name, code, false) => self.run(&name, programs, now_ms)?,
            Some(_) => {}
        }
        Ok(())
    }

    /// Sends SIGTERM. Returns whether the program exits.
    pub(super) fn terminate(&mut self, key: &str, now_ms: u64) -> Result<bool, EngineError> {
        let container = self.get_mut(key)?;
        let Some(code) = container.program.on_term else { return Ok(false) };
        for output in std::mem::take(&mut container.program.last_words) {
            container.written.push(output, now_ms);
        }
        self.force_exit(key, code)?;
        Ok(true)
    }

    /// Ends a container on request.
    pub(super) fn force_exit(&mut self, key: &str, code: i64) -> Result<(), EngineError> {
        let container = self.get(key)?;
        if container.state.is_up() {
            // A container that waits for a restart keeps its last exit code.
            let code = if container.state == ContainerState::Running { code } else { container.last_code };
            let name = container.request.name.clone();
            self.record_exit(&name, code, true);
        }
        Ok(())
    }

    pub(super) fn remove(&mut self, key: &str, force: bool) -> Result<(), EngineError> {
        let Ok(container) = self.get(key) else { return Ok(()) };
        let name = container.request.name.clone();
        if container.state.is_up() && !force {
            return Err(EngineError::StillRunning { container: name });
        }
        self.force_exit(&name, KILLED)?;
        if let Some(removed) = self.by_name.remove(&name) {
            self.changes.extend(removed.anonymous.into_iter().map(Changed::Volume));
            self.changed(Changed::Container(removed.id));
        }
        Ok(())
    }

    /// Ends all running containers. Nothing restarts them, since the engine is down as well.
    pub(super) fn lose_power(&mut self) {
        for name in self.names(|container| container.state == ContainerState::Running) {
            self.record_exit_while_down(&name, LOST);
        }
    }

    /// Acts as a starting engine: ends the containers that still run, and starts those whose policy
    /// says so.
    pub(super) fn engine_starts(&mut self, programs: ProgramFn<'_>, now_ms: u64) {
        self.started_unix_ms = now_ms;
        for name in self.names(|container| container.state.is_up()) {
            self.record_exit_while_down(&name, LOST);
        }
        // Containers that were never started stay so.
        let will_restart =
            |c: &FakeContainer| matches!(c.state, ContainerState::Exited { .. }) && c.should_restart();
        for name in self.names(will_restart) {
            // A container whose port or network is not available stays stopped.
            let _ = self.run(&name, programs, now_ms);
        }
    }

    /// Records an exit while the engine is down and cannot restart the container.
    pub(super) fn record_exit_while_down(&mut self, key: &str, code: i64) {
        let Ok(container) = self.get(key) else { return };
        let (name, restarts) = (container.request.name.clone(), container.restarts);
        self.record_exit(&name, code, false);
        if let Some(container) = self.by_name.get_mut(&name) {
            container.restarts = restarts;
        }
    }

    fn names(&self, matches: impl Fn(&FakeContainer) -> bool) -> Vec<String> {
        let found = self.by_name.iter().filter(|(_, container)| matches(container));
        found.map(|(name, _)| name.clone()).collect()
    }

    fn record(&mut self, name: &str, what: JournalEvent) {
        if let Some(container) = self.by_name.get(name) {
            let (id, labels) = (container.id.clone(), container.labels());
            self.changed(Changed::Container(id.clone()));
            self.journal.push(JournalEntry { what, name: name.to_owned(), id, labels });
        }
    }
}

/// A program for another CPU architecture: it fails at once.
fn foreign_program() -> Program {
    let bytes = "exec /bin/sh: exec format error\n".into();
    let output = vec![Output { stream: Stream::Stdout, bytes }];
    Program { output, ends: Some(EXEC_FORMAT_ERROR), ..Program::default() }
}
