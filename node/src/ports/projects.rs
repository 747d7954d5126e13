//! What projects need of a host besides containers: networks, files, and the proxy.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Read};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::SystemTime;

use longshore_model::container::{Attachment, NetworkSpec, SecretMount, VolumeSpec};
pub use longshore_proxy as proxy;
use longshore_storage::BlobReader;
use tokio::io::{AsyncRead, AsyncWrite};

use super::mirrors::MirrorHost;
use super::project_data::DataHost;
use crate::docker::{BoxFuture, Confinement, ContainerDetails, EngineError};

/// The result of a call.
pub type HostResult<'a, T> = BoxFuture<'a, Result<T, EngineError>>;

/// A TCP connection to a container.
pub trait PortConnection: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> PortConnection for T {}

/// The state of a container's log file. It changes with each new line.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LogStamp {
    pub bytes: u64,
    pub modified: SystemTime,
}

/// A file or folder that a host keeps for a project.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Place {
    /// The mount with this number in a version of a service.
    Files { project: String, version: u64, number: usize },
    /// It stays when the project is removed. `path` is relative.
    Data { project: String, path: String },
}

/// Reads an archive from its start. Blocks.
pub(crate) struct Sequential(BlobReader, u64);

impl Sequential {
    pub(crate) fn new(archive: BlobReader) -> Self {
        Self(archive, 0)
    }
}

impl Read for Sequential {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let piece = self.0.piece(self.1, buffer.len()).map_err(io::Error::other)?;
        buffer[..piece.len()].copy_from_slice(&piece);
        self.1 += piece.len() as u64;
        Ok(piece.len())
    }
}

/// What one project still needs on a host.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct InUse {
    pub networks: BTreeSet<String>,
    pub versions: BTreeSet<u64>,
}

