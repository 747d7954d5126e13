//! Docker Engines and a registry for one test, started with `scripts/docker-hosts`.
//!
//! All files are in one temporary folder. Dropping the value stops the engines and deletes the
//! folder, also when the test panics. If the test process is killed, a watcher that the script
//! started does the same. Only processes whose ids the script recorded are signalled.

use std::io::ErrorKind;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, bail};
use longshore_model::image::ImageReference;
use rustix::process::{Pid, Signal, kill_process};
use serde::Deserialize;

use crate::procfs;
use crate::wait::eventually;

/// Why this machine cannot run engines, one reason a line.
#[derive(Debug, thiserror::Error)]
#[error("this machine cannot run Docker Engines: {0}")]
pub struct EnginesUnavailable(pub String);

/// Checks that this machine can run engines. That takes root and the Debian packages that
/// `scripts/docker-hosts install` installs.
pub fn available() -> Result<(), EnginesUnavailable> {
    Engine::Default.available()
}

/// Checks that this machine can make images of real applications, by making the smallest.
pub fn app_images_available() -> Result<()> {
    run(script_named("app-images").args(["build", "nginx"])).map(drop)
}

/// The Docker Engine that a test runs on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Engine {
    /// The one that `LONGSHORE_ENGINE` names; else the modern one if it has been downloaded.
    Default,
    /// The engine of Debian unstable, with the containerd image store.
    Modern,
    /// The same with the classic image store.
    Classic,
    /// The machine's own `dockerd`: 20.10 on Debian 12.
    System,
}

impl Engine {
    /// Checks that this machine can run this engine.
    pub fn available(self) -> Result<(), EnginesUnavailable> {
        let checked =
            self.script().arg("check").output().map_err(|error| EnginesUnavailable(error.to_string()))?;
        if checked.status.success() {
            return Ok(());
        }
        Err(EnginesUnavailable(String::from_utf8_lossy(&checked.stderr).trim().to_owned()))
    }

    fn script(self) -> Command {
        let mut command = script();
        match self {
            Self::Default => &mut command,
            Self::Modern => command.env("LONGSHORE_ENGINE", "modern").env_remove("LONGSHORE_DOCKERD"),
            Self::Classic => command.env("LONGSHORE_ENGINE", "classic").env_remove("LONGSHORE_DOCKERD"),
            Self::System => command.env("LONGSHORE_ENGINE", "system"),
        };
        command
    }
}

/// Size of the large image: large enough that its pull can be slowed down, small enough to create
/// quickly.
const LARGE_IMAGE_MIB: u32 = 8;

/// Engines `0..count` and a registry. Engine `k` is `host-<k + 1>` in the script.
#[derive(Debug)]
pub struct DockerHosts {
    dir: PathBuf,
    // Dropped after `DockerHosts::drop`, in which the script stops what uses the folder.
    _parent: tempfile::TempDir,
    state: State,
}

#[derive(Debug, Deserialize)]
struct State {
    /// The version and the image store, in words.
    engine: String,
    hosts: Vec<Host>,
    registry: Registry,
    images: Images,
}

#[derive(Debug, Deserialize)]
struct Host {
    socket: PathBuf,
    address: Option<std::net::Ipv4Addr>,
}

#[derive(Debug, Deserialize)]
struct Registry {
    /// `ADDRESS:PORT`.
    address: String,
}

#[derive(Debug, Deserialize)]
struct Images {
    small: ImageReference,
    small2: ImageReference,
    large: ImageReference,
    foreign: ImageReference,
}

impl DockerHosts {
    /// Starts `count` engines without images and a registry with four images. Takes a few seconds.
    pub fn start(count: usize) -> Result<Self> {
        Self::start_on(Engine::Default, count)
    }

    /// As [`Self::start`], with a network namespace for each engine, so that containers on several
    /// engines can publish the same port. The registry listens on an address that all engines
    /// reach.
    pub fn with_bridges(count: usize) -> Result<Self> {
        Self::with_bridges_on(Engine::Default, count)
    }

    /// As [`Self::start`], with a chosen engine.
    pub fn start_on(engine: Engine, count: usize) -> Result<Self> {
        Self::start_with(engine, count, &[])
    }

    /// One host of each [`Engine`]: modern, classic and system.
    pub fn of_each_engine() -> Result<Self> {
        Self::start_with(Engine::Modern, 3, &["--engines", "modern,classic,system"])
    }

