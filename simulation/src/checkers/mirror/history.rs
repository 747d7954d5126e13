//! What the application has written and flushed in each term.

use std::collections::{BTreeMap, VecDeque};

use crate::observation::mirror::{Blocks, CopyState, MirrorEvent, Value};

/// The image as it was when a flush began.
#[derive(Debug, Clone, Default)]
pub(super) struct Flush {
    blocks: Blocks,
    last_write: u32,
    answered_ms: u64,
}

/// The time of one home.
#[derive(Debug, Default)]
pub(super) struct Term {
    /// What reads must return.
    pub(super) mounted: Blocks,
    /// For each write of this home or of those before it, the index of the last flush before it.
    writes: BTreeMap<u32, usize>,
    open_flushes: VecDeque<Flush>,
    /// The answered flushes. The first one is inherited from an earlier term.
    flushes: Vec<Flush>,
}

impl Term {
    pub(super) fn has_own_flush(&self) -> bool {
        self.flushes.len() > 1
    }

    /// Checks that each block has its last flushed value or a later one.
    pub(super) fn check_flushed(&self, blocks: &Blocks) -> Result<(), String> {
        self.check(self.flushes.len() - 1, blocks)
    }

    fn check(&self, flush: usize, blocks: &Blocks) -> Result<(), String> {
        let Flush { blocks: flushed, last_write, answered_ms } = &self.flushes[flush];
        if blocks.0.len() < flushed.0.len() {
            let found = blocks.0.len();
            let expected = flushed.0.len();
            return Err(format!("it has {found} blocks, but the flush at {answered_ms} ms had {expected}"));
        }
        for (index, (found, expected)) in blocks.0.iter().zip(&flushed.0).enumerate() {
            let is_allowed = match found {
                _ if found == expected => true,
                Value::Written(number) => number > last_write && self.writes.contains_key(number),
                Value::Other(_) => matches!(expected, Value::Other(_)),
            };
            if !is_allowed {
                return Err(format!(
                    "block {index} is {found:?}, but the flush at {answered_ms} ms had {expected:?}"
                ));
            }
        }
        Ok(())
    }

    fn last_flush_before(&self, ms: u64) -> usize {
        self.flushes[1..].partition_point(|flush| flush.answered_ms < ms)
    }

    /// A power cut cannot keep a write, and lose a flush that was answered before that write.
    fn last_flush_before_writes_in(&self, blocks: &Blocks) -> usize {
        let numbers = blocks.0.iter().filter_map(|value| match value {
            Value::Written(number) => Some(number),
            Value::Other(_) => None,
        });
        numbers.max().and_then(|newest| self.writes.get(newest)).copied().unwrap_or(0)
    }

    fn successor(&self, flush: usize) -> Self {
        Self {
            writes: self.writes.keys().map(|number| (*number, 0)).collect(),
            flushes: vec![self.flushes[flush].clone()],
            ..Self::default()
        }
    }
}

/// A flush in the history.
#[derive(Debug, Clone, Copy)]
pub(super) struct Position {
    term: u64,
    flush: usize,
}

#[derive(Debug, Default)]
pub(super) struct History {
    terms: BTreeMap<u64, Term>,
    last_write: u32,
}

impl History {
    pub(super) fn term(&self, term: u64) -> Option<&Term> {
        self.terms.get(&term)
    }

    fn term_mut(&mut self, term: u64) -> &mut Term {
        self.terms.get_mut(&term).expect("a home takes over before it is mounted")
    }

    /// Fails if a copy takes over with less than it must have.
    pub(super) fn see(&mut self, event: &MirrorEvent, now_ms: u64) -> Result<(), String> {
        match event {
            MirrorEvent::TookOver { term, state, sealed_ms } => {
                let begun = self.begin_term(state, *sealed_ms);
                let copy = state.copy;
                let begun =
                    begun.map_err(|why| format!("copy {copy} is promoted in term {term}, but {why}"))?;
                self.terms.insert(*term, begun);
            }
            MirrorEvent::Mounted { term, blocks, .. } => {
                let term = self.term_mut(*term);
                term.mounted = blocks.clone();
                term.open_flushes.clear();
            }
            MirrorEvent::WriteBegan { term, number, blocks } => {
                self.last_write = *number;
                let term = self.term_mut(*term);
                term.writes.insert(*number, term.flushes.len() - 1);
                term.mounted.0[blocks.clone()].fill(Value::Written(*number));
            }
            MirrorEvent::Grown { term, blocks } => {
                self.term_mut(*term).mounted.0.resize(*blocks, Value::Other(0));
            }
            MirrorEvent::FlushBegan { term } => {
                let last_write = self.last_write;
                let term = self.term_mut(*term);
                term.open_flushes.push_back(Flush {
                    blocks: term.mounted.clone(),
                    last_write,
                    answered_ms: 0,
                });
            }
            MirrorEvent::Flushed { term } => {
                let term = self.term_mut(*term);
                let flush = term.open_flushes.pop_front().expect("a flush begins before it is answered");
                term.flushes.push(Flush { answered_ms: now_ms, ..flush });
            }
            _ => {}
        }
        Ok(())
    }

    fn begin_term(&self, state: &CopyState, sealed_ms: Option<u64>) -> Result<Term, String> {
        let Some(previous) = self.terms.values().next_back() else {
            return Ok(Term { flushes: vec![Flush::default()], ..Term::default() });
        };
        let Some(sealed_ms) = sealed_ms else {
            previous.check_flushed(&state.durable)?;
            return Ok(previous.successor(previous.flushes.len() - 1));
        };

        let Position { term, flush } = self.find_whole_state(state, sealed_ms)?;
        Ok(self.terms[&term].successor(flush))
    }

    /// Checks that a power cut of some home could have left this copy, and that it has each flush
    /// that was answered before `until_ms`. Returns the last flush that it must keep.
    pub(super) fn find_whole_state(&self, state: &CopyState, until_ms: u64) -> Result<Position, String> {
        let mut newest_error = None;
        for (number, term) in self.terms.iter().rev() {
            let promised = term.last_flush_before(until_ms);
            let check = |blocks| {
                let flush = promised.max(term.last_flush_before_writes_in(blocks));
                term.check(flush, blocks).map(|()| flush)
            };
            match check(&state.cached).and_then(|_| check(&state.durable)) {
                Ok(flush) => return Ok(Position { term: *number, flush }),
                Err(error) => newest_error.get_or_insert(error),
            };
            if promised > 0 {
                break;
            }
        }
        Err(newest_error.unwrap_or_default())
    }
}
