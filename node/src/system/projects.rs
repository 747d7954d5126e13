//! This host, for the containers of projects.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use longshore_core::Runtime;
use longshore_model::container::{Attachment, NetworkSpec, SecretMount, VolumeSpec};
use longshore_storage::BlobReader;
use zeroize::Zeroizing;

use super::folders::Folders;
use super::listening::Listeners;
use super::mirrors::LocalMirrors;
use super::project_data::LocalData;
use super::project_files::ProjectFiles;
use super::proxy::ProxyProcess;
use super::{forwarding, project_secrets};
use crate::docker::{BollardEngine, BoxFuture, Confinement, ContainerDetails, ContainerEngine, EngineError};
use crate::ports::mirrors::MirrorHost;
use crate::ports::{DataHost, HostResult, InUse, LogStamp, Place, PortConnection, ProjectHost, proxy};

/// The real [`ProjectHost`].
#[derive(Debug)]
pub struct LocalHost {
    /// `None`: the node has no engine. It still has a proxy.
    engine: Option<BollardEngine>,
    /// The data folder. It tells the networks of nodes apart that share an engine.
    owner: String,
    files: ProjectFiles,
    data: LocalData,
    mirrors: Option<LocalMirrors>,
    proxy: ProxyProcess,
    listeners: Arc<Listeners>,
    creating_network: tokio::sync::Mutex<()>,
    /// The two kinds of engines have different sockets, so this never changes.
    is_rootless: tokio::sync::OnceCell<bool>,
}

impl LocalHost {
    /// Touches nothing. Without an `engine`, only the proxy works.
    pub fn new(data_dir: &Path, engine: Option<BollardEngine>) -> Self {
        let data_dir = std::path::absolute(data_dir).unwrap_or_else(|_| data_dir.to_owned());
        let (owner, files) = (data_dir.display().to_string(), ProjectFiles::new(&data_dir));
        Self {
            data: LocalData {
                engine: engine.clone(),
                folders: Folders::new(&data_dir),
                looking: Default::default(),
            },
            mirrors: engine.clone().map(|engine| LocalMirrors::new(data_dir.clone(), engine)),
            engine,
            owner,
            files,
            proxy: ProxyProcess::new(data_dir),
            listeners: Arc::default(),
            creating_network: Default::default(),
            is_rootless: Default::default(),
        }
    }

    fn engine(&self) -> Result<&BollardEngine, EngineError> {
        self.engine.as_ref().ok_or(EngineError::Disabled)
    }

    async fn with_files<T: Send + 'static>(
        &self,
        work: impl FnOnce(ProjectFiles) -> io::Result<T> + Send + 'static,
    ) -> Result<T, EngineError> {
        let files = self.files.clone();
        let done = Runtime::blocking(move || work(files)).await.flatten();
        done.map_err(|error| EngineError::Host {
            reason: format!("cannot store the files of the service: {error}"),
        })
    }
}

fn text(path: PathBuf) -> String {
    path.display().to_string()
}

impl ProjectHost for LocalHost {
    fn mirrors(&self) -> Option<&dyn MirrorHost> {
        self.mirrors.as_ref().map(|mirrors| mirrors as _)
    }

    fn data(&self) -> &dyn DataHost {
        &self.data
    }

