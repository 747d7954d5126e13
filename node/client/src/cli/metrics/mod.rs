//! `longshore metrics`: what Prometheus reads, and how to make it do so.

use clap::{Args, Subcommand};

use super::cli_context::CliContext;
use super::error::CliError;
use super::terminal::Terminal;
use longshore_api::config::addresses::DEFAULT_PORT;
use longshore_api::uri::encode;

#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true)]
pub(super) struct MetricsArgs {
    #[command(subcommand)]
    command: Option<MetricsCommand>,
    /// Node whose metrics to print [default: the answering one]
    #[arg(long, value_name = "NODE")]
    node: Option<String>,
    /// Print only what very large fleets need
    #[arg(long)]
    core: bool,
}

#[derive(Debug, Subcommand)]
enum MetricsCommand {
    /// Print a configuration with which Prometheus on this host reads all nodes
    #[command(after_help = "\
Examples:
  longshore metrics config > /etc/prometheus/prometheus.yml")]
    Config {
        /// Port of the API on loopback
        #[arg(long, value_name = "PORT", default_value_t = DEFAULT_PORT)]
        port: u16,
    },
    /// Print alert rules for Prometheus
    #[command(after_help = "\
Examples:
  longshore metrics rules > /etc/prometheus/longshore-rules.yml")]
    Rules,
    /// Print a dashboard for Grafana
    #[command(after_help = "\
Examples:
  longshore metrics dashboard > longshore.json")]
    Dashboard,
}

/// Prints what needs no node, and returns the arguments of other commands.
pub(super) fn print_files(
    args: MetricsArgs,
    terminal: &mut Terminal,
) -> Result<Option<MetricsArgs>, CliError> {
    match &args.command {
        None => return Ok(Some(args)),
        Some(MetricsCommand::Config { port }) => terminal.print(&configuration(*port)),
        Some(MetricsCommand::Rules) => terminal.print(include_str!("rules.yml")),
        Some(MetricsCommand::Dashboard) => terminal.print(include_str!("dashboard.json")),
    }?;
    Ok(None)
}

pub(super) async fn metrics(cli: &mut CliContext<'_>, args: MetricsArgs) -> Result<(), CliError> {
    let path = args.node.map_or("/metrics".to_owned(), |node| format!("/v1/nodes/{}/metrics", encode(&node)));
    let path = if args.core { format!("{path}?set=core") } else { path };
    let text = cli.client.document(&path).await?;
    cli.terminal.print(&String::from_utf8_lossy(&text))
}

fn configuration(port: u16) -> String {
    format!(
        "scrape_configs:\n  - job_name: longshore\n    http_sd_configs:\n      - url: \
         http://127.0.0.1:{port}/v1/targets\n"
    )
}
