//! Leads clients to living hosts: moves the floating address, and runs `ingress.address_command`.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

use futures_util::{StreamExt, stream};
use longshore_core::detector::PeerState;
use longshore_core::{Instant, NodeId, Runtime};
use longshore_model::ingress::{FloatAction, HolderCondition, Ingress, IngressCommand};

use super::{INTERVAL, IngressReconciler, SLOW_INTERVAL};
use crate::ports::EdgeProgram;
use crate::service::background::{leads_the_fleet, node_name};
use crate::service::ingress::{Duty, FAR_TIMEOUT, NODES_AT_ONCE};

/// Within a LAN.
const NEAR_TIMEOUT: Duration = Duration::from_millis(500);
/// A proxy answers the probe whatever its `Host` header says.
const ANY_HOST_HEADER: &str = "up";
const ADDRESSES_INTERVAL: Duration = Duration::from_secs(2);
/// After a failure of `ingress.address_command`.
const PROGRAM_PAUSE: Duration = Duration::from_secs(10);

/// A member that is not drained.
struct ActiveHost {
    node: NodeId,
    /// With the proxy's port for HTTP.
    address: SocketAddr,
}

/// What the control log says about the floating address.
struct FloatingAddress {
    /// With the port for HTTP. `None`: the fleet has no floating address.
    address: Option<SocketAddr>,
    holder: Option<NodeId>,
    /// Counts the changes of the holder.
    term: u32,
}

impl FloatingAddress {
    fn of(ingress: &Ingress) -> Self {
        let address = ingress.settings.float.map(|ip| SocketAddr::from((ip, http_port(ingress))));
        Self { address, holder: ingress.holder, term: ingress.term }
    }
}

/// A holder of the floating address whose node is not heard.
#[derive(Clone, Copy)]
struct SilentHolder {
    node: NodeId,
    since: Instant,
}

fn http_port(ingress: &Ingress) -> u16 {
    let [http, _https] = ingress.settings.ports;
    http
}

impl IngressReconciler {
    /// The members that are not drained, each with the address of its proxy.
    fn active_hosts(&self) -> Vec<ActiveHost> {
        self.core.group.with_state(|state| {
            let port = http_port(&state.ingress);
            let active = state.membership.members().filter(|member| !member.is_draining());
            active
                .map(|member| ActiveHost {
                    node: member.id,
                    address: (member.profile.address.ip(), port).into(),
                })
                .collect()
        })
    }

    /// On the leader, moves the floating address to another host when its *holder*, the host that
    /// has it, no longer serves. Followers time the holder's silence too, since the leader may die
    /// with it. Never returns.
    pub(super) async fn keep_floating_address(&self) {
        let mut silent = None;
        loop {
            let float = self.read(FloatingAddress::of);
            silent = self.silence_of(float.holder, silent);

            let mut pause = if float.address.is_some() { INTERVAL } else { SLOW_INTERVAL };
            let mut lacks_a_holder = false;
            if let Some(address) = float.address
                && leads_the_fleet(&self.core)
                && self.must_move(address, float.holder, silent).await
            {
                let next = self.next_holder().await;
                // Without a routed name no proxy listens, so the lack of a holder is no problem
                // then.
                lacks_a_holder = next.is_none() && !self.projects.hosting().routed_names().is_empty();
                if !self.hand_over(&float, next).await {
                    pause = SLOW_INTERVAL;
                }
            }
            self.failing_duties.note(Duty::Float, lacks_a_holder);
            Runtime::sleep(pause).await;
        }
    }

    /// Since when the host that has the floating address has been silent. `None`: it is heard, or
    /// no host has the address. `before` is the result of the last call.
    fn silence_of(&self, holder: Option<NodeId>, before: Option<SilentHolder>) -> Option<SilentHolder> {
        let node = holder.filter(|node| self.core.peer_state(*node) != PeerState::Alive)?;
        match before {
            Some(silent) if silent.node == node => Some(silent),
            _ => Some(SilentHolder { node, since: Instant::now() }),
        }
    }

