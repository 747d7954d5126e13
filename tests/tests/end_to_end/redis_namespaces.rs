//! The settings of namespaces: packed values, reads and writes without a quorum, and `cache top`.

use std::path::Path;
use std::time::Duration;

use longshore_client::api::types::{CacheActivity, NamespaceView};
use longshore_tests::wait::Stopwatch;
use longshore_tests::{Fleet, Peer, eventually, machine, measuring};

use crate::redis::{TIMEOUT, talk};

/// Sends commands that are separated by `;`, and returns the lines of their replies, without those
/// that only have a length.
fn ask(peer: &Peer, namespace: &str, commands: &str) -> Vec<String> {
    let seen = talk(peer, format!("AUTH {namespace} any;{commands};QUIT;").replace(';', "\r\n").as_bytes());
    let lines: Vec<&str> = seen.lines().filter(|line| !line.starts_with('$') || *line == "$-1").collect();
    lines[1..lines.len() - 1].iter().map(|line| (*line).to_owned()).collect()
}

fn create(fleet: &Fleet, name: &str, options: &str) {
    fleet.peers[0].cli(["cache", "ns", "create", name].into_iter().chain(options.split(' '))).run().ok();
    fleet.running().for_each(|peer| _ = inspect(peer, name));
}

fn inspect(peer: &Peer, name: &str) -> NamespaceView {
    peer.http().get(&format!("/v1/namespaces/{name}")).expect("the namespace has settings")
}

fn is_in_a_file(folder: &Path, text: &str) -> bool {
    let grep = std::process::Command::new("grep").args(["-rqF", "--devices=skip", text]).arg(folder).status();
    grep.expect("grep runs").success()
}

#[test]
fn values_are_compressed_and_encrypted_and_read_on_every_host() {
    let _machine = machine::lock_shared();
    // Each group has no replica on one of them.
    let mut fleet = Fleet::of(4, "packed");
    fleet.wait_ring_settled();
    create(&fleet, "open", "--no-compress");
    create(&fleet, "secret", "--encrypt");
    let value = |name: &str, n: usize| {
        format!("{name}-order-{n}-is-waiting-for-payment-and-will-be-shipped-by-parcel-service").repeat(2)
    };
    let fill = |name: &str| {
        let sets: Vec<String> = (0..1_100).map(|n| format!("SET k{n} {}", value(name, n))).collect();
        assert!(ask(&fleet.peers[0], name, &sets.join(";")).iter().all(|reply| reply == "+OK"));
    };
    fill("open");
    fill("secret");
    eventually("a dictionary", TIMEOUT, || inspect(&fleet.peers[1], "secret").has_dictionary);
    fill("secret");
    let [open, secret] = ["open", "secret"].map(|name| inspect(&fleet.peers[2], name).bytes.unwrap());
    assert!(secret + 1_100 * 50 < open, "{secret} and {open} bytes");
    let folder = fleet.sandbox.dir();
    assert!(is_in_a_file(folder, "open-order-") && !is_in_a_file(folder, "secret-order-"));

    let replies = ask(&fleet.peers[1], "secret", "INCRBY n 40;INCR n;APPEND n 0;DECR n;STRLEN n;WAIT 2 0");
    assert_eq!(replies, [":40", ":41", ":3", ":409", ":3", ":2"]);
    fleet.peers[3].kill9();
    fleet.peers[3].restart();
    fleet.peers[0].cli(["cache", "ns", "rm", "secret"]).run().ok();
    let gets: Vec<String> = (0..1_100).map(|n| format!("GET k{n}")).collect();
    for peer in &fleet.peers {
        assert!(ask(peer, "secret", &gets.join(";")).into_iter().eq((0..1_100).map(|n| value("secret", n))));
        assert_eq!(peer.cli(["cache", "get", "secret", "n"]).run().ok(), "409");
    }
    let page: serde_json::Value = fleet.peers[0].http().get("/v1/keys/secret?values=true&limit=1").unwrap();
    assert!(page.to_string().contains(&value("secret", 0)), "{page}");
}

