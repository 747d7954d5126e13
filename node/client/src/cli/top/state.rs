//! The state of `longshore top`: the last answers, the focused pane, the selected rows, and what is
//! open. Pure: time is passed in.

use std::collections::BTreeMap;

use crossterm::event::{KeyCode, KeyEvent, KeyModifiers};

use super::details;
use crate::cli::output;
use crate::cli::project_view;
use longshore_api::overview::{Answers, Overview, Query};
use longshore_api::types::{NodeList, OperationView, ProjectView, RingView, StatusView};

/// The node counts as not answering after this time without a status.
const SILENT_MS: u64 = 3_000;

/// What `top` asks the node for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Part {
    Fleet(Query),
    Projects,
}

impl Part {
    pub(super) const STATUS: Self = Self::Fleet(Query::Status);

    pub(super) fn all() -> impl Iterator<Item = Self> {
        Query::ALL.into_iter().map(Self::Fleet).chain([Self::Projects])
    }

    fn name(self) -> &'static str {
        match self {
            Self::Fleet(query) => query.name(),
            Self::Projects => "projects",
        }
    }
}

/// An answer, or why it failed.
#[derive(Debug)]
pub(super) enum Answer {
    Status(Box<StatusView>),
    Nodes(NodeList),
    Ring(Box<RingView>),
    Operations(Vec<OperationView>),
    Projects(Vec<ProjectView>),
    Failed(Part, String),
}

impl Answer {
    fn part(&self) -> Part {
        match self {
            Self::Status(_) => Part::STATUS,
            Self::Nodes(_) => Part::Fleet(Query::Nodes),
            Self::Ring(_) => Part::Fleet(Query::Ring),
            Self::Operations(_) => Part::Fleet(Query::Operations),
            Self::Projects(_) => Part::Projects,
            Self::Failed(part, _) => *part,
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Pane {
    Nodes,
    Groups,
    Operations,
    Projects,
}

impl Pane {
    pub(super) const ALL: [Self; 4] = [Self::Nodes, Self::Groups, Self::Operations, Self::Projects];

    pub(super) fn index(self) -> usize {
        Self::ALL.iter().position(|pane| *pane == self).expect("all are listed")
    }

    fn after(self, steps: usize) -> Self {
        Self::ALL[(self.index() + steps) % Self::ALL.len()]
    }
}

/// What covers the panes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Overlay {
    Nothing,
    Help {
        scroll: usize,
    },
    /// The details of one row, found by its name or id: rows come and go.
    Details {
        pane: Pane,
        id: String,
        scroll: usize,
    },
}

/// Whether the loop goes on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Flow {
    GoOn,
    Quit,
}

#[derive(Debug)]
pub(super) struct State {
    /// The node that is queried, in the form of `--host`.
    pub(super) target: String,
    pub(super) has_colour: bool,
    answers: Answers,
    pub(super) dashboard: Overview,
    projects: Option<Vec<ProjectView>>,
    /// When the last status arrived. Starts at 0.
    heard_ms: u64,
    problems: BTreeMap<Part, String>,
    pub(super) focus: Pane,
    selected: [usize; Pane::ALL.len()],
    pub(super) open: Overlay,
}

impl State {
    pub(super) fn new(target: String, has_colour: bool) -> Self {
        Self {
            target,
            has_colour,
            answers: Answers::default(),
            dashboard: Overview::default(),
            projects: None,
            heard_ms: 0,
            problems: BTreeMap::new(),
            focus: Pane::Nodes,
            selected: [0; Pane::ALL.len()],
            open: Overlay::Nothing,
        }
    }

    /// Stores an answer. After a failure the earlier answer stays.
    pub(super) fn take(&mut self, answer: Answer, now_ms: u64) {
        let part = answer.part();
        self.problems.remove(&part);
        match answer {
            Answer::Status(status) => {
                self.heard_ms = now_ms;
                self.answers.status = Some(*status);
            }
            Answer::Nodes(nodes) => self.answers.nodes = Some(nodes),
            Answer::Ring(ring) => self.answers.ring = Some(*ring),
            Answer::Operations(operations) => self.answers.operations = Some(operations),
            Answer::Projects(projects) => self.projects = Some(projects),
            Answer::Failed(part, why) => {
                self.problems.insert(part, output::one_line(&why));
            }
        }
        self.dashboard = Overview::of(&self.answers);
    }

