//! Reads in `/proc` on which ports a container listens. A connection as a test would appear in its
//! log, and some servers block the hosts that send such.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{BufRead, BufReader};
use std::net::IpAddr;
use std::time::Duration;

use longshore_core::Instant;
use parking_lot::Mutex;

/// The kernel lists the listeners first, so the other sockets need not be read.
const ROWS_MAX: usize = 1_024;
const LISTENS: &str = "0A";
/// How long a reading stands in for the next ones, while the container has as many sockets. It
/// counts from the reading's end: on an overloaded host, a reading can take longer than this.
const READING_AGE_MAX: Duration = Duration::from_millis(500);

/// How many TCP sockets a container has of IPv4, and of IPv6. `None`: the kernel does not tell.
type SocketCounts = [Option<u32>; 2];

/// For a table of sockets, the kernel walks a hash table that grows with the host's memory. That
/// takes milliseconds, and a deploy asks many times a second. The counts cost next to nothing.
#[derive(Debug, Default)]
pub(super) struct Listeners {
    /// By the container's first process.
    readings: Mutex<BTreeMap<u32, Reading>>,
    /// Held during a reading, so that a repeated question waits for its result.
    turn: Mutex<()>,
}

#[derive(Debug)]
struct Reading {
    at: Instant,
    counts: SocketCounts,
    ports: Vec<u16>,
}

impl Listeners {
    /// Blocks. `None`: the process is not the container's, as for a node in a container of its own.
    pub(super) fn ports_of(&self, container: &str, pid: u32) -> Option<Vec<u16>> {
        fs::read_to_string(format!("/proc/{pid}/cgroup")).ok().filter(|it| it.contains(container))?;
        let count_in = |file| tcp_sockets(&fs::read_to_string(format!("/proc/{pid}/net/{file}")).ok()?);
        let counts = ["sockstat", "sockstat6"].map(count_in);
        self.recent_or_new(pid, counts, || read_tables(pid, counts))
    }

    fn recent_or_new(
        &self,
        pid: u32,
        counts: SocketCounts,
        read: impl FnOnce() -> Option<Vec<u16>>,
    ) -> Option<Vec<u16>> {
        if let Some(ports) = self.recent(pid, counts) {
            return Some(ports);
        }
        let _turn = self.turn.lock();
        if let Some(ports) = self.recent(pid, counts) {
            return Some(ports);
        }

        let ports = read()?;
        self.readings.lock().insert(pid, Reading { at: Instant::now(), counts, ports: ports.clone() });
        Some(ports)
    }

    fn recent(&self, pid: u32, counts: SocketCounts) -> Option<Vec<u16>> {
        let mut readings = self.readings.lock();
        readings.retain(|_, reading| reading.at.elapsed() < READING_AGE_MAX);
        readings.get(&pid).filter(|reading| reading.counts == counts).map(|reading| reading.ports.clone())
    }
}

/// Finds the count in a line such as `TCP6: inuse 2`.
fn tcp_sockets(sockstat: &str) -> Option<u32> {
    let line = sockstat.lines().find(|line| line.starts_with("TCP"))?;
    let ["inuse", count, ..] = Vec::from_iter(line.split_whitespace().skip(1))[..] else { return None };
    count.parse().ok()
}

fn read_tables(pid: u32, [of_ipv4, of_ipv6]: SocketCounts) -> Option<Vec<u16>> {
    let open = |table: &str| File::open(format!("/proc/{pid}/net/{table}")).ok();
    let mut tables = Vec::new();
    if of_ipv4 != Some(0) {
        tables.push(open("tcp")?);
    }
    if of_ipv6 != Some(0) {
        // A kernel without IPv6 lacks this table.
        tables.extend(open("tcp6"));
    }
    let rows_of = |table| BufReader::new(table).lines().map_while(Result::ok).take(ROWS_MAX);
    Some(tables.into_iter().flat_map(rows_of).filter_map(|row| open_port(&row)).collect())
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
        assert_eq!(Listeners::default().ports_of("another container", std::process::id()), None);
    }

    #[test]
    fn sockets_of_tcp_are_counted() {
        let of_ipv4 = "sockets: used 9\nTCP: inuse 3 orphan 0 tw 0 alloc 324 mem 0\nUDP: inuse 1 mem 215\n";
        assert_eq!(tcp_sockets(of_ipv4), Some(3));
        assert_eq!(tcp_sockets("TCP6: inuse 0\nUDP6: inuse 1\n"), Some(0));
        assert_eq!(tcp_sockets("UDP: inuse 1\n"), None);
    }

    #[tokio::test(start_paused = true)]
    async fn tables_are_read_again_for_a_new_socket_or_after_half_a_second() {
        let listeners = Listeners::default();
        let ports = |sockets, port| listeners.recent_or_new(1, [Some(sockets), None], || Some(vec![port]));
        assert_eq!(ports(1, 80), Some(vec![80]));
        assert_eq!(ports(1, 81), Some(vec![80]));
        assert_eq!(ports(2, 82), Some(vec![82]));

        longshore_core::Runtime::sleep(READING_AGE_MAX).await;
        assert_eq!(ports(2, 83), Some(vec![83]));
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_reading_is_reused_too() {
        let listeners = Listeners::default();
        let slowly = || {
            // The clock moves in the first poll.
            futures_util::FutureExt::now_or_never(tokio::time::advance(Duration::from_secs(2)));
            Some(vec![80])
        };
        listeners.recent_or_new(1, [Some(1), None], slowly);
        assert_eq!(listeners.recent_or_new(1, [Some(1), None], || Some(vec![81])), Some(vec![80]));
    }

    proptest::proptest! {
    #[test]
    fn a_row_gives_its_own_port_or_none(address in "[0-9A-Fä+]{0,40}", port: u16) {
    let found = open_port(&format!("0: {address}:{port:04X} 0:0 0A"));
    proptest::prop_assert!(found.is_none_or(|it| it == port));
    }
    }
}
