//! What the writers of a fleet have stored in a target, and which of it a rebuild takes.
//!
//! A fleet gets a new writer with each rebuild and each new key. A rehearsal with test data looks
//! like any other writer. Choices use the times in names and markers, which a copy of the bucket
//! keeps.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::time::{Duration, UNIX_EPOCH};

use futures_util::{StreamExt, TryStreamExt, stream};
use longshore_api::types::TargetPointView;
use longshore_core::Runtime;
use longshore_offsite::{StoredPoint, StoredSnapshot, Target, TargetError, WriterId, WriterInfo};

/// Sessions whose points are listed at a time.
const LISTS_AT_ONCE: usize = 8;
/// A fleet that lives stores a snapshot each hour.
const SILENT_FOR_MS: u64 = 2 * 3_600_000;
/// The end of the year 9999. Names in a target can claim later times, which cannot be printed.
const TIME_MAX_MS: u64 = 253_402_300_799_999;

/// A time as `--at` takes it.
pub(crate) fn utc(unix_ms: u64) -> String {
    humantime::format_rfc3339_seconds(UNIX_EPOCH + Duration::from_millis(unix_ms.min(TIME_MAX_MS)))
        .to_string()
}

/// `current`: the writer of the fleet that asks.
pub(crate) fn point_view(point: &StoredPoint, current: Option<WriterId>) -> TargetPointView {
    TargetPointView {
        id: point.name.id.clone(),
        session: point.session.clone(),
        taken_at_ms: point.name.unix_ms,
        age_ms: Runtime::unix_time_ms().saturating_sub(point.name.unix_ms),
        writer: point.writer.to_string(),
        current: Some(point.writer) == current,
    }
}

/// The listing of a target. Each list has the oldest first.
#[derive(Debug, Default)]
pub(crate) struct History {
    pub(crate) writers: Vec<WriterInfo>,
    pub(crate) snapshots: Vec<StoredSnapshot>,
    pub(crate) points: Vec<StoredPoint>,
}

impl History {
    /// With the points of this session, or of all.
    pub(crate) async fn list(target: &Target, session: Option<String>) -> Result<Self, TargetError> {
        let writers = target.fleet_writers().await?;
        let sessions = match session {
            Some(name) => vec![name],
            None => target.sessions().await?,
        };
        let lists = stream::iter(sessions).map(|name| async move { target.points(&name).await });
        let mut points: Vec<StoredPoint> = lists.buffered(LISTS_AT_ONCE).try_concat().await?;
        points.sort_by_key(|point| point.name.unix_ms);
        points.retain(|point| point.name.unix_ms <= TIME_MAX_MS);
        Ok(Self { writers, snapshots: target.snapshots().await?, points })
    }

    pub(crate) fn snapshots_of(&self, writer: WriterId) -> impl DoubleEndedIterator<Item = &StoredSnapshot> {
        self.snapshots.iter().filter(move |snapshot| snapshot.writer == writer)
    }

    pub(crate) fn points_of(&self, writer: WriterId) -> impl DoubleEndedIterator<Item = &StoredPoint> {
        self.points.iter().filter(move |point| point.writer == writer)
    }

    /// The times of its snapshots and points.
    pub(crate) fn times_of(&self, writer: WriterId) -> impl Iterator<Item = u64> {
        let of_points = self.points_of(writer).map(|point| point.name.unix_ms);
        self.snapshots_of(writer).map(|snapshot| snapshot.unix_ms).chain(of_points)
    }

    fn began_ms(&self, writer: WriterId) -> u64 {
        self.writers.iter().find(|it| it.id == writer).map_or(0, |it| it.began_unix_ms)
    }

    /// The minutes since a writer's last write, if they are so few that its fleet may still run.
    pub(crate) fn recent_write_min(&self, writer: WriterId, now_ms: u64) -> Option<u64> {
        let of_points = self.points_of(writer).map(|point| point.written_unix_ms);
        let written_ms = self.snapshots_of(writer).map(|it| it.written_unix_ms).chain(of_points).max()?;
        let silent_ms = now_ms.saturating_sub(written_ms);
        (silent_ms < SILENT_FOR_MS).then_some(silent_ms / 60_000)
    }

    /// Of these writers, the last one that ran before `until_ms`, or else the first one.
    pub(crate) fn writer_at(&self, among: &[WriterId], until_ms: u64) -> Option<WriterId> {
        let ran_until = |writer| self.snapshots_of(writer).next_back().map(|it| it.unix_ms.min(until_ms));
        let begun = among.iter().copied().filter(|writer| self.began_ms(*writer) <= until_ms);
        let last = begun.max_by_key(|writer| (ran_until(*writer), self.began_ms(*writer)));
        last.or(among.iter().copied().min_by_key(|writer| self.began_ms(*writer)))
    }

    /// An older one of these writers that has gone on after `writer` began.
    pub(crate) fn rival_of(&self, writer: WriterId, among: &[WriterId]) -> Option<WriterId> {
        let began_ms = self.began_ms(writer);
        let older = among.iter().copied().filter(|other| self.began_ms(*other) < began_ms);
        let rivals = older.filter(|other| self.times_of(*other).any(|ms| ms > began_ms));
        rivals.min_by_key(|other| self.began_ms(*other))
    }