/// The host of a node's engine. All calls can be repeated.
pub trait ProjectHost: Send + Sync + 'static {
    /// Its part for data outside named volumes.
    fn data(&self) -> &dyn DataHost;
    /// Its part for mirrored images. `None`: it has no engine.
    fn mirrors(&self) -> Option<&dyn MirrorHost> {
        None
    }

    /// Creates a network for a project, unless it exists. Fails if an external one is missing.
    fn ensure_network<'a>(&'a self, project: &'a str, network: &'a NetworkSpec) -> HostResult<'a, ()>;
    /// The project, of a fleet or of Compose, for which a network was created.
    fn project_of_network<'a>(&'a self, _network: &'a str) -> HostResult<'a, Option<String>> {
        Box::pin(std::future::ready(Ok(None)))
    }
    /// Addresses in the subnet of a network that the engine gives out last, the safest first. None
    /// if the host cannot forward between the network's containers.
    fn spare_addresses<'a>(&'a self, _network: &'a str) -> HostResult<'a, Vec<Ipv4Addr>> {
        Box::pin(std::future::ready(Ok(Vec::new())))
    }
    /// Like [`Self::ensure_network`], for a volume.
    fn ensure_volume<'a>(&'a self, volume: &'a VolumeSpec) -> HostResult<'a, ()>;
    /// How a volume was created. `None`: there is none.
    fn volume_settings<'a>(&'a self, name: &'a str) -> HostResult<'a, Option<VolumeSpec>>;
    /// Writes a file into a container, with the target, owner and mode of `mount`.
    fn copy_file<'a>(
        &'a self,
        container: &'a str,
        mount: &'a SecretMount,
        value: &'a [u8],
    ) -> HostResult<'a, ()>;
    /// Connects a container that has not started to a further network.
    fn connect<'a>(&'a self, container: &'a str, attachment: &'a Attachment) -> HostResult<'a, ()>;
    /// Fails if the name is taken.
    fn rename<'a>(&'a self, container: &'a str, name: &'a str) -> HostResult<'a, ()>;
    /// `None`: there is no such container.
    fn details<'a>(&'a self, container: &'a str) -> HostResult<'a, Option<ContainerDetails>>;
    /// The absolute path of a place, if that exists.
    fn find<'a>(&'a self, place: &'a Place) -> HostResult<'a, Option<String>>;
    /// Creates a place, whole or not at all, and returns its path. It is the only entry at the top
    /// of the tar `content`, or an empty folder.
    fn create<'a>(&'a self, place: &'a Place, content: Option<BlobReader>) -> HostResult<'a, String>;
    /// Writes a secret to a file in memory, and returns its path. `place` is [`Place::Files`].
    fn write_secret<'a>(
        &'a self,
        place: &'a Place,
        mount: &'a SecretMount,
        value: &'a [u8],
    ) -> HostResult<'a, String>;
    /// Writes a secret again, to the path and with the owner that a container expects.
    fn renew_secret<'a>(
        &'a self,
        _container: &'a str,
        place: &'a Place,
        mount: &'a SecretMount,
        value: &'a [u8],
    ) -> HostResult<'a, String> {
        self.write_secret(place, mount, value)
    }
    /// Removes the networks, files and secrets that are not in use, of all projects. Data stays.
    fn collect<'a>(&'a self, in_use: &'a BTreeMap<String, InUse>) -> HostResult<'a, ()>;
    /// Gives the proxy its routes, and starts it if necessary. The error says why it is down.
    fn route<'a>(
        &'a self,
        setup: &'a proxy::Setup,
        routes: &'a Arc<proxy::Routes>,
    ) -> BoxFuture<'a, Result<proxy::Status, String>>;
    /// The engine's last start, on its own clock. `None`: it cannot tell.
    fn engine_start_unix_ms(&self) -> HostResult<'_, Option<u64>>;
    /// The address on which the engine publishes ports by default. `None`: all.
    fn default_ip(&self) -> HostResult<'_, Option<IpAddr>> {
        Box::pin(std::future::ready(Ok(None)))
    }
    /// Whether the engine is rootless. Then the host cannot reach the bridges of its containers.
    fn is_rootless(&self) -> HostResult<'_, bool>;

    /// Whether the engine writes a container's output to a file that grows without end.
    fn has_endless_log<'a>(&'a self, _container: &'a str) -> HostResult<'a, bool> {
        Box::pin(std::future::ready(Ok(false)))
    }
    /// The host adapts the places that it creates to this, and the labels of secrets.
    fn confinement(&self) -> HostResult<'_, Confinement> {
        Box::pin(std::future::ready(Ok(Confinement::default())))
    }
    /// The process that has a port, such as `nginx (process 812)`, if the proxy can tell.
    fn port_user(&self, port: u16) -> BoxFuture<'_, Option<String>>;
    /// The TCP ports on which a container takes connections from others, if this host can tell.
    fn listening_ports(&self, container: &str, details: &ContainerDetails)
    -> BoxFuture<'_, Option<Vec<u16>>>;
    /// `None`: this host cannot tell whether the container has printed more.
    fn log_stamp(&self, _details: &ContainerDetails) -> BoxFuture<'_, Option<LogStamp>> {
        Box::pin(std::future::ready(None))
    }
    /// Connects to a TCP port of a running container, and never to anything else.
    fn connect_to_port<'a>(
        &'a self,
        _container: &'a str,
        _port: u16,
    ) -> HostResult<'a, Box<dyn PortConnection>> {
        let reason = "this host cannot connect to its containers".to_owned();
        Box::pin(std::future::ready(Err(EngineError::Host { reason })))
    }
    /// Whether another host's proxy answers this host's. False if this host has none.
    fn proxy_answers(&self, address: SocketAddr) -> BoxFuture<'_, bool>;
    /// Gives the proxy the certificates that its status has asked for. It asks again after a
    /// failure.
    fn store_certificates(&self, by_hash: BTreeMap<String, String>) -> BoxFuture<'_, ()>;
    /// The last requests for a project's names that the proxy has accepted.
    fn access_log(&self, query: proxy::LogQuery) -> BoxFuture<'_, Vec<proxy::LogLine<'static>>>;
    /// Watches the proxy. Resolves when it has replaced one that was silent for 10 s.
    fn replace_frozen_proxy(&self) -> BoxFuture<'_, ()> {
        Box::pin(std::future::pending())
    }
    /// Ends the proxy, if there is one.
    fn end_proxy(&self) -> BoxFuture<'_, ()>;
}
