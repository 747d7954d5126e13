//! Keeps tables of the proxy in the kernel's nftables.
//!
//! They only translate addresses and mark packets, so the rules of Docker and of the host's firewall
//! stay as they are, and still filter. The numbers are from `nf_tables.h`.

use std::net::{Ipv4Addr, SocketAddrV4};
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use rustix::io::Errno;

use crate::netlink::{self, NLA_F_NESTED, attribute};

const BATCH_BEGIN: u16 = 0x10;
const BATCH_END: u16 = 0x11;
const NEW_TABLE: u16 = 0xa00;
const DELETE_TABLE: u16 = 0xa02;
const NEW_CHAIN: u16 = 0xa03;
const NEW_RULE: u16 = 0xa06;
const GET_RULE: u16 = 0xa07;
const DELETE_RULE: u16 = 0xa08;
const GET_GENERATION: u16 = 0xa10;
const NLM_F_CREATE: u16 = 0x400;
const NLM_F_APPEND: u16 = 0x800;
/// The family, a version and the subsystem precede the attributes of a message.
const OF_NFTABLES: [u8; 4] = [0, 0, 0, 10];

/// Families of tables.
pub(crate) const IPV4: u8 = 2;
pub(crate) const IPV4_AND_IPV6: u8 = 1;
/// Hooks.
pub(crate) const PREROUTING: i32 = 0;
pub(crate) const OUTPUT: i32 = 3;
pub(crate) const POSTROUTING: i32 = 4;
/// Kinds of translations.
pub(crate) const SNAT: i32 = 0;
pub(crate) const DNAT: i32 = 1;
/// Offsets in the header of IPv4.
pub(crate) const SOURCE: i32 = 12;
pub(crate) const DESTINATION: i32 = 16;
/// Protocols.
pub(crate) const TCP: u8 = 6;
pub(crate) const UDP: u8 = 17;

const VERDICT_REGISTER: i32 = 0;
const REGISTER: i32 = 1;
const PORT_REGISTER: i32 = 2;
const DROP: i32 = 0;
const GOTO: i32 = -4;