    fn ensure_network<'a>(&'a self, project: &'a str, network: &'a NetworkSpec) -> HostResult<'a, ()> {
        Box::pin(async move {
            let _alone = self.creating_network.lock().await;
            self.engine()?.ensure_network(&self.owner, project, network).await
        })
    }

    fn project_of_network<'a>(&'a self, network: &'a str) -> HostResult<'a, Option<String>> {
        Box::pin(async move { self.engine()?.project_of_network(network).await })
    }

    fn spare_addresses<'a>(&'a self, network: &'a str) -> HostResult<'a, Vec<std::net::Ipv4Addr>> {
        Box::pin(async move {
            // The bridges of a rootless engine, and of one in a virtual machine, are not the host's.
            let is_here = |gateway| std::net::UdpSocket::bind((gateway, 0)).is_ok();
            let found =
                self.engine()?.spare_addresses(network).await?.filter(|(gateway, _)| is_here(*gateway));
            let is_rootless = self.is_rootless().await?;
            Ok(found.filter(|_| !is_rootless).map(|(_, spare)| spare).unwrap_or_default())
        })
    }

    fn ensure_volume<'a>(&'a self, volume: &'a VolumeSpec) -> HostResult<'a, ()> {
        Box::pin(async move { self.engine()?.ensure_volume(volume).await })
    }

    fn volume_settings<'a>(&'a self, name: &'a str) -> HostResult<'a, Option<VolumeSpec>> {
        Box::pin(async move { self.engine()?.volume_settings(name).await })
    }

    fn copy_file<'a>(
        &'a self,
        container: &'a str,
        mount: &'a SecretMount,
        value: &'a [u8],
    ) -> HostResult<'a, ()> {
        Box::pin(async move {
            let tar = project_secrets::tar_of(mount, value).map_err(|error| EngineError::Host {
                reason: format!("cannot write {}: {error}", mount.target),
            })?;
            self.engine()?.unpack_in(container, tar).await
        })
    }

    fn connect<'a>(&'a self, container: &'a str, attachment: &'a Attachment) -> HostResult<'a, ()> {
        Box::pin(async move { self.engine()?.connect_container(container, attachment).await })
    }

    fn rename<'a>(&'a self, container: &'a str, name: &'a str) -> HostResult<'a, ()> {
        Box::pin(async move { self.engine()?.rename_container(container, name).await })
    }

    fn has_endless_log<'a>(&'a self, container: &'a str) -> HostResult<'a, bool> {
        Box::pin(async move { self.engine()?.has_endless_log(container).await })
    }

    fn details<'a>(&'a self, container: &'a str) -> HostResult<'a, Option<ContainerDetails>> {
        Box::pin(async move { self.engine()?.container_details(container).await })
    }

    fn find<'a>(&'a self, place: &'a Place) -> HostResult<'a, Option<String>> {
        let place = place.clone();
        Box::pin(self.with_files(move |files| Ok(files.find(&place)?.map(text))))
    }

    fn create<'a>(&'a self, place: &'a Place, content: Option<BlobReader>) -> HostResult<'a, String> {
        let place = place.clone();
        Box::pin(async move {
            let confinement = self.confinement().await?;
            self.with_files(move |files| files.create(&place, content, confinement).map(text)).await
        })
    }

    fn write_secret<'a>(
        &'a self,
        place: &'a Place,
        mount: &'a SecretMount,
        value: &'a [u8],
    ) -> HostResult<'a, String> {
        let (place, mount, value) = (place.clone(), mount.clone(), Zeroizing::new(value.to_vec()));
        Box::pin(async move {
            let confinement = self.confinement().await?;
            let write = move |path| project_secrets::write(path, &mount, &value, confinement);
            self.with_files(move |files| files.in_memory(&place).and_then(write).map(text)).await
        })
    }

    fn renew_secret<'a>(
        &'a self,
        container: &'a str,
        place: &'a Place,
        mount: &'a SecretMount,
        value: &'a [u8],
    ) -> HostResult<'a, String> {
        let (place, value) = (place.clone(), Zeroizing::new(value.to_vec()));
        Box::pin(async move {
            let (mounts, userns) = self.engine()?.mounts_of(container).await?;
            let confinement = self.confinement().await?;
            let mount = confinement.secret_on_host(mount, userns.as_deref());
            let write = move |path| project_secrets::write(path, &mount, &value, confinement);
            let sources: Vec<PathBuf> = mounts.into_iter().map(|it| it.source.into()).collect();
            self.with_files(move |files| files.in_memory_as(&place, &sources).and_then(write).map(text)).await
        })
    }

    fn collect<'a>(&'a self, in_use: &'a BTreeMap<String, InUse>) -> HostResult<'a, ()> {
        Box::pin(async move {
            let (Some(engine), used) = (&self.engine, in_use.clone()) else { return Ok(()) };
            self.with_files(move |files| files.collect(&used)).await?;
            let mut result = Ok(());
            for (name, _) in engine.networks_of(&self.owner).await? {
                // Projects can share a network by its name.
                if !in_use.values().any(|used| used.networks.contains(&name)) {
                    result = result.and(engine.remove_network(&name).await);
                }
            }
            result
        })
    }

    fn route<'a>(
        &'a self,
        setup: &'a proxy::Setup,
        routes: &'a Arc<proxy::Routes>,
    ) -> BoxFuture<'a, Result<proxy::Status, String>> {
        Box::pin(self.proxy.route(setup, routes))
    }

    fn engine_start_unix_ms(&self) -> HostResult<'_, Option<u64>> {
        Box::pin(async move { self.engine()?.started_unix_ms().await })
    }

    fn default_ip(&self) -> HostResult<'_, Option<std::net::IpAddr>> {
        Box::pin(async move { self.engine()?.default_ip().await })
    }

    fn is_rootless(&self) -> HostResult<'_, bool> {
        Box::pin(async move {
            let engine = self.engine()?;
            self.is_rootless.get_or_try_init(|| engine.is_rootless()).await.copied()
        })
    }

    fn confinement(&self) -> HostResult<'_, Confinement> {
        // Not cached: a restart of the engine can change it.
        Box::pin(async move { Ok(self.engine()?.info().await?.confinement) })
    }

    fn store_certificates(&self, by_hash: BTreeMap<String, String>) -> BoxFuture<'_, ()> {
        Box::pin(self.proxy.store(by_hash))
    }

    fn access_log(&self, query: proxy::LogQuery) -> BoxFuture<'_, Vec<proxy::LogLine<'static>>> {
        Box::pin(self.proxy.access_log(query))
    }

    fn port_user(&self, port: u16) -> BoxFuture<'_, Option<String>> {
        Box::pin(self.proxy.port_user(port))
    }

    fn listening_ports(
        &self,
        container: &str,
        details: &ContainerDetails,
    ) -> BoxFuture<'_, Option<Vec<u16>>> {
        // In the network of the host or of another container, the listener may be another program.
        let (id, pid) = (container.to_owned(), details.pid.filter(|_| !details.endpoints.is_empty()));
        let listeners = Arc::clone(&self.listeners);
        let read = move || listeners.ports_of(&id, pid?);
        Box::pin(async { Runtime::blocking(read).await.ok().flatten() })
    }

    fn log_stamp(&self, details: &ContainerDetails) -> BoxFuture<'_, Option<LogStamp>> {
        let file = details.log_file.clone();
        let read = move || {
            let metadata = std::fs::metadata(file?).ok()?;
            Some(LogStamp { bytes: metadata.len(), modified: metadata.modified().ok()? })
        };
        Box::pin(async { Runtime::blocking(read).await.ok().flatten() })
    }

    fn connect_to_port<'a>(
        &'a self,
        container: &'a str,
        port: u16,
    ) -> HostResult<'a, Box<dyn PortConnection>> {
        Box::pin(forwarding::connect(self, container, port))
    }

    fn proxy_answers(&self, address: std::net::SocketAddr) -> BoxFuture<'_, bool> {
        Box::pin(self.proxy.probe(address))
    }

    fn replace_frozen_proxy(&self) -> BoxFuture<'_, ()> {
        Box::pin(self.proxy.replace_when_frozen())
    }

    fn end_proxy(&self) -> BoxFuture<'_, ()> {
        Box::pin(self.proxy.end())
    }
}
