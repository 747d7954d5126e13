//! The process `longshore proxy`: how it runs, and how a node starts and replaces it.

use std::io;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;

use longshore_api::command::signals;
use longshore_core::{Instant, Runtime};
use parking_lot::Mutex;
use rustix::process::{Pid, Signal, kill_process};
use tokio::process::Command;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

use crate::host::awake;
use crate::ports::{VERSION, proxy};

/// The proxy's folder in the data folder, and its log there if systemd does not run it.
pub(super) const FOLDER: &str = "proxy";
const LOG: &str = "proxy.log";
/// How long a new proxy may take to answer, and the shortest time between two starts.
const START_TIMEOUT: Duration = Duration::from_secs(3);
const START_POLL: Duration = Duration::from_millis(20);
/// The same time between two attempts to replace a proxy of another release.
const UPDATE_PAUSE: Duration = Duration::from_secs(60);
/// The node pings its proxy after this much silence. A healthy proxy calls every second.
const QUIET_MAX: Duration = Duration::from_millis(1_500);
/// A proxy that is silent for so long is frozen.
const SILENCE_MAX: Duration = Duration::from_secs(10);
/// The last part of that time begins only once the proxy's disk has taken a write.
const LAST_CHANCE: Duration = Duration::from_secs(1);

/// Settings of its unit. It listens on low ports, adds addresses, tests the firewall, and reads in
/// `/proc` which process has a port.
const UNIT: [&str; 14] = [
    "Description=Longshore's proxy for the published ports and the names of services",
    // At a shutdown it ends after the servers of mirrored images, which end before the guard.
    "Before=longshore-guard.service",
    "After=network.target",
    "Restart=on-failure",
    "RestartSec=100ms",
    "LimitNOFILE=1048576",
    "OOMScoreAdjust=-500",
    "ProtectSystem=strict",
    "PrivateDevices=yes",
    "NoNewPrivileges=yes",
    "CapabilityBoundingSet=CAP_NET_BIND_SERVICE CAP_NET_ADMIN CAP_NET_RAW CAP_SYS_PTRACE CAP_DAC_READ_SEARCH",
    "RestrictAddressFamilies=AF_UNIX AF_INET AF_INET6 AF_NETLINK AF_PACKET",
    "MemoryDenyWriteExecute=yes",
    "SystemCallFilter=@system-service",
];

/// Runs the proxy of a data folder until it gets a signal, is replaced or shut down, or the folder
/// is removed.
///
/// # Errors
/// If it cannot use its folder.
pub async fn serve(data_dir: &Path) -> io::Result<()> {
    let (folder, stop) = (data_dir.join(FOLDER), CancellationToken::new());
    let watch = async {
        let removed = async {
            while data_dir.try_exists().unwrap_or(true) {
                Runtime::sleep(Duration::from_secs(1)).await;
            }
        };
        tokio::select! {
            biased;
            Ok(_) = signals::stop_requested() => {}
            () = removed => {}
        }
        stop.cancel();
        std::future::pending().await
    };
    tokio::select! {
        biased;
        ended = proxy::serve(proxy::Options { folder }, stop.clone()) => ended.map_err(io::Error::other),
        never = watch => never,
    }
}

/// The proxy of a node.
#[derive(Debug)]
pub(super) struct ProxyProcess {
    data_dir: PathBuf,
    /// Read at the node's start: after an upgrade, `/proc` shows the old file as deleted.
    program: io::Result<PathBuf>,
    started: Mutex<Option<Instant>>,
    /// The proxy's last sign of life, or when it was first needed. `None`: none is needed.
    heard: Mutex<Option<Instant>>,
    needed: Notify,
    sender: proxy::RouteSender,
}

impl ProxyProcess {
    pub(super) fn new(data_dir: PathBuf) -> Self {
        let sender = proxy::RouteSender::new(data_dir.join(FOLDER));
        Self {
            data_dir,
            sender,
            program: std::env::current_exe(),
            started: Mutex::default(),
            heard: Mutex::default(),
            needed: Notify::new(),
        }
    }

    pub(super) async fn route(
        &self,
        setup: &proxy::Setup,
        routes: &Arc<proxy::Routes>,
    ) -> Result<proxy::Status, String> {
        self.heard.lock().get_or_insert_with(Instant::now);
        self.needed.notify_waiters();
        let first = self.sender.apply(setup, routes).await;
        if first.is_ok() {
            self.note_life();
        }
        let pause = match &first {
            Ok(status) if status.version != VERSION => UPDATE_PAUSE,
            Err(error) if error.is_absent() => START_TIMEOUT,
            _ => Duration::MAX,
        };
        if pause == Duration::MAX || self.started.lock().is_some_and(|at| at.elapsed() < pause) {
            return first.map_err(|error| format!("it does not answer: {error}"));
        }
        let started = *self.started.lock().insert(Instant::now());
        self.start().await.map_err(|error| format!("it cannot be started: {error}"))?;
        loop {
            Runtime::sleep(START_POLL).await;
            match self.sender.apply(setup, routes).await {
                Ok(status) if status.version == VERSION => return Ok(status),
                last if started.elapsed() > START_TIMEOUT => {
                    return last.map_err(|error| format!("it has not started: {error}"));
                }
                _ => {}
            }
        }
    }

    fn note_life(&self) {
        self.heard.lock().iter_mut().for_each(|at| *at = Instant::now());
    }