/// The name of a chain, and its type, hook and priority unless only rules lead to it.
pub(crate) type Chain = (&'static str, Option<(&'static str, i32, i32)>);
/// The chain of a rule, and its expressions.
pub(crate) type Rule = (&'static str, Vec<Vec<u8>>);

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

fn data(kind: u16, value: &[u8]) -> Vec<u8> {
    nested(kind, &[attribute(1, value)])
}

/// The rule goes on only if `load` puts `value` into the register.
fn matches(load: Vec<u8>, value: &[u8]) -> Vec<u8> {
    [load, expression("cmp", &[number(1, REGISTER), number(2, 0), data(3, value)])].concat()
}

fn immediate(register: i32, value: &[u8]) -> Vec<u8> {
    expression("immediate", &[number(1, register), data(2, value)])
}

/// `layer`: 1 for the header of IP, 2 for the next one.
fn payload(layer: i32, offset: i32, len: i32) -> Vec<u8> {
    expression("payload", &[number(1, REGISTER), number(2, layer), number(3, offset), number(4, len)])
}

/// `ip saddr` or `ip daddr`
pub(crate) fn has_address(offset: i32, address: Ipv4Addr) -> Vec<u8> {
    matches(payload(1, offset, 4), &address.octets())
}

/// `ip daddr A.0.0.0/8`, with the first byte of `address`
pub(crate) fn is_sent_near(address: Ipv4Addr) -> Vec<u8> {
    matches(payload(1, DESTINATION, 1), &address.octets()[..1])
}

/// `tcp dport` or `udp dport`
pub(crate) fn has_port(protocol: u8, port: u16) -> Vec<u8> {
    let l4proto = expression("meta", &[number(1, REGISTER), number(2, 16)]);
    [matches(l4proto, &[protocol]), matches(payload(2, 2, 2), &port.to_be_bytes())].concat()
}

/// `tcp flags & (syn | ack) == syn`, after [`has_port`]
pub(crate) fn opens_connection() -> Vec<u8> {
    const SYN: u8 = 0x02;
    const ACK: u8 = 0x10;
    let mask = [number(1, REGISTER), number(2, REGISTER), number(3, 1), data(4, &[SYN | ACK]), data(5, &[0])];
    matches([payload(2, 13, 1), expression("bitwise", &mask)].concat(), &[SYN])
}

/// `ct original ip daddr`
pub(crate) fn was_sent_to(address: Ipv4Addr) -> Vec<u8> {
    matches(expression("ct", &[number(1, REGISTER), number(2, 20), attribute(3, &[0])]), &address.octets())
}

/// `numgen inc mod COUNT 0`
pub(crate) fn one_in(count: usize) -> Vec<u8> {
    matches(expression("numgen", &[number(1, REGISTER), number(2, count as i32), number(3, 0)]), &[0; 4])
}

/// `meta mark MARK ct mark set MARK`
pub(crate) fn mark_flow(mark: u32) -> Vec<u8> {
    let (load, store) = ([number(1, REGISTER), number(2, 3)], [number(2, 3), number(4, REGISTER)]);
    let mark = mark.to_ne_bytes();
    [matches(expression("meta", &load), &mark), immediate(REGISTER, &mark), expression("ct", &store)].concat()
}

/// `ct mark MARK meta mark set MARK`
pub(crate) fn mark_packet(mark: u32) -> Vec<u8> {
    let (load, store) = ([number(1, REGISTER), number(2, 3)], [number(2, 3), number(3, REGISTER)]);
    let mark = mark.to_ne_bytes();
    [matches(expression("ct", &load), &mark), immediate(REGISTER, &mark), expression("meta", &store)].concat()
}

/// `snat to` or `dnat to`
pub(crate) fn translate(kind: i32, to: Ipv4Addr) -> Vec<u8> {
    let settings = [number(1, kind), number(2, IPV4.into()), number(3, REGISTER)];
    [immediate(REGISTER, &to.octets()), expression("nat", &settings)].concat()
}

/// `dnat to ADDRESS:PORT`
pub(crate) fn redirect(to: SocketAddrV4) -> Vec<u8> {
    let settings = [number(1, DNAT), number(2, IPV4.into()), number(3, REGISTER), number(5, PORT_REGISTER)];
    let port = immediate(PORT_REGISTER, &to.port().to_be_bytes());
    [immediate(REGISTER, &to.ip().octets()), port, expression("nat", &settings)].concat()
}

pub(crate) fn masquerade() -> Vec<u8> {
    expression("masq", &[])
}

pub(crate) fn discard() -> Vec<u8> {
    verdict(&[number(1, DROP)])
}

pub(crate) fn go_to(chain: &str) -> Vec<u8> {
    verdict(&[number(1, GOTO), text(2, chain)])
}

fn verdict(parts: &[Vec<u8>]) -> Vec<u8> {
    expression("immediate", &[number(1, VERDICT_REGISTER), nested(2, &[nested(2, parts)])])
}

fn new_rules(rules: &[Rule], flags: u16) -> impl Iterator<Item = (u16, u16, Vec<Vec<u8>>)> {
    rules
        .iter()
        .map(move |(chain, all)| (NEW_RULE, NLM_F_CREATE | flags, vec![text(2, chain), nested(4, all)]))
}

/// Rises with each change of any table in this network namespace.
pub(crate) fn generation() -> Option<u32> {
    let answer = netlink::ask(&netlink::open_netfilter().ok()?, GET_GENERATION, &[0; 4])?;
    Some(u32::from_be_bytes(*netlink::find(answer.get(4..)?, &[1])?.first_chunk()?))
}

/// A table of the proxy. All calls block.
#[derive(Debug, Clone)]
pub(crate) struct RuleTable {
    name: String,
    family: u8,
    chains: &'static [Chain],
}

impl RuleTable {
    /// Several nodes can share a host, so the name ends with a number that no other folder has.
    pub(crate) fn new(prefix: &str, folder: &Path, family: u8, chains: &'static [Chain]) -> Self {
        let name = format!("{prefix}-{}", std::fs::metadata(folder).map_or(0, |it| it.ino()));
        Self { name, family, chains }
    }

    fn body(&self, attributes: &[Vec<u8>]) -> Vec<u8> {
        [&[self.family, 0, 0, 0][..], &text(1, &self.name), &attributes.concat()].concat()
    }

    /// Sends changes, each with its kind, flags and further attributes. All apply, or none.
    fn commit(&self, changes: Vec<(u16, u16, Vec<Vec<u8>>)>) -> Result<(), Errno> {
        let changes = changes.into_iter().map(|(kind, flags, more)| (kind, flags, self.body(&more)));
        let [begin, end] = [BATCH_BEGIN, BATCH_END].map(|kind| (kind, 0, OF_NFTABLES.to_vec()));
        netlink::batch(&netlink::open_netfilter()?, [begin].into_iter().chain(changes).chain([end]))
    }

    /// Replaces the rules. Open connections keep their way.
    pub(crate) fn install(&self, rules: &[Rule]) -> Result<(), Errno> {
        let mut changes = vec![(NEW_TABLE, NLM_F_CREATE, Vec::new()), (DELETE_RULE, 0, Vec::new())];
        for (name, hook) in self.chains {
            let hooked = hook.iter().flat_map(|&(kind, hook, priority)| {
                [nested(4, &[number(1, hook), number(2, priority)]), text(7, kind)]
            });
            changes.push((NEW_CHAIN, NLM_F_CREATE, [text(3, name)].into_iter().chain(hooked).collect()));
        }
        changes.extend(new_rules(rules, NLM_F_APPEND));
        self.commit(changes)
    }

    /// Puts each rule at the beginning of its chain.
    pub(crate) fn insert(&self, rules: &[Rule]) -> Result<(), Errno> {
        self.commit(new_rules(rules, 0).collect())
    }

    /// Whether it has so many rules. A reload of the host's firewall may have removed them.
    pub(crate) fn has(&self, rules: usize) -> Result<bool, Errno> {
        let mut count = 0;
        let counted = netlink::dump(&netlink::open_netfilter()?, GET_RULE, &self.body(&[]), |_| {
            count += 1;
            Ok(())
        });
        Ok(counted.is_ok() && count == rules)
    }

    /// Installs rules again if they are gone.
    pub(crate) fn restore(&self, rules: &[Rule]) -> Result<(), Errno> {
        if self.has(rules.len())? { Ok(()) } else { self.install(rules) }
    }

    /// A failure is ignored: it happens where no rule could be installed either.
    pub(crate) fn remove(&self) {
        let _ = self.commit(vec![(NEW_TABLE, NLM_F_CREATE, Vec::new()), (DELETE_TABLE, 0, Vec::new())]);
    }
}
