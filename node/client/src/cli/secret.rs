//! `longshore secret`: values that the services of projects get as files.

use std::io::Read;

use clap::Subcommand;
use data_encoding::BASE64;
use longshore_core::Runtime;
use longshore_model::control::SECRET_BYTES_MAX;
use zeroize::Zeroizing;

use super::args::{FormatArgs, ListArgs};
use super::error::{CliError, Exit};
use super::output::{self, Text};
use super::session::Session;
use longshore_api::types::NewSecret;

#[derive(Debug, Subcommand)]
pub(super) enum SecretCommand {
    /// Set a secret from standard input, and update the services that use it
    ///
    /// The value is stored as it comes, also with a line break at its end. A compose file uses it
    /// with `external: true`.
    #[command(after_help = "\
Examples:
  longshore secret set db_password < password.txt")]
    Set {
        /// Name of the secret
        name: String,
        #[command(flatten)]
        format: FormatArgs,
    },
    /// List the secrets, without their values
    #[command(
        alias = "list",
        after_help = "\
Examples:
  longshore secret ls"
    )]
    Ls(ListArgs),
    /// Remove a secret that no service uses
    #[command(
        alias = "remove",
        after_help = "\
Examples:
  longshore secret rm db_password"
    )]
    Rm {
        /// Name of the secret
        name: String,
        #[command(flatten)]
        format: FormatArgs,
    },
}

pub(super) async fn secret(session: &mut Session<'_>, command: SecretCommand) -> Result<(), CliError> {
    match command {
        SecretCommand::Set { name, format } => {
            let value = read_value(session, &name)?;
            let view = session.client.set_secret(&name, &NewSecret { value: BASE64.encode(&value) }).await?;
            session.show(format.format, &view, |view, _| match &view.used_by[..] {
                [] => format!("{name} is set\n"),
                users => {
                    format!("{name} is set; a new value goes to {}: see `longshore ls`\n", users.join(", "))
                }
            })
        }
        SecretCommand::Ls(list) => ls(session, list).await,
        SecretCommand::Rm { name, format } => {
            let view = session.client.remove_secret(&name).await?;
            session.show(format.format, &view, |_, _| format!("{name} is removed\n"))
        }
    }
}

fn read_value(session: &mut Session<'_>, name: &str) -> Result<Zeroizing<Vec<u8>>, CliError> {
    let mut value = Zeroizing::new(Vec::new());
    if session.terminal.stdin_is_terminal {
        *value = session.terminal.ask_secret(&format!("Value of {name}: "))?.into_bytes();
    } else {
        let read = (&mut session.terminal.stdin).take(SECRET_BYTES_MAX as u64 + 1).read_to_end(&mut value);
        read.map_err(|error| CliError::new(Exit::Failed, format!("cannot read standard input: {error}")))?;
    }
    match value.len() {
        0 => Err(CliError::new(Exit::Usage, "standard input is empty")
            .hint(format!("longshore secret set {name} < FILE"))),
        1..=SECRET_BYTES_MAX => Ok(value),
        _ => {
            Err(CliError::new(Exit::Usage, "standard input has more than the 64 KiB that a secret can have"))
        }
    }
}

async fn ls(session: &mut Session<'_>, list: ListArgs) -> Result<(), CliError> {
    let (views, now_ms) = (session.client.list_secrets().await?, Runtime::unix_time_ms());
    if list.quiet {
        return session.print(&views.iter().map(|view| format!("{}\n", view.name)).collect::<String>());
    }
    session.show(list.format, &views, |views, colour| {
        let rows = views.iter().map(|view| -> Vec<Text> {
            let users =
                if view.used_by.is_empty() { output::NONE.to_owned() } else { view.used_by.join(", ") };
            let set = output::ago(now_ms.saturating_sub(view.set_at_ms));
            vec![view.name.as_str().into(), output::bytes(view.bytes).into(), set.into(), users.into()]
        });
        output::table(&["NAME", "SIZE", "SET", "USED BY"], rows.collect(), colour)
    })
}
