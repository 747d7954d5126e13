//! What `longshore top` and the dashboard show, built from the answers of a node. Both use it, so
//! they always say the same. Pure.

mod page;
pub mod words;

pub use page::{Cell, EventRow, HostPanel, Page, PageAnswers, Plot, RunRow, Slice};
use serde::Serialize;

use crate::types::{
    EngineView, NodeList, NodeState, NodeView, OperationView, PlacementView, RingView, StatusView,
};

/// A query that is sent to the node repeatedly. Each query runs by itself, so that a slow one does
/// not delay the others.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Query {
    Status,
    Nodes,
    Ring,
    Operations,
}

impl Query {
    pub const ALL: [Self; 4] = [Self::Status, Self::Nodes, Self::Ring, Self::Operations];

    pub fn name(self) -> &'static str {
        match self {
            Self::Status => "status",
            Self::Nodes => "nodes",
            Self::Ring => "groups",
            Self::Operations => "operations",
        }
    }
}

/// The last answer to each query.
#[derive(Debug, Clone, Default)]
pub struct Answers {
    pub status: Option<StatusView>,
    pub nodes: Option<NodeList>,
    pub ring: Option<RingView>,
    pub operations: Option<Vec<OperationView>>,
}

impl Answers {
    pub fn has(&self, part: Query) -> bool {
        match part {
            Query::Status => self.status.is_some(),
            Query::Nodes => self.nodes.is_some(),
            Query::Ring => self.ring.is_some(),
            Query::Operations => self.operations.is_some(),
        }
    }
}

/// How good or bad a state is. Shown by a colour if colours are on, and always by words as well.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Tone {
    Bad,
    Warning,
    Active,
    Good,
    Plain,
}

/// The data of the header lines.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct Header {
    pub fleet: String,
    /// The node that answers the queries.
    pub asked: String,
    pub leader: Option<String>,
    pub term: u64,
    /// `None`: not known yet.
    pub has_quorum: Option<bool>,
    pub nodes_alive: u32,
    pub nodes_total: u32,
    pub voters: u32,
    pub groups: usize,
    pub groups_stuck: usize,
    pub groups_moving: usize,
    pub is_paused: bool,
    /// Commands per second, over all groups.
    pub load: u64,
    pub warnings: Vec<String>,
}

