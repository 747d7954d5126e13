//! Makes service addresses local to the host.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::time::Duration;

use longshore_core::{Instant, Runtime};
use rustix::io::Errno;
use rustix::net::netdevice::name_to_index;

use crate::host_routes::host_routes;
use crate::netlink::{self, *};
use crate::subnet::Subnet;
use crate::table::DNS_ADDRESS;

const INTERFACE: &str = "longshore0";
/// Has the addresses if the kernel has no dummy interfaces.
const FALLBACK: &str = "lo";

const RTM_NEWADDR: u16 = 20;
const RTM_DELADDR: u16 = 21;
const RTM_GETADDR: u16 = 22;
const ADDRESS_HEADER_BYTES: usize = 8;
const IFA_LOCAL: u16 = 2;
const IFA_CACHEINFO: u16 = 6;
const NLM_F_CREATE_REPLACE: u16 = 0x500;
const RT_SCOPE_UNIVERSE: u8 = 0;
/// With this scope, the kernel never uses the address as the source of a packet to another host.
const RT_SCOPE_HOST: u8 = 254;
/// A router can have a million routes.
const ROUTES_INTERVAL: Duration = Duration::from_secs(10);

/// The addresses that this proxy has given to the host. It touches no others.
#[derive(Debug)]
pub(crate) struct Addresses {
    /// Those that may exist.
    owned: BTreeSet<Ipv4Addr>,
    /// Whether they are known to exist.
    is_settled: bool,
    /// The host's routes near the service addresses, and when they were read.
    routes: Option<(Instant, BTreeSet<(Ipv4Addr, u8)>)>,
}

impl Addresses {
    /// `inherited`: those of the process before this one.
    pub(crate) fn new(inherited: BTreeSet<Ipv4Addr>) -> Self {
        Self { is_settled: inherited.is_empty(), owned: inherited, routes: None }
    }

    /// Lets the next [`Self::set`] add again what another program has removed.
    pub(crate) async fn verify(&mut self) {
        if self.is_settled && !self.owned.is_empty() {
            let present = Runtime::blocking(present).await.ok().and_then(Result::ok);
            self.is_settled = present.is_none_or(|present| self.owned.is_subset(&present));
        }
    }

    /// A sentence for the operator if the host has a route to one of these service addresses.
    pub(crate) async fn collision(&mut self, addresses: &BTreeSet<Ipv4Addr>) -> Option<String> {
        addresses.first()?;
        if self.routes.as_ref().is_none_or(|(read, _)| read.elapsed() >= ROUTES_INTERVAL) {
            let routes = Runtime::blocking(|| host_routes(DNS_ADDRESS.octets()[0])).await.flatten();
            self.routes = Some((Runtime::now(), routes.unwrap_or_default()));
        }
        self.routes.iter().flat_map(|(_, routes)| routes).find_map(|&(base, prefix)| {
            let route = Subnet { base: base.into(), prefix: prefix.into() };
            let hidden = addresses.iter().find(|ip| route.contains((**ip).into()))?;
            Some(format!(
                "the service address {hidden} hides a part of the host's route to {base}/{prefix}: \
                 give that network or VPN a range outside 198.18.0.0/15"
            ))
        })
    }

    /// Adds and removes addresses. The error is a sentence for the operator.
    pub(crate) async fn set(&mut self, wanted: &BTreeSet<Ipv4Addr>) -> Result<(), String> {
        if self.is_settled && self.owned == *wanted {
            return Ok(());
        }
        let (old, is_used) = (&self.owned - wanted, !wanted.is_empty());
        let new = if self.is_settled { wanted - &self.owned } else { wanted.clone() };
        let changed =
            Runtime::blocking(move || change(&old, &new, is_used)).await.unwrap_or(Err(Errno::INTR));
        // Without the capability, a retry would not remove anything either.
        self.is_settled = changed.is_ok() || (wanted.is_empty() && changed == Err(Errno::PERM));
        if self.is_settled {
            self.owned.clone_from(wanted);
            return Ok(());
        }
        self.owned.extend(wanted);
        changed.map_err(|errno| match errno {
            Errno::PERM => "names of services do not work across hosts: the proxy lacks CAP_NET_ADMIN".into(),
            _ => format!("the addresses of services cannot be set: {errno}"),
        })
    }
}

fn present() -> Result<BTreeSet<Ipv4Addr>, Errno> {
    let mut all = BTreeSet::new();
    dump(&netlink::open()?, RTM_GETADDR, &[AF_INET, 0, 0, 0, 0, 0, 0, 0], |entry| {
        let local = entry.get(ADDRESS_HEADER_BYTES..).and_then(|attributes| find(attributes, &[IFA_LOCAL]));
        all.extend(local.and_then(|it| <[u8; 4]>::try_from(it).ok()).map(Ipv4Addr::from));
        Ok(())
    })?;
    Ok(all)
}

/// `is_used`: the interface has addresses afterwards.
fn change(old: &BTreeSet<Ipv4Addr>, new: &BTreeSet<Ipv4Addr>, is_used: bool) -> Result<(), Errno> {
    let socket = netlink::open()?;
    let indexes = [INTERFACE, FALLBACK].map(|name| name_to_index(&socket, name).ok());
    for (&ip, index) in old.iter().flat_map(|ip| indexes.iter().flatten().map(move |index| (ip, *index))) {
        request(&socket, RTM_DELADDR, 0, &address(index, ip), Errno::ADDRNOTAVAIL)?;
    }
    let link = link(INTERFACE, IFF_UP);
    if !is_used {
        return request(&socket, RTM_DELLINK, 0, &link, Errno::NODEV);
    }
    let dummy = [link, attribute(IFLA_LINKINFO, &attribute(IFLA_INFO_KIND, b"dummy"))].concat();
    let index = match request(&socket, RTM_NEWLINK, NLM_F_CREATE_EXCL, &dummy, Errno::EXIST) {
        Err(Errno::OPNOTSUPP) => name_to_index(&socket, FALLBACK)?,
        created => created.and_then(|()| name_to_index(&socket, INTERFACE))?,
    };
    let add = |&ip| request(&socket, RTM_NEWADDR, NLM_F_CREATE_EXCL, &address(index, ip), Errno::EXIST);
    new.iter().try_for_each(add)
}

fn address(interface: u32, ip: Ipv4Addr) -> Vec<u8> {
    [&[AF_INET, 32, 0, RT_SCOPE_HOST][..], &interface.to_ne_bytes(), &attribute(IFA_LOCAL, &ip.octets())]
        .concat()
}

/// Gives an interface an address that other hosts can use, for so many seconds. 0 removes it.
/// Blocks.
pub(crate) fn lend(interface: u32, ip: Ipv4Addr, seconds: u32) -> Result<(), Errno> {
    let (socket, mut body) = (netlink::open()?, address(interface, ip));
    if seconds == 0 {
        return request(&socket, RTM_DELADDR, 0, &body, Errno::ADDRNOTAVAIL);
    }
    body[3] = RT_SCOPE_UNIVERSE;
    body.extend(attribute(IFA_CACHEINFO, [seconds, seconds, 0, 0].map(u32::to_ne_bytes).as_flattened()));
    request(&socket, RTM_NEWADDR, NLM_F_CREATE_REPLACE, &body, Errno::EXIST)
}
