//! Reads the output of `nft --json`; see libnftables-json(5). Pure.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use serde_json::Value;

use super::rules::{Condition, Filter, Holds, Rule, Verdict};

/// Most rules that one map of verdicts becomes.
const MAP_ENTRIES_MAX: usize = 256;

fn objects<'a>(listing: &'a Value, kind: &'a str) -> impl Iterator<Item = &'a Value> {
    listing["nftables"].as_array().into_iter().flatten().filter_map(move |it| it.get(kind))
}

/// Family, table and name of the chains that filter incoming packets of IPv4, without iptables' own.
pub(super) fn input_chains(listing: &Value) -> BTreeSet<[&str; 3]> {
    let input = objects(listing, "chain").filter(|it| it["hook"] == "input" && it["type"] == "filter");
    let names =
        input.map(|chain| ["family", "table", "name"].map(|key| chain[key].as_str().unwrap_or_default()));
    names.filter(|names| matches!(names, ["inet", ..]) || (names[0] == "ip" && names[2] != "INPUT")).collect()
}

/// `listing`: that of one table.
pub(super) fn parse(listing: &Value) -> Filter {
    let mut filter = Filter::default();
    if objects(listing, "table").any(|table| elements(&table["flags"]).iter().any(|flag| flag == "dormant")) {
        return filter;
    }
    let closed = objects(listing, "chain").filter(|chain| chain["policy"] == "drop");
    filter.closed = closed.filter_map(|chain| Some(chain["name"].as_str()?.to_owned())).collect();
    for rule in objects(listing, "rule") {
        let chain = rule["chain"].as_str().unwrap_or_default().to_owned();
        filter.chains.entry(chain).or_default().extend(rules(elements(&rule["expr"])));
    }
    filter
}

/// Of a list, of a set without a name, or a single value.
fn elements(value: &Value) -> &[Value] {
    let value = value.get("set").unwrap_or(value);
    value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice)
}

fn rules(statements: &[Value]) -> Vec<Rule> {
    let mut conditions = Vec::new();
    for (kind, value) in statements.iter().filter_map(Value::as_object).flatten() {
        let with = |more: Condition, verdict| Rule {
            conditions: [&conditions[..], &[(more, false)]].concat(),
            verdict,
        };
        let anything = || [Verdict::Accept, Verdict::Drop].map(|it| with(Condition::UNKNOWN, it)).to_vec();
        match kind.as_str() {
            "counter" | "log" => {}
            "match" if ["==", "in", "!="].iter().any(|op| value["op"] == *op) => {
                conditions.push((condition(&value["left"], &value["right"]), value["op"] == "!="));
                // `udp dport != 53` holds only for UDP.
                conditions.extend(
                    is_of_other_protocol(&value["left"]).then_some((Condition::Known(Holds::Never), false)),
                );
            }
            "vmap" => {
                let entry = |entry: &Value| {
                    let (kind, target) = entry[1].as_object()?.iter().next()?;
                    Some(with(condition(&value["key"], &entry[0]), verdict(kind, target)?))
                };
                let entries = Some(elements(&value["data"])).filter(|all| all.len() <= MAP_ENTRIES_MAX);
                return entries.and_then(|all| all.iter().map(entry).collect()).unwrap_or_else(anything);
            }
            "xt" | "queue" | "synproxy" => return anything(),
            _ => match verdict(kind, value) {
                Some(verdict) => return vec![Rule { conditions, verdict }],
                None => conditions.push((Condition::UNKNOWN, false)),
            },
        }
    }
    Vec::new()
}

fn verdict(kind: &str, value: &Value) -> Option<Verdict> {
    let target = || value["target"].as_str().map(str::to_owned);
    match kind {
        "accept" => Some(Verdict::Accept),
        "drop" | "reject" => Some(Verdict::Drop),
        "return" => Some(Verdict::Return),
        "jump" => target().map(Verdict::Jump),
        "goto" => target().map(Verdict::Goto),
        _ => None,
    }
}

fn is_of_other_protocol(left: &Value) -> bool {
    left["payload"]["protocol"].as_str().is_some_and(|it| !["tcp", "th", "ip", "ether"].contains(&it))
}

fn condition(left: &Value, right: &Value) -> Condition {
    let values = elements(right);
    // A set with a name is not listed.
    let words: Option<Vec<&str>> =
        values.iter().map(|it| it.as_str().filter(|it| !it.starts_with('@'))).collect();
    let key = [&left["payload"]["field"], &left["meta"]["key"], &left["ct"]["key"]]
        .into_iter()
        .find_map(Value::as_str);
    let known = |holds| Condition::Known(Holds::of(holds));
    match (key.unwrap_or_default(), words) {
        ("dport", _) => {
            values.iter().map(ports).collect::<Option<_>>().map_or(Condition::UNKNOWN, Condition::Port)
        }
        ("protocol", Some(words)) if left.get("payload").is_some() => known(words.contains(&"tcp")),
        ("l4proto", Some(words)) => known(words.contains(&"tcp")),
        ("state", Some(words)) => known(words.contains(&"new")),
        ("status", Some(words)) if words == ["dnat"] => known(false),
        ("iif" | "iifname", Some(words)) => {
            Condition::Arrives(words.into_iter().map(str::to_owned).collect())
        }
        ("saddr" | "daddr", _) => {
            Condition::of_address(right["prefix"]["addr"].as_str().or(right.as_str()).unwrap_or_default())
        }
        _ => Condition::UNKNOWN,
    }
}

fn ports(value: &Value) -> Option<RangeInclusive<u16>> {
    let port = |value: &Value| u16::try_from(value.as_u64()?).ok();
    let (first, last) = value.get("range").map_or((value, value), |range| (&range[0], &range[1]));
    Some(port(first)?..=port(last)?)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::super::rules::Packet;
    use super::*;
    use crate::test_cases::{damaged, seeded};

    const TABLE: &str = include_str!("nft_1_0_table.json");

    fn fates(listing: &Value, port: u16) -> (bool, bool) {
        let fates =
            parse(listing).fates("input", Packet { port, original_port: port, interfaces: &["eth0".into()] });
        (fates.may_pass, fates.may_drop)
    }

    #[test]
    fn ports_are_open_closed_or_open_to_some() {
        let listing = serde_json::from_str(TABLE).unwrap();
        assert_eq!(input_chains(&listing), [["inet", "wall", "input"]].into());
        let (open, closed, to_some) = ((true, false), (false, true), (true, true));
        assert_eq!([80, 8005, 8010, 5432].map(|port| fates(&listing, port)), [open, open, closed, to_some]);
    }

    proptest! {
        #![proptest_config(seeded())]

        #[test]
        fn every_packet_has_a_fate(bytes in damaged(TABLE.into()), port: u16) {
            prop_assert_ne!(fates(&serde_json::from_slice(&bytes).unwrap_or_default(), port), (false, false));
        }
    }
}
