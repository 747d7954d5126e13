//! `longshore init | join | serve`: builds a configuration from flags, and passes it to
//! [`ServerCommands`].

use std::fmt;
use std::io;

use clap::{Arg, ArgAction, ArgMatches, Args, Command, FromArgMatches};
use zeroize::Zeroizing;

use super::args::GlobalArgs;
use super::error::{CliError, Exit};
use super::service;
use super::terminal::Terminal;
use longshore_api::command::{
    Operator, RebuildRequest, RebuildSource, RebuildSurvey, RestoreSource, RestoredFleet, TargetReader,
    TargetSurvey,
};
use longshore_api::config::keys::KEYS;
use longshore_api::config::setting::{Commands, Flag, Key, Kind};
use longshore_api::config::{Flags, InitConfig, JoinConfig, NodeConfig, Settings, SystemHost};
use longshore_api::snapshot::OnStep;

/// A new private key of a user, and a signing request for it (PKCS #10). Both are PEM.
pub struct UserKey {
    pub key: Zeroizing<String>,
    pub signing_request: String,
}

impl fmt::Debug for UserKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("UserKey(redacted)")
    }
}

/// What the command line needs from the rest of the program; `main.rs` implements it. `init`,
/// `join` and `run` return when the node has stopped: `Ok` after a clean stop or a leave.
pub trait ServerCommands {
    /// Whether this binary can run a node.
    fn has_node(&self) -> bool {
        true
    }
    /// Creates a fleet in an empty data folder, and runs its first node.
    fn init(&self, config: NodeConfig) -> Result<(), CliError>;
    /// Replaces [`Self::init`]: it also gets the settings of the fleet.
    fn init_with(&self, config: InitConfig) -> Result<(), CliError> {
        self.init(config.node)
    }
    /// Joins a fleet with an empty data folder, and runs the node.
    fn join(&self, config: NodeConfig, join: JoinConfig) -> Result<(), CliError>;
    /// Runs the node that the data folder belongs to.
    fn run(&self, config: NodeConfig) -> Result<(), CliError>;
    /// Restores a snapshot as a fleet of one node, in an empty data folder. Does not run the node.
    /// `on_step` receives the progress: what was done, to how many groups, of how many.
    fn restore(
        &self,
        config: NodeConfig,
        source: RestoreSource,
        on_step: &mut OnStep<'_>,
    ) -> Result<RestoredFleet, CliError>;
    /// Reads what a target has. Unless it is a dry run, it then restores the snapshot as
    /// [`Self::restore`] does. `on_line` receives the progress.
    fn rebuild(
        &self,
        _config: NodeConfig,
        _source: RebuildSource,
        _on_line: &mut (dyn FnMut(&str) + Send),
    ) -> Result<TargetSurvey, CliError> {
        Err(needs_a_node())
    }
    /// Replaces [`Self::rebuild`]: it can rehearse, and asks before it passes over newer backups.
    fn rebuild_with(
        &self,
        config: NodeConfig,
        request: RebuildRequest,
        operator: &mut dyn Operator,
    ) -> Result<RebuildSurvey, CliError> {
        if request.is_rehearsal {
            return Err(needs_a_node());
        }
        let survey = self.rebuild(config, request.source, &mut |line| operator.tell(line))?;
        Ok(RebuildSurvey { survey, unreadable: Vec::new() })
    }
    /// What reads a target without a running node.
    fn target_reader(&self) -> Result<&dyn TargetReader, CliError> {
        Err(needs_a_node().hint("install the whole package here; no node has to run"))
    }
    /// Runs the guard of a data folder. Returns only if that fails.
    fn guard(&self, _data_dir: &std::path::Path, _on_ready: &mut dyn FnMut()) -> io::Error {
        io::ErrorKind::Unsupported.into()
    }
    /// Runs the proxy of a data folder, until it is stopped or replaced.
    ///
    /// # Errors
    /// If it cannot use the folder.
    fn proxy(&self, _data_dir: &std::path::Path) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }
    /// The commit that the binary was built from, if it is known.
    fn commit(&self) -> Option<&'static str> {
        None
    }
    /// Generates a key for a certificate of a user. It must not leave this process, except to the
    /// user's own file.
    fn user_key(&self) -> Result<UserKey, CliError> {
        Err(needs_a_node())
    }
}

