//! Finds out where a name leads, and which proxies serve.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use longshore_api::types::DomainAddressView;
use longshore_core::detector::PeerState;
use longshore_core::{NodeId, Runtime};

use crate::containers::projects::FrontState;
use crate::core::Core;
use crate::ports::Edge;
use crate::projects::Projects;

/// For a host that may be in another network.
pub(in crate::service) const FAR_TIMEOUT: Duration = Duration::from_secs(2);
const NAME_TIMEOUT: Duration = Duration::from_secs(3);
/// Most addresses of one name that are asked.
const ADDRESSES_MAX: usize = 64;
/// Authorities only use this port, whatever is behind it.
const CHALLENGE_PORT: u16 = 80;

/// Asks proxies, either from outside as a client would, or through their nodes.
pub(in crate::service) struct IngressProbes {
    pub(super) core: Arc<Core>,
    pub(super) projects: Arc<Projects>,
    pub(super) edge: Arc<dyn Edge>,
}

impl IngressProbes {
    /// Succeeds if a proxy of this fleet answers at the address.
    pub(in crate::service) async fn ask_up(
        &self,
        address: SocketAddr,
        name: &str,
        limit: Duration,
    ) -> Result<(), String> {
        let answer = Runtime::timeout(limit, self.edge.ask_up(address, name)).await;
        let fleet = answer.map_err(|_| format!("nothing answers on port {}", address.port()))??;
        if fleet != self.projects.hosting().fleet_mark() {
            return Err("another server answers".to_owned());
        }
        Ok(())
    }

    /// Asks each address of a name. `None`: the name servers do not answer.
    pub(super) async fn ask_addresses(&self, name: &str) -> Option<Vec<DomainAddressView>> {
        let check = |ip: IpAddr| async move {
            let error = self.ask_up((ip, CHALLENGE_PORT).into(), name, NAME_TIMEOUT).await.err();
            DomainAddressView { address: ip.to_string(), error }
        };
        let addresses = self.edge.resolve(name).await?;
        Some(join_all(addresses.into_iter().take(ADDRESSES_MAX).map(check)).await)
    }

    /// Whether this fleet answers at every address of a name, as `ingress check` demands.
    pub(in crate::service) async fn leads_here(&self, name: &str) -> bool {
        let all = self.ask_addresses(name).await.unwrap_or_default();
        !all.is_empty() && all.iter().all(|address| address.error.is_none())
    }

    /// Whether a change of DNS, or of what listens at its addresses, could help a name. At an
    /// address of the fleet, silence is only an outage.
    pub(in crate::service) async fn leads_elsewhere(&self, name: &str) -> bool {
        let is_foreign = |ip: IpAddr| async move {
            match Runtime::timeout(NAME_TIMEOUT, self.edge.ask_up((ip, CHALLENGE_PORT).into(), name)).await {
                Ok(answer) => answer != Ok(self.projects.hosting().fleet_mark()),
                Err(_) => !self.is_own_address(ip),
            }
        };
        let Some(addresses) = self.edge.resolve(name).await else { return true };
        join_all(addresses.into_iter().take(ADDRESSES_MAX).map(is_foreign)).await.contains(&true)
    }

    fn is_own_address(&self, ip: IpAddr) -> bool {
        self.core.group.with_state(|state| {
            let is_floating = state.ingress.settings.float.is_some_and(|float| IpAddr::from(float) == ip);
            is_floating || state.membership.members().any(|node| node.profile.address.ip() == ip)
        })
    }

    /// What a node says about its proxy. `None`: the node does not answer in time.
    pub(in crate::service) async fn proxy_of(&self, node: NodeId, limit: Duration) -> Option<FrontState> {
        if self.core.peer_state(node) != PeerState::Alive {
            return None;
        }
        Runtime::timeout(limit, self.projects.front(node, "", "")).await.ok()?
    }

    /// The node, if it can take the floating address.
    pub(in crate::service) async fn as_holder(&self, node: NodeId) -> Option<NodeId> {
        let proxy = self.proxy_of(node, FAR_TIMEOUT).await?;
        (proxy.listens && proxy.can_hold).then_some(node)
    }
}