    /// As [`Self::with_bridges`], with a chosen engine.
    pub fn with_bridges_on(engine: Engine, count: usize) -> Result<Self> {
        Self::start_with(engine, count, &["--bridges"])
    }

    fn start_with(engine: Engine, count: usize, options: &[&str]) -> Result<Self> {
        let parent = tempfile::Builder::new().prefix("lsd-").tempdir().context("a folder for the engines")?;
        let dir = parent.path().join(FOLDER);
        let mut up = engine.script();
        up.arg("up").arg(count.to_string()).arg("--dir").arg(&dir);
        up.args(["--no-install", "--format", "json", "--large-mib", &LARGE_IMAGE_MIB.to_string()]);
        up.args(["--until-exit-of", &std::process::id().to_string()]).args(options);
        // Created before the script runs, so that dropping it also cleans up after a failed start.
        let mut hosts = Self {
            dir,
            _parent: parent,
            state: State {
                engine: String::new(),
                hosts: Vec::new(),
                registry: Registry { address: String::new() },
                images: placeholder_images(),
            },
        };
        let printed = run(&mut up)?;
        hosts.state =
            serde_json::from_str(&printed).with_context(|| format!("docker-hosts printed {printed:?}"))?;
        eprintln!("the hosts run {}", hosts.state.engine);
        Ok(hosts)
    }

    /// The first number of the engines' version, such as 28.
    pub fn major_version(&self) -> u32 {
        let mut numbers = self.state.engine.split([' ', '.']).filter_map(|word| word.parse().ok());
        numbers.next().expect("docker-hosts prints the version")
    }

    /// Whether the engines keep their images in containerd, as the modern one does.
    pub fn has_containerd_store(&self) -> bool {
        self.state.engine.contains("containerd image store")
    }

    pub fn count(&self) -> usize {
        self.state.hosts.len()
    }

    /// The folder that holds all engines and the registry.
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// The folder of one engine, with `data/`, `exec/` and `log`.
    pub fn engine_dir(&self, engine: usize) -> PathBuf {
        self.dir.join(name(engine))
    }

    /// The socket of one engine.
    pub fn socket(&self, engine: usize) -> &Path {
        &self.state.hosts[engine].socket
    }

    /// The address on which an engine publishes ports.
    ///
    /// # Panics
    /// If the engines were not started by [`Self::with_bridges`].
    pub fn address(&self, engine: usize) -> std::net::Ipv4Addr {
        self.state.hosts[engine].address.expect("the engines have bridges")
    }

    /// `ADDRESS:PORT` of the registry, which never changes: on 127.0.0.1, or on the bridge if the
    /// engines have bridges.
    pub fn registry(&self) -> &str {
        &self.state.registry.address
    }

    /// An image with one small layer.
    pub fn small_image(&self) -> &ImageReference {
        &self.state.images.small
    }

    /// Another small image, which shares no layer with the first.
    pub fn other_small_image(&self) -> &ImageReference {
        &self.state.images.small2
    }

    /// An image with five layers: a busybox and 8 MiB of random data.
    pub fn large_image(&self) -> &ImageReference {
        &self.state.images.large
    }

    /// An image for a processor architecture that no engine supports.
    pub fn foreign_image(&self) -> &ImageReference {
        &self.state.images.foreign
    }

    /// Creates a network in which an engine's containers can publish ports. Without bridges these
    /// engines have none by default. Dropping the value removes it.
    pub fn make_network(&self, engine: usize, name: &str) -> Result<()> {
        run(self.docker(engine).args(["network", "create", name])).map(drop)
    }

    /// The command `docker` for an engine.
    pub fn docker(&self, engine: usize) -> Command {
        let mut docker = Command::new("docker");
        docker.arg("--host").arg(format!("unix://{}", self.socket(engine).display())).stdin(Stdio::null());
        docker
    }

    /// A tag that does not exist, in a repository that does.
    pub fn missing_image(&self) -> ImageReference {
        format!("{}:missing", self.small_image().name()).parse().expect("a well-formed tag")
    }

    /// Stops an engine with SIGTERM and waits until it has exited.
    pub fn stop(&self, engine: usize) -> Result<()> {
        self.script_on("stop", &name(engine))
    }

