//! The compose files of a command line, and the services of the fleet that the line means.

use std::path::PathBuf;

use clap::ValueEnum;
use longshore_api::client::ClientError;
use longshore_api::types::{ErrorCode, ProjectView, ServiceView};
use longshore_compose::{Input, Project};

use super::super::config::check_schedules;
use crate::cli::cli_context::CliContext;
use crate::cli::error::{CliError, Exit};
use crate::cli::project_lookup::{has_service, last_known};
use crate::cli::project_origin::{check_origin, check_origin_of_data};

/// What the options before the verb say.
pub(super) struct Files {
    pub(super) input: Input,
    /// See [`super::ComposeArgs::is_short`].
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
    /// Those that should have containers.
    pub(super) fn with_containers(&self) -> Vec<String> {
        let is_meant = |service: &&ServiceView| service.wanted > 0 && self.services.contains(&service.name);
        self.view.services.iter().filter(is_meant).map(|service| service.name.clone()).collect()
    }
}

pub(super) fn load(input: &Input) -> Result<Project, CliError> {
    let project = longshore_compose::load(input).map_err(usage)?;
    check_schedules(&project).map(|()| project)
}

pub(super) fn usage(error: longshore_compose::Error) -> CliError {
    CliError::new(Exit::Usage, error.to_string())
}

pub(super) fn is_in_file(project: &Project, service: &str) -> bool {
    project.services.contains_key(service) || project.others.contains(service)
}

impl Files {
    /// For these services, or all.
    pub(super) fn input_for(&self, services: &[String], skips_dependencies: bool) -> Input {
        Input { services: services.to_vec(), skips_dependencies, ..self.input.clone() }
    }

    /// Without a policy, Compose pulls only a missing image, and `longshore up` asks the registry.
    pub(super) fn set_pull_policy(&self, project: &mut Project, asked: PullPolicy) {
        for service in project.services.values_mut() {
            let policy = match asked {
                PullPolicy::Always => "always",
                PullPolicy::Missing => "missing",
                PullPolicy::Never => "never",
                PullPolicy::Policy if self.is_short || service.options.contains_key("pull") => continue,
                PullPolicy::Policy => "missing",
            };
            service.options.insert("pull".to_owned(), vec![policy.to_owned()]);
            service.pull_after_ms = None;
        }
    }

    /// The project's name, and the folder if that has given the name.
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

    /// The `named` services, or else those of the active profiles. `None`: the fleet has no such
    /// project, which is no error for most verbs.
    pub(super) async fn select(
        &self,
        cli: &CliContext<'_>,
        named: &[String],
    ) -> Result<Option<Selection>, CliError> {
        let (name, folder) = self.locate()?;
        let is_only_named = self.input.name.is_some() && self.input.files.is_empty();
        let file = if is_only_named { None } else { longshore_compose::load(&self.input).ok() };
        let view = match last_known(&cli.client, &name).await {
            Err(ClientError::Api { error, .. }) if error.code == ErrorCode::NotFound => None,
            found => Some(found?),
        };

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

        let is_meant = |service: &String| match &file {
            _ if !named.is_empty() => named.contains(service),
            Some(file) => file.services.contains_key(service),
            None => true,
        };
        let deployed = view.services.iter().chain(&view.jobs).map(|service| service.name.clone());
        let services = deployed.filter(is_meant).collect();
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
        let found = self.select(cli, named).await?;
        found.filter(|selection| !selection.with_containers().is_empty()).ok_or_else(|| {
            let what = if named.is_empty() { "the project".to_owned() } else { named.join(", ") };
            CliError::new(Exit::Failed, format!("{what} has no container")).hint("`up -d` creates it")
        })
    }
}
