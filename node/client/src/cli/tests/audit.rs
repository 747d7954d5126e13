//! The `audit` commands, with a real chain behind the fake fleet.

use longshore_model::access::Actor;
use longshore_model::audit::{EventDetails, EventKind, Subject};

use super::super::audit::local_time;
use super::*;
use longshore_api::fake::FIRST_MS;
use longshore_api::types::{ApiError, AuditFaultView, AuditVerification, ErrorCode};

fn exec(actor: Actor) -> EventDetails {
    EventDetails::new(EventKind::Exec, actor).about(Subject::command("web-1", &["/bin/sh".to_owned()]))
}

/// A fleet in which `alice` has run this many commands.
fn site(events: usize) -> TestServer {
    let site = TestServer::new();
    (0..events).for_each(|_| site.fleet.record("alice", exec));
    site
}

#[test]
fn events_are_listed_with_local_times() {
    let site = site(2);
    site.fleet.record("bob", |actor| EventDetails::new(EventKind::BlockedImage, actor));
    let at = |second: u64| local_time(FIRST_MS + second * 1_000);
    let expected = format!(
        "\
TIME                  SEVERITY   KIND            ID      EVENT
{}   warn       BLOCKED_IMAGE   e-0-3   bob was not allowed to make a change: the policy denies the image
{}   info       EXEC            e-0-2   alice ran /bin/sh in container web-1
{}   info       EXEC            e-0-1   alice ran /bin/sh in container web-1
",
        at(2),
        at(1),
        at(0)
    );
    assert_eq!(site.run(&["audit", "ls"]).ok(), expected);
    assert_eq!(site.run(&["audit", "ls", "-q"]).ok(), "e-0-3\ne-0-2\ne-0-1\n");
    let filters =
        ["--severity", "warn", "--kind", "exec", "--user", "a&b", "--session", "ci", "--since", "1h"];
    site.run(&[&["audit", "ls"], &filters[..]].concat()).ok();
    let call = r#"list_events Some(100) Some("warn") Some("EXEC") Some("a&b") Some("ci") true None"#;
    assert_eq!(site.fleet.calls().last().map(String::as_str), Some(call));
    let json: serde_json::Value =
        serde_json::from_str(site.run(&["audit", "ls", "--format", "json"]).ok()).unwrap();
    assert_eq!((&json[0]["actor"], &json[0]["refused"]), (&"bob".into(), &true.into()));
}

#[test]
fn long_lists_are_read_in_pages_and_say_that_there_is_more() {
    let site = site(1_100);
    let all = site.run(&["audit", "ls", "-q", "--limit", "2000"]);
    let expected: String = (1..=1_100).rev().map(|number| format!("e-0-{number}\n")).collect();
    assert_eq!(all.ok(), expected);
    let some = site.run(&["audit", "ls", "--limit", "1050"]);
    assert_eq!(some.ok().lines().count(), 1_051);
    assert!(some.stderr.contains("there are older events"), "{}", some.stderr);
}

#[test]
fn verification_names_each_fault_and_its_node() {
    let site = site(0);
    let verified = AuditVerification { groups: 33, events: 812, ..AuditVerification::default() };
    site.fleet.set_verification(verified.clone());
    let right = site.run(&["audit", "verify"]);
    assert_eq!(right.ok(), "812 events in 33 groups are complete and unchanged\n");
    let fault =
        AuditFaultView { group: "g17".into(), node: Some("beta".into()), what: "changed: event 7".into() };
    let unchecked = vec!["gamma: it cannot be reached".to_owned()];
    site.fleet.set_verification(AuditVerification { faults: vec![fault], unchecked, ..verified });
    let damaged = site.run(&["audit", "verify"]);
    damaged.fails(Exit::Failed, "the audit log is damaged: 1 fault found", "fetches it again");
    assert_eq!(damaged.stdout, "GROUP   NODE   FAULT\ng17     beta   changed: event 7\n");
    assert!(damaged.stderr.contains("not checked: gamma: it cannot be reached"), "{}", damaged.stderr);
}

#[test]
fn export_is_checked_offline_and_an_edit_is_named() {
    let site = site(3);
    let export = site.run(&["audit", "export", "--since", "1h", "--format", "jsonl"]).ok().to_owned();
    assert_eq!(export.lines().count(), 5, "three events between two hashes:\n{export}");
    let file = site.folder.path().join("audit.jsonl");
    let verify = |text: &str| {
        std::fs::write(&file, text).unwrap();
        // Needs no node.
        run_alone(&["audit", "verify", "--file", file.to_str().unwrap()])
    };
    assert_eq!(verify(&export).ok(), "3 events in 1 group are complete and unchanged\n");
    let edited = verify(&export.replacen("alice", "mallory", 1));
    edited.fails(Exit::Failed, "the export is damaged: 1 fault found", "");
    assert_eq!(edited.stdout, "line 5: one or more were changed in group g0: events 1 to 3\n");
    let cut: String =
        export.lines().filter(|line| !line.contains("\"seq\":2")).flat_map(|line| [line, "\n"]).collect();
    assert!(verify(&cut).stdout.contains("missing in group"), "a removed line is found");
    run_alone(&["audit", "verify", "--file", "/nowhere"]).fails(Exit::Failed, "cannot read /nowhere", "");
}

#[test]
fn export_and_tail_continue_after_a_lost_connection() {
    let site = site(3);
    let busy = || ApiError::new(ErrorCode::Busy, "the node is starting");
    // A refusal that cannot pass ends commands that otherwise have no end.
    let denied = || ApiError::new(ErrorCode::Denied, "enough");
    site.fleet.fail("export_events", [busy()]);
    let export = site.run(&["audit", "export"]);
    assert_eq!(export.ok().lines().count(), 5);
    assert!(export.stderr.contains("the node is starting; trying again"), "{}", export.stderr);
    let calls = site.fleet.calls();
    let after =
        [r#"export_events None false"#, r#"export_events None false"#, r#"export_events Some("0.3") false"#];
    assert_eq!(calls[calls.len() - 3..], after);

    site.fleet.fail("watch_events", [busy(), denied()]);
    let tail = site.run(&["audit", "tail", "--format", "json"]);
    tail.fails(Exit::Denied, "enough", "");
    let ids: Vec<String> = tail
        .stdout
        .lines()
        .map(|line| {
            serde_json::from_str::<serde_json::Value>(line).unwrap()["id"].as_str().unwrap().to_owned()
        })
        .collect();
    assert_eq!(ids, ["e-0-1", "e-0-2", "e-0-3"], "oldest first, each once");
    assert_eq!(site.fleet.calls().last().unwrap(), r#"watch_events Some("0.3")"#);
}
