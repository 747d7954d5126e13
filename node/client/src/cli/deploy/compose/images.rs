//! `compose build`, `pull` and `push`. They act on the project's host, where its next deploy looks.

use std::collections::BTreeSet;

use clap::Args;
use longshore_api::types::*;
use longshore_compose::Project;

use super::super::builds::{Builds, may_pull};
use super::super::mounts::Packer;
use super::super::prebuilt::{BuildHost, BuildOverrides};
use super::files::Files;
use crate::cli::cli_context::CliContext;
use crate::cli::error::{CliError, Exit, render_error};
use crate::cli::project_lookup::find;
use crate::cli::streams::with_values;

#[derive(Debug, Args)]
pub(super) struct BuildOptions {
    /// Only these services
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
    /// Set a build argument; without a value, copy it from this environment; may be repeated
    #[arg(long, value_name = "NAME[=VALUE]")]
    build_arg: Vec<String>,
    /// Do not use the build cache
    #[arg(long)]
    no_cache: bool,
    /// Always pull newer versions of the base images
    #[arg(long)]
    pull: bool,
    /// Push the images afterwards
    #[arg(long)]
    push: bool,
    /// Also build the services that the named ones depend on
    #[arg(long)]
    with_dependencies: bool,
    /// Show no progress
    #[arg(long, short)]
    quiet: bool,
    /// Options of Compose 1, which have no effect in later versions either.
    #[arg(long, hide = true, aliases = ["force-rm", "compress"])]
    parallel: bool,
}

#[derive(Debug, Args)]
pub(super) struct PullOptions {
    /// Only these services
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
    /// Leave out the images that can be built
    #[arg(long)]
    ignore_buildable: bool,
    /// Succeed even if a pull fails
    #[arg(long)]
    ignore_pull_failures: bool,
    /// Also the services that the named ones depend on
    #[arg(long)]
    include_deps: bool,
    /// Show no progress
    #[arg(long, short)]
    quiet: bool,
    /// Options of Compose 1, which have no effect in later versions either.
    #[arg(long, hide = true, alias = "no-parallel")]
    parallel: bool,
}

#[derive(Debug, Args)]
pub(super) struct PushOptions {
    /// Only these services
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
    /// Succeed even if a push fails
    #[arg(long)]
    ignore_push_failures: bool,
    /// Also the services that the named ones depend on
    #[arg(long)]
    include_deps: bool,
    /// Show no progress
    #[arg(long, short)]
    quiet: bool,
}

async fn host_of(cli: &CliContext<'_>, project: &Project, is_quiet: bool) -> Result<BuildHost, CliError> {
    let known = find(&cli.client, &project.name).await?;
    Ok(BuildHost::new(&project.name, known.as_ref()).with_quiet(is_quiet))
}

pub(super) async fn build(
    cli: &mut CliContext<'_>,
    files: &Files,
    options: BuildOptions,
) -> Result<(), CliError> {
    let project = files.load_services(&options.services, options.with_dependencies)?;
    let mut args = with_values(cli, options.build_arg);
    // A name that this environment lacks overrides nothing.
    args.retain(|arg| arg.contains('='));
    let overrides = BuildOverrides { args, no_cache: options.no_cache, pull: options.pull };

    let mut host = host_of(cli, &project, options.quiet).await?;
    let limit = cli.client.list_contexts().await?.context_max_bytes;
    let mut packer = Packer::new(&project, None, limit);
    let mut builds = Builds::forced(&project);
    for (name, service) in &project.services {
        if service.build.is_some() {
            let mut request = ServiceRequest { name: name.clone(), ..ServiceRequest::default() };
            Box::pin(builds.add(cli, &mut packer, service, &mut request)).await?;
            Box::pin(host.build(cli, &request, &overrides)).await?;
        }
    }

    if options.push {
        let may_fail = false;
        push_images(cli, &project, &host, may_fail).await?;
    }
    Ok(())
}

pub(super) async fn pull(
    cli: &mut CliContext<'_>,
    files: &Files,
    options: PullOptions,
) -> Result<(), CliError> {
    let project = files.load_services(&options.services, options.include_deps)?;
    let host = host_of(cli, &project, options.quiet).await?;

    let mut images = BTreeSet::new();
    for service in project.services.values() {
        let is_left_out = options.ignore_buildable && service.build.is_some();
        // A service that the fleet's cache replaces needs no image.
        if may_pull(service) && !is_left_out && service.cache.is_none() {
            images.extend(service.image.clone());
        }
    }

    let built = built_images(&project);
    let mut failures = Failures::default();
    for image in images {
        // An image that no registry has can still be built.
        let may_fail = options.ignore_pull_failures || built.contains(&image);
        let ended = Box::pin(host.submit(cli, Action::Pull { images: vec![image] })).await;
        failures.note(cli, ended, may_fail)?;
    }
    failures.verdict("pulled")
}

pub(super) async fn push(
    cli: &mut CliContext<'_>,
    files: &Files,
    options: PushOptions,
) -> Result<(), CliError> {
    let project = files.load_services(&options.services, options.include_deps)?;
    let host = host_of(cli, &project, options.quiet).await?;
    push_images(cli, &project, &host, options.ignore_push_failures).await
}

/// The names that the file gives to the images which it builds.
fn built_images(project: &Project) -> BTreeSet<String> {
    let mut names = BTreeSet::new();
    for service in project.services.values() {
        if let Some(build) = &service.build {
            names.extend(service.image.iter().chain(&build.tags).cloned());
        }
    }
    names
}

async fn push_images(
    cli: &mut CliContext<'_>,
    project: &Project,
    host: &BuildHost,
    may_fail: bool,
) -> Result<(), CliError> {
    let mut failures = Failures::default();
    for image in built_images(project) {
        let ended = Box::pin(host.submit(cli, Action::Push { images: vec![image] })).await;
        failures.note(cli, ended, may_fail)?;
    }
    failures.verdict("pushed")
}

/// Counts the images that have failed, so that the others are still tried.
#[derive(Default)]
struct Failures {
    count: usize,
}

impl Failures {
    /// Prints the failure of one image. Any other error, such as Ctrl-C, ends the command.
    fn note(
        &mut self,
        cli: &mut CliContext<'_>,
        ended: Result<(), CliError>,
        may_fail: bool,
    ) -> Result<(), CliError> {
        match ended {
            Err(error) if error.exit != Exit::Failed => return Err(error),
            Err(error) if may_fail => cli.terminal.report(&format!("warning: {error}\n")),
            Err(error) => {
                cli.terminal.report(&render_error(&error, cli.terminal.stderr_colour));
                self.count += 1;
            }
            Ok(()) => {}
        }
        Ok(())
    }

    fn verdict(self, done: &str) -> Result<(), CliError> {
        match self.count {
            0 => Ok(()),
            count => Err(CliError::new(Exit::Failed, format!("{count} of the images could not be {done}"))),
        }
    }
}
