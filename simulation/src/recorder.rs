//! Passes observations of the world and its clients to the checkers in order, counts events for the
//! report, and signals the first violation.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::checkers::CheckerSet;
use crate::event;
use crate::observation::exemptions::Excused;
use crate::observation::{
    Call, CallId, DurableLog, Observation, Outcome, RunShape, Seen, Serial, Verified, Violation,
};
use crate::runtime;
use crate::story::Story;

/// Shared by everything that reports observations in a run. Invariant: observations reach the
/// checkers in the order of global time.
pub struct Recorder {
    /// `None` once the run is over.
    checkers: Mutex<Option<CheckerSet>>,
    violation: Mutex<Option<Violation>>,
    violated: Notify,
    counts: Mutex<BTreeMap<&'static str, Counts>>,
    calls: Mutex<BTreeMap<String, Counts>>,
    outage: Mutex<Outage>,
    next_call: AtomicU64,
    next_serial: AtomicU64,
    next_write: AtomicU64,
    flipped: AtomicBool,
    has_kept_runs: AtomicBool,
    leaders: Mutex<Leaders>,
    pub(crate) story: Mutex<Story>,
}

/// Number of events by name.
pub type Counts = BTreeMap<String, u64>;

#[derive(Debug, Default)]
struct Outage {
    last_ns: Option<u64>,
    longest_ns: u64,
}

/// Leader of each term of the control group, as the replicas report it.
#[derive(Debug, Default)]
struct Leaders {
    by_term: BTreeMap<u64, u64>,
}

impl std::fmt::Debug for Recorder {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Recorder").field("violation", &*self.violation.lock()).finish_non_exhaustive()
    }
}

impl Recorder {
    pub fn new(checkers: CheckerSet) -> Arc<Self> {
        Arc::new(Self {
            checkers: Mutex::new(Some(checkers)),
            violation: Mutex::default(),
            violated: Notify::new(),
            counts: Mutex::default(),
            calls: Mutex::default(),
            outage: Mutex::default(),
            next_call: AtomicU64::new(1),
            next_serial: AtomicU64::new(1),
            next_write: AtomicU64::new(0),
            flipped: AtomicBool::new(false),
            has_kept_runs: AtomicBool::new(false),
            leaders: Mutex::default(),
            story: Mutex::default(),
        })
    }

    pub fn next_call(&self) -> CallId {
        self.next_call.fetch_add(1, Ordering::Relaxed)
    }

    /// Numbers the writes of registers, starting at 0.
    pub fn next_write(&self) -> u64 {
        self.next_write.fetch_add(1, Ordering::Relaxed)
    }

    /// Whether a write with a flipped byte has been acknowledged. The run needs only one.
    pub fn has_flipped(&self) -> bool {
        self.flipped.load(Ordering::Relaxed)
    }

    pub fn set_flipped(&self) {
        self.flipped.store(true, Ordering::Relaxed);
    }

    pub fn next_serial(&self) -> Serial {
        self.next_serial.fetch_add(1, Ordering::Relaxed)
    }

    /// Passes an observation to the checkers. They see nothing after the first violation.
    pub fn see(&self, seen: Seen) {
        event!("see {}", TraceLine(&seen));
        if let Seen::Status { status, .. } = &seen
            && status.is_leader
            && status.group == 0
        {
            self.leaders.lock().by_term.entry(status.term).or_insert(status.replica);
        }
        if let Seen::Invoked { what: Call::Submit { run: Some(RunShape { kept: true, .. }), .. }, .. } = &seen
        {
            self.has_kept_runs.store(true, Ordering::Relaxed);
        }
        if self.violation.lock().is_some() {
            return;
        }
        let observation = Observation { at_ns: runtime::global_ns(), seen };
        self.story.lock().see(&observation);
        if matches!(observation.seen, Seen::Completed { outcome: Outcome::Written, .. }) {
            let mut outage = self.outage.lock();
            if let Some(last) = outage.last_ns.replace(observation.at_ns) {
                outage.longest_ns = outage.longest_ns.max(observation.at_ns - last);
            }
        }
        let Some(seen) = self.checkers.lock().as_mut().map(|checkers| checkers.see(&observation)) else {
            return;
        };
        if let Err(violation) = seen {
            event!("violation {}: {}", violation.checker, violation.what);
            *self.violation.lock() = Some(violation);
            self.violated.notify_waiters();
        }
    }

