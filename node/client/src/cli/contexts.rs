//! `longshore context`: the fleets that this machine knows.

use std::path::PathBuf;

use super::args::{Format, ListArgs};
use super::cli_context::block_on;
use super::error::{CliError, Exit};
use super::output;
use super::remote::{Context, Contexts, LOCAL, fleet_of};
use super::terminal::Terminal;

#[derive(Debug, clap::Subcommand)]
pub(super) enum ContextCommand {
    /// Add or replace a context; the first one is used from then on
    #[command(after_help = "\
Examples:
  longshore context add prod ssh://root@ash ssh://root@birch
  longshore context add ci https://ash:7443 --token-file ci.token")]
    Add {
        /// Name of the context
        name: String,
        /// Addresses of its nodes, as for --host; they are tried in this order
        #[arg(required = true, value_name = "ADDRESS")]
        addresses: Vec<String>,
        /// File with an access token
        #[arg(long, value_name = "FILE")]
        token_file: Option<PathBuf>,
    },
    /// Choose the context of later commands
    #[command(after_help = "\
Examples:
  longshore context use prod")]
    Use {
        /// Name of a context, or `default` for the node of this host
        name: String,
    },
    /// List the contexts
    #[command(after_help = "\
Examples:
  longshore context ls")]
    #[command(alias = "list")]
    Ls(ListArgs),
    /// Remove a context; its fleet does not change
    #[command(after_help = "\
Examples:
  longshore context rm prod")]
    #[command(alias = "remove")]
    Rm {
        /// Name of the context
        name: String,
    },
}

fn list(all: &Contexts, args: &ListArgs, colour: bool) -> String {
    let row = |(name, it): (&String, &Context)| {
        let mark = if all.current.as_ref() == Some(name) { "yes" } else { "" };
        vec![
            name.as_str().into(),
            mark.into(),
            format!("{:.8}", it.fleet.as_deref().unwrap_or(output::NONE)).into(),
            it.addresses.join(" ").into(),
        ]
    };
    match args.format {
        _ if args.quiet => all.contexts.keys().map(|name| format!("{name}\n")).collect(),
        Format::Json => output::json(all),
        Format::Table => output::table(
            &["CONTEXT", "CURRENT", "FLEET", "ADDRESSES"],
            all.contexts.iter().map(row).collect(),
            colour,
        ),
    }
}

pub(super) fn context(command: ContextCommand, terminal: &mut Terminal) -> Result<(), CliError> {
    let mut all = Contexts::load(&terminal.variables)?;
    match command {
        ContextCommand::Ls(args) => return terminal.print(&list(&all, &args, terminal.stdout_colour)),
        ContextCommand::Add { name, addresses, token_file } => {
            if name == LOCAL
                || name.is_empty()
                || !name.chars().all(|it| it.is_alphanumeric() || "._-".contains(it))
            {
                return Err(CliError::new(Exit::Usage, format!("{name:?} cannot name a context"))
                    .hint("choose a word such as prod"));
            }
            if let Some(bare) = addresses.iter().find(|it| !it.contains("://") && !it.starts_with('/')) {
                return Err(CliError::new(Exit::Usage, format!("{bare:?} is not an address"))
                    .hint(format!("write ssh://{bare}")));
            }
            let token_file =
                token_file.map(|file| std::path::absolute(&file).unwrap_or(file).display().to_string());
            let mut context = Context { addresses, token_file, fleet: None };
            context.fleet = Some(block_on(fleet_of(&context.client(&terminal.variables)?))??);
            all.current = all.current.or(all.contexts.is_empty().then(|| name.clone()));
            all.contexts.insert(name, context);
        }
        ContextCommand::Use { name } => all.current = all.get(&name)?.map(|_| name),
        ContextCommand::Rm { name } => {
            all.get(&name)?;
            all.contexts.remove(&name);
            all.current.take_if(|current| *current == name);
        }
    }
    all.save(&terminal.variables)?;
    terminal.print(&format!(
        "the current context is {}\n",
        all.current.as_deref().unwrap_or("default, the node of this host")
    ))
}
