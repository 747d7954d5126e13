//! One `longshore` server process with its own address and data folder.
//!
//! Its output goes to files next to the data folder, and is printed if the test fails. Dropping the
//! value kills the process.

use std::ffi::OsString;
use std::fs::File;
use std::net::{Ipv4Addr, SocketAddr, SocketAddrV4};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};

use crate::cli::{Cli, CommandOutput, clean_environment, exit_code};
use crate::http::Http;
use crate::wait::{Stopwatch, eventually, eventually_value, pause};
use crate::{binary, procfs, tools};

/// The port that peers listen on by default.
pub const DEFAULT_PORT: u16 = 7400;
/// Time limit until a peer prints `ready`, on a machine that is busy with other tests.
const READY_TIMEOUT: Duration = Duration::from_secs(40);
/// Number of log lines printed if the test fails.
const LOG_TAIL_LINES: usize = 60;

/// The command that starts a peer.
#[derive(Debug, Clone)]
pub enum Start {
    Init,
    Join { token: String, seeds: Vec<String> },
    Run,
}

/// The variable of the free space that build contexts leave on a disk. A test that sets it adds it
/// again.
pub const DISK_FLOOR: &str = "LONGSHORE_LIMITS_DISK_FLOOR";

/// The settings of a peer.
#[derive(Debug, Clone)]
pub struct PeerSpec {
    pub name: String,
    pub listen: SocketAddrV4,
    pub data_dir: PathBuf,
    /// The value of `--docker`: the engine's socket, or `none`.
    pub docker: String,
    /// More arguments of the command.
    pub extra: Vec<OsString>,
    pub env: Vec<(String, OsString)>,
    /// A binary to run instead of the one under test.
    pub program: Option<PathBuf>,
    /// A program and its arguments, to which the server's command line is appended. The server must
    /// keep the process id (as with `strace -D` or `env`), because the tests signal that process.
    pub wrapper: Vec<OsString>,
}

impl PeerSpec {
    pub fn new(name: impl Into<String>, address: Ipv4Addr, data_dir: impl Into<PathBuf>) -> Self {
        Self {
            name: name.into(),
            listen: SocketAddrV4::new(address, DEFAULT_PORT),
            data_dir: data_dir.into(),
            docker: "none".to_owned(),
            extra: Vec::new(),
            // The default is a share of the disk, which the machine may not have free.
            env: vec![(DISK_FLOOR.to_owned(), "64MiB".into())],
            program: None,
            wrapper: Vec::new(),
        }
    }

    pub fn docker(mut self, socket: impl Into<String>) -> Self {
        self.docker = socket.into();
        self
    }

    /// Adds arguments to the command.
    pub fn with<S: Into<OsString>>(mut self, args: impl IntoIterator<Item = S>) -> Self {
        self.extra.extend(args.into_iter().map(Into::into));
        self
    }

    /// Shifts the wall clock of the process by `seconds`. Its monotonic clock stays correct.
    pub fn clock_off_by(mut self, seconds: i64) -> Self {
        let library = tools::faketime_library().expect("the test has checked for `Tool::Faketime`");
        self.env.push(("LD_PRELOAD".to_owned(), library.into_os_string()));
        self.env.push(("FAKETIME".to_owned(), format!("{seconds:+}s").into()));
        for switch in ["FAKETIME_DONT_FAKE_MONOTONIC", "DONT_FAKE_MONOTONIC", "FAKETIME_DONT_RESET"] {
            self.env.push((switch.to_owned(), "1".into()));
        }
        self
    }

    /// `ADDRESS:PORT`, for joiners to use as a seed.
    pub fn seed(&self) -> String {
        self.listen.to_string()
    }

    /// The arguments of the command, without the program.
    pub fn args(&self, start: &Start) -> Vec<OsString> {
        let mut args: Vec<OsString> = Vec::new();
        match start {
            Start::Init => args.push("init".into()),
            Start::Run => args.push("run".into()),
            Start::Join { token, seeds } => {
                args.extend(["join", "--token"].map(OsString::from));
                args.push(token.into());
                args.extend(seeds.iter().map(OsString::from));
            }
        }
        args.extend([OsString::from("--data-dir"), self.data_dir.clone().into_os_string()]);
        args.extend([OsString::from("--name"), OsString::from(&self.name)]);
        args.extend([OsString::from("--listen"), self.listen.to_string().into()]);
        args.extend([OsString::from("--docker"), OsString::from(&self.docker)]);
        args.extend(self.extra.iter().cloned());
        args
    }

    /// Starts the process and returns at once.
    pub fn spawn(&self, start: &Start) -> Peer {
        let mut peer = Peer { spec: self.clone(), child: None, starts: 0 };
        peer.spawn(start);
        peer
    }

