//! Begins a job, and shows its steps until it has ended. The job does not depend on this process.

use std::time::Duration;

use clap::Args;
use longshore_core::{Instant, Runtime};

use super::{proof, render};
use crate::cli::args::Format;
use crate::cli::cli_context::CliContext;
use crate::cli::error::{CliError, Exit};
use crate::cli::output;
use longshore_api::client::ClientError;
use longshore_api::types::*;

const POLL: Duration = Duration::from_millis(100);
/// Between two lines about one step, if standard error is not a terminal.
const LINE_INTERVAL: Duration = Duration::from_secs(5);
/// How long the node may fail to tell how the job is.
const SILENCE_MAX: Duration = Duration::from_secs(60);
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

/// `None`: Ctrl-C.
async fn pause(cli: &mut CliContext<'_>, duration: Duration) -> Option<()> {
    tokio::select! {
        biased;
        () = &mut cli.interrupt => None,
        () = Runtime::sleep(duration) => Some(()),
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

/// Follows a job of the session `name` to its end. `about`: the session that tells why it failed.
pub(in crate::cli) async fn until_done(
    cli: &mut CliContext<'_>,
    name: &str,
    id: &str,
    about: &str,
) -> Result<(SessionView, JobView), CliError> {
    let mut progress = Progress::default();
    let ended = follow(cli, name, id, &mut progress).await;
    progress.end_line(cli);
    let (view, job) = ended?;
    let Some(error) = &job.error else { return Ok((view, job)) };
    let step = job.steps.get(job.step as usize).map_or("", String::as_str);
    let message = format!(
        "the {} has failed in the step `{step}`: {}",
        render::kind(job.kind),
        output::one_line(error)
    );
    let is_new_copy = job.kind == JobKind::Restore && name != about && view.retained.is_empty();
    if is_new_copy && !view.runs.is_empty() {
        let hint = format!("see `longshore project inspect {name}`; {about} is unchanged");
        return Err(CliError::new(Exit::Failed, message).hint(hint));
    }
    let data = render::data_at(name, &job).map(|data| data + "; ").unwrap_or_default();
    Err(CliError::new(Exit::Failed, message).hint(format!("{data}see `longshore project inspect {about}`")))
}

/// Follows a job to its end. `None`: it has succeeded.
pub(in crate::cli) async fn error_of_job(
    cli: &mut CliContext<'_>,
    name: &str,
    id: &str,
) -> Result<Option<String>, CliError> {
    let mut progress = Progress::default();
    let ended = follow(cli, name, id, &mut progress).await;
    progress.end_line(cli);
    Ok(ended?.1.error.as_deref().map(output::one_line))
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
        cli.terminal.report(&format!("{} of {name}\n", render::kind(plan.kind)));
        until_done(cli, name, id, name).await?;
    }
    if matches!(job.kind, JobKind::Point | JobKind::Import) {
        let point = cli.client.inspect_point(&id.replacen("job", "pt", 1)).await?;
        return cli.show(args.format, &point, |point, _| render::new_point(point));
    }
    if job.kind == JobKind::Test {
        let is_inconclusive = proof::warn_if_inconclusive(cli, &plan.session, about).await?;
        return cli.show(args.format, &view, |_, _| render::tested(plan, &job, is_inconclusive));
    }
    // Only a project has folders, and they are elsewhere now. Its services may be ahead of restored data.
    let has_folders = view.volumes.values().any(|volume| volume.contains('/'));
    let project = if has_folders || job.kind == JobKind::Restore {
        cli.client.inspect_project(&view.name).await.ok()
    } else {
        None
    };
    let places =
        project.as_ref().map(crate::cli::deploy::whereabouts).filter(|_| has_folders).unwrap_or_default();
    let warnings = project.as_ref().map(crate::cli::deploy::warnings).unwrap_or_default();
    cli.show(args.format, &view, |view, _| render::done(plan, view, &job) + &places + &warnings)
}

async fn follow(
    cli: &mut CliContext<'_>,
    name: &str,
    id: &str,
    progress: &mut Progress,
) -> Result<(SessionView, JobView), CliError> {
    let goes_on = |error: CliError| {
        error.hint(format!("the fleet goes on with it: see `longshore project inspect {name}`"))
    };
    let mut heard = Instant::now();
    let mut last_seen = None;
    loop {
        match cli.client.inspect_session(name).await {
            Ok(view) => match view.jobs.iter().find(|job| job.id == id).cloned() {
                Some(job) if job.running => {
                    heard = Instant::now();
                    progress.show(cli, &job);
                    last_seen = Some(job);
                }
                Some(job) => return Ok((view, job)),
                None => {
                    return Err(CliError::new(
                        Exit::Failed,
                        format!("{id} has ended, and is no longer on record"),
                    ));
                }
            },
            Err(error) if error.is_transient() && heard.elapsed() < SILENCE_MAX => {}
            Err(error) => return Err(goes_on(error.into())),
        }
        pause(cli, POLL).await.ok_or_else(|| goes_on(interrupted(name, last_seen.as_ref())))?;
    }
}

/// Ctrl-C ends only the command.
fn interrupted(name: &str, job: Option<&JobView>) -> CliError {
    let kind = job.map_or("job".to_owned(), |job| render::kind(job.kind));
    let data =
        job.and_then(|job| render::data_at(name, job)).map(|data| format!("; {data}")).unwrap_or_default();
    let message = format!("interrupted, but only `longshore project cancel {name}` ends the {kind}{data}");
    CliError::new(Exit::Interrupted, message)
}

/// Ends the job of a session, and says which data that leaves it with.
pub(super) async fn cancel(cli: &mut CliContext<'_>, name: &str) -> Result<SessionView, CliError> {
    let view = cli.client.cancel_job(name).await?;
    if let Some(job) = view.jobs.iter().rfind(|job| !job.running) {
        let data = render::data_at(name, job).map(|data| format!("; {data}")).unwrap_or_default();
        cli.terminal.report(&format!("the {} was cancelled{data}\n", render::kind(job.kind)));
    }
    Ok(view)
}

/// One line for each step. On a terminal, that of the present step changes in place.
#[derive(Default)]
struct Progress {
    /// The step and the error that were shown last, and when.
    shown: Option<((u32, Option<String>), Instant)>,
    is_line_open: bool,
}

impl Progress {
    fn show(&mut self, cli: &mut CliContext<'_>, job: &JobView) {
        // Steps that were over between two looks.
        for step in self.shown.as_ref().map_or(0, |((step, _), _)| step + 1)..job.step {
            self.end_line(cli);
            let name = job.steps.get(step as usize).map_or("", String::as_str);
            cli.terminal.report(&format!("[{}/{}] {name}\n", step + 1, job.steps.len()));
        }
        let (place, line) = ((job.step, job.error.clone()), render::step(job));
        let since = self.shown.as_ref().filter(|(shown, _)| *shown == place).map(|(_, at)| at.elapsed());
        if cli.terminal.stderr_is_terminal {
            if since.is_none() {
                self.end_line(cli);
            }
            // Without wrapping, so that the next line replaces all of it.
            cli.terminal.report(&format!("\r\x1b[K\x1b[?7l{line}\x1b[?7h"));
            self.is_line_open = true;
        } else if since.is_none_or(|since| since >= LINE_INTERVAL) {
            cli.terminal.report(&format!("{line}\n"));
        } else {
            return;
        }
        self.shown = Some((place, Instant::now()));
    }

    fn end_line(&mut self, cli: &mut CliContext<'_>) {
        if std::mem::take(&mut self.is_line_open) {
            cli.terminal.report("\n");
        }
    }
}
