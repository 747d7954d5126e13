//! What a comparison with a real server cannot show: time, limits, repeated calls and restores.
//! `tests/redis/judge.py` has that comparison.

use bytes::Bytes;
use longshore_core::machine::LogTime;
use longshore_model::codec;
use longshore_model::control::WholeSettings;
use longshore_model::whole::Keyspace;
use proptest::prelude::*;

use crate::commands::{COMMANDS, missing};
use crate::lua::Sandbox;
use crate::*;

/// A replica that only ever applies effects.
#[derive(Default)]
struct Server {
    keys: Keyspace,
    settings: WholeSettings,
    lua: Sandbox,
    now: u64,
    calls: u64,
}

fn words<'a>(all: impl IntoIterator<Item = &'a str>) -> Words {
    Words(all.into_iter().map(|it| Bytes::copy_from_slice(it.as_bytes())).collect())
}

fn text(reply: &[u8]) -> String {
    String::from_utf8_lossy(reply).trim_end().replace("\r\n", " ")
}

impl Server {
    fn draft<T>(&mut self, work: impl FnOnce(&mut Draft<'_>) -> T) -> T {
        let clock = Clock { now: LogTime(self.now), unix_ms: 1_000_000 + self.now as i64 };
        let mut draft = Draft::new(&self.keys, self.settings, (clock, self.calls), &mut self.lua);
        let (result, expected) = (work(&mut draft), draft.keyspace.clone());
        let (effects, _) = draft.finish();
        assert_eq!((self.keys.apply_all(&effects, drop), &self.keys), (Ok(&[][..]), &expected));
        result
    }

    fn call(&mut self, (number, is_repeated): (u64, bool), work: Work) -> Option<Bytes> {
        let units = &[Unit { work, database: 0, is_resp3: false, keeps_reply: true }];
        let call = Call { ticket: Ticket { sender: 1, number, is_repeated }, units };
        Some(self.draft(|it| it.answer(call, &|| false))?.remove(0).0)
    }

    fn work(&mut self, work: Work) -> Bytes {
        self.calls += 1;
        self.call((self.calls, false), work).unwrap()
    }

    fn run(&mut self, line: &str) -> String {
        text(&self.work(Work::Command(words(line.split(' ')))))
    }

    fn eval(&mut self, script: &str) -> String {
        text(&self.work(Work::Command(words(["EVAL", script, "0"]))))
    }

    fn watch(&mut self) -> Vec<Watch> {
        codec::decode(&self.work(Work::Watch(words(["k"])))).unwrap()
    }

    fn commits(&mut self, watched: &[Watch]) -> bool {
        text(&self.work(Work::Transaction { watched: watched.to_vec(), steps: Vec::new() })) == "*0"
    }
}

/// redis/redis#7918, #9068, #9194 and #14752.
#[test]
fn expiry_fails_only_those_who_watched_the_living_key() {
    let mut server = Server::default();
    server.run("SET k v PX 10");
    let early = server.watch();
    assert!(server.commits(&early));
    server.now += 11;
    let late = server.watch();
    assert!(!server.commits(&early) && server.commits(&late) && !server.commits(&early));
    server.run("SET k v PX 10");
    let last = server.watch();
    server.now += 11;
    assert!(!server.commits(&last) && !server.commits(&late));
}

#[test]
fn repeated_call_gets_its_first_reply_and_a_late_one_has_no_effect() {
    let (mut server, command) = (Server::default(), |line: &str| Work::Command(words(line.split(' '))));
    server.run("SADD s a b c d e f g h");
    let popped = server.call((2, false), command("SPOP s"));
    server.calls = 9;
    assert_eq!(server.call((2, true), command("SPOP s")), popped);
    assert_eq!(server.call((3, true), command("SETNX s v")).unwrap(), ":0\r\n");
    assert_eq!((server.call((2, false), command("SPOP s")), &*server.run("SCARD s")), (None, ":7"));
    server.draft(|it| it.delete(b"s"));
    assert_eq!(server.call((3, false), command("SETNX s v")).unwrap(), ":0\r\n");
}

/// The keys are undeclared: taskforcesh/bullmq#2463.
#[test]
fn script_that_fails_keeps_its_writes_and_one_that_is_stopped_does_not() {
    let mut server = Server::default();
    assert!(
        server.eval("redis.call('INCR', 'n') error('no')").starts_with("-ERR user_script:1: no script: ")
    );
    let tree = "local t = {string.rep('x', 1e6)} for i = 1, 12 do t = {t, t} end";
    for (script, why) in [
        ("while true do pcall(function() while true do end end) end", "10 million"),
        (
            "while true do coroutine.resume(coroutine.create(function() while true do end end)) end",
            "10 million",
        ),
        ("pcall(function() local s = 'x' while true do s = s .. s end end)", "64 MiB"),
        (&format!("{tree} return t"), "64 MiB"),
        (&format!("{tree} return cmsgpack.pack(t)"), "64 MiB"),
        ("local s = string.rep('x', 1e6) for i = 1, 99 do redis.pcall('SET', 'k', s) end", "16 MiB"),
        ("redis.call('SETRANGE', 'k', 1e6, 'x') for i = 1, 1e6 do redis.pcall('COPY', 'k', i) end", "OOM"),
    ] {
        let reply = server.eval(&format!("redis.call('INCR', 'n') {script}"));
        assert!(reply.contains(why) && server.run("MGET n k") == "*2 $1 1 $-1", "{script}: {reply}");
    }
}

#[test]
fn scripts_reach_nothing_outside_and_leave_nothing_behind() {
    let mut server = Server::default();
    for name in "load loadstring loadfile dofile require os io debug package getfenv setfenv newproxy print"
        .split(' ')
    {
        assert!(server.eval(&format!("return {name}")).contains("nonexistent global"), "{name}");
    }
    for script in [
        "x = 1",
        "redis.call = nil",
        "rawset(_G, 'x', 1)",
        "setmetatable(_G, {})",
        "getmetatable('').__index = {}",
    ] {
        assert!(server.eval(script).contains("readonly table"), "{script}");
    }
    assert!(server.eval("\x1bLuaQ").contains("Error compiling"));
    let sha = lua::sha1_hex(b"x = 1");
    assert_eq!(server.run(&format!("SCRIPT EXISTS {sha}")), "*1 :1");
    (0..5).for_each(|it| _ = server.eval(&format!("--{it}{}", "x".repeat(1_000_000))));
    assert!(server.run(&format!("EVALSHA {sha} 0")).starts_with("-NOSCRIPT"));
}

#[test]
fn each_policy_evicts_only_what_it_may() {
    for (policy, kept) in [
        ("noeviction", ":2"),
        ("allkeys-lru", ":1"),
        ("allkeys-lfu", ":1"),
        ("volatile-lru", ":2"),
        ("volatile-ttl", ":2"),
    ] {
        let settings = WholeSettings { bytes_max: 5_000, ..Default::default() }.with_policy(policy).unwrap();
        let mut server = Server { settings, ..Server::default() };
        server.run("MSET hot 1 cold 1");
        let replies = Vec::from_iter(
            (0..200).map(|it| server.run("GET hot") + &server.run(&format!("SET {it} v EX 9"))),
        );
        assert_eq!(replies.iter().all(|it| it == "$1 1+OK"), policy != "noeviction", "{policy}");
        assert!(server.run("SETRANGE large 9000 x").starts_with("-OOM") && server.keys.bytes() <= 5_000);
        assert_eq!((&*server.run("EXISTS hot cold"), settings.policy()), (kept, policy));
        assert_eq!(server.eval("redis.call('SET', 'new', 1) return redis.call('DEL', 'hot')"), ":1");
    }
}

#[test]
fn restore_happens_once_and_only_the_next_switch_undoes_it() {
    let mut server = Server::default();
    server.eval("redis.call('SET', 'k', 1) redis.call('SET', 'brief', 1, 'PX', 5)");
    let dump = server.keys.dump();
    (server.now, _) = (10, server.run("SET k 7"));
    assert!(server.draft(|it| it.restore(1, 1, &dump[..dump.len() - 1])).is_err());
    for sum in [":2", ":3"] {
        server.draft(|it| it.restore(1, 1, &dump)).unwrap();
        assert_eq!([server.run("INCR k"), server.run("DBSIZE")], [sum, ":1"]);
    }
    for (switch, value) in [(3, "$1 3"), (2, "$1 7"), (2, "$1 7")] {
        server.draft(|it| it.undo(2, switch));
        assert_eq!(server.run("GET k"), value);
    }
}

#[test]
fn manual_names_every_command() {
    let manual = Vec::from_iter(
        include_str!("../../../docs/reference/redis.md")
            .split(|it: char| !it.is_ascii_uppercase() && it != '_'),
    );
    for name in COMMANDS.iter().map(|it| it.name).filter(|it| !it.ends_with("subscribe")) {
        assert!(manual.contains(&&*name.to_uppercase()) && missing(name.as_bytes()).is_none(), "{name}");
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    #[test]
    fn any_command_gets_a_reply_and_only_writes_have_effects(
        all in prop::collection::vec((prop::sample::select(COMMANDS), "( (a|b|-?[0-2]|-?922337203685477580[78]|1e4900|px|db|gt|count|limit|load|)){0,5}"), 200),
    ) {
        let mut server = Server::default();
        for (info, arguments) in all {
            let before = server.keys.version();
            prop_assert!(!server.run(&(info.name.to_owned() + &arguments)).is_empty());
            prop_assert!(info.may_write() || server.keys.version() == before, "{}", info.name);
        }
    }

    #[test]
    fn libraries_read_what_they_write_and_survive_anything_else(bytes in prop::collection::vec(any::<u8>(), 0..30), json in r#"[\[\]{}",:\\ud80e1 -]{0,20}"#) {
        let script = "for _, text in ipairs(ARGV) do
            for at = 1, #text do pcall(cjson.decode, text:sub(at)) pcall(cmsgpack.unpack, text:sub(at)) end
            assert(cjson.decode(cjson.encode({[text] = {text}}))[text][1] == text)
            assert(cmsgpack.unpack(cmsgpack.pack({[text] = {text}}))[text][1] == text)
        end return 1";
        let mut command = words(["EVAL", script, "0", &json]);
        command.0.push(bytes.into());
        prop_assert_eq!(Server::default().work(Work::Command(command)), ":1\r\n");
    }
}
