//! The containers of projects on this engine. After an event, only its container is read again:
//! with the containerd store, a listing looks up the image of each.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use longshore_core::{FormatLevel, Instant, Runtime};
use longshore_model::operations::{Origin, SubOperationId};
use longshore_model::projects::{Health, OUTPUT_BYTES_MAX, Requests, SeenContainer};
use parking_lot::Mutex;
use tokio::sync::{OnceCell, mpsc};

use super::exits::ExitCounts;
use super::{Hosting, LOOPBACK_LABEL, PROJECT_LABEL, UNDELIVERED_LABEL};
use crate::docker::{
    Changed, Container, ContainerDetails, ContainerState, EngineError, EngineEvent, ExecSpec, LogQuery,
    Output,
};
use crate::ports::proxy;

/// After this time, all are read again. That finds what a lost event has missed.
const LISTING_AGE_MAX: Duration = Duration::from_secs(30);
/// The same for those of a project that a leader or a client looks at.
const LOOK_AGE_MAX: Duration = Duration::from_millis(500);
/// A leader looks at a container on trial many times a second. A longer gap means an outage.
const LOOK_GAP_MAX: Duration = Duration::from_secs(10);
/// An engine that hangs must not keep the proxy from getting routes.
const LISTING_TIMEOUT: Duration = Duration::from_secs(5);
/// The time that a look at many projects may spend on listeners, for each container. The kernel of
/// an idle host with 24 GiB needs about 7 ms.
const LISTENERS_TIME_EACH: Duration = Duration::from_millis(15);
/// The limits of that time for all containers.
const LISTENERS_TIME_MIN: Duration = Duration::from_millis(500);
const LISTENERS_TIME_MAX: Duration = Duration::from_secs(5);
/// A younger container may begin to listen at any moment.
const SETTLED_AFTER: Duration = Duration::from_secs(60);
/// Most changed containers that are remembered one by one.
const CHANGED_MAX: usize = 1_024;
/// The longest that a start may take. An older container has run without this node seeing it.
const START_MS_MAX: u64 = 10_000;
const OUTPUT_LINES: u32 = 20;

/// A container of a project.
#[derive(Debug, Clone)]
pub(super) struct Hosted {
    pub(super) container: Container,
    pub(super) origin: Origin,
    pub(super) details: ContainerDetails,
    read: Instant,
    /// Its age when this node first saw it run. An engine counts from before it creates the
    /// process, which takes seconds on a busy host, so that time proves nothing.
    start_ms: u64,
    /// Read when first asked for. `None`: this host cannot tell.
    listening: Arc<OnceCell<Option<Vec<u16>>>>,
}

/// Looks at projects that this host has answered without a break.
#[derive(Clone, Copy)]
struct Watch {
    first: Instant,
    last: Instant,
}

/// Which containers a reading asks the engine about.
enum Scope {
    /// Those with these ids.
    Changed(BTreeSet<String>),
    /// All that the node knows of.
    Known,
    /// Also those whose events were lost.
    All,
}

#[derive(Default)]
pub(super) struct Local {
    known: Mutex<Arc<Vec<Hosted>>>,
    /// When the last reading of [`Scope::All`] began.
    listed: Mutex<Option<Instant>>,
    /// Whether the last reading has ended well. If not, the changes that it took are lost.
    is_intact: AtomicBool,
    /// Ids of changed containers. `None`: anything may have changed.
    changed: Mutex<Option<BTreeSet<String>>>,
    reading: tokio::sync::Mutex<()>,
    /// See [`proxy::Routes::default_ip`]. As of the last complete reading.
    pub(super) default_ip: Mutex<Option<IpAddr>>,
    version: AtomicU64,
    watch: Mutex<Option<Watch>>,
}

impl Local {
    /// Notes a look, and returns [`SeenContainer::watched_ms`].
    fn note_look(&self) -> u64 {
        let mut watch = self.watch.lock();
        let last = Instant::now();
        let first = watch.filter(|it| it.last.elapsed() < LOOK_GAP_MAX).map_or(last, |it| it.first);
        *watch = Some(Watch { first, last });
        first.elapsed().as_millis() as u64
    }

