//! `longshore compose`: the verbs, options, defaults and exit codes of Docker Compose, on top of
//! the other commands for projects.
//!
//! Must never: accept an option and then do less than Compose would. `refusals` has the others.

mod attached;
mod config;
mod exec;
mod files;
mod images;
mod lifecycle;
mod listings;
mod logs;
mod members;
mod refusals;
mod rows;
mod run;
mod up;

use clap::{Args, Subcommand};

use self::files::Files;
pub(super) use self::logs::show_logs;
pub(in crate::cli) use self::refusals::{refusal, typed_line};
use crate::cli::args::{ColourChoice, GlobalArgs, args_of};
use crate::cli::cli_context::CliContext;
use crate::cli::error::{CliError, Exit};
use crate::cli::project_source::SourceArgs;
use crate::cli::terminal::Terminal;
use crate::cli::version::VERSION;

#[derive(Debug, Args)]
#[command(args_override_self = true)]
pub(in crate::cli) struct ComposeArgs {
    #[command(flatten)]
    source: SourceArgs,
    /// Also the services with this profile; may be repeated
    #[arg(long = "profile", global = true, value_name = "NAME")]
    profiles: Vec<String>,
    /// Accept this unknown or unsupported key, without effect; may be repeated
    #[arg(long, global = true, value_name = "KEY")]
    ignore: Vec<String>,
    /// For `up` and `scale`: show the changes, and make none
    #[arg(long, global = true)]
    dry_run: bool,
    /// Join the parts of names with `_`, as Compose 1 does
    #[arg(long)]
    compatibility: bool,
    /// The same as --color
    #[arg(long, value_enum, value_name = "WHEN")]
    ansi: Option<ColourChoice>,
    /// Only changes how Compose shows its work.
    #[arg(long, global = true, hide = true)]
    progress: Option<String>,
    /// Hosts have their own limits.
    #[arg(long, hide = true, allow_negative_numbers = true)]
    parallel: Option<i32>,
    /// The user has left out `compose`. The defaults and exit codes of the short forms then apply.
    #[arg(skip)]
    pub(in crate::cli) is_short: bool,
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, Subcommand)]
enum Verb {
    /// Deploy the project, and show its output until Ctrl-C stops it
    Up(Box<up::UpOptions>),
    /// Remove the containers of the project, or of some services
    Down(lifecycle::DownOptions),
    /// List the containers of the project
    Ps(listings::PsOptions),
    /// Show the output of containers
    Logs(logs::LogsOptions),
    /// Run a command in a running container
    Exec(exec::ExecOptions),
    /// Run a command in a new container of a service, after its dependencies have started
    Run(Box<run::RunOptions>),
    /// Build images on the project's host
    Build(images::BuildOptions),
    /// Pull images to the project's host
    Pull(images::PullOptions),
    /// Push the images that were built
    Push(images::PushOptions),
    /// Stop services
    Stop(lifecycle::StopOptions),
    /// Start stopped services
    Start(lifecycle::StartOptions),
    /// Replace containers by equal ones
    Restart(lifecycle::StopOptions),
    /// Send a signal to containers
    Kill(lifecycle::KillOptions),
    /// Remove stopped containers
    Rm(lifecycle::RemoveOptions),
    /// Wait until the containers of services have exited, and exit with their code
    Wait(lifecycle::WaitOptions),
    /// Set the number of containers, until the next deploy
    Scale(up::ScaleOptions),
    /// Copy files between this machine and a service
    Cp(exec::CopyOptions),
    /// Print the address at which a port of a service is published
    Port(listings::PortOptions),
    /// List the images of the containers
    Images(listings::ImagesOptions),
    /// Show the resource usage of the containers
    Stats(listings::StatsOptions),
    /// List the projects
    Ls(listings::ProjectsOptions),
    /// Print the merged compose files; needs no fleet
    #[command(alias = "convert")]
    Config(config::ConfigOptions),
    /// Show the version of Longshore
    Version {
        /// Only the number
        #[arg(long)]
        short: bool,
    },
}

