//! `longshore deploy`: runs a compose file on the fleet.

mod builds;
mod folders;
mod follow;
mod mounts;
mod request;
mod secrets;
mod show;

use std::path::PathBuf;

use clap::{Args, Subcommand};
use longshore_compose::Failover;
use longshore_compose::{Input, Project};

pub(super) use self::show::whereabouts;
use super::args::{Format, FormatArgs, ListArgs};
use super::error::{CliError, Exit};
use super::session::Session;
use super::streams::{self, LogOptions};
use longshore_api::client::ClientError;
use longshore_api::types::*;

#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true)]
pub(super) struct DeployArgs {
    #[command(subcommand)]
    command: Option<DeployCommand>,
    /// Deploy only these services and those that they depend on; the others stay as they are
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
    /// Compose file, or - for standard input; may be repeated, and later ones override earlier ones
    /// [default: compose.yaml or docker-compose.yml, with its override file]
    #[arg(long = "file", short, value_name = "FILE")]
    files: Vec<PathBuf>,
    /// Name of the project [default: `name` in the file, or its folder]
    #[arg(long, short, value_name = "NAME", alias = "project-name")]
    project: Option<String>,
    /// Folder in which relative paths begin [default: that of the first file]
    #[arg(long, value_name = "FOLDER")]
    project_directory: Option<PathBuf>,
    /// File with variables for the compose file; may be repeated [default: .env beside it]
    #[arg(long = "env-file", value_name = "FILE")]
    env_files: Vec<PathBuf>,
    /// Also deploy the services with this profile; may be repeated
    #[arg(long = "profile", value_name = "NAME")]
    profiles: Vec<String>,
    /// Accept this unknown or unsupported key, without effect; may be repeated
    #[arg(long, value_name = "KEY")]
    ignore: Vec<String>,
    /// Build images instead of pulling them, and look for newer base images
    #[arg(long)]
    build: bool,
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
    /// Return when the deploy is on record, without waiting for its end
    #[arg(long, short)]
    detach: bool,
    #[command(flatten)]
    format: FormatArgs,
}

#[derive(Debug, Subcommand)]
enum DeployCommand {
    /// List the projects, or the containers of one
    #[command(
        alias = "list",
        after_help = "\
Examples:
  longshore deploy ls
  longshore deploy ls shop"
    )]
    Ls {
        /// Name of a project
        project: Option<String>,
        #[command(flatten)]
        list: ListArgs,
    },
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
        options: LogOptions,
    },
    /// Remove the containers of a project; its volumes and folders stay
    #[command(
        alias = "remove",
        after_help = "\
Examples:
  longshore deploy rm shop"
    )]
    Rm {
        /// Name of the project
        project: String,
        /// Also forget which host has its data, so that its next deploy may start elsewhere
        #[arg(long)]
        forget_data: bool,
        #[command(flatten)]
        format: FormatArgs,
    },
}

fn scale(text: &str) -> Result<(String, u32), &'static str> {
    let parsed = text.split_once('=').and_then(|(name, count)| Some((name.to_owned(), count.parse().ok()?)));
    parsed.ok_or("write a service and a number, such as web=3")
}

pub(super) async fn deploy(session: &mut Session<'_>, mut args: DeployArgs) -> Result<(), CliError> {
    match args.command.take() {
        None => begin(session, args).await,
        Some(DeployCommand::Ls { project, list }) => show::ls(session, project, list).await,
        Some(DeployCommand::Logs { project, service, options }) => {
            let view = session.client.inspect_project(&project).await?;
            if let Some(name) =
                service.as_ref().filter(|name| view.services.iter().all(|it| it.name != **name))
            {
                let error = CliError::new(Exit::Failed, format!("{project} has no service {name:?}"));
                return Err(error.hint(format!("longshore deploy ls {project}")));
            }
            let name =
                ["project".to_owned(), project].into_iter().chain(service).collect::<Vec<_>>().join(":");
            streams::logs_of(session, name, options).await
        }
        Some(DeployCommand::Rm { project, forget_data, format }) => {
            let before = session.client.remove_project(&project, forget_data).await?;
            follow::until_removed(session, &before).await?;
            session.show(format.format, &before, |view, _| show::removed(view, forget_data))
        }
    }
}

