//! The guard's second duty: it freezes the containers of a lease that has ended. For that it needs
//! neither the node, nor dockerd, nor a disk. They go on if the lease is renewed after all, and the
//! node has them killed once they run elsewhere.
//!
//! On a socket of its own, it reads a line of JSON with an order and answers with another. One
//! thread does that, one freezes, and one keeps a note for the guard's next start.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use longshore_core::Runtime;
use parking_lot::{Condvar, Mutex};
use rustix::mm::MlockAllFlags;
use rustix::time::ClockId;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt};

use super::freezer::Freezer;
use crate::ports::{GuardReport, GuardedLease, LeaseOrder};

pub(super) const SOCKET: &str = "lease.sock";
const NOTE: &str = "guard.lease";
const ORDER_BYTES_MAX: u64 = 1 << 20;
/// How long the guard waits for a node that has connected, and the node for its guard.
const NODE_TIMEOUT: Duration = Duration::from_secs(1);
const GUARD_TIMEOUT: Duration = Duration::from_secs(2);
/// Longest sleep while a lease holds. A sleep does not count the time that the host is suspended.
const WATCH_MS: u64 = 100;
/// Between two searches for forbidden containers. An engine takes longer from making a control
/// group to starting its program.
const SEARCH_MS: u64 = 20;
/// Searching takes at most this part of a processor.
const SEARCH_PART: u64 = 10;

/// What the threads of the guard share.
#[derive(Default)]
pub(super) struct Enforcer {
    state: Mutex<State>,
    changed: Condvar,
}

#[derive(Clone, Default, PartialEq)]
struct State {
    lease: GuardedLease,
    /// The groups to thaw once their containers may run. Those that a user has paused are not.
    frozen: Vec<Freezer>,
    /// Forbidden containers that the node wants killed. With cgroup v1, they would not die if they
    /// were frozen again.
    doomed: Vec<String>,
    /// The groups that a backup has paused. Only the end of that pause thaws them.
    paused: Vec<Freezer>,
}

/// Rust's `Instant` stands still while the host is suspended.
fn now_ms() -> u64 {
    let now = rustix::time::clock_gettime(ClockId::Boottime);
    now.tv_sec.unsigned_abs() * 1_000 + now.tv_nsec.unsigned_abs() / 1_000_000
}

fn boot_id() -> String {
    std::fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap_or_default()
}

/// Starts the threads, which run until the process is ended.
#[expect(clippy::disallowed_methods, reason = "the guard runs outside the simulated world only")]
pub(super) fn start(data_dir: &Path, listener: UnixListener) -> Arc<Enforcer> {
    // Only the pages in use. Without the right to lock them, the guard works as long as the disk
    // does.
    let _ = rustix::mm::mlockall(MlockAllFlags::CURRENT | MlockAllFlags::FUTURE | MlockAllFlags::ONFAULT);
    let note = data_dir.join(NOTE);
    let state = Mutex::new(read_note(&note).unwrap_or_default());
    let enforcer = Arc::new(Enforcer { state, changed: Condvar::new() });

    let [enforcing, noting, answering] = [(); 3].map(|()| Arc::clone(&enforcer));
    std::thread::spawn(move || enforcing.enforce());
    std::thread::spawn(move || noting.keep_note(&note));
    std::thread::spawn(move || {
        for stream in listener.incoming() {
            // A node that goes away is no error of the guard.
            let _ = stream.and_then(|stream| answering.answer(&stream));
        }
    });
    enforcer
}

/// `None`: there is none from this boot.
fn read_note(note: &Path) -> Option<State> {
    let bytes = std::fs::read(note).ok()?;
    let (boot, lease) =
        serde_json::Deserializer::from_slice(&bytes).into_iter::<(String, GuardedLease)>().next()?.ok()?;
    // The frozen groups are the second value, which a guard before release 0.27.0 has not written.
    let frozen = serde_json::Deserializer::from_slice(&bytes).into_iter::<serde_json::Value>().nth(1);
    let frozen = frozen.and_then(|value| serde_json::from_value(value.ok()?).ok()).unwrap_or_default();
    (boot == boot_id()).then(|| State {
        lease: GuardedLease { is_complete: false, ..lease },
        frozen,
        ..State::default()
    })
}

