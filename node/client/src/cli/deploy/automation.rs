//! `longshore outdated`, `update`, `follow`, `sync`, `unfollow` and `resume`.

use clap::Args;
use longshore_api::types::*;

use super::daily::ProjectArgs;
use super::follow::activity_again;
use super::history;
use super::up::{AfterSubmit, conclude};
use crate::cli::args::{Format, FormatArgs};
use crate::cli::cli_context::CliContext;
use crate::cli::error::{CliError, Exit};
use crate::cli::output::{self, printable};
use crate::cli::project_lookup::find;
use crate::cli::project_source::take_project;
use crate::cli::project_view::or_none;

const NOTHING_NEW: &str = "there is nothing new to deploy\n";

#[derive(Debug, Args)]
pub(in crate::cli) struct UpdateArgs {
    /// The project, unless it is that of this folder; then services [default: all]
    #[arg(value_name = "NAME")]
    names: Vec<String>,
    /// Take no recovery point first
    #[arg(long)]
    no_point: bool,
    #[command(flatten)]
    format: FormatArgs,
}

#[derive(Debug, Args)]
pub(in crate::cli) struct FollowArgs {
    /// Such as git@HOST:PATH, ssh://git@HOST/PATH or https://HOST/PATH
    url: String,
    /// The branch [default: that of the remote]
    #[arg(long, value_name = "NAME")]
    branch: Option<String>,
    /// Path of a compose file in the repository; may be repeated [default: compose.yaml]
    #[arg(long = "file", short, value_name = "PATH")]
    files: Vec<String>,
    /// Name of the project [default: the folder of the file, or else the repository]
    #[arg(long, short, value_name = "NAME")]
    project: Option<String>,
    /// Also deploy the services with this profile; may be repeated
    #[arg(long = "profile", value_name = "NAME")]
    profiles: Vec<String>,
    /// Secret of the fleet with a private key for ssh, or with USER:TOKEN for HTTPS
    #[arg(long, value_name = "SECRET")]
    key_secret: Option<String>,
    /// Secret of the fleet that takes the place of .env
    #[arg(long, value_name = "SECRET")]
    env_secret: Option<String>,
    /// Replace the project of this name that was deployed from somewhere else
    #[arg(long)]
    take_over: bool,
    #[command(flatten)]
    format: FormatArgs,
}

/// The table of each service's image, and of the newer one that its registry has.
fn image_table(statuses: &[ImageStatusView], colour: bool) -> String {
    let short = |digest: &String| format!("{:.12}", digest.trim_start_matches("sha256:"));
    let row = |status: &ImageStatusView| {
        let digest = status.digest.as_ref().map(short).unwrap_or_default();
        let newer = status.newer.as_ref().map(short).or(status.error.clone()).unwrap_or_default();
        [status.service.clone(), status.image.clone(), digest, newer].map(or_none).to_vec()
    };
    output::table(&["SERVICE", "IMAGE", "DIGEST", "NEWER"], statuses.iter().map(row).collect(), colour)
}

/// Fails if the fleet could not look up the image of some service.
fn check_lookups(statuses: &[ImageStatusView]) -> Result<(), CliError> {
    for status in statuses {
        if let Some(error) = &status.error {
            return Err(CliError::new(Exit::Partial, printable(&format!("{}: {error}", status.service))));
        }
    }
    Ok(())
}

pub(super) async fn outdated(cli: &mut CliContext<'_>, args: ProjectArgs) -> Result<(), CliError> {
    let (project, format) = args.resolve(cli).await?;
    let statuses = cli.client.project_images(&project).await?;
    cli.show(format, &statuses, |statuses, colour| image_table(statuses, colour))?;
    check_lookups(&statuses)
}

/// The number of the project's last deploy, or 0 if it has none.
async fn revision_of(cli: &CliContext<'_>, project: &str) -> Result<u64, CliError> {
    Ok(find(&cli.client, project).await?.map_or(0, |view| view.revision))
}

/// If the fleet has begun a deploy since the one with the number `before`, waits for its end and
/// shows its result. Otherwise says that there is nothing new.
async fn follow_next(
    cli: &mut CliContext<'_>,
    view: &ActivityView,
    before: u64,
    format: Format,
) -> Result<(), CliError> {
    let Some(next) = view.deploys.last().filter(|deploy| deploy.revision > before) else {
        return cli.show(format, view, |view, _| history::automation(view) + NOTHING_NEW);
    };

    let mut notes = Vec::new();
    if let Some(id) = &next.point {
        notes.push(format!("`longshore point restore {id}` brings back the data from before"));
    }
    if let Some(commit) = &next.commit {
        notes.push(format!("deploying the commit {commit:.8}"));
    }

    // The fleet has begun this deploy by itself, so there is no reply with its changes.
    let begun = DeployView {
        project: view.project.clone(),
        revision: next.revision,
        changes: Vec::new(),
        notes,
        folders: Vec::new(),
    };
    conclude(cli, &begun, format, AfterSubmit::Wait).await
}

