//! Begins a job, and shows its steps until it has ended. The job does not depend on this process.

use std::time::Duration;

use clap::Args;

use super::mirror::known_mirror;
use super::render;
use crate::cli::args::Format;
use crate::cli::cli_context::CliContext;
use crate::cli::data_jobs::{self, POLL, pause, until_done};
use crate::cli::error::{CliError, Exit};
use crate::cli::output;
use crate::cli::{point_notes, project_view};
use longshore_api::client::ClientError;
use longshore_api::types::*;

/// A check of a point reads from other nodes, and may ask a registry.
const BEGIN_TIMEOUT: Duration = Duration::from_secs(180);

#[derive(Debug, Clone, Copy, Args)]
pub(in crate::cli) struct JobArgs {
    /// Return once it has begun; `longshore project inspect` shows how it goes on
    #[arg(long, short)]
    detach: bool,
    /// Output format
    #[arg(long, value_enum, default_value_t = Format::Table)]
    pub(super) format: Format,
}

impl JobArgs {
    /// Waits for the job, and shows a table.
    pub(super) const USUAL: Self = Self { detach: false, format: Format::Table };
}

/// Waits for a job that the session has already.
pub(super) async fn begin(
    cli: &mut CliContext<'_>,
    name: &str,
    asked: &JobSubmission,
) -> Result<JobPlan, CliError> {
    begin_with(cli, name, asked, None).await
}

/// The same for a job that may name a retained generation.
pub(super) async fn begin_with(
    cli: &mut CliContext<'_>,
    name: &str,
    asked: &JobSubmission,
    generation: Option<u32>,
) -> Result<JobPlan, CliError> {
    let (client, mut has_waited) = (cli.client.clone().with_reply_timeout(BEGIN_TIMEOUT), false);
    loop {
        let begun = match generation.map(|number| GenerationJob::new(number, asked.kind, asked.dry_run)) {
            Some(job) => client.begin_generation_job(name, &job).await,
            None => client.begin_job(name, asked).await,
        };
        match begun {
            Err(ClientError::Api { error, .. }) if error.code == ErrorCode::Busy => {
                if !std::mem::replace(&mut has_waited, true) {
                    cli.terminal.report(&format!("waiting: {}\n", output::one_line(&error.message)));
                }
                let interrupted = || CliError::new(Exit::Interrupted, "interrupted; nothing was changed");
                pause(cli, 5 * POLL).await.ok_or_else(interrupted)?;
            }
            begun => return Ok(begun?),
        }
    }
}

pub(super) async fn run(
    cli: &mut CliContext<'_>,
    name: &str,
    asked: &JobSubmission,
    args: JobArgs,
) -> Result<(), CliError> {
    let plan = begin(cli, name, asked).await?;
    if plan.job.is_some() && plan.kind != JobKind::Point {
        cli.terminal.report(&render::plan(&plan));
    }
    finish(cli, &plan, args).await
}

/// Follows the job of a plan, and prints the result.
pub(super) async fn finish(cli: &mut CliContext<'_>, plan: &JobPlan, args: JobArgs) -> Result<(), CliError> {
    let Some(id) = &plan.job else {
        return cli.show(args.format, plan, |plan, _| render::plan(plan) + "Nothing was changed.\n");
    };
    if args.detach {
        return cli.show(args.format, plan, |_, _| format!("{id}\n"));
    }
    let about = plan.point.as_ref().map_or(&plan.session, |point| &point.session);
    let (view, job) = until_done(cli, &plan.session, id, about).await?;
    for (name, id) in plan.along.iter().filter_map(|other| Some((&other.session, other.job.as_ref()?))) {
        cli.terminal.report(&format!("{} of {name}\n", data_jobs::kind(plan.kind)));
        until_done(cli, name, id, name).await?;
    }
    if matches!(job.kind, JobKind::Point | JobKind::Import) {
        let point = cli.client.inspect_point(&id.replacen("job", "pt", 1)).await?;
        return cli.show(args.format, &point, |point, _| render::new_point(point));
    }
    if job.kind == JobKind::Test {
        let is_inconclusive = point_notes::warn_if_inconclusive(cli, &plan.session, about).await?;
        return cli.show(args.format, &view, |_, _| render::tested(plan, &job, is_inconclusive));
    }
    // Only a project has folders, and they are elsewhere now. Its services may be ahead of restored data.
    let has_folders = view.volumes.values().any(|volume| volume.contains('/'));
    let project = if has_folders || job.kind == JobKind::Restore {
        cli.client.inspect_project(&view.name).await.ok()
    } else {
        None
    };
    let places = project.as_ref().map(project_view::whereabouts).filter(|_| has_folders).unwrap_or_default();
    let warnings = project.as_ref().map(project_view::warnings).unwrap_or_default();
    let mirror = known_mirror(cli, &view.name).await;
    let can_undo = match (job.kind, &plan.from) {
        // A move to the mirror frees the old volumes within moments.
        (JobKind::Move, _) => mirror.state == MirrorState::Off,
        (JobKind::Failover, Some(from)) => !is_removed(cli, from).await,
        _ => true,
    };
    cli.show(args.format, &view, |view, _| render::done(plan, view, &job, can_undo) + &places + &warnings)?;

    // New volumes begin without a mirror.
    if !matches!(mirror.state, MirrorState::Off | MirrorState::Mirrored) {
        let name = &view.name;
        cli.terminal
            .report(&format!("note: {name} is not mirrored yet; see `longshore project mirror {name}`\n"));
    }
    Ok(())
}

async fn is_removed(cli: &CliContext<'_>, host: &str) -> bool {
    let is_member = |node: &NodeView| node.name == host && node.state != NodeState::Left;
    cli.client.list_nodes().await.is_ok_and(|list| !list.nodes.iter().any(is_member))
}

/// Ends the job of a session, and says which data that leaves it with.
pub(super) async fn cancel(cli: &mut CliContext<'_>, name: &str) -> Result<SessionView, CliError> {
    let view = cli.client.cancel_job(name).await?;
    if let Some(job) = view.jobs.iter().rfind(|job| !job.running) {
        let data = data_jobs::data_at(name, job).map(|data| format!("; {data}")).unwrap_or_default();
        let kind = render::job_kind(job, &known_mirror(cli, name).await);
        cli.terminal.report(&format!("the {kind} was cancelled{data}\n"));
    }
    Ok(view)
}
