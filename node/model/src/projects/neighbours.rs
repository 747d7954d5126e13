//! Projects that share a network. A bridge ends at its host, so they must have the same one.
//!
//! Such *companions* may be in different Raft groups, and know each other only from their routes.
//! So one of them, the *guide*, chooses the host, and the others follow it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bincode::{Decode, Encode};
use longshore_core::NodeId;

use super::record::Project;
use super::service::{Copies, Service};
use crate::added::Added;
use crate::operations::placement::{PlacementConstraints, lot};

/// Most containers of a service whose own names are listed.
const NUMBERED_MAX: u32 = 8;

/// What keeps a project on its host, the strongest first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
pub enum Hold {
    /// It has volumes or folders there.
    Data,
    /// It has constraints, or a release before 0.15.0 has deployed it.
    Settings,
    Nothing,
}

/// Where a service is found. Since release 0.15.0.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Site {
    /// For each network: the names that lead to the service's containers.
    pub names: BTreeMap<String, BTreeSet<String>>,
    /// Hold, home, mirror and standby are those of the service's project.
    pub hold: Hold,
    pub home: Option<NodeId>,
    /// Since release 0.30.0.
    pub mirror: Added<Option<NodeId>, 2>,
    pub standby: Option<NodeId>,
}

/// A project, as far as it matters to others on its networks.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Neighbour {
    pub name: String,
    pub networks: BTreeSet<String>,
    pub hold: Hold,
    pub home: Option<NodeId>,
    /// The host of its mirror. The project's own record lacks that: it comes from the session.
    pub mirror: Option<NodeId>,
    pub standby: Option<NodeId>,
}

/// The projects of a fleet, with an index of their networks. Most share no network, and the index
/// tells that without a search.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Neighbourhood {
    /// Sorted by name.
    all: Arc<[Neighbour]>,
    /// For each network, the indexes of its projects in `all`.
    users: BTreeMap<String, Vec<usize>>,
}

impl FromIterator<Neighbour> for Neighbourhood {
    fn from_iter<I: IntoIterator<Item = Neighbour>>(projects: I) -> Self {
        let mut all = Vec::from_iter(projects);
        all.sort_by(|a, b| a.name.cmp(&b.name));

        let mut users: BTreeMap<String, Vec<usize>> = BTreeMap::new();
        for (index, project) in all.iter().enumerate() {
            for network in &project.networks {
                users.entry(network.clone()).or_default().push(index);
            }
        }
        Self { all: all.into(), users }
    }
}

impl Neighbourhood {
    pub fn all(&self) -> &Arc<[Neighbour]> {
        &self.all
    }

    /// Whether no other project is on a network of `own`.
    pub fn is_alone(&self, own: &Neighbour) -> bool {
        let mut users = own.networks.iter().filter_map(|name| self.users.get(name)).flatten();
        users.all(|index| self.all[*index].name == own.name)
    }
}

impl Service {
    /// The networks on which it has names. Docker's own networks know none.
    pub fn networks(&self) -> impl Iterator<Item = &String> {
        let named = self.setup().networks.iter().filter(|attachment| !attachment.aliases.is_empty());
        named.map(|attachment| &attachment.network.name)
    }

    /// For each network: the names that lead to its containers, in lower case. `all`: the services
    /// of its project.
    pub fn names(&self, all: &[Self]) -> BTreeMap<String, BTreeSet<String>> {
        let everywhere = self.container_names(all);
        let mut by_network = BTreeMap::new();
        for attachment in self.setup().networks.iter().filter(|attachment| !attachment.aliases.is_empty()) {
            let names = attachment.aliases.iter().chain(&everywhere).map(|name| name.to_lowercase());
            by_network.insert(attachment.network.name.clone(), names.collect());
        }
        by_network
    }

