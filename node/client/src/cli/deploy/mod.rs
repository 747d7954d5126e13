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
mod web;

use clap::{Args, Subcommand};
use longshore_compose::Failover;
use longshore_compose::{Input, Project};

pub(super) use self::compose::{ComposeArgs, compose, refusal, typed_line};
pub(super) use self::config::{ConfigArgs, config};
pub(super) use self::daily::ProjectVerb;
use self::daily::{Change, ChangeArgs};
use self::data_notes::DataNotes;
pub(super) use self::forward::{ForwardArgs, forward};
pub(super) use self::hand_back::{HandBackArgs, hand_back};
pub(super) use self::hidden_service::hint_at_hidden_service;
use self::local_builds::LocalBuilds;
pub(super) use self::logs::{LogsArgs, logs};
pub(super) use self::ls::{LsArgs, ls};
use self::remove::RemoveOptions;
pub(super) use self::remove::{DownArgs, down};
pub(super) use self::service_names::{copy, remove_containers, resize, stats};
pub(super) use self::short_forms::{exec, ps, restart, start, stop};
use super::args::{Format, FormatArgs};
use super::cli_context::CliContext;
use super::error::{CliError, Exit};
use super::output::printable;
use super::project_lookup::find;
use super::project_source::SourceArgs;
use super::{project_origin, project_view};
use longshore_api::types::*;

/// The value of `--build` for this machine.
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

fn scale(text: &str) -> Result<(String, u32), &'static str> {
    let parsed = text.split_once('=').and_then(|(name, count)| Some((name.to_owned(), count.parse().ok()?)));
    parsed.ok_or("write a service and a number, such as web=3")
}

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
        Some(DeployCommand::Verb(verb)) => verb.run(cli).await,
        Some(DeployCommand::Ls(args)) => ls(cli, args).await,
        Some(DeployCommand::Logs { project, service, options }) => {
            logs::of_project(cli, project, service, options).await
        }
        Some(DeployCommand::Rm { project, options }) => remove::remove(cli, &project, options).await,
    }
}

/// `local` after `--build` names a service if the project has such a one, and else this machine.
fn load_with_builder(mut input: Input, args: &mut UpArgs) -> Result<Project, String> {
    let loaded = longshore_compose::load(&input).map_err(|error| error.to_string());
    if args.build != Some(None) || args.services.iter().all(|name| name != LOCAL) {
        return loaded;
    }
    if let Ok(mut project) = loaded {
        project.notes.push("`local` is a service here; `--build=local` builds on this machine".to_owned());
        return Ok(project);
    }
    input.services.retain(|name| name != LOCAL);
    let project = longshore_compose::load(&input).map_err(|error| error.to_string())?;
    if project.services.keys().chain(&project.others).any(|name| name == LOCAL) {
        return loaded;
    }
    (args.services, args.build) = (input.services, Some(Some(LOCAL.to_owned())));
    Ok(project)
}

fn load(cli: &mut CliContext<'_>, args: &mut UpArgs) -> Result<Project, CliError> {
    let input = Input {
        services: args.services.clone(),
        skips_dependencies: args.no_deps,
        replicas: args.scale.iter().cloned().collect(),
        profiles: args.profiles.clone(),
        ignore: args.ignore.clone(),
        routes_from_labels: args.routes_from_labels,
        root: args.within.clone(),
        ..args.source.input(cli.terminal)?
    };
    placeholders::check(&input)?;
    let project = load_with_builder(input, args).map_err(|why| CliError::new(Exit::Usage, why))?;
    config::check_schedules(&project).map(|()| project)
}

pub(super) async fn up(cli: &mut CliContext<'_>, mut args: UpArgs) -> Result<(), CliError> {
    let project = load(cli, &mut args)?;
    Box::pin(roll_out(cli, project, args)).await
}

/// Deploys a project that has been read, and shows the result.
async fn roll_out(cli: &mut CliContext<'_>, project: Project, args: UpArgs) -> Result<(), CliError> {
    let (format, dry_run, detach) = (args.format.format, args.dry_run, args.detach && !args.wait);
    let has_plain_failover = project.protection.has_plain_failover;
    let begun = Box::pin(put_on_record(cli, project, args)).await?;
    conclude(cli, &begun, format, (dry_run, detach)).await?;
    if !dry_run && !detach {
        protection::report(cli, &begun.project, has_plain_failover).await;
    }
    Ok(())
}

/// The result has the notes that the user has yet to see.
async fn put_on_record(
    cli: &mut CliContext<'_>,
    project: Project,
    args: UpArgs,
) -> Result<DeployView, CliError> {
    let (format, detach) = (args.format.format, args.detach && !args.wait);
    let mut local = LocalBuilds::new(&project, args.dry_run);
    let mut data_notes = DataNotes::new(args.yes);
    let begun = Box::pin(begin(cli, project, args, &mut local, &mut data_notes)).await;
    local.release(cli).await;

    let mut begun = begun?;
    data_notes.remove_printed(&mut begun, format, detach);
    Ok(begun)
}

