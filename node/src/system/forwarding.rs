//! Connects to a port of a container, for `longshore forward`.
//!
//! The node's unit forbids it to enter a container's network, so it connects from outside, as the
//! proxy does.
//! Must never: connect to anything but that container.

use std::net::{IpAddr, Ipv4Addr, SocketAddr, UdpSocket};
use std::time::Duration;

use longshore_core::Runtime;
use tokio::net::TcpStream;

use crate::docker::{ContainerDetails, EngineError};
use crate::ports::{PortConnection, ProjectHost};

/// Shorter than the time that other nodes wait for a reply.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

fn refused(reason: String) -> EngineError {
    EngineError::Host { reason }
}

pub(super) async fn connect(
    host: &dyn ProjectHost,
    container: &str,
    port: u16,
) -> Result<Box<dyn PortConnection>, EngineError> {
    let running = async || {
        let details = host.details(container).await?.filter(|details| details.started_unix_ms.is_some());
        details.ok_or_else(|| refused("the container is not running".to_owned()))
    };
    let before = running().await?;
    // The bridges of a rootless engine, and of one in a virtual machine, are not the host's. Their
    // addresses may be those of other containers here.
    let is_here = |(gateway, _): &(IpAddr, String)| UdpSocket::bind((*gateway, 0)).is_ok();
    let address = if host.is_rootless().await? {
        on_loopback(&before, port)?
    } else if before.bridges.is_empty() || before.bridges.iter().any(is_here) {
        on_its_network(&before, port)?
    } else {
        return Err(refused("the container's network is not on the host of its node".to_owned()));
    };

    let connected = Runtime::timeout(CONNECT_TIMEOUT, TcpStream::connect(address)).await;
    let connected = connected.map_err(|_| refused(format!("port {port} does not answer within 5 s")))?;
    let stream = connected.and_then(|stream| stream.set_nodelay(true).map(|()| stream)).map_err(|error| {
        refused(match error.kind() {
            std::io::ErrorKind::ConnectionRefused => {
                format!("nothing listens on port {port}, or only on the container's own 127.0.0.1")
            }
            _ => format!("cannot connect to port {port}: {error}"),
        })
    })?;

    // The engine gives the address of a stopped container to the next one.
    if running().await?.started_unix_ms != before.started_unix_ms {
        return Err(refused("the container has restarted meanwhile".to_owned()));
    }
    Ok(Box::new(stream))
}

fn on_loopback(details: &ContainerDetails, port: u16) -> Result<SocketAddr, EngineError> {
    let published = details.loopback_ports.get(&port).map(|there| (Ipv4Addr::LOCALHOST, *there).into());
    published.ok_or_else(|| {
        refused(format!("the engine is rootless, and does not publish port {port}; add it to `expose`"))
    })
}

fn on_its_network(details: &ContainerDetails, port: u16) -> Result<SocketAddr, EngineError> {
    let why = "the container has no address of its own: it has no network, or uses that of its host or of \
               another container";
    details.address.map(|ip| SocketAddr::new(ip, port)).ok_or_else(|| refused(why.to_owned()))
}
