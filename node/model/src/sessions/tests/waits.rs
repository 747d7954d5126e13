//! The wait before a failover, the handover of a host without an engine, and set-aside writes.

use super::*;
use crate::control::LeaseState;

const THIRD: NodeId = NodeId(3);
const USUAL_HOST: HostTiming = HostTiming { node_lease_ms: 8_000, is_explicit: false };

/// A fleet in which the session's lease has ended, and these nodes have failed.
struct Fleet(&'static [NodeId]);

impl FailoverView for Fleet {
    fn lease(&self, _: NodeId, _: u64) -> LeaseState {
        LeaseState::Closed
    }

    fn last_write(&self, _: &Session, _: NodeId, _: &Point, now: LogTime) -> LogTime {
        now
    }

    fn targets_from(&self, _: &Session, _: &[RunPlan], _: Option<&Point>, _: NodeId) -> Vec<NodeId> {
        vec![THIRD]
    }

    fn has_failed(&self, node: NodeId) -> bool {
        self.0.contains(&node)
    }

    fn is_at_work(&self, node: NodeId) -> bool {
        !self.has_failed(node)
    }

    fn name_of(&self, node: NodeId) -> String {
        node.to_string()
    }

    fn level(&self) -> FormatLevel {
        FormatLevel::LATEST
    }
}

impl Log {
    fn armed() -> Self {
        let mut log = Self::new();
        log.arm(HOME, 7).unwrap();
        log.take_point();
        log
    }

    fn change_failover(&mut self, change: FailoverChange) -> Result<SessionReply, SessionError> {
        self.change(SessionChange::Failover(change))
    }

    fn seen(&self) -> JobId {
        self.info().session.failover.unwrap().changed
    }

    fn due_failover(&self, fleet: &Fleet) -> Option<SessionChange> {
        let info = self.info();
        info.session.failover_change(fleet, &Vec::from_iter(&info.runs), info.now)
    }

    /// Does the failover that the group's leader would begin. Returns its point.
    fn fail_over(&mut self, fleet: &Fleet) -> PointId {
        let Some(SessionChange::Begin(request)) = self.due_failover(fleet) else { panic!("none is due") };
        let point = request.source.as_ref().unwrap().id;
        self.change(SessionChange::Begin(request)).unwrap();
        self.until(None);
        point
    }

    fn save(&mut self, generation: u32) -> PointId {
        let request = JobRequest {
            task: Task::Save,
            source: None,
            target: None,
            is_bounded: false.into(),
            may_retarget: false,
            checked: None,
        };
        self.change(SessionChange::BeginWith { generation, request: Box::new(request) }).unwrap();
        self.report(Report::Captured(Box::new(Point { reason: PointReason::Import, ..point() }))).unwrap();
        self.info().session.points.last().unwrap().id
    }
}

#[test]
fn only_new_projects_without_an_explicit_lease_get_the_usual_wait() {
    let wait_ms = |level, host| {
        let mut log = Log::new();
        log.at.level = level;
        log.arm(HOME, 7).unwrap();
        log.at.level = FormatLevel::LATEST;
        log.arm(HOME, 8).unwrap();
        log.info().session.wanted_term(host).wait_ms
    };
    assert_eq!(wait_ms(FormatLevel::V0_27, USUAL_HOST), 90_000);
    assert_eq!(wait_ms(FormatLevel::V0_26, USUAL_HOST), 10_000);
    assert_eq!(wait_ms(FormatLevel::V0_27, HostTiming { node_lease_ms: 16_000, is_explicit: true }), 19_000);
}

#[test]
fn shorter_wait_never_ends_before_the_lease_that_the_guard_has() {
    let mut log = Log::armed();
    let term = Term { lease_ms: 40_000, wait_ms: 90_000 };
    log.change_failover(FailoverChange::Arm { seen: log.seen(), node: HOME, epoch: 7, term }).unwrap();
    assert!(log.change_failover(FailoverChange::SetWait { wait_ms: 9_999 }).is_err());
    log.change_failover(FailoverChange::SetWait { wait_ms: 10_000 }).unwrap();
    assert_eq!(log.info().session.term(USUAL_HOST), Term { lease_ms: 40_000, wait_ms: 46_000 });

    assert_eq!(log.change_failover(FailoverChange::EndWait { epoch: 6 }), Err(SessionError::Changed));
    log.change_failover(FailoverChange::EndWait { epoch: 7 }).unwrap();
    assert_eq!(log.info().session.term(USUAL_HOST), Term::OVER);
}

#[test]
fn handover_waits_for_its_last_point_and_sets_nothing_aside() {
    let mut log = Log::armed();
    log.change_failover(FailoverChange::HandOver { seen: log.seen(), node: HOME }).unwrap();
    assert!(log.due_failover(&Fleet(&[])).is_none());
    assert!(log.due_failover(&Fleet(&[HOME])).is_some(), "a dead home takes no point");

    log.take_point();
    // Nothing is lost, however long ago that was.
    log.at.time.0 += 600_000;
    assert_eq!(Some(log.fail_over(&Fleet(&[]))), log.info().session.newest().map(|point| point.id));
    assert_eq!((log.place().0, log.info().session.set_aside.len()), (THIRD, 0));
}

#[test]
fn lost_writes_stay_on_record_until_they_are_accepted_or_return() {
    let failed_over = || {
        let mut log = Log::armed();
        log.at.time.0 += 5_000;
        log.fail_over(&Fleet(&[HOME]));
        log
    };
    let mut log = failed_over();
    let session = log.info().session;
    let [entry] = session.set_aside[..] else { panic!("{:?}", session.set_aside) };
    assert_eq!((entry.node, entry.generation, entry.until_ms), (HOME, 1, 5_000));
    assert_eq!(session.last_attempt, None, "a point is due");

    log.change_failover(FailoverChange::Accept { until: LogTime(4_999) }).unwrap();
    assert_eq!(log.info().session.set_aside.len(), 1, "that was an earlier failover");
    log.change_failover(FailoverChange::Accept { until: entry.switched }).unwrap();
    assert!(log.info().session.set_aside.is_empty());

    let mut log = failed_over();
    log.begin(Task::Undo, HOME).unwrap();
    log.until(None);
    assert!(log.info().session.set_aside.is_empty());
}

#[test]
fn host_that_dies_before_its_first_start_is_left_for_the_newest_data() {
    let mut log = Log::armed();
    log.begin(Task::AutoFailover { epoch: 7 }, OTHER).unwrap();
    log.until(None);
    log.at.time.0 += 600_000;
    assert!(log.due_failover(&Fleet(&[HOME, OTHER])).is_some());
    assert!(log.due_failover(&Fleet(&[OTHER])).is_none(), "the old home has newer data");

    let saved = log.save(1);
    assert_eq!(log.fail_over(&Fleet(&[OTHER])), saved);
    assert_eq!((log.place().0, log.info().session.set_aside.len()), (THIRD, 0));
}

#[test]
fn writes_that_a_switch_back_returns_to_are_not_saved() {
    let mut log = Log::armed();
    log.begin(Task::AutoFailover { epoch: 7 }, OTHER).unwrap();
    log.until(Some(Step::Verify));
    log.report(Report::Hold(true)).unwrap();
    log.report(Report::SwitchBack { error: Some("nothing starts".into()) }).unwrap();
    assert!(!log.info().session.is_wholly_saved());

    log.begin(Task::Failover { is_off: true }, THIRD).unwrap();
    log.until(None);
    assert_eq!(Vec::from_iter(log.info().session.set_aside.iter().map(|it| it.node)), [HOME]);
}

#[test]
fn lease_cannot_grow_under_a_failover() {
    let mut log = Log::armed();
    log.begin(Task::AutoFailover { epoch: 7 }, OTHER).unwrap();
    let term = Term { lease_ms: 79_000, wait_ms: 90_000 };
    let arm = |log: &mut Log, epoch| {
        log.change_failover(FailoverChange::Arm { seen: log.seen(), node: HOME, epoch, term })
    };
    assert_eq!(arm(&mut log, 7), Err(SessionError::Changed));
    assert!(arm(&mut log, 8).is_ok(), "a host that returns has a new epoch");
}

#[test]
fn time_in_which_the_containers_were_frozen_is_not_called_lost() {
    let mut log = Log::armed();
    let term = Term { lease_ms: 8_000, wait_ms: 40_000 };
    log.change_failover(FailoverChange::Arm { seen: log.seen(), node: HOME, epoch: 7, term }).unwrap();
    log.at.time.0 += 45_000;
    log.fail_over(&Fleet(&[HOME]));
    assert_eq!(log.info().session.set_aside[0].until_ms, 15_000);
}