    /// Takes the changes since the last reading.
    fn begin_reading(&self) -> Scope {
        let was_intact = self.is_intact.swap(false, Ordering::SeqCst);
        let changed = self.changed.lock().replace(BTreeSet::new());
        let mut listed = self.listed.lock();
        if listed.is_none_or(|at| at.elapsed() >= LISTING_AGE_MAX) {
            // Also if the listing fails: on a slow engine, the next reading must not need another.
            *listed = Some(Instant::now());
            return Scope::All;
        }
        match changed {
            Some(ids) if was_intact => Scope::Changed(ids),
            _ => Scope::Known,
        }
    }

    /// Lets the next reading ask the engine about this container.
    fn doubt(&self, id: &str) {
        let mut changed = self.changed.lock();
        match changed.as_mut() {
            Some(ids) if ids.len() < CHANGED_MAX => _ = ids.insert(id.to_owned()),
            _ => *changed = None,
        }
    }

    /// Rises after each reading, unless there was no container before it and after it.
    pub(super) fn version(&self) -> u64 {
        self.version.load(Ordering::SeqCst)
    }
}

impl Hosted {
    pub(super) fn just_read(mut container: Container, origin: Origin, details: ContainerDetails) -> Self {
        container.state = details.state;
        Self { container, origin, details, read: Instant::now(), start_ms: 0, listening: Arc::default() }
    }

    pub(super) fn label(&self, name: &str) -> &str {
        self.container.labels.get(name).map_or("", String::as_str)
    }

    fn needs_look(&self, project: Option<&str>) -> bool {
        project.is_some_and(|it| it == self.label(PROJECT_LABEL)) && self.read.elapsed() >= LOOK_AGE_MAX
    }

    /// Whether it can take connections.
    pub(super) fn is_healthy(&self) -> bool {
        self.details.running_ms.is_some()
            && matches!(self.details.health, Health::Healthy | Health::Unchecked)
    }

    /// `None`: it does not run.
    pub(super) fn running_for(&self) -> Option<Duration> {
        self.details.running_ms.map(|ms| Duration::from_millis(ms) + self.read.elapsed())
    }

    pub(super) fn uses_names(&self) -> bool {
        self.details.name_servers.contains(&proxy::DNS_ADDRESS.into())
    }

    /// See [`proxy::Routes::udp_ports`].
    pub(super) fn udp_ports(&self) -> impl Iterator<Item = (u16, u64)> {
        self.details.udp_ports.iter().filter_map(|port| Some((*port, self.details.started_unix_ms?)))
    }

    /// How the proxy reaches it.
    pub(super) fn backend(&self) -> Option<proxy::Backend> {
        let is_rootless = !self.label(LOOPBACK_LABEL).is_empty();
        let on_loopback = self.details.loopback_ports.iter().filter(|_| is_rootless);
        let ports = on_loopback.map(|(port, there)| (*port, (Ipv4Addr::LOCALHOST, *there).into())).collect();
        let way_back = self.details.way_back.clone().filter(|_| !is_rootless);
        let only_port = if let [port] = self.details.exposed[..] { Some(port) } else { None };
        Some(proxy::Backend {
            id: self.container.id.clone(),
            ip: self.details.address?,
            ports,
            way_back,
            only_port,
        })
    }

    pub(super) fn awaited_name(&self) -> Option<&str> {
        Origin::awaited_name(&self.container.labels, &self.container.name)
    }

    /// `knows_0_18`: all nodes can read the fields of that release.
    pub(super) fn seen(
        &self,
        ExitCounts { restarts, last_code: last_exit, .. }: ExitCounts,
        requests: Requests,
        knows_0_18: bool,
    ) -> SeenContainer {
        let (created_unix_s, restarts) =
            if knows_0_18 { (self.container.created_unix_s, restarts) } else { (0, 0) };
        let Self { container, details, .. } = self;
        SeenContainer {
            origin: self.origin,
            id: container.id.clone(),
            created_unix_s: created_unix_s.into(),
            restarts: restarts.into(),
            requests: requests.into(),
            listening: Default::default(),
            knows_listening: Default::default(),
            watched_ms: Default::default(),
            undelivered: Default::default(),
            awaits_name: self.awaited_name().is_some(),
            running_ms: details.running_ms.map(|ms| ms.saturating_sub(self.start_ms)),
            has_exited: details.has_exited,
            exit_code: if let ContainerState::Exited { code } = container.state {
                Some(code)
            } else {
                last_exit
            },
            health: details.health,
            health_limit_ms: details.health_limit_ms,
            exposed: details.exposed.clone(),
        }
    }
}

