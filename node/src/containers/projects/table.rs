//! The routes of all projects, as the leaders of their groups have sent them.
//!
//! A node stores them before it confirms them. So no leader has to repeat them, and a node that
//! starts without a quorum still serves all ports.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bincode::{Decode, Encode};
use longshore_core::CowBox;
use longshore_core::machine::LogTime;
use longshore_core::{GroupId, NodeId, Runtime};
use longshore_model::ingress::Route;
use longshore_model::operations::SubOperationId;
use longshore_model::projects::{CacheRoute, Neighbourhood, ProjectRoutes};
use parking_lot::Mutex;

use super::{Hosting, PROJECT_LABEL};
use crate::core::derived::Derived;
use crate::core::stored::Stored;

/// The limit is more than a message can have.
const ROUTES: Stored = Stored { dir: "routes", magic: b"LSR1", bytes_max: 8 << 20 };

/// The routes of one group, for one node.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub(crate) struct GroupRoutes {
    pub(crate) group: GroupId,
    /// Of the group's state. A deposed leader may still send older routes.
    pub(crate) age: (u64, LogTime),
    pub(crate) projects: Vec<CowBox<ProjectRoutes>>,
}

impl GroupRoutes {
    /// Each route by host name, after the names of its project and its service.
    pub(super) fn sites(&self) -> impl Iterator<Item = (&String, &String, &Route)> {
        self.projects.iter().flat_map(|project| {
            project.services.iter().flat_map(|service| {
                service.web.routes.iter().map(|route| (&project.name, &service.name, route))
            })
        })
    }
}

#[derive(Default)]
pub(super) struct Table {
    groups: Mutex<BTreeMap<GroupId, Arc<GroupRoutes>>>,
    /// Rises after each change.
    version: AtomicU64,
    /// Rises only if a route by host name has changed.
    sites_version: AtomicU64,
    neighbours: Derived<u64, Neighbourhood>,
    /// What this process has stored. Held while it stores more.
    saved: tokio::sync::Mutex<BTreeMap<GroupId, Arc<GroupRoutes>>>,
}

impl Table {
    pub(super) fn groups(&self) -> Vec<Arc<GroupRoutes>> {
        self.groups.lock().values().cloned().collect()
    }

    pub(super) fn sites_version(&self) -> u64 {
        self.sites_version.load(Ordering::SeqCst)
    }

    /// Whether this node has ever had routes.
    pub(super) fn was_used(&self) -> bool {
        !self.groups.lock().is_empty()
    }

    /// Returns false if newer ones are known.
    fn insert(&self, mut routes: GroupRoutes) -> bool {
        let mut groups = self.groups.lock();
        let is_new = groups.get(&routes.group).is_none_or(|known| known.age <= routes.age);
        if is_new {
            // Unchanged projects keep their memory, so that later comparisons take no time.
            let known = groups.get(&routes.group).into_iter().flat_map(|it| &it.projects);
            let known = BTreeMap::from_iter(known.map(|it| (&it.name, it)));
            for project in &mut routes.projects {
                if let Some(same) = known.get(&project.name).filter(|it| **it == project) {
                    project.clone_from(same);
                }
            }
            // A new leader sends the same again, and so does one that has suspected this node.
            let differs = groups.get(&routes.group).is_none_or(|known| known.projects != routes.projects);
            let same_sites = groups.get(&routes.group).is_some_and(|known| known.sites().eq(routes.sites()));
            groups.insert(routes.group, Arc::new(routes));
            self.sites_version.fetch_add((!same_sites).into(), Ordering::SeqCst);
            self.version.fetch_add(differs.into(), Ordering::SeqCst);
        }
        is_new
    }
}

impl Hosting {
    /// The projects that have a host and a network.
    pub(crate) fn neighbours(&self) -> Arc<Neighbourhood> {
        self.table.neighbours.get(self.routes_version(), || {
            let groups = self.table.groups();
            groups.iter().flat_map(|group| &group.projects).filter_map(|it| it.neighbour()).collect()
        })
    }

    /// The names of the deployed projects of these groups.
    pub(crate) fn routed_projects(&self, groups: &[GroupId]) -> Vec<String> {
        let all = self.table.groups();
        let projects = all.iter().filter(|it| groups.contains(&it.group)).flat_map(|it| &it.projects);
        projects.filter(|it| !it.services.is_empty()).map(|it| it.name.clone()).collect()
    }

    /// Whether a service is still open to all older projects.
    pub(crate) fn has_open_services(&self) -> bool {
        self.table
            .groups()
            .iter()
            .flat_map(|it| &it.projects)
            .flat_map(|it| &it.services)
            .any(|it| !it.walls.is_closed)
    }

    /// The second host with all images of a project.
    pub(crate) fn standby_of(&self, project: &str) -> Option<NodeId> {
        let groups = self.table.groups();
        let routes = groups.iter().flat_map(|it| &it.projects).find(|it| it.name == project)?;
        routes.services.iter().find_map(|it| it.site.0.as_ref()?.standby)
    }