    /// Whether the floating `address` must leave its `holder`, the host that has it. `silent` is
    /// set if this node does not hear that host.
    async fn must_move(
        &self,
        address: SocketAddr,
        holder: Option<NodeId>,
        silent: Option<SilentHolder>,
    ) -> bool {
        match self.condition_of(holder, silent).await.action() {
            FloatAction::Keep => false,
            // The proxy of a silent node may still serve, so probe it over HTTP.
            FloatAction::MoveUnlessItAnswers => {
                self.probes.ask_up(address, ANY_HOST_HEADER, NEAR_TIMEOUT).await.is_err()
            }
            FloatAction::Move => true,
        }
    }

    /// Whether `holder`, the host that has the floating address, can keep it. It is unfit if there
    /// is none, if it is drained or removed, or if its proxy says so.
    async fn condition_of(&self, holder: Option<NodeId>, silent: Option<SilentHolder>) -> HolderCondition {
        let Some(holder) = holder else { return HolderCondition::Unfit };
        if !self.active_hosts().iter().any(|host| host.node == holder) {
            return HolderCondition::Unfit;
        }
        if let Some(silent) = silent {
            return HolderCondition::Silent(silent.since.elapsed().as_millis() as u64);
        }
        match self.probes.proxy_of(holder, NEAR_TIMEOUT).await {
            Some(proxy) if !(proxy.listens && proxy.can_hold) => HolderCondition::Unfit,
            // A late answer is no reason to move: the failure detector judges silence.
            _ => HolderCondition::Serves,
        }
    }

    /// The first host to answer that it can take the floating address.
    async fn next_holder(&self) -> Option<NodeId> {
        stream::iter(self.active_hosts())
            .map(|host| self.probes.as_holder(host.node))
            .buffer_unordered(NODES_AT_ONCE)
            .filter_map(std::future::ready)
            .next()
            .await
    }

    /// Records `next` as the host that has the floating address. Returns whether that has changed
    /// the record.
    async fn hand_over(&self, float: &FloatingAddress, next: Option<NodeId>) -> bool {
        let Some(node) = next else { return false };
        if float.holder == Some(node) {
            return false;
        }
        if self.log.append(IngressCommand::Hold { term: float.term + 1, node }).await.is_err() {
            return false;
        }
        tracing::info!(%node, "the floating address has a new holder");
        true
    }

    /// The hosts whose proxies serve, each as `NAME=ADDRESS`.
    async fn serving_hosts(&self) -> BTreeSet<String> {
        let ask = |ActiveHost { node, address }: ActiveHost| async move {
            let serves = match self.probes.proxy_of(node, FAR_TIMEOUT).await {
                Some(proxy) => proxy.listens,
                // The proxy of a silent node may still serve, so probe it over HTTP.
                None => self.probes.ask_up(address, ANY_HOST_HEADER, FAR_TIMEOUT).await.is_ok(),
            };
            serves.then(|| format!("{}={}", node_name(&self.core, node), address.ip()))
        };
        stream::iter(self.active_hosts())
            .map(ask)
            .buffer_unordered(NODES_AT_ONCE)
            .filter_map(std::future::ready)
            .collect()
            .await
    }

    /// Runs `ingress.address_command` whenever the serving hosts change. Returns at once if this
    /// node lacks that setting.
    pub(super) async fn keep_address_command(&self) {
        // What the command was last told. Emptying it makes the next pass run the command.
        let mut told = BTreeSet::new();
        while self.edge.has(EdgeProgram::Addresses) {
            Runtime::sleep(ADDRESSES_INTERVAL).await;
            let hosts =
                if leads_the_fleet(&self.core) { self.serving_hosts().await } else { BTreeSet::new() };
            let has_changed = told != hosts;
            told.clone_from(&hosts);
            if !has_changed || hosts.is_empty() {
                let is_failing = false;
                self.failing_duties.note(Duty::AddressCommand, is_failing);
                continue;
            }

            // To a leader that is cut off, all others seem dead. Catching up needs a quorum, so it
            // keeps such a leader from running the command.
            if self.log.catch_up().await.is_err() {
                told.clear();
                continue;
            }
            let ran = self.edge.run(EdgeProgram::Addresses, Vec::from_iter(hosts)).await;
            self.failing_duties.note(Duty::AddressCommand, ran.is_err());
            if let Err(why) = ran {
                tracing::warn!(why, "ingress.address_command has not succeeded; retrying");
                told.clear();
                Runtime::sleep(PROGRAM_PAUSE).await;
            }
        }
    }
}
