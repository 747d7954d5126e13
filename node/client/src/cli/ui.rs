//! `longshore ui`: a link that logs in to the dashboard.

use clap::Args;
use longshore_api::client::Target;
use longshore_api::config::addresses::{API_TLS_PORT, DEFAULT_PORT};
use longshore_api::types::LoginLink;

use super::cli_context::CliContext;
use super::error::CliError;

#[derive(Debug, Args)]
pub(super) struct UiArgs {
    /// Port of the API on loopback
    #[arg(long, value_name = "PORT", default_value_t = DEFAULT_PORT)]
    port: u16,
    /// Print only the link, also into a pipe
    #[arg(long)]
    link: bool,
}

pub(super) async fn ui(cli: &mut CliContext<'_>, args: UiArgs) -> Result<(), CliError> {
    let status = cli.client.status().await?;
    let host = status.address.rsplit_once(':').map_or(status.address.as_str(), |(host, _)| host);
    let loopback = format!("http://127.0.0.1:{}", args.port);
    // Scripts append to the address, and their logs must not get a secret.
    if !args.link && !cli.terminal.stdout_is_terminal {
        return show_address(cli, &loopback, host, "`longshore ui --link` prints a link that logs in once");
    }
    let link = match cli.client.create_login_link().await {
        Ok(link) => link,
        Err(error) if args.link => return Err(error.into()),
        // The node is older, or the client uses the read-only port.
        Err(error) => {
            return show_address(cli, &loopback, host, &format!("the node gave no login link: {error}"));
        }
    };

    let origin = origin_of(cli, &link, args.port).unwrap_or(loopback);
    let url = |origin: &str| format!("{origin}/ui/#login={}", link.pass.secret);
    cli.print(&format!("{}\n", url(&origin)))?;
    if args.link {
        return Ok(());
    }
    let minutes = link.pass.expires_in_ms / 60_000;
    let mut notes = format!("this link logs in once as {}, within {minutes} minutes\n", link.user);
    if origin.starts_with("http://") {
        notes.push_str(&tunnel(&origin, host));
        if let Some(secure) = &link.secure_origin {
            notes.push_str(&format!("or open there:\n  {}\n", url(secure)));
        }
    }
    cli.terminal.report(&notes);
    Ok(())
}

/// Prints the address without a login.
fn show_address(cli: &mut CliContext<'_>, origin: &str, host: &str, note: &str) -> Result<(), CliError> {
    cli.print(&format!("{origin}/ui/\n"))?;
    cli.terminal.report(&format!(
        "{note}\nto log in with an access token, once the fleet has users, open\n  \
         https://{host}:{API_TLS_PORT}/ui/\n{}",
        tunnel(origin, host)
    ));
    Ok(())
}

/// Where a browser on this machine reaches the node that has issued the link.
fn origin_of(cli: &CliContext<'_>, link: &LoginLink, port: u16) -> Option<String> {
    let target = cli.client.target();
    // A route chooses the node, so only the reply tells which one it was.
    if cli.client.place() != target.to_string() {
        return link.secure_origin.clone().or_else(|| link.local_origin.clone());
    }
    if matches!(target, Target::Https { .. }) {
        return Some(target.to_string());
    }
    link.local_origin.clone().or_else(|| link.secure_origin.clone()).filter(|_| port == DEFAULT_PORT)
}

fn tunnel(origin: &str, host: &str) -> String {
    let address = origin.trim_start_matches("http://");
    let host = host.trim_start_matches('[').trim_end_matches(']');
    let local = address.strip_prefix("127.0.0.1:").unwrap_or(address);
    format!(
        "to see it on another machine, run this there and open the same address:\n  \
         ssh -N -L {local}:{address} {host}\n"
    )
}
