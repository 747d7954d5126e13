//! Users under load: limits, revocation and the audit log stay exact, and access tokens cost
//! little.
//!
//! `scripts/bench access` runs these tests at full length and enforces the targets.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use hyper::Method;
use longshore_client::api::client::{Client, ClientError, KeyConnection};
use longshore_client::api::types::{ErrorCode, KeyCondition, KeyLifetime, OperationRequest, ReplicaRole};
use longshore_core::Runtime;
use longshore_model::operations::SessionId;
use longshore_tests::users::{tls_client, tls_host};
use longshore_tests::wait::pause;
use longshore_tests::{Fleet, Stopwatch, eventually_value, machine, measuring};
use parking_lot::Mutex;
use serde_json::Value;

use super::access::{STRANGER, fleet_with_users, new_token, pull, submit};

/// Time limit until the counts of refusals are in the audit log. Equal ones are counted for 10 s.
const COUNT_TIMEOUT: Duration = Duration::from_secs(40);

fn runtime() -> tokio::runtime::Runtime {
    tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build().expect("a runtime")
}

fn median(mut values: Vec<f64>) -> f64 {
    values.sort_unstable_by(f64::total_cmp);
    values[values.len() / 2]
}

/// All events of the audit log, oldest first in each group.
fn events(fleet: &Fleet) -> Vec<Value> {
    let exported = fleet.admin(&["audit", "export", "--format", "jsonl"]);
    let lines = exported.lines().map(|line| serde_json::from_str::<Value>(line).expect("a line is JSON"));
    lines.filter(|line| line.get("kind").is_some()).collect()
}

/// How often events of a kind with this field happened.
fn count_of(events: &[Value], kind: &str, field: &str, value: &str) -> u64 {
    let selected = events.iter().filter(|event| event["kind"] == kind && event[field] == value);
    selected.map(|event| event["count"].as_u64().expect("a number")).sum()
}

// The limit of a session.

const SESSION: &str = "ci-limited";

/// Attempts to exceed a limit. The leader of the session's group is killed in the middle of each
/// window in `kills`, counted from 0.
struct Attack {
    limit: &'static str,
    count: usize,
    window: Duration,
    windows: u32,
    kills: &'static [u32],
    clients: u32,
    attempts: u32,
}

const FULL: Attack = Attack {
    limit: "60/min",
    count: 60,
    window: Duration::from_secs(60),
    windows: 5,
    kills: &[1, 3],
    clients: 200,
    attempts: 6_000,
};

const SHORT: Attack = Attack {
    limit: "30/5s",
    count: 30,
    window: Duration::from_secs(5),
    windows: 3,
    kills: &[1],
    clients: 60,
    attempts: 480,
};

/// What became of the attempts.
#[derive(Debug, Default)]
struct Outcomes {
    accepted: Vec<String>,
    limited: u64,
    /// By the text of the error. An attempt can have been accepted nevertheless.
    others: BTreeMap<String, u64>,
}

/// Sends this client's share of the attempts, each at another node, evenly over the whole time.
async fn attempt(client: u32, attack: &Attack, nodes: Vec<Client>, outcomes: Arc<Mutex<Outcomes>>) {
    let start = Runtime::now();
    let interval = attack.window * attack.windows / attack.attempts;
    let request = OperationRequest { session: Some(SESSION.into()), ..pull() };
    for number in (client..attack.attempts).step_by(attack.clients as usize) {
        Runtime::sleep_until(start + interval * number).await;
        let node = &nodes[(client + number / attack.clients) as usize % nodes.len()];
        let outcome = node.submit_operation(&request, None).await;
        let mut outcomes = outcomes.lock();
        match outcome {
            Ok(view) => outcomes.accepted.push(view.id),
            Err(ClientError::Api { error, .. }) if error.message.contains("limit of operations") => {
                outcomes.limited += 1;
            }
            Err(error) => *outcomes.others.entry(error.to_string()).or_default() += 1,
        }
    }
}

