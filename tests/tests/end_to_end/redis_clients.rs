//! The cache as a cluster, over TLS, and with clients that connect again or misbehave.

use std::io::Write;
use std::net::TcpStream;
use std::process::Command;

use longshore_tests::cli::Running;
use longshore_tests::tools::{Tool, have, redis_clients};
use longshore_tests::{Fleet, Peer, eventually, machine};
use redis_rs::cluster::ClusterClient;
use redis_rs::{ConnectionLike, Value};
use rustix::process::Signal;

use crate::redis::{PORT, TIMEOUT, host, run, script, talk, talk_at, wait_slots_spread};

/// Commands on keys of one slot, each with its reply.
const COMMANDS: &str = "SET {t}a 1: OK; GET {t}a: 1; SET {t}a 2 NX: nil; SET {t}no 2 XX: nil; SET {t}a 2 GET: 1; \
    GETSET {t}a 3: 2; SETNX {t}a 5: 0; SETNX {t}b 5: 1; INCR {t}b: 6; INCRBY {t}b 4: 10; DECR {t}b: 9; \
    DECRBY {t}b 9: 0; APPEND {t}c ab: 2; STRLEN {t}c: 2; GETDEL {t}c: ab; EXISTS {t}c: 0; \
    MSET {t}d x {t}e y: OK; MGET {t}d {t}no {t}e: x nil y; TOUCH {t}d {t}e: 2; TYPE {t}d: string; \
    DEL {t}d {t}no: 1; UNLINK {t}e: 1; TTL {t}a: -1; PTTL {t}no: -2; EXPIRE {t}a 100: 1; \
    EXPIRE {t}a 50 GT: 0; PEXPIRE {t}a 60000: 1; PERSIST {t}a: 1; EXPIREAT {t}a 9999999999: 1; \
    PEXPIREAT {t}a 9999999999000: 1; GETEX {t}a PERSIST: 3; TTL {t}a: -1; SETEX {t}f 100 v: OK; \
    PSETEX {t}f 100000 v: OK; SET {t}f w KEEPTTL: OK; PERSIST {t}f: 1; EXPIRE {t}f -1: 1; DBSIZE: 2; \
    DEL {t}a {t}b {t}f: 2; PING: PONG";

fn shown(value: &Value) -> String {
    match value {
        Value::Nil => "nil".into(),
        Value::Okay => "OK".into(),
        Value::Int(number) => number.to_string(),
        Value::SimpleString(text) => text.clone(),
        Value::BulkString(text) => String::from_utf8_lossy(text).into_owned(),
        Value::Array(items) => items.iter().map(shown).collect::<Vec<_>>().join(" "),
        other => format!("{other:?}"),
    }
}

fn check_commands(connection: &mut dyn ConnectionLike) {
    for (line, expected) in COMMANDS.split("; ").filter_map(|pair| pair.split_once(": ")) {
        let mut command = redis_rs::Cmd::new();
        line.split(' ').for_each(|word| _ = command.arg(word));
        assert_eq!(command.query(connection).map(|reply| shown(&reply)).expect(line), expected, "{line}");
    }
}

/// What go-redis, lettuce and StackExchange.Redis send with a password or a name, and how each
/// reply must begin so that they go on.
const HANDSHAKES: [&[(&str, &str)]; 3] = [
    &[
        ("hello 3 auth go any", "%7"),
        ("client setinfo LIB-NAME go-redis(,go1.24)", "+OK"),
        ("client maint_notifications on", "-ERR unknown subcommand"),
        ("select 0", "+OK"),
        ("readonly", "+OK"),
        ("client setname go", "+OK"),
        ("command", "*"),
        ("cluster slots", "*"),
    ],
    &[("HELLO 3", "%7"), ("CLIENT SETINFO lib-name Lettuce", "+OK"), ("CLUSTER NODES", "$"), ("INFO", "$")],
    &[
        ("AUTH any", "+OK"),
        ("CLIENT SETNAME host(SE.Redis-v2.8)", "+OK"),
        ("CLIENT ID", ":"),
        ("CONFIG GET replica-read-only", "*2"),
        ("CONFIG GET databases", "*2"),
        ("INFO replication", "$"),
        ("INFO server", "$"),
        ("CLUSTER NODES", "$"),
        ("ECHO tracer", "$6"),
        ("SUBSCRIBE __Booksleeve_MasterChanged", "*3"),
    ],
];

