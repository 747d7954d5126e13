//! Keeps the proxy of this host current, gives containers the names that have become free, and
//! removes what projects have left.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bincode::{Decode, Encode};
use longshore_core::{FormatLevel, Instant, NodeId, Runtime};
use longshore_model::added::Added;
use longshore_model::container::{ContainerSpec, ServiceSetup};
use longshore_model::projects::{ProjectRoutes, ServiceRoutes};

use super::containers::Hosted;
use super::remarks::{BrokenWay, PortRemark, port_remarks};
use super::walls::{LocalProjects, bridges, clients};
use super::{Hosting, PROJECT_LABEL, SERVICE_LABEL, VERSION_LABEL, stable};
use crate::docker::{Container, EngineError};
use crate::ports::{InUse, proxy};

/// How often the proxy gets its routes without a change. That restarts one that has died.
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
/// A proxy listens on the UDP port of its node plus this: 7403 by default.
const PORT_OFFSET: u16 = 3;
/// A proxy is connected to those of this many following nodes, whatever runs there. So it has some
/// for a detour, and a closed port shows before a project moves.
const NEIGHBOURS: usize = 3;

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
            Err(problem) => Self { problems: vec![problem], is_down: true, ..Self::default() },
        }
    }
}

fn proxy_of(node: SocketAddr) -> SocketAddr {
    SocketAddr::new(
        node.ip(),
        node.port().checked_add(PORT_OFFSET).unwrap_or(node.port().wrapping_sub(PORT_OFFSET)),
    )
}

