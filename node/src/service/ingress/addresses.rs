//! Leads clients to living hosts: moves the floating address, and runs `ingress.address_command`.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use futures_util::future::join_all;
use futures_util::{StreamExt, stream};
use longshore_api::types::DomainAddressView;
use longshore_core::detector::PeerState;
use longshore_core::{Instant, NodeId, Runtime};
use longshore_model::ingress::{FloatAction, HolderCondition, IngressCommand};

use super::problems::Duty;
use super::{INTERVAL, NODES_AT_ONCE, UNUSED_INTERVAL};
use crate::containers::projects::FrontState;
use crate::ports::EdgeProgram;
use crate::service::NodeApi;

/// Within a LAN.
const NEAR_TIMEOUT: Duration = Duration::from_millis(500);
const FAR_TIMEOUT: Duration = Duration::from_secs(2);
const NAME_TIMEOUT: Duration = Duration::from_secs(3);
const ADDRESSES_MAX: usize = 64;
const ADDRESSES_INTERVAL: Duration = Duration::from_secs(2);
const PROGRAM_PAUSE: Duration = Duration::from_secs(10);

impl NodeApi {
    /// Whether a proxy of this fleet answers there.
    pub(super) async fn ask_up(
        &self,
        address: SocketAddr,
        name: &str,
        limit: Duration,
    ) -> Result<(), String> {
        let answer = Runtime::timeout(limit, self.work.outside.edge.ask_up(address, name)).await;
        let fleet = answer.map_err(|_| format!("nothing answers on port {}", address.port()))??;
        (fleet == self.work.projects.hosting().fleet_mark())
            .then_some(())
            .ok_or_else(|| "another server answers".to_owned())
    }

    /// Asks each address of a name. `None`: the name servers do not answer.
    pub(super) async fn ask_addresses(&self, name: &str) -> Option<Vec<DomainAddressView>> {
        // Authorities only use port 80, whatever is behind it.
        let check = |ip: IpAddr| async move {
            let error = self.ask_up((ip, 80).into(), name, NAME_TIMEOUT).await.err();
            DomainAddressView { address: ip.to_string(), error }
        };
        let addresses = self.work.outside.edge.resolve(name).await?;
        Some(join_all(addresses.into_iter().take(ADDRESSES_MAX).map(check)).await)
    }

    /// What `ingress check` finds.
    pub(super) async fn leads_here(&self, name: &str) -> bool {
        let all = self.ask_addresses(name).await.unwrap_or_default();
        !all.is_empty() && all.iter().all(|address| address.error.is_none())
    }

    /// Whether a change of DNS, or of what listens at its addresses, could help a name. At an
    /// address of the fleet, silence is only an outage.
    pub(super) async fn leads_elsewhere(&self, name: &str) -> bool {
        let edge = &self.work.outside.edge;
        let is_foreign = |ip: IpAddr| async move {
            match Runtime::timeout(NAME_TIMEOUT, edge.ask_up((ip, 80).into(), name)).await {
                Ok(answer) => answer != Ok(self.work.projects.hosting().fleet_mark()),
                Err(_) => !self.is_own_address(ip),
            }
        };
        let Some(addresses) = edge.resolve(name).await else { return true };
        join_all(addresses.into_iter().take(ADDRESSES_MAX).map(is_foreign)).await.contains(&true)
    }

    fn is_own_address(&self, ip: IpAddr) -> bool {
        self.core.group.with_state(|state| {
            let is_floating = state.ingress.settings.float.is_some_and(|float| IpAddr::from(float) == ip);
            is_floating || state.membership.members().any(|node| node.profile.address.ip() == ip)
        })
    }

    async fn front_of(&self, node: NodeId, limit: Duration) -> Option<FrontState> {
        (self.core.peer_state(node) == PeerState::Alive).then_some(())?;
        Runtime::timeout(limit, self.work.projects.front(node, "", "")).await.ok()?
    }

    /// The members that are not drained, with the address of their port for HTTP.
    fn active_hosts(&self) -> Vec<(NodeId, SocketAddr)> {
        self.core.group.with_state(|state| {
            let active = state.membership.members().filter(|it| !it.is_draining());
            active
                .map(|it| (it.id, (it.profile.address.ip(), state.ingress.settings.ports[0]).into()))
                .collect()
        })
    }

