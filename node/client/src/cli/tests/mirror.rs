//! What `project mirror`, `status`, `doctor` and `project failover` say about a mirror.

use longshore_api::types::{MirrorState, MirrorView};

use super::*;

fn view(state: MirrorState, summary: &str) -> MirrorView {
    let mut view = MirrorView::default();
    view.session = "shop".to_owned();
    view.state = state;
    view.summary = summary.to_owned();
    view.home = Some("alpha".to_owned());
    view.mirror = Some("beta".to_owned());
    view
}

fn site_with(view: MirrorView) -> TestServer {
    let site = TestServer::new();
    site.fleet.set_mirror(vec![view]);
    site
}

fn mirrored() -> TestServer {
    site_with(view(MirrorState::Mirrored, "mirrored on beta"))
}

fn has_called(site: &TestServer, call: &str) -> bool {
    site.fleet.calls().iter().any(|made| made.starts_with(call))
}

#[test]
fn status_names_each_mirror_and_fails_for_a_lasting_trouble() {
    assert!(!TestServer::new().run(&["status"]).ok().contains("mirror"));
    assert!(!TestServer::new().run(&["status", "--format", "json"]).ok().contains("mirror"));
    assert!(mirrored().run(&["status"]).ok().contains("mirrors:\n  shop: mirrored on beta (experimental)\n"));

    let mut silent = view(MirrorState::NotMirrored, "not mirrored: beta is silent");
    silent.hint = Some("bring beta back".to_owned());
    silent.cannot_grow = Some("the disk is full".to_owned());
    let output = site_with(silent.clone()).run(&["status"]);
    assert_eq!(output.exit, Exit::Failed);
    let lines = "beta is silent\n    bring beta back\n    its image cannot grow: the disk is full\n";
    assert!(output.stdout.contains(lines), "{output:?}");

    silent.pending = true;
    site_with(silent).run(&["status"]).ok();
}

#[test]
fn removal_of_a_node_first_says_what_becomes_of_its_mirrors() {
    let mut silent = view(MirrorState::HomeSilent, "alpha does not respond");
    silent.whole_until_ms = Some(1);
    let cases = [
        (mirrored(), "node rm beta", "note: shop loses its mirror on beta, and has none until"),
        (mirrored(), "node rm gamma", "Remove node gamma"),
        (mirrored(), "leave", "note: shop runs on alpha; `longshore project move shop` takes it"),
        (site_with(silent.clone()), "node rm beta", "warning: the mirror on beta may be the only good copy"),
        (
            site_with(silent),
            "node rm alpha --force",
            "note: shop is on alpha, and its mirror on beta can take",
        ),
        (
            site_with(view(MirrorState::CatchingUp, "")),
            "leave",
            "warning: shop is on alpha, and has no mirror",
        ),
    ];
    for (site, line, beginning) in cases {
        let asked = site.run_with(&Vec::from_iter(line.split(' ')), |it| it.stdin_is_terminal = true, "n\n");
        assert!(asked.stderr.starts_with(beginning), "{asked:?}");
    }
}

#[test]
fn copy_is_deleted_only_after_a_yes() {
    let doubted = || site_with(view(MirrorState::HomeInDoubt, "the copy on alpha is in doubt"));
    for (site, option) in [(mirrored(), "--renew"), (doubted(), "--trust")] {
        let line = ["project", "mirror", "shop", option];
        let answer = |answer| site.run_with(&line, |terminal| terminal.stdin_is_terminal = true, answer);
        let refused = answer("n\n");
        assert!(refused.stderr.contains("this deletes the copy on beta"), "{refused:?}");
        assert_eq!((refused.exit, has_called(&site, "act_on_mirror")), (Exit::Failed, false));
        answer("y\n").ok();
        assert!(has_called(&site, "act_on_mirror shop"));
    }
}

#[test]
fn doctor_tries_a_mount_only_for_a_mirror_or_when_asked() {
    let tries = |site: TestServer, line: &[&str]| {
        site.run(line);
        has_called(&site, "try_mirrors")
    };
    assert!(!tries(TestServer::new(), &["doctor"]));
    assert!(tries(TestServer::new(), &["doctor", "--mirror"]));
    assert!(tries(mirrored(), &["doctor"]));
}

#[test]
fn failover_to_the_mirror_states_the_loss_by_the_mirror() {
    let writes = "beta has every write until 12:03:07 UTC; anything alpha accepted later is lost";
    let mut dead = view(MirrorState::HomeSilent, "alpha does not respond");
    dead.why = Some(writes.to_owned());
    let output = site_with(dead).run(&["project", "failover", "shop", "--dry-run"]);
    assert!(output.ok().contains(&format!("\n  {writes}\n")), "{output:?}");
    assert!(!output.stdout.contains("minute"), "{output:?}");
}

#[test]
fn conversion_is_not_called_a_move() {
    let mut converted = view(MirrorState::Mirrored, "mirrored on beta");
    converted.conversions = vec!["job-7-42".to_owned()];
    assert!(site_with(converted).run(&["project", "inspect", "shop"]).ok().contains("job-7-42 conversion: "));
}
