//! Keeps the UDP sockets: that of the tunnel, and that of DNS.

use std::collections::BTreeMap;
use std::io;
use std::net::UdpSocket;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::net::UnixDatagram;
use std::sync::Arc;

use longshore_core::{NodeId, Runtime};
use longshore_raft::transport::pki::{Identity, Roster};
use longshore_raft::transport::tunnel::{Tunnel, TunnelOptions};

use crate::connection::Shared;
use crate::control::{List, Setup};
use crate::dns::{DATAGRAM_BYTES_MAX, Transport};
use crate::listeners::Served;
use crate::port_users::{self, Protocol};
use crate::sockets::{self, ACCEPT_PAUSE};
use crate::table::DNS_ADDRESS;

/// Why a socket cannot be bound. The reason is looked up once for each kind of error.
#[derive(Debug, Default)]
struct Failure(Option<(u16, io::ErrorKind, String)>);

impl Failure {
    async fn explain(&mut self, port: u16, bound: io::Result<UdpSocket>) -> Result<UdpSocket, String> {
        let known = self.0.take();
        let error = match bound {
            Ok(socket) => return Ok(socket),
            Err(error) => error,
        };
        let why = match known {
            Some((same, kind, why)) if (same, kind) == (port, error.kind()) => why,
            _ => port_users::explain(Protocol::Udp, &[(port, &error)]).await.concat(),
        };
        self.0 = Some((port, error.kind(), why.clone()));
        Err(why)
    }
}

#[derive(Debug, Default)]
pub(crate) struct TunnelSocket {
    running: Option<(Arc<Tunnel>, Setup)>,
    /// A duplicate of the tunnel's socket, for a successor.
    socket: Option<UdpSocket>,
    /// The socket of the process before this one, and the way to pass its packets on.
    inherited: Option<(UdpSocket, UnixDatagram)>,
    failure: Failure,
}

impl TunnelSocket {
    pub(crate) fn adopt(&mut self, socket: OwnedFd, predecessor: OwnedFd) {
        self.inherited = Some((socket.into(), predecessor.into()));
    }

    pub(crate) fn socket(&self) -> Option<BorrowedFd<'_>> {
        self.socket.as_ref().map(AsFd::as_fd)
    }

    pub(crate) fn set_peers(&self, list: &List) {
        if let Some((tunnel, _)) = &self.running {
            tunnel.set_peers(&list.routes.peers, &list.setup.removed);
        }
    }

    /// Starts the tunnel unless it runs with this setup. The error is a sentence for the operator.
    pub(crate) async fn update(&mut self, list: &List, shared: &Arc<Shared>) -> Result<(), String> {
        if let Some((tunnel, setup)) = &mut self.running
            && (setup.listen, &setup.key_pem) == (list.setup.listen, &list.setup.key_pem)
        {
            if *setup != list.setup {
                let identity = identity_of(&list.setup)?;
                tunnel.update_identity(&identity, identity.roster());
                setup.clone_from(&list.setup);
            }
            return Ok(());
        }
        self.close(shared).await;
        let started = self.start(&list.setup, shared).await;
        let listen = list.setup.listen;
        let tunnel =
            started.map_err(|why| format!("other hosts cannot be reached from UDP {listen}: {why}"))?;
        self.running = Some((tunnel.clone(), list.setup.clone()));
        self.set_peers(list);
        shared.router.set_tunnel(Some(tunnel));
        Ok(())
    }

    async fn start(&mut self, setup: &Setup, shared: &Arc<Shared>) -> Result<Arc<Tunnel>, String> {
        let (socket, predecessor) = self.inherited.take().unzip();
        let identity = identity_of(setup)?;
        let bound = match (socket.map_or_else(|| UdpSocket::bind(setup.listen), Ok), setup.behind_nat) {
            (Err(error), Some(inner)) if error.kind() == io::ErrorKind::AddrNotAvailable => {
                UdpSocket::bind(inner)
            }
            (bound, _) => bound,
        };
        let socket = self.failure.explain(setup.listen.port(), bound).await?;
        sockets::enlarge_buffers(&socket);
        let duplicate = socket.try_clone().map_err(|error| error.to_string())?;
        // Weak, since the router holds the tunnel.
        let (stop, shared) = (shared.abort.clone(), Arc::downgrade(shared));
        let handler = Box::new(move |incoming| {
            if let Some(shared) = shared.upgrade() {
                shared.start(shared.clone().serve_peer(incoming));
            }
        });
        let tunnel = Tunnel::start(TunnelOptions { identity, socket, predecessor, handler, stop });
        self.socket = tunnel.is_ok().then_some(duplicate);
        tunnel.map_err(|error| error.to_string())
    }

    /// From now on, the tunnel's packets come from `successor`.
    pub(crate) async fn retire(&mut self, successor: OwnedFd, shared: &Shared) {
        self.socket = None;
        if self.running.as_ref().is_some_and(|(tunnel, _)| tunnel.retire(successor.into()).is_err()) {
            self.close(shared).await;
        }
    }

    pub(crate) async fn close(&mut self, shared: &Shared) {
        self.socket = None;
        if let Some((tunnel, _)) = self.running.take() {
            shared.router.set_tunnel(None);
            tunnel.close().await;
        }
    }
}

