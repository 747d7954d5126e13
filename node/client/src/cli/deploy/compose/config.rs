//! `compose config`.

use std::path::PathBuf;

use clap::Args;
use longshore_compose::Project;

use super::super::config::check_schedules;
use super::files::{Files, usage};
use crate::cli::error::{CliError, Exit};
use crate::cli::project_source::SourceArgs;
use crate::cli::terminal::Terminal;

#[derive(Debug, Args)]
pub(super) struct ConfigOptions {
    /// Only these services, and those that they depend on
    #[arg(value_name = "SERVICE")]
    named: Vec<String>,
    /// Only check the files
    #[arg(long, short)]
    quiet: bool,
    /// Print the names of the services
    #[arg(long, group = "list")]
    services: bool,
    /// Print the names of the volumes
    #[arg(long, group = "list")]
    volumes: bool,
    /// Print the names of the networks
    #[arg(long, group = "list")]
    networks: bool,
    /// Print the names of the images
    #[arg(long, group = "list")]
    images: bool,
    /// Print the names of all profiles
    #[arg(long = "profiles", group = "list")]
    all_profiles: bool,
    /// Write to this file
    #[arg(long, short, value_name = "FILE")]
    output: Option<PathBuf>,
    /// The short form hides values without it.
    #[arg(long, hide = true)]
    show_values: bool,
    #[command(flatten)]
    pub(super) source: SourceArgs,
}

impl ConfigOptions {
    /// The names that an option such as `--services` asks for. `None`: no list was asked for.
    fn list(&self, project: Project) -> Option<Vec<String>> {
        if self.services {
            Some(project.services.into_keys().collect())
        } else if self.volumes {
            Some(project.volumes.into_keys().collect())
        } else if self.networks {
            Some(project.networks.into_keys().collect())
        } else if self.images {
            let services = project.services.iter();
            let images = services
                .map(|(name, service)| service.image.clone().unwrap_or_else(|| project.usual_image(name)));
            Some(images.collect())
        } else if self.all_profiles {
            Some(project.profiles.into_iter().collect())
        } else {
            None
        }
    }
}

/// `compose config`: checks the compose files, and prints them merged, or a list of names from
/// them.
pub(super) fn config(
    files: &Files,
    options: &ConfigOptions,
    terminal: &mut Terminal,
) -> Result<(), CliError> {
    let input = files.input_for(&options.named);
    // The short form, typed without `compose`, hides the values of variables, build arguments and
    // configs unless the user asks for them.
    let shows_values = options.show_values || !files.is_short;
    let (project, merged) = longshore_compose::merged(&input, shows_values).map_err(usage)?;
    check_schedules(&project)?;
    project.notes.iter().for_each(|note| terminal.report(&format!("note: {note}\n")));
    if options.quiet {
        return Ok(());
    }

    let text: String = match options.list(project) {
        Some(names) => names.into_iter().map(|name| name + "\n").collect(),
        None => merged,
    };
    match &options.output {
        Some(path) => std::fs::write(path, text).map_err(|error| {
            CliError::new(Exit::Failed, format!("cannot write {}: {error}", path.display()))
        }),
        None => terminal.print(&text),
    }
}