    pub(super) fn knows(&self, pane: Pane) -> bool {
        self.has(match pane {
            Pane::Nodes => Part::Fleet(Query::Nodes),
            Pane::Groups => Part::Fleet(Query::Ring),
            Pane::Operations => Part::Fleet(Query::Operations),
            Pane::Projects => Part::Projects,
        })
    }

    fn has(&self, part: Part) -> bool {
        match part {
            Part::Fleet(query) => self.answers.has(query),
            Part::Projects => self.projects.is_some(),
        }
    }

    pub(super) fn projects(&self) -> &[ProjectView] {
        self.projects.as_deref().unwrap_or_default()
    }

    pub(super) fn rows(&self, pane: Pane) -> usize {
        match pane {
            Pane::Nodes => self.dashboard.nodes.len(),
            Pane::Groups => self.dashboard.groups.len(),
            Pane::Operations => self.dashboard.operations.len(),
            Pane::Projects => self.projects().len(),
        }
    }

    /// The selected row of a pane. The pane may be empty.
    pub(super) fn selected(&self, pane: Pane) -> usize {
        self.selected[pane.index()].min(self.rows(pane).saturating_sub(1))
    }

    /// The worst problem with the answers.
    pub(super) fn problem(&self, now_ms: u64) -> Option<String> {
        let silent_ms = now_ms.saturating_sub(self.heard_ms);
        let status = self.problems.get(&Part::STATUS);
        if status.is_some() || silent_ms >= SILENT_MS {
            let why = status.map_or_else(|| format!("{} does not answer", self.target), Clone::clone);
            let last = if self.answers.status.is_some() { "; showing the last known state" } else { "" };
            return Some(format!("no answer for {}{last}: {why}", output::span(silent_ms)));
        }
        let (part, why) = self.problems.first_key_value()?;
        let how = if self.has(*part) { "are outdated" } else { "are not known" };
        Some(format!("{} {how}: {why}", part.name()))
    }

    /// The title and text of the open details.
    pub(super) fn details(&self) -> Option<(String, String)> {
        let Overlay::Details { pane, id, .. } = &self.open else { return None };
        let dashboard = &self.dashboard;
        let (what, text) = match pane {
            Pane::Nodes => {
                ("node", dashboard.nodes.iter().find(|row| row.name == *id).map(details::details_of_node))
            }
            Pane::Groups => {
                ("group", dashboard.groups.iter().find(|row| row.id == *id).map(details::details_of_group))
            }
            Pane::Operations => {
                let row = dashboard.operations.iter().find(|row| row.id == *id);
                ("operation", row.map(details::details_of_operation))
            }
            Pane::Projects => {
                let project = self.projects().iter().find(|project| project.name == *id);
                ("project", project.map(|project| project_view::containers(project, false)))
            }
        };
        let gone = match pane {
            Pane::Nodes => "This node is no longer in the fleet.",
            Pane::Groups => "This group is healthy again.",
            Pane::Operations => "This operation has ended; `longshore op inspect` shows it.",
            Pane::Projects => "This project is removed.",
        };
        Some((format!("{what} {id}"), text.unwrap_or_else(|| gone.to_owned())))
    }

    fn selected_id(&self) -> Option<String> {
        let (pane, dashboard) = (self.focus, &self.dashboard);
        let row = self.selected(pane);
        match pane {
            Pane::Nodes => dashboard.nodes.get(row).map(|row| row.name.clone()),
            Pane::Groups => dashboard.groups.get(row).map(|row| row.id.clone()),
            Pane::Operations => dashboard.operations.get(row).map(|row| row.id.clone()),
            Pane::Projects => self.projects().get(row).map(|project| project.name.clone()),
        }
    }

