//! `--points every=15m,keep=24h` and `--failover auto --max-loss 20m`.

use std::collections::BTreeMap;
use std::time::Duration;

use clap::{Args, ValueEnum};

use crate::cli::args::parse_interval;
use crate::cli::error::{CliError, Exit};
use crate::cli::output::span;
use longshore_api::config::units::parse_duration;
use longshore_api::schedule::{KEPT_MAX, ScheduleEdit, room_beside};
use longshore_api::types::*;

#[derive(Debug, Clone, Copy, Args)]
pub(in crate::cli) struct ScheduleArgs {
    /// Back up the volumes to two other nodes regularly, such as every=15m,keep=24h
    ///
    /// hourly=N, daily=N and monthly=N also keep the newest backup of so many hours, days and
    /// months. pause=TIME is the longest pause of the containers, up to 60s [default: 5s].
    /// What you leave out stays as it is.
    #[arg(long, value_name = "every=TIME[,keep=TIME]", value_parser = parse)]
    points: Option<ScheduleEdit>,
    /// How the containers are kept from writing while a backup ends [default: pause]
    #[arg(long, value_enum)]
    consistency: Option<PointConsistency>,
    /// What happens when the project's host dies [default: manual]
    #[arg(long, value_enum, ignore_case = true)]
    failover: Option<FailoverArg>,
    /// Longest period of writes that an automatic failover may lose, such as 20m
    #[arg(long, value_name = "DURATION", value_parser = parse_interval)]
    max_loss: Option<Duration>,
    /// How long an automatic failover waits for a silent host, 10s to 1h [default: 90s]
    ///
    /// A shorter trouble loses no write. After a real power cut, the project is down for this long.
    #[arg(long, value_name = "DURATION", value_parser = super::waits::parse_wait)]
    pub(in crate::cli) wait: Option<Duration>,
}

/// A warning if the limit of points will end them before `keep` does.
pub(super) fn shortfall(view: &SessionView) -> Option<String> {
    let PointSchedule { every_ms, keep_ms, .. } = view.schedule?;
    let room = room_beside(view.backup.retention);
    (keep_ms.checked_div(every_ms)? > KEPT_MAX).then(|| {
        format!(
            "warning: `keep` stays at {}, but only {room} scheduled points fit, which will cover {}\n",
            span(keep_ms),
            span(every_ms * room)
        )
    })
}

/// The settings of `project set` that need no new schedule.
#[derive(Debug, Clone, Args)]
pub(super) struct BackupArgs {
    /// Copy the backups to this target, such as vault,every=1h,hourly=24,daily=30,monthly=12; or none
    ///
    /// What you leave out stays as it is.
    #[arg(long, value_name = "TARGET[,every=TIME]", value_parser = parse_offsite)]
    offsite: Option<OffsiteSchedule>,
    /// Time between two test restores from the target; 0s: never [default: 7d]
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    drill: Option<Duration>,
    /// How another host prepares for a failover [default: cold]
    #[arg(long, value_enum, ignore_case = true)]
    standby: Option<StandbyArg>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum StandbyArg {
    /// It writes the volumes when it takes over
    Cold,
    /// It keeps a copy of the volumes, and applies each backup to it
    Warm,
}

impl BackupArgs {
    pub(super) fn edit(&self, schedule: ScheduleArgs, present: &SessionView) -> BackupEdit {
        let no_offsite = self.offsite.as_ref().is_some_and(|it| it.target.as_deref() == Some("none"));
        BackupEdit {
            offsite: self.offsite.clone().filter(|_| !no_offsite),
            no_offsite,
            drill_ms: self.drill.map(millis),
            warm: self.standby.map(|it| it == StandbyArg::Warm),
            ..schedule.backup(present)
        }
    }
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum FailoverArg {
    /// Wait for the host, or for `longshore project failover`
    Manual,
    /// Restore the newest backup on another node; a host that is cut off for long freezes the containers
    Auto,
}

impl ScheduleArgs {
    /// `--max-loss` alone changes the limit of an automatic failover.
    pub(super) fn failover_of(self, present: &SessionView) -> Result<Option<FailoverMode>, CliError> {
        let is_implied = self.max_loss.is_some() && present.failover.is_some();
        Self { failover: self.failover.or(is_implied.then_some(FailoverArg::Auto)), ..self }.failover()
    }

