//! All that a forecast knows of a fleet.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::sync::Arc;

use longshore_core::{GroupId, NodeId};
use longshore_model::operations::{CopyState, Kept};
use longshore_model::projects::{Hosts, Neighbour};
use longshore_model::rehearsal::Rehearsal;
use longshore_model::sessions::common_home;
use longshore_model::sessions::{HostTiming, Session, Term};

/// A fleet at one moment.
#[derive(Debug, Clone, Default)]
pub struct Fleet {
    /// Without `projects` and `unix_ms`: no job becomes due during a forecast.
    pub hosts: Hosts,
    /// The members whose nodes do not respond. They count as dead.
    pub silent: BTreeSet<NodeId>,
    /// For how long they have been silent, at least.
    pub silent_ms: BTreeMap<NodeId, u64>,
    /// With the control group.
    pub groups: BTreeMap<GroupId, Group>,
    pub applications: Vec<Arc<Application>>,
    /// It has the hosts and the replicas that automatic failover needs.
    pub can_fail_over: bool,
    /// The hosts with data whose guard does not answer.
    pub unguarded: BTreeSet<NodeId>,
    /// What the settings of each member say about the times of a failover.
    pub timings: BTreeMap<NodeId, HostTiming>,
    /// How long a host is suspect before its projects move, and before other runs do.
    pub move_after_ms: u64,
    pub replace_after_ms: u64,
    /// The most that this takes for each member, which may have raised false alarms.
    pub patience_ms: BTreeMap<NodeId, u64>,
    pub front: Front,
    /// What could not be found out, as sentences.
    pub unknown: Vec<String>,
}

/// A Raft group.
#[derive(Debug, Clone, Default)]
pub struct Group {
    pub voters: Vec<NodeId>,
    pub keys: u64,
}

/// How clients find the fleet's host names.
#[derive(Debug, Clone, Default)]
pub struct Front {
    pub has_names: bool,
    /// The floating address, and its holder.
    pub float: Option<(Ipv4Addr, NodeId)>,
    pub can_hold: BTreeSet<NodeId>,
    pub has_address_command: bool,
    /// Until the first certificate expires.
    pub certified_ms: Option<u64>,
}

/// A project, or the runs of a session.
#[derive(Debug, Clone)]
pub struct Application {
    pub copy: Rehearsal,
    pub group: GroupId,
    /// The services in whose place a namespace answers, with the group of that.
    pub caches: BTreeMap<String, GroupId>,
    /// What the largest container of each service uses.
    pub memory_bytes: BTreeMap<String, u64>,
    pub supplies: Vec<Supply>,
    /// Itself, and the projects with which it shares a network.
    pub neighbours: Vec<Neighbour>,
    /// In a forecast: where its neighbours with data come back, and after how long.
    pub neighbours_down_ms: BTreeMap<NodeId, [u64; 2]>,
}

/// An image or some files, without which a service cannot start.
#[derive(Debug, Clone)]
pub struct Supply {
    pub service: String,
    /// Such as `the image shop:1`.
    pub what: String,
    pub bytes: u64,
    pub holders: BTreeSet<NodeId>,
    /// The hosts that need not fetch it.
    pub ready: BTreeSet<NodeId>,
    pub source: Source,
}

/// Where a supply comes from if no holder is left.
#[derive(Debug, Clone)]
pub enum Source {
    Registry,
    /// With the holders of its context.
    Build(BTreeSet<NodeId>),
    User,
}

/// A run outside a project counts as a service.
pub fn service_of(run: &Kept) -> String {
    run.service().map_or_else(|| run.name(), |setup| setup.service.clone())
}

/// By service: the host of each container that runs.
pub(crate) type Containers = BTreeMap<String, Vec<NodeId>>;

/// Without jobs and one-off containers. A container runs until its replacement is up.
pub(crate) fn containers(copy: &Rehearsal) -> Containers {
    let mut all = Containers::new();
    for run in copy.runs().filter(|run| !run.stopped && !ends_by_itself(copy, run)) {
        let hosts = run.copies.iter().filter_map(|it| match it.state {
            CopyState::Up { .. } => Some(it.node),
            CopyState::Starting => Some(it.previous?.node),
            _ => None,
        });
        hosts.for_each(|node| all.entry(service_of(run)).or_default().push(node));
    }
    all
}

pub(crate) fn ends_by_itself(copy: &Rehearsal, run: &Kept) -> bool {
    run.is_one_off()
        || copy.project().zip(run.service()).is_some_and(|(project, it)| project.is_job(&it.service))
}

impl Application {
    /// Of which nothing else is known yet.
    pub fn new(copy: Rehearsal, group: GroupId) -> Self {
        let (caches, memory_bytes, supplies, neighbours, neighbours_down_ms) = Default::default();
        Self { copy, group, caches, memory_bytes, supplies, neighbours, neighbours_down_ms }
    }

    /// The session of a single run often has a random name, so the run stands for it.
    pub(crate) fn name(&self) -> &str {
        let is_one_run =
            self.copy.project().is_none() && self.copy.session().is_none() && self.copy.runs().count() == 1;
        self.copy
            .runs()
            .find_map(|run| run.spec.name.as_deref())
            .filter(|_| is_one_run)
            .unwrap_or(self.copy.name.as_str())
    }

    /// The host of its volumes.
    pub fn home(&self) -> Option<NodeId> {
        common_home(&self.copy.stateful())
    }

    /// Where it has a container, or data.
    pub fn nodes(&self) -> impl Iterator<Item = NodeId> {
        let copies =
            self.copy.runs().flat_map(Kept::wanted).filter(|(_, it)| it.is_placed()).map(|(_, it)| it.node);
        copies.chain(self.copy.project().into_iter().flat_map(|it| it.data.values().copied().chain(it.home)))
    }
}

impl Fleet {
    /// Lets projects on one network know each other, and puts those first that the others follow.
    pub fn set_applications(&mut self, mut all: Vec<Application>) {
        let neighbour = |it: &Application| {
            let mirror = it.copy.session().and_then(|session| session.mirror_host(&it.copy.stateful()));
            Some(Neighbour { mirror, ..it.copy.project()?.neighbour()? })
        };
        all.sort_by_cached_key(|it| (neighbour(it).map(|own| own.hold), it.copy.name.clone()));
        let (mut known, mut users) =
            (Vec::from_iter(all.iter().filter_map(neighbour)), BTreeMap::<String, u32>::new());
        known
            .iter()
            .flat_map(|it| &it.networks)
            .for_each(|name| *users.entry(name.clone()).or_default() += 1);
        known.retain(|it| it.networks.iter().any(|name| users[name] > 1));
        for it in &mut all {
            let own = known.iter().filter(|own| own.name == it.copy.name.as_str());
            it.neighbours =
                own.flat_map(|own| own.companions(&known).into_iter().chain([own])).cloned().collect();
        }
        self.applications = all.into_iter().map(Arc::new).collect();
    }

    pub(crate) fn names(&self, nodes: impl IntoIterator<Item = NodeId>) -> Vec<String> {
        BTreeSet::from_iter(nodes.into_iter().map(|node| self.hosts.name(node))).into_iter().collect()
    }

    /// The times of a session's failover from `home`.
    pub(crate) fn term(&self, session: &Session, home: NodeId) -> Term {
        self.timings.get(&home).map_or(Term::OVER, |timing| session.term(*timing))
    }
}
