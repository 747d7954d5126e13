//! `--points every=15m,keep=24h` and `--failover auto --max-loss 20m`.

use std::time::Duration;

use clap::{Args, ValueEnum};

use crate::cli::error::{CliError, Exit};
use longshore_api::config::units::parse_duration;
use longshore_api::types::{FailoverMode, PointConsistency, PointSchedule};

const KEEP_DEFAULT_MS: u64 = 24 * 3_600_000;
/// Without `keep`, at least and at most so many points stay.
const KEPT_BY_DEFAULT: (u64, u64) = (7, 900);

#[derive(Debug, Clone, Copy, Args)]
pub(in crate::cli) struct ScheduleArgs {
    /// Back up the volumes to two other nodes regularly, such as every=15m,keep=24h
    #[arg(long, value_name = "every=TIME[,keep=TIME]", value_parser = parse)]
    points: Option<PointSchedule>,
    /// How the containers are kept from writing while a backup ends [default: pause]
    #[arg(long, value_enum, requires = "points")]
    consistency: Option<PointConsistency>,
    /// What happens when the project's host dies [default: manual]
    #[arg(long, value_enum, ignore_case = true)]
    failover: Option<FailoverArg>,
    /// Longest period of writes that an automatic failover may lose, such as 20m
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    max_loss: Option<Duration>,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum FailoverArg {
    /// Wait for the host, or for `longshore project failover`
    Manual,
    /// Restore the newest backup on another node; a host without a majority kills the containers
    Auto,
}

impl ScheduleArgs {
    pub(in crate::cli) fn failover(self) -> Result<Option<FailoverMode>, CliError> {
        let usage = |message: &str| CliError::new(Exit::Usage, message);
        match (self.failover, self.max_loss) {
            (None, None) => Ok(None),
            (Some(FailoverArg::Manual), None) => Ok(Some(FailoverMode::Manual)),
            (Some(FailoverArg::Auto), Some(loss)) => Ok(Some(FailoverMode::Auto {
                max_loss_ms: u64::try_from(loss.as_millis()).unwrap_or(u64::MAX),
            })),
            (Some(FailoverArg::Auto), None) => {
                Err(usage("a failover loses the writes since the newest point")
                    .hint("say how much you accept, such as --max-loss 20m"))
            }
            (_, Some(_)) => Err(usage("--max-loss needs --failover auto")),
        }
    }

    pub(in crate::cli) fn schedule(self) -> Option<PointSchedule> {
        self.points
            .map(|points| PointSchedule { consistency: self.consistency.unwrap_or_default(), ..points })
    }
}

fn parse(text: &str) -> Result<PointSchedule, String> {
    let (mut every_ms, mut keep_ms) = (None, None);
    for part in text.split(',') {
        let (name, value) = part.split_once('=').unwrap_or(("every", part));
        let field = match name.trim().to_ascii_lowercase().as_str() {
            "every" => &mut every_ms,
            "keep" => &mut keep_ms,
            _ => return Err(format!("{name:?} is neither `every` nor `keep`")),
        };
        let ms = u64::try_from(parse_duration(value.trim())?.as_millis()).unwrap_or(u64::MAX);
        if field.replace(ms).is_some() {
            return Err(format!("`{name}` is given twice"));
        }
    }
    let every_ms: u64 = every_ms.ok_or("say how often, such as every=15m")?;
    let (least, most) = KEPT_BY_DEFAULT;
    let usual = KEEP_DEFAULT_MS.clamp(every_ms.saturating_mul(least), every_ms.saturating_mul(most));
    Ok(PointSchedule { every_ms, keep_ms: keep_ms.unwrap_or(usual), consistency: PointConsistency::Pause })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn schedules_are_read_as_people_type_them() {
        let minutes = |text| parse(text).map(|read| (read.every_ms / 60_000, read.keep_ms / 60_000));
        assert_eq!(minutes("Keep=2h, every = 15m"), Ok((15, 120)));
        assert_eq!(minutes("15m"), Ok((15, 1_440)));
        assert_eq!(minutes("every=1m"), Ok((1, 900)));
        assert_eq!(minutes("every=24h"), Ok((1_440, 7 * 1_440)));
        for (text, words) in [("keep=1h", "how often"), ("evry=1h", "evry"), ("1h,every=2h", "twice")] {
            assert!(minutes(text).unwrap_err().contains(words), "{text}");
        }
    }

    proptest! {
        #[test]
        fn any_text_is_a_schedule_or_refused(text in "((every|keep|=|,|[0-9]{1,20}|[smhd]|\\PC)){0,8}") {
            let _ = parse(&text);
        }
    }
}
