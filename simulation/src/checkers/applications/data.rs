//! **Data.** Acknowledged data is lost only when a command or a setting said so, and no more than
//! it said.
//!
//! Each simulated database writes a *ledger*, in which every entry names the one before it. A start
//! on older data begins a branch, so the entries form a tree. What a start loses is the line from
//! the last entry back to the first one that is also an ancestor of what the container has found.

use std::collections::{BTreeMap, BTreeSet};

use super::Promise;
use super::picture::Picture;
use crate::observation::Property;
use crate::observation::applications::{AppEvent, HostCondition, ServiceId};
use crate::observation::exemptions::Reason;
use crate::plan::HostId;

/// Wall clocks differ, and a point gets its time at the end of its pause, which may take 5 s.
const POINT_SLACK_MS: u64 = 5_500;
/// A host's trouble can end its lease, and so its last write, this much later.
const LEASE_MS: u64 = 12_000;

/// An acknowledged write.
#[derive(Debug, Clone, Copy)]
struct Entry {
    parent: Option<u64>,
    host: HostId,
    at: u64,
    /// How long its container has run since the entry before it.
    after_ms: u64,
}

/// A command's consent to a loss.
#[derive(Debug)]
struct Consent {
    project: String,
    /// The command may discard what was written after this time. `None`: anything.
    back_to: Option<u64>,
    /// The services that have used it.
    used: BTreeSet<String>,
}

/// The acknowledged writes that a start has not found.
struct Loss {
    writes: usize,
    /// The time of the oldest lost write.
    first_at: u64,
    /// The newest lost write.
    last: Entry,
    /// How long the container has run from the oldest lost write to the newest.
    running_ms: u64,
}

#[derive(Debug, Default)]
pub(super) struct Data {
    entries: BTreeMap<u64, Entry>,
    /// For each database: the last entry of the container that has started last.
    heads: BTreeMap<ServiceId, u64>,
    consents: Vec<Consent>,
}

impl Data {
    /// An entry and its ancestors, newest first.
    fn ancestry(&self, from: Option<u64>) -> impl Iterator<Item = u64> {
        std::iter::successors(from, |entry| self.entries[entry].parent)
    }

    /// Finds a command that has allowed the loss of all writes from the time `first_at` on, and
    /// uses that consent up for this service. Returns whether there was one.
    fn take_consent(&mut self, service: &ServiceId, first_at: u64) -> bool {
        let (project, name) = service;
        for consent in &mut self.consents {
            // `back_to: None` allows any loss.
            let reaches_back = consent.back_to.is_none_or(|back_to| first_at + POINT_SLACK_MS >= back_to);
            if consent.project == *project && reaches_back && !consent.used.contains(name) {
                consent.used.insert(name.clone());
                return true;
            }
        }
        false
    }

    /// The writes that are lost if a database whose last write was `head` goes on from the write
    /// `found`, or from an empty volume (`None`). Returns `None` if nothing is lost.
    fn loss(&self, head: u64, found: Option<u64>) -> Option<Loss> {
        let kept: BTreeSet<u64> = self.ancestry(found).collect();
        let lost = self.ancestry(Some(head)).take_while(|entry| !kept.contains(entry));
        let lost = Vec::from_iter(lost.map(|entry| self.entries[&entry]));
        let (oldest, later) = lost.split_last()?;
        Some(Loss {
            writes: lost.len(),
            first_at: oldest.at,
            last: self.entries[&head],
            // `after_ms` is the running time since the write before, so the oldest adds none.
            running_ms: later.iter().map(|entry| entry.after_ms).sum(),
        })
    }

