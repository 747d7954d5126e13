//! Makes service addresses local to the host.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;

use longshore_core::Runtime;
use rustix::io::Errno;
use rustix::net::netdevice::name_to_index;

use crate::netlink::{self, *};

const INTERFACE: &str = "longshore0";
/// Has the addresses if the kernel has no dummy interfaces.
const FALLBACK: &str = "lo";

const RTM_NEWADDR: u16 = 20;
const RTM_DELADDR: u16 = 21;
const IFA_LOCAL: u16 = 2;
const AF_INET: u8 = 2;
/// With this scope, the kernel never uses the address as the source of a packet to another host.
const RT_SCOPE_HOST: u8 = 254;

/// The addresses that this proxy has given to the host. It touches no others.
#[derive(Debug)]
pub(crate) struct Addresses {
    /// Those that may exist.
    owned: BTreeSet<Ipv4Addr>,
    /// Whether they are known to exist.
    is_settled: bool,
}

impl Addresses {
    /// `inherited`: those of the process before this one.
    pub(crate) fn new(inherited: BTreeSet<Ipv4Addr>) -> Self {
        Self { is_settled: inherited.is_empty(), owned: inherited }
    }

    /// Adds and removes addresses. The error is a sentence for the operator.
    pub(crate) async fn set(&mut self, wanted: &BTreeSet<Ipv4Addr>) -> Result<(), String> {
        if self.is_settled && self.owned == *wanted {
            return Ok(());
        }
        let (old, new) = (&self.owned - wanted, wanted.clone());
        let changed = Runtime::blocking(move || change(&old, &new)).await.unwrap_or(Err(Errno::INTR));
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

fn change(old: &BTreeSet<Ipv4Addr>, wanted: &BTreeSet<Ipv4Addr>) -> Result<(), Errno> {
    let socket = netlink::open()?;
    let indexes = [INTERFACE, FALLBACK].map(|name| name_to_index(&socket, name).ok());
    for (&ip, index) in old.iter().flat_map(|ip| indexes.iter().flatten().map(move |index| (ip, *index))) {
        request(&socket, RTM_DELADDR, 0, &address(index, ip), Errno::ADDRNOTAVAIL)?;
    }
    let link = link(INTERFACE, IFF_UP);
    if wanted.is_empty() {
        return request(&socket, RTM_DELLINK, 0, &link, Errno::NODEV);
    }
    let dummy = [link, attribute(IFLA_LINKINFO, &attribute(IFLA_INFO_KIND, b"dummy"))].concat();
    let index = match request(&socket, RTM_NEWLINK, NLM_F_CREATE_EXCL, &dummy, Errno::EXIST) {
        Err(Errno::OPNOTSUPP) => name_to_index(&socket, FALLBACK)?,
        created => created.and_then(|()| name_to_index(&socket, INTERFACE))?,
    };
    let add = |&ip| request(&socket, RTM_NEWADDR, NLM_F_CREATE_EXCL, &address(index, ip), Errno::EXIST);
    wanted.iter().try_for_each(add)
}

fn address(interface: u32, ip: Ipv4Addr) -> Vec<u8> {
    [&[AF_INET, 32, 0, RT_SCOPE_HOST][..], &interface.to_ne_bytes(), &attribute(IFA_LOCAL, &ip.octets())]
        .concat()
}
