//! Holds the floating address while the node says so, and no later holder is heard.
//!
//! A holder announces itself each second with gratuitous ARP. The field for the target's hardware
//! address, which a request does not use, has its term. So one that was cut off yields without a
//! majority, and two never yield to each other.

use std::io;
use std::net::Ipv4Addr;
use std::os::fd::{AsRawFd, OwnedFd};
use std::time::Duration;

use longshore_core::{Instant, Runtime};
use nix::ifaddrs::{InterfaceAddress, getifaddrs};
use nix::sys::socket::{LinkAddr, MsgFlags, sendto};
use rustix::net::{AddressFamily, RecvFlags, SocketFlags, SocketType, eth};

use crate::addresses::lend;
use crate::sockets::link_of;
use crate::web::Float;

/// The kernel removes the address of a proxy that has died.
const LIFETIME_S: u32 = 5;
/// A new process listens first: its routes may be from before a reboot.
const LISTENING: Duration = Duration::from_millis(1_500);
const RIVAL_REMEMBERED: Duration = Duration::from_millis(3_500);
/// Frames that are read in one pass.
const FRAMES_MAX: usize = 4_096;
/// The ethertype, and the start of a request for IPv4 on Ethernet.
const ARP_REQUEST: [u8; 10] = [8, 6, 0, 1, 8, 0, 6, 4, 0, 1];
/// Precedes the term. It makes the field a locally administered address.
const MARK: [u8; 2] = [0x02, 0x4c];

fn announcement(hardware: [u8; 6], address: Ipv4Addr, term: u32) -> Vec<u8> {
    [
        &[0xff; 6][..],
        &hardware,
        &ARP_REQUEST,
        &hardware,
        &address.octets(),
        &MARK,
        &term.to_be_bytes(),
        &address.octets(),
    ]
    .concat()
}

fn term_of(frame: &[u8], address: Ipv4Addr) -> Option<u32> {
    let (_, rest) = frame.get(12..)?.strip_prefix(&ARP_REQUEST)?.split_first_chunk::<6>()?;
    Some(u32::from_be_bytes(*rest.strip_prefix(&address.octets())?.strip_prefix(&MARK)?.first_chunk()?))
}

/// The interface whose subnet has the address. It must not be one of the host's own.
fn interface_for(address: Ipv4Addr) -> io::Result<Option<(LinkAddr, [u8; 6])>> {
    let is_near = |it: &InterfaceAddress| {
        let (own, mask) = (it.address?.as_sockaddr_in()?.ip(), it.netmask?.as_sockaddr_in()?.ip());
        Some(own != address && own & mask == address & mask)
    };
    getifaddrs()?.find(|it| is_near(it) == Some(true)).map(|it| link_of(&it.interface_name)).transpose()
}

struct Watch {
    address: Ipv4Addr,
    socket: OwnedFd,
    since: Instant,
    /// The highest term that was heard lately.
    rival: Option<(u32, Instant)>,
    interface: Option<u32>,
}

impl Watch {
    fn open(address: Ipv4Addr) -> io::Result<Self> {
        let socket = rustix::net::socket_with(
            AddressFamily::PACKET,
            SocketType::RAW,
            SocketFlags::CLOEXEC,
            Some(eth::ARP),
        )?;
        Ok(Self { address, socket, since: Instant::now(), rival: None, interface: None })
    }

    fn listen(&mut self) {
        self.rival.take_if(|(_, at)| at.elapsed() > RIVAL_REMEMBERED);
        let mut frame = [0; 64];
        for _ in 0..FRAMES_MAX {
            let Ok((len, _)) = rustix::net::recv(&self.socket, &mut frame, RecvFlags::DONTWAIT) else {
                break;
            };
            self.rival =
                self.rival.max(term_of(&frame[..len], self.address).map(|term| (term, Instant::now())));
        }
    }

    fn release(&self) -> io::Result<()> {
        Ok(self.interface.map_or(Ok(()), |index| lend(index, self.address, 0))?)
    }

    fn keep(&mut self, term: Option<u32>) -> io::Result<()> {
        self.listen();
        let found = interface_for(self.address)?;
        self.interface = found.map(|(link, _)| link.ifindex() as u32);
        let term = term.filter(|own| self.rival.is_none_or(|(other, _)| other <= *own));
        let Some(((link, hardware), term)) = found.zip(term) else { return self.release() };
        if self.since.elapsed() >= LISTENING {
            lend(link.ifindex() as u32, self.address, LIFETIME_S)?;
            sendto(
                self.socket.as_raw_fd(),
                &announcement(hardware, self.address, term),
                &link,
                MsgFlags::MSG_DONTWAIT,
            )?;
        }
        Ok(())
    }
}

#[derive(Default)]
pub(crate) struct FloatingAddress {
    wanted: Option<Float>,
    watch: Option<Watch>,
    problem: Option<String>,
}

impl FloatingAddress {
    pub(crate) fn can_hold(&self) -> bool {
        self.watch.as_ref().is_some_and(|it| it.interface.is_some())
    }

    /// `renews` must be set once a second. The error is a sentence for the operator.
    pub(crate) async fn set(&mut self, wanted: Option<Float>, renews: bool) -> Result<(), String> {
        if std::mem::replace(&mut self.wanted, wanted) != wanted || renews && wanted.is_some() {
            let mut watch = self.watch.take();
            let change = move || {
                watch
                    .take_if(|old| wanted.is_none_or(|it| it.address != old.address))
                    .map_or(Ok(()), |old| old.release())?;
                let Some(Float { address, term }) = wanted else { return Ok(None) };
                let mut watch = watch.map_or_else(|| Watch::open(address), Ok)?;
                watch.keep(term).map(|()| Some(watch))
            };
            let changed = Runtime::blocking(change).await.flatten();
            self.problem = changed
                .as_ref()
                .err()
                .map(|error| format!("this host cannot hold the floating address: {error}"));
            self.watch = changed.unwrap_or_default();
        }
        self.problem.clone().map_or(Ok(()), Err)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_cases::{damaged, seeded};

    const ADDRESS: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 100);

    proptest::proptest! {
        #![proptest_config(seeded())]

        #[test]
        fn only_an_announcement_of_this_address_has_a_term(frame in damaged(announcement([2; 6], ADDRESS, 7))) {
            let whole = announcement([2; 6], ADDRESS, 7);
            let is_intact = [12..22, 28..38].into_iter().all(|part| frame.get(part.clone()) == whole.get(part));
            assert_eq!(term_of(&frame, ADDRESS) == Some(7), is_intact);
        }
    }
}
