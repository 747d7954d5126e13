//! `longshore health`: what is wrong with the fleet, and what to do about it.

use std::time::Duration;

use clap::{Args, Subcommand};
use comfy_table::Color;

use super::args::FormatArgs;
use super::cli_context::CliContext;
use super::error::{CliError, Exit};
use super::incident;
use super::output::{self, Text};
use longshore_api::config::units::parse_duration;
use longshore_api::types::{FleetHealth, HealthState, MuteRequest, MuteView, NodeHealth, ProblemView};

#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true)]
pub(super) struct HealthArgs {
    #[command(subcommand)]
    command: Option<MuteCommand>,
    #[command(flatten)]
    output: FormatArgs,
}

#[derive(Debug, Subcommand)]
enum MuteCommand {
    /// Keep a known problem from costing the fleet points
    ///
    /// It stays visible in `longshore health`. If another node gets it too, that one counts.
    #[command(after_help = "\
Examples:
  longshore health mute engine-away --node cedar --for 2h
  longshore health mute disk-low --for 3days")]
    Mute(MuteArgs),
    /// Let a muted problem count again
    #[command(after_help = "\
Examples:
  longshore health unmute engine-away
  longshore health unmute engine-away --node cedar")]
    Unmute(UnmuteArgs),
}

#[derive(Debug, Args)]
struct MuteArgs {
    /// Code of the problem, as `longshore health` shows it
    code: String,
    /// Only on this node, even if it has no such problem yet; can be repeated [default: all nodes
    /// that have the problem]
    #[arg(long = "node", value_name = "NODE")]
    nodes: Vec<String>,
    /// How long; at most 30 days
    #[arg(long = "for", value_name = "DURATION", value_parser = parse_duration)]
    duration: Duration,
    #[command(flatten)]
    output: FormatArgs,
}

#[derive(Debug, Args)]
struct UnmuteArgs {
    /// Code of the problem
    code: String,
    /// Only on this node; can be repeated [default: all]
    #[arg(long = "node", value_name = "NODE")]
    nodes: Vec<String>,
    #[command(flatten)]
    output: FormatArgs,
}

pub(super) async fn health(cli: &mut CliContext<'_>, args: HealthArgs) -> Result<(), CliError> {
    let (mut health, output) = match args.command {
        None => (cli.client.fleet_health().await?, args.output),
        Some(MuteCommand::Mute(MuteArgs { code, nodes, duration, output })) => {
            let for_ms = duration.as_millis().try_into().unwrap_or(u64::MAX);
            let request = MuteRequest { code, nodes, for_ms };
            let health = cli.client.mute_problem(&request).await?;
            return cli.show(output.format, &health, render);
        }
        Some(MuteCommand::Unmute(UnmuteArgs { code, nodes, output })) => {
            let health = cli.client.unmute_problem(&code, &nodes).await?;
            return cli.show(output.format, &health, render);
        }
    };
    let incident = if health.problems.is_empty() { None } else { incident::find(cli, output.format).await };
    let mut block = String::new();
    if let Some(incident) = incident {
        block = incident::render(&incident);
        health.problems = incident.other_problems;
    }
    cli.show(output.format, &health, |health, colour| render_with(health, &block, colour))?;
    match health.state {
        HealthState::Unhealthy => Err(CliError::quiet(Exit::Failed)),
        _ => Ok(()),
    }
}

fn state(state: HealthState) -> Text {
    let colour = match state {
        HealthState::Healthy => Color::Green,
        HealthState::Degraded => Color::Yellow,
        HealthState::Unhealthy => Color::Red,
        HealthState::Unknown => Color::DarkGrey,
    };
    Text(state.name().to_owned(), Some(colour))
}

fn render(health: &FleetHealth, colour: bool) -> String {
    render_with(health, "", colour)
}

fn render_with(health: &FleetHealth, incident: &str, colour: bool) -> String {
    let mut text =
        format!("The fleet is {}: {} of 100 points\n\n{incident}", health.state.name(), health.score);
    let rows = health.nodes.iter().map(row).collect();
    text.push_str(&output::table(&["NODE", "HEALTH", "POINTS", "BECAUSE OF"], rows, colour));
    for problem in &health.problems {
        text.push_str(&format!("\n{}", describe(problem)));
    }
    if !health.mutes.is_empty() {
        text.push_str("\nMuted problems:\n");
        health.mutes.iter().for_each(|mute| text.push_str(&describe_mute(mute)));
    }
    text
}

fn describe_mute(mute: &MuteView) -> String {
    let MuteView { code, node, until_ms, by } = mute;
    let on = node.as_ref().map_or_else(String::new, |node| format!(" on {node}"));
    format!("  {}\n", output::one_line(&format!("{code}{on} until {}, by {by}", output::time(*until_ms))))
}

fn row(node: &NodeHealth) -> Vec<Text> {
    let score = node.score.map_or(output::NONE.to_owned(), |score| score.to_string());
    let parts: Vec<&str> = node.components.keys().map(|component| component.name()).collect();
    let parts = if parts.is_empty() { output::NONE.to_owned() } else { parts.join(", ") };
    vec![node.name.as_str().into(), state(node.state), score.into(), parts.into()]
}

fn describe(problem: &ProblemView) -> String {
    let muted = if problem.muted { "muted " } else { "" };
    let mut text = format!("{muted}{} {}", problem.severity.name(), problem.code);
    if !problem.nodes.is_empty() {
        text.push_str(&format!(" on {}", problem.nodes.join(", ")));
    }
    let lines = [&problem.what, &problem.remedy].into_iter().filter(|line| !line.is_empty());
    let lines: String = lines.map(|line| format!("  {}\n", output::one_line(line))).collect();
    format!("{}\n{lines}", output::one_line(&text))
}

#[cfg(test)]
mod tests {
    use super::*;
    use longshore_api::fake;

    #[test]
    fn problems_come_with_their_nodes_and_remedies() {
        assert_eq!(
            render(&fake::health(), false),
            "The fleet is degraded: 85 of 100 points\n\n\
             NODE    HEALTH     POINTS   BECAUSE OF\n\
             alpha   degraded   85       disk\n\
             gamma   unknown    -        peers\n\n\
             warning disk-low on alpha\n  little disk space is left on: alpha\n  delete files\n\n\
             warning nodes-away on gamma\n  not responding: gamma\n  bring them back\n"
        );
    }
}
