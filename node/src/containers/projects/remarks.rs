//! Puts into words what a proxy has found about its ports and its ways to other hosts.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use bincode::{Decode, Encode};
use longshore_core::{Instant, NodeId};

use crate::ports::proxy::{Caveat, PortCaveat};

/// Within this time, a node that returns starts its proxy, and a node whose proxy is frozen has put
/// that on record or has replaced it.
const PROXY_START_MAX: Duration = Duration::from_secs(8);

/// About some published ports of a project on one host.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub(crate) struct PortRemark {
    pub(crate) project: String,
    pub(crate) kind: RemarkKind,
    pub(crate) what: String,
    pub(crate) remedy: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub(crate) enum RemarkKind {
    /// Nothing is broken.
    Note,
    Closed,
    Exposed,
}

/// The commands that open some ports. `chain`: see [`Caveat::Dropped`].
fn opening(chain: Option<&str>, span: &str) -> String {
    match chain {
        Some(chain) if chain.starts_with("inet firewalld ") => {
            format!("`firewall-cmd --permanent --add-port={span}/tcp && firewall-cmd --reload`")
        }
        Some(chain) => format!("`nft insert rule {chain} tcp dport {span} accept`"),
        None => {
            let span = span.replace('-', ":");
            format!("`ufw allow {span}/tcp` or `iptables -I INPUT -p tcp --dport {span} -j ACCEPT`")
        }
    }
}

/// One remark for each range of ports with the same caveat.
pub(super) fn port_remarks(mut caveats: Vec<PortCaveat>) -> Vec<PortRemark> {
    caveats.sort();
    let is_next = |a: &PortCaveat, b: &PortCaveat| {
        (&a.project, &a.caveat) == (&b.project, &b.caveat) && b.port - a.port <= 1
    };
    let remark = |range: &[PortCaveat]| {
        let (PortCaveat { project, caveat, port: first }, last) = (range.first()?, range.last()?.port);
        let (ports, span) = match *first == last {
            true => (format!("port {first}"), first.to_string()),
            false => (format!("the range {first}-{last}"), format!("{first}-{last}")),
        };
        let (kind, what, remedy) = match caveat {
            Caveat::Dropped(chain) => (
                RemarkKind::Closed,
                format!("the firewall drops connections to {ports}"),
                format!("open it with {}, or publish it on 127.0.0.1", opening(chain.as_deref(), &span)),
            ),
            Caveat::Refused(service) => (
                RemarkKind::Closed,
                format!("{service} does not listen on {ports}"),
                "let it listen on 0.0.0.0, or name its port with `x-longshore: {port: NUMBER}`".to_owned(),
            ),
            Caveat::Unfiltered => (
                RemarkKind::Exposed,
                format!("the rules in DOCKER-USER do not protect {ports}"),
                "give it rules in the chain INPUT, like those that `iptables -S DOCKER-USER` shows"
                    .to_owned(),
            ),
            Caveat::Private(ip) => (
                RemarkKind::Note,
                format!("Docker's settings keep {ports} on {ip}"),
                "to open it to all, publish it on 0.0.0.0".to_owned(),
            ),
            Caveat::HidesClients(why) => (
                RemarkKind::Note,
                format!("all clients of {ports} appear with a private address, since {why}"),
                "rules on addresses need `x-longshore: {proxy_protocol: v2}` at the port".to_owned(),
            ),
        };
        Some(PortRemark { project: project.clone(), kind, what, remedy })
    };
    caveats.chunk_by(is_next).filter_map(remark).collect()
}

/// The living nodes whose proxies this host's does not reach directly, each with since when.
#[derive(Debug, Default)]
pub(super) struct BrokenWays(BTreeMap<NodeId, Instant>);

/// The way to the proxy of a living node.
pub(super) struct BrokenWay {
    pub(super) node: NodeId,
    pub(super) name: String,
    pub(super) address: SocketAddr,
    pub(super) has_detour: bool,
}

impl BrokenWays {
    /// Takes the ways that are broken now. Returns a sentence for those without a detour, and one
    /// for those with. `own`: the name of this node.
    pub(super) fn review(&mut self, own: &str, mut ways: Vec<BrokenWay>) -> Vec<String> {
        let since = |way: &BrokenWay| self.0.get(&way.node).copied().unwrap_or_else(Instant::now);
        self.0 = ways.iter().map(|way| (way.node, since(way))).collect();
        ways.retain(|way| self.0[&way.node].elapsed() >= PROXY_START_MAX);
        let sentence = |(has_detour, effect)| {
            let mut alike = ways.iter().filter(|way| way.has_detour == has_detour);
            let BrokenWay { name, address, .. } = alike.next()?;
            let more = match alike.count() {
                0 => String::new(),
                more => format!(" (nor {more} more)"),
            };
            Some(format!(
                "the proxy of {own} does not reach that of {name} at {address}{more}, so {effect}: open UDP \
                 port {} between the hosts, and forward it where an address is behind NAT",
                address.port()
            ))
        };
        let effects = [(false, "no request gets there"), (true, "requests go through a third host")];
        effects.into_iter().filter_map(sentence).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn neighbouring_ports_share_a_remark() {
        let dropped = |port| PortCaveat { project: "shop".into(), caveat: Caveat::Dropped(None), port };
        let hidden = PortCaveat { caveat: Caveat::HidesClients("it is so".into()), ..dropped(80) };
        let remarks = port_remarks(vec![dropped(8001), hidden, dropped(80), dropped(8000)]);
        let expected = [
            "the firewall drops connections to port 80",
            "the firewall drops connections to the range 8000-8001",
            "all clients of port 80 appear with a private address, since it is so",
        ];
        assert_eq!(remarks.iter().map(|it| &it.what).collect::<Vec<_>>(), expected);
        assert!(remarks[1].remedy.contains("--dport 8000:8001 "));
    }
}
