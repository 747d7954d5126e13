//! Carries the links of mirrored volumes between hosts.
//!
//! The folder [`MIRROR_LINKS`] has a Unix socket for each copy of an image. The server of a copy on
//! this host listens on its own. For a mirror on another host the proxy listens, and joins each
//! connection to a stream. So a server needs no network, and cannot tell where its mirror is.

use std::collections::BTreeMap;
use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use longshore_core::Runtime;
use longshore_raft::transport::tunnel::{Incoming, Stream};
use parking_lot::Mutex;
use rustix::net::sockopt;
use serde::{Deserialize, Serialize};
use tokio::net::{UnixListener, UnixStream};
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::router::Router;
use crate::routes::MirrorRoutes;
use crate::sockets::ACCEPT_PAUSE;

/// In the proxy's folder.
pub const MIRROR_LINKS: &str = "mirrors";
/// A home gives its mirror up after 2 s, and dials again by itself.
const OPEN_TIMEOUT: Duration = Duration::from_secs(2);
const BUFFER_BYTES: usize = 256 << 10;
/// The link must stay busy while a mirror waits for its disk. Linux doubles the value.
const SEND_BUFFER_BYTES: usize = 1 << 20;

/// As JSON, it opens a stream to the proxy of a mirror.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) struct MirrorOpening {
    mirror: u64,
}

/// The other end of a copy's links. Dropping it ends them.
#[derive(Debug)]
struct Route {
    node: u64,
    ended: CancellationToken,
    _end: DropGuard,
}

impl Route {
    fn new(node: u64, abort: &CancellationToken) -> Self {
        let ended = abort.child_token();
        Self { node, _end: ended.clone().drop_guard(), ended }
    }
}

/// By the id of the mirror's copy.
#[derive(Debug, Default)]
struct State {
    outgoing: BTreeMap<u64, Route>,
    incoming: BTreeMap<u64, Route>,
}

/// The links of mirrors that begin or end on this host.
#[derive(Debug)]
pub(crate) struct Mirrors {
    folder: PathBuf,
    router: Arc<Router>,
    abort: CancellationToken,
    state: Mutex<State>,
}

fn socket_name(copy: u64) -> String {
    format!("{copy:016x}.sock")
}

/// The folder's own path may be longer than that of a socket can be.
fn short_path(folder: &File, name: &str) -> PathBuf {
    format!("/proc/self/fd/{}/{name}", folder.as_raw_fd()).into()
}

/// Replaces the socket of an earlier proxy without a moment in which there is none.
fn listen(folder: &Path, copy: u64) -> io::Result<UnixListener> {
    DirBuilder::new().recursive(true).mode(0o700).create(folder)?;
    let folder = File::open(folder)?;
    let new = short_path(&folder, "new.sock");
    let _ = fs::remove_file(&new);
    let listener = UnixListener::bind(&new)?;
    fs::rename(new, short_path(&folder, &socket_name(copy)))?;
    Ok(listener)
}

/// The protocol numbers and checks its messages, and repairs what a broken link has lost. So the
/// first end or error of a direction simply ends both.
async fn join(socket: UnixStream, stream: Stream) {
    let _ = sockopt::set_socket_send_buffer_size_force(&socket, SEND_BUFFER_BYTES);
    let (stream, _connection) = stream.into_raw();
    let (from_peer, mut to_peer) = tokio::io::split(stream);
    let (from_server, mut to_server) = socket.into_split();
    let mut from_peer = tokio::io::BufReader::with_capacity(BUFFER_BYTES, from_peer);
    let mut from_server = tokio::io::BufReader::with_capacity(BUFFER_BYTES, from_server);
    tokio::select! {
        biased;
        _ = tokio::io::copy_buf(&mut from_peer, &mut to_server) => {}
        _ = tokio::io::copy_buf(&mut from_server, &mut to_peer) => {}
    }
}

impl Mirrors {
    pub(crate) fn new(proxy_folder: &Path, router: Arc<Router>, abort: CancellationToken) -> Self {
        Self { folder: proxy_folder.join(MIRROR_LINKS), router, abort, state: Mutex::default() }
    }

    /// Ends the links that the routes lack, and listens for the new ones. Returns a sentence for
    /// the operator if it cannot.
    pub(crate) fn update(&self, routes: &MirrorRoutes) -> Option<String> {
        let State { outgoing, incoming } = &mut *self.state.lock();
        incoming.retain(|copy, route| routes.homes.get(copy) == Some(&route.node));
        for (copy, home) in &routes.homes {
            incoming.entry(*copy).or_insert_with(|| Route::new(*home, &self.abort));
        }

        for (copy, _) in outgoing.extract_if(.., |copy, route| routes.mirrors.get(copy) != Some(&route.node))
        {
            let _ = fs::remove_file(self.folder.join(socket_name(copy)));
        }
        let mut problem = None;
        for (&copy, &node) in &routes.mirrors {
            if outgoing.contains_key(&copy) {
                continue;
            }
            match listen(&self.folder, copy) {
                Ok(listener) => {
                    let route = Route::new(node, &self.abort);
                    let accept = accept(listener, self.router.clone(), node, copy);
                    let links = route.ended.clone().run_until_cancelled_owned(accept);
                    Runtime::run_task("links of a home", links.map(drop));
                    outgoing.insert(copy, route);
                }
                Err(error) => {
                    let folder = self.folder.display();
                    problem = Some(format!("mirrors cannot be reached: cannot listen in {folder}: {error}"));
                }
            }
        }
        problem
    }

    /// Ends all links, which would otherwise keep a replaced proxy alive forever. The homes dial
    /// its successor within a tenth of a second.
    pub(crate) fn close(&self) {
        *self.state.lock() = State::default();
    }

    /// Joins a stream to the server of a mirror on this host, if it comes from that mirror's home.
    pub(crate) async fn serve_peer(&self, incoming: Incoming, opening: MirrorOpening) -> Option<()> {
        let ended = {
            let state = self.state.lock();
            let route = state.incoming.get(&opening.mirror).filter(|route| route.node == incoming.node());
            route.map(|route| route.ended.clone())
        };
        let connect = async {
            let folder = File::open(&self.folder).ok()?;
            UnixStream::connect(short_path(&folder, &socket_name(opening.mirror))).await.ok()
        };
        if let Some(ended) = ended
            && let Some(socket) = connect.await
        {
            return ended.run_until_cancelled(join(socket, incoming.accept().await)).await;
        }
        incoming.refuse().await;
        None
    }
}

/// Carries the links of a home to its mirror. A home has one at a time, so a new connection ends
/// the one before, which may be stuck behind a peer that does not read.
async fn accept(listener: UnixListener, router: Arc<Router>, node: u64, mirror: u64) {
    let carry = async |socket: Option<UnixStream>| {
        let socket = socket?;
        let opening = serde_json::to_vec(&MirrorOpening { mirror }).ok()?;
        let stream = Runtime::timeout(OPEN_TIMEOUT, router.tunnel()?.open(node, &opening)).await.ok()??;
        join(socket, stream).await;
        Some(())
    };
    let mut socket = None;
    loop {
        let has_link = socket.is_some();
        tokio::select! {
            biased;
            accepted = listener.accept() => match accepted {
                Ok((next, _)) => socket = Some(next),
                Err(_) => Runtime::sleep(ACCEPT_PAUSE).await,
            },
            _ = carry(socket.take()), if has_link => {}
        }
    }
}
