//! The document that the dashboard draws: the [`Overview`] with containers, runs, the ring, health,
//! events and the last hour.

use std::collections::BTreeMap;

use serde::Serialize;

use super::words::one_line;
use super::{
    Answers, GroupRow, Header, NodeRow, OperationRow, Overview, Tone, familiar, members, problem_of,
};
use crate::types::{
    ContainerList, ContainerStateView, ContainerView, CopyStateView, CopyView, FleetEventView, FleetHealth,
    RunView,
};

/// Most containers of a host that are listed. The others are counted.
const CELLS_MAX: usize = 100;

/// What the document is built from.
#[derive(Debug, Default)]
pub struct PageAnswers {
    pub answers: Answers,
    pub containers: Option<ContainerList>,
    pub runs: Vec<RunView>,
    pub health: Option<FleetHealth>,
    pub plots: Vec<Plot>,
    /// The last events, oldest first.
    pub events: Vec<FleetEventView>,
}

/// A row of numbers of the last hour, oldest first.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct Plot {
    pub name: &'static str,
    /// Such as `%`.
    pub unit: &'static str,
    pub points: Vec<f32>,
}

/// A container.
#[derive(Debug, Clone, Serialize)]
pub struct Cell {
    pub name: String,
    pub image: String,
    pub state: (String, Tone),
}

/// A host with its containers.
#[derive(Debug, Clone, Serialize)]
pub struct HostPanel {
    #[serde(flatten)]
    pub row: NodeRow,
    /// From 0 to 100. Absent if the host does not respond.
    pub score: Option<u8>,
    pub containers: Vec<Cell>,
    /// Containers that are not listed.
    pub more: usize,
    /// Why the list may be incomplete or old.
    pub note: Option<String>,
}

