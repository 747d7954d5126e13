//! Redis Cluster's protocol: the map of slots, and redirections.
//!
//! The map names leaders only. A node leads some groups and follows in others, and clients cannot
//! cope with a node that is both a master and a replica.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::ops::RangeInclusive;

use bytes::Bytes;
use longshore_core::ring::slot::slot_of;
use longshore_redis::arguments::{unknown_subcommand, wrong_number};
use longshore_redis::reply::{OK, Reply};

use super::plan::{Action, KeyTask};
use super::slot_map::{Owner, SlotMap};

/// Checks that this node serves the keys of one request. `reads_any_slot`: after READONLY.
///
/// # Errors
/// `CROSSSLOT` or `MOVED`.
pub(super) fn check_slot(map: &SlotMap, tasks: &[KeyTask], reads_any_slot: bool) -> Result<(), Reply> {
    let mut slots = tasks.iter().map(|task| slot_of(&task.key).get());
    let Some(slot) = slots.next() else { return Ok(()) };
    if slots.any(|other| other != slot) {
        return Err(Reply::Error("CROSSSLOT Keys in request don't hash to the same slot".into()));
    }
    let may_stay = reads_any_slot && tasks.iter().all(|task| matches!(task.action, Action::Read(_)));
    match map.other_owner(map.group_of(slot)).filter(|_| !may_stay) {
        Some(owner) => Err(Reply::Error(format!("MOVED {slot} {}", endpoint(owner)))),
        None => Ok(()),
    }
}

/// Redis writes IPv6 addresses without brackets.
fn endpoint(owner: Owner) -> String {
    format!("{}:{}", owner.address.ip(), owner.address.port())
}

/// `CLUSTER` and its subcommands.
pub(super) fn cluster(map: &SlotMap, arguments: &[Bytes]) -> Result<Reply, Reply> {
    let (subcommand, rest) = (&arguments[0], &arguments[1..]);
    let name = subcommand.to_ascii_lowercase();
    match (name.as_slice(), rest) {
        (b"slots", []) => Ok(slots(map)),
        (b"shards", []) => Ok(shards(map)),
        (b"nodes", []) => Ok(Reply::text(nodes(map))),
        (b"info", []) => {
            let all = by_owner(map);
            let size = all.values().filter(|ranges| !ranges.is_empty()).count();
            Ok(Reply::text(format!(
                "cluster_state:ok\r\ncluster_slots_assigned:16384\r\ncluster_slots_ok:16384\r\n\
                 cluster_slots_pfail:0\r\ncluster_slots_fail:0\r\ncluster_known_nodes:{}\r\n\
                 cluster_size:{size}\r\ncluster_current_epoch:1\r\ncluster_my_epoch:1\r\n",
                all.len()
            )))
        }
        (b"myid", []) => Ok(Reply::text(map.id_of(map.me))),
        (b"keyslot", [key]) => Ok(Reply::Int(i64::from(slot_of(key).get()))),
        (b"reset" | b"meet" | b"forget" | b"failover" | b"setslot" | b"addslots" | b"delslots", _) => {
            Err(Reply::error("the fleet manages its nodes by itself; see `longshore node ls`"))
        }
        (b"slots" | b"shards" | b"nodes" | b"info" | b"myid" | b"keyslot", _) => {
            Err(wrong_number(&format!("cluster|{}", String::from_utf8_lossy(&name))))
        }
        (b"saveconfig", []) => Ok(OK),
        _ => Err(unknown_subcommand("cluster", subcommand)),
    }
}

/// The slots of each node. This node is there even if it has none.
fn by_owner(map: &SlotMap) -> BTreeMap<Owner, Vec<RangeInclusive<u16>>> {
    let mut all = BTreeMap::from([(map.me, Vec::new())]);
    map.ranges().into_iter().for_each(|(range, owner)| all.entry(owner).or_default().push(range));
    all
}

fn ends(range: &RangeInclusive<u16>) -> [Reply; 2] {
    [range.start(), range.end()].map(|slot| Reply::Int(i64::from(*slot)))
}

fn ip_and_port(owner: Owner) -> (Reply, Reply) {
    (Reply::text(owner.address.ip().to_string()), Reply::Int(i64::from(owner.address.port())))
}

fn slots(map: &SlotMap) -> Reply {
    let entry = |(range, owner)| {
        let ([first, last], (ip, port)) = (ends(&range), ip_and_port(owner));
        let node = vec![ip, port, Reply::text(map.id_of(owner)), Reply::Map(Vec::new())];
        Reply::List(vec![first, last, Reply::List(node)])
    };
    Reply::List(map.ranges().into_iter().map(entry).collect())
}