    /// Handles a key. `page` is the number of lines in a page.
    pub(super) fn press(&mut self, key: KeyEvent, page: usize) -> Flow {
        let is_ctrl = key.modifiers.contains(KeyModifiers::CONTROL);
        let steps = match key.code {
            KeyCode::Char('c') if is_ctrl => return Flow::Quit,
            KeyCode::Char(_) if is_ctrl => return Flow::GoOn,
            KeyCode::Char('q') => return Flow::Quit,
            KeyCode::Char('?') => {
                self.open = match self.open {
                    Overlay::Help { .. } => Overlay::Nothing,
                    _ => Overlay::Help { scroll: 0 },
                };
                return Flow::GoOn;
            }
            KeyCode::Esc | KeyCode::Backspace => {
                self.open = Overlay::Nothing;
                return Flow::GoOn;
            }
            KeyCode::Enter => {
                self.open = match (&self.open, self.selected_id()) {
                    (Overlay::Nothing, Some(id)) => Overlay::Details { pane: self.focus, id, scroll: 0 },
                    _ => Overlay::Nothing,
                };
                return Flow::GoOn;
            }
            KeyCode::Char(digit @ '1'..='4') => return self.focus(Pane::ALL[digit as usize - '1' as usize]),
            KeyCode::Tab | KeyCode::Right => return self.focus(self.focus.after(1)),
            KeyCode::BackTab | KeyCode::Left => return self.focus(self.focus.after(Pane::ALL.len() - 1)),
            KeyCode::Down | KeyCode::Char('j') => 1,
            KeyCode::Up | KeyCode::Char('k') => -1,
            KeyCode::PageDown | KeyCode::Char(' ') => page as isize,
            KeyCode::PageUp => -(page as isize),
            KeyCode::Home | KeyCode::Char('g') => isize::MIN,
            KeyCode::End | KeyCode::Char('G') => isize::MAX,
            _ => return Flow::GoOn,
        };
        self.scroll(steps);
        Flow::GoOn
    }

    fn focus(&mut self, pane: Pane) -> Flow {
        self.focus = pane;
        self.open = Overlay::Nothing;
        Flow::GoOn
    }

    fn scroll(&mut self, steps: isize) {
        let moved = |at: usize, rows: usize| at.saturating_add_signed(steps).min(rows.saturating_sub(1));
        let lines = self.details().map_or(HELP.lines().count(), |(_, text)| text.lines().count());
        match &mut self.open {
            Overlay::Nothing => {
                let pane = self.focus;
                self.selected[pane.index()] = moved(self.selected(pane), self.rows(pane));
            }
            Overlay::Help { scroll } | Overlay::Details { scroll, .. } => *scroll = moved(*scroll, lines),
        }
    }
}

pub(super) const HELP: &str = "\
q, Ctrl-C           quit
1, 2, 3, 4          nodes, unhealthy groups, running operations, projects
Tab, left, right    the next pane, or the one before
up, down, k, j      select a row, or scroll
PgUp, PgDn, space   the same, one page at a time
g, G, Home, End     first row, last row
Enter               details of the selected row
Esc                 back
?                   this help, or back

LEADS is the number of groups that a node leads. CMD/S is the approximate
number of commands per second in these groups, as last reported.
A group is listed if it has no quorum, cannot be opened by this node, has a
member that is not alive, has no known leader, or is being moved.";

#[cfg(test)]
mod tests {
    use super::*;
    use longshore_api::fake;
    use longshore_api::types::OperationState;

    fn key(code: KeyCode) -> KeyEvent {
        KeyEvent::new(code, KeyModifiers::NONE)
    }

    fn state() -> State {
        let mut state = State::new("unix:///x.sock".into(), false);
        let nodes = (1..=3).map(|id| fake::node(id, &format!("node-{id}"))).collect();
        state.take(Answer::Nodes(NodeList { nodes, stale: false }), 0);
        state.take(Answer::Ring(Box::new(fake::ring(false))), 0);
        state
    }

