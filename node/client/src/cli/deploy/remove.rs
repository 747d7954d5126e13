//! `longshore down`.

use clap::Args;
use longshore_api::types::*;

use super::detached::FOLDER_TIMEOUT;
use super::follow;
use crate::cli::args::FormatArgs;
use crate::cli::cli_context::CliContext;
use crate::cli::error::{CliError, Exit};
use crate::cli::output::{count, printable};
use crate::cli::project_lookup::{self, find, if_found, is_rolling};
use crate::cli::project_origin;
use crate::cli::project_source::{self, SourceArgs, is_in_file};

#[derive(Debug, Args)]
pub(in crate::cli) struct DownArgs {
    /// Name of the project [default: the project of this folder]
    #[arg(value_name = "PROJECT", conflicts_with_all = ["project", "files"])]
    name: Option<String>,
    #[command(flatten)]
    source: SourceArgs,
    #[command(flatten)]
    options: RemoveOptions,
}

#[derive(Debug, Args)]
pub(super) struct RemoveOptions {
    /// Also delete its volumes, and the fleet's copies of its folders; your own folders, external
    /// volumes and backups stay
    #[arg(long, short, conflicts_with = "forget_data")]
    volumes: bool,
    /// With --volumes: keep all folders, as Compose does
    #[arg(long, requires = "volumes")]
    keep_folders: bool,
    /// Do not ask before data is deleted; without a terminal, only this deletes folders
    #[arg(long, short)]
    yes: bool,
    /// Also forget which host has its data, so that its next deploy may start elsewhere
    #[arg(long)]
    forget_data: bool,
    #[command(flatten)]
    format: FormatArgs,
}

/// `longshore down`: removes the named project, or else the one of this folder.
pub(in crate::cli) async fn down(cli: &mut CliContext<'_>, args: DownArgs) -> Result<(), CliError> {
    if let Some(name) = args.name.as_ref().or(args.source.project.as_ref()) {
        // A bare name may be meant as a service. `-p NAME` is always a project.
        if args.options.volumes && args.name.is_some() {
            refuse_a_service(cli, name).await?;
        }
        return remove(cli, name, args.options).await;
    }

    // The user has named no project, so it must be the one that was deployed from this folder.
    let (name, folder) = args.source.locate(cli.terminal)?;
    let known = cli.client.inspect_project(&name).await?;
    let (checked, option) = if args.options.volumes {
        (project_origin::check_origin_of_data(&known, &folder), " --volumes -p")
    } else {
        (project_origin::check_origin(&known, &folder), "")
    };
    checked
        .map_err(|error| error.hint(format!("to remove it anyway, run `longshore down{option} {name}`")))?;
    remove(cli, &name, args.options).await
}

/// Fails if `name` is a service of this folder's project. In Compose, `down -v db` means the
/// service, so it must not delete a project of that name.
async fn refuse_a_service(cli: &mut CliContext<'_>, name: &str) -> Result<(), CliError> {
    let input = SourceArgs::default().input(cli.terminal)?;
    let is_service = match longshore_compose::load(&input) {
        Ok(own) => own.name != name && is_in_file(&own, name),
        // The file cannot be read, but the fleet knows the services too.
        Err(_) => {
            let own = project_source::of_folder(cli).await;
            own.is_some_and(|own| own.view.name != name && project_lookup::has_service(&own.view, name))
        }
    };
    if !is_service {
        return Ok(());
    }
    let message = format!("{name} is a service of this folder's project, and `down` removes whole projects");
    Err(CliError::new(Exit::Usage, message)
        .hint(format!("if you mean a project of that name, run `longshore down --volumes -p {name}`")))
}

/// Removes the project's containers, and with `--volumes` its data. Says what stays.
pub(super) async fn remove(
    cli: &mut CliContext<'_>,
    project: &str,
    options: RemoveOptions,
) -> Result<(), CliError> {
    if options.volumes {
        return Box::pin(remove_with_data(cli, project, options)).await;
    }

    // An error is ignored: a user may be allowed to stop the project, but not to locate its data.
    let data = cli.client.project_data(project).await.ok();
    // The reply shows the project as it was before the removal.
    let before = cli.client.remove_project(project, options.forget_data).await?;
    follow::until_removed(cli, &before).await?;
    cli.show(options.format.format, &before, |view, _| removed(view, data.as_ref(), options.forget_data))
}

