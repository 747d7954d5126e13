//! Reads `x-longshore: {cache: ...}`: the fleet answers in place of the service's Redis.

use crate::error::Result;
use crate::project::{Cache, Copies, Mount, Networking, Service, Source};
use crate::scalars::boolean;
use crate::tree::Node;

const PORT: u16 = 6379;
const WAY_OUT: &str = "or remove `cache` to run a Redis container";
const SERVERS: [&str; 3] = ["redis-server", "valkey-server", "keydb-server"];
/// Options without which the application would not work as it does. All others tune a server.
const UNSUPPORTED: [&str; 11] = [
    "aclfile",
    "cluster-enabled",
    "include",
    "loadmodule",
    "notify-keyspace-events",
    "replicaof",
    "sentinel",
    "slaveof",
    "tls-port",
    "unixsocket",
    "user",
];

/// Leaves only the names of a marked service, and its settings.
pub(super) fn apply(node: &Node, service: Service) -> Result<Service> {
    let Some(mark) = node.find("x-longshore.cache") else { return Ok(service) };
    if mark.is_text() && !mark.parse(boolean)? {
        return Ok(service);
    }
    check(node, &service)?;
    let starts_empty = mark.parsed("start_empty", boolean)?.unwrap_or(false);
    let mut cache = Cache { port: PORT, starts_empty, mounts: service.mounts, ..Cache::default() };
    if let Some(command) = node.get("command").or(node.get("entrypoint")) {
        let words = Vec::from_iter(service.entrypoint.into_iter().chain(service.command).flatten());
        read_options(&words, &mut cache).map_err(|why| command.error(format!("{why}, {WAY_OUT}")))?;
    }
    let Service { place, places, image, container_name, networking, mut options, .. } = service;
    options.retain(|name, _| name == "hostname");
    let (exposed, copies, cache) = (vec![cache.port], Copies::Replicas(0), Some(cache));
    Ok(Service {
        place,
        places,
        image,
        container_name,
        networking,
        options,
        exposed,
        copies,
        cache,
        ..Service::default()
    })
}

fn check(node: &Node, service: &Service) -> Result<()> {
    const PRIVATE: &str = "only the project's containers reach a cache";
    const NO_FILE: &str = "a cache reads no redis.conf, only the options in `command`";
    let is_configuration = |it: &Mount| {
        let is_file = matches!(&it.source, Source::Local { written, .. } if written.ends_with(".conf"));
        is_file || it.target.ends_with(".conf") || it.target.contains("/etc/")
    };
    let has_address = matches!(&service.networking, Networking::Networks(all) if all.iter().any(|it| it.1.ipv4.or(it.1.ipv6).is_some()));
    let conflicts = [
        ("ports", !service.ports.is_empty(), PRIVATE),
        ("x-longshore.allow", true, PRIVATE),
        ("x-longshore.domain", true, PRIVATE),
        ("x-longshore.routes", true, PRIVATE),
        ("volumes", service.mounts.iter().any(is_configuration), NO_FILE),
        ("configs", !service.configs.is_empty(), NO_FILE),
        ("build", true, "a cache runs no image"),
        ("network_mode", true, "containers find a cache by its name on their networks"),
        ("networks", has_address, "a cache has no fixed address"),
    ];
    match conflicts.into_iter().find_map(|(key, holds, why)| Some((node.find(key).filter(|_| holds)?, why))) {
        Some((at, why)) => Err(at.error(format!("{why}; remove that, {WAY_OUT}"))),
        None => Ok(()),
    }
}

