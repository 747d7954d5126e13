//! The dashboard in Chromium: of a fleet that is healthy, one that has lost a host, and one of 200
//! hosts.

use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use hyper::Method;
use longshore_tests::tools::{Tool, browser_python, have};
use longshore_tests::{Fleet, Stopwatch, eventually_value, machine, measuring};
use serde_json::{Value, json};

const TIMEOUT: Duration = Duration::from_secs(60);
/// The target for the first view of 200 hosts, in ms. Only benchmarks check it.
const FIRST_VIEW_MAX_MS: f64 = 300.0;

/// Opens the dashboard of a peer, and returns what `dashboard.py` prints.
/// `LONGSHORE_TEST_PICTURES`: a folder for its pictures.
fn look(fleet: &Fleet, hosts: usize, name: &str, document: Option<&Path>) -> Value {
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/browser/dashboard.py");
    let url = format!("http://{}/ui/", fleet.peers[0].spec.listen);
    let folder = std::env::var_os("LONGSHORE_TEST_PICTURES").map_or(fleet.sandbox.path(""), Into::into);
    let mut command = Command::new(browser_python().expect("the test has checked for `Tool::Browser`"));
    command.arg(script).arg(url).arg(hosts.to_string()).arg(folder).arg(name).args(document);
    let ended = command.output().expect("Python starts");
    assert!(ended.status.success(), "{}", String::from_utf8_lossy(&ended.stderr));
    let seen: Value = serde_json::from_slice(&ended.stdout).expect("it prints JSON");
    assert_eq!(seen["problems"], json!([]), "errors in the browser");
    assert_eq!(seen["width_at_320"], 320, "the page fits a narrow screen");
    assert_eq!(seen["partitions"], 256);
    let focused = seen["focused"].as_str().expect("a class");
    assert!(focused.split(' ').any(|class| class == "host"), "the keyboard reaches a host: {seen}");
    seen
}

