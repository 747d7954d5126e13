//! The steps of `longshore up`: read the compose file, send what the deploy needs, put the deploy
//! on record, and wait for its end.

use longshore_api::types::*;
use longshore_compose::{Failover, Input, Project};

use super::data_notes::DataNotes;
use super::folders::{self, Detached};
use super::local_builds::LocalBuilds;
use super::mirroring::{self, Until};
use super::protection::Ending;
use super::{LOCAL, UpArgs, config, follow, in_place, placeholders, prebuilt, protection, request, web};
use crate::cli::args::Format;
use crate::cli::cli_context::CliContext;
use crate::cli::error::{CliError, Exit};
use crate::cli::images::copies::wait_for_project;
use crate::cli::output::printable;
use crate::cli::project_lookup::find;
use crate::cli::project_origin;
use crate::cli::project_source::is_in_file;
use crate::cli::project_view;

/// What a command does once the node has accepted its deploy.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum AfterSubmit {
    Wait,
    Detach,
    /// It was a dry run, so there is nothing to wait for.
    ShowDryRun,
}

impl AfterSubmit {
    pub(super) fn new(detach: bool) -> Self {
        if detach { Self::Detach } else { Self::Wait }
    }
}

impl UpArgs {
    fn detaches(&self) -> bool {
        self.detach && !self.wait
    }

    /// Whether the line has `--build=local`, and not just `--build`.
    fn builds_locally(&self) -> bool {
        matches!(self.build, Some(Some(_)))
    }

    /// Whether a node runs this command, to deploy a commit of a repository that it follows.
    fn deploys_a_commit(&self) -> bool {
        self.within.is_some()
    }

    /// What this deploy does with detached folders: the user's folders that the containers used
    /// directly, until a move or a restore gave them a copy.
    fn detached_folders(&self) -> Detached {
        // All files of a fresh checkout look changed, so the host compares commits by content.
        if self.deploys_a_commit() || self.move_without_data {
            Detached::Ignore
        } else if self.in_place {
            Detached::Return
        } else {
            Detached::Update
        }
    }
}

pub(in crate::cli) async fn up(cli: &mut CliContext<'_>, mut args: UpArgs) -> Result<(), CliError> {
    let project = load(cli, &mut args)?;
    Box::pin(roll_out(cli, project, args)).await
}

/// Asks the node what this deploy would do to the fleet. Changes nothing. `limits` has the outage
/// to assume, and the downtime and data loss that are tolerated.
pub(in crate::cli) async fn what_if(
    cli: &mut CliContext<'_>,
    mut args: UpArgs,
    limits: &WhatIfQuery,
) -> Result<WhatIfReport, CliError> {
    args.dry_run = true;
    let mut project = load(cli, &mut args)?;
    let mut local = LocalBuilds::new(&project, args.dry_run);
    let mut data_notes = DataNotes::new(args.yes);
    // `local.release` removes the names of pushed images, so it runs also if `prepare` fails.
    let request = prepare(cli, &mut project, &args, &mut local, &mut data_notes).await;
    local.release(cli).await;

    let report = cli.client.what_if_deploy(&project.name, limits, &request?).await;
    report.map_err(|error| request::located(error, &project))
}

/// Reads the compose files.
fn load(cli: &mut CliContext<'_>, args: &mut UpArgs) -> Result<Project, CliError> {
    let input = Input {
        services: args.services.clone(),
        skips_dependencies: args.no_deps,
        replicas: args.scale.iter().cloned().collect(),
        profiles: args.profiles.clone(),
        ignore: args.ignore.clone(),
        routes_from_labels: args.routes_from_labels,
        root: args.within.clone(),
        ..args.source.input(cli.terminal)?
    };
    placeholders::check(&input)?;

    let project = load_with_builder(input, args).map_err(|why| CliError::new(Exit::Usage, why))?;
    config::check_schedules(&project)?;
    Ok(project)
}

