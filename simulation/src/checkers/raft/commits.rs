//! Determines which entries are certainly committed, and whether a quorum holds them.
//!
//! An index is *reported* when a replica says that it is committed, applied, or in a snapshot. A
//! quorum holds it from that moment on. It follows:
//! - If a majority of the voters held the same entry at a reported index, each at any time since
//!   the report, then that entry is the committed one: the two majorities share a replica, which
//!   never replaces the entry.
//! - If so many voters lacked a reported index, each at any time since the report, that the others
//!   are no majority, then no quorum held the index when it was reported.
//!
//! Joint memberships prove nothing here, since a majority of all their voters may not be a quorum.
//! Other memberships do, even before they are committed. Either a joint membership before them was
//! committed, which took a majority of the new voters, or each of their majorities shares a replica
//! with each majority of the old voters.

use std::collections::{BTreeMap, BTreeSet};

use crate::checkers::calls::seconds;
use crate::observation::DurableLog;

/// Term and hash of an entry.
pub(super) type Entry = (u64, [u8; 16]);

#[derive(Debug, Clone, Copy)]
struct Report {
    index: u64,
    replica: u64,
    at_ns: u64,
}

/// Reported indices `from..upto` that a log lacked.
#[derive(Debug, Clone)]
struct MissingEntries {
    from: u64,
    upto: u64,
    voters: BTreeSet<u64>,
    at_ns: u64,
}

/// A replica lost or replaced its entry at a reported index.
#[derive(Debug, Clone, Copy)]
struct LostEntry {
    entry: Entry,
    replica: u64,
    held_ns: u64,
    gone_ns: u64,
    now: Option<Entry>,
}

#[derive(Debug, Default)]
pub(super) struct Commits {
    /// Indices increase.
    reports: Vec<Report>,
    committed: BTreeMap<u64, Entry>,
    /// Replicas by the entry that they hold, for reported indices whose committed entry is unknown.
    holders: BTreeMap<u64, BTreeMap<Entry, BTreeSet<u64>>>,
    /// By replica: entries below this index are counted in `holders`.
    counted_below: BTreeMap<u64, u64>,
    lacks: BTreeMap<u64, Vec<MissingEntries>>,
    /// By index, where the committed entry was still unknown.
    losses: BTreeMap<u64, Vec<LostEntry>>,
}

fn majority(voters: &BTreeSet<u64>) -> usize {
    voters.len() / 2 + 1
}

fn voters_of(log: &DurableLog) -> Option<BTreeSet<u64>> {
    let voters: BTreeSet<u64> = log.voters.iter().copied().collect();
    (!log.joint && voters.contains(&log.replica)).then_some(voters)
}

fn describe((term, hash): Entry) -> String {
    format!("entry {:02x}{:02x} of term {term}", hash[0], hash[1])
}

impl Commits {
    pub(super) fn report(&mut self, index: u64, replica: u64, at_ns: u64) {
        if index >= self.reported_below() {
            self.reports.push(Report { index, replica, at_ns });
        }
    }

    /// End of the range of reported indices.
    pub(super) fn reported_below(&self) -> u64 {
        self.reports.last().map_or(0, |report| report.index + 1)
    }

    fn report_of(&self, index: u64) -> String {
        let report = self.reports[self.reports.partition_point(|r| r.index < index)];
        format!(
            "replica {} reported index {} committed at {}",
            report.replica,
            report.index,
            seconds(report.at_ns)
        )
    }

    /// Counts the log's entries at reported indices.
    pub(super) fn count_holders(&mut self, log: &DurableLog) -> Result<(), String> {
        let upto = self.reported_below();
        let from = self.counted_below.insert(log.replica, upto).unwrap_or(0);
        // Counting continues from the end of a log that was too short.
        let end = log.entries.last_key_value().map_or(0, |(index, _)| index + 1);
        self.counted_below.insert(log.replica, upto.min(end));
        let voters = voters_of(log);
        for (&index, &entry) in log.entries.range(from.min(upto)..upto) {
            if self.committed.contains_key(&index) {
                continue;
            }
            let holders = self.holders.entry(index).or_default().entry(entry).or_default();
            holders.insert(log.replica);
            if voters.as_ref().is_some_and(|v| holders.intersection(v).count() >= majority(v)) {
                self.holders.remove(&index);
                self.committed.insert(index, entry);
                for loss in self.losses.remove(&index).unwrap_or_default() {
                    self.check_loss(index, entry, loss)?;
                }
            }
        }
        Ok(())
    }

