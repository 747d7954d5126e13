//! Finds the published ports that the host's firewall treats differently from Docker's own.
//!
//! Connections to Docker's ports pass the chains FORWARD and DOCKER-USER. Those to the proxy pass
//! INPUT instead.

use std::collections::BTreeSet;
use std::io::Read;
use std::process::{Command, Stdio};
use std::time::Duration;

use futures_util::FutureExt;
use longshore_core::runtime::JoinHandle;
use longshore_core::{Instant, Runtime};
use nix::ifaddrs::getifaddrs;

use super::rules::{Filter, Packet};
use super::{iptables, nft};
use crate::routes::{Caveat, PortCaveat};
use crate::table::{Table, Target};

const READING_INTERVAL: Duration = Duration::from_secs(8);
/// About 100,000 rules. More are not judged.
const RULES_BYTES_MAX: u64 = 8 << 20;
/// Most chains of nftables that are followed. A firewall has one or two.
const NFT_CHAINS_MAX: usize = 8;
/// The starts of the names of interfaces that lead to no other machine.
const INNER_INTERFACES: [&str; 4] = ["br-", "docker", "veth", "longshore"];

type Ports = Vec<(u16, Target)>;

#[derive(Debug, Default)]
pub(crate) struct PortRules {
    /// The ports of the last reading, and its start.
    last: Option<(Ports, Instant)>,
    reading: Option<JoinHandle<Vec<PortCaveat>>>,
    found: Vec<PortCaveat>,
}

impl PortRules {
    /// Starts a reading if one is due, and returns what the last one has found.
    pub(crate) fn review(&mut self, table: &Table) -> Vec<PortCaveat> {
        if let Some(ended) = self.reading.as_mut().and_then(FutureExt::now_or_never) {
            (self.found, self.reading) = (ended.unwrap_or_default(), None);
        }
        let outer = table.published().filter(|(bind, _)| !bind.is_loopback());
        let ports: Ports = outer.map(|(bind, target)| (bind.port, target.clone())).collect();
        let is_current =
            self.last.as_ref().is_some_and(|(last, at)| *last == ports && at.elapsed() < READING_INTERVAL);
        self.found.retain(|it| ports.binary_search_by_key(&it.port, |(port, _)| *port).is_ok());
        if !is_current && !ports.is_empty() && self.reading.is_none() {
            self.last = Some((ports.clone(), Runtime::now()));
            let read = move || Firewalls::read().judge(&outer_interfaces(), &ports);
            let read = async { Runtime::blocking(read).await.unwrap_or_default() };
            self.reading = Some(Runtime::spawn(read));
        }
        self.found.clone()
    }
}

/// What a program prints. Blocks.
fn output(program: &str, arguments: &[&str]) -> Option<String> {
    // The search path may lack that folder.
    let mut child = [program.to_owned(), format!("/usr/sbin/{program}")].into_iter().find_map(|path| {
        let mut command = Command::new(path);
        command.args(arguments).stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::null());
        command.spawn().ok()
    })?;
    let mut bytes = Vec::new();
    let read = child.stdout.take().map(|output| output.take(RULES_BYTES_MAX).read_to_end(&mut bytes));
    let is_whole = child.wait().ok()?.success() && (read?.ok()? as u64) < RULES_BYTES_MAX;
    is_whole.then(|| String::from_utf8_lossy(&bytes).into_owned())
}

fn outer_interfaces() -> Vec<String> {
    let all = getifaddrs().into_iter().flatten();
    let with_ipv4 = all.filter(|it| it.address.is_some_and(|address| address.as_sockaddr_in().is_some()));
    let mut names: BTreeSet<String> = with_ipv4.map(|it| it.interface_name).collect();
    names.retain(|name| name != "lo" && !INNER_INTERFACES.iter().any(|start| name.starts_with(start)));
    names.into_iter().collect()
}

#[derive(Debug, Default)]
struct Firewalls {
    iptables: Filter,
    /// The input chains of nftables: family, table and name, and the table's rules.
    nftables: Vec<([String; 3], Filter)>,
}

impl Firewalls {
    /// Rules that cannot be read count as none. Blocks.
    fn read() -> Self {
        let list = |what: &[&str]| {
            serde_json::from_str(&output("nft", &[&["--json", "--terse", "list"], what].concat())?).ok()
        };
        let chains = list(&["chains"]).unwrap_or_default();
        let with_rules = |names: [&str; 3]| {
            Some((names.map(str::to_owned), nft::parse(&list(&["table", names[0], names[1]])?)))
        };
        Self {
            // Docker uses the same program, so this finds its chains with either backend.
            iptables: iptables::parse(&output("iptables-save", &["-t", "filter"]).unwrap_or_default()),
            nftables: nft::input_chains(&chains)
                .into_iter()
                .take(NFT_CHAINS_MAX)
                .filter_map(with_rules)
                .collect(),
        }
    }

    fn judge(&self, interfaces: &[String], ports: &[(u16, Target)]) -> Vec<PortCaveat> {
        let caveat = |(port, target): &(u16, Target)| {
            let packet = Packet { port: *port, original_port: *port, interfaces };
            let of_nftables =
                self.nftables.iter().map(|(names, table)| (Some(names), table.fates(&names[2], packet)));
            let all: Vec<_> = of_nftables.chain([(None, self.iptables.fates("INPUT", packet))]).collect();
            if let Some((names, _)) = all.iter().find(|(_, fates)| !fates.may_pass) {
                return Some(target.caveat(*port, Caveat::Dropped(names.map(|names| names.join(" ")))));
            }
            // Docker's rules see the packet after its translation to the container's port.
            let under_docker = self.iptables.fates("DOCKER-USER", Packet { port: target.port, ..packet });
            let is_unfiltered = under_docker.may_drop && all.iter().all(|(_, fates)| !fates.may_drop);
            is_unfiltered.then(|| target.caveat(*port, Caveat::Unfiltered))
        };
        ports.iter().filter_map(caveat).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn closed_ports_and_bypassed_rules_are_found() {
        let target =
            Target { project: "shop".into(), service: "web".into(), port: 80, proxy_protocol: false };
        let of_docker = "-A DOCKER-USER -i eth0 -j DROP\n";
        for (rules, expected) in [
            ("-A DOCKER-USER -j RETURN", None),
            (":INPUT DROP [0:0]", Some(Caveat::Dropped(None))),
            (of_docker, Some(Caveat::Unfiltered)),
            ("-A DOCKER-USER ! -s 10.0.0.0/8 -p tcp -m tcp --dport 80 -j DROP", Some(Caveat::Unfiltered)),
            ("-A DOCKER-USER -p tcp -m conntrack --ctorigdstport 8080 -j DROP", Some(Caveat::Unfiltered)),
            ("-A DOCKER-USER -p tcp -m tcp --dport 5432 -j DROP", None),
            ("-A DOCKER-USER -d 169.254.0.0/16 -j DROP\n-A DOCKER-USER -o eth0 -j DROP", None),
            (&format!("{of_docker}-A INPUT ! -s 10.0.0.0/8 -p tcp -m tcp --dport 8080 -j DROP"), None),
        ] {
            let firewalls = Firewalls { iptables: iptables::parse(rules), nftables: Vec::new() };
            let found = firewalls.judge(&["eth0".into()], &[(8080, target.clone())]);
            assert_eq!(found.into_iter().next().map(|it| it.caveat), expected, "{rules}");
        }
    }
}
