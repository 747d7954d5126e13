//! Random pipelines for the cache: each command gets one reply, and damaged bytes end only their
//! connection. The same seed makes the same input. `scripts/soak hostile` tries many more.

use std::io::{BufReader, Read, Write};
use std::net::{Shutdown, TcpStream};

use longshore_tests::{Fleet, Peer, machine, measuring};
use rand::rngs::SmallRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use redis_rs::{Parser, Value};

use crate::redis::{PORT, TIMEOUT, host};
use crate::redis_clients::resident_mib;

/// Without those that wait, end the connection, or have a reply for each argument.
const COMMANDS: &str = "APPEND|AUTH|CLIENT|CLUSTER|COMMAND|CONFIG|DBSIZE|DECR|DECRBY|DEL|ECHO|EXISTS|EXPIRE|\
    EXPIREAT|FLUSHDB|GET|get|GETDEL|GETEX|GETSET|HELLO|INCR|INCRBY|INFO|KEYS|LONGSHORE|MGET|MSET|PERSIST|\
    PEXPIRE|PEXPIREAT|PING|PSETEX|PTTL|READONLY|READWRITE|RESET|SCAN|SELECT|SET|set|sEt|SETEX|SETNX|STRLEN|\
    TOUCH|TTL|TYPE|UNLINK|HSET|MULTI|NO\r\nSUCH|";
const WORDS: &str = "a|b|{a}b|{}||0|1|2|3|-1|100|9223372036854775807|-9223372036854775808|1e3|\
    18446744073709551616|NX|XX|GT|LT|GET|EX|PX|EXAT|PXAT|KEEPTTL|PERSIST|MATCH|COUNT|TYPE|*|[^a-|\\|\
    *a*a*a*a*a*b|AUTH|SETNAME|SETINFO|LIB-NAME|INFO|LIST|DOCS|ID|SLOTS|SHARDS|NODES|KEYSLOT|NS|READ|AGE|\
    TOKEN|ls1.AAAA|strong|eventual|secret|merged|bad/name|\r\n|+OK\r\n|\0|é";
const NAMESPACES: [(&str, &str); 2] =
    [("secret", "--encrypt"), ("merged", "--consistency eventual --on-quorum-loss accept")];

fn word(rng: &mut SmallRng, words: &str) -> Vec<u8> {
    match rng.random_range(0..40) {
        0 => (0..rng.random_range(0..20)).map(|_| rng.random()).collect(),
        1 => vec![b'x'; rng.random_range(1_000..1_100)],
        _ => words.split('|').collect::<Vec<_>>().choose(rng).expect("there are words").as_bytes().to_vec(),
    }
}

/// Commands, each followed by DISCARD, which ends a refused MULTI, and an ECHO of its number.
fn pipeline(rng: &mut SmallRng) -> (Vec<u8>, usize) {
    let (mut bytes, count) = (Vec::new(), rng.random_range(1..60));
    for number in 0..count {
        let arguments = rng.random_range(0..=5).min(rng.random_range(1..=5));
        bytes.extend(format!("*{}\r\n", arguments + 1).bytes());
        for at in 0..=arguments {
            let word = word(rng, if at == 0 { COMMANDS } else { WORDS });
            bytes.extend(format!("${}\r\n", word.len()).bytes().chain(word).chain(*b"\r\n"));
        }
        bytes.extend(format!("DISCARD\r\nECHO after-{number}\r\n").bytes());
    }
    (bytes, count)
}

fn send(peer: &Peer, port: u16, namespace: &str, bytes: &[u8]) -> BufReader<TcpStream> {
    let mut stream = TcpStream::connect((host(peer), port)).expect("the cache accepts connections");
    stream.set_read_timeout(Some(TIMEOUT)).expect("a time limit can be set");
    let all = [format!("AUTH {namespace} any\r\n").as_bytes(), bytes].concat();
    // The cache may close the connection at the first damaged byte.
    _ = stream.write_all(&all).and_then(|()| stream.shutdown(Shutdown::Write));
    BufReader::new(stream)
}

/// Returns the number of commands.
fn check(peer: &Peer, seed: u64) -> usize {
    let rng = &mut SmallRng::seed_from_u64(seed);
    let (port, (mut bytes, count)) = (PORT + rng.random_range(0..2), pipeline(rng));
    let namespace = ["default", "secret", "merged"].choose(rng).expect("there are namespaces");
    let (mut replies, mut parser) = (send(peer, port, namespace, &bytes), Parser::new());
    let mut next = || parser.parse_value(&mut replies);
    assert_eq!(next().ok(), Some(Value::Okay), "seed {seed}");
    for number in 0..count {
        let reply = next().unwrap_or_else(|error| panic!("seed {seed}, command {number}: {error}"));
        assert!(next().is_ok(), "seed {seed}: DISCARD has no reply");
        let echo = Value::BulkString(format!("after-{number}").into_bytes());
        assert_eq!(next().ok(), Some(echo), "seed {seed}, after {reply:?}");
    }
    assert!(next().is_err(), "seed {seed}: a reply too many");

    for _ in 0..3 {
        let at = rng.random_range(0..bytes.len());
        bytes[at] = *b"*$-9\r\n\"\xff".choose(rng).expect("there are bytes");
    }
    let cut = rng.random_range(0..=bytes.len());
    let end = send(peer, port, namespace, &bytes[..cut]).read_to_end(&mut Vec::new());
    let is_open = end.is_err_and(|error| error.kind() != std::io::ErrorKind::ConnectionReset);
    assert!(!is_open, "seed {seed}: the connection does not end");
    count
}

#[test]
fn random_pipelines_get_a_reply_for_each_command() {
    let _machine = machine::lock_shared();
    let fleet = Fleet::of(1, "pipelines");
    let peer = &fleet.peers[0];
    for (name, options) in NAMESPACES {
        peer.cli(["cache", "ns", "create", name].into_iter().chain(options.split(' '))).run().ok();
    }
    let (before, seeds) = (resident_mib(peer), measuring::number("LONGSHORE_HOSTILE_PIPELINES", 200));
    let commands: usize = (0..seeds).map(|seed| check(peer, seed.into())).sum();
    let grown = resident_mib(peer) - before;
    println!(
        "{commands} commands in {seeds} pipelines, and as many damaged ones; memory grew by {grown} MiB"
    );
    assert!(grown < 200 && !peer.stderr().contains("panicked"), "{}", peer.stderr());
}
