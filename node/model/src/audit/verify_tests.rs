//! Tests of the verification: every edit of a log is found, and named where the bytes tell.

use std::ops::Range;
use std::sync::OnceLock;

use proptest::prelude::*;
use proptest::test_runner::{RngAlgorithm, TestRng, TestRunner};

use super::super::samples_tests::{chain, large};
use super::super::{Event, EventKind, Severity};
use super::*;
use crate::audit::segment::encode_event;

/// For each of the 256 cases of proptest. `scripts/soak properties` asks for more.
const EDITS_PER_CASE: u32 = 4;

/// A log of four segments, the last one open.
fn log() -> &'static (Vec<Head>, Vec<Vec<u8>>) {
    static LOG: OnceLock<(Vec<Head>, Vec<Vec<u8>>)> = OnceLock::new();
    LOG.get_or_init(|| {
        let (chain, segments) = chain(200, |_| large(EventKind::Exec, "alice", 4));
        assert_eq!(segments.len(), 4, "200 events have {} segments", segments.len());
        (chain.heads(), segments)
    })
}

fn faults(segments: &[Vec<u8>]) -> Vec<Fault> {
    verify(&log().0, segments).faults
}

/// The events of a segment.
fn range(at: usize) -> EventRange {
    EventRange::between(log().0[at].seq, log().0[at + 1].seq)
}

/// The bytes of each event in a segment, with its length and its check.
fn records(segment: &[u8]) -> Vec<Range<usize>> {
    let mut at = 42;
    let mut records = Vec::new();
    while at < segment.len() {
        let len = u32::from_le_bytes(segment[at..at + 4].try_into().unwrap()) as usize;
        records.push(at..at + 4 + len + 8);
        at += 4 + len + 8;
    }
    records
}

/// Writes a segment again from this event on, with valid hashes.
fn rewrite(segment: &[u8], from: usize, edit: impl Fn(&mut Event)) -> Vec<u8> {
    let events = Segment::read(segment).unwrap().events();
    let mut bytes = segment[..42].to_vec();
    let mut head = events.head();
    for (number, event) in events.enumerate() {
        let mut event = event.unwrap();
        if number == from {
            edit(&mut event);
        }
        let mut encoded = Vec::new();
        encode_event(&event, &mut encoded);
        head = head.after(&encoded);
        bytes.extend((encoded.len() as u32).to_le_bytes());
        bytes.extend(&encoded);
        bytes.extend(&head.hash[..8]);
    }
    bytes
}

#[test]
fn unchanged_log_has_no_faults() {
    let (heads, segments) = log();
    assert_eq!(verify(heads, segments), Verified { events: 200, faults: vec![] });
    assert_eq!(verify::<Vec<u8>>(&heads[..1], &[]), Verified { events: 0, faults: vec![] });
    assert_eq!(verify(&heads[1..3], &segments[1..2]).faults, vec![]);
}

#[test]
fn changes_of_whole_segments_are_named() {
    let (_, segments) = log();
    let pick = |order: &[usize]| order.iter().map(|at| segments[*at].clone()).collect::<Vec<_>>();
    let (all, last) = (range(0).first, range(3).last);
    for (order, expected) in [
        (&[0, 2, 3][..], Fault::Missing { events: range(1) }),
        (&[1, 2, 3], Fault::Missing { events: range(0) }),
        (&[0, 1], Fault::SetBack { events: EventRange { first: range(2).first, last } }),
        (&[], Fault::SetBack { events: EventRange { first: all, last } }),
        (&[0, 2, 1, 3], Fault::Moved { events: range(1) }),
        (&[0, 1, 1, 2, 3], Fault::Repeated { events: range(1) }),
        (&[0, 1, 2, 3, 0], Fault::Repeated { events: range(0) }),
    ] {
        assert_eq!(faults(&pick(order)), [expected], "{order:?}");
    }
    let mut with_foreign = segments.clone();
    with_foreign.push(b"what is this?".to_vec());
    assert_eq!(faults(&with_foreign), [Fault::Foreign { number: 5 }]);
    let mut replaced = segments.clone();
    replaced[1] = OTHER.to_vec();
    assert_eq!(faults(&replaced), [Fault::Rewritten { events: range(1) }]);
}

const OTHER: &[u8] = b"not a segment";

#[test]
fn changes_of_events_are_named() {
    let (_, segments) = log();
    let edited = |at: usize, bytes: Vec<u8>| {
        let mut segments = segments.clone();
        segments[at] = bytes;
        faults(&segments)
    };
    let records = records(&segments[1]);
    let first = range(1).first;
    let segment = &segments[1];
    let (tenth, next) = (records[9].clone(), records[10].clone());
    let without = [&segment[..tenth.start], &segment[tenth.end..]].concat();
    assert_eq!(edited(1, without), [Fault::Changed { seq: first + 9 }], "cut");
    let swapped =
        [&segment[..tenth.start], &segment[next.clone()], &segment[tenth.clone()], &segment[next.end..]]
            .concat();
    assert_eq!(edited(1, swapped), [Fault::Changed { seq: first + 9 }], "swapped");
    let repeated = [&segment[..tenth.end], &segment[tenth.clone()], &segment[tenth.end..]].concat();
    assert_eq!(edited(1, repeated), [Fault::Changed { seq: first + 10 }], "replayed");
    let shorter = segment[..tenth.end].to_vec();
    let missing = EventRange { first: first + 10, last: range(1).last };
    assert_eq!(edited(1, shorter), [Fault::Missing { events: missing }], "the end is cut off");
    let old = segments[3][..self::records(&segments[3])[4].end].to_vec();
    let missing = EventRange { first: range(3).first + 5, last: range(3).last };
    assert_eq!(edited(3, old), [Fault::SetBack { events: missing }], "an old copy");
    // With repaired hashes, the bytes do not tell which event it was.
    let rewritten = rewrite(segment, 9, |event| event.details.severity = Severity::Critical);
    assert_eq!(edited(1, rewritten.clone()), [Fault::Rewritten { events: range(1) }]);
    assert_eq!(
        crate::audit::first_difference(segment, &rewritten),
        Ok(Some(first + 9)),
        "another replica tells"
    );
    assert_eq!(rewrite(segment, 9, |_| {}), *segment);
}

