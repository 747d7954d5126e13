//! Programs that some tests need besides the binary under test.
//!
//! If a program is missing, the test fails and names its Debian package, so that a green run means
//! that every test ran. To skip the tests that need a program, list it in `LONGSHORE_TEST_WITHOUT`
//! (comma-separated). Each skip adds a line to the file that `LONGSHORE_TEST_SKIPS` names.

use std::path::{Path, PathBuf};

use crate::docker_hosts::{self, Engine};
use crate::skips;

/// A program or permission that some tests need.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Tool {
    /// Docker Engine, a registry and busybox (Debian packages `docker.io`, `docker-registry` and
    /// `busybox-static`), and root.
    Docker,
    /// As `Docker`, with the engine that `scripts/docker-hosts install` downloads.
    ModernEngine,
    /// Docker Compose, which [`compose`] finds.
    Compose,
    /// docker-py, for Debian's Python.
    DockerPy,
    /// `systemd-analyze`, which knows the system calls that the units allow.
    Systemd,
    /// Root and Debian's apt sources, from which `scripts/app-images` makes images.
    AppImages,
    Strace,
    Faketime,
    /// Prometheus and its `promtool`.
    Prometheus,
    /// Chromium, and a Python with Playwright, which [`browser_python`] finds.
    Browser,
    /// Redis clients: `redis-cli` and `redis-benchmark`, and redis-py and ioredis, which
    /// [`redis_clients`] finds.
    Redis,
    /// The servers of PostgreSQL and Redis, and Python.
    Databases,
    /// Root, for tests of files that another user may not access.
    Root,
    /// `sshd`, `ssh` and `git`.
    Ssh,
    /// pebble, and the clients of `tests/ingress`.
    Web,
    /// SeaweedFS, as an S3 server.
    ObjectStore,
    /// Valkey, and the frameworks of `tests/redis/frameworks`.
    RedisFrameworks,
}

impl Tool {
    fn name(self) -> &'static str {
        match self {
            Self::Docker => "docker",
            Self::ModernEngine => "modern-engine",
            Self::Compose => "compose",
            Self::DockerPy => "docker-py",
            Self::Systemd => "systemd",
            Self::AppImages => "app-images",
            Self::Strace => "strace",
            Self::Ssh => "ssh",
            Self::Web => "web",
            Self::Faketime => "faketime",
            Self::Prometheus => "prometheus",
            Self::Browser => "browser",
            Self::Redis => "redis",
            Self::Databases => "databases",
            Self::Root => "root",
            Self::ObjectStore => "object-store",
            Self::RedisFrameworks => "redis-frameworks",
        }
    }

    fn missing(self) -> Option<String> {
        let lacks = |program: &str, package: &str| {
            which(program).is_none().then(|| format!("{program} is missing (Debian package {package})"))
        };
        let not_root = || (!rustix::process::geteuid().is_root()).then(|| "the test needs root".to_owned());
        match self {
            Self::Docker => docker_hosts::available().err().map(|why| why.to_string()),
            Self::ModernEngine => Engine::Modern.available().err().map(|why| why.to_string()),
            Self::Compose => {
                path_in(COMPOSE).is_none().then(|| format!("{COMPOSE} does not name Docker Compose"))
            }
            Self::AppImages => docker_hosts::app_images_available().err().map(|why| format!("{why:#}")),
            Self::DockerPy => (!Path::new("/usr/lib/python3/dist-packages/docker").exists())
                .then(|| "docker-py is missing (Debian package python3-docker)".to_owned()),
            Self::Systemd => lacks("systemd-analyze", "systemd"),
            Self::Strace => lacks("strace", "strace"),
            Self::Ssh => lacks("sshd", "openssh-server").or_else(|| lacks("git", "git")),
            Self::Web => lacks("pebble", "pebble").or_else(|| lacks("h2load", "nghttp2-client")),
            Self::Prometheus => lacks("promtool", "prometheus"),
            Self::Browser => browser_python()
                .is_none()
                .then(|| format!("{BROWSER} does not name a Python with Playwright")),
            Self::Redis => lacks("redis-benchmark", "redis-tools").or_else(|| {
                path_in(CLIENTS).is_none().then(|| format!("{CLIENTS} does not name a folder with clients"))
            }),
            Self::Faketime => faketime_library()
                .is_none()
                .then(|| "libfaketimeMT.so.1 is missing (Debian package faketime)".to_owned()),
            Self::Databases => lacks("pg_ctlcluster", "postgresql")
                .or_else(|| lacks("redis-server", "redis-server"))
                .or_else(|| lacks("python3", "python3")),
            Self::Root => not_root(),
            Self::RedisFrameworks => [VALKEY, FRAMEWORKS]
                .into_iter()
                .find(|it| std::env::var_os(it).is_none())
                .map(|it| format!("{it} is not set")),
            Self::ObjectStore => {
                std::env::var_os(WEED).is_none().then(|| format!("{WEED} does not name SeaweedFS"))
            }
        }
    }
}