/// Index of the peer that leads the group of a session.
fn leader_of(fleet: &Fleet, session: &str) -> usize {
    let partition = u32::from(session.parse::<SessionId>().expect("a valid name").partition().0);
    eventually_value("a leader of the session's group", COUNT_TIMEOUT, || {
        let leads = |index: &usize| {
            let groups = fleet.peers[*index].http().groups().map_or(Vec::new(), |list| list.groups);
            groups.iter().any(|group| {
                let held = group.placement.partitions;
                let is_leader = group.replica.as_ref().is_some_and(|r| r.role == ReplicaRole::Leader);
                (held.first..=held.last).contains(&partition) && is_leader
            })
        };
        let mut running = (0..fleet.peers.len()).filter(|index| fleet.peers[*index].is_running());
        running.find(leads).ok_or_else(|| "no peer leads it".to_owned())
    })
}

/// Most times in any window of this length, wherever it begins.
fn most_in_a_window(times: &[u64], window_ms: u64) -> usize {
    let in_window = |first: usize| times[first..].partition_point(|time| *time < times[first] + window_ms);
    (0..times.len()).map(in_window).max().unwrap_or(0)
}

#[test]
fn session_never_exceeds_its_limit_and_gets_all_of_it() {
    let _machine = machine::lock_shared();
    let attack: &'static Attack = if measuring::is_benchmark() { &FULL } else { &SHORT };
    let mut fleet = Fleet::with_ring(3, "limited", 32, 3);
    let policy = fleet.sandbox.path("policy.toml");
    std::fs::write(
        &policy,
        format!("format = 1\nimages.default = \"allow\"\nlimits.operations = \"{}\"\n", attack.limit),
    )
    .unwrap();
    fleet.admin(&["policy", "set", policy.to_str().unwrap()]);
    let token = fleet.add_user_with_token("ci", "deployer");
    let nodes: Vec<Client> = fleet.peers.iter().map(|peer| tls_client(peer, &token)).collect();

    let (runtime, outcomes) = (runtime(), Arc::new(Mutex::new(Outcomes::default())));
    let watch = Stopwatch::start();
    let clients: Vec<_> = (0..attack.clients)
        .map(|client| runtime.spawn(attempt(client, attack, nodes.clone(), Arc::clone(&outcomes))))
        .collect();
    let mut killed_at = Vec::new();
    for window in attack.kills {
        pause((attack.window * *window + attack.window / 2).saturating_sub(watch.elapsed()));
        let leader = leader_of(&fleet, SESSION);
        killed_at.push(Runtime::unix_time_ms());
        fleet.peers[leader].kill9();
        pause(attack.window / 10);
        fleet.peers[leader].restart();
    }
    for client in clients {
        runtime.block_on(client).expect("a client does not panic");
    }
    let outcomes = std::mem::take(&mut *outcomes.lock());
    check_limit(&fleet, attack, &outcomes, &killed_at);
}

/// Compares the audit log with the limit, and with what the clients were told.
fn check_limit(fleet: &Fleet, attack: &Attack, outcomes: &Outcomes, killed_at: &[u64]) {
    let unknown: u64 = outcomes.others.values().sum();
    let all = eventually_value("all refusals to be counted", COUNT_TIMEOUT, || {
        let events = events(fleet);
        let counted = count_of(&events, "RATE_LIMIT_EXCEEDED", "session", SESSION);
        let is_right = (outcomes.limited..=outcomes.limited + unknown).contains(&counted);
        if is_right { Ok(events) } else { Err(format!("{counted} of {}", outcomes.limited)) }
    });
    let accepted: Vec<&Value> =
        all.iter().filter(|e| e["kind"] == "OPERATION_VALIDATED" && e["session"] == SESSION).collect();
    for id in &outcomes.accepted {
        assert!(accepted.iter().any(|event| event["operation"] == id.as_str()), "{id} has no event");
    }
    let field = |name: &str| -> Vec<u64> {
        accepted.iter().map(|event| event[name].as_u64().expect("a number")).collect()
    };
    let (log_ms, unix_ms) = (field("log_time_ms"), field("unix_ms"));
    let window_ms = attack.window.as_millis() as u64;
    let most = most_in_a_window(&log_ms, window_ms);

    // Each window begins with the first operation after the one before.
    let (mut first, mut windows) = (0, Vec::new());
    while first < log_ms.len() {
        let next = log_ms.partition_point(|time| *time < log_ms[first] + window_ms);
        let end_ms = unix_ms.get(next).copied().unwrap_or(u64::MAX);
        let has_change = killed_at.iter().any(|at| (unix_ms[first]..end_ms).contains(at));
        windows.push((next - first, has_change));
        first = next;
    }
    println!(
        "{} attempts of {} clients at three nodes, limit {}: {} accepted, {} refused, {unknown} \
         without an answer; at most {most} in any \
         window; in each window (true: with a change of leader) {windows:?}",
        attack.attempts,
        attack.clients,
        attack.limit,
        accepted.len(),
        outcomes.limited
    );
    println!("errors of the attempts without an answer: {:?}", outcomes.others);
    assert_eq!(most, attack.count, "{outcomes:?}");
    // Late attempts can begin one more window, which they do not fill.
    windows.truncate(attack.windows as usize);
    let unchanged: Vec<usize> =
        windows.iter().filter(|(_, has_change)| !has_change).map(|(count, _)| *count).collect();
    assert!(unchanged.len() + killed_at.len() >= attack.windows as usize, "{windows:?}");
    assert!(unchanged.iter().all(|count| *count == attack.count), "{windows:?}\n{outcomes:?}");
}

