//! Reads which addresses the host reaches already.

use std::collections::BTreeSet;
use std::io;
use std::net::Ipv4Addr;

use crate::netlink::{self, AF_INET, find};

const RTM_GETROUTE: u16 = 26;
const RTA_DST: u16 = 1;
const RTN_UNICAST: u8 = 1;
const ROUTE_HEADER_BYTES: usize = 12;
/// A shorter prefix is a default route in pieces, as VPNs set it.
const PREFIX_MIN: u8 = 8;

/// The destinations of the IPv4 routes in all tables that begin with this byte, each with the length
/// of its prefix. Blocks.
///
/// # Errors
/// If the kernel does not list them.
pub fn host_routes(first_byte: u8) -> io::Result<BTreeSet<(Ipv4Addr, u8)>> {
    let (mut query, mut all) = ([0; ROUTE_HEADER_BYTES], BTreeSet::new());
    query[0] = AF_INET;
    netlink::dump(&netlink::open()?, RTM_GETROUTE, &query, |route| {
        if let Some((&[_, prefix @ PREFIX_MIN..=32, .., RTN_UNICAST, _, _, _, _], attributes)) =
            route.split_first_chunk::<ROUTE_HEADER_BYTES>()
            && let Some(&[a, b, c, d]) = find(attributes, &[RTA_DST])
            && a == first_byte
        {
            all.insert((Ipv4Addr::new(a, b, c, d), prefix));
        }
        Ok(())
    })?;
    Ok(all)
}
