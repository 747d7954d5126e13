//! `longshore cache ns create | ls | inspect | update | rm`: how full namespaces behave, and how
//! Redis clients read them.

use std::time::Duration;

use clap::{Args, Subcommand};

use super::args::{FormatArgs, ListArgs};
use super::cli_context::CliContext;
use super::error::CliError;
use super::output::{self, Text};
use longshore_api::config::units::{parse_duration, parse_size};
use longshore_api::types::*;

#[derive(Debug, Subcommand)]
pub(super) enum NamespaceCommand {
    /// Give a namespace settings
    #[command(after_help = "\
Examples:
  longshore cache ns create carts
  longshore cache ns create pages --eviction lru --max-bytes 512MiB --default-ttl 30m
  longshore cache ns create locks --whole
  longshore cache ns create views --consistency eventual --on-quorum-loss accept
  longshore cache ns create logins --encrypt --no-compress

Keys that the namespace has already stay. Redis clients select it with the name of their user.")]
    Create(CreateArgs),
    /// List the namespaces that have settings
    #[command(alias = "list")]
    Ls(ListArgs),
    /// Show the settings of a namespace, and what it uses
    Inspect(NameArgs),
    /// Change the settings of a namespace
    Update(UpdateArgs),
    /// Remove the settings of a namespace; its keys stay
    #[command(alias = "remove")]
    Rm {
        #[command(flatten)]
        name: NameArgs,
        /// Remove a whole namespace with all its keys
        #[arg(long)]
        delete_keys: bool,
    },
}

#[derive(Debug, Args)]
pub(super) struct NameArgs {
    /// Name of the namespace
    #[arg(value_name = "NAMESPACE")]
    name: String,
    #[command(flatten)]
    format: FormatArgs,
}

#[derive(Debug, Args)]
pub(super) struct CreateArgs {
    #[command(flatten)]
    name: NameArgs,
    /// Keep all keys in one Raft group, for transactions, scripts, hashes and sets; reads are
    /// strong
    #[arg(long)]
    whole: bool,
    /// What a read sees; fixed from now on
    #[arg(long, value_enum, default_value_t = ReadConsistency::Session)]
    consistency: ReadConsistency,
    /// Which keys are removed when the namespace is full [default: lfu; noeviction if strong]
    #[arg(long, value_enum)]
    eviction: Option<EvictionPolicy>,
    /// Memory for one copy of the keys [default: 1GiB; 128MiB if whole]
    #[arg(long, value_name = "SIZE", value_parser = parse_size)]
    max_bytes: Option<usize>,
    /// Life of keys that are written without one [default: 1h; none if strong]
    #[arg(long, value_name = "DURATION|none", value_parser = duration_or_none)]
    default_ttl: Option<Duration>,
    /// What becomes of a write without a quorum; fixed from now on
    #[arg(long, value_enum, default_value_t = OnQuorumLoss::Reject)]
    on_quorum_loss: OnQuorumLoss,
    /// How long a Redis client waits for a quorum [default: 3s]
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    write_timeout: Option<Duration>,
    /// How old the state may be that an eventual read shows [default: none]
    #[arg(long, value_name = "DURATION|none", value_parser = duration_or_none)]
    max_staleness: Option<Duration>,
    /// Encrypt values in memory, logs and snapshots; fixed from now on
    #[arg(long)]
    encrypt: bool,
    /// Store values uncompressed; use it with --encrypt for secrets
    #[arg(long)]
    no_compress: bool,
}

#[derive(Debug, Args)]
#[group(id = "change", required = true, multiple = true, args = ["eviction", "max_bytes", "default_ttl", "write_timeout", "max_staleness", "compress", "no_compress"])]
pub(super) struct UpdateArgs {
    #[command(flatten)]
    name: NameArgs,
    /// Which keys are removed when the namespace is full
    #[arg(long, value_enum)]
    eviction: Option<EvictionPolicy>,
    /// Memory for one copy of the keys
    #[arg(long, value_name = "SIZE", value_parser = parse_size)]
    max_bytes: Option<usize>,
    /// Life of keys that are written without one
    #[arg(long, value_name = "DURATION|none", value_parser = duration_or_none)]
    default_ttl: Option<Duration>,
    /// How long a Redis client waits for a quorum
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    write_timeout: Option<Duration>,
    /// How old the state may be that an eventual read shows
    #[arg(long, value_name = "DURATION|none", value_parser = duration_or_none)]
    max_staleness: Option<Duration>,
    /// Compress values that are written from now on
    #[arg(long, conflicts_with = "no_compress")]
    compress: bool,
    /// Store values uncompressed from now on
    #[arg(long)]
    no_compress: bool,
}

/// The API takes 0 for none.
fn duration_or_none(text: &str) -> Result<Duration, String> {
    if text == "none" { Ok(Duration::ZERO) } else { parse_duration(text) }
}

