//! The cache, with the Redis clients that people use.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::process::Command;
use std::time::Duration;

use longshore_tests::cli::Running;
use longshore_tests::tools::{Tool, have, redis_clients};
use longshore_tests::{Fleet, Peer, eventually, machine, measuring};
use rustix::process::Signal;
use serde_json::Value;

pub(super) const PORT: u16 = 7401;
pub(super) const TIMEOUT: Duration = Duration::from_secs(60);

pub(super) fn host(peer: &Peer) -> String {
    peer.spec.listen.ip().to_string()
}

/// Runs a program, which must succeed, and returns its output.
pub(super) fn run(command: &mut Command) -> String {
    let ended = command.output().expect("the program starts");
    let (out, error) = (String::from_utf8_lossy(&ended.stdout), String::from_utf8_lossy(&ended.stderr));
    assert!(ended.status.success(), "{command:?} failed: {out}\n{error}");
    out.into_owned()
}

pub(super) fn script(name: &str) -> String {
    format!("{}/clients/{name}", env!("CARGO_MANIFEST_DIR"))
}

/// Waits until the map of each node names all nodes.
pub(super) fn wait_slots_spread(fleet: &Fleet) {
    fleet.wait_ring_settled();
    fleet.wait_leaders_balanced();
    let size = format!("cluster_size:{}\r\n", fleet.peers.len());
    for peer in &fleet.peers {
        eventually("all nodes to be in the map", TIMEOUT, || {
            talk_at(peer, PORT + 1, b"CLUSTER INFO\r\nQUIT\r\n").contains(&size)
        });
    }
}

#[test]
fn clients_of_redis_use_the_fleet_as_their_cache() {
    if !have(Tool::Redis) {
        return;
    }
    let _machine = machine::lock_shared();
    let fleet = Fleet::of(3, "redis");
    wait_slots_spread(&fleet);
    let folder = redis_clients().expect("the test has checked for `Tool::Redis`");
    let (one, two) = (host(&fleet.peers[0]), host(&fleet.peers[1]));
    let mut python = Command::new(folder.join("bin/python"));
    let seen = run(python.arg(script("redis_py.py")).arg(&one).arg(PORT.to_string()).arg(&two));
    assert!(seen.starts_with("redis-py 8."), "{seen}");
    let mut node = Command::new("node");
    node.env("NODE_PATH", folder.join("node_modules"));
    let seen = run(node.arg(script("ioredis.js")).arg(&two).arg(PORT.to_string()));
    assert!(seen.starts_with("ioredis 6."), "{seen}");

    assert_eq!(
        run(Command::new("php").arg(script("phpredis.php")).arg(&one).arg(PORT.to_string())),
        "phpredis\n"
    );

    let cli = |words: &[&str]| {
        let mut command = Command::new("redis-cli");
        run(command
            .args([
                "-h",
                &one,
                "-p",
                &PORT.to_string(),
                "--user",
                "shop",
                "--pass",
                "any",
                "--no-auth-warning",
            ])
            .args(words))
    };
    assert_eq!(cli(&["SET", "cart:17", "{\"items\":3}", "EX", "3600"]), "OK\n");
    assert_eq!(cli(&["GET", "cart:17"]), "{\"items\":3}\n");
    // The same key, by the command of the product.
    let got = fleet.peers[2].cli(["cache", "get", "shop", "cart:17"]).run();
    assert_eq!(got.stdout, "{\"items\":3}", "{got}");
    assert!(cli(&["--scan", "--pattern", "cart:*"]).contains("cart:17"));

    // A namespace with a limit stays within it, and its newest keys are there.
    fleet.peers[0].cli(["cache", "ns", "create", "pages", "--max-bytes", "16MiB"]).run().ok();
    let port = PORT.to_string();
    let benchmark = |options: &str| {
        let mut command = Command::new("redis-benchmark");
        run(command.args(["-h", &one, "-p", &port, "-P", "16", "--csv"]).args(options.split(' ')))
    };
    benchmark("--user pages -a any -t set -n 100000 -r 1000000 -d 200");
    let view = fleet.peers[1].cli(["cache", "ns", "inspect", "pages", "--format", "json"]).run();
    let view: Value = serde_json::from_str(&view.stdout).expect("it prints JSON");
    let (keys, bytes) = (view["keys"].as_u64().expect("a number"), view["bytes"].as_u64().expect("a number"));
    assert!(keys > 10_000 && bytes <= 16 << 20, "{view}");

    let seen = benchmark("-t ping,set,get,incr,mset -n 2000 -r 1000");
    assert_eq!(seen.lines().filter(|line| !line.contains("\"test\"")).count(), 6, "{seen}");
}

