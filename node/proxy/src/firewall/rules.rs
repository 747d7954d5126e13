//! Tells from the rules of a firewall what can happen to a new connection. Pure.
//!
//! A condition that is unknown, or depends on the client, may or may not hold. So it finds all fates
//! that are possible, and perhaps more.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

/// Most rules that are looked at for one connection, and most chains inside each other.
const STEPS_MAX: usize = 100_000;
const DEPTH_MAX: usize = 16;

/// The first packet of a TCP connection from another machine.
#[derive(Debug, Clone, Copy)]
pub(super) struct Packet<'a> {
    /// The port in its header, and the one that the client has asked for.
    pub(super) port: u16,
    pub(super) original_port: u16,
    /// The interfaces on which it may arrive.
    pub(super) interfaces: &'a [String],
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Fates {
    pub(super) may_pass: bool,
    pub(super) may_drop: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Holds {
    Never,
    Maybe,
    Always,
}

impl Holds {
    pub(super) fn of(condition: bool) -> Self {
        if condition { Self::Always } else { Self::Never }
    }

    fn inverted(self) -> Self {
        if self == Self::Maybe { self } else { Self::of(self == Self::Never) }
    }
}

#[derive(Debug, Clone)]
pub(super) enum Condition {
    /// The same for all such packets.
    Known(Holds),
    Port(Vec<RangeInclusive<u16>>),
    OriginalPort(Vec<RangeInclusive<u16>>),
    /// Names of interfaces. One that ends with `+` or `*` is a prefix.
    Arrives(Vec<String>),
    Leaves(String),
}

impl Condition {
    pub(super) const UNKNOWN: Self = Self::Known(Holds::Maybe);

    /// For an address or a subnet in a rule. No client and no container has a local one.
    pub(super) fn of_address(address: &str) -> Self {
        let is_local =
            address == "::1" || ["127.", "169.254.", "fe80:"].iter().any(|it| address.starts_with(it));
        Self::Known(if is_local { Holds::Never } else { Holds::Maybe })
    }

    fn holds(&self, packet: Packet<'_>) -> Holds {
        let has =
            |ranges: &[RangeInclusive<u16>], port| Holds::of(ranges.iter().any(|it| it.contains(&port)));
        match self {
            Self::Known(holds) => *holds,
            Self::Port(ranges) => has(ranges, packet.port),
            Self::OriginalPort(ranges) => has(ranges, packet.original_port),
            Self::Leaves(name) if packet.interfaces.contains(name) => Holds::Never,
            Self::Leaves(_) => Holds::Maybe,
            Self::Arrives(names) => {
                let is_meant = |interface: &&String| {
                    let fits = |name: &String| {
                        name.strip_suffix(['+', '*']).is_some_and(|it| interface.starts_with(it))
                    };
                    names.contains(interface) || names.iter().any(fits)
                };
                match packet.interfaces.iter().filter(is_meant).count() {
                    0 => Holds::Never,
                    all if all == packet.interfaces.len() => Holds::Always,
                    _ => Holds::Maybe,
                }
            }
        }
    }
}

#[derive(Debug, Clone)]
pub(super) enum Verdict {
    Accept,
    Drop,
    Return,
    /// An unknown chain acts like an empty one.
    Jump(String),
    /// The present chain does not go on afterwards.
    Goto(String),
}

#[derive(Debug, Clone)]
pub(super) struct Rule {
    /// Each with whether it is inverted.
    pub(super) conditions: Vec<(Condition, bool)>,
    pub(super) verdict: Verdict,
}

impl Rule {
    fn holds(&self, packet: Packet<'_>) -> Holds {
        let one = |(condition, is_inverted): &(Condition, bool)| match condition.holds(packet) {
            holds if *is_inverted => holds.inverted(),
            holds => holds,
        };
        self.conditions.iter().map(one).min().unwrap_or(Holds::Always)
    }
}

/// One table of a firewall.
#[derive(Debug, Default)]
pub(super) struct Filter {
    pub(super) chains: BTreeMap<String, Vec<Rule>>,
    /// The chains whose policy is to drop.
    pub(super) closed: Vec<String>,
}

impl Filter {
    /// A packet that reaches the end of `chain` passes, unless its policy is to drop.
    pub(super) fn fates(&self, chain: &str, packet: Packet<'_>) -> Fates {
        let (mut fates, mut steps) = (Fates::default(), STEPS_MAX);
        match self.walk(chain, packet, (DEPTH_MAX, &mut steps), &mut fates) {
            Some(false) => fates,
            Some(true) if self.closed.iter().any(|it| it == chain) => Fates { may_drop: true, ..fates },
            Some(true) => Fates { may_pass: true, ..fates },
            None => Fates { may_pass: true, may_drop: true },
        }
    }

    /// Returns whether the packet may come back from the chain, or `None` at a limit.
    fn walk(
        &self,
        chain: &str,
        packet: Packet<'_>,
        (depth, steps): (usize, &mut usize),
        fates: &mut Fates,
    ) -> Option<bool> {
        let mut may_return = false;
        for rule in self.chains.get(chain).into_iter().flatten() {
            *steps = steps.checked_sub(1)?;
            let holds = rule.holds(packet);
            let mut may_go_on = false;
            match &rule.verdict {
                _ if holds == Holds::Never => continue,
                Verdict::Accept => fates.may_pass = true,
                Verdict::Drop => fates.may_drop = true,
                Verdict::Return => may_return = true,
                Verdict::Jump(to) => {
                    may_go_on = self.walk(to, packet, (depth.checked_sub(1)?, steps), fates)?
                }
                Verdict::Goto(to) => {
                    may_return |= self.walk(to, packet, (depth.checked_sub(1)?, steps), fates)?
                }
            }
            if holds == Holds::Always && !may_go_on {
                return Some(may_return);
            }
        }
        Some(true)
    }
}
