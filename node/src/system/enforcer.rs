//! The guard's second duty: it kills the containers of a lease that has ended. For that it needs
//! neither the node, nor dockerd, nor a disk.
//!
//! On a socket of its own, it reads a line of JSON with an order and answers with another. One
//! thread does that, one kills, and one keeps a note for the guard's next start.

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
/// A longer time between two looks means that the guard has stalled. See [`Reprieve`].
const STALL_MS: u64 = 1_000;
const REPRIEVE_MS: u64 = 4_000;

#[derive(Default)]
struct Shared {
    lease: Mutex<GuardedLease>,
    changed: Condvar,
}

/// Rust's `Instant` stands still while the host is suspended.
fn now_ms() -> u64 {
    let now = rustix::time::clock_gettime(ClockId::Boottime);
    now.tv_sec.unsigned_abs() * 1_000 + now.tv_nsec.unsigned_abs() / 1_000_000
}

fn boot_id() -> String {
    std::fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap_or_default()
}

/// Returns whether these containers had no process left.
fn kill(containers: &[String]) -> bool {
    Freezer::find(containers).is_ok_and(|groups| groups.iter().filter(|group| !group.kill()).count() == 0)
}

/// Starts the threads, which run until the process is ended.
#[expect(clippy::disallowed_methods, reason = "the guard runs outside the simulated world only")]
pub(super) fn start(data_dir: &Path, listener: UnixListener) {
    // Only the pages in use. Without the right to lock them, the guard works as long as the disk
    // does.
    let _ = rustix::mm::mlockall(MlockAllFlags::CURRENT | MlockAllFlags::FUTURE | MlockAllFlags::ONFAULT);
    let (shared, note) = (Arc::new(Shared::default()), data_dir.join(NOTE));
    let noted = std::fs::read(&note).unwrap_or_default();
    let noted = serde_json::Deserializer::from_slice(&noted).into_iter::<(String, GuardedLease)>().next();
    if let Some((_, lease)) = noted.and_then(Result::ok).filter(|(boot, _)| *boot == boot_id()) {
        *shared.lease.lock() = GuardedLease { is_complete: false, ..lease };
    }
    let (enforced, kept) = (Arc::clone(&shared), Arc::clone(&shared));
    std::thread::spawn(move || enforce(&enforced));
    std::thread::spawn(move || keep_note(&kept, &note));
    std::thread::spawn(move || {
        for stream in listener.incoming() {
            // A node that goes away is no error of the guard.
            let _ = stream.and_then(|stream| answer(&shared, &stream));
        }
    });
}

fn answer(shared: &Shared, mut stream: &UnixStream) -> io::Result<()> {
    stream.set_read_timeout(Some(NODE_TIMEOUT))?;
    stream.set_write_timeout(Some(NODE_TIMEOUT))?;
    let mut line = String::new();
    BufReader::new(stream.take(ORDER_BYTES_MAX)).read_line(&mut line)?;
    let order: LeaseOrder = serde_json::from_str(&line)?;
    // Without a reply, the node does not count on a guard that cannot kill.
    Freezer::top()?;
    if let LeaseOrder::Bind { containers, .. } = &order {
        // That brings the code of the search into the locked memory.
        Freezer::find(containers)?;
    }
    let (is_surrender, mut lease) = (matches!(order, LeaseOrder::Surrender { .. }), shared.lease.lock());
    if order != LeaseOrder::Look {
        lease.obey(order);
        shared.changed.notify_all();
    }
    let mut report = GuardReport { lease: lease.clone(), now_ms: now_ms(), has_stopped_all: false };
    drop(lease);
    report.has_stopped_all = is_surrender && kill(&report.lease.forbidden(report.now_ms));
    stream.write_all(format!("{}\n", serde_json::to_string(&report)?).as_bytes())
}

/// A guard that has stalled could take no renewal, although the lease may still be open. So it
/// freezes the containers instead of killing them, and gives the node time to renew.
#[derive(Default)]
struct Reprieve {
    until_ms: u64,
    frozen: Vec<String>,
}

impl Reprieve {
    /// Returns those of the forbidden containers that must be killed.
    fn spare(&mut self, lease: &GuardedLease, now_ms: u64) -> Vec<String> {
        let (forbidden, for_good) = (lease.forbidden(now_ms), lease.forbidden(0));
        let is_spared = |id: &String| now_ms < self.until_ms && !for_good.contains(id);
        let (spared, doomed): (Vec<_>, Vec<_>) = forbidden.iter().cloned().partition(is_spared);
        self.frozen.retain(|id| !forbidden.contains(id));
        set_frozen(&self.frozen, false);
        self.frozen = spared;
        if set_frozen(&self.frozen, true) { doomed } else { forbidden }
    }
}

/// Returns whether that has worked.
fn set_frozen(containers: &[String], freezes: bool) -> bool {
    containers.is_empty()
        || Freezer::find(containers)
            .is_ok_and(|all| all.iter().filter(|it| it.set(freezes).is_err()).count() == 0)
}

fn enforce(shared: &Shared) {
    let (mut lease, mut reprieve, mut looked) = (shared.lease.lock(), Reprieve::default(), now_ms());
    loop {
        let began = now_ms();
        if began - std::mem::replace(&mut looked, began) > STALL_MS && reprieve.frozen.is_empty() {
            reprieve.until_ms = began + REPRIEVE_MS;
        }
        let doomed = reprieve.spare(&lease, began);
        // With the lock, so that a container that the node may start again is not killed
        // afterwards.
        let pause_ms = match doomed.is_empty() && reprieve.frozen.is_empty() {
            true => lease.until_ms.saturating_sub(began).clamp(1, WATCH_MS),
            false => {
                kill(&doomed);
                SEARCH_MS.max((now_ms() - began) * SEARCH_PART).min(WATCH_MS)
            }
        };
        if lease.sessions.values().all(|(_, containers)| containers.is_empty()) {
            shared.changed.wait(&mut lease);
            looked = now_ms();
        } else {
            shared.changed.wait_for(&mut lease, Duration::from_millis(pause_ms));
        }
    }
}

/// The note is neither synced nor truncated, which would write to the disk every second. It is of
/// no use after a reboot, and what follows its first value is ignored.
fn keep_note(shared: &Shared, note: &Path) {
    let (boot, mut noted) = (boot_id(), shared.lease.lock().clone());
    loop {
        let mut lease = shared.lease.lock();
        shared.changed.wait_while(&mut lease, |lease| *lease == noted);
        noted = lease.clone();
        drop(lease);
        let file = std::fs::File::options().write(true).create(true).truncate(false).mode(0o600).open(note);
        // After a start without a note, the node tells the guard everything again.
        let _ = file.and_then(|file| file.write_all_at(&serde_json::to_vec(&(&boot, &noted))?, 0));
    }
}

/// The node's end. `None`: no guard has answered.
pub(super) async fn order(data_dir: &Path, order: LeaseOrder) -> Option<GuardReport> {
    let Ok(stream) = tokio::net::UnixStream::connect(data_dir.join(SOCKET)).await else {
        if order == LeaseOrder::Complete {
            // No session counts on the guard any more, so its next start must kill nothing.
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
