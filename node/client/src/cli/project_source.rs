//! Finds the compose file and the project that a command means.

use std::path::PathBuf;

use clap::Args;
use longshore_api::types::ProjectView;
use longshore_compose::Input;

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

    pub(super) fn input(&self, terminal: &mut Terminal) -> Result<Input, CliError> {
        let stdin = match self.files.iter().any(|file| file.as_os_str() == "-") {
            true => longshore_compose::read_bounded(&mut terminal.stdin).map_err(|error| {
                CliError::new(Exit::Usage, format!("cannot read standard input: {error}"))
            })?,
            false => Vec::new(),
        };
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

/// The same for files that were read already.
pub(super) fn locate(input: &Input) -> Result<(String, PathBuf), CliError> {
    longshore_compose::locate(input).map_err(|error| {
        CliError::new(Exit::Usage, error.to_string()).hint("or name a project; `longshore ls` lists them")
    })
}

/// For a command that needs a container of the service.
pub(super) fn refuse_a_cache(project: &ProjectView, name: &str) -> Result<(), CliError> {
    match project.services.iter().find(|it| it.name == name).and_then(|it| it.cache.as_ref()) {
        Some(namespace) => {
            Err(CliError::new(Exit::Failed, format!("{name} is a cache, and has no container"))
                .hint(format!("longshore cache ns inspect {namespace}")))
        }
        None => Ok(()),
    }
}

/// The name and the folder of the project whose compose file is in the working folder, or above it.
pub(super) fn own_project(terminal: &mut Terminal) -> Option<(String, PathBuf)> {
    SourceArgs::default().locate(terminal).ok()
}

/// The project of the working folder with that folder, if the fleet has one of its name.
pub(super) async fn of_folder(cli: &mut CliContext<'_>) -> Option<(ProjectView, PathBuf)> {
    let (name, folder) = own_project(cli.terminal)?;
    Some((last_known(cli, &name).await.ok()?, folder))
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
    check_origin(&cli.client.inspect_project(&name).await?, &folder).map(|()| name)
}

/// Takes the project from `[PROJECT] [SERVICE]...`. Without one, the services are this folder's.
pub(super) async fn take_project(
    cli: &mut CliContext<'_>,
    words: &mut Vec<String>,
) -> Result<String, CliError> {
    let Some(first) = words.first() else { return project_or_own(cli, None).await };
    // A service often has the name of its project.
    let is_project =
        |own: &ProjectView| own.name == *first && words.get(1).is_some_and(|it| has_service(own, it));
    match of_folder(cli).await.filter(|(own, _)| has_service(own, first) && !is_project(own)) {
        Some((own, folder)) => check_origin(&own, &folder).map(|()| own.name),
        None => Ok(words.remove(0)),
    }
}

/// Most subcommands need no compose file, so a missing or invalid one is no error here.
pub(super) fn folder_has_service(name: &str, terminal: &mut Terminal) -> bool {
    let Ok(input) = SourceArgs::default().input(terminal) else { return false };
    longshore_compose::load(&input)
        .is_ok_and(|project| project.services.contains_key(name) || project.others.contains(name))
}

/// This folder's project, if all names are its services, and none is a container.
pub(super) async fn own_services(cli: &mut CliContext<'_>, names: &[String]) -> Option<ProjectView> {
    let (own, _) = of_folder(cli).await?;
    if names.is_empty() || !names.iter().all(|name| has_service(&own, name)) {
        return None;
    }
    let listed = cli.client.list_containers(None).await.ok()?.containers;
    let mut others = listed.iter().filter(|listed| {
        own.services.iter().flat_map(|service| &service.containers).all(|it| it.name != listed.name)
    });
    let is_taken = others.any(|other| names.iter().any(|name| other.name.split('.').next() == Some(name)));
    (!is_taken).then_some(own)
}
