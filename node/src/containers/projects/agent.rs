//! Keeps the proxy of this host current, gives containers the names that have become free, and
//! removes what projects have left.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bincode::{Decode, Encode};
use longshore_core::{FormatLevel, Instant, NodeId, Runtime};
use longshore_model::added::Added;
use longshore_model::container::{ContainerSpec, ServiceSetup};

use super::containers::Hosted;
use super::remarks::{BrokenWay, PortRemark, port_remarks};
use super::routes::proxy_of;
use super::{Hosting, PROJECT_LABEL, SERVICE_LABEL, VERSION_LABEL, stable};
use crate::docker::{Container, EngineError};
use crate::ports::{InUse, proxy};

/// How often the proxy is called without a change. That restarts one that has died.
const ROUTING_INTERVAL: Duration = Duration::from_secs(1);
const COLLECTION_INTERVAL: Duration = Duration::from_secs(5);
/// How long a network or a file is kept for a container that is about to be created.
const SETUP_MAX: Duration = Duration::from_secs(15);
/// How long a container may finish its open connections before it gets its stop signal. A client
/// that keeps its connection open would hold it forever.
const DRAIN_MAX: Duration = Duration::from_secs(2);
/// The same for its requests by name, if another container serves meanwhile.
const REQUEST_DRAIN_MAX: Duration = Duration::from_secs(30);
const DRAIN_POLL: Duration = Duration::from_millis(50);
/// How the problem of a proxy that is down begins. Other nodes find it so on record.
const PROXY_IS_DOWN: &str = "the node cannot use its proxy";

/// What does not work at the proxy of one host.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub(crate) struct ProxyState {
    /// Project, port, and the reason.
    pub(crate) conflicts: Vec<(String, u16, String)>,
    pub(crate) problems: Vec<String>,
    /// Other nodes get them once all know release 0.16.0.
    pub(crate) remarks: Added<Vec<PortRemark>, 2>,
    /// It serves no port.
    pub(crate) is_down: bool,
}

impl ProxyState {
    /// The conflicts, without the ports that are meant for the address of another host.
    pub(crate) fn faults(&self) -> impl Iterator<Item = &(String, u16, String)> {
        self.conflicts.iter().filter(|(.., why)| why != proxy::FOREIGN_ADDRESS)
    }

    /// `uses_names`: a container of this host asks the proxy for names.
    fn of(status: Result<proxy::Status, String>, uses_names: bool) -> Self {
        match status {
            Ok(proxy::Status { conflicts, mut problems, name_problems, caveats, .. }) => {
                problems.extend(name_problems.into_iter().filter(|_| uses_names));
                let conflicts = conflicts.into_iter().map(|it| (it.project, it.port, it.why)).collect();
                Self { conflicts, problems, remarks: port_remarks(caveats).into(), is_down: false }
            }
            Err(why) => {
                Self { problems: vec![format!("{PROXY_IS_DOWN}: {why}")], is_down: true, ..Self::default() }
            }
        }
    }
}

impl Hosting {
    /// Never returns.
    pub(crate) async fn run(self: Arc<Self>) {
        self.load_routes().await;
        let (mut collected, mut last_error) = (None, None);
        loop {
            let has_projects = self.table.groups().iter().any(|group| !group.projects.is_empty());
            let mut is_done = !has_projects && !self.has_mirror_links();
            if self.table.was_used() || self.has_mirror_links() {
                let hosted = self.listed().await;
                self.check_early();
                let error = self.route().await.err();
                if let Some(error) = error.as_ref().filter(|_| error != last_error) {
                    tracing::warn!(error, "the proxy does not work; retrying");
                }
                last_error = error;
                is_done &= match hosted {
                    Ok(hosted) => self.tidy(&hosted, &mut collected).await,
                    Err(_) => false,
                };
            }
            match is_done {
                true => self.wake.notified().await,
                false => drop(Runtime::timeout(ROUTING_INTERVAL, self.wake.notified()).await),
            }
        }
    }