    /// The services of a project in whose place the cache answers.
    pub(crate) fn caches_of(&self, project: &str) -> BTreeMap<String, CacheRoute> {
        let groups = self.table.groups();
        let own = groups.iter().flat_map(|it| &it.projects).filter(|it| it.name == project);
        own.flat_map(|it| &it.services)
            .filter_map(|it| Some((it.name.clone(), it.cache.0.clone()?)))
            .collect()
    }

    /// Whether the container of a part may get connections.
    pub(super) fn is_admitted(&self, project: &str, part: SubOperationId) -> bool {
        let groups = self.table.groups();
        let own = groups.iter().flat_map(|it| &it.projects).filter(|it| it.name == project);
        own.flat_map(|it| &it.services).flat_map(|it| &it.admitted).any(|(_, it)| *it == part)
    }

    /// The hosts of the containers in the routes.
    pub(crate) fn routed_hosts(&self) -> BTreeSet<NodeId> {
        let groups = self.table.groups();
        let services = groups.iter().flat_map(|it| &it.projects).flat_map(|it| &it.services);
        services.flat_map(|it| &it.admitted).map(|(node, _)| *node).collect()
    }

    /// Rises after each change of the routes.
    pub(crate) fn routes_version(&self) -> u64 {
        self.table.version.load(Ordering::SeqCst)
    }

    /// A damaged file counts as missing: leaders send their routes again to a node that returns.
    pub(super) async fn load_routes(&self) {
        for (_, routes) in ROUTES.read_all(&self.parts.disk).await {
            self.table.insert(routes);
        }
    }

    /// Whether these routes are new, but only for projects without a container here. A node that
    /// returns may get the same ones again.
    fn only_others_change(&self, new: &GroupRoutes) -> bool {
        let Some(old) = self.table.groups.lock().get(&new.group).cloned() else { return false };
        let hosted = self.last_hosted();
        let local = BTreeSet::from_iter(hosted.iter().map(|it| it.label(PROJECT_LABEL)));
        let is_here = |it: &&CowBox<ProjectRoutes>| {
            let mut admitted = it.services.iter().flat_map(|it| &it.admitted);
            local.contains(&*it.name) || admitted.any(|(node, _)| *node == self.parts.core.me)
        };
        let own_stay = old.projects.iter().filter(is_here).eq(new.projects.iter().filter(is_here));
        own_stay && old.projects != new.projects && self.has_listed.load(Ordering::SeqCst)
    }

    /// Returns whether this node has the routes, also after a crash.
    pub(crate) async fn take_routes(&self, routes: GroupRoutes) -> bool {
        let (group, is_foreign) = (routes.group, self.only_others_change(&routes));
        if !self.table.insert(routes) {
            return false;
        }
        self.wake.notify_one();
        if !is_foreign {
            // A container may have been replaced while this node was away.
            (self.parts.reconcile)();
        }
        let mut saved = self.table.saved.lock().await;
        let (disk, newest) = (Arc::clone(&self.parts.disk), Arc::clone(&self.table.groups.lock()[&group]));
        if saved.remove(&group).as_ref() != Some(&newest) {
            let routes = Arc::clone(&newest);
            if let Err(error) =
                Runtime::blocking(move || ROUTES.save(&*disk, &group.to_string(), &*routes)).await.flatten()
            {
                tracing::debug!(%group, %error, "cannot store the routes of projects");
                return false;
            }
        }
        saved.insert(group, newest);
        true
    }
}

#[cfg(test)]
mod tests {
    use longshore_model::projects::ServiceRoutes;

    use super::*;

    #[test]
    fn repeated_routes_are_no_change_but_refuse_older_ones() {
        let (table, at) = (Table::default(), |ms| GroupRoutes {
            group: GroupId(1),
            age: (0, LogTime(ms)),
            projects: Vec::new(),
        });
        assert_eq!([1, 3, 2].map(|ms| table.insert(at(ms))), [true, true, false]);
        assert_eq!(table.version.load(Ordering::SeqCst), 1);
    }

    #[test]
    fn names_are_listed_again_after_a_new_domain_but_not_after_a_new_port() {
        let table = Table::default();
        let versions_after = |domain: &str, port| {
            let mut web = ServiceRoutes {
                name: "web".to_owned(),
                aliases: BTreeSet::new(),
                site: None.into(),
                walls: Default::default(),
                web: Default::default(),
                cache: None.into(),
                address: None,
                published: Vec::new(),
                exposed: vec![port],
                admitted: Vec::new(),
            };
            web.web.routes.push(Route { domain: domain.to_owned(), ..Route::default() });
            let shop =
                ProjectRoutes { name: "shop".to_owned(), services: vec![web], networks: BTreeSet::new() };
            table.insert(GroupRoutes {
                group: GroupId(1),
                age: (0, LogTime(1)),
                projects: vec![shop.into()],
            });
            [table.version.load(Ordering::SeqCst), table.sites_version()]
        };
        assert_eq!(versions_after("a.test", 80), [1, 1]);
        assert_eq!(versions_after("a.test", 81), [2, 1]);
        assert_eq!(versions_after("b.test", 81), [3, 2]);
    }
}