// Revocation.

#[test]
fn nothing_is_accepted_that_began_after_a_revocation() {
    /// Attempts of each client after the revocation.
    const LATE: usize = 5;
    let _machine = machine::lock_shared();
    let Some(fleet) = fleet_with_users("revoking") else { return };
    let policy = fleet.sandbox.path("policy.toml");
    std::fs::write(&policy, "format = 1\nimages.default = \"allow\"\nlimits.operations = \"1000/s\"\n")
        .unwrap();
    fleet.admin(&["policy", "set", policy.to_str().unwrap()]);
    let rounds = if measuring::is_benchmark() { 100 } else { 5 };
    let (mut in_time, mut late) = (0, 0);
    for round in 0..rounds {
        let token = new_token(&fleet, "ci");
        let (watch, revoked_us) = (Stopwatch::start(), AtomicU64::new(u64::MAX));
        let now_us = || watch.elapsed().as_micros() as u64;
        let accepted_by: Vec<AtomicBool> = (0..6).map(|_| AtomicBool::new(false)).collect();
        let work = |client: usize| {
            let (mut accepted, mut refused) = (0, 0);
            while refused < LATE && watch.elapsed() < 2 * COUNT_TIMEOUT {
                let (begun, peer) = (now_us(), &fleet.peers[client % 3]);
                let is_late = begun > revoked_us.load(Ordering::SeqCst);
                let outcome = submit(peer, STRANGER, Some(&token.token), &pull());
                assert!(!is_late || outcome.is_err(), "round {round}: accepted at {}", peer.name());
                accepted += usize::from(outcome.is_ok());
                refused += usize::from(is_late);
                accepted_by[client].fetch_or(outcome.is_ok(), Ordering::SeqCst);
            }
            (accepted, refused)
        };
        std::thread::scope(|scope| {
            let clients: Vec<_> = (0..6).map(|client| scope.spawn(move || work(client))).collect();
            eventually_value("each client to be accepted", COUNT_TIMEOUT, || {
                let all = accepted_by.iter().all(|accepted| accepted.load(Ordering::SeqCst));
                if all { Ok(()) } else { Err(format!("{accepted_by:?}")) }
            });
            let path = format!("/v1/access/tokens/{}", token.info.id);
            let revoked = fleet.peers[round % 3].http().send(Method::DELETE, &path, &[], None).unwrap();
            revoked_us.store(now_us(), Ordering::SeqCst);
            assert!(revoked.status.is_success(), "{}", revoked.text());
            for client in clients {
                let (accepted, refused) = client.join().expect("a client does not panic");
                (in_time, late) = (in_time + accepted, late + refused);
            }
        });
    }
    println!(
        "{rounds} tokens revoked while 6 clients submit at three nodes: {in_time} operations \
         accepted before, 0 of {late} that began later"
    );
}

// Floods of refusals.

