//! The simulated container engine of a host. It outlives the processes of the node, and can go
//! down, hang, fail and lose its images.
//!
//! The engine executes pulls, builds and container calls itself, not the process that requested
//! them. So they continue while that process is paused. If it dies, container calls still take
//! effect, and a pull continues until the engine notices the closed connection.
//!
//! The engine reports the start and end of every pull, build and container, whatever caused them.
//! Invariant: starts and ends are reported in pairs. Each pair has a number that is unique among
//! all engines of the run.

mod applications;
pub(crate) mod authority;
mod connection;
mod guard;
pub(crate) mod mirrors;
pub(crate) mod outside;
mod project_data;
pub mod projects;
mod registry;
pub(crate) mod servers;
#[cfg(test)]
mod tests;
mod volumes;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use connection::Connection;
use longshore_model::image::ImageReference;
use longshore_node::docker::{
    ContainerCall, ContainerEngine, ContainerScript, EngineError, FakeEngine, JournalEntry, JournalEvent,
    LocalImage, OnProgress, PullProgress, PullScript,
};
use parking_lot::Mutex;
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use tokio::sync::{Notify, mpsc, oneshot};

pub use self::guard::GuardPace;
pub(crate) use self::registry::ARCH;
pub use self::registry::ImageRegistry;
use crate::event;
use crate::observation::applications::AppEvent;
use crate::observation::images::version_of;
use crate::observation::{EngineCondition, Seen};
use crate::plan::{CallBehaviour, EngineShape, HostId, Latency, PullBehaviour};
use crate::random::draw;
use crate::runtime::{Context, HostClock, sleep_global};

/// Time until an engine notices that a calling process is dead. A live process that closes its
/// connection is noticed almost at once. Otherwise the next pull of that process would overlap the
/// closed one, and the checkers would blame the node.
const CLOSED_NOTICED: Latency = Latency::even(1_000, 50_000);
type Fake = FakeEngine;

/// Called when a pull or a container starts or ends, and when the engine's condition changes.
pub type OnSeen = Arc<dyn Fn(Seen) + Send + Sync>;

/// The engine of a host. Clones refer to the same engine.
#[derive(Clone)]
pub struct HostEngine {
    shared: Arc<Shared>,
}

struct Shared {
    host: HostId,
    fake: Fake,
    starts: Arc<StartReporter>,
    registry: Arc<ImageRegistry>,
    /// The engine is a process of its own.
    context: Arc<Context>,
    on_seen: OnSeen,
    chance: Mutex<EngineBehaviour>,
    /// Notified when hanging calls must fail.
    released: Notify,
    /// Notified when hanging pulls must fail.
    pulls_released: Notify,
    volumes: volumes::Volumes,
    guard: Mutex<guard::Guard>,
    routes: Mutex<Option<longshore_node::ports::proxy::Routes>>,
    made: Mutex<BTreeSet<projects::Made>>,
    servers_fail_checks: AtomicBool,
}

struct EngineBehaviour {
    random: SmallRng,
    usual: Latency,
    reply: Latency,
    pulls: PullBehaviour,
    calls: CallBehaviour,
    /// Percentage of calls that behave as `calls` says.
    percent: u32,
    /// The last reported condition.
    condition: EngineCondition,
}

impl fmt::Debug for HostEngine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "HostEngine({})", self.shared.host)
    }
}

