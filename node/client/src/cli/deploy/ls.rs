//! `longshore ls`: lists the projects, or the containers of one.

use std::collections::BTreeMap;

use longshore_api::types::ProjectView;

use super::protection;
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

/// `longshore ls`. If the fleet has no majority, also prints the ways to recover.
pub(in crate::cli) async fn ls(cli: &mut CliContext<'_>, args: LsArgs) -> Result<(), CliError> {
    let shown = match &args.project {
        Some(name) => show_project(cli, name, args.list).await,
        None => show_all_projects(cli, args.list).await,
    };
    match shown {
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

/// Lists a project's containers. A stale listing is printed too, but ends with `Exit::NoQuorum`.
async fn show_project(cli: &mut CliContext<'_>, name: &str, list: ListArgs) -> Result<(), CliError> {
    let view = present_or_last_known(cli, name).await?;
    if list.quiet {
        let all = view.services.iter().flat_map(|service| &service.containers);
        cli.print(&String::from_iter(all.map(|container| format!("{}\n", container.name))))?;
    } else {
        let mut host_loss = String::new();
        if !output::is_json(list.format) && !view.stale {
            host_loss = protection::host_loss_line(&cli.client, name).await;
        }
        cli.show(list.format, &view, |view, colour| containers(view, colour) + &host_loss)?;
    }
    check_current(&[view])
}

/// Lists all projects. A stale listing is printed too, but ends with `Exit::NoQuorum`.
async fn show_all_projects(cli: &mut CliContext<'_>, list: ListArgs) -> Result<(), CliError> {
    let views = cli.client.list_projects().await?;
    if list.quiet {
        cli.print(&String::from_iter(views.iter().map(|view| format!("{}\n", view.name))))?;
    } else {
        let mut losses = BTreeMap::new();
        if !output::is_json(list.format) && !views.is_empty() {
            losses = protection::host_losses(&cli.client).await;
        }
        cli.show(list.format, &views, |views, colour| projects(views, &losses, colour))?;
    }
    check_current(&views)
}

/// The project's present state. Without a majority, what the node last knew, which its list of all
/// projects still has.
async fn present_or_last_known(cli: &CliContext<'_>, name: &str) -> Result<ProjectView, CliError> {
    match cli.client.inspect_project(name).await.map_err(CliError::from) {
        Err(error) if error.exit == Exit::NoQuorum => {
            let listed = cli.client.list_projects().await.unwrap_or_default();
            listed.into_iter().find(|view| view.name == name).ok_or(error)
        }
        found => found,
    }
}

/// A stale listing is printed, but exits like a command that has found no majority.
fn check_current(views: &[ProjectView]) -> Result<(), CliError> {
    if views.iter().any(|view| view.stale) { Err(CliError::quiet(Exit::NoQuorum)) } else { Ok(()) }
}
