//! `longshore access user | role | token | cert | can | whoami`: who may do what.

mod certificate;
mod role;
mod token;
mod user;

use clap::builder::PossibleValuesParser;
use clap::{Args, Subcommand};
use longshore_model::access::Permission;

use super::args::FormatArgs;
use super::cli_context::CliContext;
use super::error::{CliError, Exit};
use super::output::{self, NONE};
use super::server::ServerCommands;
use certificate::CertificateCommand;
use longshore_api::client::ClientError;
use longshore_api::config::names;
use longshore_api::types::*;
use role::RoleCommand;
use token::TokenCommand;
use user::UserCommand;

#[derive(Debug, Subcommand)]
pub(crate) enum AccessCommand {
    /// Manage users
    #[command(subcommand)]
    User(UserCommand),
    /// Manage roles
    #[command(subcommand)]
    Role(RoleCommand),
    /// Manage access tokens, with which programs act as a user
    #[command(subcommand)]
    Token(TokenCommand),
    /// Manage certificates of users
    #[command(subcommand)]
    Cert(CertificateCommand),
    /// Show whether a user may do something, and if not, why
    #[command(after_help = "\
Examples:
  longshore access can alice exec web-1
  longshore access can ci run --session ci-7 --on web-2

Exit codes: 0 yes, 3 no")]
    Can(CanArgs),
    /// Show who you are for the node, and what you may do
    Whoami(FormatArgs),
}

#[derive(Debug, Args)]
pub(crate) struct CanArgs {
    /// Name of the user
    #[arg(value_name = "USER")]
    user: String,
    /// What the user would do
    #[arg(value_name = "ACTION", value_parser = permission_parser())]
    action: String,
    /// Name or id of the container that this concerns
    #[arg(value_name = "CONTAINER")]
    container: Option<String>,
    /// Project or session of the operation
    #[arg(long, visible_alias = "project", value_name = "SESSION")]
    session: Option<String>,
    /// Node that would do the work [default: that of the container]
    #[arg(long, value_name = "NODE")]
    on: Option<String>,
    #[command(flatten)]
    format: FormatArgs,
}

/// Limits of the roles that a command grants.
#[derive(Debug, Args)]
pub(crate) struct LimitArgs {
    /// Only for projects and sessions that match this pattern, such as 'ci-*'; may be repeated
    #[arg(long = "session", visible_alias = "project", value_name = "PATTERN")]
    sessions: Vec<String>,
    /// Only on nodes with this label; may be repeated
    #[arg(long = "node-label", value_name = "KEY=VALUE", value_parser = names::parse_label)]
    node_labels: Vec<(String, String)>,
    /// Only namespaces that match this pattern; may be repeated [default: those of --session]
    #[arg(long = "namespace", value_name = "PATTERN")]
    namespaces: Vec<String>,
    /// Only routes for names that match this pattern, such as '*.example.com'; may be repeated
    #[arg(long = "domain", value_name = "PATTERN")]
    domains: Vec<String>,
}

impl LimitArgs {
    fn into_limits(self) -> GrantLimits {
        GrantLimits {
            sessions: self.sessions,
            namespaces: self.namespaces,
            domains: self.domains,
            node_labels: self.node_labels.into_iter().collect(),
        }
    }
}

fn permission_parser() -> PossibleValuesParser {
    PossibleValuesParser::new(Permission::ALL.map(Permission::name))
}

pub(super) async fn access(
    cli: &mut CliContext<'_>,
    command: AccessCommand,
    server: &dyn ServerCommands,
) -> Result<(), CliError> {
    match command {
        AccessCommand::User(command) => user::user(cli, command).await,
        AccessCommand::Role(command) => role::role(cli, command).await,
        AccessCommand::Token(command) => token::token(cli, command).await,
        AccessCommand::Cert(command) => certificate::certificate(cli, command, server).await,
        AccessCommand::Can(args) => can(cli, args).await,
        AccessCommand::Whoami(args) => {
            let caller = cli.client.caller().await?;
            cli.show(args.format, &caller, |caller, _| render_caller(caller))
        }
    }
}

