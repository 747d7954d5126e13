//! Makes service addresses local to the host, through rtnetlink(7).

use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::os::fd::OwnedFd;

use longshore_core::Runtime;
use rustix::io::Errno;
use rustix::net::netdevice::name_to_index;
use rustix::net::{AddressFamily, RecvFlags, SendFlags, SocketFlags, SocketType};

const INTERFACE: &str = "longshore0";
/// Has the addresses if the kernel has no dummy interfaces.
const FALLBACK: &str = "lo";

const RTM_NEWLINK: u16 = 16;
const RTM_DELLINK: u16 = 17;
const RTM_NEWADDR: u16 = 20;
const RTM_DELADDR: u16 = 21;
const NLM_F_REQUEST_ACK: u16 = 0x5;
const NLM_F_CREATE_EXCL: u16 = 0x600;
const IFLA_IFNAME: u16 = 3;
const IFLA_LINKINFO: u16 = 18;
const IFLA_INFO_KIND: u16 = 1;
const IFA_LOCAL: u16 = 2;
const IFF_UP: u32 = 1;
const AF_INET: u8 = 2;
/// With this scope, the kernel never uses the address as the source of a packet to another host.
const RT_SCOPE_HOST: u8 = 254;
const HEADER_BYTES: usize = 16;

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
    let socket =
        rustix::net::socket_with(AddressFamily::NETLINK, SocketType::RAW, SocketFlags::CLOEXEC, None)?;
    let indexes = [INTERFACE, FALLBACK].map(|name| name_to_index(&socket, name).ok());
    for (&ip, index) in old.iter().flat_map(|ip| indexes.iter().flatten().map(move |index| (ip, *index))) {
        request(&socket, RTM_DELADDR, 0, &address(index, ip), Errno::ADDRNOTAVAIL)?;
    }
    let link = [&[0; 8][..], &IFF_UP.to_ne_bytes(), &IFF_UP.to_ne_bytes()].concat();
    let link = [link, attribute(IFLA_IFNAME, format!("{INTERFACE}\0").as_bytes())].concat();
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

fn attribute(kind: u16, value: &[u8]) -> Vec<u8> {
    let mut bytes = [&(4 + value.len() as u16).to_ne_bytes(), &kind.to_ne_bytes(), value].concat();
    bytes.resize(bytes.len().next_multiple_of(4), 0);
    bytes
}

/// Sends a request and reads its acknowledgement. The error `harmless` counts as success.
fn request(socket: &OwnedFd, kind: u16, flags: u16, body: &[u8], harmless: Errno) -> Result<(), Errno> {
    let (len, flags) = ((HEADER_BYTES + body.len()) as u32, flags | NLM_F_REQUEST_ACK);
    let message = [&len.to_ne_bytes()[..], &kind.to_ne_bytes(), &flags.to_ne_bytes(), &[0; 8], body].concat();
    rustix::net::send(socket, &message, SendFlags::empty())?;
    // The kernel has answered when `send` returns. The rest of the answer repeats the request.
    let mut answer = [0; HEADER_BYTES + 4];
    rustix::net::recv(socket, &mut answer, RecvFlags::DONTWAIT)?;
    let [.., a, b, c, d] = answer;
    match -i32::from_ne_bytes([a, b, c, d]) {
        code if code == 0 || code == harmless.raw_os_error() => Ok(()),
        code => Err(Errno::from_raw_os_error(code)),
    }
}
