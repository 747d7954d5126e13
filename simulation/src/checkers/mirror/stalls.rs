//! Checks that a mirror delays a flush for a bounded time, and never makes a request fail.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use longshore_mirror::CopyId;

use super::{Rule, TamperedCopies};
use crate::observation::mirror::{Conditions, MirrorEvent};

/// The promise of `docs/design/mirror.md`.
const STALL_MS_MAX: u64 = 3_000;

#[derive(Default)]
pub(super) struct Stalls {
    /// When each open flush has begun, by term.
    open_flushes: BTreeMap<u64, VecDeque<u64>>,
    conditions: Conditions,
    /// Each new trouble may cause a stall of its own.
    unchanged_since_ms: u64,
    committed_term: u64,
    /// The copies whose disk has failed a call since they were mounted.
    faulty: BTreeSet<CopyId>,
    tampered: TamperedCopies,
}

impl Stalls {
    fn check_stall(&self, now_ms: u64) -> Result<(), String> {
        let Conditions { term, is_home_running, is_link_slow, can_go_alone, .. } = self.conditions;
        // The home waits for as long as a slow mirror makes progress.
        if !is_home_running || !can_go_alone || is_link_slow {
            return Ok(());
        }
        let Some(began_ms) = self.open_flushes.get(&term).and_then(VecDeque::front) else { return Ok(()) };
        let stalled_ms = now_ms - self.unchanged_since_ms.max(*began_ms);
        if stalled_ms > STALL_MS_MAX {
            return Err(format!("a flush has waited for {stalled_ms} ms, although the home can go on alone"));
        }
        Ok(())
    }
}

impl Rule for Stalls {
    const NAME: &'static str = "mirror-stalls";
    const CLAIM: &'static str = "no flush waited over 3 s for a dead mirror, and no mirror caused an error";

    fn check(&mut self, event: &MirrorEvent, now_ms: u64) -> Result<bool, String> {
        self.check_stall(now_ms)?;
        self.tampered.see(event);
        match event {
            MirrorEvent::FlushBegan { term } => self.open_flushes.entry(*term).or_default().push_back(now_ms),
            MirrorEvent::Flushed { term } => {
                self.open_flushes.entry(*term).or_default().pop_front();
                return Ok(true);
            }
            MirrorEvent::Unmounted { term } => drop(self.open_flushes.remove(term)),
            MirrorEvent::Conditions(conditions) => {
                self.conditions = *conditions;
                self.unchanged_since_ms = now_ms;
            }
            MirrorEvent::LinkDamaged | MirrorEvent::Tampered { .. } => self.unchanged_since_ms = now_ms,
            MirrorEvent::Committed(record) => self.committed_term = record.term,
            MirrorEvent::DiskFailed { copy } => {
                self.faulty.insert(*copy);
                self.unchanged_since_ms = now_ms;
            }
            MirrorEvent::Mounted { copy, .. } => {
                self.faulty.remove(copy);
            }
            MirrorEvent::RequestFailed { term, copy, error } => {
                let is_sound = !self.faulty.contains(copy) && !self.tampered.contains(*copy);
                if *term == self.committed_term && is_sound {
                    return Err(format!("a request fails on the home {copy}, whose disk is sound: {error}"));
                }
                return Ok(true);
            }
            _ => {}
        }
        Ok(false)
    }
}