    /// Fails if a database has started without acknowledged writes, and nothing allows that loss.
    /// `head` is the last acknowledged entry. `found` is the last entry in the volume on which it
    /// has started, or `None` if that volume was empty.
    fn judge(
        &mut self,
        picture: &Picture,
        service: &ServiceId,
        head: u64,
        found: Option<u64>,
    ) -> Result<(), String> {
        let Some(Loss { writes, first_at, last, running_ms }) = self.loss(head, found) else { return Ok(()) };
        let (project, name) = service;
        let max_loss = picture.projects[project].max_loss;

        // An automatic failover may lose up to `--max-loss`, but only from a host in trouble. A
        // node that answers hands its data over, also without an engine.
        let answers = |host: &HostCondition| host.has_node && host.has_majority;
        let since_before_last_write = picture.until_now(last.at.saturating_sub(LEASE_MS));
        let has_always_answered = picture.held(last.host, since_before_last_write, answers);
        let was_in_trouble = !has_always_answered;
        if was_in_trouble
            && let Some(max_loss_ms) = max_loss
            && running_ms <= max_loss_ms
        {
            // If the loss fits the limit only without the container's downtime, the simulation's
            // report lists it as an exemption.
            if last.at - first_at > max_loss_ms {
                picture.exemptions.excuse_once(Reason::Downtime, last.host, project, first_at..=last.at);
            }
            return Ok(());
        }

        // A project that was removed may begin empty if its host has lost the volumes.
        if found.is_none() && picture.has_lost_volumes(last.host, last.at) {
            let mut writers =
                picture.ran_since(last.at).filter(|start| start.service == *service && start.at <= last.at);
            if writers.any(|start| picture.was_removed(start)) {
                return Ok(());
            }
        }

        if self.take_consent(service, first_at) {
            return Ok(());
        }
        let why = match max_loss {
            _ if found.is_none() => "it has started on an empty volume".to_owned(),
            Some(max_loss_ms) if was_in_trouble => format!("--max-loss allows {max_loss_ms} ms"),
            Some(_) => format!("h{} was healthy, and reached a majority", last.host),
            None => "no command allows that".to_owned(),
        };
        Err(format!("{project}/{name} has lost {writes} acknowledged writes of {running_ms} ms: {why}"))
    }
}

impl Promise for Data {
    const NAME: &'static str = "data";
    const PROPERTY: Property = Property::Safety;
    const CHECKED: &'static str = "starts have found all writes, or lost only what was allowed";

    /// Records each write and each consent to a loss, and judges a database at the first write
    /// after its start. Returns whether the event was such a first write, which counts as a check.
    fn event(&mut self, picture: &Picture, event: &AppEvent) -> Result<bool, String> {
        match event {
            AppEvent::Wrote { host, service, entry, parent, is_first } => {
                // The time before a container's first write is downtime, and does not count.
                let before =
                    if *is_first { None } else { parent.and_then(|parent| self.entries.get(&parent)) };
                let after_ms = before.map_or(0, |before| picture.now - before.at);
                self.entries
                    .insert(*entry, Entry { parent: *parent, host: *host, at: picture.now, after_ms });

                // The head is the last write that counts. A write becomes the head if it follows
                // the head, or if it is the first of a new start. But the old container on a host
                // that was declared off writes to a branch of its own.
                let (project, _) = service;
                let head = self.heads.get(service).copied();
                let is_old_copy =
                    || picture.exemptions.excuses(Reason::DeclaredOff, *host, project, picture.now);
                if head == *parent || (*is_first && !is_old_copy()) {
                    self.heads.insert(service.clone(), *entry);
                    if *is_first && let Some(head) = head {
                        self.judge(picture, service, head, *parent)?;
                    }
                }
                return Ok(*is_first);
            }
            AppEvent::Allowed { project, back_to_ms } => {
                self.consents.push(Consent {
                    project: project.clone(),
                    back_to: *back_to_ms,
                    used: BTreeSet::new(),
                });
            }
            // The command was refused, so its consent ends.
            AppEvent::Withdrawn { project, back_to_ms } => {
                let is_withdrawn = |consent: &Consent| {
                    consent.project == *project && consent.back_to == *back_to_ms && consent.used.is_empty()
                };
                if let Some(index) = self.consents.iter().rposition(is_withdrawn) {
                    self.consents.remove(index);
                }
            }
            _ => {}
        }
        Ok(false)
    }
}
