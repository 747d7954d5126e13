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
mod cli_context;
mod command;
mod completions;
mod config;
mod containers;
mod contexts;
mod copy;
mod credentials;
mod data_jobs;
mod debug;
mod deploy;
mod docker_run;
mod docker_socket;
mod docker_verbs;
mod doctor;
mod drain;
mod engines;
mod error;
mod escapes;
mod events;
mod exec;
mod follow;
mod gateway;
mod group;
mod guard;
mod health;
mod help;
mod images;
mod in_folder;
mod incident;
mod ingress;
mod launch;
mod launch_hosts;
mod leave;
mod man;
mod metrics;
mod mirror_departure;
mod mirror_view;
mod namespaces;
mod new_file;
mod node;
mod notify;
mod offsite;
mod op;
mod op_view;
mod output;
mod parser;
mod point_notes;
mod points;
mod policy;
mod progress;
mod project_argument;
mod project_lookup;
mod project_origin;
mod project_source;
mod project_view;
mod reconnection;
mod recover;
mod registry;
mod remote;
mod ring;
mod ring_map;
mod rotate;
mod scale;
mod scanner;
mod secret;
mod server;
mod service;
pub mod signals;
mod sim;
mod since;
mod snapshot;
mod stats;
mod status;
mod streams;
mod submit;
mod suggest;
mod tables;
mod terminal;
#[cfg(test)]
mod tests;
mod token;
mod top;
mod ui;
mod validate;
mod version;
mod ways_back;
mod what_if;

use std::process::ExitCode;

use clap::CommandFactory;

use cli_context::CliContext;
pub use command::Cli;
use command::Command;
pub use error::{CliError, Exit};
pub use longshore_api::command::{
    Announcer, RebuildSource, RestoreSource, RestoredFleet, TargetSurvey, open_file, unusable,
};
pub use longshore_api::config::addresses::join_command;
pub use server::{ServerCommands, UserKey, needs_a_node};
pub use terminal::Terminal;

use longshore_api::client::Client;
use longshore_api::config::SystemHost;

/// The entry point of the `longshore` process: parses the command line, runs the command and
/// reports errors.
pub fn main_with(server: &dyn ServerCommands) -> ExitCode {
    if let Some(code) = completions::handle_request() {
        return code;
    }
    let args: Vec<_> = std::env::args_os().collect();
    let mut terminal = Terminal::system();
    tables::fit_standard_output();
    // Spares other commands a second tree of all commands.
    if args.iter().any(|word| word == "deploy") {
        deploy::hint_at_hidden_service(&args, &Cli::command(), &mut terminal);
    }

    let exit = match in_folder::parse(&args, &mut terminal) {
        Ok(line) => run(line, &mut terminal, server),
        Err(rejection) => conclude(Err(rejection.into_error()), &mut terminal),
    };
    ExitCode::from(exit.code())
}

/// Runs one command and reports its error, if it fails, on the terminal's standard error.
pub fn run(line: Cli, terminal: &mut Terminal, server: &dyn ServerCommands) -> Exit {
    let ended = dispatch(line, terminal, server);
    conclude(ended, terminal)
}

/// Like [`run`], with this client and on the caller's runtime. Ctrl-C is the caller's to handle.
/// Commands that do not talk to exactly one node are refused.
pub async fn run_with(client: Client, line: Cli, terminal: &mut Terminal) -> Exit {
    terminal.set_colour(line.global.color);
    let interrupt = Box::pin(std::future::pending());
    let mut cli = CliContext { client, others: Vec::new(), terminal, interrupt };
    let ended = Box::pin(with_node(&mut cli, line.command.long_form())).await;
    conclude(ended, terminal)
}

fn conclude(ended: Result<(), CliError>, terminal: &mut Terminal) -> Exit {
    let Err(error) = ended else { return Exit::Done };
    let colour = terminal.stderr_colour;
    terminal.report(&error::render_error(&error, colour));
    error.exit
}

