//! Submits operations: placement options, submission options, retries; and the commands `op pull`,
//! `push`, `tag` and `retry`.

use std::time::Duration;

use clap::Args;
use data_encoding::HEXLOWER;
use longshore_core::Runtime;

use super::args::Format;
use super::cli_context::CliContext;
use super::error::{CliError, Exit};
use super::follow::{self, OperationFollower, PAUSES, Pauses};
use super::output;
use super::output::is_json;
use longshore_api::client::Client;
use longshore_api::client::ClientError;
use longshore_api::config::units::{parse_duration, parse_size};
use longshore_api::types::{
    Action, ErrorCode, MissingNode, NodeView, OperationRequest, OperationView, Strategy,
};

/// Attempts to submit an operation while the outcome is unknown. All use the same idempotency key.
const SUBMIT_ATTEMPTS: u32 = 6;

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(super) enum StrategyArg {
    /// One node: the one given with --on, the best match for --label and --zone, or else the node
    /// that receives the command
    Local,
    /// All live nodes with an engine, the nodes given with --on, or as many nodes as --replicas;
    /// nodes that are skipped are reported
    Replicated,
    /// Each image or container on one node, spread by free capacity
    Distributed,
}

impl From<StrategyArg> for Strategy {
    fn from(strategy: StrategyArg) -> Self {
        match strategy {
            StrategyArg::Local => Self::Local,
            StrategyArg::Replicated => Self::Replicated,
            StrategyArg::Distributed => Self::Distributed,
        }
    }
}

/// Where an operation runs.
#[derive(Debug, Args)]
#[command(next_help_heading = "Placement options")]
pub(super) struct PlacementArgs {
    /// How to spread the work over nodes [default: distributed for run, replicated for pull and
    /// with --replicas, else local]
    #[arg(long, value_enum)]
    strategy: Option<StrategyArg>,
    /// Run on this node (name or id); may be repeated
    #[arg(long, value_name = "NODE", conflicts_with_all = ["labels", "zones"])]
    on: Vec<String>,
    /// Only nodes with this label; may be repeated
    #[arg(long = "label", value_name = "KEY[=VALUE]")]
    labels: Vec<String>,
    /// Only nodes in this zone; if repeated, in any of these zones
    #[arg(long = "zone", value_name = "ZONE")]
    zones: Vec<String>,
    /// Only hosts with at least this many processors
    #[arg(long, value_name = "NUMBER", conflicts_with = "on", value_parser = clap::value_parser!(u32).range(1..))]
    min_cpu: Option<u32>,
    /// Only hosts with at least this much memory, such as 8GiB
    #[arg(long, value_name = "SIZE", conflicts_with = "on", value_parser = parse_size)]
    min_memory: Option<usize>,
    /// Only hosts with at least this much free disk space for images, such as 20GiB
    #[arg(long, value_name = "SIZE", conflicts_with = "on", value_parser = parse_size)]
    min_storage: Option<usize>,
    /// Only nodes with this capability, such as runtime:runc or gpu (listed by `longshore node
    /// inspect`); may be repeated
    #[arg(long = "capability", value_name = "CAPABILITY", conflicts_with = "on")]
    capabilities: Vec<String>,
    /// Only hosts with this architecture, such as amd64 or arm64
    #[arg(long, value_name = "ARCH", conflicts_with = "on")]
    arch: Option<String>,
    /// Prefer nodes in this zone
    #[arg(long, value_name = "ZONE", conflicts_with = "on")]
    prefer_zone: Option<String>,
    /// Number of nodes, spread over zones; for `run`: number of containers, spread over nodes and
    /// zones
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    replicas: Option<u32>,
    /// Assign nodes in turn, regardless of their capacity (distributed only)
    #[arg(long)]
    in_turn: bool,
}

impl PlacementArgs {
    pub(super) fn has_replicas(&self) -> bool {
        self.replicas.is_some_and(|replicas| replicas > 1)
    }

    /// The nodes that `--on` names.
    pub(super) fn named(&self) -> &[String] {
        &self.on
    }

