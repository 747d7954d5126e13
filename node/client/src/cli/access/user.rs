//! `longshore access user add | ls | rm | grant | revoke-grant | roles`.

use clap::{Args, Subcommand};

use super::{LimitArgs, grants_text, or_list, role};
use crate::cli::args::ListArgs;
use crate::cli::cli_context::CliContext;
use crate::cli::error::CliError;
use crate::cli::output::{self, NONE, Text};
use longshore_api::types::{UserCreate, UserView};

const USERS_HINT: &str = "`longshore access user ls` lists the users";
const BOTH_HINT: &str =
    "`longshore access user ls` lists the users, and `longshore access role ls` the roles";

#[derive(Debug, Subcommand)]
pub(crate) enum UserCommand {
    /// Add a user
    #[command(after_help = "\
Examples:
  longshore access user add alice --uid 1001 --role developer
  longshore access user add ci --role deployer --session 'ci-*' --node-label env=test")]
    Add(AddArgs),
    /// List the users and their roles
    #[command(alias = "list")]
    Ls(ListArgs),
    /// Remove a user, and revoke its tokens and certificates
    #[command(alias = "remove")]
    Rm {
        /// Name of the user
        #[arg(value_name = "USER")]
        user: String,
    },
    /// Grant a role to a user, or change the limits of a role that the user has
    #[command(after_help = "\
Examples:
  longshore access user grant alice --role auditor
  longshore access user grant ci --role deployer --session 'ci-*' --session nightly")]
    Grant(GrantArgs),
    /// Take a role away from a user
    RevokeGrant {
        /// Name of the user
        #[arg(value_name = "USER")]
        user: String,
        /// Role to take away
        #[arg(long, value_name = "ROLE")]
        role: String,
    },
    /// List the roles, as `longshore access role ls` does
    Roles(ListArgs),
}

#[derive(Debug, Args)]
pub(crate) struct AddArgs {
    /// Name: 1 to 32 of a-z, 0-9, '-', '_' and '.', beginning with a letter or digit
    #[arg(value_name = "NAME")]
    name: String,
    /// Numeric user id: processes with it act as this user, on every host; may be repeated
    #[arg(long = "uid", value_name = "UID")]
    uids: Vec<u32>,
    /// Role of the user; may be repeated
    #[arg(long = "role", value_name = "ROLE", required = true)]
    roles: Vec<String>,
    #[command(flatten)]
    limits: LimitArgs,
}

#[derive(Debug, Args)]
pub(crate) struct GrantArgs {
    /// Name of the user
    #[arg(value_name = "USER")]
    user: String,
    /// Role to grant
    #[arg(long, value_name = "ROLE")]
    role: String,
    #[command(flatten)]
    limits: LimitArgs,
}

pub(super) async fn user(cli: &mut CliContext<'_>, command: UserCommand) -> Result<(), CliError> {
    match command {
        UserCommand::Add(args) => {
            let AddArgs { name, uids, roles, limits } = args;
            let request = UserCreate { name, uids, roles, limits: limits.into_limits() };
            let added = cli.client.add_user(&request).await;
            let roles_hint = "`longshore access role ls` lists the roles";
            show(cli, &added.map_err(|error| or_list(error, roles_hint))?)
        }
        UserCommand::Ls(args) => {
            let users = cli.client.list_users().await?;
            if args.quiet {
                let names: String = users.iter().map(|user| format!("{}\n", user.name)).collect();
                return cli.print(&names);
            }
            cli.show(args.format, &users, |users, colour| render_list(users, colour))
        }
        UserCommand::Rm { user } => {
            let removed = cli.client.remove_user(&user).await;
            let removed = removed.map_err(|error| or_list(error, USERS_HINT))?;
            cli.print(&format!("{} was removed; its tokens and certificates are invalid\n", removed.name))
        }
        UserCommand::Grant(args) => {
            let limits = args.limits.into_limits();
            let granted = cli.client.grant_role(&args.user, &args.role, &limits).await;
            show(cli, &granted.map_err(|error| or_list(error, BOTH_HINT))?)
        }
        UserCommand::RevokeGrant { user, role } => {
            let revoked = cli.client.revoke_role(&user, &role).await;
            show(cli, &revoked.map_err(|error| or_list(error, USERS_HINT))?)
        }
        UserCommand::Roles(args) => role::list(cli, args).await,
    }
}

/// Prints a user after a change.
fn show(cli: &mut CliContext<'_>, user: &UserView) -> Result<(), CliError> {
    let roles = if user.grants.is_empty() { "no roles".to_owned() } else { grants_text(&user.grants) };
    cli.print(&format!("{}: {roles}\n", user.name))
}

fn render_list(users: &[UserView], colour: bool) -> String {
    let rows = users.iter().map(|user| -> Vec<Text> {
        let uids: Vec<String> = user.uids.iter().map(ToString::to_string).collect();
        let uids = if uids.is_empty() { NONE.to_owned() } else { uids.join(" ") };
        vec![user.name.as_str().into(), uids.into(), grants_text(&user.grants).into()]
    });
    output::table(&["USER", "UIDS", "ROLES"], rows.collect(), colour)
}
