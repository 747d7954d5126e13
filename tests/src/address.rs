//! Loopback addresses for one test, so that tests can run side by side on the default ports.
//!
//! A test leases a network `127.a.b.0/24`. The lease is an abstract unix socket, so no two test
//! processes get the same network, whoever their users are. The kernel releases it when the process
//! ends, even if it is killed.

use std::io::ErrorKind;
use std::net::Ipv4Addr;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::sync::atomic::{AtomicU16, Ordering};

/// Second octets of leased networks. They leave out 127.0.x.x, which people, `launch --local` and
/// `scripts/demo` use.
const SECOND_OCTETS: std::ops::Range<u16> = 64..128;

/// A leased network `127.a.b.0/24`.
#[derive(Debug)]
pub struct Subnet {
    a: u8,
    b: u8,
    _lease: UnixDatagram,
}

impl Subnet {
    /// Leases a network that no other test process has.
    pub fn lease() -> Self {
        static NEXT: AtomicU16 = AtomicU16::new(0);
        let networks = (SECOND_OCTETS.end - SECOND_OCTETS.start) * 256;
        // Processes begin at different numbers, so that the first attempt usually succeeds.
        let start = (std::process::id() as u16).wrapping_mul(251);
        for _ in 0..networks {
            let number = start.wrapping_add(NEXT.fetch_add(1, Ordering::Relaxed)) % networks;
            let (a, b) = ((SECOND_OCTETS.start + number / 256) as u8, (number % 256) as u8);
            let name = format!("longshore-tests-127.{a}.{b}");
            match SocketAddr::from_abstract_name(&name).and_then(|name| UnixDatagram::bind_addr(&name)) {
                Ok(lease) => return Self { a, b, _lease: lease },
                Err(error) if error.kind() == ErrorKind::AddrInUse => {}
                Err(error) => panic!("cannot bind the socket {name}: {error}"),
            }
        }
        panic!("all {networks} loopback networks are leased; are there leftover test processes?");
    }

    /// The address of host `number`, 1 to 254.
    pub fn host(&self, number: u8) -> Ipv4Addr {
        assert!((1..=254).contains(&number), "a /24 has the hosts 1 to 254");
        Ipv4Addr::new(127, self.a, self.b, number)
    }
}

/// A port of 127.0.0.1 that is free for both TCP and UDP. It is not reserved: another process may
/// bind it before the caller does.
pub fn free_port() -> u16 {
    const TRIES: usize = 100;
    for _ in 0..TRIES {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").expect("a free port");
        let address = listener.local_addr().expect("a bound socket has an address");
        if std::net::UdpSocket::bind(address).is_ok() {
            return address.port();
        }
    }
    panic!("no port of 127.0.0.1 is free for both TCP and UDP");
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn leases_are_disjoint_and_bindable() {
        let (one, two) = (Subnet::lease(), Subnet::lease());
        assert_ne!(one.host(1), two.host(1));
        std::net::UdpSocket::bind((one.host(1), 7400)).expect("no other process uses a leased address");
    }
}