#[derive(Debug, Clone, Serialize)]
pub struct NodeRow {
    pub name: String,
    pub is_self: bool,
    pub state: (&'static str, Tone),
    pub role: &'static str,
    pub engine: (String, Tone),
    /// The shares of processors, memory and disk in use.
    pub used: [String; 3],
    /// Number of groups; `None` if the ring is not known.
    pub leads: Option<u32>,
    pub replicas: Option<u32>,
    /// Commands per second in the groups that the node leads, as far as their leaders have
    /// reported.
    pub load: Option<u64>,
    pub seen: String,
    pub zone: String,
    #[serde(skip)]
    pub view: NodeView,
}

/// An unhealthy group.
#[derive(Debug, Clone, Serialize)]
pub struct GroupRow {
    pub id: String,
    pub leader: String,
    pub members: String,
    pub what: (String, Tone),
    #[serde(skip)]
    pub view: PlacementView,
}

#[derive(Debug, Clone, Serialize)]
pub struct OperationRow {
    pub id: String,
    pub kind: String,
    pub state: (&'static str, Tone),
    /// 0 to 1.
    pub done: f64,
    pub ended: usize,
    pub parts: usize,
    pub images: String,
    #[serde(skip)]
    pub view: OperationView,
}

/// Everything that both show.
#[derive(Debug, Clone, Default, Serialize)]
pub struct Overview {
    pub header: Header,
    pub nodes: Vec<NodeRow>,
    pub groups: Vec<GroupRow>,
    pub operations: Vec<OperationRow>,
}

impl Overview {
    pub fn of(answers: &Answers) -> Self {
        let nodes = members(answers);
        let operations = answers.operations.as_deref().unwrap_or_default();
        Self {
            header: header(answers),
            nodes: nodes.iter().map(|node| node_row(node, answers.ring.as_ref())).collect(),
            groups: answers.ring.as_ref().map_or(Vec::new(), |ring| group_rows(ring, &nodes)),
            operations: operations.iter().map(operation_row).collect(),
        }
    }
}

/// The nodes that have not left. The fleet's record keeps the others, even if a new node has the
/// same name.
fn members(answers: &Answers) -> Vec<&NodeView> {
    let nodes = answers.nodes.iter().flat_map(|list| &list.nodes);
    nodes.filter(|node| node.state != NodeState::Left).collect()
}

fn header(answers: &Answers) -> Header {
    let mut header = Header::default();
    if let Some(status) = &answers.status {
        header.fleet = words::one_line(&status.fleet);
        header.asked = words::one_line(&status.name);
        header.leader = status.leader.as_deref().map(words::one_line);
        header.term = status.term;
        (header.nodes_alive, header.nodes_total) = (status.nodes_alive, status.nodes_total);
        header.voters = status.voters;
        header.warnings = status.warnings.iter().map(|warning| words::one_line(warning)).collect();
    }
    if let Some(ring) = &answers.ring {
        header.groups = ring.groups.len();
        header.groups_stuck = ring.groups.iter().filter(|group| !group.stuck_without.is_empty()).count();
        header.groups_moving = ring.groups.iter().filter(|group| group.change.is_some()).count();
        header.is_paused = ring.paused;
        header.load = ring.groups.iter().map(|group| group.load).sum();
    }
    // Each of the two answers says whether it was read with a quorum.
    let stale = [answers.nodes.as_ref().map(|list| list.stale), answers.ring.as_ref().map(|ring| ring.stale)];
    header.has_quorum = stale.into_iter().flatten().reduce(|one, other| one || other).map(|stale| !stale);
    header
}

fn node_tone(state: NodeState) -> Tone {
    match state {
        NodeState::Alive => Tone::Good,
        NodeState::Suspect => Tone::Warning,
        NodeState::Failed => Tone::Bad,
        NodeState::Left => Tone::Plain,
    }
}

fn state_word(state: NodeState) -> &'static str {
    match state {
        NodeState::Alive => "alive",
        NodeState::Suspect => "suspect",
        NodeState::Failed => "failed",
        NodeState::Left => "left",
    }
}

fn node_row(node: &NodeView, ring: Option<&RingView>) -> NodeRow {
    let in_ring = ring.and_then(|ring| ring.nodes.iter().find(|member| member.name == node.name));
    let led = |group: &&PlacementView| group.leader.as_deref() == Some(&node.name);
    let engine_tone = match node.engine {
        EngineView::Unavailable { .. } => Tone::Bad,
        EngineView::Ready { .. } | EngineView::NotConfigured | EngineView::Unknown => Tone::Plain,
    };
    NodeRow {
        name: words::one_line(&node.name),
        is_self: node.is_self,
        state: (state_word(node.state), node_tone(node.state)),
        role: words::role(node.role),
        engine: (words::one_line(&words::engine(&node.engine)), engine_tone),
        used: words::used(node.load.as_ref()),
        leads: in_ring.map(|member| member.leaders),
        replicas: in_ring.map(|member| member.replicas),
        load: ring.map(|ring| ring.groups.iter().filter(led).map(|group| group.load).sum()),
        seen: node.last_seen_ms.map_or(words::NONE.to_owned(), words::ago),
        zone: node.zone.as_deref().map_or(words::NONE.to_owned(), words::one_line),
        view: node.clone(),
    }
}

/// The unhealthy groups, the worst first.
fn group_rows(ring: &RingView, nodes: &[&NodeView]) -> Vec<GroupRow> {
    let unhealthy = ring.groups.iter().filter_map(|group| Some((group, problem_of(group, ring, nodes)?)));
    let mut rows: Vec<GroupRow> = unhealthy
        .map(|(group, what)| GroupRow {
            id: words::one_line(&group.group),
            leader: group.leader.as_deref().map_or(words::NONE.to_owned(), words::one_line),
            members: words::one_line(&group.members.join(", ")),
            what: (words::one_line(&what.0), what.1),
            view: group.clone(),
        })
        .collect();
    rows.sort_by_key(|row| row.what.1);
    rows
}

/// The worst problem of a group.
fn problem_of(group: &PlacementView, ring: &RingView, nodes: &[&NodeView]) -> Option<(String, Tone)> {
    if !group.stuck_without.is_empty() {
        return Some((format!("no quorum: {} missing", group.stuck_without.join(", ")), Tone::Bad));
    }
    if let Some(why) = &group.failure {
        return Some((format!("not open here: {why}"), Tone::Bad));
    }
    let state_of = |name: &String| nodes.iter().find(|node| node.name == *name).map(|node| node.state);
    let away = group.members.iter().filter_map(|name| match state_of(name)? {
        NodeState::Alive => None,
        state => Some(format!("{name} {}", state_word(state))),
    });
    let away: Vec<String> = away.collect();
    if !away.is_empty() {
        return Some((away.join(", "), Tone::Warning));
    }
    if group.leader.is_none() {
        return Some(("no leader known".to_owned(), Tone::Warning));
    }
    if group.change.is_some() {
        return Some((words::change(group).unwrap_or_default(), Tone::Active));
    }
    let (has, wants) = (group.members.len(), ring.replicas as usize);
    (has < wants).then(|| (format!("{has} of {wants} replicas"), Tone::Warning))
}

fn operation_row(operation: &OperationView) -> OperationRow {
    let subs = &operation.sub_operations;
    let ended = subs.iter().filter(|sub| words::is_ended(sub.state)).count();
    let share = |sub| {
        let (position, length) = words::fill(sub);
        position as f64 / length as f64
    };
    // A failed part counts as finished, however far it came.
    let done: f64 = subs.iter().map(|sub| if words::is_ended(sub.state) { 1.0 } else { share(sub) }).sum();
    let tone = if operation.state.is_terminal() { Tone::Plain } else { Tone::Active };
    OperationRow {
        id: words::one_line(&operation.id),
        kind: words::one_line(&operation.kind),
        state: (operation.state.name(), tone),
        done: if subs.is_empty() { 0.0 } else { done / subs.len() as f64 },
        ended,
        parts: subs.len(),
        images: words::one_line(
            &operation.images.iter().map(|image| familiar(image)).collect::<Vec<_>>().join(", "),
        ),
        view: operation.clone(),
    }
}

/// The short name of an image: the common prefix would waste space.
fn familiar(image: &str) -> &str {
    image.strip_prefix("docker.io/library/").unwrap_or(image)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fake;
    use crate::types::{OperationState, SubOperationState};

    #[test]
    fn worst_problem_of_a_group_is_shown() {
        let ring = fake::ring(false);
        let nodes = ["alpha", "beta", "gamma"]
            .map(|name| NodeView { state: NodeState::Alive, ..fake::node(1, name) });
        let healthy = PlacementView {
            leader: Some("alpha".into()),
            change: None,
            stuck_without: vec![],
            failure: None,
            members: ["alpha", "beta", "gamma"].map(String::from).to_vec(),
            ..ring.groups[0].clone()
        };
        let of = |group: &PlacementView, nodes: &[NodeView]| {
            problem_of(group, &ring, &nodes.iter().collect::<Vec<_>>())
        };
        assert_eq!(of(&healthy, &nodes), None);
        let ill = PlacementView { leader: None, ..healthy.clone() };
        assert_eq!(of(&ill, &nodes), Some(("no leader known".into(), Tone::Warning)));
        let ill = PlacementView { members: vec!["alpha".into(), "beta".into()], ..healthy.clone() };
        assert_eq!(of(&ill, &nodes), Some(("2 of 3 replicas".into(), Tone::Warning)));
        let ill = PlacementView { failure: Some("bad disk".into()), ..healthy.clone() };
        assert_eq!(of(&ill, &nodes), Some(("not open here: bad disk".into(), Tone::Bad)));
        let mut some_away = nodes.to_vec();
        some_away[1].state = NodeState::Failed;
        assert_eq!(of(&healthy, &some_away), Some(("beta failed".into(), Tone::Warning)));
        let stuck = PlacementView { stuck_without: vec!["beta".into(), "gamma".into()], ..healthy };
        assert_eq!(of(&stuck, &some_away), Some(("no quorum: beta, gamma missing".into(), Tone::Bad)));
    }

    #[test]
    fn nodes_that_have_left_are_not_shown() {
        let node = |state| NodeView { state, ..fake::node(1, "alpha") };
        let nodes = vec![node(NodeState::Left), node(NodeState::Alive)];
        let answers = Answers { nodes: Some(NodeList { nodes, stale: false }), ..Answers::default() };
        let rows = Overview::of(&answers).nodes;
        assert_eq!(rows.iter().map(|row| row.state.0).collect::<Vec<_>>(), ["alive"]);
    }

    #[test]
    fn progress_of_an_operation_is_the_mean_of_its_parts() {
        let mut view = fake::operation("op1", OperationState::Running);
        assert_eq!(operation_row(&view).done, 0.0);
        (view.sub_operations[0].current_bytes, view.sub_operations[0].total_bytes) = (3, 4);
        assert_eq!(operation_row(&view).done, 0.375);
        view.sub_operations[1].state = SubOperationState::Failed;
        let row = operation_row(&view);
        assert_eq!((row.done, row.ended, row.parts), (0.875, 1, 2));
        view.sub_operations.clear();
        assert_eq!(operation_row(&view).done, 0.0);
    }

    #[test]
    fn quorum_needs_two_answers_that_were_read_with_one() {
        let mut answers = Answers::default();
        assert_eq!(header(&answers).has_quorum, None);
        answers.nodes = Some(NodeList { nodes: vec![], stale: false });
        assert_eq!(header(&answers).has_quorum, Some(true));
        answers.ring = Some(RingView { stale: true, ..fake::ring(false) });
        assert_eq!(header(&answers).has_quorum, Some(false));
    }

    #[test]
    fn control_characters_do_not_reach_the_terminal() {
        let mut node = fake::node(1, "a\u{1b}[31mb");
        node.zone = Some("z\n".into());
        let row = node_row(&node, None);
        assert_eq!((row.name.as_str(), row.zone.as_str(), row.load), ("a [31mb", "z ", None));
    }
}
