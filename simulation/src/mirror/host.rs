//! A host, and the server that drives its replica.

use longshore_mirror::{CopyId, Member, Record, Replica, Role, Status, TICK_MS};
use rand::RngExt;

use super::application::Application;
use super::storage::Storage;
use super::{IMAGE_CHUNKS_FIRST, TUNING, World};
use crate::observation::mirror::{CopyState, MirrorEvent};

/// How often the server repeats the replica's proposal.
const PROPOSE_MS: u64 = 200;
/// Steps of work in one turn.
const WORK_MAX: u32 = 48;

/// How a process ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Ending {
    /// The shared memory and the mount stay.
    Kill,
    PowerCut,
}

/// The end of a process, and the time until the next one.
#[derive(Debug, Clone, Copy)]
pub(super) struct Outage {
    pub(super) ending: Ending,
    pub(super) ms: u64,
}

impl Outage {
    pub(super) const RESTART: Self = Self { ending: Ending::Kill, ms: 100 };
}

pub(super) struct Host {
    pub(super) storage: Option<Storage>,
    pub(super) replica: Option<Replica>,
    pub(super) application: Option<Application>,
    /// The latest record that the host's node has. It survives a power cut.
    pub(super) known: Record,
    /// Counts the ends of processes. A connection belongs to one process.
    pub(super) process: u64,
    pub(super) starts_ms: u64,
    pub(super) powerless_until_ms: u64,
    pub(super) paused_until_ms: u64,
    pub(super) full_until_ms: u64,
    /// What happens when the disk goes down in the middle of a call.
    pub(super) armed: Option<Outage>,
    /// A call of the disk is about to fail.
    pub(super) is_disk_failing: bool,
    /// What follows once the replica has settled.
    pub(super) stopping: Option<Outage>,
    next_tick_ms: u64,
    next_proposal_ms: u64,
}

impl Host {
    pub(super) fn new(known: Record) -> Self {
        Self {
            storage: None,
            replica: None,
            application: None,
            known,
            process: 0,
            starts_ms: 0,
            powerless_until_ms: 0,
            paused_until_ms: 0,
            full_until_ms: 0,
            armed: None,
            is_disk_failing: false,
            stopping: None,
            next_tick_ms: 0,
            next_proposal_ms: 0,
        }
    }

    pub(super) fn status(&self) -> Option<Status> {
        self.replica.as_ref().map(Replica::status)
    }

    pub(super) fn state(&mut self) -> Option<CopyState> {
        let status = self.status();
        Some(self.storage.as_mut()?.state(status))
    }
}