    /// Increments a counter of the report. `kind` is `faults`, `ends` or `operator`.
    pub fn count(&self, kind: &'static str, what: &str) {
        let mut counts = self.counts.lock();
        *counts.entry(kind).or_default().entry(what.to_owned()).or_default() += 1;
    }

    /// Increments the counter of calls of this kind with this outcome.
    pub fn count_call(&self, kind: &str, outcome: &str) {
        let mut calls = self.calls.lock();
        *calls.entry(kind.to_owned()).or_default().entry(outcome.to_owned()).or_default() += 1;
    }

    pub fn counts(&self, kind: &str) -> Counts {
        self.counts.lock().get(kind).cloned().unwrap_or_default()
    }

    pub fn calls(&self) -> BTreeMap<String, Counts> {
        self.calls.lock().clone()
    }

    /// Number of terms that had a leader.
    pub fn elections(&self) -> u64 {
        self.leaders.lock().by_term.len() as u64
    }

    /// Number of replicas that were leader.
    pub fn leaders(&self) -> u64 {
        self.leaders.lock().by_term.values().collect::<BTreeSet<_>>().len() as u64
    }

    /// Longest time between two acknowledged writes.
    pub fn longest_outage_ms(&self) -> u64 {
        self.outage.lock().longest_ns / 1_000_000
    }

    /// Resolves at the first violation.
    pub async fn until_violation(&self) {
        loop {
            let violated = self.violated.notified();
            if self.violation.lock().is_some() {
                return;
            }
            violated.await;
        }
    }

    pub fn violation(&self) -> Option<Violation> {
        self.violation.lock().clone()
    }

    /// Whether a client has submitted a kept run.
    pub fn has_kept_runs(&self) -> bool {
        self.has_kept_runs.load(Ordering::Relaxed)
    }

    /// The exemptions that the checkers have used. Call it before [`finish`](Self::finish).
    pub fn excused(&self) -> Vec<Excused> {
        self.checkers.lock().as_ref().map(CheckerSet::excused).unwrap_or_default()
    }

    /// Ends the run. Returns what the checkers verified, or the violation.
    pub fn finish(&self) -> Result<Vec<Verified>, Violation> {
        self.checkers.lock().take().expect("a run is finished once").finish()
    }
}

/// Digest of a complete log. Traces contain it instead of the entries, since logs are long and are
/// reported often.
fn digest_of(log: &DurableLog) -> String {
    let DurableLog { group, node, replica, vote, purged, entries, snapshot, voters, joint } = log;
    let rest = format!("{group} {node} {replica} {vote:?} {purged:?} {snapshot:?} {voters:?} {joint} ");
    let mut bytes = rest.into_bytes();
    for (index, (term, hash)) in entries {
        bytes.extend_from_slice(&index.to_le_bytes());
        bytes.extend_from_slice(&term.to_le_bytes());
        bytes.extend_from_slice(hash);
    }
    crate::trace::digest(&bytes)
}

/// An observation as a line of the trace. Long ones are shortened to a digest.
struct TraceLine<'a>(&'a Seen);

impl std::fmt::Display for TraceLine<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self.0 {
            Seen::Durable { host, log } => {
                let (group, replica, entries) = (log.group, log.replica, log.entries.len());
                let digest = digest_of(log);
                write!(f, "durable host {host} group {group} replica {replica} entries {entries} {digest}")
            }
            Seen::State { host, group, replica, applied, hash } => {
                write!(
                    f,
                    "state host {host} group {group} replica {replica} applied {applied} \
                     {:02x}{:02x}{:02x}{:02x}",
                    hash[0], hash[1], hash[2], hash[3]
                )
            }
            other => write!(f, "{other:?}"),
        }
    }
}