async fn end_of(mut chunks: mpsc::Receiver<Output>) -> String {
    let mut bytes = Vec::new();
    while let Some(Output { bytes: chunk, .. }) = chunks.recv().await {
        bytes.extend_from_slice(&chunk);
        bytes.drain(..bytes.len().saturating_sub(OUTPUT_BYTES_MAX));
    }
    String::from_utf8_lossy(&bytes).into_owned()
}

impl Hosting {
    /// Handles an event of the engine.
    pub(crate) fn hear(&self, event: &EngineEvent) {
        match event {
            EngineEvent::Changed(Changed::Everything) => {
                self.doubt_volume(None);
                self.logs.forget_engine();
            }
            EngineEvent::Changed(Changed::Volume(name)) => self.doubt_volume(Some(name)),
            _ => {}
        }
        match event {
            EngineEvent::Changed(Changed::Image(_) | Changed::Volume(_)) => return,
            EngineEvent::Changed(Changed::Container(id)) => self.local.doubt(id),
            _ => *self.local.changed.lock() = None,
        }
        if self.table.was_used() {
            self.wake.notify_one();
        }
    }

    /// As of the last reading.
    pub(super) fn last_hosted(&self) -> Arc<Vec<Hosted>> {
        Arc::clone(&self.local.known.lock())
    }

    /// As of the engine's last event.
    pub(super) async fn hosted(&self) -> Result<Arc<Vec<Hosted>>, EngineError> {
        self.hosted_after_look(None).await
    }

    /// Also asks the engine about the containers of `project`, unless it has just done so.
    async fn hosted_after_look(&self, project: Option<&str>) -> Result<Arc<Vec<Hosted>>, EngineError> {
        let _reading = self.local.reading.lock().await;
        let known = self.last_hosted();
        let hosted = match self.local.begin_reading() {
            Scope::Changed(ids) if ids.is_empty() && !known.iter().any(|it| it.needs_look(project)) => {
                Arc::clone(&known)
            }
            scope => self.read(&known, scope, project).await?,
        };
        *self.local.known.lock() = Arc::clone(&hosted);
        self.local.is_intact.store(true, Ordering::SeqCst);
        let is_same = Arc::ptr_eq(&known, &hosted) || known.is_empty() && hosted.is_empty();
        self.local.version.fetch_add(u64::from(!is_same), Ordering::SeqCst);
        Ok(hosted)
    }

    async fn read(
        &self,
        known: &[Hosted],
        scope: Scope,
        project: Option<&str>,
    ) -> Result<Arc<Vec<Hosted>>, EngineError> {
        let Ok(engine) = self.engine() else { return Ok(Arc::default()) };
        let (core, mut all, mut found) = (&self.parts.core, Vec::new(), Vec::new());
        let fleet = core.fleet.to_string();
        let silent = |_| EngineError::Undecided { detail: "about containers: the engine is slow".to_owned() };
        match scope {
            Scope::Changed(mut ids) => {
                // A changed container may have listened in the network of another one.
                let is_on_its_own = |id: &String| {
                    known.iter().any(|it| it.container.id == *id && it.details.joined.is_empty())
                };
                let doubts_listeners = !ids.iter().all(is_on_its_own);
                for it in known {
                    match it.needs_look(project) {
                        _ if ids.contains(&it.container.id) => {}
                        true if it.awaited_name().is_some() => _ = ids.insert(it.container.id.clone()),
                        // It has its name, so the details suffice.
                        true => found.push(it.container.clone()),
                        false if doubts_listeners => {
                            all.push(Hosted { listening: Arc::default(), ..it.clone() })
                        }
                        false => all.push(it.clone()),
                    }
                }
                for id in &ids {
                    found.extend(
                        Runtime::timeout(LISTING_TIMEOUT, engine.inspect_container(id))
                            .await
                            .map_err(silent)??,
                    );
                }
            }
            Scope::Known | Scope::All => {
                let default_ip = Runtime::timeout(LISTING_TIMEOUT, self.parts.host.default_ip()).await;
                *self.local.default_ip.lock() = default_ip.map_err(silent)??;
                let wants_all = matches!(scope, Scope::All);
                let listing =
                    if wants_all { engine.list_containers() } else { engine.list_recent_containers() };
                found = Runtime::timeout(LISTING_TIMEOUT, listing).await.map_err(silent)??;
            }
        }
        for mut container in found {
            let is_own = container.labels.contains_key(PROJECT_LABEL)
                && Origin::made_by(&container.labels) == Some(core.me);
            let Some(origin) = Origin::of(&container.labels, &container.name, &fleet).filter(|_| is_own)
            else {
                continue;
            };
            let details = Runtime::timeout(LISTING_TIMEOUT, self.parts.host.details(&container.id))
                .await
                .map_err(silent)??;
            let Some(mut details) = details else { continue };
            // A job that has ended since the listing would have an exit without a code.
            container.state = details.state;
            self.checks.complete(&container.id, &mut details);
            let same_start = known.iter().find(|it| {
                it.container.id == container.id && it.details.started_unix_ms == details.started_unix_ms
            });
            let first_age = details.running_ms.filter(|ms| *ms < START_MS_MAX).unwrap_or_default();
            let start_ms = same_start.map_or(first_age, |it| it.start_ms);
            all.push(Hosted {
                container,
                origin,
                details,
                read: Instant::now(),
                start_ms,
                listening: Arc::default(),
            });
        }
        all.sort_by_key(|it| std::cmp::Reverse(it.container.created_unix_s));
        let exists = |id: &str| all.iter().any(|it| it.container.id == id);
        self.checks.retain(exists);

        Ok(Arc::new(all))
    }

