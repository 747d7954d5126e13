//! The loop in which the control leader decides which names need work on their certificates.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use longshore_core::{Instant, Runtime};
use longshore_model::ingress::{ISSUANCES_MAX, Ingress, Source, Tls};

use super::orders::{Action, Attempt, Shared};
use super::{INTERVAL, IngressReconciler};
use crate::containers::projects::RoutedName;
use crate::service::background::leads_the_fleet;

/// Names on which the leader works at a time.
const AT_ONCE: usize = 4;
/// The longest time between two looks at the state.
const PASS_INTERVAL: Duration = INTERVAL.saturating_mul(4);
/// The shortest pause before the same task runs again.
const PAUSE_MIN: Duration = Duration::from_secs(1);

/// Something to do for one name. The most urgent sorts first.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Task {
    action: Action,
    name: String,
}

/// What the certificate of a routed name needs, if anything.
fn action_for(ingress: &Ingress, name: &str, tls: Tls, now_ms: u64) -> Option<Action> {
    if tls == Tls::Off {
        return None;
    }
    if ingress.due_ms(name, now_ms).is_some_and(|due_ms| due_ms <= now_ms) {
        return Some(Action::Issue(tls));
    }
    let issuance = ingress.issuances.get(name)?;
    // Its last order has failed while the name did not lead to the fleet.
    if issuance.awaits_dns(now_ms) {
        return Some(Action::WatchDns);
    }
    // An ACME authority can tell in which window of time its certificate should be renewed.
    let is_from_acme =
        issuance.certificate.is_some() && matches!(ingress.source_for(name, now_ms), Some(Source::Acme(_)));
    is_from_acme.then_some(Action::AskForWindow)
}

/// The work that the certificates need: those of the `routed` names, and the records of names that
/// have lost their route.
fn due_tasks(ingress: &Ingress, routed: &BTreeMap<String, RoutedName>, now_ms: u64) -> BTreeSet<Task> {
    let mut tasks = BTreeSet::new();
    for (name, route) in routed {
        if let Some(action) = action_for(ingress, name, route.tls, now_ms) {
            tasks.insert(Task { action, name: name.clone() });
        }
    }

    // The record of a name without a route stays until its room is needed, or until no project owns
    // the name and the record is *spent*: it has no valid certificate, and no pause that still
    // runs.
    let forget = |name: &String| Task { action: Action::Forget, name: name.clone() };
    let unrouted = || ingress.issuances.iter().filter(|(name, _)| !routed.contains_key(*name));
    for (name, issuance) in unrouted() {
        if issuance.is_spent(now_ms) && !ingress.owners.contains_key(name) {
            tasks.insert(forget(name));
        }
    }
    if ingress.issuances.len() > ISSUANCES_MAX
        && let Some((oldest, _)) = unrouted().min_by_key(|(_, issuance)| issuance.stamp)
    {
        tasks.insert(forget(oldest));
    }
    tasks
}

/// A wildcard and its apex share the name of their TXT record, so they take turns.
fn apex(name: &str) -> String {
    name.trim_start_matches("*.").to_owned()
}

/// When each task may run again. Pauses that protect an authority are in the log instead.
#[derive(Default)]
struct Pauses(BTreeMap<Task, Instant>);

impl Pauses {
    fn begin(&mut self, task: Task, pause: Duration) {
        self.0.insert(task, Instant::now() + pause.max(PAUSE_MIN));
    }

    /// The tasks of `due` that do not pause. Those that have waited longest come first, so that
    /// slow names keep no others waiting.
    fn ready(&mut self, due: BTreeSet<Task>) -> Vec<Task> {
        self.0.retain(|task, _| due.contains(task));
        let mut ready = Vec::from_iter(due);
        ready.retain(|task| self.0.get(task).is_none_or(|end| *end <= Instant::now()));
        ready.sort_by_key(|task| self.0.get(task).copied());
        ready
    }
}

impl IngressReconciler {
    /// Never returns.
    pub(super) async fn keep_certificates(&self) {
        loop {
            Runtime::sleep(INTERVAL).await;
            self.issue_while_leading().await;
        }
    }

    /// Runs the due tasks, a few at a time, for as long as this node leads the fleet. Drops its
    /// attempts when it no longer leads. The next leader completes them.
    async fn issue_while_leading(&self) {
        let shared = Shared::default();
        let mut running = FuturesUnordered::new();
        let mut busy_apexes = BTreeSet::new();
        let mut pauses = Pauses::default();
        while leads_the_fleet(&self.core) {
            let routed = self.projects.hosting().routed_names();
            // Nothing is due while the fleet's time is not known.
            let now_ms = self.projects.fleet_unix_ms();
            let due = match now_ms {
                Some(now_ms) => self.read(|ingress| due_tasks(ingress, &routed, now_ms)),
                None => BTreeSet::new(),
            };
            // `leading_here` records since when each name has led to this fleet. Once no task
            // watches a name's DNS, that time may be wrong, so it is dropped.
            let is_watched =
                |name: &String| due.contains(&Task { action: Action::WatchDns, name: name.clone() });
            shared.leading_here.lock().retain(|name, _| is_watched(name));

            for task in pauses.ready(due) {
                // `*.NAME` and its apex `NAME` share a TXT record, so only one of them runs at a
                // time.
                if let Some(now_ms) = now_ms
                    && busy_apexes.len() < AT_ONCE
                    && busy_apexes.insert(apex(&task.name))
                {
                    let attempt = Attempt::new(self, task.name.clone(), now_ms, &shared);
                    running.push(async move {
                        let pause = Box::pin(attempt.run(task.action)).await;
                        (task, pause)
                    });
                }
            }

            match Runtime::timeout(PASS_INTERVAL, running.next()).await {
                Ok(Some((task, pause))) => {
                    busy_apexes.remove(&apex(&task.name));
                    pauses.begin(task, pause);
                }
                // No attempt runs, so the wait has ended at once.
                Ok(None) => Runtime::sleep(PASS_INTERVAL).await,
                Err(_) => {}
            }
        }
    }
}