fn identity_of(setup: &Setup) -> Result<Identity, String> {
    let [key, certificate, authority] =
        [&setup.key_pem, &setup.certificate_pem, &setup.authority_pem].map(String::as_bytes);
    let identity = Identity::from_pem(key, certificate, authority).map_err(|error| error.to_string())?;
    let keys = setup.keys.iter().map(|(node, key)| (NodeId(*node), *key)).collect();
    identity.update(&identity, Roster { keys, is_closed: setup.is_closed });
    Ok(identity)
}

/// There are two only while the queries move from one port to the other.
#[derive(Debug, Default)]
pub(crate) struct DnsSockets {
    by_port: BTreeMap<u16, Served<tokio::net::UdpSocket>>,
    failure: Failure,
}

impl DnsSockets {
    pub(crate) fn adopt(&mut self, socket: OwnedFd, shared: &Arc<Shared>) {
        if let Ok(socket) = tokio::net::UdpSocket::from_std(socket.into())
            && let Ok(address) = socket.local_addr()
        {
            self.by_port.insert(address.port(), Served::start(socket, shared, answer_queries));
        }
    }

    pub(crate) fn socket(&self) -> Option<BorrowedFd<'_>> {
        self.by_port.values().next().map(|served| served.socket.as_fd())
    }

    /// The error is a sentence for the operator.
    pub(crate) async fn open(&mut self, port: u16, shared: &Arc<Shared>) -> Result<(), String> {
        if !self.by_port.contains_key(&port) {
            let bound = sockets::bind_beside_wildcard((DNS_ADDRESS, port).into());
            let socket = self.failure.explain(port, bound).await;
            let socket = socket.map_err(|why| format!("DNS is not served on UDP port {port}: {why}"))?;
            self.adopt(socket.into(), shared);
        }
        Ok(())
    }

    /// Closes all others.
    pub(crate) async fn retain(&mut self, port: Option<u16>) {
        let unwanted: Vec<_> = self.by_port.extract_if(.., |it, _| Some(*it) != port).collect();
        for (_, served) in unwanted {
            served.close().await;
        }
    }
}

async fn answer_queries(socket: Arc<tokio::net::UdpSocket>, shared: Arc<Shared>) {
    let mut buffer = vec![0; DATAGRAM_BYTES_MAX];
    loop {
        let Ok((len, client)) = socket.recv_from(&mut buffer).await else {
            Runtime::sleep(ACCEPT_PAUSE).await;
            continue;
        };
        shared.firewall.heard(&shared.router.table(), client.ip());
        let (query, socket, own) = (buffer[..len].to_vec(), socket.clone(), shared.clone());
        shared.start(async move {
            let reply = own.resolver.reply(&own.router, client.ip(), &query, Transport::Udp).await?;
            socket.send_to(&reply, client).await.ok()
        });
    }
}
