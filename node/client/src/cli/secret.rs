//! `longshore secret`: values that the services of projects get as files.

use std::io::Read;

use clap::Subcommand;
use data_encoding::BASE64;
use longshore_api::client::ClientError;
use longshore_core::Runtime;
use longshore_model::control::SECRET_BYTES_MAX;
use zeroize::Zeroizing;

use super::args::{FormatArgs, ListArgs};
use super::cli_context::CliContext;
use super::error::{CliError, Exit};
use super::output::{self, Text};
use longshore_api::types::{ErrorCode, NewSecret, SecretSharing, SecretView};

#[derive(Debug, Subcommand)]
pub(super) enum SecretCommand {
    /// Set a secret from standard input, and update the services that use it
    ///
    /// The value is stored as it comes, also with a line break at its end. A compose file uses it
    /// with `external: true`.
    #[command(after_help = "\
Examples:
  longshore secret set db_password < password.txt
  longshore secret set api_key --project 'ci-*' < key.txt")]
    Set {
        /// Name of the secret
        name: String,
        /// Limit the secret to projects that match this pattern; may be repeated
        #[arg(long = "project", value_name = "PATTERN")]
        projects: Vec<String>,
        #[command(flatten)]
        format: FormatArgs,
    },
    /// Say which projects may use a secret, and keep its value
    #[command(after_help = "\
Examples:
  longshore secret share db_password --project shop --project 'ci-*'")]
    Share {
        /// Name of the secret
        name: String,
        /// A name or a pattern; may be repeated [default: the projects that an admin deploys]
        #[arg(long = "project", value_name = "PATTERN")]
        projects: Vec<String>,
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

pub(super) async fn secret(cli: &mut CliContext<'_>, command: SecretCommand) -> Result<(), CliError> {
    match command {
        SecretCommand::Set { name, projects, format } => {
            let value = read_value(cli, &name)?;
            let view = set(cli, &name, &value, SecretSharing { projects }).await?;
            cli.show(format.format, &view, |view, _| match &view.used_by[..] {
                [] => format!("{name} is set\n"),
                users => {
                    format!("{name} is set; a new value goes to {}: see `longshore ls`\n", users.join(", "))
                }
            })
        }
        SecretCommand::Share { name, projects, format } => {
            let view = cli.client.share_secret(&name, &SecretSharing { projects }).await?;
            cli.show(format.format, &view, |view, _| format!("{name} is for {}\n", projects_of(view)))
        }
        SecretCommand::Ls(list) => ls(cli, list).await,
        SecretCommand::Rm { name, format } => {
            let view = cli.client.remove_secret(&name).await?;
            cli.show(format.format, &view, |_, _| format!("{name} is removed\n"))
        }
    }
}

fn projects_of(view: &SecretView) -> String {
    if view.projects.is_empty() { "deploys by admins".to_owned() } else { view.projects.join(", ") }
}

/// The projects come first if the secret exists, so that no other one gets the new value.
async fn set(
    cli: &CliContext<'_>,
    name: &str,
    value: &[u8],
    sharing: SecretSharing,
) -> Result<SecretView, ClientError> {
    let (client, new) = (&cli.client, NewSecret { value: BASE64.encode(value) });
    if sharing.projects.is_empty() {
        return client.set_secret(name, &new).await;
    }
    match client.share_secret(name, &sharing).await {
        Err(ClientError::Api { error, .. }) if error.code == ErrorCode::NotFound => {
            client.set_secret(name, &new).await?;
            client.share_secret(name, &sharing).await
        }
        Err(error) => Err(error),
        Ok(_) => client.set_secret(name, &new).await,
    }
}

fn read_value(cli: &mut CliContext<'_>, name: &str) -> Result<Zeroizing<Vec<u8>>, CliError> {
    let mut value = Zeroizing::new(Vec::new());
    if cli.terminal.stdin_is_terminal {
        *value = cli.terminal.ask_secret(&format!("Value of {name}: "))?.into_bytes();
    } else {
        let read = (&mut cli.terminal.stdin).take(SECRET_BYTES_MAX as u64 + 1).read_to_end(&mut value);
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

async fn ls(cli: &mut CliContext<'_>, list: ListArgs) -> Result<(), CliError> {
    let (views, now_ms) = (cli.client.list_secrets().await?, Runtime::unix_time_ms());
    if list.quiet {
        return cli.print(&views.iter().map(|view| format!("{}\n", view.name)).collect::<String>());
    }
    cli.show(list.format, &views, |views, colour| {
        let rows = views.iter().map(|view| -> Vec<Text> {
            let users =
                if view.used_by.is_empty() { output::NONE.to_owned() } else { view.used_by.join(", ") };
            let set = output::ago(now_ms.saturating_sub(view.set_at_ms));
            vec![
                view.name.as_str().into(),
                output::bytes(view.bytes).into(),
                set.into(),
                users.into(),
                projects_of(view).into(),
            ]
        });
        output::table(&["NAME", "SIZE", "SET", "USED BY", "FOR"], rows.collect(), colour)
    })
}
