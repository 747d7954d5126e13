//! Gives each name on a bridge an address that outlasts its containers, for clients that resolve a
//! name once. See "Stable addresses" in `docs/design/proxy.md`.
//!
//! A container finds the addresses in its `/etc/hosts`, and lists them in a label. These labels are
//! the only record: an address is in use for as long as a container on this host knows it.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use longshore_core::Instant;
use longshore_model::container::{ContainerSpec, ServiceSetup};
use longshore_model::projects::{Service, ServiceRoutes};

use super::containers::Hosted;
use super::{Hosting, SERVICE_LABEL};
use crate::docker::EngineError;
use crate::ports::proxy;

/// Words of the form `NETWORK/NAME=ADDRESS`.
const LABEL: &str = "dev.longshore.addresses";
/// Most names of one container. Docker resolves the others.
const NAMES_MAX: usize = 512;
/// How long an address is kept for a container that is about to be created. That may take a pull.
const PROMISE_MAX: Duration = Duration::from_secs(3_600);
/// How long the routes of a new project may take to arrive.
const ROUTES_WAIT_MAX: Duration = Duration::from_secs(5);

/// A network, and a name on it in lower case.
type Name = (String, String);
pub(super) type Addresses = BTreeMap<Name, Ipv4Addr>;

/// The addresses of containers that may not exist yet, each with the time of its last promise.
#[derive(Debug, Default)]
pub(super) struct Promised(BTreeMap<Name, (Ipv4Addr, Instant)>);

impl Promised {
    /// Whether a container has just been set up.
    pub(super) fn is_awaited(&self) -> bool {
        self.0.values().any(|(_, at)| at.elapsed() < ROUTES_WAIT_MAX)
    }

    pub(super) fn revoke(&mut self, addresses: &Addresses) {
        self.0.retain(|name, _| !addresses.contains_key(name));
    }

    /// All addresses that are in use.
    pub(super) fn with(&mut self, hosted: &[Hosted]) -> Addresses {
        self.0.retain(|_, (_, at)| at.elapsed() < PROMISE_MAX);
        let promised = self.0.iter().map(|(name, (address, _))| (name.clone(), *address));
        hosted.iter().flat_map(|it| read(it.label(LABEL))).chain(promised).collect()
    }
}

fn read(label: &str) -> impl Iterator<Item = (Name, Ipv4Addr)> {
    label.split(' ').take(NAMES_MAX).filter_map(|word| {
        let (name, address) = word.rsplit_once('=')?;
        let (network, name) = name.rsplit_once('/')?;
        Some(((network.to_owned(), name.to_owned()), address.parse().ok()?))
    })
}

/// The links of a container that have an alias, as pairs of name and alias.
fn links(spec: &ContainerSpec) -> impl Iterator<Item = (&str, &str)> {
    let all = spec.more.options.get("link").into_iter().flatten();
    all.filter_map(|link| link.split_once(':')).filter(|(name, alias)| name != alias)
}

/// Lets a container resolve these names to their addresses.
pub(super) fn write(addresses: &Addresses, spec: &mut ContainerSpec) {
    let links: Vec<(String, String)> =
        links(spec).map(|(name, alias)| (name.to_lowercase(), alias.into())).collect();
    let (hosts, mut words) = (spec.more.options.entry("add-host".to_owned()).or_default(), Vec::new());
    for ((network, name), address) in addresses {
        hosts.extend([format!("{name}:{address}"), format!("{name}.{network}:{address}")]);
        hosts.extend(links.iter().filter(|it| it.0 == *name).map(|(_, alias)| format!("{alias}:{address}")));
        words.push(format!("{network}/{name}={address}"));
    }
    spec.labels.insert(LABEL.to_owned(), words.join(" "));
}

/// Whether a name can stand in `/etc/hosts` and in the label.
fn is_plain(name: &str) -> bool {
    (1..=253).contains(&name.len())
        && name.bytes().all(|it| it.is_ascii_alphanumeric() || b"._-".contains(&it))
}

/// The names that a container resolves to itself, or as its file says.
fn own_names(spec: &ContainerSpec, setup: &ServiceSetup, services: &[Service]) -> BTreeSet<String> {
    let values = |option: &str| spec.more.options.get(option).into_iter().flatten();
    let hosts = values("add-host").filter_map(|it| it.split([':', '=']).next());
    let links = links(spec).map(|(_, alias)| alias);
    let aliases = setup.networks.iter().flat_map(|it| &it.aliases).chain(values("hostname"));
    let given = hosts.chain(links).chain(aliases.map(String::as_str)).map(str::to_lowercase);
    let own = services.iter().filter(|it| it.name == setup.service);
    given.chain(own.flat_map(|it| it.names(services).into_values().flatten())).collect()
}

