//! Runs with a named volume on real engines: a run stays on the host that has its volume, even if
//! that host is drained or dies.

use std::time::Duration;

use hyper::Method;
use longshore_client::api::types::{CopyStateView, CopyView, NodeState, RunView};
use longshore_tests::cli::CommandOutput;
use longshore_tests::http::Http;
use longshore_tests::registry::UNLIMITED;
use longshore_tests::testbed::Testbed;
use longshore_tests::tools::{Tool, have};
use longshore_tests::wait::pause;
use longshore_tests::{eventually, eventually_value, machine, measuring};

const TIMEOUT: Duration = Duration::from_secs(60);
/// Longer than the fleet takes to replace a copy without a volume.
const REPLACED_WITHIN: Duration = Duration::from_secs(6);
/// Time limit of a command while the engine of another host hangs.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(1);
/// A shell script that adds a row to the volume, prints the number of rows, and runs until it
/// receives SIGTERM.
const COUNT_SCRIPT: &str =
    "echo row >> /d/rows; wc -l < /d/rows; trap 'exit 0' TERM; while true; do sleep 0.2; done";

/// A fleet of three with the run `db`.
struct Database {
    testbed: Testbed,
    /// Index of the host that has the volume.
    home: usize,
    /// Index of another host, through which the tests send their commands.
    other: usize,
}

impl Database {
    /// Starts the run without `--on`: a run stays on a named host in any case, volume or not.
    fn start(label: &str) -> Self {
        let testbed = Testbed::of(3, label, UNLIMITED);
        let image = testbed.registry.image(testbed.hosts.small_image()).clone();
        testbed.cli_pull(0, &["--strategy", "replicated"], &[&image]).ok();
        // Each group needs a replica on each host, because one host will die.
        testbed.fleet.wait_ring_settled();
        let image = image.to_string();
        let run = ["op", "run", "--name", "db", "--restart-on-failure", "-v", "data:/d", &image, "sh", "-c"];
        testbed.fleet.peers[0].cli(run.into_iter().chain([COUNT_SCRIPT])).run().ok();
        let mut database = Self { testbed, home: 0, other: 0 };
        database.home = database.testbed.fleet.index_of(&database.copy().node);
        database.other = (database.home + 1) % 3;
        database.wait_rows(1);
        database
    }

    fn cli(&self, args: &[&str]) -> CommandOutput {
        self.testbed.fleet.peers[self.other].cli(args.iter().copied()).run()
    }

    fn home_name(&self) -> String {
        self.testbed.fleet.peers[self.home].name().to_owned()
    }

    fn copy(&self) -> CopyView {
        let ended = self.cli(&["op", "runs", "--format", "json"]);
        let mut runs: Vec<RunView> = serde_json::from_str(ended.ok()).expect("`op runs` prints JSON");
        runs.remove(0).copies.remove(0)
    }

    /// Number of running containers on an engine; 0 if it does not answer.
    fn running(&self, engine: usize) -> usize {
        let http = Http::unix(self.testbed.hosts.socket(engine));
        let Ok(reply) = http.send(Method::GET, "/containers/json", &[], None) else { return 0 };
        let listed: serde_json::Value = serde_json::from_slice(&reply.body).expect("JSON");
        listed.as_array().expect("a list").len()
    }

    /// Waits until the container has printed this number of rows, which includes the row of its
    /// latest start.
    #[track_caller]
    fn wait_rows(&self, rows: usize) {
        eventually_value(&format!("the container to print {rows} rows"), TIMEOUT, || {
            let ended = self.cli(&["op", "logs", "db"]);
            let last = ended.stdout.lines().last().and_then(|line| line.trim().parse::<usize>().ok());
            if last == Some(rows) { Ok(()) } else { Err(ended.to_string()) }
        });
        self.assert_nowhere_else();
    }

    #[track_caller]
    fn assert_nowhere_else(&self) {
        for engine in (0..3).filter(|engine| *engine != self.home) {
            assert_eq!(
                self.running(engine),
                0,
                "the run was started on host {engine}, which does not have its volume"
            );
        }
    }

    /// Kills the node and the engine of the host, and checks that no other host takes over the run.
    fn kill_host(&mut self) {
        self.testbed.fleet.peers[self.home].kill9();
        self.testbed.hosts.kill(self.home).expect("the engine is killed");
        self.testbed.fleet.wait_node_state(self.other, &self.home_name(), NodeState::Failed, TIMEOUT);
        pause(REPLACED_WITHIN);
        self.assert_nowhere_else();
    }
}

