//! Everything on the fleet's engines, whoever created it: listings, and the containers for a name.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::StreamExt;
use longshore_api::service::EngineService;
use longshore_api::types::*;
use longshore_core::detector::PeerState;
use longshore_core::membership::EngineReport;
use longshore_core::{FormatLevel, Instant, NodeId, Runtime};
use longshore_macros::service;
use longshore_model::container::ACTOR_LABEL;
use longshore_model::control::{EngineImage, owner_name};
use longshore_model::operations::{ContainerTarget, CopyId, Origin};

use crate::containers::engines::{
    CallError, CallErrorKind, ContainerUsage, EngineCall, EngineReply, Listing, Staleness,
};
use crate::containers::projects::{PROJECT_LABEL, SERVICE_LABEL};
use crate::docker::{Container, ContainerState, ListedImage};
use crate::service::NodeApi;
use crate::service::nodes::no_such_node;
use crate::service::views::name_of;

/// Number of engines that are asked at the same time.
const NODES_AT_ONCE: usize = 16;
/// How long a command waits for a slow engine without which it would fail.
const SLOW_ENGINE_WAIT: Duration = Duration::from_secs(10);
/// Number of hexadecimal digits from which on the beginning of an id stands for a container.
const ID_DIGITS_MIN: usize = 4;
/// Number of digits in a short id, as `ps` prints it. No container on a silent node shares them.
const ID_DIGITS_UNIQUE: usize = 12;
/// The label with the port where a container has metrics for Prometheus.
const METRICS_LABEL: &str = "longshore.metrics";

pub(in crate::service) fn call_error(error: CallError) -> ApiError {
    let code = match error.kind {
        CallErrorKind::NotFound => ErrorCode::NotFound,
        CallErrorKind::Conflict | CallErrorKind::Unavailable => ErrorCode::Conflict,
        CallErrorKind::Busy => ErrorCode::Busy,
        CallErrorKind::Other => ErrorCode::Internal,
    };
    ApiError::new(code, error.message)
}

/// Nodes without an answer, and why.
type Missing = Vec<(NodeId, String)>;

/// The answers of all nodes, and the nodes without one.
pub(in crate::service) struct FleetReplies<T> {
    pub(in crate::service) items: Vec<(NodeId, T)>,
    /// Nodes whose engine did not answer. Their items are from its last answer.
    stale: Vec<(NodeId, Staleness)>,
    pub(in crate::service) missing: Missing,
}

impl<T> FleetReplies<T> {
    /// Separates the present items from those of engines that did not answer. The latter can be
    /// shown, but not changed.
    fn split(mut self) -> (Self, Vec<(NodeId, T)>) {
        let silent: BTreeSet<NodeId> = self.stale.iter().map(|(node, _)| *node).collect();
        self.missing.extend(self.stale.drain(..).map(|(node, seen)| (node, seen.why)));
        let (old, fresh) = self.items.into_iter().partition(|(node, _)| silent.contains(node));
        (Self { items: fresh, ..self }, old)
    }
}

/// A container, and its node.
pub(in crate::service) type LocatedContainer = (NodeId, Container);

#[service]
impl EngineService for NodeApi {
    async fn list_containers(&self, query: EngineQuery) -> Result<ContainerList, ApiError> {
        let asked = self.all_containers(query.on.as_deref()).await?;
        let fleet = self.core.fleet.to_string();
        let mut containers: Vec<ContainerView> = self.core.group.with_state(|state| {
            let view = |(node, container)| container_view(name_of(state, node), container, &fleet);
            asked.items.into_iter().map(view).collect()
        });
        self.mark_unclaimed(&mut containers).await;
        let (stale, missing) = (self.stale_view(asked.stale), self.missing_view(asked.missing));
        Ok(ContainerList { containers, stale, missing })
    }

    async fn list_images(&self, query: EngineQuery) -> Result<ImageList, ApiError> {
        let unpack = |reply| match reply {
            EngineReply::Images(list) => Some(list),
            _ => None,
        };
        let asked = self.ask_all(query.on.as_deref(), EngineCall::Images, unpack).await?;
        let images = self.core.group.with_state(|state| {
            let view = |(node, image)| image_view(name_of(state, node), image);
            asked.items.into_iter().map(view).collect()
        });
        let (stale, missing) = (self.stale_view(asked.stale), self.missing_view(asked.missing));
        Ok(ImageList { images, stale, missing })
    }