fn load(session: &mut Session<'_>, args: &DeployArgs) -> Result<Project, CliError> {
    let stdin = match args.files.iter().any(|file| file.as_os_str() == "-") {
        true => longshore_compose::read_bounded(&mut session.terminal.stdin)
            .map_err(|error| CliError::new(Exit::Usage, format!("cannot read standard input: {error}")))?,
        false => Vec::new(),
    };
    let folder = std::env::current_dir();
    let input = Input {
        files: args.files.clone(),
        stdin,
        project_folder: args.project_directory.clone(),
        services: args.services.clone(),
        skips_dependencies: args.no_deps,
        replicas: args.scale.iter().cloned().collect(),
        folder: folder
            .map_err(|error| CliError::new(Exit::Usage, format!("the working folder is gone: {error}")))?,
        name: args.project.clone(),
        env_files: args.env_files.clone(),
        profiles: args.profiles.clone(),
        ignore: args.ignore.clone(),
        variables: session.terminal.variables.clone(),
    };
    longshore_compose::load(&input).map_err(|error| CliError::new(Exit::Usage, error.to_string()))
}

/// The project as the fleet has it.
async fn find(session: &Session<'_>, name: &str) -> Result<Option<ProjectView>, ClientError> {
    match session.client.inspect_project(name).await {
        Err(ClientError::Api { error, .. }) if error.code == ErrorCode::NotFound => Ok(None),
        found => found.map(Some),
    }
}

async fn begin(session: &mut Session<'_>, args: DeployArgs) -> Result<(), CliError> {
    let project = load(session, &args)?;
    let known = find(session, &project.name).await?;
    let (mut services, notes) =
        request::services(session, &project, known.as_ref(), !args.dry_run, args.build).await?;
    for service in &mut services {
        service.recreate =
            args.force_recreate && (args.services.is_empty() || args.services.contains(&service.name));
        request::drop_absent_needs(service, &project, known.as_ref());
    }
    let detach = args.detach && !args.wait;
    let host = rustix::system::uname().nodename().to_string_lossy().into_owned();
    let DeployArgs {
        take_over, prune, dry_run, on, move_without_data, format: FormatArgs { format }, ..
    } = args;
    let origin =
        format!("{host}:{}", project.folder.canonicalize().as_ref().unwrap_or(&project.folder).display());
    let mut request = DeployRequest {
        origin,
        take_over,
        services,
        prune: prune || project.removes_orphans,
        keep: project.others.iter().cloned().collect(),
        compose: request::compose_project(&project),
        failover: match project.failover {
            Failover::Auto => ProjectFailover::Auto,
            Failover::After(time) => ProjectFailover::AfterMs(time.as_millis() as u64),
            Failover::Manual => ProjectFailover::Manual,
        },
        dry_run,
        on,
        move_without_data,
        ..DeployRequest::default()
    };
    let of_folders = folders::add(session, (&project, known.as_ref()), &mut request).await?;
    let mut begun = session.client.deploy(&project.name, &request).await?;
    begun.notes.splice(..0, project.notes.into_iter().chain(notes).chain(of_folders));
    if format == Format::Table || !(dry_run || detach) {
        begun
            .notes
            .iter()
            .for_each(|note| session.terminal.report(&format!("note: {}\n", show::printable(note))));
    }
    if dry_run || detach {
        return session.show(format, &begun, |begun, colour| {
            show::changes(begun, colour) + &show::not_waited(begun, dry_run)
        });
    }
    session.terminal.report(&show::changes(&begun, session.terminal.stderr_colour));
    let ended = follow::until_ended(session, &begun).await?;
    session.show(format, &ended, show::services)?;
    follow::verdict(&ended, &mut |text| session.terminal.report(text))
}
