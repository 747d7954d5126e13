//! `compose up` and `compose scale`.

use std::time::Duration;

use clap::Args;
use longshore_api::timer::within;
use longshore_api::types::*;
use longshore_compose::{Copies, Input, Project, Service};

use super::super::daily::Change;
use super::super::up::{put_on_record, report_notes, roll_out};
use super::super::{UpArgs, follow};
use super::attached::{self, AttachOptions};
use super::files::{Files, PullPolicy, load};
use super::members::{exit_code, failed_after_starting_all};
use crate::cli::args::args_of;
use crate::cli::cli_context::CliContext;
use crate::cli::error::{CliError, Exit};
use crate::cli::project_lookup::find;
use crate::cli::project_source::SourceArgs;

#[derive(Debug, Args)]
pub(super) struct UpOptions {
    /// Only these services, and those that they depend on
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
    /// Return when the services are ready, and leave them running
    #[arg(long, short, conflicts_with_all = attached::ONLY_ATTACHED)]
    detach: bool,
    /// Like --detach, and fail if a container exits or is unhealthy
    #[arg(long, conflicts_with_all = attached::ONLY_ATTACHED)]
    wait: bool,
    /// Fail if the services are not ready after this time
    #[arg(long, value_name = "SECONDS")]
    wait_timeout: Option<u32>,
    /// Build images instead of pulling them
    #[arg(long)]
    build: bool,
    /// Build no image
    #[arg(long, conflicts_with = "build")]
    no_build: bool,
    /// When to pull images
    #[arg(long, value_enum, value_name = "WHEN", default_value_t = PullPolicy::Policy)]
    pull: PullPolicy,
    /// Replace the containers of the named services, or of all, even if nothing has changed
    #[arg(long)]
    force_recreate: bool,
    /// Also replace those of the services that they depend on
    #[arg(long)]
    always_recreate_deps: bool,
    /// Replace no container
    #[arg(long, conflicts_with_all = ["force_recreate", "always_recreate_deps"])]
    no_recreate: bool,
    /// Leave out the services that the named ones depend on
    #[arg(long)]
    no_deps: bool,
    /// Remove the services that are no longer in the file
    #[arg(long, alias = "prune")]
    remove_orphans: bool,
    /// Number of containers of a service; may be repeated
    #[arg(long, value_name = "SERVICE=NUMBER", value_parser = super::super::scale)]
    scale: Vec<(String, u32)>,
    #[command(flatten)]
    attach: AttachOptions,
    /// Do not ask before data is left behind, or older data returns
    #[arg(long, short)]
    yes: bool,
    /// Run the project on this node
    #[arg(long, value_name = "NODE")]
    on: Option<String>,
    /// Replace the containers with which Compose runs the project
    #[arg(long)]
    take_over: bool,
    /// Take no recovery point before a service with data gets a newer image of its tag
    #[arg(long)]
    no_point: bool,
    /// These only change how Compose shows its work.
    #[arg(long, hide = true, alias = "quiet-build")]
    quiet_pull: bool,
    #[arg(long, hide = true, num_args = 0..=1, require_equals = true)]
    menu: Option<Option<bool>>,
    #[command(flatten)]
    pub(super) source: SourceArgs,
}

#[derive(Debug, Args)]
pub(super) struct ScaleOptions {
    /// A service and its number of containers
    #[arg(required = true, value_name = "SERVICE=NUMBER", value_parser = super::super::scale)]
    scale: Vec<(String, u32)>,
    /// Leave out the services that the named ones depend on
    #[arg(long)]
    no_deps: bool,
}

