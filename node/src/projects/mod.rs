//! Carries out the plans of projects. See `docs/design/projects.md`.
//!
//! | Module | Runs on | Job |
//! |---|---|---|
//! | [`controller`] | the leader of a group | proposes the steps of each project's plan |
//! | [`pacing`] | the same | when the controller looks next |
//! | [`company`] | the same | whether changes of other projects can change a plan |
//! | [`data`] | the same | lets hosts report writes before a step |
//! | [`surveyor`] | the same | asks hosts about the absolute paths of projects |
//! | [`signs_of_life`] | nodes with a replica | whether the host of a silent node lives |
//! | [`publisher`] | the same | sends all nodes their routes |
//! | [`common_failures`] | the host of an unhealthy container | whether a restart can help |
//! | [`returns`] | all nodes | what is down on hosts that have just returned |
//! | [`clock`] | nodes with a replica | the time by which jobs are due |
//! | [`log_copies`] | hosts with containers | sends their new output to another host |
//! | [`registries`] | all nodes | what the tags of images stand for |
//! | [`peers`] | all nodes | the requests between them |
//!
//! Must never: write to a log, or ask a host, while all projects run as they should. Only
//! [`returns`] asks then, on behalf of a client, and [`surveyor`] for projects with absolute paths.
//! Jobs and new output are changes.

mod calls;
mod clock;
mod common_failures;
mod company;
mod controller;
mod data;
mod log_copies;
mod pacing;
mod peers;
mod publisher;
#[cfg(test)]
mod recorded_tests;
mod registries;
mod returns;
mod signs_of_life;
mod surveyor;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures_util::{StreamExt, stream};
use longshore_core::detector::PeerState;
use longshore_core::membership::NodeRecord;
use longshore_core::{FormatLevel, GroupId, NodeId};
use longshore_model::operations::CopyId;
use longshore_model::operations::placement::{Candidate, Ineligible};
use longshore_model::partition::{PartitionState, WorkVersion};
use longshore_model::projects::{HostState, Hosts, Neighbourhood, Plan, ProjectInfo, Seen, plan};
use longshore_raft::transport::TransportRef;
use parking_lot::Mutex;

pub(crate) use self::calls::{NameTraffic, Resolved, SUBFOLDERS_MAX};
pub(crate) use self::registries::DOCKER_HUB;
use crate::containers::engines::ExpectedContainers;
use crate::containers::operations::{Offers, candidate, open_parts, unable};
use crate::containers::projects::{Hosting, ProxyState};
use crate::core::Core;
use crate::core::derived::DerivedByGroup;
use crate::fleet::presence::thresholds::PROJECTS_MOVE_AFTER;
use crate::fleet::presence::{NodeOutage, Presence};
use crate::fleet::ring::{PartitionRouter, Replicas};
use crate::host::usage::Tally;

/// Hosts that are asked at a time.
const LOOKS_AT_ONCE: usize = 32;
/// Most rounds of questions for one plan. The answers of some hosts can let the plan ask others.
const ROUNDS_MAX: usize = 3;

/// The parts of the node that projects use.
pub(crate) struct ProjectParts {
    pub(crate) core: Arc<Core>,
    pub(crate) replicas: Arc<Replicas>,
    pub(crate) transport: TransportRef,
    pub(crate) hosting: Arc<Hosting>,
    pub(crate) offers: Arc<Offers>,
    pub(crate) expected: Arc<ExpectedContainers>,
    pub(crate) presence: Arc<Presence>,
    pub(crate) usage: Arc<Mutex<Tally>>,
}

/// Drives the projects of the groups that this node leads, and asks and answers other nodes about
/// projects. One per node.
pub(crate) struct Projects {
    parts: ProjectParts,
    router: PartitionRouter,
    /// The silent nodes whose proxies are being asked.
    asked_proxies: Mutex<BTreeSet<NodeId>>,
    absences: Mutex<returns::Absences>,
    clock: Mutex<clock::ClockWatch>,
    /// Caches [`Self::short_services`].
    short_services_cache: DerivedByGroup<ShortServicesKey, Vec<String>>,
    recent_answers: registries::RecentAnswers,
}