    /// Returns whether nothing of any project is left. `collected`: when and for what it last did.
    async fn tidy(
        &self,
        hosted: &[Hosted],
        collected: &mut Option<(Instant, BTreeMap<String, InUse>)>,
    ) -> bool {
        self.withdrawn.lock().retain(|id| hosted.iter().any(|it| it.container.id == *id));
        for (it, name) in hosted.iter().filter_map(|it| Some((it, it.awaited_name()?))) {
            let is_free = hosted.iter().all(|other| other.container.name != name);
            if is_free && !self.withdrawn.lock().contains(&it.container.id) {
                let renamed = self.parts.host.rename(&it.container.id, name).await;
                renamed.unwrap_or_else(
                    |error| tracing::debug!(name, %error, "cannot rename a container; retrying"),
                );
            }
        }
        let Ok(_alone) = self.changing.try_write() else { return false };
        let in_use = self.in_use(hosted);
        match collected {
            Some((_, before)) if *before == in_use => in_use.is_empty(),
            Some((at, _)) if at.elapsed() < COLLECTION_INTERVAL => false,
            _ => {
                let is_done = self.parts.host.collect(&in_use).await.is_ok();
                // An entry that no project can have lets the next pass try again.
                *collected =
                    Some((Instant::now(), if is_done { in_use } else { [Default::default()].into() }));
                false
            }
        }
    }

    fn in_use(&self, hosted: &[Hosted]) -> BTreeMap<String, InUse> {
        let mut recent = self.recently_used.lock();
        recent.retain(|_, (at, _)| at.elapsed() < SETUP_MAX);
        let mut all: BTreeMap<String, InUse> =
            recent.iter().map(|(name, (_, used))| (name.clone(), used.clone())).collect();
        for it in hosted {
            let version = u64::from_str_radix(it.label(VERSION_LABEL), 16);
            all.entry(it.label(PROJECT_LABEL).to_owned()).or_default().versions.extend(version);
        }
        for group in self.table.groups() {
            for project in &group.projects {
                all.get_mut(&project.name)
                    .into_iter()
                    .for_each(|used| used.networks.extend(project.networks.clone()));
            }
        }
        all
    }

    /// Gives a new container the stable addresses of the names on its networks, if the proxy can
    /// forward them. Otherwise Docker resolves the names to containers.
    pub(super) async fn add_stable_names(
        &self,
        spec: &mut ContainerSpec,
        setup: &ServiceSetup,
    ) -> Result<(), EngineError> {
        let addresses = self.promise_addresses(spec, setup).await?;
        if addresses.is_empty() {
            return Ok(());
        }
        match self.route().await {
            Ok(status) if status.forwards => stable::write(&addresses, spec),
            answer => {
                let why = answer.map_or_else(|error| error, |status| status.problems.join("; "));
                let (project, service) = (&setup.project, &setup.service);
                tracing::warn!(project, service, why, "a container must resolve names again after updates");
                self.promised.lock().revoke(&addresses);
                self.wake.notify_one();
            }
        }
        Ok(())
    }

    /// Does not wait for the next pass, unless that is the first one. Passes report and repeat what
    /// fails.
    pub(crate) async fn update_proxy(self: Arc<Self>) {
        if self.table.was_used() && self.has_listed.load(Ordering::SeqCst) {
            let _ = self.route().await;
        }
    }

    /// Lets the proxy follow the notes of mirrored images.
    pub(crate) fn route_mirrors(&self) {
        self.wake.notify_one();
    }

    fn has_mirror_links(&self) -> bool {
        self.copies.routes() != proxy::MirrorRoutes::default()
    }

    /// Gives the proxy the present routes. Without projects there is no proxy.
    async fn route(&self) -> Result<proxy::Status, String> {
        let (_routing, host) = (self.routing.lock().await, &self.parts.host);

        let (groups, hosted) = (self.table.groups(), self.last_hosted());
        let mut projects = groups.iter().flat_map(|group| &group.projects);
        // The first container of a project may come before its routes.
        let has_no_services = projects.all(|project| project.services.is_empty());
        // A proxy that outlives the node must not lose its links.
        self.copies.load().await;
        if has_no_services && !self.promised.lock().is_awaited() && !self.has_mirror_links() {
            host.end_proxy().await;
            *self.proxy.lock() = ProxyState::default();
            self.note_front(Default::default(), Default::default()).await;
            return Ok(proxy::Status::default());
        }
        let (setup, routes) = (self.proxy_setup(), self.proxy_routes());
        let status = host.route(&setup, &routes).await;
        self.note_front(routes, status.as_ref().map(|it| it.web.clone()).unwrap_or_default()).await;
        let mut state = ProxyState::of(status.clone(), hosted.iter().any(Hosted::uses_names));
        state.problems.extend(status.iter().flat_map(|status| self.way_problems(status)));
        *self.proxy.lock() = state;
        status
    }

