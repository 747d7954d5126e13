//! A model of the replicated log. It applies proposals with the real [`Record::apply`]: late,
//! twice, out of order, or never.

use longshore_mirror::{Change, Proposal, Record};
use rand::RngExt;

use super::{HOSTS_MAX, World};
use crate::observation::mirror::MirrorEvent;

/// How long a commit takes, usually and in a slow log.
const PROMPT_MS: u64 = 150;
const SLOW_MS: u64 = 4_000;

struct PendingProposal {
    proposal: Proposal,
    due_ms: u64,
}

pub(super) struct Log {
    pub(super) record: Record,
    /// What `seal` has told the operator who has begun the record's term.
    pub(super) sealed_ms: Option<u64>,
    pub(super) no_majority_until_ms: u64,
    pub(super) slow_until_ms: u64,
    /// Until then, each host neither proposes nor learns.
    pub(super) cut_until_ms: [u64; HOSTS_MAX],
    pending: Vec<PendingProposal>,
}

impl Log {
    pub(super) fn new(record: Record) -> Self {
        Self {
            record,
            sealed_ms: None,
            no_majority_until_ms: 0,
            slow_until_ms: 0,
            cut_until_ms: [0; HOSTS_MAX],
            pending: Vec::new(),
        }
    }

    /// Whether a proposal is under way that can still end this version of the record.
    pub(super) fn may_change(&self) -> bool {
        let mut proposals = self.pending.iter().map(|pending| pending.proposal);
        proposals.any(|proposal| proposal.version == self.record.version && proposal.change != Change::InSync)
    }
}

impl World<'_> {
    pub(super) fn is_cut_from_log(&self, host: usize) -> bool {
        self.now_ms < self.log.cut_until_ms[host]
    }

    pub(super) fn is_log_prompt(&self, host: usize) -> bool {
        self.now_ms >= self.log.no_majority_until_ms.max(self.log.slow_until_ms)
            && !self.is_cut_from_log(host)
    }

    pub(super) fn propose(&mut self, proposal: Proposal) {
        // Without a majority, an entry is either cut off the log or committed afterwards.
        if self.now_ms < self.log.no_majority_until_ms && self.percent(70) {
            return;
        }
        let is_slow = self.now_ms < self.log.slow_until_ms;
        let due_ms = self.after(0..=if is_slow { SLOW_MS } else { PROMPT_MS });
        self.log.pending.push(PendingProposal { proposal, due_ms });
        if self.percent(20) {
            let due_ms = self.after(0..=SLOW_MS);
            self.log.pending.push(PendingProposal { proposal, due_ms });
        }
    }

    pub(super) fn commit_proposals(&mut self) {
        if self.now_ms < self.log.no_majority_until_ms {
            return;
        }
        let now_ms = self.now_ms;
        let due: Vec<_> = self.log.pending.extract_if(.., |pending| pending.due_ms <= now_ms).collect();
        for PendingProposal { proposal, .. } in due {
            let before = self.log.record;
            if self.log.record.apply(proposal).is_err() || self.log.record == before {
                continue;
            }
            if let Change::Promote { is_by_operator } = proposal.change {
                self.log.sealed_ms = is_by_operator.then(|| self.seals[&proposal.version]);
                self.recorder.count("operator", if is_by_operator { "promotion" } else { "failover" });
            }
            self.report(MirrorEvent::Committed(self.log.record));
        }
    }

    /// A host learns the latest record after a few steps, and may skip some.
    pub(super) fn learn_record(&mut self, host: usize) {
        let is_outdated = self.hosts[host].known != self.log.record;
        if is_outdated && !self.is_cut_from_log(host) && self.random.random_ratio(1, 3) {
            self.hosts[host].known = self.log.record;
        }
    }
}
