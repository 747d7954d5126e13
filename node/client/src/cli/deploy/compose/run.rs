//! `compose run`: starts the dependencies of a service, and then a one-off container of it.
//!
//! The fleet makes that container from a deployed service, and Compose from the file. So a service
//! that does not run is deployed without containers. If it runs another version, as before a
//! migration, a stand-in with the file's version is deployed beside it for the time of the run.

use std::path::PathBuf;

use clap::Args;
use longshore_api::types::*;
use longshore_compose::{Input, Project};
use serde_json::json;

use super::super::prebuilt::STAND_IN_SUFFIX;
use super::super::{UpArgs, follow, one_off, put_on_record};
use super::exec::ProcessOptions;
use super::files::{Files, PullPolicy, load};
use super::up::{deploy_quietly, leave_alone, remove_containers};
use crate::cli::args::args_of;
use crate::cli::cli_context::CliContext;
use crate::cli::error::{CliError, Exit};
use crate::cli::project_lookup::find;
use crate::cli::streams;

/// How often the end of a run is looked for, before its stand-in is left to another run.
const LOOKS_MAX: usize = 25;

#[derive(Debug, Args)]
pub(super) struct RunOptions {
    #[command(flatten)]
    process: ProcessOptions,
    /// Command that runs in place of the entrypoint
    #[arg(long, value_name = "COMMAND")]
    entrypoint: Option<String>,
    /// Mount a volume or a path; may be repeated
    #[arg(long, short, value_name = "SOURCE:TARGET")]
    volume: Vec<String>,
    /// Label the container; may be repeated
    #[arg(long, short, value_name = "KEY=VALUE")]
    label: Vec<String>,
    /// Add a Linux capability; may be repeated
    #[arg(long, value_name = "NAME")]
    cap_add: Vec<String>,
    /// Drop a Linux capability; may be repeated
    #[arg(long, value_name = "NAME")]
    cap_drop: Vec<String>,
    /// Do not start the services that it depends on
    #[arg(long)]
    no_deps: bool,
    /// Build images instead of pulling them
    #[arg(long)]
    build: bool,
    /// When to pull images
    #[arg(long, value_enum, value_name = "WHEN", default_value_t = PullPolicy::Policy)]
    pull: PullPolicy,
    /// Remove the services that are no longer in the file
    #[arg(long)]
    remove_orphans: bool,
    /// Has no effect: the container is always removed
    #[arg(long)]
    rm: bool,
    /// These only change how Compose shows its work.
    #[arg(long, short, hide = true, aliases = ["quiet-pull", "quiet-build"])]
    quiet: bool,
    /// The service, and the command with its arguments [default: that of the service]
    #[arg(required = true, value_name = "SERVICE [COMMAND]", trailing_var_arg = true)]
    words: Vec<String>,
}

impl RunOptions {
    fn service(&self) -> &String {
        &self.words[0]
    }

    /// The service and its dependencies. A further document gives it the settings of the options.
    fn load(&self, files: &Files) -> Result<Project, CliError> {
        let input = files.input_for(&self.words[..1], self.no_deps);
        let plain = load(&input)?;
        let Self { volume, label, cap_add, cap_drop, .. } = self;
        if [volume, label, cap_add, cap_drop].iter().all(|values| values.is_empty()) {
            return Ok(plain);
        }

        let mut undeclared = serde_json::Map::new();
        for (source, _) in volume.iter().filter_map(|mount| mount.split_once(':')) {
            if !source.starts_with(['.', '/', '~']) && !plain.volumes.contains_key(source) {
                undeclared.insert(source.to_owned(), json!({"name": source}));
            }
        }
        let keys = json!({"volumes": volume, "labels": label, "cap_add": cap_add, "cap_drop": cap_drop});
        let document = json!({"services": {self.service(): keys}, "volumes": undeclared});

        let mut input = Input { files: plain.files.clone(), ..input };
        if input.stdin.is_empty() {
            input.files.push(PathBuf::from("-"));
        }
        input.stdin.extend(format!("\n---\n{document}\n").replace('$', "$$").into_bytes());
        Ok(Project { files: plain.files, ..load(&input)? })
    }

