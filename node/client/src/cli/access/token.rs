//! `longshore access token create | ls | revoke`.

use std::fs::{File, OpenOptions};
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::{Args, Subcommand};
use longshore_core::Runtime;

use super::{LimitArgs, grants_text, or_list};
use crate::cli::args::{Format, FormatArgs, ListArgs};
use crate::cli::cli_context::CliContext;
use crate::cli::error::{CliError, Exit};
use crate::cli::output::{self, Text};
use longshore_api::config::units::parse_duration;
use longshore_api::types::{AccessTokenCreate, AccessTokenView};

#[derive(Debug, Subcommand)]
pub(crate) enum TokenCommand {
    /// Create an access token; it is shown only once
    ///
    /// Prints the token on standard output, and how to use it on standard error. A token never
    /// allows more than its user may do.
    #[command(after_help = "\
Examples:
  longshore access token create ci
  longshore access token create ci --ttl 30d --session 'ci-*' --out ci.token
  longshore access token create alice --role viewer")]
    Create(CreateArgs),
    /// List access tokens, without their secrets
    #[command(alias = "list")]
    Ls(ListArgs),
    /// Revoke an access token
    Revoke {
        /// Token id, as listed by `longshore access token ls`
        id: String,
    },
}

#[derive(Debug, Args)]
pub(crate) struct CreateArgs {
    /// User that the token acts as
    #[arg(value_name = "USER")]
    user: String,
    /// Lifetime of the token, at most 366 days
    #[arg(long, value_name = "DURATION", default_value = "90d", value_parser = parse_duration)]
    ttl: Duration,
    /// Use only this role; may be repeated [default: the roles of the user]
    #[arg(long = "role", value_name = "ROLE")]
    roles: Vec<String>,
    /// New file for the token, which only you can read [default: standard output]
    #[arg(long, value_name = "FILE", conflicts_with = "format")]
    out: Option<PathBuf>,
    #[command(flatten)]
    limits: LimitArgs,
    #[command(flatten)]
    format: FormatArgs,
}

pub(super) async fn token(cli: &mut CliContext<'_>, command: TokenCommand) -> Result<(), CliError> {
    match command {
        TokenCommand::Create(args) => create(cli, args).await,
        TokenCommand::Ls(args) => {
            let tokens = cli.client.list_access_tokens().await?;
            if args.quiet {
                let ids: String = tokens.iter().map(|token| format!("{}\n", token.id)).collect();
                return cli.print(&ids);
            }
            let now_ms = Runtime::unix_time_ms();
            cli.show(args.format, &tokens, |tokens, colour| render_list(tokens, now_ms, colour))
        }
        TokenCommand::Revoke { id } => {
            let revoked = cli.client.revoke_access_token(&id).await;
            let token =
                revoked.map_err(|error| or_list(error, "`longshore access token ls` lists the tokens"))?;
            cli.print(&format!("{} of {} was revoked\n", token.id, token.user))
        }
    }
}

async fn create(cli: &mut CliContext<'_>, args: CreateArgs) -> Result<(), CliError> {
    let CreateArgs { user, ttl, roles, out, limits, format } = args;
    // Opens the file first: a token that cannot be written would be lost.
    let mut file = out.as_deref().map(new_file).transpose()?;
    let ttl_ms = Some(u64::try_from(ttl.as_millis()).unwrap_or(u64::MAX));
    let request = AccessTokenCreate { user, ttl_ms, roles, limits: limits.into_limits() };
    let created = cli.client.create_access_token(&request).await;
    let created = created.map_err(|error| {
        or_list(error, "`longshore access user ls` lists the users, and `longshore access role ls` the roles")
    })?;
    match (&mut file, &out) {
        (Some(file), Some(path)) => {
            writeln!(file, "{}", created.token).map_err(|error| unwritable(path, &error))?;
        }
        _ => cli.show(format.format, &created, |created, _| format!("{}\n", created.token))?,
    }
    if format.format == Format::Table {
        let AccessTokenView { id, user, expires_in_ms, .. } = &created.info;
        cli.terminal.report(&format!(
            "note: the token {id} of {user} expires in {}, and is shown only here\n\
             To use it, set LONGSHORE_TOKEN, or send the header `Authorization: Bearer TOKEN`\n",
            output::span(*expires_in_ms)
        ));
    }
    Ok(())
}

fn new_file(path: &Path) -> Result<File, CliError> {
    let file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(path);
    file.map_err(|error| unwritable(path, &error))
}

fn unwritable(path: &Path, error: &std::io::Error) -> CliError {
    CliError::new(Exit::Failed, format!("cannot write {}: {error}", path.display()))
}

fn render_list(tokens: &[AccessTokenView], now_ms: u64, colour: bool) -> String {
    let rows = tokens.iter().map(|token| -> Vec<Text> {
        let left = match token.expires_in_ms {
            0 => "expired".to_owned(),
            left => output::span(left),
        };
        vec![
            token.id.as_str().into(),
            token.user.as_str().into(),
            token.grants.as_deref().map_or("those of the user".to_owned(), grants_text).into(),
            output::ago(now_ms.saturating_sub(token.created_at_ms)).into(),
            left.into(),
        ]
    });
    output::table(&["ID", "USER", "ROLES", "CREATED", "EXPIRES IN"], rows.collect(), colour)
}