    pub(in crate::cli) fn failover(self) -> Result<Option<FailoverMode>, CliError> {
        let usage = |message: &str| CliError::new(Exit::Usage, message);
        match (self.failover, self.max_loss) {
            (None, None) => Ok(None),
            (Some(FailoverArg::Manual), None) => Ok(Some(FailoverMode::Manual)),
            (Some(FailoverArg::Auto), Some(loss)) => {
                Ok(Some(FailoverMode::Auto { max_loss_ms: millis(loss) }))
            }
            (Some(FailoverArg::Auto), None) => {
                Err(usage("a failover loses the writes since the newest point")
                    .hint("say how much you accept, such as --max-loss 20m, or 0s with a mirror"))
            }
            (_, Some(_)) => Err(usage("--max-loss needs --failover auto")),
        }
    }

    /// Refuses `--wait` for a session that would not fail over by itself.
    pub(in crate::cli) fn check_wait(self, present: &SessionView) -> Result<(), CliError> {
        let is_auto = self.failover.map_or(present.failover.is_some(), |it| matches!(it, FailoverArg::Auto));
        if self.wait.is_some() && !is_auto {
            return Err(CliError::new(Exit::Usage, "--wait needs automatic failover")
                .hint("add --failover auto --max-loss 20m"));
        }
        Ok(())
    }

    /// The session's schedule with these changes. `None`: there are none.
    pub(in crate::cli) fn schedule(self, present: &SessionView) -> Result<Option<PointSchedule>, CliError> {
        if self.points.is_none() && self.consistency.is_none() {
            return Ok(None);
        }
        let points = self.points.unwrap_or_default();
        let Some(every_ms) = points.every_ms.or(present.schedule.map(|old| old.every_ms)) else {
            let error = CliError::new(Exit::Usage, "there is no schedule of recovery points yet");
            return Err(error.hint("say how often, such as --points every=15m"));
        };
        Ok(Some(points.schedule(every_ms, self.consistency, present)))
    }

    /// The rest of `--points`.
    pub(in crate::cli) fn backup(self, present: &SessionView) -> BackupEdit {
        self.points.unwrap_or_default().backup(present)
    }
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

/// `NAME=VALUE`, separated by commas.
struct Fields<'a>(BTreeMap<String, &'a str>);

impl<'a> Fields<'a> {
    /// A value without a name is that of the first of `names`. Those of the retention are known too.
    fn of(text: &'a str, names: &[&str]) -> Result<Self, String> {
        let (known, mut all) = ([names, &["hourly", "daily", "monthly"]].concat(), BTreeMap::new());
        for part in text.split(',').filter(|part| !part.trim().is_empty()) {
            let (name, value) = part.split_once('=').unwrap_or((names[0], part));
            let name = name.trim().to_ascii_lowercase();
            if !known.contains(&name.as_str()) {
                return Err(format!("{name:?} is none of {}", known.join(", ")));
            }
            if all.insert(name.clone(), value.trim()).is_some() {
                return Err(format!("`{name}` is given twice"));
            }
        }
        Ok(Self(all))
    }

    fn ms(&self, name: &str) -> Result<Option<u64>, String> {
        self.0.get(name).map(|text| parse_duration(text).map(millis)).transpose()
    }

    fn every_ms(&self) -> Result<Option<u64>, String> {
        self.0.get("every").map(|text| parse_interval(text).map(millis)).transpose()
    }

