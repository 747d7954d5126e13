//! `longshore history` and `jobs`.

use comfy_table::Color;
use longshore_api::types::*;

use super::daily::ProjectArgs;
use crate::cli::cli_context::CliContext;
use crate::cli::error::CliError;
use crate::cli::output::{self, Text, printable};
use crate::cli::project_view::or_none;

/// Prints the project's activity, of which `render` shows a part.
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

/// The state of a project's automatic deploys, in lines.
pub(super) fn automation(view: &ActivityView) -> String {
    let mut lines = Vec::new();
    if let Some(git) = &view.git {
        let branch = git.branch.as_deref().unwrap_or("the default branch");
        lines.push(format!("{} follows {branch} of {}, as {}", view.project, git.url, git.user));
        if let Some(why) = &git.error {
            lines.push(format!("its newest commit is not deployed: {why}"));
        }
    }
    if let Some(why) = &view.update_failure {
        lines.push(format!("the last update has changed nothing: {why}"));
    }
    if let Some(why) = &view.automation_waits {
        lines.push(format!("automatic deploys wait: {why}"));
    }
    lines.iter().map(|line| printable(line) + "\n").collect()
}

/// The output of `longshore history`.
pub(super) fn deploys(view: &ActivityView, colour: bool) -> String {
    let head = ["DEPLOY", "WHEN", "USER", "CAUSE", "COMMIT", "RESULT", "CHANGED"];
    output::table(&head, view.deploys.iter().map(deploy_row).collect(), colour) + &automation(view)
}

/// Keeps the `+` that marks a checkout with uncommitted changes.
fn short_commit(commit: &str) -> String {
    let mark = if commit.ends_with('+') { "+" } else { "" };
    format!("{commit:.8}{mark}")
}

fn deploy_row(deploy: &PastDeployView) -> Vec<Text> {
    let result = match deploy.result.as_str() {
        // A rollback cannot return to a deploy that is not kept.
        "done" if !deploy.kept => "done, not kept".into(),
        "done" => Text(deploy.result.clone(), Some(Color::Green)),
        "rolled back" | "incomplete" => Text(deploy.result.clone(), Some(Color::Red)),
        other => other.into(),
    };
    vec![
        deploy.revision.to_string().into(),
        time(Some(deploy.at_ms)),
        or_none(deploy.user.clone().unwrap_or_default()),
        deploy.cause.as_str().into(),
        or_none(deploy.commit.as_deref().map(short_commit).unwrap_or_default()),
        result,
        or_none(deploy.changed.join(", ")),
    ]
}

/// The output of `longshore jobs`: the schedules, and then the last runs.
pub(super) fn jobs(view: &ActivityView, colour: bool) -> String {
    let mut text = if view.jobs.is_empty() {
        format!("{} has no jobs\n", view.project)
    } else {
        output::table(&["JOB", "SCHEDULE", "NEXT"], view.jobs.iter().map(job_row).collect(), colour)
    };

    if !view.runs.is_empty() {
        let head = ["RUN", "OF", "BY", "WHEN", "ON", "TOOK", "RESULT"];
        text += "\n";
        text += &output::table(&head, view.runs.iter().map(run_row).collect(), colour);
    }
    text
}

fn job_row(job: &ScheduledJobView) -> Vec<Text> {
    let next = if job.stopped { "stopped".into() } else { time(job.next_at_ms) };
    vec![job.name.as_str().into(), or_none(job.schedules.join(", ")), next]
}

/// The row for one run of a one-off container, such as a scheduled job.
fn run_row(run: &OneOffView) -> Vec<Text> {
    let took = match (run.started_at_ms, run.ended_at_ms) {
        (Some(started), Some(ended)) => output::span(ended.saturating_sub(started)),
        _ => String::new(),
    };
    let result = match &run.result {
        Some(result) if run.exit_code == Some(0) => Text(printable(result), Some(Color::Green)),
        Some(result) => Text(printable(result), Some(Color::Red)),
        // It has not ended.
        None => Text(printable(&run.state), None),
    };
    vec![
        run.number.to_string().into(),
        run.service.as_str().into(),
        run.trigger.as_str().into(),
        time(run.started_at_ms.or(run.due_at_ms)),
        or_none(run.node.clone().unwrap_or_default()),
        or_none(took),
        result,
    ]
}