impl HostEngine {
    /// Creates a running engine without images. `random` is its own random stream.
    pub fn new(
        host: HostId,
        registry: &Arc<ImageRegistry>,
        shape: &EngineShape,
        mut random: SmallRng,
        on_seen: OnSeen,
    ) -> Self {
        let name = format!("h{host}");
        let fake = if shape.has_containerd { Fake::with_containerd(&name) } else { Fake::new(&name) };
        fake.set_programs(Arc::new(projects::program));
        registry.add(fake.clone());
        let starts = StartReporter {
            host,
            registry: registry.clone(),
            on_seen: on_seen.clone(),
            running: Mutex::default(),
        };
        let starts = Arc::new(starts);
        let journal = Arc::clone(&starts);
        fake.on_journal(Arc::new(move |entry| journal.report(entry)));
        let of_context = SmallRng::seed_from_u64(random.random());
        let clock = Arc::new(HostClock::new(0, 0, 0));
        let context = Context::new(format!("engine h{host}"), clock, of_context);
        let chance = Mutex::new(EngineBehaviour {
            random,
            usual: shape.step,
            reply: shape.reply,
            pulls: PullBehaviour::Works,
            calls: CallBehaviour::Works,
            percent: 0,
            condition: EngineCondition::Well,
        });
        let (registry, released, pulls_released) = (Arc::clone(registry), Notify::new(), Notify::new());
        Self {
            shared: Arc::new(Shared {
                host,
                fake,
                starts,
                registry,
                context,
                on_seen,
                chance,
                released,
                pulls_released,
                volumes: volumes::Volumes::default(),
                guard: Mutex::default(),
                routes: Mutex::default(),
                made: Mutex::default(),
                servers_fail_checks: AtomicBool::new(false),
            }),
        }
    }

    /// Returns the engine's interface for one process of the host.
    pub fn for_process(&self, host: HostId, incarnation: u64) -> Arc<dyn ContainerEngine> {
        assert_eq!(host, self.shared.host, "a process uses its own host's engine");
        Arc::new(Connection { engine: self.clone(), incarnation })
    }

    /// The engine crashes and aborts all pulls. It replies again after [`up`](Self::up). Images
    /// survive, and containers keep running until then.
    pub fn down(&self) {
        self.fault("down");
        self.shared.fake.crash();
        self.report_condition();
    }

    /// The host loses power: all containers end, and the engine is down until the host starts
    /// again.
    pub fn lose_power(&self) {
        self.fault("power loss");
        self.shared.fake.power_loss();
        self.report_plain_containers(false);
        self.shared.volumes.lose_power();
        self.cut_the_power_of_copies();
        *self.shared.routes.lock() = None;
        self.restart_guard(false);
        self.report_condition();
    }

    pub fn up(&self) {
        self.fault("up");
        if self.shared.fake.is_down() {
            self.report_plain_containers(true);
        }
        self.shared.fake.restart();
        self.report_condition();
    }

    /// Containers with `--restart always` end with the host, and start with the engine.
    fn report_plain_containers(&self, runs: bool) {
        (self.shared.on_seen)(Seen::App(AppEvent::Plain { host: self.shared.host, runs }));
    }

    /// Their names and ids, also while the engine is down.
    pub fn running_containers(&self) -> Vec<(String, String)> {
        self.shared.fake.running()
    }

    /// Sets the behaviour of future pulls.
    pub fn set_pulls(&self, pulls: PullBehaviour) {
        event!("engine h{} fault {pulls:?}", self.shared.host);
        self.shared.chance.lock().pulls = pulls;
        self.report_condition();
    }

    /// Sets the behaviour of future container calls. Hanging calls fail when calls work again.
    pub fn set_calls(&self, calls: CallBehaviour, percent: u32) {
        event!("engine h{} fault {calls:?} {percent}%", self.shared.host);
        let mut chance = self.shared.chance.lock();
        (chance.calls, chance.percent) = (calls, percent);
        drop(chance);
        if calls == CallBehaviour::Works {
            self.shared.released.notify_waiters();
        }
        self.report_condition();
    }

    /// Reports the engine's condition if it has changed.
    fn report_condition(&self) {
        let mut chance = self.shared.chance.lock();
        let is_down = self.shared.fake.is_down() || matches!(chance.pulls, PullBehaviour::Crashes { .. });
        let condition = match chance.calls {
            _ if is_down => EngineCondition::Unreliable,
            CallBehaviour::Works => EngineCondition::Well,
            CallBehaviour::Slow { .. } | CallBehaviour::Hangs { .. } => EngineCondition::Slow,
            CallBehaviour::Fails { .. } | CallBehaviour::LosesReply | CallBehaviour::Crashes { .. } => {
                EngineCondition::Unreliable
            }
        };
        let is_new = std::mem::replace(&mut chance.condition, condition) != condition;
        drop(chance);
        if is_new {
            (self.shared.on_seen)(Seen::Engine { host: self.shared.host, condition });
        }
    }