    /// Asks the engine: an exit may be on its way here, and a failed health check is no event.
    async fn look_at(&self, project: &str) -> Result<Vec<Hosted>, EngineError> {
        let is_own = |it: &&Hosted| it.label(PROJECT_LABEL) == project;
        Ok(self.hosted_after_look(Some(project)).await?.iter().filter(is_own).cloned().collect())
    }

    pub(crate) async fn containers_of(&self, project: &str) -> Result<Vec<SeenContainer>, EngineError> {
        let hosted = self.look_at(project).await?;
        let watched_ms = self.local.note_look();
        let mut all = Vec::new();
        for it in &hosted {
            all.push(self.report_on(it, self.listening_ports(project, it).await, watched_ms));
        }
        Ok(all)
    }

    /// The containers of these projects, by project. An overloaded host reports the remaining ones
    /// without their listeners, rather than answer too late.
    pub(crate) async fn containers_of_many(
        &self,
        projects: &BTreeSet<&str>,
    ) -> Result<BTreeMap<String, Vec<SeenContainer>>, EngineError> {
        let hosted = self.hosted_after_listing().await?;
        let time = LISTENERS_TIME_EACH * hosted.len() as u32;
        let deadline = Instant::now() + time.clamp(LISTENERS_TIME_MIN, LISTENERS_TIME_MAX);
        let watched_ms = self.local.note_look();

        let mut all = BTreeMap::<String, Vec<SeenContainer>>::new();
        for it in hosted.iter().filter(|it| projects.contains(it.label(PROJECT_LABEL))) {
            let project = it.label(PROJECT_LABEL);
            // A server can close its port without an event, so an earlier reading does not count.
            let is_worth_reading = it.details.running_ms.is_some() && Instant::now() < deadline;
            let listening = if is_worth_reading { self.read_listeners(it).await } else { None };
            let mut seen = self.report_on(it, listening, watched_ms);
            seen.running_ms = seen.running_ms.map(|ms| ms + it.read.elapsed().as_millis() as u64);
            all.entry(project.to_owned()).or_default().push(seen);
        }
        Ok(all)
    }

    /// Does not wait for events: one listing shows which containers are still well. Only the others
    /// are read again, and those that have just started.
    async fn hosted_after_listing(&self) -> Result<Arc<Vec<Hosted>>, EngineError> {
        let Ok(engine) = self.engine() else { return Ok(Arc::default()) };
        let listed = engine.list_recent_containers().await?;
        let well = BTreeSet::from_iter(listed.iter().filter(|it| it.is_well()).map(|it| &it.id));
        for known in self.last_hosted().iter() {
            let is_settled = known.is_healthy() && known.running_for() >= Some(SETTLED_AFTER);
            if !is_settled || !well.contains(&known.container.id) {
                self.local.doubt(&known.container.id);
            }
        }
        self.hosted().await
    }

