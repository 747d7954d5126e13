//! The plan, the progress and the result of a validation, as text.

use std::time::Duration;

use comfy_table::Color;
use longshore_core::Instant;
use serde_json::json;

use crate::cli::args::Format;
use crate::cli::doctor::describe;
use crate::cli::output::{self, Text};
use crate::cli::terminal::Terminal;
use longshore_api::validation::{Event, Measure, Phase, PhaseReport, Plan, Report, State};

/// Between two lines about one phase, if standard error is not a terminal.
const LINE_INTERVAL: Duration = Duration::from_secs(30);
const BAR_WIDTH: usize = 24;
const CLEAR_LINE: &str = "\r\x1b[K";

fn span(duration: Duration) -> String {
    output::span(duration.as_secs() * 1_000)
}

fn chosen(plan: &Plan) -> impl Iterator<Item = Phase> {
    plan.profile.phases().filter(|phase| plan.includes(*phase))
}

pub(super) fn plan(plan: &Plan, format: Format) -> String {
    let phases = chosen(plan).map(|phase| (phase.name(), plan.duration(phase), plan.describe(phase)));
    if output::is_json(format) {
        let one = |(phase, time, (does, disturbs)): (_, Duration, _)| json!({ "phase": phase, "duration_ms": time.as_secs() * 1_000, "does": does, "disturbs": disturbs });
        return output::json(&phases.map(one).collect::<Vec<_>>());
    }
    let rows = phases.map(|(name, time, (does, disturbs))| {
        vec![name.into(), span(time).into(), does.into(), disturbs.into()]
    });
    let all = span(chosen(plan).map(|phase| plan.duration(phase)).sum());
    output::table(&["PHASE", "TIME", "DOES", "DISTURBS"], rows.collect(), false)
        + &format!("\nAbout {all}. It starts no container, and ends itself if other work suffers.\n")
}

/// Shows the running phase on standard error, and a line for each that has ended.
pub(super) struct Progress<'a> {
    plan: &'a Plan,
    format: Format,
    next_line: Instant,
}

impl<'a> Progress<'a> {
    pub(super) fn new(plan: &'a Plan, format: Format) -> Self {
        Self { plan, format, next_line: Instant::now() + LINE_INTERVAL }
    }

    pub(super) fn show(&mut self, event: &Event, terminal: &mut Terminal) {
        let clear = if terminal.stderr_is_terminal { CLEAR_LINE } else { "" };
        match event {
            Event::Step { phase, done, of } if terminal.stderr_is_terminal => {
                terminal.report(&format!("{clear}{}", self.bar(*phase, f64::from(*done) / f64::from(*of))));
            }
            Event::Step { phase, done, of } if Instant::now() >= self.next_line => {
                self.next_line = Instant::now() + LINE_INTERVAL;
                terminal.report(&(self.bar(*phase, f64::from(*done) / f64::from(*of)) + "\n"));
            }
            Event::Ended(phase) if self.plan.includes(phase.phase) => {
                self.next_line = Instant::now() + LINE_INTERVAL;
                terminal.report(clear);
                match output::is_json(self.format) {
                    true => terminal.report(&line(phase, terminal.stderr_colour)),
                    // The verdict is printed too, and reports a closed output.
                    false => drop(terminal.print(&line(phase, terminal.stdout_colour))),
                }
            }
            _ => {}
        }
    }

    fn bar(&self, phase: Phase, share: f64) -> String {
        let later: Duration =
            chosen(self.plan).filter(|it| *it > phase).map(|it| self.plan.duration(it)).sum();
        let left = span(later + self.plan.duration(phase).mul_f64((1.0 - share).max(0.0)));
        let bar = "#".repeat((share * BAR_WIDTH as f64) as usize);
        format!("{:<10} [{bar:-<BAR_WIDTH$}] about {left} left in all", phase.name())
    }
}

fn line(phase: &PhaseReport, colour: bool) -> String {
    let (name, state) = (phase.phase.name(), format!("{:<8}", phase.state.name()));
    let code = match phase.state {
        State::Passed => 32,
        State::Failed => 31,
        _ => 33,
    };
    let state = if colour { format!("\x1b[{code}m{state}\x1b[0m") } else { state };
    format!("{name:<10} {state} {}\n", output::one_line(&phase.summary))
}

pub(super) fn measures(measures: &[Measure], colour: bool) -> String {
    let row = |measure: &Measure| {
        let [value, interval, limit] = measure.texts().map(Text::from);
        let state = match measure.state {
            _ if measure.limit.is_none() => output::NONE.into(),
            State::Failed => Text("failed".to_owned(), Some(Color::Red)),
            state => state.name().into(),
        };
        vec![measure.name.as_str().into(), value, interval, limit, state, measure.note.as_str().into()]
    };
    output::table(
        &["MEASURE", "VALUE", "95 % INTERVAL", "LIMIT", "STATE", "NOTE"],
        measures.iter().map(row).collect(),
        colour,
    )
}

/// The details of what has failed, and the verdict.
pub(super) fn verdict(report: &Report, colour: bool) -> String {
    let mut text = String::new();
    for phase in &report.phases {
        phase.findings.iter().for_each(|finding| text.push_str(&format!("\n{}", describe(finding))));
        if phase.state == State::Failed && phase.findings.is_empty() {
            let (name, table) = (phase.phase.name(), measures(&phase.measures, colour));
            text.push_str(&format!("\n{name}:\n{table}hint: {}\n", output::one_line(&phase.hint)));
        }
    }
    let passed = report.phases.iter().filter(|phase| phase.state == State::Passed).count();
    let (verdict, all, took) = (report.verdict.name(), report.phases.len(), output::span(report.duration_ms));
    format!(
        "{text}\nVerdict: {verdict}. {passed} of {all} phases passed (score {}), in {took}\n",
        report.score
    )
}