    /// Its images, by [`version_of`].
    pub(crate) fn images(&self) -> BTreeSet<String> {
        self.shared.fake.images().iter().map(|(_, image)| version_of(image.config())).collect()
    }

    /// The engine loses all its images.
    pub fn forget_images(&self) {
        self.fault("forget");
        self.shared.fake.forget_all();
    }

    /// All health checks fail, each until its container is restarted.
    pub fn fail_health_checks(&self) {
        self.fault("ail");
        for (id, start) in self.shared.starts.running.lock().clone() {
            self.shared.fake.set_health(&id, Some("unhealthy")).expect("the container is running");
            (self.shared.on_seen)(Seen::ContainerAils { start });
        }
    }

    /// Starts the engine and makes pulls and calls work again. Hanging pulls fail, so that their
    /// callers can retry. Otherwise they would block the node's slots for pulls for half an hour.
    pub fn heal(&self) {
        for id in self.shared.starts.running.lock().clone().into_keys() {
            self.shared.fake.set_health(&id, None).expect("the container is running");
        }
        self.up();
        self.set_pulls(PullBehaviour::Works);
        self.shared.pulls_released.notify_waiters();
        self.set_calls(CallBehaviour::Works, 0);
    }

    fn fault(&self, what: &str) {
        event!("engine h{} fault {what}", self.shared.host);
    }

    /// Returns the behaviour of the next pull, and the delay before its first step.
    fn next_script(&self, image: &ImageReference) -> (Duration, PullScript) {
        let mut guard = self.shared.chance.lock();
        let chance = &mut *guard;
        let usual = draw(&mut chance.random, &chance.usual);
        let script = match chance.pulls {
            PullBehaviour::Works => PullScript::Works { step: usual },
            PullBehaviour::Slow { step } => PullScript::Works { step: draw(&mut chance.random, &step) },
            PullBehaviour::Hangs { after_steps } => PullScript::Hangs { after_steps },
            PullBehaviour::Fails { after_steps } => PullScript::Fails {
                after_steps,
                error: EngineError::RegistryUnavailable {
                    image: image.familiar(),
                    detail: "connection reset by peer".to_owned(),
                },
            },
            PullBehaviour::Crashes { after_steps } => PullScript::Crashes { after_steps },
        };
        (usual, script)
    }

    /// Returns the behaviour of the next container call.
    fn next_call(&self) -> ContainerScript {
        let mut guard = self.shared.chance.lock();
        let chance = &mut *guard;
        if chance.calls == CallBehaviour::Works || chance.random.random_range(0..100) >= chance.percent {
            let after = draw(&mut chance.random, &chance.reply);
            return ContainerScript::Works { before: Duration::ZERO, after };
        }
        match chance.calls {
            CallBehaviour::Works => unreachable!("handled above"),
            CallBehaviour::Slow { each } => ContainerScript::Works {
                before: draw(&mut chance.random, &each),
                after: draw(&mut chance.random, &each),
            },
            CallBehaviour::Hangs { effect } => ContainerScript::Hangs { effect },
            CallBehaviour::Fails { effect } => {
                let detail = "the daemon is busy".to_owned();
                let transient = chance.random.random_bool(0.5);
                let error = match transient {
                    true => EngineError::Interrupted { endpoint: "simulated".to_owned(), detail },
                    false => EngineError::Refused { detail },
                };
                ContainerScript::Fails { effect, error }
            }
            CallBehaviour::LosesReply => ContainerScript::LosesReply,
            CallBehaviour::Crashes { effect } => ContainerScript::Crashes { effect },
        }
    }

    /// Runs a container call with the next behaviour. Must be called just before the call is first
    /// polled.
    async fn change<T>(
        &self,
        call: ContainerCall,
        work: impl Future<Output = Result<T, EngineError>>,
    ) -> Result<T, EngineError> {
        let script = self.next_call();
        let hangs = matches!(script, ContainerScript::Hangs { .. });
        self.shared.fake.standing_container_script(call, script);
        tokio::select! {
            biased;
            done = work => done,
            () = self.shared.released.notified(), if hangs => Err(connection::interrupted()),
        }
    }

