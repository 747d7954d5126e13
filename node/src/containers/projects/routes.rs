//! What the proxy of this host must know: the leaders' routes, with the containers that run here.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use longshore_core::CowBox;
use longshore_core::NodeId;
use longshore_model::ingress::Route;
use longshore_model::projects::{ProjectRoutes, ServiceRoutes};
use parking_lot::Mutex;

use super::containers::Hosted;
use super::stable::Addresses;
use super::walls::{LocalProjects, bridges, clients};
use super::{Hosting, PROJECT_LABEL, SERVICE_LABEL};
use crate::core::derived::Derived;
use crate::ports::proxy;

/// A proxy listens on the UDP port of its node plus this: 7403 by default.
const PORT_OFFSET: u16 = 3;
/// A proxy is connected to those of this many following nodes, whatever runs there. So it has some
/// for a detour, and a closed port shows before a project moves.
const NEIGHBOURS: usize = 3;

/// All that the proxy's routes follow from. Projects on other hosts do not make it larger.
#[derive(PartialEq)]
struct Basis {
    /// Of the leaders' routes, the control state, and the reading of the containers.
    versions: [u64; 3],
    has_listed: bool,
    default_ip: Option<IpAddr>,
    neighbours: Vec<NodeId>,
    withdrawn: BTreeSet<String>,
    promised: Addresses,
    health: Vec<(bool, bool)>,
    ingress: (bool, usize),
    mirrors: proxy::MirrorRoutes,
}

/// What the routes of a project without a container here depend on, besides itself and its names.
#[derive(PartialEq)]
struct Around {
    local: LocalProjects,
    neighbours: Vec<NodeId>,
    peers: BTreeMap<u64, SocketAddr>,
}

type Services = Vec<CowBox<proxy::ServiceRoutes>>;

/// A project without a container here: what its leader has sent, and what the proxy gets.
struct FarProject {
    sent: CowBox<ProjectRoutes>,
    services: Services,
    /// The owners of its names are those after this many edits.
    ingress_edits: u64,
}

type FarProjects = BTreeMap<String, FarProject>;

/// What was computed last, so that a change of one project leaves the others alone.
#[derive(Default)]
pub(super) struct LastRoutes {
    all: Derived<Basis, proxy::Routes>,
    far: Mutex<Option<(Around, FarProjects)>>,
}

pub(super) fn proxy_of(node: SocketAddr) -> SocketAddr {
    SocketAddr::new(
        node.ip(),
        node.port().checked_add(PORT_OFFSET).unwrap_or(node.port().wrapping_sub(PORT_OFFSET)),
    )
}

impl Hosting {
    pub(super) fn proxy_setup(&self) -> proxy::Setup {
        let identity = &self.parts.identity;
        let removed = self.parts.core.group.with_state(|state| {
            state.membership.all().filter(|record| !record.standing.is_member()).map(|it| it.id.0).collect()
        });
        let roster = identity.roster();
        proxy::Setup {
            listen: proxy_of(self.parts.address),
            behind_nat: Some(proxy_of(self.parts.listen)),
            key_pem: identity.key().to_pem().to_string(),
            certificate_pem: identity.certificate_pem(),
            authority_pem: identity.authority_pem(),
            keys: roster.keys.into_iter().map(|(node, key)| (node.0, key)).collect(),
            is_closed: roster.is_closed,
            removed,
            upstreams: self.parts.proxy.upstreams.clone(),
        }
    }