/// The largest gap between acknowledged writes when a host dies.
const GAP_MAX: Duration = Duration::from_secs(1);

#[test]
fn acknowledged_writes_survive_the_death_of_a_host() {
    if !have(Tool::Redis) {
        return;
    }
    let _machine = measuring::lock_machine();
    let mut fleet = Fleet::of(3, "redis-kill");
    fleet.wait_ring_settled();
    fleet.wait_leaders_balanced();
    let folder = redis_clients().expect("the test has checked for `Tool::Redis`");
    let mut python = Command::new(folder.join("bin/python"));
    python.arg(script("failover.py")).args([host(&fleet.peers[1]), PORT.to_string(), host(&fleet.peers[2])]);
    let writing = Running::start(python);
    eventually("the clients to write", TIMEOUT, || writing.stdout().contains("writing"));
    fleet.peers[0].kill9();
    writing.signal(Signal::USR1);
    let ended = writing.wait(TIMEOUT);
    let gap = ended.ok().lines().last().and_then(|line| line.parse().ok()).expect("it prints a number");
    let gap = Duration::from_millis(gap);
    println!("largest gap between acknowledged writes of 8 clients: {:.2} s", gap.as_secs_f64());
    measuring::assert_within(gap, GAP_MAX);
}

/// Sends bytes, and returns what comes back until the other end closes the connection.
pub(super) fn talk(peer: &Peer, bytes: &[u8]) -> String {
    talk_at(peer, PORT, bytes)
}

pub(super) fn talk_at(peer: &Peer, port: u16, bytes: &[u8]) -> String {
    let mut stream = TcpStream::connect((host(peer), port)).expect("the cache accepts connections");
    stream.set_read_timeout(Some(TIMEOUT)).expect("a time limit can be set");
    stream.write_all(bytes).expect("the cache reads");
    let mut seen = Vec::new();
    stream.read_to_end(&mut seen).expect("the cache closes the connection after QUIT");
    String::from_utf8_lossy(&seen).into_owned()
}

/// Each command gets one reply, whatever the others are. Otherwise a client would take the reply to
/// one command for that to the next.
#[test]
fn every_command_gets_one_reply() {
    let _machine = machine::lock_shared();
    let fleet = Fleet::of(1, "replies");
    fleet.wait_ring_settled();
    let peer = &fleet.peers[0];
    let large = format!("*3\r\n$3\r\nSET\r\n$1\r\nk\r\n${}\r\n{}\r\n", 9 << 20, "x".repeat(9 << 20));
    let commands = [
        ("SET a 1\r\n", "+OK"),
        ("AUTH bad/name x\r\n", "-WRONGPASS"),
        ("HELLO 9\r\n", "-NOPROTO"),
        ("NOSUCH a b\r\n", "-ERR unknown command 'NOSUCH'"),
        ("GET\r\n", "-ERR wrong number"),
        (&large, "-ERR a command has at most"),
        ("\r\n", ""),
        ("INCR a\r\n", ":2"),
        ("MGET a none\r\n", "*2"),
        ("SELECT 1\r\n", "-ERR DB index"),
        ("GET a\r\n", "-ERR not run"),
        ("QUIT\r\n", "+OK"),
        ("PING\r\n", ""),
    ];
    let sent: String = commands.iter().map(|(command, _)| *command).collect();
    let seen = talk(peer, sent.as_bytes());
    let mut lines = seen.lines().filter(|line| !["$1", "2", "$-1"].contains(line));
    for (command, expected) in commands.iter().filter(|(_, expected)| !expected.is_empty()) {
        let line = lines.next().unwrap_or_default();
        assert!(line.starts_with(expected), "{}: {line}", &command[..command.len().min(40)]);
    }
    assert_eq!(lines.next(), None, "nothing is answered after QUIT");
    let broken = talk(peer, b"PING\r\n*1\r\nPING\r\nPING\r\n");
    assert_eq!(broken, "+PONG\r\n-ERR Protocol error: expected '$', got 'P'\r\n");
}