    /// Whether a node matches `--label` and `--zone`.
    pub(super) fn admits(&self, node: &NodeView) -> bool {
        let has = |label: &String| match label.split_once('=') {
            Some((key, value)) => node.labels.get(key).is_some_and(|has| has == value),
            None => node.labels.contains_key(label),
        };
        self.labels.iter().all(has)
            && (self.zones.is_empty() || node.zone.as_ref().is_some_and(|zone| self.zones.contains(zone)))
    }

    /// Whether no option restricts the placement. An operation for one node then runs on the node
    /// that receives it.
    pub(super) fn is_unrestricted(&self) -> bool {
        let Self { labels, zones, min_cpu, min_memory, min_storage, capabilities, arch, .. } = self;
        let has_requirements =
            min_cpu.is_some() || min_memory.is_some() || min_storage.is_some() || arch.is_some();
        self.on.is_empty()
            && labels.is_empty()
            && zones.is_empty()
            && capabilities.is_empty()
            && !has_requirements
            && self.strategy.is_none()
            && self.replicas.is_none()
    }

    /// Accepts only nodes with this capability, too.
    pub(super) fn require(&mut self, capability: String) {
        self.capabilities.push(capability);
    }

    /// On `node`; without one, wherever the strategy chooses.
    pub(super) fn on_node(node: Option<String>) -> Self {
        let on = node.into_iter().collect();
        Self {
            strategy: None,
            on,
            labels: Vec::new(),
            zones: Vec::new(),
            min_cpu: None,
            min_memory: None,
            min_storage: None,
            capabilities: Vec::new(),
            arch: None,
            prefer_zone: None,
            replicas: None,
            in_turn: false,
        }
    }
}

/// How an operation is submitted and shown.
#[derive(Debug, Args)]
#[command(next_help_heading = "Submission options")]
pub(super) struct SubmitArgs {
    /// Time limit for the operation
    #[arg(long, value_name = "DURATION", default_value = "30m", value_parser = parse_duration)]
    timeout: Duration,
    /// Print the operation's id without waiting for its end
    #[arg(long, short)]
    detach: bool,
    /// Idempotency key: submitting again with the same key and session, at any node, returns the
    /// first operation
    #[arg(long, value_name = "KEY")]
    idempotency_key: Option<String>,
    /// Session that the operation belongs to, by a name of your choice [default: a new session]
    #[arg(long, value_name = "NAME")]
    session: Option<String>,
    #[command(flatten)]
    shown: OutputArgs,
}

impl SubmitArgs {
    /// The session that was named. Without one, `default` becomes its name.
    pub(super) fn session_or(&mut self, default: Option<&str>) -> Option<&str> {
        self.session = self.session.take().or(default.map(str::to_owned));
        self.session.as_deref()
    }

    /// For a further operation of the same command, which needs a key of its own.
    pub(super) fn for_step(&self, step: &str) -> Self {
        let idempotency_key = self.idempotency_key.as_ref().map(|key| format!("{key}-{step}"));
        Self { idempotency_key, session: self.session.clone(), ..*self }
    }

    pub(super) fn timeout(&self) -> Duration {
        self.timeout
    }

    pub(super) fn is_detached(&self) -> bool {
        self.detach
    }

    pub(super) fn format(&self) -> Format {
        self.shown.format
    }

    pub(super) fn is_quiet(&self) -> bool {
        self.shown.quiet
    }
}

#[derive(Debug, Clone, Copy, Args)]
pub(super) struct OutputArgs {
    /// Output format
    #[arg(long, value_enum, default_value_t = Format::Table)]
    format: Format,
    /// Print only the id
    #[arg(long, short, conflicts_with = "format")]
    quiet: bool,
}

#[derive(Debug, Args)]
pub(super) struct PullArgs {
    /// Images to pull, such as nginx:1.27 or registry.example:5000/app@sha256:...
    #[arg(required = true, value_name = "IMAGE")]
    pub(super) images: Vec<String>,
    #[command(flatten)]
    place: PlacementArgs,
    #[command(flatten)]
    how: SubmitArgs,
}

