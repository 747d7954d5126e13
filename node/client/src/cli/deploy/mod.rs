//! `longshore up` and `deploy`: runs a compose file on the fleet.

mod absolute;
mod automation;
mod builds;
mod clones;
mod compose;
mod config;
mod daily;
mod data_notes;
mod detached;
mod folders;
mod follow;
mod forward;
mod hand_back;
mod hidden_service;
mod history;
mod in_place;
mod local_builds;
mod logs;
mod ls;
mod mirroring;
mod mount_points;
mod mounts;
mod one_off;
mod placeholders;
mod prebuilt;
mod progress;
mod protection;
mod remove;
mod request;
mod secrets;
mod service_names;
mod short_forms;
mod up;
mod web;

use clap::{Args, Subcommand};

pub(super) use self::compose::{ComposeArgs, compose, refusal, typed_line};
pub(super) use self::config::{ConfigArgs, config};
pub(super) use self::daily::ProjectVerb;
use self::daily::{Change, ChangeArgs};
pub(super) use self::forward::{ForwardArgs, forward};
pub(super) use self::hand_back::{HandBackArgs, hand_back};
pub(super) use self::hidden_service::hint_at_hidden_service;
pub(super) use self::logs::{LogsArgs, logs};
pub(super) use self::ls::{LsArgs, ls};
use self::remove::RemoveOptions;
pub(super) use self::remove::{DownArgs, down};
pub(super) use self::service_names::{copy, remove_containers, resize, stats};
pub(super) use self::short_forms::{exec, ps, restart, start, stop};
pub(super) use self::up::{up, what_if};
use super::args::FormatArgs;
use super::cli_context::CliContext;
use super::error::CliError;
use super::project_source::SourceArgs;

/// The value of `--build` that means this machine.
const LOCAL: &str = "local";

#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true)]
pub(super) struct DeployArgs {
    #[command(subcommand)]
    command: Option<DeployCommand>,
    #[command(flatten)]
    up: UpArgs,
}

#[derive(Debug, Args)]
pub(super) struct UpArgs {
    /// Deploy only these services and those that they depend on; the others stay as they are
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
    #[command(flatten)]
    source: SourceArgs,
    /// Also deploy the services with this profile; may be repeated
    #[arg(long = "profile", value_name = "NAME")]
    profiles: Vec<String>,
    /// Accept this unknown or unsupported key, without effect; may be repeated
    #[arg(long, value_name = "KEY")]
    ignore: Vec<String>,
    /// Serve the names that the labels for Traefik have; an unknown label is an error
    #[arg(long)]
    routes_from_labels: bool,
    /// Build images instead of pulling them, and look for newer base images. `--build local` builds
    /// with this machine's Docker, and sends the layers that the fleet lacks
    #[arg(long, num_args = 0..=1, require_equals = true, value_name = LOCAL, value_parser = [LOCAL])]
    #[arg(hide_possible_values = true)]
    build: Option<Option<String>>,
    /// Replace the containers of the named services, or of all, even if nothing has changed
    #[arg(long)]
    force_recreate: bool,
    /// Leave out the services that the named ones depend on
    #[arg(long)]
    no_deps: bool,
    /// Number of containers of a service, for this deploy; may be repeated
    #[arg(long, value_name = "SERVICE=NUMBER", value_parser = scale)]
    scale: Vec<(String, u32)>,
    /// Wait until all services are ready, also with --detach
    #[arg(long)]
    wait: bool,
    /// Show the changes, and make none
    #[arg(long)]
    dry_run: bool,
    /// Remove the services that are no longer in the file
    #[arg(long, alias = "remove-orphans")]
    prune: bool,
    /// Run the project on this node [default: where it is, or its volumes; else the least busy]
    #[arg(long, value_name = "NODE")]
    on: Option<String>,
    /// Replace the containers with which Compose runs the project, or the project of this name from
    /// another folder or host
    #[arg(long)]
    take_over: bool,
    /// If the host with the project's data is away, start on another one with empty volumes
    #[arg(long)]
    move_without_data: bool,
    /// After a move or a restore, stop the project and return its data to your folders; what they
    /// have stays beside them
    #[arg(long, conflicts_with_all = ["services", "move_without_data"])]
    in_place: bool,
    /// Take no recovery point before a service with data gets a newer image of its tag
    #[arg(long)]
    no_point: bool,
    /// Do not ask before data is left behind, or older data returns
    #[arg(long, short)]
    yes: bool,
    /// The checkout that no path may leave, when the fleet deploys a commit
    #[arg(long, hide = true)]
    within: Option<std::path::PathBuf>,
    /// Return when the deploy is on record, without waiting for its end
    #[arg(long, short)]
    detach: bool,
    #[command(flatten)]
    pub(super) format: FormatArgs,
}