impl World<'_> {
    pub(super) fn is_running(&self, host: usize) -> bool {
        self.hosts[host].replica.is_some() && self.hosts[host].paused_until_ms <= self.now_ms
    }

    /// Replaces whatever the host has by a new copy.
    pub(super) fn create_copy(&mut self, host: usize) -> Member {
        self.unmount(host);
        self.end_process(host, Outage::RESTART);
        self.last_copy += 1;
        let storage = Storage::new(CopyId(self.last_copy));
        let size = IMAGE_CHUNKS_FIRST * TUNING.chunk_bytes as u64;
        Replica::create(Box::new(storage.disk.clone()), storage.copy, self.log.record, size, TUNING)
            .expect("a new disk has no faults");

        let member = Member { node: host as u64, copy: storage.copy };
        self.hosts[host].storage = Some(storage);
        member
    }

    /// Calls the replica. `None`: the host has no process, or the process has ended in the call.
    /// The result and the bytes that the call has queued are then lost.
    pub(super) fn call<T>(&mut self, host: usize, call: impl FnOnce(&mut Replica) -> T) -> Option<T> {
        let result = call(self.hosts[host].replica.as_mut()?);
        self.has_survived_call(host).then_some(result)
    }

    fn has_survived_call(&mut self, host: usize) -> bool {
        let storage = self.hosts[host].storage.as_ref().expect("a process has files");
        let copy = storage.copy;
        let is_down = storage.disk.is_down();
        if storage.take_failure() {
            self.hosts[host].is_disk_failing = false;
            self.recorder.count("faults", "failed_disk_call");
            self.report(MirrorEvent::DiskFailed { copy });
        }
        if is_down {
            let outage = self.hosts[host].armed.expect("only a fault takes a disk down");
            self.recorder.count("faults", "end_within_a_call");
            self.end_process(host, outage);
        }
        !is_down
    }

    pub(super) fn end_process(&mut self, index: usize, outage: Outage) {
        if outage.ending == Ending::PowerCut {
            self.unmount(index);
        }
        let surviving_percent = [0, 50, 50, 100][self.random.random_range(0..4)];
        let host = &mut self.hosts[index];
        host.replica = None;
        host.process += 1;
        host.starts_ms = self.now_ms + outage.ms;
        host.paused_until_ms = 0;
        host.armed = None;
        host.is_disk_failing = false;
        host.stopping = None;
        host.application.iter_mut().for_each(Application::note_end_of_server);

        let Some(storage) = &host.storage else { return };
        storage.note_end_of_process();
        if outage.ending == Ending::PowerCut {
            host.powerless_until_ms = host.starts_ms;
            storage.lose_power(|| self.random.random_ratio(surviving_percent, 100));
        }
        // Deleted files exist only while they are open.
        if storage.is_deleted() {
            host.storage = None;
            self.unmount(index);
        }
    }

    fn start_process(&mut self, host: usize) {
        let Some(storage) = &mut self.hosts[host].storage else { return };
        let opened = storage.open(self.now_ms);
        if self.has_survived_call(host) {
            // After a failed call, the next turn tries again.
            self.hosts[host].replica = opened.ok();
        }
    }

    /// One turn of the server.
    pub(super) fn run_host(&mut self, host: usize) {
        self.learn_record(host);
        if self.hosts[host].replica.is_none() && self.hosts[host].starts_ms <= self.now_ms {
            self.start_process(host);
        }
        if !self.is_running(host) {
            return;
        }

        self.observe(host, self.hosts[host].known);
        let now_ms = self.now_ms;
        if self.hosts[host].next_tick_ms <= now_ms {
            self.hosts[host].next_tick_ms = now_ms + TICK_MS;
            self.call(host, |replica| replica.tick(now_ms));
        }
        self.receive(host);
        self.work(host);
        self.run_application(host);
        self.work(host);
        self.dial(host);
        self.repeat_proposal(host);
        self.stop_if_settled(host);
    }

    pub(super) fn observe(&mut self, host: usize, record: Record) {
        self.call(host, |replica| replica.observe(record));
        self.unmount_if_stopped(host);
        self.report_takeover(host);
    }

    fn work(&mut self, host: usize) {
        // A short turn leaves work for later, so that requests come between any two steps.
        for _ in 0..self.random.random_range(1..=WORK_MAX) {
            self.send(host);
            self.answer_flushes(host);
            if self.call(host, Replica::work) != Some(true) {
                break;
            }
        }
        self.unmount_if_stopped(host);
        self.report_takeover(host);
    }

    fn report_takeover(&mut self, host: usize) {
        let Some(status) = self.status(host) else { return };
        let term = status.record.term;
        if status.role == Role::Home && term > self.begun_term {
            self.begun_term = term;
            let state = self.hosts[host].state().expect("a process has files");
            self.report(MirrorEvent::TookOver { term, state, sealed_ms: self.log.sealed_ms });
            // The checkers have just judged its data, so a damage was harmless or is mended.
            self.forget_damage(host);
        }
    }

    fn repeat_proposal(&mut self, host: usize) {
        if self.hosts[host].next_proposal_ms <= self.now_ms
            && let Some(proposal) = self.status(host).and_then(|status| status.proposal)
        {
            self.hosts[host].next_proposal_ms = self.now_ms + PROPOSE_MS;
            if !self.is_cut_from_log(host) {
                self.propose(proposal);
            }
        }
    }

    fn stop_if_settled(&mut self, host: usize) {
        let Some(outage) = self.hosts[host].stopping else { return };
        self.unmount(host);
        if self.call(host, Replica::settle) != Some(true) {
            return;
        }
        self.hosts[host].replica.take().expect("it has just settled").close();
        if self.has_survived_call(host) {
            self.recorder.count("ends", "closed");
            self.end_process(host, outage);
        }
    }
}
