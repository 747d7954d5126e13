//! Finds the compose file and the project that a command means.

use std::path::PathBuf;

use clap::Args;
use longshore_api::types::ProjectView;
use longshore_compose::{Input, Project};

use super::cli_context::CliContext;
use super::error::{CliError, Exit};
use super::project_lookup::{has_service, last_known};
use super::project_origin::check_origin;
use super::terminal::Terminal;

#[derive(Debug, Default, Args)]
pub(super) struct SourceArgs {
    /// Compose file, or - for standard input; may be repeated, and later ones override earlier ones
    /// [default: compose.yaml or docker-compose.yml, with its override file]
    #[arg(long = "file", short, value_name = "FILE")]
    files: Vec<PathBuf>,
    /// Name of the project [default: `name` in the file, or its folder]
    #[arg(long, short, value_name = "NAME", alias = "project-name")]
    pub(super) project: Option<String>,
    /// Folder in which relative paths begin [default: that of the first file]
    #[arg(long, value_name = "FOLDER")]
    project_directory: Option<PathBuf>,
    /// File with variables for the compose file; may be repeated [default: .env beside it]
    #[arg(long = "env-file", value_name = "FILE")]
    env_files: Vec<PathBuf>,
}

impl SourceArgs {
    /// Takes the options that stand at a later place of the same line.
    pub(super) fn append(&mut self, later: &mut Self) {
        self.files.append(&mut later.files);
        self.env_files.append(&mut later.env_files);
        self.project = later.project.take().or(self.project.take());
        self.project_directory = later.project_directory.take().or(self.project_directory.take());
    }

    /// What the compose loader needs to find and read the files. With `-f -`, it reads standard
    /// input.
    pub(super) fn input(&self, terminal: &mut Terminal) -> Result<Input, CliError> {
        let mut stdin = Vec::new();
        if self.files.iter().any(|file| file.as_os_str() == "-") {
            stdin = longshore_compose::read_bounded(&mut terminal.stdin).map_err(|error| {
                CliError::new(Exit::Usage, format!("cannot read standard input: {error}"))
            })?;
        }
        Ok(Input {
            files: self.files.clone(),
            stdin,
            project_folder: self.project_directory.clone(),
            folder: std::env::current_dir().map_err(|error| {
                CliError::new(Exit::Usage, format!("the working folder is gone: {error}"))
            })?,
            name: self.project.clone(),
            env_files: self.env_files.clone(),
            variables: terminal.variables.clone(),
            ..Input::default()
        })
    }

    /// The project's name and folder.
    pub(super) fn locate(&self, terminal: &mut Terminal) -> Result<(String, PathBuf), CliError> {
        locate(&self.input(terminal)?)
    }
}

/// The name and the folder of the project whose files `input` names.
pub(super) fn locate(input: &Input) -> Result<(String, PathBuf), CliError> {
    longshore_compose::locate(input).map_err(|error| {
        CliError::new(Exit::Usage, error.to_string()).hint("or name a project; `longshore ls` lists them")
    })
}

/// Fails if the fleet's cache stands in for the service, since the service has no container then.
pub(super) fn refuse_a_cache(project: &ProjectView, name: &str) -> Result<(), CliError> {
    let service = project.services.iter().find(|service| service.name == name);
    let Some(namespace) = service.and_then(|service| service.cache.as_ref()) else { return Ok(()) };
    Err(CliError::new(Exit::Failed, format!("{name} is a cache, and has no container"))
        .hint(format!("longshore cache ns inspect {namespace}")))
}

/// The name and the folder of the project whose compose file is in the working folder, or above it.
pub(super) fn own_project(terminal: &mut Terminal) -> Option<(String, PathBuf)> {
    SourceArgs::default().locate(terminal).ok()
}

/// A project of the fleet, and the local folder that has the same project name.
pub(super) struct FolderProject {
    pub(super) view: ProjectView,
    pub(super) folder: PathBuf,
}

/// The project of the working folder, if the fleet has one of its name. It may have been deployed
/// from elsewhere: see [`check_origin`].
pub(super) async fn of_folder(cli: &mut CliContext<'_>) -> Option<FolderProject> {
    let (name, folder) = own_project(cli.terminal)?;
    let view = last_known(&cli.client, &name).await.ok()?;
    Some(FolderProject { view, folder })
}

/// The project with this name, or else that of the working folder.
pub(super) async fn project_or_own(
    cli: &mut CliContext<'_>,
    name: Option<String>,
) -> Result<String, CliError> {
    if let Some(name) = name {
        return Ok(name);
    }
    let unnamed = CliError::new(Exit::Usage, "this folder has no compose file that can be read")
        .hint("name a project; `longshore ls` lists them");
    let (name, folder) = SourceArgs::default().locate(cli.terminal).map_err(|_| unnamed)?;
    check_origin(&cli.client.inspect_project(&name).await?, &folder)?;
    Ok(name)
}

/// Returns the project of `[PROJECT] [SERVICE]...`, and leaves only the services in `words`.
/// Without a project, the services are those of the working folder.
pub(super) async fn take_project(
    cli: &mut CliContext<'_>,
    words: &mut Vec<String>,
) -> Result<String, CliError> {
    let Some(first) = words.first() else { return project_or_own(cli, None).await };

    if let Some(FolderProject { view, folder }) = of_folder(cli).await {
        // A service often has the name of its project. If a service follows, the word is the
        // project.
        let is_project = view.name == *first && words.get(1).is_some_and(|second| has_service(&view, second));
        if has_service(&view, first) && !is_project {
            check_origin(&view, &folder)?;
            return Ok(view.name);
        }
    }
    Ok(words.remove(0))
}

/// Whether the compose file has this service, even if the command or the profiles leave it out.
pub(super) fn is_in_file(project: &Project, service: &str) -> bool {
    project.services.contains_key(service) || project.others.contains(service)
}

/// Whether the working folder's compose file has this service. Most commands need no compose file,
/// so a missing or invalid one is no error here.
pub(super) fn folder_has_service(name: &str, terminal: &mut Terminal) -> bool {
    let Ok(input) = SourceArgs::default().input(terminal) else { return false };
    longshore_compose::load(&input).is_ok_and(|project| is_in_file(&project, name))
}

/// This folder's project, if all names are its services, and none is the name of another container.
pub(super) async fn own_services(cli: &mut CliContext<'_>, names: &[String]) -> Option<ProjectView> {
    let own = of_folder(cli).await?.view;
    if names.is_empty() || !names.iter().all(|name| has_service(&own, name)) {
        return None;
    }

    for listed in cli.client.list_containers(None).await.ok()?.containers {
        let mut own_containers = own.services.iter().flat_map(|service| &service.containers);
        let is_own = own_containers.any(|container| container.name == listed.name);
        // The name `web` also means the containers `web.1` and `web.2`.
        let is_named = names.iter().any(|name| listed.name.split('.').next() == Some(name));
        if is_named && !is_own {
            return None;
        }
    }
    Some(own)
}
