//! `longshore leave`.

use std::time::Duration;

use clap::Args;

use super::cli_context::CliContext;
use super::drain::{named, staying_in_words};
use super::error::{CliError, Exit};
use super::{mirror_departure, output};
use longshore_api::config::units::parse_duration;
use longshore_api::types::{LeaveQuery, LeaveView};

#[derive(Debug, Args)]
pub(super) struct LeaveArgs {
    /// How long to wait for the node's open work; then the node leaves, and unfinished work fails.
    /// It stays if other nodes have not copied its recovery points by then
    #[arg(long, value_name = "DURATION", default_value = "1m", value_parser = parse_duration)]
    deadline: Duration,
    /// Leave even if runs have volumes on this node: those runs stay down, and the volumes remain
    /// in this host's Docker
    #[arg(long)]
    force: bool,
    /// Do not ask for confirmation
    #[arg(long, short)]
    yes: bool,
}

pub(super) async fn leave(cli: &mut CliContext<'_>, args: LeaveArgs) -> Result<(), CliError> {
    let warnings = unreturned_data(cli).await + &mirror_departure::notes(&cli.client, "self").await;
    cli.terminal.report(&warnings);
    let question = format!(
        "Remove the node at {} from its fleet for good and stop it? Its state directory stays, but no node can start on it again.",
        cli.client.place()
    );
    cli.terminal.confirm(&question, args.yes)?;
    let deadline_ms = Some(u64::try_from(args.deadline.as_millis()).unwrap_or(u64::MAX));
    let left = tokio::select! {
        biased;
        () = &mut cli.interrupt => {
            cli.terminal.report(
                "The node stays drained, and may still leave: see `longshore node ls`. \
                 To return it to service: \
                 longshore node update self --availability active\n",
            );
            return Err(CliError::quiet(Exit::Interrupted));
        }
        left = cli.client.leave(LeaveQuery { deadline_ms, force: args.force }) => left?,
    };
    cli.terminal.report(&unfinished(&left));
    cli.terminal.report(&given_up(&left));
    let leader = left.new_leader.map_or(String::new(), |leader| format!("; {leader} leads now"));
    cli.print(&format!("{} has left the fleet{leader}\n", left.node))
}

/// Warns of removed projects whose data on this node Compose would not find. Only a member of the
/// fleet can hand that back. The check must not keep a node from leaving, so errors count as none.
async fn unreturned_data(cli: &CliContext<'_>) -> String {
    let client = &cli.client;
    let mut warnings = String::new();
    for project in client.list_projects().await.unwrap_or_default().iter().filter(|it| it.services.is_empty())
    {
        let (Ok(data), Ok(node)) =
            (client.project_data(&project.name).await, client.inspect_node("self").await)
        else {
            continue;
        };
        if data.places.iter().any(|place| place.is_renamed && place.node == node.name) {
            warnings += &format!(
                "warning: Compose would not find the data of {} on this host; `longshore hand-back` works only \
                 before the node leaves\n",
                project.name
            );
        }
    }
    warnings
}

/// Warns of work that was still open on the node.
fn unfinished(left: &LeaveView) -> String {
    match left.unfinished {
        Some(0) => String::new(),
        Some(open) => format!(
            "warning: {} {} open on the node, and fail{}: {}\n",
            output::count(open as usize, "sub-operation"),
            if open == 1 { "was still" } else { "were still" },
            if open == 1 { "s" } else { "" },
            named(&left.parts, open)
        ),
        None => "warning: it is not known whether work was open on the node: some groups did not answer\n"
            .to_owned(),
    }
}

/// Warns of runs that stay down.
fn given_up(left: &LeaveView) -> String {
    match &left.staying[..] {
        [] => String::new(),
        staying => format!(
            "warning: down for good, their volumes stay on this host: {}\n",
            staying_in_words(staying)
        ),
    }
}