    async fn list_volumes(&self, query: EngineQuery) -> Result<VolumeList, ApiError> {
        let unpack = |reply| match reply {
            EngineReply::Volumes(list) => Some(list),
            _ => None,
        };
        let asked = self.ask_all(query.on.as_deref(), EngineCall::Volumes, unpack).await?;
        let volumes = self.core.group.with_state(|state| {
            let volumes = asked.items.into_iter().map(|(node, volume)| VolumeView {
                node: name_of(state, node),
                name: volume.name,
                driver: volume.driver,
            });
            volumes.collect()
        });
        let (stale, missing) = (self.stale_view(asked.stale), self.missing_view(asked.missing));
        Ok(VolumeList { volumes, stale, missing })
    }

    async fn list_usage(&self, query: EngineQuery) -> Result<UsageList, ApiError> {
        self.require_format(FormatLevel::V0_3).await?;
        let unpack = |reply| match reply {
            EngineReply::Usage(list) => Some(list),
            _ => None,
        };
        let asked = self.ask_all(query.on.as_deref(), EngineCall::Usage, unpack).await?;
        let containers = self.core.group.with_state(|state| {
            let view = |(node, used): (NodeId, ContainerUsage)| usage_view(name_of(state, node), used);
            asked.items.into_iter().map(view).collect()
        });
        Ok(UsageList { containers, missing: self.missing_view(asked.missing) })
    }
}

fn usage_view(node: String, used: ContainerUsage) -> UsageView {
    let ContainerUsage { id, name, usage } = used;
    UsageView {
        node,
        id,
        container: name,
        sampled_at_ms: usage.sampled_unix_ms,
        cpu_ns: usage.cpu_ns,
        memory_bytes: usage.memory_bytes,
        memory_bytes_max: usage.memory_bytes_max,
        received_bytes: usage.received_bytes,
        sent_bytes: usage.sent_bytes,
        read_bytes: usage.read_bytes,
        written_bytes: usage.written_bytes,
        processes: usage.processes,
    }
}

impl NodeApi {
    /// The images of all engines, each with all its names.
    pub(in crate::service) async fn engine_images(&self) -> Result<Vec<EngineImage>, ApiError> {
        let unpack = |reply| match reply {
            EngineReply::Images(list) => Some(list),
            _ => None,
        };
        let asked = self.ask_all(None, EngineCall::Images, unpack).await?;
        Ok(asked.items.into_iter().map(|(_, image)| EngineImage::new(image.id, &image.tags)).collect())
    }

    /// Marks copies of runs whose record the fleet has lost. Only a recovery can lose one. If a
    /// group does not answer, nothing is marked.
    async fn mark_unclaimed(&self, containers: &mut [ContainerView]) {
        let recovered = self.core.group.with_state(|state| state.recovery.generation > 0);
        if !recovered || containers.iter().all(|container| container.run.is_none()) {
            return;
        }
        let Ok(kept) = self.kept().await else { return };
        mark_unknown(containers, &kept.iter().map(|kept| kept.run.to_string()).collect());
    }

    /// The nodes to ask: the given one, or all members with an engine.
    fn nodes_to_ask(&self, on: Option<&str>) -> Result<(Vec<NodeId>, Missing), ApiError> {
        self.core.group.with_state(|state| {
            if let Some(on) = on {
                // In any state: a drained node is often the one to look at.
                let node = match on {
                    "self" => self.core.me,
                    _ => state.membership.resolve(on).map_err(no_such_node)?.id,
                };
                return Ok((vec![node], Vec::new()));
            }
            let (mut ask, mut missing) = (Vec::new(), Vec::new());
            for node in state.membership.members() {
                match (&node.engine, self.core.peer_state(node.id)) {
                    (EngineReport::NotConfigured, _) => {}
                    (_, PeerState::Failed) => missing.push((node.id, "the node is dead".to_owned())),
                    _ => ask.push(node.id),
                }
            }
            Ok((ask, missing))
        })
    }

