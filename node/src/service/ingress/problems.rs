//! What `health` says about the ways from clients to the hosts.

use std::collections::BTreeMap;
use std::time::Duration;

use longshore_core::Instant;
use longshore_model::ingress::covers_subnet;
use parking_lot::Mutex;

use crate::service::NodeApi;
use crate::service::health::problems::{Code, Problem};

/// Something that the control leader does for the ingress.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::service) enum Duty {
    Float,
    AddressCommand,
    DnsCleanup,
}

impl Duty {
    /// For how long it may fail before it is a problem. A proxy restarts within that time.
    fn grace(self) -> Duration {
        match self {
            Self::Float => Duration::from_secs(30),
            Self::AddressCommand | Self::DnsCleanup => Duration::from_secs(5),
        }
    }

    /// Nothing repeats a cleanup, so only time can end its problem.
    fn shown_for(self) -> Duration {
        if self == Self::DnsCleanup { Duration::from_hours(24) } else { Duration::MAX }
    }

    /// The output of a program may have its token, so only the log has it.
    fn problem(self, node: &str) -> Problem {
        let see_the_log = format!("`journalctl -u longshore` on {node} has its output");
        match self {
            Self::Float => Problem::new(
                Code::AddressFails,
                "no host can hold the floating address",
                "choose one in the subnet of a host with `longshore ingress set --float ADDRESS`",
            ),
            Self::AddressCommand => Problem::new(
                Code::AddressFails,
                format!("ingress.address_command fails on {node}, so clients may be led to dead hosts"),
                see_the_log,
            ),
            Self::DnsCleanup => Problem::new(
                Code::AddressFails,
                format!("ingress.dns_command on {node} has not removed a TXT record"),
                see_the_log,
            ),
        }
    }
}

/// Since when each duty has failed.
#[derive(Debug, Default)]
pub(in crate::service) struct FailingDuties(Mutex<BTreeMap<Duty, Instant>>);

impl FailingDuties {
    pub(in crate::service) fn note(&self, duty: Duty, fails: bool) {
        let mut all = self.0.lock();
        all.retain(|duty, since| since.elapsed() < duty.shown_for());
        if fails {
            all.entry(duty).or_insert_with(Instant::now);
        } else {
            all.remove(&duty);
        }
    }
}

impl NodeApi {
    /// Those that only this host sees.
    pub(in crate::service) fn ingress_problems(&self) -> Vec<Problem> {
        let mut failing = self.failing_duties.0.lock().clone();
        failing.retain(|duty, since| {
            (duty.grace()..duty.shown_for()).contains(&since.elapsed()) && self.core.is_leader()
        });
        let of_duties = failing.into_keys().map(|duty| duty.problem(&self.node_name(self.core.me)));
        of_duties.chain(self.trust_problem()).collect()
    }

    fn trust_problem(&self) -> Option<Problem> {
        let trusted = self.ingress(|ingress| ingress.settings.trusted.clone());
        let hosting = self.work.projects.hosting();
        let (subnet, bridge) = trusted.iter().find_map(|subnet| {
            Some((subnet, hosting.find_bridge(|bridge| covers_subnet(subnet, &bridge.subnet))?))
        })?;
        let what = format!(
            "the trusted subnet {subnet} has the containers of {}, so they can pass any `allow`",
            bridge.project
        );
        let remedy = "trust only the proxy: `longshore ingress set --trust PROJECT/SERVICE`";
        Some(Problem::new(Code::TrustTooWide, what, remedy))
    }
}