    /// Starts the process and waits until it is ready.
    #[track_caller]
    pub fn start(&self, start: &Start) -> Peer {
        let peer = self.spawn(start);
        peer.wait_ready();
        peer
    }

    /// Runs a command that is expected to fail instead of starting a server.
    #[track_caller]
    pub fn run_to_exit(&self, start: &Start) -> CommandOutput {
        assert!(self.wrapper.is_empty(), "wrapped peers are not supported");
        self.env.iter().fold(Cli::new(self.args(start)), |cli, (name, value)| cli.env(name, value)).run()
    }
}

/// A server process, which may have ended and can be started again.
#[derive(Debug)]
pub struct Peer {
    pub spec: PeerSpec,
    child: Option<Child>,
    starts: u32,
}

impl Peer {
    /// The processes `longshore proxy` of its data folder.
    pub fn proxies(&self) -> Vec<Pid> {
        let folder = self.spec.data_dir.as_os_str().as_encoded_bytes();
        let ending = [b"\0proxy\0--data-dir\0", folder, b"\0"].concat();
        let processes = std::fs::read_dir("/proc").expect("/proc can be read").flatten();
        let own = processes.filter(|it| {
            std::fs::read(it.path().join("cmdline")).is_ok_and(|words| words.ends_with(&ending))
        });
        own.filter_map(|it| Pid::from_raw(it.file_name().to_str()?.parse().ok()?)).collect()
    }

    fn spawn(&mut self, start: &Start) {
        assert!(self.child.is_none(), "{} is already running", self.spec.name);
        self.starts += 1;
        let mut words = self.spec.wrapper.clone();
        let program = self.spec.program.as_deref().unwrap_or_else(|| binary::longshore());
        words.push(program.as_os_str().to_owned());
        words.extend(self.spec.args(start));
        let mut command = Command::new(&words[0]);
        command.args(&words[1..]).stdin(Stdio::null());
        clean_environment(&mut command);
        command.envs(self.spec.env.iter().map(|(name, value)| (name, value)));
        let (stdout, stderr) = (self.output_path("out"), self.output_path("err"));
        if let Some(parent) = stdout.parent() {
            std::fs::create_dir_all(parent).expect("the test's folder can be made");
        }
        command.stdout(File::create(stdout).expect("the output file can be made"));
        command.stderr(File::create(stderr).expect("the log file can be made"));
        self.child =
            Some(command.spawn().unwrap_or_else(|error| panic!("cannot start {command:?}: {error}")));
    }

    /// Output file of the latest start: `<data-dir>.<n>.out` or `.err`.
    fn output_path(&self, kind: &str) -> PathBuf {
        let mut path = self.spec.data_dir.clone().into_os_string();
        path.push(format!(".{}.{kind}", self.starts));
        path.into()
    }

    pub fn stdout(&self) -> String {
        std::fs::read_to_string(self.output_path("out")).unwrap_or_default()
    }

    /// The log, which goes to standard error.
    pub fn stderr(&self) -> String {
        std::fs::read_to_string(self.output_path("err")).unwrap_or_default()
    }

    pub fn name(&self) -> &str {
        &self.spec.name
    }

    #[track_caller]
    pub fn pid(&self) -> u32 {
        self.child.as_ref().unwrap_or_else(|| panic!("{} is not running", self.spec.name)).id()
    }

    pub fn is_running(&self) -> bool {
        self.child.is_some()
    }

    /// Waits until the peer has printed `ready`.
    #[track_caller]
    pub fn wait_ready(&self) {
        let what = format!("{} to print `ready`", self.spec.name);
        eventually_value(&what, READY_TIMEOUT, || {
            let stdout = self.stdout();
            if stdout.lines().any(|line| line == "ready") {
                return Ok(());
            }
            assert!(
                !self.has_ended(),
                "{} ended before it was ready\n--- stdout\n{stdout}--- stderr\n{}",
                self.spec.name,
                self.stderr()
            );
            Err(format!("stdout {stdout:?}, last log line {:?}", self.stderr().lines().last().unwrap_or("")))
        });
    }

    pub fn has_ended(&self) -> bool {
        let Some(child) = &self.child else { return true };
        // A child that has ended but was not waited for is a zombie: state Z, field 3 of its stat
        // file (proc(5)).
        let stat = std::fs::read_to_string(format!("/proc/{}/stat", child.id())).unwrap_or_default();
        stat.rsplit(')').next().is_none_or(|rest| rest.trim_start().starts_with('Z'))
    }

    /// Finds the first line of standard output that starts with `prefix`, and returns the rest of
    /// it.
    #[track_caller]
    pub fn printed(&self, prefix: &str) -> String {
        let stdout = self.stdout();
        stdout
            .lines()
            .find_map(|line| line.strip_prefix(prefix))
            .unwrap_or_else(|| panic!("{} printed no line {prefix:?}:\n{stdout}", self.spec.name))
            .trim()
            .to_owned()
    }