fn ms(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

pub(super) async fn namespace(cli: &mut CliContext<'_>, command: NamespaceCommand) -> Result<(), CliError> {
    match command {
        NamespaceCommand::Create(args) => {
            let CreateArgs { name, consistency, eviction, max_bytes, default_ttl, .. } = args;
            let request = NamespaceCreate {
                consistency,
                eviction,
                max_bytes: max_bytes.map(|bytes| bytes as u64),
                default_ttl_ms: default_ttl.map(ms),
                on_quorum_loss: args.on_quorum_loss,
                write_timeout_ms: args.write_timeout.map(ms),
                max_staleness_ms: args.max_staleness.map(ms),
                encrypt: args.encrypt,
                whole: args.whole,
                compress: args.no_compress.then_some(false),
            };
            let view = cli.client.create_namespace(&name.name, &request).await?;
            cli.show(name.format.format, &view, |view, _| describe(view))
        }
        NamespaceCommand::Ls(args) => list(cli, args).await,
        NamespaceCommand::Inspect(NameArgs { name, format }) => {
            let view = cli.client.inspect_namespace(&name).await.map_err(or_list)?;
            cli.show(format.format, &view, |view, _| describe(view))
        }
        NamespaceCommand::Update(args) => {
            let UpdateArgs { name, eviction, max_bytes, default_ttl, .. } = args;
            let update = NamespaceUpdate {
                eviction,
                max_bytes: max_bytes.map(|bytes| bytes as u64),
                default_ttl_ms: default_ttl.map(ms),
                write_timeout_ms: args.write_timeout.map(ms),
                max_staleness_ms: args.max_staleness.map(ms),
                compress: (args.compress || args.no_compress).then_some(args.compress),
            };
            let view = cli.client.update_namespace(&name.name, &update).await.map_err(or_list)?;
            cli.show(name.format.format, &view, |view, _| describe(view))
        }
        NamespaceCommand::Rm { name: NameArgs { name, format }, delete_keys } => {
            let removed = match delete_keys {
                true => cli.client.delete_namespace(&name).await,
                false => cli.client.remove_namespace(&name).await,
            };
            let view = removed.map_err(or_list)?;
            cli.show(format.format, &view, |view, _| match view.whole {
                true => format!("removed {} with {} keys\n", view.name, count(view)),
                false => format!("{} has no settings any more; its {} keys stay\n", view.name, count(view)),
            })
        }
    }
}

fn or_list(error: longshore_api::client::ClientError) -> CliError {
    CliError::from(error).or_hint("`longshore cache ns ls` lists the namespaces with settings")
}

async fn list(cli: &mut CliContext<'_>, args: ListArgs) -> Result<(), CliError> {
    let views = cli.client.list_namespaces().await?;
    if args.quiet {
        let names: String = views.iter().map(|view| format!("{}\n", view.name)).collect();
        return cli.print(&names);
    }
    cli.show(args.format, &views, |views, colour| {
        let rows = views.iter().map(|view| -> Vec<Text> {
            vec![
                view.name.as_str().into(),
                word(&view.consistency).into(),
                word(&view.eviction).into(),
                ttl(view).into(),
                count(view).into(),
                memory(view).into(),
            ]
        });
        output::table(&["NAMESPACE", "READS", "EVICTION", "TTL", "KEYS", "MEMORY"], rows.collect(), colour)
    })
}

fn describe(view: &NamespaceView) -> String {
    let mut fields = vec![
        ("namespace", view.name.clone()),
        ("consistency", word(&view.consistency)),
        ("eviction", word(&view.eviction)),
        ("default ttl", ttl(view)),
        ("on quorum loss", word(&view.on_quorum_loss)),
        ("write timeout", output::span(view.write_timeout_ms)),
        ("max staleness", view.max_staleness_ms.map_or_else(|| output::NONE.to_owned(), output::span)),
        ("values", values(view)),
        ("keys", count(view)),
        ("memory", memory(view)),
    ];
    fields.extend(view.group.iter().map(|group| ("whole", format!("in group {group}"))));
    fields.extend(view.project.clone().map(|project| ("project", project)));
    output::fields(&fields)
}

fn values(view: &NamespaceView) -> String {
    let compressed = match (view.compress, view.has_dictionary) {
        (true, true) => "compressed with a dictionary",
        (true, false) => "compressed",
        (false, _) => "not compressed",
    };
    format!("{compressed}, {}", if view.encrypt { "encrypted" } else { "not encrypted" })
}

fn count(view: &NamespaceView) -> String {
    view.keys.map_or_else(|| "?".to_owned(), |keys| keys.to_string())
}

fn memory(view: &NamespaceView) -> String {
    let used = view.bytes.map_or_else(|| "?".to_owned(), output::bytes);
    format!("{used} of {}", output::bytes(view.max_bytes))
}

/// A value as it is typed.
fn word(value: &impl clap::ValueEnum) -> String {
    value.to_possible_value().map_or_else(String::new, |value| value.get_name().to_owned())
}

fn ttl(view: &NamespaceView) -> String {
    view.default_ttl_ms.map_or_else(|| output::NONE.to_owned(), output::span)
}