#[derive(Debug, Args)]
pub(super) struct PushArgs {
    /// Images to push, such as registry.example:5000/app:3
    #[arg(required = true, value_name = "IMAGE")]
    pub(super) images: Vec<String>,
    #[command(flatten)]
    place: PlacementArgs,
    #[command(flatten)]
    how: SubmitArgs,
}

#[derive(Debug, Args)]
pub(super) struct TagArgs {
    /// Existing image
    #[arg(value_name = "IMAGE")]
    source: String,
    /// New names for the image
    #[arg(required = true, value_name = "NAME")]
    targets: Vec<String>,
    #[command(flatten)]
    place: PlacementArgs,
    #[command(flatten)]
    how: SubmitArgs,
}

#[derive(Debug, Args)]
pub(super) struct RetryArgs {
    /// Id of a finished operation
    id: String,
    /// Print the new operation's id without waiting for its end
    #[arg(long, short)]
    detach: bool,
    /// Idempotency key: retrying again with the same key, at any node, returns the first retry
    #[arg(long, value_name = "KEY")]
    idempotency_key: Option<String>,
    #[command(flatten)]
    shown: OutputArgs,
}

pub(super) async fn pull(cli: &mut CliContext<'_>, args: PullArgs) -> Result<(), CliError> {
    let action = Action::Pull { images: args.images };
    submit_and_follow(cli, action, StrategyArg::Replicated, args.place, args.how).await
}

pub(super) async fn push(cli: &mut CliContext<'_>, args: PushArgs) -> Result<(), CliError> {
    let action = Action::Push { images: args.images };
    submit_and_follow(cli, action, StrategyArg::Local, args.place, args.how).await
}

pub(super) async fn tag(cli: &mut CliContext<'_>, args: TagArgs) -> Result<(), CliError> {
    let action = Action::Tag { source: args.source, targets: args.targets };
    submit_and_follow(cli, action, StrategyArg::Local, args.place, args.how).await
}

/// Runs the failed parts of an operation again, as a new operation.
pub(super) async fn retry(cli: &mut CliContext<'_>, args: RetryArgs) -> Result<(), CliError> {
    let what = Submission::Again(args.id);
    let key = args.idempotency_key.unwrap_or_else(new_key);
    submit_and_print(cli, what, key, args.detach, args.shown).await
}

pub(super) async fn submit_and_follow(
    cli: &mut CliContext<'_>,
    action: Action,
    usual: StrategyArg,
    place: PlacementArgs,
    how: SubmitArgs,
) -> Result<(), CliError> {
    let (what, key) = build_request(action, usual, place, &how);
    submit_and_print(cli, what, key, how.detach, how.shown).await
}

/// Submits an operation and waits for its success. Leaves standard output to the caller.
pub(super) async fn submit_and_wait(
    cli: &mut CliContext<'_>,
    action: Action,
    usual: StrategyArg,
    place: PlacementArgs,
    how: SubmitArgs,
) -> Result<OperationView, CliError> {
    let (what, key) = build_request(action, usual, place, &how);
    let operation = submit_and_report(cli, &what, &key, how.is_quiet()).await?;
    follow::until_done(cli, operation, how.is_quiet()).await
}

/// The request and its idempotency key, which all attempts share.
fn build_request(
    action: Action,
    usual: StrategyArg,
    place: PlacementArgs,
    how: &SubmitArgs,
) -> (Submission, String) {
    // `--replicas` implies the replicated strategy. Not for containers: there may be more of them
    // than nodes.
    let implied =
        place.replicas.map(|_| StrategyArg::Replicated).filter(|_| usual != StrategyArg::Distributed);
    let strategy = place.strategy.or(implied).unwrap_or(usual);
    let request = OperationRequest {
        action,
        strategy: strategy.into(),
        on: place.on,
        labels: place.labels,
        zones: place.zones,
        min_cpus: place.min_cpu,
        min_memory_bytes: place.min_memory.map(|bytes| bytes as u64),
        min_storage_bytes: place.min_storage.map(|bytes| bytes as u64),
        arch: place.arch,
        capabilities: place.capabilities,
        preferred_zone: place.prefer_zone,
        replicas: place.replicas,
        in_turn: place.in_turn,
        timeout_ms: Some(u64::try_from(how.timeout.as_millis()).unwrap_or(u64::MAX)),
        session: how.session.clone(),
    };
    (Submission::New(Box::new(request)), how.idempotency_key.clone().unwrap_or_else(new_key))
}