    /// Never returns. Followers watch the holder too, since the leader may die with it.
    pub(super) async fn keep_float(&self) {
        let mut silent: Option<(NodeId, Instant)> = None;
        loop {
            let (address, holder, term) = self.ingress(|it| {
                (it.settings.float.map(|ip| SocketAddr::from((ip, it.settings.ports[0]))), it.holder, it.term)
            });
            let suspect = holder.filter(|it| self.core.peer_state(*it) != PeerState::Alive);
            silent = suspect
                .map(|node| silent.filter(|(known, _)| *known == node).unwrap_or((node, Instant::now())));
            let mut pause = if address.is_some() { INTERVAL } else { UNUSED_INTERVAL };
            let mut lacks_a_holder = false;
            if let Some(address) = address.filter(|_| self.leads_ingress())
                && self.must_move(address, holder, silent.map(|it| it.1)).await
            {
                let next = self.next_holder().await;
                // Without a name, no host listens.
                lacks_a_holder = next.is_none() && !self.work.projects.hosting().routed_names().is_empty();
                match next.filter(|it| Some(*it) != holder) {
                    Some(node)
                        if self
                            .change_ingress(IngressCommand::Hold { term: term + 1, node })
                            .await
                            .is_ok() =>
                    {
                        tracing::info!(%node, "the floating address has a new holder")
                    }
                    _ => pause = UNUSED_INTERVAL,
                }
            }
            self.failing_duties.note(Duty::Float, lacks_a_holder);
            Runtime::sleep(pause).await;
        }
    }

    async fn must_move(
        &self,
        address: SocketAddr,
        holder: Option<NodeId>,
        silent_since: Option<Instant>,
    ) -> bool {
        let condition = match (
            holder.filter(|node| self.active_hosts().iter().any(|(it, _)| it == node)),
            silent_since,
        ) {
            (None, _) => HolderCondition::Unfit,
            (_, Some(since)) => HolderCondition::Silent(since.elapsed().as_millis() as u64),
            (Some(node), None)
                if self.front_of(node, NEAR_TIMEOUT).await.is_none_or(|it| it.listens && it.can_hold) =>
            {
                HolderCondition::Serves
            }
            _ => HolderCondition::Unfit,
        };
        match condition.action() {
            FloatAction::Keep => false,
            FloatAction::MoveUnlessItAnswers => self.ask_up(address, "up", NEAR_TIMEOUT).await.is_err(),
            FloatAction::Move => true,
        }
    }

    /// The node, if it can take the floating address.
    pub(in crate::service) async fn as_holder(&self, node: NodeId) -> Option<NodeId> {
        self.front_of(node, FAR_TIMEOUT).await.filter(|it| it.listens && it.can_hold).map(|_| node)
    }

    async fn next_holder(&self) -> Option<NodeId> {
        let ask = |(node, _)| self.as_holder(node);
        stream::iter(self.active_hosts())
            .map(ask)
            .buffer_unordered(NODES_AT_ONCE)
            .filter_map(std::future::ready)
            .next()
            .await
    }

    /// As `NAME=ADDRESS`. The proxy of a silent node may still serve.
    async fn serving_hosts(&self) -> BTreeSet<String> {
        let ask = |(node, address): (NodeId, SocketAddr)| async move {
            let serves = match self.front_of(node, FAR_TIMEOUT).await {
                Some(front) => front.listens,
                None => self.ask_up(address, "up", FAR_TIMEOUT).await.is_ok(),
            };
            serves.then(|| format!("{}={}", self.node_name(node), address.ip()))
        };
        stream::iter(self.active_hosts())
            .map(ask)
            .buffer_unordered(NODES_AT_ONCE)
            .filter_map(std::future::ready)
            .collect()
            .await
    }

    pub(super) async fn keep_addresses(&self) {
        let (edge, mut told) = (&self.work.outside.edge, BTreeSet::new());
        while edge.has(EdgeProgram::Addresses) {
            Runtime::sleep(ADDRESSES_INTERVAL).await;
            let hosts = if self.leads_ingress() { self.serving_hosts().await } else { BTreeSet::new() };
            if std::mem::replace(&mut told, hosts.clone()) == hosts || hosts.is_empty() {
                self.failing_duties.note(Duty::AddressCommand, false);
                continue;
            }
            // To a leader that is cut off, all others seem dead.
            if self.linearize().await.is_err() {
                told.clear();
                continue;
            }
            let ran = edge.run(EdgeProgram::Addresses, Vec::from_iter(hosts)).await;
            self.failing_duties.note(Duty::AddressCommand, ran.is_err());
            if let Err(why) = ran {
                tracing::warn!(why, "ingress.address_command has not succeeded; retrying");
                told.clear();
                Runtime::sleep(PROGRAM_PAUSE).await;
            }
        }
    }
}
