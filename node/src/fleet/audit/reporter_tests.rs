//! Tests of the reporter: floods of refusals, and a log that cannot be reached.

use longshore_core::NodeId;
use longshore_model::access::Actor;
use longshore_model::audit::{EventKind, Subject};

use super::*;

/// A log that counts what reaches it.
#[derive(Default)]
struct TestLog {
    /// Kind and count of each recorded event.
    events: Arc<Mutex<Vec<(EventKind, u32)>>>,
    /// It cannot be reached.
    is_down: Arc<Mutex<bool>>,
    /// Events of this kind go to a group without a quorum, and fail only after a minute.
    stuck_kind: Option<EventKind>,
}

impl EventLog for TestLog {
    fn is_known(&self) -> bool {
        true
    }

    fn record(&self, details: EventDetails, _: u64, count: u32) -> BoxFuture<'static, Recording> {
        let (events, is_down) = (Arc::clone(&self.events), Arc::clone(&self.is_down));
        let is_stuck = self.stuck_kind == Some(details.kind);
        async move {
            if is_stuck {
                Runtime::sleep(Duration::from_secs(60)).await;
                return Err(NotRecorded);
            }
            Runtime::sleep(Duration::from_millis(5)).await;
            if *is_down.lock() {
                return Err(NotRecorded);
            }
            let mut events = events.lock();
            events.push((details.kind, count));
            Ok(Some(EventId { group: GroupId::CONTROL, seq: events.len() as u64 }))
        }
        .boxed()
    }
}

fn reporter() -> (Arc<TestLog>, Arc<AuditReporter>) {
    let log = Arc::new(TestLog::default());
    (Arc::clone(&log), AuditReporter::with_log(log))
}

fn refusal(kind: EventKind) -> EventDetails {
    EventDetails::new(kind, Actor::Root(NodeId(1)))
}

#[tokio::test(start_paused = true)]
async fn flood_of_refusals_needs_two_log_entries_and_is_counted_within_10_s() {
    let (log, reporter) = reporter();
    let started = Instant::now();
    let flood = (0..10_000).map(|_| reporter.report(refusal(EventKind::BlockedImage)));
    let ids = futures_util::future::join_all(flood).await;
    let first = EventId { group: GroupId::CONTROL, seq: 1 };
    assert!(ids.iter().all(|id| *id == Some(first)), "every client is told the same event");
    assert_eq!(*log.events.lock(), [(EventKind::BlockedImage, 1)]);
    while log.events.lock().len() < 2 {
        Runtime::sleep(Duration::from_millis(10)).await;
    }
    assert!(started.elapsed() <= Duration::from_millis(10_100), "{:?}", started.elapsed());
    assert_eq!(log.events.lock()[1], (EventKind::BlockedImage, 9_999));
    Runtime::sleep(Duration::from_secs(60)).await;
    assert!(!reporter.counts.lock().is_recording, "no task is left when there is nothing to count");
    let next = reporter.report(refusal(EventKind::BlockedImage)).await;
    assert_eq!(next.map(|id| id.seq), Some(3));
}

#[tokio::test(start_paused = true)]
async fn refusals_are_recorded_after_the_log_was_out_of_reach() {
    let (log, reporter) = reporter();
    *log.is_down.lock() = true;
    for _ in 0..5 {
        assert_eq!(reporter.report(refusal(EventKind::BlockedImage)).await, None);
    }
    reporter.report(refusal(EventKind::PermissionDenied)).await;
    Runtime::sleep(Duration::from_secs(30)).await;
    assert_eq!(*log.events.lock(), []);
    *log.is_down.lock() = false;
    Runtime::sleep(Duration::from_secs(5)).await;
    let counted =
        |kind| log.events.lock().iter().filter(|(of, _)| *of == kind).map(|(_, count)| *count).sum::<u32>();
    assert_eq!([EventKind::BlockedImage, EventKind::PermissionDenied].map(counted), [5, 1]);
}

#[tokio::test(start_paused = true)]
async fn counts_are_recorded_when_the_node_stops_and_other_events_at_once() {
    let (log, reporter) = reporter();
    for _ in 0..3 {
        reporter.report(refusal(EventKind::BlockedImage)).await;
        reporter.report(refusal(EventKind::Exec).about(Subject::command("web-1", &[]))).await;
    }
    reporter.finish().await;
    let (blocked, exec) = (EventKind::BlockedImage, EventKind::Exec);
    assert_eq!(*log.events.lock(), [(blocked, 1), (exec, 1), (exec, 1), (exec, 1), (blocked, 2)]);
}

#[tokio::test(start_paused = true)]
async fn group_without_a_quorum_delays_no_count_of_another_group() {
    let (stuck, other) = (EventKind::BlockedImage, EventKind::PermissionDenied);
    let log = Arc::new(TestLog { stuck_kind: Some(stuck), ..TestLog::default() });
    let reporter = AuditReporter::with_log(log.clone());
    for kind in [stuck, stuck, other, other] {
        drop(reporter.count(refusal(kind)));
    }

    Runtime::sleep(Duration::from_secs(11)).await;
    assert_eq!(*log.events.lock(), [(other, 1), (other, 1)]);
}