/// Loads the project, and decides what `--build local` without `=` means. clap reads `local` as a
/// service. If the project has none of that name, `args` is changed to `--build=local`.
fn load_with_builder(mut input: Input, args: &mut UpArgs) -> Result<Project, String> {
    let loaded = longshore_compose::load(&input).map_err(|error| error.to_string());
    // `Some(None)` is `--build` without a value.
    let is_ambiguous = args.build == Some(None) && args.services.iter().any(|name| name == LOCAL);
    if !is_ambiguous {
        return loaded;
    }
    // The load has found all named services, so `local` is one of them.
    if let Ok(mut project) = loaded {
        project.notes.push("`local` is a service here; `--build=local` builds on this machine".to_owned());
        return Ok(project);
    }

    input.services.retain(|name| name != LOCAL);
    let project = longshore_compose::load(&input).map_err(|error| error.to_string())?;
    if is_in_file(&project, LOCAL) {
        // The service exists, so the first error stands.
        return loaded;
    }
    args.services = input.services;
    args.build = Some(Some(LOCAL.to_owned()));
    Ok(project)
}

/// Deploys a project that has been read, and shows the result.
pub(super) async fn roll_out(
    cli: &mut CliContext<'_>,
    project: Project,
    args: UpArgs,
) -> Result<(), CliError> {
    let format = args.format.format;
    let after = if args.dry_run { AfterSubmit::ShowDryRun } else { AfterSubmit::new(args.detaches()) };
    let is_mirrored = project.protection.is_mirrored;
    let is_first_mirror = is_mirrored && mirroring::is_first(&cli.client, &project.name).await?;
    // A catch-up can take hours, and the services are ready without it.
    let follows_mirror = if args.deploys_a_commit() {
        Until::Now
    } else if is_first_mirror && !args.wait {
        Until::Mirrored
    } else {
        Until::Converted
    };
    let ending =
        Ending { has_plain_failover: project.protection.has_plain_failover, is_mirrored, follows_mirror };

    let begun = Box::pin(put_on_record(cli, project, args)).await?;
    conclude(cli, &begun, format, after).await?;
    if after == AfterSubmit::Wait {
        protection::report(cli, &begun.project, ending).await;
    }
    Ok(())
}

/// Submits a deploy, which from then on does not depend on this process. The result has the notes
/// that the user has yet to see.
pub(super) async fn put_on_record(
    cli: &mut CliContext<'_>,
    project: Project,
    args: UpArgs,
) -> Result<DeployView, CliError> {
    let mut local = LocalBuilds::new(&project, args.dry_run);
    let mut data_notes = DataNotes::new(args.yes);
    let begun = Box::pin(submit(cli, project, &args, &mut local, &mut data_notes)).await;
    // Also after a failure, or the pushed images would stay in the fleet.
    local.release(cli).await;

    let mut begun = begun?;
    data_notes.remove_printed(&mut begun, args.format.format, args.detaches());
    Ok(begun)
}

/// Sends what the deploy needs, and asks the node to begin it. Does not wait for its end.
async fn submit(
    cli: &mut CliContext<'_>,
    mut project: Project,
    args: &UpArgs,
    local: &mut LocalBuilds,
    data_notes: &mut DataNotes,
) -> Result<DeployView, CliError> {
    let settings = protection::settings_for(&cli.client, &project.protection).await?;
    let mut request = prepare(cli, &mut project, args, local, data_notes).await?;
    if args.in_place {
        // Copies the data from the node's folders back to the user's own.
        Box::pin(in_place::return_folders(cli, &project.name, &mut request)).await?;
    }

    let mut order = DeployOrder::new(request);
    order.routes = web::route_options(&project);
    order.settings = settings;
    // Asks for a recovery point before a service with data gets a newer image of its tag.
    order.point_first = !args.no_point;
    // Submits the order, and again if the node first stops it for that point or for data notes.
    let begun = data_notes.deploy(cli, &project.name, order).await;

    // `located` adds the compose file and line to the error.
    let mut begun = begun.map_err(|error| request::located(error, &project))?;
    // The notes of the compose file come before those of the node.
    begun.notes.splice(..0, project.notes);
    Ok(begun)
}

