//! What the gateway for Docker's own clients costs: requests through it, beside the same requests
//! to the engine's own socket.
//!
//! `scripts/bench gateway` sends many more and enforces the targets.

use std::path::{Path, PathBuf};

use hyper::{Method, StatusCode};
use longshore_tests::cli::Cli;
use longshore_tests::connection::Connection;
use longshore_tests::docker_hosts::DockerHosts;
use longshore_tests::tools::{Tool, have};
use longshore_tests::{Fleet, Peer, measuring};

/// The limit for reads: how much more the median may be, in milliseconds.
const READ_MAX_MS: f64 = 0.3;
/// The same for changes, beyond one entry of the log.
const CHANGE_MAX_MS: f64 = 0.5;

/// Without limits that the measurement would reach.
const POLICY: &str = "format = 1
[images]
default = \"allow\"
[references]
literal_hosts = \"allow\"
[limits]
operations = \"1000/s\"
";

/// Opens a socket for a new developer.
fn install(peer: &Peer) -> PathBuf {
    peer.cli(["access", "user", "add", "alice", "--role", "developer"]).run().ok();
    let data_dir = &peer.spec.data_dir;
    let command = ["gateway", "install", "--name", "alice", "--user", "alice"];
    Cli::new(["--data-dir", data_dir.to_str().expect("UTF-8")].iter().chain(&command)).run().ok();
    data_dir.join("run/gateway/alice.sock")
}

/// Milliseconds of some requests, by where they went.
#[derive(Default)]
struct Times {
    directly: Vec<f64>,
    gateway: Vec<f64>,
    /// One entry of the log.
    entry: Vec<f64>,
}

/// The 5th, 50th and 95th percentile. The first is what a busy machine disturbs least.
fn percentiles(times: &mut [f64]) -> [f64; 3] {
    times.sort_unstable_by(f64::total_cmp);
    [5, 50, 95].map(|percent| times[(times.len() * percent).div_ceil(100) - 1])
}

/// Creates a container and removes it again, without counting the removal.
fn create(through: &mut Connection, cleaner: &mut Connection, image: &str) -> f64 {
    let body = serde_json::json!({ "Image": image, "Cmd": ["true"] }).to_string();
    let (reply, took) = through.send(Method::POST, "/v1.41/containers/create", &body);
    assert_eq!(reply.status, StatusCode::CREATED, "{}", reply.text());
    let created: serde_json::Value = serde_json::from_slice(&reply.body).expect("JSON");
    let path = format!("/v1.41/containers/{}", created["Id"].as_str().expect("an id"));
    assert!(cleaner.send(Method::DELETE, &path, "").0.status.is_success());
    took.as_secs_f64() * 1e3
}

fn read(through: &mut Connection) -> f64 {
    let (reply, took) = through.send(Method::GET, "/v1.41/containers/json?all=1", "");
    assert_eq!(reply.status, StatusCode::OK, "{}", reply.text());
    took.as_secs_f64() * 1e3
}

fn write_entry(node: &mut Connection, number: u32) -> f64 {
    let path = format!("/v1/keys/gateway/k{}", number % 100);
    let (reply, took) = node.send(Method::PUT, &path, "256");
    assert!(reply.status.is_success(), "{}", reply.text());
    took.as_secs_f64() * 1e3
}

fn connect(engine: &Path, gateway: &Path, node: &Peer) -> [Connection; 3] {
    [engine, gateway, &node.socket()].map(Connection::open)
}

#[test]
fn requests_through_the_gateway_take_little_longer() {
    if !have(Tool::Docker) {
        return;
    }
    let _machine = measuring::lock_machine();
    let reads = measuring::number("LONGSHORE_GATEWAY_READS", 100);
    let changes = measuring::number("LONGSHORE_GATEWAY_CHANGES", 10);
    let hosts = DockerHosts::start(1).expect("an engine");
    let socket = hosts.socket(0);
    let fleet = Fleet::with(3, "gateway-cost", |spec| {
        if spec.name == "p1" { spec.docker(format!("unix://{}", socket.display())) } else { spec }
    });
    let image = hosts.small_image().to_string();
    let policy = fleet.sandbox.path("policy.toml");
    std::fs::write(&policy, POLICY).expect("the folder is writable");
    fleet.admin(&["policy", "set", policy.to_str().expect("UTF-8")]);
    fleet.admin(&["op", "pull", &image, "--on", "p1"]);
    let gateway = install(&fleet.peers[0]);
    let [mut engine, mut gateway, mut node] = connect(socket, &gateway, &fleet.peers[0]);
    let mut cleaner = Connection::open(socket);
    // Warm-up, which also gives the list something to show.
    for number in 0..5 {
        let body = serde_json::json!({ "Image": image }).to_string();
        let created = engine.send(Method::POST, &format!("/v1.41/containers/create?name=c{number}"), &body);
        assert_eq!(created.0.status, StatusCode::CREATED, "{}", created.0.text());
        create(&mut gateway, &mut cleaner, &image);
        write_entry(&mut node, number);
    }
    let (mut read_times, mut change_times) = (Times::default(), Times::default());
    for _ in 0..reads {
        read_times.directly.push(read(&mut engine));
        read_times.gateway.push(read(&mut gateway));
    }
    for number in 0..changes {
        change_times.directly.push(create(&mut engine, &mut cleaner, &image));
        change_times.gateway.push(create(&mut gateway, &mut cleaner, &image));
        change_times.entry.push(write_entry(&mut node, number));
    }
    let [directly, through] = [&mut read_times.directly, &mut read_times.gateway].map(|t| percentiles(t));
    let read_cost = through[1] - directly[1];
    println!(
        "{reads} times `containers/json`, p5, p50 and p95 in ms: engine {directly:.2?}, gateway \
         {through:.2?}; {read_cost:.2} ms more (p50)"
    );
    let Times { directly, gateway, entry } = &mut change_times;
    let [directly, through, entry] = [directly, gateway, entry].map(|times| percentiles(times));
    let change_cost = through[1] - directly[1];
    println!(
        "{changes} times `containers/create`: engine {directly:.2?}, gateway {through:.2?}; \
         {change_cost:.2} ms more (p50), of which one \
         entry of the log is {:.2}",
        entry[1]
    );
    if measuring::is_benchmark() {
        assert!(read_cost <= READ_MAX_MS, "{read_cost}");
        assert!(change_cost <= entry[1] + CHANGE_MAX_MS, "{change_cost}");
    }
}
