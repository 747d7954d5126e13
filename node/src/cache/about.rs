//! What clients and tools ask about the server.

use std::fmt::Write as _;

use bytes::Bytes;
use longshore_model::control::WholeSettings;
use longshore_model::whole::DATABASES;
use longshore_redis::arguments::{unknown_subcommand, wrong_number};
use longshore_redis::glob;
use longshore_redis::reply::Reply;
use longshore_redis::{Sizes, Work};

use super::scope::Scope;
use super::server::{CacheServer, Door};
use crate::ports::VERSION;

/// The release of Redis whose behaviour clients can expect.
pub(super) const REDIS_VERSION: &str = "7.2.4";

/// Settings that clients and benchmarks ask for.
fn settings(whole: Option<WholeSettings>) -> [(&'static str, String); 8] {
    [
        ("appendonly", "yes".to_owned()),
        ("appendfsync", "always".to_owned()),
        ("databases", whole.map_or(1, |_| DATABASES).to_string()),
        ("maxmemory", whole.map_or(0, |it| it.bytes_max).to_string()),
        ("maxmemory-policy", whole.unwrap_or_default().policy().to_owned()),
        ("replica-read-only", "yes".to_owned()),
        ("save", String::new()),
        ("timeout", "0".to_owned()),
    ]
}

/// `CONFIG GET pattern...`.
pub(super) fn config(scope: &Scope, arguments: &[Bytes]) -> Result<Reply, Reply> {
    let (subcommand, patterns) = (&arguments[0], &arguments[1..]);
    match subcommand.to_ascii_lowercase().as_slice() {
        b"get" if patterns.is_empty() => Err(wrong_number("config|get")),
        b"get" => {
            let is_wanted = |name: &str| {
                patterns.iter().any(|pattern| glob::matches(&pattern.to_ascii_lowercase(), name.as_bytes()))
            };
            let found = settings(scope.whole.as_ref().map(|it| it.settings))
                .into_iter()
                .filter(|(name, _)| is_wanted(name));
            Ok(Reply::Map(found.map(|(name, value)| (Reply::text(name), Reply::text(value))).collect()))
        }
        b"set" | b"rewrite" | b"resetstat" => {
            let is_service = scope.whole.as_ref().is_some_and(|it| it.project.is_some());
            let way = if is_service { "the service's `command`" } else { "`longshore cache ns update`" };
            Err(Reply::error(format!("settings cannot be changed here; use {way}")))
        }
        _ => Err(unknown_subcommand("config", subcommand)),
    }
}

/// `INFO [section...]`.
pub(super) async fn info(server: &CacheServer, door: Door, scope: &Scope, sections: &[Bytes]) -> Reply {
    let all = ["default", "all", "everything"];
    let is_wanted = |name: &str| {
        sections.is_empty()
            || sections.iter().any(|section| {
                section.eq_ignore_ascii_case(name.as_bytes())
                    || all.iter().any(|all| section.eq_ignore_ascii_case(all.as_bytes()))
            })
    };
    let (mut text, mut facts) = (String::new(), server.facts(door, scope));
    if is_wanted("memory") || is_wanted("keyspace") {
        facts.extend(sizes(server, scope).await.into_iter().flatten());
    }
    for (name, lines) in facts {
        if !is_wanted(name) {
            continue;
        }
        let separator = if text.is_empty() { "" } else { "\r\n" };
        // Writing to a string cannot fail.
        let _ = write!(text, "{separator}# {name}\r\n");
        for (key, value) in lines {
            let _ = write!(text, "{key}:{value}\r\n");
        }
    }
    Reply::text(text)
}

/// Of a whole namespace whose leader answers.
async fn sizes(server: &CacheServer, scope: &Scope) -> Option<[Section; 2]> {
    const NAMES: &str = "db0 db1 db2 db3 db4 db5 db6 db7 db8 db9 db10 db11 db12 db13 db14 db15";
    let settings = scope.whole.as_ref()?.settings;
    let Sizes { bytes, keys } = server.runner().wholes.work(&scope.namespace, 0, Work::Sizes).await.ok()?;
    let memory = vec![
        ("used_memory", bytes.to_string()),
        ("maxmemory", settings.bytes_max.to_string()),
        ("maxmemory_policy", settings.policy().to_owned()),
    ];
    let used = NAMES.split(' ').zip(keys).filter(|(_, (all, _))| *all > 0);
    let lines =
        used.map(|(name, (all, expiring))| (name, format!("keys={all},expires={expiring},avg_ttl=0")));
    Some([("Memory", memory), ("Keyspace", lines.collect())])
}

/// A section of INFO: its name, and its lines.
pub(super) type Section = (&'static str, Vec<(&'static str, String)>);

/// The sections that only depend on the port.
pub(super) fn fixed_sections(is_cluster: bool) -> Vec<Section> {
    let line = |name, value: &str| (name, value.to_owned());
    vec![
        ("Persistence", vec![line("loading", "0"), line("aof_enabled", "1")]),
        ("Replication", vec![line("role", "master"), line("connected_slaves", "0")]),
        ("Cluster", vec![line("cluster_enabled", if is_cluster { "1" } else { "0" })]),
    ]
}

/// How Redis names what its clients see.
pub(super) fn mode(is_cluster: bool) -> &'static str {
    if is_cluster { "cluster" } else { "standalone" }
}

/// The lines of the section about the server that never change.
pub(super) fn versions(is_cluster: bool) -> Vec<(&'static str, String)> {
    vec![
        ("redis_version", REDIS_VERSION.to_owned()),
        ("longshore_version", VERSION.to_owned()),
        ("redis_mode", mode(is_cluster).to_owned()),
        ("os", std::env::consts::OS.to_owned()),
        ("arch_bits", usize::BITS.to_string()),
    ]
}
