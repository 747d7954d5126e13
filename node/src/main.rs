//! The `longshore` binary. It parses the command line and starts a node with the real ports of
//! `system`.

use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Command, ExitCode};

use longshore_api::command::{Operator, RebuildRequest, RebuildSurvey, TargetReader};
use longshore_api::config::{FleetConfig, InitConfig, JoinConfig, NodeConfig};
use longshore_api::snapshot::OnStep;
use longshore_client::cli::{
    CliError, Exit, RestoreSource, RestoredFleet, ServerCommands, UserKey, main_with,
};
use longshore_core::token::JoinToken;
use longshore_node::logging;
use longshore_node::node::{Exit as Ended, Start};
use longshore_node::system::{LocalReader, ServeError, guard, rebuild, restore, serve, stored_name};
use longshore_raft::transport::user_pki::EcdsaKey;
use longshore_redis::lua;

/// A node allocates for every message, and glibc's allocator takes 8 % of a busy node's time. Huge
/// pages are off: with them an idle node takes 140 MiB instead of 50 MiB.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

struct Server;

impl ServerCommands for Server {
    fn init(&self, config: NodeConfig) -> Result<(), CliError> {
        run(config, None, Start::Init)
    }

    fn init_with(&self, config: InitConfig) -> Result<(), CliError> {
        run(config.node, Some(config.fleet), Start::Init)
    }

    fn join(&self, config: NodeConfig, join: JoinConfig) -> Result<(), CliError> {
        let token =
            JoinToken::parse(join.token.expose()).map_err(|e| CliError::new(Exit::Usage, e.to_string()))?;
        let seeds = join.peers.iter().map(ToString::to_string).collect();
        run(config, None, Start::Join { token, seeds, patience: join.timeout })
    }

    fn run(&self, config: NodeConfig) -> Result<(), CliError> {
        let seeds = config.peers.iter().map(ToString::to_string).collect();
        run(config, None, Start::Run { seeds })
    }

    fn restore(
        &self,
        config: NodeConfig,
        source: RestoreSource,
        on_step: &mut OnStep<'_>,
    ) -> Result<RestoredFleet, CliError> {
        runtime()?.block_on(restore(&config, &source, on_step))
    }

    fn rebuild_with(
        &self,
        config: NodeConfig,
        request: RebuildRequest,
        operator: &mut dyn Operator,
    ) -> Result<RebuildSurvey, CliError> {
        runtime()?.block_on(Box::pin(rebuild(&config, &request, operator)))
    }

    fn target_reader(&self) -> Result<&dyn TargetReader, CliError> {
        Ok(&LocalReader)
    }

    fn guard(&self, data_dir: &std::path::Path, on_ready: &mut dyn FnMut()) -> std::io::Error {
        tracing_subscriber::fmt().with_ansi(false).with_writer(std::io::stderr).init();
        let Err(error) = guard::serve(data_dir, on_ready);
        error
    }

    fn proxy(&self, data_dir: &std::path::Path) -> std::io::Result<()> {
        tracing_subscriber::fmt().with_ansi(false).with_writer(std::io::stderr).init();
        let runtime = proxy_runtime()?;
        let ended = runtime.block_on(longshore_node::system::proxy::serve(data_dir));
        runtime.shutdown_background();
        ended
    }

    fn commit(&self) -> Option<&'static str> {
        option_env!("LONGSHORE_COMMIT")
    }

    fn user_key(&self) -> Result<UserKey, CliError> {
        let key = EcdsaKey::generate();
        let signed =
            key.and_then(|key| Ok(UserKey { signing_request: key.signing_request()?, key: key.to_pem() }));
        signed.map_err(|error| CliError::new(Exit::Failed, error.to_string()))
    }
}

fn run(config: NodeConfig, fleet: Option<FleetConfig>, start: Start) -> Result<(), CliError> {
    let failed = |message: String| CliError::new(Exit::Failed, message);
    // `run` takes the name from the data folder.
    let stored = matches!(start, Start::Run { .. }).then(|| stored_name(&config.host.data_dir)).flatten();
    let first_start = !matches!(start, Start::Run { .. });
    let data_dir = config.host.data_dir.clone();
    let log = logging::start(&config.log, stored.as_ref().unwrap_or(&config.profile.name)).map_err(failed)?;
    let runtime = runtime()?;
    let ended = runtime.block_on(serve(config, fleet, start, log));
    // Blocking calls that hang (a dead disk) must not keep the process from ending.
    runtime.shutdown_background();
    match ended.map_err(cli_error)? {
        Ended::Restart => Err(restart_process(first_start.then_some(&data_dir))),
        Ended::Stopped | Ended::Left => Ok(()),
    }
}

/// Replaces this process by a new run of the program. The process id stays, as service managers
/// expect. Returns only if that fails. `created`: the data folder, if this process created it. The
/// new process then gets `run` instead of the arguments of this one.
fn restart_process(created: Option<&PathBuf>) -> CliError {
    let mut arguments = std::env::args_os();
    let mut command = Command::new("/proc/self/exe");
    command.arg0(arguments.next().unwrap_or_default());
    match created {
        Some(data_dir) => command.args(["run", "--data-dir"]).arg(data_dir),
        None => command.args(arguments),
    };
    let error = command.exec();
    CliError::new(Exit::Failed, format!("cannot restart the node: {error}"))
        .hint("start it with `longshore serve`")
}

/// One thread runs all of a node's tasks; the log's committer has its own. That is enough, since a
/// group is bound by the disk. A second thread costs a futex wake at every hand-over: an idle node
/// then takes 1.5 % of a core instead of 1.0 %.
fn runtime() -> Result<tokio::runtime::Runtime, CliError> {
    let built = tokio::runtime::Builder::new_current_thread().enable_all().build();
    built.map_err(|e| CliError::new(Exit::Failed, format!("cannot start the async runtime: {e}")))
}

/// The applications need the other half of the cores. Where they keep two cores busy, a second
/// thread only adds wake-ups, and each commit of a mirrored database waits for those.
fn proxy_runtime() -> std::io::Result<tokio::runtime::Runtime> {
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    tokio::runtime::Builder::new_multi_thread().worker_threads(cores.div_ceil(2)).enable_all().build()
}

fn cli_error(error: ServeError) -> CliError {
    let error = match error {
        ServeError::Api(error) => return error.into(),
        other => other,
    };
    let exit = match error.exit_code() {
        2 => Exit::Usage,
        3 => Exit::Denied,
        4 => Exit::NoQuorum,
        _ => Exit::Failed,
    };
    let cli = CliError::new(exit, error.to_string());
    match error.hint() {
        Some(hint) => cli.hint(hint),
        None => cli,
    }
}

fn main() -> ExitCode {
    if std::env::args_os().next().is_some_and(|name| name == lua::PROCESS_NAME) {
        return lua::serve().map_or(ExitCode::FAILURE, |()| ExitCode::SUCCESS);
    }
    // These processes stay small and need none of the command line's set-up.
    if std::env::args_os().nth(1).is_some_and(|word| word == longshore_mirror_server::COMMAND) {
        tracing_subscriber::fmt().with_ansi(false).with_writer(std::io::stderr).init();
        return longshore_mirror_server::main();
    }
    main_with(&Server)
}
