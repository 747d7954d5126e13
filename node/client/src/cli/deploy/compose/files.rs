//! The compose files of a command line, and the services of the fleet that the line means.

use std::path::PathBuf;

use clap::ValueEnum;
use longshore_api::types::{ProjectView, ServiceView};
use longshore_compose::{Input, Project};

use super::super::config::check_schedules;
use crate::cli::cli_context::CliContext;
use crate::cli::error::{CliError, Exit};
use crate::cli::project_lookup::{has_service, if_found, last_known};
use crate::cli::project_origin::{check_origin, check_origin_of_data};
use crate::cli::project_source::is_in_file;

/// The compose files of a command line, with the options that stand before its verb.
pub(super) struct Files {
    pub(super) input: Input,
    /// The user has typed `longshore VERB` without `compose`, and so expects Longshore's defaults.
    pub(super) is_short: bool,
    pub(super) is_dry_run: bool,
}

/// The values of `--pull`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(super) enum PullPolicy {
    Always,
    Missing,
    Never,
    /// That of the file
    Policy,
}

/// A project on the fleet, and those of its services that a line means.
pub(super) struct Selection {
    pub(super) view: ProjectView,
    pub(super) services: Vec<String>,
    /// `None`: the line names only the project, or its files cannot be read.
    pub(super) file: Option<Project>,
}

impl Selection {
    /// The selected services that should have containers.
    pub(super) fn with_containers(&self) -> Vec<String> {
        let is_meant = |service: &&ServiceView| service.wanted > 0 && self.services.contains(&service.name);
        self.view.services.iter().filter(is_meant).map(|service| service.name.clone()).collect()
    }
}

pub(super) fn load(input: &Input) -> Result<Project, CliError> {
    let project = longshore_compose::load(input).map_err(usage)?;
    check_schedules(&project)?;
    Ok(project)
}

pub(super) fn usage(error: longshore_compose::Error) -> CliError {
    CliError::new(Exit::Usage, error.to_string())
}

impl Files {
    /// The loader's input for these services and their dependencies, or for all if there are none.
    pub(super) fn input_for(&self, services: &[String]) -> Input {
        Input { services: services.to_vec(), skips_dependencies: false, ..self.input.clone() }
    }

    /// Loads these services, or all if there are none.
    pub(super) fn load_services(
        &self,
        services: &[String],
        with_dependencies: bool,
    ) -> Result<Project, CliError> {
        load(&Input { skips_dependencies: !with_dependencies, ..self.input_for(services) })
    }

    /// Applies `--pull` to all services. If neither that nor the file sets a policy, `compose`
    /// pulls only a missing image, and a short form such as `longshore up` asks the registry.
    pub(super) fn set_pull_policy(&self, project: &mut Project, asked: PullPolicy) {
        for service in project.services.values_mut() {
            let policy = match asked {
                PullPolicy::Always => "always",
                PullPolicy::Missing => "missing",
                PullPolicy::Never => "never",
                // `Policy` is the default of `--pull`, and means the policy of the file.
                PullPolicy::Policy if self.is_short || service.options.contains_key("pull") => continue,
                PullPolicy::Policy => "missing",
            };
            service.options.insert("pull".to_owned(), vec![policy.to_owned()]);
            service.pull_after_ms = None;
        }
    }

    /// The project's name, and its folder unless the user has named the project.
    fn locate(&self) -> Result<(String, Option<PathBuf>), CliError> {
        if let Some(name) = &self.input.name {
            return Ok((name.clone(), None));
        }
        let variable = self.input.variables.get("COMPOSE_PROJECT_NAME").filter(|name| !name.is_empty());
        match (longshore_compose::locate(&self.input), variable) {
            (Ok((name, folder)), _) => Ok((name, Some(folder))),
            (Err(error), Some(name)) if error.is_missing_file() => Ok((name.clone(), None)),
            (Err(error), _) => Err(usage(error)),
        }
    }

    /// Selects the `named` services, or else those of the active profiles. `None`: the fleet has no
    /// such project, which is no error for most verbs.
    pub(super) async fn select(
        &self,
        cli: &CliContext<'_>,
        named: &[String],
    ) -> Result<Option<Selection>, CliError> {
        let (name, folder) = self.locate()?;
        // With only `-p NAME`, a compose file in this folder may be that of another project.
        let is_only_named = self.input.name.is_some() && self.input.files.is_empty();
        let file = if is_only_named { None } else { longshore_compose::load(&self.input).ok() };
        let view = if_found(last_known(&cli.client, &name).await)?;

        let is_known = |service: &String| {
            file.as_ref().is_some_and(|file| is_in_file(file, service))
                || view.as_ref().is_some_and(|view| has_service(view, service))
        };
        if let Some(unknown) = named.iter().find(|service| !is_known(service)) {
            return Err(CliError::new(Exit::Failed, format!("{name} has no service {unknown:?}")));
        }
        let Some(view) = view else { return Ok(None) };
        if let Some(folder) = folder {
            check_origin(&view, &folder)
                .map_err(|error| error.hint(format!("if you mean it, add `-p {name}`")))?;
        }

        let deployed = view.services.iter().chain(&view.jobs);
        let mut services = Vec::from_iter(deployed.map(|service| service.name.clone()));
        if !named.is_empty() {
            services.retain(|service| named.contains(service));
        } else if let Some(file) = &file {
            services.retain(|service| file.services.contains_key(service));
        }
        Ok(Some(Selection { view, services, file }))
    }

    /// Fails if the data is that of another folder with the same name.
    pub(super) fn check_owner_of_data(&self, view: &ProjectView) -> Result<(), CliError> {
        let (name, Some(folder)) = self.locate()? else { return Ok(()) };
        check_origin_of_data(view, &folder)
            .map_err(|error| error.hint(format!("if you mean it, add `-p {name}`")))
    }

    /// Like [`Self::select`], for a verb that needs a container.
    pub(super) async fn select_deployed(
        &self,
        cli: &CliContext<'_>,
        named: &[String],
    ) -> Result<Selection, CliError> {
        if let Some(selection) = self.select(cli, named).await?
            && !selection.with_containers().is_empty()
        {
            return Ok(selection);
        }
        let what = if named.is_empty() { "the project".to_owned() } else { named.join(", ") };
        Err(CliError::new(Exit::Failed, format!("{what} has no container")).hint("`up -d` creates it"))
    }
}