/// Stops a project, removes it, and waits for that. The stop comes first because some programs,
/// such as Redis, write their first data when they end, and the fleet only notices new data while
/// the project is deployed.
pub(super) async fn remove_after_last_writes(cli: &mut CliContext<'_>, name: &str) -> Result<(), CliError> {
    let Some(mut view) = find(&cli.client, name).await? else { return Ok(()) };
    if !is_rolling(&view) && !view.services.is_empty() {
        let stopping = cli.client.stop_project(name, &ServiceChoice::default()).await?;
        follow::until_none_lags(cli, stopping, "stop", |service| !follow::has_stopped(service)).await?;
        // The reply is not needed: the request makes the node record the new data.
        cli.client.project_data(name).await?;
    }
    let has_begun_removal = matches!(view.state, ProjectState::Removed | ProjectState::Removing);
    // A project that follows a repository has a record before its first deploy, which must go too.
    let was_never_deployed = view.revision == 0;
    if !has_begun_removal || was_never_deployed {
        let forgets_data = false;
        view = cli.client.remove_project(name, forgets_data).await?;
    }
    follow::until_removed(cli, &view).await
}

/// `down --volumes`: shows what would be deleted and asks, removes the project, and then deletes
/// its data.
async fn remove_with_data(
    cli: &mut CliContext<'_>,
    name: &str,
    options: RemoveOptions,
) -> Result<(), CliError> {
    let client = cli.client.clone().with_reply_timeout(FOLDER_TIMEOUT);
    let mut deletion = DataDeletion::default();
    deletion.dry_run = true;
    // A script that was written for Compose expects its folders to stay.
    deletion.keeps_folders = options.keep_folders || !(cli.terminal.stdin_is_terminal || options.yes);
    let planned = client.delete_project_data(name, &deletion).await?;

    let asks = cli.terminal.stdin_is_terminal && !options.yes;
    let deletes_something = || planned.places.iter().any(|place| place.kept_because.is_none());
    if asks && deletes_something() {
        cli.terminal.report(&fates(name, &planned, "to be deleted"));
        cli.terminal.confirm(&format!("Remove {name}, and delete this data?"), options.yes)?;
    }

    remove_after_last_writes(cli, name).await?;
    deletion.dry_run = false;
    // A project without data has no record after its removal. Then the result is what the dry run
    // has listed as staying.
    let deleted = if_found(client.delete_project_data(name, &deletion).await)?.unwrap_or_else(|| {
        let mut rest = planned;
        rest.places.retain(|place| place.kept_because.is_some());
        rest
    });
    cli.show(options.format.format, &deleted, |data, _| {
        format!("{name} is removed\n{}", fates(name, data, "deleted"))
    })
}

/// Describes a volume or folder and where it is, such as
/// `volume shop_db on ash (as shop_db.g2-7-81-0)`.
fn in_words(place: &DataPlace) -> String {
    let DataPlace { data, node, location, .. } = place;
    let on = if node.is_empty() { String::new() } else { format!(" on {node}") };
    // `data` is such as `volume shop_db`.
    let is_under_own_name = data.split(' ').nth(1) == Some(location);
    let exactly = if location.is_empty() || is_under_own_name {
        String::new()
    } else if location.contains('/') {
        format!(" (at {location})")
    } else {
        format!(" (as {location})")
    };
    printable(&format!("{data}{on}{exactly}"))
}

/// A line for each volume and folder that says whether it is deleted or stays, and lines for the
/// caches and backups that stay. `deleted`: the label of what goes, such as `to be deleted`.
fn fates(name: &str, data: &ProjectData, deleted: &str) -> String {
    let (going, staying): (Vec<_>, Vec<_>) =
        data.places.iter().partition(|place| place.kept_because.is_none());
    let mut lines = Vec::from_iter(going.iter().map(|place| format!("{deleted}: {}", in_words(place))));
    for place in staying {
        let why = printable(place.kept_because.as_deref().unwrap_or_default());
        lines.push(format!("stays: {}; {why}", in_words(place)));
    }

    for cache in &data.caches {
        lines.push(format!(
            "stays: the cache {cache}; `longshore cache ns rm {cache} --delete-keys` deletes it"
        ));
    }
    if data.points > 0 {
        let backups = count(data.points as usize, "backup");
        lines
            .push(format!("stays: {backups}; to delete that too, run `longshore session rm {name} --force`"));
    }
    lines.extend(data.target.iter().map(|target| format!("stays: the backups in the target {target}")));
    lines.into_iter().map(|line| line + "\n").collect()
}

/// The output of `down` without `--volumes`. `data`: `None` if the node has not told where the data
/// is.
fn removed(view: &ProjectView, data: Option<&ProjectData>, forgets_data: bool) -> String {
    let name = &view.name;
    let places: Vec<String> = match data {
        Some(data) => data.places.iter().map(in_words).collect(),
        None => view.data.iter().map(|(what, node)| format!("{what} on {node}")).collect(),
    };
    if places.is_empty() {
        return format!("{name} is removed\n");
    }

    let places = places.join(", ");
    if forgets_data {
        return format!("{name} is removed and forgotten; its data stays: {places}\n");
    }
    let mut text = format!("{name} is removed; its next deploy finds its data: {places}\n");
    if data.is_some_and(|data| data.places.iter().any(|place| place.is_renamed)) {
        text += "Compose would not find all of it; to return to Compose, first run `longshore hand-back`\n";
    }
    text
}
