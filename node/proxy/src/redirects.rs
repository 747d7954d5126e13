//! Leads the ports of service addresses, and that of DNS, to one port that nobody else wants.
//!
//! A listener on port 80 of a service address would keep all programs of the host, and the engine,
//! from listening on port 80 of all addresses.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, SocketAddrV4};
use std::path::Path;

use longshore_core::Runtime;
use rustix::io::Errno;

use crate::nftables::*;
use crate::routes::Forwarding;
use crate::table::{DNS_ADDRESS, DNS_PORT, SIDE_PORT, Table};

const INCOMING: &str = "prerouting";
const OWN: &str = "output";
const SERVICES: &str = "services";
/// The hooks come before those of the stable addresses and of Docker. The first translation counts.
const CHAINS: &[Chain] =
    &[(INCOMING, Some(("nat", PREROUTING, -111))), (OWN, Some(("nat", OUTPUT, -111))), (SERVICES, None)];

/// Each ends with a rule that leads to [`SERVICES`].
const HOOKED: [&str; 2] = [INCOMING, OWN];

/// No two match the same packet, so their order does not matter.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Redirect {
    to: SocketAddrV4,
    /// The same address, or a stable one.
    from: Ipv4Addr,
    protocol: u8,
}

impl Redirect {
    fn rule(&self) -> Rule {
        let Self { to, from, protocol } = *self;
        let chain = if from == *to.ip() { SERVICES } else { INCOMING };
        let side = SocketAddrV4::new(*to.ip(), SIDE_PORT);
        // The kernel takes an open connection for a new one if it has not tracked it so far.
        let is_new = if protocol == TCP { opens_connection() } else { Vec::new() };
        (chain, vec![has_address(DESTINATION, from), has_port(protocol, to.port()), is_new, redirect(side)])
    }
}

pub(crate) fn wanted(table: &Table, forwarding: &Forwarding) -> BTreeSet<Redirect> {
    let served = BTreeSet::from_iter(table.inner_listeners().filter_map(|bind| match bind.ip? {
        IpAddr::V4(ip) => Some(SocketAddrV4::new(ip, bind.port)),
        IpAddr::V6(_) => None,
    }));
    let mut all =
        BTreeSet::from_iter(served.iter().map(|&to| Redirect { to, from: *to.ip(), protocol: TCP }));
    all.insert(Redirect { to: SocketAddrV4::new(DNS_ADDRESS, DNS_PORT), from: DNS_ADDRESS, protocol: UDP });
    for (&from, targets) in &forwarding.targets {
        let [ip] = targets[..] else { continue };
        let far = served.range(SocketAddrV4::new(ip, 0)..=SocketAddrV4::new(ip, u16::MAX));
        all.extend(far.map(|&to| Redirect { to, from, protocol: TCP }));
    }
    all
}

/// Blocks. `verifies`: counts the rules first, which takes time for each service of the fleet.
fn change(
    table: &RuleTable,
    installed: &BTreeSet<Redirect>,
    wanted: &BTreeSet<Redirect>,
    verifies: bool,
) -> Result<(), Errno> {
    if wanted.is_empty() {
        table.remove();
        return Ok(());
    }
    let only_adds = !installed.is_empty() && installed.is_subset(wanted);
    if only_adds && (!verifies || table.has(installed.len() + HOOKED.len())?) {
        let new = Vec::from_iter(wanted.difference(installed).map(Redirect::rule));
        if new.is_empty() || table.insert(&new).is_ok() {
            return Ok(());
        }
    }
    let jumps = HOOKED.map(|chain| (chain, vec![is_sent_near(DNS_ADDRESS), go_to(SERVICES)]));
    table.install(&Vec::from_iter(wanted.iter().map(Redirect::rule).chain(jumps)))
}

#[derive(Debug)]
pub(crate) struct Redirects {
    table: RuleTable,
    /// `None`: the kernel may have any rules.
    installed: Option<BTreeSet<Redirect>>,
    has_failed: bool,
}

impl Redirects {
    /// `is_inherited`: the process before this one may have left rules.
    pub(crate) fn new(folder: &Path, is_inherited: bool) -> Self {
        let table = RuleTable::new("longshore-names", folder, IPV4, CHAINS);
        Self { table, installed: (!is_inherited).then(BTreeSet::new), has_failed: false }
    }

    /// Whether the kernel has refused rules. That is final, so that ports do not move back and forth.
    pub(crate) fn has_failed(&self) -> bool {
        self.has_failed
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.installed.as_ref().is_none_or(BTreeSet::is_empty)
    }

    /// `verifies`: also restores rules that a reload of the host's firewall has removed.
    pub(crate) async fn set(&mut self, wanted: BTreeSet<Redirect>, verifies: bool) {
        if self.installed.as_ref() == Some(&wanted) && (wanted.is_empty() || !verifies) {
            return;
        }
        let (table, installed) = (self.table.clone(), self.installed.take().unwrap_or_default());
        let change = move || Ok(change(&table, &installed, &wanted, verifies).map(|()| wanted)?);
        let changed = Runtime::blocking(change).await.flatten();
        if let Some(error) = changed.as_ref().err() {
            tracing::warn!(%error, "nftables refuses rules, so services take their ports on this host");
        }
        self.has_failed |= changed.is_err();
        self.installed = changed.ok();
    }
}
