//! Counts failed authentications of each address, so that trying out tokens, or repeating an
//! expired one, costs the node little.

use std::collections::{BTreeMap, VecDeque};
use std::net::{IpAddr, Ipv6Addr};
use std::time::Duration;

use longshore_core::Instant;
use parking_lot::Mutex;

/// Failures that an address may have within [`WINDOW`].
pub(super) const FAILURES_MAX: usize = 10;
const WINDOW: Duration = Duration::from_secs(60);

/// Number of addresses that are remembered, in about 1 MiB. A further one replaces the address
/// whose last failure is the oldest. Who has that many addresses gains nothing by this: each of
/// them may fail anyway.
const ADDRESSES_MAX: usize = 4096;

/// An address has failed too often, and must wait until it may fail again.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct TooManyFailures {
    pub(super) ip: IpAddr,
    pub(super) wait: Duration,
}

/// The times of the last failures of each address, oldest first.
#[derive(Debug, Default)]
pub(super) struct Failures(Mutex<BTreeMap<IpAddr, VecDeque<Instant>>>);

impl Failures {
    /// # Errors
    /// The address has failed too often.
    pub(super) fn check(&self, ip: IpAddr, now: Instant) -> Result<(), TooManyFailures> {
        let wait = self.0.lock().get(&network(ip)).and_then(|times| wait(times, now));
        wait.map_or(Ok(()), |wait| Err(TooManyFailures { ip, wait }))
    }

    /// Records a failure.
    ///
    /// # Errors
    /// The address had failed too often before. This failure does not count.
    pub(super) fn add(&self, ip: IpAddr, now: Instant) -> Result<(), TooManyFailures> {
        let (network, mut addresses) = (network(ip), self.0.lock());
        if addresses.len() >= ADDRESSES_MAX && !addresses.contains_key(&network) {
            let oldest = addresses.iter().min_by_key(|(_, times)| times.back().copied());
            if let Some(oldest) = oldest.map(|(ip, _)| *ip) {
                addresses.remove(&oldest);
            }
        }
        let times = addresses.entry(network).or_insert_with(|| VecDeque::with_capacity(FAILURES_MAX));
        if let Some(wait) = wait(times, now) {
            return Err(TooManyFailures { ip, wait });
        }
        if times.len() == FAILURES_MAX {
            times.pop_front();
        }
        times.push_back(now);
        Ok(())
    }
}

/// How long to wait for one more failure after those at `times`; `None`: it is allowed.
fn wait(times: &VecDeque<Instant>, now: Instant) -> Option<Duration> {
    let first = times.front().filter(|_| times.len() == FAILURES_MAX)?;
    WINDOW.checked_sub(now - *first).filter(|wait| !wait.is_zero())
}

/// What counts as one address. An IPv6 client can choose any address in its /64.
fn network(ip: IpAddr) -> IpAddr {
    match ip.to_canonical() {
        IpAddr::V4(ip) => ip.into(),
        IpAddr::V6(ip) => Ipv6Addr::from_bits(ip.to_bits() >> 64 << 64).into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ip(text: &str) -> IpAddr {
        text.parse().unwrap()
    }

    #[test]
    fn address_may_fail_ten_times_in_any_minute() {
        let (failures, start) = (Failures::default(), Instant::now());
        let at = |seconds| start + Duration::from_secs(seconds);
        let client = ip("192.0.2.1");
        let wait = |seconds| Err(TooManyFailures { ip: client, wait: Duration::from_secs(seconds) });
        for second in 0..10 {
            assert_eq!(failures.add(client, at(second)), Ok(()));
        }
        assert_eq!(failures.check(client, at(10)), wait(50));
        assert_eq!(failures.add(client, at(59)), wait(1));
        assert_eq!(failures.check(ip("192.0.2.2"), at(59)), Ok(()));
        // The first failure is a minute old, the second one is not.
        assert_eq!(failures.add(client, at(60)), Ok(()));
        assert_eq!(failures.check(client, at(60)), wait(1));
        assert_eq!(failures.check(client, at(200)), Ok(()));
    }

    #[test]
    fn network_of_an_ipv6_client_counts_as_one_address() {
        for (one, other, same) in [
            ("2001:db8::1", "2001:db8::ffff:0:0:1", true),
            ("2001:db8::1", "2001:db8:0:1::1", false),
            ("::ffff:192.0.2.1", "192.0.2.1", true),
            ("::ffff:192.0.2.1", "::ffff:192.0.2.2", false),
        ] {
            assert_eq!(network(ip(one)) == network(ip(other)), same, "{one} {other}");
        }
    }

    #[test]
    fn memory_is_bounded_and_the_oldest_address_is_forgotten() {
        let (failures, start) = (Failures::default(), Instant::now());
        for number in 0..2 * ADDRESSES_MAX as u32 {
            let client = IpAddr::from(number.to_be_bytes());
            failures.add(client, start + Duration::from_millis(number.into())).unwrap();
        }
        let addresses = failures.0.lock();
        assert_eq!(addresses.len(), ADDRESSES_MAX);
        let oldest = IpAddr::from((ADDRESSES_MAX as u32).to_be_bytes());
        assert_eq!(addresses.keys().next(), Some(&oldest));
        assert!(addresses.values().all(|times| times.capacity() < 2 * FAILURES_MAX));
    }
}
