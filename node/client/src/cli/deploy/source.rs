//! Finds the compose file and the project that a command means.

use std::path::{Path, PathBuf};
use std::process::Command;

use clap::Args;
use longshore_api::types::{GitCheckout, ProjectView};
use longshore_compose::Input;
use longshore_model::projects::remote_name;

use super::show::printable;
use crate::cli::cli_context::CliContext;
use crate::cli::error::{CliError, Exit};
use crate::cli::terminal::Terminal;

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

/// Tells projects of the same name apart.
pub(super) fn origin(folder: &Path) -> String {
    let host = rustix::system::uname().nodename().to_string_lossy().into_owned();
    format!("{host}:{}", folder.canonicalize().as_deref().unwrap_or(folder).display())
}

/// `None`: the folder is in no Git checkout, or `git` is missing.
pub(super) fn checkout(folder: &Path) -> Option<GitCheckout> {
    folder.ancestors().find(|above| above.join(".git").exists())?;
    let git = |arguments: &[&str]| {
        let ended = Command::new("git")
            .args(["--no-optional-locks", "-C"])
            .arg(folder)
            .args(arguments)
            .output()
            .ok()?;
        ended.status.success().then(|| String::from_utf8_lossy(&ended.stdout).trim().to_owned())
    };
    let (commit, path) = (git(&["rev-parse", "HEAD"])?, git(&["rev-parse", "--show-prefix"])?);
    let is_changed = !git(&["status", "--porcelain", "--untracked-files=no", "."])?.is_empty();
    let repository = git(&["remote", "get-url", "origin"])
        .map(|url| format!("{}#{}", remote_name(&url), path.trim_end_matches('/')));
    Some(GitCheckout { repository, commit: commit + if is_changed { "+" } else { "" } })
}

/// On a shared fleet, two folders named `app` are rarely the same application.
pub(super) fn check_origin(known: &ProjectView, folder: &Path) -> Result<(), CliError> {
    // Without a majority, a node may know only the containers.
    let is_unknown = known.services.is_empty() || known.stale && known.origin.is_empty();
    if is_unknown { Ok(()) } else { check_origin_of_data(known, folder) }
}

/// The same for a command that concerns its data, which a removed project still has.
pub(super) fn check_origin_of_data(known: &ProjectView, folder: &Path) -> Result<(), CliError> {
    let origin = origin(folder);
    let is_clone = || checkout(folder).is_some_and(|it| it.repository == known.repository);
    if known.origin == origin || known.repository.is_some() && is_clone() {
        return Ok(());
    }
    let message = format!("{} was deployed from {}, not from {origin}", known.name, known.origin);
    Err(CliError::new(Exit::Failed, printable(&message))
        .hint(format!("if you mean it, name it in the command: {}", known.name)))
}

pub(super) fn has_service(project: &ProjectView, name: &str) -> bool {
    project.services.iter().chain(&project.jobs).any(|service| service.name == name)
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
pub(in crate::cli) fn own_project(terminal: &mut Terminal) -> Option<(String, PathBuf)> {
    SourceArgs::default().locate(terminal).ok()
}

/// Refuses a project that only shares its name with a folder. Other errors are the command's to report.
pub(in crate::cli) async fn check_implied(
    cli: &CliContext<'_>,
    name: &str,
    folder: &Path,
) -> Result<(), CliError> {
    match super::last_known(cli, name).await {
        Ok(known) => check_origin(&known, folder),
        Err(_) => Ok(()),
    }
}

/// The project of the working folder with that folder, if the fleet has one of its name.
pub(super) async fn of_folder(cli: &mut CliContext<'_>) -> Option<(ProjectView, PathBuf)> {
    let (name, folder) = own_project(cli.terminal)?;
    Some((super::last_known(cli, &name).await.ok()?, folder))
}

/// The project with this name, or else that of the working folder.
pub(in crate::cli) async fn project_or_own(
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
