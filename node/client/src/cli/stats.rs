//! `longshore stats`: the resource usage of running containers.

use std::collections::BTreeMap;
use std::time::Duration;

use clap::Args;
use longshore_core::Runtime;

use super::args::Format;
use super::cli_context::CliContext;
use super::error::{CliError, Exit};
use super::output::{self, NONE, Text};
use longshore_api::types::{UsageList, UsageView};

/// Interval between two samples. The CPU usage is the difference of two.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);
/// Moves the cursor to the top left, and clears the screen below it.
const CLEAR: &str = "\x1b[H\x1b[J";

#[derive(Debug, Args)]
pub(super) struct StatsArgs {
    /// Names or ids of containers, or services of this folder's project [default: all running containers]
    #[arg(value_name = "NAME")]
    pub(super) names: Vec<String>,
    /// Only containers on this node (name, id or self)
    #[arg(long, value_name = "NODE")]
    on: Option<String>,
    /// Print one sample and exit
    #[arg(long)]
    no_stream: bool,
    /// Output format; json prints the raw counters, once
    #[arg(long, value_enum, default_value_t = Format::Table)]
    format: Format,
}

pub(super) async fn stats(cli: &mut CliContext<'_>, args: StatsArgs) -> Result<(), CliError> {
    let mut before = sample(cli, &args).await?;
    if args.format == Format::Json {
        return cli.print(&output::json(&before));
    }
    let is_live = !args.no_stream && cli.terminal.stdout_is_terminal;
    loop {
        tokio::select! {
            biased;
            () = &mut cli.interrupt => return Ok(()),
            () = Runtime::sleep(SAMPLE_INTERVAL) => {}
        }
        let now = sample(cli, &args).await?;
        let table = render(&before.containers, &now.containers, cli.terminal.stdout_colour);
        cli.print(&if is_live { format!("{CLEAR}{table}") } else { table })?;
        if !is_live {
            return Ok(());
        }
        before = now;
    }
}

async fn sample(cli: &mut CliContext<'_>, args: &StatsArgs) -> Result<UsageList, CliError> {
    let mut list = cli.client.list_usage(args.on.as_deref()).await?;
    for missing in &list.missing {
        cli.terminal.report(&format!("note: {} is not in this list: {}\n", missing.node, missing.why));
    }
    let is = |name: &String, used: &UsageView| used.container == *name || used.id.starts_with(name);
    if let Some(unknown) = args.names.iter().find(|name| !list.containers.iter().any(|used| is(name, used))) {
        let error = CliError::new(Exit::Failed, format!("there is no running container {unknown:?}"));
        return Err(error.hint("`longshore ps --all` lists the containers"));
    }
    list.containers.retain(|used| args.names.is_empty() || args.names.iter().any(|name| is(name, used)));
    Ok(list)
}

/// Percent of one processor between two samples; `None` without an earlier one.
fn busy(before: Option<&&UsageView>, now: &UsageView) -> Option<f64> {
    let before = before?;
    let elapsed_ms = now.sampled_at_ms.checked_sub(before.sampled_at_ms).filter(|ms| *ms > 0)?;
    let used_ns = now.cpu_ns.checked_sub(before.cpu_ns)?;
    Some(used_ns as f64 / (elapsed_ms as f64 * 1e6) * 100.0)
}

fn render(before: &[UsageView], now: &[UsageView], colour: bool) -> String {
    let before: BTreeMap<&str, &UsageView> = before.iter().map(|used| (used.id.as_str(), used)).collect();
    let pair = |one, other| format!("{} / {}", output::bytes(one), output::bytes(other));
    let rows = now.iter().map(|used| -> Vec<Text> {
        let busy = busy(before.get(used.id.as_str()), used);
        vec![
            used.node.as_str().into(),
            used.container.as_str().into(),
            busy.map_or(NONE.to_owned(), |busy| format!("{busy:.1}%")).into(),
            pair(used.memory_bytes, used.memory_bytes_max).into(),
            pair(used.received_bytes, used.sent_bytes).into(),
            pair(used.read_bytes, used.written_bytes).into(),
            used.processes.to_string().into(),
        ]
    });
    let head = ["NODE", "NAME", "CPU", "MEMORY / LIMIT", "NET IN / OUT", "DISK READ / WRITTEN", "PIDS"];
    output::table(&head, rows.collect(), colour)
}
