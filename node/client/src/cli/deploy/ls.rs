//! `longshore ls`: lists the projects, or the containers of one.

use std::collections::BTreeMap;

use longshore_api::types::ProjectView;

use crate::cli::args::ListArgs;
use crate::cli::cli_context::CliContext;
use crate::cli::error::{CliError, Exit};
use crate::cli::output;
use crate::cli::project_view::{containers, projects};
use crate::cli::ways_back::ways_back;

#[derive(Debug, clap::Args)]
pub(in crate::cli) struct LsArgs {
    /// Name of a project
    project: Option<String>,
    #[command(flatten)]
    list: ListArgs,
}

pub(in crate::cli) async fn ls(cli: &mut CliContext<'_>, args: LsArgs) -> Result<(), CliError> {
    match show_projects(cli, args).await {
        Err(error) if error.exit == Exit::NoQuorum => {
            for way in ways_back(&cli.client).await {
                cli.terminal.report(&format!("{way}\n"));
            }
            // An error without a message only sets the exit code of a stale listing.
            let hint = "`longshore status` names the missing hosts, and has the command for each project";
            Err(if error.message.is_empty() { error } else { error.hint(hint) })
        }
        shown => shown,
    }
}

async fn show_projects(cli: &mut CliContext<'_>, LsArgs { project, list }: LsArgs) -> Result<(), CliError> {
    let lines =
        |names: &mut dyn Iterator<Item = &String>| names.map(|name| format!("{name}\n")).collect::<String>();
    if let Some(name) = project {
        let view = present_or_last_known(cli, &name).await?;
        let has_line = !list.quiet && !output::is_json(list.format) && !view.stale;
        let line = if has_line { super::protection::line(&cli.client, &name).await } else { String::new() };
        match list.quiet {
            true => {
                cli.print(&lines(&mut view.services.iter().flat_map(|it| &it.containers).map(|it| &it.name)))?
            }
            false => cli.show(list.format, &view, |view, colour| containers(view, colour) + &line)?,
        }
        return check_current(&[view]);
    }
    let views = cli.client.list_projects().await?;
    let has_table = !list.quiet && !output::is_json(list.format) && !views.is_empty();
    let losses = if has_table { super::protection::host_losses(&cli.client).await } else { BTreeMap::new() };
    match list.quiet {
        true => cli.print(&lines(&mut views.iter().map(|view| &view.name)))?,
        false => cli.show(list.format, &views, |views, colour| projects(views, &losses, colour))?,
    }
    check_current(&views)
}

async fn present_or_last_known(cli: &CliContext<'_>, name: &str) -> Result<ProjectView, CliError> {
    match cli.client.inspect_project(name).await.map_err(CliError::from) {
        Err(error) if error.exit == Exit::NoQuorum => {
            let listed = cli.client.list_projects().await.unwrap_or_default();
            listed.into_iter().find(|view| view.name == name).ok_or(error)
        }
        found => found,
    }
}

fn check_current(views: &[ProjectView]) -> Result<(), CliError> {
    if views.iter().any(|view| view.stale) { Err(CliError::quiet(Exit::NoQuorum)) } else { Ok(()) }
}