#[test]
fn a_run_stays_with_its_volume_and_waits_for_its_host() {
    if !have(Tool::Docker) {
        return;
    }
    let _machine = machine::lock_shared();
    let mut db = Database::start("volume");
    let name = db.home_name();

    // Draining the host leaves the copy running there. If the container is removed, it is replaced
    // on the same host.
    let drained = db.cli(&["node", "drain", &name, "--deadline", "30s"]);
    let output = format!("{name} is drained, but for what stays with its volume: db (volume \"data\")\n");
    assert_eq!((drained.code, drained.stdout.as_str()), (5, output.as_str()), "{drained}");
    assert_eq!((db.copy().state, db.running(db.home)), (CopyStateView::Up, 1));
    let id = db.copy().container_id.expect("the copy is running");
    let socket = db.testbed.hosts.socket(db.home).to_owned();
    let removed = Http::unix(&socket).send(Method::DELETE, &format!("/containers/{id}?force=1"), &[], None);
    assert!(removed.expect("the engine answers").status.is_success());
    db.wait_rows(2);
    db.cli(&["node", "update", &name, "--availability", "active"]).ok();

    // If the host dies, the copy waits for it, and the fleet names the host.
    db.kill_host();
    let waits = format!("waiting for node {name}, which has volume \"data\"");
    let copy = db.copy();
    assert_eq!((copy.why.as_deref(), copy.waits_for.as_deref()), (Some(waits.as_str()), Some(name.as_str())));
    let status = db.cli(&["status"]);
    assert!(status.ok().contains(&format!("its data is only on {name}")), "{status}");
    assert!(!status.stdout.contains("node rm") && !status.stdout.contains("warnings"), "{status}");
    let json = db.cli(&["status", "--format", "json"]);
    assert!(json.ok().contains(&format!("db is waiting for node {name}")), "{json}");
    let kept =
        format!("{name} has volumes of runs, which could never run again without them: db (volume \"data\")");
    db.cli(&["node", "rm", &name, "--yes"]).fails(1, &[&kept], &["--force"]);

    // When the host returns, the container runs again with its old rows.
    db.testbed.hosts.restart(db.home).expect("the engine starts");
    db.testbed.fleet.peers[db.home].restart();
    db.wait_rows(3);
    assert_eq!(db.copy().waits_for, None);
}

#[test]
fn a_run_stays_down_if_its_volume_is_lost_with_a_removed_node() {
    if !have(Tool::Docker) {
        return;
    }
    let _machine = machine::lock_shared();
    let mut db = Database::start("gone");
    let name = db.home_name();
    let leaves = db.testbed.fleet.peers[db.home].cli(["leave", "--yes"]).run();
    leaves.fails(1, &["db (volume \"data\")"], &["--force"]);
    db.kill_host();
    let removed = db.cli(&["node", "rm", &name, "--force", "--yes"]);
    assert!(
        removed.ok().contains("down for good without a failover, with their volumes: db (volume \"data\")"),
        "{removed}"
    );
    pause(REPLACED_WITHIN);
    db.assert_nowhere_else();
    let lost = format!("volume \"data\" was lost with node {name}");
    // `op runs` asks every group. A group fails to answer until it has removed the node from its
    // members.
    let copy = eventually_value("all groups to list their runs", TIMEOUT, || {
        let ended = db.cli(&["op", "runs", "--format", "json"]);
        if ended.code == 0 { Ok(db.copy()) } else { Err(ended.to_string()) }
    });
    assert_eq!((copy.state, copy.why.as_deref()), (CopyStateView::Down, Some(lost.as_str())));
    // `status` waits only briefly for groups on other nodes, so the loss may be missing at first.
    let command = eventually_value("the status to report the lost volume", TIMEOUT, || {
        let status = db.cli(&["status"]);
        let command = status.ok().lines().find_map(|line| line.strip_prefix("    longshore rm "));
        command.map(|words| format!("rm {words}")).ok_or_else(|| status.to_string())
    });
    db.cli(&Vec::from_iter(command.split(' '))).ok();
}

#[test]
fn an_engine_that_hangs_does_not_delay_commands_for_other_hosts() {
    if !have(Tool::Docker) {
        return;
    }
    let _machine = measuring::lock_machine();
    let db = Database::start("hangs");
    let frozen = (db.home + 2) % 3;
    db.testbed.hosts.pause(frozen).expect("the engine is paused");
    eventually("the fleet to notice that the engine hangs", TIMEOUT, || {
        db.cli(&["op", "ps"]).stderr.contains("is shown as last seen")
    });
    for args in [&["op", "logs", "db"][..], &["op", "exec", "db", "--", "true"], &["op", "ps"]] {
        let ended = db.cli(args);
        ended.ok();
        measuring::assert_within(ended.took, COMMAND_TIMEOUT);
    }
    db.testbed.hosts.resume(frozen).expect("the engine is resumed");
}

#[test]
fn commands_wait_for_the_busy_engine_of_their_container() {
    if !have(Tool::Docker) {
        return;
    }
    let _machine = machine::lock_shared();
    let db = Database::start("busy");
    db.testbed.hosts.pause(db.home).expect("the engine is paused");
    let is_suspected = || db.cli(&["op", "ps"]).stderr.contains("is shown as last seen");
    eventually("the fleet to notice that the engine is slow", TIMEOUT, is_suspected);
    let commands = [&["op", "logs", "db"][..], &["op", "exec", "db", "--", "echo", "1"]];
    let waiting = commands.map(|args| db.testbed.fleet.peers[db.other].cli(args.iter().copied()).start());
    // Each listing takes as long as the first look of those commands.
    assert!((0..3).all(|_| is_suspected()));
    db.testbed.hosts.resume(db.home).expect("the engine is resumed");
    for command in waiting {
        assert_eq!(command.wait(TIMEOUT).ok().trim(), "1");
    }
}
