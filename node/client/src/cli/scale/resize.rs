//! `longshore scale`: sets the number of a run's copies, and waits for the new ones.

use std::time::Duration;

use clap::Args;
use longshore_core::{Instant, Runtime};

use super::parse_copies;
use crate::cli::args::FormatArgs;
use crate::cli::cli_context::CliContext;
use crate::cli::engines::render_runs;
use crate::cli::error::{CliError, Exit};
use crate::cli::output::one_line;
use longshore_api::types::*;

const POLL: Duration = Duration::from_millis(250);
/// For how long copies may be down while none is starting.
const PATIENCE: Duration = Duration::from_secs(5);

#[derive(Debug, Args)]
pub(in crate::cli) struct ResizeArgs {
    /// A service of this folder's project, or one that was started with `run --restart-on-failure`
    #[arg(value_name = "SERVICE")]
    pub(in crate::cli) run: String,
    /// Number of containers
    #[arg(value_name = "REPLICAS", value_parser = parse_copies)]
    pub(in crate::cli) copies: u16,
    /// Do not wait for new containers
    #[arg(long, short)]
    detach: bool,
    #[command(flatten)]
    format: FormatArgs,
}

fn count(run: &RunView, state: CopyStateView) -> usize {
    run.copies.iter().filter(|copy| copy.state == state).count()
}

/// Returns the run once no copy is down or starting, or the rest makes no progress.
pub(in crate::cli) async fn until_up(
    cli: &mut CliContext<'_>,
    mut run: RunView,
) -> Result<RunView, CliError> {
    let (mut shown, mut progressed) = (None, Instant::now());
    loop {
        let (up, starting) = (count(&run, CopyStateView::Up), count(&run, CopyStateView::Starting));
        if starting > 0 {
            progressed = Instant::now();
        } else if count(&run, CopyStateView::Down) == 0 || progressed.elapsed() > PATIENCE {
            return Ok(run);
        }
        if shown.replace(up) != Some(up) {
            cli.terminal.report(&format!("{up} of {} up\n", run.copies.len()));
        }
        tokio::select! {
            biased;
            () = &mut cli.interrupt => {
                return Err(CliError::new(Exit::Interrupted, "interrupted; the fleet goes on starting the containers"));
            }
            () = Runtime::sleep(POLL) => run = cli.client.inspect_run(&run.id).await?,
        }
    }
}

pub(in crate::cli) async fn resize(cli: &mut CliContext<'_>, args: ResizeArgs) -> Result<(), CliError> {
    let mut run = cli.client.resize_run(&args.run, args.copies).await?;
    let waits = !args.detach && !run.stopped;
    if waits {
        run = until_up(cli, run).await?;
    }
    cli.show(args.format.format, &run, |run, colour| render_runs(std::slice::from_ref(run), colour))?;
    if waits { check_started(&run) } else { Ok(()) }
}

pub(in crate::cli) fn check_started(run: &RunView) -> Result<(), CliError> {
    match run.copies.iter().find(|copy| copy.state == CopyStateView::Down) {
        None => Ok(()),
        Some(CopyView { container, why, .. }) => {
            let message =
                format!("{container} does not start: {}", one_line(why.as_deref().unwrap_or_default()));
            Err(CliError::new(Exit::Partial, message).hint("the fleet keeps trying; see `longshore op runs`"))
        }
    }
}