    /// Has only the fields that all nodes can decode.
    fn report_on(&self, hosted: &Hosted, listening: Option<Vec<u16>>, watched_ms: u64) -> SeenContainer {
        let level = self.parts.core.formats.agreed();
        let id = &hosted.container.id;
        let mut seen = hosted.seen(self.exit_counts(id), self.requests_of(id), level >= FormatLevel::V0_18);
        if self.frozen.ids().contains(id) {
            seen.running_ms = None;
        }
        if level >= FormatLevel::V0_26 {
            *seen.knows_listening = listening.is_some();
            *seen.listening = listening.unwrap_or_default();
            *seen.watched_ms = Some(watched_ms);
            *seen.undelivered = hosted.label(UNDELIVERED_LABEL).to_owned();
        } else if level >= FormatLevel::V0_23 && hosted.details.health == Health::Unchecked {
            // An older leader gives connections to any container that reports its ports.
            *seen.listening = listening.unwrap_or_default();
        }
        seen
    }

    /// `None`: the container does not run, or this host cannot tell.
    async fn listening_ports(&self, project: &str, hosted: &Hosted) -> Option<Vec<u16>> {
        hosted.details.running_ms?;
        let read = || self.read_listeners(hosted);
        // The kernel walks all its sockets for a reading. Only a hidden container is in a hurry.
        if self.is_admitted(project, hosted.origin.sub) {
            hosted.listening.get_or_init(read).await.clone()
        } else {
            read().await
        }
    }

    async fn read_listeners(&self, hosted: &Hosted) -> Option<Vec<u16>> {
        self.parts.host.listening_ports(&hosted.container.id, &hosted.details).await
    }

    /// Whether the engine has run ever since the container's last start. Then neither a reboot nor
    /// a restart of the engine has ended the container.
    pub(crate) async fn has_engine_outlived(&self, id: &str) -> Result<bool, EngineError> {
        let started = self.parts.host.details(id).await?.and_then(|details| details.last_start_unix_ms);
        let engine_started = self.parts.host.engine_start_unix_ms().await?;
        Ok(engine_started.is_some() && engine_started <= started)
    }

    /// Since the container's last start. `None`: it does not run.
    pub(crate) async fn running_for(&self, id: &str) -> Result<Option<Duration>, EngineError> {
        Ok(self.parts.host.details(id).await?.and_then(|it| it.running_ms).map(Duration::from_millis))
    }

    /// Runs a command in a container. Returns its exit code, and the end of its output.
    pub(crate) async fn exec(&self, id: &str, command: &ExecSpec) -> Result<(i64, String), EngineError> {
        let (sink, chunks) = mpsc::channel(4);
        let (code, output) =
            futures_util::future::join(self.engine()?.exec(id, command, sink), end_of(chunks)).await;
        Ok((code?, output.trim().to_owned()))
    }

    /// See [`ContainerDetails::unhealthy_ms`]. Empty if the engine does not answer.
    pub(crate) async fn failing(&self, project: &str) -> BTreeMap<SubOperationId, u64> {
        let hosted = self.look_at(project).await.unwrap_or_default();
        hosted.iter().filter_map(|it| Some((it.origin.sub, it.details.unhealthy_ms?))).collect()
    }

    /// The end of what a container of a project has printed, and then its failed health check.
    pub(crate) async fn last_output(&self, id: &str) -> String {
        let hosted = self.hosted().await.unwrap_or_default();
        let (Ok(engine), Some(found)) = (self.engine(), hosted.iter().find(|it| it.container.id == id))
        else {
            return String::new();
        };
        let (sink, chunks) = mpsc::channel(4);
        let query = LogQuery { tail: Some(OUTPUT_LINES), ..LogQuery::default() };
        // Some log drivers cannot be read.
        let (_, mut text) = futures_util::future::join(engine.logs(id, &query, sink), end_of(chunks)).await;
        if !found.details.health_output.is_empty() {
            text = format!("{}\nhealth check: {}", text.trim_end(), found.details.health_output);
        }
        text[text.ceil_char_boundary(text.len().saturating_sub(OUTPUT_BYTES_MAX))..].trim().to_owned()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn all_are_listed_twice_a_minute_even_if_readings_fail() {
        let local = Local::default();
        assert!(matches!(local.begin_reading(), Scope::All));
        assert!(matches!(local.begin_reading(), Scope::Known));

        local.is_intact.store(true, Ordering::SeqCst);
        assert!(matches!(local.begin_reading(), Scope::Changed(_)));

        local.is_intact.store(true, Ordering::SeqCst);
        Runtime::sleep(LISTING_AGE_MAX).await;
        assert!(matches!(local.begin_reading(), Scope::All));
    }
}