    #[test]
    fn selection_stays_within_the_rows() {
        let mut state = state();
        let mut press = |code| {
            assert_eq!(state.press(key(code), 10), Flow::GoOn);
            (state.focus, state.selected(state.focus))
        };
        assert_eq!(press(KeyCode::Up), (Pane::Nodes, 0));
        assert_eq!(press(KeyCode::Down), (Pane::Nodes, 1));
        assert_eq!(press(KeyCode::Char('j')), (Pane::Nodes, 2));
        assert_eq!(press(KeyCode::Char('j')), (Pane::Nodes, 2));
        assert_eq!(press(KeyCode::Char('g')), (Pane::Nodes, 0));
        assert_eq!(press(KeyCode::Tab), (Pane::Groups, 0));
        assert_eq!(press(KeyCode::PageDown), (Pane::Groups, 2));
        assert_eq!(press(KeyCode::BackTab), (Pane::Nodes, 0));
        assert_eq!(press(KeyCode::Char('3')), (Pane::Operations, 0));
        assert_eq!(press(KeyCode::End), (Pane::Operations, 0));
        assert_eq!(press(KeyCode::Tab), (Pane::Projects, 0));
        assert_eq!(press(KeyCode::Tab), (Pane::Nodes, 0));
        assert_eq!(press(KeyCode::Char('2')), (Pane::Groups, 2));
    }

    #[test]
    fn only_q_and_ctrl_c_quit() {
        let ctrl = |letter| KeyEvent::new(KeyCode::Char(letter), KeyModifiers::CONTROL);
        for (event, flow) in [
            (key(KeyCode::Char('q')), Flow::Quit),
            (ctrl('c'), Flow::Quit),
            (ctrl('q'), Flow::GoOn),
            (key(KeyCode::Char('c')), Flow::GoOn),
            (key(KeyCode::Esc), Flow::GoOn),
        ] {
            assert_eq!(state().press(event, 10), flow, "{event:?}");
        }
    }

    #[test]
    fn details_follow_their_row_when_others_change() {
        let mut state = state();
        state.press(key(KeyCode::Down), 10);
        state.press(key(KeyCode::Enter), 10);
        let nodes = |ids: &[u64]| {
            let nodes = ids.iter().map(|id| fake::node(*id, &format!("node-{id}"))).collect();
            Answer::Nodes(NodeList { nodes, stale: false })
        };
        state.take(nodes(&[7, 8, 2]), 0);
        let (title, text) = state.details().unwrap();
        assert!(title == "node node-2" && text.contains("10.0.0.2:7400"), "{title}\n{text}");
        state.take(nodes(&[7]), 0);
        assert_eq!(state.details().unwrap().1, "This node is no longer in the fleet.");
        state.press(key(KeyCode::Esc), 10);
        assert_eq!(state.details(), None);
        state.press(key(KeyCode::Char('3')), 10);
        state.press(key(KeyCode::Enter), 10);
        assert_eq!(state.open, Overlay::Nothing, "there is no operation to show");
        state.take(Answer::Operations(vec![fake::operation("op1", OperationState::Running)]), 0);
        state.press(key(KeyCode::Enter), 10);
        assert_eq!(state.details().unwrap().0, "operation op1");
    }

    #[test]
    fn silent_node_leaves_the_last_answers() {
        let mut state = state();
        assert_eq!(state.problem(1_000), None);
        assert_eq!(state.problem(3_000).unwrap(), "no answer for 3s: unix:///x.sock does not answer");
        state.take(Answer::Failed(Part::Fleet(Query::Ring), "it has\nno time".into()), 3_000);
        state.take(Answer::Failed(Part::Fleet(Query::Status), "nobody is there".into()), 3_000);
        assert_eq!(state.problem(4_000).unwrap(), "no answer for 4s: nobody is there");
        assert_eq!((state.rows(Pane::Nodes), state.rows(Pane::Groups)), (3, 3));
    }

    #[test]
    fn failed_query_is_named() {
        let mut state = state();
        state.take(Answer::Failed(Part::Fleet(Query::Operations), "it has\nno time".into()), 0);
        assert_eq!(state.problem(0).unwrap(), "operations are not known: it has no time");
        state.take(Answer::Operations(vec![]), 0);
        assert_eq!(state.problem(0), None);
        state.take(Answer::Failed(Part::Fleet(Query::Operations), "late".into()), 0);
        assert_eq!(state.problem(0).unwrap(), "operations are outdated: late");
    }
}
