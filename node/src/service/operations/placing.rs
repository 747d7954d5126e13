//! Chooses the nodes for an operation: passes what this node knows of the others to the placement
//! rules in `longshore_model`.

use std::collections::BTreeMap;

use longshore_api::types::*;
use longshore_core::NodeId;
use longshore_core::membership::{CAPABILITY_BYTES_MAX, MemberStatus, NodeRecord, PLACE_BYTES_MAX};
use longshore_model::control::ControlState;
use longshore_model::operations::placement::{
    Candidate, Ineligible, LabelRequirement, PlacementConstraints, PlacementError, REQUIREMENTS_MAX,
    Requirements, check_preference, eligible, is_untold,
};
use longshore_model::operations::{Part, SUBS_MAX, SkippedNode};

use crate::containers::operations::{candidate, unable};
use crate::core::Core;
use crate::host::load::ImageNameHash;
use crate::service::views::name_of;

/// What a placement depends on, besides the request.
#[derive(Debug)]
pub(super) struct PlacementInputs<'a> {
    /// Number of open parts on each node.
    pub(in crate::service) open: &'a BTreeMap<NodeId, u32>,
    /// Number of parts that each node got a moment ago, and that `open` does not have.
    pub(in crate::service) placed: &'a BTreeMap<NodeId, u32>,
    /// Reasons against nodes that could otherwise do it, such as a taken port.
    pub(in crate::service) taken: &'a BTreeMap<NodeId, String>,
    /// Images that the engines should preferably have.
    pub(in crate::service) images: &'a [ImageNameHash],
    /// Decides between equal nodes.
    pub(super) lot: u64,
}

/// The chosen parts, and the nodes that get none although the work is for all.
#[derive(Debug, Default)]
pub(super) struct PlacementPlan {
    pub(in crate::service) parts: Vec<Part>,
    pub(in crate::service) left_out: Vec<SkippedNode>,
}

/// The part of a request that decides about nodes.
#[derive(Debug)]
pub(in crate::service) struct PlacementRequest {
    strategy: Strategy,
    on: Vec<String>,
    requirements: Requirements,
    replicas: Option<usize>,
    in_turn: bool,
    /// The request leaves no choice: this node does all the work.
    is_here: bool,
}

fn invalid(message: impl Into<String>) -> ApiError {
    ApiError::new(ErrorCode::Invalid, message)
}