impl ComposeArgs {
    /// Gathers the options that apply to all verbs. Also applies those that are about the terminal.
    fn files(&mut self, terminal: &mut Terminal) -> Result<Files, CliError> {
        if self.dry_run && !matches!(self.verb, Verb::Up(_) | Verb::Scale(_)) {
            return Err(CliError::new(Exit::Usage, "only `up` and `scale` have a dry run; nothing was done")
                .hint("`longshore compose ps` lists the containers that the command would change"));
        }
        if let Some(choice) = self.ansi {
            terminal.set_colour(choice);
        }

        // The short forms, typed without `compose`, have options such as `--file` after the verb.
        match &mut self.verb {
            Verb::Up(options) => self.source.append(&mut options.source),
            Verb::Down(options) => self.source.append(&mut options.source),
            Verb::Config(options) => self.source.append(&mut options.source),
            _ => {}
        }
        let mut input = self.source.input(terminal)?;
        input.profiles.clone_from(&self.profiles);
        input.ignore.clone_from(&self.ignore);
        if self.compatibility {
            input.variables.insert("COMPOSE_COMPATIBILITY".to_owned(), "true".to_owned());
        }
        Ok(Files { input, is_short: self.is_short, is_dry_run: self.dry_run })
    }
}

/// `longshore compose`: runs the verb, and exits as Compose would. A short form, typed without
/// `compose`, keeps Longshore's own exit codes.
pub(in crate::cli) fn compose(
    global: &GlobalArgs,
    mut args: ComposeArgs,
    terminal: &mut Terminal,
) -> Result<(), CliError> {
    let is_short = args.is_short;
    let ended = args.files(terminal).and_then(|files| match args.verb {
        Verb::Config(options) => config::config(&files, &options, terminal),
        Verb::Version { short: true } => terminal.print(&format!("{VERSION}\n")),
        Verb::Version { short: false } => terminal.print(&format!("longshore {VERSION}\n")),
        verb => CliContext::with(global, terminal, async |cli| in_fleet(cli, &files, verb).await),
    });

    ended.map_err(|error| match error.exit {
        Exit::Command(_) | Exit::Interrupted => error,
        _ if is_short => error,
        // Compose has one code for all its own failures.
        _ => CliError { exit: Exit::Failed, ..error },
    })
}

/// Runs `longshore compose WORDS` for a short form that has named services.
pub(super) async fn short_form(cli: &mut CliContext<'_>, words: &[&str]) -> Result<(), CliError> {
    let mut args = ComposeArgs { is_short: true, ..args_of(words)? };
    let files = args.files(cli.terminal)?;
    in_fleet(cli, &files, args.verb).await
}

/// Runs a verb that needs a node.
async fn in_fleet(cli: &mut CliContext<'_>, files: &Files, verb: Verb) -> Result<(), CliError> {
    match verb {
        Verb::Up(options) => Box::pin(up::up(cli, files, *options)).await,
        Verb::Scale(options) => Box::pin(up::scale(cli, files, options)).await,
        Verb::Run(options) => Box::pin(run::run(cli, files, *options)).await,
        Verb::Exec(options) => Box::pin(exec::exec(cli, files, options)).await,
        Verb::Cp(options) => Box::pin(exec::copy(cli, files, options)).await,
        Verb::Logs(options) => Box::pin(logs::logs(cli, files, options)).await,
        Verb::Build(options) => Box::pin(images::build(cli, files, options)).await,
        Verb::Pull(options) => Box::pin(images::pull(cli, files, options)).await,
        Verb::Push(options) => Box::pin(images::push(cli, files, options)).await,
        Verb::Down(options) => Box::pin(lifecycle::down(cli, files, options)).await,
        Verb::Stop(options) => Box::pin(lifecycle::stop(cli, files, options)).await,
        Verb::Start(options) => Box::pin(lifecycle::start(cli, files, options)).await,
        Verb::Restart(options) => Box::pin(lifecycle::restart(cli, files, options)).await,
        Verb::Kill(options) => Box::pin(lifecycle::kill(cli, files, options)).await,
        Verb::Rm(options) => Box::pin(lifecycle::remove(cli, files, options)).await,
        Verb::Wait(options) => Box::pin(lifecycle::wait(cli, files, options)).await,
        Verb::Ps(options) => Box::pin(listings::ps(cli, files, options)).await,
        Verb::Port(options) => Box::pin(listings::port(cli, files, options)).await,
        Verb::Images(options) => Box::pin(listings::images(cli, files, options)).await,
        Verb::Stats(options) => Box::pin(listings::stats(cli, files, options)).await,
        Verb::Ls(options) => Box::pin(listings::projects(cli, options)).await,
        Verb::Config(_) | Verb::Version { .. } => unreachable!("`compose` runs these without a node"),
    }
}
