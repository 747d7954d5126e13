//! Lets clients of a stable address, or of a UDP port that the engine publishes, reach a new
//! container, and counts the connections that the kernel forwards.
//!
//! The kernel decides at the first datagram of a flow whether it goes to a container. A client that
//! has sent one while there was none keeps that decision alive (moby/moby#8795).

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::ops::RangeInclusive;

use longshore_core::Runtime;
use nix::ifaddrs::getifaddrs;
use rustix::io::Errno;

use crate::netlink::{self, NLA_F_NESTED, attribute, find};
use crate::routes::Forwarding;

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
/// The path to the state of a TCP flow.
const CTA_PROTOINFO_TCP_STATE: [u16; 3] = [4, 1, 1];
const SYN_SENT: u8 = 1;
/// The states before both ends have closed.
const OPEN: RangeInclusive<u8> = SYN_SENT..=5;
/// The states from the container's first reply to the last acknowledgement.
const ACCEPTED: RangeInclusive<u8> = 2..=6;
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
                if let Ok(Err(error)) = Runtime::blocking(move || forget_ports(&new)).await {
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
fn forget_ports(ports: &BTreeSet<u16>) -> Result<(), Errno> {
    let own = own_addresses();
    forget(|flow| destination(flow).is_some_and(|(ip, port)| ports.contains(&port) && own.contains(ip)))
}

/// Where the client of a flow sends to, and who gets that.
fn translation(flow: &[u8]) -> Option<(Ipv4Addr, Ipv4Addr)> {
    let address = |tuple, kind| <[u8; 4]>::try_from(find(flow, &[tuple, CTA_TUPLE_IP, kind])?).ok();
    Some((address(CTA_TUPLE_ORIG, CTA_IP_DST[0])?.into(), address(CTA_TUPLE_REPLY, CTA_IP_SRC[0])?.into()))
}

fn tcp_state(flow: &[u8]) -> Option<u8> {
    find(flow, &CTA_PROTOINFO_TCP_STATE)?.first().copied()
}

/// Deletes the flows from a stable address to what is no longer its target, except TCP connections
/// that were accepted and have not ended. Returns at once.
///
/// Ended connections must not be left to the engine. When a container stops, Docker lists its flows
/// and deletes each by the client's port. A client that has used the port again by then loses its
/// connection to the new container, and waits for a reply that never comes.
pub(crate) fn forget_misled(targets: BTreeMap<Ipv4Addr, Vec<Ipv4Addr>>) {
    let is_misled = move |flow: &[u8]| {
        let is_old = |(address, target)| targets.get(&address).is_some_and(|now| !now.contains(&target));
        translation(flow).is_some_and(is_old)
            && tcp_state(flow).is_none_or(|state| !ACCEPTED.contains(&state))
    };
    Runtime::run_task("forget flows to old containers", async move {
        if let Ok(Err(error)) = Runtime::blocking(move || forget(is_misled)).await {
            tracing::debug!(%error, "cannot reset the flows to old containers");
        }
    });
}

/// The open TCP connections through stable addresses to each container that is leaving. Blocks.
pub(crate) fn count_open(forwarding: &Forwarding) -> Result<BTreeMap<String, u32>, Errno> {
    let mut counts = BTreeMap::new();
    each_flow(|_, flow| {
        if let Some((address, target)) = translation(flow)
            && let Some(id) = forwarding.leaving.get(&target)
            && forwarding.targets.contains_key(&address)
            && tcp_state(flow).is_some_and(|state| OPEN.contains(&state))
        {
            *counts.entry(id.clone()).or_default() += 1;
        }
        Ok(())
    })?;
    Ok(counts)
}

/// Passes the header and the attributes of each flow to `visit`. Blocks.
fn each_flow(mut visit: impl FnMut(&[u8], &[u8]) -> Result<(), Errno>) -> Result<(), Errno> {
    netlink::dump(&netlink::open_netfilter()?, IPCTNL_MSG_CT_GET, &[0; FLOW_HEADER_BYTES], |message| {
        message.split_at_checked(FLOW_HEADER_BYTES).map_or(Ok(()), |(header, flow)| visit(header, flow))
    })
}

/// Blocks.
fn forget(is_stale: impl Fn(&[u8]) -> bool) -> Result<(), Errno> {
    let deleting = netlink::open_netfilter()?;
    each_flow(|header, flow| {
        if !is_stale(flow) {
            return Ok(());
        }
        // Without a tuple, the request would delete all flows. That of the replies names the old
        // target, so it cannot match a flow that the client has begun since the listing.
        let Some(tuple) = find(flow, &[CTA_TUPLE_REPLY]) else { return Ok(()) };
        let body = [header, &attribute(CTA_TUPLE_REPLY | NLA_F_NESTED, tuple)].concat();
        netlink::request(&deleting, IPCTNL_MSG_CT_DELETE, 0, &body, Errno::NOENT)
    })
}
