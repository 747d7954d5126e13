//! `longshore deploy`: runs a compose file on the fleet.

mod follow;
mod mounts;
mod request;
mod show;

use std::path::PathBuf;

use clap::{Args, Subcommand};
use longshore_compose::{Input, Project};

use super::args::{Format, FormatArgs, ListArgs};
use super::error::{CliError, Exit};
use super::session::Session;
use super::streams::{self, LogOptions};
use crate::api::client::ClientError;
use crate::api::types::*;

#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true)]
pub(super) struct DeployArgs {
    #[command(subcommand)]
    command: Option<DeployCommand>,
    /// Compose file; may be repeated, and later ones override earlier ones [default: compose.yaml
    /// or docker-compose.yml, with its override file]
    #[arg(long = "file", short, value_name = "FILE")]
    files: Vec<PathBuf>,
    /// Name of the project [default: `name` in the file, or its folder]
    #[arg(long, short, value_name = "NAME", alias = "project-name")]
    project: Option<String>,
    /// File with variables for the compose file; may be repeated [default: .env beside it]
    #[arg(long = "env-file", value_name = "FILE")]
    env_files: Vec<PathBuf>,
    /// Also deploy the services with this profile; may be repeated
    #[arg(long = "profile", value_name = "NAME")]
    profiles: Vec<String>,
    /// Accept this unknown or unsupported key, without effect; may be repeated
    #[arg(long, value_name = "KEY")]
    ignore: Vec<String>,
    /// Show the changes, and make none
    #[arg(long)]
    dry_run: bool,
    /// Remove the services that are no longer in the file
    #[arg(long, alias = "remove-orphans")]
    prune: bool,
    /// Run the project on this node [default: where it is, or its volumes; else the least busy]
    #[arg(long, value_name = "NODE")]
    on: Option<String>,
    /// Replace the project of this name although it was deployed from another folder or host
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

fn load(session: &Session<'_>, args: &DeployArgs) -> Result<Project, CliError> {
    let folder = std::env::current_dir();
    let input = Input {
        files: args.files.clone(),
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
    let (services, notes) = request::services(session, &project, known.as_ref(), !args.dry_run).await?;
    let host = rustix::system::uname().nodename().to_string_lossy().into_owned();
    let DeployArgs {
        take_over,
        prune,
        dry_run,
        on,
        move_without_data,
        detach,
        format: FormatArgs { format },
        ..
    } = args;
    let origin =
        format!("{host}:{}", project.folder.canonicalize().as_ref().unwrap_or(&project.folder).display());
    let request = DeployRequest { origin, take_over, services, prune, dry_run, on, move_without_data };
    let mut begun = session.client.deploy(&project.name, &request).await?;
    begun.notes.splice(..0, project.notes.into_iter().chain(notes));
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
