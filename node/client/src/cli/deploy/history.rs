//! `longshore history` and `jobs`.

use comfy_table::Color;
use longshore_api::types::*;

use super::daily::ProjectArgs;
use crate::cli::cli_context::CliContext;
use crate::cli::error::CliError;
use crate::cli::output::{self, Text, printable};
use crate::cli::project_view::or_none;

pub(super) async fn show(
    cli: &mut CliContext<'_>,
    args: ProjectArgs,
    render: fn(&ActivityView, bool) -> String,
) -> Result<(), CliError> {
    let (project, format) = args.resolve(cli).await?;
    let view = cli.client.project_activity(&project).await?;
    cli.show(format, &view, render)
}

fn time(unix_ms: Option<u64>) -> Text {
    or_none(unix_ms.map(output::time).unwrap_or_default())
}

/// The state of its automatic deploys, in lines.
pub(super) fn automation(view: &ActivityView) -> String {
    let git = view.git.as_ref();
    let lines = [
        git.map(|it| {
            format!(
                "{} follows {} of {}, as {}",
                view.project,
                it.branch.as_deref().unwrap_or("the default branch"),
                it.url,
                it.user
            )
        }),
        git.and_then(|it| it.error.as_ref()).map(|why| format!("its newest commit is not deployed: {why}")),
        view.update_failure.as_ref().map(|why| format!("the last update has changed nothing: {why}")),
        view.automation_waits.as_ref().map(|why| format!("automatic deploys wait: {why}")),
    ];
    lines.iter().flatten().map(|line| printable(line) + "\n").collect()
}

pub(super) fn deploys(view: &ActivityView, colour: bool) -> String {
    let row = |it: &PastDeployView| {
        let commit =
            it.commit.as_ref().map(|it| format!("{it:.8}{}", if it.ends_with('+') { "+" } else { "" }));
        let result = match it.result.as_str() {
            "done" if !it.kept => "done, not kept".into(),
            "done" => Text(it.result.clone(), Some(Color::Green)),
            "rolled back" | "incomplete" => Text(it.result.clone(), Some(Color::Red)),
            other => other.into(),
        };
        let [user, commit] = [it.user.clone(), commit].map(|text| or_none(text.unwrap_or_default()));
        vec![
            it.revision.to_string().into(),
            time(Some(it.at_ms)),
            user,
            it.cause.as_str().into(),
            commit,
            result,
            or_none(it.changed.join(", ")),
        ]
    };
    let head = ["DEPLOY", "WHEN", "USER", "CAUSE", "COMMIT", "RESULT", "CHANGED"];
    output::table(&head, view.deploys.iter().map(row).collect(), colour) + &automation(view)
}

pub(super) fn jobs(view: &ActivityView, colour: bool) -> String {
    let job = |it: &ScheduledJobView| {
        vec![
            it.name.as_str().into(),
            or_none(it.schedules.join(", ")),
            if it.stopped { "stopped".into() } else { time(it.next_at_ms) },
        ]
    };
    let run = |it: &OneOffView| {
        let took =
            it.started_at_ms.zip(it.ended_at_ms).map(|(from, to)| output::span(to.saturating_sub(from)));
        let color =
            it.result.as_ref().map(|_| if it.exit_code == Some(0) { Color::Green } else { Color::Red });
        let [node, took] = [it.node.clone(), took].map(|text| or_none(text.unwrap_or_default()));
        let result = Text(printable(it.result.as_ref().unwrap_or(&it.state)), color);
        vec![
            it.number.to_string().into(),
            it.service.as_str().into(),
            it.trigger.as_str().into(),
            time(it.started_at_ms.or(it.due_at_ms)),
            node,
            took,
            result,
        ]
    };
    let jobs = match view.jobs.is_empty() {
        true => format!("{} has no jobs\n", view.project),
        false => output::table(&["JOB", "SCHEDULE", "NEXT"], view.jobs.iter().map(job).collect(), colour),
    };
    let head = ["RUN", "OF", "BY", "WHEN", "ON", "TOOK", "RESULT"];
    if view.runs.is_empty() {
        jobs
    } else {
        jobs + "\n" + &output::table(&head, view.runs.iter().map(run).collect(), colour)
    }
}
