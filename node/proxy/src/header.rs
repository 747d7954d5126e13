//! The PROXY protocol: reads headers of versions 1 and 2, and writes version 2.

use std::net::{IpAddr, Ipv6Addr, SocketAddr};

use serde::{Deserialize, Serialize};

const V1: &[u8] = b"PROXY ";
const V1_BYTES_MAX: usize = 107;
const V2: &[u8] = b"\r\n\r\n\0\r\nQUIT\n";
const V2_LOCAL: u8 = 0x20;
const V2_PROXY: u8 = 0x21;
const V2_TCP4: u8 = 0x11;
const V2_TCP6: u8 = 0x21;
/// Most bytes of addresses and extensions in a version 2 header.
const V2_BODY_BYTES_MAX: usize = 4 << 10;

/// The two ends of a client's connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Ends {
    pub(crate) client: SocketAddr,
    pub(crate) destination: SocketAddr,
}

/// What the first bytes of a connection are.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Parsed {
    /// Too few to tell whether they start a header.
    Undecided,
    /// The start of a header.
    Incomplete,
    Absent,
    Invalid,
    /// A header of `len` bytes. That of a balancer's health check has no addresses.
    Header {
        len: usize,
        ends: Option<Ends>,
    },
}

pub(crate) fn parse(bytes: &[u8]) -> Parsed {
    if let Some(rest) = bytes.strip_prefix(V2) {
        parse_v2(rest)
    } else if bytes.starts_with(V1) {
        parse_v1(bytes)
    } else if V1.starts_with(bytes) || V2.starts_with(bytes) {
        Parsed::Undecided
    } else {
        Parsed::Absent
    }
}

fn parse_v1(bytes: &[u8]) -> Parsed {
    let Some(end) = bytes.windows(2).take(V1_BYTES_MAX - 1).position(|pair| pair == b"\r\n") else {
        return if bytes.len() < V1_BYTES_MAX { Parsed::Incomplete } else { Parsed::Invalid };
    };
    let line = String::from_utf8_lossy(&bytes[V1.len()..end]);
    let ends = match line.split(' ').collect::<Vec<_>>()[..] {
        ["UNKNOWN", ..] => None,
        [family @ ("TCP4" | "TCP6"), from, to, from_port, to_port] => {
            let address = |ip: &str, port: &str| {
                let address = SocketAddr::new(ip.parse().ok()?, port.parse().ok()?);
                (address.is_ipv4() == (family == "TCP4")).then_some(address)
            };
            let (Some(client), Some(destination)) = (address(from, from_port), address(to, to_port)) else {
                return Parsed::Invalid;
            };
            Some(Ends { client, destination })
        }
        _ => return Parsed::Invalid,
    };
    Parsed::Header { len: end + 2, ends }
}

fn parse_v2(bytes: &[u8]) -> Parsed {
    let [command, family, high, low, rest @ ..] = bytes else { return Parsed::Incomplete };
    let len = usize::from(u16::from_be_bytes([*high, *low]));
    if len > V2_BODY_BYTES_MAX || ![V2_LOCAL, V2_PROXY].contains(command) {
        return Parsed::Invalid;
    }
    let Some(body) = rest.get(..len) else { return Parsed::Incomplete };
    let ends = match (*command, *family) {
        (V2_PROXY, V2_TCP4) => ends_of::<4>(body).map(Some),
        (V2_PROXY, V2_TCP6) => ends_of::<16>(body).map(Some),
        _ => Some(None),
    };
    ends.map_or(Parsed::Invalid, |ends| Parsed::Header { len: V2.len() + 4 + len, ends })
}

fn ends_of<const N: usize>(body: &[u8]) -> Option<Ends>
where
    IpAddr: From<[u8; N]>,
{
    let (from, body) = body.split_first_chunk::<N>()?;
    let (to, body) = body.split_first_chunk::<N>()?;
    let &[a, b, c, d] = body.first_chunk()?;
    let client = SocketAddr::new((*from).into(), u16::from_be_bytes([a, b]));
    Some(Ends { client, destination: SocketAddr::new((*to).into(), u16::from_be_bytes([c, d])) })
}

pub(crate) fn encode_v2(Ends { client, destination }: Ends) -> Vec<u8> {
    let as_v6 = |ip| -> Ipv6Addr {
        match ip {
            IpAddr::V4(ip) => ip.to_ipv6_mapped(),
            IpAddr::V6(ip) => ip,
        }
    };
    let (family, ips) = match (client.ip(), destination.ip()) {
        (IpAddr::V4(from), IpAddr::V4(to)) => (V2_TCP4, [from.octets(), to.octets()].concat()),
        (from, to) => (V2_TCP6, [as_v6(from).octets(), as_v6(to).octets()].concat()),
    };
    let start = [V2_PROXY, family, 0, ips.len() as u8 + 4];
    [V2, &start, &ips, &client.port().to_be_bytes(), &destination.port().to_be_bytes()].concat()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::test_cases::{damaged, seeded};

    fn any_ends() -> impl Strategy<Value = Ends> {
        let v4 = any::<[[u8; 4]; 2]>().prop_map(|ips| ips.map(IpAddr::from));
        let v6 = any::<[[u8; 16]; 2]>().prop_map(|ips| ips.map(IpAddr::from));
        (prop_oneof![v4, v6], any::<[u16; 2]>()).prop_map(|(ips, ports)| Ends {
            client: (ips[0], ports[0]).into(),
            destination: (ips[1], ports[1]).into(),
        })
    }

    fn encode_v1(Ends { client: from, destination: to }: Ends) -> Vec<u8> {
        let family = if from.is_ipv4() { 4 } else { 6 };
        format!("PROXY TCP{family} {} {} {} {}\r\n", from.ip(), to.ip(), from.port(), to.port()).into()
    }

    #[test]
    fn special_headers_are_told_from_data() {
        assert_eq!(parse(b"POST / HTTP/1.1"), Parsed::Absent);
        assert_eq!(parse(b"PROXY UNKNOWN\r\nGET"), Parsed::Header { len: 15, ends: None });
        assert_eq!(parse(&[V2, &[V2_LOCAL, 0, 0, 0]].concat()), Parsed::Header { len: 16, ends: None });
        assert_eq!(parse(&[V2, &[V2_PROXY, V2_TCP4, 0, 1, 0]].concat()), Parsed::Invalid);
        assert_eq!(parse(b"PROXY TCP4 ::1 ::1 1 2\r\n"), Parsed::Invalid);
        assert_eq!(parse(&[V1, &[b'x'; 200]].concat()), Parsed::Invalid);
    }

    proptest! {
        #![proptest_config(seeded())]

        #[test]
        fn headers_are_read_exactly_and_only_when_complete(ends in any_ends(), data in any::<Vec<u8>>()) {
            for header in [encode_v1(ends), encode_v2(ends)] {
                let expected = Parsed::Header { len: header.len(), ends: Some(ends) };
                prop_assert_eq!(parse(&[&header[..], &data].concat()), expected);
                for len in 0..header.len() {
                    prop_assert!(matches!(parse(&header[..len]), Parsed::Undecided | Parsed::Incomplete));
                }
            }
        }

        #[test]
        fn damaged_headers_stay_within_their_bytes(
            bytes in any_ends().prop_flat_map(|ends| prop_oneof![damaged(encode_v1(ends)), damaged(encode_v2(ends))])
        ) {
            if let Parsed::Header { len, .. } = parse(&bytes) {
                prop_assert!(len <= bytes.len());
            }
        }
    }
}
