//! `longshore outdated`, `update`, `follow`, `sync`, `unfollow` and `resume`.

use clap::Args;
use longshore_api::types::*;

use super::daily::ProjectArgs;
use super::follow::activity_again;
use super::{conclude, history};
use crate::cli::args::{Format, FormatArgs};
use crate::cli::cli_context::CliContext;
use crate::cli::error::{CliError, Exit};
use crate::cli::output::{self, printable};
use crate::cli::project_lookup::find;
use crate::cli::project_source::take_project;
use crate::cli::project_view::or_none;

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

fn images(all: &[ImageStatusView], colour: bool) -> String {
    let short = |digest: &String| format!("{:.12}", digest.trim_start_matches("sha256:"));
    let row = |it: &ImageStatusView| {
        let newer = it.newer.as_ref().map(short).or(it.error.clone());
        [Some(it.service.clone()), Some(it.image.clone()), it.digest.as_ref().map(short), newer]
            .map(|text| or_none(text.unwrap_or_default()))
            .to_vec()
    };
    output::table(&["SERVICE", "IMAGE", "DIGEST", "NEWER"], all.iter().map(row).collect(), colour)
}

fn check_answered(all: &[ImageStatusView]) -> Result<(), CliError> {
    let failed = all.iter().find_map(|it| Some(format!("{}: {}", it.service, it.error.as_ref()?)));
    failed.map_or(Ok(()), |why| Err(CliError::new(Exit::Partial, printable(&why))))
}

pub(super) async fn outdated(cli: &mut CliContext<'_>, args: ProjectArgs) -> Result<(), CliError> {
    let (project, format) = args.resolve(cli).await?;
    let all = cli.client.project_images(&project).await?;
    cli.show(format, &all, |all, colour| images(all, colour))?;
    check_answered(&all)
}

async fn revision_of(cli: &CliContext<'_>, project: &str) -> Result<u64, CliError> {
    Ok(find(&cli.client, project).await?.map_or(0, |view| view.revision))
}

/// Waits for the end of the deploy after `before`, if the fleet has begun one.
async fn follow_next(
    cli: &mut CliContext<'_>,
    view: &ActivityView,
    before: u64,
    format: Format,
) -> Result<(), CliError> {
    let Some(next) = view.deploys.last().filter(|it| it.revision > before) else {
        return cli
            .show(format, view, |view, _| history::automation(view) + "there is nothing new to deploy\n");
    };
    let point = next
        .point
        .iter()
        .map(|id| format!("`longshore point restore {id}` brings back the data from before"));
    let notes =
        point.chain(next.commit.iter().map(|commit| format!("deploying the commit {commit:.8}"))).collect();
    let begun = DeployView {
        project: view.project.clone(),
        revision: next.revision,
        changes: Vec::new(),
        notes,
        folders: Vec::new(),
    };
    conclude(cli, &begun, format, (false, false)).await
}

pub(super) async fn update(cli: &mut CliContext<'_>, mut args: UpdateArgs) -> Result<(), CliError> {
    let project = take_project(cli, &mut args.names).await?;
    let (before, format) = (revision_of(cli, &project).await?, args.format.format);
    let all = cli
        .client
        .update_project(&project, &UpdateRequest { services: args.names, skips_point: args.no_point })
        .await?;
    if all.iter().all(|it| it.newer.is_none()) {
        cli.show(format, &all, |all, colour| images(all, colour) + "there is nothing new to deploy\n")?;
        return check_answered(&all);
    }
    cli.terminal.report(&images(&all, cli.terminal.stderr_colour));
    let view = loop {
        let view = activity_again(cli, &project, "update").await?;
        if !view.updating {
            break view;
        }
    };
    match &view.update_failure {
        Some(why) => {
            Err(CliError::new(Exit::Failed, printable(&format!("{project} was not updated: {why}"))))
        }
        None => follow_next(cli, &view, before, format).await.and(check_answered(&all)),
    }
}

/// Waits until the fleet has looked at the repository.
async fn until_looked(cli: &mut CliContext<'_>, mut view: ActivityView) -> Result<ActivityView, CliError> {
    while view.git.as_ref().is_some_and(|git| git.looking) {
        if let Some(why) = &view.automation_waits {
            return Err(CliError::new(
                Exit::Partial,
                printable(&format!("automatic deploys of {} wait: {why}", view.project)),
            ));
        }
        view = activity_again(cli, &view.project, "look at the repository").await?;
    }
    match view.git.as_ref().and_then(|git| git.error.as_ref()) {
        Some(why) => Err(CliError::new(
            Exit::Failed,
            printable(&format!("{} cannot deploy its newest commit: {why}", view.project)),
        )),
        None => Ok(view),
    }
}

pub(super) async fn follow(cli: &mut CliContext<'_>, args: FollowArgs) -> Result<(), CliError> {
    let FollowArgs { url, branch, files, project, profiles, key_secret, env_secret, take_over, format } =
        args;
    let folder = files.first().and_then(|file| longshore_compose::project_name(file.rsplit('/').nth(1)?));
    let of_url =
        || longshore_compose::project_name(longshore_model::projects::remote_name(&url).rsplit('/').next()?);
    let (overrides_name, project) = (project.is_some(), project.or(folder).or_else(of_url));
    let project = project.ok_or_else(|| {
        CliError::new(Exit::Usage, "the URL gives the project no name").hint("pass --project NAME")
    })?;
    let (before, followed) = (revision_of(cli, &project).await?, cli.client.project_activity(&project).await);
    let request =
        FollowRequest { url, branch, files, profiles, overrides_name, key_secret, env_secret, take_over };
    let view = cli.client.follow_source(&project, &request).await?;
    cli.terminal.report("warning: anyone who can push to this branch can run anything on the hosts\n");
    match until_looked(cli, view).await {
        Ok(view) => follow_next(cli, &view, before, format.format).await,
        Err(error) if error.exit == Exit::Failed && !followed.is_ok_and(|it| it.git.is_some()) => {
            cli.client.unfollow_source(&project).await?;
            Err(error.hint("nothing is followed; correct that, and run this command again"))
        }
        Err(error) => Err(error),
    }
}

pub(super) async fn sync(cli: &mut CliContext<'_>, args: ProjectArgs) -> Result<(), CliError> {
    let (project, format) = args.resolve(cli).await?;
    let (before, view) = (revision_of(cli, &project).await?, cli.client.sync_source(&project).await?);
    let view = until_looked(cli, view).await?;
    follow_next(cli, &view, before, format).await
}

pub(super) async fn resume(cli: &mut CliContext<'_>, args: ProjectArgs) -> Result<(), CliError> {
    let (project, format) = args.resolve(cli).await?;
    let (before, view) = (revision_of(cli, &project).await?, cli.client.resume_project(&project).await?);
    let view = until_looked(cli, view).await?;
    follow_next(cli, &view, before, format).await
}

pub(super) async fn unfollow(cli: &mut CliContext<'_>, args: ProjectArgs) -> Result<(), CliError> {
    let (project, format) = args.resolve(cli).await?;
    let view = cli.client.unfollow_source(&project).await?;
    cli.show(format, &view, |_, _| format!("{project} follows no repository; what runs stays\n"))
}