#[derive(Debug, Clone)]
enum Edit {
    Byte {
        segment: usize,
        at: prop::sample::Index,
        xor: u8,
    },
    Insert {
        segment: usize,
        at: prop::sample::Index,
        bytes: Vec<u8>,
    },
    Remove {
        segment: usize,
        at: prop::sample::Index,
        len: usize,
    },
    /// Cuts, repeats or exchanges events, at the borders of their records.
    Events {
        segment: usize,
        what: u8,
        one: prop::sample::Index,
        other: prop::sample::Index,
    },
    Rewrite {
        segment: usize,
        event: prop::sample::Index,
        unix_ms: u64,
    },
    Segments {
        what: u8,
        one: usize,
        other: usize,
    },
}

fn edit() -> impl Strategy<Value = Edit> {
    use prop::sample::Index;
    let at = || (0usize..4, any::<Index>());
    prop_oneof![
        6 => (at(), 1u8..).prop_map(|((segment, at), xor)| Edit::Byte { segment, at, xor }),
        1 => (at(), prop::collection::vec(any::<u8>(), 1..200))
            .prop_map(|((segment, at), bytes)| Edit::Insert { segment, at, bytes }),
        1 => (at(), 1usize..500).prop_map(|((segment, at), len)| Edit::Remove { segment, at, len }),
        3 => (at(), 0u8..3, any::<Index>())
            .prop_map(|((segment, one), what, other)| Edit::Events { segment, what, one, other }),
        1 => (at(), 0u64..1_000).prop_map(|((segment, event), unix_ms)| Edit::Rewrite { segment, event, unix_ms }),
        1 => (0u8..4, 0usize..4, 0usize..4).prop_map(|(what, one, other)| Edit::Segments { what, one, other }),
    ]
}

/// Applies an edit. Returns the event that must be named, if the bytes tell.
fn apply(edit: Edit, segments: &mut Vec<Vec<u8>>) -> Option<u64> {
    match edit {
        Edit::Byte { segment, at, xor } => {
            let at = at.index(segments[segment].len());
            let record = records(&segments[segment]).iter().position(|record| record.contains(&at));
            segments[segment][at] ^= xor;
            return record.map(|number| range(segment).first + number as u64);
        }
        Edit::Insert { segment, at, bytes } => {
            let at = at.index(segments[segment].len() + 1);
            segments[segment].splice(at..at, bytes);
        }
        Edit::Remove { segment, at, len } => {
            let bytes = &mut segments[segment];
            let at = at.index(bytes.len());
            bytes.drain(at..(at + len).min(bytes.len()));
        }
        Edit::Events { segment, what, one, other } => {
            let bytes = segments[segment].clone();
            let records = records(&bytes);
            let mut order: Vec<usize> = (0..records.len()).collect();
            let (one, other) = (one.index(order.len()), other.index(order.len()));
            match what {
                0 => drop(order.remove(one)),
                1 => order.insert(one, other),
                _ => order.swap(one, other),
            }
            let parts = order.iter().flat_map(|at| bytes[records[*at].clone()].iter().copied());
            segments[segment] = bytes[..42].iter().copied().chain(parts).collect();
        }
        Edit::Rewrite { segment, event, unix_ms } => {
            let event = event.index(records(&segments[segment]).len());
            segments[segment] = rewrite(&segments[segment], event, |event| event.unix_ms = unix_ms);
        }
        Edit::Segments { what, one, other } => match what {
            0 => drop(segments.remove(one)),
            1 => segments.insert(one, segments[other].clone()),
            2 => segments.swap(one, other),
            _ => segments.truncate(one),
        },
    }
    None
}

#[test]
fn all_random_edits_are_found() {
    // The same edits each time.
    let random = TestRng::deterministic_rng(RngAlgorithm::ChaCha);
    let config = ProptestConfig {
        cases: EDITS_PER_CASE * ProptestConfig::default().cases,
        ..ProptestConfig::default()
    };
    let mut runner = TestRunner::new_with_rng(config, random);
    let found = runner.run(&edit(), |edit| {
        let mut segments = log().1.clone();
        let changed = apply(edit, &mut segments);
        if segments == log().1 {
            return Ok(());
        }
        let faults = faults(&segments);
        match changed {
            Some(seq) => prop_assert_eq!(faults, [Fault::Changed { seq }]),
            None => prop_assert!(!faults.is_empty()),
        }
        Ok(())
    });
    found.unwrap();
}

#[test]
fn faults_are_plain_sentences() {
    let events = EventRange { first: 5, last: 9 };
    assert_eq!(Fault::Missing { events }.to_string(), "missing: events 5 to 9");
    assert_eq!(Fault::Changed { seq: 5 }.to_string(), "changed: event 5");
    assert_eq!(
        Fault::Moved { events: EventRange { last: 5, ..events } }.to_string(),
        "in the wrong place: event 5"
    );
}
