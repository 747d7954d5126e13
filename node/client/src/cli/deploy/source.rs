//! Finds the compose file and the project that a command means.

use std::path::{Path, PathBuf};

use clap::Args;
use longshore_compose::Input;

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

    /// The project's name, and the [`origin`] that a deploy from here would have.
    pub(super) fn locate(&self, terminal: &mut Terminal) -> Result<(String, String), CliError> {
        let (name, folder) = longshore_compose::locate(&self.input(terminal)?).map_err(|error| {
            CliError::new(Exit::Usage, error.to_string()).hint("or name a project; `longshore ls` lists them")
        })?;
        Ok((name, origin(&folder)))
    }
}

/// Tells projects of the same name apart.
pub(super) fn origin(folder: &Path) -> String {
    let host = rustix::system::uname().nodename().to_string_lossy().into_owned();
    format!("{host}:{}", folder.canonicalize().as_deref().unwrap_or(folder).display())
}
