//! Follows the logs of all groups, oldest event first.
//!
//! Must never: wake a quiescent group, or skip events of a group that does not answer for a while.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use longshore_core::{Blob, GroupId, Runtime};
use longshore_model::audit::{Event, Positions, Segment};

use super::client::{AuditClient, NextEvents};
use crate::fleet::ring::CLOCKS_DIFFER_MS;

/// Interval of the checks for new events in the replicas on this node.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// Groups without a replica on this node are asked in every such round.
const ROUNDS_PER_REQUEST: u64 = 4;
/// Attempts to read a group before a reader that does not follow gives up.
const ATTEMPTS: u32 = 5;

/// Where a reader begins.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Start {
    /// The last event that the reader has, for each group that it knows.
    pub(crate) after: Positions,
    /// Where to begin in other groups. 0: at their first event.
    pub(crate) since_unix_ms: u64,
    /// Continue at the end, with new events.
    pub(crate) follow: bool,
}

/// The next events of a group.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Batch {
    pub(crate) group: GroupId,
    /// A segment that contains them.
    pub(crate) segment: Blob,
    /// They begin after this event.
    pub(crate) after: u64,
}

impl Batch {
    /// The events, without those before them in the segment.
    pub(crate) fn events(&self) -> Vec<Event> {
        let events = Segment::read(&self.segment).into_iter().flat_map(|segment| segment.events());
        events.filter_map(Result::ok).filter(|event| event.seq > self.after).collect()
    }
}

/// Yields the events of all groups' audit logs in order, also new ones.
pub(crate) struct Follower {
    client: Arc<AuditClient>,
    start: Start,
    /// Groups that may have more events in this round.
    round: VecDeque<GroupId>,
    rounds: u64,
    /// Failed attempts in a row.
    failures: u32,
}

impl Follower {
    pub(crate) fn new(client: Arc<AuditClient>, start: Start) -> Self {
        let round = client.groups.all().into();
        Self { client, start, round, rounds: 0, failures: 0 }
    }

    /// The next events, or `None` at the end. Nothing follows an error.
    pub(crate) async fn next(&mut self) -> Option<Result<Batch, String>> {
        loop {
            let Some(group) = self.round.pop_front() else {
                if !self.start.follow {
                    return None;
                }
                self.begin_round().await;
                continue;
            };
            let read = self.read(group).await;
            self.failures = if read.is_ok() { 0 } else { self.failures + 1 };
            match read {
                Ok(Some(batch)) => {
                    // In turn, so that a busy group does not hold up the others.
                    self.round.push_back(group);
                    return Some(Ok(batch));
                }
                Ok(None) => {}
                Err(why) if self.start.follow => {
                    tracing::debug!(%group, %why, "cannot read an audit log; retrying");
                }
                Err(_) if self.failures < ATTEMPTS => {
                    self.round.push_front(group);
                    Runtime::sleep(CHECK_INTERVAL).await;
                }
                Err(why) => {
                    self.round.clear();
                    return Some(Err(format!("cannot read the audit log of group {group}: {why}")));
                }
            }
        }
    }

    async fn begin_round(&mut self) {
        Runtime::sleep(CHECK_INTERVAL).await;
        self.rounds += 1;
        let asks_others = self.rounds.is_multiple_of(ROUNDS_PER_REQUEST);
        let groups = self.client.groups.all().into_iter();
        self.round = groups.filter(|group| asks_others || self.client.groups.get(*group).is_some()).collect();
    }

    /// The next events of a group. `None`: it has no more at the moment.
    async fn read(&mut self, group: GroupId) -> Result<Option<Batch>, String> {
        let mut after = match self.start.after.0.get(&group) {
            Some(after) => *after,
            None => self.client.last_before(group, self.start.since_unix_ms).await?,
        };
        loop {
            // Most logs have nothing new, and this costs no copy.
            let here = self.client.groups.get(group).map(|replica| replica.read(|log| log.head().seq));
            let next = match here {
                Some(last) if last <= after => NextEvents::End,
                _ => self.client.after(group, after).await?.1,
            };
            match next {
                NextEvents::Missing { until } => after = after.max(until),
                NextEvents::End => {
                    self.start.after.0.insert(group, after);
                    return Ok(None);
                }
                NextEvents::Segment(segment) => {
                    let batch = Batch { group, segment, after };
                    let last = batch.events().last().map(|event| event.seq);
                    let last = last.ok_or_else(|| format!("event {} cannot be read", after + 1))?;
                    self.start.after.0.insert(group, last);
                    return Ok(Some(batch));
                }
            }
        }
    }
}

impl AuditClient {
    /// The last event of a group that happened before this time. Reads the log backwards.
    async fn last_before(&self, group: GroupId, unix_ms: u64) -> Result<u64, String> {
        if unix_ms == 0 {
            return Ok(0);
        }
        let mut last = self.position(group).await?.seq;
        let mut found = last;
        while last > 0 {
            let (start, next) = self.after(group, last - 1).await?;
            if let NextEvents::Segment(segment) = next {
                let batch = Batch { group, segment, after: start };
                let events = batch.events();
                let since = events.iter().find(|event| event.unix_ms >= unix_ms);
                found = since.map_or(found, |event| event.seq.saturating_sub(1));
                // Clocks differ, so an older event can follow a newer one.
                if events.iter().all(|event| event.unix_ms + CLOCKS_DIFFER_MS < unix_ms) {
                    return Ok(found);
                }
            }
            last = start.min(last - 1);
        }
        Ok(found)
    }
}