/// What [`Projects::short_services`] depends on.
#[derive(Clone, PartialEq)]
struct ShortServicesKey {
    work: WorkVersion,
    down: BTreeSet<NodeId>,
}

/// The hosts that cannot do their work, and why.
type Outages = BTreeMap<NodeId, NodeOutage>;

/// The node of a project's container.
fn node_of_copy(info: &ProjectInfo, id: &CopyId) -> Option<NodeId> {
    let run = info.runs.iter().find(|run| run.run == id.run)?;
    Some(run.copies.get(id.copy as usize)?.node)
}

impl Projects {
    pub(crate) fn new(parts: ProjectParts) -> Arc<Self> {
        let router = PartitionRouter::new(Arc::clone(&parts.core), Arc::clone(&parts.replicas));
        Arc::new(Self {
            parts,
            router,
            asked_proxies: Mutex::default(),
            absences: Mutex::default(),
            clock: Mutex::default(),
            short_services_cache: Default::default(),
            recent_answers: registries::RecentAnswers::default(),
        })
    }

    fn find_outages(&self) -> Outages {
        self.parts.presence.outages(PROJECTS_MOVE_AFTER)
    }

    /// The services of a group that lack containers or have outdated ones, as `project/service`.
    /// The result is cached until the group's work changes, or one of its hosts fails or returns.
    pub(crate) fn short_services(&self, group: GroupId, state: &PartitionState) -> Arc<Vec<String>> {
        let operations = state.operations();
        // The failed nodes among those that have containers of this group.
        let mut down =
            BTreeSet::from_iter(operations.kept().flat_map(|run| &run.copies).map(|copy| copy.node));
        down.retain(|node| !self.parts.core.is_alive(*node));

        let key = ShortServicesKey { work: state.work_version(), down: down.clone() };
        self.short_services_cache.of(group).get(key, || {
            let mut names = Vec::new();
            for project in state.projects().all().filter(|project| !project.is_test()) {
                let runs = Vec::from_iter(operations.of_project(&project.name));
                let short = project.short_services(operations, |node| !down.contains(&node));
                let outdated = project.outdated_services(&runs);
                for service in short.iter().chain(&outdated) {
                    names.push(format!("{}/{service}", project.name));
                }
            }
            names
        })
    }

    /// The proxy of this host, as of its last answer.
    pub(crate) fn own_proxy(&self) -> ProxyState {
        self.parts.hosting.last_proxy_state()
    }

    /// What this node does on its own host.
    pub(crate) fn hosting(&self) -> &Hosting {
        &self.parts.hosting
    }

    pub(crate) fn layers(&self) -> &Arc<crate::containers::images::Layers> {
        self.parts.hosting.layers()
    }

    /// The projects of all groups, as of their last routes.
    pub(crate) fn neighbours(&self) -> Arc<Neighbourhood> {
        self.parts.hosting.neighbours()
    }

    /// The hosts as this node knows them, without projects.
    pub(crate) fn hosts(&self) -> Hosts {
        self.hosts_with(&self.find_outages())
    }

