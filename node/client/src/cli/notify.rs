//! `longshore notify`: who is told of the fleet's problems.

use longshore_api::types::{NewReceiver, ReceiverFormat, ReceiverView};

use super::args::ListArgs;
use super::error::{CliError, Exit};
use super::output;
use super::session::Session;

const INPUT_BYTES_MAX: usize = 4_000;

#[derive(Debug, Clone, Copy, clap::ValueEnum)]
pub(super) enum MessageFormat {
    Json,
    Slack,
    Ntfy,
}

#[derive(Debug, clap::Subcommand)]
pub(super) enum NotifyCommand {
    /// Add or replace a receiver; its URL comes from standard input
    #[command(after_help = "\
Examples:
  longshore notify add team --format slack < url.txt
  longshore notify add watchdog --heartbeat < url.txt")]
    Add {
        /// Name of the receiver
        name: String,
        /// Format of its messages
        #[arg(long, value_enum, default_value_t = MessageFormat::Json)]
        format: MessageFormat,
        /// Call the URL each minute instead, so that its silence tells when all hosts are down
        #[arg(long, conflicts_with = "format")]
        heartbeat: bool,
    },
    /// List the receivers
    #[command(after_help = "\
Examples:
  longshore notify ls")]
    #[command(alias = "list")]
    Ls(ListArgs),
    /// Remove a receiver
    #[command(after_help = "\
Examples:
  longshore notify rm team")]
    #[command(alias = "remove")]
    Rm {
        /// Name of the receiver
        name: String,
    },
    /// Send a test message
    #[command(after_help = "\
Examples:
  longshore notify test team")]
    Test {
        /// Name of the receiver
        name: String,
    },
}

fn read_url(session: &mut Session<'_>) -> Result<String, CliError> {
    let bytes = match session.terminal.stdin_is_terminal {
        true => session.terminal.ask_secret("URL: ")?.into_bytes(),
        false => session
            .terminal
            .read_value(INPUT_BYTES_MAX)
            .map_err(|error| error.hint("it should have one URL"))?,
    };
    let text = longshore_api::config::text::decode(&bytes)
        .map_err(|error| CliError::new(Exit::Usage, format!("standard input: {error}")))?;
    Ok(text.trim().trim_matches(['"', '\'']).to_owned())
}

fn table(all: &[ReceiverView], colour: bool) -> String {
    let row = |it: &ReceiverView| {
        let (format, error) =
            (format!("{:?}", it.format).to_lowercase(), it.error.as_deref().unwrap_or(output::NONE));
        [&it.name, &format, &it.host, &it.waiting.to_string(), error].map(Into::into).to_vec()
    };
    output::table(&["RECEIVER", "FORMAT", "HOST", "WAITING", "ERROR"], all.iter().map(row).collect(), colour)
}

pub(super) async fn notify(session: &mut Session<'_>, command: NotifyCommand) -> Result<(), CliError> {
    let said = match command {
        NotifyCommand::Add { name, format, heartbeat } => {
            let format = match format {
                _ if heartbeat => ReceiverFormat::Heartbeat,
                MessageFormat::Json => ReceiverFormat::Json,
                MessageFormat::Slack => ReceiverFormat::Slack,
                MessageFormat::Ntfy => ReceiverFormat::Ntfy,
            };
            let url = read_url(session)?;
            session.client.set_receiver(&name, &NewReceiver { url, format }).await?;
            format!("{name} is added; try it with `longshore notify test {name}`\n")
        }
        NotifyCommand::Ls(args) => match session.client.list_receivers().await? {
            all if args.quiet => all.iter().map(|it| format!("{}\n", it.name)).collect(),
            all => return session.show(args.format, &all, |all, colour| table(all, colour)),
        },
        NotifyCommand::Rm { name } => {
            format!("{} is removed\n", session.client.remove_receiver(&name).await?.name)
        }
        NotifyCommand::Test { name } => {
            format!("{} has accepted the request\n", session.client.test_receiver(&name).await?.host)
        }
    };
    session.print(&said)
}
