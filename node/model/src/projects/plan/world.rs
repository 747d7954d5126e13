//! What a plan depends on besides the log: the hosts, and what their engines show.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bincode::{Decode, Encode};
use longshore_core::NodeId;

use crate::added::Added;
use crate::operations::Origin;
use crate::operations::placement::{Candidate, PlacementConstraints, eligible};
use crate::projects::Patience;
use crate::projects::neighbours::Neighbour;

/// What a host can do for projects.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HostState {
    Ready,
    /// It keeps and updates what it has, and takes nothing new.
    Closed,
    /// It is being drained. Only what is tied to it stays.
    Leaving,
    /// It or its engine has not answered for a moment.
    Silent,
    /// It has been silent for so long that its containers should move, or it is no member.
    Lost,
}

/// For how many ms at least the fleet waits for each silent host before it moves containers. If
/// many seem dead at once, the network is the likelier cause, and the others could not take all.
pub fn crowd_patience_ms(silent: usize, members: usize) -> u64 {
    const CROWD_PATIENCE_MS: u64 = 10_000;
    let is_over_a_third = 3 * silent > members;
    if silent >= 2 && is_over_a_third { CROWD_PATIENCE_MS } else { 0 }
}

/// The members of the fleet.
#[derive(Debug, Clone, Default)]
pub struct Hosts {
    /// Those that are not [`HostState::Ready`] are `unable`.
    pub candidates: Vec<Candidate>,
    /// The state of each member.
    pub states: BTreeMap<NodeId, HostState>,
    /// All members know the steps and requests of release 0.15.0.
    pub know_0_15: bool,
    /// The same for release 0.26.0.
    pub know_0_26: bool,
    /// At least the projects that share a network with the planned one, as of their last routes.
    pub projects: Arc<[Neighbour]>,
    /// For how many ms each member that is [`HostState::Lost`] has been away.
    pub away_ms: BTreeMap<NodeId, u64>,
    /// Without the lost members some group has no quorum, so only a recovery removes them.
    pub lack_a_quorum: bool,
    /// The names of nodes that have left.
    pub former: BTreeMap<NodeId, String>,
    /// The wall clock of most members. `None`: this node's clock has just jumped.
    pub unix_ms: Option<u64>,
}

/// The result of a container's health check.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub enum Health {
    /// It has no check.
    Unchecked,
    Starting,
    Healthy,
    Unhealthy,
}

/// A container of a project, as its engine shows it.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct SeenContainer {
    pub origin: Origin,
    pub id: String,
    /// When it was created, since 1970, and how often it was restarted. Since release 0.18.0.
    pub created_unix_s: Added<u64, 2>,
    pub restarts: Added<u32, 3>,
    /// Since release 0.19.0.
    pub requests: Added<crate::projects::Requests, 4>,
    /// The TCP ports on which it listens, except on loopback. Since release 0.23.0.
    pub listening: Added<Vec<u16>, 5>,
    /// It runs, and `listening` is complete. Since release 0.26.0, like the next two.
    pub knows_listening: Added<bool, 6>,
    /// For how long its host has answered without a break.
    pub watched_ms: Added<Option<u64>, 7>,
    /// Names the user's files that its folders did not get, since they had other versions.
    pub undelivered: Added<String, 8>,
    /// It still has the name under which it started beside its predecessor.
    pub awaits_name: bool,
    /// The time since its last start. `None`: it does not run.
    pub running_ms: Option<u64>,
    /// It has exited at least once.
    pub has_exited: bool,
    /// The code of its last exit, as far as its node knows.
    pub exit_code: Option<i64>,
    pub health: Health,
    /// How long its health check may take to pass for the first time.
    pub health_limit_ms: u64,
    /// The TCP ports of its image.
    pub exposed: Vec<u16>,
}

/// How far a host is with the image and the files of a service.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum Preparation {
    /// With what the host is doing, such as `pulling nginx: 12 of 40 MiB`.
    Working(String),
    Ready,
    Failed(String),
}

/// What one host has of a project.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub struct Seen {
    pub containers: Vec<SeenContainer>,
    /// By the version of the service, for the project's present revision.
    pub prepared: BTreeMap<u64, Preparation>,
}

impl SeenContainer {
    pub(super) fn works(&self) -> bool {
        self.running_ms.is_some() && self.health != Health::Unhealthy
    }

    /// The part of `tried_ms` since its host's last outage. An outage does not count against a
    /// container: its trial begins anew.
    pub(super) fn watched_part_of(&self, tried_ms: u64) -> u64 {
        self.watched_ms.map_or(tried_ms, |watched_ms| tried_ms.min(watched_ms))
    }
}