/// Those of the containers that had a process when `had_none` has looked at their groups.
fn alive(containers: &[String], had_none: fn(&Freezer) -> bool) -> io::Result<Vec<String>> {
    let mut groups = Freezer::find(containers)?;
    groups.retain(|group| !had_none(group));
    Ok(containers.iter().filter(|id| groups.iter().any(|group| group.is_of(id))).cloned().collect())
}

impl State {
    /// Takes over groups that an earlier guard may have frozen.
    fn thaw_later(&mut self, mut groups: Vec<Freezer>) {
        // One that runs would be logged as frozen.
        groups.retain(|group| group.is_set().unwrap_or(true) && !self.paused.contains(group));
        self.frozen.extend(groups);
    }

    /// Freezes the forbidden containers, and thaws the others. Returns the groups of the former.
    fn apply(&mut self, now_ms: u64) -> io::Result<Vec<Freezer>> {
        let forbidden = self.lease.forbidden(now_ms);
        self.doomed.retain(|id| forbidden.contains(id));
        self.frozen.retain(|group| {
            let is_forbidden = forbidden.iter().any(|id| group.is_of(id));
            // A group that has vanished can be neither thawed nor read.
            is_forbidden || group.set(false).is_err() && group.is_set().is_ok()
        });
        if forbidden.is_empty() {
            return Ok(Vec::new());
        }

        let groups = Freezer::find(&forbidden)?;
        for group in &groups {
            if self.doomed.iter().any(|id| group.is_of(id)) {
                group.kill();
                continue;
            }
            if !group.is_set().unwrap_or(false) && !self.frozen.contains(group) {
                self.frozen.push(group.clone());
            }
            // Again and again: with cgroup v1, a process that was being forked may have been
            // missed.
            if group.set(true).is_err() {
                group.kill();
            }
        }
        Ok(groups)
    }
}

impl Enforcer {
    pub(super) fn begin_pause(&self, groups: &[Freezer]) {
        self.state.lock().paused = groups.to_vec();
    }

    /// Thaws a group after a pause, unless its lease has ended meanwhile.
    pub(super) fn end_pause(&self, group: &Freezer) -> io::Result<()> {
        let mut state = self.state.lock();
        state.paused.retain(|paused| paused != group);
        if !state.lease.forbidden(now_ms()).iter().any(|id| group.is_of(id)) {
            return group.set(false);
        }
        state.frozen.push(group.clone());
        self.changed.notify_all();
        Ok(())
    }

    fn answer(&self, mut stream: &UnixStream) -> io::Result<()> {
        stream.set_read_timeout(Some(NODE_TIMEOUT))?;
        stream.set_write_timeout(Some(NODE_TIMEOUT))?;
        let mut line = String::new();
        BufReader::new(stream.take(ORDER_BYTES_MAX)).read_line(&mut line)?;
        let order: LeaseOrder = serde_json::from_str(&line)?;
        // Without a reply, the node does not count on a guard that cannot freeze.
        Freezer::top()?;
        let report = self.obey(order)?;
        stream.write_all(format!("{}\n", serde_json::to_string(&report)?).as_bytes())
    }

    fn obey(&self, order: LeaseOrder) -> io::Result<GuardReport> {
        let mut state = self.state.lock();
        let mut found = Vec::new();
        match &order {
            // That brings the code of the search into the locked memory.
            LeaseOrder::Bind { containers, .. } => drop(Freezer::find(containers)?),
            LeaseOrder::Thaw { containers } => state.thaw_later(Freezer::find(containers)?),
            LeaseOrder::Kill { containers } => {
                state.doomed.retain(|id| !containers.contains(id));
                state.doomed.extend_from_slice(containers);
                found = alive(containers, Freezer::kill)?;
            }
            LeaseOrder::Survey { containers } => found = alive(containers, Freezer::is_empty)?,
            _ => {}
        }

        let is_surrender = matches!(order, LeaseOrder::Surrender { .. });
        if order != LeaseOrder::Look {
            state.lease.obey(order);
            self.changed.notify_all();
        }
        let now_ms = now_ms();
        let is_still = |group: &Freezer| group.is_empty() || group.is_frozen().unwrap_or(false);
        let has_stopped_all = is_surrender && state.apply(now_ms)?.iter().all(is_still);
        Ok(GuardReport { lease: state.lease.clone(), now_ms, has_stopped_all, freezes: true, alive: found })
    }

