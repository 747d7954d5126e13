//! Proxies, containers and clients for the tests.

use std::io::{self, ErrorKind};
use std::net::{IpAddr, SocketAddr};
use std::os::fd::AsFd;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering::Relaxed};
use std::time::Duration;

use longshore_core::runtime::JoinHandle;
use longshore_core::{FleetId, NodeId, Runtime};
use longshore_proxy::{Backend, Error, Options, Published, Routes, ServiceRoutes, Setup, Status};
use longshore_raft::transport::pki::Authority;
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpSocket, TcpStream, UdpSocket};
use tokio_util::sync::CancellationToken;

pub(crate) const PORT: u16 = 18080;
pub(crate) const TARGET: u16 = 18000;
/// Only a test that fails waits this long.
const PATIENCE: Duration = Duration::from_secs(30);

pub(crate) async fn soon<T>(future: impl Future<Output = T>) -> T {
    Runtime::timeout(PATIENCE, future).await.expect("it happens in time")
}

pub(crate) async fn until(mut condition: impl AsyncFnMut() -> bool) {
    soon(async {
        while !condition().await {
            Runtime::sleep(Duration::from_millis(10)).await;
        }
    })
    .await;
}

/// Checks that `future` does not resolve for a moment.
pub(crate) async fn stays_pending(future: impl Future) {
    assert!(Runtime::timeout(Duration::from_millis(200), future).await.is_err());
}

/// A loopback address that no other test uses, so that ports can be fixed.
pub(crate) fn own_ip() -> IpAddr {
    static NEXT: AtomicU8 = AtomicU8::new(2);
    let [.., high, low] = std::process::id().to_be_bytes();
    [127, high | 0x80, low, NEXT.fetch_add(1, Relaxed)].into()
}

/// Runs the calling test again in new network and mount namespaces, behind the command `wrapper`.
/// Returns true there, and false here once it has passed or is skipped.
pub(crate) fn is_isolated(wrapper: &str) -> bool {
    const MARK: &str = "LONGSHORE_TEST_ISOLATED";
    if std::env::var_os(MARK).is_some() {
        return true;
    }
    let refusal = shell("unshare -rnm ip link set lo up 2>&1 || true");
    if !refusal.is_empty() {
        crate::skips::skip("namespaces", &refusal);
        return false;
    }
    let script = format!("ip link set lo up && exec {wrapper} \"$@\"");
    let mut command = Command::new("unshare");
    command.args(["-rnm", "sh", "-c", &script, "sh"]).arg(std::env::current_exe().unwrap()).env(MARK, "1");
    let output = command.args(["--exact", std::thread::current().name().unwrap()]).output().unwrap();
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert!(output.status.success() && text.contains("1 passed"), "{text}");
    false
}

/// Records a skip if `nft` is missing.
pub(crate) fn has_nft() -> bool {
    let is_installed = !shell("command -v nft || true").is_empty();
    if !is_installed {
        crate::skips::skip("nft", "nft is missing (Debian package nftables)");
    }
    is_installed
}

