//! Projects that share a network. A bridge ends at its host, so they must have the same one.
//!
//! They may be in different groups, and know each other only from their routes. So one of them, the
//! guide, chooses the host, and the others follow it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bincode::{Decode, Encode};
use longshore_core::NodeId;

use super::record::Project;
use super::service::{Copies, Service};
use crate::operations::placement::{PlacementConstraints, lot};

/// Most containers of a service whose own names are listed.
const NUMBERED_MAX: u32 = 8;

/// What keeps a project on its host, the strongest first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
pub enum Hold {
    Data,
    /// It has constraints, or a release before 0.15.0 has deployed it.
    Settings,
    Nothing,
}

/// Where a service is found. Since release 0.15.0.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Site {
    /// See [`Service::names`].
    pub names: BTreeMap<String, BTreeSet<String>>,
    /// Those of its project.
    pub hold: Hold,
    pub home: Option<NodeId>,
    pub standby: Option<NodeId>,
}

/// A project, as far as it matters to others on its networks.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Neighbour {
    pub name: String,
    pub networks: BTreeSet<String>,
    pub hold: Hold,
    pub home: Option<NodeId>,
    pub standby: Option<NodeId>,
}

/// Many projects, of which most have their networks to themselves.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Neighbourhood {
    /// By name.
    all: Arc<[Neighbour]>,
    /// For each network, the places of its projects in `all`.
    users: BTreeMap<String, Vec<usize>>,
}

impl FromIterator<Neighbour> for Neighbourhood {
    fn from_iter<I: IntoIterator<Item = Neighbour>>(all: I) -> Self {
        let (mut all, mut users) = (Vec::from_iter(all), BTreeMap::<_, Vec<_>>::new());
        all.sort_by(|a, b| a.name.cmp(&b.name));
        for (at, it) in all.iter().enumerate() {
            it.networks.iter().for_each(|name| users.entry(name.clone()).or_default().push(at));
        }
        Self { all: all.into(), users }
    }
}

impl Neighbourhood {
    pub fn all(&self) -> &Arc<[Neighbour]> {
        &self.all
    }

    /// Whether no other project is on one of its networks.
    pub fn is_alone(&self, own: &Neighbour) -> bool {
        let mut users = own.networks.iter().filter_map(|name| self.users.get(name)).flatten();
        users.all(|at| self.all[*at].name == own.name)
    }
}

impl Service {
    /// The networks on which it has names. Docker's own networks know none.
    pub fn networks(&self) -> impl Iterator<Item = &String> {
        self.setup().networks.iter().filter(|it| !it.aliases.is_empty()).map(|it| &it.network.name)
    }

    /// By network: the names that lead to its containers, in lower case. `all`: its project's.
    pub fn names(&self, all: &[Self]) -> BTreeMap<String, BTreeSet<String>> {
        let count = match self.copies {
            Copies::Replicas(count @ ..=NUMBERED_MAX) if count == 1 || !self.is_spread(all) => count,
            _ => 0,
        };
        let (name, setup) = (&self.container_name, self.setup());
        let is_usual = *name == format!("{}-{}", setup.project, self.name);
        let own = (1..=count).filter(|_| count > 1).map(|number| format!("{name}.{number}"));
        let of_compose = (1..=count).filter(|_| is_usual).map(|number| format!("{name}-{number}"));
        let host = self.container.more.option("hostname").map(str::to_owned);
        let everywhere: Vec<String> = own.chain(of_compose).chain(host).collect();
        let networks = setup.networks.iter().filter(|it| !it.aliases.is_empty());
        networks
            .map(|it| {
                let names = it.aliases.iter().chain(&everywhere).map(|name| name.to_lowercase());
                (it.network.name.clone(), names.collect())
            })
            .collect()
    }
}

impl Project {
    pub(super) fn is_of_0_14(&self) -> bool {
        self.services.iter().all(|service| service.stays_home.is_none())
    }

    fn hold(&self) -> Hold {
        let is_constrained =
            |it: &Service| it.places != PlacementConstraints::default() && !it.is_spread(&self.services);
        if !self.pins().is_empty() {
            Hold::Data
        } else if self.is_of_0_14() || self.services.iter().any(is_constrained) {
            Hold::Settings
        } else {
            Hold::Nothing
        }
    }

