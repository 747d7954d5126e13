//! Frames of several sizes. Short ones are compared in full.

use super::*;
use longshore_api::fake;
use longshore_api::types::*;

fn status() -> StatusView {
    StatusView {
        uptime_ms: 1,
        clock_skew_max_ms: None,
        warnings: vec!["node gamma is suspected to be dead".into(), "the disk is slow".into()],
        ..fake::status()
    }
}

/// One of its two containers runs.
fn shop() -> ProjectView {
    let container =
        serde_json::json!({"name": "shop-web.1", "node": "beta", "state": "running", "current": true});
    let web = serde_json::json!({
        "name": "web", "image": "web:1", "wanted": 2, "ready": 1, "ports": ["8080->80"], "containers": [container],
    });
    ProjectView {
        name: "shop".into(),
        state: ProjectState::Deployed,
        revision: 1,
        origin: String::new(),
        deployed_at_ms: 0,
        host: Some("beta".into()),
        standby: None,
        data: Default::default(),
        stores: Vec::new(),
        services: vec![serde_json::from_value(web).unwrap()],
        failure: None,
        blocked: false,
        problems: Vec::new(),
        unserved_ports: Vec::new(),
        stale: false,
        jobs: Vec::new(),
        repository: None,
    }
}

/// A fleet of `nodes`. Three of its groups are unhealthy.
fn fleet(nodes: u64) -> State {
    let mut state = State::new("unix:///x.sock".into(), true);
    state.take(Answer::Status(Box::new(status())), 0);
    let names = ["alpha", "beta", "gamma"];
    let node = |id: u64| {
        let name = names.get(id as usize - 1).map_or_else(|| format!("node-{id}"), |name| (*name).to_owned());
        NodeView { state: NodeState::Alive, ..fake::node(id, &name) }
    };
    let nodes = (1..=nodes).map(node).collect();
    state.take(Answer::Nodes(NodeList { nodes, stale: false }), 0);
    let mut ring = fake::ring(false);
    ring.groups[0].load = 1200;
    state.take(Answer::Ring(Box::new(ring)), 0);
    let mut operation = fake::operation("op-171-42-0", OperationState::Running);
    (operation.sub_operations[0].current_bytes, operation.sub_operations[0].total_bytes) = (3 << 20, 4 << 20);
    operation.sub_operations[1].state = SubOperationState::Succeeded;
    state.take(Answer::Operations(vec![operation]), 0);
    state.take(Answer::Projects(vec![shop()]), 0);
    state
}

#[test]
fn frame_fits_eighty_columns_and_twenty_four_lines() {
    let expected = "\
longshore  fleet 00112233  quorum  leader alpha, term 3  seen from alpha
nodes 2 of 3 alive, 3 voting  groups 32, 1 without quorum, 1 moving  1200 cmd/s
node gamma is suspected to be dead (and 1 more)
─ 1 Nodes (3) ──────────────────────────────────────────────────────────────────
NAME    STATE  ROLE    ENGINE       CPU  MEM  DISK  LEADS     CMD/S  SEEN  ZONE
alpha*  alive  leader  26.1.5       7%   25%  75%   11 of 32  1200   now   -
beta    alive  voter   none         14%  25%  75%   11 of 32  0      now   east
gamma   alive  voter   unavailable  -    -    -     10 of 32  0      now   -
─ 2 Groups not healthy (3) ─────────────────────────────────────────────────────
GROUP  LEADER  WHAT                                   MEMBERS
g3     -       no quorum: beta, gamma missing         alpha, beta, gamma
g4     alpha   not open here: it is damaged: block 3  alpha, beta, gamma
g2     beta    +delta -gamma, catching up             alpha, beta, gamma
─ 3 Operations under way (1) ───────────────────────────────────────────────────
ID           KIND  STATE    PROGRESS                 ENDED   IMAGES
op-171-42-0  pull  running  [=============>  ]  87%  1 of 2  nginx:1.27
─ 4 Projects (1) ───────────────────────────────────────────────────────────────
PROJECT  STATE     READY  HOST  PORTS
shop     degraded  1/2    beta  8080




q quit  1 2 3 4 Tab pane  j k scroll  Enter details  ? help
";
    assert_eq!(frame_as_text(&fleet(3), 80, 24, 0), expected);
}

#[test]
fn large_screen_shows_everything_in_full() {
    let text = frame_as_text(&fleet(20), 200, 50, 0);
    assert_eq!(text.lines().count(), 50);
    for whole in ["node-20 ", "not open here: it is damaged: block 3", "nginx:1.27"] {
        assert!(text.contains(whole), "no {whole:?} in\n{text}");
    }
}