    /// A node that does not respond, or whose proxy is down, is a problem of its own.
    fn way_problems(&self, status: &proxy::Status) -> Vec<String> {
        let core = &self.parts.core;
        let profile = |node| core.group.with_state(|state| Some(state.membership.get(node)?.profile.clone()));
        let lacks_proxy = |node| {
            core.group.with_state(|state| {
                state.troubles.of(node).iter().any(|it| it.what.starts_with(PROXY_IS_DOWN))
            })
        };
        let ways = status.broken_ways.iter().filter_map(|(node, &has_detour)| {
            let node = Some(NodeId(*node)).filter(|node| core.is_alive(*node) && !lacks_proxy(*node))?;
            profile(node).map(|it| BrokenWay {
                node,
                name: it.name,
                address: proxy_of(it.address),
                has_detour,
            })
        });
        let (ways, own) = (ways.collect(), profile(core.me).map(|it| it.name).unwrap_or_default());
        self.broken_ways.lock().review(&own, ways)
    }

    /// Whether the proxy of another node answers this host's.
    pub(crate) async fn proxy_answers(&self, node: NodeId) -> bool {
        let address = self.parts.core.group.with_state(|it| Some(it.membership.get(node)?.profile.address));
        let Some(address) = address else { return false };
        self.parts.host.proxy_answers(proxy_of(address)).await
    }

    /// Keeps new connections from a container that is about to be stopped, and lets it finish the
    /// open ones. The proxy of this host counts them all, so no other node needs to know.
    pub(crate) async fn withdraw(&self, container: &Container) {
        if !container.labels.contains_key(PROJECT_LABEL) {
            return;
        }
        self.withdrawn.lock().insert(container.id.clone());
        let (began, id) = (Instant::now(), &container.id);
        // The routes with its successor may still be on their way.
        let for_requests = || if self.has_successor(container) { REQUEST_DRAIN_MAX } else { DRAIN_MAX };
        let is_busy = |status: proxy::Status| {
            let has_requests = status.web.containers.get(id).is_some_and(|it| it.in_flight > 0);
            let has_connections = status.connections.get(id).is_some_and(|count| *count > 0);
            has_requests && began.elapsed() < for_requests() || has_connections && began.elapsed() < DRAIN_MAX
        };
        while self.table.was_used() && self.route().await.is_ok_and(is_busy) {
            Runtime::sleep(DRAIN_POLL.max(began.elapsed() / 40)).await;
        }
    }

    /// Whether its service goes on in another container, which does not wait for this one's end.
    fn has_successor(&self, container: &Container) -> bool {
        let (groups, label) = (self.table.groups(), |name| container.labels.get(name));
        let own =
            self.last_hosted().iter().find(|it| it.container.id == container.id).map(|it| it.origin.sub);
        let projects =
            groups.iter().flat_map(|it| &it.projects).filter(|it| Some(&it.name) == label(PROJECT_LABEL));
        let mut services =
            projects.flat_map(|it| &it.services).filter(|it| Some(&it.name) == label(SERVICE_LABEL));
        services.any(|it| !it.web.stops_first && it.admitted.iter().any(|(_, part)| Some(*part) != own))
    }

    /// Undoes [`Self::withdraw`].
    pub(crate) fn readmit(&self, container: &Container) {
        self.withdrawn.lock().remove(&container.id);
        self.wake.notify_one();
    }

    /// The state of the proxy with the present routes, for any node.
    pub(crate) async fn proxy_state(&self) -> ProxyState {
        let _ = self.route().await;
        let mut state = self.last_proxy_state();
        if self.parts.core.formats.agreed() < FormatLevel::V0_16 {
            state.remarks.clear();
        }
        state
    }

    /// The same as of a second ago.
    pub(crate) fn last_proxy_state(&self) -> ProxyState {
        self.proxy.lock().clone()
    }

    /// Resolves when a proxy that was silent for 10 s has been replaced.
    pub(crate) async fn replace_frozen_proxy(&self) {
        self.parts.host.replace_frozen_proxy().await;
        self.wake.notify_one();
    }

    /// For a node that is no longer in the fleet.
    pub(crate) async fn end_proxy(&self) {
        if self.table.was_used() {
            let _routing = self.routing.lock().await;
            self.parts.host.end_proxy().await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn problem_that_other_nodes_recognise_stays_as_released() {
        assert_eq!(PROXY_IS_DOWN, "the node cannot use its proxy");
    }
}
