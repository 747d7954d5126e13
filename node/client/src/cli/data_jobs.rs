//! Follows a job that works on a project's data, such as a backup or a restore, and shows its steps.

use std::time::Duration;

use longshore_api::types::{JobKind, JobView, SessionView};
use longshore_core::{Instant, Runtime};

use super::cli_context::CliContext;
use super::error::{CliError, Exit};
use super::output::{self, bytes, span};

pub(super) const POLL: Duration = Duration::from_millis(100);

/// Between two lines about one step, if standard error is not a terminal.
const LINE_INTERVAL: Duration = Duration::from_secs(5);

/// How long the node may fail to tell how the job is.
const SILENCE_MAX: Duration = Duration::from_secs(60);

/// Follows a job of the session `name` to its end. `about`: the session that tells why it failed.
pub(super) async fn until_done(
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
    let message =
        format!("the {} has failed in the step `{step}`: {}", kind(job.kind), output::one_line(error));
    let is_new_copy = job.kind == JobKind::Restore && name != about && view.retained.is_empty();
    if is_new_copy && !view.runs.is_empty() {
        let hint = format!("see `longshore project inspect {name}`; {about} is unchanged");
        return Err(CliError::new(Exit::Failed, message).hint(hint));
    }
    let data = data_at(name, &job).map(|data| data + "; ").unwrap_or_default();
    Err(CliError::new(Exit::Failed, message).hint(format!("{data}see `longshore project inspect {about}`")))
}

/// Follows a job to its end. `None`: it has succeeded.
pub(super) async fn error_of_job(
    cli: &mut CliContext<'_>,
    name: &str,
    id: &str,
) -> Result<Option<String>, CliError> {
    let mut progress = Progress::default();
    let ended = follow(cli, name, id, &mut progress).await;
    progress.end_line(cli);
    Ok(ended?.1.error.as_deref().map(output::one_line))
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

/// `None`: Ctrl-C.
pub(super) async fn pause(cli: &mut CliContext<'_>, duration: Duration) -> Option<()> {
    tokio::select! {
        biased;
        () = &mut cli.interrupt => None,
        () = Runtime::sleep(duration) => Some(()),
    }
}

/// Ctrl-C ends only the command.
fn interrupted(name: &str, job: Option<&JobView>) -> CliError {
    let kind = job.map_or("job".to_owned(), |job| kind(job.kind));
    let data = job.and_then(|job| data_at(name, job)).map(|data| format!("; {data}")).unwrap_or_default();
    let message = format!("interrupted, but only `longshore project cancel {name}` ends the {kind}{data}");
    CliError::new(Exit::Interrupted, message)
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
        let (place, line) = ((job.step, job.error.clone()), step_line(job));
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

pub(super) fn kind(kind: JobKind) -> String {
    format!("{kind:?}").to_lowercase()
}

/// Such as `[2/5] fill on birch: writing pgdata, 512 MiB of 1.00 GiB, 180 MiB/s, 3s left`.
pub(super) fn step_line(job: &JobView) -> String {
    let name = job.steps.get(job.step as usize).map_or("", String::as_str);
    let mut line = format!("[{}/{}] {name} on {}", job.step + 1, job.steps.len(), job.node);
    if !job.doing.is_empty() {
        line += &format!(": {}", job.doing);
    }
    if job.total_bytes > 0 {
        line += &format!(", {} of {}", bytes(job.done_bytes), bytes(job.total_bytes));
    }
    if let Some(seconds) = job.total_bytes.saturating_sub(job.done_bytes).checked_div(job.bytes_per_s) {
        line +=
            &format!(", {}/s, {} left", bytes(job.bytes_per_s), span((seconds + 1).saturating_mul(1_000)));
    }
    if let Some(error) = &job.error {
        line += &format!("; tried again after: {error}");
    }
    output::one_line(&line)
}

/// Which data a project has while its job is at this step, or after the job has ended there.
/// `None`: the job replaces no data.
pub(super) fn data_at(name: &str, job: &JobView) -> Option<String> {
    if job.kind == JobKind::Test {
        return None;
    }
    let switch = job.steps.iter().position(|step| step == "switch")?;
    let has_switched = job.step as usize > switch;
    Some(if has_switched && !job.running {
        format!(
            "`longshore project generations {name}` lists the old and the new volumes; \
             if the new ones are in use, `longshore project undo {name}` returns to the old"
        )
    } else if has_switched {
        format!(
            "{name} has switched its volumes, and `longshore project generations {name}` lists the old and the new ones"
        )
    } else if job.running {
        format!("{name} keeps its present volumes until the step `switch`")
    } else {
        format!("{name} keeps its present volumes")
    })
}
