//! `longshore ui`: where the dashboard is.

use clap::Args;

use super::error::CliError;
use super::session::Session;
use longshore_api::config::addresses::DEFAULT_PORT;

#[derive(Debug, Args)]
pub(super) struct UiArgs {
    /// Port of the API on loopback
    #[arg(long, value_name = "PORT", default_value_t = DEFAULT_PORT)]
    port: u16,
}

pub(super) async fn ui(session: &mut Session<'_>, UiArgs { port }: UiArgs) -> Result<(), CliError> {
    let status = session.client.status().await?;
    session.print(&format!("http://127.0.0.1:{port}/ui/\n"))?;
    let host = status.address.rsplit_once(':').map_or(status.address.as_str(), |(host, _)| host);
    session.terminal.report(&format!(
        "to log in with an access token, once the fleet has users, open\n  https://{host}:7443/ui/\n"
    ));
    let host = host.trim_start_matches('[').trim_end_matches(']');
    session.terminal.report(&format!(
        "to see it on another machine, run this there and open the same address:\n  ssh -N -L {port}:127.0.0.1:{port} {host}\n"
    ));
    Ok(())
}