fn check_handshakes(peer: &Peer) {
    for handshake in HANDSHAKES {
        // Marks where each reply begins.
        let sent: String = handshake.iter().map(|(line, _)| format!("ECHO @@\r\n{line}\r\n")).collect();
        let seen = talk_at(peer, PORT + 1, (sent + "QUIT\r\n").as_bytes());
        let replies: Vec<&str> = seen.split("$2\r\n@@\r\n").skip(1).collect();
        assert_eq!(replies.len(), handshake.len(), "{seen}");
        for ((line, expected), reply) in handshake.iter().zip(replies) {
            assert!(reply.starts_with(expected), "{line}: {reply}");
        }
    }
}

/// Replays what these clients have sent with their default options. The real ones went on after
/// the errors that are allowed here, which Redis 7.0 gives too.
fn replay_recordings(peer: &Peer) {
    const ALLOWED: [&str; 4] = [
        "-err unknown subcommand 'maint_notifications'",
        "-err unknown command 'sentinel'",
        "-err this instance has cluster support disabled",
        "-moved ",
    ];
    let folder =
        std::fs::read_dir(longshore_tests::binary::workspace().join("tests/data/redis-handshakes")).unwrap();
    let files = folder.map(|entry| entry.unwrap().path()).filter(|path| !path.ends_with(".gitattributes"));
    let files: Vec<_> = files.filter(|path| !path.ends_with("README.md")).collect();
    assert_eq!(files.len(), 30);
    for file in files {
        let is_plain = file.file_name().unwrap().to_string_lossy().contains("-plain");
        let sent = [std::fs::read(&file).unwrap(), b"QUIT\r\n".to_vec()].concat();
        let seen = talk_at(peer, if is_plain { PORT } else { PORT + 1 }, &sent).to_lowercase();
        let is_refusal =
            |line: &&str| line.starts_with('-') && !ALLOWED.iter().any(|ok| line.starts_with(ok));
        assert_eq!(seen.split("\r\n").find(is_refusal), None, "{}", file.display());
        assert!(seen.len() > 10 && seen.ends_with("+ok\r\n"), "{}: {seen}", file.display());
    }
}

#[test]
fn clients_of_a_cluster_are_sent_to_leaders_and_go_on_when_one_dies() {
    let _machine = machine::lock_shared();
    let mut fleet = Fleet::of(3, "cluster");
    wait_slots_spread(&fleet);
    let (first, at) = (&fleet.peers[0], host(&fleet.peers[0]));
    for protocol in ["resp2", "resp3"] {
        let url = |port| format!("redis://rs:any@{at}:{port}/?protocol={protocol}");
        check_commands(&mut redis_rs::Client::open(url(PORT)).unwrap().get_connection().unwrap());
        check_commands(&mut ClusterClient::new([url(PORT + 1)]).unwrap().get_connection().unwrap());
    }
    check_handshakes(first);
    replay_recordings(first);
    let gets: String = (0..30).map(|key| format!("GET k{key}\r\n")).collect();
    let seen = talk_at(first, PORT + 1, format!("{gets}MGET a b\r\nREADONLY\r\n{gets}QUIT\r\n").as_bytes());
    let (before, after) = seen.split_once("-CROSSSLOT").expect("a and b are in different slots");
    let moved = format!(" {}:{}\r\n", host(&fleet.peers[1]), PORT + 1);
    assert!(before.contains(&moved) && before.contains("$-1") && !after.contains("MOVED"), "{seen}");

    let Some(folder) = redis_clients() else { return };
    let (mut python, mut node) = (Command::new(folder.join("bin/python")), Command::new("node"));
    python.arg(script("reconnect.py"));
    node.env("NODE_PATH", folder.join("node_modules")).arg(script("reconnect.js"));
    let clients = [python, node].map(|mut command| {
        command.args([&at, &PORT.to_string()]);
        Running::start(command)
    });
    let until = |line: &str| {
        for client in &clients {
            eventually(line, TIMEOUT, || client.stdout().contains(line) || !client.stderr().is_empty());
            assert_eq!(client.stderr(), "");
        }
    };
    until("counting");
    fleet.peers[0].kill9();
    clients.iter().for_each(|client| client.signal(Signal::USR1));
    until("gone on");
    fleet.peers[0].restart();
    clients.iter().for_each(|client| client.signal(Signal::USR1));
    clients.into_iter().for_each(|client| _ = client.wait(TIMEOUT).ok());
}

