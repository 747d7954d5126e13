//! Chooses the address that a container sees as its client's. Pure.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use crate::header::Ends;
use crate::routes::Backend;
use crate::subnet::Subnet;
use crate::table::{SERVICE_ADDRESSES, Table, Target};

/// Reserved (RFC 1112), so no allow list for private addresses has it.
const STAND_INS: Ipv4Addr = Ipv4Addr::new(240, 0, 0, 0);
const STAND_IN_BITS: u32 = 27;

/// The source of a connection to a container, and its destination. `None`: the bridge's gateway.
pub(crate) type Way = (Option<IpAddr>, SocketAddr);

/// The ways to try, one after the other. If a client must be shown, none of them hides it.
pub(crate) fn ways(table: &Table, backend: &Backend, target: &Target, ends: Ends) -> Vec<Way> {
    let (client, port) = (ends.client.ip().to_canonical(), target.port);
    let address = backend.address(port);
    let Some(way_back) = backend.way_back.as_ref().filter(|_| table.is_transparent) else {
        return vec![(None, address)];
    };
    // The container would answer such a client directly.
    let is_neighbour =
        way_back.subnets.iter().filter_map(|it| Subnet::parse(it)).any(|subnet| subnet.contains(client));
    let is_container = table.is_inside(client) || SERVICE_ADDRESSES.contains(ends.destination.ip());
    // A server accepts a PROXY header only from the addresses that it trusts.
    if target.proxy_protocol || is_container || (is_neighbour && client.is_ipv4()) {
        return vec![(None, address)];
    }
    let stand_in = (Some(stand_in(client)), address);
    match (client, way_back.ipv6) {
        _ if !is_routable(client) || is_neighbour => vec![stand_in],
        (IpAddr::V4(_), _) => vec![(Some(client), address)],
        // Many servers listen on IPv4 only.
        (IpAddr::V6(_), Some(ip)) => vec![(Some(client), (ip, port).into()), stand_in],
        (IpAddr::V6(_), None) => vec![stand_in],
    }
}

/// A PROXY header can name any address.
fn is_routable(client: IpAddr) -> bool {
    match client {
        IpAddr::V4(ip) => !(ip.octets()[0] == 0 || ip.is_multicast() || ip.is_broadcast()),
        IpAddr::V6(ip) => !(ip.is_unspecified() || ip.is_multicast() || ip.is_unicast_link_local()),
    }
}

/// The same on all hosts, and for a whole /64, since one client can choose any address in that.
fn stand_in(client: IpAddr) -> IpAddr {
    const GOLDEN_RATIO: u64 = 0x9e37_79b9_7f4a_7c15;
    let network = match client {
        IpAddr::V4(ip) => ip.to_bits().into(),
        IpAddr::V6(ip) => (ip.to_bits() >> 64) as u64,
    };
    let hash = network.wrapping_mul(GOLDEN_RATIO) >> (u64::BITS - STAND_IN_BITS);
    Ipv4Addr::from_bits(STAND_INS.to_bits() | hash as u32).into()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::routes::WayBack;
    use crate::test_cases::seeded;

    fn sources(client: IpAddr, destination: [u8; 4], proxy_protocol: bool) -> Vec<Option<IpAddr>> {
        let mut table = Table::default();
        table.is_transparent = true;
        let way_back = Some(WayBack { subnets: vec!["172.18.0.0/22".into()], ipv6: None });
        let backend = Backend {
            id: "a".into(),
            ip: [172, 18, 0, 2].into(),
            ports: [].into(),
            way_back,
            only_port: None,
        };
        let target = Target { project: "shop".into(), service: "web".into(), port: 80, proxy_protocol };
        let ends = Ends { client: (client, 4000).into(), destination: (destination, 80).into() };
        ways(&table, &backend, &target, ends).into_iter().map(|(source, _)| source).collect()
    }

    #[test]
    fn only_the_host_containers_and_senders_of_headers_appear_as_the_gateway() {
        let (outside, host) = (IpAddr::from([203, 0, 113, 9]), [192, 0, 2, 1]);
        assert_eq!(sources(outside, host, false), [Some(outside)]);
        assert_eq!(sources(outside, host, true), [None]);
        assert_eq!(sources([172, 30, 0, 2].into(), [198, 18, 0, 1], false), [None]);
        for near in ["127.0.0.1", "::1", "172.18.3.9"] {
            assert_eq!(sources(near.parse().unwrap(), host, false), [None], "{near}");
        }
        let of = |client: &str| sources(client.parse().unwrap(), host, false);
        assert!(of("2001:db8::1") == of("2001:db8::2") && of("2001:db8::1") != of("2001:db8:0:1::1"));
    }

    proptest! {
        #![proptest_config(seeded())]

        #[test]
        fn no_public_client_looks_private(client: IpAddr) {
            let is_private = |ip: IpAddr| match ip.to_canonical() {
                IpAddr::V4(ip) => ip.is_private() || ip.is_loopback(),
                IpAddr::V6(ip) => ip.is_loopback(),
            };
            for source in sources(client, [192, 0, 2, 1], false) {
                prop_assert!(is_private(client) || source.is_some_and(|it| is_routable(it) && !is_private(it)));
            }
        }
    }
}