/// `compose up`: deploys the project, and then shows its output or only waits for the result.
pub(super) async fn up(cli: &mut CliContext<'_>, files: &Files, options: UpOptions) -> Result<(), CliError> {
    let mut project = load_project(files, &options)?;
    // This checks the names in `--attach`, so it comes before any change.
    let attachment = options.attach.plan(&project, &options.services)?;

    let known = find(&cli.client, &project.name).await?;
    if options.no_recreate {
        Box::pin(keep_containers(cli, &mut project, known.as_ref(), &options, files)).await?;
    }
    let recreated = recreated(&project, known.as_ref(), &options, files);
    let args = UpArgs {
        // The project is loaded already, so `services` only chooses what is recreated. An empty
        // list would mean all.
        force_recreate: !recreated.is_empty(),
        services: recreated,
        // `Some(None)` is `--build` without a value.
        build: options.build.then_some(None),
        prune: options.remove_orphans,
        dry_run: files.is_dry_run,
        yes: options.yes,
        on: options.on.clone(),
        take_over: options.take_over,
        no_point: options.no_point,
        // These end when the services are ready.
        wait: options.detach || options.wait || options.wait_timeout.is_some(),
        // All other options have the defaults of an empty command line.
        ..args_of(&[])?
    };

    // `compose up` attaches by default. The short form `longshore up` (`is_short`) attaches only if
    // an option needs that.
    let is_detached = options.detach || options.wait || files.is_dry_run;
    if !is_detached && (!files.is_short || options.attach.is_asked_for()) {
        return Box::pin(attached::up(cli, project, known, args, attachment)).await;
    }
    let last_revision = known.map_or(0, |view| view.revision);
    up_detached(cli, files, &options, project, args, last_revision).await
}

fn load_project(files: &Files, options: &UpOptions) -> Result<Project, CliError> {
    let replicas = options.scale.iter().cloned().collect();
    let input = Input { replicas, skips_dependencies: options.no_deps, ..files.input_for(&options.services) };
    let mut project = load(&input)?;

    files.set_pull_policy(&mut project, options.pull);
    if options.no_build {
        use_images_as_they_are(&mut project);
    }
    Ok(project)
}

/// Deploys, and waits for the result. `last_revision`: the number of the deploy before this one.
async fn up_detached(
    cli: &mut CliContext<'_>,
    files: &Files,
    options: &UpOptions,
    project: Project,
    args: UpArgs,
    last_revision: u64,
) -> Result<(), CliError> {
    let name = project.name.clone();
    let services = Vec::from_iter(project.services.keys().cloned());
    let deploy = Box::pin(roll_out(cli, project, args));
    let ended = match options.wait_timeout.filter(|seconds| *seconds > 0) {
        Some(seconds) => within(Duration::from_secs(seconds.into()), deploy).await.ok_or_else(|| {
            CliError::new(Exit::Failed, format!("{name} is not ready after {seconds} s"))
                .hint(format!("the deploy goes on; see `longshore ls {name}`"))
        })?,
        None => deploy.await,
    };

    let Err(error) = ended else { return Ok(()) };
    // The short form `longshore up` (`is_short`) passes on every error, as `--wait` does.
    if options.wait || files.is_short || error.exit == Exit::Interrupted {
        return Err(error);
    }
    // Without `--wait`, Compose succeeds once it has started all containers, even if they fail.
    match find(&cli.client, &name).await {
        Ok(Some(view)) if view.revision > last_revision && failed_after_starting_all(&view, &services) => {
            cli.terminal.report(&format!("warning: {}; with --wait, that is an error\n", error.message));
            Ok(())
        }
        _ => Err(error),
    }
}

pub(super) async fn scale(
    cli: &mut CliContext<'_>,
    files: &Files,
    options: ScaleOptions,
) -> Result<(), CliError> {
    let services = options.scale.iter().map(|(service, _)| service.clone()).collect();
    let ScaleOptions { scale, no_deps } = options;
    let options = UpOptions { services, scale, no_deps, detach: true, ..args_of(&[])? };
    Box::pin(up(cli, files, options)).await
}