#[test]
fn dashboard_shows_a_healthy_fleet_and_which_host_it_lost() {
    if !have(Tool::Browser) {
        return;
    }
    let _machine = machine::lock_shared();
    let mut fleet = Fleet::of(3, "dashboard");
    fleet.wait_ring_settled();
    fleet.wait_leaders_balanced();
    let seen = look(&fleet, 3, "healthy", None);
    assert!(seen["summary"].as_str().unwrap().starts_with("All is well"), "{seen}");
    assert!(seen["cost"].as_str().unwrap().starts_with("If it dies: "), "{seen}");
    let dimmed = seen["dimmed"].as_u64().expect("a number");
    assert!((1..256).contains(&dimmed), "the ring shows the part of one host: {seen}");
    fleet.peers[2].kill9();
    eventually_value("the peers to notice it", TIMEOUT, || {
        let health = fleet.peers[0].cli(["health"]).run();
        if health.stdout.contains("incident: p3 does not respond") { Ok(()) } else { Err(health.to_string()) }
    });
    // The document is built once a second.
    eventually_value("the dashboard to show it", TIMEOUT, || {
        let page = fleet.peers[0].http().send(Method::GET, "/v1/overview", &[], None);
        let page = page.map_err(|error| error.to_string())?.text();
        if page.contains(r#""incident":{"#) { Ok(()) } else { Err("not yet".to_owned()) }
    });
    eventually_value("the dashboard to tell when", TIMEOUT, || {
        let page = fleet.peers[0].http().send(Method::GET, "/v1/overview", &[], None);
        let page: Value =
            page.map_err(|error| error.to_string())?.parse().map_err(|error| error.to_string())?;
        let events = page["events"].as_array().expect("a list");
        let has = events.iter().any(|event| event["what"] == "p3 does not respond");
        if has { Ok(()) } else { Err(format!("{events:?}")) }
    });
    let seen = look(&fleet, 3, "lost", None);
    assert!(seen["summary"].as_str().unwrap().starts_with("p3 does not respond"), "{seen}");
    assert!(seen["incident"].as_str().unwrap().contains("longshore node rm p3"), "{seen}");
    assert!(!seen["to_do"].as_str().unwrap().contains("p3"), "{seen}");
}

/// A browser opens six connections to a server at most. Pages that keep theirs would block the
/// seventh.
#[test]
fn ten_tabs_all_get_answers_and_do_not_delay_the_end_of_the_node() {
    if !have(Tool::Browser) {
        return;
    }
    let _machine = machine::lock_shared();
    let mut fleet = Fleet::of(1, "tabs");
    fleet.wait_ring_settled();
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/browser/tabs.py");
    let url = format!("http://{}/ui/", fleet.peers[0].spec.listen);
    let mut browser = Command::new(browser_python().expect("the test has checked for `Tool::Browser`"))
        .args([script, &url, "10"])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .expect("Python starts");
    let mut line = String::new();
    let output = browser.stdout.take().expect("a pipe");
    BufReader::new(output).read_line(&mut line).expect("a line");
    let watch = Stopwatch::start();
    let code = fleet.peers[0].terminate(TIMEOUT);
    let took = watch.elapsed();
    // The script ends when its input does.
    drop(browser.stdin.take());
    assert!(browser.wait().expect("it ends").success());
    assert_eq!((line.trim(), code), ("10 tabs show hosts", 0));
    measuring::assert_within(took, Duration::from_secs(5));
}

/// The document of a fleet of 200 hosts with 10 containers each, made from that of three hosts.
fn many_hosts(page: &Value) -> Value {
    let mut page = page.clone();
    let containers: Vec<Value> = (0..10)
        .map(|number| {
            json!({ "name": format!("<img src=x onerror=alert({number})>"), "image": "<b>nginx</b>:1",
                              "state": ["running", "good"] })
        })
        .collect();
    let host = page["hosts"][0].clone();
    let hosts = (0..200).map(|number| {
        let mut host = host.clone();
        host["name"] = json!(format!("web-{number}"));
        host["containers"] = json!(containers);
        host
    });
    page["hosts"] = hosts.collect();
    for (number, slice) in page["ring"].as_array_mut().expect("slices").iter_mut().enumerate() {
        slice["leader"] = json!(number * 7 % 200);
    }
    page
}

#[test]
fn dashboard_of_200_hosts_appears_at_once_and_shows_names_as_text() {
    if !have(Tool::Browser) {
        return;
    }
    let _machine = measuring::lock_machine();
    let fleet = Fleet::of(3, "many-hosts");
    fleet.wait_ring_settled();
    let peer = &fleet.peers[0];
    let reply = peer.http().send(Method::GET, "/v1/overview", &[], None).expect("the document");
    let page: Value = serde_json::from_slice(&reply.body).expect("it is JSON");
    let document = fleet.sandbox.path("document.json");
    std::fs::write(&document, many_hosts(&page).to_string()).expect("a file");
    let mut times: Vec<f64> = (0..if measuring::is_benchmark() { 9 } else { 1 })
        .map(|_| look(&fleet, 200, "many", Some(&document))["first_view_ms"].as_f64().expect("a number"))
        .collect();
    times.sort_unstable_by(f64::total_cmp);
    println!("first view of 200 hosts with 2,000 containers after {times:.0?} ms");
    assert!(!measuring::is_benchmark() || times[times.len() / 2] <= FIRST_VIEW_MAX_MS, "{times:?}");
}

#[test]
fn unchanged_document_is_not_sent_again_and_the_page_runs_nothing_from_elsewhere() {
    let _machine = machine::lock_shared();
    let fleet = Fleet::of(1, "overview");
    fleet.wait_ring_settled();
    let get = |path: &str, headers: &[(&str, &str)]| {
        fleet.peers[0].http().send(Method::GET, path, headers, None).expect("an answer")
    };
    let first = get("/v1/overview", &[]);
    let tag = first.headers["etag"].to_str().expect("text").to_owned();
    let again = get("/v1/overview", &[("if-none-match", &tag)]);
    // A second may have passed between the two.
    assert!(again.status == 304 && again.body.is_empty() || again.headers["etag"] != tag.as_str());
    let page = get("/ui/", &[]);
    assert!(page.headers["content-security-policy"].to_str().unwrap().starts_with("default-src 'self';"));
    assert_eq!((get("/ui", &[]).status.as_u16(), get("/ui/../secret", &[]).status.as_u16()), (308, 404));
    for file in ["app.js", "style.css", "icon.svg"] {
        assert!(page.text().contains(file) && get(&format!("/ui/{file}"), &[]).status == 200, "{file}");
    }
}