    /// Asks the engines of all nodes, several at the same time. The items are in the order of the
    /// nodes.
    async fn ask_all<T>(
        &self,
        on: Option<&str>,
        call: EngineCall,
        unpack: fn(EngineReply) -> Option<Listing<T>>,
    ) -> Result<FleetReplies<T>, ApiError> {
        let (nodes, missing) = self.nodes_to_ask(on)?;
        let asked = nodes.into_iter().map(|node| {
            let (engines, call) = (self.work.engines.clone(), call.clone());
            async move { (node, engines.ask(node, call).await) }
        });
        let mut answers = futures_util::stream::iter(asked).buffered(NODES_AT_ONCE);
        let mut all = FleetReplies { items: Vec::new(), stale: Vec::new(), missing };
        while let Some((node, answer)) = answers.next().await {
            match answer.map(unpack) {
                Ok(Some(listing)) => {
                    if listing.cut {
                        all.missing.push((node, "it has more items than fit into a message".to_owned()));
                    }
                    all.stale.extend(listing.last_seen.map(|seen| (node, seen)));
                    all.items.extend(listing.items.into_iter().map(|item| (node, item)));
                }
                Ok(None) => {
                    all.missing.push((node, "unexpected reply: version mismatch or a bug".to_owned()))
                }
                Err(error) => all.missing.push((node, error.message)),
            }
        }
        Ok(all)
    }

    pub(in crate::service) async fn all_containers(
        &self,
        on: Option<&str>,
    ) -> Result<FleetReplies<Container>, ApiError> {
        self.ask_all(on, EngineCall::Containers, |reply| match reply {
            EngineReply::Containers(list) => Some(list),
            _ => None,
        })
        .await
    }

    fn missing_view(&self, missing: Missing) -> Vec<MissingNode> {
        self.core.group.with_state(|state| {
            missing.into_iter().map(|(node, why)| MissingNode { node: name_of(state, node), why }).collect()
        })
    }

    fn stale_view(&self, stale: Vec<(NodeId, Staleness)>) -> Vec<StaleNode> {
        let now_ms = Runtime::unix_time_ms();
        self.core.group.with_state(|state| {
            let view = |(node, seen): (NodeId, Staleness)| StaleNode {
                node: name_of(state, node),
                as_of_ms: now_ms.saturating_sub(seen.age_ms),
                why: seen.why,
            };
            stale.into_iter().map(view).collect()
        })
    }

    /// Finds the containers for these names. A name is that of a container, its id or the beginning
    /// of it, or the name or id of a run that the fleet keeps up. Each must match. A name that
    /// unrelated containers share is an error.
    pub(in crate::service) async fn containers_named(
        &self,
        names: &[String],
        on: Option<&str>,
        for_change: bool,
    ) -> Result<Vec<LocatedContainer>, ApiError> {
        let began = Instant::now();
        loop {
            let asked = self.all_containers(on).await?;
            let slow =
                Vec::from_iter(asked.stale.iter().filter(|(_, it)| it.is_slow()).map(|(node, _)| *node));
            let chosen = self.choose_containers(asked, names, on, for_change);
            if chosen.is_ok() || slow.is_empty() {
                return chosen;
            }
            let answer = futures_util::future::select_all(
                slow.into_iter().map(|node| Box::pin(self.while_slow(node))),
            );
            let Some(left) = SLOW_ENGINE_WAIT.checked_sub(began.elapsed()) else { return chosen };
            if Runtime::timeout(left, answer).await.is_err() {
                return chosen;
            }
        }
    }

    /// Ends when the node's engine answers or fails. The node itself waits before each reply.
    async fn while_slow(&self, node: NodeId) {
        while let Ok(EngineReply::Containers(listing)) =
            self.work.engines.ask(node, EngineCall::Containers).await
            && listing.last_seen.is_some_and(|it| it.is_slow())
        {}
    }

