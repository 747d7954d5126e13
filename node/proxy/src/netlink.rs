//! Requests to the kernel about interfaces, routes and flows; see netlink(7). All calls block.

use std::os::fd::OwnedFd;

use rustix::io::Errno;
use rustix::net::{AddressFamily, RecvFlags, SendFlags, SocketFlags, SocketType};

pub(crate) const AF_INET: u8 = 2;
pub(crate) const AF_INET6: u8 = 10;
pub(crate) const RTM_NEWLINK: u16 = 16;
pub(crate) const RTM_DELLINK: u16 = 17;
pub(crate) const NLM_F_CREATE_EXCL: u16 = 0x600;
pub(crate) const IFLA_LINKINFO: u16 = 18;
pub(crate) const IFLA_INFO_KIND: u16 = 1;
pub(crate) const IFF_UP: u32 = 1;
pub(crate) const NLA_F_NESTED: u16 = 0x8000;

const NLM_F_REQUEST: u16 = 0x1;
const NLM_F_REQUEST_ACK: u16 = 0x5;
const IFLA_IFNAME: u16 = 3;
const NLM_F_REQUEST_DUMP: u16 = 0x301;
const NLMSG_ERROR: u16 = 2;
const NLMSG_DONE: u16 = 3;
/// The other bits of an attribute's kind are flags.
const NLA_TYPE_MASK: u16 = 0x3fff;
const HEADER_BYTES: usize = 16;
/// The kernel sends no more at a time.
const DUMP_PART_BYTES: usize = 32 << 10;

pub(crate) fn open() -> Result<OwnedFd, Errno> {
    rustix::net::socket_with(AddressFamily::NETLINK, SocketType::RAW, SocketFlags::CLOEXEC, None)
}

pub(crate) fn open_netfilter() -> Result<OwnedFd, Errno> {
    let protocol = Some(rustix::net::netlink::NETFILTER);
    rustix::net::socket_with(AddressFamily::NETLINK, SocketType::RAW, SocketFlags::CLOEXEC, protocol)
}

/// The start of a request about an interface. It sets `flags`, and leaves the others alone.
pub(crate) fn link(name: &str, flags: u32) -> Vec<u8> {
    let name = attribute(IFLA_IFNAME, format!("{name}\0").as_bytes());
    [&[0; 8][..], &flags.to_ne_bytes(), &flags.to_ne_bytes(), &name].concat()
}

pub(crate) fn attribute(kind: u16, value: &[u8]) -> Vec<u8> {
    let mut bytes = [&(4 + value.len() as u16).to_ne_bytes(), &kind.to_ne_bytes(), value].concat();
    bytes.resize(bytes.len().next_multiple_of(4), 0);
    bytes
}

/// The value of an attribute. `path` has the kinds of those that contain it, and then its own.
pub(crate) fn find<'a>(mut attributes: &'a [u8], path: &[u16]) -> Option<&'a [u8]> {
    let Some((wanted, inner)) = path.split_first() else { return Some(attributes) };
    loop {
        let &[a, b, c, d] = attributes.first_chunk()?;
        let (len, kind) = (usize::from(u16::from_ne_bytes([a, b])), u16::from_ne_bytes([c, d]));
        let value = attributes.get(4..len)?;
        if kind & NLA_TYPE_MASK == *wanted {
            return find(value, inner);
        }
        attributes = attributes.get(len.next_multiple_of(4)..)?;
    }
}

fn message(kind: u16, flags: u16, body: &[u8]) -> Vec<u8> {
    let len = (HEADER_BYTES + body.len()) as u32;
    [&len.to_ne_bytes()[..], &kind.to_ne_bytes(), &flags.to_ne_bytes(), &[0; 8], body].concat()
}

fn send(socket: &OwnedFd, kind: u16, flags: u16, body: &[u8]) -> Result<(), Errno> {
    rustix::net::send(socket, &message(kind, flags, body), SendFlags::empty()).map(drop)
}

/// Sends requests, each with its kind, flags and body, in one datagram. Returns the first error.
pub(crate) fn batch(socket: &OwnedFd, all: impl Iterator<Item = (u16, u16, Vec<u8>)>) -> Result<(), Errno> {
    let bytes: Vec<u8> =
        all.flat_map(|(kind, flags, body)| message(kind, flags | NLM_F_REQUEST, &body)).collect();
    // If it is refused, the usual buffer holds some hundred requests.
    let _ = rustix::net::sockopt::set_socket_send_buffer_size_force(socket, bytes.len());
    rustix::net::send(socket, &bytes, SendFlags::empty())?;
    let mut answer = [0; HEADER_BYTES + 4];
    match rustix::net::recv(socket, &mut answer, RecvFlags::DONTWAIT) {
        Err(Errno::AGAIN) => Ok(()),
        received => received.and_then(|_| result_of(&answer[HEADER_BYTES..])),
    }
}

/// What the body of an acknowledgement, or of the end of a dump, says.
fn result_of(body: &[u8]) -> Result<(), Errno> {
    match body.first_chunk().map(|code| -i32::from_ne_bytes(*code)) {
        Some(0) | None => Ok(()),
        Some(code) => Err(Errno::from_raw_os_error(code)),
    }
}

/// Sends a request and reads its acknowledgement. The error `harmless` counts as success.
pub(crate) fn request(
    socket: &OwnedFd,
    kind: u16,
    flags: u16,
    body: &[u8],
    harmless: Errno,
) -> Result<(), Errno> {
    send(socket, kind, flags | NLM_F_REQUEST_ACK, body)?;
    // The kernel has answered when `send` returns. The rest of the answer repeats the request.
    let mut answer = [0; HEADER_BYTES + 4];
    rustix::net::recv(socket, &mut answer, RecvFlags::DONTWAIT)?;
    result_of(&answer[HEADER_BYTES..]).or_else(|error| if error == harmless { Ok(()) } else { Err(error) })
}

/// Sends a request with one short answer, and returns the body of that.
pub(crate) fn ask(socket: &OwnedFd, kind: u16, body: &[u8]) -> Option<Vec<u8>> {
    send(socket, kind, NLM_F_REQUEST, body).ok()?;
    let mut answer = [0; 256];
    let (len, _) = rustix::net::recv(socket, &mut answer, RecvFlags::DONTWAIT).ok()?;
    let is_error = answer[4..6] == NLMSG_ERROR.to_ne_bytes();
    answer.get(HEADER_BYTES..len).filter(|_| !is_error).map(<[u8]>::to_vec)
}

/// Asks for a table, and passes the body of each entry to `visit`.
pub(crate) fn dump(
    socket: &OwnedFd,
    kind: u16,
    body: &[u8],
    mut visit: impl FnMut(&[u8]) -> Result<(), Errno>,
) -> Result<(), Errno> {
    send(socket, kind, NLM_F_REQUEST_DUMP, body)?;
    let mut buffer = vec![0; DUMP_PART_BYTES];
    loop {
        let (len, _) = rustix::net::recv(socket, &mut buffer[..], RecvFlags::empty())?;
        let mut messages = &buffer[..len];
        while let Some(&[a, b, c, d, e, f]) = messages.first_chunk() {
            let len = u32::from_ne_bytes([a, b, c, d]) as usize;
            let body = messages.get(HEADER_BYTES..len).ok_or(Errno::BADMSG)?;
            if matches!(u16::from_ne_bytes([e, f]), NLMSG_ERROR | NLMSG_DONE) {
                return result_of(body);
            }
            visit(body)?;
            messages = messages.get(len.next_multiple_of(4)..).unwrap_or_default();
        }
    }
}
