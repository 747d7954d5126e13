//! Policies and decisions in sentences.

use chrono::{DateTime, Local};
use longshore_model::scaling::FORECAST_AFTER_S;

use crate::cli::output::{self, NONE, Text, span};
use longshore_api::types::*;

/// Several rounds have failed if the last one is older.
const STALE_MS: u64 = 45_000;
const DAY_MS: f64 = 86_400_000.0;

/// In the time zone of this host.
pub(super) fn local(unix_ms: u64, format: &str) -> String {
    let time = DateTime::from_timestamp_millis(unix_ms as i64).unwrap_or_default();
    time.with_timezone(&Local).format(format).to_string()
}

/// With three digits, or all before the point.
pub(super) fn number(value: f64) -> String {
    let places = (2.0 - value.abs().log10().floor()).clamp(0.0, 4.0) as usize;
    let text = format!("{value:.places$}");
    if places == 0 { text } else { text.trim_end_matches('0').trim_end_matches('.').to_owned() }
}

pub(super) fn copies(count: u16) -> String {
    format!("{count} {}", if count == 1 { "copy" } else { "copies" })
}

fn percent(share: f64) -> String {
    format!("{:.0} %", share * 100.0)
}

/// A load with its unit.
pub(super) fn load(goal: ScaleGoal, load: f64) -> String {
    match goal {
        ScaleGoal::Cpu(_) => format!("{} of a processor", percent(load)),
        ScaleGoal::Memory(_) => output::bytes((load * 1_048_576.0) as u64),
        ScaleGoal::Load(_) => number(load),
        ScaleGoal::Requests(_) => format!("{} requests a second", number(load)),
    }
}

fn target(goal: ScaleGoal) -> String {
    match goal {
        ScaleGoal::Cpu(share) | ScaleGoal::Memory(share) => percent(share),
        ScaleGoal::Load(load) | ScaleGoal::Requests(load) => number(load),
    }
}

pub(super) fn goal(goal: ScaleGoal) -> String {
    match goal {
        ScaleGoal::Cpu(_) => format!("{} of its processors", target(goal)),
        ScaleGoal::Memory(_) => format!("{} of its memory", target(goal)),
        ScaleGoal::Load(_) => format!("a load of {}", target(goal)),
        ScaleGoal::Requests(_) => format!("{} requests a second", target(goal)),
    }
}

/// What one copy has, in the unit of the target.
fn each(goal: ScaleGoal, load: f64, capacity: f64, copies: u16) -> String {
    match goal {
        ScaleGoal::Cpu(_) | ScaleGoal::Memory(_) => percent(load / capacity),
        ScaleGoal::Load(_) | ScaleGoal::Requests(_) => number(load / f64::from(copies)),
    }
}

/// One line.
pub(super) fn policy(view: &ScaleView) -> String {
    let Some(policy) = view.policy else {
        return format!("{}: {}, and no policy\n", view.name, copies(view.copies));
    };
    let paused = if view.paused { format!("; paused at {}", copies(view.copies)) } else { String::new() };
    format!(
        "{}: {} to {}, each with {}{paused}\n",
        view.name,
        policy.min,
        copies(policy.max),
        goal(policy.goal)
    )
}

/// Why a change was made. `goal`: the present one, which may not be that of the time.
pub(super) fn because(decision: &DecisionView, goal: Option<ScaleGoal>) -> String {
    let DecisionView { from, to, load, capacity, .. } = *decision;
    match (decision.cause, goal) {
        (ScaleCause::Hand, _) => "by hand".to_owned(),
        (ScaleCause::Bounds, _) => format!("for the {}", if to > from { "minimum" } else { "maximum" }),
        (ScaleCause::LastHour, _) => "for the peaks of the last hour".to_owned(),
        (ScaleCause::Forecast, _) => "for the forecast".to_owned(),
        (ScaleCause::Now, _) if capacity == 0.0 => "for the load".to_owned(),
        (ScaleCause::Now, Some(goal @ (ScaleGoal::Load(_) | ScaleGoal::Requests(_)))) => {
            format!("because each copy had a load of {}", each(goal, load, capacity, from))
        }
        (ScaleCause::Now, _) => format!("because the copies were {} used", percent(load / capacity)),
    }
}

fn now(view: &ScaleView, policy: &ScalePolicyView, round: &RoundView) -> String {
    let (goal, measured, unknown) = (policy.goal, round.measured, round.unknown);
    let Some(total) = round.load else {
        return match goal {
            ScaleGoal::Load(_) => format!(
                "no load for 60 s, or the same for 10 min: `longshore scale report {} LOAD`",
                view.name
            ),
            _ => format!("no copy is measured: a copy counts {} after its start", span(policy.warmup_ms)),
        };
    };
    let each = each(goal, total, round.capacity * f64::from(measured), measured);
    let unknown =
        if unknown > 0 { format!("; {unknown} more warm up or do not report") } else { String::new() };
    format!("{} over {} = {each}, target {}{unknown}", load(goal, total), copies(measured), target(goal))
}

