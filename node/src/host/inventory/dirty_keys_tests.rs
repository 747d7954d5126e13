//! Tests of marks, refreshes and waiting callers.

use futures_util::FutureExt as _;

use super::*;

fn keys(work: &PendingRefresh) -> Vec<&str> {
    work.keys.iter().map(String::as_str).collect()
}

/// Marks of a connected engine after a full listing.
fn listed() -> DirtyKeys {
    let dirty_keys = DirtyKeys::default();
    dirty_keys.connected();
    let work = dirty_keys.take().unwrap();
    assert!(work.all && work.keys.is_empty());
    dirty_keys.finish(&work, Some(1), 10);
    dirty_keys
}

#[test]
fn caller_waits_only_for_earlier_marks() {
    let dirty_keys = listed();
    assert_eq!(dirty_keys.current().now_or_never(), Some(true));
    dirty_keys.mark("a".into());
    let mut first = std::pin::pin!(dirty_keys.current());
    assert_eq!(first.as_mut().now_or_never(), None);
    let work = dirty_keys.take().unwrap();
    assert_eq!((keys(&work), work.all), (vec!["a"], false));
    dirty_keys.mark("b".into());
    let mut second = std::pin::pin!(dirty_keys.current());
    assert_eq!(second.as_mut().now_or_never(), None);
    dirty_keys.finish(&work, None, 20);
    assert_eq!(first.now_or_never(), Some(true), "later marks do not matter");
    assert_eq!(second.as_mut().now_or_never(), None);
    let work = dirty_keys.take().unwrap();
    dirty_keys.finish(&work, None, 30);
    assert_eq!(second.now_or_never(), Some(true));
    assert!(!dirty_keys.has_work() && dirty_keys.take().is_none());
}

#[test]
fn many_marks_become_one_listing() {
    let dirty_keys = listed();
    for _ in 0..2 {
        (0..KEYS_MAX_LOWEST).for_each(|number| dirty_keys.mark(number.to_string()));
    }
    let work = dirty_keys.take().unwrap();
    assert_eq!((work.keys.len(), work.all), (KEYS_MAX_LOWEST, false), "each item is marked twice");
    (0..1_000).for_each(|number| dirty_keys.mark(number.to_string()));
    let work = dirty_keys.take().unwrap();
    assert_eq!((work.keys.len(), work.all), (0, true));
    assert!(dirty_keys.take().is_none());
}

#[test]
fn lookup_limit_grows_with_the_number_of_rows() {
    let dirty_keys = listed();
    for (rows, most) in [(0, 32), (512, 32), (1_600, 100), (10_000, 625), (1_000_000, 1_024)] {
        dirty_keys.mark_all();
        dirty_keys.finish(&dirty_keys.take().unwrap(), Some(rows), 20);
        (0..most).for_each(|number| dirty_keys.mark(number.to_string()));
        assert_eq!(dirty_keys.take().map(|work| (work.keys.len(), work.all)), Some((most, false)), "{rows}");
        (0..=most).for_each(|number| dirty_keys.mark(number.to_string()));
        assert_eq!(dirty_keys.take().map(|work| (work.keys.len(), work.all)), Some((0, true)), "{rows}");
    }
}

#[test]
fn disconnected_engine_is_not_queried() {
    let dirty_keys = DirtyKeys::default();
    dirty_keys.mark("a".into());
    assert!(dirty_keys.take().is_none());
    assert_eq!((dirty_keys.current().now_or_never(), dirty_keys.as_of(5)), (Some(false), None));
    let dirty_keys = listed();
    assert_eq!(dirty_keys.as_of(50), Some(50));
    dirty_keys.mark("a".into());
    let work = dirty_keys.take().unwrap();
    let mut waiting = std::pin::pin!(dirty_keys.current());
    assert_eq!(waiting.as_mut().now_or_never(), None);
    dirty_keys.disconnected(60);
    assert_eq!(waiting.now_or_never(), Some(false));
    dirty_keys.disconnected(70);
    assert_eq!((dirty_keys.as_of(80), dirty_keys.last_as_of()), (Some(60), Some(60)));
    dirty_keys.connected();
    dirty_keys.finish(&work, Some(1), 90);
    assert_eq!(dirty_keys.as_of(100), Some(60), "a refresh from before the break does not count");
    assert_eq!(dirty_keys.current().now_or_never(), None);
    let work = dirty_keys.take().unwrap();
    assert!(work.all);
    dirty_keys.finish(&work, Some(1), 100);
    assert_eq!((dirty_keys.current().now_or_never(), dirty_keys.as_of(110)), (Some(true), Some(110)));
}

#[test]
fn unanswered_refresh_requests_a_full_listing() {
    let dirty_keys = listed();
    dirty_keys.mark("a".into());
    dirty_keys.take().unwrap();
    dirty_keys.fail(50);
    assert_eq!((dirty_keys.current().now_or_never(), dirty_keys.as_of(60)), (Some(false), Some(50)));
    dirty_keys.take().unwrap();
    dirty_keys.fail(70);
    assert_eq!(dirty_keys.as_of(80), Some(50));
    let work = dirty_keys.take().unwrap();
    assert!(work.all);
    dirty_keys.finish(&work, Some(1), 90);
    assert_eq!((dirty_keys.current().now_or_never(), dirty_keys.as_of(100)), (Some(true), Some(100)));
}

#[test]
fn reset_discards_earlier_refreshes() {
    let dirty_keys = listed();
    dirty_keys.reset();
    assert_eq!((dirty_keys.current().now_or_never(), dirty_keys.as_of(50)), (None, None));
    let work = dirty_keys.take().unwrap();
    assert!(work.all);
    dirty_keys.finish(&work, Some(1), 60);
    assert_eq!((dirty_keys.current().now_or_never(), dirty_keys.as_of(70)), (Some(true), Some(70)));
}

#[test]
fn recent_listing_is_not_repeated() {
    let dirty_keys = listed();
    dirty_keys.mark_all_unless_recent(10 + RECENT_LISTING_MS - 1);
    assert!(!dirty_keys.has_work());
    dirty_keys.mark_all_unless_recent(10 + RECENT_LISTING_MS);
    assert!(dirty_keys.take().unwrap().all);
}

#[test]
fn refresher_learns_of_waiting_callers() {
    let dirty_keys = listed();
    assert_eq!(dirty_keys.reader_waits().now_or_never(), None);
    dirty_keys.mark("a".into());
    {
        let mut waiting = std::pin::pin!(dirty_keys.current());
        assert_eq!(waiting.as_mut().now_or_never(), None);
        assert_eq!(dirty_keys.reader_waits().now_or_never(), Some(()));
    }
    assert_eq!(dirty_keys.reader_waits().now_or_never(), None, "the caller no longer waits");
}