#[test]
fn flood_of_refusals_is_counted_and_hides_nothing() {
    const FLOODERS: u32 = 16;
    let _machine = machine::lock_shared();
    let each = if measuring::is_benchmark() { 100_000 / FLOODERS } else { 100 };
    let fleet = Fleet::with_ring(3, "flood", 32, 3);
    // A viewer may not read keys.
    let token = fleet.add_user_with_token("mallory", "viewer");
    let runtime = runtime();
    let watch = Stopwatch::start();
    let flood: Vec<_> = (0..FLOODERS)
        .map(|flooder| {
            let mut connection = KeyConnection::new(tls_client(&fleet.peers[flooder as usize % 3], &token));
            runtime.spawn(async move {
                for _ in 0..each {
                    match connection.get("flood", b"key").await {
                        Err(ClientError::Api { error, .. }) if error.code == ErrorCode::Denied => {}
                        other => panic!("not refused: {other:?}"),
                    }
                }
            })
        })
        .collect();
    let mut ids = Vec::new();
    while !flood.iter().all(|flooder| flooder.is_finished()) {
        let session = format!("other-{}", ids.len() % 10);
        let request = OperationRequest { session: Some(session), ..pull() };
        ids.push(fleet.peers[ids.len() % 3].http().submit(&request, None).expect("submitted").id);
        pause(Duration::from_millis(20));
    }
    for flooder in flood {
        runtime.block_on(flooder).expect("every request is refused");
    }
    let (refusals, took) = (u64::from(FLOODERS * each), watch.elapsed());
    let all = eventually_value("all refusals to be counted", COUNT_TIMEOUT, || {
        let events = events(&fleet);
        let counted = count_of(&events, "PERMISSION_DENIED", "user", "mallory");
        if counted == refusals { Ok(events) } else { Err(format!("{counted} of {refusals}")) }
    });
    for id in &ids {
        let is_accepted = |e: &Value| e["kind"] == "OPERATION_VALIDATED" && e["operation"] == id.as_str();
        assert_eq!(all.iter().filter(|event| is_accepted(event)).count(), 1, "{id}");
    }
    assert!(fleet.admin(&["audit", "verify"]).contains("are complete and unchanged"));
    let of_mallory = all.iter().filter(|event| event["user"] == "mallory").count();
    println!(
        "{refusals} refusals of one user within {:.1} s: {of_mallory} events, whose counts add \
         up; all {} operations of others have theirs",
        took.as_secs_f64(),
        ids.len()
    );
}

// What access tokens cost.

/// Writes of keys per second, measured by `longshore cache bench`.
fn puts_per_second(hosts: &[String], token: Option<&str>, seconds: u32) -> f64 {
    let duration = format!("{seconds}s");
    let hosts = hosts.join(",");
    let args =
        ["--host", &hosts, "cache", "bench", "--clients", "32", "--read-share", "0", "--format", "json"];
    let cli = longshore_tests::cli::Cli::new(args).arg("--duration").arg(duration);
    let cli = token.into_iter().fold(cli, |cli, token| cli.env("LONGSHORE_TOKEN", token));
    let report: Value = serde_json::from_str(cli.run().ok()).expect("JSON");
    assert!(report["errors"]["unauthenticated"].is_null(), "{report}");
    report["writes"]["per_s"].as_f64().expect("a number")
}

#[test]
fn keys_over_tls_with_a_token_are_almost_as_fast_as_over_the_unix_socket() {
    /// The target for the median of the ratios.
    const RATIO_MIN: f64 = 0.95;
    let _machine = measuring::lock_machine();
    let (rounds, seconds) = if measuring::is_benchmark() { (9, 5) } else { (1, 1) };
    let fleet = Fleet::with_ring(3, "tls-keys", 32, 3);
    let token = fleet.add_user_with_token("ci", "deployer");
    let sockets: Vec<String> =
        fleet.peers.iter().map(|peer| format!("unix://{}", peer.socket().display())).collect();
    let tls: Vec<String> = fleet.peers.iter().map(tls_host).collect();
    let (mut over_socket, mut over_tls) = (Vec::new(), Vec::new());
    for round in 0..rounds {
        // The order changes, so that neither always follows the other.
        for turn in [round, round + 1] {
            match turn % 2 {
                0 => over_socket.push(puts_per_second(&sockets, None, seconds)),
                _ => over_tls.push(puts_per_second(&tls, Some(&token), seconds)),
            }
        }
    }
    let ratios: Vec<f64> = over_tls.iter().zip(&over_socket).map(|(tls, socket)| tls / socket).collect();
    let (over_socket, over_tls) = (median(over_socket), median(over_tls));
    println!(
        "puts of 32 clients: {over_socket:.0} per s over unix sockets, {over_tls:.0} over TLS \
         with a token; ratio {:.3}, of single rounds \
         {ratios:.2?}",
        over_tls / over_socket
    );
    assert!(over_tls > 0.0 && over_socket > 0.0, "no put was acknowledged");
    assert!(!measuring::is_benchmark() || over_tls / over_socket >= RATIO_MIN, "{ratios:?}");
}