impl PlacementRequest {
    /// Fails if the request contradicts itself.
    pub(in crate::service) fn of(request: &OperationRequest) -> Result<Self, ApiError> {
        let OperationRequest {
            strategy,
            on,
            labels,
            zones,
            min_cpus,
            min_memory_bytes,
            min_storage_bytes,
            arch,
            capabilities,
            preferred_zone,
            replicas,
            in_turn,
            ..
        } = request;
        let is_run = matches!(request.action, Action::Run(_));
        let sizes = [min_memory_bytes, min_storage_bytes];
        let asks = min_cpus.is_some() || sizes.iter().any(|size| size.is_some()) || arch.is_some();
        let asks = asks || !capabilities.is_empty() || preferred_zone.is_some();
        let chosen = asks || !labels.is_empty() || !zones.is_empty() || (replicas.is_some() && !is_run);
        if !on.is_empty() && chosen {
            return Err(invalid(
                "either name the nodes, or choose them by labels, zones, requirements and a number of \
                 replicas",
            ));
        }
        if preferred_zone.is_some() && *strategy == Strategy::Replicated && replicas.is_none() {
            let error = invalid("a preferred zone has no effect if the work goes to all nodes");
            return Err(error.hint("limit the nodes with --replicas, or add --strategy distributed"));
        }
        let is_local_only = *strategy == Strategy::Local && !action_names_containers(&request.action);
        if is_local_only && on.len() > 1 {
            let error = invalid("the local strategy runs on one node");
            return Err(error.hint("use --strategy replicated for more than one"));
        }
        if replicas.is_some() && *strategy != Strategy::Replicated && !is_run {
            let error = invalid("a number of replicas is possible with the replicated strategy only");
            return Err(error.hint("add --strategy replicated"));
        }
        if *replicas == Some(0) {
            return Err(invalid("an operation has at least one replica"));
        }
        if *in_turn && *strategy != Strategy::Distributed {
            let error = invalid("work can go to nodes in turn with the distributed strategy only");
            return Err(error.hint("add --strategy distributed"));
        }
        if on.len() > SUBS_MAX {
            return Err(invalid(format!("at most {SUBS_MAX} nodes can be named")));
        }
        if labels.len().max(zones.len()).max(capabilities.len()) > REQUIREMENTS_MAX {
            return Err(invalid(format!(
                "at most {REQUIREMENTS_MAX} labels, and as many zones and capabilities, can be required"
            )));
        }
        let long = |name: &&String| name.is_empty() || name.len() > CAPABILITY_BYTES_MAX;
        if let Some(name) = capabilities.iter().find(long) {
            return Err(invalid(format!("{name:?} is not a capability such as runtime:runc")));
        }
        if let Some(zone) = preferred_zone.iter().chain(zones).find(|zone| zone.len() > PLACE_BYTES_MAX) {
            return Err(invalid(format!("{zone:?} is not a zone: it has more than {PLACE_BYTES_MAX} bytes")));
        }
        let labels = labels.iter().map(|text| text.parse::<LabelRequirement>());
        let requirements = Requirements {
            labels: labels.collect::<Result<_, _>>().map_err(invalid)?,
            zones: zones.clone(),
            cpus: min_cpus.unwrap_or(0).max(cpus_of_copies(request)),
            memory_bytes: min_memory_bytes.unwrap_or(0),
            storage_bytes: min_storage_bytes.unwrap_or(0),
            arch: arch.clone(),
            capabilities: capabilities.clone(),
            preferred_zone: preferred_zone.clone(),
        };
        let is_unlimited = on.is_empty() && requirements == Requirements::default();
        Ok(Self {
            strategy: *strategy,
            on: on.clone(),
            requirements,
            replicas: replicas.map(|replicas| replicas as usize),
            in_turn: *in_turn,
            is_here: *strategy == Strategy::Local && is_unlimited,
        })
    }

    /// Whether the request names the nodes.
    pub(in crate::service) fn names_nodes(&self) -> bool {
        !self.on.is_empty()
    }

    /// The same request for a client that may use only nodes with these labels. `here`: this node
    /// has them.
    pub(in crate::service) fn limited_to(mut self, labels: BTreeMap<String, String>, here: bool) -> Self {
        let labels = labels.into_iter().map(|(key, value)| LabelRequirement { key, value: Some(value) });
        self.requirements.labels.extend(labels);
        self.is_here &= here;
        self
    }

    /// The same request for an image that needs this architecture, unless it names one.
    pub(super) fn or_arch(mut self, arch: Option<String>) -> Self {
        self.requirements.arch = self.requirements.arch.or(arch);
        self
    }

    /// Where the work may move later.
    pub(in crate::service) fn places(
        &self,
        me: NodeId,
        state: &ControlState,
    ) -> Result<PlacementConstraints, ApiError> {
        let on = self.on.iter().map(|name| named(me, state, name)).collect::<Result<Vec<_>, _>>()?;
        Ok(PlacementConstraints { on, requirements: self.requirements.clone() })
    }

    /// Places the copies of a run. With the local strategy they all go to one node, with the
    /// replicated one each to another node, and otherwise so that the loss of a node affects as few
    /// as possible.
    pub(super) fn copies(
        &self,
        core: &Core,
        state: &ControlState,
        asked: &PlacementInputs<'_>,
        copies: u32,
    ) -> Result<PlacementPlan, ApiError> {
        let number = |placed: PlacementPlan| {
            let parts = placed.parts.into_iter().zip(0..).map(|(part, work)| Part { work, ..part });
            PlacementPlan { parts: parts.collect(), ..placed }
        };
        match self.strategy {
            Strategy::Local => self.parts(core, state, asked, copies).map(number),
            Strategy::Replicated => self.parts(core, state, asked, 1).map(number),
            Strategy::Distributed => {
                let candidates = self.candidates(core, state, asked, false)?;
                let able =
                    eligible(&candidates, &self.requirements).map_err(place_error)?.drawn_by(asked.lot);
                let parts =
                    if self.in_turn { able.deal(copies) } else { able.spread(copies, &BTreeMap::new()) };
                // A single named node leaves no choice, so the copies must stay there.
                let chosen = |part: Part| Part { why: part.why.filter(|_| self.on.len() != 1), ..part };
                Ok(PlacementPlan { parts: parts.into_iter().map(chosen).collect(), left_out: Vec::new() })
            }
        }
    }