    /// Resolves when it has replaced a frozen proxy. It does not depend on [`Self::route`], whose
    /// caller may wait for the engine.
    pub(super) async fn replace_when_frozen(&self) {
        loop {
            let heard = *self.heard.lock();
            match heard.map(|at| QUIET_MAX.saturating_sub(at.elapsed())) {
                None => self.needed.notified().await,
                Some(rest) if !rest.is_zero() => Runtime::sleep(rest).await,
                Some(_) => {
                    let is_replaced = self.replace_if_silent().await;
                    self.note_life();
                    if is_replaced {
                        return;
                    }
                }
            }
        }
    }

    async fn replace_if_silent(&self) -> bool {
        let folder = self.data_dir.join(FOLDER);
        let Ok(mut ping) = proxy::Ping::send(&folder).await else { return false };
        let patience = async {
            awake::sleep(SILENCE_MAX - QUIET_MAX - LAST_CHANCE).await;
            // A proxy that waits for its disk still serves, and a new one could not start.
            let data_dir = self.data_dir.clone();
            let _ = Runtime::blocking(move || super::disks::write_probe(&data_dir)).await;
            awake::sleep(LAST_CHANCE).await;
        };
        tokio::select! {
            biased;
            () = ping.ended() => return false,
            () = patience => {}
        }
        if let Err(error) = self.kill(ping.process()) {
            tracing::warn!(%error, "the proxy is frozen, and cannot be ended; kill `longshore proxy`");
            return false;
        }
        // The kernel closes the connection together with the proxy's other sockets.
        ping.ended().await;
        // systemd or a call of `route` may start one too. Then the later one takes over.
        let is_starting = self.started.lock().is_some_and(|at| at.elapsed() < START_TIMEOUT);
        if !is_starting && self.heard.lock().is_some() {
            *self.started.lock() = Some(Instant::now());
            if let Err(error) = self.start().await {
                tracing::warn!(%error, "cannot start a proxy in place of the frozen one; retrying");
            }
        }
        true
    }

    /// Kills the process only if it is a proxy of this data folder: see [`proxy::Ping::process`].
    fn kill(&self, process: Option<i32>) -> io::Result<()> {
        let unknown = || io::Error::other("its process is not known");
        let process = process.and_then(Pid::from_raw).ok_or_else(unknown)?;
        let command = std::fs::read(format!("/proc/{}/cmdline", process.as_raw_nonzero()))?;
        let has = |word: &[u8]| command.split(|byte| *byte == 0).any(|it| it == word);
        if !has(b"proxy") || !has(self.data_dir.as_os_str().as_bytes()) {
            return Err(unknown());
        }
        Ok(kill_process(process, Signal::KILL)?)
    }

    /// systemd ends all processes of a unit with it, so there the proxy gets a unit of its own.
    async fn start(&self) -> io::Result<()> {
        let program = self.program.as_ref().map_err(|error| io::Error::other(error.to_string()))?;
        let arguments = ["proxy".as_ref(), "--data-dir".as_ref(), self.data_dir.as_os_str()];
        if super::notify::is_system_unit() {
            let mut unit = Command::new("systemd-run");
            // An old proxy goes on beside the new one until its last connection ends.
            unit.args([
                "--quiet",
                "--collect",
                &format!("--unit=longshore-proxy-{:08x}", Runtime::random_u64() as u32),
            ]);
            unit.args(UNIT.map(|setting| format!("--property={setting}")));
            unit.arg(format!("--property=ReadWritePaths={:?}", self.data_dir));
            match unit.arg(program).args(arguments).stdin(Stdio::null()).output().await {
                Ok(output) if output.status.success() => return Ok(()),
                failed => {
                    let why = failed.map_or_else(
                        |it| it.to_string(),
                        |it| String::from_utf8_lossy(&it.stderr).into_owned(),
                    );
                    tracing::warn!(
                        why = why.trim(),
                        "systemd does not start the proxy; it may end with this node"
                    );
                }
            }
        }
        let log = {
            use std::os::unix::fs::OpenOptionsExt;
            std::fs::OpenOptions::new().append(true).create(true).mode(0o600).open(self.data_dir.join(LOG))?
        };
        let mut child = Command::new(program);
        // In a group of its own, Ctrl-C in the node's terminal does not reach it.
        child.args(arguments).process_group(0).stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
        child.spawn().map(drop)
    }

    pub(super) async fn store(&self, by_hash: std::collections::BTreeMap<String, String>) {
        if let Err(error) = proxy::store(&self.data_dir.join(FOLDER), by_hash).await {
            tracing::debug!(%error, "cannot give the proxy its certificates; retrying");
        }
    }

    pub(super) async fn access_log(&self, query: proxy::LogQuery) -> Vec<proxy::LogLine<'static>> {
        let folder = self.data_dir.join(FOLDER);
        Runtime::blocking(move || proxy::read_access_log(&folder, &query)).await.unwrap_or_default()
    }

    pub(super) async fn port_user(&self, port: u16) -> Option<String> {
        proxy::port_user(&self.data_dir.join(FOLDER), port).await.ok()?
    }

    pub(super) async fn probe(&self, address: std::net::SocketAddr) -> bool {
        proxy::probe(&self.data_dir.join(FOLDER), address).await.unwrap_or(false)
    }

    pub(super) async fn end(&self) {
        *self.heard.lock() = None;
        match proxy::shut_down(&self.data_dir.join(FOLDER)).await {
            Err(error) if !error.is_absent() => tracing::debug!(%error, "cannot end the proxy"),
            _ => {}
        }
    }
}