#[derive(Debug, Subcommand)]
enum DeployCommand {
    /// List the projects, or the containers of one
    #[command(
        aliases = ["list", "ps"],
        after_help = "\
Examples:
  longshore deploy ls
  longshore deploy ls shop"
    )]
    Ls(LsArgs),
    /// Show the output of a project's containers
    #[command(after_help = "\
Examples:
  longshore deploy logs shop
  longshore deploy logs shop web --follow")]
    Logs {
        /// Name of the project
        project: String,
        /// Only this service
        service: Option<String>,
        #[command(flatten)]
        options: logs::ProjectLogOptions,
    },
    /// Remove the containers of a project; its volumes and folders stay
    #[command(
        aliases = ["remove", "down"],
        after_help = "\
Examples:
  longshore deploy rm shop"
    )]
    Rm {
        /// Name of the project
        project: String,
        #[command(flatten)]
        options: RemoveOptions,
    },
    /// The same as `longshore up`
    #[command(after_help = "\
Examples:
  longshore deploy up --build")]
    Up(Box<UpArgs>),
    /// Print the merged compose files; needs no fleet
    #[command(after_help = "\
Examples:
  longshore deploy config --show-values")]
    Config(ConfigArgs),
    /// Replace containers by equal ones, one after the other
    #[command(after_help = "\
Examples:
  longshore deploy restart shop web")]
    Restart(ChangeArgs),
    /// Stop services, each after those that depend on it
    #[command(after_help = "\
Examples:
  longshore deploy stop shop")]
    Stop(ChangeArgs),
    /// Start stopped services, and those that they depend on
    #[command(after_help = "\
Examples:
  longshore deploy start shop")]
    Start(ChangeArgs),
    /// Run a command in a running container of a service
    #[command(after_help = "\
Examples:
  longshore deploy exec -it shop web sh
  longshore deploy exec --index 2 shop web hostname")]
    Exec(super::exec::ExecArgs),
    /// Run a job now, or a command in a new container of a service
    ///
    /// Exits with the command's exit code.
    #[command(after_help = "\
Examples:
  longshore deploy run shop report
  longshore deploy run -it shop web -- rake console")]
    Run(one_off::RunArgs),
    #[command(flatten)]
    Verb(ProjectVerb),
}

/// Reads `SERVICE=NUMBER`.
fn scale(text: &str) -> Result<(String, u32), &'static str> {
    let parsed = text.split_once('=').and_then(|(name, count)| Some((name.to_owned(), count.parse().ok()?)));
    parsed.ok_or("write a service and a number, such as web=3")
}

/// Runs a subcommand of `longshore deploy`. The default is `up`.
pub(super) async fn deploy(cli: &mut CliContext<'_>, args: DeployArgs) -> Result<(), CliError> {
    match args.command {
        None => up(cli, args.up).await,
        Some(DeployCommand::Up(args)) => up(cli, *args).await,
        Some(DeployCommand::Config(args)) => config(&args, cli.terminal),
        Some(DeployCommand::Restart(args)) => args.run(cli, Change::Restart).await,
        Some(DeployCommand::Stop(args)) => args.run(cli, Change::Stop).await,
        Some(DeployCommand::Start(args)) => args.run(cli, Change::Start).await,
        Some(DeployCommand::Exec(args)) => short_forms::exec_in_service(cli, args).await,
        Some(DeployCommand::Run(args)) => one_off::run(cli, args).await,
        // The commands that also exist at the top level, such as `history` and `rollback`.
        Some(DeployCommand::Verb(verb)) => verb.run(cli).await,
        Some(DeployCommand::Ls(args)) => ls(cli, args).await,
        Some(DeployCommand::Logs { project, service, options }) => {
            logs::of_project(cli, project, service, options).await
        }
        Some(DeployCommand::Rm { project, options }) => remove::remove(cli, &project, options).await,
    }
}