/// `--no-build`: drops all builds. A service without an `image` runs what an earlier build has left
/// on the host.
fn use_images_as_they_are(project: &mut Project) {
    let images = Vec::from_iter(project.services.keys().map(|name| project.usual_image(name)));
    for (service, image) in project.services.values_mut().zip(images) {
        if service.build.take().is_some() && service.image.is_none() {
            service.image = Some(image);
            service.options.insert("pull".to_owned(), vec!["never".to_owned()]);
        }
    }
    project.builders.clear();
}

/// `--no-recreate`: takes the services that have containers out of the deploy, unless `--scale`
/// names them. Starts those of them that are stopped. `known`: the project as it is deployed, if it
/// is.
async fn keep_containers(
    cli: &mut CliContext<'_>,
    project: &mut Project,
    known: Option<&ProjectView>,
    options: &UpOptions,
    files: &Files,
) -> Result<(), CliError> {
    let mut stopped = Vec::new();
    for service in known.iter().flat_map(|view| &view.services) {
        let is_scaled = options.scale.iter().any(|(name, _)| *name == service.name);
        if service.wanted == 0 || is_scaled {
            continue;
        }
        let was_in_deploy = leave_alone(project, &service.name).is_some();
        if was_in_deploy && service.stopped {
            stopped.push(service.name.clone());
        }
    }
    if stopped.is_empty() || files.is_dry_run {
        return Ok(());
    }
    Change::Start.run(cli, &project.name, stopped).await
}

/// Takes a service out of a deploy, so that its containers stay as they are, and returns it.
/// `None`: the deploy does not have it.
pub(super) fn leave_alone(project: &mut Project, name: &str) -> Option<Service> {
    let service = project.services.remove(name)?;
    project.others.insert(name.to_owned());
    // Other services may still need its image.
    if service.build.is_some() {
        project.builders.insert(name.to_owned(), service.clone());
    }
    Some(service)
}

/// The services that get new containers even if nothing has changed: those that an option forces,
/// and those with an exited container. Compose starts such a container again, so that tests and
/// migrations run at each `up`; the short form `longshore up` does not. `known`: the project as it
/// is deployed, if it is.
fn recreated(
    project: &Project,
    known: Option<&ProjectView>,
    options: &UpOptions,
    files: &Files,
) -> Vec<String> {
    let has_exited = |name: &String| {
        let service = known.and_then(|view| view.services.iter().find(|service| service.name == *name));
        service.is_some_and(|service| {
            // A service that has run to its end counts as ready, even after its containers are
            // gone.
            let has_completed = service.wanted > 0 && service.ready > 0 && service.containers.is_empty();
            has_completed || service.containers.iter().any(|container| exit_code(container).is_some())
        })
    };
    let is_recreated = |name: &&String| {
        let is_named = options.services.is_empty() || options.services.contains(name);
        let is_forced = if is_named { options.force_recreate } else { options.always_recreate_deps };
        is_forced || !files.is_short && has_exited(name)
    };
    project.services.keys().filter(is_recreated).cloned().collect()
}

/// Changes a service so that it has no containers, but can still be the model for one-off
/// containers.
pub(super) fn remove_containers(service: &mut Service) {
    service.copies = Copies::Replicas(0);
    service.ports.clear();
    service.web = Default::default();
    service.routine.pre_start.clear();
}

/// Deploys as a step of another verb, and waits for the end. Prints nothing to standard output. As
/// in Compose, a container that fails after its start is no error.
pub(super) async fn deploy_quietly(
    cli: &mut CliContext<'_>,
    project: Project,
    args: UpArgs,
) -> Result<(), CliError> {
    let services = Vec::from_iter(project.services.keys().cloned());
    let begun = Box::pin(put_on_record(cli, project, args)).await?;
    report_notes(cli, &begun);
    let ended = follow::until_ended(cli, &begun).await?;
    if failed_after_starting_all(&ended, &services) {
        return Ok(());
    }
    follow::verdict(&ended, &mut |text| cli.terminal.report(text))
}