/// A running container on one of its networks.
struct Endpoint<'a> {
    hosted: &'a Hosted,
    address: Ipv4Addr,
    standing: Standing,
}

/// Only those with the best standing get new connections.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Standing {
    Serving,
    /// Its health check may need its neighbours, and theirs may need it.
    Running,
    Withdrawn,
}

impl Hosting {
    /// Like [`Self::hosted`]. Until it has succeeded once, the proxy keeps its forwarding.
    pub(super) async fn listed(&self) -> Result<Arc<Vec<Hosted>>, EngineError> {
        self.hosted().await.inspect(|_| self.has_listed.store(true, Ordering::SeqCst))
    }

    /// Chooses the addresses for the names that a new container can resolve.
    pub(super) async fn promise_addresses(
        &self,
        spec: &ContainerSpec,
        setup: &ServiceSetup,
    ) -> Result<Addresses, EngineError> {
        // Servers may trust a fixed address, and would see another one.
        let mut networks: Vec<_> =
            setup.networks.iter().filter(|it| !it.aliases.is_empty() && it.ipv4.is_none()).collect();
        networks.sort_by_key(|it| (it.network.is_external, it.network.is_internal, &it.network.name));
        let mut pools = Vec::new();
        for name in networks.into_iter().map(|it| &it.network.name).filter(|name| is_plain(name)) {
            pools.push((name, self.parts.host.spare_addresses(name).await?));
        }
        if pools.iter().all(|(_, spare)| spare.is_empty()) {
            return Ok(Addresses::new());
        }
        let (services, groups) = (self.services_of(&setup.project).await?, self.table.groups());
        let others = groups.iter().flat_map(|group| &group.projects).filter(|it| it.name != setup.project);
        let others =
            others.flat_map(|it| &it.services).filter_map(|it| Some(it.site.0.as_ref()?.names.clone()));
        let all: Vec<_> = services.iter().map(|it| it.names(&services)).chain(others).collect();
        let fixed = services.iter().flat_map(|it| &it.setup().networks).filter_map(|it| it.ipv4);

        let (hosted, mut settled) = (self.listed().await?, own_names(spec, setup, &services));
        let (mut promised, mut chosen) = (self.promised.lock(), Addresses::new());
        let known = promised.with(&hosted);
        let taken: BTreeSet<IpAddr> = known.values().map(|it| IpAddr::V4(*it)).chain(fixed).collect();
        for (network, spare) in pools {
            let mut free = spare.iter().copied().filter(|it| !taken.contains(&IpAddr::V4(*it)));
            let names = all.iter().filter_map(|names| names.get(network)).flatten();
            for name in names.filter(|name| is_plain(name) && settled.insert((*name).clone())) {
                let name = (network.clone(), name.clone());
                // A network that was created anew may have another subnet.
                let address =
                    known.get(&name).copied().filter(|it| spare.contains(it)).or_else(|| free.next());
                chosen.extend(address.filter(|_| chosen.len() < NAMES_MAX).map(|address| (name, address)));
            }
        }
        promised.0.extend(chosen.iter().map(|(name, address)| (name.clone(), (*address, Instant::now()))));
        Ok(chosen)
    }

    /// The engine resolves an alias only to a container on this host. So one that has no stable
    /// address leads to the proxy, if the containers may be apart.
    pub(super) async fn add_far_links(
        &self,
        spec: &mut ContainerSpec,
        setup: &ServiceSetup,
    ) -> Result<(), EngineError> {
        let hosts = spec.more.options.get("add-host").cloned().unwrap_or_default();
        let is_open = |alias: &str| hosts.iter().all(|host| host.split([':', '=']).next() != Some(alias));
        let open: Vec<(&str, &str)> = links(spec).filter(|(_, alias)| is_open(alias)).collect();
        if open.is_empty() || !setup.uses_names {
            return Ok(());
        }
        let (services, groups) = (self.services_of(&setup.project).await?, self.table.groups());
        let is_spread = |name: &str| {
            services.iter().any(|it| it.name == name && (it.cache.is_some() || it.is_spread(&services)))
        };
        let own = groups.iter().flat_map(|group| &group.projects).filter(|it| it.name == setup.project);
        let routes: Vec<&ServiceRoutes> = own.flat_map(|project| &project.services).collect();
        let far = open.into_iter().filter(|(name, _)| is_spread(name) || is_spread(&setup.service));
        let entries: Vec<String> = far
            .filter_map(|(name, alias)| {
                Some(format!("{alias}:{}", routes.iter().find(|it| it.name == name)?.address?))
            })
            .collect();
        entries.into_iter().for_each(|entry| super::options::add(spec, "add-host", entry));
        Ok(())
    }