impl Hosting {
    /// Never returns.
    pub(crate) async fn run(self: Arc<Self>) {
        self.load_routes().await;
        let (mut collected, mut last_error) = (None, None);
        loop {
            let has_projects = self.table.groups().iter().any(|group| !group.projects.is_empty());
            let mut is_done = !has_projects;
            if self.table.was_used() {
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

    /// Gives the proxy the present routes. Without projects there is no proxy.
    async fn route(&self) -> Result<proxy::Status, String> {
        let (_routing, host) = (self.routing.lock().await, &self.parts.host);
        let has_listed = self.has_listed.load(Ordering::SeqCst);
        let (groups, hosted) = (self.table.groups(), self.last_hosted());
        let projects: Vec<&ProjectRoutes> = groups.iter().flat_map(|group| &group.projects).collect();
        // The first container of a project may come before its routes.
        if projects.iter().all(|project| project.services.is_empty()) && !self.promised.lock().is_awaited() {
            host.end_proxy().await;
            *self.proxy.lock() = ProxyState::default();
            self.note_front(Default::default(), Default::default()).await;
            return Ok(proxy::Status::default());
        }
        let (setup, mut routes) = self.routes(&projects, &hosted);
        routes.keeps_forwarding = !has_listed;
        let status = host.route(&setup, &routes).await;
        self.note_front(routes.ingress, status.as_ref().map(|it| it.web.clone()).unwrap_or_default()).await;
        let mut state = ProxyState::of(status.clone(), hosted.iter().any(Hosted::uses_names));
        state.problems.extend(status.iter().flat_map(|status| self.way_problems(status)));
        *self.proxy.lock() = state;
        status
    }

    /// A node that does not respond is a problem of its own.
    fn way_problems(&self, status: &proxy::Status) -> Vec<String> {
        let core = &self.parts.core;
        let profile = |node| core.group.with_state(|state| Some(state.membership.get(node)?.profile.clone()));
        let ways = status.broken_ways.iter().filter_map(|(node, &has_detour)| {
            let node = Some(NodeId(*node)).filter(|node| core.is_alive(*node))?;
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

    /// See [`NEIGHBOURS`].
    fn following_nodes(&self) -> Vec<NodeId> {
        let core = &self.parts.core;
        let mut all: Vec<NodeId> =
            core.group.with_state(|state| state.membership.members().map(|it| it.id).collect());
        all.sort_by_key(|node| (*node < core.me, *node));
        all.into_iter().filter(|node| *node != core.me && core.is_alive(*node)).take(NEIGHBOURS).collect()
    }

    /// A node that does not answer stays in the routes: its proxy may serve while it restarts.
    fn routes(&self, projects: &[&ProjectRoutes], hosted: &[Hosted]) -> (proxy::Setup, proxy::Routes) {
        let core = &self.parts.core;
        let all = || {
            projects
                .iter()
                .flat_map(|project| project.services.iter().map(move |service| (*project, service)))
        };
        let neighbours = self.following_nodes();
        let nodes: BTreeSet<NodeId> = all()
            .flat_map(|(_, service)| &service.admitted)
            .map(|(node, _)| *node)
            .chain(all().filter_map(|(_, service)| Some(service.web.canary?.0)))
            .chain(neighbours.iter().copied())
            .collect();
        let own = self.parts.address;
        let (peers, removed) = core.group.with_state(|state| {
            let member =
                |node: NodeId| state.membership.get(node).filter(|record| record.standing.is_member());
            let others = nodes.iter().filter(|node| **node != core.me).filter_map(|node| member(*node));
            let peers: BTreeMap<u64, SocketAddr> =
                others.map(|it| (it.id.0, proxy_of(it.profile.address))).collect();
            let removed =
                state.membership.all().filter(|record| !record.standing.is_member()).map(|it| it.id.0);
            (peers, removed.collect())
        });
        // Several nodes can share a host, each with a loopback address of its own.
        let default_ip = Some(own.ip()).filter(IpAddr::is_loopback);
        let local = LocalProjects::new(projects, hosted);
        let services = all().map(|(project, service)| {
            let mut routes = self.service_routes(&project.name, service, hosted, &local);
            if routes.is_cache {
                routes.nodes = neighbours.iter().map(|node| node.0).collect();
            }
            routes.nodes.retain(|node| peers.contains_key(node));
            routes.shares.retain(|node| peers.contains_key(node));
            routes.routes = self.site_routes(&project.name, &service.web.routes, projects);
            routes.published.iter_mut().for_each(|port| port.ip = port.ip.or(default_ip));
            routes
        });
        // Nodes that share a host also share the address of the DNS server, so a test would fail.
        let bridges = bridges(hosted, default_ip.is_none());
        let (services, balancers): (Vec<_>, _) = (services.collect(), self.parts.proxy.balancers.clone());
        let forwarding = self.forwarding(hosted, all().map(|(_, service)| service).zip(&services));
        let identity = &self.parts.identity;
        let roster = identity.roster();
        let setup = proxy::Setup {
            listen: proxy_of(own),
            behind_nat: Some(proxy_of(self.parts.listen)),
            key_pem: identity.key().to_pem().to_string(),
            certificate_pem: identity.certificate_pem(),
            authority_pem: identity.authority_pem(),
            keys: roster.keys.into_iter().map(|(node, key)| (node.0, key)).collect(),
            is_closed: roster.is_closed,
            removed,
            upstreams: self.parts.proxy.upstreams.clone(),
        };
        let udp_ports = hosted.iter().flat_map(Hosted::udp_ports).collect();
        (
            setup,
            proxy::Routes {
                peers,
                services,
                bridges,
                clients: clients(hosted),
                balancers,
                udp_ports,
                forwarding,
                keeps_forwarding: false,
                ingress: self.ingress(default_ip),
                default_ip: *self.local.default_ip.lock(),
                is_transparent: self.parts.proxy.is_transparent,
                // The rules of nodes that share a host would lead to each other's listeners.
                frees_ports: default_ip.is_none(),
            },
        )
    }

    fn service_routes(
        &self,
        project: &str,
        service: &ServiceRoutes,
        hosted: &[Hosted],
        local: &LocalProjects<'_>,
    ) -> proxy::ServiceRoutes {
        let (me, withdrawn) = (self.parts.core.me, self.withdrawn.lock());
        let serves = |it: &&Hosted| {
            longshore_core::mutant!("route-to-any-container" => if it.label(SERVICE_LABEL) == service.name && it.label(PROJECT_LABEL) == project {
                return it.is_healthy();
            });
            service.admitted.contains(&(me, it.origin.sub)) && !withdrawn.contains(&it.container.id)
        };
        let has_others = service.admitted.iter().any(|(node, _)| *node != me);
        let serving = self.best_of(hosted.iter().filter(serves).collect(), has_others);
        let published = service.published.iter().map(|it| proxy::Published {
            ip: it.ip,
            port: it.port,
            target: it.target,
            proxy_protocol: it.proxy_protocol,
        });
        let mut own = hosted.iter().filter(|it| {
            [PROJECT_LABEL, SERVICE_LABEL].map(|name| it.label(name)) == [project, &service.name]
        });
        let canary = service.web.canary.map(|(node, part, percent)| {
            let here = hosted
                .iter()
                .find(|it| it.origin.sub == part && it.is_healthy() && !withdrawn.contains(&it.container.id));
            proxy::Canary {
                percent,
                backend: here.and_then(Hosted::backend),
                node: (node != me).then_some(node.0),
            }
        });
        proxy::ServiceRoutes {
            routes: Vec::new(),
            is_cache: service.cache.is_some(),
            shares: service.admitted.iter().map(|(node, _)| node.0).collect(),
            canary,
            default_ip: own.find_map(|it| it.details.default_ip),
            project: project.to_owned(),
            name: service.name.clone(),
            aliases: service.aliases.iter().cloned().collect(),
            published: published.collect(),
            address: service.address,
            walls: local.walls_of(service),
            exposed: service.exposed.clone(),
            backends: serving.into_iter().filter_map(Hosted::backend).collect(),
            nodes: service
                .admitted
                .iter()
                .map(|(node, _)| node.0)
                .collect::<BTreeSet<_>>()
                .into_iter()
                .collect(),
        }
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

    /// For a node that is no longer in the fleet.
    pub(crate) async fn end_proxy(&self) {
        if self.table.was_used() {
            let _routing = self.routing.lock().await;
            self.parts.host.end_proxy().await;
        }
    }
}