    fn choose_containers(
        &self,
        asked: FleetReplies<Container>,
        names: &[String],
        on: Option<&str>,
        for_change: bool,
    ) -> Result<Vec<LocatedContainer>, ApiError> {
        let (asked, last_seen) = asked.split();
        let fleet = self.core.fleet.to_string();
        let mut chosen: BTreeMap<(NodeId, String), Container> = BTreeMap::new();
        for name in names {
            let fitting: Vec<&LocatedContainer> =
                asked.items.iter().filter(|(_, c)| is_match(name, c, &fleet)).collect();
            let exact = exact_matches(name, &fitting, &fleet, !for_change);
            let by_name_alone = !exact.is_empty();
            let mut fitting = if by_name_alone { exact } else { fitting };
            // Nodes may share an engine: take the one that created the container, or else the
            // first.
            fitting.sort_by_key(|(node, c)| (c.id.clone(), Origin::made_by(&c.labels) != Some(*node), *node));
            fitting.dedup_by_key(|(_, c)| c.id.clone());
            if for_change && !by_name_alone && !asked.missing.is_empty() {
                return Err(self.incomplete_match(name, &asked.missing));
            }
            if fitting.is_empty() {
                if let Some(found) = last_seen.iter().find(|(_, c)| is_match(name, c, &fleet)) {
                    return Err(self.unreachable_container(found));
                }
                return Err(self.no_match(name, on, &asked.missing));
            }
            let copies = |(_, c): &&LocatedContainer| {
                Origin::of(&c.labels, &c.name, &fleet).map(|o| o.kept.map_or(o.sub.operation, |k| k.run))
            };
            let first = copies(&fitting[0]);
            let is_one_run = first.is_some() && fitting.iter().all(|found| copies(found) == first);
            if fitting.len() > 1 && !is_one_run && (for_change || !name.starts_with(OF_PROJECT)) {
                return Err(self.ambiguous(name, &fitting));
            }
            for (node, container) in fitting {
                chosen.insert((*node, container.id.clone()), container.clone());
            }
        }
        Ok(chosen.into_iter().map(|((node, _), container)| (node, container)).collect())
    }

    fn no_match(&self, name: &str, on: Option<&str>, missing: &[(NodeId, String)]) -> ApiError {
        let place = on.map_or("on any node that answered".to_owned(), |on| format!("on {on}"));
        let message = match name.strip_prefix(OF_PROJECT) {
            None => format!("there is no container {name:?} {place}"),
            Some(wanted) => {
                let owner = wanted.split_once(':').map_or_else(
                    || wanted.to_owned(),
                    |(project, service)| format!("the service {service} of {project}"),
                );
                let silent =
                    missing.iter().map(|(node, _)| format!("; {} did not answer", self.node_name(*node)));
                format!("{owner} has no container {place}{}", String::from_iter(silent))
            }
        };
        let error = ApiError::new(ErrorCode::NotFound, message);
        match missing {
            [] => error.hint("`longshore ps` lists the containers"),
            missing => {
                let names = self.missing_view(missing.to_vec());
                let names: Vec<String> = names.into_iter().map(|missing| missing.node).collect();
                error.hint(format!("these nodes did not answer and may have it: {}", names.join(", ")))
            }
        }
    }

    fn unreachable_container(&self, (node, container): &LocatedContainer) -> ApiError {
        let node = self.core.group.with_state(|state| name_of(state, *node));
        let message =
            format!("container {} is on {node}, whose Docker engine does not answer", container.name);
        ApiError::new(ErrorCode::Conflict, message)
            .hint(format!("see `longshore node inspect {node}`, and start or restart dockerd there"))
    }

    /// For changes: while nodes do not answer, only some of the matching containers would change.
    fn incomplete_match(&self, name: &str, missing: &[(NodeId, String)]) -> ApiError {
        let names = self.missing_view(missing.to_vec());
        let names: Vec<String> = names.into_iter().map(|missing| missing.node).collect();
        let message =
            format!("cannot find all containers that match {name:?}: {} did not answer", names.join(", "));
        ApiError::new(ErrorCode::Conflict, message)
            .hint("for a container on a node that answers, give its full name, or that node with --on")
    }

