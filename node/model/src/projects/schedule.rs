//! When jobs and updates are due. Since release 0.18.0.
//!
//! Only a leader computes these times, never `apply`: the rules of time zones change between
//! releases, so replicas could disagree.

use bincode::{Decode, Encode};
use chrono::{DateTime, TimeZone};
use chrono_tz::{TZ_VARIANTS, Tz};
use croner::Cron;
use croner::parser::{CronParser, FixedTimeRule, Year};

/// Most schedules of one job.
pub const SCHEDULES_MAX: usize = 16;
/// Most bytes of a cron expression, and of the name of a time zone.
const TEXT_BYTES_MAX: usize = 200;
/// A time that the fleet notices later than this was missed.
const LATE_MS: u64 = 60_000;
/// Most times that one step accounts for. Further steps follow at once.
const TIMES_MAX: usize = 2_000;

/// A line of a crontab.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub struct Schedule {
    pub cron: String,
    /// Empty: UTC.
    pub zone: String,
    /// A run that is due while the job still runs waits for it, unless another run waits already.
    pub queues: bool,
    /// No run makes up for missed times.
    pub skips_missed: bool,
}

/// The times of a job that have come, in ms since 1970.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub struct DueTimes {
    pub first_ms: u64,
    pub last_ms: u64,
    pub count: u32,
    /// The job runs for the last one. All others were missed.
    pub runs: bool,
    /// [`Schedule::queues`] of the schedule with the last time.
    pub queues: bool,
}

fn zone_named(name: &str) -> Result<Tz, String> {
    let name = if name.is_empty() { "UTC" } else { name };
    if let Some(zone) = TZ_VARIANTS.into_iter().find(|zone| zone.name().eq_ignore_ascii_case(name)) {
        return Ok(zone);
    }
    let example = zone_of_same_city(name).unwrap_or(Tz::Europe__Berlin);
    Err(format!("{name:?} is not a time zone; write a region and a city, such as {}", example.name()))
}

/// The zone that a user may have meant, such as `America/New_York` for `new york`.
fn zone_of_same_city(name: &str) -> Option<Tz> {
    let city = |name: &str| name.rsplit('/').next().unwrap_or_default().replace(' ', "_").to_lowercase();
    // The sign of these is reversed: Etc/GMT+2 is two hours behind UTC.
    let mut places = TZ_VARIANTS.into_iter().filter(|zone| !zone.name().starts_with("Etc/GMT"));
    places.find(|zone| city(zone.name()) == city(name))
}

impl Schedule {
    /// The cron expression and the time zone, or a sentence for the user on what is wrong with
    /// them.
    fn parse(&self) -> Result<(Cron, Tz), String> {
        if self.cron.len().max(self.zone.len()) > TEXT_BYTES_MAX {
            return Err(format!("a schedule has {TEXT_BYTES_MAX} bytes at most"));
        }

        // `sloppy_ranges` accepts steps such as `0/10`. `NoWildcard` is about daylight saving time:
        // a schedule without `*` or `/` in its time of day runs once in a repeated hour, and makes
        // up for a time that the clock skips.
        let parser = CronParser::builder().year(Year::Disallowed).sloppy_ranges(true);
        let cron = parser.fixed_time_rule(FixedTimeRule::NoWildcard).build().parse(self.cron.trim());
        let form = r#"write minute, hour, day, month and weekday, such as "30 2 * * *""#;
        let cron = cron.map_err(|_| format!("{:?} is not a cron expression; {form}", self.cron))?;
        Ok((cron, zone_named(self.zone.trim())?))
    }

    /// # Errors
    /// A sentence for the user, if the schedule is invalid or has no time after `now_ms`.
    pub fn check(&self, now_ms: u64) -> Result<(), String> {
        self.parse()?;
        if self.after(now_ms).next().is_none() {
            return Err(format!("{:?} never fires; correct its day or month", self.cron));
        }
        Ok(())
    }

    /// Its next two times in its own zone. They show how often it fires, which a line with six
    /// fields or with `*/90` hides.
    pub fn next_two(&self, now_ms: u64) -> Option<String> {
        let (_, zone) = self.parse().ok()?;
        let mut times =
            self.after(now_ms).filter_map(|ms| zone.timestamp_millis_opt(ms.try_into().ok()?).single());
        Some(format!("{} and {}", times.next()?, times.next()?))
    }

    /// Its times after `ms`, in ms since 1970. An invalid schedule has none.
    pub fn after(&self, mut ms: u64) -> impl Iterator<Item = u64> + use<> {
        let parsed = self.parse().ok();
        std::iter::from_fn(move || {
            let (cron, zone) = parsed.as_ref()?;
            let from: DateTime<Tz> = zone.timestamp_opt((ms / 1_000).try_into().ok()?, 0).single()?;
            let next = cron.find_next_occurrence(&from, false).ok()?.timestamp_millis();
            ms = u64::try_from(next).ok().filter(|next| *next > ms)?;
            Some(ms)
        })
    }
}

impl std::fmt::Display for Schedule {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} {}", self.cron, if self.zone.is_empty() { "UTC" } else { &self.zone })
    }
}

/// The first time of any of the schedules after `ms`.
pub fn next_time(schedules: &[Schedule], ms: u64) -> Option<u64> {
    schedules.iter().filter_map(|schedule| schedule.after(ms).next()).min()
}

/// Sums up the times of the schedules after `last_ms` that have come by `now_ms`, and decides
/// whether the job runs for the last of them. `None`: no time has come.
pub fn due_times(schedules: &[Schedule], last_ms: u64, now_ms: u64) -> Option<DueTimes> {
    struct Time<'a> {
        ms: u64,
        schedule: &'a Schedule,
    }

    // One call accounts for `TIMES_MAX` times at most. Taking one more shows whether any are left
    // for a further call, in which case the job does not run yet.
    let mut times = Vec::new();
    for schedule in schedules {
        let own = schedule.after(last_ms).take_while(|ms| *ms <= now_ms).take(TIMES_MAX + 1);
        times.extend(own.map(|ms| Time { ms, schedule }));
    }
    // If several schedules have the same time, one that makes up for missed times wins.
    times.sort_by_key(|time| (time.ms, time.schedule.skips_missed));
    times.dedup_by_key(|time| time.ms);
    let has_caught_up = times.len() <= TIMES_MAX;
    times.truncate(TIMES_MAX);

    let first = times.first()?;
    let last = times.last()?;
    let makes_up = times.iter().any(|time| !time.schedule.skips_missed);
    let is_on_time = now_ms - last.ms <= LATE_MS;
    Some(DueTimes {
        first_ms: first.ms,
        last_ms: last.ms,
        count: times.len() as u32,
        runs: has_caught_up && (makes_up || is_on_time),
        queues: last.schedule.queues,
    })
}