/// The error of a binary without a node, for a command that needs one.
pub fn needs_a_node() -> CliError {
    CliError::new(
        Exit::Usage,
        "this binary is only the client, and that command needs the whole of Longshore",
    )
    .hint("run it on a host of the fleet")
}

/// Arguments of the commands that create a node.
#[derive(Debug, Args)]
pub(super) struct StartArgs {
    #[command(flatten)]
    settings: SettingArgs,
    /// Create the node, then let systemd run it as longshore.service
    #[arg(long)]
    service: bool,
}

/// The flags of the settings that a command takes. Values are checked with the rest of the
/// configuration, so that a wrong value gets the same message from every source.
#[derive(Debug, Clone, Default)]
pub(super) struct SettingArgs(pub(super) Flags);

impl Args for SettingArgs {
    /// clap's derive sets the name of `command` before it calls this.
    fn augment_args(command: Command) -> Command {
        let name = command.get_name().to_owned();
        let flags = KEYS.iter().filter_map(|key| Some((key, key.flag?)));
        let own = flags.filter(|(_, flag)| match flag.commands {
            Commands::Server => true,
            Commands::Only(only) => only == name,
            Commands::All => false,
        });
        // `rebuild` has a --region of its own, for the bucket.
        let own = own.filter(|(key, _)| (name.as_str(), key.name) != ("rebuild", "region"));
        command.args(own.map(|(key, flag)| argument(key, flag)))
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

fn argument(key: &'static Key, flag: Flag) -> Arg {
    let default = key.default_text().map_or(String::new(), |text| format!(" [default: {text}]"));
    let argument = Arg::new(key.name)
        .value_name(flag.value_name)
        .help(format!("{} [env: {}]{default}", key.summary(), key.env))
        .action(if key.kind == Kind::Scalar { ArgAction::Set } else { ArgAction::Append })
        .conflicts_with_all(flag.conflicts_with);
    match flag.name.strip_prefix("--") {
        Some(long) => argument.long(long),
        None => argument.num_args(1..),
    }
}

impl FromArgMatches for SettingArgs {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let mut flags = Flags::default();
        for key in KEYS.iter().filter(|key| key.flag.is_some_and(|flag| flag.commands != Commands::All)) {
            // An error means that this command does not have the flag.
            let Ok(Some(values)) = matches.try_get_many::<String>(key.name) else { continue };
            let mut values = values.cloned();
            flags = match key.kind {
                Kind::Scalar => flags.text(key.name, values.next()),
                Kind::List | Kind::Table => flags.many(key.name, values.collect()),
            };
        }
        Ok(Self(flags))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}

pub(super) fn init(
    global: &GlobalArgs,
    args: StartArgs,
    terminal: &mut Terminal,
    server: &dyn ServerCommands,
) -> Result<(), CliError> {
    let settings = super::settings(global, args.settings.0, terminal)?;
    if args.service {
        return service::start(&settings, terminal);
    }
    server.init_with(InitConfig::read(&settings, &SystemHost)?)
}

pub(super) fn join(
    global: &GlobalArgs,
    args: StartArgs,
    terminal: &mut Terminal,
    server: &dyn ServerCommands,
) -> Result<(), CliError> {
    let settings = super::settings(global, args.settings.0, terminal)?;
    if args.service {
        return service::start(&settings, terminal);
    }
    let config = settings.node_config(&SystemHost)?;
    let join = settings.join_config(&mut terminal.stdin)?;
    server.join(config, join)
}

pub(super) fn run(
    global: &GlobalArgs,
    args: SettingArgs,
    terminal: &mut Terminal,
    server: &dyn ServerCommands,
) -> Result<(), CliError> {
    let settings = super::settings(global, args.0, terminal)?;
    server.run(settings.node_config(&SystemHost)?)
}

pub(super) fn proxy(
    global: &GlobalArgs,
    terminal: &mut Terminal,
    server: &dyn ServerCommands,
) -> Result<(), CliError> {
    let config = global.config_path(&terminal.variables);
    let data_dir =
        Settings::data_dir(global.data_dir.as_deref(), &terminal.variables, config.as_deref(), &SystemHost)?;
    let failed = |error| {
        CliError::new(Exit::Failed, format!("cannot run the proxy of {}: {error}", data_dir.display()))
    };
    server.proxy(&data_dir).map_err(failed)
}
