//! `longshore scale try`: applies a policy to recorded loads.

use std::io::Read;
use std::path::{Path, PathBuf};

use chrono::DateTime;
use clap::Args;
use longshore_model::scaling::{COPIES_MAX, Goal, ScalePolicy, fitting_goal, replay};
use serde::Serialize;

use super::RuleArgs;
use super::explain::{copies, number};
use super::load_file::{self, LoadFile};
use super::plot::{Step, plot};
use crate::cli::args::FormatArgs;
use crate::cli::error::{CliError, Exit};
use crate::cli::output::{self, NONE, Text};
use crate::cli::terminal::Terminal;
use longshore_api::config::text;
use longshore_api::types::ScalePolicyView;

/// Two years with a row every 10 s.
const FILE_BYTES_MAX: u64 = 256 << 20;

#[derive(Debug, Args)]
pub(in crate::cli) struct TryArgs {
    /// CSV files; - for standard input. Without --load, a replica is as large as a twentieth of the
    /// 99th percentile needs
    #[arg(value_name = "FILE", required = true)]
    files: Vec<PathBuf>,
    /// The column with the load, by its heading [default: value, or the only one besides the time]
    #[arg(long, value_name = "NAME")]
    column: Option<String>,
    #[command(flatten)]
    rule: RuleArgs,
    #[command(flatten)]
    format: FormatArgs,
}

#[derive(Debug, Serialize)]
struct Anomaly {
    /// As the file has it.
    timestamp: String,
    score: f64,
    #[serde(skip)]
    at_ms: u64,
}

/// The result for one file. The fields are those of `Replay`.
#[derive(Debug, Serialize)]
struct Trial {
    file: String,
    rows: usize,
    policy: ScalePolicyView,
    fixed_pool: u16,
    copies_saved: f64,
    overload: f64,
    overloaded_time: f64,
    changes_per_day: f64,
    forecast_accuracy: Option<f64>,
    anomalies: Vec<Anomaly>,
    #[serde(skip)]
    steps: Vec<Step>,
}

fn read(path: &Path, column: Option<&str>, terminal: &mut Terminal) -> Result<LoadFile, String> {
    let mut bytes = Vec::new();
    let read = match path == Path::new("-") {
        true => (&mut terminal.stdin).take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes),
        false => {
            std::fs::File::open(path).and_then(|file| file.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes))
        }
    };
    match read.map_err(|error| error.to_string())? as u64 {
        ..=FILE_BYTES_MAX => {
            load_file::parse(text::decode(&bytes).map_err(|error| error.to_string())?, column)
        }
        _ => Err(format!("it is larger than {}; export fewer rows", output::bytes(FILE_BYTES_MAX))),
    }
}

fn policy(rule: RuleArgs, goal: Goal) -> Result<ScalePolicy, CliError> {
    let policy = rule.edit().applied_to(ScalePolicy::new(COPIES_MAX, goal));
    policy.check().map(|()| policy).map_err(|error| CliError::new(Exit::Usage, error.to_string()))
}

fn trial(path: &Path, file: LoadFile, rule: RuleArgs) -> Result<Trial, CliError> {
    let policy = policy(rule, fitting_goal(&file.loads))?;
    let it = replay(&file.loads, &policy).map_err(|error| CliError::new(Exit::Usage, error.to_string()))?;
    let anomaly = |(index, score): (usize, f64)| Anomaly {
        timestamp: file.times[index].clone(),
        score,
        at_ms: u64::from(file.loads[index].0) * 1_000,
    };
    let steps = it.steps.iter();
    Ok(Trial {
        file: path.display().to_string(),
        rows: file.rows,
        policy: policy.into(),
        fixed_pool: it.fixed_pool,
        copies_saved: it.copies_saved,
        overload: it.overload,
        overloaded_time: it.overloaded_time,
        changes_per_day: it.changes_per_day,
        forecast_accuracy: it.forecast_accuracy,
        anomalies: it.anomalies.into_iter().map(anomaly).collect(),
        steps: steps
            .map(|it| Step { at_ms: u64::from(it.at_s) * 1_000, load: it.load.into(), copies: it.copies })
            .collect(),
    })
}