impl HostState {
    /// Whether the host answers, and so can start containers.
    pub fn can_start(self) -> bool {
        matches!(self, Self::Ready | Self::Closed | Self::Leaving)
    }

    /// Whether containers should move to other hosts.
    pub fn must_be_left(self) -> bool {
        matches!(self, Self::Leaving | Self::Lost)
    }
}

impl Hosts {
    /// A node that is no member is lost.
    pub fn state(&self, node: NodeId) -> HostState {
        self.states.get(&node).copied().unwrap_or(HostState::Lost)
    }

    pub(super) fn is_member(&self, node: NodeId) -> bool {
        self.states.contains_key(&node)
    }

    /// Whether it is a member that is lost, also if a patient project still waits for it.
    pub(super) fn is_away(&self, node: NodeId) -> bool {
        self.away_ms.contains_key(&node)
    }

    /// Whether it is away, or no member any more.
    pub(super) fn is_lost(&self, node: NodeId) -> bool {
        self.state(node) == HostState::Lost || self.is_away(node)
    }

    /// The name of a present or former member, or else its number.
    pub fn name(&self, node: NodeId) -> String {
        if let Some(member) = self.candidates.iter().find(|candidate| candidate.node == node) {
            return member.name.clone();
        }
        self.former.get(&node).cloned().unwrap_or_else(|| node.to_string())
    }

    /// The hosts as a project with this patience sees them: a lost host that it still waits for is
    /// only silent. `None`: it waits for none.
    pub(super) fn with_patience(&self, patience: Patience) -> Option<Self> {
        let is_awaited = |away_ms: u64| match patience {
            Patience::Usual => false,
            Patience::For(most_ms) => away_ms < most_ms,
            Patience::Endless => true,
        };
        let awaited = Vec::from_iter(self.away_ms.iter().filter(|(_, away_ms)| is_awaited(**away_ms)));
        if awaited.is_empty() {
            return None;
        }

        let mut hosts = self.clone();
        for (node, _) in awaited {
            hosts.states.insert(*node, HostState::Silent);
        }
        Some(hosts)
    }

    /// Those of these nodes that meet a wish, or all if none does.
    pub(super) fn prefer(&self, nodes: Vec<NodeId>, is_good: impl Fn(&Candidate) -> bool) -> Vec<NodeId> {
        let among = BTreeSet::from_iter(&nodes);
        let good = self.candidates.iter().filter(|host| among.contains(&host.node) && is_good(host));
        let good = Vec::from_iter(good.map(|host| host.node));
        if good.is_empty() { nodes } else { good }
    }

    pub fn zone(&self, node: NodeId) -> Option<&str> {
        self.candidates.iter().find(|host| host.node == node)?.zone.as_deref()
    }

    /// The ready hosts that meet all constraints, or why there is none.
    pub(super) fn able<'a>(
        &self,
        constraints: impl IntoIterator<Item = &'a PlacementConstraints>,
    ) -> Result<Vec<NodeId>, String> {
        let unconstrained = PlacementConstraints::default();
        // Most services have no constraints, and then the candidates need not be copied.
        let mut remaining = Cow::Borrowed(&self.candidates);
        for places in constraints.into_iter().filter(|places| **places != unconstrained) {
            let hosts = remaining.to_mut();
            // `on` lists the allowed hosts. An empty list allows all.
            hosts.retain(|host| places.on.is_empty() || places.on.contains(&host.node));
            let able = eligible(hosts, &places.requirements).map_err(|error| error.to_string())?.all();
            let able = BTreeSet::from_iter(able);
            hosts.retain(|host| able.contains(&host.node));
        }
        // Also without any constraint, this drops the hosts that are not ready.
        Ok(eligible(&remaining, &unconstrained.requirements).map_err(|error| error.to_string())?.all())
    }

    /// Of the nodes `among`, the one with the fewest containers in `containers_on`, and then the
    /// least load. `lot` is the seed that breaks ties. `None`: none of them is ready.
    pub(super) fn best(
        &self,
        among: &[NodeId],
        containers_on: &BTreeMap<NodeId, u32>,
        lot: u64,
    ) -> Option<NodeId> {
        let among = BTreeSet::from_iter(among);
        let hosts: Vec<Candidate> =
            self.candidates.iter().filter(|host| among.contains(&host.node)).cloned().collect();

        let no_requirements = Default::default();
        let able = eligible(&hosts, &no_requirements).ok()?.drawn_by(lot);
        able.spread(1, containers_on).pop().map(|part| part.node)
    }
}
