//! Checks the health of new containers early, and decides which ones get connections.
//!
//! An engine runs the first check after its `interval`, which may be minutes. `start_interval`
//! needs Engine 25 and a `start_period`. So this node runs the check until the engine has a result.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use longshore_core::Runtime;
use longshore_model::projects::Health;
use parking_lot::Mutex;
use tokio::sync::Semaphore;

use super::Hosting;
use super::containers::Hosted;
use crate::docker::{Changed, ContainerDetails, EngineError, EngineEvent, ExecSpec, HealthCheck};

/// The pause between two early checks is a tenth of the container's age, within these limits.
const PAUSE_MIN: Duration = Duration::from_millis(250);
const PAUSE_MAX: Duration = Duration::from_secs(5);
/// A node that has restarted may find hundreds of containers that the engine has not checked yet.
/// All checks at once would overload the engine, time out, and be repeated. So containers that it
/// finds at this age take turns, and pause for longer after each timeout.
const OLD_AFTER: Duration = Duration::from_secs(60);
const OLD_AT_ONCE: usize = 2;
/// A check that hangs must not hold up the others.
const TURN_MAX: Duration = Duration::from_secs(2);
/// The engine's own checks are early enough with this interval.
const INTERVAL_SHORT: Duration = Duration::from_secs(1);
/// A check that times out keeps running: the engine has no call to end it.
const TIMEOUTS_MAX: u32 = 10;
/// Exit codes of a shell that cannot execute or find a program.
const NO_PROGRAM: [i64; 2] = [126, 127];
/// How long the proxy holds connections for a starting container, in the hope that it gets healthy.
const HOLD: Duration = Duration::from_secs(3);

pub(super) struct Checks {
    /// By container, for its last start.
    early: Mutex<BTreeMap<String, EarlyResult>>,
    /// Unhealthy containers that are not restarted, because all others of their service fail too.
    spared: Mutex<BTreeSet<String>>,
    /// See [`OLD_AFTER`].
    turns: Semaphore,
}

impl Default for Checks {
    fn default() -> Self {
        Self { early: Mutex::default(), spared: Mutex::default(), turns: Semaphore::new(OLD_AT_ONCE) }
    }
}

#[derive(Clone, PartialEq)]
struct EarlyResult {
    started_unix_ms: u64,
    health: Health,
    output: String,
}

impl Checks {
    /// Adds what the engine does not know yet.
    pub(super) fn complete(&self, id: &str, details: &mut ContainerDetails) {
        if let Some(early) = self.early.lock().get(id)
            && details.health == Health::Starting
            && details.started_unix_ms == Some(early.started_unix_ms)
        {
            details.health = early.health;
            details.health_output.clone_from(&early.output);
        }
    }

    /// Runs the check of an old container once it is its turn.
    async fn in_turn<T>(&self, check: impl Future<Output = T>) -> T {
        let turn = self.turns.acquire().await;
        let mut check = std::pin::pin!(check);
        if let Ok(result) = Runtime::timeout(TURN_MAX, &mut check).await {
            return result;
        }
        drop(turn);
        check.await
    }

    pub(super) fn retain(&self, exists: impl Fn(&str) -> bool) {
        self.early.lock().retain(|id, _| exists(id));
        self.spared.lock().retain(|id| exists(id));
    }
}

/// Traefik ignores a container until the engine calls it healthy. So its predecessor must stay.
fn must_wait_for_engine(it: &Hosted) -> bool {
    it.awaited_name().is_some() && it.container.labels.keys().any(|key| key.starts_with("traefik."))
}

/// Clients of a single container must not see two versions in turns. Replicas have numbers.
fn replaces_the_only(new: &Hosted, old: &Hosted) -> bool {
    let name = &old.container.name;
    let has_number = name.rsplit_once('.').is_some_and(|(_, end)| end.parse::<u32>().is_ok());
    new.awaited_name() == Some(name) && !has_number
}

impl Hosting {
    /// Starts a task for each container that has begun to wait for its first check.
    pub(super) fn check_early(self: &Arc<Self>) {
        for it in self.last_hosted().iter().filter(|it| it.details.health == Health::Starting) {
            let check = it.details.health_check.clone().filter(|check| check.interval > INTERVAL_SHORT);
            let (Some(check), Some(started_unix_ms)) = (check, it.details.started_unix_ms) else { continue };
            let (id, mut early) = (it.container.id.clone(), self.checks.early.lock());
            if must_wait_for_engine(it)
                || early.get(&id).is_some_and(|it| it.started_unix_ms == started_unix_ms)
            {
                continue;
            }
            let result = EarlyResult { started_unix_ms, health: Health::Starting, output: String::new() };
            early.insert(id.clone(), result);
            let this = Arc::clone(self);
            Runtime::run_task("check a new container", async move {
                this.check_until_known(&id, started_unix_ms, check).await;
            });
        }
    }