async fn submit_and_print(
    cli: &mut CliContext<'_>,
    what: Submission,
    key: String,
    detach: bool,
    OutputArgs { format, quiet }: OutputArgs,
) -> Result<(), CliError> {
    let operation = submit_and_report(cli, &what, &key, quiet).await?;
    if detach {
        return match is_json(format) {
            true => cli.print(&output::json(&operation)),
            false => cli.print(&format!("{}\n", operation.id)),
        };
    }
    let views = OperationFollower::of(cli.client.clone(), operation.id.clone(), None);
    follow::follow_to_end(cli, operation, views, format, quiet).await
}

/// Submits the operation and reports the nodes that it skips.
async fn submit_and_report(
    cli: &mut CliContext<'_>,
    what: &Submission,
    key: &str,
    quiet: bool,
) -> Result<OperationView, CliError> {
    let operation = tokio::select! {
        biased;
        () = &mut cli.interrupt => {
            cli.terminal.report("Interrupted; the operation may have been submitted: see `longshore op ls`.\n");
            return Err(CliError::quiet(Exit::Interrupted));
        }
        submitted = submit(&cli.client, what, key, PAUSES) => submitted?,
    };
    if !quiet {
        for MissingNode { node, why } in &operation.left_out {
            cli.terminal.report(&format!("note: skipping {node}: it {why}\n"));
        }
    }
    Ok(operation)
}

/// What is submitted. All attempts use the same idempotency key.
#[derive(Debug)]
pub(super) enum Submission {
    New(Box<OperationRequest>),
    /// The failed parts of the operation with this id.
    Again(String),
}

impl Submission {
    async fn send(&self, client: &Client, key: &str) -> Result<OperationView, ClientError> {
        match self {
            Self::New(request) => client.submit_operation(request, Some(key)).await,
            Self::Again(id) => client.retry_operation(id, Some(key)).await,
        }
    }
}

fn new_key() -> String {
    let mut bytes = [0; 16];
    Runtime::entropy(&mut bytes);
    format!("cli-{}", HEXLOWER.encode(&bytes))
}

/// Submits, and retries while the outcome is unknown. The idempotency key prevents a second
/// operation.
pub(super) async fn submit(
    client: &Client,
    what: &Submission,
    key: &str,
    mut pauses: Pauses,
) -> Result<OperationView, CliError> {
    let mut earlier: Option<CliError> = None;
    let mut attempts = 0;
    loop {
        let error = match what.send(client, key).await {
            Ok(operation) => return Ok(operation),
            Err(error) => error,
        };
        let (failure, can_retry) = if is_outcome_unknown(&error) {
            let hint = format!("try again with --idempotency-key {key}; the operation will not run twice");
            (CliError::from(error).hint(hint), true)
        } else {
            match earlier.take() {
                // A later refusal, such as by a node that is leaving, does not undo an earlier
                // attempt.
                Some(first) if !is_invalid(&error) => (first, error.is_transient()),
                _ => return Err(error.into()),
            }
        };
        attempts += 1;
        if !can_retry || attempts == SUBMIT_ATTEMPTS {
            return Err(failure);
        }
        earlier = Some(failure);
        pauses.pause().await;
    }
}

/// Whether the request itself is invalid: then no attempt can have succeeded.
fn is_invalid(error: &ClientError) -> bool {
    let wrong = [ErrorCode::Invalid, ErrorCode::TooLarge, ErrorCode::Denied, ErrorCode::Unauthenticated];
    matches!(error, ClientError::Api { error, .. } if wrong.contains(&error.code))
}

fn is_outcome_unknown(error: &ClientError) -> bool {
    match error {
        ClientError::Api { error, .. } => error.code == ErrorCode::OutcomeUnknown,
        ClientError::Interrupted { .. } => true,
        _ => false,
    }
}
