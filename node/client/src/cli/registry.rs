//! `longshore login | logout`: credentials of registries, for every node's engine.

use clap::Args;
use longshore_core::Runtime;

use super::args::{FormatArgs, ListArgs};
use super::cli_context::CliContext;
use super::error::{CliError, Exit};
use super::output::{self, Text};
use longshore_api::types::RegistryLogin;

/// Maximum length of a password.
const PASSWORD_BYTES_MAX: usize = 8 << 10;

#[derive(Debug, Args)]
pub(super) struct LoginArgs {
    /// Registry to log in to, such as docker.io or registry.example:5000 [default: list the
    /// registries of the fleet]
    #[arg(value_name = "REGISTRY")]
    registry: Option<String>,
    /// User name [default: ask on the terminal]
    #[arg(long, short, requires = "registry")]
    username: Option<String>,
    /// Read the password from standard input [default: ask on the terminal]
    // No flag takes the password itself: every user of the host could read it.
    #[arg(long, requires = "username")]
    password_stdin: bool,
    #[command(flatten)]
    list: ListArgs,
}

#[derive(Debug, Args)]
pub(super) struct LogoutArgs {
    /// Registry, as listed by `longshore login`
    #[arg(value_name = "REGISTRY")]
    registry: String,
    #[command(flatten)]
    format: FormatArgs,
}

pub(super) async fn login(cli: &mut CliContext<'_>, args: LoginArgs) -> Result<(), CliError> {
    let Some(registry) = args.registry else { return list(cli, args.list).await };
    let username = match args.username {
        Some(username) => username,
        None => cli.terminal.ask("Username: ")?,
    };
    let password = if args.password_stdin || !cli.terminal.stdin_is_terminal {
        let bytes = cli.terminal.read_value(PASSWORD_BYTES_MAX)?;
        let text = String::from_utf8(bytes)
            .map_err(|_| CliError::new(Exit::Usage, "the password on standard input is not valid UTF-8"))?;
        text.trim_end_matches(['\r', '\n']).to_owned()
    } else {
        cli.terminal.ask_secret("Password: ")?
    };
    let view = cli.client.log_in(&registry, &RegistryLogin { username, password }).await?;
    cli.show(args.list.format, &view, |view, _| {
        format!(
            "{}: all nodes are logged in as {}; the next pull will show whether the password is correct\n",
            view.registry, view.username
        )
    })
}

pub(super) async fn logout(cli: &mut CliContext<'_>, args: LogoutArgs) -> Result<(), CliError> {
    let gone = cli.client.log_out(&args.registry).await;
    let view =
        gone.map_err(|error| CliError::from(error).or_hint("`longshore login` lists the registries"))?;
    cli.show(args.format.format, &view, |view, _| format!("{}: all nodes are logged out\n", view.registry))
}

async fn list(cli: &mut CliContext<'_>, list: ListArgs) -> Result<(), CliError> {
    let views = cli.client.list_registries().await?;
    if list.quiet {
        let names: String = views.iter().map(|view| format!("{}\n", view.registry)).collect();
        return cli.print(&names);
    }
    let now_ms = Runtime::unix_time_ms();
    cli.show(list.format, &views, |views, colour| {
        let rows = views.iter().map(|view| -> Vec<Text> {
            vec![
                view.registry.as_str().into(),
                view.username.as_str().into(),
                view.set_by.as_str().into(),
                output::ago(now_ms.saturating_sub(view.set_at_ms)).into(),
            ]
        });
        output::table(&["REGISTRY", "USER", "SET AT", "SET"], rows.collect(), colour)
    })
}
