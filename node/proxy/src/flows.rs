//! Lets clients of a UDP port that the engine publishes reach its new container.
//!
//! The kernel decides at the first datagram of a flow whether it goes to a container. A client that
//! has sent one while there was none keeps that decision alive (moby/moby#8795).

use std::collections::{BTreeMap, BTreeSet};

use longshore_core::Runtime;
use nix::ifaddrs::getifaddrs;
use rustix::io::Errno;

use crate::netlink::{self, attribute, find};

const IPCTNL_MSG_CT_GET: u16 = 0x101;
const IPCTNL_MSG_CT_DELETE: u16 = 0x102;
const CTA_TUPLE_ORIG: u16 = 1;
const CTA_TUPLE_REPLY: u16 = 2;
const CTA_TUPLE_IP: u16 = 1;
const CTA_TUPLE_PROTO: u16 = 2;
/// Of IPv4, and of IPv6.
const CTA_IP_SRC: [u16; 2] = [1, 3];
const CTA_IP_DST: [u16; 2] = [2, 4];
const CTA_PROTO_NUM: u16 = 1;
const CTA_PROTO_DST_PORT: u16 = 3;
const NLA_F_NESTED: u16 = 0x8000;
const UDP: u8 = 17;
/// The family, a version and an id precede the attributes of a flow.
const FLOW_HEADER_BYTES: usize = 4;

/// The [`Routes::udp_ports`](crate::Routes::udp_ports) whose flows have been forgotten.
#[derive(Debug, Default)]
pub(crate) struct Flows(BTreeMap<u16, u64>);

impl Flows {
    /// Returns at once: a busy host has a million flows.
    pub(crate) fn update(&mut self, ports: &BTreeMap<u16, u64>) {
        let new = ports.iter().filter(|(port, started)| self.0.get(port) != Some(started));
        let new: BTreeSet<u16> = new.map(|(port, _)| *port).collect();
        self.0.clone_from(ports);
        if !new.is_empty() {
            Runtime::run_task("forget UDP flows", async move {
                if let Ok(Err(error)) = Runtime::blocking(move || forget(&new)).await {
                    tracing::warn!(%error, "cannot reset the flows of UDP ports; their clients may have to pause");
                }
            });
        }
    }
}

/// The address and the port of a UDP flow that goes to no container.
fn destination(flow: &[u8]) -> Option<(&[u8], u16)> {
    let (sent, answered) = (find(flow, &[CTA_TUPLE_ORIG])?, find(flow, &[CTA_TUPLE_REPLY])?);
    let address =
        |tuple, kinds: [u16; 2]| kinds.into_iter().find_map(|kind| find(tuple, &[CTA_TUPLE_IP, kind]));
    let (to, protocol) = (address(sent, CTA_IP_DST)?, find(sent, &[CTA_TUPLE_PROTO])?);
    let port = u16::from_be_bytes(find(protocol, &[CTA_PROTO_DST_PORT])?.try_into().ok()?);
    (find(protocol, &[CTA_PROTO_NUM])? == [UDP] && address(answered, CTA_IP_SRC)? == to).then_some((to, port))
}

fn own_addresses() -> BTreeSet<Vec<u8>> {
    let all = getifaddrs().into_iter().flatten().filter_map(|it| it.address);
    all.filter_map(|it| match it.as_sockaddr_in() {
        Some(v4) => Some(v4.ip().octets().to_vec()),
        None => Some(it.as_sockaddr_in6()?.ip().octets().to_vec()),
    })
    .collect()
}

/// Deletes the flows that end at these ports of the host itself. Blocks.
fn forget(ports: &BTreeSet<u16>) -> Result<(), Errno> {
    let (listing, deleting, own) = (netlink::open_netfilter()?, netlink::open_netfilter()?, own_addresses());
    netlink::dump(&listing, IPCTNL_MSG_CT_GET, &[0; FLOW_HEADER_BYTES], |message| {
        let Some((header, flow)) = message.split_at_checked(FLOW_HEADER_BYTES) else { return Ok(()) };
        let is_stale = destination(flow).is_some_and(|(ip, port)| ports.contains(&port) && own.contains(ip));
        // Without a tuple, the request would delete all flows.
        let Some(tuple) = find(flow, &[CTA_TUPLE_ORIG]).filter(|_| is_stale) else { return Ok(()) };
        let body = [header, &attribute(CTA_TUPLE_ORIG | NLA_F_NESTED, tuple)].concat();
        netlink::request(&deleting, IPCTNL_MSG_CT_DELETE, 0, &body, Errno::NOENT)
    })
}