pub(super) async fn what_if(
    cli: &mut CliContext<'_>,
    mut args: UpArgs,
    limits: &WhatIfQuery,
) -> Result<WhatIfReport, CliError> {
    let mut project = load(cli, &mut args)?;
    let mut local = LocalBuilds::new(&project, true);
    let mut data_notes = DataNotes::new(args.yes);
    let args = UpArgs { dry_run: true, ..args };
    let request = prepare(cli, &mut project, args, &mut local, &mut data_notes).await;
    local.release(cli).await;
    cli.client
        .what_if_deploy(&project.name, limits, &request?)
        .await
        .map_err(|error| request::located(error, &project))
}

/// Puts the deploy on record.
async fn begin(
    cli: &mut CliContext<'_>,
    mut project: Project,
    args: UpArgs,
    local: &mut LocalBuilds,
    data_notes: &mut DataNotes,
) -> Result<DeployView, CliError> {
    let returns_folders = args.in_place;
    let takes_a_point = !args.no_point;
    let settings = protection::settings_for(&cli.client, &project.protection).await?;
    let mut request = prepare(cli, &mut project, args, local, data_notes).await?;
    if returns_folders {
        Box::pin(in_place::return_folders(cli, &project.name, &mut request)).await?;
    }
    let mut order = DeployOrder::new(request);
    order.routes = web::route_options(&project);
    order.settings = settings;
    order.point_first = takes_a_point;
    let mut begun = data_notes
        .deploy(cli, &project.name, order)
        .await
        .map_err(|error| request::located(error, &project))?;
    begun.notes.splice(..0, project.notes);
    Ok(begun)
}

/// Sends all that the deploy needs, and adds to the project's notes.
async fn prepare(
    cli: &mut CliContext<'_>,
    project: &mut Project,
    args: UpArgs,
    local: &mut LocalBuilds,
    data_notes: &mut DataNotes,
) -> Result<DeployRequest, CliError> {
    let known = find(&cli.client, &project.name).await?;
    if matches!(args.build, Some(Some(_))) {
        local.replace_builds(cli, project, known.as_ref(), args.on.as_ref()).await?;
    }
    let (mut services, notes) =
        request::services(cli, project, known.as_ref(), !args.dry_run, args.build.is_some()).await?;
    if args.within.is_none() {
        let host = prebuilt::BuildHost::new(&project.name, known.as_ref(), false);
        let rebuilds = args.build.is_some() && !args.dry_run;
        Box::pin(prebuilt::use_images(cli, host, &mut services, rebuilds)).await?;
    }
    for service in &mut services {
        service.recreate =
            args.force_recreate && (args.services.is_empty() || args.services.contains(&service.name));
        request::drop_absent_needs(service, project, known.as_ref());
    }
    let mut git = args.within.is_none().then(|| project_origin::checkout(&project.folder)).flatten();
    // Nodes before release 0.18.0 know neither this endpoint nor that field.
    if git.is_some() && cli.client.fleet_identity().await.is_err() {
        git = None;
    }
    let UpArgs { take_over, prune, dry_run, on, move_without_data, .. } = args;
    let mut request = DeployRequest {
        origin: project_origin::origin(&project.folder),
        take_over,
        services,
        prune: prune || project.removes_orphans,
        keep: project.others.iter().cloned().collect(),
        compose: request::compose_project(project),
        failover: match project.failover {
            Failover::Auto => ProjectFailover::Auto,
            Failover::After(time) => ProjectFailover::AfterMs(time.as_millis() as u64),
            Failover::Manual => ProjectFailover::Manual,
        },
        dry_run,
        on,
        move_without_data,
        git,
        ..DeployRequest::default()
    };
    let detached = match args.within {
        // All files of a fresh checkout look changed, so the host compares commits by content.
        Some(_) => folders::Detached::Ignore,
        None if move_without_data => folders::Detached::Ignore,
        None if args.in_place => folders::Detached::Return,
        None => folders::Detached::Update,
    };
    let of_folders = folders::add(cli, (project, known.as_ref()), &mut request, detached, data_notes)
        .await
        .map_err(|error| request::located(error, project))?;
    project.notes.extend(notes.into_iter().chain(of_folders));
    Ok(request)
}

/// Shows what a deploy changes, and waits for its end.
async fn conclude(
    cli: &mut CliContext<'_>,
    begun: &DeployView,
    format: Format,
    (dry_run, detach): (bool, bool),
) -> Result<(), CliError> {
    if format == Format::Table || !(dry_run || detach) {
        begun.notes.iter().for_each(|note| cli.terminal.report(&format!("note: {}\n", printable(note))));
    }
    if dry_run || detach {
        return cli.show(format, begun, |begun, colour| {
            project_view::changes(begun, colour) + &project_view::not_waited(begun, dry_run)
        });
    }
    if !begun.changes.is_empty() {
        cli.terminal.report(&project_view::changes(begun, cli.terminal.stderr_colour));
    }
    let ended = follow::until_ended(cli, begun).await?;
    if ended.state == ProjectState::Deployed {
        Box::pin(super::images::copies::wait_for_project(cli, &ended.name)).await;
    }
    cli.show(format, &ended, project_view::services)?;
    follow::verdict(&ended, &mut |text| cli.terminal.report(text))
}