    fn ambiguous(&self, name: &str, fitting: &[&LocatedContainer]) -> ApiError {
        let places: Vec<String> = self.core.group.with_state(|state| {
            let place = |(node, c): &&LocatedContainer| format!("{} on {}", c.name, name_of(state, *node));
            fitting.iter().map(place).collect()
        });
        let message = format!("{name:?} matches several containers: {}", places.join(", "));
        ApiError::new(ErrorCode::Conflict, message).hint("choose one by its id, or with --on NODE")
    }
}

/// No container has a colon in its name.
const OF_PROJECT: &str = "project:";

/// Whether a name stands for a container. `project:NAME` and `project:NAME:SERVICE` stand for
/// those of a project.
fn is_match(name: &str, container: &Container, fleet: &str) -> bool {
    let is_id = name.len() >= ID_DIGITS_MIN && name.bytes().all(|b| b.is_ascii_hexdigit());
    if container.name == name || (is_id && container.id.starts_with(&name.to_ascii_lowercase())) {
        return true;
    }
    let Some(origin) = Origin::of(&container.labels, &container.name, fleet) else { return false };
    if let Some(wanted) = name.strip_prefix(OF_PROJECT) {
        let has = |label: &str, value: &str| container.labels.get(label).is_some_and(|own| own == value);
        let (project, service) =
            wanted.split_once(':').map_or((wanted, None), |(it, service)| (it, Some(service)));
        return has(PROJECT_LABEL, project) && service.is_none_or(|service| has(SERVICE_LABEL, service));
    }
    let of = origin.kept.map_or(origin.sub.operation, |copy| copy.run);
    let is_copy = container.name.strip_prefix(name).is_some_and(|rest| {
        rest.strip_prefix('.').is_some_and(|n| !n.is_empty() && n.bytes().all(|b| b.is_ascii_digit()))
    });
    is_copy || of.to_string() == name
}

/// The containers with this very name or id. In a run that has grown from one copy, the first has
/// the name of the run. `with_siblings`: then it stands for all.
fn exact_matches<'a>(
    name: &str,
    fitting: &[&'a LocatedContainer],
    fleet: &str,
    with_siblings: bool,
) -> Vec<&'a LocatedContainer> {
    let is_exact = |container: &Container| {
        container.name == name || name.len() >= ID_DIGITS_UNIQUE && container.id.starts_with(name)
    };
    let run_of = |container: &Container| Some(copy_of(container, fleet)?.run).filter(|_| with_siblings);
    let runs: Vec<_> = fitting.iter().filter(|(_, c)| is_exact(c)).filter_map(|(_, c)| run_of(c)).collect();
    let is_sibling = |container: &Container| run_of(container).is_some_and(|run| runs.contains(&run));
    fitting.iter().copied().filter(|(_, c)| is_exact(c) || is_sibling(c)).collect()
}

/// The container, as an operation refers to it.
pub(in crate::service) fn target(container: &Container) -> ContainerTarget {
    ContainerTarget { id: container.id.clone(), name: container.name.clone() }
}

/// Which copy of a run the container is, if the fleet keeps the run up.
pub(in crate::service) fn copy_of(container: &Container, fleet: &str) -> Option<CopyId> {
    Origin::of(&container.labels, &container.name, fleet)?.kept
}

/// `known`: runs of which the fleet has a record.
fn mark_unknown(containers: &mut [ContainerView], known: &BTreeSet<String>) {
    for container in containers {
        container.unclaimed = container.run.as_ref().is_some_and(|run| !known.contains(run));
    }
}