/// Sends the images, files and folders that the deploy needs, and returns its request. Adds to the
/// project's notes.
async fn prepare(
    cli: &mut CliContext<'_>,
    project: &mut Project,
    args: &UpArgs,
    local: &mut LocalBuilds,
    data_notes: &mut DataNotes,
) -> Result<DeployRequest, CliError> {
    let known = find(&cli.client, &project.name).await?;
    let known = known.as_ref();
    if args.builds_locally() {
        local.replace_builds(cli, project, known, args.on.as_ref()).await?;
    }

    let request::PackedServices { mut services, notes: service_notes } =
        request::services(cli, project, known, args).await?;
    if !args.deploys_a_commit() {
        // Images that `compose build` has made of the same files replace their builds.
        let host = prebuilt::BuildHost::new(&project.name, known);
        let rebuilds = args.build.is_some() && !args.dry_run;
        Box::pin(prebuilt::use_images(cli, host, &mut services, rebuilds)).await?;
    }
    for service in &mut services {
        let is_named = args.services.is_empty() || args.services.contains(&service.name);
        service.recreate = args.force_recreate && is_named;
        // Drops from `depends_on` the services that neither run nor are in this deploy.
        request::drop_absent_needs(service, project, known);
    }

    let git = if args.deploys_a_commit() { None } else { git_checkout(cli, project).await };
    let mut request = DeployRequest { services, git, ..request_without_services(project, args) };
    let added = folders::add(cli, project, known, &mut request, args.detached_folders(), data_notes).await;
    let folder_notes = added.map_err(|error| request::located(error, project))?;

    project.notes.extend(service_notes);
    project.notes.extend(folder_notes);
    Ok(request)
}

/// The commit that the project's folder has checked out, if the node can record it.
async fn git_checkout(cli: &CliContext<'_>, project: &Project) -> Option<GitCheckout> {
    let checkout = project_origin::checkout(&project.folder)?;
    // Nodes before release 0.18.0 know neither this endpoint nor the field for the checkout.
    cli.client.fleet_identity().await.ok()?;
    Some(checkout)
}

/// The settings of a request that concern the whole project.
fn request_without_services(project: &Project, args: &UpArgs) -> DeployRequest {
    DeployRequest {
        origin: project_origin::origin(&project.folder),
        take_over: args.take_over,
        prune: args.prune || project.removes_orphans,
        // `prune` must spare the services of the file that this deploy leaves out.
        keep: project.others.iter().cloned().collect(),
        compose: request::compose_project(project),
        failover: match project.failover {
            Failover::Auto => ProjectFailover::Auto,
            Failover::After(time) => ProjectFailover::AfterMs(time.as_millis() as u64),
            Failover::Manual => ProjectFailover::Manual,
        },
        dry_run: args.dry_run,
        on: args.on.clone(),
        move_without_data: args.move_without_data,
        ..DeployRequest::default()
    }
}

/// Shows what a submitted deploy changes. With [`AfterSubmit::Wait`], also shows its result.
pub(super) async fn conclude(
    cli: &mut CliContext<'_>,
    begun: &DeployView,
    format: Format,
    after: AfterSubmit,
) -> Result<(), CliError> {
    let DeployView { project, revision, .. } = begun;
    let last_line = match after {
        AfterSubmit::Wait => return show_until_ended(cli, begun, format).await,
        AfterSubmit::Detach => {
            format!("deploy {revision} of {project} has begun; see `longshore ls {project}`\n")
        }
        AfterSubmit::ShowDryRun => format!("dry run: {project} was not changed\n"),
    };

    // The JSON has the notes itself.
    if format == Format::Table {
        report_notes(cli, begun);
    }
    cli.show(format, begun, |begun, colour| project_view::changes(begun, colour) + &last_line)
}

/// Shows the notes and changes of a deploy, its progress, and then the table of services. Fails if
/// the deploy has failed.
async fn show_until_ended(
    cli: &mut CliContext<'_>,
    begun: &DeployView,
    format: Format,
) -> Result<(), CliError> {
    report_notes(cli, begun);
    if !begun.changes.is_empty() {
        cli.terminal.report(&project_view::changes(begun, cli.terminal.stderr_colour));
    }

    let ended = follow::until_ended(cli, begun).await?;
    if ended.state == ProjectState::Deployed {
        // Waits until the project's images would survive the loss of a host.
        Box::pin(wait_for_project(cli, &ended.name)).await;
    }
    cli.show(format, &ended, project_view::services)?;
    follow::verdict(&ended, &mut |text| cli.terminal.report(text))
}

pub(super) fn report_notes(cli: &mut CliContext<'_>, begun: &DeployView) {
    for note in &begun.notes {
        cli.terminal.report(&format!("note: {}\n", printable(note)));
    }
}
