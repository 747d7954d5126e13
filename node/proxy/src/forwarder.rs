//! Lets the kernel forward the stable addresses of names to containers.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use longshore_core::Runtime;

use crate::routes::Forwarding;
use crate::{flows, nftables};

/// Settings of the kernel without which no packet would arrive, each with the value that it needs.
const SETTINGS: [(&str, &str); 3] =
    [("ip_forward", "1"), ("conf/all/arp_ignore", "0"), ("conf/default/arp_ignore", "0")];

#[derive(Debug, Clone)]
pub(crate) struct Forwarder {
    /// Several nodes can share a host, so the name of the table is that of no other folder.
    table: String,
    /// What the kernel may have, and in how many rules if it is known to.
    installed: Forwarding,
    rules: Option<usize>,
}

impl Forwarder {
    /// `inherited`: that of the process before this one.
    pub(crate) fn new(folder: &Path, inherited: Forwarding) -> Self {
        let table = format!("longshore-{}", fs::metadata(folder).map_or(0, |it| it.ino()));
        Self { table, installed: inherited, rules: None }
    }

    /// Whether the last [`Self::set`] has put rules in place.
    pub(crate) fn works(&self) -> bool {
        self.rules.is_some()
    }

    /// Also restores rules that a reload of the host's firewall has removed. The error is a
    /// sentence for the operator.
    pub(crate) async fn set(&mut self, wanted: &Forwarding) -> Result<(), String> {
        if wanted.targets.is_empty() && self.installed.targets.is_empty() {
            return Ok(());
        }
        let (before, next) = (self.clone(), wanted.clone());
        let changed = Runtime::blocking(move || before.change(&next)).await;
        let changed = changed.unwrap_or_else(|error| Err(error.to_string()));
        if self.installed.targets != wanted.targets {
            flows::forget_misled(wanted.targets.clone());
        }
        (self.installed, self.rules) = (wanted.clone(), changed.clone().unwrap_or_default());
        changed.map(drop).map_err(|why| format!("the stable addresses of services do not work: {why}"))
    }

    /// Returns the number of rules. Blocks.
    fn change(&self, wanted: &Forwarding) -> Result<Option<usize>, String> {
        if wanted.targets.is_empty() {
            // It fails where no rule could be installed either.
            let _ = nftables::remove(&self.table);
            return Ok(None);
        }
        for (name, value) in SETTINGS {
            if fs::read_to_string(format!("/proc/sys/net/ipv4/{name}")).is_ok_and(|it| it.trim() != value) {
                return Err(format!("they need `sysctl net.ipv4.{}={value}`", name.replace('/', ".")));
            }
        }
        let is_intact =
            |rules: &usize| self.installed == *wanted && nftables::count_rules(&self.table) == Ok(*rules);
        let rules = self.rules.filter(is_intact).map_or_else(|| nftables::install(&self.table, wanted), Ok);
        rules.map(Some).map_err(|errno| format!("nftables refuses their rules: {errno}"))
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
