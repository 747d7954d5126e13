//! The proxy of a host: published ports, and the names of services. See `docs/design/proxy.md`.
//!
//! The process runs [`serve`]. The node has a [`RouteSender`], sends a [`Ping`], and calls
//! [`port_user`], [`probe`] and [`shut_down`].
//!
//! The modules, from the top:
//! - `server` runs the process, and `folder` and `handover` start it from its predecessor's state;
//! - `listeners`, `udp` and `addresses` keep sockets and addresses as the routes need them;
//! - `forwarder` lets the kernel forward stable addresses, `redirects` the ports of service
//!   addresses, and `replies` what containers send to their clients;
//! - `flows` resets the flows that would miss a new container;
//! - `connection` serves one connection: `router` finds its container, and `relay` moves its bytes;
//! - `http` serves requests by host name, `certificates` keeps their files, and `traffic` counts
//!   them;
//! - `float` holds the floating address, and `mirrors` carries the links of mirrored volumes;
//! - `dns` answers and forwards queries, and `firewall` tests whether they can arrive;
//! - `control` is the protocol of the unix socket, and `sender` sends routes by it;
//! - `changes`, `table`, `sites`, `affinity`, `sources`, `subnet` and `header` are pure;
//! - `sockets`, `netlink`, `nftables`, `watch`, `host_routes` and `port_users` wrap the kernel.

mod addresses;
mod affinity;
mod budget;
mod caches;
mod certificates;
mod changes;
mod connection;
mod control;
mod dns;
mod error;
mod firewall;
mod float;
mod flows;
mod folder;
mod forwarder;
mod handover;
mod header;
mod host_routes;
mod http;
mod listeners;
mod mirrors;
mod netlink;
mod nftables;
mod port_users;
mod reach;
mod redirects;
mod refusals;
mod relay;
mod replies;
mod router;
mod routes;
mod sender;
mod server;
mod sites;
mod sockets;
mod sources;
mod subnet;
mod table;
#[cfg(test)]
mod test_cases;
mod traffic;
mod udp;
mod waiting;
mod watch;
mod web;

pub use caches::{CACHE_SOCKET, CacheClient};
pub use control::{Ping, Setup, port_user, probe, shut_down, store};
pub use dns::resolve;
pub use error::Error;
pub use host_routes::host_routes;
pub use http::{LogLine, LogQuery, ask_up, read_access_log};
pub use mirrors::MIRROR_LINKS;
pub use port_users::before_process_id;
pub use routes::*;
pub use sender::RouteSender;
pub use server::{Options, serve};
pub use sockets::keep_alive;
pub use table::DNS_ADDRESS;
pub use web::*;