    fn request(&self, cli: &CliContext<'_>, service: String) -> Result<OneOffRequest, CliError> {
        let unclosed = || CliError::new(Exit::Usage, "--entrypoint has a quote that is not closed");
        let entrypoint = self.entrypoint.as_deref().map(longshore_compose::split_command);
        let attached = self.process.attachment(cli.terminal);
        let mut env = streams::with_values(cli, self.process.env.clone());
        env.retain(|variable| variable.contains('='));
        Ok(OneOffRequest {
            service,
            command: self.words[1..].to_vec(),
            entrypoint: entrypoint.map(|words| words.ok_or_else(unclosed)).transpose()?,
            env,
            user: self.process.user.clone(),
            working_dir: self.process.workdir.clone(),
            attach: !self.process.detach,
            input: attached.input,
            terminal: attached.terminal,
        })
    }

    fn up_args(&self, dry_run: bool) -> Result<UpArgs, CliError> {
        let build = self.build.then_some(None);
        Ok(UpArgs { build, prune: self.remove_orphans, dry_run, ..args_of(&[])? })
    }
}

pub(super) async fn run(
    cli: &mut CliContext<'_>,
    files: &Files,
    options: RunOptions,
) -> Result<(), CliError> {
    let mut project = options.load(files)?;
    files.set_pull_policy(&mut project, options.pull);
    let mut request = options.request(cli, options.service().clone())?;
    request.service = Box::pin(prepare(cli, project.clone(), &options)).await?;

    let service = request.service.clone();
    let ended = Box::pin(one_off::start(cli, &project.name, request)).await;
    let was_interrupted = ended.as_ref().is_err_and(|error| error.exit == Exit::Interrupted);
    if service != *options.service()
        && !options.process.detach
        && !was_interrupted
        && let Err(error) = Box::pin(remove_stand_in(cli, project, &service)).await
    {
        cli.terminal.report(&format!("note: {service} stays until `up --remove-orphans`: {error}\n"));
    }
    ended
}

/// Deploys what the run lacks. Returns the service from which its container is made.
async fn prepare(
    cli: &mut CliContext<'_>,
    mut project: Project,
    options: &RunOptions,
) -> Result<String, CliError> {
    let mut name = options.service().clone();
    let known = find(&cli.client, &project.name).await?;
    let deployed = Vec::from_iter(known.into_iter().flat_map(|view| view.services));
    let has_containers = deployed.iter().any(|service| service.name == name && service.wanted > 0);
    if !has_containers {
        project.services.get_mut(&name).into_iter().for_each(remove_containers);
    }

    let changes = Box::pin(put_on_record(cli, project.clone(), options.up_args(true)?)).await?.changes;
    let change_of = |name: &String| changes.iter().find(|it| it.service == *name).map(|it| it.change);
    if has_containers
        && let Some(mut stand_in) = leave_alone(&mut project, &name)
        && change_of(&name) == Some(ServiceChange::Updated)
    {
        remove_containers(&mut stand_in);
        stand_in.container_name = None;
        stand_in.routine.update = None;
        stand_in.point = None;
        name += STAND_IN_SUFFIX;
        project.services.insert(name.clone(), stand_in);
        return deploy_quietly(cli, project, options.up_args(false)?).await.map(|()| name);
    }

    let is_down = |name: &String| {
        deployed.iter().any(|service| service.name == *name && service.ready < service.wanted)
    };
    let is_due = |name: &String| change_of(name) != Some(ServiceChange::Unchanged) || is_down(name);
    let has_orphans = changes.iter().any(|it| it.change == ServiceChange::Removed);
    if has_orphans || options.build || project.services.keys().any(is_due) {
        deploy_quietly(cli, project, options.up_args(false)?).await?;
    }
    Ok(name)
}

/// Leaves it if another run uses it.
async fn remove_stand_in(
    cli: &mut CliContext<'_>,
    mut project: Project,
    stand_in: &str,
) -> Result<(), CliError> {
    for _ in 0..LOOKS_MAX {
        let activity = follow::activity_again(cli, &project.name, "run").await?;
        if activity.runs.iter().any(|run| run.service == stand_in && run.result.is_none()) {
            continue;
        }
        let view = cli.client.inspect_project(&project.name).await?;
        project.services.clear();
        project.notes.clear();
        project.others = view.services.into_iter().chain(view.jobs).map(|service| service.name).collect();
        project.others.remove(stand_in);
        return deploy_quietly(cli, project, UpArgs { prune: true, yes: true, ..args_of(&[])? }).await;
    }
    Ok(())
}
