//! `compose run`: starts the dependencies of a service, and then a one-off container of it.
//!
//! The fleet makes that container from a deployed service, and Compose from the file. So a service
//! that does not run is deployed without containers. If it runs another version, as before a
//! migration, a stand-in with the file's version is deployed beside it for the time of the run.

use std::path::PathBuf;

use clap::Args;
use longshore_api::types::*;
use longshore_compose::{Input, Project, Service};
use serde_json::json;

use super::super::prebuilt::STAND_IN_SUFFIX;
use super::super::up::put_on_record;
use super::super::{UpArgs, follow, one_off};
use super::exec::ProcessOptions;
use super::files::{Files, PullPolicy, load};
use super::up::{deploy_quietly, leave_alone, remove_containers};
use crate::cli::args::args_of;
use crate::cli::cli_context::CliContext;
use crate::cli::error::{CliError, Exit};
use crate::cli::project_lookup::find;
use crate::cli::streams;

/// How often to look whether all runs of a stand-in have ended. After that, it is left to the run
/// that still uses it.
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

    /// Loads the service and its dependencies, with options such as `--volume` applied.
    fn load(&self, files: &Files) -> Result<Project, CliError> {
        // `words` is the service's name, followed by the command.
        let input = Input { skips_dependencies: self.no_deps, ..files.input_for(&self.words[..1]) };
        let plain = load(&input)?;
        let Some(overrides) = self.override_document(&plain) else { return Ok(plain) };

        // The loader merges the overrides as a last YAML document on standard input.
        let mut input = Input { files: plain.files.clone(), ..input };
        // If `stdin` has text, `-` is among the files already.
        if input.stdin.is_empty() {
            input.files.push(PathBuf::from("-"));
        }
        // `$$` keeps the loader from reading a `$` of the options as a variable.
        input.stdin.extend(format!("\n---\n{overrides}\n").replace('$', "$$").into_bytes());
        Ok(Project { files: plain.files, ..load(&input)? })
    }

    /// A compose document that applies `--volume`, `--label`, `--cap-add` and `--cap-drop` to the
    /// service. `None`: none of these options is given.
    fn override_document(&self, project: &Project) -> Option<serde_json::Value> {
        let Self { volume, label, cap_add, cap_drop, .. } = self;
        if [volume, label, cap_add, cap_drop].iter().all(|values| values.is_empty()) {
            return None;
        }

        // `--volume` may name a volume that the file does not declare. An explicit `name` keeps the
        // project's prefix off that volume.
        let mut undeclared = serde_json::Map::new();
        for (source, _) in volume.iter().filter_map(|mount| mount.split_once(':')) {
            let is_path = source.starts_with(['.', '/', '~']);
            if !is_path && !project.volumes.contains_key(source) {
                undeclared.insert(source.to_owned(), json!({"name": source}));
            }
        }
        let keys = json!({"volumes": volume, "labels": label, "cap_add": cap_add, "cap_drop": cap_drop});
        Some(json!({"services": {self.service(): keys}, "volumes": undeclared}))
    }

    /// The request for a one-off container of `service`, as the command line describes it.
    fn request(&self, cli: &CliContext<'_>, service: String) -> Result<OneOffRequest, CliError> {
        let unclosed = || CliError::new(Exit::Usage, "--entrypoint has a quote that is not closed");
        let entrypoint = self.entrypoint.as_deref().map(longshore_compose::split_command);
        let attached = self.process.attachment(cli.terminal);
        let mut env = streams::with_values(cli, self.process.env.clone());
        // `with_values` has filled in each bare `NAME` that is set in this process. Drop the
        // others.
        env.retain(|variable| variable.contains('='));
        Ok(OneOffRequest {
            service,
            // The first word is the service's name.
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

    /// The arguments of the deploy that comes before the run.
    fn up_args(&self) -> Result<UpArgs, CliError> {
        // `Some(None)` is `--build` without a value.
        let build = self.build.then_some(None);
        Ok(UpArgs { build, prune: self.remove_orphans, ..args_of(&[])? })
    }
}

/// `compose run`: deploys what the service needs, and runs a one-off container of it.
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
    // `prepare` may have deployed a stand-in: a temporary service with the file's version.
    let is_stand_in = service != *options.service();
    if is_stand_in
        && !options.process.detach
        && !was_interrupted
        && let Err(error) = Box::pin(remove_stand_in(cli, project, &service)).await
    {
        cli.terminal.report(&format!("note: {service} stays until `up --remove-orphans`: {error}\n"));
    }
    ended
}

/// Deploys what the one-off container needs, and returns the deployed service from which the fleet
/// makes it. If the named service runs another version than the file has, that is a stand-in: a
/// temporary service with the file's version, and no containers.
async fn prepare(
    cli: &mut CliContext<'_>,
    mut project: Project,
    options: &RunOptions,
) -> Result<String, CliError> {
    let name = options.service();
    let deployed = find(&cli.client, &project.name).await?.map(|view| view.services).unwrap_or_default();
    let has_containers = deployed.iter().any(|service| service.name == *name && service.wanted > 0);
    // The service must be deployed as the model for the one-off container, but must not start.
    if !has_containers && let Some(service) = project.services.get_mut(name) {
        // Sets its replicas to 0, in the loaded project only.
        remove_containers(service);
    }

    let dry_run = UpArgs { dry_run: true, ..options.up_args()? };
    let changes = Box::pin(put_on_record(cli, project.clone(), dry_run)).await?.changes;
    let change_of =
        |name: &String| changes.iter().find(|entry| entry.service == *name).map(|entry| entry.change);

    // `compose run` never replaces the containers of its own service, so `leave_alone` takes that
    // service out of the deploy.
    let taken_out = if has_containers { leave_alone(&mut project, name) } else { None };
    if let Some(service) = taken_out
        && change_of(name) == Some(ServiceChange::Updated)
    {
        let stand_in_name = format!("{name}{STAND_IN_SUFFIX}");
        project.services.insert(stand_in_name.clone(), into_stand_in(service));
        deploy_quietly(cli, project, options.up_args()?).await?;
        return Ok(stand_in_name);
    }

    let is_down = |name: &String| {
        deployed.iter().any(|service| service.name == *name && service.ready < service.wanted)
    };
    let needs_deploy = |name: &String| change_of(name) != Some(ServiceChange::Unchanged) || is_down(name);
    let has_orphans = changes.iter().any(|entry| entry.change == ServiceChange::Removed);
    if has_orphans || options.build || project.services.keys().any(needs_deploy) {
        deploy_quietly(cli, project, options.up_args()?).await?;
    }
    Ok(name.clone())
}

/// Strips a service of all that would collide with its deployed version.
fn into_stand_in(mut service: Service) -> Service {
    remove_containers(&mut service);
    service.container_name = None;
    service.routine.update = None;
    service.point = None;
    service
}

/// Removes the temporary service that `compose run` has deployed. Waits a few seconds for its
/// one-off containers to end, and leaves it if one still runs.
async fn remove_stand_in(
    cli: &mut CliContext<'_>,
    mut project: Project,
    stand_in: &str,
) -> Result<(), CliError> {
    for _ in 0..LOOKS_MAX {
        // Pauses before it asks. "run" names the work in the hint of an error.
        let activity = follow::activity_again(cli, &project.name, "run").await?;
        let is_in_use = activity.runs.iter().any(|run| run.service == stand_in && run.result.is_none());
        if is_in_use {
            continue;
        }

        // A deploy of no services that keeps all the others prunes only the stand-in.
        let view = cli.client.inspect_project(&project.name).await?;
        project.services.clear();
        project.notes.clear();
        project.others = view.services.into_iter().chain(view.jobs).map(|service| service.name).collect();
        project.others.remove(stand_in);
        return deploy_quietly(cli, project, UpArgs { prune: true, yes: true, ..args_of(&[])? }).await;
    }
    Ok(())
}