    /// Executes a pull or a build in the engine's context. Stops early if the receiver of `reply`
    /// is dropped. `work` reads its script when it is first polled.
    async fn fetch_image<W>(
        self,
        image: ImageReference,
        (process, incarnation): (Arc<Context>, u64),
        progress: mpsc::Sender<PullProgress>,
        mut reply: oneshot::Sender<Result<LocalImage, EngineError>>,
        work: impl FnOnce(Fake, OnProgress) -> W + Send,
    ) where
        W: Future<Output = Result<LocalImage, EngineError>> + Send,
    {
        let shared = &self.shared;
        // An engine that is down starts nothing.
        if let Err(error) = shared.fake.info().await {
            let _ = reply.send(Err(error));
            return;
        }
        let mut report = PullReporter::begin(shared, &image, incarnation);
        let (before, script) = self.next_script(&image);
        let hangs = matches!(script, PullScript::Hangs { .. });
        let patience = draw(&mut shared.chance.lock().random, &CLOSED_NOTICED);
        let work = async {
            sleep_global(before).await;
            // `work` reads the script when it is first polled, which happens next.
            shared.fake.standing_script(script);
            // Ignore the error: the caller may be gone.
            let tell = Arc::new(move |step| {
                let _ = progress.try_send(step);
            });
            work(shared.fake.clone(), tell).await
        };
        let closed = async {
            reply.closed().await;
            if process.is_dead() {
                sleep_global(patience).await;
            }
        };
        let result = tokio::select! {
            biased;
            result = work => result,
            () = shared.pulls_released.notified(), if hangs => Err(connection::interrupted()),
            () = closed => return,
        };
        report.completed = result.is_ok();
        drop(report);
        let _ = reply.send(result);
    }
}

/// Reports the starts and ends of a host's containers.
struct StartReporter {
    host: HostId,
    registry: Arc<ImageRegistry>,
    on_seen: OnSeen,
    /// Numbers of the starts of running containers, by container id.
    running: Mutex<BTreeMap<String, u64>>,
}

impl StartReporter {
    fn report(&self, entry: &JournalEntry) {
        let host = self.host;
        match entry.what {
            JournalEvent::Started => {
                let start = self.registry.next_start();
                self.running.lock().insert(entry.id.clone(), start);
                event!("engine h{host} start {start} of container {}", entry.name);
                let (name, labels) = (entry.name.clone(), entry.labels.clone());
                (self.on_seen)(Seen::ContainerStarted { host, start, name, labels });
            }
            JournalEvent::Ended { code } => {
                let start = self.running.lock().remove(&entry.id).expect("a container that ends was started");
                event!("engine h{host} start {start} of container {} ended with {code}", entry.name);
                (self.on_seen)(Seen::ContainerEnded { host, start, code });
            }
        }
    }
}

/// Reports the start of a pull, and its end when dropped.
struct PullReporter {
    host: HostId,
    on_seen: OnSeen,
    pull: u64,
    completed: bool,
}

impl PullReporter {
    fn begin(shared: &Shared, image: &ImageReference, incarnation: u64) -> Self {
        let (host, pull) = (shared.host, shared.registry.next_pull());
        event!("engine h{host} pull {pull} of {image} for incarnation {incarnation}");
        let digest = image.digest().map(str::to_owned);
        let image = image.without_digest().as_ref().unwrap_or(image).to_string();
        (shared.on_seen)(Seen::PullBegan { host, incarnation, pull, image, digest });
        Self { host, on_seen: Arc::clone(&shared.on_seen), pull, completed: false }
    }
}

impl Drop for PullReporter {
    fn drop(&mut self) {
        let Self { host, pull, completed, .. } = *self;
        event!("engine h{host} pull {pull} ended, {}", if completed { "completed" } else { "not completed" });
        (self.on_seen)(Seen::PullEnded { host, pull, completed });
    }
}
