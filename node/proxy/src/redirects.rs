//! Leads the ports of service addresses, and that of DNS, to one port that nobody else wants.
//!
//! A listener on port 80 of a service address would keep all programs of the host, and the engine,
//! from listening on port 80 of all addresses.

use std::net::{IpAddr, Ipv4Addr, SocketAddrV4};
use std::path::Path;

use longshore_core::Runtime;

use crate::nftables::*;
use crate::routes::Forwarding;
use crate::table::{DNS_ADDRESS, DNS_PORT, SIDE_PORT, Table};

const INCOMING: &str = "prerouting";
const OWN: &str = "output";
const SERVICES: &str = "services";
/// The hooks come before those of the stable addresses and of Docker. The first translation counts.
const CHAINS: &[Chain] =
    &[(INCOMING, Some(("nat", PREROUTING, -111))), (OWN, Some(("nat", OUTPUT, -111))), (SERVICES, None)];

pub(crate) fn rules(table: &Table, forwarding: &Forwarding) -> Vec<Rule> {
    let rule = |chain, from: Ipv4Addr, protocol, to: SocketAddrV4| {
        let side = SocketAddrV4::new(*to.ip(), SIDE_PORT);
        // The kernel takes an open connection for a new one if it has not tracked it so far.
        let is_new = if protocol == TCP { opens_connection() } else { Vec::new() };
        (chain, vec![has_address(DESTINATION, from), has_port(protocol, to.port()), is_new, redirect(side)])
    };
    let served = table.inner_listeners().filter_map(|bind| match bind.ip? {
        IpAddr::V4(ip) => Some(SocketAddrV4::new(ip, bind.port)),
        IpAddr::V6(_) => None,
    });
    let served: Vec<SocketAddrV4> = served.collect();
    let mut rules = vec![rule(SERVICES, DNS_ADDRESS, UDP, SocketAddrV4::new(DNS_ADDRESS, DNS_PORT))];
    rules.extend(served.iter().map(|to| rule(SERVICES, *to.ip(), TCP, *to)));
    for (stable, targets) in &forwarding.targets {
        let far = served.iter().filter(|to| targets[..] == [*to.ip()]);
        rules.extend(far.map(|to| rule(INCOMING, *stable, TCP, *to)));
    }
    rules.extend([INCOMING, OWN].map(|chain| (chain, vec![is_sent_near(DNS_ADDRESS), go_to(SERVICES)])));
    rules
}

#[derive(Debug)]
pub(crate) struct Redirects {
    table: RuleTable,
    /// `None`: the kernel may have any rules.
    installed: Option<Vec<Rule>>,
    has_failed: bool,
}

impl Redirects {
    /// `is_inherited`: the process before this one may have left rules.
    pub(crate) fn new(folder: &Path, is_inherited: bool) -> Self {
        let table = RuleTable::new("longshore-names", folder, IPV4, CHAINS);
        Self { table, installed: (!is_inherited).then(Vec::new), has_failed: false }
    }

    /// Whether the kernel has refused rules. That is final, so that ports do not move back and forth.
    pub(crate) fn has_failed(&self) -> bool {
        self.has_failed
    }

    /// `verifies`: also restores rules that a reload of the host's firewall has removed.
    pub(crate) async fn set(&mut self, rules: Vec<Rule>, verifies: bool) {
        let (table, is_same) = (self.table.clone(), self.installed.as_ref() == Some(&rules));
        if is_same && (rules.is_empty() || !verifies) {
            return;
        }
        let change = move || {
            match (rules.is_empty(), is_same) {
                (true, _) => table.remove(),
                (false, true) => table.restore(&rules)?,
                (false, false) => table.install(&rules)?,
            }
            Ok(rules)
        };
        let changed = Runtime::blocking(change).await.flatten();
        if let Some(error) = changed.as_ref().err() {
            tracing::warn!(%error, "nftables refuses rules, so services take their ports on this host");
        }
        self.has_failed |= changed.is_err();
        self.installed = changed.ok();
    }
}