    /// A writer's snapshots, the best first. Points stay longer than snapshots, so later ones count
    /// too.
    pub(crate) fn snapshots_for(&self, writer: WriterId, until_ms: u64) -> Vec<StoredSnapshot> {
        let mut all = Vec::from_iter(self.snapshots_of(writer).copied());
        all.sort_by_key(|it| (it.unix_ms.saturating_sub(until_ms), Reverse(it.unix_ms)));
        all
    }

    /// The point of a session that a rebuild of `writer` takes: its own, or else that of an older
    /// writer. A younger writer may be a rehearsal.
    pub(crate) fn point_for(&self, session: &str, writer: WriterId, until_ms: u64) -> Option<&StoredPoint> {
        let is_inherited = |point: &StoredPoint| self.began_ms(point.writer) < self.began_ms(writer);
        self.points
            .iter()
            .filter(|point| point.session == session && point.name.unix_ms <= until_ms)
            .filter(|point| point.writer == writer || is_inherited(point))
            .max_by_key(|point| (point.writer == writer, point.name.unix_ms))
    }

    pub(crate) fn sessions(&self) -> BTreeSet<&str> {
        self.points.iter().map(|point| point.session.as_str()).collect()
    }

    /// The newest point of each other writer that could be meant instead of [`Self::point_for`].
    pub(crate) fn passed_over(&self, session: &str, writer: WriterId, until_ms: u64) -> Vec<&StoredPoint> {
        let chosen = self.point_for(session, writer, until_ms);
        let newest_of = |other: &WriterInfo| {
            self.points_of(other.id).rfind(|point| point.session == session && point.name.unix_ms <= until_ms)
        };
        let competes = |point: &&StoredPoint| {
            chosen.is_none_or(|chosen| {
                let may_be_test_data =
                    chosen.writer != writer && self.rival_of(chosen.writer, &[point.writer]).is_some();
                point.name.unix_ms > chosen.name.unix_ms || may_be_test_data
            })
        };
        self.writers.iter().filter_map(newest_of).filter(competes).collect()
    }
}

#[cfg(test)]
mod tests {
    use longshore_offsite::PointName;

    use super::*;

    const FIRST: WriterId = WriterId([1; 8]);
    const SECOND: WriterId = WriterId([2; 8]);
    const BOTH: &[WriterId] = &[FIRST, SECOND];
    const NOW: u64 = u64::MAX;

    impl History {
        fn with(mut self, writer: WriterId, began_unix_ms: u64, snapshots: &[u64], points: &[u64]) -> Self {
            self.writers.push(WriterInfo { id: writer, fleet: [0; 16], began_unix_ms });
            for &unix_ms in snapshots {
                self.snapshots.push(StoredSnapshot { writer, unix_ms, written_unix_ms: unix_ms });
            }
            for &unix_ms in points {
                let name = PointName { unix_ms, id: String::new() };
                self.points.push(StoredPoint {
                    writer,
                    session: "shop".into(),
                    name,
                    root_bytes: 1,
                    written_unix_ms: unix_ms,
                });
            }
            self
        }
    }

    fn times<'a>(points: impl IntoIterator<Item = &'a StoredPoint>) -> Vec<u64> {
        points.into_iter().map(|point| point.name.unix_ms).collect()
    }

    #[test]
    fn one_point_shows_that_the_original_has_outlived_a_rehearsal() {
        for (last_point, rival) in [(15, None), (30, Some(FIRST))] {
            let history =
                History::default().with(FIRST, 1, &[10], &[last_point]).with(SECOND, 20, &[21], &[25]);
            assert_eq!(history.writer_at(BOTH, NOW), Some(SECOND));
            assert_eq!(history.rival_of(SECOND, BOTH), rival);
        }
    }

    #[test]
    fn points_of_a_younger_writer_are_named_and_never_taken() {
        for own in [&[][..], &[15]] {
            let history = History::default().with(FIRST, 1, &[30], own).with(SECOND, 20, &[21], &[22, 25]);
            assert_eq!(times(history.point_for("shop", FIRST, NOW)), own);
            assert_eq!(times(history.passed_over("shop", FIRST, NOW)), [25]);
            assert!(history.passed_over("shop", FIRST, 20).is_empty());
        }
    }

    #[test]
    fn time_whose_snapshots_are_thinned_gets_the_next_one_of_its_writer() {
        let history =
            History::default().with(FIRST, 1, &[10], &[9]).with(SECOND, 20, &[70, 80, 90], &[40, 89]);
        let order =
            |until_ms| Vec::from_iter(history.snapshots_for(SECOND, until_ms).iter().map(|it| it.unix_ms));
        assert_eq!(history.writer_at(BOTH, 50), Some(SECOND));
        assert_eq!(times(history.point_for("shop", SECOND, 50)), [40]);
        assert_eq!([order(50), order(85)], [[70, 80, 90], [80, 70, 90]]);
    }

    #[test]
    fn writer_counts_as_alive_for_two_hours_after_any_write() {
        let history = History::default().with(FIRST, 0, &[0], &[SILENT_FOR_MS]);
        assert_eq!(history.recent_write_min(FIRST, SILENT_FOR_MS + 60_000), Some(1));
        assert_eq!(history.recent_write_min(FIRST, 2 * SILENT_FOR_MS), None);
    }
}
