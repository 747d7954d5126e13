//! A report as one page, without scripts or external requests. The template escapes all text.

use std::time::{Duration, UNIX_EPOCH};

use askama::Template;

use super::report::{Chart, Distribution, Report, State, Verdict, number};

/// The drawing area within the `viewBox` of the template's figures.
const LEFT: f64 = 46.0;
const WIDTH: f64 = 400.0;
const TOP: f64 = 18.0;
const HEIGHT: f64 = 110.0;
/// Least distance between two labels of percentiles.
const LABEL_WIDTH: f64 = 26.0;

#[derive(Template)]
#[template(path = "report.html")]
struct Page<'a> {
    report: &'a Report,
}

/// A label on an axis.
struct Tick {
    at: f64,
    text: String,
}

struct Bar {
    x: f64,
    y: f64,
    height: f64,
    title: String,
}

/// The geometry of a distribution. Its axis of time is logarithmic.
struct Histogram {
    bars: Vec<Bar>,
    bar_width: f64,
    ticks: Vec<Tick>,
    marks: Vec<Tick>,
    highest: u32,
}

/// The geometry of a chart.
struct Plot<'a> {
    /// Name and points.
    lines: Vec<(&'a str, String)>,
    ticks: Vec<Tick>,
    steps: usize,
}

fn rounded(coordinate: f64) -> f64 {
    (coordinate * 10.0).round() / 10.0
}

/// To one significant digit, and to at least 1 unless it is 0.
fn round_up(value: f64) -> f64 {
    let unit = 10_f64.powf(value.max(1.0).log10().floor());
    (value / unit).ceil() * unit
}

impl Page<'_> {
    fn histogram(&self, of: &Distribution) -> Histogram {
        let (count, last) = (of.buckets.len() as f64, of.buckets.last().map_or(1.0, |(bound, _)| *bound));
        let (step, highest) = (WIDTH / count, of.buckets.iter().map(|(_, count)| *count).max().unwrap_or(1));
        let x = |ms: f64| rounded(LEFT + (WIDTH - 4.0 * (last / ms).log2() * step).clamp(0.0, WIDTH));
        let bar = |((bound, count), at): (&(f64, u32), u32)| {
            // The slowest few matter most, so every bucket with a value shows.
            let height = rounded((HEIGHT * f64::from(*count) / f64::from(highest)).max(2.0));
            let title = format!("{count} up to {} ms", number(*bound));
            (*count > 0).then(|| Bar {
                x: rounded(LEFT + f64::from(at) * step),
                y: rounded(TOP + HEIGHT - height),
                height,
                title,
            })
        };
        let round = (-3..6).flat_map(|power| [1.0, 2.0, 5.0].map(|digit| digit * 10_f64.powi(power)));
        let ticks: Vec<f64> = round.filter(|ms| (last / (count / 4.0).exp2()..=last).contains(ms)).collect();
        let ticks = ticks.iter().step_by(ticks.len().div_ceil(8).max(1));
        let mut marks = Vec::from(
            [("p50", of.p50), ("p95", of.p95), ("p99", of.p99)]
                .map(|(text, ms)| Tick { at: x(ms), text: text.to_owned() }),
        );
        marks.dedup_by(|later, earlier| later.at - earlier.at < LABEL_WIDTH);
        Histogram {
            bars: of.buckets.iter().zip(0..).filter_map(bar).collect(),
            bar_width: rounded((step - 1.0).max(1.0)),
            ticks: ticks.map(|ms| Tick { at: x(*ms), text: format!("{}", *ms as f32) }).collect(),
            marks,
            highest,
        }
    }

    fn plot<'c>(&self, chart: &'c Chart) -> Plot<'c> {
        let steps = chart.lines.values().map(Vec::len).max().unwrap_or(0);
        let values = || chart.lines.values().flatten().copied();
        let (bottom, top) =
            (-round_up(-values().fold(0.0, f64::min)), round_up(values().fold(1.0, f64::max)));
        let y = |value: f64| rounded(TOP + HEIGHT * (top - value) / (top - bottom));
        let point = |(at, value): (usize, &f64)| {
            format!("{},{} ", rounded(LEFT + WIDTH * at as f64 / (steps.max(2) - 1) as f64), y(*value))
        };
        let lines = chart
            .lines
            .iter()
            .map(|(name, values)| (name.as_str(), values.iter().enumerate().map(point).collect()));
        let ticks =
            [bottom, (bottom + top) / 2.0, top].map(|value| Tick { at: y(value), text: number(value) });
        Plot { lines: lines.collect(), ticks: ticks.into(), steps }
    }

    fn tone(&self, state: &State) -> &'static str {
        match state {
            State::Passed => "good",
            State::Failed => "bad",
            State::Unknown | State::Stopped => "warning",
            State::Skipped => "plain",
        }
    }

    fn verdict_tone(&self) -> &'static str {
        match self.report.verdict {
            Verdict::Ready => "good",
            Verdict::NotReady => "bad",
            Verdict::ReadyWithWarnings | Verdict::Inconclusive => "warning",
        }
    }

    fn started(&self) -> String {
        humantime::format_rfc3339_seconds(UNIX_EPOCH + Duration::from_millis(self.report.started_at_ms))
            .to_string()
    }

    fn took(&self, ms: &u64) -> String {
        humantime::format_duration(Duration::from_secs((ms + 500) / 1_000)).to_string()
    }

    fn number(&self, value: &f64) -> String {
        number(*value)
    }
}

/// The page of a report.
pub fn html(report: &Report) -> String {
    Page { report }.render().expect("writing to a string does not fail")
}
