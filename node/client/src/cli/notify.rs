//! `longshore notify`: who is told of the fleet's problems.

use longshore_api::client::ClientError;
use longshore_api::types::{ErrorCode, NewReceiver, NewServiceReceiver, ReceiverDetails, ReceiverService};

use super::args::ListArgs;
use super::cli_context::CliContext;
use super::error::{CliError, Exit};
use super::output;

const INPUT_BYTES_MAX: usize = 4_000;

#[derive(Debug, Clone, Copy, clap::ValueEnum)]
pub(super) enum MessageFormat {
    Json,
    Slack,
    Ntfy,
    Discord,
    Telegram,
    Teams,
    Mail,
}

#[derive(Debug, clap::Subcommand)]
pub(super) enum NotifyCommand {
    /// Add or replace a receiver; its URL comes from standard input
    #[command(after_help = "\
Examples:
  longshore notify add team --format slack < url.txt
  longshore notify add watchdog --heartbeat < url.txt

URLs:
  Telegram  https://api.telegram.org/botTOKEN/sendMessage?chat_id=CHAT
  mail      smtps://USER:PASSWORD@HOST?from=ADDRESS&to=ADDRESS; smtp:// uses STARTTLS")]
    Add {
        /// Name of the receiver
        name: String,
        /// Format of its messages [default: json, unless the URL is one of Discord, Telegram or mail]
        #[arg(long, value_enum)]
        format: Option<MessageFormat>,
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

fn read_url(cli: &mut CliContext<'_>) -> Result<String, CliError> {
    let bytes = match cli.terminal.stdin_is_terminal {
        true => cli.terminal.ask_secret("URL: ")?.into_bytes(),
        false => {
            cli.terminal.read_value(INPUT_BYTES_MAX).map_err(|error| error.hint("it should have one URL"))?
        }
    };
    let text = longshore_api::config::text::decode(&bytes)
        .map_err(|error| CliError::new(Exit::Usage, format!("standard input: {error}")))?;
    Ok(text.trim().trim_matches(['"', '\'']).to_owned())
}

/// None of these services takes the format `json`.
fn service_of(url: &str) -> ReceiverService {
    let is_discord =
        ["https://discord.com/api/", "https://discordapp.com/api/"].iter().any(|it| url.starts_with(it));
    let scheme = url.split_once("://").unwrap_or_default().0.to_ascii_lowercase();
    if scheme == "smtp" || scheme == "smtps" {
        ReceiverService::Mail
    } else if url.starts_with("https://api.telegram.org/") {
        ReceiverService::Telegram
    } else if is_discord && !url.contains("/slack") {
        ReceiverService::Discord
    } else {
        ReceiverService::Json
    }
}

async fn add(cli: &mut CliContext<'_>, name: &str, chosen: Option<ReceiverService>) -> Result<(), CliError> {
    let url = read_url(cli)?;
    let service = chosen.unwrap_or_else(|| service_of(&url));
    match service.as_format() {
        Some(format) => drop(cli.client.set_receiver(name, &NewReceiver { url, format }).await?),
        None => drop(cli.client.set_service_receiver(name, &NewServiceReceiver::new(url, service)).await?),
    }
    Ok(())
}

async fn list(cli: &CliContext<'_>) -> Result<Vec<ReceiverDetails>, ClientError> {
    match cli.client.list_receiver_details().await {
        // The node is older than release 0.28.0.
        Err(ClientError::Api { error, .. }) if error.code == ErrorCode::NotFound => {
            let all = cli.client.list_receivers().await?;
            Ok(all.into_iter().map(|view| ReceiverDetails::new(view.clone(), view.format.into())).collect())
        }
        listed => listed,
    }
}

fn table(all: &[ReceiverDetails], colour: bool) -> String {
    let row = |ReceiverDetails { receiver, service, .. }: &ReceiverDetails| {
        let format = format!("{service:?}").to_lowercase();
        let error = receiver.error.as_deref().unwrap_or(output::NONE);
        [&receiver.name, &format, &receiver.host, &receiver.waiting.to_string(), error]
            .map(Into::into)
            .to_vec()
    };
    output::table(&["RECEIVER", "FORMAT", "HOST", "WAITING", "ERROR"], all.iter().map(row).collect(), colour)
}

pub(super) async fn notify(cli: &mut CliContext<'_>, command: NotifyCommand) -> Result<(), CliError> {
    let said = match command {
        NotifyCommand::Add { name, format, heartbeat } => {
            let service = format.map(|format| match format {
                MessageFormat::Json => ReceiverService::Json,
                MessageFormat::Slack => ReceiverService::Slack,
                MessageFormat::Ntfy => ReceiverService::Ntfy,
                MessageFormat::Discord => ReceiverService::Discord,
                MessageFormat::Telegram => ReceiverService::Telegram,
                MessageFormat::Teams => ReceiverService::Teams,
                MessageFormat::Mail => ReceiverService::Mail,
            });
            add(cli, &name, if heartbeat { Some(ReceiverService::Heartbeat) } else { service }).await?;
            format!("{name} is added; try it with `longshore notify test {name}`\n")
        }
        NotifyCommand::Ls(args) => match list(cli).await? {
            all if args.quiet => all.iter().map(|it| format!("{}\n", it.receiver.name)).collect(),
            all => return cli.show(args.format, &all, |all, colour| table(all, colour)),
        },
        NotifyCommand::Rm { name } => {
            format!("{} is removed\n", cli.client.remove_receiver(&name).await?.name)
        }
        NotifyCommand::Test { name } => {
            format!("{} has accepted the request\n", cli.client.test_receiver(&name).await?.host)
        }
    };
    cli.print(&said)
}