/// Whether the tool is available. If not, and `LONGSHORE_TEST_WITHOUT` lists it, returns false, and
/// the caller skips its test.
///
/// # Panics
/// If the tool is missing and `LONGSHORE_TEST_WITHOUT` does not list it.
#[track_caller]
pub fn have(tool: Tool) -> bool {
    let Some(reason) = tool.missing() else { return true };
    if std::env::var_os(skips::WITHOUT).is_none() {
        skips::fail(tool.name(), &reason);
    }
    skips::skip(tool.name(), &reason);
    false
}

/// Whether Python is installed. If not, the caller skips its test: `scripts/test` installs nothing,
/// and counts the skips.
#[track_caller]
pub fn have_python() -> bool {
    let is_installed = which("python3").is_some();
    if !is_installed {
        skips::skip("python3", "python3 is missing (Debian package python3)");
    }
    is_installed
}

/// `scripts/test all` sets this variable.
const BROWSER: &str = "LONGSHORE_TEST_BROWSER";

/// The Python interpreter that has Playwright.
pub fn browser_python() -> Option<PathBuf> {
    path_in(BROWSER)
}

/// `scripts/test all` sets this variable, too.
const CLIENTS: &str = "LONGSHORE_TEST_CLIENTS";

/// The folder with `bin/python`, which has redis-py, and `node_modules` with ioredis. `None`: the
/// test is skipped, as by [`have`].
#[track_caller]
pub fn redis_clients() -> Option<PathBuf> {
    if have(Tool::Redis) { path_in(CLIENTS) } else { None }
}

/// `scripts/test all` sets this variable, too.
pub(crate) const COMPOSE: &str = "LONGSHORE_TEST_COMPOSE";

/// The program `docker-compose`. `None`: the test is skipped, as by [`have`].
#[track_caller]
pub fn compose() -> Option<PathBuf> {
    if have(Tool::Compose) { path_in(COMPOSE) } else { None }
}

/// The path that a variable names, if it exists.
fn path_in(variable: &str) -> Option<PathBuf> {
    std::env::var_os(variable).map(PathBuf::from).filter(|path| path.exists())
}

/// `scripts/test all` sets these variables, too.
pub(crate) const WEED: &str = "LONGSHORE_TEST_WEED";
pub(crate) const VALKEY: &str = "LONGSHORE_TEST_VALKEY";
pub(crate) const FRAMEWORKS: &str = "LONGSHORE_TEST_FRAMEWORKS";

/// The library that fakes the wall clock of a process when it is preloaded.
pub fn faketime_library() -> Option<PathBuf> {
    let lib = std::fs::read_dir("/usr/lib").ok()?;
    let mut found: Vec<PathBuf> = lib
        .flatten()
        .map(|entry| entry.path().join("faketime/libfaketimeMT.so.1"))
        .filter(|path| path.exists())
        .collect();
    found.sort();
    found.into_iter().next()
}

/// Finds a program in `PATH`, `/usr/sbin` and `/sbin`.
pub fn which(program: &str) -> Option<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    std::env::split_paths(&path)
        .chain(["/usr/sbin", "/sbin"].map(PathBuf::from))
        .map(|dir| dir.join(program))
        .find(|candidate| Path::is_file(candidate))
}
