//! `longshore token create | ls | revoke`.

use std::time::Duration;

use clap::{Args, Subcommand};

use super::args::{Format, ListArgs};
use super::cli_context::CliContext;
use super::error::CliError;
use super::output::{self, Text};
use super::service;
use longshore_api::config::units::parse_duration;
use longshore_api::types::{TokenCreate, TokenCreated, TokenState, TokenView};

#[derive(Debug, Subcommand)]
pub(super) enum TokenCommand {
    /// Create a join token; it is shown only once
    #[command(after_help = "\
Examples:
  longshore token create
  longshore token create --ttl 10m --uses 3
  longshore token create -q > token")]
    Create(CreateArgs),
    /// List tokens, without their secrets
    #[command(alias = "list")]
    Ls(ListArgs),
    /// Revoke a token
    Revoke {
        /// Token id, as listed by `longshore token ls`
        id: String,
    },
}

#[derive(Debug, Args)]
pub(super) struct CreateArgs {
    /// Lifetime of the token, at most 30 days
    #[arg(long, value_name = "DURATION", default_value = "1h", value_parser = parse_duration)]
    ttl: Duration,
    /// Number of nodes that may join with the token; 0 for no limit
    #[arg(long, value_name = "N", default_value_t = 1)]
    uses: u32,
    /// Print only the token
    #[arg(long, short, conflicts_with = "format")]
    quiet: bool,
    /// Output format
    #[arg(long, value_enum, default_value_t = Format::Table)]
    format: Format,
}

pub(super) async fn token(cli: &mut CliContext<'_>, command: TokenCommand) -> Result<(), CliError> {
    match command {
        TokenCommand::Create(args) => {
            let ttl_ms = u64::try_from(args.ttl.as_millis()).unwrap_or(u64::MAX);
            let request = TokenCreate { ttl_ms: Some(ttl_ms), uses: Some(args.uses) };
            let created = cli.client.create_token(&request).await?;
            if args.quiet {
                return cli.print(&format!("{}\n", created.token));
            }
            // Without the flag, the new node would end with its terminal.
            let join_command = if service::runs(cli.client.target()) {
                service::with_flag(&created.join_command)
            } else {
                created.join_command.clone()
            };
            cli.show(args.format, &created, |created, _| render_created(created, &join_command))
        }
        TokenCommand::Ls(args) => {
            let tokens = cli.client.list_tokens().await?;
            if args.quiet {
                let ids: String = tokens.iter().map(|token| format!("{}\n", token.id)).collect();
                return cli.print(&ids);
            }
            cli.show(args.format, &tokens, |tokens, colour| render_list(tokens, colour))
        }
        TokenCommand::Revoke { id } => {
            let revoked = cli.client.revoke_token(&id).await;
            let token = revoked
                .map_err(|error| CliError::from(error).or_hint("`longshore token ls` lists the tokens"))?;
            cli.print(&format!("{} was revoked\n", token.id))
        }
    }
}

fn render_created(created: &TokenCreated, join_command: &str) -> String {
    let info = &created.info;
    let fields = output::fields(&[
        ("token", created.token.clone()),
        ("id", info.id.clone()),
        ("expires in", output::span(info.expires_in_ms)),
        ("uses", uses(info.uses_max)),
    ]);
    format!("{fields}\nTo add a host, run on it:\n    {join_command}\n")
}

pub(super) fn render_list(tokens: &[TokenView], colour: bool) -> String {
    let rows = tokens.iter().map(|token| {
        let left = match token.state {
            TokenState::Valid | TokenState::UsedUp => output::span(token.expires_in_ms),
            TokenState::Expired | TokenState::Revoked => output::NONE.to_owned(),
        };
        vec![
            token.id.as_str().into(),
            output::token_state(token.state),
            Text(format!("{} of {}", token.uses, uses(token.uses_max)), None),
            left.into(),
        ]
    });
    output::table(&["ID", "STATE", "USED", "EXPIRES IN"], rows.collect(), colour)
}

fn uses(uses_max: u32) -> String {
    if uses_max == 0 { "any number".to_owned() } else { uses_max.to_string() }
}