fn shards(map: &SlotMap) -> Reply {
    let field = |name: &str, value: Reply| (Reply::text(name), value);
    let shard = |(owner, ranges): (Owner, Vec<RangeInclusive<u16>>)| {
        let (ip, port) = ip_and_port(owner);
        let node = Reply::Map(vec![
            field("id", Reply::text(map.id_of(owner))),
            field("port", port),
            field("ip", ip.clone()),
            field("endpoint", ip),
            field("role", Reply::text("master")),
            field("replication-offset", Reply::Int(0)),
            field("health", Reply::text("online")),
        ]);
        let slots = Reply::List(ranges.iter().flat_map(ends).collect());
        Reply::Map(vec![field("slots", slots), field("nodes", Reply::List(vec![node]))])
    };
    Reply::List(by_owner(map).into_iter().map(shard).collect())
}

fn nodes(map: &SlotMap) -> String {
    let mut text = String::new();
    for (owner, ranges) in by_owner(map) {
        let flags = if owner == map.me { "myself,master" } else { "master" };
        let slots: String =
            ranges.iter().map(|range| format!(" {}-{}", range.start(), range.end())).collect();
        // The port after `@` is that of Redis's own protocol between nodes, which is not there.
        let _ = writeln!(text, "{} {}@0 {flags} - 0 0 1 connected{slots}", map.id_of(owner), endpoint(owner));
    }
    text
}

#[cfg(test)]
mod tests {
    use longshore_core::ring::GroupCount;
    use longshore_core::{FleetId, NodeId};

    use super::super::plan::View;
    use super::*;

    /// Three nodes lead two groups each in turn. This one is the first.
    fn map(groups: u32) -> SlotMap {
        let owner = |n: u32| Owner { node: NodeId(n.into()), address: ([10, 0, 0, n as u8], 7402).into() };
        let owners = (0..groups).map(|group| owner(group / 2 % 3 + 1)).collect();
        let groups = GroupCount::new(groups).unwrap();
        SlotMap { fleet: FleetId([1; 16]), me: owner(1), groups, owners, is_shared: true }
    }

    fn ask(map: &SlotMap, line: &str) -> Result<Reply, Reply> {
        let words: Vec<Bytes> = line.split(' ').map(|word| Bytes::copy_from_slice(word.as_bytes())).collect();
        cluster(map, &words)
    }

    /// All numbers in a reply that can be slots: those of the lists `depth` levels down.
    fn numbers(reply: &Reply, depth: usize) -> Vec<i64> {
        match reply {
            Reply::Int(number) if depth == 0 => vec![*number],
            Reply::List(items) if depth > 0 => {
                items.iter().flat_map(|item| numbers(item, depth - 1)).collect()
            }
            Reply::Map(fields) => numbers(&fields[0].1, depth),
            _ => Vec::new(),
        }
    }

    #[test]
    fn every_form_of_the_map_has_each_slot_once() {
        for map in [8, 32, 64, 128, 256].map(map) {
            let Ok(Reply::Text(nodes)) = ask(&map, "nodes") else { panic!() };
            let nodes = String::from_utf8(nodes.to_vec()).unwrap();
            let words = nodes.lines().flat_map(|line| line.split(' ').skip(8));
            let of_nodes =
                words.flat_map(|range| range.split('-')).map(|slot| slot.parse().unwrap()).collect();
            let [of_slots, of_shards] = ["SLOTS", "shards"].map(|form| numbers(&ask(&map, form).unwrap(), 2));
            for ends in [of_nodes, of_slots, of_shards] {
                let mut slots: Vec<i64> = ends.chunks(2).flat_map(|range| range[0]..=range[1]).collect();
                slots.sort_unstable();
                assert!(slots.into_iter().eq(0..16_384), "{ends:?}");
            }
        }
    }

    #[test]
    fn keys_of_other_nodes_are_redirected() {
        let map = map(8);
        // The example of Redis's specification.
        assert_eq!(ask(&map, "keyslot 123456789"), Ok(Reply::Int(12_739)));
        let check = |keys: &[&'static str], reads_any_slot| {
            let task =
                |key: &&'static str| KeyTask { key: Bytes::from(*key), action: Action::Read(View::Value) };
            check_slot(&map, &keys.iter().map(task).collect::<Vec<_>>(), reads_any_slot)
        };
        assert_eq!(check(&["123456789", "a{123456789}"], false), Ok(()));
        assert_eq!(check(&["bar"], false), Err(Reply::Error("MOVED 5061 10.0.0.2:7402".into())));
        assert_eq!(check(&["bar"], true), Ok(()));
        assert!(
            matches!(check(&["bar", "foo"], true), Err(Reply::Error(text)) if text.starts_with("CROSSSLOT"))
        );
        for wrong in ["forget x", "slots x", "what"] {
            assert!(ask(&map, wrong).is_err(), "{wrong}");
        }
    }
}
