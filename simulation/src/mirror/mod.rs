//! The world of the profile `mirror`: two or three hosts, each with a real [`Replica`].
//!
//! It has no nodes. A model of the log orders the changes of the record, and a model of the server
//! drives each replica. All parts take turns, in steps of [`STEP_MS`].
//!
//! [`Replica`]: longshore_mirror::Replica

mod application;
mod blocks;
mod faults;
mod host;
mod log;
mod network;
mod operator;
mod storage;
mod tampering;

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::time::Duration;

use longshore_mirror::{CopyId, Member, Mode, Progress, Record, Status, Tuning};
use rand::RngExt;
use rand::rngs::SmallRng;

use self::faults::Faults;
use self::host::Host;
use self::log::Log;
use self::network::Network;
use crate::observation::Seen;
use crate::observation::mirror::{Conditions, MirrorEvent, Survey};
use crate::plan::Plan;
use crate::recorder::Recorder;
use crate::{random, runtime};

const STEP_MS: u64 = 10;
const SURVEY_MS: u64 = 200;
/// Small, so that queues overflow and checks happen within seconds.
const TUNING: Tuning = Tuning { chunk_bytes: 8 << 10, queue_bytes: 48 << 10, check_every_ms: 6_000 };
const IMAGE_CHUNKS_FIRST: u64 = 36;
const IMAGE_CHUNKS_MAX: u64 = 80;
/// A home, its mirror, and a host that can replace either.
const HOSTS_MAX: usize = 3;

/// Runs the faults, and then waits until the copies are in sync.
pub async fn run(plan: &Plan, recorder: &Recorder) {
    let mut world = World::new(plan, recorder);
    while world.now_ms < plan.fault_ms + plan.settle_ms {
        runtime::sleep_global(Duration::from_millis(STEP_MS)).await;
        world.step();
        if world.is_healing() && world.is_calm() && world.is_in_sync() && world.is_idle() {
            break;
        }
    }
    world.survey();
}

struct World<'a> {
    recorder: &'a Recorder,
    random: SmallRng,
    now_ms: u64,
    fault_ms: u64,
    /// The index of a host is its node's id in the record.
    hosts: Vec<Host>,
    log: Log,
    network: Network,
    faults: Faults,
    /// What `seal` has last returned, by the version of the record.
    seals: BTreeMap<u64, u64>,
    /// The last term whose home has learned of it.
    begun_term: u64,
    conditions: Conditions,
    last_copy: u64,
    last_write: u32,
}

impl<'a> World<'a> {
    fn new(plan: &Plan, recorder: &'a Recorder) -> Self {
        let mut random = random::stream(plan.seed, "mirror");
        let mode = if random.random_ratio(2, 3) { Mode::Automatic } else { Mode::Manual };
        let record = Record::new(1, Member { node: 0, copy: CopyId(1) }, mode);
        let mut world = Self {
            recorder,
            random,
            now_ms: 0,
            fault_ms: plan.fault_ms,
            hosts: (0..plan.fleet.hosts.len().clamp(2, HOSTS_MAX)).map(|_| Host::new(record)).collect(),
            log: Log::new(record),
            network: Network::default(),
            faults: Faults::new(plan.seed),
            seals: BTreeMap::new(),
            begun_term: 0,
            conditions: Conditions::default(),
            last_copy: 0,
            last_write: 0,
        };
        world.report(MirrorEvent::Committed(record));
        world.create_copy(0);
        world
    }

    fn step(&mut self) {
        self.now_ms += STEP_MS;
        self.inject_faults();
        self.operate();
        self.commit_proposals();
        self.report_conditions();
        for host in 0..self.hosts.len() {
            self.run_host(host);
        }
        if self.now_ms.is_multiple_of(SURVEY_MS) {
            self.watch_files();
            self.survey();
        }
    }

    fn report(&self, event: MirrorEvent) {
        self.recorder.see(Seen::Mirror(Box::new(event)));
    }

    fn survey(&mut self) {
        let copies = self.hosts.iter_mut().filter_map(Host::state).collect();
        self.report(MirrorEvent::Surveyed(Survey {
            record: self.log.record,
            copies,
            is_idle: self.is_idle(),
        }));
    }

    fn report_conditions(&mut self) {
        let home = self.home();
        let known = self.status(home).map(|status| status.record);
        let mirror = known.and_then(|record| record.mirror).map(|mirror| mirror.node as usize);
        let conditions = Conditions {
            term: self.log.record.term,
            is_home_running: self.is_running(home),
            is_mirror_running: mirror.is_some_and(|mirror| self.is_running(mirror)),
            is_link_cut: mirror.is_some_and(|mirror| self.is_cut(home, mirror)),
            is_link_slow: self.network.is_slow(self.now_ms),
            can_go_alone: known.is_some_and(|record| record.mode == Mode::Manual) || self.is_log_prompt(home),
        };
        if conditions != self.conditions {
            self.conditions = conditions;
            self.report(MirrorEvent::Conditions(conditions));
        }
    }

    /// The host of the record's home.
    fn home(&self) -> usize {
        self.log.record.home.node as usize
    }

    /// The host of the record's mirror, if that copy exists.
    fn mirror(&self) -> Option<usize> {
        let Member { node, copy } = self.log.record.mirror?;
        (self.hosts[node as usize].storage.as_ref()?.copy == copy).then_some(node as usize)
    }

    fn status(&self, host: usize) -> Option<Status> {
        self.hosts[host].status()
    }

    fn is_healing(&self) -> bool {
        self.now_ms >= self.fault_ms
    }

    /// Whether the record and both copies agree that they are in sync.
    fn is_in_sync(&self) -> bool {
        let record = self.log.record;
        let is_in = |host: usize, progress: Progress| {
            self.status(host).is_some_and(|status| {
                status.record == record && status.progress == progress && status.doubt.is_none()
            })
        };
        record.in_sync
            && self.status(self.home()).is_some_and(|status| status.may_mount && status.proposal.is_none())
            && is_in(self.home(), Progress::Mirrored)
            && self.mirror().is_some_and(|mirror| is_in(mirror, Progress::Following))
    }

    fn is_idle(&self) -> bool {
        let application = self.hosts[self.home()].application.as_ref();
        application
            .is_some_and(|application| application.term == self.log.record.term && application.is_idle())
    }

    fn percent(&mut self, chance: u32) -> bool {
        self.random.random_ratio(chance, 100)
    }

    /// A time that is this many milliseconds ahead.
    fn after(&mut self, ms: RangeInclusive<u64>) -> u64 {
        self.now_ms + self.random.random_range(ms)
    }
}
