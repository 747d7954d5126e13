//! Writes the rules for stable addresses into a table of the kernel's nftables. All calls block.
//!
//! The table is the proxy's own and only translates addresses, so the rules of Docker and of the
//! host's firewall stay as they are, and still filter. The numbers are from `nf_tables.h`.

use std::net::Ipv4Addr;

use rustix::io::Errno;

use crate::netlink::{self, NLA_F_NESTED, attribute};
use crate::routes::Forwarding;

const BATCH_BEGIN: u16 = 0x10;
const BATCH_END: u16 = 0x11;
const NEW_TABLE: u16 = 0xa00;
const DELETE_TABLE: u16 = 0xa02;
const NEW_CHAIN: u16 = 0xa03;
const NEW_RULE: u16 = 0xa06;
const GET_RULE: u16 = 0xa07;
const DELETE_RULE: u16 = 0xa08;
const NLM_F_CREATE: u16 = 0x400;
const NLM_F_APPEND: u16 = 0x800;
/// The family, a version and the subsystem precede the attributes of a message.
const OF_IPV4: [u8; 4] = [2, 0, 0, 0];
const OF_NFTABLES: [u8; 4] = [0, 0, 0, 10];

/// Name, hook and priority. Both come before Docker's chains, whose published ports would match too.
const INCOMING: (&str, i32, i32) = ("prerouting", 0, -110);
const OUTGOING: (&str, i32, i32) = ("postrouting", 4, 90);
const SOURCES: &str = "sources";

const VERDICT_REGISTER: i32 = 0;
const REGISTER: i32 = 1;
const DROP: i32 = 0;
const GOTO: i32 = -4;
const SNAT: i32 = 0;
const DNAT: i32 = 1;
/// Offsets in the header of IPv4.
const SOURCE: i32 = 12;
const DESTINATION: i32 = 16;

/// The chain of a rule, and its expressions.
type Rule = (&'static str, Vec<Vec<u8>>);

fn number(kind: u16, value: i32) -> Vec<u8> {
    attribute(kind, &value.to_be_bytes())
}

fn text(kind: u16, value: &str) -> Vec<u8> {
    attribute(kind, format!("{value}\0").as_bytes())
}

fn nested(kind: u16, parts: &[Vec<u8>]) -> Vec<u8> {
    attribute(kind | NLA_F_NESTED, &parts.concat())
}

fn expression(name: &str, settings: &[Vec<u8>]) -> Vec<u8> {
    nested(1, &[text(1, name), nested(2, settings)])
}

/// The rule goes on only if `load` puts `value` into the register.
fn matches(load: Vec<u8>, value: [u8; 4]) -> Vec<u8> {
    let equal = [number(1, REGISTER), number(2, 0), nested(3, &[attribute(1, &value)])];
    [load, expression("cmp", &equal)].concat()
}

/// `ip saddr` or `ip daddr`
fn has_address(offset: i32, address: Ipv4Addr) -> Vec<u8> {
    let field = [number(1, REGISTER), number(2, 1), number(3, offset), number(4, 4)];
    matches(expression("payload", &field), address.octets())
}

/// `ct original ip daddr`
fn was_sent_to(address: Ipv4Addr) -> Vec<u8> {
    matches(expression("ct", &[number(1, REGISTER), number(2, 20), attribute(3, &[0])]), address.octets())
}

/// `numgen inc mod COUNT 0`
fn one_in(count: usize) -> Vec<u8> {
    matches(expression("numgen", &[number(1, REGISTER), number(2, count as i32), number(3, 0)]), [0; 4])
}

/// `snat to` or `dnat to`
fn translate(kind: i32, to: Ipv4Addr) -> Vec<u8> {
    let load = expression("immediate", &[number(1, REGISTER), nested(2, &[attribute(1, &to.octets())])]);
    [load, expression("nat", &[number(1, kind), number(2, OF_IPV4[0].into()), number(3, REGISTER)])].concat()
}

fn verdict(parts: &[Vec<u8>]) -> Vec<u8> {
    expression("immediate", &[number(1, VERDICT_REGISTER), nested(2, &[nested(2, parts)])])
}

fn rules(forwarding: &Forwarding) -> Vec<Rule> {
    let mut rules = Vec::new();
    for (&address, targets) in &forwarding.targets {
        let is_meant = || has_address(DESTINATION, address);
        for (index, &target) in targets.iter().enumerate() {
            rules
                .push((INCOMING.0, vec![is_meant(), one_in(targets.len() - index), translate(DNAT, target)]));
        }
        rules.push(match targets.is_empty() {
            // A dropped packet leaves no flow, so its repetition finds the next container.
            true => (INCOMING.0, vec![is_meant(), verdict(&[number(1, DROP)])]),
            false => (OUTGOING.0, vec![was_sent_to(address), verdict(&[number(1, GOTO), text(2, SOURCES)])]),
        });
    }
    // With the client's own address as the source, replies would cross the bridge untranslated.
    for (&client, &source) in &forwarding.sources {
        rules.push((SOURCES, vec![has_address(SOURCE, client), translate(SNAT, source)]));
    }
    rules.push((SOURCES, vec![expression("masq", &[])]));
    rules
}

/// Sends changes of `table`, each with its kind, flags and further attributes. All apply, or none.
fn commit(table: &str, changes: Vec<(u16, u16, Vec<Vec<u8>>)>) -> Result<(), Errno> {
    let body = |attributes: Vec<Vec<u8>>| [&OF_IPV4[..], &text(1, table), &attributes.concat()].concat();
    let changes = changes.into_iter().map(|(kind, flags, attributes)| (kind, flags, body(attributes)));
    let [begin, end] = [BATCH_BEGIN, BATCH_END].map(|kind| (kind, 0, OF_NFTABLES.to_vec()));
    netlink::batch(&netlink::open_netfilter()?, [begin].into_iter().chain(changes).chain([end]))
}

/// Replaces the rules of a table, and returns their number. Open connections keep their way.
pub(crate) fn install(table: &str, forwarding: &Forwarding) -> Result<usize, Errno> {
    let hooked = |(name, hook, priority)| {
        vec![text(3, name), nested(4, &[number(1, hook), number(2, priority)]), text(7, "nat")]
    };
    let chains = [hooked(INCOMING), hooked(OUTGOING), vec![text(3, SOURCES)]];
    let mut changes = vec![(NEW_TABLE, NLM_F_CREATE, Vec::new()), (DELETE_RULE, 0, Vec::new())];
    changes.extend(chains.map(|chain| (NEW_CHAIN, NLM_F_CREATE, chain)));
    let rules = rules(forwarding);
    changes.extend(rules.iter().map(|(chain, expressions)| {
        (NEW_RULE, NLM_F_CREATE | NLM_F_APPEND, vec![text(2, chain), nested(4, expressions)])
    }));
    commit(table, changes).map(|()| rules.len())
}

/// Succeeds if there is no such table.
pub(crate) fn remove(table: &str) -> Result<(), Errno> {
    commit(table, vec![(NEW_TABLE, NLM_F_CREATE, Vec::new()), (DELETE_TABLE, 0, Vec::new())])
}

pub(crate) fn count_rules(table: &str) -> Result<usize, Errno> {
    let (query, mut count) = ([&OF_IPV4[..], &text(1, table)].concat(), 0);
    netlink::dump(&netlink::open_netfilter()?, GET_RULE, &query, |_| {
        count += 1;
        Ok(())
    })?;
    Ok(count)
}
