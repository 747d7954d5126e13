//! The command line: arguments, commands and their output.
//!
//! Client commands talk to a node through `api::client`. Server commands build a configuration
//! here; the implementation of [`ServerCommands`] in `main.rs` runs the node.
//! Must never: reach into a node in any other way, or print a secret that was not asked for.
//!
//! Results go to standard output, progress and errors to standard error. Exit codes are [`Exit`].

mod access;
mod api;
mod args;
mod attach;
mod audit;
mod bench;
mod build;
mod cache;
mod cache_top;
mod children;
mod command;
mod completions;
mod config;
mod containers;
mod copy;
mod credentials;
mod debug;
mod deploy;
mod docker_run;
mod docker_socket;
mod doctor;
mod drain;
mod engines;
mod error;
mod events;
mod follow;
mod gateway;
mod group;
mod guard;
mod health;
mod launch;
mod launch_hosts;
mod leave;
mod man;
mod metrics;
mod namespaces;
mod new_file;
mod node;
mod op;
mod output;
mod points;
mod policy;
mod progress;
mod reconnection;
mod recover;
mod registry;
mod ring;
mod ring_map;
mod scale;
mod secret;
mod server;
mod service;
mod session;
pub mod signals;
mod sim;
mod snapshot;
mod stats;
mod status;
mod streams;
mod submit;
mod suggest;
mod terminal;
#[cfg(test)]
mod tests;
mod token;
mod top;
mod ui;
mod validate;
mod version;

use std::process::ExitCode;

pub use command::Cli;
use command::Command;
pub use error::{CliError, Exit};
pub use server::{Announcer, ServerCommands, UserKey, join_command};
use session::Session;
pub use snapshot::{RestoreSource, RestoredFleet, open_file, unusable};
pub use terminal::Terminal;

use crate::config::SystemHost;

/// The entry point of the `longshore` process: parses the command line, runs the command and
/// reports errors.
pub fn main_with(server: &dyn ServerCommands) -> ExitCode {
    if let Some(code) = completions::handle_request() {
        return code;
    }
    // clap prints help, version and usage errors itself, and exits with 0 or 2.
    let cli = suggest::parse(std::env::args_os()).unwrap_or_else(|error| error.exit());
    let mut terminal = Terminal::system();
    let exit = run(cli, &mut terminal, server);
    ExitCode::from(exit.code())
}

/// Runs one command and reports its error, if it fails, on the terminal's standard error.
pub fn run(cli: Cli, terminal: &mut Terminal, server: &dyn ServerCommands) -> Exit {
    match dispatch(cli, terminal, server) {
        Ok(()) => Exit::Done,
        Err(error) => {
            let colour = terminal.stderr_colour;
            terminal.report(&error.render(colour));
            error.exit
        }
    }
}

fn dispatch(cli: Cli, terminal: &mut Terminal, server: &dyn ServerCommands) -> Result<(), CliError> {
    let Cli { global, command } = cli;
    terminal.set_colour(global.color);
    match command {
        Command::Init(args) => server::init(&global, args, terminal, server),
        Command::Join(args) => server::join(&global, args, terminal, server),
        Command::Run(args) => server::run(&global, args, terminal, server),
        Command::Launch(args) => launch::launch(&global, &args, terminal),
        Command::Config(command) => config::config(&global, command, terminal),
        Command::Sim(args) => sim::sim(args, terminal),
        Command::Snapshot(command) => snapshot::snapshot(&global, command, terminal, server),
        Command::Version(args) => version::version(args, server.commit(), terminal),
        Command::Status(args) => Session::with(&global, terminal, async |s| status::status(s, args).await),
        Command::Health(args) => Session::with(&global, terminal, async |s| health::health(s, args).await),
        Command::Doctor(args) => Session::with(&global, terminal, async |s| doctor::doctor(s, args).await),
        Command::Validate(args) => validate::validate(&global, args, terminal),
        Command::Events(args) => Session::with(&global, terminal, async |s| events::events(s, args).await),
        Command::Ui(args) => Session::with(&global, terminal, async |s| ui::ui(s, args).await),
        Command::Node(command) => Session::with(&global, terminal, async |s| node::node(s, command).await),
        Command::Token(command) => Session::with(&global, terminal, async |s| token::token(s, command).await),
        Command::Op(command) => Session::with(&global, terminal, async |s| op::op(s, command).await),
        Command::Recover(command) => {
            Session::with(&global, terminal, async |s| recover::recover(s, command).await)
        }
        Command::Ring(command) => Session::with(&global, terminal, async |s| ring::ring(s, command).await),
        Command::Group(command) => Session::with(&global, terminal, async |s| group::group(s, command).await),
        Command::Cache(command) => {
            let several_hosts = matches!(command, cache::CacheCommand::Bench(_));
            Session::with_hosts(&global, terminal, several_hosts, async |s| cache::cache(s, command).await)
        }
        Command::Top(args) => Session::with(&global, terminal, async |s| top::top(s, args).await),
        Command::Api(args) => Session::with(&global, terminal, async |s| api::api(s, args).await),
        Command::Completions(args) => completions::completions(&args, terminal),
        Command::Man(args) => man::man(args, terminal),
        Command::Login(args) => Session::with(&global, terminal, async |s| registry::login(s, args).await),
        Command::Logout(args) => Session::with(&global, terminal, async |s| registry::logout(s, args).await),
        Command::Access(command) => {
            Session::with(&global, terminal, async |s| access::access(s, command, server).await)
        }
        Command::Audit(command) => Session::with(&global, terminal, async |s| audit::audit(s, command).await),
        Command::Policy(command) => {
            Session::with(&global, terminal, async |s| policy::policy(s, command).await)
        }
        Command::Metrics(args) => match metrics::print_files(args, terminal)? {
            Some(args) => Session::with(&global, terminal, async |s| metrics::metrics(s, args).await),
            None => Ok(()),
        },
        Command::Debug(command) => Session::with(&global, terminal, async |s| debug::debug(s, command).await),
        Command::Gateway(command) => gateway::gateway(&global, command, terminal),
        Command::Point(command) => {
            Session::with(&global, terminal, async |s| points::point(s, command).await)
        }
        Command::Session(command) => {
            Session::with(&global, terminal, async |s| points::sessions(s, command).await)
        }
        Command::Volume(command) => {
            Session::with(&global, terminal, async |s| points::volumes(s, command).await)
        }
        Command::Scale(command) => scale::scale(&global, command, terminal),
        Command::Deploy(args) => Session::with(&global, terminal, async |s| deploy::deploy(s, *args).await),
        Command::Secret(command) => {
            Session::with(&global, terminal, async |s| secret::secret(s, command).await)
        }
        Command::Proxy => server::proxy(&global, terminal, server),
        Command::Guard(args) => guard::guard(&global, &args, terminal, server),
        Command::Leave(args) => Session::with(&global, terminal, async |s| leave::leave(s, args).await),
    }
}

/// Loads the settings from flags, variables and the configuration file.
fn settings(
    global: &args::GlobalArgs,
    flags: crate::config::Flags,
    terminal: &Terminal,
) -> Result<crate::config::Settings, CliError> {
    let flags = flags.text("data_dir", global.data_dir.as_deref());
    let config = global.config_path(&terminal.variables);
    Ok(crate::config::Settings::load(flags, &terminal.variables, config.as_deref(), &SystemHost)?)
}