/// `longshore update`: has the fleet deploy the newer images of the services' tags, and waits for
/// that deploy.
pub(super) async fn update(cli: &mut CliContext<'_>, mut args: UpdateArgs) -> Result<(), CliError> {
    let project = take_project(cli, &mut args.names).await?;
    let format = args.format.format;
    let before = revision_of(cli, &project).await?;

    let request = UpdateRequest { services: args.names, skips_point: args.no_point };
    let statuses = cli.client.update_project(&project, &request).await?;
    if statuses.iter().all(|status| status.newer.is_none()) {
        cli.show(format, &statuses, |statuses, colour| image_table(statuses, colour) + NOTHING_NEW)?;
        return check_lookups(&statuses);
    }
    cli.terminal.report(&image_table(&statuses, cli.terminal.stderr_colour));

    // The fleet may take a recovery point before it begins the deploy.
    let view = loop {
        let view = activity_again(cli, &project, "update").await?;
        if !view.updating {
            break view;
        }
    };
    if let Some(why) = &view.update_failure {
        return Err(CliError::new(Exit::Failed, printable(&format!("{project} was not updated: {why}"))));
    }
    follow_next(cli, &view, before, format).await?;
    check_lookups(&statuses)
}

/// Waits until the fleet has checked the project's Git repository for a new commit, if it follows
/// one. Fails if automatic deploys are on hold meanwhile, or if the newest commit cannot be
/// deployed.
async fn until_looked(cli: &mut CliContext<'_>, mut view: ActivityView) -> Result<ActivityView, CliError> {
    while view.git.as_ref().is_some_and(|git| git.looking) {
        if let Some(why) = &view.automation_waits {
            let message = format!("automatic deploys of {} wait: {why}", view.project);
            return Err(CliError::new(Exit::Partial, printable(&message)));
        }
        view = activity_again(cli, &view.project, "look at the repository").await?;
    }

    if let Some(why) = view.git.as_ref().and_then(|git| git.error.as_ref()) {
        let message = format!("{} cannot deploy its newest commit: {why}", view.project);
        return Err(CliError::new(Exit::Failed, printable(&message)));
    }
    Ok(view)
}

/// The project's name without `--project`: the folder of the first compose file, or the repository.
fn default_name(url: &str, files: &[String]) -> Option<String> {
    let folder = files.first().and_then(|file| file.rsplit('/').nth(1));
    if let Some(name) = folder.and_then(longshore_compose::project_name) {
        return Some(name);
    }
    let repository = longshore_model::projects::remote_name(url);
    longshore_compose::project_name(repository.rsplit('/').next()?)
}

/// `longshore follow`: has the fleet deploy each new commit of a repository, and waits for the
/// first deploy.
pub(super) async fn follow(cli: &mut CliContext<'_>, args: FollowArgs) -> Result<(), CliError> {
    let FollowArgs { url, branch, files, project, profiles, key_secret, env_secret, take_over, format } =
        args;
    let overrides_name = project.is_some();
    let Some(project) = project.or_else(|| default_name(&url, &files)) else {
        return Err(
            CliError::new(Exit::Usage, "the URL gives the project no name").hint("pass --project NAME")
        );
    };

    let before = revision_of(cli, &project).await?;
    let was_following =
        cli.client.project_activity(&project).await.is_ok_and(|activity| activity.git.is_some());
    let request =
        FollowRequest { url, branch, files, profiles, overrides_name, key_secret, env_secret, take_over };
    let view = cli.client.follow_source(&project, &request).await?;
    cli.terminal.report("warning: anyone who can push to this branch can run anything on the hosts\n");

    match until_looked(cli, view).await {
        Ok(view) => follow_next(cli, &view, before, format.format).await,
        // A first attempt that fails leaves nothing behind.
        Err(error) if error.exit == Exit::Failed && !was_following => {
            cli.client.unfollow_source(&project).await?;
            Err(error.hint("nothing is followed; correct that, and run this command again"))
        }
        Err(error) => Err(error),
    }
}

pub(super) async fn sync(cli: &mut CliContext<'_>, args: ProjectArgs) -> Result<(), CliError> {
    let (project, format) = args.resolve(cli).await?;
    let before = revision_of(cli, &project).await?;
    let view = cli.client.sync_source(&project).await?;
    let view = until_looked(cli, view).await?;
    follow_next(cli, &view, before, format).await
}

pub(super) async fn resume(cli: &mut CliContext<'_>, args: ProjectArgs) -> Result<(), CliError> {
    let (project, format) = args.resolve(cli).await?;
    let before = revision_of(cli, &project).await?;
    let view = cli.client.resume_project(&project).await?;
    let view = until_looked(cli, view).await?;
    follow_next(cli, &view, before, format).await
}

pub(super) async fn unfollow(cli: &mut CliContext<'_>, args: ProjectArgs) -> Result<(), CliError> {
    let (project, format) = args.resolve(cli).await?;
    let view = cli.client.unfollow_source(&project).await?;
    cli.show(format, &view, |_, _| format!("{project} follows no repository; what runs stays\n"))
}