    /// The sites of its services, as a function: what they have in common is found once.
    pub(super) fn sites(&self) -> impl Fn(&Service) -> Site {
        let (hold, standby) = (self.hold(), self.standby.map(|it| it.node));
        move |service| {
            let home = self.home.filter(|_| service.copies != Copies::Global);
            Site { names: service.names(&self.services), hold, home, standby }
        }
    }

    /// `None`: it has no network on its host.
    pub fn neighbour(&self) -> Option<Neighbour> {
        let (networks, standby) = (Neighbour::networks_of(&self.services), self.standby.map(|it| it.node));
        (!networks.is_empty()).then(|| Neighbour {
            name: self.name.to_string(),
            networks,
            hold: self.hold(),
            home: self.home,
            standby,
        })
    }
}

impl Neighbour {
    /// The networks that tie a project to others. A global service is on every host anyway.
    pub fn networks_of(services: &[Service]) -> BTreeSet<String> {
        services
            .iter()
            .filter(|it| it.copies != Copies::Global)
            .flat_map(Service::networks)
            .cloned()
            .collect()
    }

    pub(super) fn of<'a>(name: &str, sites: impl Iterator<Item = &'a Site>) -> Option<Self> {
        let sites: Vec<&Site> = sites.filter(|site| site.home.is_some() && !site.names.is_empty()).collect();
        let &&Site { hold, home, standby, .. } = sites.first()?;
        let networks = sites.iter().flat_map(|site| site.names.keys()).cloned().collect();
        Some(Self { name: name.to_owned(), networks, hold, home, standby })
    }

    /// Those of `all` that share a network with it, directly or through others.
    pub fn companions<'a>(&self, all: &'a [Self]) -> Vec<&'a Self> {
        let mut networks: BTreeSet<&String> = self.networks.iter().collect();
        let (mut found, mut left): (_, Vec<&Self>) =
            (Vec::new(), all.iter().filter(|it| it.name != self.name && it.home.is_some()).collect());
        loop {
            let is_near = |it: &mut &Self| it.networks.iter().any(|name| networks.contains(name));
            let near: Vec<&Self> = left.extract_if(.., is_near).collect();
            if near.is_empty() {
                return found;
            }
            networks.extend(near.iter().flat_map(|it| &it.networks));
            found.extend(near);
        }
    }

    /// The companion that it follows. All rank each other alike, so no two follow each other.
    pub fn guide<'a>(&self, all: &'a [Self], is_lost: impl Fn(NodeId) -> bool) -> Option<&'a Self> {
        // Data can be on several hosts. Then a living one comes first, and the present one next.
        let rank = |it: &Self| {
            let place = (it.home.is_some_and(&is_lost), it.home != self.home);
            (it.hold, (it.hold == Hold::Data).then_some(place), it.name.clone())
        };
        let best = self.companions(all).into_iter().min_by_key(|it| rank(it))?;
        (self.home.is_none() || rank(best) < rank(self)).then_some(best)
    }

    /// Sorts the hosts to which its data could move, if companions have data too: their hosts come
    /// first, and then all in an order that each of them finds by itself.
    pub fn rank_hosts(&self, all: &[Self], hosts: &mut [NodeId]) {
        let mut tied = self.companions(all);
        tied.retain(|it| it.hold == Hold::Data);
        if let Some(first) = tied.iter().map(|it| &it.name).min().map(|name| name.min(&self.name)) {
            let is_empty = |node: &NodeId| tied.iter().all(|it| it.home != Some(*node));
            hosts.sort_by_key(|node| (is_empty(node), lot(&[first.as_bytes(), &node.0.to_le_bytes()])));
        }
    }

    /// The projects on other hosts that it shares a network with, each with that network.
    pub fn apart<'a>(&'a self, all: &'a [Self]) -> impl Iterator<Item = (&'a Self, &'a String)> {
        let others =
            all.iter().filter(|it| it.name != self.name && self.home.is_some() && it.home != self.home);
        others.filter_map(|it| Some((it, it.networks.intersection(&self.networks).next()?)))
    }
}