    /// Whether the work goes to all nodes that can do it.
    fn is_for_all(&self) -> bool {
        self.strategy == Strategy::Replicated && self.replicas.is_none()
    }

    /// Whether to wait a moment for reports. That is so if some nodes have not reported yet whether
    /// they meet the requirements, and the work is for all nodes or for more than are known to be
    /// able.
    pub(super) fn is_untold(&self, core: &Core, state: &ControlState) -> bool {
        let nothing = BTreeMap::new();
        let free = BTreeMap::new();
        let asked = PlacementInputs { open: &nothing, placed: &nothing, taken: &free, images: &[], lot: 0 };
        let Ok(candidates) = self.candidates(core, state, &asked, self.is_for_all()) else { return false };
        let wanted = match self.strategy {
            Strategy::Replicated => self.replicas.unwrap_or(1),
            Strategy::Local | Strategy::Distributed => 1,
        };
        let suffice =
            || eligible(&candidates, &self.requirements).is_ok_and(|able| able.all().len() >= wanted);
        is_untold(&candidates, &self.requirements) && (self.is_for_all() || !suffice())
    }

    fn candidates(
        &self,
        core: &Core,
        state: &ControlState,
        asked: &PlacementInputs<'_>,
        is_for_all: bool,
    ) -> Result<Vec<Candidate>, ApiError> {
        let named = self.on.iter().map(|name| named(core.me, state, name)).collect::<Result<Vec<_>, _>>()?;
        let is_candidate = |n: &&NodeRecord| named.is_empty() || named.contains(&n.id);
        let candidate = |record: &NodeRecord| Candidate {
            unable: if named.is_empty() {
                // Work for all nodes also waits for an engine that is down, if it is known to meet
                // the requirements.
                let waits =
                    is_for_all && (record.engine_facts().is_some() || !self.requirements.ask_for_capacity());
                let taken = || asked.taken.get(&record.id).map(|why| Ineligible::Away(why.clone()));
                unable(core.peer_state(record.id), record, waits).or_else(taken)
            } else {
                None
            },
            placed: asked.placed.get(&record.id).copied().unwrap_or(0),
            ..candidate(core, record, asked.open, asked.images)
        };
        let candidates: Vec<Candidate> =
            state.membership.members().filter(is_candidate).map(candidate).collect();
        check_preference(&candidates, &self.requirements).map_err(place_error)?;
        Ok(candidates)
    }

    /// Assigns `works` pieces of work to nodes. Named nodes are taken even if they are dead: their
    /// work waits for them.
    pub(super) fn parts(
        &self,
        core: &Core,
        state: &ControlState,
        asked: &PlacementInputs<'_>,
        works: u32,
    ) -> Result<PlacementPlan, ApiError> {
        let Self { strategy, on, requirements, replicas, in_turn, is_here } = self;
        let named = on.iter().map(|name| named(core.me, state, name)).collect::<Result<Vec<_>, _>>()?;
        let is_for_all = self.is_for_all();
        if *is_here {
            let parts = each_does_all(vec![(self::named(core.me, state, "self")?, None)], works);
            return Ok(PlacementPlan { parts, left_out: Vec::new() });
        }
        let candidates = self.candidates(core, state, asked, is_for_all)?;
        let eligible = eligible(&candidates, requirements).map_err(place_error)?.drawn_by(asked.lot);
        let nodes = match (strategy, replicas) {
            (Strategy::Replicated, None) => eligible.all().len(),
            (Strategy::Replicated, Some(count)) => *count,
            (Strategy::Local | Strategy::Distributed, _) => 1,
        };
        if nodes.saturating_mul(works as usize) > SUBS_MAX {
            let message = format!(
                "{works} images on {nodes} nodes are more than the {SUBS_MAX} parts that an operation can \
                 have"
            );
            return Err(invalid(message).hint("submit several operations"));
        }
        let parts = match (strategy, replicas) {
            (Strategy::Distributed, _) if *in_turn => eligible.deal(works),
            (Strategy::Distributed, _) => eligible.distribute(works),
            (Strategy::Replicated, None) => {
                each_does_all(eligible.all().into_iter().map(|node| (node, None)).collect(), works)
            }
            (Strategy::Replicated, Some(count)) => chosen(eligible.choose(*count), works)?,
            (Strategy::Local, _) if !on.is_empty() => {
                each_does_all(named.into_iter().map(|node| (node, None)).collect(), works)
            }
            (Strategy::Local, _) => chosen(eligible.choose(1), works)?,
        };
        let left_out = if is_for_all { eligible.left_out() } else { Vec::new() };
        Ok(PlacementPlan { parts, left_out })
    }
}

