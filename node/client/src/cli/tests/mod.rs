//! Runs whole commands against a fake fleet behind the real server, on a real unix socket.

mod access;
mod api;
mod arguments;
mod audit;
mod build;
mod cache;
mod completions;
mod compose;
mod containers;
mod credentials;
mod drain;
mod gateway;
mod images;
mod launch;
mod listings;
mod local_builds;
mod manual;
mod mirror;
mod policy;
mod pull;
mod recover;
mod reference;
mod ring;
mod scale;
mod short_forms;
mod sim;
mod snapshot;
mod suggest;
mod top;

use std::cell::RefCell;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use clap::Parser;
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use super::{Cli, CliError, Exit, RestoreSource, RestoredFleet, ServerCommands, Terminal, UserKey, run};
use longshore_api::config::{ApiLimits, JoinConfig, NodeConfig, Variables};
use longshore_api::fake::{FakeFleet, FakeGate};
use longshore_api::listener::UnixApiListener;
use longshore_api::server::{Access, serve};
use longshore_api::snapshot::OnStep;

/// Captures the output of a command.
#[derive(Debug, Clone, Default)]
struct Buffer(Arc<Mutex<Vec<u8>>>);

impl io::Write for Buffer {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.lock().extend_from_slice(bytes);
        Ok(bytes.len())
    }
    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Buffer {
    fn text(&self) -> String {
        String::from_utf8(self.0.lock().clone()).unwrap()
    }
}

/// A terminal whose streams are buffers. It counts as a pipe unless the test changes that.
fn terminal(stdin: &'static str) -> (Terminal, Buffer, Buffer) {
    let (stdout, stderr) = (Buffer::default(), Buffer::default());
    let home = ("HOME".to_owned(), "/home/somebody".to_owned());
    let terminal = Terminal {
        stdin: Box::new(stdin.as_bytes()),
        stdout: Box::new(stdout.clone()),
        stderr: Box::new(stderr.clone()),
        stdin_is_terminal: false,
        has_input: || false,
        stdout_is_terminal: false,
        stderr_is_terminal: false,
        variables: Variables::from([home]),
        stdout_colour: false,
        stderr_colour: false,
    };
    (terminal, stdout, stderr)
}

/// The result of a command.
#[derive(Debug)]
struct CommandOutput {
    exit: Exit,
    stdout: String,
    stderr: String,
}

impl CommandOutput {
    #[track_caller]
    fn ok(&self) -> &str {
        assert_eq!(self.exit, Exit::Done, "{self:?}");
        &self.stdout
    }

    #[track_caller]
    fn fails(&self, exit: Exit, error: &str, hint: &str) {
        assert_eq!(self.exit, exit, "{self:?}");
        let (said, hinted) = self.stderr.split_once("\nhint: ").unwrap_or((&self.stderr, ""));
        assert!(said.contains("error: ") && said.contains(error), "{self:?}");
        assert!(hinted.contains(hint), "{self:?}");
    }
}

/// Records the server commands.
#[derive(Debug, Default)]
struct Recorder(RefCell<Vec<String>>);

impl ServerCommands for Recorder {
    fn init(&self, config: NodeConfig) -> Result<(), CliError> {
        self.0.borrow_mut().push(format!("init {} {}", config.profile.name, config.host.listen));
        Ok(())
    }
    fn join(&self, config: NodeConfig, join: JoinConfig) -> Result<(), CliError> {
        let peers: Vec<String> = join.peers.iter().map(ToString::to_string).collect();
        let line = format!("join {} {} {}", config.profile.name, join.token.expose(), peers.join(" "));
        self.0.borrow_mut().push(line);
        Ok(())
    }
    fn run(&self, config: NodeConfig) -> Result<(), CliError> {
        self.0.borrow_mut().push(format!("run {}", config.host.data_dir.display()));
        Err(CliError::new(Exit::Denied, "told to fail").hint("do not"))
    }
    fn restore(
        &self,
        config: NodeConfig,
        source: RestoreSource,
        on_step: &mut OnStep<'_>,
    ) -> Result<RestoredFleet, CliError> {
        self.0.borrow_mut().push(format!("restore {} {}", config.profile.name, source.file.display()));
        on_step("restored", 1, 1);
        Ok(RestoredFleet { fleet: "f".to_owned(), saved_at_ms: 0, node: "n9".to_owned() })
    }
    fn user_key(&self) -> Result<UserKey, CliError> {
        Ok(UserKey { key: "the key\n".to_owned().into(), signing_request: "the request".to_owned() })
    }
}

/// Runs a command line with this terminal and environment.
fn run_with(
    args: &[&str],
    server: &dyn ServerCommands,
    prepare: impl FnOnce(&mut Terminal),
    stdin: &'static str,
) -> CommandOutput {
    let (mut terminal, stdout, stderr) = terminal(stdin);
    prepare(&mut terminal);
    let cli = Cli::try_parse_from(std::iter::once("longshore").chain(args.iter().copied()))
        .unwrap_or_else(|error| panic!("{error}"));
    let exit = run(cli, &mut terminal, server);
    CommandOutput { exit, stdout: stdout.text(), stderr: stderr.text() }
}

fn run_alone(args: &[&str]) -> CommandOutput {
    run_with(args, &Recorder::default(), |_| {}, "")
}

/// A fake fleet, served on a unix socket.
struct TestServer {
    fleet: Arc<FakeFleet>,
    gate: Arc<FakeGate>,
    socket: PathBuf,
    runtime: tokio::runtime::Runtime,
    folder: tempfile::TempDir,
}

impl TestServer {
    fn new() -> Self {
        Self::serving(FakeFleet::new())
    }

    fn serving(fleet: Arc<FakeFleet>) -> Self {
        Self::behind(FakeGate::open(fleet.clone()), fleet)
    }

    fn behind(gate: Arc<FakeGate>, fleet: Arc<FakeFleet>) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let socket = folder.path().join("longshore.sock");
        let runtime =
            tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
        let site = Self { fleet, gate, socket, runtime, folder };
        site.serve();
        site
    }

    /// Serves until the token is cancelled.
    fn serve(&self) -> CancellationToken {
        let shutdown = CancellationToken::new();
        let _runtime = self.runtime.enter();
        let listener = Box::new(UnixApiListener::bind(&self.socket).unwrap());
        let (gate, fleet) = (self.gate.clone(), self.fleet.clone());
        let serving = serve(listener, gate, fleet, Access::Full, ApiLimits::default(), shutdown.clone());
        self.runtime.spawn(serving);
        shutdown
    }

    fn run(&self, args: &[&str]) -> CommandOutput {
        self.run_with(args, |_| {}, "")
    }

    fn run_with(
        &self,
        args: &[&str],
        prepare: impl FnOnce(&mut Terminal),
        stdin: &'static str,
    ) -> CommandOutput {
        let host = ["--host", self.socket.to_str().unwrap()];
        let args: Vec<&str> = host.iter().chain(args).copied().collect();
        run_with(&args, &Recorder::default(), prepare, stdin)
    }
}
