//! Completes a schedule of which a user has named a part, for `project set` and for compose files.

use crate::types::{BackupEdit, PointConsistency, PointRetention, PointSchedule, SessionView};

const KEEP_DEFAULT_MS: u64 = 24 * 3_600_000;
/// Without `keep`, at least so many points stay.
const KEPT_BY_DEFAULT_MIN: u64 = 7;
/// The most points that a schedule keeps.
pub const KEPT_MAX: u64 = 900;

/// The value of `--points`, or the same keys of a compose file. `None` leaves one as it is.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub struct ScheduleEdit {
    pub every_ms: Option<u64>,
    pub keep_ms: Option<u64>,
    pub pause_ms: Option<u64>,
    pub hourly: Option<u16>,
    pub daily: Option<u16>,
    pub monthly: Option<u16>,
}

impl ScheduleEdit {
    /// The schedule of a session after this edit.
    pub fn schedule(
        self,
        every_ms: u64,
        consistency: Option<PointConsistency>,
        present: &SessionView,
    ) -> PointSchedule {
        let keep_ms = self.keep_ms.unwrap_or_else(|| self.implied_keep_ms(every_ms, present));
        let consistency = consistency.or(present.schedule.map(|old| old.consistency)).unwrap_or_default();
        PointSchedule { every_ms, keep_ms, consistency }
    }

    /// What it changes besides the schedule.
    pub fn backup(self, present: &SessionView) -> BackupEdit {
        let retention = self.retention(present.backup.retention);
        let retention = (retention != present.backup.retention).then_some(retention);
        BackupEdit { pause_ms: self.pause_ms, retention, ..BackupEdit::default() }
    }

    pub fn retention(self, present: PointRetention) -> PointRetention {
        PointRetention {
            hourly: self.hourly.unwrap_or(present.hourly),
            daily: self.daily.unwrap_or(present.daily),
            monthly: self.monthly.unwrap_or(present.monthly),
        }
    }

    /// The value of `keep` if the user gives none. It never falls.
    fn implied_keep_ms(self, every_ms: u64, present: &SessionView) -> u64 {
        let usual_ms = usual_keep_ms(every_ms, self.retention(present.backup.retention));
        let Some(old) = present.schedule else { return usual_ms };
        let was_usual = old.keep_ms == usual_keep_ms(old.every_ms, present.backup.retention);
        let leaves_one_point = old.keep_ms <= every_ms;
        if every_ms > old.every_ms && (was_usual || leaves_one_point) {
            return usual_ms.max(old.keep_ms);
        }
        old.keep_ms
    }
}

/// The most points that `keep` can have beside these periodic ones.
pub fn room_beside(PointRetention { hourly, daily, monthly }: PointRetention) -> u64 {
    let periodic = u64::from(hourly) + u64::from(daily) + u64::from(monthly);
    KEPT_MAX.saturating_sub(periodic).max(KEPT_BY_DEFAULT_MIN)
}

fn usual_keep_ms(every_ms: u64, retention: PointRetention) -> u64 {
    KEEP_DEFAULT_MS
        .clamp(every_ms.saturating_mul(KEPT_BY_DEFAULT_MIN), every_ms.saturating_mul(room_beside(retention)))
}