    /// Kills an engine with SIGKILL and waits until nothing listens on its socket. Its containerd
    /// keeps running, as after a real crash.
    pub fn kill(&self, engine: usize) -> Result<()> {
        self.signal(engine, Signal::KILL)?;
        // The kernel closes the files of a dead process one by one, so connections may break before
        // the listener is gone.
        eventually("the killed engine's socket to refuse connections", Duration::from_secs(10), || {
            UnixStream::connect(self.socket(engine))
                .is_err_and(|error| error.kind() == ErrorKind::ConnectionRefused)
        });
        Ok(())
    }

    /// Freezes an engine with SIGSTOP and waits until all its threads have stopped: connections
    /// stay open, and nothing answers.
    pub fn pause(&self, engine: usize) -> Result<()> {
        self.signal(engine, Signal::STOP)?;
        let pid = self.pid(engine)?.as_raw_nonzero().get().unsigned_abs();
        eventually("the engine's threads to stop", Duration::from_secs(10), || procfs::is_stopped(pid));
        Ok(())
    }

    pub fn resume(&self, engine: usize) -> Result<()> {
        self.signal(engine, Signal::CONT)
    }

    /// Starts a stopped engine again and waits until it answers. It keeps its images.
    pub fn restart(&self, engine: usize) -> Result<()> {
        self.script_on("start", &name(engine))
    }

    /// Mounts a tmpfs over the data folder of a stopped engine, with a size option such as
    /// `size=6m`. This hides the engine's previous data. Dropping the value unmounts it.
    pub fn shrink_disk(&self, engine: usize, size: &str) -> Result<()> {
        run(Command::new("mount")
            .args(["-t", "tmpfs", "-o", size, "tmpfs"])
            .arg(self.engine_dir(engine).join("data")))
        .map(drop)
    }

    /// Resizes the file system that [`Self::shrink_disk`] mounted. The engine may be running.
    pub fn grow_disk(&self, engine: usize, size: &str) -> Result<()> {
        let option = format!("remount,{size}");
        run(Command::new("mount").args(["-o", &option]).arg(self.engine_dir(engine).join("data"))).map(drop)
    }

    pub fn stop_registry(&self) -> Result<()> {
        self.script_on("stop", "registry")
    }

    /// Starts the stopped registry again, on the same port.
    pub fn restart_registry(&self) -> Result<()> {
        self.script_on("start", "registry")
    }

    fn signal(&self, engine: usize, signal: Signal) -> Result<()> {
        let pid = self.pid(engine)?;
        kill_process(pid, signal).with_context(|| format!("cannot signal {pid:?}"))
    }

    fn pid(&self, engine: usize) -> Result<Pid> {
        let path = self.engine_dir(engine).join("process");
        let record =
            std::fs::read_to_string(&path).with_context(|| format!("cannot read {}", path.display()))?;
        let pid = record.split_whitespace().next().and_then(|pid| pid.parse().ok()).and_then(Pid::from_raw);
        pid.with_context(|| format!("{} holds {record:?}, not a process id", path.display()))
    }

    fn script_on(&self, command: &str, operand: &str) -> Result<()> {
        run(script().args([command, operand]).arg("--dir").arg(&self.dir)).map(drop)
    }
}

impl Drop for DockerHosts {
    fn drop(&mut self) {
        if let Err(error) = run(script().arg("down").arg("--dir").arg(&self.dir)) {
            eprintln!(
                "cannot stop the engines in {}; some may still be running: {error:#}",
                self.dir.display()
            );
        }
    }
}

/// The engines' folder inside the temporary one. The path of a unix socket has at most 107 bytes.
const FOLDER: &str = "d";

fn name(engine: usize) -> String {
    format!("host-{}", engine + 1)
}

fn placeholder_images() -> Images {
    let none: ImageReference = "localhost/none".parse().expect("well-formed");
    Images { small: none.clone(), small2: none.clone(), large: none.clone(), foreign: none }
}

fn script() -> Command {
    script_named("docker-hosts")
}

fn script_named(name: &str) -> Command {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../scripts").join(name);
    let mut command = Command::new(path);
    command.stdin(Stdio::null());
    command
}

/// Runs a command and returns its standard output. The error of a failed command holds its standard
/// error.
fn run(command: &mut Command) -> Result<String> {
    let output = command.output().with_context(|| format!("cannot run {:?}", command.get_program()))?;
    if !output.status.success() {
        bail!("{command:?} failed: {}", String::from_utf8_lossy(&output.stderr).trim());
    }
    Ok(String::from_utf8(output.stdout)?)
}