    /// Of hours, days and months.
    fn counts(&self) -> Result<[Option<u16>; 3], String> {
        let count = |name: &str| {
            let wrong = |_| format!("`{name}` is a number of recovery points, such as {name}=12");
            self.0.get(name).map(|text| text.parse::<u16>().map_err(wrong)).transpose()
        };
        Ok([count("hourly")?, count("daily")?, count("monthly")?])
    }
}

fn parse(text: &str) -> Result<ScheduleEdit, String> {
    if ["off", "none"].contains(&text) {
        return Err("to end the schedule, use --no-points".to_owned());
    }
    let fields = Fields::of(text, &["every", "keep", "pause"])?;
    if fields.0.is_empty() {
        return Err("say how often, such as every=15m".to_owned());
    }
    let [hourly, daily, monthly] = fields.counts()?;
    Ok(ScheduleEdit {
        every_ms: fields.every_ms()?,
        keep_ms: fields.ms("keep")?,
        pause_ms: fields.ms("pause")?,
        hourly,
        daily,
        monthly,
    })
}

fn parse_offsite(text: &str) -> Result<OffsiteSchedule, String> {
    let fields = Fields::of(text, &["target", "every"])?;
    let target = fields.0.get("target").map(|name| name.to_ascii_lowercase());
    if target.as_deref() == Some("none") && fields.0.len() > 1 {
        return Err("with `none`, nothing is copied; remove the rest".to_owned());
    }
    let [hourly, daily, monthly] = fields.counts()?;
    // A copy to a target once a month is usual, and one each minute is not.
    let is_monthly = fields.0.get("every") == Some(&"1M");
    let every_ms = if is_monthly { fields.ms("every")? } else { fields.every_ms()? };
    Ok(OffsiteSchedule { target, every_ms, hourly, daily, monthly })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn changed(present: &SessionView, text: &str) -> Result<SessionView, String> {
        let args = ScheduleArgs {
            wait: None,
            points: Some(parse(text)?),
            consistency: None,
            failover: None,
            max_loss: None,
        };
        let mut view = present.clone();
        view.schedule = args.schedule(present).map_err(|error| error.message)?;
        view.backup.retention = args.backup(present).retention.unwrap_or(present.backup.retention);
        Ok(view)
    }

    #[test]
    fn what_is_left_out_stays() {
        let mut present = changed(&SessionView::default(), "every=1h,keep=30d,daily=60").unwrap();
        present.schedule.as_mut().unwrap().consistency = PointConsistency::Stop;
        let later = changed(&present, "every=2h,hourly=48").unwrap();
        assert_eq!(later.schedule, present.schedule.map(|old| PointSchedule { every_ms: 7_200_000, ..old }));
        assert_eq!(later.backup.retention, PointRetention { hourly: 48, daily: 60, monthly: 0 });
        assert_eq!(changed(&present, "daily=0").unwrap().schedule, present.schedule);
        assert!(shortfall(&changed(&present, "every=30m").unwrap()).unwrap().contains("only 840"));

        let usual = changed(&SessionView::default(), "every=15m").unwrap();
        let days = |text| changed(&usual, text).unwrap().schedule.unwrap().keep_ms / 86_400_000;
        assert_eq!([days("every=1m"), days("every=24h")], [1, 7]);
    }

    #[test]
    fn schedules_are_read_as_people_type_them() {
        let minutes = |text| {
            let read = changed(&SessionView::default(), text)?.schedule.unwrap();
            Ok::<_, String>((read.every_ms / 60_000, read.keep_ms / 60_000))
        };
        assert_eq!(minutes("Keep=2h, every = 15m"), Ok((15, 120)));
        assert_eq!(minutes("15m"), Ok((15, 1_440)));
        assert_eq!(minutes("every=1m"), Ok((1, 900)));
        assert_eq!(minutes("every=24h"), Ok((1_440, 7 * 1_440)));
        for (text, words) in [("keep=1h", "no schedule"), ("evry=1h", "evry"), ("1h,every=2h", "twice")] {
            assert!(minutes(text).unwrap_err().contains(words), "{text}");
        }
    }

    #[test]
    fn capital_m_is_refused_only_where_it_may_mean_minutes() {
        for text in ["every=15M", "1M", "every=1h 30M"] {
            assert!(parse(text).unwrap_err().contains("minutes or months"), "{text}");
        }
        assert!(parse_offsite("vault,every=15M").unwrap_err().contains("minutes or months"));
        assert_eq!(parse("every=15Min,keep=6M"), Ok(parse("every=15m,keep=6months").unwrap()));
        assert_eq!(parse_offsite("vault,every=1M"), Ok(parse_offsite("vault,every=1month").unwrap()));
    }

    #[test]
    fn targets_and_retention_are_read_as_people_type_them() {
        let retention = Some(PointRetention { hourly: 24, daily: 0, monthly: 3 });
        let points = parse("every=1m,keep=1h,Hourly=24, monthly=3,pause=30s").unwrap();
        assert_eq!(
            (points.pause_ms, Some(points.retention(PointRetention::default()))),
            (Some(30_000), retention)
        );
        let vault = OffsiteSchedule {
            target: Some("vault".into()),
            every_ms: Some(60_000),
            hourly: Some(24),
            daily: None,
            monthly: Some(3),
        };
        assert_eq!(parse_offsite(" Vault, every=1m,hourly=24,monthly=3,"), Ok(vault));
        for (text, words) in
            [("vault,keep=1h", "keep"), ("a,b", "twice"), ("daily=30d", "number"), ("none,daily=1", "none")]
        {
            assert!(parse_offsite(text).unwrap_err().contains(words), "{text}");
        }
    }

    proptest! {
        #[test]
        fn any_text_is_a_schedule_or_refused(text in "((every|keep|daily|=|,|[0-9]{1,20}|[smhd]|\\PC)){0,8}") {
            let _ = (changed(&SessionView::default(), &text), parse_offsite(&text));
        }
    }
}