/// Errors quote no value: it may be a password.
fn read_options(words: &[String], cache: &mut Cache) -> Result<(), String> {
    let is_server = |word: &&String| SERVERS.iter().any(|it| word.rsplit('/').next() == Some(it));
    let mut words = words.iter().skip_while(is_server).peekable();
    if words.peek().is_some_and(|first| !first.starts_with("--")) {
        return Err("a cache has no shell and reads no redis.conf; write `redis-server --OPTION VALUE ...`"
            .to_owned());
    }
    while let Some(word) = words.next() {
        let Some(option) = word.strip_prefix("--") else { continue };
        // Redis also takes a name and its value in one word.
        let (name, value) = option
            .split_once(' ')
            .map(|(name, value)| (name, value.trim().trim_matches('"')))
            .unwrap_or_else(|| {
                let is_value = |next: &&String| option == "requirepass" || !next.starts_with("--");
                (option, words.next_if(is_value).map_or("", String::as_str))
            });
        match name.to_ascii_lowercase().as_str() {
            "port" => {
                cache.port = value
                    .parse()
                    .ok()
                    .filter(|it| *it > 0)
                    .ok_or("--port needs a number from 1 to 65535; write one")?
            }
            "requirepass" => cache.password = Some(value.to_owned()).filter(|it| !it.is_empty()),
            "maxmemory" => {
                cache.max_bytes =
                    Some(memory(value).ok_or("--maxmemory needs a size; write one such as 64mb")?)
                        .filter(|it| *it > 0)
            }
            "maxmemory-policy" => cache.policy = Some(value.to_ascii_lowercase()),
            name if UNSUPPORTED.contains(&name) && value != "no" => {
                return Err(format!("a cache has no --{name}; remove it"));
            }
            _ => {}
        }
    }
    Ok(())
}

/// In Redis, `1m` is a million bytes and `1mb` a MiB.
fn memory(text: &str) -> Option<u64> {
    let (number, unit) = text.split_at(text.find(|it: char| !it.is_ascii_digit()).unwrap_or(text.len()));
    let units = [
        ("", 1),
        ("b", 1),
        ("k", 1_000),
        ("kb", 1 << 10),
        ("m", 1_000_000),
        ("mb", 1 << 20),
        ("g", 1_000_000_000),
        ("gb", 1 << 30),
    ];
    number.parse::<u64>().ok()?.checked_mul(units.into_iter().find(|it| unit.eq_ignore_ascii_case(it.0))?.1)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn read(words: &[&str]) -> Result<Cache, String> {
        let mut cache = Cache::default();
        read_options(&Vec::from_iter(words.iter().map(|it| (*it).to_owned())), &mut cache).map(|()| cache)
    }

    #[test]
    fn options_are_read_as_redis_reads_them() {
        let expected = Cache {
            port: 7000,
            password: Some("--a b".into()),
            max_bytes: Some(64 << 20),
            ..Cache::default()
        };
        let apart = [
            "/usr/bin/redis-server",
            "--save",
            "60",
            "1",
            "--port",
            "7000",
            "--requirepass",
            "--a b",
            "--maxmemory",
            "64MB",
        ];
        assert_eq!(read(&apart), Ok(expected.clone()));
        assert_eq!(
            read(&["--save", "--PORT 7000", "--requirepass \"--a b\"", "--maxmemory 65536kb"]),
            Ok(expected)
        );
        assert_eq!(
            read(&["--requirepass", "", "--maxmemory", "0", "--cluster-enabled", "no"]),
            Ok(Cache::default())
        );
        for wrong in [
            &["sh", "-c", "hunter2"][..],
            &["redis-server", "hunter2.conf"],
            &["--sentinel"],
            &["--port", "hunter2"],
        ] {
            assert!(!read(wrong).unwrap_err().contains("hunter2"));
        }
    }

    proptest! {
        #[test]
        fn password_is_found_behind_any_options(before in prop::collection::vec("--(x|port|maxmemory)( [0-9]{0,22}\\PC{0,2})?", 0..4), password in "\\PC{1,9}") {
            let words = Vec::from_iter(before.iter().map(String::as_str).chain(["--requirepass", &password]));
            prop_assert!(read(&words).ok().is_none_or(|it| it.password.as_ref() == Some(&password)));
        }
    }
}
