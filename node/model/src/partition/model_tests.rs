//! Model-based test of keys: applies random commands, at random times and across snapshots, to the
//! state machine and to a simple model, and compares all results.
//!
//! The model keeps one flat map, searches all of it each time, and recomputes every total.

use std::collections::BTreeMap;

use longshore_core::FormatLevel;
use longshore_core::machine::{ApplyContext, LogTime, StateMachine};
use proptest::prelude::*;

use super::*;
use crate::keys::limits::{EXPIRY_OVERHEAD_BYTES, KEY_OVERHEAD_BYTES, NAMESPACE_OVERHEAD_BYTES};
use crate::keys::{Condition, Expiring, KeyCommand, KeyError, KeyReply, Lifetime, Page, Scan};

const NAMESPACES: [&str; 3] = ["a", "a.b", "b"];
/// Keys in partitions 0 to 7: several in the same partition, some that are prefixes of others, and
/// one that is not ASCII.
const KEYS: usize = 10;

fn names() -> Vec<Vec<u8>> {
    let tag = (0..).map(|i| format!("{{{i}}}")).find(|t| partition_of(t.as_bytes()).0 == 3).unwrap();
    let tagged = ["", "x", "xy", "\u{ff}"].map(|tail| format!("{tag}{tail}").into_bytes());
    let plain = (0..).map(|i| format!("k{i}").into_bytes()).filter(|k| partition_of(k).0 < 8);
    tagged.into_iter().chain(plain).take(KEYS).collect()
}

#[derive(Debug, Clone)]
enum If {
    Always,
    Absent,
    Present,
    /// At the key's current or last version plus this offset.
    Version(i8),
}

#[derive(Debug, Clone)]
enum Step {
    Set {
        at: (usize, usize),
        value: Vec<u8>,
        lifetime: Lifetime,
        condition: If,
    },
    Delete {
        at: (usize, usize),
        condition: If,
    },
    Expire {
        at: (usize, usize),
        ttl_ms: Option<u64>,
        condition: If,
    },
    Sweep {
        keys_max: u32,
    },
    SetEpoch {
        epoch: u64,
    },
    Add {
        at: (usize, usize),
        by: i64,
    },
    Retime {
        at: (usize, usize),
        ttl_ms: Option<u64>,
        when: Expiring,
    },
    /// Sends the next requests with this epoch.
    UseEpoch {
        epoch: u64,
    },
    Snapshot,
}

fn condition() -> impl Strategy<Value = If> {
    prop_oneof![
        4 => Just(If::Always),
        1 => Just(If::Absent),
        1 => Just(If::Present),
        2 => (-1..=1i8).prop_map(If::Version),
    ]
}

fn expiring() -> impl Strategy<Value = Expiring> {
    let all =
        [Expiring::Never, Expiring::AtSomeTime, Expiring::Earlier, Expiring::Later, Expiring::AtALaterTime];
    (0..all.len()).prop_map(move |at| all[at])
}

fn step() -> impl Strategy<Value = Step> {
    let at = || (0..NAMESPACES.len(), 0..KEYS);
    let ttl = || 0..30u64;
    let lifetime = prop_oneof![
        2 => Just(Lifetime::Forever),
        1 => Just(Lifetime::Keep),
        3 => ttl().prop_map(Lifetime::ForMs),
    ];
    let value = prop_oneof![
        3 => prop::collection::vec(any::<u8>(), 0..20),
        2 => (-20..20i64).prop_map(|number| number.to_string().into_bytes()),
    ];
    prop_oneof![
        10 => (at(), value, lifetime, condition())
            .prop_map(|(at, value, lifetime, condition)| Step::Set { at, value, lifetime, condition }),
        4 => (at(), condition()).prop_map(|(at, condition)| Step::Delete { at, condition }),
        4 => (at(), prop::option::of(ttl()), condition())
            .prop_map(|(at, ttl_ms, condition)| Step::Expire { at, ttl_ms, condition }),
        4 => (at(), -3..3i64).prop_map(|(at, by)| Step::Add { at, by }),
        3 => (at(), prop::option::of(ttl()), expiring())
            .prop_map(|(at, ttl_ms, when)| Step::Retime { at, ttl_ms, when }),
        3 => (0..4u32).prop_map(|keys_max| Step::Sweep { keys_max }),
        1 => (0..3u64).prop_map(|epoch| Step::SetEpoch { epoch }),
        1 => (0..4u64).prop_map(|epoch| Step::UseEpoch { epoch }),
        1 => Just(Step::Snapshot),
    ]
}

