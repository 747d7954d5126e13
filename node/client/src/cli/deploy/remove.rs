//! `longshore down`.

use clap::Args;

use super::source::SourceArgs;
use super::{follow, show};
use crate::cli::args::FormatArgs;
use crate::cli::error::{CliError, Exit};
use crate::cli::session::Session;

#[derive(Debug, Args)]
pub(in crate::cli) struct DownArgs {
    /// Name of the project [default: the project of this folder]
    #[arg(value_name = "PROJECT", conflicts_with_all = ["project", "files"])]
    name: Option<String>,
    #[arg(long, short, hide = true)]
    volumes: bool,
    #[command(flatten)]
    source: SourceArgs,
    #[command(flatten)]
    options: RemoveOptions,
}

#[derive(Debug, Args)]
pub(super) struct RemoveOptions {
    /// Also forget which host has its data, so that its next deploy may start elsewhere
    #[arg(long)]
    forget_data: bool,
    #[command(flatten)]
    format: FormatArgs,
}

pub(in crate::cli) async fn down(session: &mut Session<'_>, args: DownArgs) -> Result<(), CliError> {
    if args.volumes {
        return Err(CliError::new(Exit::Usage, "--volumes is not supported: Longshore deletes no data")
            .hint("leave it out, and then run `docker volume rm` on the host that `down` names"));
    }
    if let Some(name) = args.name.as_ref().or(args.source.project.as_ref()) {
        return remove(session, name, args.options).await;
    }
    let (name, folder) = args.source.locate(session.terminal)?;
    let known = session.client.inspect_project(&name).await?;
    super::source::check_origin(&known, &folder)
        .map_err(|error| error.hint(format!("to remove it anyway, run `longshore down {name}`")))?;
    remove(session, &name, args.options).await
}

pub(super) async fn remove(
    session: &mut Session<'_>,
    project: &str,
    options: RemoveOptions,
) -> Result<(), CliError> {
    let before = session.client.remove_project(project, options.forget_data).await?;
    follow::until_removed(session, &before).await?;
    session.show(options.format.format, &before, |view, _| show::removed(view, options.forget_data))
}
