//! CPU time and memory of an idle fleet.

use std::time::Duration;

use hyper::Method;
use longshore_tests::cli::Cli;
use longshore_tests::docker_hosts::DockerHosts;
use longshore_tests::tools::{Tool, have};
use longshore_tests::users::{PORT_TIMEOUT, is_tls_port_open};
use longshore_tests::wait::{Stopwatch, pause};
use longshore_tests::{Fleet, eventually, measuring, procfs};

/// In a benchmark run, CPU time is measured over several windows, and the lowest result counts:
/// other load on the machine can make the same work more expensive (cold caches, a lower clock
/// rate), but never cheaper. A normal test run measures one window.
const WINDOWS: usize = 4;
const WINDOW: Duration = Duration::from_secs(10);
/// Sets the number of groups. `scripts/bench idle` also measures 256 groups, which take a minute to
/// spread over three nodes.
const GROUPS_VARIABLE: &str = "LONGSHORE_IDLE_GROUPS";

/// The targets for each node, on a machine that does nothing else (`scripts/bench idle`): the share
/// of one core, and bytes of memory.
struct IdleBudget {
    groups: u32,
    cpu: f64,
    resident_bytes: u64,
}

const TARGETS: [IdleBudget; 2] = [
    IdleBudget { groups: 32, cpu: 0.015, resident_bytes: 80 << 20 },
    IdleBudget { groups: 256, cpu: 0.03, resident_bytes: 200 << 20 },
];

impl IdleBudget {
    /// The limit that fails the test. The same work has cost up to a third more on an otherwise
    /// idle machine, and several times as much on a busy one.
    fn cpu_max(&self) -> f64 {
        if measuring::is_benchmark() { 1.5 * self.cpu } else { 10.0 * self.cpu }
    }

    fn resident_bytes_max(&self) -> u64 {
        self.resident_bytes * 5 / 4
    }
}

/// What the binary counts as outside benchmarks. That of the tests is unoptimised, and the kernel
/// maps 65 to 80 MiB of it, depending on its page cache.
const BINARY_BYTES: u64 = 55 << 20;

fn counted_bytes(pid: u32) -> u64 {
    if measuring::is_benchmark() {
        procfs::resident_bytes(pid)
    } else {
        procfs::anonymous_bytes(pid) + BINARY_BYTES
    }
}

/// The share of a core that each node uses, and the bytes of its memory, over one window.
pub(crate) fn use_of_nodes(fleet: &Fleet, window: Duration) -> Vec<(f64, u64)> {
    use_of_nodes_while(fleet, window, window, || {})
}

/// The same while `act` is called at intervals.
fn use_of_nodes_while(fleet: &Fleet, window: Duration, every: Duration, act: impl Fn()) -> Vec<(f64, u64)> {
    let used = || -> Vec<Duration> { fleet.peers.iter().map(|peer| procfs::cpu_time(peer.pid())).collect() };
    let (before, watch) = (used(), Stopwatch::start());
    while watch.elapsed() < window {
        act();
        pause(every.min(window.saturating_sub(watch.elapsed())));
    }
    let (after, elapsed) = (used(), watch.elapsed());
    let shares = before.iter().zip(after).map(|(before, after)| (after - *before).as_secs_f64());
    let shares = shares.map(|share| share / elapsed.as_secs_f64());
    shares.zip(fleet.peers.iter().map(|peer| procfs::resident_bytes(peer.pid()))).collect()
}

#[test]
fn an_idle_fleet_uses_little_cpu_and_memory() {
    let _machine = measuring::lock_machine();
    let groups = measuring::number(GROUPS_VARIABLE, 32);
    let target = TARGETS.iter().find(|target| target.groups == groups);
    let target = target.expect("there is a target for this number of groups");
    let fleet = Fleet::with_ring(3, "idle", groups, 3);
    // Balancing the leaders is the last thing that the fleet does by itself.
    fleet.wait_leaders_balanced();
    fleet.wait_groups_quiescent();
    let mut shares = vec![f64::INFINITY; fleet.peers.len()];
    let windows = if measuring::is_benchmark() { WINDOWS } else { 1 };
    for _ in 0..windows {
        for (share, (used, _)) in shares.iter_mut().zip(use_of_nodes(&fleet, WINDOW)) {
            *share = share.min(used);
        }
    }
    let mut exceeded = Vec::new();
    for (index, peer) in fleet.peers.iter().enumerate() {
        let share = shares[index];
        let resident_bytes = counted_bytes(peer.pid());
        let line = format!(
            "{}, {groups} groups: {:.2} % of a core (target {:.1}, limit {:.2}), {:.1} MiB \
             resident (target {}, limit {})",
            peer.name(),
            share * 100.0,
            target.cpu * 100.0,
            target.cpu_max() * 100.0,
            resident_bytes as f64 / f64::from(1 << 20),
            target.resident_bytes >> 20,
            target.resident_bytes_max() >> 20
        );
        println!("{line}");
        if share > target.cpu_max() || resident_bytes > target.resident_bytes_max() {
            exceeded.push(line);
        }
    }
    fleet.wait_settled();
    assert!(exceeded.is_empty(), "{exceeded:#?}");
}