    pub fn fleet_id(&self) -> String {
        self.printed("fleet ")
    }

    /// The node's id, such as `n3`.
    pub fn node_id(&self) -> String {
        let line = self.printed("node ");
        line.split(' ').next().unwrap_or_default().to_owned()
    }

    /// The arguments of the `longshore join` command that `init` printed.
    #[track_caller]
    pub fn join_args(&self) -> Vec<String> {
        let stdout = self.stdout();
        let line = stdout
            .lines()
            .find_map(|line| line.trim_start().strip_prefix("longshore join "))
            .unwrap_or_else(|| panic!("{} printed no `longshore join` command:\n{stdout}", self.spec.name));
        line.split_ascii_whitespace().map(str::to_owned).collect()
    }

    /// The token that `init` printed.
    #[track_caller]
    pub fn token(&self) -> String {
        let words = self.join_args();
        let at = words.iter().position(|word| word == "--token").expect("the join command has --token");
        words[at + 1].clone()
    }

    pub fn socket(&self) -> PathBuf {
        self.spec.data_dir.join("longshore.sock")
    }

    /// A client on the unix socket, which offers the whole API.
    pub fn http(&self) -> Http {
        Http::unix(self.socket())
    }

    /// A client over TCP, which can only read.
    pub fn tcp(&self) -> Http {
        Http::tcp(SocketAddr::V4(self.spec.listen))
    }

    /// A client command that connects to this peer.
    pub fn cli<S: Into<OsString>>(&self, args: impl IntoIterator<Item = S>) -> Cli {
        let mut words: Vec<OsString> = vec!["--host".into(), self.socket().into_os_string()];
        words.extend(args.into_iter().map(Into::into));
        Cli::new(words)
    }

    #[track_caller]
    pub fn signal(&self, signal: Signal) {
        let pid = Pid::from_raw(self.pid() as i32).expect("a process id is not 0");
        kill_process(pid, signal).unwrap_or_else(|error| panic!("cannot signal {}: {error}", self.spec.name));
    }

    /// Kills the process with SIGKILL and waits until it is gone. This is as close to a power
    /// failure as a process can get.
    pub fn kill9(&mut self) {
        self.signal(Signal::KILL);
        let mut child = self.child.take().expect("the peer is running");
        child.wait().expect("a child can be waited for");
    }

    /// Freezes the process with SIGSTOP and waits until all its threads have stopped.
    #[track_caller]
    pub fn freeze(&self) {
        self.signal(Signal::STOP);
        eventually("the process to stop", Duration::from_secs(10), || procfs::is_stopped(self.pid()));
    }

    /// Resumes a frozen process.
    pub fn thaw(&self) {
        self.signal(Signal::CONT);
    }

    /// Stops the process with SIGTERM and returns its exit code.
    #[track_caller]
    pub fn terminate(&mut self, timeout: Duration) -> i32 {
        self.signal(Signal::TERM);
        self.wait_exit(timeout)
    }

    /// Waits until the process exits, and returns its exit code.
    #[track_caller]
    pub fn wait_exit(&mut self, timeout: Duration) -> i32 {
        let watch = Stopwatch::start();
        loop {
            let child = self.child.as_mut().expect("the peer is running");
            if let Some(status) = child.try_wait().expect("a child can be waited for") {
                self.child = None;
                return exit_code(status);
            }
            assert!(watch.elapsed() < timeout, "{} is still running after {timeout:?}", self.spec.name);
            pause(Duration::from_millis(10));
        }
    }

    /// Starts the peer again with `run`, and waits until it is ready.
    #[track_caller]
    pub fn restart(&mut self) {
        self.respawn(&Start::Run);
        self.wait_ready();
    }

    /// Starts the peer again and returns at once.
    pub fn respawn(&mut self, start: &Start) {
        self.spawn(start);
    }
}

impl Drop for Peer {
    fn drop(&mut self) {
        if let Some(mut child) = self.child.take() {
            let _ = child.kill();
            let _ = child.wait();
        }
        // A proxy outlives its node.
        if self.spec.data_dir.join("proxy").exists() {
            for proxy in self.proxies() {
                let _ = kill_process(proxy, Signal::KILL);
            }
        }
        if std::thread::panicking() {
            let log = self.stderr();
            let lines: Vec<&str> = log.lines().collect();
            let tail = &lines[lines.len().saturating_sub(LOG_TAIL_LINES)..];
            eprintln!("--- {}: {}\n{}", self.spec.name, self.output_path("out").display(), self.stdout());
            eprintln!("--- {}: end of {}", self.spec.name, self.output_path("err").display());
            eprintln!("{}", tail.join("\n"));
        }
    }
}
