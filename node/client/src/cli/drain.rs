//! `longshore node drain`: takes a node out of service, and waits until it has no open work.
//!
//! The drain is a setting in the fleet's replicated state. This command sets it and then only
//! watches: if the command ends early, the drain goes on.

use std::collections::BTreeSet;
use std::time::Duration;

use clap::Args;
use longshore_core::{Instant, Runtime};

use super::cli_context::CliContext;
use super::error::{CliError, Exit};
use super::follow::RECONNECT_TIMEOUT;
use super::output;
use super::ways_back::ways_back;
use longshore_api::client::Client;
use longshore_api::config::units::{format_duration, parse_duration};
use longshore_api::types::{
    NodeAvailability, NodeState, NodeUpdate, NodeWorkView, OpenPartView, StayingCopyView, SubOperationState,
};

/// Interval between two polls of the node's open work.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Time limit for one poll.
const POLL_TIMEOUT: Duration = Duration::from_secs(10);
/// Polls without open work after which the node counts as drained. One is not enough: an operation
/// that was assigned to the node before the drain may still be on its way.
const EMPTY_POLLS: u32 = 2;
/// Interval between two questions about what the open services wait for. Each asks their hosts.
const EXPLAIN_INTERVAL: Duration = Duration::from_secs(5);
/// Maximum number of sub-operations or copies named in a message.
const NAMED_MAX: usize = 4;

#[derive(Debug, Args)]
pub(super) struct DrainArgs {
    /// Name or id of the node, or self
    node: String,
    /// Stop waiting after this duration, with exit code 1; the node stays drained
    #[arg(long, value_name = "DURATION", value_parser = parse_duration, conflicts_with = "detach")]
    deadline: Option<Duration>,
    /// Do not wait for the node's open work
    #[arg(long, short)]
    detach: bool,
    /// Reason, shown by `longshore node inspect`
    #[arg(long, short, value_name = "TEXT")]
    message: Option<String>,
}

pub(super) async fn drain(cli: &mut CliContext<'_>, args: DrainArgs) -> Result<(), CliError> {
    let update = NodeUpdate {
        availability: Some(NodeAvailability::Draining),
        message: args.message,
        ..NodeUpdate::default()
    };
    let node = cli.client.update_node(&args.node, &update).await?;
    if args.detach {
        return cli.print(&format!("{} ({}) is being drained\n", node.id, node.name));
    }
    cli.terminal.report(&format!("{} is being drained; Ctrl-C stops waiting, not the drain\n", node.name));
    follow(cli, &node.id, &node.name, args.deadline).await
}

/// Waits until the node has no open work, or the deadline has passed.
pub(super) async fn follow(
    cli: &mut CliContext<'_>,
    id: &str,
    name: &str,
    deadline: Option<Duration>,
) -> Result<(), CliError> {
    let since = Instant::now();
    let (mut empty, mut reported) = (0, None);
    let mut lost: Option<Instant> = None;
    let mut explained_at = since;
    let mut explained = BTreeSet::new();
    loop {
        let client = cli.client.clone().with_reply_timeout(POLL_TIMEOUT);
        let polled = tokio::select! {
            biased;
            () = &mut cli.interrupt => return Err(interrupted(cli, name)),
            polled = client.node_work(id) => polled,
        };
        let last = match polled {
            Ok(work) => {
                if work.state == NodeState::Left {
                    return cli.print(&format!("{name} is no longer in the fleet\n"));
                }
                if work.availability != NodeAvailability::Draining {
                    let message = format!("{name} is no longer being drained: its availability was changed");
                    return Err(CliError::new(Exit::Failed, message)
                        .hint(format!("`longshore node inspect {name}` shows by whom")));
                }
                empty = if work.open == 0 { empty + 1 } else { 0 };
                if empty >= EMPTY_POLLS && !has_groups_to_hand_over(&client, name).await {
                    return drained(cli, name, &work);
                }
                if work.open > 0 && reported != Some(work.open) {
                    reported = Some(work.open);
                    cli.terminal.report(&format!("{}\n", left(&work)));
                }
                lost = None;
                Some(work)
            }
            Err(error) if error.is_transient() => {
                empty = 0;
                match &lost {
                    None => {
                        cli.terminal.report(&format!("note: {error}; trying again\n"));
                        lost = Some(Instant::now());
                    }
                    Some(lost) if lost.elapsed() > RECONNECT_TIMEOUT => {
                        let message = format!("cannot follow the drain of {name} any longer: {error}");
                        return Err(CliError::new(Exit::Failed, message).hint(format!(
                            "the drain goes on; follow it with: longshore --host HOST node drain {name}"
                        )));
                    }
                    Some(_) => {}
                }
                None
            }
            Err(error) => return Err(error.into()),
        };
        let is_late = deadline.is_some_and(|deadline| since.elapsed() + POLL_INTERVAL > deadline);
        if let Some(work) = &last
            && (is_late || explained_at.elapsed() >= EXPLAIN_INTERVAL)
        {
            let waits = tokio::select! {
                biased;
                () = &mut cli.interrupt => return Err(interrupted(cli, name)),
                waits = service_waits(&client, work) => waits,
            };
            if explained.is_empty() && !waits.is_empty() {
                let way_out = format!("longshore node undrain {name}");
                cli.terminal.report(&format!("note: `{way_out}` ends the drain\n"));
            }
            for wait in waits.difference(&explained) {
                cli.terminal.report(&format!("{wait}\n"));
            }
            explained = waits;
            explained_at = Instant::now();
        }
        if is_late {
            return match &last {
                Some(work) if work.open == 0 => drained(cli, name, work),
                last => Err(too_late(name, deadline.unwrap_or_default(), last.as_ref())),
            };
        }
        tokio::select! {
            biased;
            () = &mut cli.interrupt => return Err(interrupted(cli, name)),
            () = Runtime::sleep(POLL_INTERVAL) => {}
        }
    }
}

