//! When jobs and updates are due. Since release 0.18.0.
//!
//! Must never: be computed in `apply`. The rules of time zones change between releases.

use bincode::{Decode, Encode};
use chrono::{DateTime, TimeZone};
use chrono_tz::{TZ_VARIANTS, Tz};
use croner::Cron;
use croner::parser::{CronParser, FixedTimeRule, Year};

/// Most schedules of one job.
pub const SCHEDULES_MAX: usize = 16;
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
    /// A time that comes while the job runs waits, unless another one does.
    pub queues: bool,
    /// No run makes up for missed times.
    pub skips_missed: bool,
}

/// The times of a job that have come, since 1970.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub struct DueTimes {
    pub first_ms: u64,
    pub last_ms: u64,
    pub count: u32,
    /// The job runs for the last one. All others were missed.
    pub runs: bool,
    pub queues: bool,
}

fn zone_named(name: &str) -> Result<Tz, String> {
    let name = if name.is_empty() { "UTC" } else { name };
    TZ_VARIANTS.into_iter().find(|zone| zone.name().eq_ignore_ascii_case(name)).ok_or_else(|| {
        let city = |name: &str| name.rsplit('/').next().unwrap_or_default().replace(' ', "_").to_lowercase();
        // The sign of these is reversed: Etc/GMT+2 is two hours behind UTC.
        let mut places = TZ_VARIANTS.into_iter().filter(|zone| !zone.name().starts_with("Etc/GMT"));
        let like = places.find(|zone| city(zone.name()) == city(name));
        format!(
            "{name:?} is not a time zone; write a region and a city, such as {}",
            like.unwrap_or(Tz::Europe__Berlin).name()
        )
    })
}

impl Schedule {
    fn parse(&self) -> Result<(Cron, Tz), String> {
        if self.cron.len().max(self.zone.len()) > TEXT_BYTES_MAX {
            return Err(format!("a schedule has {TEXT_BYTES_MAX} bytes at most"));
        }
        let parser = CronParser::builder().year(Year::Disallowed).sloppy_ranges(true);
        let cron = parser.fixed_time_rule(FixedTimeRule::NoWildcard).build().parse(self.cron.trim());
        let form = r#"write minute, hour, day, month and weekday, such as "30 2 * * *""#;
        let cron = cron.map_err(|_| format!("{:?} is not a cron expression; {form}", self.cron))?;
        Ok((cron, zone_named(self.zone.trim())?))
    }

    /// # Errors
    /// A sentence, if it is invalid or has no time after `now_ms`.
    pub fn check(&self, now_ms: u64) -> Result<(), String> {
        self.parse()?;
        let never = || format!("{:?} never fires; correct its day or month", self.cron);
        self.after(now_ms).next().map(drop).ok_or_else(never)
    }

    /// Its next two times in its own zone. They show how often it fires, which a line with six
    /// fields or with `*/90` hides.
    pub fn next_two(&self, now_ms: u64) -> Option<String> {
        let (_, zone) = self.parse().ok()?;
        let mut times =
            self.after(now_ms).filter_map(|ms| zone.timestamp_millis_opt(ms.try_into().ok()?).single());
        Some(format!("{} and {}", times.next()?, times.next()?))
    }

    /// Its times after this one, in ms since 1970.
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

/// The times after `last_ms` that have come by `now_ms`.
pub fn due_times(schedules: &[Schedule], last_ms: u64, now_ms: u64) -> Option<DueTimes> {
    let mut times: Vec<(u64, &Schedule)> = Vec::new();
    for schedule in schedules {
        let own = schedule.after(last_ms).take_while(|ms| *ms <= now_ms).take(TIMES_MAX + 1);
        times.extend(own.map(|ms| (ms, schedule)));
    }
    times.sort_by_key(|(ms, schedule)| (*ms, schedule.skips_missed));
    times.dedup_by_key(|(ms, _)| *ms);
    let are_all = times.len() <= TIMES_MAX;
    times.truncate(TIMES_MAX);
    let (&(first_ms, _), &(last_ms, last)) = (times.first()?, times.last()?);
    let makes_up = times.iter().any(|(_, schedule)| !schedule.skips_missed);
    let runs = are_all && (makes_up || now_ms - last_ms <= LATE_MS);
    Some(DueTimes { first_ms, last_ms, count: times.len() as u32, runs, queues: last.queues })
}