    fn enforce(&self) {
        // With the lock, so that a container that the node may start again is not frozen
        // afterwards.
        let mut state = self.state.lock();
        loop {
            let began = now_ms();
            let was_frozen = state.frozen.clone();
            let _ = state.apply(began);
            if state.frozen != was_frozen {
                self.changed.notify_all();
            }

            let is_searching = !state.lease.forbidden(began).is_empty() || !state.frozen.is_empty();
            if is_searching {
                let pause_ms = SEARCH_MS.max((now_ms() - began) * SEARCH_PART).min(WATCH_MS);
                self.changed.wait_for(&mut state, Duration::from_millis(pause_ms));
            } else if state.lease.sessions.values().all(|(_, containers)| containers.is_empty()) {
                self.changed.wait(&mut state);
            } else {
                self.changed.wait_for(&mut state, Duration::from_millis(WATCH_MS));
            }
        }
    }

    /// The note is neither synced nor truncated, which would write to the disk every second. It is
    /// of no use after a reboot, and what follows its two values is ignored.
    fn keep_note(&self, note: &Path) {
        let boot = boot_id();
        let mut noted = self.state.lock().clone();
        loop {
            let mut state = self.state.lock();
            self.changed.wait_while(&mut state, |state| *state == noted);
            let was_frozen = noted.frozen.len();
            noted = state.clone();
            drop(state);

            let write = || {
                let mut bytes = serde_json::to_vec(&(&boot, &noted.lease))?;
                serde_json::to_writer(&mut bytes, &noted.frozen)?;
                let mut options = std::fs::File::options();
                options
                    .write(true)
                    .create(true)
                    .truncate(false)
                    .mode(0o600)
                    .open(note)?
                    .write_all_at(&bytes, 0)
            };
            // After a start without a note, the node tells the guard everything again.
            let _ = write();
            // Only this thread may wait for the journal.
            match noted.frozen.len() {
                frozen if frozen == was_frozen => {}
                0 => tracing::info!("no container is frozen any more"),
                frozen => {
                    tracing::warn!(containers = frozen, "a lease has ended, so its containers are frozen")
                }
            }
        }
    }
}

/// The node's end. `None`: no guard has answered.
pub(super) async fn order(data_dir: &Path, order: LeaseOrder) -> Option<GuardReport> {
    let Ok(stream) = tokio::net::UnixStream::connect(data_dir.join(SOCKET)).await else {
        if order == LeaseOrder::Complete {
            // No session counts on the guard any more, so its next start must freeze nothing.
            let _ = tokio::fs::remove_file(data_dir.join(NOTE)).await;
        }
        return None;
    };
    let asked = async {
        let (mut stream, mut line) = (tokio::io::BufReader::new(stream), String::new());
        stream.write_all(format!("{}\n", serde_json::to_string(&order)?).as_bytes()).await?;
        stream.read_line(&mut line).await?;
        io::Result::Ok(serde_json::from_str(&line)?)
    };
    Runtime::timeout(GUARD_TIMEOUT, asked).await.ok()?.ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn order_to_thaw_does_not_end_the_pause_of_a_backup() {
        let top = tempfile::tempdir().unwrap();
        let [paused, left] = ["paused", "left"].map(|name| {
            let folder = top.path().join(name);
            std::fs::create_dir(&folder).unwrap();
            let group = serde_json::json!({ "folder": folder, "is_v1": false });
            let group: Freezer = serde_json::from_value(group).unwrap();
            group.set(true).unwrap();
            group
        });
        let enforcer = Enforcer::default();
        let thaw_both = || {
            let mut state = enforcer.state.lock();
            state.thaw_later(vec![paused.clone(), left.clone()]);
            state.apply(now_ms()).unwrap();
            [&paused, &left].map(|group| group.is_set().unwrap())
        };

        enforcer.begin_pause(std::slice::from_ref(&paused));
        assert_eq!(thaw_both(), [true, false]);
        enforcer.end_pause(&paused).unwrap();
        paused.set(true).unwrap();
        assert_eq!(thaw_both(), [false, false]);
    }
}