    pub(super) fn proxy_routes(&self) -> Arc<proxy::Routes> {
        let has_listed = self.has_listed.load(Ordering::SeqCst);
        let versions = [self.routes_version(), self.parts.core.group.version(), self.local.version()];
        let (groups, hosted) = (self.table.groups(), self.last_hosted());
        let withdrawn = self.withdrawn.lock().clone();
        let default_ip = *self.local.default_ip.lock();
        let promised = self.promised.lock().with(&[]);
        let (neighbours, health, ingress) =
            (self.following_nodes(), self.health_basis(&hosted), self.ingress_basis());
        let mirrors = self.copies.routes();
        let basis = Basis {
            versions,
            has_listed,
            default_ip,
            neighbours,
            withdrawn,
            promised,
            health,
            ingress,
            mirrors,
        };
        self.routes.all.get(basis, || {
            let projects = Vec::from_iter(groups.iter().flat_map(|group| &group.projects));
            proxy::Routes { keeps_forwarding: !has_listed, ..self.routes(&projects, &hosted) }
        })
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
    fn routes(&self, projects: &[&CowBox<ProjectRoutes>], hosted: &[Hosted]) -> proxy::Routes {
        let core = &self.parts.core;
        let all = || {
            projects
                .iter()
                .flat_map(|project| project.services.iter().map(move |service| (*project, service)))
        };
        let neighbours = self.following_nodes();
        let mirrors = self.copies.routes();
        let nodes: BTreeSet<NodeId> = all()
            .flat_map(|(_, service)| &service.admitted)
            .map(|(node, _)| *node)
            .chain(all().filter_map(|(_, service)| Some(service.web.canary?.0)))
            .chain(neighbours.iter().copied())
            .chain(mirrors.mirrors.values().chain(mirrors.homes.values()).copied().map(NodeId))
            .collect();
        let peers: BTreeMap<u64, SocketAddr> = core.group.with_state(|state| {
            let member =
                |node: NodeId| state.membership.get(node).filter(|record| record.standing.is_member());
            let others = nodes.iter().filter(|node| **node != core.me).filter_map(|node| member(*node));
            others.map(|it| (it.id.0, proxy_of(it.profile.address))).collect()
        });
        let default_ip = self.own_loopback();
        let services = self.services(projects, hosted, neighbours, peers.clone());
        // Nodes that share a host also share the address of the DNS server, so a test would fail.
        let bridges = bridges(hosted, default_ip.is_none());
        let balancers = self.parts.proxy.balancers.clone();
        let forwarding =
            self.forwarding(hosted, all().map(|(_, service)| service).zip(services.iter().map(|it| &**it)));
        let udp_ports = hosted.iter().flat_map(Hosted::udp_ports).collect();
        proxy::Routes {
            node: core.me.0,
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
            mirrors,
        }
    }

    /// Several nodes can share a host, each with a loopback address of its own.
    fn own_loopback(&self) -> Option<IpAddr> {
        Some(self.parts.address.ip()).filter(IpAddr::is_loopback)
    }

    fn services(
        &self,
        projects: &[&CowBox<ProjectRoutes>],
        hosted: &[Hosted],
        neighbours: Vec<NodeId>,
        peers: BTreeMap<u64, SocketAddr>,
    ) -> Services {
        let ingress_edits = self.ingress_edits();
        let plain = Vec::from_iter(projects.iter().map(|it| &***it));
        let around = Around { local: LocalProjects::new(&plain, hosted), neighbours, peers };
        let last = self.routes.far.lock().take().filter(|(known, _)| *known == around);
        let (mut last, mut far, mut all) =
            (last.map(|(_, it)| it).unwrap_or_default(), FarProjects::new(), Services::new());
        for &project in projects {
            let is_local = around.local.has(&project.name);
            let compute = |it| {
                self.service_routes(&project.name, it, if is_local { hosted } else { &[] }, &around).into()
            };
            let known = last.remove(&project.name).filter(|it| it.sent == *project);
            let is_current = known.as_ref().is_some_and(|it| it.ingress_edits == ingress_edits);
            let mut services =
                known.map_or_else(|| project.services.iter().map(compute).collect(), |it| it.services);
            // A gate and a delegated path depend on another project, and logins on a secret.
            let has_guard =
                |it: &Route| it.forward_auth.is_some() || it.options.lender.is_some() || it.logins.is_some();
            let may_differ = |it: &ServiceRoutes| it.web.routes.iter().any(|it| !is_current || has_guard(it));
            for (service, routes) in
                project.services.iter().zip(&mut services).filter(|(it, _)| may_differ(it))
            {
                let sites = self.site_routes(&project.name, &service.web.routes, &plain);
                if routes.routes != sites {
                    routes.routes = sites;
                }
            }
            all.extend_from_slice(&services);
            if !is_local {
                far.insert(
                    project.name.clone(),
                    FarProject { sent: project.clone(), services, ingress_edits },
                );
            }
        }
        *self.routes.far.lock() = Some((around, far));
        all
    }

    fn service_routes(
        &self,
        project: &str,
        service: &ServiceRoutes,
        hosted: &[Hosted],
        Around { local, neighbours, peers }: &Around,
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
            ip: it.ip.or(self.own_loopback()),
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
        let is_peer = |node: &u64| peers.contains_key(node);
        let mut shares = Vec::from_iter(service.admitted.iter().map(|(node, _)| node.0).filter(is_peer));
        let nodes: Vec<u64> = match service.cache.is_some() {
            true => neighbours.iter().map(|node| node.0).filter(is_peer).collect(),
            false => BTreeSet::from_iter(&shares).into_iter().copied().collect(),
        };
        // A single host needs no weight. So its updates leave these routes unchanged.
        if serving.is_empty() && nodes.len() == 1 {
            shares.dedup();
        }
        proxy::ServiceRoutes {
            routes: Vec::new(),
            is_cache: service.cache.is_some(),
            shares,
            canary,
            default_ip: own.find_map(|it| it.details.default_ip),
            project: project.to_owned(),
            owner: service.web.owner.0.clone(),
            name: service.name.clone(),
            aliases: service.aliases.iter().cloned().collect(),
            published: published.collect(),
            address: service.address,
            walls: local.walls_of(service),
            exposed: service.exposed.clone(),
            backends: serving.into_iter().filter_map(Hosted::backend).collect(),
            nodes,
        }
    }
}