/// Reads and writes keys at a steady rate. Returns how many requests were served. A request that a
/// busy machine delays too much may fail, but not for lack of access.
async fn use_keys(mut connection: KeyConnection, interval: Duration, duration: Duration) -> u32 {
    let (start, mut sent, mut served) = (Runtime::now(), 0, 0);
    while start.elapsed() < duration {
        Runtime::sleep_until(start + interval * sent).await;
        let key = format!("k{}", sent % 50);
        let (lifetime, always) = (KeyLifetime::Forever, KeyCondition::Always);
        let done = match sent % 10 {
            0 => connection.set("users", key.as_bytes(), "x".into(), lifetime, always).await.map(drop),
            _ => connection.get("users", key.as_bytes()).await.map(drop),
        };
        sent += 1;
        match done {
            Ok(()) => served += 1,
            Err(error) => assert!(error.is_transient(), "request {sent}: {error}"),
        }
    }
    served
}

/// Adds and removes a user with a token, and changes the roles of another one.
fn change_users(fleet: &Fleet, number: u32) {
    let user = format!("user-{number}");
    fleet.admin(&["access", "user", "add", &user, "--role", "viewer"]);
    let token = fleet.create_access_token(&user, &[]);
    fleet.admin(&["access", "token", "revoke", &token.info.id]);
    fleet.admin(&["access", "user", "grant", "ci", "--role", "operator"]);
    fleet.admin(&["access", "user", "revoke-grant", "ci", "--role", "operator"]);
    fleet.admin(&["access", "user", "rm", &user]);
}

#[test]
fn changes_of_users_log_nobody_else_out() {
    const CLIENTS: u32 = 20;
    const PER_SECOND: u32 = 1_000;
    /// The target for an expired token.
    const REFUSAL_MAX: Duration = Duration::from_millis(10);
    /// After 10 failures within a minute, an address has to wait.
    const REFUSALS: std::ops::Range<usize> = 3..9;
    let _machine = measuring::lock_machine();
    let is_benchmark = measuring::is_benchmark();
    let (per_second, seconds) = if is_benchmark { (PER_SECOND, 20) } else { (PER_SECOND / 4, 3) };
    let fleet = Fleet::with_ring(3, "changing", 32, 3);
    let token = fleet.add_user_with_token("ci", "deployer");
    let expired = fleet.create_access_token("ci", &["--ttl", "1s"]).token;
    let (runtime, watch) = (runtime(), Stopwatch::start());
    let interval = Duration::from_secs(1) * CLIENTS / per_second;
    let clients: Vec<_> = (0..CLIENTS as usize)
        .map(|client| KeyConnection::new(tls_client(&fleet.peers[client % 3], &token)))
        .map(|connection| runtime.spawn(use_keys(connection, interval, Duration::from_secs(seconds))))
        .collect();
    let mut late = KeyConnection::new(tls_client(&fleet.peers[1], &expired));
    let (mut changes, mut refusals) = (0, Vec::new());
    while !clients.iter().all(|client| client.is_finished()) || refusals.len() < REFUSALS.start {
        change_users(&fleet, changes);
        changes += 1;
        if watch.elapsed() > Duration::from_secs(2) && refusals.len() < REFUSALS.end {
            let begun = Stopwatch::start();
            let refused = runtime.block_on(late.get("users", b"k1"));
            refusals.push(begun.elapsed());
            let is_refused = matches!(&refused, Err(ClientError::Api { error, .. })
                if error.code == ErrorCode::Unauthenticated);
            assert!(is_refused, "{refused:?}");
        }
    }
    let served: u32 = clients.into_iter().map(|client| runtime.block_on(client).expect("no refusal")).sum();
    refusals.sort_unstable();
    let (typical, rate) = (refusals[refusals.len() / 2], f64::from(served) / seconds as f64);
    println!(
        "{rate:.0} requests per s with tokens, {changes} users added, changed and removed meanwhile: \
         nobody else was logged out; an expired token is refused within {typical:.1?}"
    );
    measuring::assert_within(typical, REFUSAL_MAX);
    assert!(!is_benchmark || rate >= 0.95 * f64::from(PER_SECOND), "{rate}");
}
