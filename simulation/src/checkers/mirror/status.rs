//! Checks what the record and the status of each copy say against what the disks hold.

use std::collections::BTreeSet;

use longshore_mirror::{Contents, CopyId, Mode, Role};

use super::history::History;
use super::{Rule, TamperedCopies};
use crate::observation::mirror::{CopyState, MirrorEvent, Survey};

#[derive(Default)]
pub(super) struct TrueStatus {
    history: History,
    tampered: TamperedCopies,
    /// The copies that have ever had a reason for a doubt.
    doubtful: BTreeSet<CopyId>,
}

impl TrueStatus {
    fn check_has_all_flushes(&self, term: u64, mirror: &CopyState) -> Result<(), String> {
        if self.tampered.contains(mirror.copy) {
            return Ok(());
        }
        if mirror.status.is_some_and(|status| status.contents != Contents::Whole) {
            return Err("the mirror is incomplete".into());
        }
        self.history.term(term).map_or(Ok(()), |term| term.check_flushed(&mirror.durable))
    }

    fn check_home_and_record(&self, survey: &Survey) -> Result<(), String> {
        let record = survey.record;
        if let Some(mirror) = survey.awaited_mirror() {
            self.check_has_all_flushes(record.term, mirror)
                .map_err(|why| format!("the home says that it is mirrored on {}, but {why}", mirror.copy))?;
        }

        // With manual failover, the home goes on alone before the record says so.
        let is_binding = record.in_sync && record.mode == Mode::Automatic;
        if is_binding && let Some(mirror) = record.mirror.and_then(|mirror| survey.copy(mirror.copy)) {
            self.check_has_all_flushes(record.term, mirror)
                .map_err(|why| format!("the record says that {} is in sync, but {why}", mirror.copy))?;
        }
        Ok(())
    }

    fn check_copy(&self, state: &CopyState) -> Result<(), String> {
        let Some(status) = state.status else { return Ok(()) };
        let copy = state.copy;
        if let Some(doubt) = status.doubt {
            if self.doubtful.contains(&copy) {
                return Ok(());
            }
            return Err(format!("nothing has happened to copy {copy}, but it says that {doubt}"));
        }

        let is_offered = status.role == Role::Mirror && status.contents == Contents::Whole;
        if !is_offered || self.tampered.contains(copy) {
            return Ok(());
        }
        let until_ms = status.whole_until_ms;
        self.history
            .find_whole_state(state, until_ms)
            .map_err(|why| format!("copy {copy} says that it is whole until {until_ms} ms, but {why}"))?;
        Ok(())
    }
}

impl Rule for TrueStatus {
    const NAME: &'static str = "mirror-status";
    const CLAIM: &'static str = "the record and the status of each copy were true";

    fn check(&mut self, event: &MirrorEvent, now_ms: u64) -> Result<bool, String> {
        self.history.see(event, now_ms)?;
        self.tampered.see(event);
        if let MirrorEvent::DiskFailed { copy } | MirrorEvent::Tampered { copy } = event {
            self.doubtful.insert(*copy);
        }

        let MirrorEvent::Surveyed(survey) = event else { return Ok(false) };
        self.check_home_and_record(survey)?;
        survey.copies.iter().try_for_each(|state| self.check_copy(state))?;
        Ok(true)
    }
}
