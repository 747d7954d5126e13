//! `longshore op`: images, containers and operations.

use std::time::Duration;

use clap::{Args, Subcommand};
use longshore_core::Runtime;

use super::args::{Format, FormatArgs, ListArgs};
use super::cli_context::CliContext;
use super::docker_verbs::{self, DockerVerb};
use super::engines::{self, EngineListArgs};
use super::error::{CliError, Exit};
use super::follow;
use super::op_view::{self, render, render_list, with_list_hint};
use super::progress;
use super::scale::ResizeArgs;
use super::streams::{self, LogsArgs};
use super::submit::{self, RetryArgs};
use longshore_api::client::ClientError;
use longshore_api::config::units::parse_duration;
use longshore_api::types::{ErrorCode, OperationQuery, OperationState};

/// For people who expect `docker inspect`.
const INSPECT_HINT: &str = "`longshore ps` shows containers, and `longshore op ls` lists the operations";

#[derive(Debug, Subcommand)]
pub(super) enum OpCommand {
    #[command(flatten)]
    Docker(Box<DockerVerb>),
    /// Change the number of a service's replicas
    #[command(after_help = "\
Examples:
  longshore scale web 5

Exit code 5: a new container does not start. The fleet keeps trying.")]
    Scale(ResizeArgs),
    /// Show the logs of containers on any node
    #[command(after_help = "\
Examples:
  longshore logs web.1 --tail 20
  longshore logs web -f
  longshore logs web --since 10m --timestamps")]
    Logs(LogsArgs),
    /// List the volumes of all nodes; those of an unreachable engine as last seen
    #[command(after_help = "\
Examples:
  longshore op volumes
  longshore op volumes --on web-2")]
    Volumes(EngineListArgs),
    /// List the services, and where their containers are
    #[command(after_help = "\
Examples:
  longshore op runs
  longshore op runs --format json")]
    Runs(ListArgs),
    /// List operations, newest first
    #[command(
        alias = "list",
        after_help = "\
Examples:
  longshore op ls
  longshore op ls --active -q
  longshore op ls --session nightly
  longshore op ls --filter state=failed --filter kind=pull --since 1h"
    )]
    Ls(OpListArgs),
    /// Show one operation
    Inspect {
        /// Operation id, as listed by `longshore op ls`
        id: String,
        #[command(flatten)]
        format: FormatArgs,
    },
    /// Cancel the unfinished parts of an operation
    #[command(after_help = "\
Finished parts keep their results; running parts are stopped.

Examples:
  longshore op cancel op-171-42-0
  longshore op ls --active -q | xargs -n1 longshore op cancel")]
    Cancel {
        /// Operation id, as listed by `longshore op ls`
        id: String,
        #[command(flatten)]
        format: FormatArgs,
    },
    /// Run the failed and cancelled parts of an operation again
    #[command(after_help = "\
Examples:
  longshore op retry op-171-42-0")]
    Retry(RetryArgs),
    /// Wait until operations end, and print their ids; exits with the worst exit code
    #[command(after_help = "\
Examples:
  longshore op wait op-171-42-0 op-3-7-1
  longshore op wait $(longshore pull nginx:1.27 --detach)")]
    Wait {
        /// Operation ids, as listed by `longshore op ls`
        #[arg(required = true, value_name = "ID")]
        ids: Vec<String>,
    },
    /// Show the progress of an operation until it ends
    #[command(after_help = "\
Examples:
  longshore op watch $(longshore pull nginx:1.27 --detach)")]
    Watch {
        /// Operation id, as listed by `longshore op ls`
        id: String,
        #[command(flatten)]
        output: ListArgs,
    },
}

#[derive(Debug, Args)]
pub(super) struct OpListArgs {
    /// Only unfinished operations
    #[arg(long)]
    active: bool,
    /// Maximum number of operations
    #[arg(long, value_name = "N", default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..=1000))]
    limit: u32,
    /// Only operations of this session
    #[arg(long, value_name = "NAME")]
    session: Option<String>,
    /// Only operations of this kind (kind=pull) or in this state (state=failed)
    #[arg(long = "filter", value_name = "kind=KIND|state=STATE", value_parser = parse_filter)]
    filters: Vec<Filter>,
    /// Only operations submitted within this duration
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    since: Option<Duration>,
    #[command(flatten)]
    list: ListArgs,
}

#[derive(Debug, Clone)]
enum Filter {
    Kind(String),
    State(OperationState),
}