fn dispatch(line: Cli, terminal: &mut Terminal, server: &dyn ServerCommands) -> Result<(), CliError> {
    let Cli { mut global, command } = line;
    // A context may lead to any of its nodes.
    global.is_for_this_host = matches!(command, Command::Leave(_));
    terminal.set_colour(global.color);
    match command.long_form() {
        Command::Init(_)
        | Command::Join(_)
        | Command::Serve(_)
        | Command::Launch(_)
        | Command::Proxy
        | Command::Rebuild(_)
        | Command::Guard(_)
            if !server.has_node() =>
        {
            Err(needs_a_node())
        }
        Command::Init(args) => server::init(&global, args, terminal, server),
        Command::Join(args) => server::join(&global, args, terminal, server),
        Command::Serve(args) => server::run(&global, args, terminal, server),
        Command::Launch(args) => launch::launch(&global, &args, terminal),
        Command::Config(command) => config::config(&global, command, terminal),
        Command::Compose(args) => deploy::compose(&global, *args, terminal),
        Command::Context(command) => contexts::context(command, terminal),
        Command::Sim(args) => sim::sim(args, terminal),
        Command::Snapshot(command) => snapshot::snapshot(&global, command, terminal, server),
        Command::Rebuild(args) => offsite::rebuild(&global, *args, terminal, server),
        Command::Version(args) => version::version(args, server.commit(), terminal),
        Command::Validate(args) => validate::validate(&global, args, terminal),
        Command::Cache(command) => {
            let several_hosts = matches!(command, cache::CacheCommand::Bench(_));
            CliContext::with_hosts(&global, terminal, several_hosts, async |cli| {
                cache::cache(cli, command).await
            })
        }
        Command::Completions(args) => completions::completions(&args, terminal),
        Command::Man(args) => man::man(args, terminal),
        Command::Access(command) => {
            CliContext::with(&global, terminal, async |cli| access::access(cli, command, server).await)
        }
        Command::Point(command) if command.has_url() => {
            let reader = server.target_reader()?;
            CliContext::with(&global, terminal, async |cli| {
                Box::pin(points::point_at_url(cli, command, reader)).await
            })
        }
        Command::Metrics(args) => match metrics::print_files(args, terminal)? {
            Some(args) => CliContext::with(&global, terminal, async |cli| metrics::metrics(cli, args).await),
            None => Ok(()),
        },
        Command::Gateway(command) => gateway::gateway(&global, command, terminal),
        Command::Scale(command) => scale::scale(&global, command, terminal),
        Command::Proxy => server::proxy(&global, terminal, server),
        Command::Guard(args) => guard::guard(&global, &args, terminal, server),
        command => CliContext::with(&global, terminal, async |cli| Box::pin(with_node(cli, command)).await),
    }
}

/// Runs the commands that need nothing but a node.
async fn with_node(cli: &mut CliContext<'_>, command: Command) -> Result<(), CliError> {
    match command {
        Command::Status(args) => status::status(cli, args).await,
        Command::Health(args) => health::health(cli, args).await,
        Command::WhatIf(args) => Box::pin(what_if::what_if(cli, *args)).await,
        Command::Doctor(args) => doctor::doctor(cli, args).await,
        Command::Events(args) => events::events(cli, args).await,
        Command::Ui(args) => ui::ui(cli, args).await,
        Command::Node(command) => node::node(cli, command).await,
        Command::Token(command) => token::token(cli, command).await,
        Command::Op(command) => op::op(cli, command).await,
        Command::Recover(command) => recover::recover(cli, command).await,
        Command::Ring(command) => ring::ring(cli, command).await,
        Command::Group(command) => group::group(cli, command).await,
        Command::Top(args) => top::top(cli, args).await,
        Command::Api(args) => api::api(cli, args).await,
        Command::Login(args) => registry::login(cli, args).await,
        Command::Logout(args) => registry::logout(cli, args).await,
        Command::Audit(command) => audit::audit(cli, command).await,
        Command::Policy(command) => policy::policy(cli, command).await,
        Command::Debug(command) => debug::debug(cli, command).await,
        Command::Point(command) => points::point(cli, command).await,
        Command::Session(command) => points::sessions(cli, command).await,
        Command::Volume(command) => points::volumes(cli, command).await,
        Command::Project(command) => points::project(cli, "project", command).await,
        Command::Docker(verb) => docker_verbs::run_short(cli, verb).await,
        Command::Verb(verb) => verb.run(cli).await,
        Command::Image(command) => images::image(cli, command).await,
        Command::Ingress(command) => ingress::ingress(cli, command).await,
        Command::Notify(command) => notify::notify(cli, command).await,
        Command::Target(command) => offsite::target(cli, command).await,
        Command::Up(args) => deploy::up(cli, *args).await,
        Command::Down(args) => deploy::down(cli, args).await,
        Command::HandBack(args) => Box::pin(deploy::hand_back(cli, args)).await,
        Command::Ls(args) => deploy::ls(cli, args).await,
        Command::Logs(args) => deploy::logs(cli, args).await,
        Command::Forward(args) => Box::pin(deploy::forward(cli, args)).await,
        Command::Deploy(args) => deploy::deploy(cli, *args).await,
        Command::Rotate(args) => rotate::rotate(cli, args).await,
        Command::Secret(command) => secret::secret(cli, command).await,
        Command::Leave(args) => leave::leave(cli, args).await,
        _ => Err(CliError::new(Exit::Usage, "this command needs more than a client")),
    }
}

/// Loads the settings from flags, variables and the configuration file.
fn settings(
    global: &args::GlobalArgs,
    flags: longshore_api::config::Flags,
    terminal: &Terminal,
) -> Result<longshore_api::config::Settings, CliError> {
    let flags = flags.text("data_dir", global.data_dir.as_deref());
    let config = global.config_path(&terminal.variables);
    Ok(longshore_api::config::Settings::load(flags, &terminal.variables, config.as_deref(), &SystemHost)?)
}