fn percent(share: f64) -> String {
    format!("{:.1} %", share * 100.0)
}

fn render_one(it: &Trial) -> String {
    let marks: Vec<u64> = it.anomalies.iter().map(|anomaly| anomaly.at_ms).collect();
    let time = |ms: u64| {
        DateTime::from_timestamp_millis(ms as i64).unwrap_or_default().format("%Y-%m-%d %H:%M").to_string()
    };
    let anomalies =
        it.anomalies.iter().map(|it| format!("{}, score {:.2}\n", output::one_line(&it.timestamp), it.score));
    let goal = super::explain::goal(it.policy.goal);
    let fields = [
        ("policy", format!("{} to {}, each with {goal}", it.policy.min, copies(it.policy.max))),
        (
            "copies saved",
            format!(
                "{} of a fixed pool of {} for the 99th percentile",
                percent(it.copies_saved),
                it.fixed_pool
            ),
        ),
        (
            "overload",
            format!("{} of the load, in {} of the time", percent(it.overload), percent(it.overloaded_time)),
        ),
        ("changes", format!("{} a day", number(it.changes_per_day))),
        (
            "forecast",
            it.forecast_accuracy.map_or("none: it needs more than a day of load".to_owned(), |share| {
                format!("{} accurate, 30 minutes ahead", percent(share))
            }),
        ),
        ("anomalies", if marks.is_empty() { "none".to_owned() } else { anomalies.collect() }),
    ];
    plot(&it.steps, &marks, time) + "\n" + &output::fields(&fields)
}

fn render_all(all: &[Trial], colour: bool) -> String {
    let figures = |it: &Trial| {
        [Some(it.copies_saved), Some(it.overload), Some(it.changes_per_day), it.forecast_accuracy]
    };
    let row = |name: &str, figures: [Option<f64>; 4], anomalies: String| {
        let shown = figures.into_iter().zip([percent, percent, number, percent]);
        let shown = shown.map(|(figure, show)| figure.map_or(NONE.to_owned(), show));
        [name.to_owned()].into_iter().chain(shown).chain([anomalies]).map(Text::from).collect()
    };
    let medians = std::array::from_fn(|column| {
        let mut values: Vec<f64> = all.iter().filter_map(|it| figures(it)[column]).collect();
        values.sort_by(f64::total_cmp);
        values.get(values.len() / 2).map(|upper| upper.midpoint(values[(values.len() - 1) / 2]))
    });
    let rows = all.iter().map(|it| row(&it.file, figures(it), it.anomalies.len().to_string()));
    let rows = rows.chain([row("median", medians, String::new())]).collect();
    output::table(&["FILE", "SAVED", "OVERLOAD", "CHANGES A DAY", "FORECAST", "ANOMALIES"], rows, colour)
}

/// A file that cannot be read does not stop the others.
pub(super) fn run(args: &TryArgs, terminal: &mut Terminal) -> Result<(), CliError> {
    policy(args.rule, Goal::Reported(1))?;
    let (mut trials, mut errors) = (Vec::new(), Vec::new());
    for path in &args.files {
        match read(path, args.column.as_deref(), terminal) {
            Ok(file) if args.files.len() == 1 => trials.push(trial(path, file, args.rule)?),
            Ok(file) => trials.push(Trial { steps: Vec::new(), ..trial(path, file, args.rule)? }),
            Err(why) => errors.push(format!("cannot read {}: {why}", path.display())),
        }
    }
    let text = match &trials[..] {
        [] => String::new(),
        _ if output::is_json(args.format.format) => output::json(&trials),
        [one] if errors.is_empty() => render_one(one),
        _ => render_all(&trials, terminal.stdout_colour),
    };
    terminal.print(&text)?;
    match (errors.is_empty(), trials.is_empty()) {
        (true, _) => Ok(()),
        (false, none) => {
            Err(CliError::new(if none { Exit::Failed } else { Exit::Partial }, errors.join("\n")))
        }
    }
}