/// In a fleet of two, the only replica of each group follows the vote to the other node. If the
/// drained host is switched off before that, the groups stop.
async fn has_groups_to_hand_over(client: &Client, name: &str) -> bool {
    let Ok(ring) = client.ring().await else { return false };
    let is_moving = ring.nodes.len() == 2 && !ring.paused && !ring.stale;
    is_moving
        && ring.nodes.iter().all(|node| node.state == NodeState::Alive)
        && ring.nodes.iter().any(|node| node.name == name && node.replicas > node.target)
}

/// What the services among the open work wait for, as far as the user may see their projects.
async fn service_waits(client: &Client, work: &NodeWorkView) -> BTreeSet<String> {
    let runs = work.parts.iter().filter(|part| part.kind == "run");
    let open = BTreeSet::from_iter(runs.map(|part| &part.subject));
    let mut waits = if work.state == NodeState::Alive { BTreeSet::new() } else { ways_back(client).await };
    if open.is_empty() {
        return waits;
    }

    for project in client.list_projects().await.unwrap_or_default() {
        for service in &project.services {
            let is_open = service.containers.iter().any(|container| open.contains(&container.name));
            if is_open && let Some(wait) = &service.waiting {
                waits.insert(format!("{}: {} {}", project.name, service.name, output::one_line(wait)));
            }
        }
    }
    waits
}

/// Reports the end of the drain. If copies of runs remain, the exit code is 5, so that no script
/// takes the node for empty.
fn drained(cli: &mut CliContext<'_>, name: &str, work: &NodeWorkView) -> Result<(), CliError> {
    if work.staying.is_empty() {
        return cli.print(&format!("{name} is drained: nothing is open on it\n"));
    }
    let staying = staying_in_words(&work.staying);
    cli.print(&format!("{name} is drained, but for what stays with its volume: {staying}\n"))?;
    Err(CliError::quiet(Exit::Partial))
}

fn interrupted(cli: &mut CliContext<'_>, name: &str) -> CliError {
    let text = format!("The drain goes on. Follow it with: longshore node drain {name}\n");
    cli.terminal.report(&text);
    CliError::quiet(Exit::Interrupted)
}

fn left(work: &NodeWorkView) -> String {
    let are = if work.open == 1 { "is" } else { "are" };
    format!("{} {are} open on {}", output::count(work.open as usize, "sub-operation"), work.node)
}

fn too_late(name: &str, deadline: Duration, last: Option<&NodeWorkView>) -> CliError {
    let what = match last {
        Some(work) => format!("{}: {}", left(work), named(&work.parts, work.open)),
        None => format!("the open work on {name} is not known"),
    };
    let message =
        format!("the deadline of {} has passed, and {what}; {name} stays drained", format_duration(deadline));
    CliError::new(Exit::Failed, message).hint(format!(
        "wait again with `longshore node drain {name}`, cancel open work with `longshore op cancel ID`, \
         or end the drain with `longshore node undrain {name}`"
    ))
}

/// Names the first few sub-operations, for a sentence. `open` is the number of all.
pub(super) fn named(parts: &[OpenPartView], open: u32) -> String {
    let one = |part: &OpenPartView| {
        let running = if part.state == SubOperationState::Running { ", running" } else { "" };
        format!("{} ({} {}{running})", part.operation, part.kind, output::one_line(&part.subject))
    };
    let mut words: Vec<String> = parts.iter().take(NAMED_MAX).map(one).collect();
    let more = (open as usize).saturating_sub(words.len());
    if more > 0 {
        words.push(format!("{more} more"));
    }
    words.join(", ")
}

/// Names the first few copies, for a sentence.
pub(super) fn staying_in_words(staying: &[StayingCopyView]) -> String {
    let mut words: Vec<String> = staying.iter().take(NAMED_MAX).map(ToString::to_string).collect();
    let more = staying.len() - words.len();
    if more > 0 {
        words.push(format!("{more} more"));
    }
    words.join(", ")
}