/// Number of processors that a host must have: an engine refuses a container that may use more than
/// there are. One processor is always there. With the local strategy no node is chosen, so none is
/// required.
fn cpus_of_copies(request: &OperationRequest) -> u32 {
    let Action::Run(run) = &request.action else { return 0 };
    let cpus = run.cpu_millis.unwrap_or(0).div_ceil(1_000);
    if cpus > 1 && request.strategy != Strategy::Local { cpus } else { 0 }
}

/// Whether the work is done where its containers are.
fn action_names_containers(action: &Action) -> bool {
    matches!(action, Action::Stop { .. } | Action::Start { .. } | Action::Rm { .. })
}

fn chosen(nodes: Result<Vec<(NodeId, String)>, PlacementError>, works: u32) -> Result<Vec<Part>, ApiError> {
    let nodes = nodes.map_err(place_error)?;
    Ok(each_does_all(nodes.into_iter().map(|(node, why)| (node, Some(why))).collect(), works))
}

fn each_does_all(nodes: Vec<(NodeId, Option<String>)>, works: u32) -> Vec<Part> {
    let of = |(node, why): (NodeId, Option<String>)| {
        (0..works).map(move |work| Part { node, work, why: why.clone() })
    };
    nodes.into_iter().flat_map(of).collect()
}

fn place_error(error: PlacementError) -> ApiError {
    let hint = match &error {
        PlacementError::UnknownLabel(..) => {
            "`longshore node ls` lists the nodes; `longshore node update NODE --label-add` labels one. \
             `op run -l` labels the container"
        }
        PlacementError::UnknownZone(..) => "`longshore node ls --format json` shows the zone of each",
        PlacementError::UnknownCapability(..) => {
            "`longshore node inspect NODE` shows the capabilities of its engine"
        }
        error if error.may_pass() => {
            "try again in a moment: nodes report their resources when they start, and every ten seconds"
        }
        PlacementError::Nobody(_) => "start a suitable node, require less, or name nodes with --on",
        PlacementError::TooFew { .. } => "request fewer replicas, or require less of each node",
    };
    ApiError::new(ErrorCode::Conflict, error.to_string()).hint(hint)
}

/// A node by name, id, or `self`, if it takes new work.
pub(in crate::service) fn named(me: NodeId, state: &ControlState, name: &str) -> Result<NodeId, ApiError> {
    let found = match name {
        "self" => state.membership.get(me).ok_or_else(|| format!("{me} is not a member")),
        _ => state.membership.resolve(name).map_err(|e| e.to_string()),
    };
    let node = found
        .map_err(|why| ApiError::new(ErrorCode::NotFound, why).hint("`longshore node ls` lists the nodes"))?;
    if node.standing != MemberStatus::Active {
        let message = format!("node {} is leaving or has left", name_of(state, node.id));
        return Err(ApiError::new(ErrorCode::Conflict, message));
    }
    if !node.is_available() {
        let (name, state) = (&node.profile.name, node.availability.in_words());
        // The message has the solution, since callers add hints of their own.
        let message =
            format!("{name} is {state}; run `longshore node update {name} --availability active` first");
        return Err(ApiError::new(ErrorCode::Conflict, message));
    }
    Ok(node.id)
}

#[cfg(test)]
#[path = "placing_tests.rs"]
mod tests;
