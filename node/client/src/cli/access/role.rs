//! `longshore access role ls | set | rm`.

use clap::{Args, Subcommand};

use super::{or_list, permission_parser, permissions_text};
use crate::cli::args::ListArgs;
use crate::cli::cli_context::CliContext;
use crate::cli::error::CliError;
use crate::cli::output::{self, Text};
use longshore_api::types::{RoleUpdate, RoleView};

#[derive(Debug, Subcommand)]
pub(crate) enum RoleCommand {
    /// List the roles and their permissions
    #[command(alias = "list")]
    Ls(ListArgs),
    /// Define a role, or change its permissions
    #[command(after_help = "\
Examples:
  longshore access role set watcher --permission read --permission logs
  longshore access role set intern --permission read --permission exec --own-containers")]
    Set(SetArgs),
    /// Remove a role that nobody has
    #[command(alias = "remove")]
    Rm {
        /// Name of the role
        #[arg(value_name = "ROLE")]
        role: String,
    },
}

#[derive(Debug, Args)]
pub(crate) struct SetArgs {
    /// Name: 1 to 32 of a-z, 0-9, '-', '_' and '.', beginning with a letter or digit
    #[arg(value_name = "ROLE")]
    role: String,
    /// What the role allows; may be repeated
    #[arg(long = "permission", value_name = "NAME", required = true, value_parser = permission_parser())]
    permissions: Vec<String>,
    /// Of the containers, allow only those that the user created
    #[arg(long)]
    own_containers: bool,
}

pub(super) async fn role(cli: &mut CliContext<'_>, command: RoleCommand) -> Result<(), CliError> {
    match command {
        RoleCommand::Ls(args) => list(cli, args).await,
        RoleCommand::Set(args) => {
            let SetArgs { role, permissions, own_containers } = args;
            let set = cli.client.set_role(&role, &RoleUpdate { permissions, own_containers }).await?;
            let which = if set.own_containers { ", for own containers only" } else { "" };
            cli.print(&format!("{}: {}{which}\n", set.name, permissions_text(&set.permissions)))
        }
        RoleCommand::Rm { role } => {
            let removed = cli.client.remove_role(&role).await;
            let removed =
                removed.map_err(|error| or_list(error, "`longshore access role ls` lists the roles"))?;
            cli.print(&format!("{} was removed\n", removed.name))
        }
    }
}

pub(super) async fn list(cli: &mut CliContext<'_>, args: ListArgs) -> Result<(), CliError> {
    let roles = cli.client.list_roles().await?;
    if args.quiet {
        let names: String = roles.iter().map(|role| format!("{}\n", role.name)).collect();
        return cli.print(&names);
    }
    cli.show(args.format, &roles, |roles, colour| render_list(roles, colour))
}

fn render_list(roles: &[RoleView], colour: bool) -> String {
    let rows = roles.iter().map(|role| -> Vec<Text> {
        vec![
            role.name.as_str().into(),
            if role.built_in { "built in" } else { "custom" }.into(),
            if role.own_containers { "own" } else { "all" }.into(),
            permissions_text(&role.permissions).into(),
        ]
    });
    output::table(&["ROLE", "KIND", "CONTAINERS", "PERMISSIONS"], rows.collect(), colour)
}
