//! Brings a container's replies to the proxy, although they are addressed to its client.
//!
//! The proxy marks its packets, nftables passes the mark on to the replies, and a rule of the routing
//! delivers marked packets to this host. See "The client's address" in `docs/design/proxy.md`.

use std::path::Path;

use longshore_core::Runtime;
use rustix::io::Errno;

use crate::netlink::{self, AF_INET, AF_INET6, NLM_F_CREATE_EXCL, attribute, request};
use crate::nftables::*;
use crate::sockets::MARK;

const OWN: &str = "output";
const INCOMING: &str = "prerouting";
/// The hooks come after those at which other programs set marks.
const CHAINS: &[Chain] =
    &[(OWN, Some(("filter", OUTPUT, 200))), (INCOMING, Some(("filter", PREROUTING, 200)))];

/// Before the rules of VPNs, which have routes to their clients: NetBird's 100, Tailscale's 5210.
const PRIORITY: u32 = 90;
const MAIN_TABLE: u32 = 254;
const LOOPBACK_INDEX: u32 = 1;

/// The kind of a request that deletes is one more.
const RTM_NEWROUTE: u16 = 24;
const RTM_NEWRULE: u16 = 32;
const RTA_OIF: u16 = 4;
const RTA_TABLE: u16 = 15;
const FRA_IIFNAME: u16 = 3;
const FRA_PRIORITY: u16 = 6;
const FRA_FWMARK: u16 = 10;
const FRA_TABLE: u16 = 15;

/// The requests for:
///
/// ```text
/// ip route add local default dev lo table MARK
/// ip rule add pref 90 fwmark MARK iif lo table main
/// ip rule add pref 91 fwmark MARK table MARK
/// ```
///
/// The first rule is for the proxy's own packets, and for the kernel's check of a reply's source.
fn routing(family: u8) -> [(u16, Vec<u8>); 3] {
    const STATIC_ON_HOST_LOCAL: [u8; 3] = [4, 254, 2];
    const TO_TABLE: u8 = 1;
    let number = |kind, value: u32| attribute(kind, &value.to_ne_bytes());
    let route = [&[family, 0, 0, 0, 0][..], &STATIC_ON_HOST_LOCAL, &[0; 4]].concat();
    let rule = |priority, table| {
        let header = vec![family, 0, 0, 0, 0, 0, 0, TO_TABLE, 0, 0, 0, 0];
        [header, number(FRA_PRIORITY, priority), number(FRA_FWMARK, MARK), number(FRA_TABLE, table)].concat()
    };
    [
        (RTM_NEWROUTE, [route, number(RTA_TABLE, MARK), number(RTA_OIF, LOOPBACK_INDEX)].concat()),
        (RTM_NEWRULE, [rule(PRIORITY, MAIN_TABLE), attribute(FRA_IIFNAME, b"lo\0")].concat()),
        (RTM_NEWRULE, rule(PRIORITY + 1, MARK)),
    ]
}

/// Blocks.
fn install(table: &RuleTable) -> Result<(), Errno> {
    table.restore(&[(OWN, vec![mark_flow(MARK)]), (INCOMING, vec![mark_packet(MARK)])])?;
    let socket = netlink::open()?;
    let add = |(kind, body): (u16, Vec<u8>)| request(&socket, kind, NLM_F_CREATE_EXCL, &body, Errno::EXIST);
    // A host without IPv6 has no containers with it either.
    let _ = routing(AF_INET6).into_iter().try_for_each(add);
    routing(AF_INET).into_iter().try_for_each(add)
}

#[derive(Debug)]
pub(crate) struct Replies {
    table: RuleTable,
    /// Of the last attempt. Once there are rules, they stay for the open connections.
    installed: Option<Result<(), Errno>>,
}

impl Replies {
    pub(crate) fn new(folder: &Path) -> Self {
        Self { table: RuleTable::new("longshore-clients", folder, IPV4_AND_IPV6, CHAINS), installed: None }
    }

    /// `verifies`: restores what a reload of the host's firewall or network has removed. The error
    /// is a sentence for the operator.
    pub(crate) async fn keep(&mut self, is_wanted: bool, verifies: bool) -> Result<(), String> {
        if self.installed.map_or(is_wanted, |last| verifies && (is_wanted || last.is_ok())) {
            let table = self.table.clone();
            self.installed =
                Some(Runtime::blocking(move || install(&table)).await.unwrap_or(Err(Errno::INTR)));
        }
        self.installed.filter(|_| is_wanted).unwrap_or(Ok(())).map_err(|errno| match errno {
            Errno::PERM => "the proxy lacks CAP_NET_ADMIN".to_owned(),
            _ => format!("the kernel refuses a rule for nftables or for the routing: {errno}"),
        })
    }

    pub(crate) async fn remove(&mut self) {
        let Some(table) = self.installed.take().map(|_| self.table.clone()) else { return };
        let remove = move || {
            table.remove();
            let socket = netlink::open().ok()?;
            for (kind, body) in [AF_INET, AF_INET6].into_iter().flat_map(routing) {
                let _ = request(&socket, kind + 1, 0, &body, Errno::NOENT);
            }
            Some(())
        };
        let _ = Runtime::blocking(remove).await;
    }
}