fn parse_filter(text: &str) -> Result<Filter, String> {
    match text.split_once('=') {
        Some(("kind", kind)) if !kind.is_empty() => Ok(Filter::Kind(kind.to_owned())),
        Some(("state", state)) => {
            let states: Vec<&str> = OperationState::ALL.iter().map(|state| state.name()).collect();
            let found = OperationState::ALL.into_iter().find(|known| known.name() == state);
            found
                .map(Filter::State)
                .ok_or_else(|| format!("unknown state {state:?}; valid states are {}", states.join(", ")))
        }
        _ => Err("write kind=KIND, such as kind=pull, or state=STATE, such as state=failed".to_owned()),
    }
}

pub(super) async fn op(cli: &mut CliContext<'_>, command: OpCommand) -> Result<(), CliError> {
    match command {
        OpCommand::Docker(verb) => docker_verbs::run(cli, *verb).await,
        OpCommand::Scale(args) => Box::pin(super::deploy::resize(cli, args)).await,
        OpCommand::Logs(args) => streams::logs(cli, args).await,
        OpCommand::Volumes(args) => engines::volumes(cli, args).await,
        OpCommand::Runs(list) => engines::runs(cli, list).await,
        OpCommand::Retry(args) => submit::retry(cli, args).await,
        OpCommand::Cancel { id, format } => {
            let operation = cli.client.cancel_operation(&id).await.map_err(with_list_hint)?;
            cli.show(format.format, &operation, |operation, _| format!("{}\n", progress::summary(operation)))
        }
        OpCommand::Wait { ids } => wait(cli, ids).await,
        OpCommand::Ls(args) => {
            let now_ms = Runtime::unix_time_ms();
            let ago = |since: Duration| u64::try_from(since.as_millis()).unwrap_or(u64::MAX);
            let mut query = OperationQuery {
                limit: Some(args.limit),
                active: args.active,
                session: args.session,
                since_ms: args.since.map(|since| now_ms.saturating_sub(ago(since))),
                ..OperationQuery::default()
            };
            for filter in args.filters {
                let is_new = match filter {
                    Filter::Kind(kind) => query.kind.replace(kind).is_none(),
                    Filter::State(state) => query.state.replace(state).is_none(),
                };
                if !is_new {
                    return Err(CliError::new(Exit::Usage, "--filter takes at most one kind and one state"));
                }
            }
            let operations = cli.client.list_operations(&query).await?;
            if args.list.quiet {
                let ids: String = operations.iter().map(|operation| format!("{}\n", operation.id)).collect();
                return cli.print(&ids);
            }
            // The list is worth showing without them.
            let projects =
                match args.list.format == Format::Table && operations.iter().any(op_view::is_of_a_deploy) {
                    true => cli.client.list_projects().await.unwrap_or_default(),
                    false => Vec::new(),
                };
            cli.show(args.list.format, &operations, |list, colour| {
                render_list(list, &projects, now_ms, colour)
            })
        }
        OpCommand::Inspect { id, format } => {
            let operation = cli.client.inspect_operation(&id).await.map_err(|error| {
                let is_no_id =
                    matches!(&error, ClientError::Api { error, .. } if error.code == ErrorCode::Invalid);
                if is_no_id { CliError::from(error).hint(INSPECT_HINT) } else { with_list_hint(error) }
            })?;
            cli.show(format.format, &operation, render)?;
            if !super::output::is_json(format.format) {
                for line in super::images::sources::current(&cli.client, &operation).await {
                    cli.print(&format!("{line}\n"))?;
                }
            }
            Ok(())
        }
        OpCommand::Watch { id, output } => {
            let mut watch = cli.client.watch_operation(&id).await.map_err(with_list_hint)?;
            match watch.next().await? {
                Some(operation) => {
                    let views = follow::OperationFollower::of(cli.client.clone(), id, Some(watch));
                    follow::follow_to_end(cli, operation, views, output.format, output.quiet).await
                }
                None => Err(CliError::new(Exit::Failed, "the node has stopped")
                    .hint("try again, or name another node with --host")),
            }
        }
    }
}

/// Waits for all operations, even if some fail. Returns the worst error.
async fn wait(cli: &mut CliContext<'_>, ids: Vec<String>) -> Result<(), CliError> {
    let mut worst: Option<CliError> = None;
    for id in ids {
        let ended = match follow::find(cli, &id).await {
            Ok(operation) => {
                let views = follow::OperationFollower::of(cli.client.clone(), operation.id.clone(), None);
                follow::follow_to_end(cli, operation, views, Format::Table, true).await
            }
            Err(error) => Err(error),
        };
        match ended {
            Ok(()) => {}
            Err(error) if error.exit == Exit::Interrupted => return Err(error),
            Err(error) if worst.as_ref().is_none_or(|worst| worst.exit == Exit::Partial) => {
                worst = Some(error)
            }
            Err(_) => {}
        }
    }
    worst.map_or(Ok(()), Err)
}