    async fn check_until_known(&self, id: &str, started_unix_ms: u64, check: HealthCheck) {
        let (exec, mut timeouts) = (ExecSpec { command: check.command, ..ExecSpec::default() }, 0);
        let age = || Duration::from_millis(Runtime::unix_time_ms().saturating_sub(started_unix_ms));
        let is_old = age() >= OLD_AFTER;
        while timeouts < TIMEOUTS_MAX {
            let is_waiting = |it: &Hosted| {
                it.container.id == id
                    && it.container.health.is_none()
                    && it.details.started_unix_ms == Some(started_unix_ms)
            };
            if !self.last_hosted().iter().any(is_waiting) {
                return;
            }
            let age = age();
            // The container may still install the program.
            let broken = if age > check.start_period { Health::Unhealthy } else { Health::Starting };
            let mut pause = (age / 10).clamp(PAUSE_MIN, PAUSE_MAX);
            // The time limit begins with the first poll.
            let run = async { Runtime::timeout(check.timeout, self.exec(id, &exec)).await };
            let result = if is_old { self.checks.in_turn(run).await } else { run.await };
            let (health, output) = match result {
                Ok(Ok((0, _))) => (Health::Healthy, String::new()),
                Ok(Ok((code, output))) if NO_PROGRAM.contains(&code) => (broken, output),
                Ok(Ok((_, output))) => (Health::Starting, output),
                Ok(Err(error @ EngineError::Refused { .. })) => (broken, error.to_string()),
                Ok(Err(error)) => (Health::Starting, error.to_string()),
                Err(_) => {
                    timeouts += 1;
                    if is_old {
                        pause = check.timeout.saturating_mul(timeouts);
                    }
                    (Health::Starting, "it has timed out".to_owned())
                }
            };
            self.note_early(id, EarlyResult { started_unix_ms, health, output });
            if health == Health::Healthy {
                return;
            }
            Runtime::sleep(pause).await;
        }
    }

    fn note_early(&self, id: &str, result: EarlyResult) {
        let mut early = self.checks.early.lock();
        let is_due =
            |known: &&mut EarlyResult| known.started_unix_ms == result.started_unix_ms && **known != result;
        let Some(known) = early.get_mut(id).filter(is_due) else { return };
        *known = result;
        drop(early);
        self.hear(&EngineEvent::Changed(Changed::Container(id.to_owned())));
    }

    /// Records whether all containers of its service are unhealthy. Returns whether that changed.
    pub(crate) fn set_spared(&self, id: &str, is_spared: bool) -> bool {
        let mut spared = self.checks.spared.lock();
        if is_spared { spared.insert(id.to_owned()) } else { spared.remove(id) }
    }

    /// What [`Self::best_of`] depends on besides the engine: whether each unhealthy container is
    /// old enough, and spared.
    pub(super) fn health_basis(&self, hosted: &[Hosted]) -> Vec<(bool, bool)> {
        let (unhealthy, spared) = (hosted.iter().filter(|it| !it.is_healthy()), self.checks.spared.lock());
        unhealthy.map(|it| (it.running_for() >= Some(HOLD), spared.contains(&it.container.id))).collect()
    }

    /// Of the containers that may get the connections of a service: the healthy ones, or else those
    /// that run. Under Compose a health check closes no port, and some checks call that port.
    /// `has_others`: on other hosts.
    pub(super) fn best_of<'a>(&self, mut admitted: Vec<&'a Hosted>, has_others: bool) -> Vec<&'a Hosted> {
        let (has_healthy, spared) = (admitted.iter().any(|it| it.is_healthy()), self.checks.spared.lock());
        admitted.retain(|it| match it.running_for() {
            _ if has_healthy => it.is_healthy(),
            Some(age) => age >= HOLD && (!has_others || spared.contains(&it.container.id)),
            None => false,
        });
        match admitted[..] {
            [new, old] | [old, new] if replaces_the_only(new, old) => {
                vec![if new.details.has_exited { old } else { new }]
            }
            _ => admitted,
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::future::join_all;
    use longshore_core::Instant;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn old_containers_take_turns_and_a_hanging_check_loses_its_turn() {
        let checks = Checks::default();
        let began = Instant::now();
        let check = |seconds| {
            checks.in_turn(async move {
                let start_s = began.elapsed().as_secs();
                Runtime::sleep(Duration::from_secs(seconds)).await;
                start_s
            })
        };
        assert_eq!(join_all([1, 1, 30, 30, 1, 1].map(check)).await, [0, 0, 1, 1, 3, 3]);
    }
}
