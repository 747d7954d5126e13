//! Reads in `/proc` on which ports a container listens. A connection as a test would appear in its
//! log, and some servers block the hosts that send such.

use std::fs::{self, File};
use std::io::{BufRead, BufReader};
use std::net::IpAddr;

/// The kernel lists the listeners first, so the other sockets need not be read.
const ROWS_MAX: usize = 1_024;
const LISTENS: &str = "0A";

/// Blocks. `None`: the process is not the container's, as for a node in a container of its own.
pub(super) fn ports_of(container: &str, pid: u32) -> Option<Vec<u16>> {
    fs::read_to_string(format!("/proc/{pid}/cgroup")).ok().filter(|it| it.contains(container))?;
    let open = |table: &str| File::open(format!("/proc/{pid}/net/{table}")).ok();
    // A kernel without IPv6 lacks the second table.
    let tables = [open("tcp")?].into_iter().chain(open("tcp6"));
    let rows = tables.flat_map(|it| BufReader::new(it).lines().map_while(Result::ok).take(ROWS_MAX));
    Some(rows.filter_map(|row| open_port(&row)).collect())
}

/// An address is written as words of 32 bits, each in the processor's byte order.
fn open_port(row: &str) -> Option<u16> {
    let [_, local, _, LISTENS, ..] = Vec::from_iter(row.split_whitespace())[..] else { return None };
    let (digits, port) = local.split_once(':')?;
    let words = (0..4).map_while(|at| u32::from_str_radix(digits.get(8 * at..8 * at + 8)?, 16).ok());
    let bytes = Vec::from_iter(words.flat_map(u32::to_ne_bytes));
    let address = match bytes[..] {
        [a, b, c, d] => IpAddr::from([a, b, c, d]),
        _ => IpAddr::from(<[u8; 16]>::try_from(bytes).ok()?),
    };
    u16::from_str_radix(port, 16).ok().filter(|_| !address.to_canonical().is_loopback())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_listeners_that_others_reach_count() {
        for (local, state, port) in [
            ("00000000:0050", "0A", Some(80)),
            ("020011AC:1F90", "0A", Some(8080)),
            ("00000000000000000000000000000000:01BB", "0A", Some(443)),
            ("020011AC:0050", "01", None),
            ("0B00007F:0050", "0A", None),
            ("00000000000000000000000001000000:0050", "0A", None),
            ("0000000000000000FFFF00000100007F:0050", "0A", None),
            ("local_address", "st", None),
        ] {
            assert_eq!(open_port(&format!("   0: {local} 00000000:0000 {state} 0")), port, "{local}");
        }
        assert_eq!(ports_of("another container", std::process::id()), None);
    }

    proptest::proptest! {
    #[test]
    fn a_row_gives_its_own_port_or_none(address in "[0-9A-Fä+]{0,40}", port: u16) {
    let found = open_port(&format!("0: {address}:{port:04X} 0:0 0A"));
    proptest::prop_assert!(found.is_none_or(|it| it == port));
    }
    }
}
