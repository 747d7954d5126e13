//! The gateway's side of this host: its sockets, the engine's socket, and what containers could
//! reach.

use std::fs;
use std::io::{self, ErrorKind};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::os::fd::{AsFd, OwnedFd};
use std::path::{Path, PathBuf};

use longshore_api::config::{GatewaySocket, GatewaySockets};
use longshore_api::listener::{BindError, ByteStream, SocketModes, UnixSocket, process_at};
use longshore_raft::transport::BoxFuture;
use rustix::io::Errno;
use rustix::net::SendFlags;
use tokio::net::UnixStream;

use super::project_files::ProjectFiles;
use crate::ports::{GatewayClient, GatewayHost, GatewayListener, Subnet};

/// Flag of a usable route (`RTF_UP` in linux/route.h).
const ROUTE_UP: u32 = 0x1;

/// The gateway's real host, with unix sockets.
#[derive(Debug)]
pub(super) struct UnixGatewayHost {
    sockets: GatewaySockets,
    engine: PathBuf,
    files: ProjectFiles,
}

impl UnixGatewayHost {
    /// For the node with this data folder, and the engine behind this socket.
    pub(super) fn new(data_dir: &Path, engine: &Path) -> Self {
        let files = ProjectFiles::new(&std::path::absolute(data_dir).unwrap_or_else(|_| data_dir.to_owned()));
        Self { sockets: GatewaySockets::of(data_dir), engine: engine.to_owned(), files }
    }
}

impl GatewayHost for UnixGatewayHost {
    fn wanted(&self) -> io::Result<Vec<GatewaySocket>> {
        self.sockets.list()
    }

    fn open(&self, socket: &GatewaySocket) -> Result<Box<dyn GatewayListener>, BindError> {
        // Whoever connects to a named socket acts as its user. So only root can reach it, and mount
        // it into a container.
        let modes = if socket.name().is_some() { SocketModes::MOUNTED } else { SocketModes::EVERYBODY };
        Ok(Box::new(Listener(UnixSocket::bind(&self.sockets.path(socket), modes)?)))
    }

    fn dial_engine(&self) -> BoxFuture<io::Result<Box<dyn ByteStream>>> {
        let engine = self.engine.clone();
        Box::pin(async move {
            let stream = UnixStream::connect(&engine).await;
            let stream = stream
                .map_err(|error| io::Error::new(error.kind(), format!("{}: {error}", engine.display())))?;
            Ok(Box::new(stream) as Box<dyn ByteStream>)
        })
    }

    fn link_in(&self, path: &Path) -> io::Result<Option<PathBuf>> {
        let mut folders: Vec<&Path> = path.ancestors().collect();
        folders.reverse();
        for folder in folders {
            if fs::symlink_metadata(folder)?.is_symlink() {
                return Ok(Some(folder.to_owned()));
            }
        }
        Ok(None)
    }

    fn within_project<'a>(&self, path: &'a Path, project: &str) -> Option<&'a Path> {
        self.files.within(path, project)
    }

    fn routes(&self) -> io::Result<Vec<Subnet>> {
        let mut routes = routes_ipv4(&fs::read_to_string("/proc/net/route")?);
        match fs::read_to_string("/proc/net/ipv6_route") {
            Ok(table) => routes.extend(routes_ipv6(&table)),
            // The kernel has no IPv6.
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            Err(error) => return Err(error),
        }
        Ok(routes)
    }
}

struct Listener(UnixSocket);

#[async_trait::async_trait]
impl GatewayListener for Listener {
    async fn accept(&mut self) -> io::Result<GatewayClient> {
        let stream = self.0.accept().await?;
        let peer = process_at(&stream)?;
        let socket = stream.as_fd().try_clone_to_owned()?;
        Ok(GatewayClient { stream: Box::new(stream), peer, is_gone: Box::new(move || is_gone(&socket)) })
    }
}

/// Whether the other end is closed, and not only its sending half. Sending nothing fails only then.
fn is_gone(socket: &OwnedFd) -> bool {
    let sent = rustix::net::send(socket, &[], SendFlags::NOSIGNAL | SendFlags::DONTWAIT);
    matches!(sent, Err(Errno::PIPE | Errno::CONNRESET | Errno::NOTCONN))
}

/// From `/proc/net/route`: interface, destination, gateway, flags, reference count, use, metric,
/// mask, ... The addresses are in the byte order of the host.
fn routes_ipv4(table: &str) -> Vec<Subnet> {
    let parse = |line: &str| {
        let fields: Vec<&str> = line.split_whitespace().collect();
        let [_, destination, _, flags, _, _, _, mask, ..] = fields[..] else { return None };
        let number = |text: &str| u32::from_str_radix(text, 16).ok();
        let is_up = number(flags)? & ROUTE_UP != 0;
        let bits = number(mask)?.count_ones() as u8;
        let address = IpAddr::V4(Ipv4Addr::from(number(destination)?.to_ne_bytes()));
        (is_up && bits > 0).then_some(Subnet { address, bits })
    };
    table.lines().skip(1).filter_map(parse).collect()
}

/// From `/proc/net/ipv6_route`: destination, its prefix length, source, its prefix length, next
/// hop, metric, reference count, use, flags, interface.
fn routes_ipv6(table: &str) -> Vec<Subnet> {
    let parse = |line: &str| {
        let fields: Vec<&str> = line.split_whitespace().collect();
        let [destination, bits, _, _, _, _, _, _, flags, _] = fields[..] else { return None };
        let is_up = u32::from_str_radix(flags, 16).ok()? & ROUTE_UP != 0;
        let bits = u8::from_str_radix(bits, 16).ok()?;
        let address = IpAddr::V6(Ipv6Addr::from(u128::from_str_radix(destination, 16).ok()?));
        (is_up && bits > 0).then_some(Subnet { address, bits })
    };
    table.lines().filter_map(parse).collect()
}

#[cfg(test)]
#[path = "gateway_tests.rs"]
mod tests;