    /// The names that the service has on all its networks: its `hostname`, and the numbered names
    /// of its containers. `all`: the services of its project.
    fn container_names(&self, all: &[Self]) -> Vec<String> {
        // Containers get numbered names only if they are few, and all on one host.
        let count = match self.copies {
            Copies::Replicas(count @ ..=NUMBERED_MAX) if count == 1 || !self.is_spread(all) => count,
            _ => 0,
        };
        let name = &self.container_name;
        let has_default_name = *name == format!("{}-{}", self.setup().project, self.name);

        let mut names = Vec::new();
        if count > 1 {
            // Longshore names its containers like this if there are several.
            names.extend((1..=count).map(|number| format!("{name}.{number}")));
        }
        if has_default_name {
            // Compose names its containers like this.
            names.extend((1..=count).map(|number| format!("{name}-{number}")));
        }
        names.extend(self.container.more.option("hostname").map(str::to_owned));
        names
    }
}

impl Project {
    /// Whether a release before 0.15.0 has made its last deploy.
    pub(super) fn is_of_0_14(&self) -> bool {
        self.services.iter().all(|service| service.stays_home.is_none())
    }

    /// What keeps the project on its host.
    fn hold(&self) -> Hold {
        let is_constrained = |service: &Service| {
            service.places != PlacementConstraints::default() && !service.is_spread(&self.services)
        };
        // Pins are volumes and folders on the host. `is_of_0_14`: a release before 0.15.0 has made
        // the last deploy.
        if !self.pins().is_empty() {
            Hold::Data
        } else if self.is_of_0_14() || self.services.iter().any(is_constrained) {
            Hold::Settings
        } else {
            Hold::Nothing
        }
    }

    /// Returns a function from a service to its [`Site`], so that the project's hold is computed
    /// only once.
    pub(super) fn sites(&self) -> impl Fn(&Service) -> Site {
        let hold = self.hold();
        let standby = self.standby.map(|standby| standby.node);
        move |service| {
            let home = if service.copies == Copies::Global { None } else { self.home };
            Site { names: service.names(&self.services), hold, home, mirror: None.into(), standby }
        }
    }

    /// The project as others on its networks see it. `None`: no network ties it to a host.
    pub fn neighbour(&self) -> Option<Neighbour> {
        let networks = Neighbour::networks_of(&self.services);
        if networks.is_empty() {
            return None;
        }
        Some(Neighbour {
            name: self.name.to_string(),
            networks,
            hold: self.hold(),
            home: self.home,
            mirror: None,
            standby: self.standby.map(|standby| standby.node),
        })
    }
}

/// The order in which companions become the guide: the least is the best. Their data can be on
/// several hosts. Then a living host comes first, and next the host of the project that compares.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct GuideRank {
    hold: Hold,
    has_data_on_a_lost_host: bool,
    has_data_elsewhere: bool,
    name: String,
}

impl Neighbour {
    /// The networks that tie a project to others. A global service is on every host anyway.
    pub fn networks_of(services: &[Service]) -> BTreeSet<String> {
        services
            .iter()
            .filter(|service| service.copies != Copies::Global)
            .flat_map(Service::networks)
            .cloned()
            .collect()
    }

