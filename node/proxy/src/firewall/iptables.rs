//! Reads the output of `iptables-save`. Pure.

use std::ops::RangeInclusive;

use super::rules::{Condition, Filter, Holds, Rule, Verdict};

pub(super) fn parse(text: &str) -> Filter {
    let mut filter = Filter::default();
    for line in text.lines() {
        let mut words = words(line);
        match (words.next(), words.next()) {
            (Some("-A"), Some(chain)) => {
                filter.chains.entry(chain.to_owned()).or_default().extend(rule(words))
            }
            (Some(chain), Some("DROP")) => filter.closed.extend(chain.strip_prefix(':').map(str::to_owned)),
            _ => {}
        }
    }
    filter
}

/// Splits at spaces outside of quotes.
fn words(line: &str) -> impl Iterator<Item = &str> {
    let (mut is_quoted, mut is_escaped) = (false, false);
    line.split(move |c| {
        is_quoted ^= c == '"' && !is_escaped;
        is_escaped = c == '\\' && !is_escaped;
        c == ' ' && !is_quoted
    })
}

/// `None`: it only counts.
fn rule<'a>(words: impl Iterator<Item = &'a str>) -> Option<Rule> {
    let (mut conditions, mut words, mut is_inverted) = (Vec::new(), words.peekable(), false);
    loop {
        let word = words.next()?;
        if word.starts_with('-') {
            let value = words.next_if(|it| !it.starts_with(['-', '!'])).unwrap_or_default();
            if let Some(verdict) = verdict(word, value) {
                return Some(Rule { conditions, verdict });
            }
            conditions.push((condition(word, value), is_inverted));
        }
        is_inverted = word == "!";
    }
}

fn verdict(option: &str, target: &str) -> Option<Verdict> {
    Some(match (option, target) {
        ("-j", "ACCEPT" | "NFQUEUE") => Verdict::Accept,
        ("-j", "DROP" | "REJECT") => Verdict::Drop,
        ("-j", "RETURN") => Verdict::Return,
        ("-j", _) => Verdict::Jump(target.to_owned()),
        ("-g", _) => Verdict::Goto(target.to_owned()),
        _ => return None,
    })
}

fn condition(option: &str, value: &str) -> Condition {
    let known = |holds| Condition::Known(Holds::of(holds));
    match option {
        "-m" | "--comment" => known(true),
        "-p" => known(matches!(value, "tcp" | "6" | "all")),
        "--dport" | "--dports" => ports(value).map_or(Condition::UNKNOWN, Condition::Port),
        "--ctorigdstport" => ports(value).map_or(Condition::UNKNOWN, Condition::OriginalPort),
        "--ctstate" | "--state" if !value.contains("NAT") => known(value.split(',').any(|it| it == "NEW")),
        "--dst-type" => known(value.contains("LOCAL")),
        "-s" | "-d" => Condition::of_address(value),
        "-i" => Condition::Arrives(vec![value.to_owned()]),
        "-o" => Condition::Leaves(value.to_owned()),
        _ => Condition::UNKNOWN,
    }
}

fn ports(list: &str) -> Option<Vec<RangeInclusive<u16>>> {
    let range = |text: &str| {
        let (first, last) = text.split_once(':').unwrap_or((text, text));
        Some(first.parse().ok()?..=last.parse().ok()?)
    };
    list.split(',').map(range).collect()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::super::rules::Packet;
    use super::*;
    use crate::test_cases::{damaged, seeded};

    /// In the shape that ufw gives its rules.
    const CLOSED_BY_DEFAULT: &str = r#":INPUT DROP [0:0]
-A INPUT -j before
-A before -i lo -j ACCEPT
-A before -m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT
-A before -p icmp -m icmp --icmp-type 8 -j ACCEPT
-A before -j not-local
-A before -j user
-A not-local -m addrtype --dst-type LOCAL -j RETURN
-A not-local -j DROP
-A user -m limit --limit 3/min -j LOG --log-prefix "[BLOCK] "
-A user -p tcp -m multiport --dports 80,8000:8009 -m comment --comment "no \" -j DROP" -j ACCEPT
-A user -s 10.0.0.0/8 -p tcp -m tcp --dport 5432 -j ACCEPT"#;

    fn fates(rules: &str, port: u16) -> (bool, bool) {
        let packet = Packet { port, original_port: port, interfaces: &["eth0".into()] };
        let fates = parse(rules).fates("INPUT", packet);
        (fates.may_pass, fates.may_drop)
    }

    #[test]
    fn ports_are_open_closed_or_open_to_some() {
        let (open, closed, to_some) = ((true, false), (false, true), (true, true));
        let ports = [80, 8005, 8010, 5432];
        assert_eq!(ports.map(|port| fates(CLOSED_BY_DEFAULT, port)), [open, open, closed, to_some]);
        for (rules, expected) in [
            ("", open),
            ("-A INPUT -i eth+ -p tcp -m tcp --dport 80 -j REJECT --reject-with tcp-reset", closed),
            ("-A INPUT -i br+ -j DROP", open),
            ("-A INPUT ! -i lo -j DROP", closed),
            ("-A INPUT -p tcp -m tcp ! --dport 80 -j DROP", open),
            ("-A INPUT -m set --match-set banned src -j DROP", to_some),
            ("-A INPUT -g empty\n-A INPUT -j DROP", open),
            ("-A INPUT -j INPUT", to_some),
        ] {
            assert_eq!(fates(rules, 80), expected, "{rules}");
        }
    }

    proptest! {
        #![proptest_config(seeded())]

        #[test]
        fn every_packet_has_a_fate(bytes in damaged(CLOSED_BY_DEFAULT.into()), port: u16) {
            prop_assert_ne!(fates(&String::from_utf8_lossy(&bytes), port), (false, false));
        }
    }
}