    /// From the record, since the routes may lack a service of the present deploy.
    pub(super) async fn services_of(&self, project: &str) -> Result<Vec<Service>, EngineError> {
        let undecided = |error: &dyn std::fmt::Display| EngineError::Undecided {
            detail: format!("about the services of the project: {error}"),
        };
        let name = project.parse().map_err(|error| undecided(&error))?;
        let info = self.parts.router.project(&name).await.map_err(|error| undecided(&error))?;
        Ok(info.map(|info| info.project.services.clone()).unwrap_or_default())
    }

    /// Where the addresses lead. `services`: the routes from the leaders, and those for the proxy.
    pub(super) fn forwarding<'a>(
        &self,
        hosted: &[Hosted],
        services: impl Iterator<Item = (&'a ServiceRoutes, &'a proxy::ServiceRoutes)>,
    ) -> proxy::Forwarding {
        let (mut addresses, mut forwarding) =
            (self.promised.lock().with(hosted), proxy::Forwarding::default());
        let (mut serving, mut elsewhere) = (BTreeSet::new(), BTreeMap::new());
        let networks = BTreeSet::from_iter(addresses.keys().map(|(network, _)| network));
        for (service, routes) in services.take_while(|_| !addresses.is_empty()) {
            serving.extend(routes.backends.iter().map(|backend| &backend.id));
            let Some(address) = routes.address.filter(|_| routes.is_cache || !routes.nodes.is_empty()) else {
                continue;
            };
            let all = service.site.0.iter().flat_map(|site| &site.names);
            for (network, names) in all.filter(|(network, _)| networks.contains(network)) {
                elsewhere.extend(names.iter().map(|name| ((network.clone(), name.clone()), address)));
            }
        }
        let endpoints = self.endpoints(hosted, &serving);
        let real: BTreeSet<Ipv4Addr> = endpoints.values().flatten().map(|it| it.address).collect();
        addresses.retain(|_, address| !real.contains(address));
        let mut sources = BTreeMap::new();
        for (name, address) in &addresses {
            let named = endpoints.get(name).map_or(&[][..], Vec::as_slice);
            let best = named.iter().map(|it| it.standing).min();
            let far = elsewhere.get(name).filter(|_| best.is_none_or(|it| it == Standing::Withdrawn));
            let near = named.iter().filter(|it| Some(it.standing) == best).map(|it| it.address);
            let targets: BTreeSet<Ipv4Addr> = far.map_or_else(|| near.collect(), |far| [*far].into());
            for it in named {
                if it.standing == Standing::Withdrawn && !targets.contains(&it.address) {
                    forwarding.leaving.insert(it.address, it.hosted.container.id.clone());
                }
                // A server that connects back should reach the same container.
                let is_service = !super::is_one_off(&it.hosted.container)
                    && it.hosted.label(SERVICE_LABEL).eq_ignore_ascii_case(&name.1);
                let choice = (targets.len(), !is_service, *address);
                sources.entry(it.address).and_modify(|best| *best = choice.min(*best)).or_insert(choice);
            }
            forwarding.targets.insert(*address, targets.into_iter().collect());
        }
        forwarding.sources = sources.into_iter().map(|(client, (.., source))| (client, source)).collect();
        forwarding
    }

    /// `serving`: the ids of the containers that the proxy gives connections.
    fn endpoints<'a>(
        &self,
        hosted: &'a [Hosted],
        serving: &BTreeSet<&String>,
    ) -> BTreeMap<Name, Vec<Endpoint<'a>>> {
        let (withdrawn, mut all) = (self.withdrawn.lock(), BTreeMap::<Name, Vec<Endpoint<'a>>>::new());
        for hosted in hosted.iter().filter(|it| it.details.running_ms.is_some()) {
            let standing = match &hosted.container.id {
                id if withdrawn.contains(id) => Standing::Withdrawn,
                id if serving.contains(id) => Standing::Serving,
                _ => Standing::Running,
            };
            let own = hosted.awaited_name().unwrap_or(&hosted.container.name).to_lowercase();
            for (network, (address, aliases)) in &hosted.details.endpoints {
                for name in aliases.iter().chain([&own]) {
                    let endpoint = Endpoint { hosted, address: *address, standing };
                    all.entry((network.clone(), name.clone())).or_default().push(endpoint);
                }
            }
        }
        all
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn labels_keep_their_addresses(
            addresses in prop::collection::btree_map(("[a-z._-]{1,9}", "[a-z._-]{1,9}"), any::<Ipv4Addr>(), 0..9),
            damaged in "[a-z0-9./= ]{0,40}",
        ) {
            let mut spec = ContainerSpec::of("web".parse().unwrap());
            write(&addresses, &mut spec);
            prop_assert_eq!(read(&spec.labels[LABEL]).collect::<Addresses>(), addresses);
            prop_assert!(read(&damaged).count() <= damaged.matches('=').count());
        }
    }
}
