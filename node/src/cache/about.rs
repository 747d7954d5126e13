//! What clients and tools ask about the server.

use std::fmt::Write as _;

use bytes::Bytes;

use super::commands::{unknown_subcommand, wrong_number};
use super::glob;
use super::reply::Reply;
use super::scope::Scope;
use super::server::{CacheServer, Door};
use crate::ports::VERSION;

/// The release of Redis whose behaviour clients can expect.
pub(super) const REDIS_VERSION: &str = "7.2.4";

/// Settings that clients and benchmarks ask for.
const SETTINGS: [(&str, &str); 8] = [
    ("appendonly", "yes"),
    ("appendfsync", "always"),
    ("databases", "1"),
    ("maxmemory", "0"),
    ("maxmemory-policy", "noeviction"),
    ("replica-read-only", "yes"),
    ("save", ""),
    ("timeout", "0"),
];

/// `CONFIG GET pattern...`.
pub(super) fn config(arguments: &[Bytes]) -> Result<Reply, Reply> {
    let (subcommand, patterns) = (&arguments[0], &arguments[1..]);
    match subcommand.to_ascii_lowercase().as_slice() {
        b"get" if patterns.is_empty() => Err(wrong_number("config|get")),
        b"get" => {
            let is_wanted = |name: &str| {
                patterns.iter().any(|pattern| glob::matches(&pattern.to_ascii_lowercase(), name.as_bytes()))
            };
            let found = SETTINGS.into_iter().filter(|(name, _)| is_wanted(name));
            Ok(Reply::Map(found.map(|(name, value)| (Reply::text(name), Reply::text(value))).collect()))
        }
        b"set" | b"rewrite" | b"resetstat" => {
            Err(Reply::error("settings cannot be changed here; see `longshore config`"))
        }
        _ => Err(unknown_subcommand("config", subcommand)),
    }
}

/// `INFO [section...]`.
pub(super) fn info(server: &CacheServer, door: Door, scope: &Scope, sections: &[Bytes]) -> Reply {
    let all = ["default", "all", "everything"];
    let is_wanted = |name: &str| {
        sections.is_empty()
            || sections.iter().any(|section| {
                section.eq_ignore_ascii_case(name.as_bytes())
                    || all.iter().any(|all| section.eq_ignore_ascii_case(all.as_bytes()))
            })
    };
    let mut text = String::new();
    for (name, lines) in server.facts(door, scope) {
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