#[test]
fn tests_of_redis_py_pass() {
    let Some(folder) = redis_clients() else { return };
    let _machine = machine::lock_shared();
    let fleet = Fleet::of(1, "suite");
    fleet.wait_ring_settled();
    let mut python = Command::new(folder.join("bin/python"));
    let seen = run(python
        .arg(script("redis_py_suite.py"))
        .arg(&folder)
        .arg(format!("{}:{PORT}", host(&fleet.peers[0]))));
    println!("{}", seen.lines().last().expect("it prints a summary"));
}

pub(super) fn resident_mib(peer: &Peer) -> u64 {
    let status = std::fs::read_to_string(format!("/proc/{}/status", peer.pid())).expect("the node runs");
    let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:")).expect("Linux tells it");
    line.trim().trim_end_matches(" kB").parse::<u64>().expect("it is a number") >> 10
}

#[test]
fn clients_that_read_nothing_take_bounded_memory() {
    const CLIENTS: u64 = 100;
    let _machine = machine::lock_shared();
    let fleet = Fleet::of(1, "deaf");
    let peer = &fleet.peers[0];
    // Each read decompresses the value into memory of its own.
    peer.cli(["cache", "ns", "create", "default"]).run().ok();
    let set = format!("*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$1000000\r\n{}\r\nQUIT\r\n", "x".repeat(1_000_000));
    assert_eq!(talk(peer, set.as_bytes()), "+OK\r\n+OK\r\n");
    let before = resident_mib(peer);
    let ask = |client| {
        let mut stream = TcpStream::connect((host(peer), PORT)).expect("the cache accepts connections");
        let gigabyte = if client % 2 == 0 {
            "GET k\r\n".repeat(1_000)
        } else {
            format!("MGET{}\r\n", " k".repeat(1_000))
        };
        stream.write_all(gigabyte.as_bytes()).expect("the cache reads");
        stream.peek(&mut [0]).expect("it begins to reply");
        stream
    };
    let _waiting: Vec<TcpStream> = (0..CLIENTS).map(ask).collect();
    assert_eq!(talk(peer, b"STRLEN k\r\nQUIT\r\n"), ":1000000\r\n+OK\r\n");
    let grown = resident_mib(peer) - before;
    assert!(grown < 8 * CLIENTS, "{grown} MiB");
    let all = talk(peer, format!("MGET{}\r\nDEL k\r\nGET k\r\nQUIT\r\n", " k".repeat(9)).as_bytes());
    assert_eq!(all.replace('x', ""), format!("*9\r\n{}:1\r\n$-1\r\n+OK\r\n", "$1000000\r\n\r\n".repeat(9)));
}

/// Set in the process that runs a test in a network namespace of its own.
const IS_ISOLATED: &str = "LONGSHORE_TEST_IS_ISOLATED";