    /// The project `name` as a neighbour, from the [`Site`] of each of its services. `None`: no
    /// network ties it to a host.
    pub(super) fn of<'a>(name: &str, sites: impl Iterator<Item = &'a Site>) -> Option<Self> {
        // A site ties the project to nothing if it has no home, as for a global service, or if it
        // has names on no network.
        let sites: Vec<&Site> = sites.filter(|site| site.home.is_some() && !site.names.is_empty()).collect();
        // `hold` (what keeps it on its host) and the hosts are the project's, so any site will do.
        let first = sites.first()?;
        Some(Self {
            name: name.to_owned(),
            networks: sites.iter().flat_map(|site| site.names.keys()).cloned().collect(),
            hold: first.hold,
            home: first.home,
            mirror: *first.mirror,
            standby: first.standby,
        })
    }

    /// The projects of `all` that share a network with this one, directly or through others.
    pub fn companions<'a>(&self, all: &'a [Self]) -> Vec<&'a Self> {
        let mut networks: BTreeSet<&String> = self.networks.iter().collect();
        let mut unreached: Vec<&Self> =
            all.iter().filter(|other| other.name != self.name && other.home.is_some()).collect();
        let mut companions = Vec::new();

        // Each round finds the projects on the networks that are known so far, and adds theirs.
        loop {
            let is_reached = |other: &mut &Self| other.networks.iter().any(|name| networks.contains(name));
            let reached: Vec<&Self> = unreached.extract_if(.., is_reached).collect();
            if reached.is_empty() {
                return companions;
            }
            networks.extend(reached.iter().flat_map(|other| &other.networks));
            companions.extend(reached);
        }
    }

    /// The companion (a project that shares a network) whose host this project follows. `None`: it
    /// chooses its host itself. All companions rank each other alike, so no two follow each other.
    pub fn guide<'a>(&self, all: &'a [Self], is_lost: impl Fn(NodeId) -> bool) -> Option<&'a Self> {
        let rank = |project: &Self| {
            let has_data = project.hold == Hold::Data;
            GuideRank {
                hold: project.hold,
                has_data_on_a_lost_host: has_data && project.home.is_some_and(&is_lost),
                has_data_elsewhere: has_data && project.home != self.home,
                name: project.name.clone(),
            }
        };

        let best = self.companions(all).into_iter().min_by_key(|companion| rank(companion))?;
        // The lesser rank is the better one. A project without a host follows in any case.
        let follows = self.home.is_none() || rank(best) < rank(self);
        follows.then_some(best)
    }

    /// The companions that have data on the host of this project.
    pub fn companions_with_data<'a>(&self, all: &'a [Self]) -> Vec<&'a Self> {
        let mut companions = self.companions(all);
        companions.retain(|other| other.hold == Hold::Data && other.home == self.home);
        companions
    }

    /// The host on which this project and its companions should all have their mirrors, since each
    /// fails over to its own. It is that of the first by name that has one.
    pub fn shared_mirror(&self, all: &[Self]) -> Option<NodeId> {
        let mirrored =
            self.companions_with_data(all).into_iter().chain([self]).filter(|it| it.mirror.is_some());
        mirrored.min_by_key(|project| &project.name)?.mirror
    }

    /// Sorts the hosts to which this project's data could move, if its companions (the projects
    /// that share a network) have data too. Their hosts come first, then that of their mirrors, and
    /// the rest in an order that is the same for each companion.
    pub fn rank_hosts(&self, all: &[Self], hosts: &mut [NodeId]) {
        let mut with_data = self.companions(all);
        with_data.retain(|companion| companion.hold == Hold::Data);
        let Some(first_companion) = with_data.iter().map(|companion| &companion.name).min() else { return };

        // Each of these projects finds the same first name, and so the same pseudo-random order.
        let seed = first_companion.min(&self.name);
        let lacks_companions =
            |node: &NodeId| with_data.iter().all(|companion| companion.home != Some(*node));
        let mirror = self.shared_mirror(all);
        hosts.sort_by_key(|node| {
            (lacks_companions(node), Some(*node) != mirror, lot(&[seed.as_bytes(), &node.0.to_le_bytes()]))
        });
    }

    /// The projects on other hosts that this one shares a network with, each with that network.
    pub fn apart<'a>(&'a self, all: &'a [Self]) -> impl Iterator<Item = (&'a Self, &'a String)> {
        let is_elsewhere = |other: &&Self| self.home.is_some() && other.home != self.home;
        all.iter().filter(|other| other.name != self.name).filter(is_elsewhere).filter_map(|other| {
            let shared_network = other.networks.intersection(&self.networks).next()?;
            Some((other, shared_network))
        })
    }
}