pub(crate) fn shell(script: &str) -> String {
    let output = Command::new("sh").args(["-c", script]).output().unwrap();
    assert!(output.status.success(), "{script}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

/// Runs `work` in a namespace. The sockets that it creates stay there.
pub(crate) fn within<T>(name: &str, work: impl FnOnce() -> T) -> T {
    let enter = |file: &std::fs::File| {
        move_into_link_name_space(file.as_fd(), Some(LinkNameSpaceType::Network)).unwrap();
    };
    let own = std::fs::File::open("/proc/thread-self/ns/net").unwrap();
    enter(&std::fs::File::open(format!("/run/netns/{name}")).unwrap());
    let result = work();
    enter(&own);
    result
}

pub(crate) fn fleet() -> Authority {
    Authority::create(FleetId([7; 16])).unwrap()
}

/// One call of `serve`. It ends with the test's runtime.
pub(crate) struct Process {
    pub(crate) stop: CancellationToken,
    pub(crate) task: JoinHandle<Result<(), Error>>,
}

impl Process {
    pub(crate) async fn ended(&mut self) {
        soon(&mut self.task).await.unwrap().unwrap();
    }
}

/// A host with a proxy, and the service `web` of the project `shop` published on [`PORT`].
pub(crate) struct Host {
    pub(crate) node: u64,
    pub(crate) ip: IpAddr,
    pub(crate) folder: tempfile::TempDir,
    pub(crate) setup: Setup,
    pub(crate) routes: Routes,
    pub(crate) process: Process,
    sender: longshore_proxy::RouteSender,
}

impl Host {
    pub(crate) async fn start(fleet: &Authority, node: u64) -> Self {
        let (ip, folder, identity) =
            (own_ip(), tempfile::tempdir().unwrap(), fleet.issue(NodeId(node)).unwrap());
        let setup = Setup {
            listen: (ip, 17403).into(),
            behind_nat: None,
            keys: Vec::new(),
            is_closed: false,
            key_pem: identity.key().to_pem().to_string(),
            certificate_pem: identity.certificate_pem(),
            authority_pem: identity.authority_pem(),
            removed: vec![],
            upstreams: vec![(ip, 15353).into()],
        };
        let web = ServiceRoutes {
            project: "shop".into(),
            name: "web".into(),
            published: vec![Published { ip: Some(ip), port: PORT, target: TARGET, proxy_protocol: false }],
            ..Default::default()
        };
        let (routes, process) = (Routes { services: vec![web.into()], ..Default::default() }, serve(&folder));
        let sender = longshore_proxy::RouteSender::new(folder.path().to_owned());
        let host = Self { node, ip, folder, setup, routes, process, sender };
        until(async || !host.try_apply().await.is_err_and(|error| error.is_absent())).await;
        host
    }

    /// A host that forwards to a second one, which has `backend`.
    pub(crate) async fn pair(backend: &Backend) -> (Self, Self) {
        let fleet = fleet();
        let (mut near, mut far) = (Self::start(&fleet, 1).await, Self::start(&fleet, 2).await);
        far.set_backends(&[backend]).await;
        near.forward_to(&[&far]).await;
        (near, far)
    }

    pub(crate) async fn three() -> [Self; 3] {
        let fleet = fleet();
        [Self::start(&fleet, 1).await, Self::start(&fleet, 2).await, Self::start(&fleet, 3).await]
    }

    /// Starts another process in the folder, and returns the one before.
    pub(crate) fn serve_again(&mut self) -> Process {
        std::mem::replace(&mut self.process, serve(&self.folder))
    }

    pub(crate) async fn stop(&mut self) {
        self.process.stop.cancel();
        self.process.ended().await;
    }

    pub(crate) fn web(&mut self) -> &mut ServiceRoutes {
        &mut self.routes.services[0]
    }

    pub(crate) async fn try_apply(&self) -> Result<Status, Error> {
        self.sender.apply(&self.setup, &self.routes.clone().into()).await
    }

    pub(crate) async fn apply(&self) -> Status {
        self.try_apply().await.unwrap()
    }

    pub(crate) async fn set_backends(&mut self, backends: &[&Backend]) -> Status {
        self.web().backends = backends.iter().copied().cloned().collect();
        self.apply().await
    }

    pub(crate) async fn forward_to(&mut self, others: &[&Self]) {
        self.routes.peers = others.iter().map(|other| (other.node, other.setup.listen)).collect();
        self.web().nodes = others.iter().map(|other| other.node).collect();
        self.apply().await;
    }

    pub(crate) async fn connect(&self) -> TcpStream {
        TcpStream::connect((self.ip, PORT)).await.unwrap()
    }

    /// The name of the [`echo`] container that a new connection reaches.
    pub(crate) async fn served_by(&self) -> char {
        exchange(self.connect().await).await.unwrap()
    }
}

fn serve(folder: &tempfile::TempDir) -> Process {
    let (options, stop) = (Options { folder: folder.path().into() }, CancellationToken::new());
    Process { task: Runtime::spawn(longshore_proxy::serve(options, stop.clone())), stop }
}

/// A container whose connections the test accepts.
pub(crate) async fn container(name: char) -> (Backend, TcpListener) {
    let ip = own_ip();
    let backend = Backend { id: name.into(), ip, ports: Default::default(), way_back: None, only_port: None };
    (backend, TcpListener::bind((ip, TARGET)).await.unwrap())
}

/// A container that sends its name, and then what it receives.
pub(crate) async fn echo(name: char) -> Backend {
    let (backend, listener) = container(name).await;
    Runtime::run_task("container", async move {
        loop {
            let Ok((mut stream, _)) = listener.accept().await else {
                Runtime::sleep(Duration::from_millis(10)).await;
                continue;
            };
            Runtime::run_task("echo", async move {
                let (mut from, mut to) = stream.split();
                let _ = to.write_u8(name as u8).await;
                let _ = tokio::io::copy(&mut from, &mut to).await;
            });
        }
    });
    backend
}

/// Sends a request to an [`echo`] container, checks that it arrives once, and returns the name.
pub(crate) async fn exchange(mut stream: TcpStream) -> io::Result<char> {
    stream.write_all(b"request").await?;
    stream.shutdown().await?;
    let mut reply = Vec::new();
    soon(stream.read_to_end(&mut reply)).await?;
    assert_eq!(&reply[1..], b"request");
    Ok(reply[0].into())
}

/// Returns `stream` once an [`echo`] container has answered.
pub(crate) async fn established(mut stream: TcpStream) -> TcpStream {
    soon(stream.read_u8()).await.unwrap();
    stream
}

pub(crate) async fn assert_echoes(stream: &mut TcpStream) {
    stream.write_u64(25).await.unwrap();
    assert_eq!(soon(stream.read_u64()).await.unwrap(), 25);
}

pub(crate) async fn assert_reset(stream: &mut TcpStream) {
    assert_eq!(
        soon(stream.read(&mut [0])).await.map_err(|error| error.kind()),
        Err(ErrorKind::ConnectionReset)
    );
}

pub(crate) async fn connect_from(source: IpAddr, to: SocketAddr) -> io::Result<TcpStream> {
    let socket = TcpSocket::new_v4()?;
    socket.bind((source, 0).into())?;
    socket.connect(to).await
}

/// Passes one proxy's packets to `far` and back, and drops them once the token is cancelled.
pub(crate) async fn cable(far: SocketAddr) -> (SocketAddr, CancellationToken) {
    let socket = Arc::new(UdpSocket::bind((own_ip(), 0)).await.unwrap());
    let (address, cut) = (socket.local_addr().unwrap(), CancellationToken::new());
    let is_cut = cut.clone();
    Runtime::run_task("cable", async move {
        let (mut packet, mut near) = (vec![0; 2048], far);
        while let Ok((len, from)) = socket.recv_from(&mut packet).await {
            near = if from == far { near } else { from };
            if !is_cut.is_cancelled() {
                let _ = socket.send_to(&packet[..len], if from == far { near } else { far }).await;
            }
        }
    });
    (address, cut)
}