#[test]
fn ports_that_other_hosts_can_reach_need_tls_and_a_token() {
    if !have(Tool::Redis) || !have(Tool::Root) {
        return;
    }
    if std::env::var_os(IS_ISOLATED).is_none() {
        let name = "redis_clients::ports_that_other_hosts_can_reach_need_tls_and_a_token";
        let mut again = Command::new("unshare");
        again.args(["--net", "sh", "-c", "ip link set lo up && exec \"$0\" --exact \"$1\""]);
        let seen = run(again.arg(std::env::current_exe().unwrap()).arg(name).env(IS_ISOLATED, "1"));
        return assert!(seen.contains("1 passed"), "{seen}");
    }
    let _machine = machine::lock_shared();
    let port = |ip: &std::net::Ipv4Addr| format!("80{}", ip.to_string().rsplit('.').next().unwrap());
    let fleet = Fleet::with(3, "tls", |spec| {
        let address = format!("0.0.0.0:{}", port(spec.listen.ip()));
        spec.with(["--cache-cluster", &address])
    });
    let (first, bob) = (&fleet.peers[0], fleet.sandbox.path("bob"));
    let (at, port) = (host(first), port(first.spec.listen.ip()));
    assert!(TcpStream::connect(format!("{at}:{port}")).is_err(), "it is closed without users");
    first.cli(["access", "user", "add", "bob", "--role", "developer"]).run().ok();
    first.cli(["access", "cert", "create", "bob", "--out"]).arg(&bob).run().ok();
    let token = first.cli(["access", "token", "create", "bob"]).run().ok().trim().to_owned();
    let cli = |options: &[&str], commands: &str| {
        let mut shell = Command::new("sh");
        shell.args(["-c", "printf \"$0\" | redis-cli \"$@\" 2>&1", commands, "-c", "-h", &at, "-p", &port]);
        String::from_utf8(shell.args(options).output().expect("it starts").stdout).expect("it is text")
    };
    let authority = bob.join("ca.pem");
    let tls = [
        "--tls",
        "--cacert",
        authority.to_str().unwrap(),
        "--no-auth-warning",
        "--user",
        "shop",
        "--pass",
        &token,
    ];
    eventually("all nodes to be in the map", TIMEOUT, || {
        cli(&tls, "CLUSTER INFO").contains("cluster_size:3")
    });
    assert!(!cli(&tls, "CLUSTER NODES").contains("0.0.0.0"));
    let seen = cli(&tls, &(0..20).map(|key| format!("SET k{key} v{key}\nGET k{key}\n")).collect::<String>());
    assert!(seen.contains("Redirected") && (0..20).all(|key| seen.contains(&format!("v{key}\n"))), "{seen}");
    assert!(
        cli(&tls[..3], "GET k1").contains("NOAUTH")
            && cli(&tls[3..], "GET k1").contains("ERR this port needs TLS")
    );
    let seen =
        talk(first, format!("AUTH shop x\r\nGET k1\r\nAUTH shop {token}\r\nWAIT 0 0\r\nQUIT\r\n").as_bytes());
    let words: Vec<&str> = seen.lines().filter_map(|line| line.split(' ').next()).collect();
    assert_eq!(words, ["-WRONGPASS", "-NOAUTH", "+OK", ":2", "+OK"]);

    first.cli("access user grant bob --role developer --namespace blog".split(' ')).run().ok();
    let commands = "GET k1\r\nLONGSHORE NS blog\r\nGET k1\r\nLONGSHORE NS shop\r\nGET k1\r\nQUIT\r\n";
    let seen = talk(first, format!("AUTH shop {token}\r\n{commands}").as_bytes());
    let words: Vec<&str> = seen.lines().filter_map(|line| line.split(' ').next()).collect();
    assert_eq!(words, ["+OK", "-NOPERM", "+OK", "$-1", "-NOPERM", "-ERR", "+OK"]);
}