#[test]
fn selected_row_stays_visible() {
    let mut state = fleet(60);
    let press = |state: &mut State, code| {
        state.press(crossterm::event::KeyEvent::from(code), 10);
        frame_as_text(state, 80, 24, 0)
    };
    use crossterm::event::KeyCode::{Char, Down, End};
    assert!(frame_as_text(&state, 80, 24, 0).contains("alpha*"));
    let text = press(&mut state, End);
    assert!(text.contains("node-60 ") && !text.contains("alpha*"), "{text}");
    // The other panes keep a row each.
    assert!(text.contains("\ng3 ") && text.contains("\nop-171-42-0 "), "{text}");
    press(&mut state, Char('g'));
    for _ in 0..30 {
        press(&mut state, Down);
    }
    let text = frame_as_text(&state, 80, 24, 0);
    assert!(text.contains("node-31 ") && text.contains("node-29 ") && text.contains("node-33 "), "{text}");
}

#[test]
fn no_screen_size_and_no_state_panics() {
    use crossterm::event::KeyCode::{Char, Enter, Esc};
    let states = || [State::new("x".into(), false), fleet(1), fleet(40)];
    for mut state in states() {
        for code in [Esc, Char('2'), Char('3'), Char('1'), Enter, Char('G'), Char('?'), Char('G')] {
            state.press(crossterm::event::KeyEvent::from(code), 3);
            for (columns, lines) in
                [(0, 0), (1, 1), (1, 40), (3, 2), (10, 4), (20, 5), (30, 12), (79, 13), (300, 3)]
            {
                let text = frame_as_text(&state, columns, lines, 9_000);
                if columns > 0 {
                    assert_eq!(text.lines().count(), usize::from(lines), "{columns}x{lines}");
                }
            }
        }
    }
}

#[test]
fn tiny_screen_shows_only_the_focused_pane() {
    let mut state = fleet(3);
    let text = frame_as_text(&state, 40, 10, 0);
    assert!(text.contains("1 Nodes") && text.contains("gamma") && !text.contains("2 Groups"), "{text}");
    state.press(crossterm::event::KeyEvent::from(crossterm::event::KeyCode::Tab), 5);
    let text = frame_as_text(&state, 40, 10, 0);
    assert!(text.contains("2 Groups") && text.contains("g2") && !text.contains("1 Nodes"), "{text}");
}

#[test]
fn help_and_details_cover_the_panes() {
    let mut state = fleet(3);
    let mut press = |code| {
        state.press(crossterm::event::KeyEvent::from(code), 5);
        frame_as_text(&state, 80, 24, 0)
    };
    use crossterm::event::KeyCode::{Char, Enter, Esc};
    let text = press(Enter);
    assert!(
        text.contains("─ node alpha ─") && text.contains("10.0.0.1:7400") && !text.contains("2 Groups"),
        "{text}"
    );
    assert!(text.contains("about 1200 commands a second"), "{text}");
    let text = press(Char('?'));
    assert!(text.contains("─ help ─") && text.contains("Ctrl-C"), "{text}");
    assert!(press(Esc).contains("2 Groups"));
    press(Char('2'));
    let text = press(Enter);
    assert!(text.contains("─ group g3 ─") && text.contains("beta, gamma missing"), "{text}");
    press(Char('4'));
    let text = press(Enter);
    assert!(text.contains("─ project shop ─") && text.contains("shop-web.1"), "{text}");
}

#[test]
fn wide_columns_are_cut_with_a_mark_and_last_columns_dropped() {
    let text = frame_as_text(&fleet(3), 60, 24, 0);
    assert!(text.contains("\ng4     alpha   not open here: it is dam…  alpha, beta, gamma\n"), "{text}");
    let text = frame_as_text(&fleet(3), 30, 24, 0);
    assert!(text.contains("\nNAME    STATE  ROLE    ENGINE\n"), "{text}");
    assert!(text.contains("\nalpha*  alive  leader  26.1.5\n"), "{text}");
}

#[test]
fn silent_node_is_reported_and_last_answers_stay() {
    let mut state = fleet(3);
    state.take(
        Answer::Failed(Part::Fleet(Query::Status), "no longshore is running at unix:///x.sock".into()),
        5_000,
    );
    let text = frame_as_text(&state, 100, 24, 12_000);
    let expected =
        "no answer for 12s; showing the last known state: no longshore is running at unix:///x.sock";
    assert!(text.contains(expected) && text.contains("gamma"), "{text}");
}

#[test]
fn colours_can_be_turned_off() {
    let styles = |has_colour| {
        let mut state = fleet(3);
        state.has_colour = has_colour;
        let Ok(mut terminal) = Terminal::new(TestBackend::new(80, 24));
        let Ok(_) = terminal.draw(|frame| view::draw(frame, &state, 0));
        let plain = [ratatui::style::Color::Reset; 2];
        terminal.backend().buffer().content().iter().filter(|cell| [cell.fg, cell.bg] != plain).count()
    };
    assert_eq!(styles(false), 0);
    assert!(styles(true) > 20);
}
