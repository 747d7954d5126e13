//! Each promise, broken and kept in a few events.

use crate::checkers::Checker;
use crate::observation::applications::*;
use crate::observation::{Observation, Seen};
use crate::plan::HostId;
use crate::plan::applications::{ApplicationLoad, ProjectShape, Protection, VolumeKind};
use crate::plan::expand::{Options, expand};
use crate::plan::profile::Profile;

const WELL: HostCondition = HostCondition {
    has_engine: true,
    has_node: true,
    has_majority: true,
    is_reachable: true,
    is_lost: false,
};
const CUT_OFF: HostCondition = HostCondition { has_majority: false, is_reachable: false, ..WELL };

/// Three hosts, and the project `shop`, whose database has run on h1 for two minutes.
struct Story {
    checkers: Vec<Box<dyn Checker>>,
    now_ms: u64,
    /// The names of the checkers that have objected.
    broken: Vec<String>,
}

fn shop() -> String {
    "shop".to_owned()
}

impl Story {
    fn new() -> Self {
        let mut plan = expand(0, &Options { profile: Profile::Applications, ..Options::default() });
        let project = ProjectShape {
            has_names: false,
            routine: Default::default(),
            name: shop(),
            on: 1,
            database: Some(VolumeKind::Named),
            protection: Protection::Points,
            worker: false,
            web: false,
            sidecar: false,
            job_ms: None,
            is_exclusive: false,
        };
        plan.load.applications = Some(ApplicationLoad {
            question: None,
            projects: vec![project],
            asks: true,
            has_real_timings: true,
            notifies: false,
        });
        plan.faults.clear();
        let mut story = Self { checkers: super::all(&plan), now_ms: 0, broken: Vec::new() };
        story
            .hosts(WELL)
            .tell(AppEvent::Commanded { project: shop() })
            .wait(1)
            .start(1, 1, DATABASE)
            .write(1, 1, None);
        story.tell(AppEvent::Settled { project: shop(), wanted: vec![DATABASE.to_owned()] }).wait(120);
        story
    }

    fn see(&mut self, seen: Seen) -> &mut Self {
        let observation = Observation { at_ns: self.now_ms * 1_000_000, seen };
        let broken = self.checkers.iter_mut().filter_map(|checker| checker.see(&observation).err());
        self.broken.extend(broken.map(|violation| violation.checker));
        self.broken.dedup();
        self
    }

    fn tell(&mut self, event: AppEvent) -> &mut Self {
        self.see(Seen::App(event))
    }

    fn hosts(&mut self, first: HostCondition) -> &mut Self {
        self.tell(AppEvent::Hosts(vec![first, WELL, WELL]))
    }

    fn wait(&mut self, seconds: u64) -> &mut Self {
        for _ in 0..seconds {
            self.now_ms += 1_000;
            self.tell(AppEvent::Tick { unserved: Vec::new() });
        }
        self
    }

    fn start(&mut self, host: HostId, start: u64, service: &str) -> &mut Self {
        let labels = [(PROJECT_LABEL, "shop"), (SERVICE_LABEL, service), (VERSION_LABEL, "0")];
        let labels = labels.map(|(label, value)| (label.to_owned(), value.to_owned())).into();
        self.see(Seen::ContainerStarted { host, start, name: service.to_owned(), labels })
    }

    fn end(&mut self, start: u64) -> &mut Self {
        self.see(Seen::ContainerEnded { host: 1, start, code: 0 })
    }

    fn crash(&mut self) -> &mut Self {
        self.tell(AppEvent::Mishap { host: 1, project: shop(), mishap: Mishap::Crash }).end(1)
    }

    /// It is the first write of a start unless it continues the entry before it.
    fn write(&mut self, host: HostId, entry: u64, parent: Option<u64>) -> &mut Self {
        let (service, is_first) = ((shop(), DATABASE.to_owned()), parent != Some(entry - 1));
        self.tell(AppEvent::Wrote { host, service, entry, parent, is_first })
    }

    fn claim(&mut self, claim: Claim) -> &mut Self {
        self.tell(AppEvent::Claimed { by: 2, asked_ms: self.now_ms, claim })
    }
}

#[test]
fn automatic_failover_may_lose_its_limit_and_only_from_a_host_in_trouble() {
    let broken = |first: HostCondition, seconds| {
        let mut story = Story::new();
        story
            .tell(AppEvent::Leased { project: shop(), max_loss_ms: 20_000 })
            .write(1, 2, Some(1))
            .wait(seconds);
        story.hosts(first).write(1, 3, Some(2)).end(1).start(2, 2, DATABASE).write(2, 9, Some(1));
        story.broken
    };
    assert_eq!(broken(CUT_OFF, 20), [""; 0]);
    assert_eq!(broken(CUT_OFF, 21), ["data"]);
    assert_eq!(broken(WELL, 1), ["data"]);
}

#[test]
fn start_on_an_empty_volume_needs_a_command() {
    assert_eq!(Story::new().crash().start(1, 2, DATABASE).write(1, 9, None).broken, ["data"]);
    let allowed = AppEvent::Allowed { project: shop(), back_to_ms: None };
    assert_eq!(Story::new().tell(allowed).crash().start(1, 2, DATABASE).write(1, 9, None).broken, [""; 0]);
}

#[test]
fn second_database_is_excused_only_by_the_word_that_the_first_is_off() {
    assert_eq!(Story::new().hosts(CUT_OFF).start(2, 2, DATABASE).broken, ["one-writer"]);
    assert_eq!(Story::new().tell(AppEvent::DeclaredOff { host: 1 }).start(2, 2, DATABASE).broken, [""; 0]);
}

#[test]
fn container_ends_for_a_reason_and_is_back_also_without_a_majority() {
    assert_eq!(Story::new().end(1).start(1, 2, DATABASE).wait(1).broken, ["uptime"]);
    assert_eq!(Story::new().hosts(CUT_OFF).crash().wait(10).start(1, 2, DATABASE).wait(60).broken, [""; 0]);
    assert_eq!(Story::new().hosts(CUT_OFF).crash().wait(20).broken, ["uptime"]);
}

#[test]
fn claim_must_have_been_true_a_moment_ago() {
    let running = |version| Claim::Running { project: shop(), services: vec![DATABASE.to_owned()], version };
    assert_eq!(Story::new().claim(running(Some(0))).claim(Claim::NoProblem).broken, [""; 0]);
    assert_eq!(Story::new().claim(running(Some(1))).broken, ["truth"]);
    assert_eq!(Story::new().crash().wait(9).claim(running(None)).broken, [""; 0]);
    assert_eq!(Story::new().crash().wait(11).claim(running(None)).broken, ["truth"]);
    assert_eq!(Story::new().crash().wait(16).claim(Claim::NoProblem).broken, ["truth"]);
    assert_eq!(Story::new().claim(Claim::Drained { host: 1 }).broken, ["truth"]);
}

#[test]
fn job_runs_again_only_if_its_host_could_not_report_its_end() {
    assert_eq!(Story::new().start(1, 2, JOB).end(2).wait(9).start(2, 3, JOB).broken, ["once"]);
    assert_eq!(Story::new().start(1, 2, JOB).hosts(CUT_OFF).end(2).wait(9).start(2, 3, JOB).broken, [""; 0]);
}

#[test]
fn hint_that_fails_breaks_the_promise() {
    assert_eq!(Story::new().tell(AppEvent::Followed(Err("it fails".to_owned()))).broken, ["hints"]);
}
