//! Checks that no flushed write is lost: not by a crash, a promotion, or the reuse of an old home.

use std::collections::BTreeMap;

use longshore_mirror::CopyId;

use super::Rule;
use super::history::History;
use crate::observation::mirror::{Blocks, MirrorEvent, Survey, Value};

/// How a term has begun.
struct Takeover {
    home: CopyId,
    durable: Blocks,
    is_by_operator: bool,
    /// An operator has discarded the home's writes, or somebody has tampered with them.
    is_given_up: bool,
}

#[derive(Default)]
pub(super) struct Data {
    history: History,
    takeovers: BTreeMap<u64, Takeover>,
    is_formatted: bool,
}

impl Data {
    fn check_flushed(&self, term: u64, blocks: &Blocks) -> Result<(), String> {
        self.history.term(term).map_or(Ok(()), |term| term.check_flushed(blocks))
    }

    fn check_read(&self, term: u64, first: usize, blocks: &Blocks) -> Result<(), String> {
        let mounted = &self.history.term(term).expect("it is mounted").mounted;
        for (index, found) in (first..).zip(&blocks.0) {
            let expected = mounted.0[index];
            let is_unwritten = matches!((found, expected), (Value::Other(_), Value::Other(_)));
            if *found != expected && !is_unwritten {
                return Err(format!("a read of block {index} returns {found:?} instead of {expected:?}"));
            }
        }
        Ok(())
    }

    fn check_replaced_home(&self, term: u64) -> Result<(), String> {
        let Some(next) = self.takeovers.get(&(term + 1)).filter(|next| !next.is_by_operator) else {
            return Ok(());
        };
        self.check_flushed(term, &next.durable).map_err(|why| {
            format!("the replaced home of term {term} answers a flush that its successor lacks: {why}")
        })
    }

    fn check_own_writes(&self, survey: &Survey) -> Result<(), String> {
        for (term, takeover) in self.takeovers.iter().filter(|(_, takeover)| !takeover.is_given_up) {
            let Some(next) = self.takeovers.get(&(term + 1)) else { continue };
            let Some(state) = survey.copy(takeover.home) else { continue };
            let has_flushed = self.history.term(*term).is_some_and(|term| term.has_own_flush());
            if has_flushed && self.check_flushed(*term, &next.durable).is_err() {
                self.check_flushed(*term, &state.cached).map_err(|why| {
                    format!("copy {} had writes of its own from term {term}, but {why}", state.copy)
                })?;
            }
        }
        Ok(())
    }
}

impl Rule for Data {
    const NAME: &'static str = "mirror-data";
    const CLAIM: &'static str = "each block had its last flushed value or a later one";

    fn check(&mut self, event: &MirrorEvent, now_ms: u64) -> Result<bool, String> {
        self.history.see(event, now_ms)?;
        match event {
            MirrorEvent::TookOver { term, state, sealed_ms } => {
                let takeover = Takeover {
                    home: state.copy,
                    durable: state.durable.clone(),
                    is_by_operator: sealed_ms.is_some(),
                    is_given_up: false,
                };
                self.takeovers.insert(*term, takeover);
            }
            MirrorEvent::Mounted { term, copy, blocks } => {
                self.check_flushed(*term, blocks)
                    .map_err(|why| format!("copy {copy} is mounted, but {why}"))?;
            }
            MirrorEvent::Read { term, first, blocks } => self.check_read(*term, *first, blocks)?,
            MirrorEvent::Flushed { term } => self.check_replaced_home(*term)?,
            MirrorEvent::Surveyed(survey) => self.check_own_writes(survey)?,
            MirrorEvent::FormatBegan if self.is_formatted => {
                return Err("the image is formatted a second time".into());
            }
            MirrorEvent::FormatEnded => self.is_formatted = true,
            MirrorEvent::Discarded { copy } | MirrorEvent::Tampered { copy } => {
                let own = self.takeovers.values_mut().filter(|takeover| takeover.home == *copy);
                own.for_each(|takeover| takeover.is_given_up = true);
                return Ok(false);
            }
            _ => return Ok(false),
        }
        Ok(true)
    }
}