pub(super) fn container_view(node: String, container: Container, fleet: &str) -> ContainerView {
    let origin = Origin::of(&container.labels, &container.name, fleet);
    let (state, exit_code) = match container.state {
        ContainerState::Created => (ContainerStateView::Created, None),
        ContainerState::Running => (ContainerStateView::Running, None),
        ContainerState::Paused => (ContainerStateView::Paused, None),
        ContainerState::Restarting => (ContainerStateView::Restarting, None),
        ContainerState::Exited { code } => (ContainerStateView::Exited, Some(code)),
        ContainerState::Dead => (ContainerStateView::Dead, None),
    };
    ContainerView {
        node,
        id: container.id,
        name: container.name,
        image: container.image,
        state,
        exit_code,
        health: container.health,
        ports: container.ports,
        created_at_ms: container.created_unix_s.saturating_mul(1_000),
        operation: origin.map(|origin| origin.sub.operation.to_string()),
        run: origin.and_then(|origin| origin.kept).map(|copy| copy.run.to_string()),
        unclaimed: false,
        metrics_port: container.labels.get(METRICS_LABEL).and_then(|port| port.trim().parse().ok()),
        owner: container
            .labels
            .get(ACTOR_LABEL)
            .map(|label| owner_name(label).to_owned())
            .filter(|owner| !owner.is_empty()),
    }
}

/// An image without tags is shown with its digests.
fn image_view(node: String, image: ListedImage) -> ImageView {
    let (digests, tags): (Vec<_>, Vec<_>) = image.tags.into_iter().partition(|name| name.contains('@'));
    let digest = digests.first().and_then(|name| name.split_once('@'));
    ImageView {
        node,
        id: image.id,
        digest: digest.map(|(_, digest)| digest.to_owned()),
        tags: if tags.is_empty() { digests } else { tags },
        size_bytes: image.size_bytes,
        created_at_ms: image.created_unix_s.saturating_mul(1_000),
    }
}

#[cfg(test)]
mod tests {
    use longshore_model::operations::SubOperationId;

    use super::*;

    fn container(name: &str, labels: BTreeMap<String, String>) -> Container {
        Container {
            id: "ab12".repeat(16),
            name: name.into(),
            image: "web:1".into(),
            state: ContainerState::Running,
            labels,
            created_unix_s: 0,
            ports: Vec::new(),
            health: None,
        }
    }

    #[test]
    fn an_image_without_a_tag_is_shown_with_its_digest() {
        let shown = |names: &[&str]| {
            let tags = names.iter().map(ToString::to_string).collect();
            let image = ListedImage { id: "i".into(), tags, size_bytes: 1, created_unix_s: 2 };
            let ImageView { tags, digest, .. } = image_view("ash".into(), image);
            (tags.join(" "), digest)
        };
        let digest = Some("sha256:0a".to_owned());
        assert_eq!(shown(&["a:1", "a@sha256:0a"]), ("a:1".to_owned(), digest.clone()));
        assert_eq!(shown(&["a@sha256:0a"]), ("a@sha256:0a".to_owned(), digest));
        assert_eq!(shown(&["a:1"]), ("a:1".to_owned(), None));
    }

    #[test]
    fn containers_match_by_name_id_and_run() {
        let operation = "op-1-2-3".parse().unwrap();
        let origin = Origin { sub: SubOperationId { operation, index: 0 }, token: 1, kept: None };
        let ours = container("web.1", origin.labels("f", NodeId(1), "web.1"));
        for name in ["web.1", "web", "op-1-2-3", "ab12", "AB12ab"] {
            assert!(is_match(name, &ours, "f"), "{name}");
        }
        for name in ["we", "web.", "web.2", "ab1", "op-1-2-4", "b12a", ""] {
            assert!(!is_match(name, &ours, "f"), "{name}");
        }
        let theirs = container("web.1", BTreeMap::new());
        assert!(
            is_match("web.1", &theirs, "f") && !is_match("web", &theirs, "f"),
            "a container that the fleet did not create has only its name"
        );
        assert!(!is_match("web.x", &container("web.x.y", origin.labels("f", NodeId(1), "web.x.y")), "f"));
    }

    #[test]
    fn copies_of_runs_without_a_record_are_unclaimed() {
        let view = |run: Option<&str>| {
            let view = container_view("a".into(), container("web.1", BTreeMap::new()), "f");
            ContainerView { run: run.map(str::to_owned), ..view }
        };
        let mut containers = [view(Some("op-1-2-3")), view(Some("op-1-2-4")), view(None)];
        mark_unknown(&mut containers, &BTreeSet::from(["op-1-2-3".to_owned()]));
        assert_eq!(containers.map(|container| container.unclaimed), [false, true, false]);
    }
}