    /// Records that a log replaced `entry` at a reported index by `now`, or lost it.
    pub(super) fn record_loss(
        &mut self,
        index: u64,
        entry: Entry,
        replica: u64,
        (held_ns, gone_ns): (u64, u64),
        now: Option<Entry>,
    ) -> Result<(), String> {
        let below = self.counted_below.entry(replica).or_default();
        *below = index.min(*below);
        let loss = LostEntry { entry, replica, held_ns, gone_ns, now };
        match self.committed.get(&index) {
            Some(committed) => self.check_loss(index, *committed, loss),
            None => {
                self.losses.entry(index).or_default().push(loss);
                Ok(())
            }
        }
    }

    fn check_loss(&self, index: u64, committed: Entry, loss: LostEntry) -> Result<(), String> {
        if loss.entry != committed {
            return Ok(());
        }
        let now = loss.now.map_or("nothing".to_owned(), describe);
        Err(format!(
            "replica {} lost a committed entry: at index {index} its disk held the {} at {}, but holds {now} \
             at {}; {}",
            loss.replica,
            describe(committed),
            seconds(loss.held_ns),
            seconds(loss.gone_ns),
            self.report_of(index)
        ))
    }

    /// Records that a log holds nothing from `held_below` on.
    pub(super) fn record_missing(
        &mut self,
        log: &DurableLog,
        held_below: u64,
        at_ns: u64,
    ) -> Result<(), String> {
        let (from, upto) = (held_below, self.reported_below());
        let Some(voters) = voters_of(log).filter(|_| from < upto) else { return Ok(()) };
        let lack = MissingEntries { from, upto, voters, at_ns };
        self.check_quorum(log.replica, &lack)?;
        let lacks = self.lacks.entry(log.replica).or_default();
        // The new record covers the earlier ones, unless the replica has caught up since.
        while lacks.pop_if(|last| last.voters == lack.voters && last.from >= lack.from).is_some() {}
        lacks.push(lack);
        Ok(())
    }

    fn check_quorum(&self, replica: u64, lack: &MissingEntries) -> Result<(), String> {
        let voters = &lack.voters;
        let mut others: Vec<(u64, &MissingEntries)> = Vec::new();
        for voter in voters.iter().filter(|voter| **voter != replica) {
            // `upto` never decreases within one replica's list.
            let lately = self.lacks.get(voter).into_iter().flat_map(|lacks| lacks.iter().rev());
            let lately = lately.take_while(|other| lack.from < other.upto);
            others.extend(lately.filter(|o| o.from < lack.upto && o.voters == *voters).map(|o| (*voter, o)));
        }
        // The number of replicas that lack an index is highest at the start of one of the ranges.
        let firsts = others.iter().map(|(_, other)| other.from.max(lack.from));
        for index in firsts.chain([lack.from]) {
            let lacking: BTreeMap<u64, u64> = others
                .iter()
                .filter(|(_, other)| (other.from..other.upto).contains(&index))
                .map(|(voter, other)| (*voter, other.at_ns))
                .chain([(replica, lack.at_ns)])
                .collect();
            if voters.len() - lacking.len() < majority(voters) {
                let lacking: Vec<String> = lacking
                    .iter()
                    .map(|(voter, at_ns)| format!("replica {voter} (at {})", seconds(*at_ns)))
                    .collect();
                return Err(format!(
                    "{}, but no quorum of the voters {voters:?} held it durably; these lacked it later: {}",
                    self.report_of(index),
                    lacking.join(", ")
                ));
            }
        }
        Ok(())
    }
}