/// A run, with its wanted and its running copies.
#[derive(Debug, Clone, Serialize)]
pub struct RunRow {
    /// Several runs can have one name.
    pub id: String,
    pub name: String,
    pub image: String,
    pub wanted: usize,
    pub running: usize,
    pub state: (&'static str, Tone),
    /// Why copies are missing.
    pub why: Option<String>,
}

/// Partitions of one group, which lie side by side on the ring.
#[derive(Debug, Clone, Serialize)]
pub struct Slice {
    pub group: String,
    pub first: u32,
    pub last: u32,
    /// Place of the leader in the list of hosts.
    pub leader: Option<usize>,
    pub problem: Option<(String, Tone)>,
}

/// Something that happened.
#[derive(Debug, Clone, Serialize)]
pub struct EventRow {
    /// In milliseconds since the Unix epoch.
    pub at_ms: u64,
    pub what: String,
}

/// Everything on the dashboard.
#[derive(Debug, Serialize)]
pub struct Page {
    pub header: Header,
    pub health: Option<FleetHealth>,
    pub hosts: Vec<HostPanel>,
    pub runs: Vec<RunRow>,
    pub operations: Vec<OperationRow>,
    /// Groups with a problem.
    pub groups: Vec<GroupRow>,
    pub ring: Vec<Slice>,
    pub plots: Vec<Plot>,
    /// The newest first.
    pub events: Vec<EventRow>,
}

impl Page {
    pub fn of(given: PageAnswers) -> Self {
        let PageAnswers { answers, containers, runs, health, plots, events } = given;
        let Overview { header, nodes, groups, operations } = Overview::of(&answers);
        let ring = slices(&answers, &nodes);
        let hosts = hosts(nodes, containers.unwrap_or_default(), health.as_ref());
        let mut runs: Vec<RunRow> = runs.iter().map(run_row).collect();
        runs.sort_by(|one, other| one.name.cmp(&other.name));
        let event = |event: FleetEventView| EventRow { at_ms: event.at_ms, what: one_line(&event.what) };
        let events = events.into_iter().rev().map(event).collect();
        Self { header, health, hosts, runs, operations, groups, ring, plots, events }
    }
}

fn hosts(rows: Vec<NodeRow>, list: ContainerList, health: Option<&FleetHealth>) -> Vec<HostPanel> {
    let mut notes: BTreeMap<&str, &str> = BTreeMap::new();
    notes.extend(list.missing.iter().map(|one| (one.node.as_str(), one.why.as_str())));
    notes.extend(list.stale.iter().map(|one| (one.node.as_str(), one.why.as_str())));
    let mut cells: BTreeMap<&str, Vec<Cell>> = BTreeMap::new();
    for container in &list.containers {
        cells.entry(container.node.as_str()).or_default().push(cell(container));
    }
    let panel = |row: NodeRow| {
        let mut containers = cells.remove(row.view.name.as_str()).unwrap_or_default();
        // Those with problems first, so that they are never among those left out.
        containers.sort_by(|one, other| (one.state.1, &one.name).cmp(&(other.state.1, &other.name)));
        let more = containers.len().saturating_sub(CELLS_MAX);
        containers.truncate(CELLS_MAX);
        let rated = health.and_then(|health| health.nodes.iter().find(|node| node.name == row.view.name));
        let note = notes.get(row.view.name.as_str()).map(|why| one_line(why));
        HostPanel { score: rated.and_then(|node| node.score), containers, more, note, row }
    };
    rows.into_iter().map(panel).collect()
}

fn cell(container: &ContainerView) -> Cell {
    Cell {
        name: one_line(&container.name),
        image: one_line(familiar(&container.image)),
        state: container_state(container),
    }
}

fn container_state(container: &ContainerView) -> (String, Tone) {
    let (word, tone) = match (container.state, container.health.as_deref()) {
        (ContainerStateView::Running, Some("healthy") | None) => ("running", Tone::Good),
        (ContainerStateView::Running, Some(health)) => {
            return (one_line(&format!("running, {health}")), Tone::Warning);
        }
        (ContainerStateView::Created, _) => ("created", Tone::Plain),
        (ContainerStateView::Paused, _) => ("paused", Tone::Warning),
        (ContainerStateView::Restarting, _) => ("restarting", Tone::Warning),
        (ContainerStateView::Exited, _) => match container.exit_code.unwrap_or(0) {
            0 => ("exited", Tone::Plain),
            code => return (format!("exited with {code}"), Tone::Bad),
        },
        (ContainerStateView::Dead, _) => ("dead", Tone::Bad),
    };
    (word.to_owned(), tone)
}

fn run_row(run: &RunView) -> RunRow {
    let is_fine = |copy: &&CopyView| matches!(copy.state, CopyStateView::Up | CopyStateView::Completed);
    let running = run.copies.iter().filter(is_fine).count();
    let wanted = if run.stopped { 0 } else { run.copies.len() };
    let missing = || run.copies.iter().filter(|copy| !is_fine(copy));
    let state = match () {
        () if run.stopped => ("stopped", Tone::Plain),
        () if running == wanted => ("running", Tone::Good),
        () if running == 0 => ("down", Tone::Bad),
        () => ("incomplete", Tone::Warning),
    };
    let why = missing().find_map(|copy| Some(format!("{}: {}", copy.container, copy.why.as_ref()?)));
    RunRow {
        id: run.id.clone(),
        name: one_line(run.name.as_deref().unwrap_or(&run.id)),
        image: one_line(familiar(&run.image)),
        wanted,
        running,
        state,
        why: why.filter(|_| !run.stopped).map(|why| one_line(&why)),
    }
}

fn slices(answers: &Answers, hosts: &[NodeRow]) -> Vec<Slice> {
    let Some(ring) = &answers.ring else { return Vec::new() };
    let nodes = members(answers);
    let places: BTreeMap<&str, usize> =
        hosts.iter().enumerate().map(|(place, host)| (host.view.name.as_str(), place)).collect();
    let slice = |group: &crate::types::PlacementView| Slice {
        group: one_line(&group.group),
        first: group.partitions.first,
        last: group.partitions.last,
        leader: group.leader.as_deref().and_then(|leader| places.get(leader).copied()),
        problem: problem_of(group, ring, &nodes).map(|(what, tone)| (one_line(&what), tone)),
    };
    let mut slices: Vec<Slice> = ring.groups.iter().map(slice).collect();
    slices.sort_by_key(|slice| slice.first);
    slices
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fake;
    use crate::types::{MissingNode, NodeList};

    fn container(node: &str, name: &str, state: ContainerStateView) -> ContainerView {
        ContainerView {
            node: node.into(),
            id: name.into(),
            name: name.into(),
            image: "docker.io/library/nginx:1".into(),
            state,
            exit_code: Some(0),
            health: None,
            ports: vec![],
            created_at_ms: 0,
            operation: None,
            run: None,
            unclaimed: false,
            owner: None,
            metrics_port: None,
        }
    }

    fn page(containers: ContainerList) -> Page {
        let nodes = ["alpha", "beta", "gamma"].map(|name| fake::node(1, name)).to_vec();
        let answers = Answers {
            nodes: Some(NodeList { nodes, stale: false }),
            ring: Some(fake::ring(false)),
            ..Answers::default()
        };
        let (containers, health) = (Some(containers), Some(fake::health()));
        Page::of(PageAnswers { answers, containers, health, ..PageAnswers::default() })
    }

    #[test]
    fn hosts_have_their_containers_those_with_problems_first() {
        let mut containers: Vec<ContainerView> = (0..150)
            .map(|number| container("alpha", &format!("c{number}"), ContainerStateView::Running))
            .collect();
        containers.push(container("alpha", "z\n<img>", ContainerStateView::Dead));
        let missing = vec![MissingNode { node: "beta".into(), why: "it does not answer".into() }];
        let page = page(ContainerList { containers, missing, ..ContainerList::default() });
        let [alpha, beta, gamma] = &page.hosts[..] else { panic!("three hosts") };
        assert_eq!((alpha.containers.len(), alpha.more, alpha.score), (CELLS_MAX, 51, Some(85)));
        let first = &alpha.containers[0];
        assert_eq!(
            (first.name.as_str(), first.image.as_str(), first.state.1),
            ("z <img>", "nginx:1", Tone::Bad)
        );
        assert_eq!(beta.note.as_deref(), Some("it does not answer"));
        assert_eq!((gamma.score, gamma.containers.len()), (None, 0));
    }

    #[test]
    fn ring_covers_all_partitions_and_names_leaders_by_place() {
        let page = page(ContainerList::default());
        assert!(page.ring.is_sorted_by_key(|slice| slice.first) && !page.ring.is_empty());
        assert!(page.ring.iter().any(|slice| slice.leader.is_some_and(|leader| leader < page.hosts.len())));
    }

    #[test]
    fn run_says_how_many_copies_are_missing_and_why() {
        let copy = |copy, state, why: Option<&str>| CopyView {
            copy,
            node: "alpha".into(),
            state,
            container: format!("web.{copy}"),
            container_id: None,
            operation: "op1".into(),
            why: why.map(str::to_owned),
            waits_for: None,
        };
        let copies = vec![copy(1, CopyStateView::Up, None), copy(2, CopyStateView::Down, Some("no room"))];
        let run = RunView {
            id: "op1".into(),
            name: Some("web".into()),
            image: "docker.io/library/nginx:1".into(),
            stopped: false,
            copies,
        };
        let row = run_row(&run);
        assert_eq!((row.running, row.wanted, row.state), (1, 2, ("incomplete", Tone::Warning)));
        assert_eq!(row.why.as_deref(), Some("web.2: no room"));
        let stopped = run_row(&RunView { stopped: true, ..run });
        assert_eq!((stopped.wanted, stopped.state.0, stopped.why), (0, "stopped", None));
    }
}
