//! Lets the kernel forward the stable addresses of names to containers.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use longshore_core::Runtime;

use crate::flows;
use crate::nftables::*;
use crate::routes::Forwarding;

const INCOMING: &str = "prerouting";
const OUTGOING: &str = "postrouting";
const SOURCES: &str = "sources";
/// The hooks come before Docker's chains, whose published ports would match too.
const CHAINS: &[Chain] = &[
    (INCOMING, Some(("nat", PREROUTING, -110))),
    (OUTGOING, Some(("nat", POSTROUTING, 90))),
    (SOURCES, None),
];

/// Settings of the kernel without which no packet would arrive, each with the value that it needs.
const SETTINGS: [(&str, &str); 3] =
    [("ip_forward", "1"), ("conf/all/arp_ignore", "0"), ("conf/default/arp_ignore", "0")];

fn rules(forwarding: &Forwarding) -> Vec<Rule> {
    let mut rules = Vec::new();
    for (&address, targets) in &forwarding.targets {
        let is_meant = || has_address(DESTINATION, address);
        for (index, &target) in targets.iter().enumerate() {
            rules.push((INCOMING, vec![is_meant(), one_in(targets.len() - index), translate(DNAT, target)]));
        }
        rules.push(match targets.is_empty() {
            // A dropped packet leaves no flow, so its repetition finds the next container.
            true => (INCOMING, vec![is_meant(), discard()]),
            false => (OUTGOING, vec![was_sent_to(address), go_to(SOURCES)]),
        });
    }
    // With the client's own address as the source, replies would cross the bridge untranslated.
    for (&client, &source) in &forwarding.sources {
        rules.push((SOURCES, vec![has_address(SOURCE, client), translate(SNAT, source)]));
    }
    rules.push((SOURCES, vec![masquerade()]));
    rules
}

#[derive(Debug, Clone)]
pub(crate) struct Forwarder {
    table: RuleTable,
    /// What the kernel may have, and whether it is known to.
    installed: Forwarding,
    works: bool,
}

impl Forwarder {
    /// `inherited`: that of the process before this one.
    pub(crate) fn new(folder: &Path, inherited: Forwarding) -> Self {
        Self { table: RuleTable::new("longshore", folder, IPV4, CHAINS), installed: inherited, works: false }
    }

    /// Whether the last [`Self::set`] has put rules in place.
    pub(crate) fn works(&self) -> bool {
        self.works
    }

    /// `verifies`: also restores rules that a reload of the host's firewall has removed. The error
    /// is a sentence for the operator.
    pub(crate) async fn set(&mut self, wanted: &Forwarding, verifies: bool) -> Result<(), String> {
        let is_unused = wanted.targets.is_empty() && self.installed.targets.is_empty();
        if is_unused || (self.works && !verifies && self.installed == *wanted) {
            return Ok(());
        }
        let (before, next) = (self.clone(), wanted.clone());
        let changed = Runtime::blocking(move || before.change(&next)).await;
        let changed = changed.unwrap_or_else(|error| Err(error.to_string()));
        if self.installed.targets != wanted.targets {
            flows::forget_misled(wanted.targets.clone());
        }
        (self.installed, self.works) = (wanted.clone(), changed.is_ok() && !wanted.targets.is_empty());
        changed.map_err(|why| format!("the stable addresses of services do not work: {why}"))
    }

    /// Blocks.
    fn change(&self, wanted: &Forwarding) -> Result<(), String> {
        if wanted.targets.is_empty() {
            self.table.remove();
            return Ok(());
        }
        for (name, value) in SETTINGS {
            if fs::read_to_string(format!("/proc/sys/net/ipv4/{name}")).is_ok_and(|it| it.trim() != value) {
                return Err(format!("they need `sysctl net.ipv4.{}={value}`", name.replace('/', ".")));
            }
        }
        let (rules, is_same) = (rules(wanted), self.works && self.installed == *wanted);
        let changed = if is_same { self.table.restore(&rules) } else { self.table.install(&rules) };
        changed.map_err(|errno| format!("nftables refuses their rules: {errno}"))
    }

    /// Adds the open connections of the containers that are leaving.
    pub(crate) async fn count(&self, connections: &mut BTreeMap<String, u32>) {
        if !self.works() || self.installed.leaving.is_empty() {
            return;
        }
        let installed = self.installed.clone();
        let open = Runtime::blocking(move || flows::count_open(&installed)).await;
        for (id, count) in open.ok().and_then(Result::ok).unwrap_or_default() {
            *connections.entry(id).or_default() += count;
        }
    }
}