#[test]
fn scraping_and_watching_an_idle_fleet_costs_little_and_wakes_no_group() {
    /// The share of a core of the node that is asked.
    const CPU_MAX: f64 = 0.015;
    /// The same for one viewer of the dashboard.
    const VIEWER_CPU_MAX: f64 = 0.01;
    /// As often as Prometheus usually asks.
    const SCRAPE_INTERVAL: Duration = Duration::from_secs(15);
    let _machine = measuring::lock_machine();
    let fleet = Fleet::of(3, "idle-scraped");
    fleet.wait_leaders_balanced();
    fleet.wait_groups_quiescent();
    let get = |path: &str| {
        let reply = fleet.peers[0].http().send(Method::GET, path, &[], None).expect("an answer");
        assert_eq!(reply.status, 200, "{path}");
        reply.text()
    };
    let scrape = || ["p1", "p2", "p3"].map(|node| get(&format!("/v1/nodes/{node}/metrics")));
    let resting = || {
        let line = |text: String| {
            text.lines().find(|line| line.starts_with("longshore_groups_resting ")).map(str::to_owned)
        };
        scrape().map(line)
    };
    let at_first = resting();
    let rounds = if measuring::is_benchmark() { WINDOWS } else { 1 };
    let window = if measuring::is_benchmark() { SCRAPE_INTERVAL } else { Duration::from_secs(2) };
    // The lowest of each, as above.
    let (mut alone, mut scraped, mut watched) = (f64::INFINITY, f64::INFINITY, f64::INFINITY);
    for _ in 0..rounds {
        alone = alone.min(use_of_nodes(&fleet, window)[0].0);
        scraped = scraped.min(use_of_nodes_while(&fleet, window, window, || drop(scrape()))[0].0);
        let look = || drop(get("/v1/overview"));
        watched = watched.min(use_of_nodes_while(&fleet, window, Duration::from_secs(1), look)[0].0);
    }
    println!(
        "idle: {:.2} % of a core; scraped every 15 s: {:.2} %; with a viewer of the dashboard: {:.2} %",
        alone * 100.0,
        scraped * 100.0,
        watched * 100.0
    );
    assert_eq!(resting(), at_first, "no group woke up");
    if measuring::is_benchmark() {
        assert!(scraped <= 1.5 * CPU_MAX && watched - alone <= VIEWER_CPU_MAX, "{scraped} {watched} {alone}");
    }
}

/// Opens or closes what users need on the first node: port 7443, and two sockets of the gateway.
fn serve_users(fleet: &Fleet, serve: bool) {
    const USERS: [&str; 2] = ["alice", "bob"];
    let peer = &fleet.peers[0];
    let data_dir = ["--data-dir", peer.spec.data_dir.to_str().expect("UTF-8"), "gateway"];
    let gateway = |args: &[&str]| drop(Cli::new(data_dir.iter().chain(args).copied()).run().ok().to_owned());
    for user in USERS {
        if serve {
            fleet.admin(&["access", "user", "add", user, "--role", "developer"]);
            gateway(&["install", "--name", user, "--user", user]);
        } else {
            gateway(&["uninstall", "--name", user]);
            fleet.admin(&["access", "user", "rm", user]);
        }
    }
    eventually("the port to open or close", PORT_TIMEOUT, || is_tls_port_open(peer) == serve);
    fleet.wait_groups_quiescent();
}

#[test]
fn sockets_for_users_cost_nothing_while_idle() {
    /// The share of a core that the measurement can tell from nothing.
    const CPU_MAX: f64 = 0.001;
    const RESIDENT_BYTES_MAX: i64 = 2 << 20;
    if !have(Tool::Docker) {
        return;
    }
    let _machine = measuring::lock_machine();
    let (rounds, window) =
        if measuring::is_benchmark() { (2 * WINDOWS + 1, WINDOW) } else { (1, Duration::from_secs(1)) };
    let hosts = DockerHosts::start(1).expect("an engine");
    let fleet = Fleet::with(3, "idle-sockets", |spec| {
        if spec.name == "p1" { spec.docker(format!("unix://{}", hosts.socket(0).display())) } else { spec }
    });
    fleet.wait_leaders_balanced();
    // The first change of users costs memory, whether there are sockets or not.
    serve_users(&fleet, true);
    let (mut cpu, mut bytes) = (Vec::new(), Vec::new());
    for _ in 0..rounds {
        serve_users(&fleet, false);
        let (cpu_without, bytes_without) = use_of_nodes(&fleet, window)[0];
        serve_users(&fleet, true);
        let (cpu_with, bytes_with) = use_of_nodes(&fleet, window)[0];
        cpu.push(cpu_with - cpu_without);
        bytes.push(bytes_with as i64 - bytes_without as i64);
    }
    cpu.sort_unstable_by(f64::total_cmp);
    bytes.sort_unstable();
    let (more_cpu, more_bytes) = (cpu[cpu.len() / 2], bytes[bytes.len() / 2]);
    println!(
        "idle with port 7443 and two sockets of the gateway, beside without: {:+.2} % of a core, \
         {:+.2} MiB (medians of {rounds} pairs)",
        more_cpu * 100.0,
        more_bytes as f64 / f64::from(1 << 20)
    );
    assert!(more_bytes <= RESIDENT_BYTES_MAX, "{bytes:?}");
    assert!(!measuring::is_benchmark() || more_cpu <= CPU_MAX, "{cpu:?}");
}