type Name = (&'static str, Vec<u8>);

#[derive(Debug, Clone)]
struct Record {
    value: Vec<u8>,
    version: u64,
    expires: Option<u64>,
}

#[derive(Default)]
struct Model {
    records: BTreeMap<Name, Record>,
    /// The highest version that each key has had.
    highest: BTreeMap<Name, u64>,
    epoch: u64,
    writes: u64,
}

impl Model {
    fn live(&self, now: u64, name: &Name) -> Option<&Record> {
        self.records.get(name).filter(|r| r.expires.is_none_or(|at| now < at))
    }

    /// The expected reply to a request. The machine chooses the versions: the model takes them from
    /// the reply and checks that they rise.
    fn request(
        &mut self,
        now: u64,
        name: Name,
        command: &KeyCommand,
        got: &Reply,
    ) -> Result<KeyReply, KeyError> {
        let ttl = match command {
            KeyCommand::Set { lifetime: Lifetime::ForMs(ttl), .. } => Some(*ttl),
            KeyCommand::Expire { ttl_ms, .. } => *ttl_ms,
            _ => None,
        };
        if ttl == Some(0) {
            return Err(KeyError::TtlInvalid { ttl_ms: 0 });
        }
        let live = self.live(now, &name).cloned();
        let current = live.as_ref().map(|r| r.version);
        let condition = command.condition();
        let holds = match condition {
            Condition::Always => true,
            Condition::IfAbsent => current.is_none(),
            Condition::IfPresent => current.is_some(),
            Condition::IfVersion(wanted) => current == Some(wanted),
        };
        if !holds {
            return Err(KeyError::ConditionFailed { condition, current });
        }
        let assigned = match got {
            Reply::Key(Ok(
                KeyReply::Set { version, .. }
                | KeyReply::Added { version, .. }
                | KeyReply::Deleted { version: Some(version) },
            )) => *version,
            _ => 0,
        };
        let left = |expires: Option<u64>| expires.map(|at| at - now);
        match command {
            KeyCommand::Set { value, lifetime, .. } | KeyCommand::SetPacked { value, lifetime, .. } => {
                let expires = match lifetime {
                    Lifetime::Forever => None,
                    Lifetime::Keep => live.and_then(|r| r.expires),
                    Lifetime::ForMs(ttl) => Some(now + ttl),
                };
                self.record_version(&name, assigned);
                self.records.insert(name, Record { value: value.to_vec(), version: assigned, expires });
                Ok(KeyReply::Set { version: assigned, replaced: current, ttl_ms: left(expires) })
            }
            KeyCommand::Delete { .. } if live.is_none() => Ok(KeyReply::Deleted { version: None }),
            KeyCommand::Delete { .. } => {
                self.record_version(&name, assigned);
                self.records.remove(&name);
                Ok(KeyReply::Deleted { version: Some(assigned) })
            }
            KeyCommand::Expire { ttl_ms, .. } => {
                let Some(version) = current else { return Err(KeyError::NotFound) };
                self.writes += 1;
                let record = self.records.get_mut(&name).expect("it is live");
                record.expires = ttl_ms.map(|ttl| now + ttl);
                Ok(KeyReply::Expires { version, ttl_ms: *ttl_ms })
            }
            KeyCommand::Add { by, .. } => {
                let text = live.as_ref().map_or(&b"0"[..], |r| &r.value);
                let number = String::from_utf8(text.to_vec()).ok().and_then(|text| text.parse::<i64>().ok());
                let Some(number) = number.filter(|n| n.to_string().as_bytes() == text) else {
                    return Err(KeyError::NotANumber);
                };
                let (sum, expires) = (number + by, live.and_then(|r| r.expires));
                self.record_version(&name, assigned);
                self.records
                    .insert(name, Record { value: sum.to_string().into(), version: assigned, expires });
                Ok(KeyReply::Added { version: assigned, sum })
            }
            KeyCommand::Retime { ttl_ms, when, .. } => {
                let Some(Record { version, expires, .. }) = live else { return Err(KeyError::NotFound) };
                let after = ttl_ms.map(|ttl| now + ttl);
                let (old, new) = (expires.unwrap_or(u64::MAX), after.unwrap_or(u64::MAX));
                let is_met = match when {
                    Expiring::Never => expires.is_none(),
                    Expiring::AtSomeTime => expires.is_some(),
                    Expiring::Earlier => old < new,
                    Expiring::Later => old > new,
                    Expiring::AtALaterTime => old > new && expires.is_some(),
                };
                if !is_met {
                    return Ok(KeyReply::NotRetimed);
                }
                if ttl_ms.is_some_and(|ttl| ttl == 0) {
                    self.record_version(&name, assigned);
                    self.records.remove(&name);
                    return Ok(KeyReply::Deleted { version: Some(assigned) });
                }
                self.writes += 1;
                self.records.get_mut(&name).expect("it is live").expires = after;
                Ok(KeyReply::Expires { version, ttl_ms: *ttl_ms })
            }
        }
    }

    fn record_version(&mut self, name: &Name, version: u64) {
        let before = self.highest.insert(name.clone(), version).unwrap_or(0);
        assert!(version > before, "{name:?}: version {version} after {before}");
        self.writes += 1;
    }

    fn sweep(&mut self, now: u64, keys_max: u32) -> Reply {
        let due = |r: &Record| r.expires.filter(|at| *at <= now);
        let mut expired: Vec<_> = self
            .records
            .iter()
            .filter_map(|(name, r)| Some((due(r)?, partition_of(&name.1), r.version, name.clone())))
            .collect();
        expired.sort();
        expired.truncate(keys_max as usize);
        expired.iter().for_each(|(.., name)| drop(self.records.remove(name)));
        Reply::Swept { removed: expired.len() as u32, next: self.next_expiry() }
    }

    fn next_expiry(&self) -> Option<LogTime> {
        self.records.values().filter_map(|r| r.expires).min().map(LogTime)
    }

    fn bytes(&self) -> u64 {
        let mut namespaces: Vec<_> = self.records.keys().map(|(n, k)| (partition_of(k), *n)).collect();
        namespaces.sort();
        namespaces.dedup();
        let of_namespaces = namespaces.iter().map(|(_, n)| NAMESPACE_OVERHEAD_BYTES + n.len() as u64);
        let of_records = self.records.iter().map(|((_, key), r)| {
            let index = if r.expires.is_some() { EXPIRY_OVERHEAD_BYTES } else { 0 };
            KEY_OVERHEAD_BYTES + index + (key.len() + r.value.len()) as u64
        });
        of_namespaces.chain(of_records).sum()
    }
}

/// The machine, the model, and a second machine that skips the snapshots.
struct Pair {
    names: Vec<Vec<u8>>,
    model: Model,
    machine: PartitionState,
    without_snapshots: PartitionState,
    at: ApplyContext,
    sender_epoch: u64,
}

impl Pair {
    fn new() -> Self {
        let machine = PartitionState::new(PartitionRange::new(0..=7).unwrap());
        let at = ApplyContext { index: 0, position: 0, time: LogTime(0), level: FormatLevel::V0_1 };
        let without_snapshots = machine.clone();
        Self { names: names(), model: Model::default(), machine, without_snapshots, at, sender_epoch: 3 }
    }

    fn apply(&mut self, command: Command) -> Reply {
        self.at.index += 1;
        let reply = self.machine.apply(self.at, command.clone());
        assert_eq!(self.without_snapshots.apply(self.at, command), reply, "a snapshot changed the state");
        reply
    }

    fn condition(&self, name: &Name, condition: &If) -> Condition {
        let version = self.model.highest.get(name).copied().unwrap_or(0);
        match condition {
            If::Always => Condition::Always,
            If::Absent => Condition::IfAbsent,
            If::Present => Condition::IfPresent,
            If::Version(plus) => Condition::IfVersion(version.saturating_add_signed((*plus).into())),
        }
    }

    fn request(
        &mut self,
        at: (usize, usize),
        command: impl FnOnce(String, Vec<u8>, &Self, &Name) -> KeyCommand,
    ) {
        let name: Name = (NAMESPACES[at.0], self.names[at.1].clone());
        let command = command(name.0.to_owned(), name.1.clone(), self, &name);
        let (epoch, partition) = (self.sender_epoch, partition_of(&name.1));
        let envelope = Envelope { epoch, partition, command: PartitionCommand::Key(command.clone()) };
        let got = self.apply(Command::Request(envelope));
        let expected = if epoch < self.model.epoch {
            Reply::WrongEpoch { current: self.model.epoch }
        } else {
            Reply::Key(self.model.request(self.at.time.0, name, &command, &got))
        };
        assert_eq!(got, expected, "{command:?} at {:?}", self.at.time);
    }

    fn step(&mut self, step: Step) {
        match step {
            Step::Set { at, value, lifetime, condition } => self.request(at, |namespace, key, pair, name| {
                let condition = pair.condition(name, &condition);
                KeyCommand::Set { namespace, key, value: value.into(), lifetime, condition }
            }),
            Step::Delete { at, condition } => self.request(at, |namespace, key, pair, name| {
                KeyCommand::Delete { namespace, key, condition: pair.condition(name, &condition) }
            }),
            Step::Expire { at, ttl_ms, condition } => self.request(at, |namespace, key, pair, name| {
                KeyCommand::Expire { namespace, key, ttl_ms, condition: pair.condition(name, &condition) }
            }),
            Step::Add { at, by } => {
                self.request(at, |namespace, key, _, _| KeyCommand::Add { namespace, key, by });
            }
            Step::Retime { at, ttl_ms, when } => {
                self.request(at, |namespace, key, _, _| KeyCommand::Retime { namespace, key, ttl_ms, when })
            }
            Step::Sweep { keys_max } => {
                let got = self.apply(Command::Sweep { keys_max });
                assert_eq!(got, self.model.sweep(self.at.time.0, keys_max));
            }
            Step::SetEpoch { epoch } => {
                let got = self.apply(Command::SetEpoch { epoch });
                self.model.epoch = self.model.epoch.max(epoch);
                assert_eq!(got, Reply::Epoch { current: self.model.epoch });
            }
            Step::UseEpoch { epoch } => self.sender_epoch = epoch,
            Step::Snapshot => {
                self.machine = PartitionState::restore(&self.machine.snapshot(FormatLevel::V0_1)).unwrap();
            }
        }
        self.compare();
    }

    /// Compares all reads, now and 7 ms later.
    fn compare(&self) {
        for now in [self.at.time.0, self.at.time.0 + 7] {
            for namespace in NAMESPACES {
                for key in &self.names {
                    let got = self.machine.get(LogTime(now), namespace, key).unwrap();
                    let got = got.map(|f| (f.value.to_vec(), f.version, f.ttl_ms));
                    let live = self.model.live(now, &(namespace, key.clone()));
                    let expected = live.map(|r| (r.value.clone(), r.version, r.expires.map(|at| at - now)));
                    assert_eq!(got, expected, "{namespace} {key:?} at {now}");
                }
                self.compare_scan(now, namespace);
            }
        }
        let status = self.machine.status();
        assert_eq!(status.next_expiry, self.model.next_expiry());
        let expiring = self.model.records.values().filter(|r| r.expires.is_some()).count();
        assert_eq!(
            (status.keys.keys, status.keys.expiring),
            (self.model.records.len() as u64, expiring as u64)
        );
        assert_eq!((status.keys.bytes, status.keys.writes), (self.model.bytes(), self.model.writes));
    }

    fn compare_scan(&self, now: u64, namespace: &'static str) {
        let prefix = self.names[0].clone();
        for prefix in [vec![], prefix] {
            let of_model =
                self.model.records.keys().filter(|(n, k)| *n == namespace && k.starts_with(&prefix));
            let expected: Vec<_> = of_model
                .filter_map(|name| Some((name.1.clone(), self.model.live(now, name)?.value.clone())))
                .collect();
            let mut got = Vec::new();
            let mut after = None;
            // Every page but the last has three keys.
            for page in 0.. {
                assert!(page <= KEYS / 3, "the scan of {namespace} does not end");
                let (namespace, prefix) = (namespace.to_owned(), prefix.clone());
                let scan = Scan { namespace, partition: None, prefix, after, limit: 3, with_values: true };
                let Page { entries, next } = self.machine.scan(LogTime(now), &scan).unwrap();
                got.extend(
                    entries.into_iter().map(|e| (e.key.to_vec(), e.value.unwrap_or_default().to_vec())),
                );
                match next {
                    Some(next) => after = Some(next.to_vec()),
                    None => break,
                }
            }
            assert_eq!(got, expected, "scan of {namespace} at {now}");
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(200))]

    #[test]
    fn machine_matches_the_model(steps in prop::collection::vec((0..12u64, step()), 0..60)) {
        let mut pair = Pair::new();
        for (ms, step) in steps {
            pair.at.time.0 += ms;
            pair.step(step);
        }
        let snapshot = |machine: &PartitionState| machine.snapshot(FormatLevel::V0_1);
        prop_assert_eq!(snapshot(&pair.machine), snapshot(&pair.without_snapshots), "replicas differ");
        prop_assert_eq!(pair.machine, pair.without_snapshots);
    }
}