#[test]
fn each_namespace_does_without_a_quorum_what_its_settings_say() {
    let _machine = machine::lock_shared();
    let mut fleet = Fleet::of(3, "alone");
    fleet.wait_ring_settled();
    create(&fleet, "views", "--consistency eventual --on-quorum-loss accept");
    create(&fleet, "fresh", "--consistency eventual --max-staleness 500ms --write-timeout 200ms");
    create(&fleet, "carts", "--write-timeout 200ms");
    create(&fleet, "locks", "--consistency strong --write-timeout 200ms");
    for name in ["views", "fresh", "carts", "locks"] {
        assert_eq!(ask(&fleet.peers[0], name, "MSET a 1 b 1 n 10;WAIT 2 0;GET a"), ["+OK", ":2", "1"]);
    }
    let age = |peer: &Peer| ask(peer, "views", "LONGSHORE AGE")[0][1..].parse::<u64>().unwrap_or(0);
    fleet.peers[1..].iter_mut().for_each(Peer::kill9);
    let alone = &fleet.peers[0];
    // By then the lease of a leader has ended, too.
    eventually("the state to be old", TIMEOUT, || age(alone) > 4_000);
    let codes = |name, commands| -> Vec<String> {
        ask(alone, name, commands).iter().map(|reply| reply.split(' ').next().unwrap().to_owned()).collect()
    };
    let watch = Stopwatch::start();
    assert_eq!(codes("carts", "GET a;SET a 2;GET a;INCR a"), ["1", "-CLUSTERDOWN", "1", "-CLUSTERDOWN"]);
    assert_eq!(codes("locks", "GET a;LONGSHORE READ eventual;GET a"), ["-CLUSTERDOWN", "+OK", "1"]);
    assert_eq!(codes("fresh", "GET a"), ["-CLUSTERDOWN"]);
    // The write timeout is 200 ms.
    measuring::assert_within(watch.elapsed(), Duration::from_secs(8));
    let replies = codes("views", "SET a alone;DEL b;INCRBY n 5;SET new 1 NX;GET a;GET b");
    assert_eq!(replies, ["+OK", ":1", ":15", "-CLUSTERDOWN", "alone", "$-1"]);
    assert!(ask(alone, "views", "INFO longshore").contains(&"writes_waiting_for_quorum:3".to_owned()));

    // The others go on without these writes, which survive a crash.
    fleet.peers[0].kill9();
    fleet.peers[1].respawn(&longshore_tests::peer::Start::Run);
    fleet.peers[2].restart();
    eventually("a quorum", TIMEOUT, || {
        fleet.peers[1].cli(["cache", "scan", "views"]).run().stdout.contains('n')
    });
    assert_eq!(ask(&fleet.peers[1], "views", "INCRBY n 100"), [":110"]);
    fleet.peers[0].restart();
    for peer in &fleet.peers {
        eventually("the merge", TIMEOUT, || {
            ask(peer, "views", "MGET a b n") == ["*3", "alone", "$-1", "115"]
        });
    }
}

#[test]
fn top_shows_hits_evictions_and_hot_keys_of_all_hosts() {
    let _machine = machine::lock_shared();
    let fleet = Fleet::of(3, "cache-top");
    fleet.wait_ring_settled();
    create(&fleet, "pages", "--max-bytes 16MiB --no-compress");
    // Large and small values, four times as many as fit.
    let sets = (0..256).map(|n| {
        format!(
            "*3\r\n$3\r\nSET\r\n$4\r\n{n:04}\r\n${0}\r\n{1}\r\n",
            n % 2 * 500_000,
            "x".repeat(n % 2 * 500_000)
        )
    });
    let seen =
        talk(&fleet.peers[0], format!("AUTH pages x\r\n{}QUIT\r\n", sets.collect::<String>()).as_bytes());
    assert_eq!(seen, "+OK\r\n".repeat(258));
    ask(&fleet.peers[1], "pages", "SET home hi");
    eventually("the activity to show", TIMEOUT, || {
        ask(&fleet.peers[1], "pages", &["GET home;GET home;GET home;GET none"; 10].join(";"));
        let activity: CacheActivity = fleet.peers[2].http().get("/v1/cache/activity").unwrap();
        let pages = &activity.namespaces[0];
        assert!(pages.bytes <= Some(16 << 20), "{pages:?}");
        let is_hottest = pages.hot_keys.first().is_some_and(|hot| hot.key.bytes() == Some(b"home".to_vec()));
        is_hottest && pages.evictions > 80 && pages.hit_rate.is_some_and(|rate| (rate - 0.75).abs() < 0.05)
    });
    let frame = fleet.peers[0].cli(["cache", "top"]).run();
    assert!(frame.ok().contains("pages") && frame.stdout.contains("MiB   █"), "{frame}");
    assert_eq!(ask(&fleet.peers[0], "pages", "FLUSHDB;DBSIZE"), ["+OK", ":0"]);
    assert_eq!(inspect(&fleet.peers[1], "pages").bytes, Some(0));
}