fn forecast(policy: &ScalePolicyView, forecast: Option<ForecastView>) -> String {
    let Some(forecast) = forecast.filter(|_| policy.forecast != Forecasting::Off) else {
        return if policy.forecast == Forecasting::Off { "off" } else { "not computed yet" }.to_owned();
    };
    let (days, needed) = (forecast.data_ms as f64 / DAY_MS, FORECAST_AFTER_S / 86_400);
    let state = match (forecast.proven, policy.forecast) {
        (true, Forecasting::On) => "on".to_owned(),
        (true, _) => "watching; --forecast on would use it".to_owned(),
        _ if days < needed.into() => {
            format!("watching: {:.1} days of data, {needed} needed", (days * 10.0).floor() / 10.0)
        }
        _ => "watching: a constant load was the better guess over the last day".to_owned(),
    };
    let upper = forecast.load.map(|upper| format!("up to {}", load(policy.goal, upper)));
    let accuracy = forecast.accuracy.map(|accuracy| format!("{} accurate", percent(accuracy)));
    upper.into_iter().chain(accuracy).chain([state]).collect::<Vec<_>>().join(", ")
}

fn held(view: &ScaleView, policy: &ScalePolicyView, hold: &HoldView) -> String {
    let (left, cooldown) = (span(hold.left_ms.unwrap_or(0) / 1_000 * 1_000), span(policy.down_after_ms));
    match hold.reason {
        HoldReason::Paused => format!("paused until `longshore scale resume {}`", view.name),
        HoldReason::Stopped => format!("stopped until `longshore start {}`", view.name),
        HoldReason::Blind => "too much of the load is unknown to remove a copy".to_owned(),
        HoldReason::Starting => "copies are starting".to_owned(),
        HoldReason::NoRoom => format!("no room: {}", hold.detail.as_deref().unwrap_or("copies had no node")),
        HoldReason::UpCooldown => format!("up cooldown, {left} left"),
        HoldReason::DownCooldown => format!("down cooldown, {left} left"),
        HoldReason::Unwatched => {
            format!("the load must be known for {cooldown} before a step down, {left} left")
        }
        HoldReason::RecentlyWanted => {
            format!("all copies were needed within the last {cooldown}, or for this week's bursts")
        }
    }
}

pub(super) fn explain(view: &ScaleView) -> String {
    let row = |name: &str, count: &str, text: String| {
        format!("  {name:<9} {count:>4}   {}\n", output::one_line(&text))
    };
    let last = view.decisions.last().map_or_else(String::new, |it| {
        let why = because(it, view.policy.map(|policy| policy.goal));
        row("changed", "", format!("{}: {} -> {}, {why}", local(it.at_ms, "%b %d %H:%M"), it.from, it.to))
    });
    let Some((policy, round)) = view.policy.as_ref().zip(view.round.as_ref()) else {
        let soon =
            view.policy.map(|_| row("now", NONE, "not measured yet; that happens every 10 s".to_owned()));
        return format!("{}{}{last}", self::policy(view), soon.unwrap_or_default());
    };
    let up = if view.up == view.copies { String::new() } else { format!(" ({} up)", view.up) };
    let wants = match round.wanted == view.copies {
        true => "as wanted".to_owned(),
        false => format!("wants {} since {}", round.wanted, local(round.wanted_since_ms, "%H:%M:%S")),
    };
    let ahead =
        round.forecast.and_then(|forecast| forecast.copies).map_or(NONE.to_owned(), |it| it.to_string());
    let percentile = format!("95th percentile {}", load(policy.goal, round.percentile));
    let mut text = format!("{}: {}{up}, {wants}\n", view.name, copies(view.copies))
        + &row("now", &round.now.to_string(), now(view, policy, round))
        + &row("last hour", &round.last_hour.to_string(), percentile)
        + &row("forecast", &ahead, forecast(policy, round.forecast));
    match round.now.max(round.last_hour) {
        most if most > policy.max => {
            text += &row("maximum", &policy.max.to_string(), "raise it with --max".into())
        }
        most if most < policy.min => {
            text += &row("minimum", &policy.min.to_string(), "lower it with --min".into())
        }
        _ => {}
    }
    text.extend(round.held.iter().map(|hold| row("held", "", held(view, policy, hold))));
    if round.age_ms > STALE_MS {
        text +=
            &row("stale", "", format!("this is from {}; see `longshore health`", output::ago(round.age_ms)));
    }
    text + &last
}

pub(super) fn list(all: &[ScaleView], colour: bool) -> String {
    let rows = all.iter().filter_map(|view| {
        let (policy, round) = (view.policy?, view.round.as_ref());
        let used = round.and_then(|it| {
            Some(each(policy.goal, it.load?, it.capacity * f64::from(it.measured), it.measured))
        });
        let cells = [
            Some(view.name.clone()),
            Some(format!("{}/{}", view.up, view.copies)),
            round.map(|round| round.wanted.to_string()),
            Some(format!("{}-{}", policy.min, policy.max)),
            Some(goal(policy.goal)),
            used,
            round.and_then(|round| Some(held(view, &policy, round.held.as_ref()?))),
        ];
        Some(cells.map(|cell| Text::from(cell.unwrap_or_else(|| NONE.to_owned()))).into())
    });
    output::table(&["RUN", "UP", "WANTS", "RANGE", "GOAL OF EACH", "NOW", "HELD"], rows.collect(), colour)
}