    /// All that the planner needs to know about the hosts, if they have these outages.
    fn hosts_with(&self, outages: &Outages) -> Hosts {
        let core = &self.parts.core;
        let mut hosts = Hosts {
            know_0_15: core.formats.agreed() >= FormatLevel::V0_15,
            know_0_26: core.formats.agreed() >= FormatLevel::V0_26,
            unix_ms: self.fleet_unix_ms(),
            ..Hosts::default()
        };

        // The unfinished sub-operations of each node, which count as its load.
        let open = open_parts(core, &self.parts.replicas);
        core.group.with_state(|control| {
            for node in control.membership.members() {
                let state = self.state_of(node, outages);
                // Why the node gets no new containers. The planner needs a reason for each host
                // that is not ready.
                let is_for_all_nodes = false;
                let mut unable = unable(core.peer_state(node.id), node, is_for_all_nodes);
                if unable.is_none() && state != HostState::Ready {
                    unable = Some(Ineligible::Away("does not respond".to_owned()));
                }
                hosts.states.insert(node.id, state);
                let wanted_images = &[];
                hosts.candidates.push(Candidate { unable, ..candidate(core, node, &open, wanted_images) });
            }
            let former = control.membership.all().filter(|node| !node.standing.is_member());
            hosts.former = former.map(|node| (node.id, node.profile.name.clone())).collect();
        });

        hosts.lack_a_quorum = !outages.is_empty() && self.router.lacks_a_quorum();
        for (node, state) in &hosts.states {
            if *state == HostState::Lost {
                let away = self.parts.presence.away_for(*node).unwrap_or_default();
                hosts.away_ms.insert(*node, away.as_millis() as u64);
            }
        }
        hosts
    }

    /// The ids of the fleet's members, including this node.
    fn member_ids(&self) -> Vec<NodeId> {
        self.parts.core.group.with_state(|state| state.membership.members().map(|node| node.id).collect())
    }

    fn is_member(&self, node: NodeId) -> bool {
        let control = &self.parts.core.group;
        control
            .with_state(|state| state.membership.get(node).is_some_and(|record| record.standing.is_member()))
    }

    /// What a member can do for projects, given its outage, if it has one.
    fn state_of(&self, node: &NodeRecord, outages: &Outages) -> HostState {
        // Only work for all nodes would also go to a node whose engine does not answer.
        let is_for_all_nodes = false;
        match outages.get(&node.id) {
            // A host counts as silent at once, although its silence becomes an outage only later.
            // That also holds for a host that leaves or is being drained.
            None | Some(NodeOutage::Leaves) if self.parts.core.peer_state(node.id) != PeerState::Alive => {
                HostState::Silent
            }
            Some(outage) => outage.host_state(),
            // It answers, but takes no new work for another reason.
            None if unable(PeerState::Alive, node, is_for_all_nodes).is_some() => HostState::Closed,
            None => HostState::Ready,
        }
    }

    /// The plan of a project. Asks the hosts that the plan depends on, and adds their answers to
    /// `seen`. Stops asking as soon as a plan `is_enough` for the caller.
    pub(crate) async fn plan(
        &self,
        info: &ProjectInfo,
        hosts: &Hosts,
        seen: &mut BTreeMap<NodeId, Seen>,
        is_enough: fn(&Plan) -> bool,
    ) -> Plan {
        // Only a project that shares a network with others needs to know them, and a copy of
        // `hosts`.
        let neighbours = self.neighbours();
        let shares_a_network = info.project.neighbour().is_some_and(|own| !neighbours.is_alone(&own));
        let with_projects =
            shares_a_network.then(|| Hosts { projects: Arc::clone(neighbours.all()), ..hosts.clone() });
        let hosts = with_projects.as_ref().unwrap_or(hosts);

        // Answers can make the next plan depend on further hosts. No host is asked twice.
        let mut planned = plan(info, hosts, seen);
        let mut asked = Vec::new();
        for _ in 0..ROUNDS_MAX {
            let unasked: Vec<NodeId> =
                planned.look.iter().filter(|node| !asked.contains(*node)).copied().collect();
            if unasked.is_empty() || is_enough(&planned) {
                break;
            }
            seen.extend(self.look_at(info, unasked.clone()).await);
            asked.extend(unasked);
            planned = plan(info, hosts, seen);
        }
        planned
    }

    /// What these hosts have of a project, as far as they answer.
    pub(crate) async fn look_at(&self, info: &ProjectInfo, nodes: Vec<NodeId>) -> BTreeMap<NodeId, Seen> {
        let look = |node| async move { Some((node, self.look(node, &info.project).await?)) };
        let answers = stream::iter(nodes).map(look).buffer_unordered(LOOKS_AT_ONCE);
        answers.collect::<Vec<_>>().await.into_iter().flatten().collect()
    }
}