async fn can(cli: &mut CliContext<'_>, args: CanArgs) -> Result<(), CliError> {
    let CanArgs { user, action, container, session: within, on, format } = args;
    let query = AccessQuery { user, action, session: within, node: on, owner: None };
    let queries = match container {
        None => vec![query],
        Some(name) => {
            let found = containers(cli, &name, query.node.as_deref()).await?.into_iter();
            let of = |container: ContainerView| AccessQuery {
                node: Some(container.node),
                owner: Some(container.owner.unwrap_or_default()),
                ..query.clone()
            };
            found.map(of).collect()
        }
    };
    // Several nodes can have a container of this name. The user must be allowed to use all of them.
    let mut decision = AccessDecision { allowed: true, reason: None };
    for query in &queries {
        decision = cli.client.check_access(query).await?;
        if !decision.allowed {
            break;
        }
    }
    cli.show(format.format, &decision, |decision, _| match (decision.allowed, &decision.reason) {
        (true, _) => "yes\n".to_owned(),
        (false, Some(reason)) => format!("no: {reason}\n"),
        (false, None) => "no\n".to_owned(),
    })?;
    if decision.allowed { Ok(()) } else { Err(CliError::quiet(Exit::Denied)) }
}

/// The containers with this name or id. There is at least one.
async fn containers(
    cli: &mut CliContext<'_>,
    name: &str,
    on: Option<&str>,
) -> Result<Vec<ContainerView>, CliError> {
    let mut list = cli.client.list_containers(on).await?;
    // A short name can also be the beginning of the id of another container.
    let is_name = list.containers.iter().any(|container| container.name == name);
    list.containers.retain(|container| match is_name {
        true => container.name == name,
        false => !name.is_empty() && container.id.starts_with(name),
    });
    if list.containers.is_empty() {
        for missing in &list.missing {
            cli.terminal.report(&format!("note: {} did not answer: {}\n", missing.node, missing.why));
        }
        let error = CliError::new(Exit::Failed, format!("there is no container {name:?}"));
        return Err(error.hint("`longshore ps --all` lists the containers"));
    }
    Ok(list.containers)
}

/// The error with a hint, if something does not exist and the node gave no hint.
fn or_list(error: ClientError, hint: &str) -> CliError {
    let is_missing = matches!(&error, ClientError::Api { error, .. } if error.code == ErrorCode::NotFound);
    let error = CliError::from(error);
    if is_missing { error.or_hint(hint) } else { error }
}

/// Such as `deployer (sessions ci-*, nodes env=test), viewer`.
fn grants_text(grants: &[GrantView]) -> String {
    let text = |grant: &GrantView| {
        let labels: Vec<String> =
            grant.node_labels.iter().map(|(name, value)| format!("{name}={value}")).collect();
        let limits = [
            ("sessions", grant.sessions.join(" ")),
            ("nodes", labels.join(" ")),
            ("namespaces", grant.namespaces.join(" ")),
            ("domains", grant.domains.join(" ")),
        ];
        let limits = limits.iter().filter(|(_, limit)| !limit.is_empty());
        let limits: Vec<String> = limits.map(|(what, limit)| format!("{what} {limit}")).collect();
        match limits.is_empty() {
            true => grant.role.clone(),
            false => format!("{} ({})", grant.role, limits.join(", ")),
        }
    };
    match grants.is_empty() {
        true => NONE.to_owned(),
        false => grants.iter().map(text).collect::<Vec<_>>().join(", "),
    }
}

fn permissions_text(permissions: &[String]) -> String {
    if permissions.len() == Permission::ALL.len() { "all".to_owned() } else { permissions.join(" ") }
}

fn render_caller(caller: &CallerView) -> String {
    let mut pairs = vec![("name", caller.name.clone())];
    pairs.extend(caller.credential.clone().map(|credential| ("credential", credential)));
    if !caller.grants.is_empty() {
        pairs.push(("roles", grants_text(&caller.grants)));
    }
    pairs.extend(caller.token_grants.as_deref().map(|grants| ("token", grants_text(grants))));
    pairs.push(("permissions", permissions_text(&caller.permissions)));
    output::fields(&pairs)
}
