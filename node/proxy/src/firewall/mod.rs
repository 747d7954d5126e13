//! Finds out whether the host's firewall lets containers reach the proxy's DNS server.
//!
//! A bridge is open once a datagram from it has arrived. The proxy sends some itself, so that a
//! deploy can name the problem before an application runs into it. [`ports`] is about the
//! published ports.

mod iptables;
mod nft;
mod ports;
mod probe;
mod rules;

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;
use std::time::Duration;

use longshore_core::{Instant, Runtime};
use parking_lot::Mutex;

pub(crate) use self::ports::PortRules;
use self::probe::Probe;
use crate::subnet::Subnet;
use crate::table::Table;

/// A new port of a bridge may drop frames for up to a second.
const DATAGRAMS: u32 = 30;
const DATAGRAM_PAUSE: Duration = Duration::from_millis(100);
/// The pause between two tests of a closed bridge. Each test leaves lines in the kernel's log.
const RETEST_AFTER: Duration = Duration::from_secs(60);

#[derive(Debug)]
struct Finding {
    is_closed: bool,
    /// When the last test began.
    tested: Instant,
    has_heard: bool,
}

#[derive(Debug, Default)]
pub(crate) struct Firewall {
    /// By the gateway of the bridge.
    findings: Mutex<BTreeMap<Ipv4Addr, Finding>>,
    /// All probes have the same name.
    probing: tokio::sync::Mutex<()>,
}

impl Firewall {
    /// Notes that a datagram of `client` has reached the DNS server.
    pub(crate) fn heard(&self, table: &Table, client: IpAddr) {
        for (gateway, _) in table.asking.iter().filter(|(_, subnet)| subnet.contains(client)) {
            if let Some(finding) = self.findings.lock().get_mut(gateway) {
                (finding.is_closed, finding.has_heard) = (false, true);
            }
        }
    }

    /// Starts the tests that are due. Returns a sentence for the operator if a bridge is closed.
    pub(crate) fn review(self: &Arc<Self>, table: &Table) -> Option<String> {
        let mut findings = self.findings.lock();
        findings.retain(|gateway, _| table.asking.contains_key(gateway));
        for (&gateway, &subnet) in &table.asking {
            let known = findings.get(&gateway);
            if known.is_none_or(|it| it.is_closed && it.tested.elapsed() >= RETEST_AFTER) {
                let finding =
                    Finding { is_closed: known.is_some(), tested: Runtime::now(), has_heard: false };
                findings.insert(gateway, finding);
                Runtime::run_task("test the firewall", Arc::clone(self).test(gateway, subnet));
            }
        }
        findings.values().any(|finding| finding.is_closed).then(|| {
            "the firewall keeps containers from the names of services: let them reach 198.18.0.0/15, \
             such as with `ufw allow to 198.18.0.0/15`"
                .to_owned()
        })
    }

    /// A test that cannot be made changes nothing.
    async fn test(self: Arc<Self>, gateway: Ipv4Addr, subnet: Subnet) {
        let _alone = self.probing.lock().await;
        let has_heard = || self.findings.lock().get(&gateway).is_none_or(|finding| finding.has_heard);
        if has_heard() {
            return;
        }
        let send = async {
            let probe = Runtime::blocking(move || Probe::attach(gateway, subnet)).await.flatten()?;
            let mut sent = Ok(());
            for _ in (0..DATAGRAMS).take_while(|_| !has_heard()) {
                sent = sent.and(probe.send());
                Runtime::sleep(DATAGRAM_PAUSE).await;
            }
            Runtime::blocking(move || drop(probe)).await.and(sent)
        };
        match send.await {
            Ok(()) => {
                self.findings.lock().entry(gateway).and_modify(|it| it.is_closed = !it.has_heard);
            }
            Err(error) => tracing::info!(%gateway, %error, "cannot test the firewall"),
        }
    }
}
